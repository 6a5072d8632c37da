//! Files that are uploaded before a request uses them. They are hashed on arrival and kept in the temporary directory.
//! Their number is limited, and they are removed after use, after an hour without use, or when the node stops.
//!
//! Invariant: abandoned uploads never block new ones. Those of a hold are removed when it is released. Any other one is evicted when a new
//! upload needs its place; its client can send it again.
//!
//! An erasure of rows cannot search uploads, so it removes the abandoned ones. It spares those of running requests, whose clients may be unable
//! to send them again; these requests leave out erased rows themselves.
//!
//! The program that has a node in its own process can also name files. These stay where they are.
//!
//! An upload has no owner. Its id is random, so only the caller that sent it can name it.
//!
//! Uploads are not resumed after a restart, because that would need names, owners and quotas that outlive a process, to spare one transfer.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::Write,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lineate_intake::{ForeignFile, HashedFile};
use lineate_replica::blobs::DiskReserve;
use lineate_types::{Hash, Hasher, Problem, TimestampUs, limits};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, spawn_blocking},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{Error, Result, api::UploadInfo};

/// How often uploads that were not used in time are removed.
const EXPIRY_PAUSE: Duration = Duration::from_secs(10);
/// How long an erasure lets a complete upload without a hold wait for its request.
const ERASURE_GRACE: Duration = Duration::from_secs(5);

/// The uploaded files that are not used yet.
pub struct Uploads {
    directory: PathBuf,
    reserve: DiskReserve,
    /// The next number of an upload or a hold. It starts at random, so that the holds from before a restart stay unknown.
    next: AtomicU64,
    /// One permit per existing file: arriving, waiting or in use.
    permits: Arc<Semaphore>,
    capacity: usize,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    /// By number, so the oldest comes first.
    uploads: BTreeMap<u64, Upload>,
    /// The holds that were not released yet.
    holds: BTreeSet<u64>,
    /// The number of erasures of rows that were noticed.
    erasures: u64,
    /// Uploads with a lower number began before the last of these was noticed.
    first_after_erasure: u64,
}

/// An uploaded file. Removed on drop, unless it is read in place.
#[derive(Debug)]
pub struct Upload {
    /// Its id, hash and size.
    pub info: UploadInfo,
    number: u64,
    begun: TimestampUs,
    /// When its last byte was written. `None` until then, and for a file in place.
    copied: Option<Instant>,
    hold: Option<u64>,
    path: PathBuf,
    /// `None` if the file is a copy.
    in_place: Option<Arc<HashedFile>>,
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
    /// Where a replay keeps its temporary files, and the reserve of that disk.
    pub fn directory_for_replays(&self) -> (PathBuf, DiskReserve) {
        (self.directory.clone(), self.reserve.clone())
    }

    /// No uploads. Opening the store has emptied `directory`.
    pub(crate) fn new(directory: PathBuf, reserve: DiskReserve) -> Self {
        Self::with_capacity(directory, reserve, limits::UPLOADS)
    }

    fn with_capacity(directory: PathBuf, reserve: DiskReserve, capacity: usize) -> Self {
        Self {
            directory,
            reserve,
            next: AtomicU64::new(random_id()),
            permits: Arc::new(Semaphore::new(capacity)),
            capacity,
            kept: Mutex::default(),
        }
    }

    /// Starts an upload. If there is no room, evicts the oldest waiting upload that is not held.
    ///
    /// # Errors
    /// Returns an error if there are too many uploads, or if the file cannot be created.
    pub async fn begin(&self, now: TimestampUs) -> Result<UploadSink<'_>> {
        let permit = self.permit()?;
        let (number, id) = (self.next.fetch_add(1, Ordering::Relaxed), random_id());
        let path = self.directory.join(format!("upload-{id}"));
        // The file and its guard are created together. So no file remains if the caller is cancelled.
        let making = spawn_blocking(move || {
            let file = File::create(&path).map_err(|cause| full_or_io(&path, cause))?;
            let info = UploadInfo { id, hash: Hash::of(b""), bytes: 0 };
            let upload = Upload {
                info,
                number,
                begun: now,
                copied: None,
                hold: None,
                path,
                in_place: None,
                _permit: permit,
            };
            Ok::<_, Error>((file, upload))
        });
        let (file, upload) = making.await??;
        let content = Content::Written(PartialFile { file, hasher: Hasher::new() });
        Ok(UploadSink { uploads: self, upload, content })
    }

    /// Hashes files, and makes them uploads without copying them. Calls `on_bytes` with the number of bytes hashed so far.
    ///
    /// # Errors
    /// Returns an error if there are too many uploads, or if a file cannot be read in place.
    pub(crate) async fn add_in_place(
        &self,
        paths: Vec<PathBuf>,
        now: TimestampUs,
        on_bytes: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<Vec<UploadInfo>> {
        let (stop, done) = (CancellationToken::new(), AtomicU64::new(0));
        let _stopping = stop.clone().drop_guard();
        let hashing = spawn_blocking(move || {
            HashedFile::of_all(&paths, &|bytes: u64| {
                on_bytes(done.fetch_add(bytes, Ordering::Relaxed) + bytes);
                !stop.is_cancelled()
            })
        });
        let files = hashing.await?;
        let files =
            files.map_err(|cause| Error::Invalid(format!("a file cannot be read in place: {cause}")))?;
        let add = |file: HashedFile| -> Result<UploadInfo> {
            let (permit, number) = (self.permit()?, self.next.fetch_add(1, Ordering::Relaxed));
            let info = UploadInfo { id: random_id(), hash: file.hash(), bytes: file.bytes() };
            let path = file.path().to_owned();
            let in_place = Some(Arc::new(file));
            let upload = Upload {
                info,
                number,
                begun: now,
                copied: None,
                hold: None,
                path,
                in_place,
                _permit: permit,
            };
            self.lock().uploads.insert(number, upload);
            Ok(info)
        };
        files.into_iter().map(add).collect()
    }

    /// Removes an upload from the list, to use it.
    ///
    /// # Errors
    /// Returns an error if it does not exist.
    pub fn take(&self, id: u64) -> Result<Arc<Upload>> {
        let taken = self.lock().uploads.extract_if(.., |_, upload| upload.info.id == id).next();
        taken.map(|(_, upload)| Arc::new(upload)).ok_or(Error::NoUpload { upload: id })
    }

    /// Begins a hold and returns its id. Its uploads are not evicted. The caller must [release](Self::release) it.
    pub fn hold(&self) -> u64 {
        let hold = self.next.fetch_add(1, Ordering::Relaxed);
        self.lock().holds.insert(hold);
        hold
    }

    /// Ends a hold, and removes its uploads that were not used.
    pub fn release(&self, hold: u64) {
        self.lock().holds.remove(&hold);
        self.remove_if(|upload| upload.hold == Some(hold));
    }

    /// The number of existing files: arriving, waiting or in use.
    pub fn count(&self) -> usize {
        self.capacity.saturating_sub(self.permits.available_permits())
    }

    /// Removes uploads that were not used in time, until the node stops. Their client may have died, or gone to another leader.
    /// `erasures` returns the number of erasures of rows that have begun.
    pub(crate) async fn run_expiry(
        self: Arc<Self>,
        now: impl Fn() -> TimestampUs,
        erasures: impl Fn() -> u64,
        stop: CancellationToken,
    ) {
        while !stop.is_cancelled() {
            self.expire(now());
            self.remove_abandoned_before(erasures(), Instant::now());
            stop.run_until_cancelled(sleep(EXPIRY_PAUSE)).await;
        }
    }

    /// Removes the abandoned uploads from before the last of so many erasures of rows. Returns false while it is too early to tell
    /// whether one is abandoned.
    pub(crate) fn remove_abandoned_before(&self, erasures: u64, now: Instant) -> bool {
        let first_after_erasure = {
            let mut kept = self.lock();
            if kept.erasures < erasures {
                kept.erasures = erasures;
                kept.first_after_erasure = self.next.load(Ordering::Relaxed);
            }
            kept.first_after_erasure
        };
        let deadline = |upload: &Upload| -> Option<Instant> {
            let copied = upload.copied?;
            if upload.number < first_after_erasure && upload.hold.is_none() {
                copied.checked_add(ERASURE_GRACE)
            } else {
                None
            }
        };
        self.remove_if(|upload| deadline(upload).is_some_and(|deadline| deadline <= now));
        self.lock().uploads.values().all(|upload| deadline(upload).is_none())
    }

    fn expire(&self, now: TimestampUs) {
        self.remove_if(|upload| now.0.saturating_sub(upload.begun.0) >= limits::UPLOAD_US);
    }

    fn remove_if(&self, is_unwanted: impl Fn(&Upload) -> bool) {
        let unwanted: Vec<_> = self.lock().uploads.extract_if(.., |_, upload| is_unwanted(upload)).collect();
        // The files are deleted outside of the lock.
        drop(unwanted);
    }

    /// A place for one more upload. Each round but the last evicts one, so the loop ends.
    fn permit(&self) -> Result<OwnedSemaphorePermit> {
        loop {
            if let Ok(permit) = self.permits.clone().try_acquire_owned() {
                return Ok(permit);
            }
            let evicted = self.lock().uploads.extract_if(.., |_, upload| upload.hold.is_none()).next();
            if evicted.is_none() {
                let why = format!("too many uploads (limit {}); retry later", self.capacity);
                return Err(Problem::busy(why).into());
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UploadSink<'_> {
    /// Makes the upload part of a [hold](Uploads::hold). Does nothing if that is unknown, such as the hold of an earlier leader.
    pub fn hold_by(&mut self, hold: u64) {
        self.upload.hold = self.uploads.lock().holds.get(&hold).copied();
    }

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
        self.upload.copied = Some(Instant::now());
        let info = self.upload.info;
        let mut kept = self.uploads.lock();
        // If its hold was released meanwhile, it is removed like the others of that hold.
        if self.upload.hold.is_none_or(|hold| kept.holds.contains(&hold)) {
            kept.uploads.insert(self.upload.number, self.upload);
        }
        Ok(info)
    }
}

impl Content {
    /// Takes the content when all of it is written.
    async fn written(&mut self) -> Result<PartialFile> {
        match std::mem::replace(self, Self::Broken) {
            Self::Written(partial) => Ok(partial),
            Self::Writing(writing) => writing.await?,
            Self::Broken => {
                Err(Problem::interrupted("the upload was interrupted; send the file again").into())
            }
        }
    }
}

impl Upload {
    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the file under the name that its client knows. Unlike with [`Self::path`], what is read always has the hash of the upload.
    pub fn open(&self, name: &str) -> lineate_intake::Result<ForeignFile> {
        match &self.in_place {
            Some(file) => ForeignFile::open_hashed(file.clone(), name),
            None => ForeignFile::open_as(&self.path, name),
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.in_place.is_none()
            && let Err(cause) = std::fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %cause, "failed to remove an upload");
        }
    }
}

fn random_id() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().0
}

fn full_or_io(path: &Path, cause: std::io::Error) -> Error {
    lineate_storage::Error::io("write an upload to", path, cause).into()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::SystemDisk;

    fn with_room_for_two(directory: &Path) -> Uploads {
        let reserve = DiskReserve::new(directory.to_owned(), Arc::new(SystemDisk));
        Uploads::with_capacity(directory.to_owned(), reserve, 2)
    }

    async fn upload(uploads: &Uploads, hold: Option<u64>) -> Result<u64> {
        let mut sink = uploads.begin(TimestampUs(0)).await?;
        if let Some(hold) = hold {
            sink.hold_by(hold);
        }
        Ok(sink.finish().await?.id)
    }

    #[tokio::test]
    async fn a_new_upload_evicts_the_oldest_one_that_is_not_held() {
        let directory = tempfile::tempdir().expect("a directory");
        let uploads = with_room_for_two(directory.path());
        let held = upload(&uploads, Some(uploads.hold())).await.expect("uploads");
        let abandoned = upload(&uploads, None).await.expect("uploads");
        let new = upload(&uploads, None).await.expect("uploads");
        assert!(matches!(uploads.take(abandoned), Err(Error::NoUpload { .. })));
        assert!(new.abs_diff(abandoned) > 1_000, "one id does not tell the next");

        let in_use = uploads.take(new).expect("is kept");
        let refusal = upload(&uploads, None).await.expect_err("one is held, and one is in use");
        assert_eq!(refusal.to_string(), "too many uploads (limit 2); retry later");
        assert!(in_use.path().exists() && uploads.take(held).is_ok());
    }

    #[tokio::test]
    async fn a_file_in_place_is_not_removed_and_must_not_change() {
        let directory = tempfile::tempdir().expect("a directory");
        let (uploads, path) = (with_room_for_two(directory.path()), directory.path().join("rows.csv"));
        std::fs::write(&path, "a,b\n1,2\n").expect("writes");
        let added = uploads.add_in_place(vec![path.clone()], TimestampUs(0), |_| ()).await.expect("hashes");
        assert_eq!((added[0].hash, added[0].bytes), (Hash::of(b"a,b\n1,2\n"), 8));
        let upload = uploads.take(added[0].id).expect("is kept");
        let format = || upload.open("rows.csv").expect("opens").format();
        format().expect("is read");
        std::fs::write(&path, "a,b\n1,3\n").expect("writes");
        let error = format().expect_err("has changed").to_string();
        assert!(error.contains("has changed while it was read"), "{error}");
        drop(upload);
        assert_eq!((uploads.count(), path.exists()), (0, true));
    }

    #[tokio::test]
    async fn a_released_hold_leaves_nothing_even_of_a_late_upload() {
        let directory = tempfile::tempdir().expect("a directory");
        let uploads = with_room_for_two(directory.path());
        let hold = uploads.hold();
        upload(&uploads, Some(hold)).await.expect("uploads");
        let mut late = uploads.begin(TimestampUs(0)).await.expect("begins");
        late.hold_by(hold);
        uploads.release(hold);
        late.finish().await.expect("finishes");
        assert_eq!((uploads.count(), directory.path().read_dir().expect("is listed").count()), (0, 0));

        let sent_again = upload(&uploads, Some(hold)).await.expect("uploads");
        assert!(uploads.take(sent_again).is_ok(), "an unknown hold is ignored");
    }

    #[tokio::test]
    async fn an_erasure_removes_abandoned_uploads_and_spares_running_loads() {
        let directory = tempfile::tempdir().expect("a directory");
        let reserve = DiskReserve::new(directory.path().to_owned(), Arc::new(SystemDisk));
        let uploads = Uploads::new(directory.path().to_owned(), reserve);
        let start = Instant::now();
        let abandoned = upload(&uploads, None).await.expect("uploads");
        let fresh = upload(&uploads, None).await.expect("uploads");
        let held = upload(&uploads, Some(uploads.hold())).await.expect("uploads");
        assert!(uploads.remove_abandoned_before(0, Instant::now() + ERASURE_GRACE), "nothing was erased");
        assert!(!uploads.remove_abandoned_before(1, start), "requests may still come");
        let in_use = uploads.take(fresh).expect("is kept");
        let later = upload(&uploads, None).await.expect("uploads");

        assert!(uploads.remove_abandoned_before(1, Instant::now() + ERASURE_GRACE));
        assert_eq!(directory.path().read_dir().expect("is listed").count(), 3);
        assert!(matches!(uploads.take(abandoned), Err(Error::NoUpload { .. })));
        assert!(in_use.path().exists() && uploads.take(held).is_ok() && uploads.take(later).is_ok());
    }

    #[tokio::test]
    async fn an_unused_upload_is_removed_although_no_other_begins() {
        let directory = tempfile::tempdir().expect("a directory");
        let reserve = DiskReserve::new(directory.path().to_owned(), Arc::new(SystemDisk));
        let uploads = Arc::new(Uploads::new(directory.path().to_owned(), reserve));
        for begun in [0, 1] {
            uploads.begin(TimestampUs(begun)).await.expect("begins").finish().await.expect("finishes");
        }
        let expiry =
            uploads.clone().run_expiry(|| TimestampUs(limits::UPLOAD_US), || 0, CancellationToken::new());
        assert!(expiry.now_or_never().is_none(), "it goes on");
        assert_eq!(directory.path().read_dir().expect("is listed").count(), 1);
    }
}
