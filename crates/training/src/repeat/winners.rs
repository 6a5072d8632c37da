//! The rows that answer lookups in a view without aggregates, and the refreshes of a derived view.

use std::{collections::BTreeMap, ops::Range};

use lineate_node::HistoryRuns;
use lineate_segment::{
    Rank,
    matcher::{Outcome, RemainingEvents, SpinePart, Visibility, Winner, match_sources},
    run::WantedTimes,
    versions::RowOrder,
};
use lineate_state::{command::RefreshChange, meta::Meta};
use lineate_types::{TimestampUs, ViewDefinition};

use super::UsedRow;
use crate::Result;

/// The refreshes of a derived view, each with the times of its rows, in ascending order. Other views have none.
pub(super) struct Refreshes(Vec<Rank>);

/// A row or none for each probe.
type Winners = Vec<Option<Winner>>;

/// The winner of each probe, and the tombstones in whose place earlier events win. Without events, the second list is empty.
pub(super) fn find(
    view: &ViewDefinition,
    runs: &HistoryRuns,
    probes: &SpinePart<'_>,
    visibility: &Visibility,
) -> Result<(Winners, Winners)> {
    let greatest = match_sources(RowOrder::of(view), runs, probes, visibility)?;
    let Some(events) = RemainingEvents::of(view) else { return Ok((greatest, Vec::new())) };
    let mut winners = greatest.clone();
    events.replace_deleted(runs, probes, visibility, &mut winners)?;
    let passed =
        greatest.into_iter().zip(&winners).map(|(row, winner)| row.filter(|_| row != *winner)).collect();
    Ok((winners, passed))
}

/// Calls `used` for each winner that has not expired. An expired tombstone hides only rows that have expired, too.
pub(super) fn visit(
    input: usize,
    winners: &[Option<Winner>],
    runs: &HistoryRuns,
    probes: &SpinePart<'_>,
    visibility: &Visibility,
    used: &mut dyn FnMut(UsedRow),
) -> Result<()> {
    let mut of_runs: BTreeMap<u32, Vec<(u32, usize)>> = BTreeMap::new();
    for ((probe, at), winner) in probes.probes().zip(probes.times()).zip(winners) {
        if let Some(winner) = winner.filter(|row| is_valid(row.event_time, *at, visibility)) {
            of_runs.entry(winner.run).or_default().push((winner.row, probe));
        }
    }
    for (run, mut found) in of_runs {
        found.sort_unstable();
        let of_rows = || found.chunk_by(|one, next| one.0 == next.0);
        let mut rows: Vec<Range<u32>> = Vec::new();
        for (row, _) in of_rows().filter_map(<[_]>::first) {
            match rows.last_mut() {
                Some(last) if last.end == *row => last.end += 1,
                _ => rows.push(*row..*row + 1),
            }
        }
        let run = runs.get(run as usize).expect("invariant: a winner is in one of the runs");
        let times = run.row_times(&rows, WantedTimes::All)?;
        for (entry, of_row) in of_rows().enumerate() {
            let Rank { event_time, commit_time, ordinal, .. } = times.rank(entry);
            for (_, probe) in of_row {
                used(UsedRow {
                    input,
                    commit_time,
                    event_time,
                    first_commit: commit_time,
                    ordinal: Some(ordinal.unsigned_abs()),
                    probes: *probe..*probe + 1,
                });
            }
        }
    }
    Ok(())
}

fn is_valid(event_time: TimestampUs, at: i64, visibility: &Visibility) -> bool {
    visibility.outcome(event_time, false, TimestampUs(at)) == Outcome::Live
}

impl Refreshes {
    pub(super) fn of(meta: &Meta, view: &ViewDefinition) -> Self {
        if view.derived().is_none() {
            return Self(Vec::new());
        }
        let mut ranks = Vec::new();
        for (id, load) in meta.loads_of(view.history) {
            let created_time = match meta.refresh_change(id).map(|(_, change)| change) {
                Some(RefreshChange::Tombstones { .. }) => continue,
                Some(RefreshChange::Result { created }) => created,
                Some(RefreshChange::Copy { created, .. }) => Some(created),
                _ => None,
            };
            // Refreshes of level 2 do not say their time.
            let event_time = load
                .kind()
                .refreshed_for()
                .unwrap_or_else(|| meta.clock_corrections().time_of(load.commit_time));
            ranks.push(Rank { event_time, created_time, commit_time: load.commit_time, ordinal: 0 });
        }
        ranks.sort_unstable();
        Self(ranks)
    }

    /// Calls `used` for the last refresh that each probe sees.
    pub(super) fn visit(
        &self,
        input: usize,
        probes: &SpinePart<'_>,
        visibility: &Visibility,
        used: &mut dyn FnMut(UsedRow),
    ) {
        for (probe, at) in probes.probes().zip(probes.times().iter().copied()) {
            let (earlier, _) = self.0.split_at(self.0.partition_point(|rank| rank.event_time.0 <= at));
            let mut valid = earlier.iter().rev().take_while(|rank| is_valid(rank.event_time, at, visibility));
            if let Some(last) = valid.find(|rank| visibility.admits(rank, TimestampUs(at))) {
                used(UsedRow {
                    input,
                    commit_time: last.commit_time,
                    event_time: last.event_time,
                    first_commit: last.commit_time,
                    ordinal: None,
                    probes: probe..probe + 1,
                });
            }
        }
    }
}
