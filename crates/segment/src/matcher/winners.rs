//! The best row so far for each probe, while runs are searched one after the other.

use std::cmp::Ordering;

use lineate_types::TimestampUs;

use super::{SpinePart, Visibility, Winner, match_run};
use crate::{
    Rank,
    run::{KeyRef, RunKeys},
    segment::TimeRange,
    versions::RowOrder,
};

/// The winners of a part of a spine among the runs that were added.
pub(super) struct Winners<'s> {
    part: &'s SpinePart<'s>,
    visibility: &'s Visibility,
    order: RowOrder,
    /// For each probe of the part, its best row.
    best: Vec<Option<Best>>,
    /// The ranks of these rows. There are none if only event times are compared.
    ranks: Vec<Rank>,
    /// The number of the first probe of the part.
    first_probe: usize,
    has_open_ties: bool,
}

/// The best row of one probe. It is small, because there are many probes.
#[derive(Debug, Clone, Copy)]
struct Best {
    event_time: TimestampUs,
    run: u32,
    row: u32,
    is_deleted: bool,
    /// Whether the probe would not see it if it were a late change.
    may_be_late: bool,
}

/// Why a probe has a place.
const IN_PART: &str = "invariant: the probes belong to this part";

impl<'s> Winners<'s> {
    /// Compares rows by their event times.
    pub(super) fn new(order: RowOrder, part: &'s SpinePart<'s>, visibility: &'s Visibility) -> Self {
        let probes = part.probes();
        let best = vec![None; probes.len()];
        Self {
            part,
            visibility,
            order,
            best,
            ranks: Vec::new(),
            first_probe: probes.start,
            has_open_ties: false,
        }
    }

    /// Compares rows with equal event times by their ranks, which all runs must have ([`RunKeys::has_ranks`]).
    pub(super) fn by_rank(order: RowOrder, part: &'s SpinePart<'s>, visibility: &'s Visibility) -> Self {
        let winners = Self::new(order, part, visibility);
        let unknown = Rank {
            event_time: TimestampUs::MIN,
            created_time: None,
            commit_time: TimestampUs::MIN,
            ordinal: 0,
        };
        Self { ranks: vec![unknown; winners.best.len()], ..winners }
    }

    /// Searches the keys of a run. `number` identifies the run.
    pub(super) fn add(&mut self, number: u32, run: &RunKeys) {
        let (best, ranks, has_open_ties) = (&mut self.best, &mut self.ranks, &mut self.has_open_ties);
        let late_change_rule = self.visibility.late_change_rule();
        // Without ranks, a run can only be matched as it is stored. That differs from another order if some created times are missing.
        let order = if ranks.is_empty() { RowOrder::Stored } else { self.order };
        let has_undated = run.times().created.as_ref().is_some_and(|created| created.nulls.is_some());
        let may_differ = order != self.order && (has_undated || !self.visibility.uses_created_time());
        match_run(order, run, self.part, self.visibility, |probe, found| {
            let place = probe - self.first_probe;
            let (best, rank) = (best.get_mut(place).expect(IN_PART), ranks.get_mut(place));
            let event_time = run.event_time(found.index);
            let key = || self.order.key(run.rank(found.index), &self.visibility.corrections);
            let is_better = match best.as_ref().map(|held| held.event_time.cmp(&event_time)) {
                None | Some(Ordering::Less) => true,
                Some(Ordering::Greater) => false,
                Some(Ordering::Equal) => match &rank {
                    Some(held) => **held < key(),
                    None => {
                        *has_open_ties = true;
                        false
                    }
                },
            };
            if is_better {
                let row = run.row_number(found.key, found.index);
                *has_open_ties |= may_differ
                    && found.index > run.rows_of(found.key).start
                    && run.event_time(found.index - 1) == event_time;
                let may_be_late = late_change_rule.is_some_and(|rule| {
                    let committed = self.visibility.corrections.time_of(run.commit_time(found.index));
                    *self.part.times().get(place).expect(IN_PART) < committed.0
                        && rule.covers(&run.rank(found.index))
                });
                let is_deleted = run.is_deleted(found.index);
                *best = Some(Best { event_time, run: number, row, is_deleted, may_be_late });
                if let Some(rank) = rank {
                    *rank = key();
                }
            }
        });
    }

    /// Returns the keys for which a run can have a better row, in ascending order. `times` is the range of its event times.
    pub(super) fn open_keys(&self, times: Option<TimeRange>) -> Vec<KeyRef<'s>> {
        let is_open = |position: &usize| times.is_none_or(|times| self.is_open(*position, times));
        let keys = self.part.spine().keys();
        self.part.keys().filter(is_open).filter_map(|position| keys.get(position)).collect()
    }

    /// Returns true if a row with an event time in a range can be better for a probe of a key.
    fn is_open(&self, position: usize, event_times: TimeRange) -> bool {
        let spine = self.part.spine();
        let probes = spine.probes_of(position);
        let best = self.best.get(probes.start - self.first_probe..probes.end - self.first_probe);
        let best = best.expect("invariant: the keys belong to this part");
        let latest_first = spine.times_of(probes).iter().zip(best).rev();
        let mut reached = latest_first.take_while(|(time, _)| event_times.min.0 <= **time);
        reached.any(|(_, best)| best.is_none_or(|best| best.event_time <= event_times.max))
    }

    /// Returns the keys with a winner that its probe would not see if it were a late change, in ascending order.
    pub(super) fn keys_that_may_be_late(&self) -> Vec<KeyRef<'s>> {
        if self.visibility.late_change_rule().is_none() {
            return Vec::new();
        }
        let spine = self.part.spine();
        let may_be_late = |probe: usize| {
            self.best.get(probe - self.first_probe).expect(IN_PART).is_some_and(|best| best.may_be_late)
        };
        let positions = self.part.keys().filter(|position| spine.probes_of(*position).any(may_be_late));
        positions.filter_map(|position| spine.keys().get(position)).collect()
    }

    /// Returns true if only ranks can decide between rows with the same event time, and these were not compared.
    pub(super) fn has_open_ties(&self) -> bool {
        self.has_open_ties
    }

    /// Returns the winner of every probe.
    pub(super) fn finish(self) -> Vec<Option<Winner>> {
        let winner = |(best, time): (Option<Best>, &i64)| {
            let Best { event_time, run, row, is_deleted, .. } = best?;
            let outcome = self.visibility.outcome(event_time, is_deleted, TimestampUs(*time));
            Some(Winner { run, row, outcome, event_time })
        };
        self.best.into_iter().zip(self.part.times()).map(winner).collect()
    }
}
