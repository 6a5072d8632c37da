//! Leads a walk from a load or seal straight to the training sets whose labels could read it (`docs/design/impact.md#times-of-labels`).
//!
//! These edges replace the recorded ones, because a collection does not say through which member it was reached.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{graph::Node, record::Kind};
use lineate_state::meta::{DatasetReach, DatasetState, Meta};
use lineate_types::{Hash, HistoryId, TimestampUs};

use super::{
    Dependencies, Origin, Verdict,
    dependencies::{Dependency, Edge, load_of},
    origin::Part,
};

/// The training sets that know the times of their labels.
#[derive(Debug, Default)]
pub(super) struct TimedDatasets {
    /// Each with its [`first_served_commit`].
    records: BTreeMap<Hash, TimestampUs>,
    reaches: BTreeMap<HistoryId, Vec<DatasetReach>>,
    /// Those that the current walk has not listed yet.
    pub(super) unlisted: BTreeMap<SimilarRows, Vec<DatasetReach>>,
}

/// Loads or seals that pass the same on to a training set, so that only the first of them needs an edge to it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SimilarRows {
    history: HistoryId,
    verdict: Verdict,
    are_loads: bool,
    are_own: bool,
}

/// A record that a walk down is about to leave.
pub(super) struct Departure<'a> {
    pub(super) origin: Origin<'a>,
    pub(super) near: &'a Node,
    pub(super) part: &'a Part,
    pub(super) verdict: Verdict,
    pub(super) depth: u32,
}

impl Departure<'_> {
    /// Whether only the event times of the near load or seal are in question. With other input, a fill or a query could have written
    /// rows of other times, but a refresh could not.
    fn keeps_its_times(&self, meta: &Meta) -> bool {
        *self.part == Part::OwnRows
            || (self.depth == 0 && matches!(self.origin, Origin::Records(_)))
            || load_of(meta, self.near.id).is_some_and(|(_, load)| load.kind().refreshed_for().is_some())
    }
}

impl Dependencies {
    /// Replaces the edges to training sets that know the times of their labels. `is_settled` names those that no further walk needs.
    pub(super) fn narrow_to_labels(
        &mut self,
        meta: &Meta,
        from: &Departure<'_>,
        edges: &mut Vec<Edge>,
        is_settled: impl Fn(&Hash) -> bool,
    ) {
        // These ask about the rows of all times.
        if matches!(from.origin, Origin::View { .. } | Origin::Erased { .. }) {
            return;
        }
        self.add_readers_of_linked_collections(meta, edges);
        let Some(kind @ (Kind::Load | Kind::Seal | Kind::Collection)) = from.near.kind else { return };
        let rows = from.near.id;
        let Some(history) = self.history_of(meta, rows) else { return };
        let timed = self.timed_datasets(meta);
        edges.retain(|(dependency, far)| {
            *dependency != Dependency::ReadRows || !timed.records.contains_key(far)
        });
        if kind == Kind::Collection {
            return;
        }

        // Take the training sets that list the rows, and whose labels reach their times.
        let Some(reaches) = timed.reaches.get_mut(&history) else { return };
        let event_times = from.keeps_its_times(meta).then(|| meta.event_times_of(history, &rows));
        let until_withdrawal = meta.listing_snapshots(history, &rows, false);
        let until_expiry = meta.listing_snapshots(history, &rows, true);
        let first_commits = &timed.records;
        let could_read = |reach: &mut DatasetReach| {
            let was_served = reach.sees_withdrawn
                && first_commits.get(&reach.dataset).is_none_or(|first| first <= until_withdrawal.end());
            let snapshots = if was_served { &until_expiry } else { &until_withdrawal };
            snapshots.contains(&reach.snapshot) && event_times.is_none_or(|times| reach.overlaps(times))
        };
        let similar = SimilarRows {
            history,
            verdict: from.verdict,
            are_loads: kind == Kind::Load,
            are_own: *from.part == Part::OwnRows,
        };
        let unlisted = timed.unlisted.entry(similar).or_insert_with(|| reaches.clone());
        let readers: Vec<Hash> = unlisted.extract_if(.., could_read).map(|reach| reach.dataset).collect();

        // Forget the settled ones, so that many withdrawals do not each visit all training sets.
        let settled: BTreeSet<Hash> = readers.iter().copied().filter(is_settled).collect();
        if !settled.is_empty() {
            reaches.retain(|reach| !settled.contains(&reach.dataset));
        }
        edges.extend(readers.into_iter().map(|reader| (Dependency::ReadRows, reader)));
    }

    /// A run or link can name a collection as its output. The walk then reaches no member, so all readers of the history count.
    fn add_readers_of_linked_collections(&mut self, meta: &Meta, edges: &mut Vec<Edge>) {
        let mut added: Vec<Edge> = Vec::new();
        for &(dependency, far) in &*edges {
            if matches!(
                dependency,
                Dependency::Output | Dependency::MadeFrom | Dependency::Names | Dependency::CouldRead
            ) && meta.ledger().entry(&far).is_some_and(|entry| entry.kind == Kind::Collection)
                && let Some(history) = self.history_of(meta, far)
            {
                let reaches = self.timed_datasets(meta).reaches.get(&history).into_iter().flatten();
                added.extend(reaches.map(|reach| (dependency, reach.dataset)));
            }
        }
        edges.extend(added);
    }

    fn timed_datasets(&mut self, meta: &Meta) -> &mut TimedDatasets {
        let known = self.timed.take();
        let timed = known.unwrap_or_else(|| self.find_timed_datasets(meta));
        self.timed.insert(timed)
    }

    fn find_timed_datasets(&self, meta: &Meta) -> TimedDatasets {
        let mut timed = TimedDatasets::default();
        let datasets = meta.datasets().filter(|dataset| self.has_record(meta, &dataset.record));
        for dataset in datasets {
            let first_commit = first_served_commit(meta, dataset);
            for reach in meta.reaches_of(dataset).into_iter().flatten() {
                timed.records.insert(reach.dataset, first_commit);
                timed.reaches.entry(reach.history).or_default().push(reach);
            }
        }
        timed
    }
}

/// In the mode `served`, no label of a training set sees rows that were withdrawn by this commit time.
pub(super) fn first_served_commit(meta: &Meta, dataset: &DatasetState) -> TimestampUs {
    let Some(labels) = dataset.draft.label_times else { return TimestampUs::MIN };
    let snapshot = dataset.draft.snapshot;
    // The join may have known more corrections of the clock. They only date a withdrawal earlier.
    let corrections = meta.clock_corrections().recorded_by(snapshot);
    corrections.commit_time_at(labels.min).min(snapshot)
}
