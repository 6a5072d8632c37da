//! Long requests that consist of several steps. They run in their own tasks, so they always end in an orderly way.
//!
//! Invariants:
//! - a disconnected caller or a stopping node only requests cancellation. The task itself decides where to stop, and
//!   always finishes or undoes what it began;
//! - the log stops only after the last of these tasks has ended.

pub(crate) mod copy_fills;
pub(crate) mod low_priority;
pub(crate) mod running;
pub mod seen_fields;
pub(crate) mod slots;
pub(crate) mod sources;

use lineate_replica::Cancellation;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::Instrument;

use crate::Error;

/// The tasks of all long requests of a node.
#[derive(Default)]
pub(crate) struct Work {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Work {
    /// Runs `work` in its own task. Dropping the returned future cancels the [`Cancellation`].
    ///
    /// # Errors
    /// Returns the error of the work, or [`Error::Cancelled`] if the node is stopping.
    pub(crate) async fn run<T, E, Running>(
        &self,
        work: impl FnOnce(Cancellation) -> Running,
    ) -> std::result::Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        Running: Future<Output = std::result::Result<T, E>> + Send + 'static,
    {
        let token = self.stop.child_token();
        let cancellation = Cancellation::from(token.clone());
        cancellation.check()?;
        let _leaving = token.drop_guard();
        let working = self.tasks.spawn(work(cancellation).in_current_span());
        working.await.map_err(Error::from)?
    }

    /// The number of running tasks, including those that clean up after a cancelled request.
    pub(crate) fn count(&self) -> usize {
        self.tasks.len()
    }

    /// Cancelled when the node stops.
    pub(crate) fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    /// Cancels all tasks and waits until they have ended.
    pub(crate) async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}
