//! Keeps a refresh from restoring an erased key (`docs/reference/erasure.md#derived-views`).
//!
//! An input can have the key in a column that no erasure searches, and a refresh gives its rows a new event time. So an erased key is left
//! out until an input has it in a row from after the erasure. If the query does not copy the whole key from one view, no column is
//! known to have it. Then a new row counts in any view of the entity, and in an input with columns that are named like the key's.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::{cast, filter_record_batch},
    datatypes::TimestampMicrosecondType,
};
use lineate_replica::{
    Cancellation, ErasedEntities, Replica,
    read::{ViewRows, WantedRows},
};
use lineate_segment::{
    matcher::ReadTime,
    schema::{EntityKeys as KeyEncoder, ViewSchema, arrow_type},
    segment::TimeRange,
};
use lineate_types::{DataType, KeyColumn, TimestampUs, ViewDefinition, ViewId, limits};

use super::{rows::column, steps::inputs};
use crate::{
    Node, Result,
    api::EntityKeys,
    sql::{Derivation, Query, SqlEngine},
};

/// The most combinations of columns that are searched for a key of several columns.
const MOST_COMBINATIONS: usize = 16;

/// Columns of a view that is not derived, with keys of a derived one.
struct KeyOrigin {
    view: Arc<ViewDefinition>,
    /// The position of each key column among the canonical columns.
    positions: Vec<usize>,
}

/// Takes the erased keys out of the result of one refresh.
pub(super) struct ErasedKeyFilter {
    replica: Replica,
    keys: Vec<KeyColumn>,
    erased: ErasedEntities,
    origins: Vec<KeyOrigin>,
    /// From the first erasure of the store to the time of the refresh.
    event_times: TimeRange,
    /// The rows that the refresh sees.
    read: ReadTime,
    /// The snapshot of the refresh.
    up_to: TimestampUs,
    /// The erased keys that have come back. They are only read if the result has an erased key.
    returned: Option<BTreeSet<Vec<u8>>>,
}

impl ErasedKeyFilter {
    /// Returns `None` if the refresh needs no filter.
    ///
    /// # Errors
    /// This node does not lead, or a query cannot be planned.
    pub(super) async fn of(
        node: &Node,
        engine: &Arc<dyn SqlEngine>,
        view: &ViewDefinition,
        read: ReadTime,
        up_to: TimestampUs,
    ) -> Result<Option<Self>> {
        if view.keys.is_empty() {
            return Ok(None);
        }
        let erased = node.replica().erased_keys().await?;
        let first_erasure = erased.erasures().keys().map(|(_, key)| key.until).min();
        let Some(first_erasure) = first_erasure.filter(|time| *time < read.at) else { return Ok(None) };
        let copied = key_origins(node, engine, view).await?;
        let is_copied = copied.is_some();
        let mut origins = copied.unwrap_or_default();
        let own_key: Vec<usize> = (0..view.keys.len()).collect();
        let has_entity = |input: &ViewDefinition| input.entity == view.entity && input.keys == view.keys;
        // An erasure leaves no old rows under the entity's own key. A join can still combine a key of several columns from other rows.
        if is_copied
            && own_key.len() == 1
            && origins.iter().all(|origin| origin.positions == own_key && has_entity(&origin.view))
        {
            return Ok(None);
        }
        // A new row under that key shows that the person is back, whichever side of a join the query takes the key from.
        let mut waiting = inputs(&node.meta().read(), view);
        if !is_copied {
            let catalog = node.catalog();
            let stored =
                catalog.views().filter(|other| other.derived().is_none() && other.aggregates().is_none());
            waiting
                .extend(stored.filter(|other| other.project == view.project && has_entity(other)).cloned());
        }
        let mut seen = BTreeSet::new();
        while let Some(input) = waiting.pop() {
            if !seen.insert(input.id) {
                continue;
            }
            if input.derived().is_some() {
                waiting.extend(inputs(&node.meta().read(), &input));
            } else if has_entity(&input) {
                origins.push(KeyOrigin { view: Arc::new(input), positions: own_key.clone() });
            } else if !is_copied {
                let by_name: Option<Vec<usize>> =
                    view.keys.iter().map(|key| position_of_keys(&input, key.name.as_str(), key)).collect();
                origins.extend(by_name.map(|positions| KeyOrigin { view: Arc::new(input), positions }));
            }
        }
        Ok(Some(Self {
            replica: node.replica().clone(),
            keys: view.keys.clone(),
            erased: erased.of_entity(&view.project, &view.entity),
            origins,
            event_times: TimeRange { min: first_erasure, max: read.at },
            read,
            up_to,
            returned: None,
        }))
    }

    /// Returns a part of the result without the erased keys that have not come back. Blocks.
    ///
    /// # Errors
    /// A key does not fit its type, a segment cannot be read, or the work is cancelled.
    pub(super) fn apply(&mut self, result: &RecordBatch, cancellation: &Cancellation) -> Result<RecordBatch> {
        let mut keys = Vec::new();
        for key in &self.keys {
            keys.push(column(result, key.name.as_str(), &key.key_type.data_type())?);
        }
        let mut found: Vec<(usize, Vec<u8>)> = Vec::new();
        self.visit_erased(&keys, |row, key, _| found.push((row, key.to_vec())))?;
        if found.is_empty() {
            return Ok(result.clone());
        }
        if self.returned.is_none() {
            self.returned = Some(self.read_returned(cancellation)?);
        }
        let mut stays = vec![true; result.num_rows()];
        for (row, key) in found {
            stays[row] = self.returned.as_ref().is_some_and(|returned| returned.contains(&key));
        }
        Ok(filter_record_batch(result, &BooleanArray::from(stays))?)
    }

    /// Finds the erased keys with a row that has happened, and was written, after their erasure.
    fn read_returned(&self, cancellation: &Cancellation) -> Result<BTreeSet<Vec<u8>>> {
        let mut returned = BTreeSet::new();
        for KeyOrigin { view, positions } in &self.origins {
            let wanted = WantedRows { event_times: self.event_times, ..WantedRows::EVERYTHING };
            let rows = ViewRows::open(&self.replica, view.clone(), self.up_to, wanted, &Arc::default())?;
            let schema = ViewSchema::of(view);
            // The commit time follows the canonical columns.
            let mut columns = vec![schema.event_time(), schema.deleted(), schema.arrow().fields().len()];
            let first_key = columns.len();
            columns.extend_from_slice(positions);
            rows.for_refresh(self.read).read(0..limits::BUCKETS, &columns, None, &mut |batch| {
                cancellation.check()?;
                let happened = batch.column(0).as_primitive::<TimestampMicrosecondType>();
                let deleted = batch.column(1).as_boolean();
                let written = batch.column(2).as_primitive::<TimestampMicrosecondType>();
                let mut keys = Vec::new();
                for (values, key) in batch.columns().iter().skip(first_key).zip(&self.keys) {
                    keys.push(cast(values, &arrow_type(&key.key_type.data_type()))?);
                }
                self.visit_erased(&keys, |row, key, erased_at| {
                    if !deleted.value(row) && happened.value(row).min(written.value(row)) > erased_at.0 {
                        returned.insert(key.to_vec());
                    }
                })
            })?;
        }
        Ok(returned)
    }

    /// Calls `visit` with the row, the encoding and the time of erasure of each erased key in some key columns.
    fn visit_erased(
        &self,
        keys: &[ArrayRef],
        mut visit: impl FnMut(usize, &[u8], TimestampUs),
    ) -> Result<()> {
        let rows = keys.first().map_or(0, |values| values.len());
        let typed: Vec<_> = keys.iter().zip(self.keys.iter().map(|key| key.key_type)).collect();
        let encoder = KeyEncoder::of_rows(&typed, rows)?;
        let mut key = Vec::new();
        for row in 0..rows {
            key.clear();
            // A value that is too long for a key was never erased.
            if matches!(encoder.encode_into(row, &mut key), Ok(true))
                && let Some(erased) = self.erased.get(&key)
            {
                visit(row, &key, erased.until);
            }
        }
        Ok(())
    }
}

/// The derived views of some keys' entities that copy their keys, so that a refresh can tell when an erased one is back.
pub async fn views_leaving_out_erased_keys(
    node: &Node,
    engine: &Arc<dyn SqlEngine>,
    keys: &EntityKeys,
) -> BTreeSet<ViewId> {
    let catalog = node.catalog();
    let views: Vec<&ViewDefinition> = catalog.views().filter(|view| view.derived().is_some()).collect();
    let mut found = BTreeSet::new();
    for view in views {
        let has_entity = keys.contains_key(&(view.project.clone(), view.entity.clone()));
        if has_entity && matches!(key_origins(node, engine, view).await, Ok(Some(_))) {
            found.insert(view.id);
        }
    }
    found
}

/// The columns that the key of a derived view is copied from. `None` if it is computed or combined from several views.
async fn key_origins(
    node: &Node,
    engine: &Arc<dyn SqlEngine>,
    view: &ViewDefinition,
) -> Result<Option<Vec<KeyOrigin>>> {
    let Some((first, others)) = view.keys.split_first() else { return Ok(None) };
    let Some(mut origins) = column_origins(node, engine, view, first).await? else { return Ok(None) };
    for key in others {
        let Some(next) = column_origins(node, engine, view, key).await? else { return Ok(None) };
        // Only columns of one view make up a key that a row has.
        let mut longer: Vec<KeyOrigin> = Vec::new();
        for origin in &origins {
            for other in &next {
                if other.view.id == origin.view.id
                    && !other.positions.iter().any(|at| origin.positions.contains(at))
                {
                    let positions = [origin.positions.as_slice(), other.positions.as_slice()].concat();
                    longer.push(KeyOrigin { view: origin.view.clone(), positions });
                }
            }
        }
        let is_used = |origin: &KeyOrigin| longer.iter().any(|used| used.view.id == origin.view.id);
        if longer.len() > MOST_COMBINATIONS || !origins.iter().chain(&next).all(is_used) {
            return Ok(None);
        }
        origins = longer;
    }
    Ok(Some(origins))
}

/// The columns that one key column of a derived view is copied from. `None` if it is computed.
async fn column_origins(
    node: &Node,
    engine: &Arc<dyn SqlEngine>,
    view: &ViewDefinition,
    key: &KeyColumn,
) -> Result<Option<Vec<KeyOrigin>>> {
    let mut origins = Vec::new();
    let mut seen: BTreeSet<(ViewId, String)> = BTreeSet::new();
    let mut waiting = vec![(view.id, key.name.to_string())];
    while let Some((id, name)) = waiting.pop() {
        let holder = node.meta().read().catalog().view_by_id(id).cloned();
        let Some(holder) = holder else { return Ok(None) };
        let Some(derived) = holder.derived() else {
            let Some(position) = position_of_keys(&holder, &name, key) else { return Ok(None) };
            origins.push(KeyOrigin { view: Arc::new(holder), positions: vec![position] });
            continue;
        };
        // All rows of a derived view look new, so follow the column to its inputs.
        let read = inputs(&node.meta().read(), &holder);
        let derivation = Derivation::revised(read, ReadTime::at(node.time().now()), holder.revision);
        let planned =
            engine.plan(Query::of_derived_view(&holder.project, &derived.sql, derivation.clone())).await?;
        let Ok(place) = planned.columns.index_of(&name) else { return Ok(None) };
        let copied = derivation.origins().get(place).cloned().unwrap_or_default();
        if copied.is_empty() {
            return Ok(None);
        }
        waiting.extend(copied.into_iter().filter(|origin| seen.insert(origin.clone())));
    }
    Ok(Some(origins))
}

/// The position of a key or feature among the canonical columns, if its values convert to a key without rounding.
fn position_of_keys(view: &ViewDefinition, name: &str, key: &KeyColumn) -> Option<usize> {
    let (_, stored) = view.stored_column(name)?;
    let wanted = key.key_type.data_type();
    let is_exact = |data_type: &DataType| {
        matches!(data_type, DataType::Int32 | DataType::Int64 | DataType::UInt64 | DataType::String)
    };
    let converts = stored == wanted || (is_exact(&stored) && is_exact(&wanted));
    if !converts {
        return None;
    }
    let feature = view.feature(name).map(|(place, _)| ViewSchema::of(view).features().start + place);
    feature.or_else(|| view.keys.iter().position(|own| own.name.as_str() == name))
}
