//! Finds the predictions whose values fit several time modes, of which a later one reads the reached rows.
//!
//! A log does not say which mode a lookup had, so these are undecided.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use arrow::{array::UInt32Array, compute::take_record_batch};
use lineate_node::Error as NodeError;
use lineate_proto::v1::recalled_predictions::Prediction;
use lineate_segment::schema::COMMIT_TIME_COLUMN;
use lineate_training::LookupMode;
use lineate_types::{DurationUs, TimestampUs};

use super::{ComparedRows, Search};
use crate::{Result, explain::logged::times_in};

/// For how many commits of a log a batch tries other modes. Each try is a join.
pub(super) const TRIED_COMMITS: usize = 32;
/// A lookup that was logged within a minute of its time was probably live.
const LIVE_LAG: DurationUs = DurationUs(60_000_000);
pub(super) const FITS: &str = "its values also fit a lookup of the past that could have read these rows";
pub(super) const UNTRIED: &str = "it may be a lookup of the past, and these rows came before it was logged";

/// A prediction that may come from a lookup of the past.
pub(super) struct PastLookup {
    pub(super) row: usize,
    at: TimestampUs,
    /// The last commit time that a live lookup would have seen.
    served_until: TimestampUs,
    /// How many columns differ in the mode that fits best.
    differing: usize,
    pub(super) is_logged_late: bool,
    /// Whether reached rows were committed between its time and its logging.
    pub(super) has_later_rows: bool,
}

impl Search<'_> {
    /// Returns the undecided predictions among the rows that are not `listed`, by their positions.
    pub(super) fn dependent_in_other_modes(
        &self,
        batch: &ComparedRows<'_>,
        listed: &BTreeSet<usize>,
    ) -> Result<BTreeMap<usize, Prediction>> {
        let of_commits = self.past_lookups(batch, listed);
        let mut found = BTreeMap::new();
        for (logged, past) in of_commits.iter().take(TRIED_COMMITS) {
            found.extend(self.try_modes(batch, *logged, past)?);
        }

        // The others are judged by their times alone.
        let untried = of_commits.iter().skip(TRIED_COMMITS).flat_map(|(_, past)| past);
        for lookup in untried.filter(|lookup| lookup.is_logged_late && lookup.has_later_rows) {
            let reason = UNTRIED.to_owned();
            found.insert(lookup.row, Prediction { as_of_us: lookup.at.0, reason, ..Prediction::default() });
        }
        Ok(found)
    }

    /// Groups the lookups that are worth a try by their commits in the log.
    pub(super) fn past_lookups(
        &self,
        batch: &ComparedRows<'_>,
        listed: &BTreeSet<usize>,
    ) -> Vec<(TimestampUs, Vec<PastLookup>)> {
        let clock = self.app.node().time().clock_corrections();
        let views = batch.service.plan.views.iter();
        let reached: Vec<_> = views.filter_map(|plan| self.reach.in_view(&plan.view)).collect();
        let times = batch.lookups.times().iter().copied().zip(times_in(batch.rows, COMMIT_TIME_COLUMN));
        let mut of_commits: BTreeMap<TimestampUs, Vec<PastLookup>> = BTreeMap::new();
        for (row, ((at, logged), comparison)) in times.zip(batch.comparisons).enumerate() {
            let served_until = clock.commit_time_at(at);
            let is_logged_late = served_until < logged.saturating_sub(LIVE_LAG);
            let has_later_rows = reached.iter().any(|rows| rows.has_commit_between(served_until, logged));
            if (is_logged_late || has_later_rows) && !listed.contains(&row) {
                let differing = comparison.differing.len();
                let lookup = PastLookup { row, at, served_until, differing, is_logged_late, has_later_rows };
                of_commits.entry(logged).or_default().push(lookup);
            }
        }
        // The commits that reach back furthest come first, since they are the least likely to be live.
        let mut of_commits: Vec<_> = of_commits.into_iter().collect();
        of_commits.sort_by_cached_key(|(logged, past)| {
            Reverse(past.iter().map(|lookup| logged.0.saturating_sub(lookup.served_until.0)).max())
        });
        of_commits
    }

    /// Judges the lookups of one commit in each mode that fits them as well as their best one.
    fn try_modes(
        &self,
        batch: &ComparedRows<'_>,
        logged: TimestampUs,
        past: &[PastLookup],
    ) -> Result<BTreeMap<usize, Prediction>> {
        // They are rows of one batch.
        let positions = UInt32Array::from_iter_values(past.iter().map(|lookup| lookup.row as u32));
        let rows = take_record_batch(batch.rows, &positions).map_err(NodeError::from)?;
        let lookups = batch.service.lookups(&self.app, &rows)?;
        // Rows that only waited for their created time cast no doubt on live lookups.
        let starts = past
            .iter()
            .map(|lookup| if lookup.is_logged_late { TimestampUs::MIN } else { lookup.served_until });
        let after = starts.min().unwrap_or(TimestampUs::MIN);
        let mut found = BTreeMap::new();
        for mode in [LookupMode::Default(logged), LookupMode::Known(logged), LookupMode::Event(logged)] {
            let comparisons = batch.repeated.compare_in(&lookups, mode)?;
            let assumed =
                ComparedRows { rows: &rows, lookups: &lookups, comparisons: &comparisons, ..*batch };
            for (position, prediction) in assumed.dependent_on(&self.reach, after)? {
                if let Some((lookup, comparison)) = past.get(position).zip(comparisons.get(position))
                    && comparison.differing.len() <= lookup.differing
                {
                    found.insert(lookup.row, Prediction { reason: FITS.to_owned(), ..prediction });
                }
            }
        }
        Ok(found)
    }
}
