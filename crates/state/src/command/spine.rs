//! The labels of a training set: their file, their split and their targets.

use lineate_types::{DurationUs, Hash, Name, TimestampUs, ViewId};
use minicbor::{Decode, Encode};

/// The stored spine of a training set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SpineDraft {
    /// The hash of the blob.
    #[n(0)]
    pub physical: Hash,
    /// The size in bytes.
    #[n(1)]
    pub bytes: u64,
    /// The number of rows.
    #[n(2)]
    pub rows: u64,
    /// The name of the time column.
    #[n(3)]
    pub time_column: String,
    /// The number of its columns. They are the first columns of the training set.
    #[n(4)]
    pub columns: u32,
    /// How the last of them splits the labels, if they are split. Since level 3.
    #[n(5)]
    pub split: Option<SplitDraft>,
    /// The columns that the store has computed from later rows, if there are any. They follow those of the caller. Since level 11.
    #[n(6)]
    pub targets: Option<Vec<TargetDraft>>,
}

impl SpineDraft {
    /// The targets, in the order of their columns.
    pub fn targets(&self) -> &[TargetDraft] {
        self.targets.as_deref().unwrap_or_default()
    }
}

/// The split of a training set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SplitDraft {
    /// The rule, in canonical form.
    #[n(0)]
    pub rule: String,
    /// The labels for training, validation and test. They are only informative, and not part of the record.
    #[n(1)]
    pub rows: [u64; 3],
}

/// A column of the labels that is the value of a feature some time after each label, in mode `event`. Since level 11.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TargetDraft {
    /// The name of the column.
    #[n(0)]
    pub name: Name,
    /// The view version.
    #[n(1)]
    pub view: ViewId,
    /// The feature.
    #[n(2)]
    pub feature: Name,
    /// The column of the labels for each key of the view, in order.
    #[n(3)]
    pub keys: Vec<Name>,
    /// How long after its label a value is for.
    #[n(4)]
    pub after: DurationUs,
    /// Values for later times of day than this are null.
    #[n(5)]
    pub complete_until: TimestampUs,
}
