//! Files that clients of MLflow store on the tracking server, in parts that are erasable texts.
//!
//! An experiment can have another place for them, such as a bucket (`artifact_location`). Clients then write there themselves.
//!
//! Invariant: a file appears when all of its parts are recorded. A new one replaces an earlier one with the same path, and a deletion hides
//! what was written before it.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io,
};

use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, Query},
    http::{
        HeaderMap,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS},
    },
    response::{IntoResponse, Response},
};
use futures::{StreamExt, TryStreamExt, stream};
use lineate_node::api::{ForeignMetadata, Imported, SourceRequest};
use lineate_service::{App, Error, Result, model_files, writes::uploads::Hold};
use lineate_types::{Hash, Name, RunRef};
use serde_json::{Value, json};

use super::{
    MlflowError, logged_models, marks, name,
    parts::{self, Parts},
    past,
    registry::{self, Origin},
    runs,
    scope::{Key, Scope},
    text, unknown,
    version_files::{self, VersionPath},
};

pub(super) const SCHEME: &str = "mlflow-artifacts:/";
/// How a source begins that is relative to a run.
pub(super) const RUNS: &str = "runs:/";
/// A time after all requests.
const NOW: i64 = i64::MAX;
/// Bytes of the path of a file. It is also found by each directory above it.
const PATH_BYTES: usize = 4_096;

/// A stored file.
struct Artifact {
    /// Below the directory that was asked for.
    path: String,
    parts: Parts,
}

/// Stores a file.
pub(super) async fn write(
    Extension(app): Extension<App>,
    Path(path): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> std::result::Result<Json<Value>, MlflowError> {
    let app = Scope::new(app, &headers)?.writing()?;
    check_changeable(&path)?;
    let replaced = app.named(&file_named(&path)).await?.pop();
    let file = parts::write(&app, &path, replaced, body).await?;
    let parents = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
    let names = parents.map(directory_named).chain([file_named(&path)]).collect();
    record(&app, "artifact", &path, run_of(&app, &path), &file, names).await?;
    Ok(Json(json!({})))
}

/// Hides a file, or all files in and below a directory.
pub(super) async fn delete(
    Extension(app): Extension<App>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> std::result::Result<Json<Value>, MlflowError> {
    let (app, path) = (Scope::new(app, &headers)?.writing()?, path.trim_end_matches('/'));
    // A caller that may not write here would find nothing, and take that for a success.
    app.existing_project()?;
    check_changeable(path)?;
    let mut shown = Vec::new();
    for file in past::read(&app, &[file_named(path), directory_named(path)]).await?.into_iter().flatten() {
        if !marks::is_hidden(&app, file.record).await? {
            shown.push(file.record);
        }
    }
    if !shown.is_empty() {
        let note = record(&app, "artifact deletion", path, None, &json!({"path": path}), Vec::new()).await?;
        marks::hide(&app, note, &shown).await?;
    }
    Ok(Json(json!({})))
}

/// Records that a path was written or deleted.
async fn record(
    app: &Scope,
    kind: &str,
    path: &str,
    run: Option<RunRef>,
    change: &Value,
    names: Vec<Key>,
) -> Result<Hash> {
    let event = Some(change.to_string().into_bytes());
    let source = SourceRequest {
        project: app.project_to_write().await?,
        location: format!("{SCHEME}{path}"),
        run,
        foreign: ForeignMetadata { time: None, name: Some(kind.to_owned()), event },
    };
    past::import(app, None, names, Imported::Source(source)).await
}

fn file_named(path: &str) -> Key {
    name("artifact", &[path]).unmixed()
}

/// The name of all files in and below a directory.
fn directory_named(path: &str) -> Key {
    name("directory", &[path]).unmixed()
}

fn check_changeable(path: &str) -> Result<()> {
    check(path)?;
    let why = "belongs to a version of a model, which never changes; register a new version";
    VersionPath::of(path).map_or(Ok(()), |_| Err(Error::Invalid(format!("`{path}` {why}"))))
}

/// The run whose artifact has this path: `EXPERIMENT/RUN/artifacts/…`.
fn run_of(app: &Scope, path: &str) -> Option<RunRef> {
    past::run(app, path.split('/').nth(1)?).ok()
}

fn check(path: &str) -> Result<()> {
    if path.len() > PATH_BYTES {
        return Err(Error::Invalid(format!("the path of the file has more than {PATH_BYTES} bytes")));
    }
    match path.split('/').all(|part| !matches!(part, "" | "." | "..")) {
        true => Ok(()),
        false => Err(Error::Invalid(format!("`{path}` is not a path of an artifact"))),
    }
}

/// Returns a file.
pub(super) async fn read(
    Extension(app): Extension<App>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> std::result::Result<Response, MlflowError> {
    let app = Scope::new(app, &headers)?;
    let body = match VersionPath::of(&path) {
        Some(of_version) => Body::from_stream(of_version.read(&app).await?),
        None => {
            let (record, of_file) = newest(&app, &path).await?.ok_or_else(|| unknown("artifact", &path))?;
            model_files::record_download(&app, record).await?;
            Body::from_stream(stream::iter(of_file.texts(&app).await?).then(move |part| {
                let read = parts::read(app.clone(), part);
                async move { read.await.map_err(|error| io::Error::other(error.to_string())) }
            }))
        }
    };
    // The file is a user's. A browser must save it, and not show it as a page of this server.
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_DISPOSITION, "attachment"),
    ];
    Ok((headers, body).into_response())
}

/// The record and the parts of a file as it was written last, if there is such a file.
async fn newest(app: &Scope, path: &str) -> Result<Option<(Hash, Parts)>> {
    let Some(last) = past::read_one(app, file_named(path)).await?.pop() else { return Ok(None) };
    let parts = if marks::is_hidden(app, last.record).await? { None } else { Parts::of(&last.fields) };
    Ok(parts.map(|parts| (last.record, parts)))
}

/// The files in and below a directory, each as it was written last.
async fn below(app: &Scope, directory: &str) -> Result<Vec<Artifact>> {
    let written = past::read_one(app, directory_named(directory)).await?;
    let by_path =
        written.iter().filter_map(|file| Some((inside(text(&file.fields, "path")?, directory)?, file)));
    let (newest, mut files): (BTreeMap<_, _>, _) = (by_path.collect(), Vec::new());
    for (path, file) in newest {
        if !marks::is_hidden(app, file.record).await? {
            files.extend(Parts::of(&file.fields).map(|parts| Artifact { path: path.to_owned(), parts }));
        }
    }
    Ok(files)
}

/// A path relative to a directory, if it is below that.
fn inside<'p>(path: &'p str, directory: &str) -> Option<&'p str> {
    path.strip_prefix(directory)?.strip_prefix('/')
}

/// Lists a directory.
pub(super) async fn list(
    Extension(app): Extension<App>,
    Query(parameters): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> std::result::Result<Json<Value>, MlflowError> {
    let app = Scope::new(app, &headers)?;
    let directory = parameters.get("path").map_or("", |path| path.trim_matches('/'));
    let mut files: BTreeMap<String, Value> = BTreeMap::new();
    let sizes: Vec<(String, Value)> = match VersionPath::of(directory) {
        Some(version) => {
            version.files(&app).await?.into_iter().map(|file| (file.path, file.bytes.into())).collect()
        }
        None => below(&app, directory)
            .await?
            .into_iter()
            .map(|file| (file.path, file.parts.bytes.into()))
            .collect(),
    };
    for (path, bytes) in sizes {
        let (entry, file) = match path.split_once('/') {
            Some((inner, _)) => (inner.to_owned(), json!({"path": inner, "is_dir": true})),
            None => (path.clone(), json!({"path": path, "is_dir": false, "file_size": bytes})),
        };
        if let Entry::Vacant(place) = files.entry(entry) {
            place.insert(file);
        }
    }
    Ok(Json(json!({"files": files.into_values().collect::<Vec<_>>()})))
}

/// Where the files are that the source of a new version names. `runs:/ID/PATH` and `models:/m-ID` are places relative to a run or a logged
/// model, and `models:/NAME/N` is where those of a version are.
///
/// # Errors
/// There is no such run, model or version.
pub(super) async fn uri_of_source(app: &Scope, source: &str) -> std::result::Result<String, MlflowError> {
    if let Some((title, number)) = version_in(source) {
        return uri_of_version(app, registry::origin_of(app, title, number).await?).await;
    }
    match logged_model_in(source) {
        Some(model) => Ok(logged_models::find(app, model).await?.artifacts),
        None => uri_at(app, source, NOW).await,
    }
}

/// Where the files of a version are: where its source was when it was registered, also if that was deleted since. If a file there was
/// replaced or deleted since, or the source is a single file or another version's own files, it is the directory of the
/// version's own files.
///
/// # Errors
/// The location was not kept with the version, and its source was removed from the store or erased.
pub(super) async fn uri_of_version(
    app: &Scope,
    mut origin: Origin,
) -> std::result::Result<String, MlflowError> {
    let (own, registered_ms) = (origin.own.clone(), origin.registered_ms);
    // A version can be a copy of another one, which was there before.
    let mut copied = BTreeSet::new();
    while let Some((title, number)) = version_in(&origin.source) {
        if !copied.insert(origin.source.clone()) {
            return Err(unknown("source of the model version", &origin.source));
        }
        origin = registry::origin_even_if_deleted(app, title, number).await?;
    }
    let uri = uri_at(app, &origin.source, origin.registered_ms).await?;
    let Some((own, path)) = own.zip(uri.strip_prefix(SCHEME)) else { return Ok(uri) };
    let path = path.trim_matches('/');
    let is_own = VersionPath::of(path).is_some()
        || !app.named(&file_named(path)).await?.is_empty()
        || was_replaced(app, path, registered_ms).await?;
    Ok(if is_own { own } else { uri })
}

/// Where a version has the files that it was registered with.
pub(super) fn uri_of_own_files(model: &Name, version: u32) -> String {
    format!("{SCHEME}{}", version_files::directory(model, version))
}

/// Whether a file that was in a directory at a time was written again or deleted afterwards.
async fn was_replaced(app: &Scope, directory: &str, since_ms: i64) -> Result<bool> {
    let written = past::read_one(app, directory_named(directory)).await?;
    for file in &written {
        if marks::is_hidden(app, file.record).await? {
            return Ok(true);
        }
    }
    let paths = |is_later: bool| -> BTreeSet<&str> {
        let files = written.iter().filter(|file| (file.time_ms > since_ms) == is_later);
        files.filter_map(|file| text(&file.fields, "path")).collect()
    };
    Ok(!paths(false).is_disjoint(&paths(true)))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// What a source that is not a version meant at a time.
async fn uri_at(app: &Scope, source: &str, at_ms: i64) -> std::result::Result<String, MlflowError> {
    if let Some(rest) = source.strip_prefix(RUNS) {
        let (run, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (found, root) = runs::find(app, run).await?;
        let place = format!("{root}/{run}/artifacts/{path}").trim_end_matches('/').to_owned();
        let Some(directory) = place.strip_prefix(SCHEME) else { return Ok(place) };
        let written = past::read_one(app, directory_named(directory)).await?;
        let first_file = written.first().map(|file| file.time_ms);
        // A version can be registered before its files are there.
        for at_ms in [at_ms, NOW] {
            if first_file.is_some_and(|written_ms| written_ms <= at_ms) {
                break;
            }
            // A model that a run logs is not among its files.
            if let Some(logged) = logged_models::of_run(app, found.experiment(), run, path, at_ms).await? {
                return Ok(logged);
            }
        }
        return Ok(place);
    }
    match logged_model_in(source) {
        Some(model) => Ok(logged_models::find_even_if_deleted(app, model).await?.artifacts),
        // Later, it could mean another version, and even the one that is registered with it.
        None if source.starts_with("models:/") => {
            Err(Error::Invalid(format!("`{source}` names no version; write models:/NAME/1")).into())
        }
        None => Ok(source.to_owned()),
    }
}

/// The id in `models:/m-ID`.
fn logged_model_in(source: &str) -> Option<&str> {
    source.strip_prefix("models:/").filter(|model| model.starts_with("m-"))
}

/// The name and the number in `models:/NAME/N`.
fn version_in(source: &str) -> Option<(&str, i64)> {
    let (title, number) = source.strip_prefix("models:/")?.rsplit_once('/')?;
    Some((title, number.parse().ok()?))
}

/// Makes uploads of the files of a model that are stored here, so that it can be registered with them.
pub(super) async fn upload(app: &Scope, hold: &Hold, uri: &str) -> Result<Vec<(String, u64)>> {
    let Some(directory) = uri.strip_prefix(SCHEME) else { return Ok(Vec::new()) };
    let directory = directory.trim_matches('/');
    if let Some(version) = VersionPath::of(directory) {
        return upload_version(app, hold, &version).await;
    }
    let below = below(app, directory).await?.into_iter();
    let mut files: Vec<(String, Parts)> = below.map(|file| (file.path, file.parts)).collect();
    if files.is_empty() {
        // The source can be a single file.
        files
            .extend(newest(app, directory).await?.map(|(_, parts)| (file_name(directory).to_owned(), parts)));
    }
    let mut uploads = Vec::new();
    for (path, of_file) in files {
        let mut sink = hold.begin_upload(app).await?;
        for part in of_file.texts(app).await? {
            sink.write(parts::read(app.clone(), part).await?).await?;
        }
        uploads.push((path, sink.finish().await?.id));
    }
    Ok(uploads)
}

/// Makes uploads of the files of another version.
async fn upload_version(app: &Scope, hold: &Hold, version: &VersionPath) -> Result<Vec<(String, u64)>> {
    let mut uploads = Vec::new();
    for file in version.files(app).await? {
        let mut sink = hold.begin_upload(app).await?;
        let mut content = version.join(&file.path).read(app).await?;
        while let Some(bytes) = content.try_next().await.map_err(|failed| {
            Error::Invalid(format!("`{}` cannot be copied: {}", file.path, failed.message()))
        })? {
            sink.write(bytes).await?;
        }
        uploads.push((file.path, sink.finish().await?.id));
    }
    Ok(uploads)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path with thousands of directories could take gigabytes of memory.
    #[test]
    fn a_file_has_a_short_path_without_dots() {
        for path in ["0/r/artifacts/a.b", "a", &"a".repeat(PATH_BYTES)] {
            assert!(check(path).is_ok(), "{path}");
        }
        for path in ["", "a//b", "/a", "a/", "a/../b", "./a", &"a".repeat(PATH_BYTES + 1)] {
            assert!(check(path).is_err(), "{path}");
        }
    }

    #[test]
    fn only_a_version_has_a_name_and_a_number() {
        assert_eq!(version_in("models:/Echo/1"), Some(("Echo", 1)));
        for source in ["models:/m-1", "models:/Echo@champion", "models:/Echo/latest", "runs:/a/1", "s3://a/1"]
        {
            assert_eq!(version_in(source), None, "{source}");
        }
    }
}
