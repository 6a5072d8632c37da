//! Tables as Parquet blobs in row order: the stored spine and the stored output (`docs/formats/training-set-files.md`).

mod column;
mod encoding;
mod outputs;
mod pages;
mod sliced;
#[cfg(test)]
pub(crate) mod tests;

use std::{collections::BTreeSet, io, ops::Range, sync::Arc};

use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use lineate_segment::decoded_bytes::row_bytes;
use lineate_storage::blob::{BlobFile, BlobInfo, BlobStore, BlobWriter};
use lineate_types::{Hash, limits};
use parquet::{
    arrow::{
        ArrowWriter, ProjectionMask,
        arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder},
    },
    errors::ParquetError,
    file::{
        metadata::{ColumnChunkMetaData, KeyValue, PageIndexPolicy, RowGroupMetaData},
        properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder, WriterVersion},
        reader::{ChunkReader, Length},
        statistics::Statistics,
        writer::{SerializedFileWriter, SerializedRowGroupWriter},
    },
};

use crate::{Error, Result};
pub(crate) use column::{ColumnEncoder, EncodedColumn};
pub(crate) use outputs::{FileSizes, OutputFiles};
pub(crate) use sliced::SlicedEncoder;

/// Rows of one batch that is read, at most.
const READ_ROWS: usize = 65_536;
/// Bytes of one batch of a stored table. They stay in the CPU cache until they are encoded for a client.
const READ_BYTES: u64 = 1024 * 1024;
/// Rows of one batch of a stored table with very many columns. Reading fewer of each column at a time would take longer.
const WIDE_ROWS: usize = 4_096;

/// Bytes of one page, and of the dictionary of a column.
const PAGE_BYTES: usize = 1024 * 1024;
/// Rows of one page.
const PAGE_ROWS: usize = 20_000;
/// The number of rows between two checks of the page limits.
const WRITE_ROWS: usize = 1_024;
/// The `created_by` field of Parquet, without the release.
const CREATED_BY: &str = "lineate";

/// The writer settings, without those that depend on the values of a column ([`encoding`]). Defaults are set explicitly, because a
/// later version of the library may change them.
fn settings() -> WriterPropertiesBuilder {
    WriterProperties::builder()
        .set_writer_version(WriterVersion::PARQUET_1_0)
        .set_created_by(CREATED_BY.to_owned())
        .set_dictionary_page_size_limit(PAGE_BYTES)
        .set_data_page_size_limit(PAGE_BYTES)
        .set_data_page_row_count_limit(PAGE_ROWS)
        .set_write_batch_size(WRITE_ROWS)
        .set_statistics_enabled(EnabledStatistics::Chunk)
}

/// A Parquet blob being written, row group by row group.
pub(crate) struct TableWriter {
    parquet: SerializedFileWriter<TableBlob>,
    rows: u64,
}

/// A row group being written, column by column.
pub(crate) struct RowGroup<'t> {
    parquet: SerializedRowGroupWriter<'t, TableBlob>,
    rows: &'t mut u64,
}

impl TableWriter {
    /// Begins a table.
    ///
    /// # Errors
    /// Parquet does not support a type, or the blob cannot be written.
    pub(crate) fn new(blobs: &dyn BlobStore, schema: SchemaRef) -> Result<Self> {
        let blob = TableBlob(Some(blobs.writer()?));
        let writer = ArrowWriter::try_new(blob, schema, Some(settings().build()));
        let (parquet, _) = writer.and_then(ArrowWriter::into_serialized_writer).map_err(write_error)?;
        Ok(Self { parquet, rows: 0 })
    }

    /// Begins the next row group.
    pub(crate) fn row_group(&mut self) -> Result<RowGroup<'_>> {
        let parquet = self.parquet.next_row_group().map_err(write_error)?;
        Ok(RowGroup { parquet, rows: &mut self.rows })
    }

    /// Adds a text to the metadata of the file.
    pub(crate) fn note(&mut self, key: &str, text: String) {
        self.parquet.append_key_value_metadata(KeyValue::new(key.to_owned(), text));
    }

    /// Rows so far.
    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// The columns that have at least one non-null value so far. Nested columns always count.
    pub(crate) fn columns_with_values(&self) -> impl Iterator<Item = &String> {
        let chunks = self.parquet.flushed_row_groups().iter().flat_map(RowGroupMetaData::columns);
        let has_values = |chunk: &&ColumnChunkMetaData| {
            let nulls = chunk.statistics().and_then(Statistics::null_count_opt);
            let is_nested = chunk.column_path().parts().len() > 1;
            is_nested || nulls.is_none_or(|nulls| nulls < chunk.num_values().unsigned_abs())
        };
        chunks.filter(has_values).filter_map(|chunk| chunk.column_path().parts().first())
    }

    /// Finishes the table. Returns the durable blob and its number of rows.
    pub(crate) fn finish(mut self) -> Result<(BlobInfo, u64)> {
        // Do not use `into_inner`: it would convert an I/O error to text.
        self.parquet.finish().map_err(write_error)?;
        let blob = self.parquet.inner_mut().0.take().ok_or_else(ended)?;
        Ok((blob.finish()?, self.rows))
    }
}

impl RowGroup<'_> {
    /// Writes the next column.
    ///
    /// # Errors
    /// Its row count differs from that of the previous columns, or the blob cannot be written.
    pub(crate) fn push(&mut self, column: EncodedColumn) -> Result<()> {
        column.append_to(&mut self.parquet).map_err(write_error)
    }

    /// Ends the row group, which must have all columns.
    pub(crate) fn finish(self) -> Result<()> {
        let written = self.parquet.close().map_err(write_error)?;
        *self.rows += written.num_rows().unsigned_abs();
        Ok(())
    }
}

fn ended() -> Error {
    Error::Invalid("the table is ended".to_owned())
}

/// A blob that can be taken out of the Parquet writer at the end.
struct TableBlob(Option<Box<dyn BlobWriter>>);

impl TableBlob {
    fn blob(&mut self) -> io::Result<&mut Box<dyn BlobWriter>> {
        self.0.as_mut().ok_or_else(|| io::Error::other("the table is ended"))
    }
}

impl io::Write for TableBlob {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.blob()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.blob()?.flush()
    }
}

/// A table blob, read in row order.
pub(crate) struct TableReader {
    pub(crate) schema: SchemaRef,
    pub(crate) batches: ParquetRecordBatchReader,
}

/// Reads a table blob in small batches: all columns, or some in the order of the table, and all rows or a range of them. The schema always
/// has all columns.
///
/// # Errors
/// The blob is missing or not a Parquet file.
pub(crate) fn read_table(
    blobs: &dyn BlobStore,
    hash: &Hash,
    columns: Option<&[usize]>,
    rows: Option<Range<usize>>,
) -> Result<TableReader> {
    let file = BlobChunks(blobs.open(hash)?);
    let damaged = |cause: ParquetError| Error::Output(format!("blob {hash}: {cause}"));
    // With the page offsets, each page takes a single read.
    let options = ArrowReaderOptions::new().with_offset_index_policy(PageIndexPolicy::Optional);
    let builder = ParquetRecordBatchReaderBuilder::try_new_with_options(file, options).map_err(damaged)?;
    let schema = builder.schema().clone();
    let mask = match columns {
        Some(columns) => ProjectionMask::roots(builder.parquet_schema(), columns.iter().copied()),
        None => ProjectionMask::all(),
    };
    let wanted: Option<BTreeSet<usize>> = columns.map(|columns| columns.iter().copied().collect());
    let is_wanted = |column: usize| wanted.as_ref().is_none_or(|wanted| wanted.contains(&column));
    let at_once = cached_rows(row_bytes(builder.metadata(), is_wanted));
    let mut builder = builder.with_projection(mask).with_batch_size(at_once);
    if let Some(rows) = rows {
        builder = builder.with_offset(rows.start).with_limit(rows.len());
    }
    let batches = builder.build().map_err(damaged)?;
    Ok(TableReader { schema, batches })
}

/// Rows of one batch that is read, given the size of a row. It has about [`limits::TRAINING_BATCH_BYTES`].
pub(crate) fn batch_rows(row_bytes: u64) -> usize {
    let rows = limits::TRAINING_BATCH_BYTES as u64 / row_bytes.max(1);
    usize::try_from(rows).unwrap_or(READ_ROWS).clamp(1, READ_ROWS)
}

/// The same for a stored table, whose batches have about [`READ_BYTES`].
fn cached_rows(row_bytes: u64) -> usize {
    let rows = usize::try_from(READ_BYTES / row_bytes.max(1)).unwrap_or(READ_ROWS);
    batch_rows(row_bytes).min(rows.max(WIDE_ROWS))
}

fn write_error(cause: ParquetError) -> Error {
    match cause {
        ParquetError::External(cause) => match cause.downcast::<io::Error>() {
            Ok(cause) => lineate_storage::Error::io("write a table to", "the blob store", *cause).into(),
            Err(cause) => Error::Invalid(format!("the table cannot be written: {cause}")),
        },
        cause => Error::Invalid(format!("the table cannot be written as Parquet: {cause}")),
    }
}

/// A blob as input of the Parquet reader.
pub(crate) struct BlobChunks(pub(crate) Arc<dyn BlobFile>);

impl Length for BlobChunks {
    fn len(&self) -> u64 {
        self.0.len()
    }
}

impl ChunkReader for BlobChunks {
    type T = BlobReader;

    fn get_read(&self, start: u64) -> parquet::errors::Result<BlobReader> {
        Ok(BlobReader { file: self.0.clone(), at: start })
    }

    fn get_bytes(&self, start: u64, length: usize) -> parquet::errors::Result<Bytes> {
        // These are pages, which are dropped when they are decoded.
        self.0.read_scratch(start, length).map_err(|cause| ParquetError::External(Box::new(cause)))
    }
}

pub(crate) struct BlobReader {
    file: Arc<dyn BlobFile>,
    at: u64,
}

impl io::Read for BlobReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.file.len().saturating_sub(self.at)).unwrap_or(usize::MAX);
        let length = left.min(into.len());
        let bytes = self.file.read_at(self.at, length).map_err(io::Error::other)?;
        if let Some(into) = into.get_mut(..length) {
            into.copy_from_slice(&bytes);
        }
        self.at += length as u64;
        Ok(length)
    }
}
