//! Builds the keys of a view from the features of other views, and from the parts that the caller sent.

use lineate_replica::{Error, Result, read::KeyLists};
use lineate_segment::{
    matcher::{Outcome, Visibility},
    schema::EntityKeys,
};
use lineate_types::{EntityKey, KeyType, KeyValue, TimestampUs, limits};

use crate::{
    hashed_keys::HashedKeys,
    keys::LookupKeys,
    moment::Moment,
    plan::{LookupPlan, PlannedKey, PlannedView},
    row::{CellKind, PackedRow},
};

/// A part of a key, with the row of each entity in the view that it comes from.
struct KeySource<'a> {
    planned: &'a PlannedKey,
    rows: &'a [Option<PackedRow>],
    visibility: Visibility,
}

impl LookupPlan {
    /// Returns the key of each entity in a view. `rows` has a list for each view of the plan. An entity has no key if a part is null or
    /// its row is not live, or if the key is too long.
    ///
    /// # Errors
    /// Returns an error if the plan lacks a view. That would be a bug.
    pub(crate) fn keys_from_features(
        &self,
        view: &PlannedView,
        sent: &LookupKeys,
        rows: &[Vec<Option<PackedRow>>],
        moment: &Moment,
    ) -> Result<HashedKeys> {
        let sources = self.key_sources(view, rows, moment)?;
        let mut keys = HashedKeys::with_capacity(sent.entities());
        for (entity, (sent, _)) in sent.built(view.keys).iter().enumerate() {
            keys.bytes.extend(build(sent, &sources, entity, &[], moment.at).into_iter().flatten());
            keys.end_key(|key| self.hash(key));
        }
        Ok(keys)
    }

    /// Like [`Self::keys_from_features`], for each element of the lists of all entities. `sent` has the parts that callers send.
    pub(crate) fn listed_keys(
        &self,
        view: &PlannedView,
        sent: &HashedKeys,
        rows: &[Vec<Option<PackedRow>>],
        lists: &KeyLists,
        moment: &Moment,
    ) -> Result<HashedKeys> {
        let sources = self.key_sources(view, rows, moment)?;
        let listed = view.key_features.iter().filter(|planned| planned.is_list);
        let elements: Vec<_> = listed.map(|planned| (lists.elements(), planned.key_type)).collect();
        let elements = EntityKeys::new(&elements)?;
        let sent: Vec<&[u8]> = sent.iter().map(|(key, _)| key).collect();
        let (mut keys, mut element) = (HashedKeys::with_capacity(lists.elements().len()), Vec::new());
        for (position, entity) in lists.owners().enumerate() {
            element.clear();
            // An element that is null or too long is the key of no row.
            let is_key = matches!(elements.encode_into(position, &mut element), Ok(true));
            if is_key && view.definition.keys.len() == 1 {
                keys.bytes.extend_from_slice(&element);
            } else if let Some(sent) = sent.get(entity).filter(|_| is_key) {
                keys.bytes.extend(build(sent, &sources, entity, &element, moment.at).into_iter().flatten());
            }
            keys.end_key(|key| self.hash(key));
        }
        Ok(keys)
    }

    fn key_sources<'a>(
        &self,
        view: &'a PlannedView,
        rows: &'a [Vec<Option<PackedRow>>],
        moment: &Moment,
    ) -> Result<Vec<KeySource<'a>>> {
        let sources = view.key_features.iter().map(|planned| {
            let visibility = moment.visibility(self.service.views.get(planned.view)?);
            Some(KeySource { planned, rows: rows.get(planned.view)?, visibility })
        });
        let lacks = || Error::Internal(format!("`{}` takes a key from a view that it lacks", self.name()));
        sources.collect::<Option<Vec<_>>>().ok_or_else(lacks)
    }
}

/// Returns the canonical bytes of a key. `sent` is the key that the sent parts alone would be, and is empty if one is null. `element` is the
/// same for the part from a list, if there is one.
fn build(
    sent: &[u8],
    sources: &[KeySource<'_>],
    entity: usize,
    element: &[u8],
    at: TimestampUs,
) -> Option<Vec<u8>> {
    let mut parts = Vec::new();
    EntityKey::from_bytes(sent.to_vec()).ok()?.visit(|value| parts.push(encode(value))).ok()?;
    // The sources ascend by their position in the key.
    for source in sources {
        let part =
            if source.planned.is_list { Some(element.to_vec()) } else { encode(source.value(entity, at)?) };
        parts.insert(source.planned.key.min(parts.len()), part);
    }
    // Canonical bytes are those of the key without parts, followed by those of each part.
    let mut key = Vec::new();
    EntityKey::encode_into([], &mut key).ok()?;
    let prefix = key.len();
    for part in parts {
        key.extend_from_slice(part?.get(prefix..)?);
    }
    (key.len() <= limits::KEY_BYTES).then_some(key)
}

/// The key that has only this part; `None` if it is too long.
fn encode(value: KeyValue<'_>) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    EntityKey::encode_into([value], &mut bytes).ok().map(|()| bytes)
}

impl KeySource<'_> {
    /// The value of the feature for an entity, if its row is live.
    fn value(&self, entity: usize, at: TimestampUs) -> Option<KeyValue<'_>> {
        let row = self.rows.get(entity)?.as_ref()?;
        if self.visibility.outcome(row.event_time(), row.is_deleted(), at) != Outcome::Live {
            return None;
        }
        let (cells, cell) = (row.cells(), &self.planned.cell);
        let four = || cells.fixed(cell).copied().map(i32::from_le_bytes);
        let eight = || cells.fixed(cell).copied().map(i64::from_le_bytes);
        Some(match self.planned.key_type {
            KeyType::Bool => KeyValue::Bool(*cells.fixed(cell)? == [1]),
            KeyType::Int64 if matches!(cell.kind, CellKind::Four) => KeyValue::Int64(four()?.into()),
            KeyType::Int64 => KeyValue::Int64(eight()?),
            KeyType::UInt64 => KeyValue::UInt64(eight()?.cast_unsigned()),
            KeyType::String => KeyValue::String(std::str::from_utf8(cells.varying(cell)?).ok()?),
            KeyType::Bytes => KeyValue::Bytes(cells.varying(cell)?),
            KeyType::Date => KeyValue::Date(four()?),
            KeyType::Timestamp => KeyValue::Timestamp(TimestampUs(eight()?)),
            KeyType::Uuid => KeyValue::Uuid(*cells.fixed(cell)?),
        })
    }
}
