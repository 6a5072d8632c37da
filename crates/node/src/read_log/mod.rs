//! Records who reads a governed project (`docs/audit/reads.md`, `docs/formats/read-log.md`).
//!
//! A scan is committed before it begins. Other reads are counted in a `buffer`, which a task takes every few seconds. Both become `rows`
//! of the [two views](lineate_state::rows::ReadLog) of their project. The leader commits them (`writer`), and any node
//! reads them (`recorded`).
//!
//! Invariants:
//! - noting a read never waits for a disk, another node or the state;
//! - a row has a random id as its key, and only one row of each key is read. So a write can be repeated, also by another leader;
//! - keys leave the buffer only as tags, and callers are stored only as agents, whose names can be erased;
//! - a row that says that it was read by key is committed after the tags of all its keys.

mod buffer;
mod recorded;
mod recorder;
mod rows;
mod uncertain;
mod writer;

use lineate_types::{EntityKey, Hash, KeyValue, Name, Principal};
use minicbor::{Decode, Encode};

pub use recorded::RecordedReads;
pub use recorder::ReadRecorder;

/// How values left the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Action {
    /// Features or rows were asked for by key, or for a batch of entities.
    #[n(0)]
    Lookup,
    /// Something was computed from rows.
    #[n(1)]
    Query,
    /// Rows or files were sent as they are stored.
    #[n(2)]
    Download,
}

/// A read of one object by one caller.
#[derive(Debug, Clone, Copy)]
pub struct Read<'a> {
    /// Who reads.
    pub caller: &'a Principal,
    /// How.
    pub action: Action,
    /// The project of the object.
    pub project: &'a Name,
    /// A title, such as `view:credit/people@v1`. It never has a key, a value or a statement.
    pub object: &'a str,
}

impl Action {
    /// Its name in `system.reads`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lookup => "lookup",
            Self::Query => "query",
            Self::Download => "download",
        }
    }
}

/// The key of the rows that say who has read an entity key with this tag.
pub(crate) fn key_of_tag(tag: &Hash) -> EntityKey {
    EntityKey::encode(&[KeyValue::Bytes(tag.as_bytes())])
        .expect("invariant: a hash is far shorter than a key may be")
}
