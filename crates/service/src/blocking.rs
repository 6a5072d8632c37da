//! Moves slow work off the async threads.

use std::any::Any;

use lineate_node::RequestMemory;
use tokio::task::JoinHandle;

use crate::Result;

type AnyValue = Box<dyn Any + Send>;

/// Runs slow work on a blocking thread.
///
/// # Errors
/// Those of the work.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let task = spawn_boxed(Box::new(move || Ok(Box::new(work()?) as AnyValue)));
    let value = task.await.map_err(lineate_node::Error::from)??;
    Ok(*value.downcast().expect("invariant: the work returned a `T`"))
}

/// Not generic, so that Tokio's task is compiled once instead of for each caller.
fn spawn_boxed(work: Box<dyn FnOnce() -> Result<AnyValue> + Send>) -> JoinHandle<Result<AnyValue>> {
    let memory = RequestMemory::current();
    tokio::task::spawn_blocking(move || {
        // The work continues even if the caller disconnects.
        let _memory = memory;
        work()
    })
}
