//! S3, also for stores that lack `DeleteObjects`. The client does not find that out by itself, and erased rows must not stay.

use std::{fmt, time::Duration};

use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    aws::{AmazonS3, AmazonS3Builder},
    path::Path,
};

/// How long `DeleteObjects` may take. The client repeats it after an error of the server, for longer than a deletion has.
const PATIENCE: Duration = Duration::from_secs(5);
/// The most objects of one `DeleteObjects`.
const BATCH: usize = 1_000;

/// Deletes objects one by one if they cannot be deleted together.
#[derive(Debug, Clone)]
pub(super) struct SingleDeletes {
    store: AmazonS3,
    /// The same bucket, with a request for each deletion.
    one_by_one: AmazonS3,
}

impl SingleDeletes {
    pub(super) fn new(builder: AmazonS3Builder) -> Result<Self> {
        let store = builder.clone().build()?;
        let one_by_one = builder.with_credentials(store.credentials().clone()).with_disable_bulk_delete(true);
        Ok(Self { store, one_by_one: one_by_one.build()? })
    }

    async fn delete_batch(self, paths: Vec<Path>) -> Result<Vec<Path>> {
        let all = || stream::iter(paths.clone()).map(Ok).boxed();
        let together = self.store.delete_stream(all()).try_collect();
        if let Ok(Ok(deleted)) = tokio::time::timeout(PATIENCE, together).await {
            return Ok(deleted);
        }
        let mut deletions = self.one_by_one.delete_stream(all());
        while let Some(deleted) = deletions.next().await {
            match deleted {
                Ok(_) | Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(paths)
    }
}

impl fmt::Display for SingleDeletes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

#[async_trait::async_trait]
impl ObjectStore for SingleDeletes {
    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let bucket = self.clone();
        let batches = paths.try_chunks(BATCH).map_err(|partial| partial.1);
        let batches = batches.and_then(move |paths| bucket.clone().delete_batch(paths));
        batches.map_ok(|deleted| stream::iter(deleted).map(Ok)).try_flatten().boxed()
    }

    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.store.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.store.get_opts(path, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}
