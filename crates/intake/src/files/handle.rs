//! A foreign file with random access.

use std::{
    fmt,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use lineate_os::FileExt;
use lineate_types::phrase;

use super::{FileFormat, HashedFile, detect};
use crate::{Error, Result};

/// A file from outside of Lineate: on a disk or in memory. Clones share the progress.
#[derive(Clone)]
pub struct ForeignFile {
    name: Arc<str>,
    content: Arc<Content>,
    /// The progress of sequential reading, in bytes.
    read: Arc<AtomicU64>,
}

enum Content {
    Disk { file: File, length: u64 },
    Hashed { file: File, hashed: Arc<HashedFile> },
    Memory(Bytes),
}

impl ForeignFile {
    /// Opens a file on a disk. Error messages contain its path.
    ///
    /// # Errors
    /// The file cannot be opened, or it is not a regular file.
    pub fn open(path: &Path) -> Result<Self> {
        Self::open_as(path, &path.display().to_string())
    }

    /// Opens a file on a disk under another name for error messages, such as the one that the client knows.
    ///
    /// # Errors
    /// The file cannot be opened, or it is not a regular file.
    pub fn open_as(path: &Path, name: &str) -> Result<Self> {
        let (file, length) = open_regular(path, name)?;
        Ok(Self::new(name.into(), Content::Disk { file, length }))
    }

    /// Like [`Self::open_as`], for a file that others can change. Reading fails if its content is not the one that was hashed.
    ///
    /// # Errors
    /// Those of [`Self::open_as`].
    pub fn open_hashed(hashed: Arc<HashedFile>, name: &str) -> Result<Self> {
        let (file, _) = open_regular(hashed.path(), name)?;
        Ok(Self::new(name.into(), Content::Hashed { file, hashed }))
    }

    /// Creates a file in memory, with a name for error messages.
    pub fn from_bytes(name: &str, bytes: Bytes) -> Self {
        Self::new(name.into(), Content::Memory(bytes))
    }

    fn new(name: Arc<str>, content: Content) -> Self {
        Self { name, content: Arc::new(content), read: Arc::default() }
    }

    /// Returns the name in error messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the size in bytes.
    pub fn bytes(&self) -> u64 {
        match self.content.as_ref() {
            Content::Disk { length, .. } => *length,
            Content::Hashed { hashed, .. } => hashed.bytes(),
            Content::Memory(bytes) => bytes.len() as u64,
        }
    }

    /// Detects the format from the content.
    ///
    /// # Errors
    /// The file cannot be read, or its format is unknown.
    pub fn format(&self) -> Result<FileFormat> {
        self.naming(|| detect::format(self))
    }

    /// Reads exactly `length` bytes from an offset.
    ///
    /// # Errors
    /// The file is too short or cannot be read.
    pub(crate) fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        if offset.checked_add(length as u64).is_none_or(|end| end > self.bytes()) {
            return Err(Error::Format("the file is truncated".into()));
        }
        let unreadable = |cause: io::Error| Error::Format(phrase!("the file cannot be read: {cause}"));
        match self.content.as_ref() {
            Content::Disk { file, .. } => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, offset).map_err(unreadable)?;
                Ok(bytes.into())
            }
            Content::Hashed { file, hashed } => hashed.read_at(file, offset, length).map_err(unreadable),
            Content::Memory(bytes) => {
                let start = usize::try_from(offset).unwrap_or(usize::MAX);
                Ok(bytes.slice(start..start + length))
            }
        }
    }

    /// Returns a sequential reader that starts at an offset.
    pub(crate) fn reader(&self, offset: u64) -> FileReader {
        FileReader { file: self.clone(), offset }
    }

    /// The same file for a look at it that does not count as progress.
    pub(crate) fn without_progress(&self) -> Self {
        Self { read: Arc::default(), ..self.clone() }
    }

    /// Returns the progress of the last sequential read, in bytes from the start.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }

    /// Sets the progress of sequential reading.
    pub(crate) fn set_bytes_read(&self, offset: u64) {
        self.read.store(offset, Ordering::Relaxed);
    }

    /// Sets the progress of reading something that is not in one piece of the file.
    pub(super) fn set_share_read(&self, done: u64, total: u64) {
        let share = u128::from(self.bytes()) * u128::from(done.min(total)) / u128::from(total.max(1));
        self.set_bytes_read(u64::try_from(share).unwrap_or(u64::MAX));
    }

    /// Runs `read`, and adds the name of the file to its error.
    pub(crate) fn naming<T>(&self, read: impl FnOnce() -> Result<T>) -> Result<T> {
        read().map_err(|cause| self.error(cause))
    }

    /// Adds the name of the file to an error, unless it has one.
    pub(crate) fn error(&self, cause: Error) -> Error {
        let cause = match self.content.as_ref() {
            // Its decoder would call it damaged.
            Content::Hashed { hashed, .. } if hashed.has_changed() => {
                Error::Format("the file has changed while it was read; run the command again".into())
            }
            _ => cause,
        };
        match cause {
            named @ Error::InFile { .. } => named,
            cause => Error::InFile { file: self.name.to_string(), cause: Box::new(cause) },
        }
    }
}

/// Opens a regular file, and returns its size, too.
fn open_regular(path: &Path, name: &str) -> Result<(File, u64)> {
    let failed = |cause: &dyn fmt::Display| Error::InFile {
        file: name.to_owned(),
        cause: Box::new(Error::Format(phrase!("cannot be opened: {cause}"))),
    };
    let file = File::open(path).map_err(|cause| failed(&cause))?;
    let metadata = file.metadata().map_err(|cause| failed(&cause))?;
    if !metadata.is_file() {
        return Err(failed(&"it is not a regular file"));
    }
    Ok((file, metadata.len()))
}

impl fmt::Debug for ForeignFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForeignFile").field("name", &self.name).field("bytes", &self.bytes()).finish()
    }
}

/// Reads a foreign file sequentially.
#[derive(Debug)]
pub(crate) struct FileReader {
    file: ForeignFile,
    offset: u64,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let rest = usize::try_from(self.file.bytes().saturating_sub(self.offset)).unwrap_or(usize::MAX);
        let length = buffer.len().min(rest);
        if length == 0 {
            return Ok(0);
        }
        let bytes = self.file.read_at(self.offset, length).map_err(io::Error::other)?;
        if let Some(start) = buffer.get_mut(..length) {
            start.copy_from_slice(&bytes);
        }
        self.offset += length as u64;
        self.file.set_bytes_read(self.offset);
        Ok(length)
    }
}

impl Seek for FileReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(distance) => self.file.bytes().checked_add_signed(distance),
            SeekFrom::Current(distance) => self.offset.checked_add_signed(distance),
        };
        self.offset = offset.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}
