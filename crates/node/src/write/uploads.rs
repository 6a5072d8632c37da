//! Files that are uploaded before a request uses them. They are hashed on arrival and kept in the temporary directory.
//! Their number is limited, and they are removed after use, after an hour without use, or when the node stops.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Write,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use lineate_types::{Hash, Hasher, TimestampUs, limits};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, spawn_blocking},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{Error, Result, api::UploadInfo, blobs::DiskReserve};

/// How often uploads that were not used in time are removed.
const EXPIRY_PAUSE: Duration = Duration::from_secs(10);

/// The uploaded files that are not used yet.
pub struct Uploads {
    directory: PathBuf,
    reserve: DiskReserve,
    /// The next id. Starts at a random number, so that ids from before a restart are not reused.
    next: AtomicU64,
    /// One permit per existing file: arriving, waiting or in use.
    permits: Arc<Semaphore>,
    kept: Mutex<BTreeMap<u64, Arc<Upload>>>,
}

/// An uploaded file. Removed on drop.
#[derive(Debug)]
pub struct Upload {
    /// Its id, hash and size.
    pub info: UploadInfo,
    begun: TimestampUs,
    path: PathBuf,
    _permit: OwnedSemaphorePermit,
}

/// A file that is being uploaded. Dropping it before [`UploadSink::finish`] removes the file.
pub struct UploadSink<'a> {
    uploads: &'a Uploads,
    upload: Upload,
    content: Content,
}

/// The content of a file that is being uploaded. One chunk is hashed and written while the next one arrives.
enum Content {
    Written(PartialFile),
    Writing(JoinHandle<Result<PartialFile>>),
    /// A chunk could not be written, or its writer was cancelled.
    Broken,
}

/// The file and the hash of its bytes so far.
struct PartialFile {
    file: File,
    hasher: Hasher,
}

impl Uploads {
    /// No uploads. Opening the store has emptied `directory`.
    pub(crate) fn new(directory: PathBuf, reserve: DiskReserve) -> Self {
        Self {
            directory,
            reserve,
            next: AtomicU64::new(uuid::Uuid::new_v4().as_u64_pair().0),
            permits: Arc::new(Semaphore::new(limits::UPLOADS)),
            kept: Mutex::default(),
        }
    }

    /// Starts an upload. Also removes uploads that were not used in time.
    ///
    /// # Errors
    /// Returns an error if there are too many uploads, or if the file cannot be created.
    pub async fn begin(&self, now: TimestampUs) -> Result<UploadSink<'_>> {
        self.expire(now);
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return Err(Error::ResourceExhausted(format!(
                "too many uploads (limit {}); retry later",
                limits::UPLOADS
            )));
        };
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join(format!("upload-{id}"));
        // The file and its guard are created together. So no file remains if the caller is cancelled.
        let making = spawn_blocking(move || {
            let file = File::create(&path).map_err(|cause| full_or_io(&path, cause))?;
            let info = UploadInfo { id, hash: Hash::of(b""), bytes: 0 };
            Ok::<_, Error>((file, Upload { info, begun: now, path, _permit: permit }))
        });
        let (file, upload) = making.await??;
        let content = Content::Written(PartialFile { file, hasher: Hasher::new() });
        Ok(UploadSink { uploads: self, upload, content })
    }

    /// Removes an upload from the list, to use it.
    ///
    /// # Errors
    /// Returns an error if it does not exist.
    pub fn take(&self, id: u64) -> Result<Arc<Upload>> {
        self.lock().remove(&id).ok_or(Error::NoUpload { upload: id })
    }

    /// The number of existing files: arriving, waiting or in use.
    pub fn count(&self) -> usize {
        limits::UPLOADS.saturating_sub(self.permits.available_permits())
    }

    /// Removes uploads that were not used in time, until the node stops. Their client may have died, or gone to another leader.
    pub(crate) async fn run_expiry(self: Arc<Self>, now: impl Fn() -> TimestampUs, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.expire(now());
            stop.run_until_cancelled(sleep(EXPIRY_PAUSE)).await;
        }
    }

    fn expire(&self, now: TimestampUs) {
        self.lock().retain(|_, upload| now.0.saturating_sub(upload.begun.0) < limits::UPLOAD_US);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, Arc<Upload>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UploadSink<'_> {
    /// Appends bytes. Returns when the previous ones are written.
    ///
    /// # Errors
    /// Returns an error if they would touch the reserved disk space, or if the previous ones could not be written.
    pub async fn write(&mut self, chunk: Bytes) -> Result<()> {
        let grant = self.uploads.reserve.grant(chunk.len() as u64)?;
        let mut partial = self.content.written().await?;
        self.upload.info.bytes += chunk.len() as u64;
        let path = self.upload.path.clone();
        self.content = Content::Writing(spawn_blocking(move || {
            partial.hasher.update(&chunk);
            partial.file.write_all(&chunk).map_err(|cause| full_or_io(&path, cause))?;
            drop(grant);
            Ok(partial)
        }));
        Ok(())
    }

    /// Completes the upload.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub async fn finish(mut self) -> Result<UploadInfo> {
        self.upload.info.hash = Hash::finish(&self.content.written().await?.hasher);
        let info = self.upload.info;
        self.uploads.lock().insert(info.id, Arc::new(self.upload));
        Ok(info)
    }
}

impl Content {
    /// Takes the content when all of it is written.
    async fn written(&mut self) -> Result<PartialFile> {
        match std::mem::replace(self, Self::Broken) {
            Self::Written(partial) => Ok(partial),
            Self::Writing(writing) => writing.await?,
            Self::Broken => Err(Error::Invalid("the upload was interrupted; send the file again".into())),
        }
    }
}

impl Upload {
    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Err(cause) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %cause, "failed to remove an upload");
        }
    }
}

fn full_or_io(path: &Path, cause: std::io::Error) -> Error {
    lineate_storage::Error::io("write an upload to", path, cause).into()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::SystemDisk;

    #[tokio::test]
    async fn an_unused_upload_is_removed_although_no_other_begins() {
        let directory = tempfile::tempdir().expect("a directory");
        let reserve = DiskReserve::new(directory.path().to_owned(), Arc::new(SystemDisk));
        let uploads = Arc::new(Uploads::new(directory.path().to_owned(), reserve));
        for begun in [0, 1] {
            uploads.begin(TimestampUs(begun)).await.expect("begins").finish().await.expect("finishes");
        }
        let expiry = uploads.clone().run_expiry(|| TimestampUs(limits::UPLOAD_US), CancellationToken::new());
        assert!(expiry.now_or_never().is_none(), "it goes on");
        assert_eq!(directory.path().read_dir().expect("is listed").count(), 1);
    }
}
