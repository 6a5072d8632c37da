//! The record of a training set: everything needed to reproduce it, and the hashes to verify it.

use std::collections::BTreeSet;

use lineate_types::{DurationUs, Hash, MatchMode, Name, TimestampUs};
use minicbor::{Decode, Encode};

use crate::Commitment;

/// The labels: keys, times and any other columns. They are stored before the join.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Spine {
    /// The record of the file with the labels, if it came from a file.
    #[n(0)]
    pub source: Option<Hash>,
    /// The number of columns. They are the first columns of the training set.
    #[n(1)]
    pub columns: u32,
    /// The column with the label times.
    #[n(2)]
    pub time_column: String,
    /// The rule by which the last of the columns splits the labels into parts, if they are split. Since level 3.
    #[n(3)]
    pub split: Option<String>,
    /// The records of the files after the first one, in order, if there are any. Since level 4.
    #[n(4)]
    pub further_sources: Option<Vec<Hash>>,
    /// The columns that the store has computed from later rows, if there are any. Since level 11.
    #[n(5)]
    pub targets: Option<Vec<Target>>,
}

/// A column of the labels that is the value of a feature some time after each label, in mode `event`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Target {
    /// The name of the column.
    #[n(0)]
    pub name: Name,
    /// The record of the view version. It is one of [`Dataset::views`].
    #[n(1)]
    pub view: Hash,
    /// The feature.
    #[n(2)]
    pub feature: Name,
    /// The column of the labels for each key of the view, in order.
    #[n(3)]
    pub keys: Vec<Name>,
    /// How long after its label a value is for.
    #[n(4)]
    pub after: DurationUs,
    /// Values for later times than this are null.
    #[n(5)]
    pub complete_until: TimestampUs,
}

impl Spine {
    /// The records of all files with the labels, in order.
    pub fn sources(&self) -> impl Iterator<Item = Hash> {
        self.source.iter().chain(self.further_sources.iter().flatten()).copied()
    }
}

/// A column of the training set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Column {
    /// The name.
    #[n(0)]
    pub name: String,
    /// The type, as written in definitions.
    #[n(1)]
    pub data_type: String,
}

/// A stored file of the training set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct File {
    /// The size in bytes.
    #[n(0)]
    pub bytes: u64,
    /// The number of rows.
    #[n(1)]
    pub rows: u64,
}

/// A version of a training set: a spine joined with a feature service at a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Dataset {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The name, unique in the project.
    #[n(1)]
    pub name: Name,
    /// The version, from 1.
    #[n(2)]
    pub version: u32,
    /// The record of the service version.
    #[n(3)]
    pub service: Hash,
    /// The records of the view versions that were joined: those of the service, and those of the targets.
    #[n(4)]
    pub views: BTreeSet<Hash>,
    /// The labels.
    #[n(5)]
    pub spine: Spine,
    /// The requested match mode; `None` means the default mode of each view.
    #[cbor(n(6), with = "crate::canonical::mode", has_nil)]
    pub mode: Option<MatchMode>,
    /// The snapshot. Rows with a later commit time were ignored.
    #[n(7)]
    pub snapshot: TimestampUs,
    /// The version of the point-in-time contract.
    #[n(8)]
    pub contract_version: u32,
    /// The loads and sealed runs of these views that were visible at the snapshot, or collections of them.
    #[n(9)]
    pub inputs: BTreeSet<Hash>,
    /// The number of rows.
    #[n(10)]
    pub rows: u64,
    /// The columns in order, starting with those of the spine.
    #[n(11)]
    pub columns: Vec<Column>,
    /// The stored files, in row order.
    #[n(12)]
    pub files: Vec<File>,
    /// The commitment to a list of hashes: the logical hash of each column in spine order, the BLAKE3 of the stored
    /// spine, and the BLAKE3 of each stored file.
    #[n(13)]
    pub hashes: Commitment,
    /// The principal who created it.
    #[n(14)]
    pub principal: Commitment,
    /// The record of the run that created it, or of an event of that run.
    #[n(15)]
    pub run: Option<Hash>,
    /// The files with its rows, if they are outside the store. Then `files` and `hashes` are those of a sample. Since level 13.
    #[n(16)]
    pub parts: Option<Parts>,
}

/// The files of a training set that are outside the store.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Parts {
    /// The commitment to the path or URL of their directory.
    #[n(0)]
    pub location: Commitment,
    /// The commitment to the list of their BLAKE3 hashes.
    #[n(1)]
    pub hashes: Commitment,
    /// Their sizes, in row order.
    #[n(2)]
    pub files: Vec<File>,
}

impl Parts {
    /// The commitments to the location and to the hashes.
    pub const fn commitments(&self) -> [Commitment; 2] {
        [self.location, self.hashes]
    }

    /// The size of all of them.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add)
    }

    /// The rows of all of them.
    pub fn rows(&self) -> u64 {
        self.files.iter().map(|file| file.rows).fold(0, u64::saturating_add)
    }
}
