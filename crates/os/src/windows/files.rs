//! Reading, syncing, locking and renaming files.
//!
//! The standard library opens files so that they can be renamed and removed meanwhile, as on Unix. The differences that remain:
//! - only a handle that may write can sync;
//! - a lock keeps all other handles from reading, also those of the same process;
//! - a directory cannot be renamed while a file in it is open.

use std::{
    fs::{self, File, FileType, Metadata, TryLockError},
    io::{self, ErrorKind},
    os::windows::fs::{FileExt as _, OpenOptionsExt},
    path::{Path, PathBuf},
    thread,
    time::{Duration, SystemTime},
};

/// Directories cannot be locked. A file from [`open_locked`] cannot be deleted, so it is enough to lock that.
pub const CAN_LOCK_DIRECTORIES: bool = false;
/// Locks are mandatory.
pub const CAN_READ_LOCKED_FILES: bool = false;

// From `winnt.h`, `winbase.h` and `winerror.h`.
const FILE_ADD_SUBDIRECTORY: u32 = 0x4;
const FILE_SHARE_READ: u32 = 0x1;
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
const ERROR_INVALID_FUNCTION: i32 = 1;
const ERROR_ACCESS_DENIED: i32 = 5;
const ERROR_SHARING_VIOLATION: i32 = 32;
const ERROR_NOT_SUPPORTED: i32 = 50;

/// The file that is locked in place of its directory.
const DIRECTORY_LOCK: &str = ".lineate.lock";
/// The number of attempts to rename a directory.
const ATTEMPTS: u32 = 100;
/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// Reads and writes at an offset. Unlike on Unix, this moves the cursor of the file.
pub trait FileExt {
    /// Fills the buffer.
    ///
    /// # Errors
    /// The file ends before, or any other I/O error.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

/// A directory that can be synced. It is open only during a sync, since that needs the right to write.
#[derive(Debug)]
pub struct Directory(PathBuf);

/// Tells whether a file was changed or replaced. A change of its permissions is not noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileVersion {
    created: Option<SystemTime>,
    modified: Option<SystemTime>,
    bytes: u64,
}

impl FileExt for File {
    fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let read = self.seek_read(buffer, offset)?;
            if read == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            buffer = buffer.get_mut(read..).unwrap_or_default();
            offset += read as u64;
        }
        Ok(())
    }

    fn write_all_at(&self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = self.seek_write(bytes, offset)?;
            if written == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
            bytes = bytes.get(written..).unwrap_or_default();
            offset += written as u64;
        }
        Ok(())
    }
}

impl Directory {
    /// Checks that a directory exists.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open(path: &Path) -> io::Result<Self> {
        fs::metadata(path).map(|_| Self(path.to_owned()))
    }

    /// Makes its entries durable, if the file system has such an operation. NTFS has; network shares may not.
    ///
    /// # Errors
    /// Any other I/O error.
    pub fn sync(&self) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
        let directory = match options.open(&self.0) {
            // In `C:\`, for example, users may only add directories. That is also a right to write.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                options.access_mode(FILE_ADD_SUBDIRECTORY).open(&self.0)?
            }
            opened => opened?,
        };
        match directory.sync_all() {
            Err(error) if is_one_of(&error, &[ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED]) => Ok(()),
            synced => synced,
        }
    }
}

impl FileVersion {
    /// The version of the file with this metadata.
    pub fn of(metadata: &Metadata) -> Self {
        Self { created: metadata.created().ok(), modified: metadata.modified().ok(), bytes: metadata.len() }
    }
}

/// Opens a file for writing, so that it can be synced.
///
/// # Errors
/// Any I/O error.
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}

/// Opens or creates a file that others can only read until it is closed. A real lock would keep them from reading it, too.
///
/// # Errors
/// The inner error if another handle can write it, otherwise the outer one.
pub fn open_locked(path: &Path) -> io::Result<Result<File, TryLockError>> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).share_mode(FILE_SHARE_READ);
    match options.open(path) {
        Err(error) if is_one_of(&error, &[ERROR_SHARING_VIOLATION]) => Ok(Err(TryLockError::WouldBlock)),
        opened => opened.map(Ok),
    }
}

/// Opens or creates an empty file in a directory, to be locked in its place.
///
/// # Errors
/// Any I/O error.
pub fn open_directory_lock(directory: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(directory.join(DIRECTORY_LOCK))
}

/// Renames a file or a directory. Waits up to five seconds for files to be closed: sled and virus scanners keep them open briefly.
///
/// # Errors
/// Any I/O error.
pub fn rename_closed(from: &Path, to: &Path) -> io::Result<()> {
    for _ in 1..ATTEMPTS {
        match fs::rename(from, to) {
            Err(error) if is_one_of(&error, &[ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION]) => {
                thread::sleep(PAUSE)
            }
            renamed => return renamed,
        }
    }
    fs::rename(from, to)
}

/// Returns false: directories cannot be exchanged atomically.
///
/// # Errors
/// None.
pub fn exchange_directories(_: &Path, _: &Path) -> io::Result<bool> {
    Ok(false)
}

/// Whether two paths lead to one file. Hard links count as different files: replacing one leaves the other as it is.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    fs::canonicalize(one).is_ok_and(|one| fs::canonicalize(other).is_ok_and(|other| one == other))
}

/// The length of a file, which is close to the disk space that it uses.
pub fn allocated_bytes(metadata: &Metadata) -> u64 {
    metadata.len()
}

/// Returns `None`: file types do not tell devices and pipes from files.
pub fn special_file(_: &Path, _: FileType) -> Option<&'static str> {
    None
}

fn is_one_of(error: &io::Error, codes: &[i32]) -> bool {
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}
