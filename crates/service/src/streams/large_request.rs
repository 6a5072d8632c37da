//! Receives a request that can be larger than one message.

use std::{pin::pin, time::Duration};

use bytes::BytesMut;
use futures::{Stream, StreamExt, TryStreamExt};
use lineate_proto::v1::Piece;
use lineate_types::Problem;
use prost::Name;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::unavailable;
use crate::{Error, Result};

/// How long a caller may take to end its stream after the last message.
const END_TIMEOUT: Duration = Duration::from_millis(100);

/// Waits briefly for the end of a stream whose last message has arrived.
///
/// A client that gets its answer first resets the stream. If its last frame follows the reset, HTTP/2 counts an error for the connection.
pub async fn wait_for_end(requests: &mut (impl Stream + Unpin)) {
    drop(timeout(END_TIMEOUT, requests.next()).await);
}

/// Joins the pieces of a request, and decodes it. Returns `None` as soon as they have more than `most_bytes`.
pub(crate) async fn receive<Request: Name + Default>(
    pieces: impl Stream<Item = Result<Piece, Status>>,
    most_bytes: usize,
) -> Result<Option<Request>> {
    let incomplete =
        || Error::from(Problem::interrupted("the request ended before its last piece; send it again"));
    let failed =
        |status: Status| if status.code() == Code::Unavailable { unavailable(&status) } else { incomplete() };
    let (mut pieces, mut request) = (pin!(pieces), BytesMut::new());
    while let Some(Piece { data, is_last }) = pieces.try_next().await.map_err(failed)? {
        if request.len() + data.len() > most_bytes {
            return Ok(None);
        }
        request.extend_from_slice(&data);
        if is_last {
            wait_for_end(&mut pieces).await;
            lineate_proto::codec::check(Request::full_name, &request).map_err(Error::Invalid)?;
            let decoded = Request::decode(request.freeze()).map(Some);
            return decoded.map_err(|cause| Error::Invalid(format!("the pieces are not a request: {cause}")));
        }
    }
    Err(incomplete())
}
