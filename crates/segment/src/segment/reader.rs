//! Reads a segment: all keys and times or those of one key, and the columns of selected rows.

mod consecutive;
mod counted;
mod key_rows;
mod row_times;
mod statistics;

use std::{
    ops::Range,
    sync::{Arc, OnceLock},
};

use arrow::{
    array::{
        ArrayRef, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray, UInt32Array, new_null_array,
    },
    compute::{concat_batches, take_record_batch},
    datatypes::{DataType as ArrowType, Field, FieldRef, Schema, SchemaRef},
};
use lineate_storage::blob::BlobStore;
use lineate_types::{EntityKey, TimestampUs, limits};
use parquet::{
    arrow::{
        ProjectionMask,
        arrow_reader::{
            ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
            ParquetRecordBatchReaderBuilder, RowSelection,
        },
        parquet_to_arrow_field_levels,
    },
    file::metadata::{PageIndexPolicy, ParquetMetaData},
};

use super::{
    SegmentCommit, SegmentInfo, TimeRange,
    checked_file::CheckedFile,
    fixed_values::FixedColumn,
    layout::{CREATED_TIME_KEY, EVENT_TIME_KEY, FORMAT_KEY, SEGMENT_FORMAT_VERSION},
    list_pages::CheckedGroups,
    read_ahead::{ReadAhead, pages_of},
};
use crate::{
    Error, Result,
    decoded_bytes::{SAFE_ROWS, row_bytes, varying_bytes},
    key_index::KeyIndex,
    matcher::{Candidate, Visibility, find},
    run::{KeyRef, KeyTable, RowSource, RowTimes, RunKeys, WantedTimes, batches::column_bytes},
    schema::COMMIT_TIME_COLUMN,
};

/// An open segment. Only its footer and the directory of its key index are in memory, until [`Self::hold_keys`] is
/// called.
pub struct Segment {
    info: SegmentInfo,
    file: CheckedFile,
    index: Arc<KeyIndex>,
    metadata: ArrowReaderMetadata,
    /// The number of the first row of each row group, and the number of rows at the end.
    row_group_starts: Vec<u64>,
    event_time: Arc<Field>,
    created_time: Option<Arc<Field>>,
    held_keys: OnceLock<Arc<RunKeys>>,
}

/// The number of rows to decode at a time, if their sizes vary.
const READ_ROWS: usize = 65_536;
/// Gaps between the rows to gather that are decoded with them, at most this many bytes and rows each.
const GAP_BYTES: usize = 1_024;
const GAP_ROWS: usize = 32;
/// The maximum size of one column of a batch, since Arrow's offsets have 32 bits.
const COLUMN_BYTES: usize = i32::MAX as usize;

impl Segment {
    /// Opens a segment of a manifest.
    ///
    /// # Errors
    /// The load is not committed, a blob is missing or cannot be read, or the data is damaged or does not match the
    /// manifest.
    pub fn open(blobs: &dyn BlobStore, info: &SegmentInfo) -> Result<Self> {
        if info.commit == SegmentCommit::Pending {
            return Err(Error::Invalid(format!("the load of segment {} is not committed", info.segment)));
        }
        let index = KeyIndex::open(blobs, &info.key_index)?;
        let blob = blobs.open(&info.segment)?;
        let length = blob.len();
        let file = CheckedFile::new(blob, info.segment, index.checksums().clone());
        if length != info.segment_bytes || length != index.segment_bytes() {
            let (expected, indexed) = (info.segment_bytes, index.segment_bytes());
            return Err(file.corrupt(format!(
                "it has {length} bytes, but its manifest declares {expected} and its key index {indexed}"
            )));
        }
        let options = ArrowReaderOptions::new()
            .with_offset_index_policy(PageIndexPolicy::Required)
            .with_column_index_policy(PageIndexPolicy::Skip);
        let reading = file.for_one_read();
        let metadata = reading.decoding(|| ArrowReaderMetadata::load(&reading, options))?;
        check_layout(metadata.metadata()).map_err(|why| file.corrupt(why))?;
        let mut row_group_starts = vec![0];
        let mut rows = 0_u64;
        for row_group in metadata.metadata().row_groups() {
            rows = rows.saturating_add_signed(row_group.num_rows());
            row_group_starts.push(rows);
        }
        if rows != info.rows || rows != index.rows() || info.keys != index.keys() {
            return Err(file.corrupt(format!("it has {rows} rows, but its manifest declares {}", info.rows)));
        }
        let (event_time, created_time) = time_fields(&metadata).map_err(|why| file.corrupt(why))?;
        Ok(Self {
            info: info.clone(),
            file,
            index: Arc::new(index),
            metadata,
            row_group_starts,
            event_time,
            created_time,
            held_keys: OnceLock::new(),
        })
    }

    /// Returns the description in the manifest.
    pub fn info(&self) -> &SegmentInfo {
        &self.info
    }

    /// Returns the columns of the file.
    pub fn stored_schema(&self) -> &SchemaRef {
        self.metadata.schema()
    }

    /// Returns the latest row of a key that is visible at a time. Reads one block of the key index and, if the segment
    /// contains the key, the pages with its times. After [`Self::hold_keys`], reads nothing.
    ///
    /// # Errors
    /// The segment cannot be read or is damaged.
    pub fn find(
        &self,
        key: &EntityKey,
        at: TimestampUs,
        visibility: &Visibility,
    ) -> Result<Option<Candidate>> {
        let keys = self.keys_of([KeyRef::of(key)])?;
        Ok(find(&keys, key, at, visibility))
    }

    /// Returns the keys and times for some keys, which must be distinct and in ascending order. This is for many
    /// lookups at once, and for spines so small that reading all keys is not worth it. Missing keys are omitted, and
    /// the result may contain additional keys.
    ///
    /// # Errors
    /// The keys are not in ascending order, or the segment cannot be read or is damaged.
    pub fn keys_of<'k>(&self, keys: impl IntoIterator<Item = KeyRef<'k>>) -> Result<Arc<RunKeys>> {
        self.find_keys(keys, WantedTimes::All)
    }

    /// Like [`Self::keys_of`], with some of the times.
    fn find_keys<'k>(
        &self,
        keys: impl IntoIterator<Item = KeyRef<'k>>,
        wanted: WantedTimes<'_>,
    ) -> Result<Arc<RunKeys>> {
        if let Some(held) = self.held_keys.get() {
            return Ok(held.clone());
        }
        let found = self.index.find_all(keys)?;
        let mut table = KeyTable::with_capacity(found.len());
        let mut starts = Vec::with_capacity(found.len() + 1);
        let mut ranges = Vec::with_capacity(found.len());
        let mut total = 0_u32;
        for (key, rows) in found {
            table.push(key)?;
            starts.push(total);
            total = total.saturating_add(rows.count);
            ranges.push(rows.first..rows.first.saturating_add(rows.count));
        }
        starts.push(total);
        if !ranges.is_sorted_by(|a, b| a.end <= b.start) {
            return Err(self.file.corrupt("the rows of its keys overlap"));
        }
        let first_rows = ranges.iter().map(|range| range.start).collect();
        let keys = RunKeys::subset(table, starts, first_rows, self.times(&ranges, wanted)?);
        keys.map(Arc::new).map_err(|cause| self.file.corrupt(cause.to_string()))
    }

    /// Loads all keys and times into memory ([`RunKeys::memory_bytes`]) and keeps them as long as this value lives, so
    /// that lookups need no I/O.
    ///
    /// # Errors
    /// The segment cannot be read or is damaged.
    pub fn hold_keys(&self) -> Result<Arc<RunKeys>> {
        let keys = self.keys()?;
        Ok(self.held_keys.get_or_init(|| keys).clone())
    }

    /// Reads all keys, and some of the times.
    fn all_keys(&self, wanted: WantedTimes<'_>) -> Result<Arc<RunKeys>> {
        if let Some(held) = self.held_keys.get() {
            return Ok(held.clone());
        }
        let (keys, starts) = self.index.load()?;
        // The key index has the same number of rows as the manifest, and counts them in 32 bits.
        let every_row = 0..self.info.rows as u32;
        let times = self.times(std::slice::from_ref(&every_row), wanted)?;
        let keys = RunKeys::new(keys, starts, times);
        keys.map(Arc::new).map_err(|cause| self.file.corrupt(cause.to_string()))
    }

    /// Reads the keys in a range of buckets, and some of the times.
    fn keys_of_buckets(&self, buckets: Range<u16>, wanted: WantedTimes<'_>) -> Result<Arc<RunKeys>> {
        if let Some(held) = self.held_keys.get() {
            return Ok(held.clone());
        }
        if buckets.start <= self.info.first_bucket.0 && self.info.last_bucket.0 < buckets.end {
            return self.all_keys(wanted);
        }
        let (keys, mut starts) = self.index.load_buckets(buckets)?;
        let corrupt = || self.file.corrupt("its key index does not match its rows");
        let (first, end) = starts.first().zip(starts.last()).ok_or_else(corrupt)?;
        let (first, end) = (*first, *end);
        if u64::from(end) > self.info.rows {
            return Err(self.file.corrupt("its key index has more rows than the segment"));
        }
        let rows = first..end;
        let times = self.times(if rows.is_empty() { &[] } else { std::slice::from_ref(&rows) }, wanted)?;
        let first_rows = starts.get(..keys.len()).ok_or_else(corrupt)?.to_vec();
        starts.iter_mut().for_each(|start| *start -= first);
        let keys = RunKeys::subset(keys, starts, first_rows, times);
        keys.map(Arc::new).map_err(|cause| self.file.corrupt(cause.to_string()))
    }

    /// Reads the columns of `schema` for ranges of rows, which must be in ascending order and not empty.
    fn read(&self, ranges: &[Range<u32>], schema: &SchemaRef) -> Result<RecordBatch> {
        let rows: usize = ranges.iter().map(|range| range.len()).sum();
        self.with_columns(schema, &self.decode(ranges, schema)?, rows)
    }

    /// Returns decoded rows with the columns of `schema`.
    fn with_columns(&self, schema: &SchemaRef, stored: &RecordBatch, rows: usize) -> Result<RecordBatch> {
        let columns = schema.fields().iter().map(|field| self.column(field, stored, rows));
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
    }

    /// Returns a column with `rows` rows: the decoded one, the commit time of the manifest, or nulls if the file was
    /// written without it.
    fn column(&self, field: &Field, stored: &RecordBatch, rows: usize) -> Result<ArrayRef> {
        if let Some(column) = stored.column_by_name(field.name()) {
            return match column.data_type() == field.data_type() {
                true => Ok(column.clone()),
                false => Err(Error::Invalid(format!(
                    "column `{}` is stored as {}, but was requested as {}",
                    field.name(),
                    column.data_type(),
                    field.data_type()
                ))),
            };
        }
        match self.info.commit {
            SegmentCommit::At(time) if field.name() == COMMIT_TIME_COLUMN => {
                Ok(Arc::new(TimestampMicrosecondArray::from_value(time.0, rows).with_timezone("UTC")))
            }
            _ if field.is_nullable() => Ok(new_null_array(field.data_type(), rows)),
            _ => Err(Error::Invalid(format!("column `{}` is not in these rows", field.name()))),
        }
    }

    /// Decodes the columns of `schema` that the file has, in the order of the file. Reads only pages that contain a
    /// row of the ranges.
    fn decode(&self, ranges: &[Range<u32>], schema: &SchemaRef) -> Result<RecordBatch> {
        let wanted = |(_, field): &(usize, &Arc<Field>)| schema.column_with_name(field.name()).is_some();
        let (roots, fields): (Vec<usize>, Vec<Arc<Field>>) = self
            .stored_schema()
            .fields()
            .iter()
            .enumerate()
            .filter(wanted)
            .map(|(position, field)| (position, field.clone()))
            .unzip();
        let decoded = Arc::new(Schema::new(fields));
        if roots.is_empty() || ranges.is_empty() {
            return Ok(RecordBatch::new_empty(decoded));
        }
        let (row_groups, selection) = self.select(ranges);
        let rows: usize = ranges.iter().map(|range| range.len()).sum();
        let reading = self.file.for_one_read();
        // If the rows could exceed the 32-bit offsets of a batch, decode a few at a time.
        let varying = varying_bytes(self.metadata.metadata(), &row_groups, |root| roots.contains(&root));
        let rows_at_once = match varying {
            0 => rows.max(1),
            _ if varying <= COLUMN_BYTES as u64 => READ_ROWS,
            _ => SAFE_ROWS,
        };
        let in_turn = match ranges {
            // Each column is decoded at once.
            [all] if varying == 0 => pages_of(self.metadata.metadata(), all, &roots),
            _ => Vec::new(),
        };
        let (file, batch_rows) = (ReadAhead::new(&reading, in_turn), rows.clamp(1, rows_at_once));
        let mut reader =
            reading.decoding(|| self.decoder(file, &roots, row_groups, selection, batch_rows))?;
        let mut batches = Vec::new();
        let mut column_bytes = vec![0; decoded.fields().len()];
        while let Some(batch) = reading.decoding(|| reader.next().transpose())? {
            check_column_bytes(&mut column_bytes, &batch)?;
            batches.push(batch);
        }
        let batch = match batches.as_slice() {
            [batch] => batch.clone(),
            batches => reading.decoding(|| concat_batches(&decoded, batches))?,
        };
        if batch.num_rows() != rows {
            return Err(self
                .file
                .corrupt(format!("only {} of {rows} rows could be decoded", batch.num_rows())));
        }
        Ok(batch)
    }

    /// Returns a decoder for some root columns of the rows that are selected in some row groups.
    fn decoder(
        &self,
        file: ReadAhead,
        roots: &[usize],
        groups: Vec<usize>,
        selection: RowSelection,
        batch_rows: usize,
    ) -> parquet::errors::Result<ParquetRecordBatchReader> {
        let (schema, fields) = (self.metadata.parquet_schema(), self.stored_schema().fields());
        let projection = ProjectionMask::roots(schema, roots.iter().copied());
        if roots.iter().filter_map(|root| fields.get(*root)).any(|field| field.data_type().is_nested()) {
            let levels = parquet_to_arrow_field_levels(schema, projection, Some(fields))?;
            let groups = CheckedGroups { file: Arc::new(file), metadata: self.metadata.metadata(), groups };
            return ParquetRecordBatchReader::try_new_with_row_groups(
                &levels,
                &groups,
                batch_rows,
                Some(selection),
            );
        }
        // The builder reuses the levels of the columns, which take long to find in a wide file.
        ParquetRecordBatchReaderBuilder::new_with_metadata(file, self.metadata.clone())
            .with_projection(projection)
            .with_row_groups(groups)
            .with_row_selection(selection)
            .with_batch_size(batch_rows)
            .build()
    }

    /// The approximate number of rows in a range of buckets.
    fn rows_in(&self, buckets: &Range<u16>) -> u64 {
        let all = self.info.first_bucket.0..self.info.last_bucket.0 + 1;
        let here = all.start.max(buckets.start)..all.end.min(buckets.end);
        self.info.rows * here.len() as u64 / (all.len() as u64).max(1)
    }

    /// The column of the file for a field, if its values can be read one by one.
    fn fixed_column(&self, field: &Field) -> Option<FixedColumn<'_>> {
        let (root, stored) = self.stored_schema().column_with_name(field.name())?;
        let is_same = stored.data_type() == field.data_type();
        is_same.then(|| FixedColumn::new(self.metadata.metadata(), root, stored.data_type())).flatten()
    }

    /// Decodes the columns of `schema` of some rows, in non-decreasing order. Decodes short gaps, too, since skipping them
    /// takes longer.
    fn gather_decoded(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        if schema.fields().is_empty() {
            let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
            return Ok(RecordBatch::try_new_with_options(schema.clone(), Vec::new(), &options)?);
        }
        let gap = (GAP_BYTES / self.row_bytes(schema).max(1)).min(GAP_ROWS) as u32;
        let mut ranges: Vec<Range<u32>> = Vec::new();
        // For each row asked for, its place among the decoded ones.
        let mut places = Vec::with_capacity(rows.len());
        let mut before = 0;
        for row in rows {
            match ranges.last_mut() {
                Some(last) if *row <= last.end.saturating_add(gap) => last.end = last.end.max(*row + 1),
                last => {
                    before += last.map_or(0, |last| last.len() as u32);
                    ranges.push(*row..*row + 1);
                }
            }
            places.push(before + row - ranges.last().map_or(0, |last| last.start));
        }
        let batch = self.read(&ranges, schema)?;
        match batch.num_rows() == rows.len() && places.is_sorted_by(|a, b| a < b) {
            true => Ok(batch),
            false => {
                self.file.for_one_read().decoding(|| take_record_batch(&batch, &UInt32Array::from(places)))
            }
        }
    }

    /// Returns the row groups that contain rows of the ranges, and a selection of these rows.
    fn select(&self, ranges: &[Range<u32>]) -> (Vec<usize>, RowSelection) {
        let mut row_groups = Vec::new();
        let mut selected: Vec<Range<usize>> = Vec::new();
        let mut rows_before = 0_u64;
        let mut ranges = ranges.iter().map(|range| u64::from(range.start)..u64::from(range.end)).peekable();
        for (row_group, bounds) in self.row_group_starts.array_windows().enumerate() {
            let [start, end] = *bounds;
            let mut is_touched = false;
            while let Some(range) = ranges.peek().filter(|range| range.start < end) {
                is_touched = true;
                let here = range.start.max(start)..range.end.min(end);
                let place = |row: u64| (row - start + rows_before) as usize;
                selected.push(place(here.start)..place(here.end));
                if range.end > end {
                    break;
                }
                ranges.next();
            }
            if is_touched {
                row_groups.push(row_group);
                rows_before += end - start;
            }
        }
        let selection = RowSelection::from_consecutive_ranges(selected.into_iter(), rows_before as usize);
        (row_groups, selection)
    }
}

impl RowSource for Segment {
    fn keys(&self) -> Result<Arc<RunKeys>> {
        self.all_keys(WantedTimes::All)
    }

    fn keys_in(&self, buckets: Range<u16>) -> Result<Arc<RunKeys>> {
        self.keys_of_buckets(buckets, WantedTimes::All)
    }

    fn keys_for(&self, keys: &[KeyRef<'_>], wanted: WantedTimes<'_>) -> Result<Arc<RunKeys>> {
        let Some((first, last)) = keys.first().zip(keys.last()) else {
            return self.keys_of_buckets(0..0, wanted);
        };
        let buckets = first.bucket.0..last.bucket.0 + 1;
        // Each key costs a page of times or two, unless the rows of all keys are read in turn.
        let pages = (keys.len() as u64).saturating_mul(2);
        match pages.saturating_mul(limits::SEGMENT_PAGE_ROWS as u64) < self.rows_in(&buckets) {
            true => self.find_keys(keys.iter().copied(), wanted),
            false => self.keys_of_buckets(buckets, wanted),
        }
    }

    fn possible_keys<'k>(&self, keys: &[KeyRef<'k>]) -> Vec<KeyRef<'k>> {
        self.index.possible_keys(keys)
    }

    fn key_rows(&self, keys: &[KeyRef<'_>]) -> Result<Vec<Range<u32>>> {
        match self.held_keys.get() {
            Some(held) => Ok(held.key_rows(keys)),
            None => self.indexed_rows(keys),
        }
    }

    fn keys_with_rows(&self, buckets: Range<u16>) -> Result<(KeyTable, Vec<Range<u32>>)> {
        let (keys, starts) = self.index.load_buckets(buckets)?;
        if starts.last().is_some_and(|end| u64::from(*end) > self.info.rows) {
            return Err(self.file.corrupt("its key index has more rows than the segment"));
        }
        Ok((keys, starts.array_windows().map(|[start, end]| *start..*end).collect()))
    }

    fn row_times(&self, rows: &[Range<u32>], wanted: WantedTimes<'_>) -> Result<RowTimes> {
        match self.held_keys.get() {
            Some(held) => held.times().select(rows),
            None => self.times(rows, wanted),
        }
    }

    fn event_times(&self) -> Option<TimeRange> {
        Some(self.info.event_times)
    }

    fn columns(&self) -> Vec<FieldRef> {
        self.stored_schema().fields().iter().cloned().collect()
    }

    fn row_bytes(&self, schema: &SchemaRef) -> usize {
        let fields = self.stored_schema().fields();
        let is_wanted = |root: usize| {
            fields.get(root).is_some_and(|field| schema.column_with_name(field.name()).is_some())
        };
        usize::try_from(row_bytes(self.metadata.metadata(), is_wanted)).unwrap_or(usize::MAX)
    }

    fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        if let Some(row) = rows.last().filter(|row| u64::from(**row) >= self.info.rows) {
            return Err(Error::Invalid(format!(
                "row {row} does not exist; the segment has {} rows",
                self.info.rows
            )));
        }
        if !rows.is_sorted() {
            return Err(Error::Invalid(
                "the rows to gather from a segment must be in ascending order".to_owned(),
            ));
        }
        let fixed = |field: &FieldRef| self.fixed_column(field);
        let decoded = schema.fields().iter().filter(|field| fixed(field).is_none()).cloned();
        let decoded = Arc::new(Schema::new(decoded.collect::<Vec<_>>()));
        let mut decoded = self.gather_decoded(rows, &decoded)?.columns().to_vec().into_iter();
        let columns = schema.fields().iter().map(|field| match fixed(field) {
            Some(column) => {
                let reading = self.file.for_one_read();
                reading.decoding(|| column.take(&reading, rows))
            }
            None => Ok(decoded.next().expect("invariant: a column is either of fixed width, or was decoded")),
        });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
    }
}

/// Adds the size of each column of a batch to `before`, which contains the sizes of earlier batches.
///
/// # Errors
/// A column is too large for one batch.
fn check_column_bytes(before: &mut [usize], batch: &RecordBatch) -> Result<()> {
    for (bytes, column) in before.iter_mut().zip(batch.columns()) {
        *bytes += column_bytes(column);
        if *bytes > COLUMN_BYTES {
            let (actual, limit) = (*bytes as u64, COLUMN_BYTES as u64);
            return Err(Error::LimitExceeded {
                what: "bytes of a column of rows read together",
                actual,
                limit,
            });
        }
    }
    Ok(())
}

/// Checks what readers take for granted: each row group has a number of rows, and pages for each column.
fn check_layout(metadata: &ParquetMetaData) -> Result<(), &'static str> {
    let columns = metadata.file_metadata().schema_descr().num_columns();
    let fits = metadata.row_groups().iter().enumerate().all(|(number, group)| {
        let index = metadata.page_index_for_row_group(number);
        group.num_rows() >= 0
            && group.num_columns() == columns
            && (0..columns).all(|leaf| index.offset_index(leaf).is_some())
    });
    if fits { Ok(()) } else { Err("its row groups do not match its columns") }
}

/// Returns the fields of the event time and the created time. The metadata of the file contains their names.
fn time_fields(metadata: &ArrowReaderMetadata) -> Result<(Arc<Field>, Option<Arc<Field>>), String> {
    let pairs = metadata.metadata().file_metadata().key_value_metadata();
    let value_of = |key: &str| {
        let pair = pairs.and_then(|pairs| pairs.iter().find(|pair| pair.key == key));
        pair.and_then(|pair| pair.value.as_deref())
    };
    match value_of(FORMAT_KEY) {
        Some(SEGMENT_FORMAT_VERSION) => {}
        Some(other) => {
            return Err(format!("it has format version {other}; this build reads {SEGMENT_FORMAT_VERSION}"));
        }
        None => return Err(format!("its metadata has no `{FORMAT_KEY}`")),
    }
    let field_of = |name: &str| {
        let field = metadata.schema().fields().iter().find(|field| field.name() == name);
        let is_time = |field: &&Arc<Field>| {
            matches!(field.data_type(), ArrowType::Timestamp(arrow::datatypes::TimeUnit::Microsecond, _))
        };
        field.filter(is_time).cloned().ok_or_else(|| format!("its column `{name}` is not a time"))
    };
    let event_time =
        value_of(EVENT_TIME_KEY).ok_or_else(|| format!("its metadata has no `{EVENT_TIME_KEY}`"))?;
    Ok((field_of(event_time)?, value_of(CREATED_TIME_KEY).map(field_of).transpose()?))
}
