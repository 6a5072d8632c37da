//! Computes the aggregates of labels from the runs of a history, in bounded memory.
//!
//! Keys are read in groups of a bounded number of rows. If one key has more, its labels are split by time, and then its events, into
//! [`Slices`]. Only functions that keep single values, such as `distinct`, need a window as a whole: with them, a group has up to
//! [`WINDOWS_AT_ONCE`] times the rows in the longest window of one label. Windows without a start are read apart from the others, and always
//! in slices. A search leaves a few more pages of each run around the wanted rows.

use std::{ops::Range, sync::Arc};

use arrow::array::{RecordBatch, RecordBatchOptions};
use lineate_aggregate::{Part, Slices, Sweep};
use lineate_segment::{
    matcher::{SpinePart, Visibility},
    run::{KeyRef, RowSource},
};

use super::{
    EventPlan,
    group::Group,
    reach::{narrow, overlaps, surely_within},
};
use crate::Result;

/// The rows of a group, and about how many bytes their stored columns may have.
const GROUP_ROWS: usize = 1 << 17;
const GROUP_BYTES: usize = 16 << 20;
/// The labels of a key are not split further if they reach this many windows of rows. Otherwise, most rows would be read many times.
const WINDOWS_AT_ONCE: usize = 3;
/// The memory for the labels of a key whose events are read in slices.
const SLICED_LABELS_BYTES: usize = 64 << 20;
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
        let rows = labels.times().len();
        let sweep = Sweep::new(self.windows(), rows);
        let reached = sweep.reach(&extremes);
        let mut runs: Vec<&dyn RowSource> =
            runs.iter().map(AsRef::as_ref).filter(|run| overlaps(*run, &reached)).collect();
        // Runs often follow each other in time. Then their rows need no merging.
        runs.sort_by_key(|run| run.event_times().map_or(i64::MAX, |times| times.min.0));
        let group = Group::new(self, &runs, visibility);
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
        let times = self.sweep.reach(labels);
        let count = self.narrow(&times, rows)?;
        if self.group.rows() + count > self.group_rows {
            self.group.answer(&mut self.sweep)?;
        }
        if count <= self.group_rows {
            self.group.add(labels, times, rows);
            return Ok(());
        }
        if self.sweep.part() == Part::Whole && self.plan.windows().has_lifetime() {
            return self.add_in_parts(labels, rows);
        }
        let sliced_bytes = self.sweep.sliced_bytes().map(|bytes| bytes * labels.len());
        if (labels.len() == 1 || sliced_bytes <= Some(SLICED_LABELS_BYTES))
            && count <= WINDOWS_AT_ONCE * self.window_rows(labels, rows)?
        {
            return self.add_large_key(labels, times, rows);
        }
        let (earlier, later) = labels.split_at(labels.len() / 2);
        self.add_key(earlier, &mut rows.to_vec())?;
        // The halves share rows, which a group cannot read twice.
        self.group.answer(&mut self.sweep)?;
        self.add_key(later, rows)
    }

    /// Answers labels for the windows with a start, and then for the others. The group is empty before and after.
    fn add_in_parts(&mut self, labels: &'a [i64], rows: &[Range<u32>]) -> Result<()> {
        for part in [Part::Bounded, Part::Lifetime] {
            self.sweep.select(part);
            self.add_key(labels, &mut rows.to_vec())?;
            self.group.answer(&mut self.sweep)?;
        }
        self.sweep.select(Part::Whole);
        Ok(())
    }

    /// Answers labels in slices of their events if that is possible, and adds them to the group otherwise. The group is empty.
    fn add_large_key(&mut self, labels: &'a [i64], times: Range<i64>, rows: &[Range<u32>]) -> Result<()> {
        let Self { runs, visibility, group_rows, group, sweep, .. } = self;
        let Some(mut slices) = Slices::new(sweep, labels) else {
            group.add(labels, times, rows);
            return Ok(());
        };
        let mut waiting = vec![(times, rows.to_vec())];
        while let Some((times, mut rows)) = waiting.pop() {
            let count = narrow_all(runs, visibility, &times, &mut rows)?;
            // A cut would not remove the other rows.
            let within: usize =
                runs.iter().zip(&rows).map(|(run, rows)| surely_within(*run, rows, &times)).sum();
            let middle = times.start.midpoint(times.end);
            if within > *group_rows && times.start < middle && middle < times.end {
                waiting.extend([(middle..times.end, rows.clone()), (times.start..middle, rows)]);
            } else if count > 0 {
                group.add(labels, times, &rows);
                group.add_to(&mut slices)?;
            }
        }
        slices.finish();
        Ok(())
    }

    /// The rows in the longest window of the first or the last label, whichever has more.
    fn window_rows(&self, labels: &[i64], rows: &[Range<u32>]) -> Result<usize> {
        let [first, .., last] = labels else { return Ok(rows.iter().map(Range::len).sum()) };
        let of = |label| self.narrow(&self.sweep.reach(&[label]), &mut rows.to_vec());
        Ok(of(*first)?.max(of(*last)?))
    }

    fn narrow(&self, times: &Range<i64>, rows: &mut [Range<u32>]) -> Result<usize> {
        narrow_all(self.runs, self.visibility, times, rows)
    }
}

/// Drops most of the rows of a key in each run that are outside of some event times. Returns how many remain.
fn narrow_all(
    runs: &[&dyn RowSource],
    visibility: &Visibility,
    times: &Range<i64>,
    rows: &mut [Range<u32>],
) -> Result<usize> {
    for (rows, run) in rows.iter_mut().zip(runs) {
        *rows = narrow(*run, rows.clone(), times, visibility)?;
    }
    Ok(rows.iter().map(Range::len).sum())
}
