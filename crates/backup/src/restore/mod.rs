//! Makes a new store from a backup, as it was at a commit time.
//!
//! 1. The state of that time is computed in a temporary place: the checkpoint, and the commands after it ([`replay`]).
//! 2. Its ledger gets a new first record, which names the ledger before it.
//! 3. The files of the state are copied, and a new log begins with a checkpoint of it.
//! 4. The store is opened once, as a node that was too far behind. What was erased later is erased again.
//! 5. It appears in its directory.
//!
//! If this is interrupted, there is no store, and the next attempt starts over.

mod replay;

use std::{
    collections::BTreeSet,
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
};

use lineate_consensus::{LogBeginning, set_only_voter};
use lineate_ledger::record::PreviousLog;
use lineate_node::{
    Error as NodeError, Node, SecondKey, SystemClock, SystemDisk,
    api::{OnProgress, Options, Progress},
    expressions::CompileExpression,
    stored_state::TREE,
};
use lineate_os::Place;
use lineate_state::{
    files::{Files, files_of_state},
    meta::begin_new_log,
};
use lineate_storage::{
    DataDir, Founding, Member, OpenMode,
    blob::{BlobStore, DirBlobs},
    log::{FileLog, LogBatch, LogOptions, RaftLog},
    publish_store, stage_store,
};
use lineate_training::erase_rows_again;
use lineate_types::{GroupId, Hash, PeerId, TimestampUs, limits};
use uuid::Uuid;

use self::replay::Replayed;
use crate::{BackupDirectory, Erased, Error, Manifest, Result, Trust, directory::Found, log_check::LogCheck};

/// The size of the first file of the new log. It has little to hold, and later files have the size that the node chooses.
const LOG_FILE_BYTES: u64 = 1024 * 1024;

/// What to restore, and where.
#[derive(Debug, Clone)]
pub struct Restore {
    /// The directory of the backups.
    pub backups: PathBuf,
    /// The backup. `None` chooses the newest one that has the time.
    pub backup: Option<String>,
    /// The commit time up to which the store has everything. `None` means all that is in the backup.
    pub at: Option<TimestampUs>,
    /// The data directory, which must be new or empty.
    pub target: PathBuf,
    /// What was erased after the last backup.
    pub erased: Erased,
    /// Whether the store itself says that this is everything that was ever erased from it. If not, the last backup must be readable.
    pub is_erased_complete: bool,
    /// The number of the node, if the store becomes the first node of a cluster.
    pub node: Option<u16>,
    /// Whether the store may lack files that were missing when it was backed up.
    pub allow_missing: bool,
}

/// A store that was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The backup from which it was restored.
    pub backup: String,
    /// The key that signed its manifest, if any.
    pub verifier: Option<String>,
    /// The commit time up to which it has everything.
    pub at: TimestampUs,
    /// The last commit time that it has.
    pub last: TimestampUs,
    /// The id of the store.
    pub store_id: Uuid,
    /// The id of the store that was backed up.
    pub previous: Uuid,
    /// The number of copied files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The files that the store lacks.
    pub missing: BTreeSet<Hash>,
    /// The number of texts that were erased again.
    pub erased_texts: usize,
    /// The number of entity keys whose rows were erased again.
    pub erased_keys: usize,
    /// The second keys by which rows may have been erased again, but which were defined after the restored time.
    pub undefined_keys: BTreeSet<String>,
}

/// Restores a store. Backups that are not trusted count as damaged. `place` is what [`Restore::backups`] names. Erasing rows again
/// needs `expressions` if a stored training set takes keys from one.
///
/// # Errors
/// There is no such backup, it does not have the time, it is damaged or lacks files, it is not known what was erased later, or the target
/// has a store or other files.
pub async fn restore(
    place: Place,
    request: Restore,
    trust: Arc<dyn Trust>,
    on_progress: OnProgress,
    expressions: Option<CompileExpression>,
) -> Result<Restored> {
    let (target, node) = (request.target.clone(), request.node);
    let making =
        tokio::task::spawn_blocking(move || make_store(&place, &request, trust.as_ref(), &on_progress));
    let (staging, mut restored, erased) = making.await.map_err(NodeError::from)??;
    open_once(&staging, expressions, erased, &mut restored).await?;
    if let Some(node) = node {
        make_member(&staging, node)?;
    }
    publish_store(&target)?;
    Ok(restored)
}

/// Makes the store in a directory inside the target. Returns that directory, and what to erase.
fn make_store(
    place: &Place,
    request: &Restore,
    trust: &dyn Trust,
    on_progress: &OnProgress,
) -> Result<(PathBuf, Restored, Erased)> {
    let backups = BackupDirectory::open_to_read(place)?;
    let found = BackupDirectory::list_checked(place, trust)?;
    let (name, manifest) = choose(&found, request)?;
    if !request.is_erased_complete {
        BackupDirectory::check_last(&request.backups, &found)?;
    }
    on_progress(progress("checking the log", 0, None));
    if let Some(problem) = LogCheck::new(backups.blobs()).problem_of(name, manifest, &found)? {
        return Err(not_restored(&problem));
    }
    let at = request.at.unwrap_or(manifest.until);
    // What the other backups know of the store: what was erased, and how long the ledger became.
    let all: Vec<&Manifest> = found.iter().filter_map(|found| found.manifest.as_ref().ok()).collect();
    let mut erased = request.erased.clone();
    all.iter().for_each(|known| erased.extend(&known.erased));
    // An earlier backup can have a longer ledger, whose end was lost in a recovery.
    let since = all.iter().copied().filter(|known| known.until >= manifest.until);
    let last = since.max_by_key(|known| known.records).unwrap_or(manifest);
    let identity = *manifest.store_id.as_bytes();
    let previous = PreviousLog { identity, size: last.records, root: last.root };

    let staging = stage_store(&request.target)?;
    let dir = DataDir::open(&staging, OpenMode::Create { store_id: Uuid::new_v4() })?;
    let blobs = DirBlobs::open(&dir.blobs_dir(), &dir.tmp_dir())?;
    let scratch = dir.tmp_dir().join("state");
    on_progress(progress("restoring the state", 0, None));
    let Replayed { kv, state, last, meta } =
        replay::replay(backups.shared_blobs(), manifest, at, &scratch, Arc::new(blobs.clone()))?;
    // The manifest can have a ledger from a moment after the end of its log, which is then longer.
    let size = meta.ledger().size();
    if size > manifest.records
        || (size == manifest.records && size > 0 && *meta.ledger().tree().root().as_bytes() != manifest.root)
    {
        return Err(not_restored(&format!(
            "backup {name} has other data than the store had: its log leads to another ledger than its manifest names"
        )));
    }
    begin_new_log(kv.as_ref(), TREE, meta.ledger(), *dir.store_id().as_bytes(), previous)?;
    let mut files = files_of_state(kv.as_ref(), TREE)?;
    let missing = take_missing(&mut files, manifest, &backups);
    if let Some(file) = missing.first().filter(|_| !request.allow_missing) {
        let missing = missing.len();
        return Err(Error::Corrupt(format!(
            "the store had lost files when backup {name} was made ({missing}, such as {file}); choose another backup, or restore the rest \
             with --allow-missing"
        )));
    }
    let bytes = copy_files(&files, &backups, &blobs, on_progress)?;
    let checkpoint = state.write_checkpoint()?;
    let beginning = LogBeginning::continuing(state.position(), last, checkpoint, PeerId::LONE.0);
    let options = LogOptions { file_bytes: LOG_FILE_BYTES, ..LogOptions::new(*dir.store_id().as_bytes()) };
    let (log, _) = FileLog::open(&dir.log_dir(), options)?;
    log.append(&LogBatch::of(beginning.found(GroupId::STORE)))?;

    let (backup, store_id) = (name.to_owned(), dir.store_id());
    let restored = Restored {
        backup,
        verifier: manifest.signature.as_ref().map(|signature| signature.verifier.clone()),
        at,
        last,
        store_id,
        previous: manifest.store_id,
        files: files.len() as u64,
        bytes,
        missing,
        erased_texts: 0,
        erased_keys: 0,
        undefined_keys: BTreeSet::new(),
    };
    Ok((staging, restored, erased))
}

fn not_restored(problem: &str) -> Error {
    Error::Corrupt(format!(
        "{problem}; nothing was restored: back up the store again, or choose another backup with --backup (`lineate backup verify` checks all)"
    ))
}

/// The backup that was asked for, or else the newest one that has the time.
fn choose<'a>(found: &'a [Found], request: &Restore) -> Result<(&'a str, &'a Manifest)> {
    let has_time =
        |manifest: &Manifest| request.at.is_none_or(|at| (manifest.from..=manifest.until).contains(&at));
    let mut ranges = Vec::new();
    for Found { name, manifest } in found.iter().rev() {
        if request.backup.as_ref().is_some_and(|wanted| wanted != name) {
            continue;
        }
        match manifest {
            Ok(manifest) if has_time(manifest) => return Ok((name.as_str(), manifest)),
            Ok(Manifest { from, until, .. }) => ranges.push(format!("{name}: from {from} to {until}")),
            // A damaged backup is never chosen. The error says what is wrong with it.
            Err(error) => ranges.push(error.to_string()),
        }
    }
    let directory = request.backups.display();
    match (&request.backup, request.at) {
        _ if found.is_empty() => Err(Error::NotFound(format!("there are no backups in {directory} yet"))),
        (Some(name), _) if ranges.is_empty() => Err(Error::NotFound(format!(
            "there is no backup {name} in {directory}; `lineate backup list` lists them"
        ))),
        (_, Some(at)) => Err(Error::NotFound(format!(
            "no backup can be restored to {at}; possible are:\n  {}",
            ranges.join("\n  ")
        ))),
        (_, None) => Err(Error::Corrupt(format!("no backup can be read:\n  {}", ranges.join("\n  ")))),
    }
}

/// Takes out the files that were missing when a store was backed up, unless a later backup has them.
fn take_missing(files: &mut Files, manifest: &Manifest, backups: &BackupDirectory) -> BTreeSet<Hash> {
    let is_missing = |file: &Hash| manifest.missing.contains(file) && backups.blobs().open(file).is_err();
    files.extract_if(.., |file, _| is_missing(file)).map(|(file, _)| file).collect()
}

/// Copies files. Returns their size.
fn copy_files(files: &Files, from: &BackupDirectory, to: &DirBlobs, on_progress: &OnProgress) -> Result<u64> {
    let total = files.values().flatten().sum();
    let mut copied = 0;
    for file in files.keys() {
        on_progress(progress("copying files", copied, Some(total)));
        copied += copy_file(file, from, to)?;
    }
    Ok(copied)
}

fn copy_file(file: &Hash, from: &BackupDirectory, to: &DirBlobs) -> Result<u64> {
    let damaged = |why: &dyn std::fmt::Display| {
        Error::Corrupt(format!(
            "the backup cannot be used: {why}; try another time or another backup (`lineate backup verify` says what is damaged)"
        ))
    };
    let unreadable = |error: lineate_storage::Error| match error {
        // A failed request says nothing about the backup.
        lineate_storage::Error::Io { .. } if from.is_remote() => Error::from(error),
        _ => damaged(&error),
    };
    let source = from.blobs().open(file).map_err(unreadable)?;
    let (mut writer, mut offset) = (to.writer()?, 0);
    while offset < source.len() {
        let left = usize::try_from(source.len() - offset).unwrap_or(usize::MAX);
        let piece = source.read_at(offset, left.min(limits::CHUNK_BYTES)).map_err(unreadable)?;
        offset += piece.len() as u64;
        let written = writer.write_all(&piece);
        written.map_err(|source| lineate_storage::Error::io("write a file of", "the new store", source))?;
    }
    let staged = writer.stage()?;
    let found = staged.info().hash;
    if found != *file {
        return Err(damaged(&format!("file {file} hashes to {found}")));
    }
    Ok(staged.persist()?.bytes)
}

/// Opens the new store, erases what was erased later, and closes it. Adds to `restored` what was erased.
async fn open_once(
    staging: &Path,
    expressions: Option<CompileExpression>,
    erased: Erased,
    restored: &mut Restored,
) -> Result<()> {
    let options = Options {
        data_dir: staging.to_owned(),
        create: true,
        cache_bytes: 0,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(SystemClock),
        disk: Arc::new(SystemDisk),
        expressions,
        objects: None,
        signing_key: None,
    };
    let node = Node::open(options).await?;
    let erased = erase_again(&node, erased, restored).await;
    node.shutdown().await?;
    erased
}

async fn erase_again(node: &Node, erased: Erased, restored: &mut Restored) -> Result<()> {
    let undefined = SecondKey::undefined_in(node.meta().read().catalog(), &erased.second_keys);
    node.erasures().row_eraser().inherit_second_keys(erased.second_keys);
    restored.erased_keys = erase_rows_again(node, erased.keys).await?;
    restored.erased_texts = node.erasures().erase_again(erased.texts).await?;
    let waiting_keys = node.erasures().request_again(erased.waiting_keys).await?;
    node.erasures().exclude_again(erased.exclusions.into_values().collect()).await?;
    if restored.erased_keys > 0 || waiting_keys > 0 {
        restored.undefined_keys = undefined;
    }
    Ok(())
}

/// Makes the new store the only node of a cluster, to which others can be added.
fn make_member(staging: &Path, node: u16) -> Result<()> {
    let dir = DataDir::open(staging, OpenMode::Existing)?;
    let store_id = dir.store_id();
    let options = LogOptions {
        is_founded: true,
        high_water: Some(dir.high_water_file()),
        ..LogOptions::new(*store_id.as_bytes())
    };
    let (log, _) = FileLog::open(&dir.log_dir(), options)?;
    let (_, random) = Uuid::new_v4().as_u64_pair();
    let peer = PeerId::new(node, random);
    set_only_voter(&log, GroupId::STORE, peer.0)?;
    let cluster = Some(Founding { store_id, voters: vec![peer], is_done: true });
    Ok(Member { peer, cluster }.write(staging)?)
}

fn progress(phase: &'static str, done: u64, total: Option<u64>) -> Progress {
    let unit = if total.is_some() { "bytes" } else { "" };
    Progress { phase, done, total, unit, rows: 0 }
}
