//! Conversions to and from the parts of messages that several operations have.

pub mod parse;
pub(crate) mod pieces;
pub(crate) mod value_lists;

use arrow::{datatypes::Schema, ipc::writer::IpcWriteOptions};
use arrow_flight::{IpcMessage, SchemaAsIpc};
use lineate_ledger::merkle::TreeHash;
use lineate_node::api::{Notice, NoticeKind, Progress};
use lineate_proto::v1::{self, Checkpoint, notice::Kind, progress::Unit};
use lineate_state::meta::LedgerState;
use lineate_types::HasKind;

use crate::Result;

/// Notices as messages.
pub(crate) fn notices(notices: Vec<Notice>) -> Vec<v1::Notice> {
    let kind = |kind| match kind {
        NoticeKind::Ignored => Kind::Ignored,
        NoticeKind::Renamed => Kind::Renamed,
        NoticeKind::Converted => Kind::Converted,
        NoticeKind::Empty => Kind::Empty,
        NoticeKind::Replaced => Kind::Replaced,
        NoticeKind::Removed => Kind::Removed,
        NoticeKind::Broken => Kind::Broken,
        NoticeKind::Held => Kind::Held,
        NoticeKind::Unknown => Kind::Unspecified,
    };
    let message = |notice: Notice| v1::Notice {
        kind: kind(notice.kind).into(),
        file: notice.file,
        column: notice.column,
        message: notice.message,
        rows: notice.rows,
    };
    notices.into_iter().map(message).collect()
}

/// Converts progress to its message.
pub fn progress_message(progress: Progress) -> v1::Progress {
    let unit = match progress.unit {
        "rows" => Unit::Rows,
        "bytes" => Unit::Bytes,
        "files" | "blobs" => Unit::Files,
        "segments" => Unit::Segments,
        "entries" => Unit::Entries,
        _ => Unit::Unspecified,
    };
    v1::Progress {
        phase: progress.phase.to_owned(),
        done: progress.done,
        total: progress.total,
        unit: unit.into(),
        warning: String::new(),
        rows: progress.rows,
    }
}

/// The head of the ledger.
pub(crate) fn newest_checkpoint(ledger: &LedgerState) -> Checkpoint {
    checkpoint(ledger.size(), ledger.tree().root())
}

/// The first `size` entries of the ledger.
pub(crate) fn checkpoint(size: u64, root: TreeHash) -> Checkpoint {
    let root = if size == 0 { Vec::new() } else { root.as_bytes().to_vec() };
    Checkpoint { size, root: root.into() }
}

/// The message with a schema.
pub fn schema_message(schema: &Schema) -> Result<IpcMessage> {
    let options = IpcWriteOptions::default();
    SchemaAsIpc::new(schema, &options).try_into().map_err(|cause: arrow::error::ArrowError| {
        let error = lineate_segment::Error::from(cause);
        tracing::error!(kind = %error.kind(), "a schema cannot be encoded");
        error.into()
    })
}
