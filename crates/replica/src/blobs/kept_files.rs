//! The files that a store has dropped since its last backup. With them, the next backup can be restored to every time in between
//! (`docs/design/erasure-and-backup.md#between-backups`).
//!
//! A file gets a hard link in the directory `kept` just before the garbage collector deletes it. So the store never depends on a kept
//! file, and all of them can go at any moment. Invariants:
//! - files are only kept while there is a [`Mark`];
//! - a mark ends with the first erasure after it, when it is too old, and before a write would be refused for lack of space.
//!
//! Deliberately absent: syncs. A link that is lost is a gap in the next backup, and a mark that comes back is reviewed again.

use std::{
    collections::BTreeMap,
    fs, io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use lineate_storage::{
    Error as StorageError, Result as StorageResult,
    blob::{BlobFile, BlobStore, DirBlobs},
};
use lineate_types::{DurationUs, Hash, TimestampUs, limits};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How long files are kept unless a setting says otherwise.
const DEFAULT_LIMIT: DurationUs = DurationUs(24 * 3600 * 1_000_000);
/// The name of the file with the mark.
const MARK: &str = "MARK";
/// The name of the file with the last backup of each target.
const TARGETS: &str = "TARGETS";
/// Beyond this number of targets, those that have waited longest are forgotten.
const MOST_TARGETS: usize = 1_024;
const MAGIC: &str = "lineate kept";

/// The files that only the next backup needs.
pub(crate) struct KeptFiles {
    directory: PathBuf,
    /// The blobs of the store.
    blobs: DirBlobs,
    state: Mutex<State>,
    /// The free space beyond the reserve below which nothing is kept. Zero without a mark.
    spare_bytes: AtomicU64,
    /// Whether a command was refused because its files have erased rows.
    has_erased_rows: AtomicBool,
    /// Notified when the mark ends, so that the log is truncated.
    changed: Arc<Notify>,
}

#[derive(Default)]
struct State {
    kept: Option<Kept>,
    /// Whether the directory may exist. Without a mark, it is to be removed.
    is_on_disk: bool,
    /// The setting, if there is one.
    limit: Option<DurationUs>,
}

struct Kept {
    mark: Mark,
    files: DirBlobs,
    /// For each file, an index of the log by which it was dropped.
    dropped_by: BTreeMap<Hash, u64>,
}

/// Says that a backup was made, and that the next one is expected (`docs/formats/data-dir.md#kept`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    at: TimestampUs,
    /// How long it lasts. It is stored, because a store is open before its settings are known.
    limit: DurationUs,
    /// The number of erasures until then.
    erasures: u64,
}

/// The last backup in one directory or bucket.
struct Target {
    /// The index of its last log entry.
    end: u64,
    at: TimestampUs,
}

/// What decides whether a mark still holds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Present {
    pub(crate) now: TimestampUs,
    /// The number of erased texts, and of erasures of rows.
    pub(crate) erasures: u64,
}

impl KeptFiles {
    /// Reads what an earlier process has kept, with a log up to `last_index`. What cannot be read is removed by [`Self::review`].
    pub(crate) fn open(directory: PathBuf, blobs: DirBlobs, last_index: u64, changed: Arc<Notify>) -> Self {
        let mark = fs::read_to_string(directory.join(MARK)).ok().and_then(|text| Mark::decode(&text));
        let kept = mark.and_then(|mark| {
            let (files, mut dropped_by) = (DirBlobs::open(&directory, &directory).ok()?, BTreeMap::new());
            let listed = files.list(&mut |file, _| {
                dropped_by.insert(file, last_index);
                Ok(())
            });
            listed.ok().map(|()| Kept { mark, files, dropped_by })
        });
        Self {
            spare_bytes: AtomicU64::new(if kept.is_some() { limits::RESERVED_DISK_BYTES } else { 0 }),
            state: Mutex::new(State { kept, is_on_disk: directory.exists(), limit: None }),
            directory,
            blobs,
            has_erased_rows: AtomicBool::new(false),
            changed,
        }
    }

    /// Sets how long files are kept after a backup. Zero keeps none.
    pub(crate) fn set_limit(&self, limit: DurationUs) {
        self.state.lock().limit = Some(limit);
        self.changed.notify_one();
    }

    /// Whether there is a mark, or anything is left of one.
    pub(crate) fn is_used(&self) -> bool {
        self.state.lock().is_on_disk
    }

    /// Whether files of a mark that has ended are still there.
    pub(crate) fn has_leftovers(&self) -> bool {
        let state = self.state.lock();
        state.is_on_disk && state.kept.is_none()
    }

    /// Keeps files from now on, or for longer. Nothing of what was erased may be left on this node.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn set_mark(&self, Present { now, erasures }: Present) -> StorageResult<()> {
        let mut state = self.state.lock();
        let mark = Mark { at: now, limit: state.limit.unwrap_or(DEFAULT_LIMIT), erasures };
        if state.kept.as_ref().is_none_or(|kept| kept.mark.erasures != erasures) {
            self.end(&mut state)?;
            self.has_erased_rows.store(false, Ordering::SeqCst);
        }
        if mark.limit.0 <= 0 {
            return Ok(());
        }
        state.is_on_disk = true;
        let files = DirBlobs::open(&self.directory, &self.directory)?;
        let (path, unfinished) = (self.directory.join(MARK), self.directory.join(format!("{MARK}.tmp")));
        let written = fs::write(&unfinished, mark.encode()).and_then(|()| fs::rename(&unfinished, &path));
        written.map_err(|source| StorageError::io("write", &path, source))?;
        let dropped_by = state.kept.take().map(|kept| kept.dropped_by).unwrap_or_default();
        state.kept = Some(Kept { mark, files, dropped_by });
        self.spare_bytes.fetch_max(limits::RESERVED_DISK_BYTES, Ordering::SeqCst);
        Ok(())
    }

    /// Removes all files unless the mark still holds. Returns whether it does.
    ///
    /// # Errors
    /// The files cannot be removed. The next call tries again.
    pub(crate) fn review(&self, present: Present) -> StorageResult<bool> {
        let mut state = self.state.lock();
        if let Some(Kept { mark, .. }) = &state.kept {
            let limit = state.limit.unwrap_or(mark.limit);
            // Another thread may have set the mark after the erasures were counted.
            let is_erased = mark.erasures < present.erasures || self.has_erased_rows.load(Ordering::SeqCst);
            // A clock that was set back must not prolong it either.
            let is_old = present.now.0.abs_diff(mark.at.0) >= limit.0.unsigned_abs();
            if !is_erased && !is_old {
                return Ok(true);
            }
            let reason = if is_erased { "something was erased" } else { "no backup was made in time" };
            tracing::info!(reason, "nothing is kept for the next backup any more");
        }
        self.end(&mut state).map(|()| false)
    }

    /// Notes that the files of a refused command have erased rows. The next [`Self::review`] ends the mark.
    pub(crate) fn note_erased_rows(&self) {
        self.has_erased_rows.store(true, Ordering::SeqCst);
    }

    /// Sets how much space beyond the reserve must stay free while there is a mark.
    pub(crate) fn set_spare(&self, bytes: u64) {
        if self.state.lock().kept.is_some() {
            self.spare_bytes.store(bytes, Ordering::SeqCst);
        }
    }

    /// Removes all files if too little space would be left beyond the reserve. Returns whether it did.
    pub(super) fn make_room(&self, left_bytes: u64) -> bool {
        if left_bytes >= self.spare_bytes.load(Ordering::SeqCst) {
            return false;
        }
        tracing::warn!("the disk is nearly full, so nothing is kept for the next backup any more");
        self.end(&mut self.state.lock()).is_ok()
    }

    /// Keeps blobs that are about to be deleted, if there is a mark. They were dropped by an index of the log.
    pub(super) fn keep(&self, blobs: impl Iterator<Item = Hash>, index: u64) {
        let mut state = self.state.lock();
        let Some(Kept { files, dropped_by, .. }) = &mut state.kept else { return };
        for blob in blobs {
            let link = files.path(&blob);
            let made = link.parent().map_or(Ok(()), fs::create_dir_all);
            match made.and_then(|()| fs::hard_link(self.blobs.path(&blob), &link)) {
                // Other nodes hold it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    tracing::warn!(%blob, %error, "failed to keep a file for the next backup");
                }
                _ => drop(dropped_by.insert(blob, index)),
            }
        }
    }

    /// Notes that a target has the log up to `end`, and returns the index up to which all targets have it.
    ///
    /// A target is known by the end of its last backup, because a path can mean several places, and a place can have several paths. It
    /// is forgotten when that backup is older than the limit, or the mark ends. Without `previous_end`, all others are forgotten.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn advance_target(&self, previous_end: Option<u64>, end: u64) -> StorageResult<u64> {
        let state = self.state.lock();
        let Some(Kept { mark, .. }) = &state.kept else { return Ok(end) };
        let (path, unfinished) =
            (self.directory.join(TARGETS), self.directory.join(format!("{TARGETS}.tmp")));
        let stored = previous_end.and_then(|_| fs::read_to_string(&path).ok()).unwrap_or_default();
        let mut targets: Vec<Target> = stored.lines().filter_map(Target::decode).collect();
        // Only one of them, since two targets can end at the same index.
        if let Some(place) = targets.iter().rposition(|target| Some(target.end) == previous_end) {
            targets.remove(place);
        }
        targets.retain(|target| mark.at.0.abs_diff(target.at.0) < mark.limit.0.unsigned_abs());
        targets.insert(0, Target { end, at: mark.at });
        targets.truncate(MOST_TARGETS);
        let text: String = targets.iter().map(Target::encode).collect();
        let written = fs::write(&unfinished, text).and_then(|()| fs::rename(&unfinished, &path));
        written.map_err(|source| StorageError::io("write", &path, source))?;
        Ok(targets.iter().map(|target| target.end).fold(end, u64::min))
    }

    /// Removes the files that a backup of the log up to an index has copied.
    ///
    /// # Errors
    /// A file cannot be removed. The next call tries again.
    pub(crate) fn release(&self, end: u64) -> StorageResult<()> {
        let copied: Vec<Hash> = {
            let state = self.state.lock();
            let files = state.kept.iter().flat_map(|kept| &kept.dropped_by);
            files.filter(|(_, index)| **index <= end).map(|(file, _)| *file).collect()
        };
        // One at a time, so that others do not wait long for the lock.
        for file in copied {
            if let Some(Kept { files, dropped_by, .. }) = &mut self.state.lock().kept {
                files.delete(&file)?;
                dropped_by.remove(&file);
            }
        }
        Ok(())
    }

    /// Opens a file, if it is kept.
    pub(super) fn open_file(&self, file: &Hash) -> Option<Arc<dyn BlobFile>> {
        self.state.lock().kept.as_ref()?.files.open(file).ok()
    }

    fn end(&self, state: &mut State) -> StorageResult<()> {
        self.spare_bytes.store(0, Ordering::SeqCst);
        if state.kept.take().is_some() {
            self.changed.notify_one();
        }
        if state.is_on_disk {
            // First the mark, so that the rest is a leftover after a crash.
            let removed = unless_gone(fs::remove_file(self.directory.join(MARK)))
                .and_then(|()| unless_gone(fs::remove_dir_all(&self.directory)));
            removed.map_err(|source| StorageError::io("remove", &self.directory, source))?;
            state.is_on_disk = false;
        }
        Ok(())
    }
}

fn unless_gone(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

impl Target {
    fn encode(&self) -> String {
        format!("{} {}\n", self.end, self.at.0)
    }

    fn decode(line: &str) -> Option<Self> {
        let (end, at) = line.split_once(' ')?;
        Some(Self { end: end.parse().ok()?, at: TimestampUs(at.parse().ok()?) })
    }
}

impl Mark {
    fn encode(&self) -> String {
        format!("{MAGIC}\nat_us {}\nlimit_us {}\nerasures {}\n", self.at.0, self.limit.0, self.erasures)
    }

    fn decode(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix(MAGIC)?.strip_prefix('\n')?.strip_suffix('\n')?.split('\n');
        let mut value = |name: &str| lines.next()?.strip_prefix(name);
        let at = TimestampUs(value("at_us ")?.parse().ok()?);
        let limit = DurationUs(value("limit_us ")?.parse().ok()?);
        Some(Self { at, limit, erasures: value("erasures ")?.parse().ok()? })
    }
}
