//! Matches a run in [`RowOrder::Events`], although it is not sorted in that order.
//!
//! Among the rows of one key and event time, those without a created time come first. Both they and the others ascend in either order. So
//! the winner is the last visible row, or the last visible one without a created time. A second cursor finds that row. It only moves
//! backwards, so matching stays linear.

use std::ops::Range;

use lineate_types::TimestampUs;

use super::Visibility;
use crate::{run::RunKeys, versions::RowOrder};

/// A cursor over the rows of a key that have no created time.
pub(super) struct UndatedRows<'a> {
    run: &'a RunKeys,
    /// The first entry of the key.
    first: usize,
    /// The remaining entries at the event time of the last winner.
    entries: Range<usize>,
}

impl<'a> UndatedRows<'a> {
    /// Begins after the rows of the key at a position. Returns `None` if the run is known to be sorted in this order.
    #[inline]
    pub(super) fn new(order: RowOrder, run: &'a RunKeys, key: usize) -> Option<Self> {
        let is_mixed = || run.times().created.as_ref().is_some_and(|created| created.nulls.is_some());
        (order == RowOrder::Events && is_mixed()).then(|| {
            let rows = run.rows_of(key);
            Self { run, first: rows.start, entries: rows.end..rows.end }
        })
    }

    /// Returns the entry that wins at a time, given the last visible one. Times must not increase from call to call.
    pub(super) fn winner(&mut self, last: usize, at: TimestampUs, visibility: &Visibility) -> usize {
        let run = self.run;
        if last < self.entries.start {
            let tied =
                (self.first..last).rev().take_while(|entry| run.event_time(*entry) == run.event_time(last));
            let start = last - tied.count();
            self.entries =
                start..(start..last).find(|entry| run.created_time(*entry).is_some()).unwrap_or(last);
        }
        let visible = self.entries.clone().rfind(|entry| visibility.admits(&run.rank(*entry), at));
        self.entries.end = visible.map_or(self.entries.start, |entry| entry + 1);
        let key = |entry: usize| RowOrder::Events.key(run.rank(entry), &visibility.corrections);
        visible.filter(|entry| key(*entry) > key(last)).unwrap_or(last)
    }
}
