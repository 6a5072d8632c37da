//! Opens a replica: reads its log and its stored state back, and starts the log.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use lineate_consensus::{Driver, Obtain, Served, core::Install};
use lineate_state::{files::files_of_state, level::Release, meta::Meta, rows::Rows, sessions::Sessions};
use lineate_storage::{
    DataDir, OpenMode,
    blob::{BlobStore, DirBlobs, PendingBlobs},
    kv::{OrderedKv, RewritableKv, SledKv, SledOptions},
    log::{FileLog, LogOptions, RaftLog},
};
use lineate_types::{GroupId, Hash, PeerId, limits};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    Commands, CurrentCallers, HostClock, LedgerFiles, LogSpace, LongReads, Machine, Membership, Observers,
    Removal, Replica, Rewriting, Shared, State, StateWriter, StoreClock, StoredFiles, WorkingLevel,
    WrittenSegments,
    checkpoint::{TREE, rebuild_if_needed, survey_if_usable},
    cluster::{growth::adopt_lone_log, inbox::inbox},
    fetch_ledger_files,
};
use crate::{
    Result,
    api::ObjectOptions,
    blobs::{AllBlobs, Blobs, Copies, DiskReserve, DiskSpace, KeptFiles},
    expressions::CompileExpression,
    peers::Peers,
};

/// The Raft log consists of at least this many files when it reaches its size limit. Space is freed file by file, and
/// the last file always remains, so files must be small.
const LOG_FILE_SHARE: u64 = 8;
/// The minimum size of a file of the Raft log. Any entry fits.
const LOG_FILE_BYTES_MIN: u64 = 64 * 1024;
/// The size of the in-memory cache of the newest log entries.
const LOG_CACHE_BYTES: usize = 64 * 1024 * 1024;
/// The size of the page cache of sled.
const KV_CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// Options for opening a replica.
pub struct ReplicaOptions {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether to create the store if it does not exist.
    pub create: bool,
    /// The size at which the Raft log is truncated, unless the state itself is larger.
    pub log_bytes: u64,
    /// The clocks of the host.
    pub clock: Arc<dyn HostClock>,
    /// Measures the free disk space.
    pub disk: Arc<dyn DiskSpace>,
    /// Compiles the expressions of on-demand features.
    pub expressions: Option<CompileExpression>,
    /// The object store for old files.
    pub objects: Option<ObjectOptions>,
    /// The other nodes, if the store is a cluster.
    pub peers: Option<Arc<dyn Peers>>,
}

/// A replica whose log has started, and the parts of it that the node owns.
pub struct OpenedReplica {
    /// The replica. It may not have applied its whole log yet.
    pub replica: Replica,
    /// The data directory. It is locked until this is dropped.
    pub dir: DataDir,
    /// The threads of the log.
    pub driver: Driver,
    /// Which peer of its cluster this is.
    pub membership: Membership,
    /// What callers may do.
    pub callers: Arc<CurrentCallers>,
    /// The files of the log and of the stored state.
    pub files: StoredFiles,
    /// Limits the size of the log.
    pub log_space: LogSpace,
    /// The reserved disk space.
    pub reserve: DiskReserve,
    /// The blobs in the data directory.
    pub on_disk: DirBlobs,
    /// The blobs that the stored state named, before it was rebuilt and the log was applied. Empty unless this is a member of a cluster.
    pub named_at_start: BTreeSet<Hash>,
}

impl Replica {
    /// Reads the store back and starts its log. This blocks, so do not call it from an async task.
    ///
    /// `observe` gets the restored state before any command is applied to it. It returns observers of the state and the caches that
    /// they keep up to date, which are returned here. `stop` ends requests to other nodes and to the object store. `on_progress` is that of
    /// [`Meta::restored_with_progress`].
    ///
    /// # Errors
    /// Returns an error if the directory is in use, damaged, or was written by a newer release.
    pub fn open<Caches>(
        options: ReplicaOptions,
        stop: &CancellationToken,
        observe: impl FnOnce(&Meta, Arc<StoreClock>) -> (Observers, Caches),
        on_progress: &dyn Fn(u64, u64),
    ) -> Result<(OpenedReplica, Caches)> {
        let peers = options.peers;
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
        if membership
            .founding()
            .is_some_and(|founding| founding.is_done && founding.voters == [membership.peer])
        {
            adopt_lone_log(log.as_ref(), membership.peer)?;
        }
        dir.empty_tmp()?;
        let on_disk = DirBlobs::open(&dir.blobs_dir(), &dir.tmp_dir())?;
        let local: Arc<dyn BlobStore> = Arc::new(on_disk.clone());
        let changed = Arc::new(Notify::new());
        let last_index = log.state(GroupId::STORE).map_or(0, |state| state.last_index);
        let kept = Arc::new(KeptFiles::open(dir.kept_dir(), on_disk.clone(), last_index, changed.clone()));
        let reserve = DiskReserve::new(dir.path().to_owned(), options.disk).with_kept(kept.clone());
        let copies = peers.as_ref().map(|peers| {
            let Membership { peer, voters, .. } = &membership;
            Arc::new(Copies::new(peers.clone(), *peer, voters, local.clone(), stop.clone()))
        });
        let all = AllBlobs::new(
            local,
            copies.as_ref(),
            options.objects.as_ref(),
            dir.tmp_dir().join("objects"),
            reserve.clone(),
            stop.clone(),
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
        let (observers, caches) = observe(&meta, clock.clone());
        let (callers, working_level) = (CurrentCallers::new(&meta), WorkingLevel::new(&meta));
        objects.follow(meta.objects(), meta.ledger().log_id());
        let sessions = Shared::new(Sessions::restore(kv.as_ref(), TREE)?);
        let state = State { meta: Shared::new(meta), rows: Shared::new(rows), sessions };

        if peers.is_some() {
            named_at_start.extend(state.named_blobs());
        }

        let open_segments = limits::open_segments(lineate_os::descriptor_limit());
        let pending = PendingBlobs::open(&dir.blobs_dir())?;
        let blobs = Blobs::new(all, copies, pending, reserve.clone(), open_segments, changed.clone());
        let checkpoints = blobs.lease();
        let files = StoredFiles::new(log.clone(), &kv, &dir, membership.clone(), reserve.clone());
        let erased_at = state.meta.read().erased_at();
        let rewriting = Rewriting::new(kv.clone(), erased_at, dir.tmp_dir(), reserve.clone())?;
        let rewritten = rewriting.done();
        let state_writer = StateWriter::start(
            kv,
            Arc::new(checkpoints.clone()),
            reserve.clone(),
            rewriting,
            LedgerFiles::new(state.meta.clone(), blobs.clone()),
        )?;
        let hashed_state = state_writer.hashed_state();
        let observers = working_level.observe(callers.observe(observers).telling(&objects));
        let machine =
            Machine::new(state.clone(), release, observers, state_writer, changed.clone(), kept.clone());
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
            peers.attach(inbox(handle.clone(), blobs.clone(), state.clone()));
        }

        let commands = Commands::new(
            handle,
            release,
            clock,
            blobs.clone(),
            state.meta.clone(),
            reserve.clone(),
            working_level,
        );
        // The voters may have changed since the log began.
        blobs.set_members(&commands.members());
        let replica = Self {
            state,
            commands,
            blobs,
            changed,
            hashed_state,
            removal: Removal::default(),
            kept,
            long_reads: LongReads::default(),
            event_turns: Arc::default(),
            written: WrittenSegments::default(),
            peers,
            foreign_key_cache: Default::default(),
            rule_cache: Default::default(),
            expressions: options.expressions,
        };
        let log_space = LogSpace::new(log, log_bytes, checkpoints, rewritten);
        let opened = OpenedReplica {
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
        };
        Ok((opened, caches))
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
