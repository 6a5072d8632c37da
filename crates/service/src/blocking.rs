//! Moves slow work off the async threads.

use lineate_node::RequestMemory;

use crate::Result;

/// Runs slow work on a blocking thread.
///
/// # Errors
/// Those of the work.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let memory = RequestMemory::current();
    let working = tokio::task::spawn_blocking(move || {
        // The work continues even if the caller disconnects.
        let _memory = memory;
        work()
    });
    working.await.map_err(lineate_node::Error::from)?
}
