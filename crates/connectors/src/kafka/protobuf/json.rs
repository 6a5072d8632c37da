//! Writes a message of Protobuf as the JSON that `lineate-intake` reads.
//!
//! Unlike Protobuf's own JSON, it has every field, under its name in the schema, and 64-bit integers are numbers. The same message always
//! gives the same text. Recursion is bounded, because `prost` decodes at most 100 levels.

use std::collections::HashMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use lineate_intake::{decimal_text, values::odd_float};
use lineate_types::TimestampUs;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, ReflectMessage, Value};
use serde::Serialize;

/// Room for a small message.
const FIRST_BYTES: usize = 256;

type Written = Result<(), String>;

struct JsonWriter {
    text: Vec<u8>,
    most_bytes: usize,
}

pub(super) fn of_message(message: &DynamicMessage, most_bytes: usize) -> Result<Bytes, String> {
    let mut writer = JsonWriter { text: Vec::with_capacity(FIRST_BYTES), most_bytes };
    writer.message(message)?;
    Ok(Bytes::from(writer.text))
}

impl JsonWriter {
    fn message(&mut self, message: &DynamicMessage) -> Written {
        let descriptor = message.descriptor();
        match (descriptor.package_name(), descriptor.name()) {
            ("google.protobuf", "Timestamp") => self.scalar(&TimestampUs(microseconds(message)?).to_string()),
            ("google.protobuf", "Duration") => self.scalar(&format!("{}us", microseconds(message)?)),
            ("google.protobuf", "Value") => {
                let set = message.fields().find(|(field, _)| field.name() != "null_value");
                match set {
                    Some((field, value)) => self.value(&field, value),
                    None => self.raw("null"),
                }
            }
            (
                "google.protobuf",
                "BoolValue" | "BytesValue" | "DoubleValue" | "FloatValue" | "Int32Value" | "Int64Value"
                | "ListValue" | "StringValue" | "Struct" | "UInt32Value" | "UInt64Value",
            )
            | ("google.type", "Decimal") => {
                self.field(message, &descriptor.get_field(1).ok_or("a wrapper has no value")?)
            }
            ("google.type", "Date") => match [1, 2, 3].map(|number| int32(message, number)) {
                [0, 0, 0] => self.raw("null"),
                [year, month, day] => self.scalar(&format!("{year:04}-{month:02}-{day:02}")),
            },
            ("confluent.type", "Decimal") => {
                let unscaled = message.get_field_by_number(1);
                let digits =
                    unscaled.and_then(|unscaled| decimal_text(unscaled.as_bytes()?, int32(message, 3)));
                self.raw(&digits.ok_or("a decimal has too many digits")?)
            }
            _ => {
                self.raw("{")?;
                for (position, field) in descriptor.fields().enumerate() {
                    self.member(position, field.name())?;
                    self.field(message, &field)?;
                }
                self.raw("}")
            }
        }
    }

    fn field(&mut self, message: &DynamicMessage, field: &FieldDescriptor) -> Written {
        let has_default =
            || field.field_descriptor_proto().default_value.is_some() && field.containing_oneof().is_none();
        if field.supports_presence() && !message.has_field(field) && !has_default() {
            return self.raw("null");
        }
        self.value(field, &message.get_field(field))
    }

    fn value(&mut self, field: &FieldDescriptor, value: &Value) -> Written {
        match value {
            Value::Bool(flag) => self.scalar(flag),
            Value::I32(number) => self.scalar(number),
            Value::I64(number) => self.scalar(number),
            Value::U32(number) => self.scalar(number),
            Value::U64(number) => self.scalar(number),
            Value::F32(number) => self.float(f64::from(*number)),
            Value::F64(number) => self.float(*number),
            Value::String(text) => self.scalar(text),
            Value::Bytes(bytes) => self.scalar(&BASE64_STANDARD.encode(bytes)),
            Value::EnumNumber(number) => {
                match field.kind().as_enum().and_then(|names| names.get_value(*number)) {
                    Some(known) => self.scalar(known.name()),
                    None => self.scalar(&number.to_string()),
                }
            }
            Value::Message(message) => self.message(message),
            Value::List(items) => {
                self.raw("[")?;
                for (position, item) in items.iter().enumerate() {
                    self.separate(position);
                    self.value(field, item)?;
                }
                self.raw("]")
            }
            Value::Map(entries) => self.map(field, entries),
        }
    }

    fn map(&mut self, field: &FieldDescriptor, entries: &HashMap<MapKey, Value>) -> Written {
        let Kind::Message(entry_type) = field.kind() else {
            return Err("a map has no type for its entries".into());
        };
        let value_field = entry_type.map_entry_value_field();
        let mut sorted: Vec<(String, &Value)> =
            entries.iter().map(|(key, value)| (key_text(key), value)).collect();
        sorted.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        self.raw("{")?;
        for (position, (key, value)) in sorted.into_iter().enumerate() {
            self.member(position, &key)?;
            self.value(&value_field, value)?;
        }
        self.raw("}")
    }

    /// Writes what comes before a value in an object.
    fn member(&mut self, position: usize, name: &str) -> Written {
        self.separate(position);
        self.scalar(name)?;
        self.raw(":")
    }

    fn separate(&mut self, position: usize) {
        if position > 0 {
            self.text.push(b',');
        }
    }

    fn float(&mut self, number: f64) -> Written {
        if number.is_finite() { self.scalar(&number) } else { self.scalar(odd_float(number)) }
    }

    fn scalar<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        serde_json::to_writer(&mut self.text, value).map_err(|cause| cause.to_string())?;
        self.check_size()
    }

    fn raw(&mut self, json: &str) -> Written {
        self.text.extend_from_slice(json.as_bytes());
        self.check_size()
    }

    fn check_size(&self) -> Written {
        if self.text.len() > self.most_bytes { Err("it would take too much memory".into()) } else { Ok(()) }
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(flag) => flag.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}

/// Those of a `Timestamp` or a `Duration`, rounded down.
fn microseconds(message: &DynamicMessage) -> Result<i64, &'static str> {
    let seconds = message.get_field_by_number(1).and_then(|seconds| seconds.as_i64()).unwrap_or(0);
    let fraction = i64::from(int32(message, 2)).div_euclid(1_000);
    seconds
        .checked_mul(1_000_000)
        .and_then(|whole| whole.checked_add(fraction))
        .ok_or("a time is out of range")
}

fn int32(message: &DynamicMessage, number: u32) -> i32 {
    message.get_field_by_number(number).and_then(|value| value.as_i32()).unwrap_or(0)
}
