//! Reads runs as if some loads and their replacements had each other's commit times.
//!
//! That can change the order of the rows of one key and event time. A sweep over windows sorts such rows itself. The matcher expects them
//! in order, so the rows of the keys that it asks for get new numbers, which hold for all later calls.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{RecordBatch, UInt32Array},
    buffer::{BooleanBuffer, NullBuffer, ScalarBuffer},
    compute::take_record_batch,
    datatypes::{FieldRef, SchemaRef},
};
use lineate_node::HistoryRuns;
use lineate_segment::{
    Result,
    run::{CommitTimes, CreatedTimes, KeyRef, KeyTable, RowSource, RowTimes, RunKeys, WantedTimes},
    segment::TimeRange,
};
use lineate_types::TimestampUs;

/// More than the rows of any load.
const ORDINALS_PER_LOAD: i64 = 1 << 40;

/// The commits whose rows are read with another commit time. The parts of a replacement are read as one load.
#[derive(Debug, Clone, Default)]
pub(crate) struct SwappedCommits(Arc<BTreeMap<TimestampUs, MovedCommit>>);

#[derive(Debug, Clone, Copy)]
struct MovedCommit {
    new_time: TimestampUs,
    /// Its position among the parts of a replacement.
    part: i64,
}

struct SwappedRun {
    stored: Arc<dyn RowSource>,
    commits: SwappedCommits,
    /// The stored number of each row that has got a new one.
    renumbered: Mutex<BTreeMap<u32, u32>>,
}

impl SwappedCommits {
    /// Gives the time of a load to the parts of its replacement, which must ascend, and the time of the first part to the load.
    pub(crate) fn swap(&mut self, load: TimestampUs, parts: &[TimestampUs]) {
        let moves = Arc::make_mut(&mut self.0);
        moves.extend(parts.first().map(|first| (load, MovedCommit { new_time: *first, part: 0 })));
        moves.extend(parts.iter().zip(0..).map(|(time, part)| (*time, MovedCommit { new_time: load, part })));
    }

    /// Gives the rows of a commit an earlier time, whose own rows stay.
    pub(crate) fn join(&mut self, place: TimestampUs, commit_time: TimestampUs) {
        Arc::make_mut(&mut self.0).insert(commit_time, MovedCommit { new_time: place, part: 0 });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The earlier time that a commit has got, if it has got one.
    pub(crate) fn place_of(&self, commit_time: TimestampUs) -> Option<TimestampUs> {
        Some(self.of(commit_time)).filter(|place| *place < commit_time)
    }

    /// The commit time of each replaced load, and that of each part of its replacement.
    pub(crate) fn replacements(&self) -> impl Iterator<Item = (TimestampUs, TimestampUs)> {
        let moved_back = self.0.keys().filter_map(|part| Some((self.place_of(*part)?, *part)));
        moved_back.filter(|(place, _)| self.0.contains_key(place))
    }

    /// The returned runs are for one match or one sweep.
    pub(crate) fn in_runs(&self, runs: HistoryRuns) -> HistoryRuns {
        let swapped = |stored: Arc<dyn RowSource>| -> Arc<dyn RowSource> {
            Arc::new(SwappedRun { stored, commits: self.clone(), renumbered: Mutex::default() })
        };
        runs.into_iter().map(swapped).collect()
    }

    fn of(&self, commit_time: TimestampUs) -> TimestampUs {
        self.0.get(&commit_time).map_or(commit_time, |moved| moved.new_time)
    }

    fn in_times(&self, times: RowTimes) -> RowTimes {
        let commit = match &times.commit {
            CommitTimes::Constant(time) => CommitTimes::Constant(self.of(*time)),
            CommitTimes::Column(column) => {
                CommitTimes::Column(column.iter().map(|time| self.of(TimestampUs(*time)).0).collect())
            }
        };
        if self.0.values().all(|moved| moved.part == 0) {
            return RowTimes { commit, ..times };
        }
        let renumbered = |entry: usize| {
            let rank = times.rank(entry);
            rank.ordinal + self.0.get(&rank.commit_time).map_or(0, |moved| moved.part) * ORDINALS_PER_LOAD
        };
        let ordinal: Option<ScalarBuffer<i64>> =
            times.ordinal.as_ref().map(|all| (0..all.len()).map(renumbered).collect());
        RowTimes { commit, ordinal, ..times }
    }
}

impl SwappedRun {
    /// Swaps the commit times of the rows of some keys, and sorts them again.
    fn sorted<'k>(
        &self,
        read: &Arc<RunKeys>,
        wanted: impl Iterator<Item = KeyRef<'k>>,
    ) -> Result<Arc<RunKeys>> {
        let times = self.commits.in_times(read.times().clone());
        if times.commit == read.times().commit {
            return Ok(read.clone());
        }
        let mut renumbered = self.renumbered.lock().unwrap_or_else(PoisonError::into_inner);
        let mut keys = KeyTable::with_capacity(wanted.size_hint().0);
        let (mut starts, mut first_rows) = (vec![0_u32], Vec::new());
        let mut entries: Vec<usize> = Vec::new();
        for key in wanted {
            let Some(position) = read.keys().find(key) else { continue };
            let (stored, start) = (read.rows_of(position), entries.len());
            entries.extend(stored.clone());
            let (_, of_key) = entries.split_at_mut(start);
            of_key.sort_by_key(|entry| times.rank(*entry));
            for (new, old) in stored.clone().zip(of_key.iter().copied()).filter(|(new, old)| new != old) {
                renumbered.insert(read.row_number(position, new), read.row_number(position, old));
            }
            keys.push(key)?;
            first_rows.push(read.row_number(position, stored.start));
            starts.push(entries.len() as u32);
        }
        Ok(Arc::new(RunKeys::subset(keys, starts, first_rows, select(&times, &entries))?))
    }

    /// The distinct stored numbers of some rows in ascending order, and the position of each row among them. `None` if no row of the run
    /// has a new number.
    fn stored_rows(&self, rows: impl Iterator<Item = u32>) -> Option<(Vec<u32>, Vec<usize>)> {
        let renumbered = self.renumbered.lock().unwrap_or_else(PoisonError::into_inner);
        if renumbered.is_empty() {
            return None;
        }
        let stored: Vec<u32> = rows.map(|row| renumbered.get(&row).copied().unwrap_or(row)).collect();
        let mut sorted = stored.clone();
        sorted.sort_unstable();
        sorted.dedup();
        let positions = stored.iter().map(|row| sorted.partition_point(|other| other < row)).collect();
        Some((sorted, positions))
    }
}

// All times are read, because a segment decides by its stored commit times whether they are needed.
impl RowSource for SwappedRun {
    fn keys(&self) -> Result<Arc<RunKeys>> {
        let read = self.stored.keys()?;
        self.sorted(&read, read.keys().iter())
    }

    fn keys_for(&self, keys: &[KeyRef<'_>], _: WantedTimes<'_>) -> Result<Arc<RunKeys>> {
        self.sorted(&self.stored.keys_for(keys, WantedTimes::All)?, keys.iter().copied())
    }

    fn key_rows(&self, keys: &[KeyRef<'_>]) -> Result<Vec<Range<u32>>> {
        self.stored.key_rows(keys)
    }

    fn row_times(&self, rows: &[Range<u32>], _: WantedTimes<'_>) -> Result<RowTimes> {
        let times = match self.stored_rows(rows.iter().flat_map(Range::clone)) {
            None => self.stored.row_times(rows, WantedTimes::All)?,
            Some((stored, positions)) => {
                let adjacent = stored.chunk_by(|row, next| row + 1 == *next);
                let ranges: Vec<Range<u32>> =
                    adjacent.filter_map(|rows| Some(*rows.first()?..*rows.last()? + 1)).collect();
                select(&self.stored.row_times(&ranges, WantedTimes::All)?, &positions)
            }
        };
        Ok(self.commits.in_times(times))
    }

    fn event_times(&self) -> Option<TimeRange> {
        self.stored.event_times()
    }

    fn columns(&self) -> Vec<FieldRef> {
        self.stored.columns()
    }

    fn row_bytes(&self, schema: &SchemaRef) -> usize {
        self.stored.row_bytes(schema)
    }

    fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        match self.stored_rows(rows.iter().copied()).filter(|_| !schema.fields().is_empty()) {
            None => self.stored.gather(rows, schema),
            Some((stored, positions)) => {
                let positions = UInt32Array::from_iter_values(positions.into_iter().map(|row| row as u32));
                Ok(take_record_batch(&self.stored.gather(&stored, schema)?, &positions)?)
            }
        }
    }
}

/// The times of some entries, in their order.
fn select(times: &RowTimes, entries: &[usize]) -> RowTimes {
    let values = |all: &ScalarBuffer<i64>| -> ScalarBuffer<i64> {
        entries.iter().map(|entry| *all.get(*entry).expect("invariant: these entries were read")).collect()
    };
    let bits =
        |all: &BooleanBuffer| -> BooleanBuffer { entries.iter().map(|entry| all.value(*entry)).collect() };
    RowTimes {
        event: values(&times.event),
        created: times.created.as_ref().map(|created| CreatedTimes {
            values: values(&created.values),
            nulls: created.nulls.as_ref().map(|nulls| NullBuffer::new(bits(nulls.inner()))),
        }),
        commit: match &times.commit {
            CommitTimes::Constant(time) => CommitTimes::Constant(*time),
            CommitTimes::Column(column) => CommitTimes::Column(values(column)),
        },
        ordinal: times.ordinal.as_ref().map(values),
        deleted: times.deleted.as_ref().map(bits),
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ArrayRef, AsArray},
        datatypes::{DataType, Field, Schema, UInt32Type},
    };
    use lineate_types::Bucket;

    use super::*;

    /// A run whose only column has the numbers of its rows.
    struct NumberedRows(Arc<RunKeys>);

    impl RowSource for NumberedRows {
        fn keys(&self) -> Result<Arc<RunKeys>> {
            Ok(self.0.clone())
        }

        fn columns(&self) -> Vec<FieldRef> {
            vec![Arc::new(Field::new("row", DataType::UInt32, false))]
        }

        fn row_bytes(&self, _: &SchemaRef) -> usize {
            4
        }

        fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
            assert!(rows.is_sorted());
            let column: ArrayRef = Arc::new(UInt32Array::from(rows.to_vec()));
            Ok(RecordBatch::try_new(schema.clone(), vec![column])?)
        }
    }

    #[test]
    fn tied_rows_of_a_compacted_run_change_places() -> Result<()> {
        let key = KeyRef { bucket: Bucket(0), bytes: b"a" };
        let mut keys = KeyTable::with_capacity(1);
        keys.push(key)?;
        let times = RowTimes {
            event: vec![5_i64; 4].into(),
            created: None,
            commit: CommitTimes::Column(vec![10_i64, 20, 30, 30].into()),
            ordinal: Some(vec![7_i64, 8, 0, 1].into()),
            deleted: None,
        };
        let stored: Arc<dyn RowSource> =
            Arc::new(NumberedRows(Arc::new(RunKeys::new(keys, vec![0, 4], times)?)));
        let mut whole = SwappedCommits::default();
        whole.swap(TimestampUs(10), &[TimestampUs(30)]);
        let run = whole.in_runs(vec![stored.clone()]).remove(0);

        let read = run.keys_for(&[key], WantedTimes::All)?;
        assert_eq!(read.times().commit, CommitTimes::Column(vec![10_i64, 10, 20, 30].into()));
        assert_eq!(&run.row_times(&[0..1, 1..4], WantedTimes::All)?, read.times());
        let rows = run.gather(&[0, 1, 1, 2, 3], &Arc::new(Schema::new(run.columns())))?;
        assert_eq!(rows.column(0).as_primitive::<UInt32Type>().values().to_vec(), [2, 3, 3, 1, 0]);

        let mut parts = SwappedCommits::default();
        parts.swap(TimestampUs(10), &[TimestampUs(20), TimestampUs(30)]);
        let run = parts.in_runs(vec![stored]).remove(0);
        let read = run.keys_for(&[key], WantedTimes::All)?;
        assert_eq!(read.times().commit, CommitTimes::Column(vec![10_i64, 10, 10, 20].into()));
        let rows = run.gather(&[0, 1, 2, 3], &Arc::new(Schema::new(run.columns())))?;
        assert_eq!(rows.column(0).as_primitive::<UInt32Type>().values().to_vec(), [1, 2, 3, 0]);
        Ok(())
    }
}
