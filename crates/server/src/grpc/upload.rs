//! The method `Upload`: its chunks, and the hold that it names.

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lineate_proto::{UPLOAD_HOLD, v1::UploadRequest};
use lineate_service::{
    Error, Result,
    streams::{unavailable, wait_for_end},
};
use lineate_types::{Problem, limits};
use tonic::{Code, Streaming, metadata::MetadataMap};

/// The chunks of a file, up to the one marked as the last.
pub(super) fn chunks(requests: Streaming<UploadRequest>) -> impl Stream<Item = Result<Bytes>> {
    stream::try_unfold(Some(requests), async |requests| {
        let Some(mut requests) = requests else { return Ok(None) };
        let UploadRequest { chunk, last, .. } = match requests.next().await {
            Some(Ok(request)) => request,
            Some(Err(status)) if status.code() == Code::Unavailable => return Err(unavailable(&status)),
            _ => {
                return Err(Error::from(Problem::interrupted(
                    "the upload was interrupted; send the file again",
                )));
            }
        };
        if chunk.len() > limits::CHUNK_BYTES {
            return Err(Error::Invalid(format!(
                "a chunk has {} bytes; the limit is {}",
                chunk.len(),
                limits::CHUNK_BYTES
            )));
        }
        if last {
            wait_for_end(&mut requests).await;
        }
        Ok(Some((chunk, (!last).then_some(requests))))
    })
}

/// The hold that an upload names.
pub(super) fn hold_named_in(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(UPLOAD_HOLD)?.to_str().ok()?.parse().ok()
}
