//! Streams what is read on a blocking thread, such as the rows of training sets and views, slightly ahead of the caller.

use futures::{StreamExt, future, stream};
use lineate_node::Error as NodeError;
use tokio::{
    runtime::Handle,
    sync::mpsc::{self, error::SendTimeoutError},
    task::JoinError,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::Span;

use super::Events;
use crate::{App, Error, Result};

/// How many items are read ahead of the caller.
const READ_AHEAD: usize = 2;

/// Streams the items that `read` hands over, and the error if it fails. `read` must end when handing over fails: then the caller
/// stopped reading or disconnected. The permit is released when the last item was read.
pub(crate) fn read_ahead<T: Send + 'static>(
    app: &App,
    permit: impl Send + 'static,
    read: impl FnOnce(&mut dyn FnMut(T) -> Result<(), NodeError>) -> Result<()> + Send + 'static,
) -> Events<T> {
    let (sender, receiver) = mpsc::channel::<T>(READ_AHEAD);
    let within = app.bounds().send_timeout;
    let (runtime, span) = (Handle::current(), Span::current());
    let reading = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let _within = span.entered();
        let mut is_slow = false;
        let ended = read(&mut |item| match runtime.block_on(sender.send_timeout(item, within)) {
            Ok(()) => Ok(()),
            Err(SendTimeoutError::Timeout(_)) => {
                is_slow = true;
                Err(NodeError::Cancelled)
            }
            Err(SendTimeoutError::Closed(_)) => Err(NodeError::Cancelled),
        });
        let slow = || Error::Busy(format!("the client did not read any rows for {} s", within.as_secs()));
        let error = if is_slow { Some(slow()) } else { ended.err() };
        error.map(Status::from)
    });
    // An incomplete stream must end with an error, so that it does not look complete: also if reading panicked, or the node stops.
    let end = stream::once(async move {
        let panicked = |cause: JoinError| Some(Status::from(Error::from(NodeError::from(cause))));
        reading.await.unwrap_or_else(panicked).map(Err)
    });
    ReceiverStream::new(receiver).map(Ok).chain(end.filter_map(future::ready)).boxed()
}
