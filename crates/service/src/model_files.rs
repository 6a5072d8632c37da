//! Reads the files of models. The role `serve` may read those of the models that were trained on its services.
//!
//! Invariant: the last bytes of a file are only sent if the whole file has the hash that its model records.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use lineate_ledger::{
    Commitment,
    document::{ArtifactFile, ArtifactManifest},
};
use lineate_node::{Error as NodeError, OpenedText};
use lineate_proto::v1::{DownloadModelFileEvent, DownloadModelFileRequest};
use lineate_state::meta::ModelState;
use lineate_types::{Hash, Hasher, limits};

use crate::{
    App, Result, blocking,
    reads::Action,
    streams::{Events, read_ahead},
};

/// The files of a model, by path. Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// There is no such model, the store has no files of it, or the caller lacks the role in its project.
pub fn list(app: &App, model: &str) -> Result<Vec<ArtifactFile>> {
    files_of(app, &app.served_model(model)?)
}

fn title_of(state: &ModelState) -> String {
    format!("{}/{}@v{}", state.draft.project, state.draft.name, state.version)
}

fn files_of(app: &App, state: &ModelState) -> Result<Vec<ArtifactFile>> {
    let title = title_of(state);
    let missing = |why: &str| NodeError::NotFound(format!("the store has no files of model {title}: {why}"));
    let Some(artifact) = &state.draft.artifact else {
        return Err(missing(match state.draft.foreign {
            None => "it was registered without any; register a new version with its files",
            Some(_) => "they were not here when another system registered it; download them with that system",
        })
        .into());
    };
    match app.node().texts().open_text(Commitment(artifact.manifest))? {
        OpenedText::Text(manifest) => Ok(ArtifactManifest::decode(&manifest)?.files),
        OpenedText::Erased => Err(missing("their list was erased").into()),
    }
}

/// Streams the content of one file of a model.
///
/// # Errors
/// Those of [`list`], the model has no such file, or too much is being read. If the file is damaged, the stream ends with an error.
pub async fn read(app: &App, model: String, path: String) -> Result<Events<Bytes>> {
    let permit = app.stream_permit()?;
    let opener = app.clone();
    let (state, listed, file) = blocking(move || {
        let state = opener.served_model(&model)?;
        let listed = files_of(&opener, &state)?.into_iter().find(|file| file.path == path);
        let listed =
            listed.ok_or_else(|| NodeError::NotFound(format!("model {model} has no file `{path}`")))?;
        opener.node().files().prefer_intact(&listed.blake3);
        let file = opener.node().files().blobs().open(&listed.blake3).map_err(NodeError::from)?;
        Ok((state, listed, file))
    })
    .await?;
    app.record_scan(Action::Download, &state.draft.project, &format!("model:{}", title_of(&state))).await?;
    Ok(read_ahead(app, permit, move |send| {
        let (mut hasher, mut offset) = (Hasher::new(), 0);
        loop {
            let length = (file.len() - offset).min(limits::CHUNK_BYTES as u64);
            let bytes = file.read_at(offset, length as usize).map_err(NodeError::from)?;
            hasher.update(&bytes);
            offset += length;
            if offset == file.len() {
                check(&listed, Hash::finish(&hasher))?;
                return Ok(send(bytes)?);
            }
            send(bytes)?;
        }
    }))
}

/// Streams the file that a message names.
///
/// # Errors
/// Those of [`read`].
pub async fn download(
    app: &App,
    request: DownloadModelFileRequest,
) -> Result<Events<DownloadModelFileEvent>> {
    let content = read(app, request.model, request.path).await?;
    Ok(content.map_ok(|data| DownloadModelFileEvent { data }).boxed())
}

/// In a governed project, commits that the caller downloads a file which another tool has stored with a record.
///
/// # Errors
/// That cannot be committed.
pub async fn record_download(app: &App, record: Hash) -> Result<()> {
    let Some(project) = app.records().node(record).and_then(|node| node.project) else { return Ok(()) };
    // Its path is an erasable text.
    app.record_scan(Action::Download, &project, &record.to_string()).await
}

fn check(listed: &ArtifactFile, found: Hash) -> Result<(), NodeError> {
    let ArtifactFile { path, blake3, .. } = listed;
    match found == *blake3 {
        true => Ok(()),
        false => Err(NodeError::Corrupt(format!(
            "file `{path}` of the model hashes to {found}, and not to {blake3}; run `lineate verify`"
        ))),
    }
}
