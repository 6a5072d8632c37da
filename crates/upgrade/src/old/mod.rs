//! Reads a store of format 2. The pages in `docs/formats` of commit eaf6432d specify it.
//!
//! Such a store has one Raft group for definitions and records ([`Meta`]), and one for each shard of the rows ([`Shard`]). The state of a
//! group is computed as that release did after a crash: its checkpoint, and then the commands of its log. The key-value store lags
//! behind the log, so it is only used to check the result.
//!
//! Deliberately absent: replies, and the reasons why commands were refused.

mod checkpoint;
mod group;
mod meta;
mod read_only;
pub(crate) mod records;
mod shard;
pub(crate) mod texts;
mod trained;
pub(crate) mod values;
mod writers;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use lineate_storage::{
    blob::DirBlobs,
    kv::{SledKv, SledOptions},
    log::{FileLog, LogOptions, RaftLog},
    make_directory,
};
use lineate_types::{GroupId, TimestampUs};
use uuid::Uuid;

use self::read_only::ReadOnlyDisk;
pub(crate) use self::{
    meta::Meta,
    shard::{Run, Shard},
};
use crate::{Error, Result, directory::names};

/// The number of the format.
pub(crate) const FORMAT: u32 = 2;

/// The content of the file `FORMAT`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Format {
    pub(crate) store_id: Uuid,
    pub(crate) shards: u16,
}

/// An open store of format 2.
pub(crate) struct Store {
    path: PathBuf,
    /// `None` if creating the store was interrupted before it had a log.
    log: Option<FileLog>,
    /// A copy of the key-value store. It is empty if that is damaged.
    kv: SledKv,
    pub(crate) blobs: DirBlobs,
    /// The last commit time of the groups that were read.
    pub(crate) last_commit: TimestampUs,
    /// The time up to which these groups may have answered reads. Nothing may be committed at or before it.
    pub(crate) floor: TimestampUs,
}

impl Store {
    /// Opens a store without changing it. sled writes to its files when it opens them, so these are copied to `scratch`.
    ///
    /// # Errors
    /// The log is damaged or missing, or an I/O error.
    pub(crate) fn open(path: &Path, format: Format, scratch: &Path) -> Result<Self> {
        let disk = Arc::new(ReadOnlyDisk);
        let is_empty = |part: &&str| names(&path.join(part)).is_ok_and(|names| names.is_empty());
        let log = if ["log", "blobs", "sealed"].iter().all(is_empty) {
            None
        } else {
            let options = LogOptions { is_founded: true, ..LogOptions::new(*format.store_id.as_bytes()) };
            Some(FileLog::open_on(disk.clone(), &path.join("log"), options)?.0)
        };
        if log.iter().flat_map(RaftLog::groups).any(|group| group.0 > u32::from(format.shards)) {
            return Err(Error::corrupt("the file `FORMAT`", "the log has more shards than it says"));
        }
        let copy = scratch.join("kv");
        copy_directory(&path.join("kv"), &copy)?;
        let (kv, _) = SledKv::open_or_quarantine(&copy, &SledOptions::default())?;
        let blobs = DirBlobs::open_on(disk, &path.join("blobs"), &path.join("blobs"))?;
        let start = TimestampUs(0);
        Ok(Self { path: path.to_owned(), log, kv, blobs, last_commit: start, floor: start })
    }

    /// Computes the definitions and records.
    ///
    /// # Errors
    /// The log or the checkpoint is damaged.
    pub(crate) fn meta(&mut self) -> Result<Meta> {
        self.replay(GroupId(0))
    }

    /// Computes the rows of a shard, which are numbered from 0.
    ///
    /// # Errors
    /// The log or the checkpoint is damaged.
    pub(crate) fn shard(&mut self, shard: u16) -> Result<Shard> {
        self.replay(GroupId(u32::from(shard) + 1))
    }

    /// The directory of the sealed texts.
    pub(crate) fn texts(&self) -> PathBuf {
        self.path.join("sealed")
    }
}

/// Copies a directory, if it exists.
fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    make_directory(to)?;
    if !from.exists() {
        return Ok(());
    }
    for name in names(from)? {
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            copy_directory(&from, &to)?;
        } else {
            fs::copy(&from, &to).map_err(Error::io("copy", &from))?;
        }
    }
    Ok(())
}

/// Bytes that are read from their start.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    /// Reads a number of a key of the state, which is big-endian.
    fn key_number<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.array().ok_or_else(|| Error::corrupt("a key of the state", "it is too short"))
    }

    fn key_u32(&mut self) -> Result<u32> {
        self.key_number().map(u32::from_be_bytes)
    }

    fn key_u64(&mut self) -> Result<u64> {
        self.key_number().map(u64::from_be_bytes)
    }
}
