//! A key-value store in sled 0.34.7, with workarounds that make it crash-safe.
//!
//! sled's flush is not durable on Linux. After a crash, sled may fail to open. It may panic if files are damaged, and
//! it loses pages that it stores outside its log. So:
//! - A sync calls sled's flush, and then syncs the `db` file and the directory. Opening the store syncs all files,
//!   because sled never syncs its configuration.
//! - Pages never get large enough to leave the log (see `SEGMENT_BYTES`). Values above 48 KiB are in files of our own.
//! - Each tree counts its batches. Every sync records the counts next to sled's files. If a tree comes back with fewer
//!   batches, it is corrupt.
//! - Each tree has a checksum over all its pairs, which [`SledKv::verify`] compares. sled opens damaged files with
//!   pairs missing.
//! - sled evicts pages only after many accesses, however large the pages are. Scans add accesses (see `BYTES_PER_ACCESS`).
//! - Every read verifies the value and its key.
//! - An error or a panic in a call to sled poisons the store.
//! - A corrupt store is quarantined, never repaired. Its content is rebuilt.
//!
//! `docs/formats/kv.md` specifies the bytes. Deliberately absent: sled's transactions, merge operators, subscriptions
//! and default tree.

mod long_values;
mod open;
mod value;
mod verify_files;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    ops::Bound,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError, RwLock},
    thread,
};

use self::{
    long_values::LongValues,
    open::{convert, open, sync_opened},
    value::{
        Chunks, FILE_PREFIX, HEAD_PREFIX, Head, SHORT_BYTES, STATE_KEY, TreeState, chunk_key, decode_chunk,
        decode_head, encode_long, encode_short, file_key, file_of_key, head_key,
    },
};
use super::{
    KvBatch, KvOp, KvReport, OrderedKv, Pair, Visit, add_pair, check_tree,
    envelope::corrupt,
    guard::{EngineGuard, caught, close, waiting_for_descriptors},
    quarantine::{open_or_quarantine, sync_directory},
    synced_batches::{self, BatchCounts},
};
use crate::{Error, Result, disk::OsDisk};

pub use self::open::SledOptions;

/// The tree that sled creates by default.
const DEFAULT_TREE: &[u8] = b"__sled__default";

/// A key-value store in sled.
pub struct SledKv {
    db: ::sled::Db,
    guard: EngineGuard,
    /// sled's log. It is open from the start, because the kernel reports write-back errors only to files that were open
    /// at that time.
    db_file: File,
    trees: Mutex<BTreeMap<String, Tree>>,
    /// The counts of the last sync. Locked during a whole sync or drop, and always before `trees`.
    synced: Mutex<BatchCounts>,
    long_values: LongValues,
    /// Write-locked by each batch, and read-locked while a long value is read, so that it is not dropped meanwhile.
    batch_lock: RwLock<()>,
}

impl Drop for SledKv {
    /// sled syncs its file when it is dropped, and panics if that fails. In that case, leak it: the disk cannot be
    /// trusted, and nothing else can be done.
    fn drop(&mut self) {
        if self.db_file.sync_all().is_err() {
            std::mem::forget(self.db.clone());
        }
    }
}

/// The name of the engine in error messages.
const ENGINE: &str = "sled";

/// A scan looks up its current key again whenever it has read this many bytes.
///
/// Each of the 256 shards of sled's cache evicts pages only once in 64 accesses, and a scan accesses each page once. So the last 16,384
/// pages would stay in memory besides the cache. With these lookups, about 32 MiB do at most.
const BYTES_PER_ACCESS: usize = 2 * 1024;

/// A scan over stored pairs.
struct Scan<'a> {
    tree: &'a ::sled::Tree,
    pairs: ::sled::Iter,
    /// The bytes that were read since the last lookup.
    bytes: usize,
}

#[derive(Debug, Clone)]
struct Tree {
    tree: ::sled::Tree,
    /// Written with every batch.
    state: TreeState,
}

impl SledKv {
    /// Opens the store in a directory, or creates one.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if sled cannot open it. See [`SledKv::open_or_quarantine`].
    pub fn open(directory: &Path, options: &SledOptions) -> Result<Self> {
        let db = open(directory, options)?;
        let db_path = directory.join("db");
        let db_file =
            lineate_os::open_to_sync(&db_path).map_err(|source| Error::io("open", db_path, source))?;
        sync_opened(directory)?;
        let store = Self {
            db,
            guard: EngineGuard::new(ENGINE, directory),
            db_file,
            trees: Mutex::default(),
            synced: Mutex::default(),
            long_values: LongValues::new(directory),
            batch_lock: RwLock::default(),
        };
        store.load_trees()?;
        Ok(store)
    }

    /// Opens the store in a directory and verifies all data. A corrupt store is renamed to `quarantine-N`, and an empty
    /// one is created.
    ///
    /// # Errors
    /// [`Error::Version`] if the store has another format version. Any other error if no empty store can be created.
    pub fn open_or_quarantine(directory: &Path, options: &SledOptions) -> Result<(Self, KvReport)> {
        let (store, report, _) = Self::open_and_read(directory, options, |_| ())?;
        Ok((store, report))
    }

    /// Like [`Self::open_or_quarantine`], but calls `read` while another thread verifies the data. Returns its result, or `None` if the
    /// store was quarantined.
    ///
    /// Each value that `read` gets is intact, but pairs may be missing or stale. So it must not write, or have other lasting effects.
    /// If verification fails, its result or its panic is discarded.
    ///
    /// # Errors
    /// Those of [`Self::open_or_quarantine`].
    pub fn open_and_read<T>(
        directory: &Path,
        options: &SledOptions,
        read: impl FnOnce(&dyn OrderedKv) -> T,
    ) -> Result<(Self, KvReport, Option<T>)> {
        let open = || {
            let store = Self::open(directory, options)?;
            match store.verify_during(read) {
                Ok(result) => Ok((store, Some(result))),
                Err(error) => {
                    close(store);
                    Err(error)
                }
            }
        };
        let create = || Ok((Self::open(directory, options)?, None));
        let ((store, result), report) = open_or_quarantine(directory, open, create)?;
        Ok((store, report, result))
    }

    /// Verifies a store that was just opened, and calls `read` meanwhile.
    fn verify_during<T>(&self, read: impl FnOnce(&dyn OrderedKv) -> T) -> Result<T> {
        // A copy, because reads need the lock. There are no batches yet. If `read` poisons the store, this still finds the cause.
        let trees = self.lock_trees().clone();
        let verify = || trees.iter().try_for_each(|(name, known)| self.verify_tree(name, known));
        let (verified, result) = thread::scope(|scope| {
            let spawned = thread::Builder::new().name("verify-kv".to_owned()).spawn_scoped(scope, verify);
            let result = catch_unwind(AssertUnwindSafe(|| read(self)));
            let verified = match spawned {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(_) => verify(),
            };
            (verified, result)
        });
        verified?;
        Ok(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Verifies every value, and that no pair is missing, stale or unexpected. Batches have to wait meanwhile.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a check fails.
    pub fn verify(&self) -> Result<()> {
        self.guard.check_alive()?;
        self.lock_trees().iter().try_for_each(|(name, known)| self.verify_tree(name, known))
    }

    /// Verifies the values of a tree and compares its pairs with its stored state, in one pass. The caller holds off batches.
    fn verify_tree(&self, name: &str, known: &Tree) -> Result<()> {
        let mut found = TreeState { batches: known.state.batches, ..TreeState::default() };
        let mut scan = Scan { tree: &known.tree, pairs: known.tree.iter(), bytes: 0 };
        // Reported after the checksum of the tree. Otherwise a damaged value could look like one of another format version.
        let mut values = Ok(());
        while let Some((stored_key, stored)) = self.next_pair(&mut scan)? {
            if *stored_key != [STATE_KEY] {
                found.add(&stored_key, &stored);
            }
            values = values.and_then(|()| self.verify_value(name, &known.tree, &stored_key, &stored));
        }
        if found != known.state {
            let (found, expected) = (found.pairs, known.state.pairs);
            return Err(self.guard.corrupt(format!(
                "tree `{name}` does not match its checksum; it has {found} stored pairs and should have {expected}"
            )));
        }
        values
    }

    /// Verifies a value, if a stored pair is its head. The caller holds off batches.
    fn verify_value(&self, name: &str, tree: &::sled::Tree, stored_key: &[u8], stored: &[u8]) -> Result<()> {
        let Some((&HEAD_PREFIX, key)) = stored_key.split_first() else { return Ok(()) };
        match decode_head(name, stored_key, stored)? {
            Head::Whole(_) => Ok(()),
            Head::Chunked(chunks) => self.read_chunks(name, tree, key, chunks).map(drop),
            Head::Long(value) => self.long_values.read(name, value).map(drop),
        }
    }

    /// The size of the files in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn size_on_disk(&self) -> Result<u64> {
        self.guard.check_alive()?;
        let size = || self.db.size_on_disk().map_err(|error| convert(self.guard.directory(), error));
        Ok(caught(ENGINE, self.guard.directory(), size)? + self.long_values.size_on_disk()?)
    }

    fn load_trees(&self) -> Result<()> {
        let names = self.guarded(|| Ok(self.db.tree_names()))?;
        let mut synced = self.lock_synced();
        let mut trees = self.lock_trees();
        let mut files = BTreeSet::new();
        for name in names.iter().filter(|name| **name != DEFAULT_TREE) {
            let text = std::str::from_utf8(name)
                .map_err(|_| self.guard.corrupt("the name of a tree is not valid UTF-8".to_owned()))?;
            let known = self.load_tree(text)?;
            files.extend(self.files_of(text, &known.tree)?);
            trees.insert(text.to_owned(), known);
        }
        self.long_values.load(&files)?;
        *synced = synced_batches::read(&OsDisk, self.guard.directory())?;
        for (name, expected) in synced.iter() {
            let found = trees.get(name).map_or(0, |tree| tree.state.batches);
            if found < *expected {
                let found = format!("tree `{name}` has {found} batches, but {expected} were synced");
                return Err(self.guard.corrupt(found));
            }
        }
        Ok(())
    }

    fn load_tree(&self, name: &str) -> Result<Tree> {
        let tree = self.guarded(|| self.db.open_tree(name))?;
        let stored = self.guarded(|| tree.get([STATE_KEY]))?;
        let state = match &stored {
            Some(stored) => TreeState::decode(name, stored)?,
            None => TreeState::default(),
        };
        Ok(Tree { tree, state })
    }

    /// The files of the long values of a tree.
    fn files_of(&self, name: &str, tree: &::sled::Tree) -> Result<Vec<u64>> {
        let keys: Vec<_> = self.guarded(|| tree.scan_prefix([FILE_PREFIX]).keys().collect())?;
        let file = |key: &::sled::IVec| {
            file_of_key(key).ok_or_else(|| corrupt(name, "the key of a file is invalid"))
        };
        keys.iter().map(file).collect()
    }

    /// Returns the next stored key and value of a scan.
    fn next_pair(&self, scan: &mut Scan<'_>) -> Result<Option<(::sled::IVec, ::sled::IVec)>> {
        let Some((key, value)) = self.guarded(|| scan.pairs.next().transpose())? else { return Ok(None) };
        scan.bytes += key.len() + value.len();
        while scan.bytes >= BYTES_PER_ACCESS {
            scan.bytes -= BYTES_PER_ACCESS;
            self.guarded(|| scan.tree.contains_key(&key))?;
        }
        Ok(Some((key, value)))
    }

    /// Runs a call to sled. An error or a panic poisons the store.
    fn guarded<T>(&self, call: impl FnOnce() -> ::sled::Result<T>) -> Result<T> {
        self.guard.run(|| call().map_err(|error| convert(self.guard.directory(), error)))
    }

    fn lock_trees(&self) -> MutexGuard<'_, BTreeMap<String, Tree>> {
        self.trees.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_synced(&self) -> MutexGuard<'_, BatchCounts> {
        self.synced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tree(&self, name: &str) -> Option<::sled::Tree> {
        self.lock_trees().get(name).map(|known| known.tree.clone())
    }

    /// Reads the value of a key. Holds off batches meanwhile.
    fn read(&self, name: &str, tree: &::sled::Tree, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let _gate = self.batch_lock.read().unwrap_or_else(PoisonError::into_inner);
        let stored_key = head_key(key);
        let Some(stored) = self.guarded(|| tree.get(&stored_key))? else { return Ok(None) };
        match decode_head(name, &stored_key, &stored)? {
            Head::Whole(value) => Ok(Some(value.to_vec())),
            Head::Chunked(chunks) => self.read_chunks(name, tree, key, chunks).map(Some),
            Head::Long(value) => self.long_values.read(name, value).map(Some),
        }
    }

    fn read_chunks(&self, name: &str, tree: &::sled::Tree, key: &[u8], chunks: Chunks) -> Result<Vec<u8>> {
        let mut value = Vec::new();
        for number in 0..chunks.count {
            let stored_key = chunk_key(key, number);
            let stored = self.guarded(|| tree.get(&stored_key))?;
            let stored = stored.ok_or_else(|| corrupt(name, "one of its chunks is missing"))?;
            value.extend_from_slice(decode_chunk(name, &stored_key, &stored)?);
        }
        if value.len() as u64 != chunks.bytes || crc32c::crc32c(&value) != chunks.checksum {
            return Err(corrupt(name, "its chunks are inconsistent"));
        }
        Ok(value)
    }

    fn sync_files(&self) -> Result<()> {
        self.sync_strays()?;
        let path = self.guard.directory().join("db");
        self.db_file.sync_all().map_err(|source| Error::io("sync", path, source))?;
        sync_directory(&OsDisk, self.guard.directory())
    }

    /// Syncs the files that sled may have created outside its log. There should be none.
    fn sync_strays(&self) -> Result<()> {
        let strays = self.guard.directory().join("blobs");
        let entries = match fs::read_dir(&strays) {
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            entries => entries.map_err(|source| Error::io("list", &strays, source))?,
        };
        let mut found = 0_u64;
        for entry in entries {
            let path = entry.map_err(|source| Error::io("list", &strays, source))?.path();
            match lineate_os::open_to_sync(&path).and_then(|file| file.sync_all()) {
                // sled deletes these files on its own.
                Err(source) if source.kind() == std::io::ErrorKind::NotFound => {}
                other => other.map_err(|source| Error::io("sync", path, source))?,
            }
            found += 1;
        }
        if found > 0 {
            tracing::warn!(found, "sled has created files outside its log");
            sync_directory(&OsDisk, &strays)?;
        }
        Ok(())
    }
}

impl std::fmt::Debug for SledKv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SledKv").field("directory", &self.guard.directory()).finish_non_exhaustive()
    }
}

impl OrderedKv for SledKv {
    fn apply(&self, tree: &str, batch: KvBatch) -> Result<()> {
        self.guard.check_alive()?;
        batch.check(tree)?;
        let mut trees = self.lock_trees();
        if !trees.contains_key(tree) {
            let opened = self.guarded(|| self.db.open_tree(tree))?;
            trees.insert(tree.to_owned(), Tree { tree: opened, state: TreeState::default() });
        }
        let known = trees
            .get_mut(tree)
            .ok_or_else(|| self.guard.corrupt(format!("tree `{tree}` could not be created")))?;
        // sled stores a batch as an unordered map, so find the last change of each key first.
        let mut last = BTreeMap::new();
        for op in batch.into_ops() {
            match op {
                KvOp::Put { key, value } => last.insert(key, Some(value)),
                KvOp::Delete { key } => last.insert(key, None),
            };
        }
        let mut changes = Changes::new(self, tree, known);
        for (key, value) in &last {
            changes.set(key, value.as_deref())?;
        }
        let Changes { state, mut batch, new_files, dropped_files, .. } = changes;
        self.guard.run(|| self.long_values.sync(&new_files))?;
        batch.insert(&[STATE_KEY], state.encode());
        {
            let _gate = self.batch_lock.write().unwrap_or_else(PoisonError::into_inner);
            self.guarded(|| known.tree.apply_batch(batch))?;
        }
        known.state = state;
        self.long_values.discard(dropped_files);
        Ok(())
    }

    fn get(&self, tree: &str, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.guard.check_alive()?;
        check_tree(tree)?;
        let Some(found) = self.tree(tree) else { return Ok(None) };
        self.read(tree, &found, key)
    }

    fn scan(&self, tree: &str, prefix: &[u8], visit: Visit<'_>) -> Result<()> {
        self.guard.check_alive()?;
        check_tree(tree)?;
        let Some(found) = self.tree(tree) else { return Ok(()) };
        let mut scan = Scan { tree: &found, pairs: found.scan_prefix(head_key(prefix)), bytes: 0 };
        while let Some((stored_key, stored)) = self.next_pair(&mut scan)? {
            let Some((&HEAD_PREFIX, key)) = stored_key.split_first() else { continue };
            match decode_head(tree, &stored_key, &stored)? {
                Head::Whole(value) => visit(key, value)?,
                // A batch may have replaced the value since. Read the head again under the lock.
                Head::Chunked(_) | Head::Long(_) => {
                    if let Some(value) = self.read(tree, &found, key)? {
                        visit(key, &value)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn pairs_after(&self, tree: &str, after: Option<&[u8]>, max_bytes: usize) -> Result<Vec<Pair>> {
        self.guard.check_alive()?;
        check_tree(tree)?;
        let Some(found) = self.tree(tree) else { return Ok(Vec::new()) };
        let (mut piece, mut room) = (Vec::new(), max_bytes);
        let from = after.map_or(Bound::Included(vec![HEAD_PREFIX]), |key| Bound::Excluded(head_key(key)));
        let pairs = found.range((from, Bound::Excluded(vec![HEAD_PREFIX + 1])));
        let mut scan = Scan { tree: &found, pairs, bytes: 0 };
        while let Some((stored_key, stored)) = self.next_pair(&mut scan)? {
            let Some((&HEAD_PREFIX, key)) = stored_key.split_first() else { continue };
            let value = match decode_head(tree, &stored_key, &stored)? {
                Head::Whole(value) => Some(value.to_vec()),
                Head::Chunked(_) | Head::Long(_) => self.read(tree, &found, key)?,
            };
            let Some(value) = value else { continue };
            if !add_pair(&mut piece, &mut room, key, value) {
                break;
            }
        }
        Ok(piece)
    }

    fn sync(&self) -> Result<()> {
        self.guard.check_alive()?;
        let mut synced = self.lock_synced();
        let counts: BatchCounts =
            self.lock_trees().iter().map(|(name, tree)| (name.clone(), tree.state.batches)).collect();
        // Before the flush, so that it includes the batches that dropped these files.
        let garbage = self.long_values.take_garbage();
        self.guarded(|| self.db.flush())?;
        waiting_for_descriptors(|| self.sync_files()).map_err(|error| self.guard.poisoned(error))?;
        if *synced != counts {
            waiting_for_descriptors(|| synced_batches::write(&OsDisk, self.guard.directory(), &counts))
                .map_err(|error| self.guard.poisoned(error))?;
            *synced = counts;
        }
        self.long_values.delete(garbage);
        Ok(())
    }

    fn trees(&self) -> Result<Vec<String>> {
        self.guard.check_alive()?;
        Ok(self.lock_trees().keys().cloned().collect())
    }

    fn drop_tree(&self, tree: &str) -> Result<()> {
        self.guard.check_alive()?;
        check_tree(tree)?;
        let mut synced = self.lock_synced();
        let mut trees = self.lock_trees();
        let Some(dropped) = trees.remove(tree) else { return Ok(()) };
        let files = self.files_of(tree, &dropped.tree)?;
        if synced.remove(tree).is_some() {
            // Record the drop first. Otherwise, a crash in between would look like lost data.
            synced_batches::write(&OsDisk, self.guard.directory(), &synced)
                .map_err(|error| self.guard.poisoned(error))?;
        }
        let _gate = self.batch_lock.write().unwrap_or_else(PoisonError::into_inner);
        self.guarded(|| self.db.drop_tree(tree))?;
        self.long_values.discard(files);
        Ok(())
    }
}

/// The pairs and files that a batch changes, and the state of the tree after it.
struct Changes<'a> {
    store: &'a SledKv,
    name: &'a str,
    tree: &'a ::sled::Tree,
    state: TreeState,
    batch: ::sled::Batch,
    new_files: Vec<u64>,
    dropped_files: Vec<u64>,
}

impl<'a> Changes<'a> {
    fn new(store: &'a SledKv, name: &'a str, known: &'a Tree) -> Self {
        let state = TreeState { batches: known.state.batches + 1, ..known.state };
        let (new_files, dropped_files) = (Vec::new(), Vec::new());
        Self {
            store,
            name,
            tree: &known.tree,
            state,
            batch: ::sled::Batch::default(),
            new_files,
            dropped_files,
        }
    }

    /// Replaces or deletes the value of a key. Must be called only once for each key.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        self.remove_value(key)?;
        match value {
            None => {}
            Some(value) if value.len() <= SHORT_BYTES => self.insert(encode_short(key, value)),
            Some(value) => {
                let long = self.store.guard.run(|| self.store.long_values.write(value))?;
                self.new_files.push(long.file);
                encode_long(key, long).into_iter().for_each(|pair| self.insert(pair));
            }
        }
        Ok(())
    }

    fn remove_value(&mut self, key: &[u8]) -> Result<()> {
        let stored_key = head_key(key);
        let Some(stored) = self.remove(&stored_key)? else { return Ok(()) };
        match self.store.guard.run(|| decode_head(self.name, &stored_key, &stored))? {
            Head::Whole(_) => Ok(()),
            Head::Chunked(chunks) => {
                (0..chunks.count).try_for_each(|chunk| self.remove(&chunk_key(key, chunk)).map(drop))
            }
            Head::Long(value) => {
                self.dropped_files.push(value.file);
                self.remove(&file_key(value.file)).map(drop)
            }
        }
    }

    fn insert(&mut self, (stored_key, stored): Pair) {
        self.state.add(&stored_key, &stored);
        self.batch.insert(stored_key, stored);
    }

    /// Removes a stored pair, and returns its value.
    fn remove(&mut self, stored_key: &[u8]) -> Result<Option<::sled::IVec>> {
        let stored = self.store.guarded(|| self.tree.get(stored_key))?;
        if let Some(stored) = &stored {
            self.state.remove(stored_key, stored);
            self.batch.remove(stored_key);
        }
        Ok(stored)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::envelope::seal, *};

    /// Writes the test vector of `docs/formats/kv.md`, as earlier releases did.
    fn write_chunks(kv: &SledKv, value: &[u8]) {
        kv.apply("t", KvBatch::new()).expect("applies");
        let mut trees = kv.lock_trees();
        let known = trees.get_mut("t").expect("was created");
        let mut changes = Changes::new(kv, "t", known);
        let head = *b"\x01\x01\x8b\x6c\x71\x87\x01\x80\x01\0\0\0\0\0\x03\0\0\0\xcb\x02\x37\x50";
        changes.insert((head_key(b"key"), head.to_vec()));
        for (number, chunk) in (0..).zip(value.chunks(SHORT_BYTES)) {
            let stored_key = [&b"\x02\0\x03key\0\0\0"[..], &[number]].concat();
            changes.insert((stored_key.clone(), seal(&stored_key, 2, chunk)));
        }
        let Changes { state, batch, .. } = changes;
        known.tree.apply_batch(batch).expect("applies");
        known.state = state;
    }

    #[test]
    fn chunks_of_an_earlier_release_are_read_and_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let kv = SledKv::open(directory.path(), &SledOptions::default()).expect("opens");
        let value = vec![7; 98_305];
        write_chunks(&kv, &value);
        kv.verify().expect("is whole");
        assert!(kv.get("t", b"key").expect("reads") == Some(value));

        let mut batch = KvBatch::new();
        batch.put(*b"key", *b"short");
        kv.apply("t", batch).expect("applies");
        kv.verify().expect("is whole");
        assert_eq!(kv.lock_trees()["t"].state.pairs, 1, "the chunks are gone");
    }
}
