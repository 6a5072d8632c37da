//! Opens and closes a node.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use lineate_consensus::{Driver, Failure, Obtain, Served, core::Install};
use lineate_state::{files::files_of_state, level::Release, meta::Meta, rows::Rows, sessions::Sessions};
use lineate_storage::{
    DataDir, OpenMode,
    blob::{BlobStore, DirBlobs, PendingBlobs},
    kv::{OrderedKv, RewritableKv, SledKv, SledOptions},
    log::{FileLog, LogOptions},
};
use lineate_types::{ErrorKind, GroupId, HasKind, Hash, PeerId, limits};
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
};
use uuid::Uuid;

use super::{Inner, Node};
use crate::{
    Result,
    api::{Options, Progress},
    background::{Background, DeltaTables, SegmentPlace},
    blobs::{AllBlobs, Blobs, Copies, DiskReserve, DiskUse},
    meta,
    online::{LookupCaches, Online},
    peers::{Inbox, Peers},
    replica::{
        Commands, CurrentCallers, LedgerFiles, LogSpace, LongReads, Machine, Membership, Removal, Replica,
        Rewriting, Shared, State, StateWriter, StoreClock, StoredFiles, WrittenSegments,
        checkpoint::{TREE, rebuild_if_needed, survey_if_usable},
        fetch_ledger_files,
    },
    work::Work,
    write::{FairQueue, RecentNotices, Uploads},
};

/// The maximum number of attempts to wait for the log. Each one lasts as long as consensus waits.
const CATCH_UP_ATTEMPTS: usize = 100;
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);
/// The time between two progress reports while the log is replayed.
const REPORT_PAUSE: Duration = Duration::from_millis(100);
/// The Raft log consists of at least this many files when it reaches its size limit. Space is freed file by file, and
/// the last file always remains, so files must be small.
const LOG_FILE_SHARE: u64 = 8;
/// The minimum size of a file of the Raft log. Any entry fits.
const LOG_FILE_BYTES_MIN: u64 = 64 * 1024;
/// The size of the in-memory cache of the newest log entries.
const LOG_CACHE_BYTES: usize = 64 * 1024 * 1024;
/// The size of the page cache of sled.
const KV_CACHE_BYTES: u64 = 64 * 1024 * 1024;

impl Node {
    /// Opens or creates the store in a directory and applies its log.
    ///
    /// # Errors
    /// Returns an error if the directory is in use, damaged, or was written by a newer release.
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
        if let Err(error) = meta::forget_unnamed_texts(replica).await {
            tracing::warn!(%error, "failed to remove unreferenced texts, will retry");
        }
        if let Err(error) = replica.raise_level(None).await {
            tracing::warn!(%error, "the level of the store was not raised; the next start does it");
        }
        node.begin_tasks([]);
        Ok(node)
    }

    /// Opens the store of a node of a cluster, and joins the cluster. Does not wait for the other nodes: until there
    /// is a leader, and on all nodes but the leader, most requests fail.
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
        let levels = replica.clone().raise_level_when_possible(peers.clone(), work.stop().clone());
        let removal = replica.clone().watch_removal(node.peer(), peers, work.stop().clone());
        node.begin_tasks([
            tokio::spawn(copies),
            tokio::spawn(leading),
            tokio::spawn(levels),
            tokio::spawn(removal),
        ]);
        Ok(node)
    }

    /// Starts the remaining background tasks, which run until the node stops.
    fn begin_tasks(&self, begun: impl IntoIterator<Item = JoinHandle<()>>) {
        let Inner { background, online, replica, uploads, work, tasks, .. } = self.inner.as_ref();
        let (stop, commands) = (work.stop(), replica.commands.clone());
        let running = [
            tokio::spawn(background.clone().run(stop.clone())),
            tokio::spawn(online.clone().run_fills(stop.clone())),
            tokio::spawn(uploads.clone().run_expiry(move || commands.now(), stop.clone())),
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

    /// Cancels long requests, stops the background work and the log, and releases the directory lock.
    ///
    /// # Errors
    /// Returns an error if a thread or task panicked.
    pub async fn shutdown(&self) -> Result<()> {
        self.inner.work.end().await;
        let tasks = std::mem::take(&mut *self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for task in tasks {
            task.await?;
        }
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

impl Inner {
    /// Reads the store back and starts its log. `peers` are the other nodes, if it is a cluster.
    /// `on_progress` is that of [`Meta::restored_with_progress`].
    fn open(options: Options, peers: Option<Arc<dyn Peers>>, on_progress: &dyn Fn(u64, u64)) -> Result<Self> {
        let membership = Membership::read(&options.data_dir, peers.is_some())?;
        let mode = match membership.founding() {
            // A member is only made from a directory that never had a log.
            Some(founding) if !founding.is_done => OpenMode::Create { store_id: founding.store_id },
            None if options.create => OpenMode::Create { store_id: Uuid::new_v4() },
            _ => OpenMode::Existing,
        };
        let mut dir = DataDir::open(&options.data_dir, mode)?;
        if !options.create && !dir.is_founded() && peers.is_none() {
            // Creating it was interrupted, and can be repeated. Nothing was acknowledged.
            return Err(lineate_storage::Error::NoStore { path: options.data_dir }.into());
        }
        let log_bytes = options.log_bytes.max(LOG_FILE_SHARE * LOG_FILE_BYTES_MIN);
        // Opened first: nothing may be changed before the log is known to belong to this store.
        let log = Arc::new(open_log(&dir, log_bytes)?);
        dir.empty_tmp()?;
        let on_disk = DirBlobs::open(&dir.blobs_dir(), &dir.tmp_dir())?;
        let local: Arc<dyn BlobStore> = Arc::new(on_disk.clone());
        let (reserve, work) = (DiskReserve::new(dir.path().to_owned(), options.disk), Work::default());
        let copies = peers.as_ref().map(|peers| {
            let Membership { peer, voters, .. } = &membership;
            Arc::new(Copies::new(peers.clone(), *peer, voters, local.clone(), work.stop().clone()))
        });
        let all = AllBlobs::new(
            local,
            copies.as_ref(),
            options.objects.as_ref(),
            dir.tmp_dir().join("objects"),
            reserve.clone(),
            work.stop().clone(),
        );
        let store: Arc<dyn BlobStore> = Arc::new(all.clone());
        let objects = all.objects().clone();
        let release = peers.as_ref().map_or(Release::THIS, |peers| peers.release());
        let restore = |kv: &dyn OrderedKv| -> Result<(Meta, Rows)> {
            let meta = Meta::default().supporting(release.supported);
            let meta = meta.restored_with_progress(kv, TREE, &store, on_progress)?;
            let rows = Rows::restore(kv, TREE, meta.catalog())?;
            Ok((meta, rows))
        };
        // Usually the stored state is intact and fits the log. So its large parts are restored while it is verified.
        let (kv, restored) =
            open_kv(&dir, |kv| survey_if_usable(log.as_ref(), kv).map(|survey| (survey, restore(kv))))?;
        // Before the state is rebuilt: if this node restarts from the checkpoint of another one, that lacks what was dropped since.
        let mut named_at_start = peers.as_ref().map_or_else(BTreeSet::new, |_| stored_names(kv.as_ref()));
        let (survey, (meta, rows)) = match restored.flatten() {
            Some((survey, parts)) => (Some(survey), parts?),
            None => {
                let survey = rebuild_if_needed(log.as_ref(), kv.as_ref(), store.as_ref())?;
                (survey, restore(kv.as_ref())?)
            }
        };
        let clock = Arc::new(StoreClock::new(options.clock, dir.clock_file()));
        clock.follow(meta.clock_corrections());
        let caches = Arc::new(LookupCaches::new(&meta, options.cache_bytes));
        let callers = CurrentCallers::new(&meta);
        objects.follow(meta.objects(), meta.ledger().log_id());
        let sessions = Shared::new(Sessions::restore(kv.as_ref(), TREE)?);
        let state = State { meta: Shared::new(meta), rows: Shared::new(rows), sessions };

        if peers.is_some() {
            named_at_start.extend(state.named_blobs());
        }

        let changed = Arc::new(Notify::new());
        let open_segments = limits::open_segments(lineate_os::descriptor_limit());
        let pending = PendingBlobs::open(&dir.blobs_dir())?;
        let blobs = Blobs::new(all, copies, pending, reserve.clone(), open_segments, changed.clone());
        let checkpoints = blobs.lease();
        let files = StoredFiles::new(log.clone(), &kv, &dir, membership.clone(), reserve.clone());
        let rewriting = Rewriting::new(kv.clone(), dir.tmp_dir(), reserve.clone())?;
        let rewritten = rewriting.done();
        let state_writer = StateWriter::start(
            kv,
            Arc::new(checkpoints.clone()),
            reserve.clone(),
            rewriting,
            LedgerFiles::new(state.meta.clone(), blobs.clone()),
        )?;
        let hashed_state = state_writer.hashed_state();
        let observers = callers.observe(caches.observers(clock.clone())).telling(&objects);
        let machine = Machine::new(state.clone(), release, observers, state_writer, changed.clone());
        let obtain = peers.as_ref().map(|_| {
            let blobs = blobs.clone();
            Arc::new(move |from: u64, install: &Install| {
                Ok(obtain_checkpoint(&blobs, PeerId(from), install)?)
            }) as Obtain
        });
        let served = Served { group: GroupId::STORE, machine: Box::new(machine), survey, obtain };
        let peer = membership.peer.0;
        let (driver, handle) = match &peers {
            None => Driver::start(log.clone(), clock.clone(), served, peer, Default::default())?,
            Some(peers) => {
                let voters: Vec<u64> = membership.voters.iter().map(|voter| voter.0).collect();
                let (clock, outbox) = (clock.clone(), peers.outbox());
                Driver::start_among(
                    log.clone(),
                    clock,
                    served,
                    peer,
                    &voters,
                    outbox,
                    cluster_timing(peers.election_timeout()),
                )?
            }
        };
        membership.set_founded(dir.path())?;
        dir.set_founded()?;
        if let Some(peers) = &peers {
            blobs.promise_pending(handle.status().term)?;
            peers.attach(Inbox::new(handle.clone(), blobs.clone(), state.clone()));
        }

        let commands =
            Commands::new(handle, release, clock, blobs.clone(), state.meta.clone(), reserve.clone());
        // The voters may have changed since the log began.
        blobs.set_members(&commands.members());
        let replica = Replica {
            state,
            commands,
            blobs,
            changed,
            hashed_state,
            removal: Removal::default(),
            long_reads: LongReads::default(),
            written: WrittenSegments::default(),
            foreign_key_cache: Default::default(),
            expressions: options.expressions,
        };
        let place = match (&peers, &options.objects) {
            (Some(_), _) => SegmentPlace::Cluster,
            (None, Some(_)) => SegmentPlace::ObjectStore,
            (None, None) => SegmentPlace::DataDirectory,
        };
        Ok(Self {
            disk_use: DiskUse::default(),
            background: Background::new(
                replica.clone(),
                LogSpace::new(log, log_bytes, checkpoints, rewritten),
                files.clone(),
                options.objects,
                DeltaTables::new(replica.clone(), &dir, on_disk, place),
            ),
            online: Online::new(replica.clone(), caches, peers),
            uploads: Arc::new(Uploads::new(dir.tmp_dir(), reserve)),
            notices: RecentNotices::default(),
            fair_queue: FairQueue::default(),
            files,
            work,
            running: Arc::default(),
            driver: Mutex::new(Some(driver)),
            tasks: Mutex::default(),
            membership,
            callers,
            named_at_start,
            replica,
            dir,
        })
    }
}

/// The options of consensus in a cluster.
///
/// A longer election timeout does not make leaders reserve more commit times, or every handover would pause writes for as long.
fn cluster_timing(election_timeout: Option<Duration>) -> lineate_consensus::Options {
    let mut options = lineate_consensus::Options::default().in_cluster();
    if let Some(timeout) = election_timeout {
        let spread = options.election_ticks_max - options.election_ticks_min;
        options.election_ticks_min = timeout.div_duration_f64(options.tick).round() as usize;
        options.election_ticks_max = options.election_ticks_min.saturating_add(spread);
    }
    options
}

pub(super) fn open_log(dir: &DataDir, bytes: u64) -> Result<FileLog> {
    let options = LogOptions {
        store_id: *dir.store_id().as_bytes(),
        file_bytes: bytes / LOG_FILE_SHARE,
        cache_bytes: LOG_CACHE_BYTES,
        is_founded: dir.is_founded(),
        high_water: Some(dir.high_water_file()),
    };
    let (log, recovery) = FileLog::open(&dir.log_dir(), options)?;
    tracing::debug!(?recovery, "raft log opened");
    Ok(log)
}

/// Copies the checkpoint from which this node restarts, and the ledger files that it names. The node's own checkpoint is removed when
/// the store is opened again.
fn obtain_checkpoint(blobs: &Blobs, from: PeerId, install: &Install) -> Result<()> {
    blobs.obtain(from, &install.checkpoint().hash, install.index())?;
    fetch_ledger_files(blobs, install.checkpoint())?;
    install.replaced().map_or(Ok(()), |own| blobs.remove_when_reopened(own.hash))
}

/// The blobs that the stored state names. If it cannot be read, it is rebuilt, or opening it fails.
fn stored_names(kv: &dyn OrderedKv) -> BTreeSet<Hash> {
    match files_of_state(kv, TREE) {
        Ok(files) => files.into_keys().collect(),
        Err(error) => {
            tracing::warn!(%error, "failed to read which files the stored state refers to");
            BTreeSet::new()
        }
    }
}

/// Opens and verifies the stored state, and calls `read` meanwhile. Returns its result only if the state is intact.
fn open_kv<T>(
    dir: &DataDir,
    read: impl FnOnce(&dyn OrderedKv) -> T,
) -> Result<(Arc<RewritableKv>, Option<T>)> {
    let options = SledOptions { cache_bytes: KV_CACHE_BYTES };
    let (kv, report, result) = SledKv::open_and_read(&dir.kv_dir(), &options, read)?;
    if report.quarantined.is_some() {
        tracing::warn!(
            ?report,
            "the stored state was damaged and is quarantined; it will be rebuilt from its checkpoint and the log"
        );
    }
    Ok((Arc::new(RewritableKv::new(kv, dir.kv_dir(), options)), result))
}
