//! A bucket as a tree of files, and local copies of its objects.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ffi::OsString,
    io::{self, ErrorKind},
    path::{Component, Path, PathBuf},
};

use futures::{StreamExt, TryStreamExt, stream};
use lineate_client::v1::{Progress, progress::Unit};
use object_store::ObjectMeta;

use super::{
    LocalCopy, is_pattern, temporary_file,
    tree::{Tree, unless_denied},
    unreadable,
};
use crate::{
    error::Error,
    remote::{self, Prefix},
};

/// How many objects are downloaded at the same time.
const DOWNLOADS_AT_ONCE: usize = 4;

/// A bucket. Its paths are keys. It remembers every answer, so an object is downloaded as it was when it was found.
pub(super) struct Bucket {
    url: String,
    objects: Prefix,
    entries: RefCell<BTreeMap<PathBuf, Entry>>,
    /// The names in the directories that were listed.
    listings: RefCell<BTreeMap<PathBuf, Vec<OsString>>>,
}

/// What has a name: nothing, an object, a directory, or both.
#[derive(Debug, Clone, Default)]
struct Entry {
    object: Option<ObjectMeta>,
    is_directory: bool,
}

/// Splits a URL into that of its bucket, and its key.
pub(super) fn split(url: &str) -> (&str, &Path) {
    let end = url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at);
    let (bucket, key) = url.split_at(end);
    (bucket, Path::new(key.trim_matches('/')))
}

impl Bucket {
    /// # Errors
    /// Those of [`Prefix::open`].
    pub(super) fn open(url: &str) -> Result<Self, Error> {
        let objects = Prefix::open(url)?;
        Ok(Self { url: url.to_owned(), objects, entries: RefCell::default(), listings: RefCell::default() })
    }

    /// Copies the files that a walk has found into a directory.
    ///
    /// # Errors
    /// One has changed or cannot be read, or the disk is full.
    pub(super) fn download(
        &self,
        files: &[PathBuf],
        directory: &Path,
        show: &dyn Fn(Progress),
    ) -> Result<Vec<LocalCopy>, Error> {
        let objects = files.iter().map(|file| self.object(file)).collect::<Result<Vec<_>, _>>()?;
        let (total, done) = (Some(objects.iter().map(|object| object.size).sum::<u64>()), Cell::new(0));
        let on_bytes = |more: u64| {
            done.set(done.get() + more);
            let phase = "downloading".to_owned();
            show(Progress {
                phase,
                done: done.get(),
                total,
                unit: Unit::Bytes.into(),
                ..Progress::default()
            });
        };
        on_bytes(0);
        let copies = objects.iter().map(|object| self.copy(object, directory, &on_bytes));
        let copying = stream::iter(copies).buffered(DOWNLOADS_AT_ONCE).try_collect::<Vec<LocalCopy>>();
        remote::wait(async { Ok(copying.await) })
            .map_err(|source| unreadable(Path::new(&self.url), source))?
    }

    async fn copy(
        &self,
        object: &ObjectMeta,
        directory: &Path,
        on_bytes: &dyn Fn(u64),
    ) -> Result<LocalCopy, Error> {
        let url = format!("{}/{}", self.url, object.location);
        let (file, path) = temporary_file(directory, &url)?;
        let downloaded = self.objects.download(object, &file, on_bytes).await;
        let version = downloaded.map_err(|source| Error::File {
            action: "make a temporary copy of",
            path: url.clone().into(),
            source,
        })?;
        Ok(LocalCopy { path, name: name_with_version(url, object, version) })
    }

    fn object(&self, path: &Path) -> Result<ObjectMeta, Error> {
        let missing = || io::Error::new(ErrorKind::NotFound, "there is no such object, and none below it");
        self.entry(path)?.object.ok_or_else(|| unreadable(&self.shown(path), missing()))
    }

    fn entry(&self, path: &Path) -> Result<Entry, Error> {
        let Some(parent) = path.parent() else { return Ok(Entry { object: None, is_directory: true }) };
        if let Some(known) = self.entries.borrow().get(path) {
            return Ok(known.clone());
        }
        if self.listings.borrow().contains_key(parent) {
            return Ok(Entry::default());
        }
        let entry = self.probe(&key(path)).map_err(|source| unreadable(&self.shown(path), source))?;
        self.entries.borrow_mut().insert(path.to_owned(), entry.clone());
        Ok(entry)
    }

    /// Asks about one name, without listing its directory. The caller may have the right to read but not to list, or the reverse.
    fn probe(&self, key: &str) -> io::Result<Entry> {
        match self.objects.is_directory(key) {
            Ok(true) => Ok(Entry { object: self.objects.object(key).ok().flatten(), is_directory: true }),
            Ok(false) => Ok(Entry { object: self.objects.object(key)?, is_directory: false }),
            Err(denied) if denied.kind() == ErrorKind::PermissionDenied => {
                Ok(Entry { object: Some(self.objects.object(key)?.ok_or(denied)?), is_directory: false })
            }
            Err(error) => Err(error),
        }
    }

    fn list(&self, directory: &Path) -> Result<(), Error> {
        if self.listings.borrow().contains_key(directory) {
            return Ok(());
        }
        let listed = self.objects.entries(&key(directory));
        let mut found: BTreeMap<String, Entry> = BTreeMap::new();
        for (name, object) in listed.map_err(|source| unreadable(&self.shown(directory), source))? {
            let entry = found.entry(name).or_default();
            match object {
                Some(object) => entry.object = Some(object),
                None => entry.is_directory = true,
            }
        }
        self.listings.borrow_mut().insert(directory.to_owned(), found.keys().map(OsString::from).collect());
        self.entries
            .borrow_mut()
            .extend(found.into_iter().map(|(name, entry)| (directory.join(name), entry)));
        Ok(())
    }
}

impl Tree for Bucket {
    fn exists(&self, path: &Path) -> Result<bool, Error> {
        if let Some(parent) = path.parent().filter(|_| is_pattern(&key(path))) {
            // A pattern needs this listing anyway. Without the right to list, the name may still be that of an object.
            unless_denied(self.list(parent))?;
        }
        self.entry(path).map(|entry| entry.is_directory || entry.object.is_some())
    }

    fn is_directory(&self, path: &Path) -> Result<bool, Error> {
        Ok(self.entry(path)?.is_directory)
    }

    fn is_link(&self, _: &Path) -> bool {
        false
    }

    fn real(&self, path: &Path) -> Result<PathBuf, Error> {
        Ok(path.to_owned())
    }

    fn names(&self, directory: &Path, most: usize) -> Result<Vec<OsString>, Error> {
        self.list(directory)?;
        Ok(self.listings.borrow().get(directory).into_iter().flatten().take(most).cloned().collect())
    }

    fn check(&self, path: &Path) -> Result<(), Error> {
        match self.entry(path)? {
            Entry { is_directory: false, .. } => self.object(path).map(drop),
            // An empty one is the marker of the directory.
            Entry { object: Some(object), .. } if object.size > 0 => Err(Error::Input(format!(
                "{} is an object, and there are others below it; rename one of them, or name the files with a pattern",
                self.shown(path).display()
            ))),
            // This answers all that the walk asks about the directory.
            _ => self.list(path),
        }
    }

    fn shown(&self, path: &Path) -> PathBuf {
        format!("{}/{}", self.url, key(path)).into()
    }
}

/// The key of a path, also on Windows.
fn key(path: &Path) -> String {
    let parts = path.components().filter(|part| matches!(part, Component::Normal(_)));
    parts.map(|part| part.as_os_str().to_string_lossy()).collect::<Vec<_>>().join("/")
}

/// The name of an object in records. What is added has no slash, so the directories of the name stay those of its partitions.
fn name_with_version(url: String, object: &ObjectMeta, version: Option<String>) -> String {
    let tag = || Some(format!("ETag {}", object.e_tag.as_ref()?.trim_matches('"')));
    // An empty file is refused or not by the end of its name.
    match version.map(|version| format!("version {version}")).or_else(tag).filter(|_| object.size > 0) {
        Some(version) => format!("{url} ({})", version.replace('/', "%2F").replace('\\', "%5C")),
        None => url,
    }
}
