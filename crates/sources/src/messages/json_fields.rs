//! The fields of a JSON object, whose values stay text. So numbers keep their digits, and what is not needed is not parsed.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_intake::{folded, paths, values};
use lineate_node::{Error, Result};
use lineate_types::{Name, ViewDefinition};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

use super::envelopes::after_registry_header;

/// What Python writes for floats that JSON lacks.
const ODD_FLOATS: [&str; 3] = ["NaN", "Infinity", "-Infinity"];
/// Most objects have no more fields than this.
const USUAL_FIELDS: usize = 16;

/// The names of the fields of an object, and the JSON of their values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct JsonFields<'a>(pub(super) Vec<(Cow<'a, str>, Cow<'a, str>)>);

struct FieldsVisitor;

impl<'a> JsonFields<'a> {
    /// Returns the fields in the order of their names. If a name is repeated, its last value counts.
    ///
    /// # Errors
    /// The text is not one object.
    pub(super) fn parse(json: &'a str) -> Result<Self> {
        if let Ok(fields) = serde_json::from_str::<Self>(json) {
            return Ok(fields);
        }
        // A name has an escape, or a float is not JSON.
        let quoted = with_quoted_floats(json);
        let fields = serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(&quoted)
            .map_err(|cause| Error::Invalid(format!("expected one JSON object: {cause}")))?;
        Ok(Self(
            fields
                .into_iter()
                .map(|(name, raw)| (Cow::Owned(name), Cow::Owned(raw.get().to_owned())))
                .collect(),
        ))
    }

    pub(super) fn of_row(rows: &'a RecordBatch, row: usize) -> Self {
        let mut fields = Self::default();
        for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            let json = values::json(field, column, row).to_string();
            fields.0.push((Cow::Borrowed(field.name().as_str()), Cow::Owned(json)));
        }
        fields
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, json)| &**json)
    }

    pub(super) fn at_path(&self, path: &str) -> Option<&str> {
        let (root, json) = paths::roots(path).find_map(|root| Some((root, self.get(root)?)))?;
        match path.get(root.len() + 1..) {
            Some(rest) if json != "null" => paths::in_json(json, rest),
            _ => Some(json),
        }
    }

    /// Like [`Self::at_path`], but the path can also lead into a string with JSON, as that of `from` can.
    pub(super) fn compared_at(&self, path: &str) -> Option<Cow<'_, str>> {
        let (start, json) = paths::roots(path).find_map(|start| Some((start, self.at_path(start)?)))?;
        let Some(rest) = path.get(start.len() + 1..) else { return Some(Cow::Borrowed(json)) };
        let document = unquoted(json);
        paths::in_json(&document, rest).map(|inner| Cow::Owned(inner.to_owned()))
    }

    /// The value that a column of a view gets.
    pub(super) fn of_column(&self, view: &ViewDefinition, column: &Name) -> Option<&str> {
        let named = view.source_of(column).and_then(|from| self.at_path(from));
        named.or_else(|| self.get(column.as_str())).or_else(|| {
            let wanted = folded(column.as_str());
            self.0.iter().find(|(name, _)| folded(name) == wanted).map(|(_, json)| &**json)
        })
    }

    pub(super) fn set(&mut self, name: &str, json: &str) {
        self.0.retain(|(own, _)| own != name);
        self.0.push((Cow::Owned(name.to_owned()), Cow::Owned(json.to_owned())));
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        let bytes: usize = self.0.iter().map(|(name, json)| name.len() + json.len() + 4).sum();
        let mut text: Vec<u8> = Vec::with_capacity(bytes + 2);
        text.push(b'{');
        for (name, json) in &self.0 {
            if text.len() > 1 {
                text.push(b',');
            }
            serde_json::to_writer(&mut text, name).expect("invariant: text can be written to memory");
            text.push(b':');
            text.extend_from_slice(json.as_bytes());
        }
        text.push(b'}');
        text.into()
    }
}

/// Borrows all names, so it fails if one has an escape.
impl<'de: 'a, 'a> Deserialize<'de> for JsonFields<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let mut fields: Vec<(&'de str, &'de str)> = deserializer.deserialize_map(FieldsVisitor)?;
        // The sort is stable, so the last value of a name comes first, and stays.
        fields.reverse();
        fields.sort_by_key(|field| field.0);
        fields.dedup_by_key(|field| field.0);
        Ok(Self(fields.into_iter().map(|(name, json)| (Cow::Borrowed(name), Cow::Borrowed(json))).collect()))
    }
}

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Vec<(&'de str, &'de str)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Self::Value, A::Error> {
        let mut fields = Vec::with_capacity(USUAL_FIELDS);
        while let Some((name, raw)) = map.next_entry::<&'de str, &'de RawValue>()? {
            fields.push((name, raw.get()));
        }
        Ok(fields)
    }
}

/// The JSON of a message, without what a serializer has put before it.
pub(super) fn message_text(message: &[u8]) -> Result<&str> {
    let text = std::str::from_utf8(after_registry_header(message).unwrap_or(message))
        .map_err(|_| Error::Invalid("expected one JSON object, but the message is not UTF-8".into()))?;
    Ok(text.trim_start_matches('\u{feff}').trim_ascii())
}

/// Some text as a string of JSON.
pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// The text of a string of JSON. Any other value stays as it is written.
pub(super) fn unquoted(json: &str) -> Cow<'_, str> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(text) if !text.contains('\\') => Cow::Borrowed(text),
        Some(_) => serde_json::from_str::<String>(json).map_or(Cow::Borrowed(json), Cow::Owned),
        None => Cow::Borrowed(json),
    }
}

fn with_quoted_floats(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut rest = json;
    let mut is_in_string = false;
    let mut is_escaped = false;
    while let Some(next) = rest.chars().next() {
        if !is_in_string && let Some(word) = ODD_FLOATS.into_iter().find(|word| rest.starts_with(*word)) {
            text.push_str(&quoted(word));
            rest = rest.split_at(word.len()).1;
            continue;
        }
        is_in_string ^= next == '"' && !is_escaped;
        is_escaped = is_in_string && next == '\\' && !is_escaped;
        text.push(next);
        rest = rest.split_at(next.len_utf8()).1;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_text() {
        let fields = JsonFields::parse(r#"{"a": {"b": 1.10}, "c": NaN, "d": "NaN", "e": null}"#).unwrap();
        assert_eq!(["a.b", "e.f", "g"].map(|path| fields.at_path(path)), [Some("1.10"), Some("null"), None]);
        assert_eq!(fields.to_bytes(), r#"{"a":{"b": 1.10},"c":"NaN","d":"NaN","e":null}"#);
        assert!(JsonFields::parse("[1]").is_err());
    }

    #[test]
    fn the_last_value_of_a_repeated_name_counts() {
        let fields = JsonFields::parse(r#"{"b":1,"a":2,"b":3}"#).unwrap();
        assert_eq!(fields.to_bytes(), r#"{"a":2,"b":3}"#);
    }

    #[test]
    fn a_compared_path_leads_into_quoted_json() {
        let fields = JsonFields::parse(r#"{"a": {"b": "{\"c\": 1}"}, "caf\u00e9": 2}"#).unwrap();
        assert_eq!(fields.compared_at("a.b.c").as_deref(), Some("1"));
        assert_eq!(fields.compared_at("café").as_deref(), Some("2"));
        assert_eq!(fields.compared_at("a.b.d"), None);
    }
}
