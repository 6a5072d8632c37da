//! Computes the aggregates of labels from the runs of a history, in bounded memory.
//!
//! Keys are read in groups of a bounded number of rows. If one key has more, its labels are split by time. What remains is that a window
//! is read as a whole: a group has at most [`GROUP_ROWS`], or [`WINDOWS_AT_ONCE`] times the rows in the longest window of one label.
//! Both count the few pages of each run that a search leaves around the wanted rows.

use std::{ops::Range, sync::Arc};

use arrow::array::{RecordBatch, RecordBatchOptions};
use lineate_aggregate::Sweep;
use lineate_segment::{
    matcher::{SpinePart, Visibility},
    run::{KeyRef, RowSource},
};

use super::{
    EventPlan,
    group::Group,
    reach::{narrow, overlaps, reach},
};
use crate::Result;

/// The rows of a group, and about how many bytes their stored columns may have.
const GROUP_ROWS: usize = 1 << 17;
const GROUP_BYTES: usize = 16 << 20;
/// The labels of a key are not split further if they reach this many windows of rows. Otherwise, most rows would be read many times.
const WINDOWS_AT_ONCE: usize = 3;
/// Keys that are looked up at a time.
const KEYS_AT_ONCE: usize = 8_192;

/// Reads keys in groups, and sweeps them.
struct Sweeper<'a> {
    plan: &'a EventPlan,
    runs: &'a [&'a dyn RowSource],
    visibility: &'a Visibility,
    group_rows: usize,
    group: Group<'a>,
    sweep: Sweep,
}

impl EventPlan {
    /// Computes the features of some labels from the runs of the history that the view reads. Returns the columns of
    /// [`Self::features`], with a row for each probe, in their order.
    ///
    /// # Errors
    /// Returns an error if a run cannot be read, or if this program cannot compile an expression.
    pub fn sweep(
        &self,
        runs: &[Arc<dyn RowSource>],
        labels: &SpinePart<'_>,
        visibility: &Visibility,
    ) -> Result<RecordBatch> {
        let bytes_of = |run: &Arc<dyn RowSource>| {
            let ids = self.id_columns().map_or(0, |ids| run.row_bytes(ids));
            run.row_bytes(self.columns()).saturating_add(ids)
        };
        let row_bytes = runs.iter().map(bytes_of).fold(1, usize::max);
        self.sweep_in_groups(runs, labels, visibility, GROUP_ROWS.min(GROUP_BYTES / row_bytes))
    }

    pub(super) fn sweep_in_groups(
        &self,
        runs: &[Arc<dyn RowSource>],
        labels: &SpinePart<'_>,
        visibility: &Visibility,
        group_rows: usize,
    ) -> Result<RecordBatch> {
        let times = labels.times().iter().copied();
        let extremes: Vec<i64> = times.clone().min().into_iter().chain(times.max()).collect();
        let reached = reach(&extremes, self.windows().longest());
        let mut runs: Vec<&dyn RowSource> =
            runs.iter().map(AsRef::as_ref).filter(|run| overlaps(*run, &reached)).collect();
        // Runs often follow each other in time. Then their rows need no merging.
        runs.sort_by_key(|run| run.event_times().map_or(i64::MAX, |times| times.min.0));
        let rows = labels.times().len();
        let group = Group::new(self, &runs, visibility);
        let sweep = Sweep::new(self.windows(), rows);
        let mut sweeper = Sweeper { plan: self, runs: &runs, visibility, group_rows, group, sweep };
        let mut keys = labels.times_of_keys().peekable();
        while keys.peek().is_some() {
            let (keys, labels): (Vec<_>, Vec<_>) = keys.by_ref().take(KEYS_AT_ONCE).unzip();
            sweeper.add_keys(&keys, &labels)?;
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(self.features().clone(), sweeper.sweep.finish()?, &options)?)
    }
}

impl<'a> Sweeper<'a> {
    /// Answers the labels of some keys.
    fn add_keys(&mut self, keys: &[KeyRef<'_>], labels: &[&'a [i64]]) -> Result<()> {
        let of_runs = self.runs.iter().map(|run| Ok(run.key_rows(keys)?.into_iter()));
        let mut of_runs = of_runs.collect::<Result<Vec<_>>>()?;
        let mut rows = Vec::with_capacity(self.runs.len());
        for labels in labels {
            rows.clear();
            rows.extend(of_runs.iter_mut().map(|rows| rows.next().expect("invariant: each key has a range")));
            self.add_key(labels, &mut rows)?;
        }
        self.group.answer(&mut self.sweep)
    }

    /// Adds labels of a key to the group, given its rows in each run.
    fn add_key(&mut self, labels: &'a [i64], rows: &mut [Range<u32>]) -> Result<()> {
        let count = self.narrow(labels, rows)?;
        if self.group.rows() + count > self.group_rows {
            self.group.answer(&mut self.sweep)?;
        }
        if count <= self.group_rows || count <= WINDOWS_AT_ONCE * self.window_rows(labels, rows)? {
            self.group.add(labels, rows);
            return Ok(());
        }
        let (earlier, later) = labels.split_at(labels.len() / 2);
        self.add_key(earlier, &mut rows.to_vec())?;
        // The halves share rows, which a group cannot read twice.
        self.group.answer(&mut self.sweep)?;
        self.add_key(later, rows)
    }

    /// The rows in the longest window of the first or the last label, whichever has more.
    fn window_rows(&self, labels: &[i64], rows: &[Range<u32>]) -> Result<usize> {
        let [first, .., last] = labels else { return Ok(rows.iter().map(Range::len).sum()) };
        Ok(self.narrow(&[*first], &mut rows.to_vec())?.max(self.narrow(&[*last], &mut rows.to_vec())?))
    }

    /// Drops most of the rows that some labels do not reach. Returns how many remain.
    fn narrow(&self, labels: &[i64], rows: &mut [Range<u32>]) -> Result<usize> {
        let times = reach(labels, self.plan.windows().longest());
        for (rows, run) in rows.iter_mut().zip(self.runs) {
            *rows = narrow(*run, rows.clone(), &times, self.visibility)?;
        }
        Ok(rows.iter().map(Range::len).sum())
    }
}
