//! Files in the directory of a table: under construction, complete, and the lock that running exports share.

use std::{fs::File, io::ErrorKind, path::Path};

use lineate_os::Directory;
use tempfile::NamedTempFile;
use uuid::Uuid;

use crate::{Error, Result};

const PREFIX: &str = "lineate-";
const SUFFIX: &str = ".parquet";
/// Files that begin with a dot are not part of a table for any program.
const HIDDEN_PREFIX: &str = ".lineate-";
const HIDDEN_SUFFIX: &str = ".part";
const LOCK: &str = ".lineate-lock";

/// A new name for a data file.
pub(crate) fn new_name() -> String {
    format!("{PREFIX}{}{SUFFIX}", Uuid::new_v4())
}

/// Whether an export creates files with such names, complete or not.
pub(crate) fn is_of_export(name: &str) -> bool {
    (name.starts_with(PREFIX) && name.ends_with(SUFFIX))
        || (name.starts_with(HIDDEN_PREFIX) && name.ends_with(HIDDEN_SUFFIX))
}

/// A temporary file, which is deleted unless it is renamed.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn begin_file(directory: &Path) -> Result<NamedTempFile> {
    lineate_os::temporary_file()
        .prefix(HIDDEN_PREFIX)
        .suffix(HIDDEN_SUFFIX)
        .tempfile_in(directory)
        .map_err(Error::file("write", directory))
}

/// Makes the names in a directory durable.
///
/// # Errors
/// The disk fails.
pub(crate) fn sync(directory: &Path) -> Result<()> {
    Directory::open(directory).and_then(|opened| opened.sync()).map_err(Error::file("write", directory))
}

/// Opens the lock file. Running exports hold a shared lock on it, and `vacuum` an exclusive one.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn open_lock(directory: &Path) -> Result<File> {
    let path = directory.join(LOCK);
    File::options()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(&path)
        .map_err(Error::file("write", &path))
}

/// Waits until no `vacuum` is running, and keeps others out while the file is open.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn lock_shared(directory: &Path) -> Result<File> {
    let lock = open_lock(directory)?;
    match lock.lock_shared() {
        // Without locks, `vacuum` cannot lock the file either, and leaves unknown files alone.
        Err(cause) if cause.kind() != ErrorKind::Unsupported => Err(Error::file("lock", directory)(cause)),
        _ => Ok(lock),
    }
}
