//! The key index of a segment: a second blob with the position of each key's rows, and checksums of the Parquet file
//! (`docs/formats/segment.md`).
//!
//! Keys are stored in small blocks. An in-memory directory identifies the one block that can contain a key, so a
//! lookup reads little. All bytes are checked against checksums before they are used, so damage causes an error and
//! never a wrong answer.

mod filter;
mod format;
mod reader;
mod writer;

pub use reader::{KeyIndex, KeyRows};
pub use writer::{KeyIndexWriter, SegmentChecksums};

pub(crate) use format::CHECKSUM_BLOCK_BYTES;
