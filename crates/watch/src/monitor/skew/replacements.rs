//! Finds the values that differ because a load was repaired after their lookup. The rows of a repair were not late.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::{Node, ServicePlan, impact::Verdict};
use lineate_state::meta::{LoadState, Meta};
use lineate_training::{LoggedLookups, LookupMode, RepeatedLookups, SkewCause, SkewedValue};
use lineate_types::{HistoryId, MatchMode, TimestampUs};

use crate::{Result, fits_in_place};

/// Among how many later loads the repair of a withdrawn one is searched.
const SEARCHED_LOADS: usize = 1_000;

/// The loads that take the place of withdrawn ones in the views of a service.
pub(super) struct Replacements {
    /// Their commit times, by the position of the view in the plan.
    of_views: Vec<BTreeSet<TimestampUs>>,
    /// Those of all views.
    all: BTreeSet<TimestampUs>,
    /// The mode of the training set.
    training: LookupMode,
}

impl Replacements {
    pub(super) fn of(meta: &Meta, plan: &ServicePlan, mode: Option<MatchMode>) -> Self {
        let of_views: Vec<BTreeSet<TimestampUs>> =
            plan.views.iter().map(|view| commit_times(meta, view.view.recorded_history())).collect();
        let training = match mode {
            None => LookupMode::Default(TimestampUs::MAX),
            Some(MatchMode::Known) => LookupMode::Known(TimestampUs::MAX),
            Some(MatchMode::Event) => LookupMode::Event(TimestampUs::MAX),
            Some(MatchMode::Served) => LookupMode::Served,
        };
        Self { all: of_views.iter().flatten().copied().collect(), of_views, training }
    }

    /// The lookup and the column of each differing value for which training uses a replacement that the lookup could not see.
    /// `lookups_at` returns the lookups at some positions. Blocks.
    pub(super) fn explained(
        &self,
        node: &Node,
        repeated: &RepeatedLookups,
        skewed: &[SkewedValue],
        lookups_at: impl Fn(&[usize]) -> Result<LoggedLookups>,
    ) -> Result<BTreeSet<(usize, usize)>> {
        let mut explained = BTreeSet::new();
        let mut columns_of: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for value in skewed.iter().filter(|value| matches!(value.cause, SkewCause::OtherRows(_))) {
            columns_of.entry(value.lookup).or_default().push(value.column);
        }
        if self.all.is_empty() || columns_of.is_empty() {
            return Ok(explained);
        }

        // Group the lookups by the first replacement that they could not see. An earlier one must not excuse late rows.
        let positions: Vec<usize> = columns_of.keys().copied().collect();
        let (suspects, clock) = (lookups_at(&positions)?, node.time().clock_corrections());
        let mut groups: BTreeMap<TimestampUs, Vec<usize>> = BTreeMap::new();
        for ((position, time), served) in
            positions.iter().zip(suspects.times()).zip(repeated.compare(&suspects)?)
        {
            let seen_up_to = match served.mode {
                LookupMode::Served => clock.commit_time_at(*time),
                LookupMode::Default(logged) | LookupMode::Known(logged) | LookupMode::Event(logged) => logged,
            };
            if let Some(first_unseen) = self.all.iter().find(|commit| **commit > seen_up_to) {
                groups.entry(*first_unseen).or_default().push(*position);
            }
        }

        // Repeat each group as training does, and see through which inputs it reads such rows.
        for (first_unseen, group) in groups {
            let lookups = lookups_at(&group)?;
            let as_trained = repeated.compare_in(&lookups, self.training)?;
            let mut of_inputs = BTreeMap::new();
            for (view, commits) in self.of_views.iter().enumerate() {
                let judge = |commit: TimestampUs| match commit >= first_unseen && commits.contains(&commit) {
                    true => Verdict::Affected,
                    false => Verdict::NotAffected,
                };
                if commits.last() >= Some(&first_unseen) {
                    of_inputs.extend(repeated.verdicts(&lookups, &as_trained, view, Some(&judge))?);
                }
            }
            for (place, lookup) in group.into_iter().enumerate() {
                let reads_replacement = |column: &usize| {
                    let inputs = repeated.inputs_of(*column).iter();
                    let mut verdicts = inputs.filter_map(|input| of_inputs.get(input)?.get(place));
                    verdicts.any(|input| input.verdict == Verdict::Affected)
                };
                let columns = columns_of.remove(&lookup).unwrap_or_default();
                explained
                    .extend(columns.into_iter().filter(reads_replacement).map(|column| (lookup, column)));
            }
        }
        Ok(explained)
    }
}

/// The commit times of the replacements in a history.
fn commit_times(meta: &Meta, history: HistoryId) -> BTreeSet<TimestampUs> {
    let withdrawn = meta.withdrawn(history);
    let mut commits: BTreeSet<TimestampUs> = BTreeSet::new();
    for span in withdrawn.spans() {
        let with_withdrawal = meta.load_committed_at(history, span.at).map(|(_, load)| load);
        commits.extend(with_withdrawal.map(|load| load.commit_time));

        // A repair can also be loaded by itself, as that of a watched file is. The withdrawal then brings back only the other files.
        let Some((_, bad)) = meta.load_committed_at(history, span.first) else { continue };
        let is_remainder = |load: &LoadState| {
            load.files.len() < bad.files.len() && load.files.iter().all(|file| bad.files.contains(file))
        };
        if with_withdrawal.is_none_or(is_remainder) {
            let later = meta.loads_after(history, bad.commit_time).take(SEARCHED_LOADS);
            let mut standing = later
                .map(|(_, load)| load)
                .filter(|load| load.commit_time != span.at && !withdrawn.has(load.commit_time));
            commits.extend(standing.find(|load| fits_in_place(meta, bad, load)).map(|load| load.commit_time));
        }
    }
    commits
}
