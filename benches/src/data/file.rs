//! Parquet files: written from generated batches, and read back as the floor of everything that reads them.

use std::{collections::BTreeMap, fs::File, hint::black_box, io::BufWriter, ops::Range, path::Path};

use arrow::{
    array::{Array, AsArray, RecordBatch, RecordBatchReader},
    datatypes::Float64Type,
};
use lineate_types::Hasher;
use parquet::{
    arrow::{
        ArrowWriter,
        arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder},
    },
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

/// What a training set has, whatever the order of its rows.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Summary {
    rows: usize,
    /// For each column of features: its nulls, and the sum of the bits of its values if they are floats.
    features: BTreeMap<String, (usize, u64)>,
}

impl Summary {
    /// Reads a file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn of(path: &Path) -> Result<Self> {
        let mut summary = Self::default();
        for batch in batches(path)? {
            let batch = batch?;
            summary.rows += batch.num_rows();
            let columns = batch.schema_ref().fields().iter().zip(batch.columns());
            for (field, column) in columns.filter(|(field, _)| field.name().contains("__")) {
                let (nulls, sum) = summary.features.entry(field.name().clone()).or_default();
                let floats = column.as_primitive_opt::<Float64Type>().into_iter().flatten().flatten();
                *nulls += column.null_count();
                *sum = floats.fold(*sum, |sum, float| sum.wrapping_add(float.to_bits()));
            }
        }
        Ok(summary)
    }
}

/// Does in one thread what no load can avoid: hashes a file, decodes it, hashes the values, encodes them plainly, and hashes that.
///
/// # Errors
/// The file cannot be read.
pub fn recode(path: &Path) -> Result<()> {
    let mut hasher = Hasher::new();
    hasher.update_reader(File::open(path).map_err(Error::file(path))?).map_err(Error::file(path))?;
    let (batches, mut of_values) = (batches(path)?, Hasher::new());
    let properties = WriterProperties::builder().set_dictionary_enabled(false).build();
    let output = BufWriter::with_capacity(256 * 1024, &mut hasher);
    let mut writer = ArrowWriter::try_new(output, batches.schema(), Some(properties))?;
    for batch in batches {
        let batch = batch?;
        for column in batch.columns() {
            column.to_data().buffers().iter().for_each(|bytes| _ = of_values.update(bytes));
        }
        writer.write(&batch)?;
    }
    writer.close()?;
    black_box([hasher.finalize(), of_values.finalize()]);
    Ok(())
}

fn batches(path: &Path) -> Result<ParquetRecordBatchReader> {
    let file = File::open(path).map_err(Error::file(path))?;
    Ok(ParquetRecordBatchReaderBuilder::try_new(file)?.with_batch_size(BATCH_ROWS).build()?)
}

/// Reads and decodes every column of a file in one thread, and counts its rows.
///
/// # Errors
/// The file cannot be read.
pub fn decode(path: &Path) -> Result<u64> {
    let mut rows = 0;
    for batch in batches(path)? {
        rows += black_box(batch?).num_rows();
    }
    Ok(rows as u64)
}
