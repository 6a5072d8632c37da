//! Runs statements. What queries use is bounded: their time, disk and threads, what operators keep in memory, and how many run at once.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::{
    error::Result as EngineResult,
    execution::{
        SendableRecordBatchStream, SessionState,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use lineate_node::{
    Listed, Node,
    api::Progress,
    sql::{MayRead, PlannedQuery, Query, QueryRows, SchemaInfo, SqlEngine, SqlTimeouts},
};
use lineate_segment::run::batch_bytes;
use lineate_types::limits;
use tokio::{
    sync::{
        OwnedSemaphorePermit, Semaphore,
        mpsc::{self, error::SendTimeoutError},
    },
    time::{Instant, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    Error, Result,
    catalog::Schemas,
    prepared::Prepared,
    session::{ServedNode, Session},
    settings::{Resources, state_without_tables},
    threads::Threads,
};

/// Batches that are computed before they are taken.
const READ_AHEAD: usize = 2;
/// Bytes of a batch that is returned even if all memory of queries is in use, so that short answers need not fail because of long ones. Of
/// each query, there can be one more that is being sent, and one that its caller has. So together they take at most as much again.
const SMALL_BYTES: usize = limits::SQL_MEMORY_BYTES / limits::SQL_QUERIES / (READ_AHEAD + 2);
/// Characters of a statement that are shown while it runs.
const SHOWN_CHARACTERS: usize = 1_000;

/// Starts the threads that answer queries about a node. Must be called in the runtime that serves it.
///
/// # Errors
/// The operating system refuses threads or a temporary directory.
pub fn start(node: Node, timeouts: SqlTimeouts) -> lineate_node::Result<Arc<dyn SqlEngine>> {
    start_with(node, timeouts, Resources::default())
}

/// Like [`start`], with another amount of memory or number of threads.
///
/// # Errors
/// The operating system refuses threads or a temporary directory.
pub fn start_with(
    node: Node,
    timeouts: SqlTimeouts,
    resources: Resources,
) -> lineate_node::Result<Arc<dyn SqlEngine>> {
    Ok(Arc::new(Engine::start(node, timeouts, resources)?))
}

struct Engine {
    served: ServedNode,
    threads: Threads,
    /// Without tables.
    state: Arc<SessionState>,
    places: Arc<Semaphore>,
    timeouts: SqlTimeouts,
}

impl SqlEngine for Engine {
    fn plan(&self, query: Query) -> BoxFuture<'_, lineate_node::Result<PlannedQuery>> {
        self.within_timeout(self.planned(query)).boxed()
    }

    fn run(&self, query: Query) -> BoxFuture<'_, lineate_node::Result<QueryRows>> {
        self.within_timeout(self.begun(query)).boxed()
    }

    fn schemas(
        &self,
        may_read: MayRead,
        with_columns: bool,
    ) -> BoxFuture<'_, lineate_node::Result<Vec<SchemaInfo>>> {
        self.within_timeout(self.listed(may_read, with_columns)).boxed()
    }
}

impl Engine {
    fn start(node: Node, timeouts: SqlTimeouts, resources: Resources) -> Result<Self> {
        let threads = Threads::start(resources.threads.get())?;
        let state = Arc::new(state_without_tables(&node, resources)?);
        let places = Arc::new(Semaphore::new(limits::SQL_QUERIES));
        Ok(Self { served: ServedNode::new(node), threads, state, places, timeouts })
    }

    async fn planned(&self, query: Query) -> Result<PlannedQuery> {
        let present = self.served.present().await?;
        let preparing = Prepared::new(self.served.clone(), present, self.state.clone(), query);
        self.on_threads(async move { preparing.await?.describe().await }).await
    }

    async fn begun(&self, query: Query) -> Result<QueryRows> {
        let timeouts = self.timeouts;
        let until = Instant::now() + timeouts.query;
        let place =
            self.places.clone().acquire_owned().await.expect("invariant: the semaphore is never closed");
        let statement = query.statement.chars().take(SHOWN_CHARACTERS).collect();
        let listed = self.served.node.list_work("query", None, statement);
        let memory = MemoryConsumer::new("QueryResult").register(&self.state.runtime_env().memory_pool);
        let running = Running { _place: place, listed, memory, cancelled: query.cancelled.clone() };
        let present = self.served.present().await?;
        let preparing = Prepared::new(self.served.clone(), present, self.state.clone(), query);
        let starting = async move {
            let rows = preparing.await?.start().await?;
            let schema = rows.schema();
            let (sender, batches) = mpsc::channel(READ_AHEAD);
            // Spawned here, so that this thread computes the first rows without waiting for the caller.
            let forwarding =
                AbortOnDropHandle::new(tokio::spawn(forward(rows, running, sender, until, timeouts)));
            let answer = Answer { batches, forwarding: Some(forwarding), taken: None };
            Ok::<_, Error>(QueryRows { schema, batches: stream::unfold(answer, Answer::next).boxed() })
        };
        self.on_threads(starting).await
    }

    async fn listed(&self, may_read: MayRead, with_columns: bool) -> Result<Vec<SchemaInfo>> {
        let present = self.served.present().await?;
        let (served, query) = (self.served.clone(), Query::new(String::new(), may_read));
        let listing = async move {
            let session = Session::begin(&served, present, &query, true).await?;
            Ok::<_, Error>(Schemas::new(Arc::new(session)).list(with_columns).await)
        };
        self.on_threads(listing).await
    }

    /// Does work on the threads of queries. Dropping the future ends it.
    async fn on_threads<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        self.threads.spawn(work).await.map_err(lineate_node::Error::from)?
    }

    /// Ends a request when the time of a query is over.
    async fn within_timeout<T>(&self, request: impl Future<Output = Result<T>>) -> lineate_node::Result<T> {
        let within = self.timeouts.query;
        let answer = tokio::time::timeout(within, request).await.map_err(|_| Error::TimedOut(within))?;
        Ok(answer?)
    }
}

/// A query that has one of the places.
struct Running {
    _place: OwnedSemaphorePermit,
    listed: Listed,
    /// Counts the rows that are being returned.
    memory: MemoryReservation,
    cancelled: CancellationToken,
}

/// A batch of the result with its memory, or why there are no more.
type Batch = lineate_node::Result<(RecordBatch, MemoryReservation)>;

/// The result of a query.
struct Answer {
    batches: mpsc::Receiver<Batch>,
    /// Sends them.
    forwarding: Option<AbortOnDropHandle<()>>,
    /// The memory of the last batch. Its caller has it until it asks for the next one.
    taken: Option<MemoryReservation>,
}

impl Answer {
    async fn next(mut self) -> Option<(lineate_node::Result<RecordBatch>, Self)> {
        self.taken = None;
        if let Some(next) = self.batches.recv().await {
            let batch = next.map(|(batch, memory)| {
                self.taken = Some(memory);
                batch
            });
            return Some((batch, self));
        }
        // The channel also ends if the task panics.
        let failed = self.forwarding.take()?.await.err()?;
        Some((Err(failed.into()), self))
    }
}

/// Counts the memory of a batch.
///
/// # Errors
/// It is large, and too little memory is left.
fn counted(batch: RecordBatch, memory: &MemoryReservation) -> EngineResult<(RecordBatch, MemoryReservation)> {
    let (bytes, held) = (batch_bytes(&batch), memory.new_empty());
    if bytes <= SMALL_BYTES {
        held.grow(bytes);
    } else {
        held.try_grow(bytes)?;
    }
    Ok((batch, held))
}

/// Sends the rows of a query, until it ends, is cancelled, its time is over, or its client takes none for too long. Then others get its place.
async fn forward(
    mut rows: SendableRecordBatchStream,
    running: Running,
    sender: mpsc::Sender<Batch>,
    until: Instant,
    timeouts: SqlTimeouts,
) {
    let (taker, cancelled) = (sender.clone(), running.cancelled.clone());
    let forwarding = async move {
        let Running { _place, listed, memory, .. } = running;
        let mut done = 0;
        while let Some(batch) = rows.next().await {
            let batch = batch.and_then(|batch| counted(batch, &memory));
            let is_last = batch.is_err();
            done += batch.as_ref().map_or(0, |(batch, _)| batch.num_rows()) as u64;
            listed.show(Progress { phase: "returning", done, unit: "rows", ..Progress::default() });
            let batch = batch.map_err(|error| Error::from(error).into());
            match taker.send_timeout(batch, timeouts.idle).await {
                Ok(()) if !is_last => {}
                Ok(()) | Err(SendTimeoutError::Closed(_)) => break,
                Err(SendTimeoutError::Timeout(_)) => return Err(Error::Idle(timeouts.idle)),
            }
        }
        Ok(())
    };
    let ended = tokio::select! {
        ended = timeout_at(until, forwarding) => ended.unwrap_or(Err(Error::TimedOut(timeouts.query))),
        () = cancelled.cancelled() => Err(lineate_node::Error::Cancelled.into()),
    };
    if let Err(error) = ended {
        // The query has ended. Only this remains until it is taken.
        let _ = sender.send(Err(error.into())).await;
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int64Array};
    use datafusion::execution::memory_pool::{MemoryPool, UnboundedMemoryPool};

    use super::*;

    #[tokio::test]
    async fn a_batch_counts_as_memory_until_the_next_one_is_wanted() {
        let pool: Arc<dyn MemoryPool> = Arc::new(UnboundedMemoryPool::default());
        let memory = MemoryConsumer::new("test").register(&pool);
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..100));
        let batch = RecordBatch::try_from_iter([("a", column)]).expect("a table");
        let bytes = batch_bytes(&batch);
        let (sender, batches) = mpsc::channel(READ_AHEAD);
        for _ in 0..READ_AHEAD {
            sender.send(Ok(counted(batch.clone(), &memory).expect("fits"))).await.expect("is open");
        }
        drop(sender);
        let mut rows =
            stream::unfold(Answer { batches, forwarding: None, taken: None }, Answer::next).boxed();
        for left in (1..=READ_AHEAD).rev() {
            rows.next().await.expect("a batch").expect("rows");
            assert_eq!(pool.reserved(), left * bytes);
        }
        assert!(rows.next().await.is_none());
        assert_eq!(pool.reserved(), 0);
    }
}
