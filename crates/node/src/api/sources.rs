//! What the readers of sources hand over, and what is known about a source.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
pub use lineate_replica::api::{SourceState, SourceStatus};
use lineate_types::TimestampUs;

/// Messages or rows of a source, in its order. There is an envelope for each.
#[derive(Debug, Clone)]
pub struct Messages {
    /// Where each is from.
    pub envelopes: Vec<Envelope>,
    /// What each says.
    pub content: Content,
}

/// The content of some messages.
#[derive(Debug, Clone)]
pub enum Content {
    /// What should be one JSON object each. Anything else is rejected.
    Json(Vec<Bytes>),
    /// One row each. A boolean column `__deleted` marks deletions.
    Arrow(RecordBatch),
    /// They are rejected: why, and their bytes if they have any.
    Unreadable(Vec<(String, Option<Bytes>)>),
}

/// What a table had of a row before. It tells old rows of an erased key from new ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RowHistory {
    /// Nothing that the reader knows of.
    #[default]
    Unknown,
    /// It is the result of an update, or the deletion of what that replaces.
    Updated,
    /// The table had exactly this row.
    Repeated,
    /// It is the deletion of a row that the table no longer has.
    Removed,
    /// It is not written, and only shows which erased keys the table has.
    Surveyed,
}

/// When a row keeps the created time that it states, instead of getting the time of its envelope.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RowTiming {
    /// Always.
    #[default]
    Stated,
    /// If it is later than all stored versions of the row.
    Latest,
    /// The same, but there must be one.
    Changed,
}

/// What a source knows about a message beside its content.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Envelope {
    /// Its key in the view of rejected messages. No other message of the source has it. A message of a topic gets it only when it is
    /// rejected: `TOPIC/PARTITION/OFFSET`.
    pub place: String,
    /// The timestamp of the message, the cursor of the row, or the time of its snapshot or table version.
    pub time: Option<TimestampUs>,
    /// Its partition and its offset, if it is from a topic.
    pub offset: Option<(i32, i64)>,
    /// Its key, if it is from a topic and has one.
    pub key: Option<Bytes>,
    /// What a registry's serializer has put into a header instead of before the key.
    pub key_schema_id: Option<Bytes>,
    /// If the source needs the key, and that names a schema of a registry: its JSON, or why it cannot be decoded.
    pub decoded_key: Option<Result<Bytes, String>>,
    /// The name of its record of Avro or its message of Protobuf, without the namespace.
    pub schema: Option<Arc<str>>,
    /// Whether it is a row that a version of a Delta table adds, and that replaces none.
    pub is_inserted: bool,
    /// Whether it deletes a state that may be dated ahead, and its Delta table has no earlier row of that key.
    pub ends_earlier_states: bool,
    /// What its table had of it before.
    pub history: RowHistory,
    /// Whether the created time that it states can be used.
    pub timing: RowTiming,
}
