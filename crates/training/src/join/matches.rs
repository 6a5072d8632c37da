//! Finds the rows that answer the labels of a window, one view and one range of buckets at a time.
//!
//! Deliberately absent: a cache of keys between windows. Event times are read so quickly that the memory is worth more.

use std::{ops::AddAssign, sync::Arc};

use arrow::{
    array::{Array, AsArray, RecordBatch, UInt32Array},
    compute::take_record_batch,
    datatypes::SchemaRef,
};
use lineate_node::{HistoryReads, Node, Snapshot, ViewPlan};
use lineate_segment::{
    late_changes::LateChanges,
    matcher::{Outcome, RemainingEvents, Spine, SpinePart, Visibility, match_sources},
    run::{RowSource, batch_bytes},
    versions::RowOrder,
};
use lineate_types::{BucketRange, ClockCorrections, MatchMode, PeriodFinder, TimestampUs, Withdrawals};

use crate::{Result, worker::Worker};

/// The rows of a run.
#[derive(Clone)]
pub(super) enum MatchedRun {
    /// All rows of a run on this node.
    Stored(Arc<dyn RowSource>),
    /// Only the rows that answer labels, with their features, as returned by another node or computed from events.
    Received(RecordBatch),
}

/// The answers of one run.
#[derive(Clone)]
pub(super) struct RunMatches {
    pub(super) run: MatchedRun,
    /// The row that answers each label, in ascending order. A row can answer several labels.
    pub(super) rows: Vec<u32>,
    /// The labels, as row numbers in the window.
    pub(super) labels: Vec<u32>,
}

/// How many labels a view answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Found {
    /// Labels that got values.
    pub(crate) filled: u64,
    /// Labels whose latest row has expired.
    pub(crate) expired: u64,
    /// For aggregates, the labels that got only zeros, nulls and empty lists, as empty windows return them.
    pub(crate) empty: u64,
    /// Of the labels that got values from rows of this node, those with exactly the event time of their row.
    pub(crate) at_event_time: u64,
    /// The remaining labels that got values from rows of this node.
    pub(crate) after_event_time: u64,
    /// The times of the labels that have exactly the event time of their row.
    pub(crate) event_times: PeriodFinder,
}

/// Returns which rows of a view are visible to a training set.
pub(crate) fn visibility(worker: &Worker, plan: &ViewPlan) -> Visibility {
    let visibility = visibility_in(
        plan,
        worker.mode,
        worker.snapshot.at(),
        &worker.corrections,
        worker.snapshot.withdrawn(&plan.view),
    );
    Visibility { late_changes: late_changes(&worker.node, plan), ..visibility }
}

/// Returns which rows of a view are visible in a mode, or else in its own, at a snapshot. It lacks the rule of [`late_changes`].
pub(crate) fn visibility_in(
    plan: &ViewPlan,
    mode: Option<MatchMode>,
    snapshot: TimestampUs,
    corrections: &ClockCorrections,
    withdrawals: Withdrawals,
) -> Visibility {
    let default_mode = plan.view.default_mode();
    Visibility {
        mode: mode.unwrap_or(default_mode),
        default_mode,
        snapshot,
        ttl: plan.view.ttl,
        corrections: corrections.clone(),
        withdrawals,
        late_changes: Default::default(),
    }
}

/// Returns the rule for the late changes among the rows that a view reads.
pub(crate) fn late_changes(node: &Node, plan: &ViewPlan) -> LateChanges {
    lineate_node::late_changes(&node.meta().read(), &plan.view, plan.view.revision)
}

/// Returns the rows that a view reads and that are withdrawn by now.
pub(crate) fn withdrawn(node: &Node, plan: &ViewPlan) -> Withdrawals {
    node.meta().read().withdrawn(plan.view.recorded_history())
}

/// Matches the labels whose keys are in a range of buckets with the rows of a view.
///
/// # Errors
/// A segment is missing or damaged.
pub(super) fn match_range(
    snapshot: &Snapshot,
    plan: &ViewPlan,
    visibility: &Visibility,
    labels: &Spine,
    range: BucketRange,
    reads: &HistoryReads,
) -> Result<(Vec<RunMatches>, Found)> {
    let part = labels.buckets(range.buckets());
    let Some(latest) = part.times().iter().copied().max() else { return Ok((Vec::new(), Found::default())) };
    let runs = snapshot.counted_runs(plan, range, TimestampUs(latest), reads)?;
    match_runs(plan, &runs, &part, visibility)
}

/// Matches some labels with the rows of some runs. Aggregates have a row for every label.
///
/// # Errors
/// A segment is damaged.
pub(super) fn match_runs(
    plan: &ViewPlan,
    runs: &[Arc<dyn RowSource>],
    part: &SpinePart<'_>,
    visibility: &Visibility,
) -> Result<(Vec<RunMatches>, Found)> {
    let mut found = Found::default();
    if let Some(events) = plan.events.as_ref().filter(|_| !part.rows().is_empty()) {
        let run = MatchedRun::Received(events.sweep(runs, part, visibility)?);
        let labels = part.rows().to_vec();
        found.filled = labels.len() as u64;
        return Ok((vec![RunMatches { run, rows: (0..labels.len() as u32).collect(), labels }], found));
    }
    let order = RowOrder::of(&plan.view);
    let mut winners = match_sources(order, runs, part, visibility)?;
    let remaining = RemainingEvents::of(&plan.view);
    if let Some(events) = &remaining {
        events.replace_deleted(runs, part, visibility, &mut winners)?;
    }
    let of_run = |run: &Arc<dyn RowSource>| RunMatches {
        run: MatchedRun::Stored(run.clone()),
        rows: Vec::new(),
        labels: Vec::new(),
    };
    let mut matches: Vec<RunMatches> = runs.iter().map(of_run).collect();
    for ((winner, label), time) in winners.iter().zip(part.rows()).zip(part.times()) {
        match winner {
            Some(winner) if winner.outcome == Outcome::Live => {
                let matches = matches.get_mut(winner.run as usize);
                let matches = matches.expect("invariant: a winner has the index of its run");
                matches.rows.push(winner.row);
                matches.labels.push(*label);
                found.filled += 1;
                match winner.event_time.0 == *time {
                    true => {
                        found.at_event_time += 1;
                        found.event_times.see(winner.event_time);
                    }
                    false => found.after_event_time += 1,
                }
            }
            Some(winner) if winner.outcome == Outcome::Expired => found.expired += 1,
            _ => {}
        }
    }
    matches.retain(|matches| !matches.rows.is_empty());
    // After a withdrawal or a deleted event, or in the order of events, a later label can get an earlier row.
    if !visibility.withdrawals.is_empty() || order != RowOrder::Stored || remaining.is_some() {
        matches.iter_mut().for_each(RunMatches::sort);
    }
    Ok((matches, found))
}

/// Bytes of the rows that some matches hold in memory.
pub(super) fn held_bytes(matches: &[RunMatches]) -> usize {
    let of_run = |matches: &RunMatches| match &matches.run {
        MatchedRun::Stored(_) => 0,
        MatchedRun::Received(rows) => batch_bytes(rows),
    };
    matches.iter().map(of_run).sum()
}

impl RunMatches {
    /// Counts the labels for [`Found::empty`].
    pub(super) fn empty_labels(&self) -> u64 {
        let MatchedRun::Received(all) = &self.run else { return 0 };
        let mut rows = self.rows.clone();
        for column in all.columns() {
            let (data, lists) = (column.to_data(), column.as_list_opt::<i32>());
            let numbers = data.data_type().primitive_width().zip(data.buffers().first());
            let is_empty = |row: usize| match numbers {
                Some((width, bytes)) => {
                    bytes.iter().skip((data.offset() + row) * width).take(width).all(|byte| *byte == 0)
                }
                None => lists.is_some_and(|lists| lists.value_length(row) == 0),
            };
            rows.retain(|row| data.is_null(*row as usize) || is_empty(*row as usize));
        }
        rows.len() as u64
    }

    fn sort(&mut self) {
        if !self.rows.is_sorted() {
            let mut pairs: Vec<(u32, u32)> =
                self.rows.iter().copied().zip(self.labels.iter().copied()).collect();
            pairs.sort_unstable();
            (self.rows, self.labels) = pairs.into_iter().unzip();
        }
    }
}

impl MatchedRun {
    /// See [`RowSource::row_bytes`].
    pub(super) fn row_bytes(&self, schema: &SchemaRef) -> usize {
        match self {
            Self::Stored(run) => run.row_bytes(schema),
            Self::Received(rows) => {
                select(rows, schema).map_or(0, |rows| batch_bytes(&rows)) / rows.num_rows().max(1)
            }
        }
    }

    /// See [`RowSource::gather`].
    pub(super) fn gather(&self, rows: &[u32], schema: &SchemaRef) -> lineate_segment::Result<RecordBatch> {
        match self {
            Self::Stored(run) => run.gather(rows, schema),
            // Aggregates have one row for each label.
            Self::Received(all) if rows.iter().copied().eq(0..all.num_rows() as u32) => select(all, schema),
            Self::Received(all) => {
                Ok(take_record_batch(&select(all, schema)?, &UInt32Array::from(rows.to_vec()))?)
            }
        }
    }
}

/// Returns only the columns of a schema.
fn select(rows: &RecordBatch, schema: &SchemaRef) -> lineate_segment::Result<RecordBatch> {
    let columns = schema.fields().iter().map(|field| Ok(rows.schema_ref().index_of(field.name())?));
    Ok(rows.project(&columns.collect::<lineate_segment::Result<Vec<usize>>>()?)?)
}

impl AddAssign for Found {
    fn add_assign(&mut self, more: Self) {
        self.filled += more.filled;
        self.expired += more.expired;
        self.empty += more.empty;
        self.at_event_time += more.at_event_time;
        self.after_event_time += more.after_event_time;
        self.event_times += more.event_times;
    }
}
