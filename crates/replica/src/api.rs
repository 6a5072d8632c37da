//! The options, requests and replies of a replica, as plain data.

use std::{fmt, sync::Arc, time::Duration};

use lineate_consensus::ClockFault;
use lineate_state::command::Reply;
use lineate_types::{DurationUs, Hash, TimestampUs};
use object_store::ObjectStore;

/// An object store for old files.
#[derive(Clone)]
pub struct ObjectOptions {
    /// Its client.
    pub store: Arc<dyn ObjectStore>,
    /// The place for the objects. Each store has a part of it for itself.
    pub prefix: object_store::path::Path,
    /// Files are moved when all of their content was committed at least this long ago.
    pub after: DurationUs,
    /// The minimum size of a file that is moved.
    pub file_bytes: u64,
    /// The disk space for caching blocks of these files.
    pub cache_bytes: u64,
    /// A server with the same store takes the objects over when the last one has not used them for this long.
    pub takeover: Duration,
}

impl fmt::Debug for ObjectOptions {
    /// Without the client, which has credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { store: _, prefix, after, file_bytes, cache_bytes, takeover } = self;
        let shown = (prefix.as_ref(), after, file_bytes, cache_bytes, takeover);
        f.debug_tuple("ObjectOptions").field(&shown).finish()
    }
}

/// The answer to a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answered {
    /// The reply. Never a rejection, which is an error.
    pub reply: Reply,
    /// Whether the command was already applied before. Then this is its original answer.
    pub repeated: bool,
}

/// How fresh the answer of a read must be. By default it includes everything that was acknowledged before the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Freshness {
    /// The answer may lack what was acknowledged less than this long before the request. Then a node of a cluster need
    /// not ask the leader each time, and can answer without one. This time has no upper limit: the client decides.
    pub max_staleness: Duration,
    /// The greatest read point of a lookup that the caller has seen, from any node. The answer is never older.
    pub seen: TimestampUs,
}

impl Default for Freshness {
    fn default() -> Self {
        Self { max_staleness: Duration::ZERO, seen: TimestampUs::MIN }
    }
}

/// A name in another system: the kind of what it names, and the texts that identify it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignName(Vec<String>);

impl ForeignName {
    /// The name of something of this kind, such as `dataset`.
    pub fn new<'t>(kind: &'t str, texts: impl IntoIterator<Item = &'t str>) -> Self {
        Self(std::iter::once(kind).chain(texts).map(ToOwned::to_owned).collect())
    }

    pub(crate) fn texts(&self) -> Vec<&str> {
        self.0.iter().map(String::as_str).collect()
    }
}

/// The hash of the whole state after a log entry. Nodes that applied the same log have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateHash {
    /// The index of the entry.
    pub index: u64,
    /// The hash.
    pub hash: Hash,
}

/// The clock of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStatus {
    /// The current time, as used by lookups.
    pub now: TimestampUs,
    /// The time of the system clock.
    pub system: TimestampUs,
    /// Why commands are rejected, if the clock cannot be trusted.
    pub fault: Option<ClockFault>,
}
