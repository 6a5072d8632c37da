//! Training sets.

use lineate_ledger::record::Parts;
use lineate_segment::segment::TimeRange;
use lineate_types::{Hash, MatchMode, Name, TimestampUs};
use minicbor::{Decode, Encode};

use super::{SourceDraft, SpineDraft};

/// A training set that was joined and stored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CreateDataset {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The name. The version is assigned when the command is applied.
    #[n(1)]
    pub name: Name,
    /// The service's name.
    #[n(2)]
    pub service: Name,
    /// The service's version.
    #[n(3)]
    pub service_version: u32,
    /// The requested mode. `None` means the default of each view.
    #[n(4)]
    pub mode: Option<MatchMode>,
    /// The snapshot.
    #[n(5)]
    pub snapshot: TimestampUs,
    /// The spine.
    #[n(6)]
    pub spine: SpineDraft,
    /// The number of rows.
    #[n(7)]
    pub rows: u64,
    /// All columns, those of the spine first.
    #[n(8)]
    pub columns: Vec<ColumnDraft>,
    /// The stored files.
    #[n(9)]
    pub files: Vec<FileDraft>,
    /// The result of the join for each view of the service. It is only informative, and not part of the record.
    #[n(10)]
    pub matches: Vec<ViewMatches>,
    /// The commitment to the logical hash of each column, then the BLAKE3 hashes of the spine and of each file.
    #[n(11)]
    pub hashes: Hash,
    /// The input file of the labels.
    #[n(12)]
    pub source: Option<SourceDraft>,
    /// The record of the run that makes it.
    #[n(13)]
    pub run: Option<Hash>,
    /// The files of the labels after the first one, if there are any. In the state, one is `None` once its hash is erased. Since level 4.
    #[n(14)]
    pub further_sources: Option<Vec<Option<SourceDraft>>>,
    /// Its files, if they are outside the store. Then `spine`, `rows`, `files` and `hashes` are a sample's, but not the split. Since level 13.
    #[n(15)]
    pub parts: Option<Parts>,
    /// If it has several files, the hash of the one file that a download makes of them. It is not part of the record. Since level 13.
    #[n(16)]
    pub download: Option<Hash>,
    /// From its first label to its last one, in all parts. An erasure does not change it, and it is not part of the record. Since level 16.
    #[n(17)]
    pub label_times: Option<TimeRange>,
}

impl CreateDataset {
    /// The number of its rows, also of those outside the store.
    pub fn all_rows(&self) -> u64 {
        self.parts.as_ref().map_or(self.rows, Parts::rows)
    }

    /// The hash of the file that a download returns, if it is known.
    pub fn download_hash(&self) -> Option<Hash> {
        match self.files[..] {
            _ if self.parts.is_some() => None,
            [only] => Some(only.physical),
            _ => self.download,
        }
    }

    /// The files of the labels, in order.
    pub(crate) fn sources(&self) -> impl Iterator<Item = Option<&SourceDraft>> {
        [&self.source].into_iter().chain(self.further_sources.iter().flatten()).map(Option::as_ref)
    }
}

/// The result of a join for one view. The remaining rows of the spine have nulls: no row of their key was visible, the
/// key was deleted, or the key is null.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ViewMatches {
    /// The view's alias in the service.
    #[n(0)]
    pub alias: Name,
    /// The number of spine rows with a matching row.
    #[n(1)]
    pub filled: u64,
    /// The number of spine rows whose latest row had exceeded the TTL.
    #[n(2)]
    pub expired: u64,
}

/// A column of a training set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ColumnDraft {
    /// The name.
    #[n(0)]
    pub name: String,
    /// The data type, as text.
    #[n(1)]
    pub data_type: String,
}

/// A stored file of a training set or model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct FileDraft {
    /// The hash of the blob.
    #[n(0)]
    pub physical: Hash,
    /// The size in bytes.
    #[n(1)]
    pub bytes: u64,
    /// The number of rows.
    #[n(2)]
    pub rows: u64,
}
