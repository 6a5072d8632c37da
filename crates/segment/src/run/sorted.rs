//! A sorted run in memory. Keys and times are in run order, but columns may stay in their original order.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, Int64Array, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray},
    buffer::{BooleanBuffer, NullBuffer},
    datatypes::{Field, FieldRef, Schema, SchemaRef},
};
use lineate_types::TimestampUs;

use super::{
    CommitTimes, CreatedTimes, KeyRef, KeyTable, RowSource, RowTimes, RunKeys,
    batches::{RowBatches, no_row},
};
use crate::{
    Rank, Result,
    schema::{COMMIT_TIME_COLUMN, ORDINAL_COLUMN},
};

/// A run whose rows are numbered in run order.
#[derive(Debug, Clone)]
pub struct SortedRun {
    keys: Arc<RunKeys>,
    batches: Arc<RowBatches>,
    /// For each row of the run, its row in `batches`. `None` if the batches are in run order.
    places: Option<Vec<u32>>,
}

impl SortedRun {
    pub(super) fn new(keys: RunKeys, batches: Arc<RowBatches>, places: Option<Vec<u32>>) -> Self {
        Self { keys: Arc::new(keys), batches, places }
    }

    /// Returns the keys and times.
    pub fn run_keys(&self) -> &Arc<RunKeys> {
        &self.keys
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.keys.rows()
    }

    /// Gathers columns that are stored.
    fn gather_stored(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        let Some(places) = &self.places else { return self.batches.slice_or_gather(rows, schema) };
        let place =
            |row: &u32| places.get(*row as usize).copied().ok_or_else(|| no_row(*row, places.len() as u32));
        self.batches.gather(&rows.iter().map(place).collect::<Result<Vec<u32>>>()?, schema)
    }

    /// Returns a column that is computed from the ranks, because it is not stored.
    fn rank_column(&self, name: &str, rows: &[u32]) -> Option<ArrayRef> {
        let rows = rows.iter().map(|row| *row as usize);
        match name {
            COMMIT_TIME_COLUMN => {
                let times = rows.map(|row| self.keys.commit_time(row).0);
                Some(Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC")))
            }
            ORDINAL_COLUMN => {
                Some(Arc::new(Int64Array::from_iter_values(rows.map(|row| self.keys.ordinal(row)))))
            }
            _ => None,
        }
    }
}

impl RowSource for SortedRun {
    fn keys(&self) -> Result<Arc<RunKeys>> {
        Ok(self.keys.clone())
    }

    fn columns(&self) -> Vec<FieldRef> {
        self.batches.columns()
    }

    fn row_bytes(&self, schema: &SchemaRef) -> usize {
        self.batches.row_bytes(schema)
    }

    fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        let is_stored =
            |field: &&Arc<Field>| ![COMMIT_TIME_COLUMN, ORDINAL_COLUMN].contains(&field.name().as_str());
        let stored: Vec<Arc<Field>> = schema.fields().iter().filter(is_stored).cloned().collect();
        let stored = self.gather_stored(rows, &Arc::new(Schema::new(stored)))?;
        let mut stored = stored.columns().iter().cloned();
        let columns = schema.fields().iter().filter_map(|field| match self.rank_column(field.name(), rows) {
            Some(column) => Some(column),
            None => stored.next(),
        });
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns.collect(), &options)?)
    }
}

/// Builds a sorted run. Keys and the rows of each key must be added in order.
pub(super) struct RunBuilder {
    keys: KeyTable,
    starts: Vec<u32>,
    ranks: Vec<Rank>,
    deleted: Vec<bool>,
    places: Vec<u32>,
}

impl RunBuilder {
    pub(super) fn with_capacity(rows: usize) -> Self {
        Self {
            keys: KeyTable::default(),
            starts: vec![],
            ranks: Vec::with_capacity(rows),
            deleted: Vec::with_capacity(rows),
            places: Vec::with_capacity(rows),
        }
    }

    /// Starts the rows of a key, which must be greater than all earlier ones.
    pub(super) fn key(&mut self, key: KeyRef<'_>) -> Result<()> {
        self.keys.push(key)?;
        // The callers have at most `u32::MAX` rows.
        self.starts.push(self.ranks.len() as u32);
        Ok(())
    }

    /// Adds the next higher row of the current key. `place` is its row in the batches.
    pub(super) fn row(&mut self, rank: &Rank, deleted: bool, place: u32) {
        self.ranks.push(*rank);
        self.deleted.push(deleted);
        self.places.push(place);
    }

    pub(super) fn finish(mut self, batches: Arc<RowBatches>) -> Result<SortedRun> {
        self.starts.push(self.ranks.len() as u32);
        let times = times_of(&self.ranks, &self.deleted);
        Ok(SortedRun::new(RunKeys::new(self.keys, self.starts, times)?, batches, Some(self.places)))
    }
}

fn times_of(ranks: &[Rank], deleted: &[bool]) -> RowTimes {
    let created = |rank: &Rank| rank.created_time;
    let created_times = ranks.iter().any(|rank| created(rank).is_some()).then(|| {
        let nulls: NullBuffer = ranks.iter().map(|rank| created(rank).is_some()).collect();
        CreatedTimes {
            values: ranks.iter().map(|rank| created(rank).map_or(0, |time| time.0)).collect(),
            nulls: (nulls.null_count() > 0).then_some(nulls),
        }
    });
    let first_commit = ranks.first().map_or(TimestampUs::MIN, |rank| rank.commit_time);
    let commit = match ranks.iter().all(|rank| rank.commit_time == first_commit) {
        true => CommitTimes::Constant(first_commit),
        false => CommitTimes::Column(ranks.iter().map(|rank| rank.commit_time.0).collect()),
    };
    RowTimes {
        event: ranks.iter().map(|rank| rank.event_time.0).collect(),
        created: created_times,
        commit,
        ordinal: Some(ranks.iter().map(|rank| rank.ordinal).collect()),
        deleted: deleted.contains(&true).then(|| BooleanBuffer::from(deleted)),
    }
}
