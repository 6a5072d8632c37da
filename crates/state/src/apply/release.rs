//! Keeps releases of held rows whole, and refuses a release or a fill that has not seen all writes
//! (`docs/design/definitions.md#writes-during-a-fill`).

use lineate_types::{HistoryId, TimestampUs, ViewDefinition};

use super::Parts;
use crate::{
    Error, Refusal, Result,
    catalog::{FillStage, Resolved, VersionFill},
    command::{LoadKind, WithdrawnRows},
    level::Level,
    meta::Meta,
    rows::{History, Liveness},
};

/// Checks that some histories got and lost no rows after a commit time.
pub(super) fn check_unchanged(
    parts: &mut impl Parts,
    histories: &[HistoryId],
    since: TimestampUs,
) -> Result<()> {
    let has_lost_rows = {
        let meta = parts.meta();
        meta.check_level(Level::REVISIONS, "a fill with a condition")?;
        let later = meta.withdrawals().iter().rev().take_while(|withdrawal| withdrawal.at > since);
        later.flat_map(|withdrawal| withdrawal.spans.keys()).any(|history| histories.contains(history))
    };
    let rows = parts.rows();
    let last = histories.iter().filter_map(|history| last_commit(rows.history(*history)?)).max();
    match has_lost_rows || last > Some(since) {
        true => Err(Refusal::PositionChanged.into()),
        false => Ok(()),
    }
}

/// Checks that each version that takes over has all rows of the one before it. Returns the upgraded ones, with what their rows have
/// shown about the first write and the first live one.
pub(super) fn check_fills(
    parts: &mut impl Parts,
    resolved: &Resolved,
) -> Result<Vec<(ViewDefinition, Liveness)>> {
    let mut upgraded = Vec::new();
    for VersionFill { from, stage, .. } in resolved.fills.iter().flatten().copied() {
        parts.meta().check_level(Level::V0_20, "a version that is filled before its use")?;
        let FillStage::Complete { up_to, first_write, live_since } = stage else { continue };
        let earlier = parts.meta().catalog().view_by_id(from).cloned().ok_or_else(|| Error::no_view(from))?;
        check_unchanged(parts, &[earlier.history], up_to)?;
        if let Some(first_write) = first_write {
            upgraded.push((earlier, Liveness { first_write, live_since }));
        }
    }
    Ok(upgraded)
}

/// Refuses to withdraw only the tombstones of a release. Its rows would be released a second time.
pub(super) fn check_withdrawal(meta: &Meta, rows: &WithdrawnRows) -> Result<()> {
    let WithdrawnRows::Load(id) = rows else { return Ok(()) };
    let load = meta.load(*id).filter(|_| meta.level() >= Level::REVISIONS);
    let has_tombstones = load.is_some_and(|load| matches!(load.kind(), LoadKind::ReleaseDeletions(_)));
    if !has_tombstones {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "load:l{} only notes which held rows were released; to take the release back, withdraw load:l{}",
        id.0,
        id.0 - 1
    )))
}

fn last_commit(history: &History) -> Option<TimestampUs> {
    let sealed = history.sealed.values().filter_map(|run| Some(run.segment.commit_times()?.max));
    sealed.chain(history.unsealed().map(|(_, run)| run.summary.last_commit)).max()
}
