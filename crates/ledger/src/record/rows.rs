//! The records of incoming rows: files, bulk loads and sealed runs.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Hash, Name, TimestampUs};
use minicbor::{Decode, Encode};

use super::Foreign;
use crate::{Commitment, canonical::words};

/// The format of a loaded file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)]
pub enum Format {
    Parquet,
    Csv,
    Ndjson,
    Arrow,
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 4] = [Self::Parquet, Self::Csv, Self::Ndjson, Self::Arrow];

    /// Returns the name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Parquet => "parquet",
            Self::Csv => "csv",
            Self::Ndjson => "ndjson",
            Self::Arrow => "arrow",
        }
    }
}

words!(Format, "file format");

/// A file, such as one that was loaded or that contained the labels of a training set; or data in another system.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Source {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The path of the file, or the location of the data in another system.
    #[n(1)]
    pub path: Commitment,
    /// The file; `None` if the data stayed in another system.
    #[n(2)]
    pub file: Option<SourceFile>,
    /// Metadata of another system, if the source was imported.
    #[n(3)]
    pub foreign: Option<Foreign>,
    /// The run that wrote the data, or its last event at that time.
    #[n(4)]
    pub run: Option<Hash>,
    /// How the file was read, such as its separator: pairs of a subject and a value, ascending. `None` if there is nothing to say. Since
    /// level 4.
    #[n(5)]
    pub read_as: Option<Vec<(String, String)>>,
}

impl Source {
    /// How the file was read, with the values of each subject as one text.
    pub fn read_as_by_subject(&self) -> Option<BTreeMap<String, String>> {
        let mut facts: BTreeMap<String, String> = BTreeMap::new();
        for (subject, value) in self.read_as.as_ref()? {
            let known = facts.entry(subject.clone());
            known.and_modify(|known| known.extend([", ", value])).or_insert_with(|| value.clone());
        }
        Some(facts)
    }
}

/// The content of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SourceFile {
    /// The commitment to the BLAKE3 of the file, as `b3sum` prints it.
    #[n(0)]
    pub hashes: Commitment,
    /// The size in bytes.
    #[n(1)]
    pub bytes: u64,
    /// The number of rows.
    #[n(2)]
    pub rows: u64,
    /// The format, detected from the content.
    #[n(3)]
    pub format: Format,
}

/// One atomic bulk load into a view: of files, or of the rows of an earlier version.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Load {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The record of the view version.
    #[n(1)]
    pub view: Hash,
    /// The records of the files, in the order they were given: the order of their rows. Of the rows of an earlier version: the
    /// loads and seals that brought them, or collections of them.
    #[n(2)]
    pub sources: Vec<Hash>,
    /// The number of the load, unique in the store.
    #[n(3)]
    pub load_id: u64,
    /// The number of rows, including tombstones.
    #[n(4)]
    pub rows: u64,
    /// The number of tombstones.
    #[n(5)]
    pub tombstones: u64,
    /// The commitment to the logical hash of the rows.
    #[n(6)]
    pub hashes: Commitment,
    /// The commit time of all rows.
    #[n(7)]
    pub commit_time: TimestampUs,
    /// The principal who loaded the files.
    #[n(8)]
    pub principal: Commitment,
    /// The record of the run that created the files, or of an event of that run.
    #[n(9)]
    pub run: Option<Hash>,
    /// True if a source has loaded the rows into a view with a delay, and otherwise `None`. Since level 14.
    #[n(10)]
    pub is_of_source: Option<bool>,
}

/// A sealed run: streamed rows of a view that were written as a segment.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Seal {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The record of the newest view version among the rows.
    #[n(1)]
    pub view: Hash,
    /// The records of all earlier view versions among the rows.
    #[n(2)]
    pub earlier_views: BTreeSet<Hash>,
    /// The minimum commit time of the rows.
    #[n(3)]
    pub first_commit: TimestampUs,
    /// The maximum commit time of the rows.
    #[n(4)]
    pub last_commit: TimestampUs,
    /// The number of rows, including tombstones.
    #[n(5)]
    pub rows: u64,
    /// The number of rows that each agent wrote. They add up to `rows`.
    #[cbor(n(6), with = "crate::canonical::pairs")]
    pub agents: BTreeMap<Commitment, u64>,
    /// The commitment to the logical hash of the rows.
    #[n(7)]
    pub hashes: Commitment,
    /// The records that say where a source has read some of the rows: a topic and its offsets. `None` if there are none. Since level 10.
    #[n(8)]
    pub sources: Option<Vec<Hash>>,
}
