//! Parses JSON values into columns.

use std::{borrow::Cow, collections::BTreeSet};

use lineate_types::NoticeCode;
use serde_json::value::RawValue;

use super::{
    builder::{Builder, Column, ValueError},
    duration::duration,
    ndjson::{Raw, visit_object},
    typed::Json,
    value,
};
use crate::{
    conversion_error::{excerpt, hint},
    dialect::{Change, Tolerance},
    names::are_alike,
};

/// The notice about an object or an array inside a string, which is how a file of `lineate export` has them.
const QUOTED_DOCUMENT: &str = "a string that spells a JSON document stays a string; write the document without quotes, or use CSV or Parquet";

impl Builder {
    /// Appends a JSON value.
    pub(crate) fn push_json(&mut self, raw: &RawValue) -> Result<(), ValueError> {
        self.push_value(raw, Json::Plain)
    }

    /// Appends a value of plain or typed JSON.
    pub(crate) fn push_value(&mut self, raw: &RawValue, json: Json) -> Result<(), ValueError> {
        let text = raw.get();
        if text == "null" {
            self.push_null();
            return Ok(());
        }
        if json != Json::Plain && self.push_typed(text, json)? {
            return Ok(());
        }
        self.push_of_kind(text, json).or_else(|plain| self.push_other_json(text, json, plain))
    }

    /// Appends a value that is of the kind that JSON has for the type of the column.
    fn push_of_kind(&mut self, text: &str, json: Json) -> Result<(), ValueError> {
        let Self { column, options, .. } = self;
        // Without the cost of an error for each string.
        let digits = || is_number(text).then_some(text);
        match column {
            Column::Bool(values) => match text {
                "true" => values.append_value(true),
                "false" => values.append_value(false),
                _ => return Err(unlike("bool", text)),
            },
            Column::Int32(values) => values.append_value(options.integer(number(text, "int32")?, "int32")?),
            Column::Int64(values) => values.append_value(options.integer(number(text, "int64")?, "int64")?),
            Column::UInt64(values) => {
                values.append_value(options.integer(number(text, "uint64")?, "uint64")?)
            }
            // For a number, the error says that it has no unit.
            Column::Duration(values) => {
                values.append_value(duration(&string(text, "").unwrap_or(text.into()))?)
            }
            Column::Float32(values) => {
                values.append_value(options.float(float(text, "float32")?, "float32")?)
            }
            Column::Float64(values) => {
                values.append_value(options.float(float(text, "float64")?, "float64")?)
            }
            Column::String(values) => values.append_value(string(text, "string")?),
            Column::Json(values) => {
                if is_quoted_document(text) {
                    options.note(NoticeCode::DoubtfulValues, QUOTED_DOCUMENT);
                }
                values.append_value(text);
            }
            Column::Bytes(values) => values.append_value(value::bytes(&string(text, "bytes as base64")?)?),
            Column::Timestamp(values) => {
                let time = match digits() {
                    Some(number) => Cow::Borrowed(number),
                    None => string(text, "timestamp as a string")?,
                };
                values.append_value(options.timestamp(&time)?);
            }
            Column::Date(values) => {
                let digits = digits().filter(|_| options.dialect.tolerance != Tolerance::Exact);
                let date = digits
                    .map_or_else(|| string(text, "date as a string"), |digits| Ok(Cow::Borrowed(digits)))?;
                values.append_value(options.date(&date)?);
            }
            Column::Uuid(values) => {
                let uuid = value::uuid(&string(text, "uuid as a string")?)?;
                values.append_value(uuid).map_err(|cause| cause.to_string())?;
            }
            Column::Decimal { values, precision, scale } => {
                let digits = match text.starts_with('"') {
                    true => string(text, "decimal")?,
                    false if is_number(text) => Cow::Borrowed(text),
                    false => return Err(unlike(&format!("decimal({precision},{scale})"), text)),
                };
                values.append_value(value::decimal(&digits, *precision, *scale)?);
            }
            Column::List { elements, lengths, .. } => {
                let items = array(text, "a list")?;
                lengths.check_room(items.len(), elements)?;
                for (at, item) in items.iter().enumerate() {
                    elements.push_value(item, json).map_err(|error| error.inside(&format!("[{at}]")))?;
                }
                lengths.push(items.len());
            }
            Column::Vector { length, elements, nulls, .. } => {
                let items = array(text, "a vector as a list")?;
                if items.len() != *length as usize {
                    return Err(format!("expected {length} elements, found {}", items.len()).into());
                }
                for (at, item) in items.iter().enumerate() {
                    if item.get() == "null" {
                        return Err(ValueError::from("the elements of a vector must not be null".to_owned())
                            .inside(&format!("[{at}]")));
                    }
                    elements.push_value(item, json).map_err(|error| error.inside(&format!("[{at}]")))?;
                }
                nulls.append_non_null();
            }
            Column::Map { keys, values, lengths, .. } => {
                let mut entries: Vec<(String, Raw<'_>)> = Vec::new();
                match json.is_typed() && text.starts_with('[') {
                    // Pairs, as PyArrow returns a map.
                    true => entries = serde_json::from_str(text).map_err(|_| unlike("a map", text))?,
                    false => {
                        object(text, "a map as an object", |key, raw| entries.push((key.to_owned(), raw)))?;
                    }
                }
                let distinct: BTreeSet<&str> = entries.iter().map(|(key, _)| key.as_str()).collect();
                if distinct.len() != entries.len() {
                    return Err(String::from("a key occurs twice in a map").into());
                }
                lengths.check_room(entries.len(), values)?;
                for (key, raw) in &entries {
                    keys.append_value(key);
                    values
                        .push_value(raw, json)
                        .map_err(|error| error.inside(&format!("[{}]", excerpt(key))))?;
                }
                lengths.push(entries.len());
            }
            Column::Struct { fields, columns, nulls } => {
                let mut found: Vec<Option<Raw<'_>>> = vec![None; fields.len()];
                let mut odd: Option<String> = None;
                let mut unknown: Vec<String> = Vec::new();
                let (may_rename, mut is_renamed) = (options.dialect.tolerance != Tolerance::Exact, false);
                let names = || fields.iter().map(|field| field.name.as_str());
                object(text, "a struct as an object", |key, raw| {
                    let position = names().position(|name| name == key).or_else(|| {
                        let mut alike =
                            names().enumerate().filter(|(_, name)| may_rename && are_alike(name, key));
                        let (position, _) = alike.next().filter(|_| alike.next().is_none())?;
                        is_renamed = true;
                        Some(position)
                    });
                    match position.and_then(|at| found.get_mut(at)) {
                        Some(slot) if slot.is_none() => *slot = Some(raw),
                        Some(_) => odd = Some(format!("field {} occurs twice", excerpt(key))),
                        None => unknown.push(key.to_owned()),
                    }
                })?;
                if let Some(why) = odd {
                    return Err(why.into());
                }
                for key in unknown.iter().rev() {
                    let has_all_fields = found.iter().all(Option::is_some);
                    if !options.dialect.leaves_out_field(
                        &options.notices,
                        &options.column,
                        key,
                        has_all_fields,
                    ) {
                        return Err(format!("field {} is unknown{}", excerpt(key), hint(key, names())).into());
                    }
                }
                if is_renamed {
                    options.change(Change::FieldNames, text)?;
                }
                for ((field, column), raw) in fields.iter().zip(columns).zip(found) {
                    // As in a data frame whose dictionaries have different keys.
                    if raw.is_none() && json.is_typed() {
                        column.push_null();
                        continue;
                    }
                    // Spark leaves out nulls at any depth. A misspelled field is unknown, and so refused or noted.
                    if raw.is_none()
                        && (options.dialect.allows_absent || options.dialect.rows_for_absent().is_some())
                    {
                        options.change(Change::Absent, text)?;
                        column.push_null();
                        continue;
                    }
                    let step = format!(".{}", field.name);
                    let raw = raw.ok_or_else(|| {
                        ValueError::from(String::from("the field is missing; use null for an unknown value"))
                            .inside(&step)
                    })?;
                    column.push_value(raw, json).map_err(|error| error.inside(&step))?;
                }
                nulls.append_non_null();
            }
        }
        Ok(())
    }
}

pub(super) fn unlike(expected: &str, text: &str) -> ValueError {
    format!("expected {expected}, found {}", excerpt(text)).into()
}

/// Checks that a JSON value is a number, and returns its digits.
fn number<'a>(text: &'a str, expected: &str) -> Result<&'a str, ValueError> {
    if is_number(text) { Ok(text) } else { Err(unlike(expected, text)) }
}

fn is_number(json: &str) -> bool {
    matches!(json.as_bytes().first(), Some(b'-' | b'0'..=b'9'))
}

/// Returns the text of a JSON number, or of one of the strings for NaN and infinities, which JSON has no numbers for.
fn float<'a>(text: &'a str, name: &str) -> Result<&'a str, ValueError> {
    Ok(match text {
        r#""NaN""# => "NaN",
        r#""Infinity""# => "inf",
        r#""-Infinity""# => "-inf",
        _ if is_number(text) => text,
        _ => return Err(unlike(&format!("{name} (or \"NaN\", \"Infinity\", \"-Infinity\")"), text)),
    })
}

pub(super) fn string<'a>(text: &'a str, expected: &str) -> Result<Cow<'a, str>, ValueError> {
    let inner = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    match inner {
        Some(plain) if !plain.contains('\\') => Ok(Cow::Borrowed(plain)),
        Some(_) => {
            let unescaped = serde_json::from_str::<String>(text).map_err(|cause| cause.to_string())?;
            Ok(Cow::Owned(unescaped))
        }
        None => Err(unlike(expected, text)),
    }
}

fn array<'a>(text: &'a str, expected: &str) -> Result<Vec<&'a RawValue>, ValueError> {
    match text.starts_with('[') {
        true => serde_json::from_str(text).map_err(|cause| cause.to_string().into()),
        false => Err(unlike(expected, text)),
    }
}

fn object<'a>(text: &'a str, expected: &str, visit: impl FnMut(&str, Raw<'a>)) -> Result<(), ValueError> {
    match text.starts_with('{') {
        true => visit_object(text, visit).map_err(|cause| cause.to_string().into()),
        false => Err(unlike(expected, text)),
    }
}

/// Whether a JSON value is a string whose text is an object or an array.
fn is_quoted_document(json: &str) -> bool {
    (json.starts_with("\"{") || json.starts_with("\"["))
        && string(json, "json").is_ok_and(|text| value::check_json(&text).is_ok())
}
