//! Puts the refreshes that were computed again after a withdrawal in the places of those that they have replaced.
//!
//! A new refresh reads its inputs as they are today. It shows what the old one should have been only if it has read nothing newer, apart from
//! the replacements of rows that the old one could read.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::impact::Verdict;
use lineate_segment::{Rank, segment::TimeRange};
use lineate_state::{
    LoadId,
    command::{RefreshChange, RefreshPosition},
    meta::{LoadState, Meta},
};
use lineate_training::{Amendment, visit_ranks_after};
use lineate_types::{ClockCorrections, HistoryId, MatchMode, TimestampUs, ViewDefinition, Withdrawals};

use super::{Amendments, Recall};
use crate::{Result, explain::reach::ReachedRows};

/// A withdrawn refresh, and the refresh for the same time that counts now.
struct RepeatedRefresh {
    /// The commit time of the old refresh.
    place: TimestampUs,
    old: RefreshPosition,
    /// The old refresh has seen no row that became known after this time.
    known_by: TimestampUs,
    /// The old refresh, and the repetitions that are withdrawn, too.
    withdrawn: BTreeSet<LoadId>,
    new: RefreshPosition,
    new_id: LoadId,
    new_load: LoadState,
}

/// The rows of an input of a derived view.
struct Input<'a> {
    view: &'a ViewDefinition,
    amendment: Option<&'a Amendment>,
    withdrawn: Withdrawals,
    clock: ClockCorrections,
}

impl Amendments {
    pub(super) fn replace_refreshes(&mut self, recall: &Recall<'_>) -> Result<()> {
        let (catalog, shared_meta) = (recall.app.catalog(), recall.app.node().meta());
        // The inputs of a derived view are older, so their histories come first.
        let derived = catalog.every_view().filter(|view| view.derived().is_some());
        let derived: BTreeMap<HistoryId, &ViewDefinition> =
            derived.map(|view| (view.history, view)).collect();
        for (history, view) in derived {
            let Some(reached) = self.reach.histories.get(&history) else { continue };
            let mut repeated = repeated_refreshes(recall, &shared_meta.read(), history, reached);
            for input in view.inputs() {
                // Only stored rows can be compared.
                match catalog.view_by_id(input).filter(|input| input.recorded_history() == input.history) {
                    Some(input) => self.drop_readers_of_other_rows(recall, input, &mut repeated)?,
                    None => repeated.clear(),
                }
            }
            if !repeated.is_empty() {
                self.move_refreshes(&shared_meta.read(), history, repeated);
            }
        }
        Ok(())
    }

    /// Keeps the repetitions that have read of an input just what their originals would have read in the amended history.
    fn drop_readers_of_other_rows(
        &self,
        recall: &Recall<'_>,
        view: &ViewDefinition,
        repeated: &mut Vec<RepeatedRefresh>,
    ) -> Result<()> {
        let node = recall.app.node();
        let stored =
            node.rows().read().history(view.history).map(|rows| (rows.erased_periods(), rows.removal));
        let (erasures, removal) = stored.unwrap_or_default();
        let mut readers: Vec<(RepeatedRefresh, Option<TimeRange>)> = Vec::new();
        for refresh in repeated.drain(..) {
            let scanned = node.meta().read().scanned_times(refresh.new_id, view.history);
            let (after, up_to) = (refresh.old.up_to, refresh.new.up_to);
            let lacks_erased_rows = erasures
                .iter()
                .any(|erased| erased.at > after && (erased.at <= up_to || erased.erasure.is_none()));
            let lacks_old_rows = removal.is_some_and(|removal| {
                removal.at > after && scanned.is_none_or(|times| times.min < removal.before)
            });
            if !lacks_erased_rows && !lacks_old_rows {
                readers.push((refresh, scanned));
            }
        }

        let Some(after) = readers.iter().map(|(refresh, _)| refresh.old.up_to).min() else { return Ok(()) };
        let Some(rows) = recall.open_rows(view)? else { return Ok(()) };
        let withdrawn = node.meta().read().withdrawn(view.history);
        let amendment = self.of_histories.get(&view.history);
        let input = Input { view, amendment, withdrawn, clock: node.time().clock_corrections() };
        visit_ranks_after(&rows, after, &mut |rank| {
            readers.retain(|(refresh, scanned)| {
                let is_scanned =
                    scanned.is_none_or(|times| (times.min..=times.max).contains(&rank.event_time));
                !(is_scanned && input.makes_a_difference(rank, refresh))
            });
        })?;
        repeated.extend(readers.into_iter().map(|(refresh, _)| refresh));
        Ok(())
    }

    fn move_refreshes(&mut self, meta: &Meta, history: HistoryId, repeated: Vec<RepeatedRefresh>) {
        let amendment = self.of_histories.entry(history).or_default();
        let mut withdrawn = BTreeSet::new();
        for refresh in repeated {
            // The first of several repetitions that ended in the same refresh stands for the others.
            if amendment.place_of(refresh.new_load.commit_time).is_none() {
                amendment.replace(refresh.place, &[refresh.new_load.commit_time]);
                withdrawn.extend(refresh.withdrawn);
            }
        }

        // A new refresh can have keys that the later ones lack. These got further tombstones for them, which must come as early.
        for (id, load) in meta.loads_of(history) {
            let (commit, completed) = (load.commit_time, meta.completed_refresh(id));
            if withdrawn.contains(&completed.unwrap_or(id)) {
                amendment.remove([(commit, commit)]);
            } else if let Some(result) = completed.and_then(|result| meta.load(result))
                && meta.withdrawn_at(result).is_none()
            {
                amendment
                    .move_back(commit, amendment.place_of(result.commit_time).unwrap_or(result.commit_time));
            }
        }
    }
}

impl Input<'_> {
    /// Whether a row counts for only one of a repetition and its original in the amended history.
    fn makes_a_difference(&self, rank: &Rank, refresh: &RepeatedRefresh) -> bool {
        let (commit, at) = (rank.commit_time, refresh.old.at);
        if commit <= refresh.old.up_to
            || commit > refresh.new.up_to
            || rank.event_time > at
            || self.withdrawn.at(commit).is_some_and(|withdrawn_at| withdrawn_at <= refresh.new.up_to)
        {
            return false;
        }
        let is_known = |commit: TimestampUs| {
            self.view.default_mode() != MatchMode::Known
                || self.view.derived().is_some()
                || rank.created_time.unwrap_or_else(|| self.clock.time_of(commit)) <= refresh.known_by
        };
        let place = self.amendment.and_then(|amendment| amendment.place_of(commit));
        let would_count = place.is_some_and(|place| place <= refresh.old.up_to && is_known(place));
        is_known(commit) != would_count
            || self.amendment.is_some_and(|amendment| amendment.is_misplaced(rank))
    }
}

/// The reached refreshes whose last repetition is not reached, oldest first.
fn repeated_refreshes(
    recall: &Recall<'_>,
    meta: &Meta,
    history: HistoryId,
    reached: &ReachedRows,
) -> Vec<RepeatedRefresh> {
    let withdrawals = meta.withdrawn(history).until(recall.now);
    let result_of = |id: LoadId| match meta.refresh_change(id) {
        Some((position, RefreshChange::Result { .. })) => Some(position),
        _ => None,
    };
    let repetition = |(id, load): (LoadId, &LoadState)| {
        let (old, place) = (result_of(id)?, load.commit_time);
        // No prediction that is searched has seen a refresh that was withdrawn before the named rows came.
        if withdrawals.at(place)? < recall.first || reached.verdict(place) == Verdict::NotAffected {
            return None;
        }
        let (mut withdrawn, mut new_id, mut new_load) = (BTreeSet::new(), id, load);
        // A withdrawal is later than its load, so this ends.
        while let Some(at) = withdrawals.at(new_load.commit_time) {
            withdrawn.insert(new_id);
            (new_id, new_load) = meta.load_committed_at(history, at)?;
        }
        let new = result_of(new_id).filter(|new| new.at == old.at)?;
        // Unless it is a backfill, a refresh can also see the rows that arrived after its time.
        let is_backfill =
            meta.refresh_change(id) == Some((old, RefreshChange::Result { created: Some(old.at) }));
        let made_by = meta.catalog().view_by_id(load.view);
        let follows_arrivals =
            !is_backfill && made_by.is_some_and(|view| view.revision.refreshes_from_arrival());
        let known_by =
            if follows_arrivals { meta.clock_corrections().time_of(old.up_to).max(old.at) } else { old.at };
        (reached.verdict(new_load.commit_time) == Verdict::NotAffected).then(|| RepeatedRefresh {
            place,
            old,
            known_by,
            withdrawn,
            new,
            new_id,
            new_load: new_load.clone(),
        })
    };
    meta.loads_of(history).filter_map(repetition).collect()
}
