//! Opens sled, which may fail or panic if its files are damaged.

use std::{fs, io, path::Path, thread, time::Duration};

use crate::{
    Error, Result, catch_panic,
    disk::OsDisk,
    kv::quarantine::{make_directory, sync_directory},
};

/// The options of a [`SledKv`](super::SledKv).
#[derive(Debug, Clone)]
pub struct SledOptions {
    /// The size of the page cache. sled actually uses several times as much memory.
    pub cache_bytes: u64,
}

/// The segment size of sled's log.
///
/// sled moves pages larger than a quarter of a segment to separate files, which it never syncs. A leaf has at most 20
/// pairs: it is split above 16, and merged with a sibling that has less than 4. An index node has at most 320 keys. So
/// with values up to 48 KiB and keys up to 6 KiB, no page reaches 2 MiB.
const SEGMENT_BYTES: usize = 8 * 1024 * 1024;
/// The number of attempts while an earlier instance in this process still releases the files.
const ATTEMPTS: u32 = 50;
/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(20);

impl Default for SledOptions {
    fn default() -> Self {
        Self { cache_bytes: 64 * 1024 * 1024 }
    }
}

/// Opens sled on a separate thread, to convert a panic to an error.
///
/// sled writes a snapshot only when it opens, so it reads all that was written to its log since it was last opened.
pub(super) fn open(directory: &Path, options: &SledOptions) -> Result<::sled::Db> {
    make_directory(&OsDisk, directory)?;
    remove_unfinished_snapshots(directory)?;
    // No background flushes: only `sync` makes data durable.
    let config = ::sled::Config::new()
        .path(directory)
        .cache_capacity(options.cache_bytes)
        .segment_size(SEGMENT_BYTES)
        .mode(::sled::Mode::HighThroughput)
        .flush_every_ms(None);
    for _ in 1..ATTEMPTS {
        match open_once(&config) {
            Err(OpenError::Busy) => thread::sleep(PAUSE),
            other => return other.map_err(|error| error.into_error(directory)),
        }
    }
    open_once(&config).map_err(|error| error.into_error(directory))
}

/// Makes the files durable that opening sled has written. sled never syncs its configuration, and cannot open with a
/// torn one.
pub(super) fn sync_opened(directory: &Path) -> Result<()> {
    let listed = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    for entry in listed.map_err(|source| Error::io("list", directory, source))? {
        let path = entry.path();
        if path.is_file() {
            let synced = lineate_os::open_to_sync(&path).and_then(|file| file.sync_all());
            synced.map_err(|source| Error::io("sync", path, source))?;
        }
    }
    sync_directory(&OsDisk, directory)
}

/// Converts an error of sled.
pub(super) fn convert(directory: &Path, error: ::sled::Error) -> Error {
    match error {
        ::sled::Error::Io(source) => match source.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData | io::ErrorKind::NotFound => {
                Error::corrupt(directory.display().to_string(), format!("sled reported: {source}"))
            }
            _ => Error::io("use", directory, source),
        },
        other => Error::corrupt(directory.display().to_string(), format!("sled reported: {other}")),
    }
}

enum OpenError {
    /// Another instance has locked the files.
    Busy,
    Other(::sled::Error),
    Panic(Error),
}

impl OpenError {
    fn into_error(self, directory: &Path) -> Error {
        match self {
            Self::Busy => Error::Locked {
                path: directory.to_owned(),
                owner: "another instance of sled".to_owned(),
                advice: "close it first".into(),
            },
            Self::Other(error) => convert(directory, error),
            Self::Panic(error) => error,
        }
    }
}

fn open_once(config: &::sled::Config) -> std::result::Result<::sled::Db, OpenError> {
    let config = config.clone();
    let opening = thread::Builder::new().name("sled-open".to_owned()).spawn(move || {
        let panicked =
            |reason| ::sled::Error::ReportableBug(format!("sled panicked while opening: {reason}"));
        catch_panic(|| config.open()).map_err(panicked)?
    });
    let opening = opening.map_err(|source| OpenError::Other(::sled::Error::Io(source)))?;
    match opening.join() {
        Ok(Ok(db)) => Ok(db),
        Ok(Err(::sled::Error::Io(source))) if is_busy(&source) => Err(OpenError::Busy),
        Ok(Err(error)) => Err(OpenError::Other(error)),
        Err(_) => Err(OpenError::Panic(Error::corrupt("the key-value store", "sled panicked while opening"))),
    }
}

/// sled reports a locked file as an error of kind `Other`.
fn is_busy(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Other && error.to_string().contains("lock")
}

/// Removes incomplete snapshots. sled would treat them as complete and never open again.
fn remove_unfinished_snapshots(directory: &Path) -> Result<()> {
    let listed = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut removed = false;
    for entry in listed.map_err(|source| Error::io("list", directory, source))? {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            fs::remove_file(entry.path()).map_err(|source| Error::io("remove", entry.path(), source))?;
            removed = true;
        }
    }
    if removed { sync_directory(&OsDisk, directory) } else { Ok(()) }
}
