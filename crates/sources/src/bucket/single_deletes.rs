//! S3, also for stores that lack `DeleteObjects`. The client has no other way to delete, and erased rows must not stay.

use std::{fmt, time::Duration};

use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, aws::AmazonS3, path::Path,
    signer::Signer,
};
use reqwest::{Client, Method, StatusCode, redirect::Policy};

/// How long `DeleteObjects` may take. The client repeats it after `501 Not Implemented`, for longer than a deletion has.
const PATIENCE: Duration = Duration::from_secs(5);
/// The most objects of one `DeleteObjects`.
const BATCH: usize = 1_000;
const SIGNED_FOR: Duration = Duration::from_secs(60);

/// Deletes objects one by one if they cannot be deleted together.
#[derive(Debug)]
pub(super) struct SingleDeletes(pub(super) AmazonS3);

async fn delete(store: &AmazonS3, paths: Vec<Path>) -> Result<Vec<Path>> {
    let together = store.delete_stream(stream::iter(paths.clone()).map(Ok).boxed()).try_collect();
    if let Ok(Ok(deleted)) = tokio::time::timeout(PATIENCE, together).await {
        return Ok(deleted);
    }
    // The address has the signature.
    let failed = |cause: reqwest::Error| Error::Generic { store: "S3", source: cause.without_url().into() };
    let client = Client::builder().redirect(Policy::none()).build().map_err(failed)?;
    for path in &paths {
        let address = store.signed_url(Method::DELETE, path, SIGNED_FOR).await?;
        let status = client.delete(address).send().await.map_err(failed)?.status();
        if !status.is_success() && status != StatusCode::NOT_FOUND {
            let source = format!("deleting was answered with {status}").into();
            return Err(match status {
                StatusCode::FORBIDDEN => Error::PermissionDenied { path: path.to_string(), source },
                _ => Error::Generic { store: "S3", source },
            });
        }
    }
    Ok(paths)
}

impl fmt::Display for SingleDeletes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait::async_trait]
impl ObjectStore for SingleDeletes {
    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.0.clone();
        let batches = paths.try_chunks(BATCH).map_err(|partial| partial.1).and_then(move |paths| {
            let store = store.clone();
            async move { delete(&store, paths).await }
        });
        batches.map_ok(|deleted| stream::iter(deleted).map(Ok)).try_flatten().boxed()
    }

    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.0.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.0.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.get_opts(path, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.copy_opts(from, to, options).await
    }
}
