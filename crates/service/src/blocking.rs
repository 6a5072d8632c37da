//! Moves slow work off the async threads.

use crate::Result;

/// Runs slow work on a blocking thread.
///
/// # Errors
/// Those of the work.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(lineate_node::Error::from)?
}
