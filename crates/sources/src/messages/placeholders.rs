//! Finds what Debezium sends in place of values that the log of its database lacks. These fit their types, but would give wrong answers.

use arrow::{
    array::{Array, AsArray, RecordBatch},
    datatypes::{DataType, Int32Type, Int64Type, TimestampMicrosecondType},
};
use lineate_node::{Error, Result, api::Content};
use lineate_segment::schema::{DELETED_COLUMN, ViewSchema};
use lineate_state::catalog::sources::TIMESTAMP;
use lineate_types::ViewDefinition;

use super::envelopes::after_registry_header;

/// Stands for a long value that an update has not changed.
pub(super) const UNAVAILABLE: &str = "__debezium_unavailable_value";
/// The same as the only item of an array of uuids. Debezium makes it from the MD5 hash of that text.
const UNAVAILABLE_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
const UNAVAILABLE_UUID_BYTES: [u8; 16] = 0xb68a_35a7_17ad_35b3_af2a_ae46_edb4_545a_u128.to_be_bytes();
/// How it begins in JSON as bytes, and as an array of numbers.
const UNAVAILABLE_STARTS: [&str; 2] =
    ["\"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1Z", "[95,95,100,101,98,101,122,105,117,109,95,"];
/// What makes PostgreSQL log the whole old row.
pub(super) const FULL_IDENTITY_ADVICE: &str = "set `REPLICA IDENTITY FULL` on the table";
/// How far from zero the start of 1970 can be, if it is read in a time zone.
const ZONE_OFFSET_US: u64 = 14 * 3_600 * 1_000_000;

/// Checks the canonical rows of the messages of `content` from the position `first` on.
///
/// # Errors
/// One has a placeholder.
pub(super) fn check(
    view: &ViewDefinition,
    schema: &ViewSchema,
    rows: &RecordBatch,
    content: &Content,
    first: usize,
) -> Result<()> {
    let deleted = rows.column(schema.deleted()).as_boolean();
    let has_deletion_in_1970 = |position: usize| {
        let times = rows.column(position).as_primitive::<TimestampMicrosecondType>();
        let mut deletions = deleted.values().set_indices();
        deletions.any(|row| {
            times.is_valid(row)
                && times.value(row).unsigned_abs() <= ZONE_OFFSET_US
                && has_text_mark(content, first + row)
        })
    };
    // With the time of its message, or Debezium's `__source_ts_ms`, a deletion is later than its row, and wins whatever its created time is.
    let is_timed_by_message = view.source_of(&view.event_time).is_some_and(|from| from.starts_with("__"));
    let mut time_columns = std::iter::once(schema.event_time()).chain(schema.created_time());
    if !is_timed_by_message && time_columns.any(has_deletion_in_1970) {
        let advice = if view.identity.is_some() {
            "set `REPLICA IDENTITY FULL` on the table, and push this deletion with the keys and time of its event".to_owned()
        } else {
            format!(
                "say `changes: upsert` in the source, or use the times of the messages, with `from: {{{}: {TIMESTAMP}}}` in the view",
                view.event_time
            )
        };
        return Err(Error::Invalid(format!(
            "it is a deletion with the time 1970-01-01, which Debezium sends for an unknown time, so it would delete nothing; {advice}"
        )));
    }
    for (feature, position) in view.features.iter().zip(schema.features()) {
        let values = rows.column(position);
        let is_served = |row: usize| !deleted.value(row) && has_unavailable(values.slice(row, 1).as_ref());
        // The whole column comes first, because that is much faster than a slice for each row.
        if has_unavailable(values.as_ref()) && (0..rows.num_rows()).any(is_served) {
            return Err(unavailable(feature.name.as_str()));
        }
    }
    Ok(())
}

/// Checks the JSON of a field before it is decoded, compared, or searched by a path.
///
/// # Errors
/// It is the placeholder for a long value.
pub(super) fn check_available(field: &str, json: &str) -> Result<()> {
    let first_text = json.trim_start_matches(['[', '{', '"', '\\']);
    let is_text = first_text.starts_with(UNAVAILABLE) || first_text.starts_with(UNAVAILABLE_UUID);
    if is_text || UNAVAILABLE_STARTS.into_iter().any(|start| json.starts_with(start)) {
        return Err(unavailable(field));
    }
    Ok(())
}

/// Whether the JSON of a key is what Debezium sends for an unknown one.
pub(super) fn is_blank(json: &str) -> bool {
    matches!(json, "0" | "\"\"" | "\"00000000-0000-0000-0000-000000000000\"")
}

/// The same for a time, which can also be absent.
pub(super) fn is_unknown_time(json: Option<&str>) -> bool {
    json.is_none_or(|json| json == "null" || is_blank(json) || json.starts_with("\"1970-01-01"))
}

fn unavailable(field: &str) -> Error {
    Error::Invalid(format!(
        "`{field}` is `{UNAVAILABLE}`, which Debezium sends for a long value that has not changed; {FULL_IDENTITY_ADVICE}, and update the \
         row again"
    ))
}

/// Whether `__deleted` is text in the message at a position, as Debezium writes it. Other producers can mean the time 1970-01-01.
fn has_text_mark(content: &Content, at: usize) -> bool {
    match content {
        Content::Json(messages) => messages.get(at).is_some_and(|message| {
            let json: &[u8] = after_registry_header(message).unwrap_or(message);
            serde_json::from_slice::<serde_json::Value>(json)
                .is_ok_and(|object| object.get(DELETED_COLUMN).is_some_and(serde_json::Value::is_string))
        }),
        Content::Arrow(rows) => {
            rows.column_by_name(DELETED_COLUMN).is_some_and(|marks| marks.data_type() != &DataType::Boolean)
        }
        Content::Unreadable(_) => false,
    }
}

fn has_unavailable(values: &dyn Array) -> bool {
    match values.data_type() {
        // A feature of the type `json` has it in quotes.
        DataType::Utf8 => values
            .as_string::<i32>()
            .iter()
            .flatten()
            .any(|text| matches!(text.trim_matches('"'), UNAVAILABLE | UNAVAILABLE_UUID)),
        DataType::Binary => {
            values.as_binary::<i32>().iter().flatten().any(|bytes| bytes == UNAVAILABLE.as_bytes())
        }
        DataType::FixedSizeBinary(_) => {
            values.as_fixed_size_binary().iter().flatten().any(|bytes| bytes == UNAVAILABLE_UUID_BYTES)
        }
        DataType::List(item) if item.data_type().is_integer() => {
            let lists = values.as_list::<i32>();
            (0..lists.len()).any(|row| {
                lists.value_length(row) as usize == UNAVAILABLE.len()
                    && spells_unavailable(lists.value(row).as_ref())
            })
        }
        DataType::List(item) if !item.data_type().is_primitive() => {
            values.as_list::<i32>().iter().flatten().any(|items| has_unavailable(items.as_ref()))
        }
        DataType::Map(..) => {
            values.as_map().iter().flatten().any(|entries| has_unavailable(entries.column(0).as_ref()))
        }
        _ => false,
    }
}

/// Whether some integers are the bytes of the placeholder.
fn spells_unavailable(items: &dyn Array) -> bool {
    let bytes = UNAVAILABLE.bytes();
    match items.data_type() {
        DataType::Int32 => items.as_primitive::<Int32Type>().iter().flatten().eq(bytes.map(i32::from)),
        DataType::Int64 => items.as_primitive::<Int64Type>().iter().flatten().eq(bytes.map(i64::from)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{FixedSizeBinaryArray, ListArray};

    use super::*;

    #[test]
    fn the_placeholder_is_found_among_numbers_and_uuids() {
        for shift in [0, 1] {
            let items = UNAVAILABLE.bytes().map(|byte| Some(i64::from(byte) + shift));
            let lists = ListArray::from_iter_primitive::<Int64Type, _, _>([Some(items)]);
            assert_eq!(has_unavailable(&lists), shift == 0);
        }
        let bytes = uuid::Uuid::parse_str(UNAVAILABLE_UUID).unwrap().into_bytes();
        assert!(has_unavailable(&FixedSizeBinaryArray::try_from_iter(std::iter::once(bytes)).unwrap()));
        assert!(check_available("ids", &format!("[\"{UNAVAILABLE_UUID}\"]")).is_err());
    }
}
