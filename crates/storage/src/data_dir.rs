//! The data directory of a store: `DIR/{LOCK,FORMAT,CLOCK,MEMBER,HIGH_WATER,log,kv,blobs,tmp}`, and `quarantine-N` for
//! each `kv` that could not be trusted. `delta` has the Delta tables, if any were requested, and `kept` what
//! the next backup needs of the files that the store has dropped.
//!
//! Invariants:
//! - One process at a time uses the directory. It holds an `flock` on `LOCK`, and on `log`, so that no other process
//!   can write the log if `LOCK` is deleted.
//! - `FORMAT` is written last. If it exists, the directory is complete.
//! - A new store is only created in a directory without foreign files.
//! - `FORMAT` records that the log was founded. A log is never founded twice.
//!
//! `docs/formats/data-dir.md` specifies the bytes.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use lineate_os::{Directory, FileExt};
use lineate_types::{Action, phrase};
use uuid::Uuid;

use crate::{Error, Result};

/// The only version this code reads and writes.
const VERSION: u32 = 4;
/// The version that `lineate upgrade` converts.
const UPGRADABLE: u32 = 2;
/// What `FORMAT` has instead of a version while `lineate upgrade` moves the parts of the store.
const UPGRADING: &str = "upgrading";
const MAGIC: &str = "lineate store";
/// What `FORMAT` says of the log.
pub(crate) const FOUNDED: &str = "founded";
pub(crate) const NOT_FOUNDED: &str = "new";
pub(crate) const LOCK: &str = "LOCK";
pub(crate) const FORMAT: &str = "FORMAT";
const FORMAT_UNFINISHED: &str = "FORMAT.tmp";
const HIGH_WATER: &str = "HIGH_WATER";
const HIGH_WATER_UNFINISHED: &str = "HIGH_WATER.tmp";
const LOG: &str = "log";
const KV: &str = "kv";
const BLOBS: &str = "blobs";
const TMP: &str = "tmp";
const ROW_FILES: &str = "rows";
const DELTA: &str = "delta";
const KEPT: &str = "kept";
pub(crate) const CLOCK: &str = "CLOCK";
pub(crate) const MEMBER: &str = "MEMBER";
pub(crate) const MEMBER_UNFINISHED: &str = "MEMBER.tmp";
/// Everything that a store consists of, except `FORMAT`.
pub(crate) const PARTS: [&str; 11] = [
    LOCK,
    FORMAT_UNFINISHED,
    HIGH_WATER,
    HIGH_WATER_UNFINISHED,
    LOG,
    KV,
    BLOBS,
    TMP,
    CLOCK,
    MEMBER,
    MEMBER_UNFINISHED,
];
/// The name prefix of quarantined directories.
const QUARANTINE: &str = "quarantine-";
/// The most that is read of `LOCK` and `FORMAT`, which are a few lines long.
const TEXT_BYTES: u64 = 4096;

/// What to do if the directory does not contain a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Create one. An existing store is opened and keeps its id.
    Create {
        /// The id of the new store.
        store_id: Uuid,
    },
    /// Return [`Error::NoStore`].
    Existing,
}

/// The data directory of a store. The process holds its lock until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    lock: File,
    /// The directory of the log, locked too. None if there is none, or its file system cannot lock directories.
    log_lock: Option<File>,
    format: Format,
    created: bool,
}

/// The content of `FORMAT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Format {
    store_id: Uuid,
    /// Whether the log was founded. If so, a missing log has been lost.
    is_founded: bool,
}

/// Disk space used by a store, in allocated blocks, and the space that is left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Free space.
    pub available_bytes: u64,
    /// The Raft log.
    pub log_bytes: u64,
    /// The key-value store.
    pub kv_bytes: u64,
    /// The blobs, with those that are only kept for the next backup.
    pub blob_bytes: u64,
    /// Temporary files: uploads, and files that are being written.
    pub tmp_bytes: u64,
    /// Quarantined key-value stores. They are never read.
    pub quarantine_bytes: u64,
}

/// Returns the free space of the file system that contains `path`.
///
/// # Errors
/// Any I/O error.
pub fn available_bytes(path: &Path) -> Result<u64> {
    fs4::available_space(path).map_err(|source| Error::io("get the free space of", path, source))
}

/// The address that the last server of a directory has listened on. That server may have ended.
pub fn last_address(path: &Path) -> Option<String> {
    let text = File::open(path.join(LOCK)).and_then(|mut lock| read_text(&mut lock)).ok()?;
    text.lines().find_map(|line| line.strip_prefix("address ")).map(str::to_owned)
}

/// Whether other users of the machine can access the data of a store. New directories are private, but earlier releases
/// created accessible ones, and the mode may have been changed.
///
/// # Errors
/// Any I/O error.
pub fn is_world_accessible(path: &Path) -> Result<bool> {
    let is_open = |path: &Path| match fs::metadata(path) {
        Ok(metadata) => Ok(lineate_os::is_world_accessible(&metadata)),
        // A node that waits for its cluster has no store yet.
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(Error::io("check the permissions of", path, source)),
    };
    if !is_open(path)? {
        return Ok(false);
    }
    for part in [LOG, KV, BLOBS, TMP] {
        if is_open(&path.join(part))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads `FORMAT` again while a store is in use, like the next start will.
///
/// # Errors
/// [`Error::Corrupt`] if it is missing, damaged or that of another store.
pub fn verify_format(path: &Path, store_id: Uuid) -> Result<()> {
    match read_format(path)? {
        Some(format) if format == (Format { store_id, is_founded: true }) => Ok(()),
        Some(_) => {
            let what = path.join(FORMAT).display().to_string();
            Err(Error::corrupt(what, format!("it is not that of store {store_id}; restore that file")))
        }
        None => Err(missing_format(path)?),
    }
}

impl DataDir {
    /// Opens the store in a directory. If it exists, only `LOCK` is written.
    ///
    /// # Errors
    /// - [`Error::Locked`] if another process uses the store.
    /// - [`Error::NoStore`] if there is no store and `mode` is [`OpenMode::Existing`].
    /// - [`Error::Version`] if the store has another format version.
    /// - [`Error::Corrupt`] if there is data but no valid `FORMAT`.
    /// - [`Error::Invalid`] if there are foreign files, or if the store needs `lineate upgrade`.
    pub fn open(path: &Path, mode: OpenMode) -> Result<Self> {
        match mode {
            OpenMode::Create { .. } => make_directory(path)?,
            OpenMode::Existing if !path.join(FORMAT).exists() => return Err(missing_format(path)?),
            OpenMode::Existing => {}
        }
        let lock = take_lock(path)?;
        let (format, created) = match (read_format(path)?, mode) {
            (Some(format), _) => (format, false),
            (None, OpenMode::Create { store_id }) => {
                (make_store(path, Format { store_id, is_founded: false })?, true)
            }
            (None, OpenMode::Existing) => return Err(missing_format(path)?),
        };
        let log_lock = lock_log(path)?;
        let directory = Self { path: path.to_owned(), lock, log_lock, format, created };
        directory.write_lock(None)?;
        Ok(directory)
    }

    /// Whether there is a store in a directory.
    pub fn exists(path: &Path) -> bool {
        path.join(FORMAT).exists()
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The id of the store.
    pub fn store_id(&self) -> Uuid {
        self.format.store_id
    }

    /// Whether the log of the store was founded.
    pub fn is_founded(&self) -> bool {
        self.format.is_founded
    }

    /// Durably records that the log was founded.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn set_founded(&mut self) -> Result<()> {
        if !self.format.is_founded {
            let founded = Format { is_founded: true, ..self.format };
            write_format(&self.path, founded)?;
            self.format = founded;
        }
        Ok(())
    }

    /// Whether this call to [`DataDir::open`] created the store.
    pub fn created(&self) -> bool {
        self.created
    }

    /// Returns the free space of the file system that contains the directory.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn available_bytes(&self) -> Result<u64> {
        available_bytes(&self.path)
    }

    /// Measures the disk usage. This visits every file. Files that are deleted meanwhile are not counted.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn usage(&self) -> Result<DiskUsage> {
        let taken = |path: PathBuf| {
            allocated_bytes(&path).map_err(|source| Error::io("measure the files in", path, source))
        };
        Ok(DiskUsage {
            available_bytes: self.available_bytes()?,
            log_bytes: taken(self.log_dir())?,
            kv_bytes: taken(self.kv_dir())?,
            blob_bytes: taken(self.blobs_dir())? + taken(self.kept_dir())?,
            tmp_bytes: taken(self.tmp_dir())?,
            quarantine_bytes: self.quarantines()?.into_iter().map(taken).sum::<Result<u64>>()?,
        })
    }

    /// The quarantined directories.
    ///
    /// # Errors
    /// The data directory cannot be read.
    pub fn quarantines(&self) -> Result<Vec<PathBuf>> {
        let moved_aside = |path: &PathBuf| {
            let name = path.file_name().and_then(|name| name.to_str());
            name.is_some_and(|name| name.starts_with(QUARANTINE)) && path.is_dir()
        };
        Ok(children(&self.path)?.into_iter().filter(moved_aside).collect())
    }

    /// The directory of the Raft log.
    pub fn log_dir(&self) -> PathBuf {
        self.path.join(LOG)
    }

    /// The file with the high-water mark of the Raft log.
    pub fn high_water_file(&self) -> PathBuf {
        self.path.join(HIGH_WATER)
    }

    /// The directory of the key-value store.
    pub fn kv_dir(&self) -> PathBuf {
        self.path.join(KV)
    }

    /// The directory of the blobs.
    pub fn blobs_dir(&self) -> PathBuf {
        self.path.join(BLOBS)
    }

    /// The directory of Delta tables. It only exists if one was requested.
    pub fn delta_dir(&self) -> PathBuf {
        self.path.join(DELTA)
    }

    /// The directory of the files that are only kept for the next backup. It only exists while one is expected.
    pub fn kept_dir(&self) -> PathBuf {
        self.path.join(KEPT)
    }

    /// The directory of temporary files.
    pub fn tmp_dir(&self) -> PathBuf {
        self.path.join(TMP)
    }

    /// The directory of row files, which are only a cache. It is in `tmp`, so releases that do not know them delete them.
    pub fn row_files_dir(&self) -> PathBuf {
        self.tmp_dir().join(ROW_FILES)
    }

    /// Writes the address of this process to `LOCK`. If another process tries to open the store, its error contains the
    /// address.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the address is empty, too long or not a single line. Otherwise, the operating system
    /// reports one.
    pub fn set_address(&self, address: &str) -> Result<()> {
        if address.is_empty() || address.contains(char::is_control) || address.len() > 256 {
            return Err(Error::invalid(format!(
                "{address:?} is not an address; expected `host:port` or `unix:path`"
            )));
        }
        self.write_lock(Some(address))
    }

    fn write_lock(&self, address: Option<&str>) -> Result<()> {
        let mut text = format!("pid {}\n", std::process::id());
        if let Some(address) = address {
            text.push_str(&format!("address {address}\n"));
        }
        let written = self.lock.write_all_at(text.as_bytes(), 0);
        let written = written.and_then(|()| self.lock.set_len(text.len() as u64));
        written.map_err(|source| Error::io("write", self.path.join(LOCK), source))
    }

    /// Deletes all temporary files but the row files. They contain nothing that was acknowledged. Call this after the store was verified,
    /// and before new temporary files are created.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn empty_tmp(&self) -> Result<()> {
        let tmp = self.tmp_dir();
        make_directory(&tmp)?;
        for path in children(&tmp)?.into_iter().filter(|path| *path != self.row_files_dir() || !path.is_dir())
        {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(|source| Error::io("remove", path, source))?;
        }
        Ok(())
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Closing the files is not enough: a child process that has not called `exec` yet would keep the locks.
        for lock in [Some(&self.lock), self.log_lock.as_ref()].into_iter().flatten() {
            let _ = lock.unlock();
        }
    }
}

impl Format {
    fn encode(&self) -> String {
        let log = if self.is_founded { FOUNDED } else { NOT_FOUNDED };
        format!("{MAGIC}\nformat {VERSION}\nid {}\nlog {log}\n", self.store_id)
    }

    fn decode(path: &Path, text: &str) -> Result<Self> {
        let what = path.join(FORMAT).display().to_string();
        let mut lines = text.lines();
        if lines.next() != Some(MAGIC) {
            return Err(Error::corrupt(what, format!("it does not begin with `{MAGIC}`")));
        }
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ').map(str::to_owned);
        let version = field("format");
        let upgrade = format!("`lineate upgrade --data-dir {}`", path.display());
        match version.as_deref().and_then(|value| value.parse::<u32>().ok()) {
            Some(VERSION) => {}
            Some(UPGRADABLE) => {
                return Err(Error::invalid(format!(
                    "{} has format version {UPGRADABLE}, and this binary reads version {VERSION}; convert it with {upgrade}, which keeps the original",
                    path.display()
                )));
            }
            None if version.as_deref() == Some(UPGRADING) => {
                let directory = path.display();
                return Err(Error::invalid(format!(
                    "the upgrade of {directory} was interrupted; complete it with {upgrade}"
                )));
            }
            Some(found) => return Err(Error::Version { what, found, known: VERSION }),
            None => return Err(Error::corrupt(what, "its second line is not `format` and a number")),
        }
        let store_id = field("id").and_then(|value| Uuid::parse_str(&value).ok());
        let is_founded = match field("log").as_deref() {
            Some(FOUNDED) => Some(true),
            Some(NOT_FOUNDED) => Some(false),
            _ => None,
        };
        match (store_id, is_founded) {
            (Some(store_id), Some(is_founded)) if lines.next().is_none() => Ok(Self { store_id, is_founded }),
            _ => Err(Error::corrupt(
                what,
                format!(
                    "its last two lines are not `id` and a UUID, and `log {FOUNDED}` or `log {NOT_FOUNDED}`"
                ),
            )),
        }
    }
}

/// Locks the directory. If another process holds the lock, the error describes that process.
pub(crate) fn take_lock(path: &Path) -> Result<File> {
    let lock_path = path.join(LOCK);
    match lineate_os::open_locked(&lock_path).map_err(|source| Error::io("open", &lock_path, source))? {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            let text = File::open(&lock_path).and_then(|mut lock| read_text(&mut lock)).unwrap_or_default();
            let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
            let (pid, address) = (field("pid ").unwrap_or("unknown"), field("address "));
            let owner = match address {
                Some(address) => format!("process {pid} at {address}"),
                None => format!("process {pid}"),
            };
            let advice = match address {
                Some(address) => {
                    phrase!("use {connect} instead, or stop it"; connect = Action::connect(address))
                }
                None => {
                    phrase!("wait until it ends, or if it is a server, connect to it with {option}"; option = Action::option_address())
                }
            };
            Err(Error::Locked { path: path.to_owned(), owner, advice })
        }
        Err(TryLockError::Error(source)) => Err(Error::io("lock", lock_path, source)),
    }
}

/// Locks the directory of the log: unlike `LOCK`, it cannot be deleted without the log.
fn lock_log(path: &Path) -> Result<Option<File>> {
    if !lineate_os::CAN_LOCK_DIRECTORIES {
        return Ok(None);
    }
    let log_path = path.join(LOG);
    let log = match File::open(&log_path) {
        // Whether it is lost is decided where the log is opened.
        Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|source| Error::io("open", log_path, source))?,
    };
    match log.try_lock() {
        Ok(()) => Ok(Some(log)),
        Err(TryLockError::WouldBlock) => Err(Error::Locked {
            path: path.to_owned(),
            owner: "another process, although its file `LOCK` was deleted".to_owned(),
            advice: "stop that process first; `fuser` shows who uses the directory `log`".into(),
        }),
        // Some network file systems cannot lock directories. There `LOCK` alone protects the store.
        Err(TryLockError::Error(_)) => Ok(None),
    }
}

fn read_text(file: &mut File) -> io::Result<String> {
    let mut text = String::new();
    file.take(TEXT_BYTES).read_to_string(&mut text)?;
    Ok(text)
}

fn read_format(path: &Path) -> Result<Option<Format>> {
    let format_path = path.join(FORMAT);
    let mut file = match File::open(&format_path) {
        Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|source| Error::io("open", &format_path, source))?,
    };
    let text = read_text(&mut file).map_err(|source| match source.kind() {
        io::ErrorKind::InvalidData => Error::corrupt(format_path.display().to_string(), "it is not text"),
        _ => Error::io("read", &format_path, source),
    })?;
    Format::decode(path, &text).map(Some)
}

/// Creates the directories, and then `FORMAT`, which completes the store.
fn make_store(path: &Path, format: Format) -> Result<Format> {
    if let Some(other) = children(path)?.iter().find(|child| PARTS.iter().all(|name| !child.ends_with(name)))
    {
        return Err(Error::invalid(format!(
            "{} is not a store but contains {}; use an empty or a new directory",
            path.display(),
            other.display()
        )));
    }
    if has_data(path)? {
        return Err(missing_format(path)?);
    }
    for name in [LOG, KV, BLOBS, TMP] {
        make_directory(&path.join(name))?;
    }
    write_format(path, format)?;
    Ok(format)
}

/// Replaces `FORMAT` atomically and durably.
fn write_format(path: &Path, format: Format) -> Result<()> {
    let unfinished = path.join(FORMAT_UNFINISHED);
    let write = || {
        let mut file = File::create(&unfinished)?;
        file.write_all(format.encode().as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, path.join(FORMAT))
    };
    write().map_err(|source| Error::io("write", &unfinished, source))?;
    sync_directory(path)
}

/// Whether the log, the key-value store, the blobs or the high-water mark exist.
fn has_data(path: &Path) -> Result<bool> {
    for name in [LOG, KV, BLOBS] {
        let part = path.join(name);
        if part.is_dir() && !children(&part)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(path.join(HIGH_WATER).exists())
}

/// Returns the error for a directory without `FORMAT`.
fn missing_format(path: &Path) -> Result<Error> {
    if has_data(path)? {
        let what = path.display().to_string();
        return Ok(Error::corrupt(
            what,
            "it contains data, but the file `FORMAT` is missing; restore that file",
        ));
    }
    Ok(no_store(path))
}

fn no_store(path: &Path) -> Error {
    Error::NoStore { path: path.to_owned() }
}

/// What a directory contains, without the `lost+found` that a file system keeps at the root of a volume.
///
/// # Errors
/// Any I/O error.
pub fn children(path: &Path) -> Result<Vec<PathBuf>> {
    let read = || fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path())).collect();
    let children: io::Result<Vec<PathBuf>> = read();
    let mut children = children.map_err(|source| Error::io("list", path, source))?;
    children.retain(|child| !child.ends_with("lost+found"));
    Ok(children)
}

/// Makes a directory, durably, unless it is there. Other users of the machine cannot look into it.
///
/// # Errors
/// Any I/O error.
pub fn make_directory(path: &Path) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let made = fs::create_dir_all(parent).and_then(|()| lineate_os::create_private_directory(path));
    made.map_err(|source| Error::io("create", path, source))?;
    sync_directory(parent)
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// Any I/O error.
pub fn sync_directory(path: &Path) -> Result<()> {
    let synced = Directory::open(path).and_then(|directory| directory.sync());
    synced.map_err(|source| Error::io("sync", path, source))
}

/// The disk space used by the files in a directory. A store contains no hard links, so no file is counted twice.
fn allocated_bytes(directory: &Path) -> io::Result<u64> {
    let vanished = |cause: &io::Error| cause.kind() == io::ErrorKind::NotFound;
    let entries = match fs::read_dir(directory) {
        Err(cause) if vanished(&cause) => return Ok(0),
        other => other?,
    };
    let mut bytes = 0;
    for entry in entries {
        let entry = entry?;
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes += allocated_bytes(&entry.path())?,
            Ok(metadata) => bytes += lineate_os::allocated_bytes(&metadata),
            Err(cause) if vanished(&cause) => {}
            Err(cause) => return Err(cause),
        }
    }
    Ok(bytes)
}
