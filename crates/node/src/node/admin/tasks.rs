//! Runs and lists long requests.

use lineate_replica::Cancellation;
use lineate_types::Name;

use crate::{
    Error,
    api::{Progress, Unfinished},
    node::Node,
    work::running::{Listed, RunningWork},
};

/// Runs and lists long requests. Returned by [`Node::tasks`].
#[derive(Clone, Copy)]
pub struct TasksHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl TasksHandle<'_> {
    /// Runs long work in its own task. Dropping the returned future cancels the [`Cancellation`].
    ///
    /// # Errors
    /// Returns the error of the work, or [`Error::Cancelled`] if the node is stopping.
    pub async fn work<T, E, Running>(
        self,
        work: impl FnOnce(Cancellation) -> Running,
    ) -> std::result::Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        Running: Future<Output = std::result::Result<T, E>> + Send + 'static,
    {
        self.node.inner.work.run(work).await
    }

    /// Lists work that begins, for [`Self::running_work`]. `project` is `None` if it can be about the whole store.
    pub fn list_work(self, kind: &'static str, project: Option<Name>, name: String) -> Listed {
        let (begun, progress) = (self.node.time().now(), Progress::default());
        self.node.inner.running.add(RunningWork { kind, project, name, begun, progress })
    }

    /// The long requests that this node is working on, oldest first.
    pub fn running_work(self) -> Vec<RunningWork> {
        self.node.inner.running.all()
    }

    /// The work that is still in progress.
    pub fn unfinished(self) -> Unfinished {
        Unfinished { work: self.node.inner.work.count(), uploads: self.node.writes().uploads().count() }
    }
}
