//! The public interface of a node: one method per operation. Most are in the modules of `node/`, which this file lists. What they do is
//! implemented in the other modules of the crate.

mod backups;
mod cluster;
mod definitions;
mod delta_tables;
mod lookups;
mod opening;
mod queries;
mod records;
mod recovery;
mod row_erasures;
mod status;
mod writes;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use lineate_consensus::Driver;
use lineate_ledger::{Commitment, SealedText};
use lineate_state::{
    catalog::Catalog,
    command::{Command, Reply},
    meta::{DatasetState, Meta},
    rows::Rows,
};
use lineate_storage::{
    DataDir,
    blob::{BlobStore, Lease},
};
use lineate_types::{Hash, HistoryId, Name, NodeKind, Principal, Requester, TimestampUs, VersionedName};
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::{
    Error, Result,
    api::{Freshness, OnProgress, Progress, StoreCheck, Versioned},
    background::{Background, Compactor, OldRowRemover, Sealer},
    blobs::{DiskUse, NewBlobs, OpenedText},
    meta::{self, Annotations, UnsealedRuns},
    online::Online,
    read::Snapshot,
    replica::{CurrentCallers, ErasedKeys, Membership, Replica, Shared, StoredFiles},
    running::{Listed, RunningWork, WorkList},
    work::{Cancellation, Work},
    write::{FairQueue, RecentNotices, Uploads},
};

pub use recovery::Recovery;

/// A running node. Cheap to clone. Call [`Node::shutdown`] to stop it.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    dir: DataDir,
    disk_use: DiskUse,
    replica: Replica,
    background: Background,
    online: Online,
    uploads: Arc<Uploads>,
    notices: RecentNotices,
    fair_queue: FairQueue,
    files: StoredFiles,
    work: Work,
    running: Arc<WorkList>,
    driver: Mutex<Option<Driver>>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    membership: Membership,
    callers: Arc<CurrentCallers>,
    /// The blobs that the stored state named, before it was rebuilt and the log was applied. Empty unless this is a member of a cluster.
    named_at_start: BTreeSet<Hash>,
}

/// Reads.
impl Node {
    /// The data directory.
    pub fn data_dir(&self) -> &DataDir {
        &self.inner.dir
    }

    /// The id of the store. It is the same on all nodes of a cluster, also if their data directories have different ones because of
    /// `lineate cluster recover`.
    pub fn store_id(&self) -> Uuid {
        let identity = self.meta().read().ledger().log_id();
        identity.map_or_else(|| self.data_dir().store_id(), Uuid::from_bytes)
    }

    /// Definitions and records.
    pub fn meta(&self) -> &Shared<Meta> {
        &self.inner.replica.state.meta
    }

    /// Rows.
    pub fn rows(&self) -> &Shared<Rows> {
        &self.inner.replica.state.rows
    }

    /// A copy of the current catalog.
    pub fn catalog(&self) -> Catalog {
        self.meta().read().catalog().clone()
    }

    /// The current annotations of a view or service. Erased and damaged texts are marked as such.
    pub fn annotations(&self, kind: NodeKind, project: &Name, name: &Name) -> Annotations {
        meta::annotations_of(&self.inner.replica, kind, project, name)
    }

    /// Returns a snapshot of some histories at a commit time, or at the current time if `at` is `None`. Seals their
    /// streamed rows up to that time first, so that the lineage of what is read is recorded.
    ///
    /// # Errors
    /// Returns an error if the time is in the future, or if a run cannot be sealed.
    pub async fn snapshot(&self, at: Option<TimestampUs>, histories: &[HistoryId]) -> Result<Snapshot> {
        let Inner { replica, background, .. } = self.inner.as_ref();
        let (commands, freshness) = (&replica.commands, Freshness::default());
        let at = match at {
            Some(at) => commands.read_at("snapshot", self.time_of(at), freshness).await.map(|_| at)?,
            None => commands.read_present(freshness).await?,
        };
        background.sealer.seal(histories, at).await?;
        Ok(Snapshot::new(replica.clone(), at))
    }

    /// Returns the snapshot that another node of the cluster has at a commit time. `applied_index` is its [`Snapshot::applied_index`].
    ///
    /// # Errors
    /// Returns an error if this node does not apply the log as far within a moment.
    pub async fn snapshot_of_other_node(&self, at: TimestampUs, applied_index: u64) -> Result<Snapshot> {
        let replica = &self.inner.replica;
        replica.commands.apply_to(applied_index).await?;
        Ok(Snapshot::new(replica.clone(), at))
    }

    /// Returns the given version of a training set, or its newest one.
    ///
    /// # Errors
    /// Returns an error if it does not exist. The message suggests the nearest name.
    pub fn dataset(&self, project: &Name, wanted: &VersionedName) -> Result<DatasetState> {
        meta::dataset(&self.inner.replica, project, wanted)
    }

    /// Returns the runs that may not be recorded yet. Call this *before* reading the ledger. A run that is sealed in
    /// between is then found in both, and none is missed.
    pub fn unsealed_runs(&self) -> UnsealedRuns {
        UnsealedRuns::of(&self.inner.replica)
    }

    /// Reads all files of the store again, and compares their hashes with what references them. Checks the ledger up to
    /// its current size. Returns the faults it finds in the result, not as errors. A node of a cluster then replaces its
    /// damaged blobs in the background.
    ///
    /// # Errors
    /// Returns an error if the work is cancelled.
    pub async fn verify_store(&self, progress: OnProgress) -> Result<StoreCheck> {
        let progress = self.list_work("verification", None, "the store".to_owned()).following(progress);
        let (replica, files) = (self.inner.replica.clone(), self.inner.files.clone());
        let (peer, scrubber) = (self.peer(), self.inner.background.scrubber.clone());
        let verify = move |cancellation: Cancellation| {
            meta::verify_store(&replica, peer, &files, &cancellation, &progress)
                .inspect(|check| scrubber.report(&check.repairing))
        };
        self.work(
            |cancellation| async move { tokio::task::spawn_blocking(move || verify(cancellation)).await? },
        )
        .await
    }

    /// The long requests that this node is working on, oldest first.
    pub fn running_work(&self) -> Vec<RunningWork> {
        self.inner.running.all()
    }

    /// The titles of the training sets and models among a record and all that was made from it, oldest first.
    pub fn made_with(&self, record: Hash) -> Vec<String> {
        meta::made_with(&self.inner.replica, vec![record])
    }

    /// Returns the agent of a principal. `None` if it never caused a record, or if its name was erased. Reads from disk.
    ///
    /// # Errors
    /// Returns an error if the secret of the store cannot be read at the moment.
    pub fn agent(&self, principal: &Principal) -> Result<Option<Hash>> {
        self.inner.replica.agent(principal)
    }

    /// Returns the text behind a commitment, or that it was erased.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn open_text(&self, commitment: Commitment) -> Result<OpenedText> {
        self.inner.replica.open_text(commitment)
    }

    /// Returns the salt of an erasable text, from which a reader can compute the commitment. `None` if the text was erased, and always
    /// for the secret of the store.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn salt(&self, commitment: Commitment) -> Result<Option<[u8; 32]>> {
        Ok(self.sealed_text(commitment)?.map(|text| *text.salt()))
    }

    /// Returns an erasable text with its salt. `None` if it was erased, and always for the secret of the store.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn sealed_text(&self, commitment: Commitment) -> Result<Option<SealedText>> {
        self.inner.replica.erasable_text(commitment)
    }

    /// Returns the hashes of data behind a commitment, or `None` if they were erased.
    ///
    /// # Errors
    /// Returns an error if they are lost or damaged.
    pub fn open_hashes(&self, commitment: Commitment) -> Result<Option<Vec<Hash>>> {
        self.inner.replica.open_hashes(commitment)
    }

    /// Returns the text behind a commitment, or `None` if it is erased, damaged or not UTF-8.
    pub fn text(&self, commitment: Commitment) -> Option<String> {
        self.inner.replica.text(commitment)
    }

    /// Returns the text behind a commitment for display. An erased or damaged text is marked as such.
    pub fn shown_text(&self, commitment: Commitment) -> String {
        self.inner.replica.shown_text(commitment)
    }
}

/// Building blocks for long requests in other crates.
impl Node {
    /// Proposes a command and waits until it is applied.
    ///
    /// # Errors
    /// Returns an error if the command is rejected or cannot be replicated, or if the disk is nearly full and the
    /// command would take more data.
    pub async fn propose(&self, principal: &Principal, command: Command) -> Result<Reply> {
        Ok(self.inner.replica.commands.propose(principal, None, command).await?.reply)
    }

    /// Runs long work in its own task. Dropping the returned future cancels the [`Cancellation`].
    ///
    /// # Errors
    /// Returns the error of the work, or [`Error::Cancelled`] if the node is stopping.
    pub async fn work<T, E, Running>(
        &self,
        work: impl FnOnce(Cancellation) -> Running,
    ) -> std::result::Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        Running: Future<Output = std::result::Result<T, E>> + Send + 'static,
    {
        self.inner.work.run(work).await
    }

    /// Lists work that begins, for [`Self::running_work`]. `project` is `None` if it can be about the whole store.
    pub fn list_work(&self, kind: &'static str, project: Option<Name>, name: String) -> Listed {
        let (begun, progress) = (self.now(), Progress::default());
        self.inner.running.add(RunningWork { kind, project, name, begun, progress })
    }

    /// The blob store. Writes through it may use the reserved disk space, so only use it to read, or to finish work in
    /// progress.
    pub fn blobs(&self) -> &Arc<dyn BlobStore> {
        self.inner.replica.blobs.store()
    }

    /// Returns a lease for writing blobs that a command will reference ([`Self::make_version`]).
    pub fn lease_blobs(&self) -> Lease {
        self.inner.replica.blobs.lease()
    }

    /// Returns a writer for blobs of new data. It cannot use the reserved disk space.
    pub fn new_blobs(&self, lease: &Lease) -> NewBlobs {
        self.inner.replica.blobs.new_blobs(lease)
    }

    /// Stores `texts` as erasable texts, then proposes the command that `command` builds from their commitments. The command creates a
    /// version and references `blobs`. If it is rejected or was already applied, these blobs become garbage. If its
    /// outcome is unknown, they remain until the store is reopened; in a cluster, until it is known. `erased` is what
    /// [`Self::erased_keys`] returned before the blobs were written.
    ///
    /// # Errors
    /// Returns an error if the command is rejected, or if its outcome is unknown. `Refusal::RowsErased` means that the
    /// blobs may have rows that were erased since.
    pub async fn make_version(
        &self,
        requester: &Requester,
        texts: &[&[u8]],
        command: impl FnOnce(&[Hash]) -> Command,
        blobs: &Lease,
        erased: &ErasedKeys,
    ) -> Result<Versioned> {
        let replica = &self.inner.replica;
        replica.commands.copy_files(blobs, &[]).await?;
        let texts = replica.commands.store_texts(&requester.principal, texts).await?.with(blobs);
        let texts = texts.knowing(erased.erasures().changes());
        let command = command(texts.commitments());
        let made = replica.commands.propose_with_texts(texts, requester.position, command).await?;
        meta::versioned(replica, &made)
    }

    /// Returns the version that a retried request created the first time, or `None` if the request is new.
    ///
    /// # Errors
    /// Returns the original error if the request was rejected, or an error if it is not the next one of its session.
    pub async fn version_if_repeated(&self, requester: &Requester) -> Result<Option<Versioned>> {
        let replica = &self.inner.replica;
        let earlier =
            replica.answer_if_repeated(requester, |reply| matches!(reply, Reply::Versioned { .. })).await?;
        earlier.map(|answered| meta::versioned(replica, &answered)).transpose()
    }

    /// Checks that the node may accept more data. When the disk is nearly full, the remaining space is reserved for
    /// finishing work in progress.
    ///
    /// # Errors
    /// Returns an error if the free space is below the reserve or cannot be determined.
    pub fn check_space(&self) -> Result<()> {
        self.inner.replica.commands.check_space()
    }

    /// Runs a change that is not cancelled when its caller disconnects, so that its blobs and texts are always either
    /// committed or removed.
    async fn change<T, Changing>(&self, change: impl FnOnce(Self) -> Changing) -> Result<T>
    where
        T: Send + 'static,
        Changing: Future<Output = Result<T>> + Send + 'static,
    {
        let node = self.clone();
        self.work(|_| change(node)).await
    }

    pub(crate) fn sealer(&self) -> &Sealer {
        &self.inner.background.sealer
    }

    pub(crate) fn compactor(&self) -> &Compactor {
        &self.inner.background.compactor
    }

    pub(crate) fn old_row_remover(&self) -> &OldRowRemover {
        &self.inner.background.old_row_remover
    }
}
