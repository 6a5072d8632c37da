//! Decodes untrusted Arrow IPC data with limits, and catches panics. Encodes batches.
//!
//! Arrow's decoder trusts the declared lengths and panics on some schemas. So every message is checked before it is
//! decoded: the nesting and number of fields, the number of rows and of elements of every child, and the position and
//! decompressed size of every buffer.
//!
//! Deliberately absent: the stream format before Arrow 0.15 (without continuation markers), big-endian data, tensors,
//! and the meaning of the columns (see `lineate-intake`).

mod batch_writer;
mod check;
mod decoder;
mod stream;

pub use batch_writer::{BatchWriter, EncodedBatch, encode_schema};
pub use decoder::IpcDecoder;
pub use stream::{IpcMessage, decode_ipc_stream, decode_rows, encode_ipc, encode_rows, next_message};

/// The maximum number of dictionary messages in a finite stream.
const DICTIONARIES: usize = 65_536;
/// The maximum number of delta dictionaries in a finite stream.
const DELTAS: usize = 64;

/// The limits of a decoder.
#[derive(Debug, Clone, Copy)]
pub struct IpcLimits {
    /// Rows of one record batch.
    pub rows: usize,
    /// Bytes of the body of one message, both stored and decompressed. Also the limit for all dictionaries together.
    pub bytes: usize,
    /// Fields of the schema, including nested ones.
    pub fields: usize,
    /// Record batches of one stream.
    pub batches: usize,
    /// Dictionary messages of one stream.
    pub dictionaries: usize,
    /// Delta dictionaries of one stream. Each one copies its predecessor.
    pub deltas: usize,
}

impl IpcLimits {
    /// Limits for pushed batches and commands.
    pub const PUSH: Self = Self {
        rows: lineate_types::limits::BATCH_ROWS,
        bytes: 4 * lineate_types::limits::MESSAGE_BYTES,
        fields: 4 * lineate_types::limits::FEATURES_PER_VIEW,
        batches: lineate_types::limits::BATCH_ROWS,
        dictionaries: DICTIONARIES,
        deltas: DELTAS,
    };
    /// Limits for files, whose messages are never stored in the log.
    pub const FILE: Self = Self {
        rows: u32::MAX as usize,
        bytes: lineate_types::limits::INTAKE_MESSAGE_BYTES,
        fields: 4 * lineate_types::limits::FEATURES_PER_VIEW,
        batches: u32::MAX as usize,
        dictionaries: DICTIONARIES,
        deltas: DELTAS,
    };

    /// Limits for a file of a given size. Compressed data can declare much more than its size.
    pub const fn of_file(file_bytes: u64) -> Self {
        let bytes = lineate_types::limits::intake_bytes(file_bytes);
        if bytes < Self::FILE.bytes as u64 {
            Self { bytes: bytes as usize, ..Self::FILE }
        } else {
            Self::FILE
        }
    }

    /// Removes the limits on the number of messages, for streams that may never end, such as those of Flight. The
    /// limits on each message and on the memory between messages remain.
    #[must_use]
    pub const fn open_ended(self) -> Self {
        Self { batches: usize::MAX, dictionaries: usize::MAX, deltas: usize::MAX, ..self }
    }
}
