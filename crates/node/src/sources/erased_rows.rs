//! Keeps a table from bringing back erased keys (`docs/reference/erasure.md#sources`).
//!
//! Every writer leaves out rows whose event time is before the erasure of their key. That misses old values that come with a new time:
//! those of a snapshot, of a table version, or of a deletion.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array},
    compute::{filter_record_batch, kernels::zip::zip},
    datatypes::TimestampMicrosecondType,
};
use lineate_replica::{
    ErasedEntities,
    read::{WantedRows, WantedVersions},
};
use lineate_segment::schema::{EntityKeys, ViewSchema};
use lineate_state::catalog::sources::{Origin, TIMESTAMP};
use lineate_types::{EntityKey, KeyType, TimestampUs, ViewDefinition, limits};

use super::{SourceWriter, lingering_keys::LingeringKeys, rejected, spool::END_OF_TIME};
use crate::{
    Error, Result,
    api::{Envelope, Messages},
    write::{Converted, Rejected},
};

const ERASED_KEY: &str = "its key was erased, and the table was not seen without it since; delete the row from the table; if the \
                          person has come back, insert it again after `lineate source wait`";

impl SourceWriter<'_> {
    /// Converts rows of a table, without the values that can be from before the erasure of their key. Adds the keys of the rows that
    /// it rejects for this to `found`.
    pub(super) async fn convert_table_rows(
        &self,
        messages: Messages,
        found: &mut LingeringKeys,
    ) -> Result<Converted> {
        let erasures = self.node.replica().erased_keys().await?;
        if erasures.erasures().begun() == 0 {
            return self.convert(vec![messages]).await;
        }
        let envelopes = messages.envelopes.clone();
        let mut converted = self.convert(vec![messages]).await?;
        let newest = &self.targets.newest;
        let source = &self.stored.source;
        let repeats_rows = source.reads_snapshots() || matches!(source.origin, Origin::Delta { .. });
        if repeats_rows && newest.source_of(&newest.event_time) == Some(TIMESTAMP) {
            let erased = erasures.of_entity(&newest.project, &newest.entity);
            self.reject_erased_keys(&mut converted, envelopes, &erased, found).await?;
        }
        for (view, rows) in self.views().zip(&mut converted.rows) {
            *rows = without_deleted_values(rows, view, &erasures.of_entity(&view.project, &view.entity))?;
        }
        Ok(converted)
    }

    /// The erased keys that no committed snapshot has lacked.
    pub(super) fn lingering_keys(&self) -> LingeringKeys {
        let meta = self.node.meta().read();
        let stored = meta.source(&self.stored.project, &self.stored.source.view);
        let position = stored.and_then(|stored| stored.position.as_ref());
        LingeringKeys::at_position(position.map(|position| position.state.as_str()))
    }

    /// Of the erased keys that the view does not have again, drops the deletions, and rejects the rows that are not known to be new.
    async fn reject_erased_keys(
        &self,
        converted: &mut Converted,
        envelopes: Vec<Envelope>,
        erased: &ErasedEntities,
        found: &mut LingeringKeys,
    ) -> Result<()> {
        let view = &self.targets.newest;
        let Some(rows) = converted.rows.first().cloned() else { return Ok(()) };

        // Find the erased keys, in the rows that fit and in those that do not.
        let row_keys = keys_after_erasure(&rows, view, erased)?;
        let mut rejected_keys: Vec<(usize, EntityKey)> = Vec::new();
        for (position, row) in &converted.rejected_keys {
            let keys = keys_after_erasure(row, view, erased)?;
            rejected_keys.extend(keys.into_iter().flatten().map(|key| (*position, key)));
        }
        let mut barred: BTreeSet<EntityKey> = row_keys.iter().flatten().cloned().collect();
        barred.extend(rejected_keys.iter().map(|(_, key)| key.clone()));
        if barred.is_empty() {
            return Ok(());
        }
        let returned = self.returned_keys(&barred, erased).await?;
        barred.retain(|key| !returned.contains(key));

        // A row is new if a version inserts it, or if a snapshot after the erasure lacked its key.
        let tags = self.node.replica().key_tags(&view.project, &view.entity).await?;
        let lingering = self.lingering_keys();
        let mut note_if_old = |key: &EntityKey, is_inserted: bool| {
            let Some(erasure) = erased.get(key.as_bytes()) else { return false };
            let tag = tags.of(key.as_bytes());
            let is_old = !is_inserted && lingering.contains(tag, erasure.until);
            if is_old {
                found.insert(tag, erasure.until);
            }
            is_old
        };

        // Rows that are rejected anyway lose their payloads, and their errors, which can quote values.
        let now = self.node.time().now();
        let rejection = |envelope: Envelope| Rejected {
            envelope,
            error: ERASED_KEY.to_owned(),
            payload: None,
            decoded: None,
            rejected_at: now,
        };
        let mut barred_positions: BTreeSet<usize> = BTreeSet::new();
        for (position, key) in &rejected_keys {
            let is_inserted = envelopes.get(*position).is_some_and(|envelope| envelope.is_inserted);
            if barred.contains(key) && note_if_old(key, is_inserted) {
                barred_positions.insert(*position);
            }
        }
        let mut rejected_positions: BTreeSet<usize> = BTreeSet::new();
        for (position, message) in &mut converted.rejected {
            rejected_positions.insert(*position);
            if barred_positions.contains(&*position) {
                *message = rejection(message.envelope.clone());
            }
        }

        // Each other message is one row in each version, in the same order.
        let fitting =
            envelopes.into_iter().enumerate().filter(|(position, _)| !rejected_positions.contains(position));
        let deleted = rows.column(ViewSchema::of(view).deleted()).as_boolean();
        let mut stays: Vec<bool> = Vec::with_capacity(rows.num_rows());
        for (row, ((position, envelope), key)) in fitting.zip(row_keys).enumerate() {
            let is_barred = key.is_some_and(|key| {
                barred.contains(&key) && (deleted.value(row) || note_if_old(&key, envelope.is_inserted))
            });
            stays.push(!is_barred);
            if is_barred && !deleted.value(row) {
                converted.rejected.push((position, rejection(envelope)));
            }
        }
        let stays = BooleanArray::from(stays);
        for rows in &mut converted.rows {
            *rows = filter_record_batch(rows, &stays)?;
        }
        Ok(())
    }

    /// Those of some erased keys for which a version has a current row from after the erasure.
    async fn returned_keys(
        &self,
        keys: &BTreeSet<EntityKey>,
        erased: &ErasedEntities,
    ) -> Result<BTreeSet<EntityKey>> {
        let up_to = rejected::read_point(self.node).await?;
        let mut returned = BTreeSet::new();
        for receiver in &self.targets.receivers {
            let has_history = self.node.rows().read().history(receiver.view.history).is_some();
            if !has_history || receiver.view.keys != self.targets.newest.keys {
                continue;
            }
            let view = Arc::new(ViewDefinition { ttl: None, ..receiver.view.clone() });
            let wanted = WantedRows {
                versions: WantedVersions::LatestAt(END_OF_TIME),
                keys: Some(keys.iter().cloned().collect()),
                ..WantedRows::EVERYTHING
            };
            let stored = self.node.reads().open_rows(view.clone(), up_to, wanted, Arc::default()).await?;
            let erased = erased.clone();
            let reading = tokio::task::spawn_blocking(move || {
                let columns: Vec<usize> = (0..=view.keys.len()).collect();
                let mut found: BTreeSet<EntityKey> = BTreeSet::new();
                stored.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
                    // An unfinished erasure has not removed the earlier rows yet.
                    found.extend(keys_after_erasure(&batch, &view, &erased)?.into_iter().flatten());
                    Ok(())
                })?;
                Ok::<_, Error>(found)
            });
            let mut found = reading.await??;
            returned.append(&mut found);
        }
        Ok(returned)
    }
}

/// For each row, its key if that was erased before the row's event time. The first columns are the keys and the event time.
fn keys_after_erasure(
    rows: &RecordBatch,
    view: &ViewDefinition,
    erased: &ErasedEntities,
) -> Result<Vec<Option<EntityKey>>> {
    let columns: Vec<(&ArrayRef, KeyType)> =
        rows.columns().iter().zip(view.keys.iter().map(|key| key.key_type)).collect();
    let mut keys = EntityKeys::of_rows(&columns, rows.num_rows())?.all()?;
    let times = rows.column(view.keys.len()).as_primitive::<TimestampMicrosecondType>();
    for (key, time) in keys.iter_mut().zip(times.values()) {
        let erasure = key.as_ref().and_then(|key| erased.get(key.as_bytes()));
        if erasure.is_none_or(|erasure| erasure.covers_late(TimestampUs(*time))) {
            *key = None;
        }
    }
    Ok(keys)
}

/// Sets the features to null in the deletions of erased keys. The deletions stay, since the same load can have new rows of these keys.
fn without_deleted_values(
    rows: &RecordBatch,
    view: &ViewDefinition,
    erased: &ErasedEntities,
) -> Result<RecordBatch> {
    let schema = ViewSchema::of(view);
    let deleted = rows.column(schema.deleted()).as_boolean();
    // The features in the deletion of an event say which event it is.
    if view.identity.is_some() || deleted.true_count() == 0 {
        return Ok(rows.clone());
    }
    let keys = keys_after_erasure(rows, view, erased)?;
    let is_cleared: Vec<bool> =
        keys.iter().enumerate().map(|(row, key)| key.is_some() && deleted.value(row)).collect();
    if !is_cleared.contains(&true) {
        return Ok(rows.clone());
    }
    let is_cleared = BooleanArray::from(is_cleared);
    let mut columns = rows.columns().to_vec();
    for (column, field) in columns.iter_mut().skip(schema.features().start).zip(schema.feature_fields()) {
        let nulls = new_null_array(field.data_type(), rows.num_rows());
        *column = zip(&is_cleared, &nulls, &*column)?;
    }
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}
