//! Writes sorted rows as a segment. Equal rows produce equal bytes, however they are split into batches.

use std::io::{self, Write};

use arrow::{
    array::{Array, AsArray, RecordBatch, TimestampMicrosecondArray},
    compute::{concat_batches, max, min},
    datatypes::{FieldRef, SchemaRef, TimestampMicrosecondType},
};
use lineate_storage::blob::{BlobStore, BlobWriter};
use lineate_types::{Bucket, HistoryId, TimestampUs, limits};
use parquet::{arrow::ArrowWriter, errors::ParquetError, file::metadata::KeyValue};

use super::{
    SegmentCommit, SegmentInfo, TimeRange,
    layout::{
        BUCKETS_KEY, COMMIT_KEY, CREATED_TIME_KEY, EVENT_TIME_KEY, EVENT_TIMES_KEY, FORMAT_KEY, HISTORY_KEY,
        KEYS_KEY, ROWS_KEY, SEGMENT_FORMAT_VERSION, properties,
    },
};
use crate::{
    Error, Result,
    error::write_error,
    key_index::{KeyIndexWriter, SegmentChecksums},
    logical_hash::TableHasher,
    row_bytes::RowSizes,
    run::{KeyRef, RowSource, SortedRun},
    schema::{COMMIT_TIME_COLUMN, ORDINAL_COLUMN, ViewSchema},
};

/// Where the commit times of the rows are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitSource {
    /// In a column of the file.
    Column,
    /// In the manifest, because the rows are from a bulk load that is not committed yet.
    Manifest,
}

/// Writes rows in run order to two blobs. Keeps one row group in memory.
pub struct SegmentWriter {
    schema: ViewSchema,
    stored: SchemaRef,
    commit: CommitSource,
    history: HistoryId,
    file: SegmentFile,
    index: KeyIndexWriter,
    rest: PendingRows,
    seen: RowStats,
}

/// The Parquet file.
enum SegmentFile {
    /// Without rows. The first ones determine its settings.
    Empty(ChecksummedBlob),
    Writing(Box<ArrowWriter<ChecksummedBlob>>),
    /// Finished, or the Parquet writer could not be created.
    Ended,
}

/// A segment whose files are complete, but not durable yet. Dropping it discards them.
pub struct UnsyncedSegment {
    segment: Box<dyn BlobWriter>,
    key_index: Box<dyn BlobWriter>,
    history: HistoryId,
    keys: u64,
    buckets: (Bucket, Bucket),
    event_times: TimeRange,
    commit: SegmentCommit,
    seen: RowStats,
}

/// Rows that are not written yet, because they are less than a page.
#[derive(Debug, Default)]
struct PendingRows {
    parts: Vec<RecordBatch>,
    rows: usize,
    bytes: u64,
}

/// Statistics of the rows so far.
#[derive(Debug, Default)]
struct RowStats {
    rows: u64,
    tombstones: u64,
    buckets: Option<(Bucket, Bucket)>,
    event_times: Option<TimeRange>,
    created_times: Option<TimeRange>,
    commit_times: Option<TimeRange>,
}

impl SegmentWriter {
    /// Starts a segment with the columns of a view version, which must be the newest one of the history.
    ///
    /// # Errors
    /// The blobs cannot be written.
    pub fn new(
        blobs: &dyn BlobStore,
        history: HistoryId,
        schema: ViewSchema,
        commit: CommitSource,
    ) -> Result<Self> {
        let stored = schema.stored(commit == CommitSource::Column);
        let sink = ChecksummedBlob { blob: Some(blobs.writer()?), checksums: SegmentChecksums::default() };
        Ok(Self {
            commit,
            history,
            file: SegmentFile::Empty(sink),
            index: KeyIndexWriter::new(blobs)?,
            rest: PendingRows::default(),
            seen: RowStats::default(),
            schema,
            stored,
        })
    }

    /// Returns the columns of the batches to push: the canonical ones, the commit time if it is stored in the file,
    /// and the ordinal.
    pub fn stored_schema(&self) -> &SchemaRef {
        &self.stored
    }

    /// Checks that the segment has all columns of a run, so that no values are lost.
    ///
    /// # Errors
    /// The run has rows of a newer view version than the segment.
    pub fn check_columns(&self, run: &dyn RowSource) -> Result<()> {
        let is_lost = |column: &FieldRef| {
            let is_reserved = [COMMIT_TIME_COLUMN, ORDINAL_COLUMN].contains(&column.name().as_str());
            !is_reserved && self.stored.column_with_name(column.name()).is_none()
        };
        match run.columns().iter().find(|column| is_lost(column)) {
            None => Ok(()),
            Some(column) => Err(Error::Invalid(format!(
                "column `{}` would be lost; write the rows as the newest version of the view",
                column.name()
            ))),
        }
    }

    /// Adds the next rows in run order. `keys` contains their keys in order, with the number of rows per key.
    ///
    /// # Errors
    /// The batch has other columns, the keys are not in order, their row counts do not add up, or the blobs cannot be
    /// written.
    pub fn push<'k>(
        &mut self,
        keys: impl IntoIterator<Item = (KeyRef<'k>, u32)>,
        batch: &RecordBatch,
    ) -> Result<()> {
        if batch.schema_ref().fields() != self.stored.fields() {
            return Err(Error::Invalid("the rows to write have other columns than the segment".to_owned()));
        }
        let rows_before = self.index.rows();
        for (key, rows) in keys {
            self.index.push(key, rows)?;
            let first = self.seen.buckets.map_or(key.bucket, |(first, _)| first);
            self.seen.buckets = Some((first, key.bucket));
        }
        let counted = self.index.rows() - rows_before;
        if counted as usize != batch.num_rows() {
            let rows = batch.num_rows();
            return Err(Error::Invalid(format!("there are {rows} rows to write, but keys for {counted}")));
        }
        self.observe(batch)?;
        self.write_whole_pages(batch)
    }

    /// Completes the segment, and makes it durable.
    ///
    /// # Errors
    /// There were no rows, or the blobs cannot be written.
    pub fn finish(self) -> Result<SegmentInfo> {
        self.complete()?.sync()
    }

    /// Completes the files.
    fn complete(mut self) -> Result<UnsyncedSegment> {
        let empty = || Error::Invalid("a segment must have at least one row".to_owned());
        let buckets = self.seen.buckets.ok_or_else(empty)?;
        let event_times = self.seen.event_times.ok_or_else(empty)?;
        let commit = match self.commit {
            CommitSource::Manifest => SegmentCommit::Pending,
            CommitSource::Column => SegmentCommit::Column(self.seen.commit_times.ok_or_else(empty)?),
        };
        let rest = std::mem::take(&mut self.rest);
        self.write(&rest.parts)?;
        let SegmentFile::Writing(mut parquet) = std::mem::replace(&mut self.file, SegmentFile::Ended) else {
            return Err(empty());
        };
        for (key, value) in self.metadata(buckets, event_times) {
            parquet.append_key_value_metadata(KeyValue::new(key.to_owned(), value));
        }
        // Do not use `into_inner`: it would convert an I/O error to text.
        parquet.finish().map_err(parquet_error)?;
        let sink = parquet.inner_mut();
        let checksums = std::mem::take(&mut sink.checksums);
        let segment = sink.blob.take().ok_or_else(|| write_error(ended()))?;
        let keys = self.index.keys();
        let key_index = self.index.complete(checksums)?;
        let (history, seen) = (self.history, self.seen);
        Ok(UnsyncedSegment { segment, key_index, history, keys, buckets, event_times, commit, seen })
    }

    fn metadata(&self, buckets: (Bucket, Bucket), event_times: TimeRange) -> Vec<(&'static str, String)> {
        let from = match self.commit {
            CommitSource::Column => "column",
            CommitSource::Manifest => "manifest",
        };
        let fields = self.stored.fields();
        let name_of = |position: usize| fields.get(position).map(|field| field.name().clone());
        let keys: Vec<String> = self.schema.key_columns().filter_map(name_of).collect();
        let mut metadata = vec![
            (FORMAT_KEY, SEGMENT_FORMAT_VERSION.to_owned()),
            (HISTORY_KEY, self.history.to_string()),
            (BUCKETS_KEY, format!("{}-{}", buckets.0, buckets.1)),
            (ROWS_KEY, self.seen.rows.to_string()),
            (COMMIT_KEY, from.to_owned()),
            (KEYS_KEY, keys.join(",")),
            (EVENT_TIMES_KEY, format!("{}..{}", event_times.min.0, event_times.max.0)),
        ];
        metadata.extend(name_of(self.schema.event_time()).map(|name| (EVENT_TIME_KEY, name)));
        let created_time = self.schema.created_time().and_then(name_of);
        metadata.extend(created_time.map(|name| (CREATED_TIME_KEY, name)));
        metadata
    }

    fn observe(&mut self, batch: &RecordBatch) -> Result<()> {
        let seen = &mut self.seen;
        let columns = batch.columns();
        let times = |position: usize| {
            let column = columns.get(position).and_then(|column| column.as_primitive_opt());
            column.ok_or_else(|| Error::Invalid(format!("column {position} does not contain times")))
        };
        seen.rows += batch.num_rows() as u64;
        widen(&mut seen.event_times, times(self.schema.event_time())?);
        if let Some(position) = self.schema.created_time() {
            widen(&mut seen.created_times, times(position)?);
        }
        if self.commit == CommitSource::Column {
            widen(&mut seen.commit_times, times(self.schema.deleted() + 1)?);
        }
        let deleted = columns.get(self.schema.deleted()).and_then(|column| column.as_boolean_opt());
        seen.tombstones += deleted.map_or(0, |deleted| deleted.true_count() as u64);
        Ok(())
    }

    /// Passes only whole pages to the Parquet writer, because it ends pages and row groups at the end of a batch.
    fn write_whole_pages(&mut self, batch: &RecordBatch) -> Result<()> {
        self.rest.add(batch).iter().try_for_each(|page| self.write(page))
    }

    /// Writes rows from several batches as one batch.
    fn write(&mut self, parts: &[RecordBatch]) -> Result<()> {
        let joined;
        let rows = match parts {
            [] => return Ok(()),
            [rows] => rows,
            parts => {
                joined = concat_batches(&self.stored, parts)?;
                &joined
            }
        };
        self.begun(rows)?.write(rows).map_err(parquet_error)
    }

    /// Returns the Parquet writer. Creates it if `rows` are the first ones.
    fn begun(&mut self, rows: &RecordBatch) -> Result<&mut ArrowWriter<ChecksummedBlob>> {
        if let SegmentFile::Empty(_) = self.file {
            let settings = properties(&self.schema, &self.stored, rows).map_err(parquet_error)?;
            if let SegmentFile::Empty(sink) = std::mem::replace(&mut self.file, SegmentFile::Ended) {
                let parquet = ArrowWriter::try_new(sink, self.stored.clone(), Some(settings));
                self.file = SegmentFile::Writing(Box::new(parquet.map_err(parquet_error)?));
            }
        }
        match &mut self.file {
            SegmentFile::Writing(parquet) => Ok(parquet),
            _ => Err(write_error(ended())),
        }
    }
}

impl UnsyncedSegment {
    /// Makes the files durable. This mostly waits for the disk.
    ///
    /// # Errors
    /// The blobs cannot be written.
    pub fn sync(self) -> Result<SegmentInfo> {
        let (segment, key_index) = (self.segment.finish()?, self.key_index.finish()?);
        let (first_bucket, last_bucket) = self.buckets;
        Ok(SegmentInfo {
            segment: segment.hash,
            segment_bytes: segment.bytes,
            key_index: key_index.hash,
            key_index_bytes: key_index.bytes,
            history: self.history,
            rows: self.seen.rows,
            keys: self.keys,
            tombstones: self.seen.tombstones,
            first_bucket,
            last_bucket,
            event_times: self.event_times,
            created_times: self.seen.created_times,
            commit: self.commit,
        })
    }
}

impl PendingRows {
    /// Adds rows, and returns all complete pages, each in one or more parts. Pages of long rows have fewer rows, so
    /// that they fit into a row group. The page boundaries only depend on the rows, and not on the batches.
    fn add(&mut self, batch: &RecordBatch) -> Vec<Vec<RecordBatch>> {
        let sizes = RowSizes::of(batch);
        let (mut pages, mut start) = (Vec::new(), 0);
        let mut end = 0;
        while end < batch.num_rows() {
            // Short rows of one size are added up to the end of their page at once.
            let count = match sizes {
                RowSizes::Alike(bytes) if bytes < SHORT_ROW_BYTES => {
                    (limits::SEGMENT_PAGE_ROWS - self.rows).min(batch.num_rows() - end)
                }
                _ => 1,
            };
            self.rows += count;
            self.bytes += count as u64 * sizes.get(end);
            end += count;
            if self.rows == limits::SEGMENT_PAGE_ROWS || self.bytes >= limits::SEGMENT_ROW_GROUP_BYTES as u64
            {
                self.parts.push(batch.slice(start, end - start));
                pages.push(std::mem::take(self).parts);
                start = end;
            }
        }
        if start < batch.num_rows() {
            self.parts.push(batch.slice(start, batch.num_rows() - start));
        }
        pages
    }
}

/// A page with rows below this size is never cut short.
const SHORT_ROW_BYTES: u64 = (limits::SEGMENT_ROW_GROUP_BYTES / limits::SEGMENT_PAGE_ROWS) as u64;
/// The maximum number of rows to gather at a time when a sorted run is written.
const WRITE_ROWS: usize = limits::SEGMENT_PAGE_ROWS * 4;
/// The approximate size of the rows to gather at a time.
const WRITE_BYTES: usize = 32 * 1024 * 1024;

/// Writes a sorted run as a segment. If a hasher is given, also hashes the rows.
///
/// # Errors
/// The run is empty, its rows do not match the schema, or the blobs cannot be written.
pub fn write_run(
    blobs: &dyn BlobStore,
    history: HistoryId,
    schema: ViewSchema,
    run: &SortedRun,
    commit: CommitSource,
    hasher: Option<&mut TableHasher>,
) -> Result<SegmentInfo> {
    write_run_unsynced(blobs, history, schema, run, commit, hasher)?.sync()
}

/// Like [`write_run`], but does not wait until the files are durable.
///
/// # Errors
/// Those of [`write_run`].
pub fn write_run_unsynced(
    blobs: &dyn BlobStore,
    history: HistoryId,
    schema: ViewSchema,
    run: &SortedRun,
    commit: CommitSource,
    mut hasher: Option<&mut TableHasher>,
) -> Result<UnsyncedSegment> {
    let mut writer = SegmentWriter::new(blobs, history, schema, commit)?;
    writer.check_columns(run)?;
    let stored = writer.stored_schema().clone();
    let keys = run.run_keys();
    let mut position = 0;
    let rows_at_once = (WRITE_BYTES / run.row_bytes(&stored).max(1)).clamp(1, WRITE_ROWS);
    for start in (0..run.rows()).step_by(rows_at_once) {
        let end = (start + rows_at_once).min(run.rows());
        let rows: Vec<u32> = (start as u32..end as u32).collect();
        let mut key_rows = Vec::new();
        while let Some(key) = keys.keys().get(position) {
            let of_key = keys.rows_of(position);
            let here = of_key.start.max(start)..of_key.end.min(end);
            key_rows.push((key, here.len() as u32));
            if of_key.end > end {
                break;
            }
            position += 1;
            if of_key.end == end {
                break;
            }
        }
        let rows = run.gather(&rows, &stored)?;
        if let Some(hasher) = &mut hasher {
            hasher.update(&rows)?;
        }
        writer.push(key_rows, &rows)?;
    }
    writer.complete()
}

fn widen(range: &mut Option<TimeRange>, times: &TimestampMicrosecondArray) {
    let both = |(least, most): (i64, i64), time: &i64| (least.min(*time), most.max(*time));
    let bounds = match times.null_count() == 0 && !times.is_empty() {
        true => <[i64; 2]>::from(times.values().iter().fold((i64::MAX, i64::MIN), both)).map(Some),
        false => [min::<TimestampMicrosecondType>(times), max::<TimestampMicrosecondType>(times)],
    };
    for time in bounds {
        *range = time.map(|time| TimeRange::with(*range, TimestampUs(time))).or(*range);
    }
}

/// A blob that is being written, with its checksums.
struct ChecksummedBlob {
    /// `None` after the segment was finished.
    blob: Option<Box<dyn BlobWriter>>,
    checksums: SegmentChecksums,
}

fn ended() -> io::Error {
    io::Error::other("the segment is ended")
}

impl Write for ChecksummedBlob {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.blob.as_mut().ok_or_else(ended)?.write(bytes)?;
        self.checksums.update(bytes.get(..written).unwrap_or_default());
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.blob.as_mut().ok_or_else(ended)?.flush()
    }
}

fn parquet_error(cause: ParquetError) -> Error {
    match cause {
        ParquetError::External(cause) => match cause.downcast::<io::Error>() {
            Ok(cause) => write_error(*cause),
            Err(cause) => Error::Invalid(format!("rows cannot be written: {cause}")),
        },
        cause => Error::Invalid(format!("rows cannot be written: {cause}")),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, StringArray};

    use super::*;

    /// Returns the number of rows on each page, for `rows` rows in batches of equal size.
    fn pages(text: &str, rows: usize, at_once: usize) -> Vec<usize> {
        let texts: ArrayRef = Arc::new(StringArray::from(vec![text; at_once]));
        let batch = RecordBatch::try_from_iter([("text", texts)]).expect("a batch");
        let mut rest = PendingRows::default();
        let batches = (0..rows).step_by(at_once).map(|start| batch.slice(0, at_once.min(rows - start)));
        let mut pages: Vec<_> = batches.flat_map(|batch| rest.add(&batch)).collect();
        pages.push(rest.parts);
        pages.iter().map(|parts| parts.iter().map(RecordBatch::num_rows).sum()).collect()
    }

    #[test]
    fn pages_of_long_rows_have_fewer_rows() {
        let long = "x".repeat(1024 * 1024 - 4);
        for at_once in [1, 7, 50] {
            assert_eq!(pages("short", 5_000, at_once), [2_048, 2_048, 904]);
            assert_eq!(pages(&long, 300, at_once), [128, 128, 44]);
        }
    }
}
