//! Ties the uploads of a load to a stream, so that they are removed however their client ends.
//!
//! A connection would not do: a client can have several, and a node passes the requests of many clients on over one.

use futures::{StreamExt, stream};
use lineate_node::Node;
use lineate_proto::{UPLOAD_HOLD, v1::UploadHold};
use tonic::metadata::MetadataMap;

use super::Events;
use crate::{Error, app::App};

/// Releases a hold when it is dropped.
struct Hold {
    node: Node,
    id: u64,
}

/// Begins a hold. It lasts until the stream is dropped, or the server stops.
pub(super) fn begin(app: &App) -> Events<UploadHold> {
    let hold = Hold { node: app.node().clone(), id: app.node().uploads().hold() };
    let (begun, stop) = (UploadHold { hold_id: hold.id.to_string() }, app.stop().clone());
    let ended = async move {
        stop.cancelled().await;
        drop(hold);
        Err(Error::Stopping.into())
    };
    stream::iter([Ok(begun)]).chain(stream::once(ended)).boxed()
}

/// The hold that an upload names.
pub(super) fn named_in(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(UPLOAD_HOLD)?.to_str().ok()?.parse().ok()
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.node.uploads().release(self.id);
    }
}
