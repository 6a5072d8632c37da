//! Changes of a history that its table has not followed yet. The apply thread only notes them, and a background task works them off.

use std::{collections::BTreeSet, fmt::Debug};

use lineate_segment::{
    run::UnsortedRun,
    segment::{SegmentInfo, TimeRange},
};
use lineate_state::rows::History;
use lineate_types::{BucketRange, BucketRanges, Hash, Withdrawals};

/// Keeps some files from being deleted until its result is dropped.
pub(crate) type KeepFiles = Box<dyn Fn(BTreeSet<Hash>) -> Box<dyn Debug + Send + Sync> + Send + Sync>;

/// A change that waits.
#[derive(Debug)]
pub(crate) struct Change {
    /// When it was noted. Entries that were reserved later have followed it already.
    pub(crate) clock: u64,
    /// The ranges whose entries can be wrong until it is worked off.
    pub(crate) ranges: BucketRanges,
    pub(crate) kind: ChangeKind,
}

#[derive(Debug)]
pub(crate) enum ChangeKind {
    /// All rows that the history had when the table began, or got more ranges.
    Existing(Vec<Source>),
    /// A segment of a bulk load, with its number in the manifest and the commit times of its rows.
    Loaded { number: u64, commits: TimeRange },
    /// Rows that were withdrawn. They are still in the history.
    Withdrawn(Withdrawals),
    /// Rows were erased.
    Erased(Replacement),
    /// Rows were removed because they were too old.
    Removed,
    /// An erasure has left out lost segments, of any history. The table may have got their rows before they were lost.
    ErasedExceptLost,
}

/// The segments that an erasure has replaced. It has touched the keys that have fewer rows afterwards, whichever column had the erased key.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) before: Vec<SegmentInfo>,
    pub(crate) after: Vec<SegmentInfo>,
    _files: Option<Box<dyn Debug + Send + Sync>>,
}

/// Rows that are not in the table yet.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// A run in memory.
    Run(UnsortedRun),
    /// The number of a segment in the manifest.
    Segment(u64),
}

impl Change {
    /// Whether it only adds rows.
    pub(crate) fn adds_rows(&self) -> bool {
        matches!(self.kind, ChangeKind::Existing(_) | ChangeKind::Loaded { .. })
    }

    /// The rows that it adds.
    pub(crate) fn sources(&self) -> Vec<Source> {
        match &self.kind {
            ChangeKind::Existing(sources) => sources.clone(),
            ChangeKind::Loaded { number, .. } => vec![Source::Segment(*number)],
            _ => Vec::new(),
        }
    }
}

impl Replacement {
    /// Must be called before the replacement becomes readable, while the old files are sure to exist.
    pub(super) fn new(before: Vec<SegmentInfo>, after: Vec<SegmentInfo>, keep: Option<&KeepFiles>) -> Self {
        let files = before.iter().chain(&after).flat_map(|info| [info.segment, info.key_index]).collect();
        Self { before, after, _files: keep.map(|keep| keep(files)) }
    }
}

impl Source {
    /// Returns all runs and segments of a history.
    pub(super) fn all_of(history: Option<&History>) -> Vec<Self> {
        let runs = history.into_iter().flat_map(|history| history.unsealed());
        let runs = runs.map(|(_, run)| Self::Run(run.rows.unsorted()));
        let segments = history.into_iter().flat_map(|history| history.sealed.keys().copied());
        runs.chain(segments.map(Self::Segment)).collect()
    }
}

/// The ranges of which a segment can have keys.
pub(crate) fn ranges_of(info: &SegmentInfo) -> BucketRanges {
    let ranges = info.first_bucket.range()..=info.last_bucket.range();
    BucketRange::all().filter(|range| ranges.contains(range)).collect()
}
