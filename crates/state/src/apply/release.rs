//! Keeps releases of held rows whole, and refuses one that has not seen all writes (`docs/design/checks.md#held-rows`).

use lineate_types::{HistoryId, TimestampUs};

use super::Parts;
use crate::{
    Error, Refusal, Result,
    catalog::watches::holds_rows_of,
    command::{Load, WithdrawnRows},
    level::Level,
    meta::Meta,
    rows::History,
};

/// If a load releases held rows, checks that neither they nor their view got or lost rows since it has read them.
pub(super) fn check_is_current(parts: &mut impl Parts, load: &Load) -> Result<()> {
    let Some((histories, up_to)) = read_by_release(&parts.meta(), load) else { return Ok(()) };
    let has_lost_rows = {
        let meta = parts.meta();
        let later = meta.withdrawals().iter().rev().take_while(|withdrawal| withdrawal.at > up_to);
        later.flat_map(|withdrawal| withdrawal.spans.keys()).any(|history| histories.contains(history))
    };
    let rows = parts.rows();
    let last = histories.iter().filter_map(|history| last_commit(rows.history(*history)?)).max();
    match has_lost_rows || last > Some(up_to) {
        true => Err(Refusal::PositionChanged.into()),
        false => Ok(()),
    }
}

/// Refuses to withdraw only the tombstones of a release. Its rows would be released a second time.
pub(super) fn check_withdrawal(meta: &Meta, rows: &WithdrawnRows) -> Result<()> {
    let WithdrawnRows::Load(id) = rows else { return Ok(()) };
    let load = meta.loads().find(|(other, _)| other == id).filter(|_| meta.level() >= Level::REVISIONS);
    let has_tombstones = load.is_some_and(|(_, load)| {
        load.files.is_empty() && load.filled_from.is_some_and(|from| from.view == load.view)
    });
    if !has_tombstones {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "load:l{} only notes which held rows were released; to take the release back, withdraw load:l{}",
        id.0,
        id.0 - 1
    )))
}

/// The histories that a release depends on, and up to which commit time it has read them.
fn read_by_release(meta: &Meta, load: &Load) -> Option<(Vec<HistoryId>, TimestampUs)> {
    let (catalog, from) = (meta.catalog(), load.filled_from.filter(|_| meta.level() >= Level::REVISIONS)?);
    let name = holds_rows_of(catalog.view_by_id(from.view)?)?;
    let view = catalog.view_by_id(load.view).filter(|view| view.name.as_str() == name)?;
    let read =
        catalog.view_versions(&view.project, &view.name).into_iter().chain(catalog.held_versions(view));
    Some((read.map(|view| view.history).collect(), from.up_to))
}

fn last_commit(history: &History) -> Option<TimestampUs> {
    let sealed = history.sealed.values().filter_map(|run| Some(run.segment.commit_times()?.max));
    sealed.chain(history.unsealed().map(|(_, run)| run.summary.last_commit)).max()
}
