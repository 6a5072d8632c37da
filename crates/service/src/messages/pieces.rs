//! Sends content that can be larger than one message.

use bytes::Bytes;
use lineate_proto::v1::Piece;
use lineate_types::limits;

/// Cuts some content into pieces, at least one.
pub(crate) fn cut(content: Bytes) -> impl Iterator<Item = Piece> {
    (0..content.len().max(1)).step_by(limits::CHUNK_BYTES).map(move |start| {
        let end = content.len().min(start + limits::CHUNK_BYTES);
        Piece { data: content.slice(start..end), is_last: end == content.len() }
    })
}
