//! The steps that erase the rows of entity keys (`docs/design/erasure-and-backup.md#erasing-rows`).
//!
//! Each step can be repeated: it does nothing if its work is done, or it is refused because the state has changed since it was made.

use std::collections::{BTreeMap, BTreeSet};

use lineate_segment::segment::SegmentInfo;
use lineate_types::{DurationUs, Hash, HistoryId, Name, TimestampUs};
use minicbor::{Decode, Encode};

use super::{FileDraft, OldHashesErasure, RewrittenBlob, RowTableChange, SpineDraft};
use crate::rows::Exclusion;

/// The tags of keys, by the project and the name of their entity.
pub type TagsByEntity = BTreeMap<(Name, Name), BTreeSet<Hash>>;

/// A step of the erasure of rows. An erasure is known by its number.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RowErasureStep {
    /// Begins an erasure. Later commands write no rows of a key whose event time is not after the time of its erasure.
    #[n(0)]
    Begin {
        /// The tags of the keys ([`KeyTags`](crate::rows::KeyTags)). Each has the time of its erasure if it is erased again, in a restored
        /// store. `None` is the time of this command.
        #[n(0)]
        keys: BTreeMap<Hash, Option<TimestampUs>>,
        /// The commitment to the order or the reason.
        #[n(1)]
        order: Hash,
    },
    /// Replaces all segments of a history that have rows of the keys.
    #[n(1)]
    History(#[n(0)] HistoryErasure),
    /// Notes that no segment has rows of the keys any more.
    #[n(2)]
    HistoriesDone {
        /// The erasure.
        #[n(0)]
        erasure: u64,
    },
    /// Replaces the files of a training set that has rows of the keys.
    #[n(3)]
    Dataset(#[n(0)] DatasetErasure),
    /// Ends the erasure. The log is truncated soon after.
    #[n(4)]
    Finish {
        /// The erasure.
        #[n(0)]
        erasure: u64,
    },
    /// Records hashes of the rows that earlier erasures have left without one. It belongs to no erasure. Since level 8.
    #[n(5)]
    Rehash(#[n(0)] Vec<RemainingRows>),
    /// Erases hashes that a row table has replaced. Since level 16.
    #[n(20)]
    OldHashes(#[n(0)] OldHashesErasure),
    /// Like [`Self::Rehash`], in the row table of a history. Since level 16.
    #[n(21)]
    RehashTable {
        /// The history.
        #[n(0)]
        history: HistoryId,
        /// Its next table.
        #[n(1)]
        change: RowTableChange,
    },
    /// Records keys for a later sweep, and changes no rows. Since level 16.
    #[n(10)]
    Request {
        /// The tags of the keys, by the project and the name of their entity.
        #[n(0)]
        keys: TagsByEntity,
        /// The commitment to the order or the reason.
        #[n(1)]
        order: Hash,
        /// The time from the request to its deadline.
        #[n(2)]
        within: DurationUs,
        /// The time of the request, if a restore repeats it. `None` is the time of this command.
        #[n(3)]
        requested: Option<TimestampUs>,
    },
    /// Begins one erasure of the keys that wait. Since level 16.
    #[n(11)]
    Sweep {
        /// The commitment to the reason.
        #[n(0)]
        order: Hash,
    },
    /// Like [`Self::Begin`], and later commands write no rows of the keys at all. Since level 18.
    #[n(12)]
    BeginForGood {
        /// The keys.
        #[n(0)]
        keys: TagsByEntity,
        /// The commitment to the order or the reason.
        #[n(1)]
        order: Hash,
    },
    /// Like [`Self::Request`], and the next erasure of each key is for good. Since level 18.
    #[n(13)]
    RequestForGood {
        /// The keys.
        #[n(0)]
        keys: TagsByEntity,
        /// The commitment to the order or the reason.
        #[n(1)]
        order: Hash,
        /// The time from the request to its deadline.
        #[n(2)]
        within: DurationUs,
    },
    /// Turns erasures for good into ordinary ones at the time of this command. Since level 18.
    #[n(14)]
    Admit {
        /// The keys.
        #[n(0)]
        keys: TagsByEntity,
        /// The commitment to the order or the reason.
        #[n(1)]
        order: Hash,
    },
    /// Gives keys the states that they got after the state of a restored store. Since level 18.
    #[n(15)]
    ExcludeAgain(#[n(0)] Vec<Exclusion>),
}

/// The segments of a history without the erased rows.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct HistoryErasure {
    /// The erasure.
    #[n(0)]
    pub erasure: u64,
    /// The history.
    #[n(1)]
    pub history: HistoryId,
    /// The segments with such rows.
    #[n(2)]
    pub inputs: Vec<ErasedSegment>,
    /// New segments with the other rows of the inputs.
    #[n(3)]
    pub outputs: Vec<SegmentInfo>,
    /// The records of the loads and sealed runs that brought the erased rows, with the number of these rows.
    #[n(4)]
    pub records: BTreeMap<Hash, u64>,
    /// The blobs that contained the hashes of these records.
    #[n(5)]
    pub rewritten: Vec<RewrittenBlob>,
    /// What replaces these hashes. `None` if nothing does. Since level 8.
    #[n(6)]
    pub remaining: Option<Vec<RemainingRows>>,
    /// The next row table. With it, `records` has those of view versions, and `rewritten` and `remaining` have nothing. Since level 16.
    #[n(7)]
    pub table: Option<RowTableChange>,
    /// What other keys than the erased ones lose. Since level 16.
    #[n(9)]
    pub of_other_keys: Option<RowsOfOtherKeys>,
}

/// The rows that an erasure has found by a foreign key. Their own keys are not stored, since they tell whom a person dealt with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RowsOfOtherKeys {
    /// Inclusive bounds of their event times, widened to whole days. `None` if there are no such rows.
    #[n(0)]
    pub period: Option<(TimestampUs, TimestampUs)>,
}

/// What replaces the hashes of a training set in an erasure.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RemainingDataset {
    /// See [`CreateDataset::hashes`](super::CreateDataset::hashes).
    #[n(0)]
    pub hashes: Hash,
    /// The columns in which values became null.
    #[n(1)]
    pub cleared_columns: BTreeSet<String>,
}

/// What is known about the rows that are left of a load or sealed run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RemainingRows {
    /// The record of the load or run.
    #[n(0)]
    pub record: Hash,
    /// The commitment to the logical hash of these rows. If they were changed, to a text that says so.
    #[n(1)]
    pub text: Hash,
    /// Their number. `None` if the rows did not match their hash before the erasure.
    #[n(2)]
    pub rows: Option<u64>,
}

/// A segment that is replaced because it has erased rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ErasedSegment {
    /// Its number in the manifest.
    #[n(0)]
    pub number: u64,
    /// The hash of the segment.
    #[n(1)]
    pub segment: Hash,
    /// The hash of its key index.
    #[n(2)]
    pub key_index: Hash,
}

/// The files of a training set without the erased rows.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DatasetErasure {
    /// The erasure.
    #[n(0)]
    pub erasure: u64,
    /// The record of the training set.
    #[n(1)]
    pub dataset: Hash,
    /// The hashes of its earlier spine and files.
    #[n(2)]
    pub replaced: BTreeSet<Hash>,
    /// The spine.
    #[n(3)]
    pub spine: SpineDraft,
    /// The files.
    #[n(4)]
    pub files: Vec<FileDraft>,
    /// The blobs that contained the hashes of its record and of its labels.
    #[n(5)]
    pub rewritten: Vec<RewrittenBlob>,
    /// See [`CreateDataset::download`](super::CreateDataset::download). Since level 13.
    #[n(6)]
    pub download: Option<Hash>,
    /// The hashes of the new files, if the replaced ones matched theirs. Since level 16.
    #[n(7)]
    pub remaining: Option<RemainingDataset>,
}

impl RowErasureStep {
    /// Whether it only records something about keys, and neither begins to erase rows nor continues.
    pub fn only_records(&self) -> bool {
        matches!(
            self,
            Self::Request { .. } | Self::RequestForGood { .. } | Self::Admit { .. } | Self::ExcludeAgain(_)
        )
    }

    /// The commitments to its texts.
    pub(crate) fn commitments(&self) -> Vec<Hash> {
        match self {
            Self::Begin { order, .. }
            | Self::Request { order, .. }
            | Self::Sweep { order }
            | Self::BeginForGood { order, .. }
            | Self::RequestForGood { order, .. }
            | Self::Admit { order, .. } => vec![*order],
            Self::History(HistoryErasure { table: Some(change), .. }) | Self::RehashTable { change, .. } => {
                change.table.pages.clone()
            }
            Self::OldHashes(_) | Self::ExcludeAgain(_) => Vec::new(),
            Self::History(step) => step.remaining.iter().flatten().map(|rows| rows.text).collect(),
            Self::Rehash(remaining) => remaining.iter().map(|rows| rows.text).collect(),
            Self::Dataset(step) => step.remaining.iter().map(|remaining| remaining.hashes).collect(),
            Self::HistoriesDone { .. } | Self::Finish { .. } => Vec::new(),
        }
    }

    /// The blobs of texts that it replaces.
    pub(crate) fn rewritten(&self) -> &[RewrittenBlob] {
        match self {
            Self::History(HistoryErasure { table: Some(change), .. }) | Self::RehashTable { change, .. } => {
                &change.rewritten
            }
            Self::OldHashes(step) => &step.rewritten,
            Self::History(step) => &step.rewritten,
            Self::Dataset(step) => &step.rewritten,
            Self::Request { .. }
            | Self::Sweep { .. }
            | Self::BeginForGood { .. }
            | Self::RequestForGood { .. }
            | Self::Admit { .. }
            | Self::ExcludeAgain(_) => &[],
            Self::Begin { .. } | Self::HistoriesDone { .. } | Self::Finish { .. } | Self::Rehash(_) => &[],
        }
    }

    /// The segments, key indexes, spines and files of training sets that it replaces.
    pub(crate) fn replaced(&self) -> Vec<Hash> {
        match self {
            Self::OldHashes(_) | Self::RehashTable { .. } => Vec::new(),
            Self::History(step) => {
                step.inputs.iter().flat_map(|input| [input.segment, input.key_index]).collect()
            }
            Self::Request { .. }
            | Self::Sweep { .. }
            | Self::BeginForGood { .. }
            | Self::RequestForGood { .. }
            | Self::Admit { .. }
            | Self::ExcludeAgain(_) => Vec::new(),
            Self::Dataset(step) => {
                // Files without such rows stay, although the step names them.
                let left = step.files.iter().map(|file| file.physical).chain([step.spine.physical]);
                step.replaced.difference(&left.collect::<BTreeSet<Hash>>()).copied().collect()
            }
            Self::Begin { .. } | Self::HistoriesDone { .. } | Self::Finish { .. } | Self::Rehash(_) => {
                Vec::new()
            }
        }
    }
}
