//! Lists the keys that the texts of a rejected message can have. Erased keys may be known only by their tags, so each is a guess to hash.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{Array, AsArray, RecordBatch},
    compute::{cast, is_not_null, nullif},
    datatypes::{DataType as ArrowType, FieldRef},
};
use lineate_types::{EntityKey, KEY_FORMAT_VERSION, KeyType, KeyValue, StoredMeaning, read_stored_text};

use super::{pieces::pieces_of, values::visit_values};
use crate::foreign_keys::ForeignKey;

/// The most keys that are listed for one message.
const COMBINATIONS: usize = 1 << 16;

/// Values of keys, each in the bytes that it has within an encoded key.
type Values = BTreeSet<Vec<u8>>;

/// A search of rejected messages for the keys of one entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MessageSearch {
    /// The columns with texts or bytes. In a view, the error is the first one.
    fields: Vec<FieldRef>,
    /// The type of each key of the entity, in their order.
    types: Vec<KeyType>,
    /// If the wanted keys are known, their values. No others are combined.
    wanted: Option<Arc<Values>>,
}

impl MessageSearch {
    pub(super) fn new(fields: Vec<FieldRef>, types: Vec<KeyType>) -> Self {
        Self { fields, types, wanted: None }
    }

    pub(crate) fn fields(&self) -> &[FieldRef] {
        &self.fields
    }

    /// Returns the search in those columns of which a table has a copy. `None` if it has none but the error, which is a usual name.
    pub(crate) fn in_copy(&self, copy: impl Fn(&FieldRef) -> Option<FieldRef>) -> Option<Self> {
        let has_content = self.fields.iter().skip(1).any(|field| copy(field).is_some());
        has_content.then(|| Self { fields: self.fields.iter().filter_map(copy).collect(), ..self.clone() })
    }

    /// Returns a search that finds at least these encoded keys.
    pub(crate) fn narrowed_to<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Self {
        let mut wanted = Values::new();
        for key in keys {
            let key = EntityKey::from_bytes(key.to_vec());
            if key.and_then(|key| key.visit(|value| wanted.extend(encoded(value)))).is_err() {
                return self.clone();
            }
        }
        Self { wanted: Some(Arc::new(wanted)), ..self.clone() }
    }

    /// See [`ForeignKey::visit`].
    pub(crate) fn visit(
        &self,
        rows: &RecordBatch,
        mut visit: impl FnMut(usize, &[u8]),
    ) -> lineate_segment::Result<()> {
        let mut columns = Vec::new();
        let column_of =
            |name: &str| self.fields.iter().find(|field| field.name() == name).and(rows.column_by_name(name));
        for (name, column) in
            self.fields.iter().filter_map(|field| Some((field.name(), rows.column_by_name(field.name())?)))
        {
            if has_texts_or_bytes(column.data_type()) {
                let mut column = cast(column, &ArrowType::LargeBinary)?;
                // A decoded row is in both, and can only be searched as JSON.
                if let Some(texts) = column_of("payload").filter(|_| name == "payload_bytes") {
                    column = nullif(&column, &is_not_null(texts)?)?;
                }
                columns.push(column.as_binary::<i64>().clone());
            }
        }
        // A copy of the rows can lack the column `code`, and can have the error under any name. So only the content shows a placeholder.
        let is_placeholder = |content: &[u8]| {
            str::from_utf8(content)
                .is_ok_and(|text| read_stored_text(text).contains(&StoredMeaning::Placeholder))
        };
        for row in 0..rows.num_rows() {
            let contents =
                columns.iter().filter(|column| column.is_valid(row)).map(|column| column.value(row));
            let contents: Vec<&[u8]> = contents.filter(|content| !is_placeholder(content)).collect();
            self.visit_message(&contents, &mut |key| visit(row, key));
        }
        Ok(())
    }

    /// The values of a key can be in different columns of a message.
    fn visit_message(&self, contents: &[&[u8]], visit: &mut dyn FnMut(&[u8])) {
        let texts: Option<Vec<&str>> = contents.iter().copied().map(as_text).collect();
        let Some(pieces) = texts.and_then(|texts| pieces_of(&texts)) else { return visit(ForeignKey::ANY) };
        let columns: Vec<Values> =
            self.types.iter().map(|key_type| self.values(&pieces, *key_type)).collect();
        match columns.iter().map(Values::len).fold(1, usize::saturating_mul) {
            0 => {}
            1..=COMBINATIONS => combine(&mut vec![KEY_FORMAT_VERSION], &columns, visit),
            _ => visit(ForeignKey::ANY),
        }
    }

    fn values(&self, pieces: &BTreeSet<String>, key_type: KeyType) -> Values {
        let is_wanted = |value: &Vec<u8>| self.wanted.as_ref().is_none_or(|wanted| wanted.contains(value));
        let mut values = Values::new();
        for piece in pieces {
            visit_values(piece, key_type, |value| values.extend(encoded(value).filter(is_wanted)));
        }
        values
    }
}

fn has_texts_or_bytes(data_type: &ArrowType) -> bool {
    use ArrowType::{Binary, BinaryView, Dictionary, LargeBinary, LargeUtf8, Utf8, Utf8View};
    match data_type {
        Dictionary(_, values) => has_texts_or_bytes(values),
        other => matches!(other, Utf8 | LargeUtf8 | Utf8View | Binary | LargeBinary | BinaryView),
    }
}

/// `None` if it is not text. Binary numbers, Avro and UTF-16 are often valid UTF-8, but then they have control characters.
fn as_text(content: &[u8]) -> Option<&str> {
    let is_binary = |next: char| next.is_control() && !matches!(next, '\t' | '\n' | '\r');
    std::str::from_utf8(content).ok().filter(|text| !text.contains(is_binary))
}

/// The bytes of a value within a key, which is its version and then these (`docs/formats/key.md`). `None` if it is too long for one.
fn encoded(value: KeyValue<'_>) -> Option<Vec<u8>> {
    let key = EntityKey::encode(&[value]).ok()?;
    key.as_bytes().split_first().map(|(_, value)| value.to_vec())
}

/// Visits all keys that begin with `key`, and go on with a value of each column.
fn combine(key: &mut Vec<u8>, columns: &[Values], visit: &mut dyn FnMut(&[u8])) {
    let Some((next, later)) = columns.split_first() else { return visit(key) };
    let length = key.len();
    for value in next {
        key.extend_from_slice(value);
        combine(key, later, visit);
        key.truncate(length);
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, BinaryArray, StringArray};
    use lineate_types::TimestampUs;

    use super::*;
    use crate::{ERASED_MESSAGE, PLACEHOLDER_MESSAGE};

    #[derive(Debug, PartialEq, Eq)]
    enum Found {
        Key,
        Nothing,
        Unsearchable,
    }

    /// What a search by tags finds in a message, and what one finds that knows the key.
    fn found(values: &[KeyValue<'_>], contents: &[&[u8]]) -> [Found; 2] {
        let key = EntityKey::encode(values).expect("short");
        let by_tags = MessageSearch::new(Vec::new(), values.iter().map(KeyValue::key_type).collect());
        let listed = by_tags.narrowed_to([key.as_bytes()].into_iter());
        [by_tags, listed].map(|search| {
            let mut found = Found::Nothing;
            search.visit_message(contents, &mut |guess| {
                if guess == key.as_bytes() {
                    found = Found::Key;
                } else if guess == ForeignKey::ANY {
                    found = Found::Unsearchable;
                }
            });
            found
        })
    }

    fn check(key: &[KeyValue<'_>], with: &[&str], without: &[&str]) {
        for text in with {
            assert_eq!(found(key, &[text.as_bytes()]), [Found::Key, Found::Key], "{key:?} in {text}");
        }
        for text in without {
            assert_eq!(found(key, &[text.as_bytes()]), [Found::Nothing, Found::Nothing], "{key:?} in {text}");
        }
    }

    #[test]
    fn a_number_is_found_however_the_message_is_broken() {
        let with = [
            r#"{"card":17}"#,
            r#"{"card": "017", "amount": "#,
            r#"{"card: 17.0, "a": 1}"#,
            r#"{"cards":[3,1.7e1]}"#,
            r#"{"17": {"amount": 5}}"#,
            r#"{"card":"\u0031\u0037"}"#,
            r#"{"inner":"{\"card\":\"17\"}"}"#,
            "5,17,2024-01-01",
            "Struct{id=17}",
            "card-17",
            "4:17",
            "expected a date, found `17`",
            "for card 17.",
            "in/card=17/part.parquet",
        ];
        let without = [
            r#"{"card":170,"a":117,"b":17.5,"c":1.17,"d":-17,"e":"x17"}"#,
            r#"{"at":"2024-01-17T17:17:17.17Z","day":"2024-01-17"}"#,
            "at: 2024-01-17 17:17:17",
            r#"{"id":"00000017-0017-0017-0017-000000000017"}"#,
        ];
        check(&[KeyValue::Int64(17)], &with, &without);
        check(&[KeyValue::Int64(-17)], &[r#"{"card":-17}"#, "card--17"], &["17"]);
        check(&[KeyValue::UInt64(u64::MAX)], &["[18446744073709551615]"], &["18446744073709551614"]);
    }

    #[test]
    fn a_string_is_found_with_escapes_and_without_quotes() {
        let with = [
            r#"{"k":"o'b, \"zoë\" 🙂"}"#,
            r#"{"k":"o\u0027b, \"zo\u00eb\" \ud83d\ude42"}"#,
            r#"{"a: 1, "k": "o'b, \"zoë\" 🙂"#,
            r#"{"inner":"{\"k\":\"o'b, \\\"zoë\\\" 🙂\"}"}"#,
            "found `o'b, \"zoë\" 🙂`",
            "o'b, \"zoë\" 🙂",
        ];
        check(&[KeyValue::String("o'b, \"zoë\" 🙂")], &with, &[r#"{"k":"o'b"}"#]);
        let with = ["{name: ada lovelace, a: 1", "{'name': 'ada lovelace'}", "1;ada lovelace;2"];
        check(&[KeyValue::String("ada lovelace")], &with, &[r#"{"name":"ada lovelaces"}"#]);
        let with = ["mailto:ada@example.com", "write to ada@example.com.", "/users/v2-ada@example.com.json"];
        check(&[KeyValue::String("ada@example.com")], &with, &["nada@example.com"]);
        check(&[KeyValue::String("17")], &[r#"{"k":17}"#], &[r#"{"k":171}"#]);
        check(&[KeyValue::String(r"corp\nina")], &[r#"{"k":"corp\\nina"}"#, r"a,corp\nina"], &[]);
    }

    #[test]
    fn keys_of_other_types_are_found_in_their_usual_forms() {
        let uuid = KeyValue::Uuid(0x1234_5678_9abc_def0_1234_5678_9abc_def0_u128.to_be_bytes());
        let with = [
            "user-12345678-9ABC-DEF0-1234-56789abcdef0",
            "123456789abcdef0123456789abcdef0",
            r#"{"k":"EjRWeJq83vASNFZ4mrze8A=="}"#,
        ];
        check(&[uuid], &with, &["12345678-9abc-def0-1234-56789abcdef1"]);
        check(&[KeyValue::Bytes(b"ad")], &[r#"{"k":"YWQ="}"#, "k=YWQ=", r#""\\x6164""#, "ad"], &["ada"]);
        let with = ["1970-01-02", "1970-01-02T00:00:00Z", "02/01/1970", "1/2/1970", "1", "1d", "86400000"];
        check(&[KeyValue::Date(1)], &with, &["1970-01-20", "2"]);
        let with = ["1970-01-01T01:00:01+01:00", "at: 1970-01-01 00:00:01", "1", "1000", "1000000000"];
        check(&[KeyValue::Timestamp(TimestampUs(1_000_000))], &with, &["1970-01-01T00:00:01.5Z"]);
        check(&[KeyValue::Bool(true)], &[r#"{"k":"yes"}"#], &[]);
    }

    #[test]
    fn a_key_of_several_columns_needs_all_its_values() {
        let key = [KeyValue::String("shop"), KeyValue::Int64(17)];
        check(&key, &[r#"{"id":17,"tenant":"shop"}"#, "shop:17"], &[r#"{"id":18,"tenant":"shop"}"#, "17"]);
        assert_eq!(found(&key, &[b"shop".as_slice(), b"[17]".as_slice()]), [Found::Key, Found::Key]);

        let words: Vec<String> = (0..50).map(|number| format!("w{number}")).collect();
        let text = words.join(",");
        let of = |last| found(&["w1", "w2", last].map(KeyValue::String), &[text.as_bytes()]);
        assert_eq!(of("w3"), [Found::Unsearchable, Found::Key]);
        assert_eq!(of("w50"), [Found::Unsearchable, Found::Nothing]);
    }

    #[test]
    fn what_is_not_text_or_is_beyond_a_limit_may_have_any_key() {
        let numbers: Vec<String> = (100..70_000).map(|number: i32| number.to_string()).collect();
        let (long, nested) = (numbers.join(","), "\\".repeat(1 << 10));
        let contents: [&[u8]; 4] = [b"\xff", &17_i64.to_be_bytes(), long.as_bytes(), nested.as_bytes()];
        for content in contents {
            assert_eq!(found(&[KeyValue::Int64(17)], &[content]), [Found::Unsearchable, Found::Unsearchable]);
        }
    }

    #[test]
    fn the_row_that_stands_for_an_erased_message_has_no_key() {
        let errors: ArrayRef = Arc::new(StringArray::from(vec![
            Some(ERASED_MESSAGE),
            Some("error"),
            None,
            None,
            Some(PLACEHOLDER_MESSAGE),
        ]));
        let keys: ArrayRef =
            Arc::new(BinaryArray::from_opt_vec(vec![None, None, Some(b"error".as_slice()), None, None]));
        let rows = RecordBatch::try_from_iter([("error", errors), ("message_key", keys)]).expect("fits");
        let search = MessageSearch::new(rows.schema().fields().to_vec(), vec![KeyType::String]);
        let mut with_keys = BTreeSet::new();
        search.visit(&rows, |row, _| with_keys.extend([row])).expect("searches");
        assert_eq!(with_keys, BTreeSet::from([1, 2]));
    }
}
