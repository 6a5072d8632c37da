//! Reads Parquet files in batches of limited decoded size.

use std::{
    io::{BufReader, Read},
    sync::Arc,
};

use arrow::{
    array::{Array, AsArray, RecordBatch},
    datatypes::{DataType, Schema},
    error::ArrowError,
};
use bytes::Bytes;
use lineate_segment::{decoded_bytes::row_bytes, run::column_bytes};
use lineate_storage::catch_panic;
use lineate_types::{limits, phrase};
use parquet::{
    arrow::arrow_reader::{
        ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
    },
    basic::{Compression, Type},
    errors::ParquetError,
    file::{
        metadata::{ColumnChunkMetaData, FileMetaData, ParquetMetaData, RowGroupMetaData},
        reader::{ChunkReader, Length},
    },
};

use super::{ForeignFile, TypedBatches, batch_sizer::BatchSizer, parquet_types};
use crate::{Error, Result};

/// The first and the last bytes of every Parquet file.
const MAGIC: &[u8] = b"PAR1";
/// The size of both magics and the footer length.
const LEAST_BYTES: u64 = 12;

pub(super) fn open(file: &ForeignFile) -> Result<TypedBatches> {
    check_ends(file)?;
    let metadata = read_footer(file)?;
    check_codecs(metadata.metadata())?;
    check_expansion(metadata.metadata(), file.bytes())?;
    let (metadata, losses) = parquet_types::choose(file, metadata)?;
    let schema = metadata.schema().clone();
    let total_rows = metadata.metadata().row_groups().iter().map(rows_of);
    let total_rows = total_rows.fold(0, u64::saturating_add);
    // A decoder has a fixed batch size. So each change opens another one, which decodes the first pages again.
    let sizer = match fixed_row_bytes(&schema) {
        Some(bytes) => BatchSizer::of_known_size(limits::INTAKE_BATCH_BYTES / bytes.max(1)),
        None if fits_into_a_batch(metadata.metadata(), total_rows) => BatchSizer::of_known_size(usize::MAX),
        None => BatchSizer::new(most_rows(metadata.metadata())),
    };
    let mut batches = Batches { file: file.clone(), metadata, sizer, rows: 0, total_rows, reader: None };
    batches.reader = Some(batches.open()?);
    Ok(TypedBatches { schema, batches: Box::new(batches), total_rows: Some(total_rows), losses })
}

/// Reads the footer, and counts the rows if only the row groups declare them, as with some writers.
fn read_footer(file: &ForeignFile) -> Result<ArrowReaderMetadata> {
    let found = guarded(|| ArrowReaderMetadata::load(file, ArrowReaderOptions::new()))?;
    let (whole, groups) = (found.metadata().file_metadata(), found.metadata().row_groups());
    let rows = groups.iter().map(RowGroupMetaData::num_rows).fold(0, i64::saturating_add);
    if whole.num_rows() != 0 || rows <= 0 {
        return Ok(found);
    }
    let whole = FileMetaData::new(
        whole.version(),
        rows,
        whole.created_by().map(str::to_owned),
        whole.key_value_metadata().cloned(),
        whole.schema_descr_ptr(),
        whole.column_orders().cloned(),
    );
    let counted = Arc::new(ParquetMetaData::new(whole, groups.to_vec()));
    guarded(|| ArrowReaderMetadata::try_new(counted, ArrowReaderOptions::new()))
}

fn check_ends(file: &ForeignFile) -> Result<()> {
    let tail = file.bytes().checked_sub(MAGIC.len() as u64).filter(|_| file.bytes() >= LEAST_BYTES);
    let complete = match tail {
        Some(offset) => file.read_at(offset, MAGIC.len())?.as_ref() == MAGIC,
        None => false,
    };
    if complete { Ok(()) } else { Err(Error::Format("the parquet file is truncated".into())) }
}

/// Checks before decoding that all compression codecs are supported.
fn check_codecs(metadata: &ParquetMetaData) -> Result<()> {
    let columns = metadata.row_groups().iter().flat_map(|group| group.columns());
    let odd = |codec: Compression| match codec {
        Compression::LZO => Some("lzo"),
        _ => None,
    };
    match columns.map(|column| column.compression()).find_map(odd) {
        Some(codec) => Err(Error::Format(phrase!(
            "the parquet file is compressed with {codec}; write it with snappy, zstd, gzip, brotli or lz4"
        ))),
        None => Ok(()),
    }
}

/// Rejects a row group that decompresses to much more than the size of the file. This is checked here because pages
/// are decompressed before the first row is available.
fn check_expansion(metadata: &ParquetMetaData, file_bytes: u64) -> Result<()> {
    let limit = limits::intake_bytes(file_bytes);
    let decompressed = |group: &RowGroupMetaData| {
        let columns = group.columns().iter().map(|column| column.uncompressed_size().max(0).unsigned_abs());
        columns.fold(0, u64::saturating_add)
    };
    match metadata.row_groups().iter().map(decompressed).max() {
        Some(actual) if actual > limit => {
            Err(Error::LimitExceeded { what: "bytes of a decompressed row group", actual, limit })
        }
        _ => Ok(()),
    }
}

/// Returns the size of a row in memory, if all rows have the same size.
fn fixed_row_bytes(schema: &Schema) -> Option<usize> {
    let width = |data_type: &DataType| match data_type {
        DataType::Boolean => Some(1),
        other => other.primitive_width(),
    };
    schema.fields().iter().map(|field| width(field.data_type())).sum()
}

/// Returns true if all rows together are small enough for a batch, according to the metadata. Older writers do not declare the size of
/// texts. If the metadata is wrong, the file is read like one with long rows behind short ones.
fn fits_into_a_batch(metadata: &ParquetMetaData, total_rows: u64) -> bool {
    let declares_size = |column: &ColumnChunkMetaData| {
        column.column_type() != Type::BYTE_ARRAY || column.unencoded_byte_array_data_bytes().is_some()
    };
    // The average size of a row is rounded down.
    let bytes = row_bytes(metadata, |_| true).saturating_add(1).saturating_mul(total_rows);
    let mut columns = metadata.row_groups().iter().flat_map(|group| group.columns());
    bytes <= limits::INTAKE_BATCH_BYTES as u64 && columns.all(declares_size)
}

/// Returns how many rows of average size fit into a batch, according to the metadata.
fn most_rows(metadata: &ParquetMetaData) -> usize {
    let rows = limits::INTAKE_BATCH_BYTES as u64 / row_bytes(metadata, |_| true).max(1);
    usize::try_from(rows).unwrap_or(usize::MAX)
}

/// Returns the declared number of rows of a row group.
fn rows_of(group: &RowGroupMetaData) -> u64 {
    group.num_rows().max(0).unsigned_abs()
}

/// The batches of a file. There are none after an error.
struct Batches {
    file: ForeignFile,
    metadata: ArrowReaderMetadata,
    sizer: BatchSizer,
    /// The number of rows read so far.
    rows: u64,
    /// The number of rows in all row groups.
    total_rows: u64,
    reader: Option<Reader>,
}

/// A decoder for the remaining rows, with a fixed batch size.
struct Reader {
    batches: ParquetRecordBatchReader,
    batch_rows: usize,
}

impl Batches {
    /// Opens a decoder for the remaining rows. Rows that were already read are skipped without decoding them.
    fn open(&self) -> Result<Reader> {
        let mut passed_over = self.rows;
        let groups = self.metadata.metadata().row_groups().iter().enumerate();
        let left = groups.skip_while(|(_, group)| {
            let rows = rows_of(group);
            let is_over = rows <= passed_over;
            passed_over -= if is_over { rows } else { 0 };
            is_over
        });
        let left: Vec<usize> = left.map(|(number, _)| number).collect();
        let batch_rows = self.sizer.rows();
        let batches = guarded(|| {
            ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.clone(), self.metadata.clone())
                .with_row_groups(left)
                .with_offset(usize::try_from(passed_over).unwrap_or(usize::MAX))
                .with_batch_size(batch_rows)
                .build()
        })?;
        Ok(Reader { batches, batch_rows })
    }

    /// Returns the next batch. Opens a new decoder if the batch size has changed.
    fn step(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            let mut reader = match self.reader.take() {
                Some(reader) if reader.batch_rows == self.sizer.rows() => reader,
                _ => self.open()?,
            };
            match guarded(|| reader.batches.next().transpose()) {
                Ok(Some(batch)) => {
                    self.rows += batch.num_rows() as u64;
                    self.sizer.record(batch.num_rows(), own_bytes(&batch));
                    self.reader = Some(reader);
                    return Ok(Some(batch));
                }
                // If the last pages of a column are missing, the decoder stops early and reports no error.
                Ok(None) if self.rows != self.total_rows => {
                    return Err(Error::Format(phrase!(
                        "the parquet file is damaged: it declares {} rows, but has {}",
                        self.total_rows,
                        self.rows
                    )));
                }
                Ok(None) => return Ok(None),
                // A batch that exceeds the 32-bit offsets of Arrow causes the same error as damaged data. So try again
                // with fewer rows.
                Err(cause) if !self.sizer.shrink(reader.batch_rows) => return Err(cause),
                Err(_) => {}
            }
        }
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}

/// Returns the size of the rows in a batch, without dictionaries and pages that are shared between batches.
fn own_bytes(batch: &RecordBatch) -> usize {
    let lengths = |views: &[u128]| views.iter().map(|view| size_of::<u128>() + (*view as u32) as usize).sum();
    let bytes = batch.columns().iter().map(|column| match column.data_type() {
        DataType::Dictionary(..) => column.len() * size_of::<u32>(),
        DataType::Utf8View => column.as_string_view_opt().map_or(0, |column| lengths(column.views())),
        DataType::BinaryView => column.as_binary_view_opt().map_or(0, |column| lengths(column.views())),
        _ => column_bytes(column),
    });
    bytes.sum()
}

/// The description of an error in Parquet data, from the Parquet or the Arrow reader.
pub(super) trait Damage {
    fn why(self) -> String;
}

impl Damage for ParquetError {
    fn why(self) -> String {
        self.to_string()
    }
}

impl Damage for ArrowError {
    fn why(self) -> String {
        self.to_string()
    }
}

/// Runs the Parquet decoder, and converts panics on malicious input to errors.
pub(super) fn guarded<T, E: Damage>(decode: impl FnOnce() -> std::result::Result<T, E>) -> Result<T> {
    match catch_panic(decode) {
        Ok(Ok(decoded)) => Ok(decoded),
        Ok(Err(cause)) => Err(Error::Format(phrase!("the parquet file is damaged: {}", cause.why()))),
        Err(_) => Err(Error::Format("the parquet file is damaged: it cannot be decoded".into())),
    }
}

impl Length for ForeignFile {
    fn len(&self) -> u64 {
        self.bytes()
    }
}

impl ChunkReader for ForeignFile {
    type T = Box<dyn Read + Send>;

    fn get_read(&self, start: u64) -> parquet::errors::Result<Self::T> {
        Ok(Box::new(BufReader::new(self.reader(start))))
    }

    fn get_bytes(&self, start: u64, length: usize) -> parquet::errors::Result<Bytes> {
        self.read_at(start, length).map_err(|cause| ParquetError::External(Box::new(cause)))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, BooleanArray, Int64Array, StringArray};
    use parquet::{
        arrow::ArrowWriter,
        file::properties::{EnabledStatistics, WriterProperties},
    };

    use super::*;

    fn first_rows(column: ArrayRef, statistics: EnabledStatistics) -> usize {
        let number: ArrayRef = Arc::new(Int64Array::from_iter_values(0..column.len() as i64));
        let rows = RecordBatch::try_from_iter([("number", number), ("other", column)]).expect("a table");
        let mut bytes = Vec::new();
        let properties = WriterProperties::builder().set_statistics_enabled(statistics).build();
        let mut writer = ArrowWriter::try_new(&mut bytes, rows.schema(), Some(properties)).expect("a writer");
        writer.write(&rows).expect("memory");
        writer.close().expect("memory");
        let mut file = open(&ForeignFile::from_bytes("rows.parquet", bytes.into())).expect("a Parquet file");
        file.batches.next().expect("a batch").expect("has rows").num_rows()
    }

    #[test]
    fn rows_are_counted_if_only_the_row_groups_declare_them() {
        let number: ArrayRef = Arc::new(Int64Array::from_iter_values(0..6));
        let rows = RecordBatch::try_from_iter([("number", number)]).expect("a table");
        let mut bytes = Vec::new();
        let mut writer = ArrowWriter::try_new(&mut bytes, rows.schema(), None).expect("a writer");
        writer.write(&rows).expect("memory");
        writer.close().expect("memory");
        // In Thrift: the next field is the integer 6, and the one behind it a list of one struct.
        let count = bytes.windows(4).position(|field| field == [0x16, 12, 0x19, 0x1c]).expect("the count");
        bytes[count + 1] = 0;
        let file = ForeignFile::from_bytes("rows.parquet", bytes.into());
        let declared = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()).expect("a footer");
        assert_eq!(declared.metadata().file_metadata().num_rows(), 0);
        let read = open(&file).expect("opens").batches.next().expect("a batch").expect("has rows");
        assert_eq!(read.columns(), rows.columns());
    }

    #[test]
    fn only_rows_of_unknown_size_begin_with_a_small_batch() {
        let marks: ArrayRef = Arc::new(BooleanArray::from(vec![true; 20_000]));
        let texts: ArrayRef = Arc::new(StringArray::from(vec!["x"; 20_000]));
        assert_eq!(first_rows(marks, EnabledStatistics::None), 16_384);
        assert_eq!(first_rows(texts.clone(), EnabledStatistics::Chunk), 16_384);
        assert_eq!(first_rows(texts, EnabledStatistics::None), 64, "their size is not declared");
    }
}
