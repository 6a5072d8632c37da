//! Undoes how Feast's client writes values as JSON: times are seconds since 1970, and maps and structs are strings with JSON.
//!
//! Everything else is passed on as it was written, so no number is parsed here. `lineate-intake` converts or refuses the result.

use std::{fmt, ops::RangeInclusive};

use lineate_intake::typed_bytes;
use lineate_types::DataType;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::{Value, value::RawValue};

use super::name;

/// The numbers that are seconds since 1970: the years 1 to 5138, and 9999, which stands for "never". Those between are more likely the
/// milliseconds of another client, for the years 1973 to 1977.
const SECONDS: [RangeInclusive<i64>; 2] =
    [-62_135_596_800..=99_999_999_999, 253_370_764_800..=253_402_300_799];
/// What Feast writes for a missing time.
const NO_TIME: i64 = i64::MIN;

/// A value as it was written.
pub(super) type Raw = Box<RawValue>;

/// What values are decoded to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// Bytes are strings with base64.
    Json,
    /// Bytes have a tag.
    TypedJson,
}

/// The JSON of each value of a column. A column without a type is left out later.
pub(super) fn decoded(values: &[Raw], data_type: Option<&DataType>, encoding: Encoding) -> Vec<String> {
    let all = |are_seconds| {
        let decoder = Decoder { encoding, are_seconds };
        values.iter().map(|value| decoder.value(value.get(), data_type)).collect::<Result<Vec<_>, _>>()
    };
    // Other clients may send milliseconds or finer units, which are told by their magnitude.
    all(true).or_else(|NotSeconds| all(false)).expect("invariant: only seconds can be wrong")
}

/// A JSON string.
pub(super) fn string(text: &str) -> String {
    Value::from(text).to_string()
}

/// A JSON object, given the name and the JSON of each field.
fn object<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let fields: Vec<String> = fields.map(|(name, json)| format!("{}:{json}", string(name))).collect();
    format!("{{{}}}", fields.join(","))
}

/// A number among the times of a column is not a whole number of [`SECONDS`].
#[derive(Debug)]
struct NotSeconds;

#[derive(Debug, Clone, Copy)]
struct Decoder {
    encoding: Encoding,
    /// Whether the numbers that stand for times are seconds.
    are_seconds: bool,
}

impl Decoder {
    /// Decodes a value. One that does not have the expected form stays as it is.
    fn value(self, json: &str, data_type: Option<&DataType>) -> Result<String, NotSeconds> {
        let decoded = match data_type {
            Some(DataType::Timestamp) => self.time(json)?,
            Some(DataType::Bytes) if self.encoding == Encoding::TypedJson => {
                let is_base64 =
                    |text: &String| !text.contains(|c: char| c.is_control() || "\"\\".contains(c));
                serde_json::from_str::<String>(json).ok().filter(is_base64).map(|base64| typed_bytes(&base64))
            }
            Some(DataType::List(element)) => self.list(json, element)?,
            Some(nested @ (DataType::Map(_) | DataType::Struct(_))) => {
                let unquoted = serde_json::from_str::<String>(json).ok();
                self.fields(unquoted.as_deref().unwrap_or(json), nested)?
            }
            _ => None,
        };
        Ok(decoded.unwrap_or_else(|| json.to_owned()))
    }

    fn time(self, json: &str) -> Result<Option<String>, NotSeconds> {
        let is_number = json.starts_with(|first: char| first == '-' || first.is_ascii_digit());
        match json.parse::<i64>() {
            Ok(NO_TIME) => Ok(Some("null".to_owned())),
            _ if !(is_number && self.are_seconds) => Ok(None),
            Ok(seconds) if SECONDS.iter().any(|range| range.contains(&seconds)) => {
                Ok(Some(format!("\"{}us\"", seconds * 1_000_000)))
            }
            _ => Err(NotSeconds),
        }
    }

    fn list(self, json: &str, element: &DataType) -> Result<Option<String>, NotSeconds> {
        let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) else { return Ok(None) };
        let mut list = String::from("[");
        for (at, item) in items.iter().enumerate() {
            if at > 0 {
                list.push(',');
            }
            list.push_str(&self.value(item.get(), Some(element))?);
        }
        Ok(Some(list + "]"))
    }

    /// Decodes a map or a struct. The fields of a struct are named as the plug-ins name them.
    fn fields(self, json: &str, data_type: &DataType) -> Result<Option<String>, NotSeconds> {
        let mut reader = serde_json::Deserializer::from_str(json);
        let Ok(sent) = reader.deserialize_map(Fields).and_then(|sent| reader.end().map(|()| sent)) else {
            return Ok(None);
        };
        let mut fields = Vec::with_capacity(sent.len());
        for (key, value) in sent {
            let (key, of_value) = match data_type {
                DataType::Map(value) => (key, Some(value.as_ref())),
                DataType::Struct(known) => match known.iter().find(|field| field.name == name(&key)) {
                    Some(field) => (field.name.to_string(), Some(&field.data_type)),
                    None => (key, None),
                },
                _ => (key, None),
            };
            fields.push((key, self.value(value.get(), of_value)?));
        }
        Ok(Some(object(fields.iter().map(|(key, json)| (key.as_str(), json.as_str())))))
    }
}

/// Reads the fields of an object in their order, also those that are there twice.
struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(data_type: &str, column: &str, expected: &str) {
        let values: Vec<Raw> = serde_json::from_str(column).expect("a list");
        let found = decoded(&values, Some(&data_type.parse().expect("a type")), Encoding::TypedJson);
        assert_eq!(format!("[{}]", found.join(",")), expected);
    }

    #[test]
    fn times_are_seconds_unless_a_number_of_the_column_cannot_be() {
        check("timestamp", "[-1,253402300799,null]", r#"["-1000000us","253402300799000000us",null]"#);
        check("list<timestamp>", "[[1,-9223372036854775808]]", r#"[["1000000us",null]]"#);
        check("timestamp", "[157766400000]", "[157766400000]");
        check("timestamp", "[202401131000]", "[202401131000]");
        check("timestamp", "[200000000000,1700000000000]", "[200000000000,1700000000000]");
    }

    #[test]
    fn maps_and_structs_are_read_from_text_and_keep_their_order() {
        check("map<string,int64>", r#"["{\"b\": 1, \"a\": 2}",{"c":3}]"#, r#"[{"b":1,"a":2},{"c":3}]"#);
        check("list<struct<zip_code:int64>>", r#"[["{\"Zip Code\": 1}"]]"#, r#"[[{"zip_code":1}]]"#);
        check("struct<a:int64>", r#"["{\"a\":1},\"b\":2"]"#, r#"["{\"a\":1},\"b\":2"]"#);
    }

    #[test]
    fn numbers_keep_their_digits() {
        let numbers = "[-0,1e400,12345678901234567890123456789.123456789]";
        check("decimal(38,9)", numbers, numbers);
    }
}
