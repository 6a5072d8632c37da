//! Sends content that can be larger than one message.

use arrow::{array::RecordBatch, datatypes::Schema, error::ArrowError, ipc::writer::StreamWriter};
use bytes::Bytes;
use lineate_proto::v1::Piece;
use lineate_segment::run::batch_bytes;
use lineate_types::limits;

/// The size of the rows that are encoded at a time, roughly.
const ENCODED_BYTES: usize = 4 * 1024 * 1024;

/// Cuts some content into pieces, at least one.
pub(crate) fn cut(content: Bytes) -> impl Iterator<Item = Piece> {
    (0..content.len().max(1)).step_by(limits::CHUNK_BYTES).map(move |start| {
        let end = content.len().min(start + limits::CHUNK_BYTES);
        Piece { data: content.slice(start..end), is_last: end == content.len() }
    })
}

/// Splits rows into parts of about [`ENCODED_BYTES`].
pub(crate) fn parts(rows: &RecordBatch) -> impl Iterator<Item = RecordBatch> {
    let all = rows.num_rows();
    let at_once = all.div_ceil(batch_bytes(rows).div_ceil(ENCODED_BYTES).max(1)).max(1);
    (0..all).step_by(at_once).map(move |first| rows.slice(first, at_once.min(all - first)))
}

/// Encodes rows as an Arrow stream of their own.
pub(crate) fn encode(rows: &RecordBatch) -> lineate_training::Result<Bytes> {
    let write = |schema: &Schema| -> Result<Vec<u8>, ArrowError> {
        let mut writer = StreamWriter::try_new(Vec::new(), schema)?;
        writer.write(rows)?;
        writer.into_inner()
    };
    Ok(write(rows.schema_ref())?.into())
}
