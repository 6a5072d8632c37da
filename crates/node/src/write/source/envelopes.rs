//! Puts messages into the forms that `lineate-intake` reads, with the columns that a view takes from their envelopes.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, BinaryArray, Int32Array, Int64Array, RecordBatch, RecordBatchOptions, StringArray,
        TimestampMicrosecondArray,
    },
    datatypes::{Field, FieldRef, Schema},
};
use bytes::Bytes;
use lineate_intake::values;
use lineate_state::catalog::sources::{KEY, OFFSET, PARTITION, TIMESTAMP};
use lineate_types::{DataType, ViewDefinition};

use crate::{Error, Result, api::Envelope};

/// About what a column of the envelope adds to a line.
const FIELD_BYTES: usize = 48;

/// The columns that a view takes from envelopes, under their names in the data.
pub(super) struct EnvelopeColumns(Vec<(FieldRef, ArrayRef)>);

impl EnvelopeColumns {
    /// Takes them from the envelopes of some messages.
    ///
    /// # Errors
    /// A key does not fit its column.
    pub(super) fn of(view: &ViewDefinition, envelopes: &[Envelope]) -> Result<Self> {
        let (mut columns, all) = (Vec::new(), || envelopes.iter());
        for (name, from) in view.sources.iter().flatten() {
            let column: ArrayRef = match from.as_str() {
                TIMESTAMP => {
                    let times: TimestampMicrosecondArray =
                        all().map(|one| one.time.map(|time| time.0)).collect();
                    Arc::new(times.with_timezone("UTC"))
                }
                PARTITION => Arc::new(all().map(|one| Some(one.offset?.0)).collect::<Int32Array>()),
                OFFSET => Arc::new(all().map(|one| Some(one.offset?.1)).collect::<Int64Array>()),
                KEY => {
                    let data_type = view.stored_column(name.as_str()).map(|(_, data_type)| data_type);
                    keys(envelopes, data_type, view.keys.iter().any(|key| key.name == *name))?
                }
                _ => continue,
            };
            columns.push((Arc::new(Field::new(from, column.data_type().clone(), true)), column));
        }
        Ok(Self(columns))
    }

    /// Returns a batch with these columns, too.
    ///
    /// # Errors
    /// It has another number of rows.
    pub(super) fn add_to(self, rows: &RecordBatch) -> Result<RecordBatch> {
        let own = rows.schema_ref().fields().iter().cloned().zip(rows.columns().iter().cloned());
        let (fields, columns): (Vec<_>, Vec<_>) = own.chain(self.0).unzip();
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)?)
    }

    /// Returns one line for each message, with these columns as further fields.
    ///
    /// # Errors
    /// A message is not a JSON object.
    pub(super) fn lines(&self, messages: &[Bytes]) -> Result<Bytes> {
        let names: Vec<String> = self.0.iter().map(|(field, _)| format!("\"{}\":", field.name())).collect();
        let line_bytes = |message: &Bytes| message.len() + names.len() * FIELD_BYTES + 1;
        let mut text = Vec::with_capacity(messages.iter().map(line_bytes).sum());
        for (row, message) in messages.iter().enumerate() {
            let message: &[u8] = after_registry_header(message).unwrap_or(message);
            let object = message.strip_prefix("\u{feff}".as_bytes()).unwrap_or(message).trim_ascii();
            let fields = object.strip_prefix(b"{").ok_or_else(not_an_object)?;
            text.push(b'{');
            for (name, (field, column)) in names.iter().zip(&self.0) {
                text.extend_from_slice(name.as_bytes());
                serde_json::to_writer(&mut text, &values::json(field, column, row))
                    .expect("invariant: a value of JSON can be written to memory");
                text.push(b',');
            }
            if !self.0.is_empty() && fields.trim_ascii_start().starts_with(b"}") {
                text.pop();
            }
            push_as_one_line(fields, &mut text)?;
            text.push(b'\n');
        }
        Ok(text.into())
    }
}

/// What follows the zero and the four bytes of a schema's id, which the serializers of a schema registry write first.
pub(super) fn after_registry_header(message: &[u8]) -> Option<&[u8]> {
    message.strip_prefix(b"\0")?.get(4..)
}

/// The JSON object behind the header of a schema registry. `None` for any other message, such as Avro, which needs its header.
pub(super) fn framed_json(message: &[u8]) -> Option<Bytes> {
    after_registry_header(message).filter(|rest| is_json_object(rest)).map(Bytes::copy_from_slice)
}

/// Appends JSON with spaces in place of its line breaks. One inside a string is an error, which a space would hide.
fn push_as_one_line(json: &[u8], text: &mut Vec<u8>) -> Result<()> {
    // One pass without an early end, which the compiler vectorizes. Tabs and line breaks are the only such bytes in valid JSON.
    if json.iter().copied().fold(u8::MAX, u8::min) > b'\r' {
        text.extend_from_slice(json);
        return Ok(());
    }
    let (mut is_in_string, mut is_escaped) = (false, false);
    for byte in json {
        let is_break = matches!(byte, b'\n' | b'\r');
        if is_break && is_in_string {
            return Err(Error::Invalid(
                "expected one JSON object: a string has a line break that is not escaped".into(),
            ));
        }
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = is_in_string && *byte == b'\\' && !is_escaped;
        text.push(if is_break { b' ' } else { *byte });
    }
    Ok(())
}

fn not_an_object() -> Error {
    Error::Invalid("expected one JSON object, which begins with `{`".into())
}

/// The keys of messages for a column: their bytes, or else their text.
fn keys(envelopes: &[Envelope], data_type: Option<DataType>, is_entity_key: bool) -> Result<ArrayRef> {
    let keys = envelopes.iter().map(|one| one.key.as_deref());
    if data_type == Some(DataType::Bytes) {
        return Ok(Arc::new(keys.collect::<BinaryArray>()));
    }
    let texts = keys.map(|key| key.map(|key| key_text(key, is_entity_key)).transpose());
    let texts: Vec<Option<&str>> = texts.collect::<Result<_>>()?;
    if !matches!(data_type, Some(DataType::Int32 | DataType::Int64)) {
        return Ok(Arc::new(StringArray::from(texts)));
    }
    let number = |text: Option<&str>| {
        text.map(str::parse::<i64>).transpose().map_err(|_| wrong_key("is not a whole number in digits"))
    };
    Ok(Arc::new(texts.into_iter().map(number).collect::<Result<Int64Array>>()?))
}

/// The text of the key of a message. Lookups must find the key of an entity, so that must have nothing of a serializer around it.
fn key_text(key: &[u8], is_entity_key: bool) -> Result<&str> {
    let text = std::str::from_utf8(key).map_err(|_| wrong_key("is not text"))?;
    if !is_entity_key {
        return Ok(text);
    }
    // The header of a schema registry and a small binary number are valid UTF-8, but begin with a zero.
    if text.starts_with('\0') {
        return Err(wrong_key("is not text, but binary, such as a key from a schema registry"));
    }
    // The second form is that of Kafka Connect's `StringConverter`.
    if is_json_object(key) || (text.starts_with("Struct{") && text.ends_with('}')) {
        return Err(wrong_key("is a record, not a single value"));
    }
    // Stored rows and erasures can have this key with its quotes. Without them, it would be another entity.
    if text.starts_with('"') && serde_json::from_str::<String>(text).is_ok() {
        return Err(wrong_key("is in the quotes of JSON"));
    }
    Ok(text)
}

fn is_json_object(bytes: &[u8]) -> bool {
    bytes.trim_ascii_start().starts_with(b"{") && serde_json::from_slice::<serde_json::Value>(bytes).is_ok()
}

fn wrong_key(why: &str) -> Error {
    Error::Invalid(format!(
        "the key of the message {why}; take the column from a field of the value instead of `{KEY}`, or send keys as plain text; a \
         column of `bytes` takes any key"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_an_entity_must_be_plain_text() {
        for (key, is_plain) in [
            ("u1", true),
            ("{6B29-FC40}", true),
            ("shop\0u1", true),
            ("\"ada\"@example.com", true),
            ("\"u1\"", false),
            ("{\"id\":3}", false),
            ("Struct{id=3}", false),
            ("\0\0\0\0\x01\x04u1", false),
        ] {
            assert_eq!(key_text(key.as_bytes(), true).ok(), is_plain.then_some(key), "{key:?}");
            assert_eq!(key_text(key.as_bytes(), false).ok(), Some(key), "{key:?}");
        }
    }

    #[test]
    fn a_message_is_one_line_whatever_line_breaks_it_has() {
        let offsets: ArrayRef = Arc::new(Int64Array::from(vec![7]));
        let columns =
            EnvelopeColumns(vec![(Arc::new(Field::new(OFFSET, offsets.data_type().clone(), true)), offsets)]);
        let line = |message: &'static str| {
            columns.lines(&[message.into()]).ok().map(|text| String::from_utf8_lossy(&text).into_owned())
        };
        assert_eq!(
            line("{\r\n\"a\": \"\\\"\\\\\"\n}\n").as_deref(),
            Some("{\"__offset\":7,  \"a\": \"\\\"\\\\\" }\n")
        );
        assert_eq!(line("\u{feff} { }").as_deref(), Some("{\"__offset\":7 }\n"));
        assert_eq!(line("\0\0\0\0\n{}").as_deref(), Some("{\"__offset\":7}\n"));
        assert_eq!(framed_json(b"\0\0\0\0\n{}"), Some(Bytes::from_static(b"{}")));
        assert_eq!(framed_json(b"\0\0\0\0\n{\x02}"), None);
        for wrong in ["", "[{}]", "null", "{\"a\": \"x\ny\"}", "{\"a\": \"\\\"\n\"}"] {
            assert_eq!(line(wrong), None, "{wrong}");
        }
    }
}
