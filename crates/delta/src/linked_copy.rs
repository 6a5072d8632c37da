//! Copies of segments without their withdrawn rows, for [tables of links](crate::Links).

use std::{fs::File, path::Path};

use arrow::{
    array::{AsArray, BooleanArray},
    compute::filter_record_batch,
    datatypes::TimestampMicrosecondType,
};
use lineate_types::{TimestampUs, Withdrawals};
use parquet::{
    arrow::{ArrowWriter, arrow_reader::ParquetRecordBatchReaderBuilder},
    basic::Compression,
    errors::ParquetError,
    file::properties::WriterProperties,
};

/// The column with the commit time of each row.
const COMMIT_TIME: &str = "__commit_time";
/// A row group ends when it takes this much memory.
const GROUP_BYTES: usize = 64 << 20;

/// Writes the rows of a segment that are not withdrawn to a new file, and syncs it.
pub(crate) fn write(segment: &Path, copy: &Path, withdrawals: &Withdrawals) -> Result<(), ParquetError> {
    let reader = ParquetRecordBatchReaderBuilder::try_new(File::open(segment)?)?;
    let properties = WriterProperties::builder().set_compression(Compression::LZ4_RAW).build();
    let file = lineate_os::create_private_file(copy)?;
    let mut writer = ArrowWriter::try_new(file, reader.schema().clone(), Some(properties))?;
    for batch in reader.build()? {
        let batch = batch?;
        let times = batch.column_by_name(COMMIT_TIME);
        let times = times.and_then(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
        let times =
            times.ok_or_else(|| ParquetError::General(format!("there is no column `{COMMIT_TIME}`")))?;
        let kept = BooleanArray::from_unary(times, |time| !withdrawals.has(TimestampUs(time)));
        writer.write(&filter_record_batch(&batch, &kept)?)?;
        if writer.memory_size() >= GROUP_BYTES {
            writer.flush()?;
        }
    }
    Ok(writer.into_inner()?.sync_all()?)
}

/// Returns the bytes and the rows of a file.
pub(crate) fn size(path: &Path) -> Result<(u64, u64), ParquetError> {
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    let reader = ParquetRecordBatchReaderBuilder::try_new(file)?;
    Ok((bytes, reader.metadata().file_metadata().num_rows().unsigned_abs()))
}
