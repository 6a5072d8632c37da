//! Notices that a Delta table appends states which stay hidden, because their key has a deletion with a later event time.

use std::collections::HashMap;

use arrow::array::RecordBatch;
use lineate_state::catalog::sources::{Changes, Origin};
use lineate_types::{EntityKey, TimestampUs};
use serde_json::Value;

use super::{
    SourceWriter,
    reconcile::{compared_columns, is_timed_by_source, named_versions},
    row_versions::RowVersion,
};
use crate::{
    Result,
    write::{ChangeKind, RowChange},
};

/// The most keys of one load that are checked.
const MOST_KEYS: usize = 100_000;

/// The latest row of each key in a load.
pub(super) type LatestStates = HashMap<EntityKey, RowVersion>;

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
            && source.deleted.is_none()
            && view.identity.is_none()
            && !is_timed_by_source(view)
            && self.stored_position().is_some_and(has_removed_rows)
    }

    /// Adds canonical rows of the newest version.
    pub(super) fn note_states(&self, states: &mut LatestStates, rows: &RecordBatch) -> Result<()> {
        let view = &self.targets.newest;
        for ((key, _), row) in named_versions(&rows.project(&compared_columns(view))?, view)? {
            if !row.is_deleted && (states.len() < MOST_KEYS || states.contains_key(&key)) {
                let latest = states.entry(key).or_insert(row);
                latest.event_time = latest.event_time.max(row.event_time);
            }
        }
        Ok(())
    }

    /// Whether the view ends one of these keys with a later deletion.
    pub(super) async fn hides_states(&self, states: LatestStates) -> Result<bool> {
        let view = &self.targets.newest;
        let rows: Vec<_> = states.into_iter().map(|(key, row)| ((key, Vec::<Value>::new()), row)).collect();
        let changes = vec![RowChange::new(ChangeKind::Insert, TimestampUs::MAX); rows.len()];
        let erased = self.node.replica().erased_keys().await?.of_entity(&view.project, &view.entity);
        let known = self.known_versions(&rows, &changes, &erased).await?;
        Ok(rows.iter().any(|(name, row)| {
            let latest = known.get(name).and_then(|versions| versions.latest());
            latest.is_some_and(|latest| latest.is_deleted && latest.event_time > row.event_time)
        }))
    }
}
