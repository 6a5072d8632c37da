//! Reading, syncing, locking and renaming files.

pub use std::os::unix::fs::FileExt;
use std::{
    fs::{self, File, FileType, Metadata, TryLockError},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::Path,
};

use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    io::Errno,
};

/// Whether a directory can be opened and locked like a file.
pub const CAN_LOCK_DIRECTORIES: bool = true;
/// Whether a file can be read while another handle has an exclusive lock on it.
pub const CAN_READ_LOCKED_FILES: bool = true;

/// A directory that can be synced.
#[derive(Debug)]
pub struct Directory(File);

/// Tells whether a file was changed or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileVersion {
    /// When its content, owner or permissions changed, in seconds and nanoseconds. A new key may be readable only after a `chown`.
    changed: (i64, i64),
    bytes: u64,
    inode: u64,
}

impl Directory {
    /// Opens a directory.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Makes its entries durable.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

impl FileVersion {
    /// The version of the file with this metadata.
    pub fn of(metadata: &Metadata) -> Self {
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        Self { changed, bytes: metadata.len(), inode: metadata.ino() }
    }
}

/// Opens a file that another handle writes, to sync it.
///
/// # Errors
/// Any I/O error.
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Opens or creates a file for reading and writing, and locks it without waiting. Other processes can still read it.
///
/// # Errors
/// The outer error if it cannot be opened, the inner one if it cannot be locked.
pub fn open_locked(path: &Path) -> io::Result<Result<File, TryLockError>> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    Ok(file.try_lock().map(|()| file))
}

/// Opens the file that processes lock to take turns in a directory. It is the directory itself.
///
/// # Errors
/// Any I/O error.
pub fn open_directory_lock(directory: &Path) -> io::Result<File> {
    File::open(directory)
}

/// Renames a file or a directory that this process has closed, or is about to close.
///
/// # Errors
/// Any I/O error.
pub fn rename_closed(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Exchanges two directories atomically. Returns false, and does nothing, if the file system cannot do that.
///
/// # Errors
/// Any other I/O error.
pub fn exchange_directories(one: &Path, other: &Path) -> io::Result<bool> {
    // The last two differ only on macOS.
    const UNSUPPORTED: [Errno; 4] = [Errno::INVAL, Errno::NOSYS, Errno::OPNOTSUPP, Errno::NOTSUP];
    match renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE) {
        Ok(()) => Ok(true),
        Err(error) if UNSUPPORTED.contains(&error) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Whether two paths lead to one file.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    identity(one).is_some_and(|one| identity(other) == Some(one))
}

/// The disk space that a file uses.
pub fn allocated_bytes(metadata: &Metadata) -> u64 {
    /// The unit of `st_blocks`, which does not depend on the file system.
    const BLOCK_BYTES: u64 = 512;
    metadata.blocks() * BLOCK_BYTES
}

/// Says what a path is, such as "a device", if reading it may block or never end. `None` for files, directories and pipes that are open.
pub fn special_file(path: &Path, kind: FileType) -> Option<&'static str> {
    match () {
        // An open pipe has no name in the file system, only a number of the process.
        () if kind.is_fifo() && fs::canonicalize(path).is_ok() => Some("a named pipe"),
        () if kind.is_char_device() || kind.is_block_device() => Some("a device"),
        () if kind.is_socket() => Some("a socket"),
        () => None,
    }
}
