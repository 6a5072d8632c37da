//! The requests and replies of a node, as plain data. The operations are methods of [`Node`](crate::Node).

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use arrow::array::RecordBatch;
pub use lineate_consensus::{ClockFault, Counts as LogCounts, Failure, Follower, GroupStatus};
pub use lineate_intake::{Notice, NoticeKind, Reading};
use lineate_ledger::{
    merkle::TreeHash,
    record::{Certainty, ColumnLink, InputRole, Role, RunState},
};
use lineate_state::{
    LoadId,
    catalog::{Change, ChangedAnswers},
    command::Reply,
};
pub use lineate_storage::DiskUsage;
use lineate_types::{
    DurationUs, EntityKey, ErrorKind, Hash, Name, NodeRef, PastTime, RunRef, TimestampUs, VersionedName,
};
use object_store::ObjectStore;

use crate::{blobs::DiskSpace, expressions::CompileExpression, replica::HostClock};

/// Options for opening a node.
#[derive(Clone)]
pub struct Options {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether to create the store if it does not exist. If unset, a missing store is an error.
    pub create: bool,
    /// The size limit of the hot table, from which lookups are answered. If it is 0, every lookup reads segments.
    pub cache_bytes: usize,
    /// The size at which the Raft log is truncated, unless the state itself is larger. Values below 512 KiB count as
    /// 512 KiB.
    pub log_bytes: u64,
    /// The clocks of the host.
    pub clock: Arc<dyn HostClock>,
    /// Measures the free disk space.
    pub disk: Arc<dyn DiskSpace>,
    /// Compiles the expressions of on-demand features. Without it, services with such features are refused.
    pub expressions: Option<CompileExpression>,
    /// The object store for old files. If unset, all files stay on the disks.
    pub objects: Option<ObjectOptions>,
    /// The public key that signs checkpoints. A new store names it in the first record of its ledger.
    pub signing_key: Option<[u8; 32]>,
}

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

/// The effects of applying a definition file.
#[derive(Debug, Clone, Default)]
pub struct DefinitionChanges {
    /// The version of the catalog that the plan was made at.
    pub catalog_version: u64,
    /// One entry per definition, in file order. Empty if `repeated`.
    pub changes: Vec<Change>,
    /// The services whose answers change.
    pub changed_answers: Vec<ChangedAnswers>,
    /// The rows that are removed. They are only counted before the plan is confirmed.
    pub old_rows: Vec<OldRows>,
    /// Whether anything was applied.
    pub applied: bool,
    /// Whether the same request was already applied before. Its changes are not stored, so they cannot be repeated
    /// here.
    pub repeated: bool,
}

/// The rows of a view that exceed its new retention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldRows {
    /// The view.
    pub view: Name,
    /// How long it will keep rows after their event time.
    pub kept_for: DurationUs,
    /// How many rows are older.
    pub rows: u64,
    /// How many rows there are.
    pub all: u64,
}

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

/// The progress of a long request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current step.
    pub phase: &'static str,
    /// How much is done, in `unit`.
    pub done: u64,
    /// The total amount, if it is known.
    pub total: Option<u64>,
    /// `rows`, `bytes`, `segments`, `files` or `entries`. Empty if the phase counts nothing.
    pub unit: &'static str,
    /// The rows that were done in a phase that counts something else.
    pub rows: u64,
}

/// Called regularly during long work. Must return quickly.
pub type OnProgress = Arc<dyn Fn(Progress) + Send + Sync>;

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
    /// Whether it was skipped, because an earlier load or an earlier file of this one has the same bytes.
    pub skipped: bool,
    /// The commit time of its rows.
    pub commit_time: TimestampUs,
    /// The record of the load that contained it.
    pub record: Hash,
}

/// An online lookup.
#[derive(Debug, Clone)]
pub struct LookupRequest {
    /// The project. `None` means the default one.
    pub project: Option<Name>,
    /// The service.
    pub service: VersionedName,
    /// One row per entity, with the key columns of the service by name.
    pub entities: RecordBatch,
    /// The time to look up. `None` means now.
    pub at: Option<PastTime>,
}

/// How fresh the answer of a read must be. By default it includes everything that was acknowledged before the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Freshness {
    /// The answer may lack what was acknowledged less than this long before the request. Then a node of a cluster need
    /// not ask the leader each time, and can answer without one.
    pub max_staleness: Duration,
    /// The greatest [`LookupReply::read_point`] that the caller has seen, from any node. The answer is never older.
    pub seen: TimestampUs,
}

impl Default for Freshness {
    fn default() -> Self {
        Self { max_staleness: Duration::ZERO, seen: TimestampUs::MIN }
    }
}

/// The status of a feature value. Its number is that of `lineate.v1.FeatureStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    /// The row has a value.
    Present = 1,
    /// The row's value is null.
    Null = 2,
    /// There is no row, or the latest one is a tombstone.
    Absent = 3,
    /// The latest row is older than the TTL. The value is null.
    Expired = 4,
}

impl Status {
    /// All statuses, ordered by number.
    pub const ALL: [Self; 4] = [Self::Present, Self::Null, Self::Absent, Self::Expired];

    /// The name of the status.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Present => "present",
            Self::Null => "null",
            Self::Absent => "absent",
            Self::Expired => "expired",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reply to an online lookup, as Arrow columns.
#[derive(Debug, Clone)]
pub struct LookupReply {
    /// The time for which the reply is valid. Nothing will ever be committed at or below it.
    pub as_of: TimestampUs,
    /// The same as a commit time. It differs only if the clock of the store was corrected, and never goes back.
    pub read_point: TimestampUs,
    /// One column per feature (`alias__feature`), one row per entity.
    pub features: RecordBatch,
    /// The status of each value: one list per column, one element per row.
    pub statuses: Vec<Vec<Status>>,
}

/// The size of the hot table, and the counters of lookups since the node was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Lookups of a key in a view that were answered from the hot table.
    pub hits: u64,
    /// Lookups of a key in a view that other nodes of the cluster answered.
    pub remote_hits: u64,
    /// Lookups of a key in a view that had to read runs and segments.
    pub misses: u64,
    /// Keys that were evicted.
    pub evictions: u64,
    /// Keys in the hot table.
    pub entries: u64,
    /// Bytes in use, including keys and tables.
    pub bytes: u64,
    /// The limit of `bytes`.
    pub capacity_bytes: u64,
    /// Runs and segments that are not merged into the hot table yet.
    pub folding: u64,
}

/// A request to register a model.
#[derive(Debug, Clone)]
pub struct ModelRequest {
    /// The project. `None` means the default one.
    pub project: Option<Name>,
    /// The name. Every request creates a new version.
    pub name: Name,
    /// The training sets it was trained on.
    pub datasets: Vec<VersionedName>,
    /// The files of the model: the path inside the model, and the upload.
    pub artifact: Vec<(String, u64)>,
    /// The revision of the training code.
    pub code: Option<String>,
    /// The training parameters, by name.
    pub parameters: Vec<(String, String)>,
    /// The metrics, by name. Values are decimal numbers.
    pub metrics: Vec<(String, String)>,
    /// The run that made it. Without one, a run is recorded with it.
    pub run: Option<RunRef>,
    /// Metadata of another system.
    pub foreign: ForeignMetadata,
}

/// A model version to which an alias should point.
#[derive(Debug, Clone)]
pub struct PromotionRequest {
    /// The project. `None` means the default one.
    pub project: Option<Name>,
    /// The model. Its version is required.
    pub model: VersionedName,
    /// The alias.
    pub alias: Name,
    /// Metadata of another system.
    pub foreign: ForeignMetadata,
}

/// Metadata of another system about something that is recorded here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForeignMetadata {
    /// When it happened.
    pub time: Option<TimestampUs>,
    /// The name in the other system.
    pub name: Option<String>,
    /// The event that reported it, byte for byte.
    pub event: Option<Vec<u8>>,
}

/// A run of a job to record.
#[derive(Debug, Clone)]
pub struct RunRequest {
    /// The project; none means the default one.
    pub project: Option<Name>,
    /// The job.
    pub job: Name,
    /// The run's UUID; none means a new one.
    pub uuid: Option<[u8; 16]>,
    /// Its parent run.
    pub parent: Option<RunRef>,
    /// Its state.
    pub state: RunState,
    /// Its inputs with their roles.
    pub inputs: Vec<(NodeRef, InputRole)>,
    /// The revision of the code.
    pub code: Option<String>,
    /// Its environment.
    pub environment: Option<String>,
    /// Parameters.
    pub parameters: Vec<(String, String)>,
    /// Metadata of another system.
    pub foreign: ForeignMetadata,
}

/// An event of a run.
#[derive(Debug, Clone)]
pub struct RunEventRequest {
    /// The run.
    pub run: RunRef,
    /// Its new state, if it changed.
    pub state: Option<RunState>,
    /// Further inputs with their roles.
    pub inputs: Vec<(NodeRef, InputRole)>,
    /// Its outputs.
    pub outputs: Vec<NodeRef>,
    /// Further parameters.
    pub parameters: Vec<(String, String)>,
    /// Metrics, as decimal text.
    pub metrics: Vec<(String, String)>,
    /// The parent run, if it became known later.
    pub parent: Option<RunRef>,
    /// The revision of the code, if it became known later.
    pub code: Option<String>,
    /// The environment, if it became known later.
    pub environment: Option<String>,
    /// Metadata of another system.
    pub foreign: ForeignMetadata,
}

/// A relation between two nodes that was learned after both were recorded.
#[derive(Debug, Clone)]
pub struct LinkRequest {
    /// The later node.
    pub from: NodeRef,
    /// The relation to the earlier one.
    pub role: Role,
    /// The earlier node.
    pub to: NodeRef,
    /// Which columns were made from which.
    pub columns: BTreeSet<ColumnLink>,
    /// Its certainty.
    pub certainty: Certainty,
    /// Metadata of another system.
    pub foreign: ForeignMetadata,
}

/// An import from another system.
#[derive(Debug, Clone)]
pub struct ImportRequest {
    /// A name that identifies it. If something was imported under this name before, nothing is recorded.
    pub once: Option<ForeignName>,
    /// Names that it can share with other records.
    pub names: Vec<ForeignName>,
    /// What it is.
    pub what: Imported,
}

/// What is imported from another system.
#[derive(Debug, Clone)]
pub enum Imported {
    /// Data that stays there.
    Source(SourceRequest),
    /// A run of a job.
    Run(RunRequest),
    /// An event of a run.
    RunEvent(RunEventRequest),
    /// A relation between two nodes.
    Link(LinkRequest),
}

/// Data in another system.
#[derive(Debug, Clone)]
pub struct SourceRequest {
    /// The project; none means the default one.
    pub project: Option<Name>,
    /// Where it is. An erasable text in the ledger.
    pub location: String,
    /// The run that wrote it.
    pub run: Option<RunRef>,
    /// Metadata of the other system.
    pub foreign: ForeignMetadata,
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

/// A new version of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned {
    /// The project.
    pub project: Name,
    /// The name.
    pub name: Name,
    /// The version.
    pub version: u32,
    /// The record of the version.
    pub record: Hash,
}

/// A model version that an alias points at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Promoted {
    /// The model.
    pub model: Name,
    /// Its version.
    pub version: u32,
    /// The record of the version.
    pub record: Hash,
    /// The version that the alias pointed at before. If it is the same one, the alias did not change.
    pub previous: Option<u32>,
}

/// The result of checking the whole store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreCheck {
    /// Checked ledger entries.
    pub entries: u64,
    /// The RFC 9162 root hash of these entries.
    pub root: TreeHash,
    /// Checked files of the Raft log.
    pub log_files: u64,
    /// The size of these files.
    pub log_bytes: u64,
    /// Pairs of the stored state, or `None` if it could not be checked.
    pub state_pairs: Option<u64>,
    /// Checked blobs.
    pub blobs: u64,
    /// The size of these blobs.
    pub bytes: u64,
    /// Checked erasable texts.
    pub texts: u64,
    /// Erasable texts that were erased.
    pub texts_gone: u64,
    /// Training sets, models, services and views that were removed. Their records are checked like all others.
    pub removed: u64,
    /// Blobs that are not referenced, not even by a command in flight. They are not deleted, since they may belong to a
    /// newer state.
    pub unnamed_blobs: u64,
    /// The size of these blobs.
    pub unnamed_bytes: u64,
    /// The number of the node whose files were read, or `None` if the store is not a cluster.
    pub node: Option<u16>,
    /// The damaged or missing blobs that this node tries to replace by the copies of others. A missing one has no fault
    /// if an intact copy was read from another node.
    pub repairing: Vec<Hash>,
    /// The faults found. Empty if the store is intact.
    pub faults: Vec<Fault>,
}

/// A damaged, missing or unreadable part of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The kind of the fault, usually [`ErrorKind::Corrupt`].
    pub kind: ErrorKind,
    /// The affected part.
    pub subject: String,
    /// What is wrong with it.
    pub problem: String,
    /// The titles of the first nodes in the lineage graph that contain it or were made with it.
    pub needed_by: Vec<String>,
    /// The number of all such nodes.
    pub needed_by_count: u64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.problem)
    }
}

/// Work in progress. All zero if no request is running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unfinished {
    /// Long requests, including the cleanup of cancelled ones.
    pub work: usize,
    /// Uploaded files that still exist, including incomplete ones.
    pub uploads: usize,
}

/// The state of the files of a node, as far as it checked them since it was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileStatus {
    /// Files that this node of a cluster holds. 0 if the store is not a cluster.
    pub held: u64,
    /// The size of these files in bytes.
    pub held_bytes: u64,
    /// Files that it is to hold, and still has to copy from others. Lost ones are among the damaged ones instead.
    pub missing: u64,
    /// The last log index at which it had all files that it is to hold.
    pub copied_index: u64,
    /// Files that are damaged or lost, and of which no other node has a copy.
    pub damaged: u64,
    /// The first of them, and what is wrong with each.
    pub damage: Vec<String>,
    /// Damaged files that were replaced by the copies of other nodes.
    pub repaired: u64,
    /// Bytes that were read again to find damage.
    pub read_bytes: u64,
}

/// The files of a store that are in an object store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectStatus {
    /// Files that are only there.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Why this node neither uploads nor deletes files at the moment, if it leads and should.
    pub problem: Option<String>,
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

/// The result of confirming the system clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptedClock {
    /// The confirmed time.
    pub time: TimestampUs,
    /// How far commit times were ahead of it, if a correction was recorded.
    pub ahead: Option<DurationUs>,
}

/// The status of a node, for operators and monitoring.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// The id of the store.
    pub store: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The Raft log.
    pub log: lineate_consensus::GroupStatus,
    /// The clock.
    pub clock: ClockStatus,
    /// Rows in open and frozen runs.
    pub open_rows: u64,
    /// Rows in segments.
    pub sealed_rows: u64,
    /// Segments.
    pub segments: u64,
    /// Bytes of segments.
    pub segment_bytes: u64,
    /// Bytes of segments with new rows that this node has written since it started.
    pub new_segment_bytes: u64,
    /// Bytes of segments that replaced others, which this node has written since it started.
    pub rewritten_segment_bytes: u64,
    /// Entries of the ledger.
    pub ledger_entries: u64,
    /// Disk usage, or `None` if it cannot be determined.
    pub disk: Option<DiskUsage>,
}
