//! Keeps a refresh from restoring an erased key (`docs/reference/erasure.md#derived-views`).
//!
//! An input can have the key in a column that no erasure searches, and a refresh gives its rows a new event time. So an erased key is left
//! out until an input has it in a row from after the erasure. That can only be told if the query copies the key from columns of views.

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
    schema::{EntityKeys as KeyEncoder, ViewSchema, arrow_type},
    segment::TimeRange,
};
use lineate_state::level::Level;
use lineate_types::{DataType, KeyColumn, TimestampUs, ViewDefinition, ViewId, limits};

use super::{rows::column, steps::inputs};
use crate::{
    Node, Result,
    api::EntityKeys,
    sql::{Derivation, Query, SqlEngine},
};

/// A column of a view that is not derived, with keys of a derived one.
struct KeyOrigin {
    view: Arc<ViewDefinition>,
    /// Its position among the canonical columns.
    position: usize,
}

/// Takes the erased keys out of the result of one refresh.
pub(super) struct ErasedKeyFilter {
    replica: Replica,
    key: KeyColumn,
    erased: ErasedEntities,
    origins: Vec<KeyOrigin>,
    /// From the first erasure of the store to the time of the refresh.
    event_times: TimeRange,
    /// The snapshot of the refresh.
    up_to: TimestampUs,
    /// The erased keys that have come back. They are only read if the result has an erased key.
    returned: Option<BTreeSet<Vec<u8>>>,
}

impl ErasedKeyFilter {
    /// Returns `None` if the refresh needs no filter, or if its keys are computed.
    ///
    /// # Errors
    /// This node does not lead, or a query cannot be planned.
    pub(super) async fn of(
        node: &Node,
        engine: &Arc<dyn SqlEngine>,
        view: &ViewDefinition,
        at: TimestampUs,
        up_to: TimestampUs,
    ) -> Result<Option<Self>> {
        let [key] = view.keys.as_slice() else { return Ok(None) };
        let erased = node.replica().erased_keys().await?;
        let first_erasure = erased.erasures().keys().map(|(_, key)| key.until).min();
        let Some(first_erasure) = first_erasure.filter(|time| *time < at) else { return Ok(None) };
        let Some(mut origins) = key_origins(node, engine, view).await? else { return Ok(None) };
        let has_entity = |input: &ViewDefinition| input.entity == view.entity && input.keys == view.keys;
        // An erasure leaves no old rows under the entity's own key.
        if origins.iter().all(|origin| origin.position == 0 && has_entity(&origin.view)) {
            return Ok(None);
        }
        // A new row under that key shows that the person is back, whichever side of a join the query takes the key from.
        let mut waiting = inputs(&node.meta().read(), view);
        let mut seen = BTreeSet::new();
        while let Some(input) = waiting.pop() {
            if !seen.insert(input.id) {
                continue;
            }
            if input.derived().is_some() {
                waiting.extend(inputs(&node.meta().read(), &input));
            } else if has_entity(&input) {
                origins.push(KeyOrigin { view: Arc::new(input), position: 0 });
            }
        }
        Ok(Some(Self {
            replica: node.replica().clone(),
            key: key.clone(),
            erased: erased.of_entity(&view.project, &view.entity),
            origins,
            event_times: TimeRange { min: first_erasure, max: at },
            up_to,
            returned: None,
        }))
    }

    /// Returns a part of the result without the erased keys that have not come back. Blocks.
    ///
    /// # Errors
    /// A key does not fit its type, a segment cannot be read, or the work is cancelled.
    pub(super) fn apply(&mut self, result: &RecordBatch, cancellation: &Cancellation) -> Result<RecordBatch> {
        let keys = column(result, self.key.name.as_str(), &self.key.key_type.data_type())?;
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
        let key_type = arrow_type(&self.key.key_type.data_type());
        let mut returned = BTreeSet::new();
        for KeyOrigin { view, position } in &self.origins {
            let wanted = WantedRows { event_times: self.event_times, ..WantedRows::EVERYTHING };
            let rows = ViewRows::open(&self.replica, view.clone(), self.up_to, wanted, &Arc::default())?;
            let schema = ViewSchema::of(view);
            // The commit time follows the canonical columns.
            let columns = [*position, schema.event_time(), schema.deleted(), schema.arrow().fields().len()];
            rows.for_refresh(self.event_times.max).read(
                0..limits::BUCKETS,
                &columns,
                None,
                &mut |batch| {
                    cancellation.check()?;
                    let happened = batch.column(1).as_primitive::<TimestampMicrosecondType>();
                    let deleted = batch.column(2).as_boolean();
                    let written = batch.column(3).as_primitive::<TimestampMicrosecondType>();
                    self.visit_erased(&cast(batch.column(0), &key_type)?, |row, key, erased_at| {
                        if !deleted.value(row) && happened.value(row).min(written.value(row)) > erased_at.0 {
                            returned.insert(key.to_vec());
                        }
                    })
                },
            )?;
        }
        Ok(returned)
    }

    /// Calls `visit` with the row, the encoding and the time of erasure of each erased key in a column.
    fn visit_erased(&self, keys: &ArrayRef, mut visit: impl FnMut(usize, &[u8], TimestampUs)) -> Result<()> {
        let encoder = KeyEncoder::of_rows(&[(keys, self.key.key_type)], keys.len())?;
        let mut key = Vec::new();
        for row in 0..keys.len() {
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

/// The derived views of some keys' entities to which no refresh brings an erased key back. Internal.
#[doc(hidden)]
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

/// The columns that the key of a derived view is copied from. `None` if it is computed or has several columns, or if the next leader may
/// run a release that restores erased keys.
async fn key_origins(
    node: &Node,
    engine: &Arc<dyn SqlEngine>,
    view: &ViewDefinition,
) -> Result<Option<Vec<KeyOrigin>>> {
    let [key] = view.keys.as_slice() else { return Ok(None) };
    if node.meta().read().level() < Level::SKEW {
        return Ok(None);
    }
    let mut origins = Vec::new();
    let mut seen: BTreeSet<(ViewId, String)> = BTreeSet::new();
    let mut waiting = vec![(view.id, key.name.to_string())];
    while let Some((id, name)) = waiting.pop() {
        let holder = node.meta().read().catalog().view_by_id(id).cloned();
        let Some(holder) = holder else { return Ok(None) };
        let Some(derived) = holder.derived() else {
            let Some(position) = position_of_keys(&holder, &name, key) else { return Ok(None) };
            origins.push(KeyOrigin { view: Arc::new(holder), position });
            continue;
        };
        // All rows of a derived view look new, so follow the column to its inputs.
        let read = inputs(&node.meta().read(), &holder);
        let derivation = Derivation::revised(read, node.time().now(), holder.revision);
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
