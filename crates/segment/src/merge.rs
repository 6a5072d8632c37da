//! Merges runs, for compaction, to remove old rows, and to read a history.
//!
//! Compaction writes one segment with all row versions, and commit times as a column. It never changes an answer, because the
//! winner is the row with the greatest rank, and ranks do not depend on the run.

mod current_rows;
mod events;
mod marked_rows;
mod scan;
mod search;

use std::{ops::Range, sync::Arc, vec::Drain};

use arrow::{
    array::{Array, RecordBatch, RecordBatchOptions},
    compute::interleave,
    datatypes::SchemaRef,
};
use lineate_storage::blob::BlobStore;
use lineate_types::HistoryId;

pub use current_rows::CurrentRows;
pub use marked_rows::MarkedRows;
pub use scan::{LatestRows, Scan, ScannedKeys};
pub use search::Search;

use crate::{
    Error, Rank, Result,
    matcher::Candidate,
    run::{KeyRef, RowSource, RunKeys, batches::batch_bytes},
    schema::ViewSchema,
    segment::{CommitSource, SegmentInfo, SegmentWriter},
};

/// The minimum number of rows to copy at a time.
const LEAST_ROWS: usize = 16;
/// The maximum number of rows to copy at a time.
const MOST_ROWS: usize = 32_768;
/// The maximum growth from one batch to the next. Batches grow slowly, because the next rows may be larger.
const GROWTH: usize = 4;
/// The approximate size of the rows to copy at a time.
const BATCH_BYTES: usize = 32 * 1024 * 1024;

/// Merges the rows that are wanted of some runs of one history into one segment. `schema` must be the newest version of the view
/// in these runs. Keeps the keys and times of all runs, one row group and some batches in memory.
///
/// # Errors
/// No row is wanted, a run cannot be read, or the blobs cannot be written.
pub fn merge_runs(
    blobs: &dyn BlobStore,
    history: HistoryId,
    schema: ViewSchema,
    runs: &[&dyn RowSource],
    is_wanted: impl Fn(KeyRef<'_>, &Rank) -> bool,
) -> Result<SegmentInfo> {
    let keys = runs.iter().map(|run| run.keys()).collect::<Result<Vec<_>>>()?;
    let mut writer = SegmentWriter::new(blobs, history, schema, CommitSource::Column)?;
    runs.iter().try_for_each(|run| writer.check_columns(*run))?;
    let stored = writer.stored_schema().clone();
    merge_rows(runs, &keys, &stored, MOST_ROWS, |_| true, is_wanted, |keys, batch| writer.push(keys, batch))?;
    writer.finish()
}

/// Merges the rows that are wanted. Calls `take` with some of them at a time, at most `first_rows` the first time, and with their
/// keys and how many rows each has. If `has_key` refuses a key, its rows are not visited.
fn merge_rows<'k, E: From<Error>>(
    runs: &[&dyn RowSource],
    keys: &'k [Arc<RunKeys>],
    schema: &SchemaRef,
    first_rows: usize,
    has_key: impl Fn(KeyRef<'k>) -> bool,
    is_wanted: impl Fn(KeyRef<'k>, &Rank) -> bool,
    mut take: impl FnMut(Drain<'_, (KeyRef<'k>, u32)>, &RecordBatch) -> Result<(), E>,
) -> Result<(), E> {
    let mut batch = MergeBatch::new(runs, schema);
    let mut most_rows = rows_of(widest_row(runs, schema)).min(first_rows);
    let mut heads = vec![0; keys.len()];
    while let Some(key) = least_key(keys, &heads) {
        let mut rows = RowsOfKey::take(keys, &mut heads, key);
        if !has_key(key) {
            continue;
        }
        let mut of_key = 0;
        while let Some((run, Candidate { row, rank, .. })) = rows.next(keys) {
            if !is_wanted(key, &rank) {
                continue;
            }
            batch.push(run, row);
            of_key += 1;
            if batch.len() >= most_rows {
                batch.keys.push((key, std::mem::take(&mut of_key)));
                most_rows = batch.hand_over(&mut take)?;
            }
        }
        if of_key > 0 {
            batch.keys.push((key, of_key));
        }
    }
    if batch.len() > 0 {
        batch.hand_over(&mut take)?;
    }
    Ok(())
}

/// Returns the average row size of the run with the largest rows.
fn widest_row(runs: &[&dyn RowSource], schema: &SchemaRef) -> usize {
    runs.iter().map(|run| run.row_bytes(schema)).max().unwrap_or(0)
}

/// Returns how many rows of this size to copy at a time.
pub(crate) fn rows_of(row_bytes: usize) -> usize {
    (BATCH_BYTES / row_bytes.max(1)).clamp(LEAST_ROWS, MOST_ROWS)
}

/// Returns how many rows to copy after a batch.
fn rows_after(batch: &RecordBatch) -> usize {
    let rows = batch.num_rows();
    rows_of(batch_bytes(batch) / rows.max(1)).min(rows.saturating_mul(GROWTH))
}

/// Returns the least key that is not merged yet.
fn least_key<'k>(keys: &'k [Arc<RunKeys>], heads: &[usize]) -> Option<KeyRef<'k>> {
    keys.iter().zip(heads).filter_map(|(run, head)| run.keys().get(*head)).min()
}

/// The remaining rows of one key in each run.
struct RowsOfKey {
    parts: Vec<RowsOfRun>,
}

/// The remaining rows of one key in one run.
struct RowsOfRun {
    /// The number of the run.
    run: usize,
    /// The position of the key among those of the run.
    key: usize,
    /// The entries of the rows.
    entries: Range<usize>,
}

impl RowsOfKey {
    /// Takes the rows of `key` from every run whose head it is.
    fn take(keys: &[Arc<RunKeys>], heads: &mut [usize], key: KeyRef<'_>) -> Self {
        let mut parts = Vec::new();
        for (number, (run, head)) in keys.iter().zip(heads).enumerate() {
            if run.keys().get(*head) == Some(key) {
                parts.push(RowsOfRun { run: number, key: *head, entries: run.rows_of(*head) });
                *head += 1;
            }
        }
        Self { parts }
    }

    /// Returns the row with the lowest rank, and the number of its run. If ranks are equal, the first run
    /// comes first.
    fn next(&mut self, keys: &[Arc<RunKeys>]) -> Option<(usize, Candidate)> {
        let next_of = |part: &RowsOfRun| -> Option<Rank> {
            keys.get(part.run).filter(|_| !part.entries.is_empty()).map(|run| run.rank(part.entries.start))
        };
        let part = match self.parts.as_mut_slice() {
            [only] => Some(only),
            parts => {
                parts.iter_mut().filter(|part| !part.entries.is_empty()).min_by_key(|part| next_of(part))
            }
        };
        let RowsOfRun { run: number, key, entries } = part?;
        let run = keys.get(*number)?;
        let entry = entries.next()?;
        let row = run.row_number(*key, entry);
        Some((*number, Candidate { rank: run.rank(entry), row, deleted: run.is_deleted(entry) }))
    }
}

/// The next rows of the merged run, and where they are.
struct MergeBatch<'a, 'k> {
    runs: &'a [&'a dyn RowSource],
    schema: &'a SchemaRef,
    /// The rows of each run, in ascending order.
    rows_of_run: Vec<Vec<u32>>,
    /// For each row of the batch: its run, and its index among the rows of that run.
    places: Vec<(usize, usize)>,
    keys: Vec<(KeyRef<'k>, u32)>,
}

impl<'a, 'k> MergeBatch<'a, 'k> {
    fn new(runs: &'a [&'a dyn RowSource], schema: &'a SchemaRef) -> Self {
        Self { runs, schema, rows_of_run: vec![Vec::new(); runs.len()], places: Vec::new(), keys: Vec::new() }
    }

    fn len(&self) -> usize {
        self.places.len()
    }

    fn push(&mut self, run: usize, row: u32) {
        let rows = self.rows_of_run.get_mut(run).expect("invariant: there is a list for each run");
        self.places.push((run, rows.len()));
        rows.push(row);
    }

    /// Hands the rows over and forgets them. Returns how many rows the next batch should have.
    fn hand_over<E: From<Error>>(
        &mut self,
        take: &mut impl FnMut(Drain<'_, (KeyRef<'k>, u32)>, &RecordBatch) -> Result<(), E>,
    ) -> Result<usize, E> {
        let merged = self.merged()?;
        take(self.keys.drain(..), &merged)?;
        self.places.clear();
        self.rows_of_run.iter_mut().for_each(Vec::clear);
        Ok(rows_after(&merged))
    }

    fn merged(&self) -> Result<RecordBatch> {
        let stored = self.schema;
        let gather = |(run, rows): (&&dyn RowSource, &Vec<u32>)| run.gather(rows, stored);
        let parts = self.runs.iter().zip(&self.rows_of_run).map(gather).collect::<Result<Vec<_>>>()?;
        let columns = (0..stored.fields().len()).map(|position| {
            let arrays: Vec<&dyn Array> = parts.iter().map(|part| part.column(position).as_ref()).collect();
            interleave(&arrays, &self.places)
        });
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(self.len()));
        Ok(RecordBatch::try_new_with_options(stored.clone(), columns, &options)?)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    };

    use arrow::{
        array::{ArrayRef, BooleanArray, Int64Array, StringArray, TimestampMicrosecondArray},
        datatypes::FieldRef,
    };
    use lineate_storage::blob::MemBlobs;
    use lineate_types::{Feature, KeyColumn, KeyType, Name, TimestampUs, ViewDefinition, ViewId};

    use super::*;
    use crate::run::{RunSorter, SortedRun};

    /// A run that records the largest number of rows gathered at once.
    struct MeasuredRun {
        run: SortedRun,
        most_bytes: AtomicUsize,
        batches: Mutex<Vec<usize>>,
    }

    impl RowSource for MeasuredRun {
        fn keys(&self) -> Result<Arc<RunKeys>> {
            self.run.keys()
        }

        fn columns(&self) -> Vec<FieldRef> {
            self.run.columns()
        }

        fn row_bytes(&self, schema: &SchemaRef) -> usize {
            self.run.row_bytes(schema)
        }

        fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
            let batch = self.run.gather(rows, schema)?;
            self.most_bytes.fetch_max(batch_bytes(&batch), Ordering::Relaxed);
            self.batches.lock().expect("not poisoned").push(rows.len());
            Ok(batch)
        }
    }

    fn text_view() -> ViewDefinition {
        let name = |text: &str| Name::new(text).expect("a name");
        ViewDefinition {
            id: ViewId(1),
            history: HistoryId(1),
            project: name("p"),
            name: name("v"),
            version: 1,
            entity: name("e"),
            keys: vec![KeyColumn { name: name("k"), key_type: KeyType::Int64 }],
            event_time: name("at"),
            created_time: None,
            ttl: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            naive_times_are_utc: false,
            sources: None,
            features: vec![Feature::new(name("text"), "string".parse().expect("a type"))],
            revision: lineate_types::Revision::FIRST,
        }
    }

    fn run_of(schema: &ViewSchema, texts: &[&str]) -> SortedRun {
        let rows = texts.len() as i64;
        let columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from_iter_values(0..rows)),
            Arc::new(TimestampMicrosecondArray::from_iter_values(0..rows).with_timezone("UTC")),
            Arc::new(StringArray::from(texts.to_vec())),
            Arc::new(BooleanArray::from(vec![false; texts.len()])),
        ];
        let batch = RecordBatch::try_new(schema.arrow().clone(), columns).expect("canonical");
        let mut sorter = RunSorter::new(schema.clone());
        sorter.push(&batch, (0..rows).collect::<Vec<_>>().into_iter()).expect("small");
        sorter.finish(TimestampUs(1)).expect("small")
    }

    #[test]
    fn long_rows_are_merged_in_small_batches_from_the_start() {
        let schema = ViewSchema::of(&text_view());
        let long = "x".repeat(512 * 1024);
        let run = MeasuredRun {
            run: run_of(&schema, &vec![long.as_str(); 200]),
            most_bytes: AtomicUsize::new(0),
            batches: Mutex::default(),
        };
        let info = merge_runs(&MemBlobs::new(), HistoryId(1), schema, &[&run], |_, _| true).expect("merges");
        assert_eq!(info.rows, 200);
        let most = run.most_bytes.load(Ordering::Relaxed);
        assert!(most <= 2 * BATCH_BYTES, "{most} bytes at once: {:?}", run.batches);
    }
}
