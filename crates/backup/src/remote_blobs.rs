//! The files of backups in an object store. They have the same names as in a directory.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use lineate_os::RemoteDirectory;
use lineate_storage::{
    Error, Result,
    blob::{BlobFile, BlobInfo, BlobStore, BlobWriter, StagedBlob},
};
use lineate_types::{Hash, Hasher};

/// The directory of the files.
pub(crate) const BLOBS: &str = "blobs";
/// The most bytes that are requested before they are needed.
const AHEAD_BYTES: usize = 20 * 1024 * 1024;

/// Clones share what they know.
#[derive(Clone)]
pub(crate) struct RemoteBlobs {
    url: PathBuf,
    remote: Arc<dyn RemoteDirectory>,
    /// The sizes of all files, if no other process can change them. That saves a request for each.
    sizes: Arc<Mutex<Option<BTreeMap<Hash, u64>>>>,
}

/// A file that is written. Its name is known at its end, so it is on the local disk until then.
struct Unfinished {
    blobs: RemoteBlobs,
    file: File,
    hasher: Hasher,
    bytes: u64,
}

struct OpenBlob {
    blobs: RemoteBlobs,
    info: BlobInfo,
    /// The bytes of the last request, with their offset.
    fetched: Mutex<(u64, Bytes)>,
}

/// The name of a file in the directory of the backups.
pub(crate) fn blob_name(hash: &Hash) -> String {
    let hex = hash.to_hex();
    format!("{BLOBS}/{}/{hex}", hex.get(..2).unwrap_or_default())
}

impl RemoteBlobs {
    /// # Errors
    /// The directory is locked, and cannot be listed.
    pub(crate) fn open(url: PathBuf, remote: Arc<dyn RemoteDirectory>, is_locked: bool) -> Result<Self> {
        let blobs = Self { url, remote, sizes: Arc::default() };
        if is_locked {
            let listed = blobs.listed()?;
            *blobs.sizes() = Some(listed);
        }
        Ok(blobs)
    }

    fn sizes(&self) -> MutexGuard<'_, Option<BTreeMap<Hash, u64>>> {
        self.sizes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listed(&self) -> Result<BTreeMap<Hash, u64>> {
        let files = self
            .remote
            .files_below(BLOBS)
            .map_err(|source| Error::io("list", self.url.join(BLOBS), source))?;
        let blobs = files.into_iter().filter_map(|file| {
            let hash: Hash = format!("b3:{}", file.name.rsplit('/').next()?).parse().ok()?;
            (blob_name(&hash) == format!("{BLOBS}/{}", file.name)).then_some((hash, file.bytes?))
        });
        Ok(blobs.collect())
    }

    fn error(&self, doing: &'static str, hash: &Hash, source: io::Error) -> Error {
        Error::io(doing, self.url.join(blob_name(hash)), source)
    }
}

impl BlobStore for RemoteBlobs {
    fn writer(&self) -> Result<Box<dyn BlobWriter>> {
        let file = tempfile::tempfile()
            .map_err(|source| Error::io("create a file in", std::env::temp_dir(), source))?;
        Ok(Box::new(Unfinished { blobs: self.clone(), file, hasher: Hasher::new(), bytes: 0 }))
    }

    fn open(&self, hash: &Hash) -> Result<Arc<dyn BlobFile>> {
        let known = self.sizes().as_ref().map(|sizes| sizes.get(hash).copied());
        let bytes = match known {
            Some(bytes) => bytes,
            None => self.remote.size(&blob_name(hash)).map_err(|source| self.error("read", hash, source))?,
        };
        let info = BlobInfo { hash: *hash, bytes: bytes.ok_or_else(|| not_found(hash))? };
        Ok(Arc::new(OpenBlob { blobs: self.clone(), info, fetched: Mutex::default() }))
    }

    fn delete(&self, hash: &Hash) -> Result<()> {
        if let Some(sizes) = self.sizes().as_mut() {
            sizes.remove(hash);
        }
        self.remote.remove(&[blob_name(hash)]).map_err(|source| self.error("remove", hash, source))
    }

    fn list(&self, visit: &mut dyn FnMut(Hash, u64) -> Result<()>) -> Result<()> {
        self.listed()?.into_iter().try_for_each(|(hash, bytes)| visit(hash, bytes))
    }
}

impl Write for Unfinished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all(bytes)?;
        self.hasher.update(bytes);
        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl BlobWriter for Unfinished {
    fn stage(self: Box<Self>) -> Result<Box<dyn StagedBlob>> {
        Ok(self)
    }
}

impl StagedBlob for Unfinished {
    fn info(&self) -> BlobInfo {
        BlobInfo { hash: Hash::finish(&self.hasher), bytes: self.bytes }
    }

    fn persist(self: Box<Self>) -> Result<BlobInfo> {
        let (info, blobs) = (self.info(), &self.blobs);
        let uploaded = blobs.remote.upload(&blob_name(&info.hash), &self.file);
        uploaded.map_err(|source| blobs.error("write", &info.hash, source))?;
        if let Some(sizes) = blobs.sizes().as_mut() {
            sizes.insert(info.hash, info.bytes);
        }
        Ok(info)
    }
}

impl BlobFile for OpenBlob {
    fn len(&self) -> u64 {
        self.info.bytes
    }

    fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        let BlobInfo { hash, bytes } = self.info;
        let Some(end) = offset.checked_add(length as u64).filter(|end| *end <= bytes) else {
            let reason = format!("{length} bytes at offset {offset} exceed a blob of {bytes} bytes");
            return Err(Error::Invalid { reason });
        };
        let mut fetched = self.fetched.lock().unwrap_or_else(PoisonError::into_inner);
        let (start, held) = (fetched.0, fetched.1.len());
        let continues = (start..=start + held as u64).contains(&offset);
        if !continues || end > start + held as u64 {
            // A reader that goes through the file gets ever more at a time.
            let ahead = if continues { (2 * held).min(AHEAD_BYTES) } else { 0 };
            let range = offset..bytes.min(end.max(offset + ahead as u64));
            let read =
                self.blobs.remote.read_range(&blob_name(&hash), range).map_err(|source| {
                    match source.kind() {
                        io::ErrorKind::NotFound => not_found(&hash),
                        _ => self.blobs.error("read", &hash, source),
                    }
                })?;
            *fetched = (offset, Bytes::from(read));
        }
        let from = (offset - fetched.0) as usize;
        Ok(fetched.1.slice(from..from + length))
    }
}

fn not_found(hash: &Hash) -> Error {
    Error::NotFound { what: format!("blob {hash}") }
}
