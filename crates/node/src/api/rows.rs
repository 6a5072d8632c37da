//! Uploads, loads, fills and counts of rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
};

use lineate_intake::Reading;
use lineate_state::LoadId;
use lineate_types::{
    CountsFrom, EntityKey, FileOptions, Hash, Name, Notice, Past, RunRef, TimestampUs, VersionedName,
};

/// A completely uploaded file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadInfo {
    /// Identifies the file in later requests.
    pub id: u64,
    /// The BLAKE3 hash of its bytes.
    pub hash: Hash,
    /// Its size in bytes.
    pub bytes: u64,
}

/// A bulk load.
#[derive(Debug, Clone)]
pub struct LoadRequest {
    /// The project. `None` means the default one.
    pub project: Option<Name>,
    /// The view.
    pub view: VersionedName,
    /// The files, in order.
    pub files: Vec<LoadFile>,
    /// Whether to load files again that the view already contains, instead of skipping them.
    pub again: bool,
    /// The run that made the files.
    pub run: Option<RunRef>,
    /// How the columns of the files are found.
    pub reading: Reading,
}

/// A bulk load, and how its files are read.
#[derive(Debug, Clone)]
pub struct LoadWithOptions {
    request: LoadRequest,
    pub(crate) options: FileOptions,
    pub(crate) once: Option<String>,
    /// What the request says about earlier labels. `None` leaves that to the view.
    pub past: Option<Past>,
    /// From when its rows count. `None` leaves that to the view.
    pub counts_from: Option<CountsFrom>,
}

impl LoadWithOptions {
    /// Gives the load a name. If the view has a load with this name, nothing is loaded, whatever the files contain. If not, all are.
    #[must_use]
    pub fn once(self, name: Option<String>) -> Self {
        Self { once: name, ..self }
    }

    /// Says what the load does to earlier labels. `None` leaves that to the view.
    #[must_use]
    pub fn with_past(self, past: Option<Past>) -> Self {
        Self { past, ..self }
    }

    /// Says from when the rows count. `None` leaves that to the view.
    #[must_use]
    pub fn with_counts_from(self, counts_from: Option<CountsFrom>) -> Self {
        Self { counts_from, ..self }
    }
}

impl LoadRequest {
    /// Says how the files are read. The options of the view count for what is not stated.
    pub fn with_options(self, options: FileOptions) -> LoadWithOptions {
        LoadWithOptions { request: self, options, once: None, past: None, counts_from: None }
    }
}

impl From<LoadRequest> for LoadWithOptions {
    fn from(request: LoadRequest) -> Self {
        request.with_options(FileOptions::default())
    }
}

impl Deref for LoadWithOptions {
    type Target = LoadRequest;

    fn deref(&self) -> &LoadRequest {
        &self.request
    }
}

/// A file of a bulk load.
#[derive(Debug, Clone)]
pub struct LoadFile {
    /// The path on the caller's machine.
    pub path: String,
    /// The upload that holds it.
    pub upload: u64,
    /// The BLAKE3 hash of its bytes. Required in a session, because the upload may be gone when the request is retried.
    pub hash: Option<Hash>,
}

/// What a load would do to a view version, and to those that share its rows. Current values are those that a lookup returns now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedLoad {
    /// The view version.
    pub view: String,
    /// The rows that would be loaded, including tombstones.
    pub rows: u64,
    /// The files that would be skipped.
    pub skipped_files: u64,
    /// The entities that the rows are about.
    pub entities: u64,
    /// Those of them of which a current value would change.
    pub changed_entities: u64,
    /// Those of the changed ones that have no current row yet.
    pub new_entities: u64,
    /// The further entities that would lose their current row, because all loads are replaced.
    pub removed_entities: u64,
    /// Whether all loads are replaced, and the version has other rows than these.
    pub withdraws: bool,
    /// For each feature, the number of current values that would change, if any would.
    pub changed_values: BTreeMap<String, u64>,
    /// `None` for a view of events, and if no row would be loaded.
    pub drift: Option<ValueDrift>,
    /// What would be left out, renamed or converted.
    pub notices: Vec<Notice>,
}

/// Says whether a key is in some set.
pub type KeyTest = dyn Fn(&EntityKey) -> bool + Send + Sync;

/// How far a load would move the current values of a whole view.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValueDrift {
    /// The keys that have a current row, or an expired one that the load replaces.
    pub view_keys: u64,
    /// Those of them that are compared.
    pub keys: u64,
    /// Those of them that would lose their current row.
    pub deleted_keys: u64,
    /// Each feature but times.
    pub features: Vec<FeatureDrift>,
    /// The event times of the rows that are served now.
    pub served_event_times: Option<lineate_segment::segment::TimeRange>,
}

/// How far a load would move the current values of a feature, in millionths. A statistic is `None` if one side lacks what it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureDrift {
    /// The feature.
    pub name: Name,
    /// The distance of its values, as a monitor measures it.
    pub distance: Option<u32>,
    /// The difference in the share of missing values.
    pub missing: Option<u32>,
}

/// How features were set in rows that a view has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilledValues {
    /// The view version of the copies.
    pub view: String,
    /// The features in the files.
    pub features: Vec<String>,
    /// The rows that got other values.
    pub rows: u64,
    /// The rows that had the values already.
    pub unchanged: u64,
    /// The rows of the files without a row of the view.
    pub unmatched: u64,
    /// The keys and times of some of them.
    pub unmatched_examples: Vec<String>,
    /// The load, its commit time and its record; none if no row got other values.
    pub load: Option<(LoadId, TimestampUs, Hash)>,
    /// What was left out, renamed or converted.
    pub notices: Vec<Notice>,
}

/// How a version of a view was filled with the rows of earlier ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filled {
    /// The version that was filled.
    pub view: String,
    /// The rows from each earlier version, newest first. There is at least one.
    pub sources: Vec<FilledSource>,
    /// What was converted.
    pub notices: Vec<Notice>,
}

/// The rows that a version got from an earlier one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilledSource {
    /// The earlier version.
    pub from: String,
    /// How many rows were added.
    pub rows: u64,
    /// Rows that the version had already.
    pub left_out: u64,
    /// The commit time of the rows; none if there were none to add.
    pub commit_time: Option<TimestampUs>,
    /// The record of the load.
    pub record: Option<Hash>,
}

/// Entity keys, by the project and the name of their entity.
pub type EntityKeys = BTreeMap<(Name, Name), BTreeSet<EntityKey>>;

/// How long an erasure keeps new rows of its keys out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErasureTerm {
    /// Rows from after the erasure are accepted.
    Ordinary,
    /// No row is accepted until its key is admitted.
    ForGood,
}

/// The number of rows of some entity keys in a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowsOfView {
    /// The project, name and version of the view. Versions with the same rows are counted once, as the newest of them.
    pub view: String,
    /// The number of rows.
    pub rows: u64,
}

/// The rows of some entity keys in views.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CountedRows {
    /// The number of rows in each view that has some.
    pub views: Vec<RowsOfView>,
    /// Lost segments that may have others, such as `segment b3:... of view p/v@v1`.
    pub lost: Vec<String>,
}

/// The result of a bulk load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadReport {
    /// The load. If there was nothing to load, the latest of the loads that contained the files.
    pub load: LoadId,
    /// Whether the view already contained every file, so that nothing was changed.
    pub already_loaded: bool,
    /// The view version.
    pub view: String,
    /// The commit time of the rows.
    pub commit_time: TimestampUs,
    /// The record of the load.
    pub record: Hash,
    /// Loaded rows, including tombstones.
    pub rows: u64,
    /// Loaded tombstones.
    pub tombstones: u64,
    /// The size of the new segments.
    pub segment_bytes: u64,
    /// New segments. A small load has one, a large one at least one for each range of buckets with rows.
    pub segments: u64,
    /// All requested files, in order.
    pub files: Vec<LoadedFile>,
    /// What was left out, renamed or converted.
    pub notices: Vec<Notice>,
    /// Whether the same request was already applied before. Then this is its original result.
    pub repeated: bool,
}

/// A file of a load request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedFile {
    /// The path on the caller's machine.
    pub path: String,
    /// The BLAKE3 hash of its bytes.
    pub hash: Hash,
    /// `parquet`, `csv`, `ndjson` or `arrow`.
    pub format: &'static str,
    /// The number of its rows.
    pub rows: u64,
    /// Whether it was skipped, because an earlier load or an earlier file of this one has the same bytes, and the same values in its path.
    pub skipped: bool,
    /// The commit time of its rows.
    pub commit_time: TimestampUs,
    /// The record of the load that contained it.
    pub record: Hash,
}
