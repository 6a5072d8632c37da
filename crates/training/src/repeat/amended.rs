//! Repeats lookups as if some rows had never come, and their replacement had come in their place.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, make_comparator},
    compute::{SortOptions, interleave},
    datatypes::Field,
};
use lineate_intake::values;
use lineate_node::{ViewPlan, ViewRows};
use lineate_segment::{Rank, late_changes::LateChanges};
use lineate_types::{ClockCorrections, HistoryId, TimestampUs, ViewDefinition, Withdrawals, WithdrawnSpan};

use super::{
    KNOWN, LoggedLookups, LookupComparison, LookupMode, RepeatedLookups, later_created::LaterCreated,
    moved_events::MovedEvents, positions_of,
};
use crate::{Result, join::SwappedCommits};

/// How the rows of a history would have been different.
#[derive(Debug, Clone, Default)]
pub struct Amendment {
    /// The commits that would not have been made, including those of the replacements.
    removed: Withdrawals,
    /// The commit times of loads and of their replacements.
    swaps: SwappedCommits,
    later_created: LaterCreated,
}

impl Amendment {
    /// Leaves out the rows of some spans, each given by its first and last commit time. They must not overlap each other.
    pub fn remove(&mut self, spans: impl IntoIterator<Item = (TimestampUs, TimestampUs)>) {
        let spans =
            spans.into_iter().map(|(first, last)| WithdrawnSpan { first, last, at: TimestampUs::MIN });
        self.removed = self.removed.with(spans.flat_map(|span| self.removed.rest_of(span)));
    }

    /// Leaves out the rows of one commit, and gives its time to those of some later ones, which must ascend.
    pub fn replace(&mut self, load: TimestampUs, parts: &[TimestampUs]) {
        self.remove(parts.iter().copied().chain([load]).map(|time| (time, time)));
        self.swaps.swap(load, parts);
    }

    /// Gives the rows of a commit the earlier time `place`, beside the rows that have that time.
    pub fn move_back(&mut self, commit_time: TimestampUs, place: TimestampUs) {
        self.remove([(commit_time, commit_time)]);
        self.swaps.join(place, commit_time);
    }

    /// The earlier time that the rows of a commit have got, if they were moved.
    pub fn place_of(&self, commit_time: TimestampUs) -> Option<TimestampUs> {
        self.swaps.place_of(commit_time)
    }

    /// Finds the rows of replacements that cannot count in their place, because they were created later. Returns the commit times of
    /// these replacements. Call it after the last [`Self::replace`]. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub fn find_later_created(
        &mut self,
        view: &ViewDefinition,
        rows: &ViewRows,
        clock: &ClockCorrections,
        delay: LateChanges,
    ) -> Result<BTreeSet<TimestampUs>> {
        self.later_created = LaterCreated::find(view, rows, &self.swaps, clock, delay)?;
        Ok(self.later_created.parts().collect())
    }

    /// Finds the rows of replacements whose events a write after their place has moved, in a view with unique ids. Returns the commit
    /// times of these replacements. Call it after [`Self::find_later_created`]. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub fn find_moved_events(
        &mut self,
        view: &ViewDefinition,
        rows: &ViewRows,
        clock: &ClockCorrections,
        withdrawn: &Withdrawals,
    ) -> Result<BTreeSet<TimestampUs>> {
        let is_left_out = |commit: TimestampUs| self.removed.has(commit) && self.place_of(commit).is_none();
        let moved = MovedEvents::find(view, rows, &self.swaps, clock, withdrawn, is_left_out)?;
        self.later_created.moved = Arc::new(moved);
        Ok(self.later_created.moved.parts())
    }

    /// Whether [`Self::find_moved_events`] has found any.
    pub fn has_moved_events(&self) -> bool {
        !self.later_created.moved.is_empty()
    }

    /// Whether [`Self::find_later_created`] has found a row.
    pub fn is_created_later(&self, rank: &Rank) -> bool {
        self.later_created.place_of(rank).is_some()
    }

    /// Whether a row was created too late for its place, or its event was moved.
    pub fn is_misplaced(&self, rank: &Rank) -> bool {
        self.is_created_later(rank) || self.later_created.moved.moved_at(rank).is_some()
    }

    /// Whether it leaves out or moves all rows with the commit times from `first` to `last`.
    pub fn covers(&self, first: TimestampUs, last: TimestampUs) -> bool {
        if first == last { self.removed.has(first) } else { self.removed.has_all(first, last) }
    }

    /// Whether it may leave out rows with a commit time from `first` to `last`, instead of moving them.
    pub fn may_leave_out(&self, first: TimestampUs, last: TimestampUs) -> bool {
        !self.removed.touching(first, last).is_empty() && (first != last || self.place_of(first).is_none())
    }

    /// The rows to hide once the commit times are swapped.
    fn withdrawals(&self, real: &Withdrawals) -> Withdrawals {
        let all = self.removed.with(real.spans().iter().flat_map(|span| self.removed.rest_of(*span)));

        // The time of a load now stands for its replacement, which a replay may have hidden.
        let mut hidden_at: BTreeMap<TimestampUs, Option<TimestampUs>> = BTreeMap::new();
        for (load, part) in self.swaps.replacements() {
            let earliest = hidden_at.entry(load).or_default();
            *earliest = earliest.iter().copied().chain(real.at(part)).min();
        }
        let span = |load: TimestampUs, at: TimestampUs| WithdrawnSpan { first: load, last: load, at };
        let places = Withdrawals::default().with(hidden_at.keys().map(|load| span(*load, *load)));
        let others = all.spans().iter().flat_map(|span| places.rest_of(*span));
        let hidden = hidden_at.iter().filter_map(|(load, at)| Some(span(*load, (*at)?)));
        Withdrawals::default().with(others.chain(hidden))
    }
}

impl RepeatedLookups {
    /// The same service over amended histories.
    #[must_use]
    pub fn amended(mut self, amendments: &BTreeMap<HistoryId, Amendment>) -> Self {
        let of_view = |plan: &ViewPlan| amendments.get(&plan.view.recorded_history());
        for (plan, open) in self.plan.views.iter().zip(&mut self.views) {
            if let Some(amendment) = of_view(plan) {
                open.visibility.withdrawals = amendment.withdrawals(&open.visibility.withdrawals);
                open.swap = (!amendment.swaps.is_empty()).then(|| amendment.swaps.clone());
                open.later_created = amendment.later_created.clone();
            }
        }
        self.join.swap_commits(self.views.iter().map(|open| open.swap.clone()));
        self
    }

    /// Whether the view at a position of the plan has ever lost rows, or has some that were created too late.
    pub fn has_losses(&self, view: usize) -> bool {
        self.views.get(view).is_some_and(|open| !open.losses.is_empty() || !open.later_created.is_empty())
    }

    /// Some columns of the output for at least one lookup, each in the mode of its comparison.
    ///
    /// # Errors
    /// Those of [`Self::compare`].
    pub fn columns(
        &self,
        lookups: &LoggedLookups,
        comparisons: &[LookupComparison],
        columns: &[usize],
    ) -> Result<Vec<ArrayRef>> {
        let mut of_modes: BTreeMap<LookupMode, Vec<usize>> = BTreeMap::new();
        for (lookup, comparison) in comparisons.iter().enumerate() {
            of_modes.entry(comparison.mode).or_default().push(lookup);
        }
        let wanted: Vec<usize> = columns.iter().map(|column| lookups.labels.num_columns() + column).collect();
        let mut parts: Vec<Vec<ArrayRef>> = Vec::new();
        let mut places = vec![(0_usize, 0_usize); comparisons.len()];
        for (mode, some) in of_modes {
            let labels = lookups.labels_of(&positions_of(&some))?;
            let mut waiting = some.into_iter();
            self.join_in(mode)?.join_converted(&labels, &wanted, &mut |joined| {
                for (row, lookup) in waiting.by_ref().take(joined.num_rows()).enumerate() {
                    *places.get_mut(lookup).expect(KNOWN) = (parts.len(), row);
                }
                parts.push(joined.columns().to_vec());
                Ok(())
            })?;
        }
        if let [whole] = parts.as_slice() {
            return Ok(whole.clone());
        }
        let merged = |column: usize| -> Result<ArrayRef> {
            let arrays: Vec<&dyn Array> =
                parts.iter().map(|part| part.get(column).expect(KNOWN).as_ref()).collect();
            Ok(interleave(&arrays, &places)?)
        };
        (0..columns.len()).map(merged).collect()
    }
}

/// The rows in which two columns of a feature have different values, in ascending order.
pub fn differing_rows(field: &Field, one: &ArrayRef, other: &ArrayRef) -> Vec<usize> {
    if one.to_data() == other.to_data() {
        return Vec::new();
    }
    // Equal values can have different bits or layouts, so JSON has the last word.
    let order = make_comparator(one.as_ref(), other.as_ref(), SortOptions::default()).ok();
    let unequal = (0..one.len()).filter(|row| order.as_ref().is_none_or(|order| order(*row, *row).is_ne()));
    unequal.filter(|row| values::json(field, one, *row) != values::json(field, other, *row)).collect()
}
