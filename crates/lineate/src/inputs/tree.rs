//! What a walk asks about files and directories, and the answers of the local file system.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

use lineate_types::{ErrorKind, HasKind};

use super::unreadable;
use crate::error::Error;

/// Files in directories.
pub(super) trait Tree {
    /// Whether something has this name, even a link to nothing.
    fn exists(&self, path: &Path) -> Result<bool, Error>;

    /// Whether it is a directory, or a link to one.
    fn is_directory(&self, path: &Path) -> Result<bool, Error>;

    /// Whether it is a symbolic link.
    fn is_link(&self, path: &Path) -> bool;

    /// The path without links.
    fn real(&self, path: &Path) -> Result<PathBuf, Error>;

    /// The names in a directory, in any order. There can be more if `most` are returned.
    fn names(&self, directory: &Path, most: usize) -> Result<Vec<OsString>, Error>;

    /// Refuses a file or directory that cannot be read.
    fn check(&self, path: &Path) -> Result<(), Error>;

    /// What a path is called in messages and records.
    fn shown(&self, path: &Path) -> PathBuf;
}

/// The local file system.
pub(super) struct Disk;

impl Tree for Disk {
    fn exists(&self, path: &Path) -> Result<bool, Error> {
        Ok(path.symlink_metadata().is_ok())
    }

    fn is_directory(&self, path: &Path) -> Result<bool, Error> {
        Ok(listed(path).is_dir())
    }

    fn is_link(&self, path: &Path) -> bool {
        path.is_symlink()
    }

    fn real(&self, path: &Path) -> Result<PathBuf, Error> {
        fs::canonicalize(listed(path)).map_err(|source| unreadable(path, source))
    }

    fn names(&self, directory: &Path, most: usize) -> Result<Vec<OsString>, Error> {
        let failed = |source| unreadable(listed(directory), source);
        let entries = fs::read_dir(listed(directory)).map_err(failed)?.take(most);
        entries.map(|entry| entry.map(|entry| entry.file_name()).map_err(failed)).collect()
    }

    fn check(&self, path: &Path) -> Result<(), Error> {
        // An empty argument is refused here, too.
        if !path.is_dir() {
            lineate_client::check_input(path)?;
        }
        Ok(())
    }

    fn shown(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }
}

/// The empty answer in place of an error about missing rights.
pub(super) fn unless_denied<T: Default>(answer: Result<T, Error>) -> Result<T, Error> {
    match answer {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(T::default()),
        answer => answer,
    }
}

/// The directory that a path stands for. The empty one is the working directory.
fn listed(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}
