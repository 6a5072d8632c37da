//! Files that wait for a load, a training set or a model.
//!
//! A hold ties the uploads of a load to a stream, so that they are removed however their client ends. A connection would not do: a client
//! can have several, and a node passes the requests of many clients on over one.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lineate_node::{Node, UploadSink, api::UploadInfo};
use lineate_proto::v1::{UploadHold, UploadReply};

use crate::{App, Error, Result, streams::Events};

/// How long an upload may pause.
const UPLOAD_PAUSE: Duration = Duration::from_secs(60);

/// Releases a hold when it is dropped.
pub struct Hold {
    node: Node,
    id: u64,
}

/// Stores an uploaded file, as part of a hold if there is one. An interrupted upload leaves nothing behind.
///
/// # Errors
/// The upload pauses for too long or is interrupted, there are too many uploads, or the disk is full.
pub async fn store(
    app: &App,
    hold: Option<u64>,
    parts: impl Stream<Item = Result<Bytes>>,
) -> Result<UploadReply> {
    let mut parts = pin!(parts);
    let mut sink = begin(app).await?;
    if let Some(hold) = hold {
        sink.hold_by(hold);
    }
    loop {
        let next = tokio::time::timeout(UPLOAD_PAUSE, parts.next());
        let part = next.await.map_err(|_| {
            Error::Invalid(format!("the upload paused for {} s and was aborted", UPLOAD_PAUSE.as_secs()))
        })?;
        match part {
            Some(part) => sink.write(part?).await?,
            None => {
                let UploadInfo { id, hash, bytes } = sink.finish().await?;
                return Ok(UploadReply { upload_id: id.to_string(), hash: hash.to_string(), bytes });
            }
        }
    }
}

/// Starts an upload that the server writes for its caller.
///
/// # Errors
/// The caller may not write, there are too many uploads, or the file cannot be created.
pub async fn begin(app: &App) -> Result<UploadSink<'_>> {
    app.check_uploader()?;
    Ok(app.node().writes().upload().await?)
}

/// Begins a hold. It lasts until the stream is dropped, or the server stops.
pub fn hold(app: &App) -> Events<UploadHold> {
    let hold = Hold::new(app);
    let (begun, stop) = (UploadHold { hold_id: hold.id.to_string() }, app.stop().clone());
    let ended = async move {
        stop.cancelled().await;
        drop(hold);
        Err(Error::Stopping.into())
    };
    stream::iter([Ok(begun)]).chain(stream::once(ended)).boxed()
}

impl Hold {
    /// Begins a hold. Neither an erasure nor a new upload removes its uploads.
    pub fn new(app: &App) -> Self {
        Self { node: app.node().clone(), id: app.node().writes().uploads().hold() }
    }

    /// Starts an upload that is part of the hold.
    ///
    /// # Errors
    /// The caller may not write, there are too many uploads, or the file cannot be created.
    pub async fn begin_upload<'a>(&self, app: &'a App) -> Result<UploadSink<'a>> {
        let mut sink = begin(app).await?;
        sink.hold_by(self.id);
        Ok(sink)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.node.writes().uploads().release(self.id);
    }
}
