//! A directory on a disk, or the prefix in an object store that stands for one. The program has the client of object stores.

use std::{
    fmt,
    fs::File,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Where backups or a table are.
#[derive(Clone)]
pub struct Place {
    /// The directory, or the URL. A URL is only for messages.
    pub path: PathBuf,
    /// The files, if they are in an object store.
    pub remote: Option<Arc<dyn RemoteDirectory>>,
}

/// A file or directory in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteEntry {
    /// Its name, without the directory that was listed.
    pub name: String,
    /// Its size. `None` for a directory.
    pub bytes: Option<u64>,
}

/// The objects under a prefix. Names are relative to it, with `/` between their parts. An object appears whole, and is durable then.
///
/// All calls block. They fail if the object store refuses or cannot be reached, and a change that failed may have taken effect.
pub trait RemoteDirectory: Send + Sync {
    /// The files and directories in a directory. The empty name is the prefix itself.
    fn children(&self, directory: &str) -> io::Result<Vec<RemoteEntry>>;

    /// The files in a directory and in all below it.
    fn files_below(&self, directory: &str) -> io::Result<Vec<RemoteEntry>>;

    /// The size of a file, if it exists.
    fn size(&self, name: &str) -> io::Result<Option<u64>>;

    /// The contents of small files, in order. `None` for those that do not exist.
    fn read(&self, names: &[String]) -> io::Result<Vec<Option<Vec<u8>>>>;

    /// Exactly these bytes of a file.
    fn read_range(&self, name: &str, range: Range<u64>) -> io::Result<Vec<u8>>;

    /// Writes a small file unless it exists. Returns whether it has this content now.
    fn create(&self, name: &str, content: &[u8]) -> io::Result<bool>;

    /// Copies a whole local file. Replaces a file of this name.
    fn upload(&self, name: &str, file: &File) -> io::Result<()>;

    /// Removes files, in any order, if they exist.
    fn remove(&self, names: &[String]) -> io::Result<()>;

    /// Takes the lock in the file `name`, and returns the same directory, which holds the lock until it is dropped. `None` if another
    /// process has it. The lock of a process that has stopped is taken over after a while; then all changes of that process fail.
    fn lock(&self, name: &str) -> io::Result<Option<Arc<dyn RemoteDirectory>>>;
}

impl Place {
    /// A directory on a disk.
    pub fn local(path: &Path) -> Self {
        Self { path: path.to_owned(), remote: None }
    }
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.path, f)
    }
}
