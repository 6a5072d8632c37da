//! The directory of the backups of one store: `DIR/{STORE,LOCK,backups,blobs,tmp}`.
//!
//! Invariants:
//! - one process at a time changes the directory, and none while others read it. All hold a lock on `LOCK`. In an object store, readers
//!   hold none, so that they need no right to write;
//! - a manifest is durable after everything that it lists, and is removed before that;
//! - other users of the machine cannot look into it.

use std::{
    collections::BTreeSet,
    fmt,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use lineate_os::Place;
use lineate_storage::{
    Error as StorageError,
    blob::{BlobStore, DirBlobs},
    children, make_directory, sync_directory,
};
use lineate_types::{Hash, TimestampUs};
use uuid::Uuid;

use crate::{
    Error, Manifest, Result, Trust,
    remote_blobs::{BLOBS, RemoteBlobs, blob_name},
};

const STORE: &str = "STORE";
const LOCK: &str = "LOCK";
const BACKUPS: &str = "backups";
const TMP: &str = "tmp";
/// The first lines of `STORE`. The last one has the id of the store.
const STORE_HEAD: &str = "lineate backups\nformat 1\nstore ";

/// A directory with backups. It is locked until this is dropped.
pub struct BackupDirectory {
    /// In an object store, it holds the lock itself.
    place: Place,
    blobs: Arc<dyn BlobStore>,
    _lock: Option<File>,
}

impl fmt::Debug for BackupDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupDirectory").field("path", &self.place.path).finish_non_exhaustive()
    }
}

/// A backup in a directory.
#[derive(Debug)]
pub struct Found {
    /// Its name, which begins with the time of the backup. So names are in the order of time.
    pub name: String,
    /// Its manifest, or why it cannot be read.
    pub manifest: Result<Manifest>,
}

/// What was removed from a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The names of the removed backups, oldest first.
    pub backups: Vec<String>,
    /// The number of removed files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
}

impl BackupDirectory {
    /// Opens a directory to add a backup of a store. Creates it if it does not exist.
    ///
    /// # Errors
    /// It belongs to another store, has other files, or is in use.
    pub(crate) fn open_to_add(place: &Place, store_id: Uuid) -> Result<Self> {
        let (path, is_local) = (&place.path, place.remote.is_none());
        if is_local {
            make_directory(path)?;
        }
        if read_store(place)?.is_none() {
            // Before the lock, so that no file is made beside other ones.
            check_empty(place)?;
        }
        let opened = Self::open(place, true)?;
        match read_store(place)? {
            Some(found) if found == store_id => {}
            Some(found) => {
                return Err(Error::Invalid(format!(
                    "{} has the backups of another store ({found}, and this one is {store_id}); choose another directory",
                    path.display()
                )));
            }
            None => {
                if is_local {
                    make_directory(&path.join(BACKUPS))?;
                }
                opened.create(STORE, &format!("{STORE_HEAD}{store_id}\n"))?;
            }
        }
        Ok(opened)
    }

    /// Opens a directory to remove backups.
    ///
    /// # Errors
    /// It has no backups, or is in use.
    pub fn open_to_prune(place: &Place) -> Result<Self> {
        expect_store(place)?;
        Self::open(place, true)
    }

    /// Opens a directory to read backups. It may be on a read-only file system.
    ///
    /// # Errors
    /// It has no backups, or another process is changing it.
    pub(crate) fn open_to_read(place: &Place) -> Result<Self> {
        expect_store(place)?;
        Self::open(place, false)
    }

    fn open(place: &Place, is_changed: bool) -> Result<Self> {
        let path = place.path.clone();
        let remote = match &place.remote {
            None => return Self::open_local(&path, is_changed),
            Some(remote) if is_changed => {
                let locked = remote.lock(LOCK).map_err(|source| StorageError::io("lock", &path, source))?;
                locked.ok_or_else(|| Error::InUse { path: path.clone() })?
            }
            Some(remote) => remote.clone(),
        };
        let blobs = Arc::new(RemoteBlobs::open(path.clone(), remote.clone(), is_changed)?);
        Ok(Self { place: Place { path, remote: Some(remote) }, blobs, _lock: None })
    }

    fn open_local(path: &Path, is_changed: bool) -> Result<Self> {
        let lock = lock(path, is_changed)?;
        let blobs = path.join(BLOBS);
        // Without changes there are no temporary files, and none may be removed.
        let tmp = if is_changed { path.join(TMP) } else { blobs.clone() };
        if is_changed {
            make_directory(&blobs)?;
            make_directory(&tmp)?;
        }
        Ok(Self {
            place: Place::local(path),
            blobs: Arc::new(DirBlobs::open(&blobs, &tmp)?),
            _lock: Some(lock),
        })
    }

    /// The directory.
    pub(crate) fn path(&self) -> &Path {
        &self.place.path
    }

    /// Whether it is in an object store.
    pub(crate) fn is_remote(&self) -> bool {
        self.place.remote.is_some()
    }

    /// Where a file is, for messages.
    pub(crate) fn path_of(&self, file: &Hash) -> PathBuf {
        self.path().join(blob_name(file))
    }

    /// The files of all backups.
    pub(crate) fn blobs(&self) -> &dyn BlobStore {
        self.blobs.as_ref()
    }

    /// Like [`Self::blobs`], for a caller that keeps them.
    pub(crate) fn shared_blobs(&self) -> &Arc<dyn BlobStore> {
        &self.blobs
    }

    /// Whether a directory has backups.
    pub fn exists(path: &Path) -> bool {
        path.join(STORE).exists()
    }

    /// The id of the store whose backups are in a directory.
    ///
    /// # Errors
    /// It has none.
    pub fn store_of(place: &Place) -> Result<Uuid> {
        expect_store(place)
    }

    /// Lists the backups in a directory, oldest first. Needs no lock.
    ///
    /// # Errors
    /// It has no backups, or cannot be read.
    pub fn list(place: &Place) -> Result<Vec<Found>> {
        let store_id = expect_store(place)?;
        let mut found = Vec::new();
        for name in names(place, BACKUPS)? {
            let path = place.path.join(BACKUPS).join(&name);
            let read = match read_text(place, &format!("{BACKUPS}/{name}")) {
                // A failed request is not damage, which would make a restore choose an older backup.
                Err(source) if place.remote.is_some() => match source.kind() {
                    io::ErrorKind::InvalidData => Err(source),
                    // It was pruned meanwhile.
                    io::ErrorKind::NotFound => continue,
                    _ => return Err(StorageError::io("read", path, source).into()),
                },
                read => read,
            };
            let read = read.map_err(|source| match source.kind() {
                io::ErrorKind::InvalidData => {
                    Error::Corrupt(format!("backup {name} is damaged: it is not text"))
                }
                _ => StorageError::io("read", &path, source).into(),
            });
            let manifest = read.and_then(|text| Manifest::decode(&format!("backup {name}"), &text));
            let manifest = manifest.and_then(|manifest| check_place(manifest, &name, store_id));
            found.push(Found { name, manifest });
        }
        found.sort_by(|one, other| one.name.cmp(&other.name));
        mark_copies(&mut found);
        Ok(found)
    }

    /// Like [`Self::list`], but a backup counts as damaged if its manifest is not trusted.
    ///
    /// # Errors
    /// Those of [`Self::list`].
    pub fn list_checked(place: &Place, trust: &dyn Trust) -> Result<Vec<Found>> {
        Ok(Self::list(place)?.into_iter().map(|found| found.checked(trust)).collect())
    }

    /// Checks that the last backup in a directory can be read, of those that [`Self::list`] found there. Only this one lists everything that
    /// was erased before it, and without that, a restored store would have some of it again.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn check_last(path: &Path, found: &[Found]) -> Result<()> {
        let Some(Found { name, manifest: Err(error) }) = found.last() else { return Ok(()) };
        let file = path.join(BACKUPS).join(name);
        Err(Error::Corrupt(format!(
            "nothing was restored, because what was erased before the last backup would come back: {error}; name the old store with \
             --erasures-from, or replace {} by an intact copy; remove it only if nothing was erased since the backup before it",
            file.display()
        )))
    }

    /// The name of the last backup that can be read.
    ///
    /// # Errors
    /// Those of [`Self::list`].
    pub(crate) fn last_name(&self) -> Result<Option<String>> {
        let readable = Self::list(&self.place)?.into_iter().filter(|found| found.manifest.is_ok());
        // The name will be signed. One with a line feed would add lines to the manifest.
        let is_plain = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        Ok(readable.map(|found| found.name).rfind(is_plain))
    }

    /// Adds a backup, whose files must be durable. Returns its name.
    ///
    /// # Errors
    /// The manifest cannot be written. Then there is no such backup.
    pub(crate) fn add(&self, manifest: &Manifest) -> Result<String> {
        let taken = names(&self.place, BACKUPS)?;
        let base = name_of(manifest.until);
        let mut name = base.clone();
        let mut number = 2;
        while taken.contains(&name) {
            name = format!("{base}-{number}");
            number += 1;
        }
        self.create(&format!("{BACKUPS}/{name}"), &manifest.encode())?;
        Ok(name)
    }

    /// Writes a small file that does not exist yet, atomically and durably.
    fn create(&self, name: &str, text: &str) -> Result<()> {
        let path = self.path().join(name);
        let Some(remote) = &self.place.remote else { return write_file(&self.path().join(TMP), &path, text) };
        match remote
            .create(name, text.as_bytes())
            .map_err(|source| StorageError::io("write", path, source))?
        {
            true => Ok(()),
            false => Err(Error::InUse { path: self.path().to_owned() }),
        }
    }

    /// Removes all backups but the newest ones, and then all files that no other backup lists, also those of unfinished backups.
    ///
    /// # Errors
    /// The manifest of a remaining backup cannot be read, so it is not known what it needs; or a file cannot be removed.
    pub fn prune(&self, keep: usize) -> Result<Pruned> {
        let mut remaining = Self::list(&self.place)?;
        let kept = remaining.split_off(remaining.len().saturating_sub(keep));
        let mut needed: BTreeSet<Hash> = BTreeSet::new();
        let count = kept.len();
        for (position, Found { name, manifest }) in kept.into_iter().enumerate() {
            let manifest = manifest.map_err(|error| {
                let path = self.path().join(BACKUPS).join(&name);
                // Removing a manifest from between two others would leave a gap.
                let otherwise = match count - position - 1 {
                    0 => "remove it if it is of no use".to_owned(),
                    later => format!("keep only the backups after it with --keep {later}"),
                };
                Error::Corrupt(format!(
                    "nothing was removed, because it is not known what backup {name} needs: {error}; replace {} by an intact copy, or {otherwise}",
                    path.display()
                ))
            })?;
            needed.extend(manifest.parts().map(|part| part.hash));
            // They may have been found since.
            needed.extend(&manifest.missing);
        }
        let mut pruned = Pruned::default();
        for Found { name, .. } in remaining {
            let path = self.path().join(BACKUPS).join(&name);
            let removed = match &self.place.remote {
                Some(remote) => remote.remove(&[format!("{BACKUPS}/{name}")]),
                None => fs::remove_file(&path),
            };
            removed.map_err(|source| StorageError::io("remove", path, source))?;
            pruned.backups.push(name);
        }
        if !self.is_remote() {
            sync_directory(&self.path().join(BACKUPS))?;
        }
        let mut garbage = Vec::new();
        self.blobs.list(&mut |hash, bytes| {
            if !needed.contains(&hash) {
                garbage.push(hash);
                pruned.files += 1;
                pruned.bytes += bytes;
            }
            Ok(())
        })?;
        match &self.place.remote {
            // Many in one request.
            Some(remote) => remote
                .remove(&garbage.iter().map(blob_name).collect::<Vec<_>>())
                .map_err(|source| StorageError::io("remove files in", self.path(), source))?,
            None => garbage.iter().try_for_each(|hash| self.blobs.delete(hash))?,
        }
        Ok(pruned)
    }
}

/// The name of a backup: its time without separators, such as `20260701T120000Z`.
fn name_of(time: TimestampUs) -> String {
    let time = time.to_string();
    let seconds = time.split('.').next().unwrap_or_default();
    let mut name: String = seconds.chars().filter(char::is_ascii_alphanumeric).collect();
    name.push('Z');
    name
}

/// Checks that an intact manifest is where it was written. An older one in the place of the last would hide later erasures.
fn check_place(manifest: Manifest, name: &str, store_id: Uuid) -> Result<Manifest> {
    if manifest.store_id != store_id {
        return Err(Error::Corrupt(format!(
            "backup {name} is of store {}, but the file `{STORE}` names {store_id}; one of them was changed or replaced",
            manifest.store_id
        )));
    }
    let expected = name_of(manifest.until);
    if !name.starts_with(&expected) {
        return Err(Error::Corrupt(format!(
            "backup {name} was renamed or replaced: it has the manifest of {expected}"
        )));
    }
    if manifest.previous.as_deref() == Some(name) {
        return Err(Error::Corrupt(format!(
            "backup {name} was renamed or replaced: it has the manifest of the backup after it"
        )));
    }
    Ok(manifest)
}

/// Marks manifests as damaged that are copies of another one of the same second. `found` is sorted by name.
///
/// Two backups of an idle store can have the same time and files. But the second one names the first one, or a greater name, as `previous`.
/// Without that line, a copy cannot be told from a backup of an earlier release.
fn mark_copies(found: &mut [Found]) {
    for position in 1..found.len() {
        let (earlier, rest) = found.split_at_mut(position);
        let Some(later) = rest.first_mut() else { continue };
        let Ok(manifest) = &later.manifest else { continue };
        let Some(previous) = manifest.previous.as_deref() else { continue };
        let mut unnamed = earlier.iter().rev().take_while(|other| other.name.as_str() > previous);
        let Some(original) = unnamed.find(|other| other.manifest.as_ref().ok() == Some(manifest)) else {
            continue;
        };
        let what =
            format!("backup {} was replaced: it has the same manifest as {}", later.name, original.name);
        later.manifest = Err(Error::Corrupt(what));
    }
}

/// Locks a directory for changes, or only against changes by others.
fn lock(path: &Path, is_changed: bool) -> Result<File> {
    let path = path.join(LOCK);
    let mut options = OpenOptions::new();
    options.read(true);
    if is_changed {
        options.write(true).create(true).truncate(false);
    }
    let lock = options.open(&path).map_err(|source| StorageError::io("open", &path, source))?;
    let locked = if is_changed { lock.try_lock() } else { lock.try_lock_shared() };
    match locked {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            Err(Error::InUse { path: path.parent().unwrap_or(&path).to_owned() })
        }
        Err(TryLockError::Error(source)) => Err(StorageError::io("lock", path, source).into()),
    }
}

/// The store whose backups are in a directory. `None` if there is no such directory, or if it has no backups.
fn read_store(place: &Place) -> Result<Option<Uuid>> {
    let path = place.path.join(STORE);
    let text = match read_text(place, STORE) {
        Ok(text) => text,
        Err(source) if matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(source) => return Err(StorageError::io("read", path, source).into()),
    };
    let store = text.strip_suffix('\n').and_then(|text| text.strip_prefix(STORE_HEAD));
    match store.and_then(|store| store.parse().ok()) {
        Some(store) => Ok(Some(store)),
        None => Err(Error::Corrupt(format!(
            "{} is damaged, or a newer release wrote it; its last line should be the third one of any file in `{BACKUPS}`",
            path.display()
        ))),
    }
}

fn expect_store(place: &Place) -> Result<Uuid> {
    read_store(place)?
        .ok_or_else(|| Error::NotFound(format!("there are no backups in {}", place.path.display())))
}

/// Checks that a directory has nothing but what an interrupted first backup left.
fn check_empty(place: &Place) -> Result<()> {
    let known = [LOCK, BACKUPS, BLOBS, TMP];
    match names(place, "")?.into_iter().find(|name| !known.contains(&name.as_str())) {
        None => Ok(()),
        Some(other) => Err(Error::Invalid(format!(
            "{} has no backups, but other files, such as {}; choose an empty or a new directory",
            place.path.display(),
            place.path.join(other).display()
        ))),
    }
}

/// The names in a subdirectory, or in the directory itself if that is empty.
fn names(place: &Place, directory: &str) -> Result<Vec<String>> {
    let path = if directory.is_empty() { place.path.clone() } else { place.path.join(directory) };
    let Some(remote) = &place.remote else {
        let name = |child: PathBuf| child.file_name().unwrap_or_default().to_string_lossy().into_owned();
        return Ok(children(&path)?.into_iter().map(name).collect());
    };
    let entries = remote.children(directory).map_err(|source| StorageError::io("list", path, source))?;
    Ok(entries.into_iter().map(|entry| entry.name).collect())
}

fn read_text(place: &Place, name: &str) -> io::Result<String> {
    let Some(remote) = &place.remote else { return fs::read_to_string(place.path.join(name)) };
    let content = remote.read(&[name.to_owned()])?.pop().flatten().ok_or(io::ErrorKind::NotFound)?;
    String::from_utf8(content).map_err(|cause| io::Error::new(io::ErrorKind::InvalidData, cause))
}

/// Writes a small file atomically and durably.
fn write_file(tmp: &Path, path: &Path, text: &str) -> Result<()> {
    let unfinished = tmp.join("unfinished");
    let write = || {
        let mut file = File::create(&unfinished)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, path)
    };
    write().map_err(|source| StorageError::io("write", path, source))?;
    Ok(sync_directory(path.parent().unwrap_or(path))?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::manifest::tests::manifest;

    /// Trusts every manifest.
    struct Any;

    impl Trust for Any {
        fn objection(&self, _: &Manifest) -> Option<String> {
            None
        }
    }

    /// Adds a backup of some files.
    fn add(directory: &BackupDirectory, until: i64, files: &[&str]) -> String {
        let put = |file: &&str| directory.blobs().put(file.as_bytes()).expect("writes");
        let files: BTreeMap<Hash, u64> = files.iter().map(put).map(|blob| (blob.hash, blob.bytes)).collect();
        let previous = directory.last_name().expect("lists");
        let manifest = Manifest { until: TimestampUs(until), previous, log: Vec::new(), files, ..manifest() };
        directory.add(&manifest).expect("is added")
    }

    #[test]
    fn only_what_no_backup_needs_is_removed() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path().join("deep/backups");
        let directory =
            BackupDirectory::open_to_add(&Place::local(&path), Uuid::from_u128(7)).expect("opens");
        let names = [
            add(&directory, 1_000_000, &["shared", "first"]),
            add(&directory, 1_999_999, &["shared", "second"]),
            add(&directory, 2_000_000, &["shared", "third"]),
        ];
        assert_eq!(names, ["19700101T000001Z", "19700101T000001Z-2", "19700101T000002Z"]);
        directory.blobs().put(b"of an unfinished backup").expect("writes");
        drop(directory);

        let pruned =
            BackupDirectory::open_to_prune(&Place::local(&path)).expect("opens").prune(1).expect("removes");
        assert_eq!(pruned.backups, names[..2]);
        assert_eq!((pruned.files, pruned.bytes), (3, 34));
        let found = BackupDirectory::list(&Place::local(&path)).expect("lists");
        assert_eq!(found.iter().map(|found| found.name.as_str()).collect::<Vec<_>>(), [&names[2]]);
        let directory = BackupDirectory::open_to_read(&Place::local(&path)).expect("opens");
        for file in ["shared", "third"] {
            directory.blobs().verify(&Hash::of(file.as_bytes())).expect("is there");
        }
        assert!(matches!(BackupDirectory::open_to_prune(&Place::local(&path)), Err(Error::InUse { .. })));
        BackupDirectory::open_to_read(&Place::local(&path)).expect("others can read");
    }

    /// With an older manifest in the place of the last one, a restore would bring back what was erased in between.
    #[test]
    fn a_manifest_of_another_time_or_store_is_damage() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path();
        let directory = BackupDirectory::open_to_add(&Place::local(path), Uuid::from_u128(7)).expect("opens");
        let [older, last] = [1_000_000, 2_000_000].map(|until| add(&directory, until, &["shared"]));
        drop(directory);
        let damaged = || -> Vec<String> {
            let problems = crate::verify(&Place::local(path), &Any, &[], drop).expect("checks").problems;
            problems.into_iter().flat_map(|problem| problem.backups).collect()
        };
        assert!(damaged().is_empty());

        fs::copy(path.join(BACKUPS).join(&older), path.join(BACKUPS).join(&last)).expect("copies");
        assert_eq!(damaged(), [last.as_str()]);
        let found = BackupDirectory::list(&Place::local(path)).expect("lists");
        BackupDirectory::check_last(path, &found).expect_err("later erasures are unknown");

        fs::write(path.join(STORE), format!("{STORE_HEAD}{}\n", Uuid::from_u128(8))).expect("writes");
        assert_eq!(damaged(), [older, last]);
    }

    #[test]
    fn a_manifest_of_another_backup_of_the_same_second_is_damage() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path();
        let directory = BackupDirectory::open_to_add(&Place::local(path), Uuid::from_u128(7)).expect("opens");
        // Those of an idle store. `-10` and `-11` are equal, because both sort before `-9` and name it.
        let names = [1_000_000; 11].map(|until| add(&directory, until, &["shared"]));
        drop(directory);
        let damaged = || -> Vec<String> {
            let problems = crate::verify(&Place::local(path), &Any, &names, drop).expect("checks").problems;
            problems.into_iter().flat_map(|problem| problem.backups).collect()
        };
        assert!(damaged().is_empty());

        let file = |name: &str| path.join(BACKUPS).join(name);
        for (from, to) in [(&names[1], &names[2]), (&names[2], &names[1])] {
            let intact = fs::read(file(to)).expect("reads");
            fs::copy(file(from), file(to)).expect("copies");
            assert_eq!(damaged(), [to.as_str()]);
            fs::write(file(to), intact).expect("writes");
        }
    }

    #[test]
    fn a_removed_backup_is_missed_unless_it_was_pruned() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path();
        let directory = BackupDirectory::open_to_add(&Place::local(path), Uuid::from_u128(7)).expect("opens");
        let names = [1, 2, 3, 4].map(|second| add(&directory, second * 1_000_000, &["shared"]));
        drop(directory);
        let missed = |expected: &[String]| -> Vec<String> {
            let problems = crate::verify(&Place::local(path), &Any, expected, drop).expect("checks").problems;
            problems.into_iter().flat_map(|problem| problem.backups).collect()
        };
        let remove = |name: &str| fs::remove_file(path.join(BACKUPS).join(name)).expect("removes");
        assert!(missed(&names).is_empty());

        remove(&names[1]);
        assert_eq!(missed(&[]), names[1..2]);
        assert_eq!(missed(&names), names[1..2]);
        BackupDirectory::open_to_prune(&Place::local(path)).expect("opens").prune(2).expect("removes");
        assert!(missed(&[]).is_empty());

        // Nothing in the directory names the last one.
        remove(&names[3]);
        assert!(missed(&[]).is_empty());
        assert_eq!(missed(&names[2..]), names[3..]);
    }

    #[test]
    fn a_directory_is_for_one_store_and_nothing_else() {
        let place = tempfile::tempdir().expect("a directory");
        drop(BackupDirectory::open_to_add(&Place::local(place.path()), Uuid::from_u128(7)).expect("opens"));
        drop(
            BackupDirectory::open_to_add(&Place::local(place.path()), Uuid::from_u128(7))
                .expect("opens again"),
        );
        let other = BackupDirectory::open_to_add(&Place::local(place.path()), Uuid::from_u128(8))
            .expect_err("is refused");
        assert!(other.to_string().contains("another store"), "{other}");

        let foreign = tempfile::tempdir().expect("a directory");
        fs::write(foreign.path().join("notes"), "").expect("writes");
        BackupDirectory::open_to_add(&Place::local(foreign.path()), Uuid::from_u128(7))
            .expect_err("is refused");
        assert_eq!(children(foreign.path()).expect("lists").len(), 1, "nothing was made beside it");
        for path in [foreign.path(), &foreign.path().join("nowhere")] {
            assert!(matches!(BackupDirectory::list(&Place::local(path)), Err(Error::NotFound(_))));
        }
    }
}
