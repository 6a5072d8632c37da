//! Tells the lineage which rows the manifests still have, so that later readers do not depend on loads that are gone.

use std::collections::BTreeMap;

use lineate_storage::kv::KvBatch;
use lineate_types::{HistoryId, TimestampUs};

use super::Parts;
use crate::{
    Position, Result,
    command::Reply,
    level::{Level, RaiseLevel},
    meta::RetainedRows,
    rows::Rows,
};

/// Raises the level. Earlier levels than 16 have stored no times of loads, so the manifests give bounds for them.
pub(super) fn raise_level(
    parts: &mut impl Parts,
    at: Position,
    raise: RaiseLevel,
    batch: &mut KvBatch,
) -> Result<Reply> {
    let latest = latest_event_times(&parts.rows());
    let mut meta = parts.meta();
    let had_times = meta.level() >= Level::AGEING;
    let reply = meta.raise_level(at, raise, batch)?;
    if had_times || meta.level() < Level::AGEING {
        return Ok(reply);
    }
    meta.begin_lineage_times(&latest, batch)?;
    let histories = meta.catalog().histories();
    drop(meta);
    for history in histories {
        note_original(parts, at, history, batch);
    }
    Ok(reply)
}

/// Notes what is left after old rows were removed from a history, or from a copy of one.
pub(super) fn note_removal(parts: &mut impl Parts, at: Position, history: HistoryId, batch: &mut KvBatch) {
    let original = parts
        .meta()
        .catalog()
        .every_copy()
        .find(|copy| copy.history == history)
        .map(|copy| copy.recorded_history());
    note_original(parts, at, original.unwrap_or(history), batch);
}

fn note_original(parts: &mut impl Parts, at: Position, original: HistoryId, batch: &mut KvBatch) {
    // Windows by a second key read a copy, which loses its old rows by a command of its own. An incomplete one can still get some.
    let meta = parts.meta();
    if meta.catalog().incomplete_copies().any(|(copy, _)| copy.recorded_history() == original) {
        return;
    }
    let copies: Vec<HistoryId> =
        meta.catalog().copies_of(original).into_iter().map(|copy| copy.history).collect();
    drop(meta);
    let retained = retained_rows(&parts.rows(), original, &copies, at.commit_time);
    if let Some(retained) = retained {
        parts.meta().store_retained(original, retained, batch);
    }
}

/// `None` if the history has never lost old rows.
fn retained_rows(
    rows: &Rows,
    original: HistoryId,
    copies: &[HistoryId],
    at: TimestampUs,
) -> Option<RetainedRows> {
    let before = rows.history(original)?.removal?.before;
    let mut retained = RetainedRows { at, before, first_late_commit: at, first_commit: at };
    for history in copies.iter().copied().chain([original]).filter_map(|id| rows.history(id)) {
        let sealed = history.sealed.values().map(|run| {
            (
                run.segment.commit_times().map_or(TimestampUs::MIN, |times| times.min),
                run.segment.event_times.min,
            )
        });
        let unsealed = history
            .unsealed()
            .filter_map(|(_, run)| Some((run.summary.first_commit, run.rows.earliest_event_time()?)));
        for (first_commit, first_event) in sealed.chain(unsealed) {
            retained.first_commit = retained.first_commit.min(first_commit);
            if first_event < before {
                retained.first_late_commit = retained.first_late_commit.min(first_commit);
            }
        }
    }
    Some(retained)
}

fn latest_event_times(rows: &Rows) -> BTreeMap<HistoryId, TimestampUs> {
    rows.histories()
        .filter_map(|(id, history)| {
            Some((id, history.sealed.values().map(|run| run.segment.event_times.max).max()?))
        })
        .collect()
}
