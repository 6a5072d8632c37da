//! Notices that a Delta table appends states which stay hidden, because their key has a deletion with a later event time.

use std::collections::HashMap;

use arrow::array::RecordBatch;
use lineate_node::Result;
use lineate_state::catalog::sources::{Changes, Origin, is_timed_by_source};
use lineate_types::{EntityKey, TimestampUs};
use serde_json::Value;

use super::{
    SourceWriter,
    reconcile::{compared_columns, named_versions},
    row_versions::RowVersion,
};
use crate::messages::{ChangeKind, RowChange};

/// About so many keys are looked up at a time.
const MOST_KEYS: usize = 100_000;

/// The keys of a load that may be hidden.
#[derive(Default)]
pub(super) struct LatestStates {
    /// The latest row of each.
    rows: HashMap<EntityKey, RowVersion>,
    /// Whether too many were hidden to wait for later rows of them.
    has_overflowed: bool,
}

impl SourceWriter<'_> {
    /// Whether deletions can hide the next rows, while neither a comparison nor a doubt of the reader takes care of that.
    pub(super) fn may_hide_states(&self) -> bool {
        let source = &self.stored.source;
        let view = &self.targets.newest;
        let is_plain =
            source.changes == Some(Changes::Append) || (source.changes.is_none() && source.filter.is_none());
        let has_removed_rows = |state: String| {
            let fields: Value = serde_json::from_str(&state).unwrap_or_default();
            fields.get("only_appends").is_none() && fields.get("hiding").is_none()
        };
        matches!(source.origin, Origin::Delta { .. })
            && is_plain
            // A row that is only marked as deleted hides earlier ones in the table, too.
            && (source.deleted.is_none() || self.findings().removed_at.is_some())
            && view.identity.is_none()
            && !is_timed_by_source(view)
            && self.stored_position().is_some_and(has_removed_rows)
    }

    /// Adds canonical rows of the newest version.
    pub(super) async fn note_states(&self, states: &mut LatestStates, rows: &RecordBatch) -> Result<()> {
        if states.has_overflowed {
            return Ok(());
        }
        let view = &self.targets.newest;
        for ((key, _), row) in named_versions(&rows.project(&compared_columns(view))?, view)? {
            if !row.is_deleted {
                let latest = states.rows.entry(key).or_insert(row);
                latest.event_time = latest.event_time.max(row.event_time);
            }
        }
        if states.rows.len() < MOST_KEYS {
            return Ok(());
        }
        // Only the deleted keys stay, since the rest of the load can have further rows of them.
        let deleted = self.deleted_keys(states).await?;
        let has_room = deleted.len() < MOST_KEYS / 2;
        states.rows.retain(|key, _| deleted.get(key).is_some_and(|is_hidden| has_room || *is_hidden));
        states.has_overflowed = states.rows.len() >= MOST_KEYS / 2;
        Ok(())
    }

    /// Whether the view ends one of these keys with a later deletion.
    pub(super) async fn hides_states(&self, states: LatestStates) -> Result<bool> {
        Ok(self.deleted_keys(&states).await?.into_values().any(|is_hidden| is_hidden))
    }

    /// The keys that the view ends with a deletion, and whether that is later than their row.
    async fn deleted_keys(&self, states: &LatestStates) -> Result<HashMap<EntityKey, bool>> {
        let view = &self.targets.newest;
        let rows: Vec<_> =
            states.rows.iter().map(|(key, row)| ((key.clone(), Vec::<Value>::new()), *row)).collect();
        let changes = vec![RowChange::new(ChangeKind::Insert, TimestampUs::MAX); rows.len()];
        let erased = self.node.replica().erased_keys().await?.of_entity(&view.project, &view.entity);
        // A deletion before the row of its key is wanted, too, since the rest of the load can have earlier rows.
        let earliest = states.rows.values().map(|row| row.event_time).min().unwrap_or(i64::MIN);
        let sought: Vec<_> = rows
            .iter()
            .map(|(name, row)| (name.clone(), RowVersion { event_time: earliest, ..*row }))
            .collect();
        let known = self.known_versions(&sought, &changes, &erased).await?;
        let deleted = rows.into_iter().filter_map(|(name, row)| {
            let deletion = known.get(&name)?.latest().filter(|latest| latest.is_deleted)?;
            Some((name.0, deletion.event_time > row.event_time))
        });
        Ok(deleted.collect())
    }
}
