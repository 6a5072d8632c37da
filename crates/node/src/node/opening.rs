//! Opens and closes a node.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use lineate_consensus::{Driver, Failure};
use lineate_online::{LookupCaches, Online};
use lineate_replica::{OpenedReplica, Replica, ReplicaOptions, blobs::DiskUse, peers::Peers};
use lineate_state::meta::Meta;
use lineate_types::{ErrorKind, HasKind};
use tokio::{sync::watch, task::JoinHandle};

use super::{Inner, Node};
use crate::{
    Error, Result,
    api::{Options, Progress},
    background::{Background, DeltaTables, SegmentPlace},
    meta,
    read_log::ReadRecorder,
    work::{Work, running::WorkList},
    write::{FairQueue, Pauses, RecentNotices, Uploads},
};

/// The maximum number of attempts to wait for the log. Each one lasts as long as consensus waits.
const CATCH_UP_ATTEMPTS: usize = 100;
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);
/// The time between two progress reports while the log is replayed.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

impl Node {
    /// Opens or creates the store in a directory and applies its log.
    ///
    /// # Errors
    /// Returns an error if the directory is in use, damaged, or was written by a newer release; or if the level of an old
    /// store cannot be raised.
    pub async fn open(options: Options) -> Result<Self> {
        Self::open_with_progress(options, |_| ()).await
    }

    /// Like [`Self::open`]. Reports how many entries of the ledger were restored and of the log replayed, and then an empty progress.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub async fn open_with_progress(options: Options, mut on_progress: impl FnMut(Progress)) -> Result<Self> {
        let signing_key = options.signing_key;
        let (sender, mut reports) = watch::channel((0_u64, 0_u64));
        let opening = tokio::task::spawn_blocking(move || {
            Inner::open(options, None, &|done, total| {
                sender.send_replace((done, total));
            })
        });
        // The sender is dropped when the store is open.
        while reports.changed().await.is_ok() {
            let (done, total) = *reports.borrow_and_update();
            on_progress(Progress {
                phase: "restoring the ledger",
                done,
                total: Some(total),
                unit: "entries",
                rows: 0,
            });
        }
        let node = Self { inner: Arc::new(opening.await??) };
        node.replay(on_progress).await?;
        node.inner.replica.commands.store_clock_setting().await;
        let replica = &node.inner.replica;
        replica.remove_left_over().await?;
        replica.initialize_ledger(node.data_dir().store_id(), signing_key).await?;
        raise_level(replica).await?;
        if let Err(error) = meta::forget_unnamed_texts(replica).await {
            tracing::warn!(%error, "failed to remove unreferenced texts, will retry");
        }
        node.begin_tasks([]);
        Ok(node)
    }

    /// Opens the store of a node of a cluster, and joins the cluster. Does not wait for the other nodes: until there
    /// is a leader and the store has a [working level](lineate_replica::WorkingLevel), and on all nodes but the leader, most requests fail.
    ///
    /// # Errors
    /// As [`Node::open`], or the directory does not belong to a member of a cluster.
    pub async fn open_member(options: Options, peers: Arc<dyn Peers>) -> Result<Self> {
        let (others, signing_key) = (peers.clone(), options.signing_key);
        let inner =
            tokio::task::spawn_blocking(move || Inner::open(options, Some(others), &|_, _| ())).await??;
        let node = Self { inner: Arc::new(inner) };
        let Inner { replica, background, work, named_at_start, .. } = node.inner.as_ref();
        replica.commands.store_clock_setting().await;
        let copies = background.clone().keep_copies(named_at_start.clone(), work.stop().clone());
        let (store, stop) = (node.data_dir().store_id(), work.stop().clone());
        let leading = replica.clone().prepare_to_lead(store, signing_key, stop);
        let levels = replica.clone().raise_level_when_possible(work.stop().clone());
        let removal = replica.clone().watch_removal(node.cluster().peer(), peers, work.stop().clone());
        node.begin_tasks([
            tokio::spawn(copies),
            tokio::spawn(leading),
            tokio::spawn(levels),
            tokio::spawn(removal),
        ]);
        Ok(node)
    }

    /// Starts the background work, which runs from the working level on until the node stops. `begun` are the tasks that raising the level
    /// and changing the members need.
    fn begin_tasks(&self, begun: impl IntoIterator<Item = JoinHandle<()>>) {
        let Inner { background, online, replica, uploads, work, tasks, .. } = self.inner.as_ref();
        let (stop, commands) = (work.stop(), replica.commands.clone());
        let watched = replica.clone();
        let erasures = move || watched.rows().erasures().begun();
        let level = replica.working_level();
        let running = [
            level.spawn(background.clone().run(stop.clone()), stop),
            level.spawn(self.inner.read_recorder.clone().run(stop.clone()), stop),
            level.spawn(online.clone().run_fills(stop.clone()), stop),
            level.spawn(uploads.clone().run_expiry(move || commands.now(), erasures, stop.clone()), stop),
        ];
        tasks.lock().unwrap_or_else(PoisonError::into_inner).extend(running.into_iter().chain(begun));
    }

    /// Like [`Self::catch_up`], with progress.
    async fn replay(&self, mut on_progress: impl FnMut(Progress)) -> Result<()> {
        let commands = &self.inner.replica.commands;
        let first = commands.applied_index();
        let mut catching_up = std::pin::pin!(self.catch_up());
        loop {
            let done = commands.applied_index().saturating_sub(first);
            let total = Some(commands.status().last_index.saturating_sub(first).max(done));
            on_progress(Progress { phase: "replaying the log", done, total, unit: "entries", rows: 0 });
            if let Ok(caught_up) = tokio::time::timeout(REPORT_PAUSE, &mut catching_up).await {
                on_progress(Progress::default());
                return caught_up;
            }
        }
    }

    /// Waits until this node leads and has applied the whole log. Before that, the state does not tell which blobs are
    /// needed.
    async fn catch_up(&self) -> Result<()> {
        let mut attempt = 1;
        while let Err(error) = self.inner.replica.commands.read().await {
            if error.kind() != ErrorKind::Unavailable || attempt == CATCH_UP_ATTEMPTS {
                return Err(error);
            }
            attempt += 1;
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
        Ok(())
    }

    /// Cancels long requests, records the last reads, stops the background work and the log, and releases the directory lock.
    ///
    /// # Errors
    /// Returns an error if a thread or task panicked.
    pub async fn shutdown(&self) -> Result<()> {
        self.inner.work.end().await;
        let tasks = std::mem::take(&mut *self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for task in tasks {
            task.await?;
        }
        // A table that has not worked off an erasure would keep the old segments from being removed below.
        self.inner.online.release_erased();
        if let Err(error) = self.inner.background.finish().await {
            tracing::warn!(%error, "the log still holds names of erased texts; the next start removes them");
        }
        if let Err(error) = self.inner.replica.remove_garbage().await {
            tracing::warn!(%error, "failed to remove garbage; the next start removes it");
        }
        let driver = self.inner.driver.lock().unwrap_or_else(PoisonError::into_inner).take();
        tokio::task::spawn_blocking(move || Ok(driver.map_or(Ok(()), Driver::shutdown)?)).await?
    }

    /// Waits until the node must stop, and returns the reason. Unless the store only has to be reopened, the process
    /// should end then.
    pub async fn failed(&self) -> Failure {
        self.inner.replica.commands.failed().await
    }
}

/// Raises the level of a store without a cluster.
///
/// # Errors
/// The store stays below the working level. One that has it opens all the same, so that its clock can be confirmed or its disk freed.
async fn raise_level(replica: &Replica) -> Result<()> {
    match replica.raise_level().await {
        Ok(()) => {}
        Err(error) if replica.working_level().is_reached() => {
            tracing::warn!(%error, "the level of the store was not raised; the next start does it");
        }
        Err(error) => {
            let remedy = format!(
                "raising it failed: {error}; a command for that needs the release that the store had before"
            );
            return Err(Error::BelowWorkingLevel { remedy });
        }
    }
    replica.working_level().check()
}

impl Inner {
    /// Reads the store back and starts its log. `peers` are the other nodes, if it is a cluster.
    /// `on_progress` is that of [`Meta::restored_with_progress`].
    fn open(options: Options, peers: Option<Arc<dyn Peers>>, on_progress: &dyn Fn(u64, u64)) -> Result<Self> {
        let Options { data_dir, create, cache_bytes, log_bytes, clock, disk, expressions, objects, .. } =
            options;
        let options = ReplicaOptions {
            data_dir,
            create,
            log_bytes,
            clock,
            disk,
            expressions,
            objects: objects.clone(),
            peers: peers.clone(),
        };
        let work = Work::default();
        let observe = |meta: &Meta, clock| {
            let caches = Arc::new(LookupCaches::with_expressions(meta, cache_bytes, expressions));
            (caches.observers(clock), caches)
        };
        let (opened, caches) = Replica::open(options, work.stop(), observe, on_progress)?;
        let OpenedReplica {
            replica,
            dir,
            driver,
            membership,
            callers,
            files,
            log_space,
            reserve,
            on_disk,
            named_at_start,
        } = opened;
        let place = match (&peers, &objects) {
            (Some(_), _) => SegmentPlace::Cluster,
            (None, Some(_)) => SegmentPlace::ObjectStore,
            (None, None) => SegmentPlace::DataDirectory,
        };
        let running = Arc::new(WorkList::default());
        Ok(Self {
            disk_use: DiskUse::default(),
            background: Background::new(
                replica.clone(),
                log_space,
                files.clone(),
                objects,
                DeltaTables::new(replica.clone(), &dir, on_disk, place),
                running.clone(),
            ),
            online: Online::new(replica.clone(), caches, peers).with_row_files(dir.row_files_dir()),
            uploads: Arc::new(Uploads::new(dir.tmp_dir(), reserve)),
            notices: RecentNotices::default(),
            fair_queue: FairQueue::default(),
            pauses: Pauses::default(),
            key_claims: Default::default(),
            observations: Default::default(),
            files,
            work,
            running,
            driver: Mutex::new(Some(driver)),
            tasks: Mutex::default(),
            membership,
            read_recorder: ReadRecorder::new(replica.clone(), callers.clone()),
            callers,
            named_at_start,
            replica,
            dir,
        })
    }
}
