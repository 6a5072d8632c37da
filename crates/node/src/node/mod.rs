//! The public interface of a node: a thin facade, and handles that each do one job. A handle only borrows the node, so what its
//! methods return lives as long as the node. What they do is implemented in the other modules of the crate.

mod admin;
mod data;
mod metadata;
mod opening;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use lineate_consensus::Driver;
use lineate_online::Online;
use lineate_replica::{CurrentCallers, Membership, Replica, Shared, StoredFiles, blobs::DiskUse};
use lineate_state::{
    catalog::Catalog,
    command::{Command, Reply},
    meta::Meta,
    rows::Rows,
};
use lineate_storage::DataDir;
use lineate_types::{Hash, Principal};
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::{
    Result,
    background::{Background, Compactor, OldRowRemover, Sealer},
    read_log::ReadRecorder,
    work::{Work, running::WorkList, sources::Observations},
    write::{FairQueue, KeyClaims, Pauses, RecentNotices, Uploads},
};

pub use admin::{ClusterHandle, HealthHandle, MaintenanceHandle, TasksHandle, TimeHandle};
pub use data::{ErasuresHandle, ExportsHandle, FilesHandle, LookupsHandle, ReadsHandle, WritesHandle};
pub use metadata::{AccessHandle, DefinitionsHandle, RecordsHandle, TextsHandle};

/// A running node. Its operations are methods of the handles that it returns. Cheap to clone. Call [`Node::shutdown`] to stop it.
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
    pauses: Pauses,
    key_claims: KeyClaims,
    observations: Observations,
    files: StoredFiles,
    work: Work,
    running: Arc<WorkList>,
    driver: Mutex<Option<Driver>>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    membership: Membership,
    callers: Arc<CurrentCallers>,
    read_recorder: ReadRecorder,
    /// The blobs that the stored state named, before it was rebuilt and the log was applied. Empty unless this is a member of a cluster.
    named_at_start: BTreeSet<Hash>,
}

/// The handles.
impl Node {
    /// Online lookups.
    #[inline]
    pub fn lookups(&self) -> LookupsHandle<'_> {
        LookupsHandle { node: self }
    }

    /// Reads the history of views, for training sets, queries and exports.
    #[inline]
    pub fn reads(&self) -> ReadsHandle<'_> {
        ReadsHandle { node: self }
    }

    /// Writes rows.
    #[inline]
    pub fn writes(&self) -> WritesHandle<'_> {
        WritesHandle { node: self }
    }

    /// Erases texts, and the rows of entity keys.
    #[inline]
    pub fn erasures(&self) -> ErasuresHandle<'_> {
        ErasuresHandle { node: self }
    }

    /// What leaves the store: copies for backups, and Delta tables whose files are the segments.
    #[inline]
    pub fn exports(&self) -> ExportsHandle<'_> {
        ExportsHandle { node: self }
    }

    /// Blobs, and the disk space for new ones.
    #[inline]
    pub fn files(&self) -> FilesHandle<'_> {
        FilesHandle { node: self }
    }

    /// Applies, reads and removes definitions.
    #[inline]
    pub fn definitions(&self) -> DefinitionsHandle<'_> {
        DefinitionsHandle { node: self }
    }

    /// Who the callers are, and what they may do.
    #[inline]
    pub fn access(&self) -> AccessHandle<'_> {
        AccessHandle { node: self }
    }

    /// Records who reads governed projects.
    #[inline]
    pub fn read_recorder(&self) -> &ReadRecorder {
        &self.inner.read_recorder
    }

    /// Records training sets, models, runs, links, approvals and keys, and finds them.
    #[inline]
    pub fn records(&self) -> RecordsHandle<'_> {
        RecordsHandle { node: self }
    }

    /// Reads the erasable texts that records commit to.
    #[inline]
    pub fn texts(&self) -> TextsHandle<'_> {
        TextsHandle { node: self }
    }

    /// The node as a member of a cluster.
    #[inline]
    pub fn cluster(&self) -> ClusterHandle<'_> {
        ClusterHandle { node: self }
    }

    /// The clock of the store.
    #[inline]
    pub fn time(&self) -> TimeHandle<'_> {
        TimeHandle { node: self }
    }

    /// The status of the node, its log and its files.
    #[inline]
    pub fn health(&self) -> HealthHandle<'_> {
        HealthHandle { node: self }
    }

    /// Verifies the store, and runs the upkeep that a node otherwise does in the background.
    #[inline]
    pub fn maintenance(&self) -> MaintenanceHandle<'_> {
        MaintenanceHandle { node: self }
    }

    /// Runs and lists long requests.
    #[inline]
    pub fn tasks(&self) -> TasksHandle<'_> {
        TasksHandle { node: self }
    }
}

/// The store and its state.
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
    #[inline]
    pub fn meta(&self) -> &Shared<Meta> {
        &self.inner.replica.state.meta
    }

    /// Rows.
    #[inline]
    pub fn rows(&self) -> &Shared<Rows> {
        &self.inner.replica.state.rows
    }

    /// A copy of the current catalog.
    pub fn catalog(&self) -> Catalog {
        self.meta().read().catalog().clone()
    }

    /// Proposes a command and waits until it is applied.
    ///
    /// # Errors
    /// Returns an error if the command is rejected or cannot be replicated, or if the disk is nearly full and the
    /// command would take more data.
    pub async fn propose(&self, principal: &Principal, command: Command) -> Result<Reply> {
        Ok(self.inner.replica.commands.propose(principal, None, command).await?.reply)
    }

    /// Runs a change that is not cancelled when its caller disconnects, so that its blobs and texts are always either
    /// committed or removed.
    async fn change<T, Changing>(&self, change: impl FnOnce(Self) -> Changing) -> Result<T>
    where
        T: Send + 'static,
        Changing: Future<Output = Result<T>> + Send + 'static,
    {
        let node = self.clone();
        self.tasks().work(|_| change(node)).await
    }

    /// The replica of this node, for crates that propose commands themselves.
    pub fn replica(&self) -> &Replica {
        &self.inner.replica
    }

    /// What the tasks of all sources have seen.
    pub fn observations(&self) -> &Observations {
        &self.inner.observations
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
