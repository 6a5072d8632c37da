//! Keys: a service and the keys of an entity, such as `delay_model:JFK:LAX`. What on-demand features need follows in the same way. A
//! colon or `%` inside a value is percent-encoded.

use std::{borrow::Cow, sync::Arc};

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use lineate_node::{LookupKeys, LookupPlan};
use lineate_service::{Error, Result};
use lineate_types::{KeyType, KeyValue, Name, limits, percent_decode};

/// Shorter texts are valid keys whatever they contain, because encoding makes them at most twice as long.
const SHORT_BYTES: usize = limits::KEY_BYTES / 4;

/// The keys of some entities, as they were sent.
pub(super) struct SentKeys<'a> {
    plan: &'a LookupPlan,
    /// The columns behind the keys.
    others: Vec<&'a Name>,
    /// The values of all columns, entity by entity.
    parts: Vec<Part<'a>>,
}

enum Part<'a> {
    Text(Cow<'a, str>),
    Integer(i64),
}

/// Splits a key into the service and the rest.
///
/// # Errors
/// There is no colon, or it is not text.
pub(super) fn split(key: &[u8]) -> Result<(&str, &str)> {
    let text = std::str::from_utf8(key).map_err(|_| Error::Invalid("a key is not UTF-8 text".to_owned()))?;
    text.split_once(':').ok_or_else(|| {
        Error::Invalid(format!(
            "`{text}` is not a key; write SERVICE:KEY, or SERVICE:KEY1:KEY2 if an entity has two keys, or SERVICE: if it has none"
        ))
    })
}

/// Encodes the keys of one entity.
///
/// # Errors
/// See [`SentKeys::add`] and [`SentKeys::encode`].
pub(super) fn encode(plan: &LookupPlan, text: &str) -> Result<LookupKeys> {
    let mut keys = SentKeys::new(plan);
    keys.add(text)?;
    keys.encode()
}

impl<'a> SentKeys<'a> {
    /// No entities.
    pub(super) fn new(plan: &'a LookupPlan) -> Self {
        Self { plan, others: plan.columns_beside_keys().collect(), parts: Vec::new() }
    }

    /// Adds an entity. `text` is what follows the service.
    ///
    /// # Errors
    /// The number of values is not what the service needs.
    pub(super) fn add(&mut self, text: &'a str) -> Result<()> {
        let keys = self.plan.key_columns()?;
        let width = keys.len() + self.others.len();
        if width == 0 && !text.is_empty() {
            return Err(Error::Invalid(format!(
                "the service has no keys; write nothing after its colon, and not `{text}`"
            )));
        }
        let part = |position: usize, text: Cow<'a, str>| {
            let is_integer = keys.get(position).is_some_and(|(_, key_type)| *key_type == KeyType::Int64);
            let number = if is_integer { text.parse::<i64>().ok() } else { None };
            number.map_or(Part::Text(text), Part::Integer)
        };
        // The usual key takes one scan instead of three.
        if width == 1 && !text.bytes().any(|byte| byte == b':' || byte == b'%') {
            self.parts.push(part(0, Cow::Borrowed(text)));
            return Ok(());
        }
        // Without columns, the empty text stands for the entity.
        if text.split(':').count() != width.max(1) {
            let names: Vec<&str> = self.names(keys).map(Name::as_str).collect();
            return Err(Error::Invalid(format!(
                "expected {} after the service, found `{text}`; write a colon inside a key as %3A",
                names.join(":")
            )));
        }
        for (position, text) in text.split(':').enumerate() {
            let text = percent_decode(text).map_err(|cause| Error::Invalid(cause.to_string()))?;
            self.parts.push(part(position, text));
        }
        Ok(())
    }

    /// The names of all columns.
    fn names(&self, keys: &'a [(Name, KeyType)]) -> impl Iterator<Item = &'a Name> {
        keys.iter().map(|(name, _)| name).chain(self.others.iter().copied())
    }

    /// Adds an entity if its keys are certainly valid. Returns whether it was added.
    pub(super) fn add_plain(&mut self, text: &'a str) -> bool {
        let before = self.parts.len();
        let is_plain = text.len() <= SHORT_BYTES && self.add(text).is_ok() && self.are_plain(before);
        if !is_plain {
            self.parts.truncate(before);
        }
        is_plain
    }

    /// Encodes the keys.
    ///
    /// # Errors
    /// A text is not a value of its key column, or a key is too long.
    pub(super) fn encode(&self) -> Result<LookupKeys> {
        let keys = self.plan.key_columns()?;
        let width = (keys.len() + self.others.len()).max(1);
        if self.are_plain(0) {
            let value = |column: usize, entity: usize| match self.parts.get(entity * width + column)? {
                Part::Text(text) => Some(KeyValue::String(text)),
                Part::Integer(integer) => Some(KeyValue::Int64(*integer)),
            };
            return Ok(self.plan.encode_keys(self.parts.len() / width, value)?);
        }
        let arrays = self.names(keys).enumerate().map(|(position, name)| {
            let texts = self.parts.iter().skip(position).step_by(width).map(Part::text);
            (name.as_str(), Arc::new(StringArray::from_iter_values(texts)) as ArrayRef)
        });
        let entities =
            RecordBatch::try_from_iter(arrays).map_err(|cause| Error::Invalid(cause.to_string()))?;
        Ok(self.plan.keys_of(&entities)?)
    }

    /// Whether the values from a position on are keys that have the types of their columns. Others must be converted.
    fn are_plain(&self, start: usize) -> bool {
        if !self.plan.request_columns().is_empty() {
            return false;
        }
        let columns = self.plan.key_columns().unwrap_or_default();
        let parts = self.parts.iter().skip(start);
        parts.zip(columns.iter().cycle()).all(|(part, (_, key_type))| match part {
            Part::Text(_) => *key_type == KeyType::String,
            Part::Integer(_) => *key_type == KeyType::Int64,
        })
    }
}

impl Part<'_> {
    fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Integer(integer) => Cow::Owned(integer.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_begin_with_their_service() {
        assert_eq!(split(b"shop/shelf@v2:a%3Ab:7").ok(), Some(("shop/shelf@v2", "a%3Ab:7")));
        assert_eq!(split(b"shelf:").ok(), Some(("shelf", "")));
        for key in [&b"shelf"[..], b"", b"\xff:a"] {
            assert!(split(key).is_err(), "{key:?}");
        }
    }
}
