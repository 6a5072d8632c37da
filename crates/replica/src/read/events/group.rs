//! Reads the rows of some keys from all runs, and merges those of each key by rank.
//!
//! Times are read first, and then the columns of the rows that the labels reach. Event times usually decide the order and tell events
//! apart, so ranks and ids are only read for rows whose event times are equal.

use std::{collections::HashMap, ops::Range};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::concat_batches,
    datatypes::SchemaRef,
};
use lineate_aggregate::{EventColumns, Slices, Sweep, Version};
use lineate_segment::{
    Rank,
    late_changes::TiedRow,
    matcher::{Visibility, WithdrawalTimes},
    run::{CommitTimes, RowSource, RowTimes, WantedTimes},
    versions::EventIds,
};
use lineate_types::TimestampUs;

use super::EventPlan;
use crate::{Error, Result};

const READ: &str = "invariant: the rows of each key were read, and each has a version or none";

/// Keys that are read together. They must be added in ascending order.
pub(super) struct Group<'a> {
    plan: &'a EventPlan,
    visibility: &'a Visibility,
    runs: Vec<RunRows<'a>>,
    /// The labels of each key.
    labels: Vec<&'a [i64]>,
    /// The event times that are read of each key.
    reaches: Vec<Range<i64>>,
    rows: usize,
    /// The versions of all keys. [`Version::row`] counts the reached rows of all runs, one run after the other.
    versions: Vec<Version>,
    /// The versions of each key.
    keys: Vec<Range<usize>>,
    /// Of the versions that count until their withdrawal, that time by [`Version::row`].
    withdrawn: HashMap<u32, i64>,
    withdrawal_times: WithdrawalTimes,
}

/// The rows of a group in one run.
struct RunRows<'a> {
    run: &'a dyn RowSource,
    /// The rows of each key.
    of_keys: Vec<Range<u32>>,
    /// The rows that labels reach, in ascending order.
    reached: Vec<u32>,
}

/// The times of the rows of a group in one run.
struct RunTimes {
    times: RowTimes,
    /// For each key, the entries of `times` that its labels reach.
    reached: std::vec::IntoIter<Range<usize>>,
    /// The [`Version::row`] of the next of them.
    next_row: u32,
}

impl<'a> Group<'a> {
    pub(super) fn new(plan: &'a EventPlan, runs: &[&'a dyn RowSource], visibility: &'a Visibility) -> Self {
        let runs = runs.iter().map(|run| RunRows { run: *run, of_keys: Vec::new(), reached: Vec::new() });
        Self {
            plan,
            visibility,
            runs: runs.collect(),
            labels: Vec::new(),
            reaches: Vec::new(),
            rows: 0,
            versions: Vec::new(),
            keys: Vec::new(),
            withdrawn: HashMap::new(),
            withdrawal_times: visibility.withdrawal_times(),
        }
    }

    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    /// Adds a key, given its labels, the event times to read, and its rows in each run.
    pub(super) fn add(&mut self, labels: &'a [i64], times: Range<i64>, rows: &[Range<u32>]) {
        self.reaches.push(times);
        self.labels.push(labels);
        for (run, rows) in self.runs.iter_mut().zip(rows) {
            run.of_keys.push(rows.clone());
            self.rows += rows.len();
        }
    }

    /// Answers the labels of all keys, and removes these.
    pub(super) fn answer(&mut self, sweep: &mut Sweep) -> Result<()> {
        self.drain(|columns, versions, labels, _| sweep.answer(columns, versions, labels, Sweep::exact_start))
    }

    /// Adds the events of the only key to its labels, and removes it.
    pub(super) fn add_to(&mut self, slices: &mut Slices<'_>) -> Result<()> {
        self.drain(|columns, versions, labels, first| {
            slices.add(columns, versions, first..first + labels.len())
        })
    }

    /// Reads and removes all keys. Calls `take` for each with its versions, the labels that see them, and the position of the first of these.
    fn drain(&mut self, mut take: impl FnMut(&EventColumns, &[Version], &[i64], usize)) -> Result<()> {
        if self.labels.is_empty() {
            return Ok(());
        }
        if u32::try_from(self.rows).is_err() {
            let why = format!(
                "a key has {} events within a few windows, which is too many; use shorter windows",
                self.rows
            );
            return Err(Error::ResourceExhausted(why));
        }
        self.read_versions()?;
        // Without ids, no version replaces another.
        let needs_ranks = self.plan.id_columns().is_some() || self.plan.windows().depends_on_order();
        let tied = if needs_ranks { self.number_tied_rows() } else { Vec::new() };
        let ranks = self.order_ties(&tied)?;
        let ids =
            self.plan.id_columns().map(|ids| self.gather(tied.iter().map(Vec::as_slice), ids)).transpose()?;
        if let Some(ids) = &ids {
            self.hide_late_changes(&ranks, ids)?;
        }
        let values = self.gather(self.runs.iter().map(|run| run.reached.as_slice()), self.plan.columns())?;
        let inputs = self.plan.inputs(&values)?;
        let columns =
            EventColumns::new(self.plan.windows(), &inputs, ids.as_ref().map(RecordBatch::columns))?;
        for (labels, versions) in self.labels.drain(..).zip(self.keys.drain(..)) {
            let versions = self.versions.get(versions).expect(READ);
            if self.withdrawn.is_empty() {
                take(&columns, versions, labels, 0);
                continue;
            }
            let mut first = 0;
            for labels in self.withdrawal_times.split(labels) {
                let counts = |version: &&Version| {
                    self.withdrawn.get(&version.row).is_none_or(|end| labels.first() < Some(end))
                };
                let versions: Vec<Version> = versions.iter().filter(counts).copied().collect();
                take(&columns, &versions, labels, first);
                first += labels.len();
            }
        }
        self.runs.iter_mut().for_each(|run| run.of_keys.clear());
        self.reaches.clear();
        self.rows = 0;
        Ok(())
    }

    /// Reads the times, and sorts the versions of each key by event time. Equal times keep the order of the runs, and of their rows.
    fn read_versions(&mut self) -> Result<()> {
        let (mut of_runs, mut next_row) = (Vec::new(), 0);
        for run in &mut self.runs {
            of_runs.extend(run.read_times(self.reaches.iter().cloned(), self.visibility, next_row)?);
            next_row += run.reached.len() as u32;
        }
        self.versions.clear();
        self.versions.reserve(next_row as usize);
        self.withdrawn.clear();
        for _ in &self.labels {
            let first = self.versions.len();
            for run in &mut of_runs {
                run.add_next_key(self.visibility, &mut self.versions, &mut self.withdrawn);
            }
            let (_, of_key) = self.versions.split_at_mut(first);
            if !of_key.is_sorted_by_key(|version| version.time) {
                of_key.sort_by_key(|version| version.time);
            }
            self.keys.push(first..self.versions.len());
        }
        Ok(())
    }

    /// Returns the rows of each run that share their key and event time with another, and sets [`Version::id_row`] to the position
    /// among all of them.
    fn number_tied_rows(&mut self) -> Vec<Vec<u32>> {
        let mut tied: Vec<(u32, usize)> = Vec::new();
        for key in &self.keys {
            let mut first = key.start;
            for same_time in self.versions.get(key.clone()).expect(READ).chunk_by(|a, b| a.time == b.time) {
                if same_time.len() > 1 {
                    tied.extend(same_time.iter().map(|version| version.row).zip(first..));
                }
                first += same_time.len();
            }
        }
        tied.sort_unstable();
        for ((_, position), id_row) in tied.iter().zip(0..) {
            self.versions.get_mut(*position).expect(READ).id_row = id_row;
        }
        let (mut rest, mut first) = (tied.as_slice(), 0);
        let of_run = |run: &RunRows<'_>| {
            let (start, end) = (first, first + run.reached.len());
            let (here, later) = rest.split_at(rest.partition_point(|(row, _)| (*row as usize) < end));
            (rest, first) = (later, end);
            here.iter().map(|(row, _)| *run.reached.get(*row as usize - start).expect(READ)).collect()
        };
        self.runs.iter().map(of_run).collect()
    }

    /// Sorts versions with equal event times by their rank as events, which is not quite their order in a run. Returns these ranks
    /// by [`Version::id_row`].
    fn order_ties(&mut self, tied: &[Vec<u32>]) -> Result<Vec<Rank>> {
        if tied.iter().all(Vec::is_empty) {
            return Ok(Vec::new());
        }
        let mut ranks: Vec<Rank> = Vec::new();
        for (run, rows) in self.runs.iter().zip(tied).filter(|(_, rows)| !rows.is_empty()) {
            let times = run.run.row_times(&joined(rows.iter().map(|row| *row..row + 1)), WantedTimes::All)?;
            ranks.extend((0..rows.len()).map(|entry| self.plan.rank_of(times.rank(entry), self.visibility)));
        }
        for key in &self.keys {
            let ties = self.versions.get_mut(key.clone()).expect(READ).chunk_by_mut(|a, b| a.time == b.time);
            ties.for_each(|same_time| same_time.sort_by_key(|version| ranks.get(version.id_row as usize)));
        }
        Ok(ranks)
    }

    /// Hides late changes until their commit, given the ranks and ids of the tied rows. A tombstone without a tie deletes nothing.
    fn hide_late_changes(&mut self, ranks: &[Rank], ids: &RecordBatch) -> Result<()> {
        let visibility = self.visibility;
        let rule = visibility.late_change_rule().filter(|rule| ranks.iter().any(|rank| rule.covers(rank)));
        let Some(rule) = rule else { return Ok(()) };
        let ids = EventIds::of(ids.columns())?;
        let mut tied: Vec<TiedRow<&[u8]>> = Vec::new();
        for key in &self.keys {
            let ties = self.versions.get_mut(key.clone()).expect(READ).chunk_by_mut(|a, b| a.time == b.time);
            for same_time in ties.filter(|same_time| same_time.len() > 1) {
                tied.clear();
                tied.extend(same_time.iter().map(|version| TiedRow {
                    rank: *ranks.get(version.id_row as usize).expect(READ),
                    id: ids.get(version.id_row as usize),
                    deleted: version.deleted,
                }));
                for ((version, row), is_late) in same_time.iter_mut().zip(&tied).zip(rule.are_late(&tied)) {
                    if is_late {
                        version.visible =
                            version.visible.max(visibility.corrections.time_of(row.rank.commit_time).0);
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads some rows of each run into one batch.
    fn gather<'r>(&self, rows: impl Iterator<Item = &'r [u32]>, schema: &SchemaRef) -> Result<RecordBatch> {
        if schema.fields().is_empty() {
            let options = RecordBatchOptions::new().with_row_count(Some(rows.map(<[u32]>::len).sum()));
            return Ok(RecordBatch::try_new_with_options(schema.clone(), Vec::new(), &options)?);
        }
        let wanted = self.runs.iter().zip(rows).filter(|(_, rows)| !rows.is_empty());
        let batches =
            wanted.map(|(run, rows)| Ok(run.run.gather(rows, schema)?)).collect::<Result<Vec<_>>>()?;
        Ok(concat_batches(schema, &batches)?)
    }
}

impl RunRows<'_> {
    /// Reads the times of all keys, and finds the rows within the reach of each. Returns `None` if the run has none of the keys.
    fn read_times(
        &mut self,
        reaches: impl Iterator<Item = Range<i64>>,
        visibility: &Visibility,
        next_row: u32,
    ) -> Result<Option<RunTimes>> {
        self.reached.clear();
        let ranges = joined(self.of_keys.iter().cloned());
        if ranges.is_empty() {
            return Ok(None);
        }
        let times = self.run.row_times(&ranges, WantedTimes::ToSee(visibility))?;
        let (mut reached, mut first) = (Vec::with_capacity(self.of_keys.len()), 0);
        for (rows, reach) in self.of_keys.iter().zip(reaches) {
            let of_key = times.event.get(first..first + rows.len()).filter(|times| times.is_sorted());
            let of_key = of_key.ok_or_else(|| {
                Error::Corrupt(
                    "the rows of a key in a segment are not in the order of their times".to_owned(),
                )
            })?;
            let [start, end] =
                [reach.start, reach.end].map(|bound| of_key.partition_point(|time| *time < bound));
            self.reached.extend(rows.start + start as u32..rows.start + end as u32);
            reached.push(first + start..first + end);
            first += rows.len();
        }
        Ok(Some(RunTimes { times, reached: reached.into_iter(), next_row }))
    }
}

impl RunTimes {
    /// Adds the versions of the next key that are in the snapshot.
    fn add_next_key(
        &mut self,
        visibility: &Visibility,
        versions: &mut Vec<Version>,
        withdrawn: &mut HashMap<u32, i64>,
    ) {
        let entries = self.reached.next().expect(READ);
        let rows = self.next_row..self.next_row + entries.len() as u32;
        self.next_row = rows.end;
        let times = &self.times;
        let is_on_time = !visibility.uses_created_time()
            && !visibility.uses_commit_time()
            && times.deleted.is_none()
            && matches!(times.commit, CommitTimes::Constant(commit) if visibility.includes(commit));
        if is_on_time {
            let version = |(&time, row)| Version { time, visible: time, row, id_row: 0, deleted: false };
            return versions.extend(times.event.get(entries).expect(READ).iter().zip(rows).map(version));
        }
        for (entry, row) in entries.zip(rows) {
            let rank = times.rank(entry);
            let end = visibility.withdrawn_from(rank.commit_time);
            if rank.commit_time <= visibility.snapshot && end != Some(TimestampUs::MIN) {
                withdrawn.extend(end.map(|end| (row, end.0)));
                let (time, visible) = (rank.event_time.0, visibility.visible_at(&rank).0);
                versions.push(Version { time, visible, row, id_row: 0, deleted: times.is_deleted(entry) });
            }
        }
    }
}

/// Joins ascending ranges that touch, and drops empty ones.
fn joined(ranges: impl Iterator<Item = Range<u32>>) -> Vec<Range<u32>> {
    let mut joined: Vec<Range<u32>> = Vec::new();
    for range in ranges.filter(|range| !range.is_empty()) {
        match joined.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => joined.push(range),
        }
    }
    joined
}
