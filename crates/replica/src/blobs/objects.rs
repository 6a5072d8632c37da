//! The files of a store that are in an object store (`docs/design/cluster.md#object-stores`), as this node reads them.
//!
//! Invariants:
//! - which files are there follows from the applied commands alone. So opening one needs no request, and an object store that cannot be
//!   reached only delays reads of these files;
//! - the cached blocks of a file are evicted when the file is dropped, because some of its rows may have been erased.
//!
//! Deliberately absent: what is uploaded and deleted, and when (`lineate_node::background::files::objects`).

mod block_files;
mod bucket;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use lineate_state::{command::ObjectName, meta::Objects};
use lineate_storage::{
    Error as StorageError, Result as StorageResult,
    blob::{BlobFile, BlobInfo, BlobStore, BlobWriter},
};
use lineate_types::{Hash, Hasher};
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::{
    block_files::BlockFiles,
    bucket::{Bucket, PART_BYTES},
};
use super::{
    block_cache::{BLOCK_BYTES, BLOCKS, BlockCache, read_blocks},
    copies::{Copies, SharedBlobs},
    disk_reserve::DiskReserve,
    open_files::{OpenFile, OpenFiles},
};
use crate::{Error, Result, api::ObjectOptions};

/// The most blocks that are requested at a time.
const BLOCKS_AHEAD: u64 = 32;

/// The files in an object store.
pub struct ObjectFiles {
    /// `None` if this node has no settings for one.
    bucket: Option<Bucket>,
    known: RwLock<Known>,
    /// The files that are open here. Their objects stay.
    open: Arc<OpenFiles>,
    /// Blocks of the files, by their number.
    blocks: Mutex<BlockCache<(Hash, u64), Bytes>>,
    block_files: BlockFiles,
    /// The objects that were known when the blocks of dropped files were forgotten last.
    cleaned: Mutex<Arc<Objects>>,
}

/// What the applied commands say.
#[derive(Clone, Default)]
struct Known {
    objects: Arc<Objects>,
    /// The identity of the ledger. The objects of each store have a place of their own.
    store: Uuid,
}

impl ObjectFiles {
    /// `open` are the files that this node reads elsewhere. Blocks are kept in `directory`, which must not exist.
    fn new(
        options: Option<&ObjectOptions>,
        open: Arc<OpenFiles>,
        directory: PathBuf,
        reserve: DiskReserve,
        stop: CancellationToken,
    ) -> Self {
        let cache_bytes = options.map_or(0, |options| options.cache_bytes);
        Self {
            bucket: options.map(|options| Bucket::new(options, stop)),
            known: RwLock::default(),
            open,
            blocks: Mutex::new(BlockCache::new(BLOCKS)),
            block_files: BlockFiles::new(directory, cache_bytes, reserve),
            cleaned: Mutex::default(),
        }
    }

    /// Notes which files are in the object store. Must be called before reads see a state that refers to others.
    pub(crate) fn follow(&self, objects: &Arc<Objects>, ledger: Option<[u8; 16]>) {
        let store = ledger.map_or_else(Uuid::nil, Uuid::from_bytes);
        let is_known = {
            let known = self.known.read();
            Arc::ptr_eq(&known.objects, objects) && known.store == store
        };
        if !is_known {
            *self.known.write() = Known { objects: objects.clone(), store };
        }
    }

    fn known(&self) -> Known {
        self.known.read().clone()
    }

    /// Whether this node has settings for an object store.
    pub fn is_usable(&self) -> bool {
        self.bucket.is_some()
    }

    /// Whether a file is in the object store.
    pub(super) fn has(&self, file: &Hash) -> bool {
        self.known.read().objects.of_file(file).is_some()
    }

    /// Opens a file. `None` if it is not in the object store. If nothing refers to the file any more, its object only stays for backups, and
    /// while it is open.
    pub(super) fn open(self: &Arc<Self>, file: &Hash) -> Option<Arc<dyn BlobFile>> {
        // First, so that its object stays.
        let open = self.open.open(*file);
        let Known { objects, store } = self.known();
        let (name, bytes) = objects.of_file(file).or_else(|| objects.dropped_of_file(file))?;
        Some(Arc::new(ObjectFile { files: self.clone(), open, store, name, bytes, last: Mutex::default() }))
    }

    /// Filters files to those that are open here.
    pub(super) fn open_among(&self, files: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        self.open.among(files)
    }

    /// Reads a file in the object store and verifies its hash, without filling caches. `None` if it is not there, or this node has no
    /// settings.
    pub(super) fn verify(&self, file: &Hash) -> Option<StorageResult<BlobInfo>> {
        self.bucket.as_ref()?;
        let open = self.open.open(*file);
        let Known { objects, store } = self.known();
        let (name, bytes) = objects.of_file(open.blob())?;
        Some(match self.hash(store, &name, bytes) {
            Ok(found) if found == *file => Ok(BlobInfo { hash: *file, bytes }),
            Ok(found) => Err(damaged(file, &found)),
            Err(error) => Err(read_error(file, error)),
        })
    }

    /// Hashes a file of the given size.
    fn hash(&self, store: Uuid, name: &ObjectName, bytes: u64) -> io::Result<Hash> {
        let (mut hasher, mut offset) = (Hasher::new(), 0);
        while offset < bytes {
            let length = (BLOCKS_AHEAD * BLOCK_BYTES).min(bytes - offset);
            hasher.update(&self.request(store, name, offset, length)?);
            offset += length;
        }
        Ok(Hash::finish(&hasher))
    }

    /// Requests a range of a file, which must be within one part.
    fn request(&self, store: Uuid, name: &ObjectName, offset: u64, length: u64) -> io::Result<Bytes> {
        match &self.bucket {
            Some(bucket) => bucket.read(store, name, offset, length),
            None => Err(io::Error::other("this node has no settings for it; see `lineate serve --help`")),
        }
    }

    /// Evicts the cached blocks of files that were dropped since the last call.
    pub fn forget_dropped(&self) {
        let objects = self.known().objects;
        let mut cleaned = self.cleaned.lock().unwrap_or_else(PoisonError::into_inner);
        if Arc::ptr_eq(&cleaned, &objects) {
            return;
        }
        let is_there = |(file, _): &(Hash, u64)| objects.of_file(file).is_some();
        self.blocks().retain(is_there);
        self.block_files.retain(is_there);
        *cleaned = objects;
    }

    fn blocks(&self) -> MutexGuard<'_, BlockCache<(Hash, u64), Bytes>> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bucket(&self) -> Result<&Bucket> {
        let bucket = self.bucket.as_ref();
        bucket.ok_or_else(|| Error::Invalid("this node has no settings for an object store".into()))
    }
}

/// What the leader does with the objects.
impl ObjectFiles {
    /// Makes sure that only this server changes the objects. Returns false if that is not known yet (`Bucket::claim`).
    ///
    /// # Errors
    /// Another server changes them, or the object store cannot be used.
    pub fn claim(&self) -> Result<bool> {
        let Known { objects, store } = self.known();
        // A new store has no ledger yet.
        Ok(!store.is_nil() && self.bucket()?.claim(store, !objects.all().is_empty())?)
    }

    /// Uploads a file under a new name, and reads it again. The name must not be used if this fails.
    ///
    /// # Errors
    /// [`Error::Storage`] if the file is damaged or cannot be read; the object store cannot be used, or the claim is lost.
    pub fn upload(&self, file: &Hash, content: &dyn BlobFile, name: &ObjectName) -> Result<()> {
        let (store, bucket, mut hasher) = (self.known().store, self.bucket()?, Hasher::new());
        for part in 0..content.len().div_ceil(PART_BYTES) {
            if !self.claim()? {
                return Err(Error::NotReady);
            }
            let offset = part * PART_BYTES;
            let length = PART_BYTES.min(content.len() - offset);
            let bytes = content.read_at(offset, length as usize)?;
            hasher.update(&bytes);
            bucket.put(store, name, part, bytes.clone())?;
            // The copies on the disks are removed next.
            let there = bucket.read(store, name, offset, length);
            if there.map_err(|error| Error::ObjectStore(error.to_string()))? != bytes {
                return Err(Error::ObjectStore("the bytes read back differ from those uploaded".into()));
            }
        }
        match Hash::finish(&hasher) {
            found if found == *file => Ok(()),
            found => Err(damaged(file, &found).into()),
        }
    }

    /// Deletes an object, if it is there.
    ///
    /// # Errors
    /// The object store cannot be used, or the claim is lost.
    pub fn delete(&self, name: &ObjectName) -> Result<()> {
        match self.claim()? {
            true => self.bucket()?.delete(self.known().store, name),
            false => Err(Error::NotReady),
        }
    }

    /// Returns the objects that are there, with their sizes in bytes.
    ///
    /// # Errors
    /// The object store cannot be used.
    pub fn list(&self) -> Result<BTreeMap<ObjectName, u64>> {
        self.bucket()?.list(self.known().store)
    }
}

fn damaged(file: &Hash, found: &Hash) -> StorageError {
    StorageError::Corrupt { what: format!("blob {file}"), found: format!("its content has the hash {found}") }
}

fn read_error(file: &Hash, error: io::Error) -> StorageError {
    match error.kind() {
        io::ErrorKind::NotFound => StorageError::NotFound { what: format!("the object of blob {file}") },
        _ => StorageError::io("read", format!("blob {file} in the object store"), error),
    }
}

/// An open file in the object store.
struct ObjectFile {
    files: Arc<ObjectFiles>,
    open: OpenFile,
    store: Uuid,
    name: ObjectName,
    bytes: u64,
    last: Mutex<LastRequest>,
}

/// The last request for blocks of a file.
#[derive(Default)]
struct LastRequest {
    /// The block after them.
    end: u64,
    blocks: u64,
}

impl ObjectFile {
    /// A block of the file. All have the same size except the last one. `wanted` is how many will be read from there on.
    fn block(&self, number: u64, wanted: u64) -> StorageResult<Bytes> {
        let (files, file) = (&self.files, *self.open.blob());
        if let Some(block) = files.blocks().get(&(file, number)) {
            return Ok(block);
        }
        let offset = number * BLOCK_BYTES;
        let kept = files.block_files.get(&(file, number));
        if let Some(block) = kept.filter(|block| block.len() as u64 == BLOCK_BYTES.min(self.bytes - offset)) {
            files.blocks().insert((file, number), block.clone());
            return Ok(block);
        }
        let length = (self.blocks_to_request(number, wanted) * BLOCK_BYTES).min(self.bytes - offset);
        let read = files.request(self.store, &self.name, offset, length);
        let read = read.map_err(|error| read_error(&file, error))?;
        for (number, block) in (number..).zip(read.chunks(BLOCK_BYTES as usize)) {
            files.block_files.insert((file, number), block);
            // Copied, since a part of what was read would keep all of it in memory.
            files.blocks().insert((file, number), Bytes::copy_from_slice(block));
        }
        Ok(read.slice(..read.len().min(BLOCK_BYTES as usize)))
    }

    /// How many blocks to request from one on. A file that is read in order is requested in ever larger pieces.
    fn blocks_to_request(&self, number: u64, wanted: u64) -> u64 {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let ahead = if last.end == number { 2 * last.blocks } else { 0 };
        let to_end_of_part = PART_BYTES / BLOCK_BYTES - number % (PART_BYTES / BLOCK_BYTES);
        let blocks = wanted.max(ahead).clamp(1, BLOCKS_AHEAD).min(to_end_of_part);
        *last = LastRequest { end: number + blocks, blocks };
        blocks
    }
}

impl BlobFile for ObjectFile {
    fn len(&self) -> u64 {
        self.bytes
    }

    fn read_at(&self, offset: u64, length: usize) -> StorageResult<Bytes> {
        read_blocks(self.bytes, offset, length, |number, wanted| self.block(number, wanted))
    }
}

/// The blobs of a store, wherever they are: on this node, in the object store, or on other nodes. Clones share them.
#[derive(Clone)]
pub(crate) struct AllBlobs {
    pub(super) local: Arc<dyn BlobStore>,
    pub(super) objects: Arc<ObjectFiles>,
    /// Those of this node and of the others.
    shared: Arc<dyn BlobStore>,
    /// Whether the other nodes read the object store for this one, because it has no settings.
    asks_others: bool,
    copies: Option<Arc<Copies>>,
    reserve: DiskReserve,
}

impl AllBlobs {
    /// `local` are those of this node, and `copies` are on the other nodes if the store is a cluster. Blocks of files in the object store
    /// are cached in `directory`, which must not exist. Requests end when `stop` is cancelled.
    pub(crate) fn new(
        local: Arc<dyn BlobStore>,
        copies: Option<&Arc<Copies>>,
        options: Option<&ObjectOptions>,
        directory: PathBuf,
        reserve: DiskReserve,
        stop: CancellationToken,
    ) -> Self {
        let open = copies.map_or_else(Arc::default, |copies| copies.open_files().clone());
        let objects = Arc::new(ObjectFiles::new(options, open, directory, reserve.clone(), stop));
        let shared: Arc<dyn BlobStore> = match copies {
            Some(copies) => Arc::new(SharedBlobs(copies.clone())),
            None => local.clone(),
        };
        let asks_others = copies.is_some() && options.is_none();
        Self { local, objects, shared, asks_others, copies: copies.cloned(), reserve }
    }

    /// The files that are in the object store.
    pub(crate) fn objects(&self) -> &Arc<ObjectFiles> {
        &self.objects
    }
}

impl BlobStore for AllBlobs {
    fn writer(&self) -> StorageResult<Box<dyn BlobWriter>> {
        self.shared.writer()
    }

    fn put_temporary(&self, bytes: &[u8]) -> StorageResult<Arc<dyn BlobFile>> {
        let _grant = self.reserve.grant(bytes.len() as u64).map_err(|error| {
            let full = io::Error::new(io::ErrorKind::StorageFull, error.to_string());
            StorageError::io("write a temporary file in", "the blob store", full)
        })?;
        self.local.put_temporary(bytes)
    }

    fn open(&self, hash: &Hash) -> StorageResult<Arc<dyn BlobFile>> {
        match self.local.open(hash) {
            Err(StorageError::NotFound { .. }) => {}
            opened => {
                let file = opened?;
                return Ok(self
                    .copies
                    .as_ref()
                    .map_or(file.clone(), |copies| copies.local_file(*hash, file)));
            }
        }
        let object = if self.asks_others { None } else { self.objects.open(hash) };
        object.map_or_else(|| self.shared.open(hash), Ok)
    }

    fn delete(&self, hash: &Hash) -> StorageResult<()> {
        self.shared.delete(hash)
    }

    fn list(&self, visit: &mut dyn FnMut(Hash, u64) -> StorageResult<()>) -> StorageResult<()> {
        self.shared.list(visit)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use futures::TryStreamExt;
    use lineate_state::meta::StoredObject;
    use lineate_storage::blob::MemBlobs;
    use lineate_types::DurationUs;
    use object_store::{ObjectMeta, memory::InMemory, path::Path};

    use super::*;
    use crate::blobs::{SystemDisk, copies::block_on};

    #[test]
    fn a_file_is_read_as_it_was_uploaded() {
        let directory = tempfile::tempdir().expect("a directory");
        let options = ObjectOptions {
            store: Arc::new(InMemory::new()),
            prefix: Path::from("a/b"),
            after: DurationUs(0),
            file_bytes: 1,
            cache_bytes: 8 * BLOCK_BYTES,
            takeover: Duration::ZERO,
        };
        let (kept, stop) = (directory.path().join("kept"), CancellationToken::new());
        let reserve = DiskReserve::new(directory.path().to_owned(), Arc::new(SystemDisk));
        let files = Arc::new(ObjectFiles::new(Some(&options), Arc::default(), kept.clone(), reserve, stop));

        // Two parts and a little more.
        let bytes: Vec<u8> = (0..PART_BYTES as u32 / 2 + 77).flat_map(u32::to_le_bytes).collect();
        let blobs = MemBlobs::new();
        let file = blobs.put(&bytes).expect("is stored").hash;
        let content = blobs.open(&file).expect("opens");
        let name = ObjectName { term: 26, id: [0xab; 16] };
        let ledger = Some([9; 16]);
        files.follow(&Arc::default(), ledger);
        files.upload(&file, content.as_ref(), &name).expect("uploads");
        let listed = block_on(options.store.list(None).try_collect::<Vec<ObjectMeta>>()).expect("lists");
        let paths: Vec<&str> = listed.iter().map(|object| object.location.as_ref()).collect();
        let place = "a/b/09090909-0909-0909-0909-090909090909";
        let object = format!("{place}/000000000000001a-{}", "ab".repeat(16));
        let parts = [0, 1, 2].map(|part| format!("{object}/0000000{part}"));
        assert_eq!(paths, [parts.as_slice(), &[format!("{place}/owner")]].concat());
        assert_eq!(files.list().expect("lists"), [(name, content.len())].into());

        assert!(files.open(&file).is_none(), "no command has recorded it");
        let stored = StoredObject { file, bytes: content.len(), is_dropped: false };
        files.follow(&Arc::new([(name, stored)].into_iter().collect()), ledger);
        let open = files.open(&file).expect("is there");
        let (block, part, end) = (BLOCK_BYTES as usize, PART_BYTES as usize, bytes.len());
        for range in
            [0..10, block - 5..block + 5, part - 5..part + 5, 0..end, end - 3..end, 7 * block..9 * block + 1]
        {
            let read = open.read_at(range.start as u64, range.len()).expect("reads");
            assert!(read == bytes[range.clone()], "{range:?}");
        }
        open.read_at(end as u64, 1).expect_err("it is at the end");
        assert_eq!(files.verify(&file).expect("is there").expect("is whole").bytes, content.len());
        assert_eq!(fs::read_dir(&kept).expect("lists").count(), 8, "no more than allowed");

        files.follow(&Arc::default(), ledger);
        files.forget_dropped();
        assert!(files.open(&file).is_none());
        assert_eq!(fs::read_dir(&kept).expect("lists").count(), 0, "its rows may be erased");
    }
}
