//! The content of a file, in parts that are erasable texts.
//!
//! Invariant: a full part is recorded once for its path, place and content, until a file with that path is complete. So an upload that is
//! cut off and repeated takes no more room, and a file shares no part with the one that it replaces.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures::StreamExt;
use lineate_ledger::Commitment;
use lineate_node::{
    OpenedText,
    api::{ForeignMetadata, Imported, SourceRequest},
};
use lineate_service::{Error, Result, blocking};
use lineate_types::{Hash, Name, limits};
use serde_json::{Value, json};
use tokio::time::timeout;
use uuid::Uuid;

use super::{
    artifacts::SCHEME,
    list, number, past,
    scope::{Key, Scope},
    text,
};
use crate::events_of;

/// How long an upload may pause.
const PAUSE: Duration = Duration::from_secs(60);

/// The parts of a file.
pub(super) struct Parts {
    pub(super) bytes: usize,
    records: Records,
}

/// Where the parts of a file are.
enum Records {
    /// They are the records of the upload with this id.
    OfUpload(String),
    /// They are these records, some of which are from earlier uploads.
    Listed(Vec<Hash>),
}

impl Parts {
    /// The parts that the description of a file names; none if it is no such description.
    pub(super) fn of(file: &Value) -> Option<Self> {
        let records = match text(file, "upload") {
            Some(upload) => Records::OfUpload(upload.to_owned()),
            None => Records::Listed(
                list(file, "parts").map(|id| id.as_str()?.parse().ok()).collect::<Option<_>>()?,
            ),
        };
        Some(Self { bytes: number(file, "bytes")?.try_into().ok()?, records })
    }

    /// Their texts, in order.
    ///
    /// # Errors
    /// One was erased.
    pub(super) async fn texts(self, app: &Scope) -> Result<Vec<Commitment>> {
        let records = match self.records {
            Records::OfUpload(upload) => app.named(&of_upload(&upload)).await?,
            Records::Listed(records) => records,
        };
        let app = app.clone();
        let texts =
            blocking(move || Ok(app.records().not_erased(&events_of(&app, &records)?, |text| *text))).await?;
        if texts.len() < self.bytes.div_ceil(limits::SEALED_TEXT_BYTES) { Err(erased()) } else { Ok(texts) }
    }
}

fn erased() -> Error {
    Error::Invalid("a part of this file was erased; upload the file again, or delete it".into())
}

fn of_upload(upload: &str) -> Key {
    Key::global("upload", &[upload])
}

/// Returns the content of a part.
///
/// # Errors
/// It was erased, or is damaged.
pub(super) async fn read(app: Scope, part: Commitment) -> Result<Bytes> {
    let read = move || match app.records().open_text(part)? {
        OpenedText::Text(bytes) => Ok(bytes.into()),
        OpenedText::Erased => Err(erased()),
    };
    blocking(read).await
}

/// Records the content of a file as it arrives. Returns the description of the file. `replaced` is the record of the last one
/// with its path.
///
/// # Errors
/// It is too large, pauses for too long or is cut off.
pub(super) async fn write(app: &Scope, path: &str, replaced: Option<Hash>, body: Body) -> Result<Value> {
    let (project, id) = (app.project_to_write().await?, Uuid::new_v4().simple().to_string());
    let replaced = replaced.map(|record| record.to_hex()).unwrap_or_default();
    let mut upload = Upload { app, project, path, replaced, id, records: Vec::new() };
    let (mut body, mut part, mut bytes) = (body.into_data_stream(), Vec::new(), 0);
    while let Some(mut piece) = next_piece(&mut body, PAUSE).await? {
        bytes += piece.len();
        if bytes > limits::ARTIFACT_BYTES {
            return Err(Error::Invalid(format!(
                "`{path}` has more than {} bytes; create the experiment with an `artifact_location` in another store",
                limits::ARTIFACT_BYTES
            )));
        }
        while !piece.is_empty() {
            let room = limits::SEALED_TEXT_BYTES - part.len();
            part.extend_from_slice(&piece.split_to(room.min(piece.len())));
            if part.len() == limits::SEALED_TEXT_BYTES {
                upload.add(std::mem::take(&mut part)).await?;
            }
        }
    }
    if !part.is_empty() {
        upload.add(part).await?;
    }
    // The short form suffices if the id of the upload names exactly these parts.
    if app.named(&of_upload(&upload.id)).await? == upload.records {
        return Ok(json!({"path": path, "bytes": bytes, "upload": upload.id}));
    }
    let parts: Vec<String> = upload.records.iter().map(Hash::to_string).collect();
    Ok(json!({"path": path, "bytes": bytes, "parts": parts}))
}

async fn next_piece(body: &mut BodyDataStream, pause: Duration) -> Result<Option<Bytes>> {
    let piece = timeout(pause, body.next()).await.map_err(|_| {
        Error::Invalid(format!("the upload paused for {} s and was aborted; send it again", pause.as_secs()))
    })?;
    piece.transpose().map_err(|cause| Error::Invalid(format!("the file did not arrive: {cause}")))
}

/// A file that is arriving.
struct Upload<'a> {
    app: &'a Scope,
    project: Option<Name>,
    path: &'a str,
    /// The record of the file that it replaces; empty if there is none.
    replaced: String,
    id: String,
    /// Its parts so far.
    records: Vec<Hash>,
}

impl Upload<'_> {
    async fn add(&mut self, part: Vec<u8>) -> Result<()> {
        // A shorter part is only recorded when the whole file has arrived.
        let once = (part.len() == limits::SEALED_TEXT_BYTES).then(|| {
            let (project, place) = (self.project.as_ref().map_or("", Name::as_str), self.records.len());
            Key::global(
                "part",
                &[project, self.path, &self.replaced, &place.to_string(), &Hash::of(&part).to_hex()],
            )
        });
        let source = SourceRequest {
            project: self.project.clone(),
            location: format!("{SCHEME}{}", self.path),
            run: None,
            foreign: ForeignMetadata { event: Some(part), ..ForeignMetadata::default() },
        };
        let record =
            past::import(self.app, once, vec![of_upload(&self.id)], Imported::Source(source)).await?;
        self.records.push(record);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn an_upload_that_stalls_ends() {
        let stalling =
            stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(b"a"))]).chain(stream::pending());
        let (mut body, pause) = (Body::from_stream(stalling).into_data_stream(), Duration::from_millis(1));
        assert_eq!(next_piece(&mut body, pause).await.expect("no pause"), Some(Bytes::from_static(b"a")));
        let refused = next_piece(&mut body, pause).await.expect_err("a pause").to_string();
        assert!(refused.contains("paused"), "{refused}");
    }
}
