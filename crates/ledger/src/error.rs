//! The errors of this crate.

use lineate_types::{Action, ErrorKind, HasKind, Hash, Name, NodeRef, Phrase, TimestampUs};

use crate::{
    merkle::NodeIndex,
    record::{Kind, Role},
};

/// An invalid record, proof or query.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not CBOR of the expected structure.
    #[error("invalid {what}: {why}")]
    Malformed {
        /// The expected format.
        what: &'static str,
        /// The first difference.
        why: String,
    },
    /// The bytes encode a valid value, but not in the canonical form.
    #[error(
        "the {what} is not canonical from byte {offset} on; expected deterministic CBOR \
         (RFC 8949, 4.2.1) without unknown fields"
    )]
    NotCanonical {
        /// The format.
        what: &'static str,
        /// The first byte that differs from the canonical form.
        offset: usize,
    },
    /// The format version is unknown, probably because a later release wrote it.
    #[error(
        "the {what} has format version {version}; this release reads version {supported}; upgrade lineate"
    )]
    UnknownVersion {
        /// The format.
        what: &'static str,
        /// The version found.
        version: u64,
        /// The version that this release reads.
        supported: u8,
    },
    /// A limit was exceeded.
    #[error("the {what} has {actual} {unit}; at most {limit} are allowed")]
    TooLarge {
        /// The object that is too large.
        what: &'static str,
        /// The unit of the limit.
        unit: &'static str,
        /// The actual amount.
        actual: usize,
        /// The limit.
        limit: usize,
    },
    /// The fields of a record contradict each other or break a rule of its kind.
    #[error("invalid {record} record: {why}")]
    InvalidRecord {
        /// The kind of record.
        record: &'static str,
        /// The problem, and what is expected.
        why: String,
    },
    /// A text and its salt do not match the commitment.
    #[error("the text and salt do not match the commitment {commitment}")]
    SealMismatch {
        /// The commitment.
        commitment: Hash,
    },

    /// An entry or a size is outside the log.
    #[error("{what} {index} is outside a log of {size} entries")]
    OutOfRange {
        /// What was requested: an entry or a size.
        what: &'static str,
        /// The requested index or size.
        index: u64,
        /// The number of entries in the log.
        size: u64,
    },
    /// A stored node of the Merkle tree is missing.
    #[error("node {index} of the Merkle tree is missing; rebuild the tree from the log's entries")]
    MissingNode {
        /// The position of the node.
        index: NodeIndex,
    },
    /// A stored node of the Merkle tree is not the hash of its children.
    #[error("node {index} of the Merkle tree is not the hash of its children; rebuild the tree")]
    CorruptNode {
        /// The position of the node.
        index: NodeIndex,
    },
    /// A proof is invalid.
    #[error("invalid {proof} proof: {why}")]
    ProofFailed {
        /// Inclusion or consistency.
        proof: &'static str,
        /// The problem.
        why: &'static str,
    },

    /// An entry was added out of order.
    #[error("expected ledger entry {expected}, got {actual}")]
    NotNextEntry {
        /// The expected sequence number.
        expected: u64,
        /// The actual sequence number.
        actual: u64,
    },
    /// The commit time of an entry is before that of the previous one.
    #[error("entry {seq} has commit time {actual}, which is before {previous} of the previous entry")]
    CommitTimeRegressed {
        /// The entry.
        seq: u64,
        /// The commit time of the previous entry.
        previous: TimestampUs,
        /// The commit time of this entry.
        actual: TimestampUs,
    },
    /// The record is already in the ledger.
    #[error("record {id} is already in the ledger")]
    DuplicateRecord {
        /// The id of the record.
        id: Hash,
    },
    /// Another record has the same name and version.
    #[error("{node} already exists as record {existing}; use a new version")]
    DuplicateName {
        /// Kind, project, name and version.
        node: String,
        /// The existing record.
        existing: Hash,
    },
    /// A record refers to an input that is not in the ledger.
    #[error("record {record} refers to {target} (`{role}`), which is not in the ledger; record it first")]
    MissingInput {
        /// The record.
        record: Hash,
        /// The input.
        target: Hash,
        /// The relation of the record to the input.
        role: Role,
    },
    /// A record refers to an input of the wrong kind.
    #[error("record {record} refers to {target} (`{role}`), which is a {actual}; expected a {}", kinds(.expected))]
    WrongInput {
        /// The record.
        record: Hash,
        /// The input.
        target: Hash,
        /// The relation of the record to the input.
        role: Role,
        /// The kind of the input.
        actual: &'static str,
        /// The allowed kinds.
        expected: &'static [Kind],
    },
    /// The graph has reached the maximum number of nodes or edges.
    #[error("the lineage graph has reached its maximum size")]
    GraphFull,

    /// The query needs entries that this replica has not applied yet.
    #[error("the cursor needs {size} ledger entries, but this replica has {actual}; retry later")]
    Behind {
        /// The number of entries that the query needs.
        size: u64,
        /// The number of entries that this replica has.
        actual: u64,
    },
    /// No node has this name or id.
    #[error("`{node}` is not in the ledger{hint}")]
    UnknownNode {
        /// The requested node.
        node: NodeRef,
        /// A suggestion that starts with a separator, or empty.
        hint: Phrase,
    },
    /// The name has no project, and there are several projects.
    #[error("`{node}` needs a project; expected one of {}", list(.projects))]
    AmbiguousProject {
        /// The requested node.
        node: NodeRef,
        /// The existing projects.
        projects: Vec<Name>,
    },
    /// The prefix matches several ids.
    #[error("`{node}` matches {count} ids; use more digits, as in {}", .candidates.join(", "))]
    AmbiguousId {
        /// The requested node.
        node: Box<NodeRef>,
        /// The number of matching ids.
        count: usize,
        /// The first matches, with their names.
        candidates: Vec<String>,
    },
}

fn kinds(kinds: &[Kind]) -> String {
    kinds.iter().map(|kind| kind.as_str()).collect::<Vec<_>>().join(" or ")
}

fn list(names: &[Name]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

impl Error {
    /// The hint for a file that is not found by its content.
    pub const UNKNOWN_FILE: &str = "; no file with this content was loaded, or its hash was erased, or its view or training set was \
                                    removed; after that, ask for `load:lN` or `dataset:NAME`. `push` records no files, and a mirror \
                                    did not record all before release 0.16, so for their rows, trace `view:NAME --down`";
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Malformed { .. }
            | Self::NotCanonical { .. }
            | Self::MissingNode { .. }
            | Self::CorruptNode { .. }
            | Self::SealMismatch { .. }
            | Self::ProofFailed { .. } => ErrorKind::Corrupt,
            Self::UnknownVersion { .. }
            | Self::InvalidRecord { .. }
            | Self::WrongInput { .. }
            | Self::OutOfRange { .. }
            | Self::AmbiguousProject { .. }
            | Self::AmbiguousId { .. } => ErrorKind::Invalid,
            Self::TooLarge { .. } | Self::GraphFull => ErrorKind::ResourceExhausted,
            Self::Behind { .. } => ErrorKind::Unavailable,
            Self::NotNextEntry { .. } | Self::CommitTimeRegressed { .. } => ErrorKind::Internal,
            Self::DuplicateRecord { .. } | Self::DuplicateName { .. } => ErrorKind::AlreadyExists,
            Self::MissingInput { .. } | Self::UnknownNode { .. } => ErrorKind::NotFound,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::UnknownNode { hint, .. } => hint.actions().to_vec(),
            _ => Vec::new(),
        }
    }
}
