//! Streamed rows that are not recorded in the ledger yet. They are committed and readable, but get a record only when
//! their run is sealed. Traces mention them separately.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Record,
    graph::{Direction, WalkPage},
    render::Unsealed,
};
use lineate_replica::Replica;
use lineate_state::{command::RunKey, rows::RunSummary};
use lineate_types::{Hash, TimestampUs, ViewId};

use super::ledger_entries::ledger_entries;
use crate::Result;

/// A list of the runs that were not sealed when it was made.
pub struct UnsealedRuns {
    replica: Replica,
    runs: Vec<(RunKey, Vec<ViewId>, Rows)>,
}

/// Some rows of a run. Their commit times are converted to times of day.
#[derive(Debug, Clone, Copy)]
struct Rows {
    rows: u64,
    first_commit: TimestampUs,
    last_commit: TimestampUs,
    /// Whether only some of the rows were written under the view version they are counted for.
    is_share: bool,
}

impl UnsealedRuns {
    /// Returns the runs that may not be recorded yet. Call this *before* reading the ledger. A run that is sealed in
    /// between is then found in both, and none is missed.
    pub(crate) fn of(replica: &Replica) -> Self {
        let corrections = replica.commands.clock_corrections();
        let rows = replica.rows();
        let runs = rows.histories().flat_map(|(history, of_history)| {
            let corrections = &corrections;
            of_history.unsealed().map(move |(run, unsealed)| {
                let RunSummary { view, earlier_views, first_commit, last_commit, .. } = &unsealed.summary;
                let [first_commit, last_commit] =
                    [first_commit, last_commit].map(|time| corrections.time_of(*time));
                let rows =
                    Rows { rows: unsealed.rows.rows() as u64, first_commit, last_commit, is_share: false };
                (RunKey { history, run }, newest_first(*view, earlier_views), rows)
            })
        });
        Self { runs: runs.collect(), replica: replica.clone() }
    }
}

/// The view versions under which the rows of a run were written, newest first. The newest version can read all of them.
fn newest_first<'a>(newest: ViewId, earlier: impl IntoIterator<Item = &'a ViewId>) -> Vec<ViewId> {
    let mut views: Vec<ViewId> = earlier.into_iter().copied().chain([newest]).collect();
    views.sort_unstable_by_key(|view| std::cmp::Reverse(*view));
    views
}

impl UnsealedRuns {
    /// Returns the rows that a trace should mention because the part of the ledger that it covers does not contain
    /// them. Rows that were committed after the time of the trace are left out.
    ///
    /// The result is keyed by view version. A downward trace has the rows of all views it visits. An upward trace only
    /// has those of the view it starts at. If it starts at something else, such as a training set, later rows had no
    /// part in it.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn beside(&self, walk: &WalkPage) -> Result<BTreeMap<Hash, Unsealed>> {
        let asked: BTreeSet<Hash> = match walk.direction {
            Direction::Down => walk.nodes.iter().map(|found| found.node.id).collect(),
            Direction::Up => {
                walk.nodes.iter().map(|found| found.node.id).filter(|id| *id == walk.start).collect()
            }
        };
        self.of_views(walk, &asked, None)
    }

    /// Like [`Self::beside`], for the view versions with these records, and only up to a commit time if one is given.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn of_views(
        &self,
        walk: &WalkPage,
        asked: &BTreeSet<Hash>,
        up_to: Option<TimestampUs>,
    ) -> Result<BTreeMap<Hash, Unsealed>> {
        if asked.is_empty() {
            return Ok(BTreeMap::new());
        }
        let Self { replica, runs } = self;
        // Runs that are recorded after this point count as not recorded.
        let end = replica.meta().ledger().size();
        let unrecorded = runs.iter().filter_map(|(run, views, rows)| {
            let meta = replica.meta();
            let seal = meta.seal_record(run);
            let entry = seal.and_then(|seal| meta.ledger().entry(&seal));
            let views = || views.iter().filter_map(|view| meta.view_record(*view)).collect();
            entry.is_none_or(|entry| entry.seq >= end).then(|| (views(), *rows))
        });
        let corrections = replica.commands.clock_corrections();
        let mut recorded_later = Vec::new();
        for found in ledger_entries(replica, walk.size..end) {
            let Record::Seal(seal) = found.record? else { continue };
            let rows = Rows {
                rows: seal.rows,
                first_commit: corrections.time_of(seal.first_commit),
                last_commit: corrections.time_of(seal.last_commit),
                is_share: false,
            };
            recorded_later.push(([seal.view].into_iter().chain(seal.earlier_views).collect(), rows));
        }
        let until = walk.at.into_iter().chain(up_to.map(|time| corrections.time_of(time))).min();
        let until = until.unwrap_or(TimestampUs::MAX);
        let mut of_view: BTreeMap<Hash, Vec<Rows>> = BTreeMap::new();
        for (views, rows) in unrecorded.chain(recorded_later) {
            let views: Vec<Hash> = views;
            // Counted once, even if the rows were written under several of the requested versions.
            if let Some(place) = views.iter().position(|view| asked.contains(view))
                && let Some(view) = views.get(place)
                && rows.first_commit <= until
            {
                let is_share = place > 0;
                of_view.entry(*view).or_default().push(Rows { is_share, ..rows });
            }
        }
        Ok(of_view.into_iter().map(|(view, rows)| (view, sum(&rows, until))).collect())
    }
}

fn sum(rows: &[Rows], until: TimestampUs) -> Unsealed {
    Unsealed {
        rows: rows.iter().map(|rows| rows.rows).sum(),
        at_most: rows.iter().any(|rows| rows.is_share || rows.last_commit > until),
        since: rows.iter().map(|rows| rows.first_commit).min().unwrap_or(until),
    }
}
