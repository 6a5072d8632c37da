//! An engine for the kernel that only reads, and only below one prefix of one store.
//!
//! The log of a table can name any URL. The default engine would ignore its host, or fetch it with a client of its own if it looks
//! presigned. So every URL is checked here, and replaced by one of the store, before that engine sees it.

use std::{io::ErrorKind, num::NonZero, path::PathBuf, sync::Arc};

use bytes::Bytes;
use delta_kernel::{
    Engine, EngineData, EvaluationHandler, FileDataReadResultIterator, FileMeta, FileSize, FileSlice,
    FilteredEngineData, JsonHandler, KernelError, KernelResult, KernelResultIterator,
    KernelResultIteratorStatic, ParquetFooter, ParquetHandler, PredicateRef, StorageHandler,
    engine::arrow_data::ArrowEngineData, schema::SchemaRef,
};
use delta_kernel_default_engine::{
    DefaultEngine, DefaultEngineBuilder,
    executor::{TaskExecutor, tokio::TokioBackgroundExecutor},
};
use futures::{StreamExt, TryStreamExt};
use object_store::{ObjectMeta, ObjectStore, local::LocalFileSystem, path::Path};
use url::Url;

use super::data_file;

/// What the kernel is told the store is. With `file:`, it would resolve links before they are checked.
const ROOT: &str = "delta://store/";
/// The log entries that are read at the same time.
const READ_AHEAD: NonZero<usize> = NonZero::new(8).expect("invariant: 8 is not zero");

/// What may be read.
pub(super) struct Bounds {
    pub(super) prefix: Path,
    /// The URL of the store. Without it, only the path of an absolute URL is checked.
    pub(super) url: Option<Url>,
    /// The canonical directory of the prefix, if symbolic links must not lead out of it.
    pub(super) directory: Option<PathBuf>,
}

/// The engine. Cheap to clone.
#[derive(Clone)]
pub(super) struct Confined(Arc<Storage>);

struct Storage {
    store: Arc<dyn ObjectStore>,
    bounds: Bounds,
    engine: DefaultEngine<TokioBackgroundExecutor>,
    /// A thread of its own, so that decoding does not delay the requests of a server.
    executor: Arc<TokioBackgroundExecutor>,
}

impl Confined {
    pub(super) fn new(store: Arc<dyn ObjectStore>, bounds: Bounds) -> Self {
        let executor = Arc::new(TokioBackgroundExecutor::new());
        let builder = DefaultEngineBuilder::new(store.clone()).with_task_executor(executor.clone());
        let engine = builder.with_buffer_size(READ_AHEAD).build();
        Self(Arc::new(Storage { store, bounds, engine, executor }))
    }

    /// Reads some columns of a file with rows or changes of the table.
    pub(super) fn read_data_file(
        &self,
        file: &FileMeta,
        schema: SchemaRef,
    ) -> KernelResult<KernelResultIteratorStatic<ArrowEngineData>> {
        let path = self.0.bounds.check(&file.location)?;
        let executor = self.0.executor.clone();
        let mut unread =
            Some(executor.block_on(data_file::open(self.0.store.clone(), path, file.size, schema))?);
        Ok(Box::new(std::iter::from_fn(move || {
            // The executor has to own the stream while it reads a batch.
            let mut batches = unread.take()?;
            let (batch, rest) = executor.block_on(async move { (batches.next().await, batches) });
            unread = batch.is_some().then_some(rest);
            batch
        })))
    }
}

impl Engine for Confined {
    fn evaluation_handler(&self) -> Arc<dyn EvaluationHandler> {
        self.0.engine.evaluation_handler()
    }

    fn storage_handler(&self) -> Arc<dyn StorageHandler> {
        self.0.clone()
    }

    fn json_handler(&self) -> Arc<dyn JsonHandler> {
        self.0.clone()
    }

    fn parquet_handler(&self) -> Arc<dyn ParquetHandler> {
        self.0.clone()
    }
}

impl Bounds {
    /// The path of a URL in the store.
    fn check(&self, url: &Url) -> KernelResult<Path> {
        let path = Path::from_url_path(url.path())?;
        let is_in_store =
            url.as_str().starts_with(ROOT) || self.url.as_ref().is_none_or(|own| is_same_store(own, url));
        if is_in_store && path.prefix_matches(&self.prefix) && !self.leads_out(&path)? {
            return Ok(path);
        }
        let allowed =
            if self.url.is_some() { "the `url` of the connection" } else { "the directory of the table" };
        Err(KernelError::InvalidTableLocation(format!(
            "`{path}` leads outside of {allowed}, and is not read"
        )))
    }

    fn leads_out(&self, path: &Path) -> KernelResult<bool> {
        let Some(directory) = &self.directory else { return Ok(false) };
        match LocalFileSystem::new().path_to_filesystem(path)?.canonicalize() {
            Ok(target) => Ok(!target.starts_with(directory)),
            Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(false),
            Err(cause) => Err(KernelError::IOError(cause)),
        }
    }
}

impl Storage {
    fn checked(&self, url: &Url) -> KernelResult<Url> {
        self.bounds.check(url).map(|path| url_of(&path))
    }

    fn checked_file(&self, file: &FileMeta) -> KernelResult<FileMeta> {
        Ok(FileMeta {
            location: self.checked(&file.location)?,
            last_modified: file.last_modified,
            size: file.size,
        })
    }

    fn checked_files(&self, files: &[FileMeta]) -> KernelResult<Vec<FileMeta>> {
        files.iter().map(|file| self.checked_file(file)).collect()
    }
}

impl StorageHandler for Storage {
    // The default engine would take the order of a local listing for granted, and misreads `%` in the name of a directory.
    fn list_from(&self, url: &Url) -> KernelResult<KernelResultIteratorStatic<FileMeta>> {
        let (directory, offset) = (self.bounds.check(&url.join(".")?)?, Path::from_url_path(url.path())?);
        let (store, may_have_links) = (self.store.clone(), self.bounds.directory.is_some());
        let mut objects = self.executor.block_on(list(store, directory, offset, may_have_links))?;
        objects.sort_unstable_by(|one, other| one.location.cmp(&other.location));
        Ok(Box::new(objects.into_iter().map(|object| -> KernelResult<FileMeta> {
            let last_modified = object.last_modified.timestamp_millis();
            Ok(FileMeta { location: url_of(&object.location), last_modified, size: object.size })
        })))
    }

    fn read_files(&self, files: Vec<FileSlice>) -> KernelResult<KernelResultIteratorStatic<Bytes>> {
        let checked = files.into_iter().map(|(url, range)| self.checked(&url).map(|url| (url, range)));
        self.engine.storage_handler().read_files(checked.collect::<KernelResult<Vec<_>>>()?)
    }

    fn head(&self, url: &Url) -> KernelResult<FileMeta> {
        self.engine.storage_handler().head(&self.checked(url)?)
    }

    fn copy_atomic(&self, _: &Url, _: &Url) -> KernelResult<()> {
        Err(read_only())
    }

    fn put(&self, _: &Url, _: Bytes, _: bool) -> KernelResult<()> {
        Err(read_only())
    }

    fn delete(&self, _: &Url) -> KernelResult<()> {
        Err(read_only())
    }
}

impl JsonHandler for Storage {
    fn parse_json(&self, texts: Box<dyn EngineData>, schema: SchemaRef) -> KernelResult<Box<dyn EngineData>> {
        self.engine.json_handler().parse_json(texts, schema)
    }

    fn read_json_files(
        &self,
        files: &[FileMeta],
        schema: SchemaRef,
        predicate: Option<PredicateRef>,
    ) -> KernelResult<FileDataReadResultIterator> {
        self.engine.json_handler().read_json_files(&self.checked_files(files)?, schema, predicate)
    }

    fn write_json_file(
        &self,
        _: &Url,
        _: KernelResultIterator<'_, FilteredEngineData>,
        _: bool,
    ) -> KernelResult<FileSize> {
        Err(read_only())
    }
}

impl ParquetHandler for Storage {
    fn read_parquet_files(
        &self,
        files: &[FileMeta],
        schema: SchemaRef,
        predicate: Option<PredicateRef>,
    ) -> KernelResult<FileDataReadResultIterator> {
        self.engine.parquet_handler().read_parquet_files(&self.checked_files(files)?, schema, predicate)
    }

    fn read_parquet_footer(&self, file: &FileMeta) -> KernelResult<ParquetFooter> {
        self.engine.parquet_handler().read_parquet_footer(&self.checked_file(file)?)
    }

    fn write_parquet_file(
        &self,
        _: Url,
        _: KernelResultIteratorStatic<Box<dyn EngineData>>,
    ) -> KernelResult<FileSize> {
        Err(read_only())
    }
}

/// The URL by which the kernel knows a path of the store.
pub(super) fn url_of(path: &Path) -> Url {
    let mut url = Url::parse(ROOT).expect("invariant: it has a scheme, a host and a path");
    if let Ok(mut segments) = url.path_segments_mut() {
        segments.pop_if_empty().extend(path.parts());
    }
    url
}

async fn list(
    store: Arc<dyn ObjectStore>,
    directory: Path,
    offset: Path,
    may_have_links: bool,
) -> object_store::Result<Vec<ObjectMeta>> {
    if !may_have_links {
        return store.list_with_offset(Some(&directory), &offset).try_collect().await;
    }
    // A recursive listing would follow them.
    let listed = store.list_with_delimiter(Some(&directory)).await?;
    Ok(listed.objects.into_iter().filter(|object| object.location > offset).collect())
}

fn is_same_store(own: &Url, other: &Url) -> bool {
    match (own.scheme(), other.scheme()) {
        ("az", "abfs" | "abfss") => own.host_str() == Some(other.username()),
        ("s3", "s3a") => own.host_str() == other.host_str(),
        (scheme, other_scheme) => scheme == other_scheme && own.host_str() == other.host_str(),
    }
}

fn read_only() -> KernelError {
    KernelError::Unsupported("a source never writes to its table".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_below_the_prefix_of_the_same_store_are_read() {
        let prefix = Path::parse("100% lake").expect("is a path");
        let table = url_of(&Path::parse("100% lake/t/x").expect("is a path"));
        let bounds = Bounds { prefix, url: Url::parse("s3://bucket/lake").ok(), directory: None };
        for (named, expected) in [
            ("day=a%253Ab/part.parquet", Some("100% lake/t/day=a%3Ab/part.parquet")),
            ("../u/part.parquet", Some("100% lake/u/part.parquet")),
            ("s3a://bucket/100%25%20lake/part.parquet", Some("100% lake/part.parquet")),
            ("../../part.parquet", None),
            ("..%2F..%2Fpart.parquet", None),
            ("/100%25%20lakes/part.parquet", None),
            ("s3://other/100%25%20lake/part.parquet", None),
            ("https://bucket/100%25%20lake/part.parquet?X-Amz-Signature=1", None),
        ] {
            let path = bounds.check(&table.join(named).expect("is a URL")).ok();
            assert_eq!(path.map(|path| path.to_string()).as_deref(), expected, "{named}");
        }
    }
}
