//! Receives a request that can be larger than one message.

use std::pin::pin;

use bytes::BytesMut;
use futures::{Stream, TryStreamExt};
use lineate_proto::v1::Piece;
use prost::Name;
use tonic::{Code, Status};

use super::unavailable;
use crate::{Error, Result};

/// Joins the pieces of a request, and decodes it. Returns `None` as soon as they have more than `most_bytes`.
pub(crate) async fn receive<Request: Name + Default>(
    pieces: impl Stream<Item = Result<Piece, Status>>,
    most_bytes: usize,
) -> Result<Option<Request>> {
    let incomplete = || Error::Invalid("the request ended before its last piece; send it again".into());
    let failed =
        |status: Status| if status.code() == Code::Unavailable { unavailable(&status) } else { incomplete() };
    let (mut pieces, mut request) = (pin!(pieces), BytesMut::new());
    while let Some(Piece { data, is_last }) = pieces.try_next().await.map_err(failed)? {
        if request.len() + data.len() > most_bytes {
            return Ok(None);
        }
        request.extend_from_slice(&data);
        if is_last {
            lineate_proto::codec::check(Request::full_name, &request).map_err(Error::Invalid)?;
            let decoded = Request::decode(request.freeze()).map(Some);
            return decoded.map_err(|cause| Error::Invalid(format!("the pieces are not a request: {cause}")));
        }
    }
    Err(incomplete())
}
