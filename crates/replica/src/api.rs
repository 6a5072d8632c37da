//! The options, requests and replies of a replica, as plain data.

use std::{fmt, sync::Arc, time::Duration};

use lineate_consensus::ClockFault;
use lineate_state::command::Reply;
use lineate_types::{DurationUs, Hash, Name, Phrase, TimestampUs};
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

/// What a source is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceState {
    /// It reads, or waits for more.
    Following,
    /// Its last attempt has failed, and it tries again.
    Retrying,
    /// It was paused, or the store was restored.
    Paused,
    /// It cannot go on without a person.
    Stopped,
}

impl SourceState {
    /// Its name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Following => "following",
            Self::Retrying => "retrying",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        }
    }
}

/// A source as this node knows it. Only the leader knows all of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceStatus {
    /// The project.
    pub project: Name,
    /// The view.
    pub view: Name,
    /// What it reads, such as `topic payments of events`.
    pub origin: String,
    /// What it is doing.
    pub state: SourceState,
    /// Whether a task of this node has reached it or failed to, since it was last defined or resumed. If not, `following` is only what it
    /// should be doing.
    pub is_observed: bool,
    /// How far it is committed, for people. Empty at first.
    pub position: String,
    /// The offsets, files or versions that are not committed yet, if that is known.
    pub behind: Option<u64>,
    /// The age of the newest moment up to which everything is committed, if there is one.
    pub lag: Option<DurationUs>,
    /// The messages that are in the view of rejected ones now.
    pub rejected: u64,
    /// Why it is retrying or stopped. It can quote rows, but has no secrets.
    pub error: Option<Phrase>,
    /// For how long it has been retrying.
    pub retrying_for: Option<DurationUs>,
    /// Why it may have missed rows, although it follows. It has no value of a row.
    pub doubt: Option<Phrase>,
    /// What was left out, renamed or converted lately, and what causes lag.
    pub notices: Vec<Phrase>,
    /// Whether a notice names a field or a value of a condition that no message has had.
    pub has_unmet_condition: bool,
    /// When its task last found that all of it is committed, if that has happened since the task began.
    pub caught_up_at: Option<TimestampUs>,
    /// When the newest file of a mirrored folder, or the newest version of a Delta table, was written.
    pub modified_at: Option<TimestampUs>,
}
