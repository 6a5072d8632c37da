//! Parquet files: written from generated batches, and read back as the floor of everything that reads them.

use std::{collections::BTreeMap, fs::File, ops::Range, path::Path};

use arrow::array::{Array, RecordBatch};
use parquet::{
    arrow::{ArrowWriter, arrow_reader::ParquetRecordBatchReaderBuilder},
    basic::Compression,
    file::properties::WriterProperties,
};

use crate::{Error, Result};

/// Rows of one decoded batch.
const BATCH_ROWS: usize = 8_192;

/// Writes batches into one file, as most tools would: Snappy, defaults otherwise.
///
/// # Errors
/// The file cannot be written.
pub fn write(path: &Path, mut batches: impl Iterator<Item = Result<RecordBatch>>) -> Result<u64> {
    let file = File::create(path).map_err(Error::file(path))?;
    let Some(first) = batches.next().transpose()? else { return Ok(0) };
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(file, first.schema(), Some(properties))?;
    writer.write(&first)?;
    let mut rows = first.num_rows();
    for batch in batches {
        let batch = batch?;
        writer.write(&batch)?;
        rows += batch.num_rows();
    }
    writer.close()?;
    Ok(rows as u64)
}

/// Copies a file, and moves its first rows to the end.
///
/// # Errors
/// A file cannot be read or written.
pub fn rotate(from: &Path, to: &Path, rows: usize) -> Result<u64> {
    let open = || -> Result<_> {
        let file = File::open(from).map_err(Error::file(from))?;
        Ok(ParquetRecordBatchReaderBuilder::try_new(file)?.with_batch_size(BATCH_ROWS))
    };
    let (rest, first) = (open()?.with_offset(rows).build()?, open()?.with_limit(rows).build()?);
    write(to, rest.chain(first).map(|batch| Ok(batch?)))
}

/// Reads some rows of a file as one batch. `wanted` chooses them, given the number of all.
///
/// # Errors
/// The file cannot be read, or no row is wanted.
pub fn rows(path: &Path, wanted: impl FnOnce(usize) -> Range<usize>) -> Result<RecordBatch> {
    let file = ParquetRecordBatchReaderBuilder::try_new(File::open(path).map_err(Error::file(path))?)?;
    let wanted = wanted(file.metadata().file_metadata().num_rows() as usize);
    let mut reader = file.with_offset(wanted.start).with_batch_size(wanted.len()).build()?;
    Ok(reader.next().ok_or_else(|| Error::Wrong(format!("`{}` lacks rows", path.display())))??)
}

/// Counts the rows of a file, and the nulls of each column.
///
/// # Errors
/// The file cannot be read.
pub fn nulls(path: &Path) -> Result<(u64, BTreeMap<String, u64>)> {
    let file = File::open(path).map_err(Error::file(path))?;
    let (mut rows, mut nulls) = (0, BTreeMap::new());
    for batch in ParquetRecordBatchReaderBuilder::try_new(file)?.with_batch_size(BATCH_ROWS).build()? {
        let batch = batch?;
        rows += batch.num_rows() as u64;
        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            *nulls.entry(field.name().clone()).or_default() += column.null_count() as u64;
        }
    }
    Ok((rows, nulls))
}

/// Reads and decodes every column of a file in one thread, and counts its rows.
///
/// # Errors
/// The file cannot be read.
pub fn decode(path: &Path) -> Result<u64> {
    let file = File::open(path).map_err(Error::file(path))?;
    let reader = ParquetRecordBatchReaderBuilder::try_new(file)?.with_batch_size(BATCH_ROWS).build()?;
    let mut rows = 0;
    for batch in reader {
        rows += std::hint::black_box(batch?).num_rows();
    }
    Ok(rows as u64)
}
