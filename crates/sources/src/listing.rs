//! Lists and downloads the files of a connection that match a pattern.

use std::{
    collections::BTreeMap,
    fs::{self, Metadata},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use futures::StreamExt;
use glob::{MatchOptions, Pattern};
use lineate_node::UploadSink;
use lineate_types::{Action, Hash, TimestampUs, phrase};
use object_store::{GetOptions, ObjectMeta, ObjectStore, path::Path as ObjectPath};
use tokio::{io::AsyncReadExt, time::timeout};

use crate::{Connection, bucket, reader::Failure};

/// The most files that a listing keeps, which bounds its memory. A file each minute takes 19 years to reach it.
const MOST_FILES: usize = 10_000_000;
/// How many files are looked at to tell whether a directory is the log of a table.
const LOG_FILES: usize = 1_000;
/// The directories in which tables have their logs.
const LOGS: [&str; 3] = ["_delta_log", ".hoodie", "metadata"];
/// The bytes of one request, which has a time limit.
const PIECE_BYTES: u64 = 8 * 1024 * 1024;
/// How long listing one level of a bucket may take. The client returns it as a whole, so this also bounds its memory.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(60);
/// What S3 and Azure answer for an archived object. The client has no variant for it.
const ARCHIVED_CODES: [&str; 2] = ["<Code>InvalidObjectState</Code>", "<Code>BlobArchived</Code>"];

/// A pattern of files. As in `lineate ingest`, a directory stands for the files below it.
#[derive(Clone)]
pub(crate) struct FilePattern {
    /// The parts before the first wildcard, without the last one.
    directory: String,
    pattern: Pattern,
    since: Option<TimestampUs>,
}

/// Drops the files that a listing does not need while they are listed, so that there can be any number of them.
#[derive(Clone)]
struct ListingFilter {
    pattern: FilePattern,
    has_old_match: bool,
    has_staging: bool,
    has_success_marker: bool,
}

/// Where the files of a connection are.
pub(crate) enum Place {
    /// It is not read through `object_store`, which follows symbolic links out of it.
    Directory(PathBuf),
    Bucket(Arc<dyn ObjectStore>, ObjectPath),
}

/// The files that match a pattern, and what jobs have left beside them.
pub(crate) struct Listing {
    /// Oldest first.
    pub(crate) files: Vec<ListedFile>,
    /// A directory in which an unfinished job collects files that may match.
    pub(crate) staging: Option<String>,
    /// Whether there is a `_SUCCESS`.
    pub(crate) has_success_marker: bool,
}

/// A file as it was listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedFile {
    /// Relative to the connection.
    pub(crate) path: String,
    pub(crate) bytes: u64,
    pub(crate) modified: TimestampUs,
    /// `None` for a local one.
    e_tag: Option<String>,
}

/// What became of the attempt to copy a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DownloadOutcome {
    Complete,
    /// It has changed or vanished since it was listed.
    Outdated,
    /// It cannot be read until a person restores it.
    Archived,
}

impl FilePattern {
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let pattern = Pattern::new(text)
            .map_err(|cause| format!("`{text}` is not a pattern of files: {}", cause.msg))?;
        let literal = text.split(['*', '?', '[']).next().unwrap_or_default();
        Ok(Self {
            directory: literal.rsplit_once('/').map_or("", |(directory, _)| directory).to_owned(),
            pattern,
            since: None,
        })
    }

    /// Lets listings leave out files that were modified before a time. Some stay, to show that the pattern has matched.
    pub(crate) fn since(self, since: Option<TimestampUs>) -> Self {
        Self { since, ..self }
    }

    /// False if no file below a directory can match.
    fn may_match_below(&self, directory: &str) -> bool {
        let below = directory.strip_prefix(self.directory.as_str()).unwrap_or_default();
        let names = directory.split('/').filter(|name| !name.is_empty());
        let parts = self.pattern.as_str().split('/').take_while(|part| *part != "**");
        let differs =
            parts.zip(names).any(|(part, name)| Pattern::new(part).is_ok_and(|part| !part.matches(name)));
        !(differs || below.split('/').any(is_hidden_directory))
    }

    /// A path up to its first name of some kind, if files beside that name can match.
    fn marker_in<'p>(&self, path: &'p str, is_marker: fn(&str) -> bool) -> Option<&'p str> {
        directories_of(path).chain([path]).find(|&start| {
            let (directory, name) = start.rsplit_once('/').unwrap_or(("", start));
            start.len() > self.directory.len() && is_marker(name) && self.may_match_below(directory)
        })
    }

    fn matches(&self, ListedFile { path, bytes, .. }: &ListedFile) -> bool {
        let below = path.get(self.directory.len()..).unwrap_or_default();
        let (directories, name) = below.rsplit_once('/').unwrap_or(("", below));
        // Some tools stand for a directory by an empty object.
        let is_marker = name.ends_with("_$folder$") || (*bytes == 0 && !name.contains('.'));
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        let mut candidates = directories_of(path).chain([path.as_str()]);
        !(name.starts_with(['.', '_']) || is_marker || directories.split('/').any(is_hidden_directory))
            && candidates
                .any(|candidate| !candidate.is_empty() && self.pattern.matches_with(candidate, options))
    }
}

impl ListingFilter {
    fn new(pattern: &FilePattern) -> Self {
        Self { pattern: pattern.clone(), has_old_match: false, has_staging: false, has_success_marker: false }
    }

    fn keeps(&mut self, file: &ListedFile) -> bool {
        let pattern = &self.pattern;
        let is_match = pattern.matches(file);
        if (is_match && pattern.since.is_none_or(|since| file.modified >= since))
            || table_of(&file.path).is_some()
        {
            return true;
        }
        // Of these kinds, it only matters whether there is one.
        let has_one = if is_match {
            &mut self.has_old_match
        } else if pattern.marker_in(&file.path, is_staging).is_some() {
            &mut self.has_staging
        } else if pattern.marker_in(&file.path, |name| name == "_SUCCESS").is_some() {
            &mut self.has_success_marker
        } else {
            return false;
        };
        !std::mem::replace(has_one, true)
    }
}

impl Place {
    pub(crate) async fn of(connection: &Connection) -> Result<Self, Failure> {
        if let Some(directory) = connection.directory() {
            return Ok(Self::Directory(directory));
        }
        let connection = connection.clone();
        let (store, prefix) = blocking(move || connection.open_store()).await?;
        Ok(Self::Bucket(store, prefix))
    }

    /// The files that match a pattern, oldest first.
    pub(crate) async fn list(&self, pattern: &FilePattern) -> Result<Vec<ListedFile>, Failure> {
        Ok(self.list_folder(pattern).await?.files)
    }

    /// Like [`Self::list`], with what jobs have left beside the files.
    pub(crate) async fn list_folder(&self, pattern: &FilePattern) -> Result<Listing, Failure> {
        let filter = Some(ListingFilter::new(pattern));
        let mut files = self.files_below(&pattern.directory, pattern, MOST_FILES + 1, filter).await?;
        if files.len() > MOST_FILES {
            return Err(Failure::Stop(phrase!(
                "more than {MOST_FILES} files match its pattern and its `since`; move loaded ones away or narrow the \
                 pattern, and run {resume}";
                resume = Action::command_resume_source()
            )));
        }
        let mut logs = Vec::new();
        for above in directories_of(&pattern.directory).filter(|_| !pattern.directory.is_empty()) {
            for log in LOGS {
                match self.files_below(&joined(above, log), pattern, LOG_FILES, None).await {
                    // The right to list can be limited to the watched prefix.
                    Err(Failure::Outage(why)) if bucket::is_denied(&why) => {}
                    found => logs.extend(found?),
                }
            }
        }
        let tables: BTreeMap<String, &str> =
            files.iter().chain(&logs).filter_map(|file| table_of(&file.path)).collect();
        let staging =
            files.iter().find_map(|file| pattern.marker_in(&file.path, is_staging)).map(str::to_owned);
        let has_success_marker =
            files.iter().any(|file| pattern.marker_in(&file.path, |name| name == "_SUCCESS").is_some());
        files.retain(|file| pattern.matches(file));
        if let Some(format) =
            files.iter().flat_map(|file| directories_of(&file.path)).find_map(|above| tables.get(above))
        {
            return Err(Failure::Stop(phrase!(
                "its pattern matches files in a table of {format}, whose rows can be deleted or replaced; name other files, or a Delta \
                 table with `delta`, and run {resume}";
                resume = Action::command_resume_source()
            )));
        }
        files.sort_by(|a, b| (a.modified, &a.path).cmp(&(b.modified, &b.path)));
        Ok(Listing { files, staging, has_success_marker })
    }

    /// Copies a file.
    pub(crate) async fn download(
        &self,
        file: &ListedFile,
        sink: &mut UploadSink<'_>,
    ) -> Result<DownloadOutcome, Failure> {
        let failed = |cause: &dyn std::fmt::Display| {
            Failure::outage(format!("`{}` cannot be read: {cause}", file.path))
        };
        let pieces = (0..file.bytes.div_ceil(PIECE_BYTES)).map(|piece| piece * PIECE_BYTES);
        let pieces = pieces.map(|start| start..file.bytes.min(start + PIECE_BYTES));
        match self {
            Self::Directory(root) => {
                let mut opened = match tokio::fs::File::open(root.join(&file.path)).await {
                    Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
                        return Ok(DownloadOutcome::Outdated);
                    }
                    opened => opened.map_err(|cause| failed(&cause))?,
                };
                for piece in pieces {
                    let mut bytes = vec![0; usize::try_from(piece.end - piece.start).unwrap_or_default()];
                    match opened.read_exact(&mut bytes).await {
                        Err(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => {
                            return Ok(DownloadOutcome::Outdated);
                        }
                        read => read.map_err(|cause| failed(&cause))?,
                    };
                    sink.write(bytes.into()).await?;
                }
                let after = opened.metadata().await.map_err(|cause| failed(&cause))?;
                let is_same = ListedFile::local(file.path.clone(), &after).version() == file.version();
                Ok(if is_same { DownloadOutcome::Complete } else { DownloadOutcome::Outdated })
            }
            Self::Bucket(store, root) => {
                let location = location(root, &file.path)?;
                for piece in pieces {
                    let options = GetOptions {
                        if_match: file.e_tag.clone(),
                        range: Some(piece.into()),
                        ..GetOptions::default()
                    };
                    let answer = match store.get_opts(&location, options).await {
                        Err(
                            object_store::Error::NotFound { .. } | object_store::Error::Precondition { .. },
                        ) => return Ok(DownloadOutcome::Outdated),
                        Err(cause) if ARCHIVED_CODES.iter().any(|code| cause.to_string().contains(code)) => {
                            return Ok(DownloadOutcome::Archived);
                        }
                        answer => answer.map_err(|cause| failed(&cause))?,
                    };
                    if answer.meta.size != file.bytes {
                        return Ok(DownloadOutcome::Outdated);
                    }
                    sink.write(answer.bytes().await.map_err(|cause| failed(&cause))?).await?;
                }
                Ok(DownloadOutcome::Complete)
            }
        }
    }

    /// At most so many files below a directory, also hidden ones. Only those that pass the filter count.
    async fn files_below(
        &self,
        directory: &str,
        pattern: &FilePattern,
        most: usize,
        filter: Option<ListingFilter>,
    ) -> Result<Vec<ListedFile>, Failure> {
        let failed = |cause: &dyn std::fmt::Display| format!("its files cannot be listed: {cause}");
        match self {
            Self::Directory(root) => {
                let (root, directory) = (root.clone(), directory.to_owned());
                blocking(move || walk(&root, directory, most, filter).map_err(|cause| failed(&cause))).await
            }
            Self::Bucket(store, root) => {
                let start = location(root, directory)?;
                let listed = objects_below(store.as_ref(), root, start, pattern, most, filter).await;
                listed.map_err(|cause| Failure::outage(failed(&cause)))
            }
        }
    }
}

impl ListedFile {
    /// `None` if the object is not below `root`.
    fn in_bucket(root: &ObjectPath, object: ObjectMeta) -> Option<Self> {
        let path = object.location.as_ref().strip_prefix(root.as_ref())?.trim_start_matches('/').to_owned();
        let modified = TimestampUs(object.last_modified.timestamp_micros());
        Some(Self { path, bytes: object.size, modified, e_tag: object.e_tag })
    }

    fn passes(&self, filter: &mut Option<ListingFilter>) -> bool {
        filter.as_mut().is_none_or(|filter| filter.keeps(self))
    }

    fn local(path: String, metadata: &Metadata) -> Self {
        let age = metadata
            .modified()
            .ok()
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
            .unwrap_or_default();
        let modified = TimestampUs(i64::try_from(age.as_micros()).unwrap_or(i64::MAX));
        Self { path, bytes: metadata.len(), modified, e_tag: None }
    }

    /// What changes when it is overwritten. It has no `/`, so it is not taken for a part of the path.
    pub(crate) fn version(&self) -> String {
        match &self.e_tag {
            Some(e_tag) => {
                format!("{} bytes, ETag {}", self.bytes, e_tag.trim_matches('"').replace('/', "%2F"))
            }
            None => format!("{} bytes, modified {}", self.bytes, self.modified),
        }
    }
}

/// At most so many objects below `start`. The client fails a whole listing for one key that it cannot represent, such as one with `//`.
/// A directory with such a key is left out if the pattern can match nothing in it.
async fn objects_below(
    store: &dyn ObjectStore,
    root: &ObjectPath,
    start: ObjectPath,
    pattern: &FilePattern,
    most: usize,
    mut filter: Option<ListingFilter>,
) -> Result<Vec<ListedFile>, String> {
    let mut objects: Vec<ListedFile> = Vec::new();
    let mut pending = vec![start];
    let mut directories = 0;
    while objects.len() < most
        && let Some(prefix) = pending.pop()
    {
        // Usually the first listing is the only one. It gets a copy of the filter, which must not remember the files of one that fails.
        let listed = list_prefix(store, root, &prefix, most - objects.len(), filter.clone()).await;
        if !matches!(listed, Err(object_store::Error::InvalidPath { .. })) {
            objects.extend(listed.map_err(|cause| cause.to_string())?);
            continue;
        }
        let directory = prefix.as_ref().strip_prefix(root.as_ref()).unwrap_or_default();
        if !pattern.may_match_below(directory.trim_start_matches('/')) {
            continue;
        }
        // Narrow the key down: take the objects of this level, and list each directory by itself.
        let level = match timeout(LEVEL_TIMEOUT, store.list_with_delimiter(Some(&prefix))).await {
            Ok(Ok(level)) => level,
            Ok(Err(object_store::Error::InvalidPath { source })) => {
                return Err(format!("{source}; rename the objects with this path, or narrow the pattern"));
            }
            Ok(Err(cause)) => return Err(cause.to_string()),
            Err(_) => return Err(format!("listing `{prefix}` takes too long; narrow the pattern")),
        };
        directories += level.common_prefixes.len();
        if directories > MOST_FILES {
            return Err(format!("there are more than {MOST_FILES} directories; narrow the pattern"));
        }
        for object in level.objects {
            objects.extend(ListedFile::in_bucket(root, object).filter(|file| file.passes(&mut filter)));
        }
        // The client reads the prefix `/` as the top of the bucket.
        pending.extend(level.common_prefixes.into_iter().filter(|below| *below != prefix));
    }
    objects.truncate(most);
    Ok(objects)
}

/// At most so many objects below a prefix that pass a filter. The client fetches them a page at a time.
async fn list_prefix(
    store: &dyn ObjectStore,
    root: &ObjectPath,
    prefix: &ObjectPath,
    most: usize,
    mut filter: Option<ListingFilter>,
) -> object_store::Result<Vec<ListedFile>> {
    let mut objects = store.list(Some(prefix));
    let mut files: Vec<ListedFile> = Vec::new();
    while files.len() < most
        && let Some(object) = objects.next().await
    {
        files.extend(ListedFile::in_bucket(root, object?).filter(|file| file.passes(&mut filter)));
    }
    Ok(files)
}

/// A hash of the paths and versions of files, in their order.
pub(crate) fn hash_of_files(files: &[ListedFile]) -> Hash {
    files.iter().fold(Hash::of(b""), |before, file| {
        Hash::of(format!("{before} {}/{}", file.path, file.version()).as_bytes())
    })
}

/// Whether Spark, Hadoop or Hive keep the output of a running job in a directory of this name.
fn is_staging(name: &str) -> bool {
    name == "_temporary" || name.starts_with(".spark-staging-") || name.starts_with(".hive-staging")
}

/// A partition such as `_day=1` is not hidden.
fn is_hidden_directory(name: &str) -> bool {
    name.starts_with('.') || (name.starts_with('_') && !name.contains('='))
}

/// Like [`Place::files_below`], without following symbolic links. Blocks.
fn walk(
    root: &Path,
    directory: String,
    most: usize,
    mut filter: Option<ListingFilter>,
) -> io::Result<Vec<ListedFile>> {
    let naming = |path: &str, cause: io::Error| io::Error::new(cause.kind(), format!("`{path}`: {cause}"));
    fs::read_dir(root)
        .map_err(|cause| io::Error::new(cause.kind(), format!("the directory of its connection: {cause}")))?;
    let is_gone =
        |cause: &io::Error| matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    if directories_of(&directory)
        .chain([directory.as_str()])
        .any(|path| !path.is_empty() && root.join(path).is_symlink())
    {
        return Ok(Vec::new());
    }
    let (mut files, mut pending, mut directories) = (Vec::new(), vec![directory], 0);
    while let Some(directory) = pending.pop() {
        let is_hidden = directory.split('/').any(|part| part.starts_with(['.', '_']) || part == "lost+found");
        let entries = match fs::read_dir(root.join(&directory)) {
            Err(cause)
                if is_gone(&cause) || (is_hidden && cause.kind() == io::ErrorKind::PermissionDenied) =>
            {
                continue;
            }
            entries => entries.map_err(|cause| naming(&directory, cause))?,
        };
        for entry in entries {
            let entry = entry.map_err(|cause| naming(&directory, cause))?;
            let name = entry.file_name().into_string();
            let name = name
                .map_err(|_| naming(&directory, io::Error::other("a name in it is not UTF-8; rename it")))?;
            let path = joined(&directory, &name);
            match entry.metadata() {
                Ok(metadata) if metadata.is_file() => {
                    let file = ListedFile::local(path, &metadata);
                    if file.passes(&mut filter) {
                        files.push(file);
                    }
                }
                Ok(metadata) if metadata.is_dir() => {
                    // It is empty while its job computes, so it is listed like a hidden file.
                    if is_staging(&name) {
                        files.push(ListedFile::local(path.clone(), &metadata));
                    }
                    directories += 1;
                    pending.push(path);
                }
                Err(cause) if !is_gone(&cause) => return Err(naming(&path, cause)),
                _ => {}
            }
            if directories > MOST_FILES {
                return Err(io::Error::other(format!(
                    "there are more than {MOST_FILES} directories; narrow the pattern"
                )));
            }
            if files.len() == most {
                return Ok(files);
            }
        }
    }
    Ok(files)
}

/// The directories above a path, from the empty one on.
fn directories_of(path: &str) -> impl Iterator<Item = &str> {
    [""].into_iter().chain(path.match_indices('/').filter_map(|(end, _)| path.get(..end)))
}

/// If a file is in the log of a table, returns the directory of the table and its format.
fn table_of(path: &str) -> Option<(String, &'static str)> {
    let (directory, name) = path.rsplit_once('/')?;
    let (table, log) = directory.rsplit_once('/').unwrap_or(("", directory));
    let is_numbered =
        || name.strip_prefix('v').unwrap_or(name).starts_with(|first: char| first.is_ascii_digit());
    let format = match log {
        "_delta_log" => "Delta Lake",
        ".hoodie" => "Hudi",
        "metadata" if name.ends_with(".metadata.json") && is_numbered() => "Iceberg",
        _ => return None,
    };
    Some((table.to_owned(), format))
}

fn joined(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

fn location(root: &ObjectPath, path: &str) -> Result<ObjectPath, Failure> {
    ObjectPath::parse(joined(root.as_ref(), path)).map_err(|cause| Failure::outage(cause.to_string()))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|cause| Err(cause.to_string()))
        .map_err(Failure::outage)
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_only_ruled_out_if_nothing_in_it_can_match() {
        for (pattern, directory, expected) in [
            ("t/*.csv", "t", true),
            ("t/*.csv", "t/logs", false),
            ("t/*.csv", "t/out.csv/a", true),
            ("t/**/*.csv", "t/logs/a", true),
            ("t/**/*.csv", "t/_logs", false),
            ("t", "", true),
            ("t", "other", false),
        ] {
            let found = FilePattern::new(pattern).expect("a pattern").may_match_below(directory);
            assert_eq!(found, expected, "{pattern} in {directory}");
        }
    }

    #[tokio::test]
    async fn old_files_and_other_files_do_not_count() {
        let root = tempfile::tempdir().expect("a directory");
        for day in 0..20 {
            let directory = root.path().join(format!("t/{day}"));
            fs::create_dir_all(&directory).expect("creates");
            for name in ["old.csv", "other.txt", "_SUCCESS"] {
                let file = fs::File::create(directory.join(name)).expect("creates");
                file.set_modified(UNIX_EPOCH).expect("sets");
            }
        }
        fs::write(root.path().join("t/7/new.csv"), "x").expect("writes");
        let pattern = FilePattern::new("t/**/*.csv").expect("a pattern").since(Some(TimestampUs(1)));
        let place = Place::Directory(root.path().to_owned());
        let filter = Some(ListingFilter::new(&pattern));
        assert_eq!(place.files_below("t", &pattern, 10, filter).await.expect("lists").len(), 3);
        let listing = place.list_folder(&pattern).await.expect("lists");
        assert!(listing.has_success_marker);
        assert_eq!(listing.files.last().expect("a file").path, "t/7/new.csv");
    }

    #[tokio::test]
    async fn an_unfinished_job_is_seen_only_where_its_files_can_match() {
        let root = tempfile::tempdir().expect("a directory");
        fs::create_dir_all(root.path().join("t/d=1/_temporary/0")).expect("creates");
        let place = Place::Directory(root.path().to_owned());
        for (pattern, is_seen) in [("t", true), ("t/**/*.csv", true), ("t/*.csv", false), ("other", false)] {
            let listing =
                place.list_folder(&FilePattern::new(pattern).expect("a pattern")).await.expect("lists");
            assert_eq!(listing.staging.as_deref(), is_seen.then_some("t/d=1/_temporary"), "{pattern}");
            assert!(listing.files.is_empty());
        }
    }

    #[tokio::test]
    async fn a_pattern_matches_data_files_and_never_leaves_its_directory() {
        let (root, outside) =
            (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
        let files = "t/a.csv t/_SUCCESS t/.a.csv t/_temporary/c.csv t/_d=1/e.csv t/f/g.gz top.csv \
                     delta/_delta_log/0.json delta/d=1/k.csv ice/metadata/v1.metadata.json ice/data/l.csv";
        for file in
            files.split_whitespace().map(|file| root.path().join(file)).chain([outside.path().join("x.csv")])
        {
            fs::create_dir_all(file.parent().expect("a directory")).expect("creates");
            fs::write(file, "x").expect("writes");
        }
        std::os::unix::fs::symlink(outside.path(), root.path().join("t/out")).expect("links");
        std::os::unix::fs::symlink(outside.path().join("x.csv"), root.path().join("t/x.csv")).expect("links");
        let place = Place::Directory(root.path().to_owned());
        for (pattern, expected) in [
            ("t/*.csv", "t/a.csv"),
            ("t/**/*.csv", "t/_d=1/e.csv t/a.csv"),
            ("t", "t/_d=1/e.csv t/a.csv t/f/g.gz"),
            ("*.csv", "top.csv"),
            ("t/out/*.csv", ""),
            ("missing/*.csv", ""),
            ("delta/d=1/*.csv", "stopped"),
            ("ice/data/*", "stopped"),
            ("**/*.csv", "stopped"),
        ] {
            let mut found = match place.list_folder(&FilePattern::new(pattern).expect("a pattern")).await {
                Err(Failure::Stop(_)) => vec!["stopped".to_owned()],
                found => found.expect("lists").files.into_iter().map(|file| file.path).collect(),
            };
            found.sort();
            assert_eq!(found.join(" "), expected, "{pattern}");
        }
    }
}
