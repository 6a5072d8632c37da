//! Content that can be larger than one message.

use bytes::{Bytes, BytesMut};
use lineate_proto::v1::Piece;
use lineate_types::limits;

use crate::{Error, Result};

/// The most bytes that are joined: the limit of protobuf on a message.
const JOINED_BYTES: usize = i32::MAX as usize;

/// Cuts some content into pieces, at least one.
pub(crate) fn cut(content: Bytes) -> impl Iterator<Item = Piece> {
    (0..content.len().max(1)).step_by(limits::CHUNK_BYTES).map(move |start| {
        let end = content.len().min(start + limits::CHUNK_BYTES);
        Piece { data: content.slice(start..end), is_last: end == content.len() }
    })
}

/// The pieces of some content that have arrived.
#[derive(Default)]
pub(crate) struct Joiner(BytesMut);

impl Joiner {
    /// Adds a piece. Returns the content if it was the last one.
    pub(crate) fn add(&mut self, piece: &Piece) -> Result<Option<Bytes>> {
        if self.0.len() + piece.data.len() > JOINED_BYTES {
            return Err(Error::answer(format!("its pieces have more than {JOINED_BYTES} bytes")));
        }
        self.0.extend_from_slice(&piece.data);
        Ok(piece.is_last.then(|| std::mem::take(&mut self.0).freeze()))
    }

    /// Checks that no piece is missing.
    pub(crate) fn finish(&self) -> Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(Error::answer("it ended before its last piece")) }
    }
}
