//! Repeats lookups as if some rows had never come, and their replacement had come in their place.

use std::collections::BTreeMap;

use arrow::{
    array::{Array, ArrayRef, make_comparator},
    compute::{SortOptions, interleave},
    datatypes::Field,
};
use lineate_intake::values;
use lineate_node::ViewPlan;
use lineate_types::{HistoryId, TimestampUs, Withdrawals, WithdrawnSpan};

use super::{KNOWN, LoggedLookups, LookupComparison, LookupMode, RepeatedLookups, positions_of};
use crate::{Result, join::SwappedCommits};

/// How the rows of a history would have been different. Internal.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Amendment {
    /// The commits that would not have been made, including that of the replacement.
    removed: Withdrawals,
    /// The commit times of a load and of its replacement.
    swap: Option<SwappedCommits>,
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
        self.swap = Some(SwappedCommits(load, parts.into()));
    }

    /// Whether it leaves out or moves all rows with the commit times from `first` to `last`.
    pub fn covers(&self, first: TimestampUs, last: TimestampUs) -> bool {
        if first == last { self.removed.has(first) } else { self.removed.has_all(first, last) }
    }

    /// The rows to hide once the commit times are swapped.
    fn withdrawals(&self, real: &Withdrawals) -> Withdrawals {
        let all = self.removed.with(real.spans().iter().flat_map(|span| self.removed.rest_of(*span)));
        let Some(SwappedCommits(load, parts)) = self.swap.clone() else { return all };
        // The time of the load now stands for the replacement, which a replay may have hidden.
        let moved = |at: TimestampUs| WithdrawnSpan { first: load, last: load, at };
        let kept = Withdrawals::default().with([moved(load)]);
        let others = all.spans().iter().flat_map(|span| kept.rest_of(*span));
        let hidden = parts.iter().filter_map(|part| real.at(*part)).min();
        Withdrawals::default().with(others.chain(hidden.map(moved)))
    }
}

impl RepeatedLookups {
    /// The same service over amended histories. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn amended(mut self, amendments: &BTreeMap<HistoryId, Amendment>) -> Self {
        let of_view = |plan: &ViewPlan| amendments.get(&plan.view.recorded_history());
        for (plan, open) in self.plan.views.iter().zip(&mut self.views) {
            if let Some(amendment) = of_view(plan) {
                open.visibility.withdrawals = amendment.withdrawals(&open.visibility.withdrawals);
                open.swap.clone_from(&amendment.swap);
            }
        }
        self.join.swap_commits(self.views.iter().map(|open| open.swap.clone()));
        self
    }

    /// Whether the view at a position of the plan has ever lost rows. Internal.
    #[doc(hidden)]
    pub fn has_losses(&self, view: usize) -> bool {
        self.views.get(view).is_some_and(|open| !open.losses.is_empty())
    }

    /// Some columns of the output for at least one lookup, each in the mode of its comparison. Internal.
    ///
    /// # Errors
    /// Those of [`Self::compare`].
    #[doc(hidden)]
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

/// The rows in which two columns of a feature have different values, in ascending order. Internal.
#[doc(hidden)]
pub fn differing_rows(field: &Field, one: &ArrayRef, other: &ArrayRef) -> Vec<usize> {
    if one.to_data() == other.to_data() {
        return Vec::new();
    }
    // Equal values can have different bits or layouts, so JSON has the last word.
    let order = make_comparator(one.as_ref(), other.as_ref(), SortOptions::default()).ok();
    let unequal = (0..one.len()).filter(|row| order.as_ref().is_none_or(|order| order(*row, *row).is_ne()));
    unequal.filter(|row| values::json(field, one, *row) != values::json(field, other, *row)).collect()
}
