//! Files in the directory of a table: under construction, complete, and the lock that running exports share.

use std::{
    fs::{self, File},
    io::ErrorKind,
    path::Path,
};

use lineate_os::{Directory, Place};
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

/// Like [`begin_file`] for a table in any place. The file for an object store is among the private temporary files.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn begin_file_for(table: &Place) -> Result<NamedTempFile> {
    match table.remote {
        Some(_) => NamedTempFile::with_prefix(PREFIX).map_err(Error::file("write", &std::env::temp_dir())),
        None => begin_file(&table.path),
    }
}

/// The names in a subdirectory of a table, or in the table itself if that is empty. There are none if it does not exist.
///
/// # Errors
/// It cannot be read.
pub(crate) fn names(table: &Place, directory: &str) -> Result<Vec<String>> {
    let path = if directory.is_empty() { table.path.clone() } else { table.path.join(directory) };
    let failed = Error::file("read", &path);
    if let Some(remote) = &table.remote {
        return Ok(remote.children(directory).map_err(failed)?.into_iter().map(|entry| entry.name).collect());
    }
    let entries = match fs::read_dir(&path) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(&failed)?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.push(entry.map_err(&failed)?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Makes the names in a directory durable.
///
/// # Errors
/// The disk fails.
pub(crate) fn sync(directory: &Path) -> Result<()> {
    Directory::open(directory).and_then(|opened| opened.sync()).map_err(Error::file("write", directory))
}

/// The same table in an object store, which holds its lock. `None` if another process has the lock, or the table is on a disk.
///
/// # Errors
/// The lock cannot be written.
pub(crate) fn lock_remote(table: &Place) -> Result<Option<Place>> {
    let Some(remote) = &table.remote else { return Ok(None) };
    let locked = remote.lock(LOCK).map_err(Error::file("lock", &table.path))?;
    Ok(locked.map(|locked| Place { path: table.path.clone(), remote: Some(locked) }))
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
