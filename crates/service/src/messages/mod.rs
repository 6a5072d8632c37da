//! Conversions to and from the parts of messages that several operations have.

pub mod parse;
pub(crate) mod pieces;
pub(crate) mod value_lists;

use arrow::{datatypes::Schema, ipc::writer::IpcWriteOptions};
use arrow_flight::{IpcMessage, SchemaAsIpc};
use lineate_ledger::merkle::TreeHash;
use lineate_node::api::Progress;
use lineate_proto::v1::{self, Checkpoint, progress::Unit};
use lineate_state::meta::LedgerState;
use lineate_types::{HasKind, Notice, Phrase};

use crate::Result;

/// Notices as messages.
pub(crate) fn notices(notices: Vec<Notice>) -> Vec<v1::Notice> {
    notices.into_iter().map(v1::Notice::from).collect()
}

/// The texts of some phrases. Their message needs [`actions`] beside them.
pub(crate) fn texts(phrases: &[Phrase]) -> Vec<String> {
    phrases.iter().map(Phrase::to_string).collect()
}

/// The actions that some phrases name.
pub(crate) fn actions(phrases: &[Phrase]) -> Vec<v1::Action> {
    lineate_proto::actions(phrases.iter().flat_map(Phrase::actions))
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
