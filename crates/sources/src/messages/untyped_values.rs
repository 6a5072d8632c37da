//! Corrects values of JSON whose messages do not say what they mean, by the types of their columns: the times that Debezium sends as bare
//! numbers, and the unset fields of proto3.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use lineate_intake::folded;
use lineate_node::{Error, Result};
use lineate_state::catalog::sources::{is_in_envelope, name_in_data};
use lineate_types::{DataType, Notice, NoticeCode, TimestampUs, ViewDefinition};
use serde_json::value::RawValue;

use super::{
    connect_values::time_json,
    json_fields::{JsonFields, message_text},
};

/// The milliseconds of 1973-03-03 to 2099. `lineate-intake` takes a number for a time in these years, in whichever unit makes it one.
const USUAL_MS: Range<i64> = 100_000_000_000..4_102_444_800_000;
/// The milliseconds of 5138 to 9999. As microseconds, these numbers are times of 1973 to 1978.
const FAR_MS: Range<i64> = 100_000_000_000_000..LAST_DAY_MS.end;
/// The milliseconds of 9999-12-31, which tables have for "no end".
const LAST_DAY_MS: Range<i64> = 253_402_214_400_000..253_402_300_800_000;
/// The digits of the times in [`FAR_MS`], in milliseconds and in microseconds.
const FAR_DIGITS: [usize; 2] = [15, 18];

/// The notice about numbers that were read as local times.
const LOCAL_NUMBERS: &str = "times came as numbers without a schema, and were read in the view's `time_zone`, like a \
    DATETIME; if a column counts from 1970 in UTC instead, send JSON with `value.converter.schemas.enable: true` or Avro, and replay \
    the source";
/// The notice about numbers to which the zone of their view was not applied.
const UTC_NUMBERS: &str = "times came as numbers without a schema, so the view's `time_zone` was not applied to them; if \
    they are DATETIME columns from Debezium, send JSON with `value.converter.schemas.enable: true` or Avro, and replay the source";

/// Reads the times in the rows of a topic of changes that has no schema for them.
pub(super) struct BareTimes {
    /// Whether the view states the zone of times that have none.
    pub(super) has_zone: bool,
    /// Whether a number is in that zone. Debezium writes times that have their own zone as text, but other producers do not.
    pub(super) are_local: bool,
    /// Whether the view has a zone, and a number has come that could be in it.
    pub(super) has_doubtful_zone: bool,
}

impl BareTimes {
    /// A row with those of its times as text that `lineate-intake` would misread as numbers.
    ///
    /// # Errors
    /// The row is new, and a number can be two different times.
    pub(super) fn correct(&mut self, views: &[&ViewDefinition], row: Bytes, is_new: bool) -> Result<Bytes> {
        let has_far_number =
            || row.split(|byte| !byte.is_ascii_digit()).any(|digits| FAR_DIGITS.contains(&digits.len()));
        let has_formats =
            |view: &&ViewDefinition| view.files.iter().any(|files| !files.time_formats.is_empty());
        if !(self.has_zone || has_far_number()) || views.iter().any(has_formats) {
            return Ok(row);
        }
        let is_time = |data_type: &DataType| *data_type == DataType::Timestamp;
        replace_values(views, &row, is_time, |column, json, _| {
            let Ok(number) = json.parse::<i64>() else { return Ok(None) };
            let time = match time_of(number) {
                Ok(Some(time)) => time,
                Err(why) if is_new => return Err(Error::Invalid(format!("`{column}` {why}"))),
                Ok(None) | Err(_) => return Ok(None),
            };
            self.has_doubtful_zone |= self.has_zone;
            let is_local = self.has_zone && self.are_local;
            Ok(Some(if is_local { time_json(time, true) } else { format!("\"{}us\"", time.0) }))
        })
    }
}

/// The notice for [`BareTimes::has_doubtful_zone`].
pub(super) fn zone_notice(are_local: bool) -> Notice {
    let message = if are_local { LOCAL_NUMBERS } else { UTC_NUMBERS };
    Notice::new(NoticeCode::DoubtfulValues, message)
}

/// The time of a number in one of Debezium's units. `None` for any other number, such as one of seconds.
fn time_of(number: i64) -> std::result::Result<Option<TimestampUs>, String> {
    let in_unit = |per_millisecond: i64| match per_millisecond {
        1 => TimestampUs(number * 1_000),
        _ => TimestampUs(number / (per_millisecond / 1_000)),
    };
    // The next finer unit would also fit a far time. Nanoseconds end in 2262.
    if let Some(unit) = [1, 1_000].into_iter().find(|unit| FAR_MS.contains(&(number / unit))) {
        // That day is 86 seconds of 1978 in the finer unit. Neither its first nor its last second is a whole one there.
        if LAST_DAY_MS.contains(&(number / unit)) && number % (unit * 1_000_000) != 0 {
            return Ok(Some(in_unit(unit)));
        }
        return Err(format!(
            "can be {} or {}, since the message has no schema with the unit of {number}; send JSON with \
             `value.converter.schemas.enable: true`, or Avro",
            in_unit(unit * 1_000),
            in_unit(unit)
        ));
    }
    Ok([1, 1_000, 1_000_000].into_iter().find(|unit| USUAL_MS.contains(&(number / unit))).map(in_unit))
}

/// A message of Protobuf with null for each empty `string` or `repeated` that its column cannot hold. In proto3, that is an unset field.
/// `lineate-intake` does the same for numbers, dates and times.
pub(super) fn with_unset_as_null(view: &ViewDefinition, message: &Bytes) -> Bytes {
    let is_never_empty = |data_type: &DataType| {
        matches!(data_type, DataType::Uuid | DataType::Duration | DataType::Vector { .. })
    };
    let replaced = replace_values(&[view], message, is_never_empty, |_, json, data_type| {
        let unset = if matches!(data_type, DataType::Vector { .. }) { "[]" } else { "\"\"" };
        Ok((json == unset).then(|| "null".to_owned()))
    });
    // The conversion says what is wrong with a message that is no object.
    replaced.unwrap_or_else(|_| message.clone())
}

/// Replaces the values of some types that views read from a row, at any depth. `replacement` gets the name of a column, and the JSON
/// and the type of a value in it.
fn replace_values(
    views: &[&ViewDefinition],
    row: &Bytes,
    is_wanted: fn(&DataType) -> bool,
    mut replacement: impl FnMut(&str, &str, &DataType) -> Result<Option<String>>,
) -> Result<Bytes> {
    // The columns that can have such values.
    let mut columns = Vec::new();
    for view in views {
        let times = [&view.event_time].into_iter().chain(&view.created_time);
        let features = view.features.iter().map(|feature| (&feature.name, &feature.data_type));
        let all = times.map(|name| (name, &DataType::Timestamp)).chain(features);
        columns.extend(
            all.filter(|(name, data_type)| {
                contains(data_type, is_wanted) && !is_in_envelope(name_in_data(view, name))
            })
            .map(|(name, data_type)| (*view, name, data_type)),
        );
    }
    if columns.is_empty() {
        return Ok(row.clone());
    }

    // Each value is a slice of the JSON of one field, so its address tells its place.
    let fields = JsonFields::parse(message_text(row)?)?;
    let mut replacements: BTreeMap<usize, (usize, String)> = BTreeMap::new();
    for (view, name, data_type) in columns {
        let mut values = Vec::from_iter(fields.of_column(view, name).map(|json| (json, data_type)));
        while let Some((json, data_type)) = values.pop() {
            if !is_wanted(data_type) {
                values
                    .extend(parts(json, data_type).into_iter().filter(|(_, part)| contains(part, is_wanted)));
            } else if let Some(new) = replacement(name.as_str(), json, data_type)? {
                replacements.insert(json.as_ptr().addr(), (json.len(), new));
            }
        }
    }
    if replacements.is_empty() {
        return Ok(row.clone());
    }

    // Write the row with the new values.
    let mut new_fields = Vec::with_capacity(fields.0.len());
    for (name, json) in &fields.0 {
        let first = json.as_ptr().addr();
        let (mut replaced, mut copied) = (String::new(), 0);
        for (address, (length, new)) in replacements.range(first..first + json.len()) {
            replaced.extend([json.get(copied..address - first).unwrap_or_default(), new]);
            copied = address - first + length;
        }
        replaced.push_str(json.get(copied..).unwrap_or_default());
        new_fields.push((name.clone(), replaced.into()));
    }
    Ok(JsonFields(new_fields).to_bytes())
}

/// Whether a type, or one inside it, is wanted.
fn contains(data_type: &DataType, is_wanted: fn(&DataType) -> bool) -> bool {
    match data_type {
        DataType::List(inner) | DataType::Map(inner) => contains(inner, is_wanted),
        DataType::Struct(fields) => fields.iter().any(|field| contains(&field.data_type, is_wanted)),
        other => is_wanted(other),
    }
}

/// The values inside a list, a map or a struct, with their types. There are none if the JSON is of another kind.
fn parts<'j, 't>(json: &'j str, data_type: &'t DataType) -> Vec<(&'j str, &'t DataType)> {
    let members = || serde_json::from_str::<BTreeMap<String, &RawValue>>(json).unwrap_or_default();
    match data_type {
        DataType::List(inner) => {
            let items = serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default();
            items.into_iter().map(|item| (item.get(), &**inner)).collect()
        }
        DataType::Map(inner) => members().into_values().map(|value| (value.get(), &**inner)).collect(),
        DataType::Struct(fields) => {
            let with_type = |(name, value): (String, &'j RawValue)| {
                let field = fields.iter().find(|field| folded(field.name.as_str()) == folded(&name))?;
                Some((value.get(), &field.data_type))
            };
            members().into_iter().filter_map(with_type).collect()
        }
        _ => Vec::new(),
    }
}
