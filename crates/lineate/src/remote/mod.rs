//! What commands read and write at a URL. This process does it, with the credentials in its environment; a server never gets the URL to
//! open.
//!
//! A [`Prefix`] blocks, like the files that it stands in for. The crates of backups and Delta tables know it as a [`RemoteDirectory`].
//! Invariants:
//! - an object appears whole or not at all;
//! - no error has credentials.

mod failure;
mod lock;
mod runtime;
mod transfer;

use std::{collections::BTreeMap, fs::File, io, ops::Range, path::Path, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lineate_os::{Place, RemoteDirectory, RemoteEntry};
use lineate_sources::bucket;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, path::Path as Key};

pub(crate) use self::runtime::{Cleanup, finish, is_stopped, stop, wait};
use self::{failure::failure, lock::Lock, runtime::complete, transfer::AT_ONCE};
use crate::error::Error;

/// How long listing one directory may take. The client returns it as a whole, so this also bounds its memory.
const LISTING_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
/// How many objects are removed for each renewal of a lock.
const REMOVED_AT_ONCE: usize = 256;

/// The objects under a URL. The empty name is the object of the URL itself.
#[derive(Clone)]
pub(crate) struct Prefix {
    store: Arc<dyn ObjectStore>,
    key: Key,
    lock: Option<Arc<Lock>>,
}

/// A path on the command line as a URL, if it is one.
pub(crate) fn url_of(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| bucket::is_url(text))
}

/// The directory that a path or a URL names.
///
/// # Errors
/// Those of [`Prefix::open`].
pub(crate) fn place(path: &Path) -> Result<Place, Error> {
    let remote: Option<Arc<dyn RemoteDirectory>> = match url_of(path) {
        Some(url) => Some(Arc::new(Prefix::open(url)?)),
        None => None,
    };
    Ok(Place { path: path.to_owned(), remote })
}

impl Prefix {
    /// Requests nothing yet.
    ///
    /// # Errors
    /// The URL is invalid, or the settings in the environment are incomplete.
    pub(crate) fn open(url: &str) -> Result<Self, Error> {
        let (store, key) = bucket::open(url, &BTreeMap::new()).map_err(Error::Usage)?;
        Ok(Self { store, key, lock: None })
    }

    /// Whether the URL names only a bucket.
    pub(crate) fn is_bucket(&self) -> bool {
        self.key.is_root()
    }

    /// Describes an object, if it exists.
    pub(crate) fn object(&self, name: &str) -> io::Result<Option<ObjectMeta>> {
        let key = self.key_of(name)?;
        wait(async {
            match self.store.head(&key).await {
                Ok(object) => Ok(Some(object)),
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                Err(cause) => Err(failure(cause)),
            }
        })
    }

    /// Whether there is an object below a name.
    pub(crate) fn is_directory(&self, name: &str) -> io::Result<bool> {
        let key = self.key_of(name)?;
        // One can be the marker that some tools write for a directory.
        let first: Vec<ObjectMeta> =
            wait(async { self.store.list(Some(&key)).take(2).map_err(failure).try_collect().await })?;
        Ok(first.iter().any(|object| name_in(&key, &object.location).is_some()))
    }

    /// The names in a directory: its objects, and `None` for its directories. A name can be both.
    pub(crate) fn entries(&self, directory: &str) -> io::Result<Vec<(String, Option<ObjectMeta>)>> {
        let key = self.key_of(directory)?;
        let listed = wait(async {
            match tokio::time::timeout(LISTING_TIMEOUT, self.store.list_with_delimiter(Some(&key))).await {
                Ok(listed) => listed.map_err(failure),
                Err(_) => Err(io::Error::other("listing it takes more than two minutes; name a part of it")),
            }
        })?;
        let directories =
            listed.common_prefixes.iter().filter_map(|inner| Some((name_in(&key, inner)?, None)));
        let objects = listed
            .objects
            .into_iter()
            .filter_map(|object| Some((name_in(&key, &object.location)?, Some(object))));
        Ok(directories.chain(objects).collect())
    }

    /// Copies an object to a file, unless it has changed since it was described. Calls `on_bytes` with the size of each piece. Returns
    /// its version, if the bucket has versions. It must run in [`wait`].
    pub(crate) async fn download(
        &self,
        object: &ObjectMeta,
        file: &File,
        on_bytes: &dyn Fn(u64),
    ) -> io::Result<Option<String>> {
        transfer::download(self.store.as_ref(), object, file, on_bytes).await
    }

    /// Copies a file to an object. Calls `on_bytes` with the bytes that were sent so far. Returns false if the object exists, unless
    /// that is replaced.
    pub(crate) fn put(
        &self,
        name: &str,
        file: &File,
        replaces: bool,
        on_bytes: &dyn Fn(u64),
    ) -> io::Result<bool> {
        let (key, _cleanup) = (self.key_of(name)?, Cleanup::begin()?);
        complete(transfer::upload(self.store.as_ref(), &key, file, replaces, on_bytes))
    }

    fn key_of(&self, name: &str) -> io::Result<Key> {
        Key::parse(format!("{}/{name}", self.key))
            .map_err(|cause| io::Error::new(io::ErrorKind::InvalidData, cause))
    }

    /// Makes a change that is only safe while the lock is held, if this has one. An interrupt lets it finish.
    fn change<T>(&self, change: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let _cleanup = Cleanup::begin()?;
        match &self.lock {
            Some(lock) => complete(lock.holding(change)),
            None => complete(change),
        }
    }
}

impl RemoteDirectory for Prefix {
    fn children(&self, directory: &str) -> io::Result<Vec<RemoteEntry>> {
        let entries = self.entries(directory)?.into_iter();
        Ok(entries
            .map(|(name, object)| RemoteEntry { name, bytes: object.map(|object| object.size) })
            .collect())
    }

    fn files_below(&self, directory: &str) -> io::Result<Vec<RemoteEntry>> {
        let key = self.key_of(directory)?;
        wait(async {
            let (mut objects, mut files) = (self.store.list(Some(&key)), Vec::new());
            while let Some(ObjectMeta { location, size, .. }) = objects.try_next().await.map_err(failure)? {
                files.extend(name_in(&key, &location).map(|name| RemoteEntry { name, bytes: Some(size) }));
            }
            Ok(files)
        })
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(self.object(name)?.map(|object| object.size))
    }

    fn read(&self, names: &[String]) -> io::Result<Vec<Option<Vec<u8>>>> {
        let keys = names.iter().map(|name| self.key_of(name)).collect::<io::Result<Vec<Key>>>()?;
        let requests = stream::iter(&keys).map(|key| transfer::get(self.store.as_ref(), key));
        let contents =
            requests.buffered(4 * AT_ONCE).map_ok(|found| found.map(|(content, _)| content.to_vec()));
        wait(contents.try_collect())
    }

    fn read_range(&self, name: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        wait(transfer::get_range(self.store.as_ref(), &self.key_of(name)?, range))
    }

    fn create(&self, name: &str, content: &[u8]) -> io::Result<bool> {
        let (key, content) = (self.key_of(name)?, Bytes::copy_from_slice(content));
        self.change(transfer::put_if(self.store.as_ref(), &key, content, PutMode::Create))
    }

    fn upload(&self, name: &str, file: &File) -> io::Result<()> {
        self.put(name, file, true, &|_| ()).map(drop)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        for some in names.chunks(REMOVED_AT_ONCE) {
            let keys = some.iter().map(|name| self.key_of(name)).collect::<io::Result<Vec<Key>>>()?;
            self.change(transfer::remove(self.store.as_ref(), keys))?;
        }
        Ok(())
    }

    fn lock(&self, name: &str) -> io::Result<Option<Arc<dyn RemoteDirectory>>> {
        let Some(lock) = Lock::take(self.store.clone(), self.key_of(name)?, lock::TAKEOVER)? else {
            return Ok(None);
        };
        Ok(Some(Arc::new(Self { lock: Some(Arc::new(lock)), ..self.clone() })))
    }
}

/// The rest of a key after a directory. `None` for the directory itself.
fn name_in(directory: &Key, key: &Key) -> Option<String> {
    let parts: Vec<String> = key.prefix_match(directory)?.map(|part| part.as_ref().to_owned()).collect();
    (!parts.is_empty()).then(|| parts.join("/"))
}

#[cfg(test)]
mod tests {
    use std::{io::Write, time::Duration};

    use object_store::memory::InMemory;

    use super::*;

    fn prefix() -> Prefix {
        Prefix { store: Arc::new(InMemory::new()), key: Key::from("a/b"), lock: None }
    }

    fn file(content: &[u8]) -> File {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(content).expect("writes");
        file
    }

    #[test]
    fn an_object_of_any_size_is_only_replaced_on_request() {
        for bytes in [1, transfer::PIECE_BYTES + 1] {
            let (prefix, mut content) = (prefix(), vec![7; bytes as usize]);
            content.push(8);
            assert!(prefix.put("c", &file(b"old"), false, &|_| ()).expect("writes"));
            assert!(!prefix.put("c", &file(&content), false, &|_| ()).expect("is refused"));
            assert_eq!(prefix.read_range("c", 0..3).expect("reads"), b"old");
            assert!(prefix.put("c", &file(&content), true, &|_| ()).expect("replaces"));
            assert!(prefix.read_range("c", 0..bytes + 1).expect("reads") == content);
        }
    }

    #[test]
    fn an_object_that_changed_after_the_listing_is_not_downloaded() {
        let prefix = prefix();
        prefix.upload("c", &file(b"old")).expect("writes");
        let listed = prefix.object("c").expect("asks").expect("exists");
        prefix.upload("c", &file(b"new")).expect("writes");
        let error = wait(prefix.download(&listed, &file(b""), &|_| ())).expect_err("has changed");
        assert!(error.to_string().contains("has changed"), "{error}");
    }

    /// A client repeats a request whose answer was lost, and is then refused because of its own object.
    #[test]
    fn creating_the_same_content_again_succeeds() {
        let prefix = prefix();
        let created = [b"one", b"one", b"two"].map(|content| prefix.create("c", content).expect("asks"));
        assert_eq!(created, [true, true, false]);
    }

    #[test]
    fn a_process_that_lost_its_lock_changes_nothing() {
        let prefix = prefix();
        let names = ["kept".to_owned()];
        drop(prefix.lock("LOCK").expect("asks").expect("is free"));
        let paused = prefix.lock("LOCK").expect("asks").expect("was released");
        assert!(paused.create("kept", b"1").expect("writes"));

        let key = prefix.key_of("LOCK").expect("is a key");
        let other = Lock::take(prefix.store.clone(), key, Duration::ZERO).expect("asks").expect("takes over");
        paused.remove(&names).expect_err("is refused");
        paused.create("new", b"2").expect_err("is refused");
        drop(paused);
        let found: Vec<String> =
            prefix.children("").expect("lists").into_iter().map(|entry| entry.name).collect();
        assert_eq!(found, ["LOCK", "kept"]);
        complete(other.holding(async { Ok(()) })).expect("is still held");
    }
}
