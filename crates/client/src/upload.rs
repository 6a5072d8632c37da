//! Uploads and atomic loads of files.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{Stream, stream};
use lineate_proto::v1::{
    BackdateReport, BackdateRequest, FillReport, FillRequest, FillValuesReport, FillValuesRequest,
    HoldUploadsRequest, IngestFile, IngestPlan, IngestRequest, LoadReport, OpenSessionRequest, Progress,
    RefreshOutdatedReport, RefreshOutdatedRequest, RefreshReport, RefreshRequest, Session, UploadHold,
    UploadRequest,
};
use lineate_types::limits;
use tokio::{
    fs::File,
    io::{AsyncRead, AsyncReadExt},
    time::{sleep, timeout},
};
use tonic::Streaming;

use crate::{
    Client, Error, IntoView, Result,
    change::Change,
    check_input,
    connect::service,
    retry::Retry,
    work::{follow, follow_again},
};

/// How long an upload may pause. Servers end one that pauses for a minute, but can take longer to write a large file to the disk.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// How long a server may take to begin a hold.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

/// The stream of a hold. It is never read; dropping it cancels the request.
pub(crate) type OpenHold = Mutex<Streaming<UploadHold>>;

/// What to upload.
#[derive(Debug, Clone)]
pub enum UploadSource {
    /// A local file.
    File(PathBuf),
    /// A local file that is known by another name than its path.
    NamedFile {
        /// The path.
        path: PathBuf,
        /// The name, for records and errors.
        name: String,
    },
    /// Bytes in memory, with a name.
    Bytes {
        /// The name, for errors.
        name: String,
        /// The bytes.
        bytes: Bytes,
    },
}

/// An uploaded file. Requests that use it upload it again if the server has lost it.
#[derive(Debug, Clone)]
pub struct Uploaded {
    /// The source of its bytes.
    pub source: UploadSource,
    /// The id of the upload in later requests.
    pub upload_id: String,
    /// BLAKE3 of its bytes, as text.
    pub hash: String,
    /// Its size in bytes.
    pub bytes: u64,
}

impl From<PathBuf> for UploadSource {
    fn from(path: PathBuf) -> Self {
        Self::File(path)
    }
}

impl UploadSource {
    /// Its name, for records and reports.
    pub fn name(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::NamedFile { name, .. } | Self::Bytes { name, .. } => name.clone(),
        }
    }

    /// Its path, if it is a file.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::File(path) | Self::NamedFile { path, .. } => Some(path),
            Self::Bytes { .. } => None,
        }
    }

    fn can_be_read_again(&self) -> bool {
        match self {
            Self::File(path) | Self::NamedFile { path, .. } => {
                path.metadata().is_ok_and(|file| file.is_file())
            }
            Self::Bytes { .. } => true,
        }
    }
}

/// The error that interrupted reading a local file.
type ReadFailure = Arc<Mutex<Option<io::Error>>>;

impl Client {
    /// A client for the uploads of one load with so many files. When it and its clones are dropped, or the process ends, the server removes
    /// the uploads that were not used.
    ///
    /// # Errors
    /// There are too many files.
    pub async fn for_load(&self, files: usize) -> Result<Self> {
        if files > limits::LOAD_FILES {
            return Err(Error::TooManyFiles { files });
        }
        let mut client = self.clone();
        // A single file is used as soon as it has arrived. If the server is unavailable, uploads work without a hold.
        if files > 1
            && let Ok(Some((id, stream))) = timeout(HOLD_TIMEOUT, self.hold_uploads()).await
        {
            client.credentials.upload_hold = id.parse().ok();
            client.upload_hold = Some(Arc::new(Mutex::new(stream)));
        }
        Ok(client)
    }

    /// Begins a hold. Returns its id and its stream.
    async fn hold_uploads(&self) -> Option<(String, Streaming<UploadHold>)> {
        let mut store = service!(self.bulk(), store_client::StoreClient);
        let mut stream = store.hold_uploads(HoldUploadsRequest {}).await.ok()?.into_inner();
        let UploadHold { hold_id } = stream.message().await.ok()??;
        Some((hold_id, stream))
    }

    /// Uploads a file in chunks. Calls `on_bytes` with the number of bytes sent so far. Begins again if the server goes away.
    ///
    /// # Errors
    /// The file cannot be read, or the server rejects it.
    pub async fn upload(
        &self,
        source: UploadSource,
        on_bytes: impl Fn(u64) + Send + 'static,
    ) -> Result<Uploaded> {
        let on_bytes = Arc::new(Mutex::new(on_bytes));
        let retry = self.retry().patient();
        let mut failures = retry.begin();
        loop {
            let on_bytes = on_bytes.clone();
            let report = move |sent| on_bytes.lock().unwrap_or_else(PoisonError::into_inner)(sent);
            match self.upload_once(source.clone(), report).await {
                // A pipe can be read only once.
                Err(error) if source.can_be_read_again() => {
                    retry.pause_or_fail(&mut failures, error).await?;
                }
                uploaded => return uploaded,
            }
        }
    }

    /// As [`Self::upload`], but fails if the server goes away.
    async fn upload_once(
        &self,
        source: UploadSource,
        on_bytes: impl Fn(u64) + Send + 'static,
    ) -> Result<Uploaded> {
        let reader: Box<dyn AsyncRead + Send + Unpin> = match &source {
            UploadSource::File(path) | UploadSource::NamedFile { path, .. } => {
                check_input(path)?;
                Box::new(File::open(path).await.map_err(|cause| unreadable(path, cause))?)
            }
            UploadSource::Bytes { bytes, .. } => Box::new(io::Cursor::new(bytes.clone())),
        };
        let failure = ReadFailure::default();
        let sent = Arc::new(AtomicU64::new(0));
        let counted = sent.clone();
        let requests = chunks(reader, failure.clone(), move |bytes| {
            counted.store(bytes, Ordering::Relaxed);
            on_bytes(bytes);
        });
        let bulk = self.bulk();
        let mut store = service!(bulk, store_client::StoreClient);
        let reply = tokio::select! {
            reply = store.upload(requests) => reply.map_err(Error::from),
            () = self.silence(bulk.choice) => Err(Error::lost("the server does not answer")),
            () = stalled(&sent) => Err(Error::lost("the server took no data for five minutes")),
        };
        // A local read error explains more than the server's error about the interrupted stream.
        if let Some(cause) = failure.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Err(match source {
                UploadSource::File(path) | UploadSource::NamedFile { path, .. } => unreadable(&path, cause),
                UploadSource::Bytes { name, .. } => unreadable(&PathBuf::from(name), cause),
            });
        }
        let reply = reply?.into_inner();
        Ok(Uploaded { source, upload_id: reply.upload_id, hash: reply.hash, bytes: reply.bytes })
    }

    /// Loads uploaded files into a view as one atomic change. The files keep the names of their sources.
    ///
    /// # Errors
    /// The files do not fit the view, or the server is unavailable. Nothing is loaded then.
    pub async fn ingest(
        &self,
        into: impl Into<IntoView>,
        files: Vec<Uploaded>,
        again: bool,
        on_progress: impl FnMut(Progress),
    ) -> Result<LoadReport> {
        let IntoView { view, columns, strict } = into.into();
        let request = IngestRequest { view, columns, strict, again, ..IngestRequest::default() };
        self.load_files(request, files, on_progress).await
    }

    /// As [`Self::ingest`]. Fills in the files and the position of the request. If that has a name in `once`, the view takes only one
    /// load of this name. [`IngestRequest::with_past`] says what its corrections do to earlier labels.
    ///
    /// # Errors
    /// As [`Self::ingest`].
    pub async fn load_files(
        &self,
        mut request: IngestRequest,
        mut files: Vec<Uploaded>,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<LoadReport> {
        request.files =
            files.iter().map(|file| IngestFile { upload_id: String::new(), ..named(file) }).collect();
        (request.view, request.run) = (self.reference(&request.view), self.run(&request.run));
        if !request.replace.is_empty() && request.replace != "all" {
            request.replace = self.node(&request.replace);
        }
        let mut change = Change::new(self, "ingest", &request)?.streamed();
        loop {
            request.position = change.position().await?;
            request.files = files.iter().map(named).collect();
            match self.load(request.clone(), &mut on_progress).await {
                Ok(report) => return Ok(report),
                Err(error) => change.again(error, &mut files).await?,
            }
        }
    }

    async fn load(&self, request: IngestRequest, on_progress: impl FnMut(Progress)) -> Result<LoadReport> {
        follow(service!(self, store_client::StoreClient).ingest(request), on_progress).await
    }

    /// Returns what [`Self::load_files`] would do, and changes nothing.
    ///
    /// # Errors
    /// As [`Self::ingest`].
    pub async fn plan_ingest(
        &self,
        mut request: IngestRequest,
        mut files: Vec<Uploaded>,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<IngestPlan> {
        (request.view, request.run) = (self.reference(&request.view), self.run(&request.run));
        let mut attempts = Change::new(self, "plan", &request)?.streamed().planned(true);
        loop {
            request.files = files.iter().map(named).collect();
            let mut store = service!(self, store_client::StoreClient);
            match follow(store.plan_ingest(request.clone()), &mut on_progress).await {
                Ok(plan) => return Ok(plan),
                Err(error) => attempts.again(error, &mut files).await?,
            }
        }
    }

    /// Sets features in rows that a view has, from uploaded files with keys, times and these features. Fills in the files of the request.
    /// Can be repeated.
    ///
    /// # Errors
    /// The files do not fit the view, or the server is unavailable.
    pub async fn fill_values(
        &self,
        mut request: FillValuesRequest,
        mut files: Vec<Uploaded>,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<FillValuesReport> {
        (request.view, request.run) = (self.reference(&request.view), self.run(&request.run));
        let mut attempts = Change::new(self, "fill", &request)?.streamed().idempotent();
        loop {
            request.files = files.iter().map(named).collect();
            let mut store = service!(self, store_client::StoreClient);
            match follow(store.fill_values(request.clone()), &mut on_progress).await {
                Ok(report) => return Ok(report),
                Err(error) => attempts.again(error, &mut files).await?,
            }
        }
    }

    /// Fills a version of a view with rows that it lacks: of one earlier version, of another view, or of all earlier versions. Can be
    /// repeated.
    ///
    /// # Errors
    /// The rows do not fit the version, or the server is unavailable.
    pub async fn fill(&self, request: FillRequest, on_progress: impl FnMut(Progress)) -> Result<FillReport> {
        let request = FillRequest { view: self.reference(&request.view), ..request };
        let fill = || {
            let request = request.clone();
            let mut store = service!(self, store_client::StoreClient);
            async move { store.fill(request).await }
        };
        follow_again(&self.retry().patient(), fill, on_progress).await
    }

    /// Lets history that has come into a live view count from its own times. Can be repeated.
    ///
    /// # Errors
    /// The view is not live, or the server is unavailable.
    pub async fn backdate(
        &self,
        request: BackdateRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<BackdateReport> {
        let request = BackdateRequest { view: self.reference(&request.view), ..request };
        let backdate = || {
            let request = request.clone();
            let mut store = service!(self, store_client::StoreClient);
            async move { store.backdate(request).await }
        };
        follow_again(&self.retry().patient(), backdate, on_progress).await
    }

    /// Computes the rows of a derived view for a time, after those of the derived views that it reads. Can be repeated.
    ///
    /// # Errors
    /// The view has no query, the query fails or its result does not fit, or the server is unavailable.
    pub async fn refresh(
        &self,
        request: RefreshRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<RefreshReport> {
        let request = RefreshRequest { view: self.reference(&request.view), ..request };
        let refresh = || {
            let request = request.clone();
            let mut store = service!(self, store_client::StoreClient);
            async move { store.refresh(request).await }
        };
        follow_again(&self.retry().patient(), refresh, on_progress).await
    }

    /// Computes the refreshes again that a withdrawal or late rows have outdated: all of the project, or those of a view, of the derived
    /// views that read it, and of their inputs.
    ///
    /// # Errors
    /// A query fails or its result does not fit, or the server is unavailable. The refreshes before that stay.
    pub async fn refresh_outdated(
        &self,
        view: Option<&str>,
        on_progress: impl FnMut(Progress),
    ) -> Result<RefreshOutdatedReport> {
        let refresh = || {
            let request = RefreshOutdatedRequest {
                project: self.listed(""),
                view: self.reference(view.unwrap_or_default()),
            };
            let mut views = service!(self, derived_views_client::DerivedViewsClient);
            async move { views.refresh_outdated(request).await }
        };
        follow_again(&self.retry().patient(), refresh, on_progress).await
    }

    /// Opens a session, or starts the next epoch of one. Requests of earlier epochs are then rejected.
    ///
    /// # Errors
    /// The session is unknown or belongs to another principal, or the server is unavailable.
    pub async fn open_session(&self, session_id: Option<u64>) -> Result<Session> {
        self.open_session_by(&self.retry(), session_id).await
    }

    /// As [`Self::open_session`], with other retries.
    pub(crate) async fn open_session_by(&self, retry: &Retry, session_id: Option<u64>) -> Result<Session> {
        retry
            .read(|attempt| {
                let mut store = service!(attempt, store_client::StoreClient);
                // Running this twice leaves an unused session or epoch. The server evicts old sessions.
                async move { store.open_session(OpenSessionRequest { session_id }).await }
            })
            .await
    }
}

fn named(file: &Uploaded) -> IngestFile {
    IngestFile { upload_id: file.upload_id.clone(), name: file.source.name(), hash: file.hash.clone() }
}

/// Completes when no further bytes are sent for a while.
async fn stalled(sent: &AtomicU64) {
    loop {
        let before = sent.load(Ordering::Relaxed);
        sleep(LONGEST_PAUSE).await;
        if sent.load(Ordering::Relaxed) == before {
            return;
        }
    }
}

fn unreadable(path: &std::path::Path, source: io::Error) -> Error {
    Error::File { path: path.to_owned(), source }
}

/// Splits a reader into chunks. The last one is marked as such, and is missing after a read error.
fn chunks(
    reader: Box<dyn AsyncRead + Send + Unpin>,
    failure: ReadFailure,
    on_bytes: impl Fn(u64) + Send + 'static,
) -> impl Stream<Item = UploadRequest> + Send + 'static {
    let start = Some((reader, 0_u64, on_bytes));
    stream::unfold(start, move |state| {
        let failure = failure.clone();
        async move {
            let (mut reader, mut sent, on_bytes) = state?;
            let mut chunk = BytesMut::with_capacity(limits::CHUNK_BYTES);
            let last = loop {
                match reader.read_buf(&mut chunk).await {
                    Ok(0) => break true,
                    Ok(_) if chunk.len() >= limits::CHUNK_BYTES => break false,
                    Ok(_) => {}
                    Err(cause) => {
                        *failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(cause);
                        return None;
                    }
                }
            };
            sent += chunk.len() as u64;
            on_bytes(sent);
            let request = UploadRequest { chunk: chunk.freeze(), last };
            Some((request, (!last).then_some((reader, sent, on_bytes))))
        }
    })
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    async fn requests(
        reader: impl AsyncRead + Send + Unpin + 'static,
    ) -> (Vec<UploadRequest>, Option<io::Error>) {
        let failure = ReadFailure::default();
        let all = chunks(Box::new(reader), failure.clone(), |_| ()).collect().await;
        let failed = failure.lock().expect("not poisoned").take();
        (all, failed)
    }

    #[tokio::test]
    async fn only_the_last_chunk_says_so_and_no_byte_is_lost() {
        for length in [0, 1, limits::CHUNK_BYTES, limits::CHUNK_BYTES + 1, 3 * limits::CHUNK_BYTES] {
            let bytes: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
            let (requests, failed) = requests(io::Cursor::new(bytes.clone())).await;
            assert!(failed.is_none());
            let joined: Vec<u8> = requests.iter().flat_map(|request| request.chunk.to_vec()).collect();
            assert_eq!(joined, bytes);
            assert_eq!(requests.iter().filter(|request| request.last).count(), 1);
            assert!(requests.last().is_some_and(|request| request.last));
            assert!(requests.iter().all(|request| request.chunk.len() <= limits::CHUNK_BYTES));
        }
    }

    #[tokio::test]
    async fn a_file_that_breaks_while_read_is_never_called_complete() {
        struct Broken;
        impl AsyncRead for Broken {
            fn poll_read(
                self: std::pin::Pin<&mut Self>,
                _: &mut std::task::Context<'_>,
                _: &mut tokio::io::ReadBuf<'_>,
            ) -> std::task::Poll<io::Result<()>> {
                std::task::Poll::Ready(Err(io::Error::other("disk on fire")))
            }
        }
        let (requests, failed) = requests(io::Cursor::new(vec![7; 10]).chain(Broken)).await;
        assert!(requests.iter().all(|request| !request.last));
        assert!(failed.is_some());
    }
}
