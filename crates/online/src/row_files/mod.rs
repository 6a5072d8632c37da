//! Row files: local copies of the rows that lookups of now need, with the values of a key side by side
//! (`docs/design/lookups.md#row-files`).
//!
//! A file stands for some segments in one range of buckets. Segments never change, so it is right as long as all of them are in the
//! manifest or were compacted with each other, and it follows no change.
//! It is only a cache: whatever is wrong with one, it is deleted, and the segments are read.

mod basis;
mod descriptors;
mod file;
mod run;
mod writer;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use lineate_segment::{run::KeyRef, segment::SegmentInfo};
use lineate_state::rows::Rows;
use lineate_types::{BucketRange, TimestampUs, limits};
use parking_lot::{Mutex, RwLock};

use self::descriptors::{DescriptorPool, PooledFile};
pub(crate) use self::{
    basis::Basis,
    file::{Contents, RowFile, Sources},
    run::FileRun,
    writer::{FileRow, FileWriter},
};
use crate::table::TableId;

/// One read takes no more keys when it has so many bytes.
const READ_BYTES: usize = 32 * 1024 * 1024;

/// Names the file of a table for a range.
pub(crate) type FileId = (TableId, BucketRange);

/// The row files of a node. Only one thread at a time adds and deletes them.
pub(crate) struct RowFiles {
    directory: PathBuf,
    descriptors: Arc<DescriptorPool>,
    files: RwLock<BTreeMap<FileId, Arc<RowFile>>>,
    /// The sources of the file that is being written.
    writing: Mutex<Option<Sources>>,
    /// Whether the directory can have files that are not among `files`.
    has_strays: AtomicBool,
    /// The number in the name of the next file.
    next: AtomicU64,
}

/// The files that a lookup or a fill can read, for each range.
#[derive(Default)]
pub(crate) struct UsableFiles([Option<Arc<RowFile>>; limits::BUCKET_RANGES as usize]);

/// What files have of some keys.
#[derive(Default)]
pub(crate) struct RowsOfKeys<'k> {
    pub(crate) runs: Vec<FileRun>,
    files: UsableFiles,
    /// The keys that their files do not answer for, in ascending order.
    others: Vec<KeyRef<'k>>,
}

impl RowFiles {
    /// No file is used until [`Self::adopt`] has looked at the directory.
    pub(crate) fn new(directory: PathBuf, most_open: usize) -> Self {
        let has_strays = AtomicBool::new(directory.exists());
        Self {
            directory,
            descriptors: DescriptorPool::new(most_open),
            files: RwLock::default(),
            writing: Mutex::default(),
            has_strays,
            next: 0.into(),
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<RowFile>> {
        self.files.read().values().cloned().collect()
    }

    pub(crate) fn get(&self, id: FileId) -> Option<Arc<RowFile>> {
        self.files.read().get(&id).cloned()
    }

    /// The files of a table that stand for segments among `rows`, and meet a condition.
    pub(crate) fn usable(&self, table: TableId, rows: &Rows, fits: impl Fn(&RowFile) -> bool) -> UsableFiles {
        let (mut usable, files) = (UsableFiles::default(), self.files.read());
        for (_, file) in files.range((table, BucketRange(0))..=(table, BucketRange(u16::MAX))) {
            if file.is_current(rows) && fits(file) {
                usable.add(file.clone());
            }
        }
        usable
    }

    /// Whether a file can have rows that are no longer among `rows`.
    pub(crate) fn has_removed_rows(&self, rows: &Rows) -> bool {
        // In this order, because a file is added or becomes a stray before its writing ends.
        let is_writing =
            self.writing.lock().as_ref().is_some_and(|sources| sources.successors(rows).is_none());
        is_writing
            || self.has_strays.load(Ordering::SeqCst)
            || self.files.read().values().any(|file| !file.is_current(rows))
    }

    /// Takes up those files of the directory that `open` accepts, and deletes the others, unless it may accept them later. Does nothing
    /// if all files are known.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be listed, or if a file cannot be deleted.
    pub(crate) fn adopt(
        &self,
        open: impl Fn(PooledFile) -> Option<RowFile>,
        may_accept_later: bool,
    ) -> io::Result<()> {
        // Only a panic leaves them.
        if self.writing.lock().is_some() {
            self.has_strays.store(true, Ordering::SeqCst);
            *self.writing.lock() = None;
        }
        if !self.has_strays.load(Ordering::SeqCst) {
            return Ok(());
        }
        let known: BTreeSet<PathBuf> = self.all().iter().map(|file| file.path().to_owned()).collect();
        let mut has_strays = false;
        let entries = unless_missing(fs::read_dir(&self.directory))?;
        for entry in entries.into_iter().flatten() {
            let path = entry?.path();
            let number = path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok());
            self.next.fetch_max(number.map_or(0, |number| number.saturating_add(1)), Ordering::Relaxed);
            if known.contains(&path) {
                continue;
            }
            match open(self.descriptors.file(path.clone())).filter(|file| self.get(file.id()).is_none()) {
                Some(file) => drop(self.files.write().insert(file.id(), Arc::new(file))),
                None if may_accept_later => has_strays = true,
                None if path.is_dir() => fs::remove_dir_all(&path)?,
                None => drop(unless_missing(fs::remove_file(&path))?),
            }
        }
        self.has_strays.store(has_strays, Ordering::SeqCst);
        Ok(())
    }

    /// Deletes a file. If that fails, it stays, unused, and must be deleted again.
    ///
    /// # Errors
    /// Any I/O error.
    pub(crate) fn delete(&self, file: &RowFile) -> io::Result<()> {
        file.discard();
        unless_missing(fs::remove_file(file.path()))?;
        self.files.write().remove(&file.id());
        Ok(())
    }

    /// Writes a file, which replaces the one of its table and range. `write` adds the rows.
    ///
    /// # Errors
    /// Those of `write`, and any I/O error.
    pub(crate) fn write<E: From<io::Error>>(
        &self,
        contents: Contents,
        basis: Basis,
        write: impl FnOnce(&mut FileWriter) -> Result<(), E>,
    ) -> Result<(), E> {
        let path = self.directory.join(self.next.fetch_add(1, Ordering::Relaxed).to_string());
        *self.writing.lock() = Some(contents.sources.clone());
        let add = || {
            fs::create_dir_all(&self.directory)?;
            let mut writer = FileWriter::create(self.descriptors.file(path.clone()), contents, basis)?;
            write(&mut writer)?;
            let file = Arc::new(writer.finish()?);
            // Lookups that have the old one read on if it is open, and read segments otherwise.
            if let Some(old) = self.get(file.id()) {
                unless_missing(fs::remove_file(old.path()))?;
            }
            let old = self.files.write().insert(file.id(), file);
            if let Some(old) = old {
                old.discard();
            }
            Ok(())
        };
        let added = add();
        if added.is_err() && unless_missing(fs::remove_file(&path)).is_err() {
            self.has_strays.store(true, Ordering::SeqCst);
        }
        *self.writing.lock() = None;
        added
    }
}

impl UsableFiles {
    pub(crate) fn add(&mut self, file: Arc<RowFile>) {
        if let Some(place) = self.0.get_mut(usize::from(file.contents.range.0)) {
            *place = Some(file);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<RowFile>> {
        self.0.iter().flatten()
    }

    fn of(&self, range: BucketRange) -> Option<&Arc<RowFile>> {
        self.0.get(usize::from(range.0))?.as_ref()
    }

    /// Whether a file stands for a segment in a range.
    pub(crate) fn cover(&self, range: BucketRange, info: &SegmentInfo) -> bool {
        self.of(range).is_some_and(|file| file.stands_for(info))
    }

    /// Reads the rows of distinct keys in ascending order. Leaves out the keys that have a row with a commit time for which `is_unusable`
    /// holds. A file that cannot be read is discarded.
    pub(crate) fn read<'k>(
        &self,
        keys: &[KeyRef<'k>],
        is_unusable: impl Fn(TimestampUs) -> bool,
    ) -> RowsOfKeys<'k> {
        let (mut read, mut drafts) = (RowsOfKeys::default(), Vec::<run::Draft>::new());
        let (mut block, mut bytes) = (Vec::new(), 0);
        for keys in keys.chunk_by(|one, next| one.bucket.range() == next.bucket.range()) {
            let Some(file) = keys.first().and_then(|key| self.of(key.bucket.range())) else { continue };
            if drafts.last().is_none_or(|draft| !draft.is_for(file)) {
                drafts.push(run::Draft::new(file));
            }
            let Some(draft) = drafts.last_mut() else { continue };
            let mut add = |key: &KeyRef<'k>| -> io::Result<()> {
                if bytes > READ_BYTES {
                    read.others.push(*key);
                } else if let Some(rows) = file.find(*key, &mut block)? {
                    bytes += rows.len();
                    if !draft.add(*key, rows, &is_unusable)? {
                        read.others.push(*key);
                    }
                }
                Ok(())
            };
            match keys.iter().try_for_each(&mut add) {
                Ok(()) => read.files.add(file.clone()),
                Err(error) => {
                    file.note_failed_read(&error);
                    return RowsOfKeys::default();
                }
            }
        }
        match drafts.into_iter().map(run::Draft::finish).collect() {
            Ok(runs) => RowsOfKeys { runs, ..read },
            Err(error) => {
                read.files.iter().for_each(|file| file.discard_because(&error));
                RowsOfKeys::default()
            }
        }
    }
}

impl RowsOfKeys<'_> {
    /// Whether the runs have all that is needed of a key in a segment.
    pub(crate) fn cover(&self, key: KeyRef<'_>, info: &SegmentInfo) -> bool {
        self.files.cover(key.bucket.range(), info)
            && self.others.binary_search_by(|other| other.cmp(&key)).is_err()
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
