//! A blob store in a directory. A blob is the file `blobs/ab/<64 hex digits>`, where `ab` are the first two digits.
//!
//! A blob is written to a temporary file, which is synced and renamed. Then the directory is synced. Files are never
//! changed after that. Large blobs are also synced while they are written, so that the last sync is short.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
};

use bytes::Bytes;
use lineate_types::{Hash, Hasher};

use super::{BlobFile, BlobInfo, BlobStore, BlobWriter, StagedBlob, check_read, not_found, scratch::Scratch};
use crate::{
    Error, Result,
    disk::{Disk, DiskFile, OsDisk},
};

/// The size of the write buffer.
const BUFFER_BYTES: usize = 256 * 1024;
/// The number of bytes after which a blob is synced while more is written.
const SYNC_BYTES: u64 = 4 * 1024 * 1024;
/// The suffix of temporary files.
const UNFINISHED: &str = ".blob.tmp";

/// A blob store in a directory. Clones share it.
#[derive(Debug, Clone)]
pub struct DirBlobs {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    tmp_directory: PathBuf,
    next_tmp: AtomicU64,
    /// The subdirectories that are known to exist durably.
    made: Mutex<BTreeSet<String>>,
    scratch: Arc<Scratch>,
}

impl DirBlobs {
    /// Opens the store in `directory`, and removes unfinished blobs from `tmp_directory`. Both must be on the same file
    /// system.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open(directory: &Path, tmp_directory: &Path) -> Result<Self> {
        Self::open_on(Arc::new(OsDisk), directory, tmp_directory)
    }

    /// Like [`DirBlobs::open`], on a given disk.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open_on(disk: Arc<dyn Disk>, directory: &Path, tmp_directory: &Path) -> Result<Self> {
        for made in [directory, tmp_directory] {
            disk.create_directory(made).map_err(|source| Error::io("create", made, source))?;
        }
        let names = disk.list(tmp_directory).map_err(|source| Error::io("list", tmp_directory, source))?;
        for name in names.iter().filter(|name| name.ends_with(UNFINISHED)) {
            let path = tmp_directory.join(name);
            disk.remove(&path).map_err(|source| Error::io("remove", path, source))?;
        }
        let inner = Inner {
            disk,
            directory: directory.to_owned(),
            tmp_directory: tmp_directory.to_owned(),
            next_tmp: AtomicU64::new(0),
            made: Mutex::default(),
            scratch: Arc::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The path of a blob, whether or not it exists.
    pub fn path(&self, hash: &Hash) -> PathBuf {
        let hex = hash.to_hex();
        self.inner.directory.join(fan(&hex)).join(hex)
    }
}

impl Inner {
    /// Creates a file that the next start removes.
    fn create_unfinished(&self) -> Result<(PathBuf, Arc<dyn DiskFile>)> {
        let number = self.next_tmp.fetch_add(1, Ordering::Relaxed);
        let path = self.tmp_directory.join(format!("{number:016x}{UNFINISHED}"));
        let file = self.disk.create(&path).map_err(|source| Error::io("create", &path, source))?;
        Ok((path, file))
    }

    /// Durably creates the subdirectory of a blob, unless it exists.
    fn make_directory(&self, fan: &str) -> Result<PathBuf> {
        let path = self.directory.join(fan);
        // The lock is not held during the sync, so that blobs that end together wait for the disk together.
        let made = || self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if !made().contains(fan) {
            self.disk.create_directory(&path).map_err(|source| Error::io("create", &path, source))?;
            let synced = self.disk.sync_directory(&self.directory);
            synced.map_err(|source| Error::io("sync", &self.directory, source))?;
            made().insert(fan.to_owned());
        }
        Ok(path)
    }
}

impl BlobStore for DirBlobs {
    fn writer(&self) -> Result<Box<dyn BlobWriter>> {
        let (path, file) = self.inner.create_unfinished()?;
        let hasher = Hasher::new();
        Ok(Box::new(Writer {
            store: Arc::clone(&self.inner),
            path,
            file,
            hasher,
            buffer: Vec::new(),
            bytes: 0,
            synced_bytes: 0,
            syncing: None,
        }))
    }

    fn put_temporary(&self, bytes: &[u8]) -> Result<Arc<dyn BlobFile>> {
        let (path, file) = self.inner.create_unfinished()?;
        let written = file.write_at(0, bytes);
        // The file stays readable while it is open.
        self.inner.disk.remove(&path).map_err(|source| Error::io("remove", &path, source))?;
        written.map_err(|source| Error::io("write", &path, source))?;
        let (length, scratch) = (bytes.len() as u64, self.inner.scratch.clone());
        Ok(Arc::new(OpenBlob { hash: None, path, length, file, scratch }))
    }

    fn open(&self, hash: &Hash) -> Result<Arc<dyn BlobFile>> {
        let path = self.path(hash);
        let file = self.inner.disk.open_to_read(&path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => not_found(hash),
            _ => Error::io("open", &path, source),
        })?;
        let length = file.length().map_err(|source| Error::io("get the length of", &path, source))?;
        Ok(Arc::new(OpenBlob { hash: Some(*hash), path, length, file, scratch: self.inner.scratch.clone() }))
    }

    fn delete(&self, hash: &Hash) -> Result<()> {
        let path = self.path(hash);
        match self.inner.disk.remove(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path, source)),
            _ => Ok(()),
        }
    }

    fn list(&self, visit: &mut dyn FnMut(Hash, u64) -> Result<()>) -> Result<()> {
        for fan in 0..=u8::MAX {
            let directory = self.inner.directory.join(format!("{fan:02x}"));
            let names = match self.inner.disk.list(&directory) {
                Err(source) if source.kind() == io::ErrorKind::NotFound => continue,
                other => other.map_err(|source| Error::io("list", &directory, source))?,
            };
            for name in names {
                let Ok(hash) = format!("b3:{name}").parse::<Hash>() else { continue };
                match self.open(&hash) {
                    Ok(blob) => visit(hash, blob.len())?,
                    // It was deleted after the directory was listed.
                    Err(Error::NotFound { .. }) => {}
                    Err(other) => return Err(other),
                }
            }
        }
        Ok(())
    }
}

/// The name of the subdirectory of a blob.
fn fan(hex: &str) -> &str {
    hex.get(..2).unwrap_or(hex)
}

#[derive(Debug)]
struct Writer {
    store: Arc<Inner>,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// Has hashed the bytes in the file. It takes whole buffers, because hashing many small pieces takes longer.
    hasher: Hasher,
    /// Bytes that are not in the file yet.
    buffer: Vec<u8>,
    /// The number of bytes written to the file.
    bytes: u64,
    /// The number of bytes that were written before the last sync began.
    synced_bytes: u64,
    /// The sync in the background.
    syncing: Option<JoinHandle<io::Result<()>>>,
}

impl Writer {
    fn write_buffer(&mut self) -> io::Result<()> {
        self.file.write_at(self.bytes, &self.buffer)?;
        self.hasher.update(&self.buffer);
        self.bytes += self.buffer.len() as u64;
        self.buffer.clear();
        self.sync_ahead()
    }

    /// Begins a sync in the background, unless one is in progress or little was written since the last one.
    fn sync_ahead(&mut self) -> io::Result<()> {
        let is_syncing = self.syncing.as_ref().is_some_and(|syncing| !syncing.is_finished());
        if is_syncing || self.bytes - self.synced_bytes < SYNC_BYTES {
            return Ok(());
        }
        self.end_sync()?;
        let file = Arc::clone(&self.file);
        self.syncing = Some(thread::Builder::new().name("blob-sync".to_owned()).spawn(move || file.sync())?);
        self.synced_bytes = self.bytes;
        Ok(())
    }

    /// Waits for the sync in the background. If it failed, so does the blob, because a later sync would not report the same bytes
    /// again.
    fn end_sync(&mut self) -> io::Result<()> {
        let Some(syncing) = self.syncing.take() else { return Ok(()) };
        syncing.join().unwrap_or_else(|_| Err(io::Error::other("the thread that syncs the file panicked")))
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() >= BUFFER_BYTES {
            self.write_buffer()?;
        }
        let room = BUFFER_BYTES - self.buffer.len();
        let taken = bytes.get(..room).unwrap_or(bytes);
        self.buffer.extend_from_slice(taken);
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() { Ok(()) } else { self.write_buffer() }
    }
}

impl BlobWriter for Writer {
    fn stage(mut self: Box<Self>) -> Result<Box<dyn StagedBlob>> {
        self.flush().map_err(|source| Error::io("write", &self.path, source))?;
        self.end_sync().map_err(|source| Error::io("sync", &self.path, source))?;
        self.file.sync().map_err(|source| Error::io("sync", &self.path, source))?;
        let info = BlobInfo { hash: Hash::finish(&self.hasher), bytes: self.bytes };
        Ok(Box::new(Staged { writer: *self, info }))
    }
}

/// A complete and synced temporary file.
#[derive(Debug)]
struct Staged {
    writer: Writer,
    info: BlobInfo,
}

impl StagedBlob for Staged {
    fn info(&self) -> BlobInfo {
        self.info
    }

    fn persist(self: Box<Self>) -> Result<BlobInfo> {
        let Writer { store, path, .. } = &self.writer;
        let hex = self.info.hash.to_hex();
        let directory = store.make_directory(fan(&hex))?;
        let renamed = store.disk.rename(path, &directory.join(hex));
        renamed.map_err(|source| Error::io("rename", path, source))?;
        // If this fails, keep the file: it may have replaced a blob with the same content that is in use.
        let synced = store.disk.sync_directory(&directory);
        synced.map_err(|source| Error::io("sync", &directory, source))?;
        Ok(self.info)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The blob is complete, or discarded.
        let _ = self.end_sync();
        // After `persist`, the temporary file no longer exists. If this fails, the next `open` removes it.
        let _ = self.store.disk.remove(&self.path);
    }
}

#[derive(Debug)]
struct OpenBlob {
    /// `None` for a temporary file.
    hash: Option<Hash>,
    path: PathBuf,
    length: u64,
    file: Arc<dyn DiskFile>,
    scratch: Arc<Scratch>,
}

impl OpenBlob {
    /// Fills the buffer with the bytes at an offset.
    fn fill(&self, offset: u64, bytes: &mut [u8]) -> Result<()> {
        self.file.read_at(offset, bytes).map_err(|source| match source.kind() {
            io::ErrorKind::UnexpectedEof => {
                let found = format!("its file ends before byte {}", offset + bytes.len() as u64);
                let what =
                    self.hash.map_or_else(|| self.path.display().to_string(), |hash| format!("blob {hash}"));
                Error::corrupt(what, found)
            }
            _ => Error::io("read", &self.path, source),
        })
    }
}

impl BlobFile for OpenBlob {
    fn len(&self) -> u64 {
        self.length
    }

    fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        check_read(self.length, offset, length)?;
        let mut bytes = vec![0; length];
        self.fill(offset, &mut bytes)?;
        Ok(bytes.into())
    }

    fn read_scratch(&self, offset: u64, length: usize) -> Result<Bytes> {
        check_read(self.length, offset, length)?;
        self.scratch.fill(length, |bytes| self.fill(offset, bytes))
    }
}
