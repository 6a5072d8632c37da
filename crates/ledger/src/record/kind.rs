//! The kinds of records, with their names and hash domains.

use lineate_types::NodeKind;

use crate::canonical::words;

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The identity of the log: its first entry.
    Genesis,
    /// A file, or data in another system.
    Source,
    /// A version of a feature view.
    View,
    /// A version of a feature service.
    Service,
    /// An atomic bulk load of files into a view.
    Load,
    /// Streamed rows of a view that were sealed as a segment.
    Seal,
    /// A version of a training set.
    Dataset,
    /// A run of a job, such as a training.
    Run,
    /// An update of a run: more inputs, outputs or metrics, or a new state.
    RunEvent,
    /// A version of a model.
    Model,
    /// Metrics of a model.
    Evaluation,
    /// A change of the model that an alias points to.
    Promotion,
    /// An assertion about another record, such as an owner, a tag or an approval.
    Assertion,
    /// Loads and sealed runs that training sets share as inputs.
    Collection,
    /// The erasure of sealed texts.
    Erasure,
    /// A relation between two existing records.
    Link,
    /// The key that signs checkpoints.
    SigningKey,
    /// A change of access. Since level 12.
    Access,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 18] = [
        Self::Genesis,
        Self::Source,
        Self::View,
        Self::Service,
        Self::Load,
        Self::Seal,
        Self::Dataset,
        Self::Run,
        Self::RunEvent,
        Self::Model,
        Self::Evaluation,
        Self::Promotion,
        Self::Assertion,
        Self::Collection,
        Self::Erasure,
        Self::Link,
        Self::SigningKey,
        Self::Access,
    ];

    /// Returns the name, as encoded in records and entries.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Genesis => "genesis",
            Self::Source => "source",
            Self::View => "view",
            Self::Service => "service",
            Self::Load => "load",
            Self::Seal => "seal",
            Self::Dataset => "dataset",
            Self::Run => "run",
            Self::RunEvent => "run_event",
            Self::Model => "model",
            Self::Evaluation => "evaluation",
            Self::Promotion => "promotion",
            Self::Assertion => "assertion",
            Self::Collection => "collection",
            Self::Erasure => "erasure",
            Self::Link => "link",
            Self::SigningKey => "signing_key",
            Self::Access => "access",
        }
    }

    /// Returns the BLAKE3 `derive_key` context of the ids: `lineate 2026 record <kind> v2`.
    pub const fn domain(self) -> &'static str {
        match self {
            Self::Genesis => "lineate 2026 record genesis v2",
            Self::Source => "lineate 2026 record source v2",
            Self::View => "lineate 2026 record view v2",
            Self::Service => "lineate 2026 record service v2",
            Self::Load => "lineate 2026 record load v2",
            Self::Seal => "lineate 2026 record seal v2",
            Self::Dataset => "lineate 2026 record dataset v2",
            Self::Run => "lineate 2026 record run v2",
            Self::RunEvent => "lineate 2026 record run_event v2",
            Self::Model => "lineate 2026 record model v2",
            Self::Evaluation => "lineate 2026 record evaluation v2",
            Self::Promotion => "lineate 2026 record promotion v2",
            Self::Assertion => "lineate 2026 record assertion v2",
            Self::Collection => "lineate 2026 record collection v2",
            Self::Erasure => "lineate 2026 record erasure v2",
            Self::Link => "lineate 2026 record link v2",
            Self::SigningKey => "lineate 2026 record signing_key v2",
            Self::Access => "lineate 2026 record access v2",
        }
    }

    /// Returns the kind that users write in names; `None` if records of this kind can only be found by id.
    pub const fn node_kind(self) -> Option<NodeKind> {
        match self {
            Self::Source => Some(NodeKind::Source),
            Self::View => Some(NodeKind::View),
            Self::Service => Some(NodeKind::Service),
            Self::Load => Some(NodeKind::Load),
            Self::Dataset => Some(NodeKind::Dataset),
            Self::Run => Some(NodeKind::Run),
            Self::Model => Some(NodeKind::Model),
            Self::Evaluation => Some(NodeKind::Eval),
            Self::Promotion => Some(NodeKind::Deployment),
            Self::Genesis
            | Self::Seal
            | Self::RunEvent
            | Self::Assertion
            | Self::Collection
            | Self::Erasure
            | Self::Link
            | Self::Access
            | Self::SigningKey => None,
        }
    }

    /// Returns true for activities in the sense of PROV. All other records are entities.
    pub const fn is_activity(self) -> bool {
        matches!(self, Self::Run | Self::RunEvent | Self::Evaluation | Self::Promotion | Self::Erasure)
    }

    /// Returns the kind with this name.
    pub fn from_name(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }
}

words!(Kind, "kind of record");
