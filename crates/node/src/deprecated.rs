//! Earlier names of what this crate exports, and methods of [`Node`] that only forward to its handles.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_ledger::{Commitment, SealedText};
use lineate_online::{FoundRows, LookupKeys, LookupPlan, Moment};
use lineate_replica::{
    Cancellation, ErasedKeys, StoreCopy,
    blobs::{KeptOutputs, NewBlobs, OpenedText},
    peers::{LookupPart, Members, PeerFuture},
    read::{RowRange, ServicePlan, Snapshot, ViewRows, WantedRows},
};
use lineate_segment::segment::ReadCounts;
use lineate_state::{
    access::Callers,
    catalog::authored,
    command::{Command, SigningKeyDraft},
    meta::DatasetState,
};
use lineate_storage::blob::{BlobStore, Lease};
use lineate_types::{
    BucketRange, ClockCorrections, EntityKey, Hash, HistoryId, Name, NodeKind, NodeRef, PastTime, PeerId,
    Principal, Requester, RunRef, SessionId, TimestampUs, VersionedName, ViewDefinition,
};

use crate::{
    Error, Result,
    api::{
        AcceptedClock, CacheStats, ClockStatus, DefinitionChanges, FileStatus, Filled, Follower, ForeignName,
        Freshness, GroupStatus, ImportRequest, LinkRequest, LoadReport, LoadRequest, LogCounts, LookupReply,
        LookupRequest, ModelRequest, NodeStatus, ObjectStatus, OnProgress, Promoted, PromotionRequest,
        Reading, RunEventRequest, RunRequest, StateHash, StoreCheck, Unfinished, Versioned,
    },
    background::{CompactionBounds, LinkedTable, RowEraser},
    meta::{AccessGrant, Annotations, Approved, Erased, Removable, RemovedNodes, UnsealedRuns},
    node::Node,
    work::running::{Listed, RunningWork},
    write::{Pusher, RecentNotices, UploadSink, Uploads},
};

/// The earlier name of [`Cancellation`].
#[deprecated(note = "use `Cancellation`")]
pub type Caller = Cancellation;

/// The earlier name of [`PeerFuture`].
#[deprecated(note = "use `PeerFuture`")]
pub type Answer<T> = PeerFuture<T>;

/// Defines methods of [`Node`] that call the method of the same name on a handle.
macro_rules! forward {
    ($(#[$note:meta] $handle:ident.$method:ident($($argument:ident: $type:ty),*) $(-> $output:ty)?;)*) => {
        impl Node {$(
            #[$note]
            pub fn $method(&self, $($argument: $type),*) $(-> $output)? {
                self.$handle().$method($($argument),*)
            }
        )*}
    };
}

/// Defines async methods of [`Node`] that call the method of the same name on a handle.
macro_rules! forward_async {
    ($(#[$note:meta] $handle:ident.$method:ident($($argument:ident: $type:ty),*) $(-> $output:ty)?;)*) => {
        impl Node {$(
            #[$note]
            pub async fn $method(&self, $($argument: $type),*) $(-> $output)? {
                self.$handle().$method($($argument),*).await
            }
        )*}
    };
}

forward! {
    #[deprecated(note = "use `node.lookups().lookup_plan()`")]
    lookups.lookup_plan(project: Option<&Name>, service: &VersionedName) -> Result<Arc<LookupPlan>>;
    #[deprecated(note = "use `node.lookups().lookup_plan_of()`")]
    lookups.lookup_plan_of(project: Option<&Name>, features: &[(Name, Name)]) -> Result<Arc<LookupPlan>>;
    #[deprecated(note = "use `node.lookups().lookup_plan_at()`")]
    lookups.lookup_plan_at(
        project: Option<&Name>, service: &VersionedName, time: Moment
    ) -> Result<(Arc<LookupPlan>, Moment)>;
    #[deprecated(note = "use `node.lookups().is_current()`")]
    lookups.is_current(plan: &LookupPlan) -> bool;
    #[deprecated(note = "use `node.lookups().other_holder()`")]
    lookups.other_holder(keys: &LookupKeys) -> Option<(PeerId, BucketRange)>;
    #[deprecated(note = "use `node.lookups().hot_row()`")]
    lookups.hot_row(
        view: &ViewDefinition, key: &EntityKey, up_to: TimestampUs, columns: &[usize]
    ) -> Result<Option<RecordBatch>>;
    #[deprecated(note = "use `node.lookups().is_hot()`")]
    lookups.is_hot() -> bool;
    #[deprecated(note = "use `node.lookups().is_filling_tables()`")]
    lookups.is_filling_tables() -> bool;
    #[deprecated(note = "use `node.lookups().cache_stats()`")]
    lookups.cache_stats() -> CacheStats;
    #[deprecated(note = "use `node.writes().uploads()`")]
    writes.uploads() -> &Uploads;
    #[deprecated(note = "use `node.writes().notices()`")]
    writes.notices() -> &RecentNotices;
    #[deprecated(note = "use `node.writes().pusher()`")]
    writes.pusher(principal: &Principal, view: &ViewDefinition) -> Pusher;
    #[deprecated(note = "use `node.writes().pusher_named()`")]
    writes.pusher_named(
        principal: &Principal, project: Option<&Name>, view: &VersionedName, reading: &Reading
    ) -> Result<Pusher>;
    #[deprecated(note = "use `node.erasures().erasable()`")]
    erasures.erasable(wanted: &NodeRef, what: &[String]) -> Result<Erased>;
    #[deprecated(note = "use `node.erasures().row_eraser()`")]
    erasures.row_eraser() -> &RowEraser;
    #[deprecated(note = "use `node.erasures().forgotten_index()`")]
    erasures.forgotten_index() -> u64;
    #[deprecated(note = "use `node.files().blobs()`")]
    files.blobs() -> &Arc<dyn BlobStore>;
    #[deprecated(note = "use `node.files().lease_blobs()`")]
    files.lease_blobs() -> Lease;
    #[deprecated(note = "use `node.files().new_blobs()`")]
    files.new_blobs(lease: &Lease) -> NewBlobs;
    #[deprecated(note = "use `node.files().check_space()`")]
    files.check_space() -> Result<()>;
    #[deprecated(note = "use `node.definitions().removable()`")]
    definitions.removable(wanted: &Removable) -> Result<RemovedNodes>;
    #[deprecated(note = "use `node.definitions().annotations()`")]
    definitions.annotations(kind: NodeKind, project: &Name, name: &Name) -> Annotations;
    #[deprecated(note = "use `node.definitions().catalog_version()`")]
    definitions.catalog_version() -> u64;
    #[deprecated(note = "use `node.definitions().service_plan()`")]
    definitions.service_plan(project: Option<&Name>, service: &VersionedName) -> Result<Arc<ServicePlan>>;
    #[deprecated(note = "use `node.access().callers()`")]
    access.callers() -> Arc<Callers>;
    #[deprecated(note = "use `node.access().agent()`")]
    access.agent(principal: &Principal) -> Result<Option<Hash>>;
    #[deprecated(note = "use `node.records().dataset()`")]
    records.dataset(project: &Name, wanted: &VersionedName) -> Result<DatasetState>;
    #[deprecated(note = "use `node.records().run()`")]
    records.run(wanted: &RunRef) -> Result<Hash>;
    #[deprecated(note = "use `node.records().made_with()`")]
    records.made_with(record: Hash) -> Vec<String>;
    #[deprecated(note = "use `node.records().unsealed_runs()`")]
    records.unsealed_runs() -> UnsealedRuns;
    #[deprecated(note = "use `node.texts().open_text()`")]
    texts.open_text(commitment: Commitment) -> Result<OpenedText>;
    #[deprecated(note = "use `node.texts().salt()`")]
    texts.salt(commitment: Commitment) -> Result<Option<[u8; 32]>>;
    #[deprecated(note = "use `node.texts().sealed_text()`")]
    texts.sealed_text(commitment: Commitment) -> Result<Option<SealedText>>;
    #[deprecated(note = "use `node.texts().open_hashes()`")]
    texts.open_hashes(commitment: Commitment) -> Result<Option<Vec<Hash>>>;
    #[deprecated(note = "use `node.texts().text()`")]
    texts.text(commitment: Commitment) -> Option<String>;
    #[deprecated(note = "use `node.texts().shown_text()`")]
    texts.shown_text(commitment: Commitment) -> String;
    #[deprecated(note = "use `node.cluster().peer()`")]
    cluster.peer() -> PeerId;
    #[deprecated(note = "use `node.cluster().members()`")]
    cluster.members() -> Members;
    #[deprecated(note = "use `node.cluster().is_removed()`")]
    cluster.is_removed() -> bool;
    #[deprecated(note = "use `node.cluster().keeps_up()`")]
    cluster.keeps_up() -> bool;
    #[deprecated(note = "use `node.cluster().check_majority()`")]
    cluster.check_majority() -> Result<()>;
    #[deprecated(note = "use `node.cluster().followers()`")]
    cluster.followers() -> Vec<Follower>;
    #[deprecated(note = "use `node.cluster().state_hash()`")]
    cluster.state_hash() -> Option<StateHash>;
    #[deprecated(note = "use `node.cluster().remote_joins()`")]
    cluster.remote_joins() -> u64;
    #[deprecated(note = "use `node.cluster().failed_joins()`")]
    cluster.failed_joins() -> u64;
    #[deprecated(note = "use `node.cluster().kept_outputs()`")]
    cluster.kept_outputs() -> Option<&KeptOutputs>;
    #[deprecated(note = "use `node.time().now()`")]
    time.now() -> TimestampUs;
    #[deprecated(note = "use `node.time().time_of()`")]
    time.time_of(commit_time: TimestampUs) -> TimestampUs;
    #[deprecated(note = "use `node.time().clock_corrections()`")]
    time.clock_corrections() -> ClockCorrections;
    #[deprecated(note = "use `node.time().clock()`")]
    time.clock() -> ClockStatus;
    #[deprecated(note = "use `node.health().status()`")]
    health.status() -> NodeStatus;
    #[deprecated(note = "use `node.health().log()`")]
    health.log() -> GroupStatus;
    #[deprecated(note = "use `node.health().log_counts()`")]
    health.log_counts() -> LogCounts;
    #[deprecated(note = "use `node.health().file_status()`")]
    health.file_status() -> FileStatus;
    #[deprecated(note = "use `node.health().object_status()`")]
    health.object_status() -> ObjectStatus;
    #[deprecated(note = "use `node.tasks().list_work()`")]
    tasks.list_work(kind: &'static str, project: Option<Name>, name: String) -> Listed;
    #[deprecated(note = "use `node.tasks().running_work()`")]
    tasks.running_work() -> Vec<RunningWork>;
    #[deprecated(note = "use `node.tasks().unfinished()`")]
    tasks.unfinished() -> Unfinished;
}

forward_async! {
    #[deprecated(note = "use `node.lookups().lookup()`")]
    lookups.lookup(request: &LookupRequest) -> Result<LookupReply>;
    #[deprecated(note = "use `node.lookups().lookup_time()`")]
    lookups.lookup_time(at: Option<PastTime>, freshness: Freshness) -> Result<Moment>;
    #[deprecated(note = "use `node.lookups().look_up_part()`")]
    lookups.look_up_part(part: LookupPart) -> Result<Vec<Bytes>>;
    #[deprecated(note = "use `node.lookups().hot()`")]
    lookups.hot();
    #[deprecated(note = "use `node.reads().snapshot()`")]
    reads.snapshot(at: Option<TimestampUs>, histories: &[HistoryId]) -> Result<Snapshot>;
    #[deprecated(note = "use `node.reads().snapshot_of_other_node()`")]
    reads.snapshot_of_other_node(at: TimestampUs, applied_index: u64) -> Result<Snapshot>;
    #[deprecated(note = "use `node.reads().open_rows()`")]
    reads.open_rows(
        view: Arc<ViewDefinition>, up_to: TimestampUs, wanted: WantedRows, reads: Arc<ReadCounts>
    ) -> Result<ViewRows>;
    #[deprecated(note = "use `node.reads().open_row_range()`")]
    reads.open_row_range(view: Arc<ViewDefinition>, range: &RowRange) -> Result<ViewRows>;
    #[deprecated(note = "use `node.reads().count_rows()`")]
    reads.count_rows(history: HistoryId, ranges: Vec<RowRange>) -> Result<Vec<u64>>;
    #[deprecated(note = "use `node.writes().upload()`")]
    writes.upload() -> Result<UploadSink<'_>>;
    #[deprecated(note = "use `node.writes().ingest()`")]
    writes.ingest(
        requester: impl Into<Requester>, request: LoadRequest, progress: OnProgress
    ) -> Result<LoadReport>;
    #[deprecated(note = "use `node.writes().fill()`")]
    writes.fill(
        principal: &Principal,
        project: Option<&Name>,
        view: &VersionedName,
        from: Option<&VersionedName>,
        progress: OnProgress
    ) -> Result<Filled>;
    #[deprecated(note = "use `node.writes().open_session()`")]
    writes.open_session(principal: &Principal, resume: Option<SessionId>) -> Result<(SessionId, u32)>;
    #[deprecated(note = "use `node.erasures().erase()`")]
    erasures.erase(
        requester: impl Into<Requester>, wanted: &NodeRef, what: &[String], order: Option<&str>
    ) -> Result<Erased>;
    #[deprecated(note = "use `node.erasures().erase_again()`")]
    erasures.erase_again(texts: BTreeSet<Hash>) -> Result<usize>;
    #[deprecated(note = "use `node.erasures().erased_keys()`")]
    erasures.erased_keys() -> Result<ErasedKeys>;
    #[deprecated(note = "use `node.exports().copy_store()`")]
    exports.copy_store() -> Result<StoreCopy>;
    #[deprecated(note = "use `node.exports().link_delta_table()`")]
    exports.link_delta_table(view: ViewDefinition) -> Result<(LinkedTable, TimestampUs)>;
    #[deprecated(note = "use `node.exports().unlink_delta_table()`")]
    exports.unlink_delta_table(view: ViewDefinition) -> Result<PathBuf>;
    #[deprecated(note = "use `node.exports().unlink_delta_tables()`")]
    exports.unlink_delta_tables(view: ViewDefinition) -> Result<PathBuf>;
    #[deprecated(note = "use `node.definitions().apply()`")]
    definitions.apply(
        requester: impl Into<Requester>, file: &authored::Definitions, plan_only: bool
    ) -> Result<DefinitionChanges>;
    #[deprecated(note = "use `node.definitions().plan_with_progress()`")]
    definitions.plan_with_progress(
        requester: Requester, file: authored::Definitions, progress: OnProgress
    ) -> Result<DefinitionChanges>;
    #[deprecated(note = "use `node.definitions().apply_confirmed()`")]
    definitions.apply_confirmed(
        requester: impl Into<Requester>, file: &authored::Definitions, catalog_version: u64
    ) -> Result<DefinitionChanges>;
    #[deprecated(note = "use `node.definitions().set_default_project()`")]
    definitions.set_default_project(requester: impl Into<Requester>, project: Name) -> Result<()>;
    #[deprecated(note = "use `node.definitions().remove()`")]
    definitions.remove(
        requester: impl Into<Requester>, wanted: &Removable, reason: &str, progress: OnProgress
    ) -> Result<RemovedNodes>;
    #[deprecated(note = "use `node.access().grant_access()`")]
    access.grant_access(requester: impl Into<Requester>, grant: AccessGrant) -> Result<()>;
    #[deprecated(note = "use `node.access().revoke_access()`")]
    access.revoke_access(requester: impl Into<Requester>, caller: Principal) -> Result<()>;
    #[deprecated(note = "use `node.records().make_version()`")]
    records.make_version(
        requester: &Requester,
        texts: &[&[u8]],
        command: impl FnOnce(&[Hash]) -> Command,
        blobs: &Lease,
        erased: &ErasedKeys
    ) -> Result<Versioned>;
    #[deprecated(note = "use `node.records().version_if_repeated()`")]
    records.version_if_repeated(requester: &Requester) -> Result<Option<Versioned>>;
    #[deprecated(note = "use `node.records().register_model()`")]
    records.register_model(requester: impl Into<Requester>, request: ModelRequest) -> Result<Versioned>;
    #[deprecated(note = "use `node.records().promote()`")]
    records.promote(requester: impl Into<Requester>, request: PromotionRequest) -> Result<Promoted>;
    #[deprecated(note = "use `node.records().approve()`")]
    records.approve(requester: impl Into<Requester>, wanted: &NodeRef, note: &str) -> Result<Approved>;
    #[deprecated(note = "use `node.records().start_run()`")]
    records.start_run(requester: impl Into<Requester>, request: RunRequest) -> Result<Hash>;
    #[deprecated(note = "use `node.records().record_run_event()`")]
    records.record_run_event(requester: impl Into<Requester>, request: RunEventRequest) -> Result<Hash>;
    #[deprecated(note = "use `node.records().link()`")]
    records.link(requester: impl Into<Requester>, request: LinkRequest) -> Result<Hash>;
    #[deprecated(note = "use `node.records().import()`")]
    records.import(requester: impl Into<Requester>, request: ImportRequest) -> Result<Hash>;
    #[deprecated(note = "use `node.records().imported()`")]
    records.imported(name: &ForeignName) -> Result<Vec<Hash>>;
    #[deprecated(note = "use `node.records().imported_from()`")]
    records.imported_from(name: &ForeignName, first: u32) -> Result<Vec<(u32, Hash)>>;
    #[deprecated(note = "use `node.records().use_signing_key()`")]
    records.use_signing_key(requester: impl Into<Requester>, key: SigningKeyDraft) -> Result<Hash>;
    #[deprecated(note = "use `node.cluster().change_members()`")]
    cluster.change_members(known: &Members, members: &Members) -> Result<()>;
    #[deprecated(note = "use `node.cluster().let_lead()`")]
    cluster.let_lead(peer: PeerId, within: Duration) -> bool;
    #[deprecated(note = "use `node.cluster().hand_over()`")]
    cluster.hand_over(within: Duration);
    #[deprecated(note = "use `node.cluster().include_acknowledged()`")]
    cluster.include_acknowledged() -> Result<()>;
    #[deprecated(note = "use `node.cluster().include()`")]
    cluster.include(freshness: Freshness) -> Result<()>;
    #[deprecated(note = "use `node.cluster().compare_states()`")]
    cluster.compare_states() -> Result<()>;
    #[deprecated(note = "use `node.time().accept_clock()`")]
    time.accept_clock(requester: impl Into<Requester>, time: TimestampUs) -> Result<AcceptedClock>;
    #[deprecated(note = "use `node.maintenance().verify_store()`")]
    maintenance.verify_store(progress: OnProgress) -> Result<StoreCheck>;
    #[deprecated(note = "use `node.maintenance().scrub()`")]
    maintenance.scrub() -> Result<FileStatus>;
    #[deprecated(note = "use `node.maintenance().move_old_files()`")]
    maintenance.move_old_files() -> Result<bool>;
    #[deprecated(note = "use `node.maintenance().compact()`")]
    maintenance.compact(history: HistoryId, bounds: &CompactionBounds) -> Result<bool>;
    #[deprecated(note = "use `node.maintenance().remove_old_rows()`")]
    maintenance.remove_old_rows(history: HistoryId) -> Result<u64>;
    #[deprecated(note = "use `node.maintenance().bound_open_runs()`")]
    maintenance.bound_open_runs(most_bytes: usize) -> Result<()>;
}

impl Node {
    #[deprecated(note = "use `node.lookups().look_up()`")]
    pub async fn look_up<T: Send + 'static>(
        &self,
        plan: &Arc<LookupPlan>,
        keys: LookupKeys,
        time: Moment,
        reply: impl FnOnce(&FoundRows<'_>) -> T + Send + 'static,
    ) -> Result<T> {
        self.lookups().look_up(plan, keys, time, reply).await
    }

    #[deprecated(note = "use `node.tasks().work()`")]
    pub async fn work<T, E, Running>(
        &self,
        work: impl FnOnce(Cancellation) -> Running,
    ) -> std::result::Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        Running: Future<Output = std::result::Result<T, E>> + Send + 'static,
    {
        self.tasks().work(work).await
    }
}
