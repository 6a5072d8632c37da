//! Runs statements. Their time is bounded, and how many run at once.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use futures::{
    FutureExt, StreamExt,
    future::{self, BoxFuture},
    stream,
};
use lineate_node::{
    Error as NodeError, Listed, Node, Slots,
    api::Progress,
    sql::{MayRead, PlannedQuery, Query, QueryRows, SchemaInfo, SqlEngine, SqlTimeouts},
};
use lineate_types::{Name, limits};
use tokio::{
    sync::mpsc::{self, error::SendTimeoutError},
    task::{JoinHandle, spawn_blocking},
    time::{Instant, timeout_at},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::AbortOnDropHandle,
};

use super::{
    Resources,
    by_key::ByKey,
    exchange,
    executors::Executors,
    session::{ServedNode, Session},
    tables,
};
use crate::{Error, Result, protocol::Purpose};

/// Characters of a statement that are shown while it runs.
const SHOWN_CHARACTERS: usize = 1_000;

pub(super) struct Engine {
    served: ServedNode,
    executors: Arc<Executors>,
    slots: Slots,
    timeouts: SqlTimeouts,
}

/// What a statement returns, in this order.
pub(super) enum Output {
    /// Only if it is described.
    Parameters(SchemaRef),
    Columns(SchemaRef),
    /// Only if it is run.
    Rows(RecordBatch),
}

/// Takes the output of a statement, on its threads.
pub(super) struct Caller {
    output: mpsc::Sender<Output>,
    /// Cancelled when the caller wants no more.
    pub(super) gone: CancellationToken,
}

/// A statement that is being answered. Dropping this ends it.
struct Answering {
    output: mpsc::Receiver<Output>,
    /// `None` after it has ended.
    thread: Option<JoinHandle<Result<()>>>,
    session: Arc<Session>,
    _wanted: DropGuard,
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
    pub(super) fn start(node: Node, timeouts: SqlTimeouts, resources: Resources) -> Result<Self> {
        let executors = Executors::start(node.clone(), resources)?;
        Ok(Self {
            served: ServedNode::new(node),
            executors,
            slots: Slots::new(limits::SQL_QUERIES),
            timeouts,
        })
    }

    async fn planned(&self, query: Query) -> Result<PlannedQuery> {
        let mut answering = self.answering(query, Purpose::Describe).await?;
        let (parameters, columns) = (answering.next().await?, answering.next().await?);
        match (parameters, columns, answering.next().await?) {
            (Some(Output::Parameters(parameters)), Some(Output::Columns(columns)), None) => {
                let inputs = answering.session.inputs().clone();
                Ok(PlannedQuery { columns, parameters, up_to: answering.session.up_to, inputs })
            }
            _ => Err(out_of_order()),
        }
    }

    async fn begun(&self, query: Query) -> Result<QueryRows> {
        let timeouts = self.timeouts;
        let until = Instant::now() + timeouts.query;
        let statement = query.statement.chars().take(SHOWN_CHARACTERS).collect();
        let cancelled = query.cancelled.clone();
        let listed = self.served.node.tasks().list_work("query", None, statement);
        let mut answering = self.answering(query, Purpose::Run).await?;
        let first = cancelled.run_until_cancelled(answering.next()).await.ok_or(NodeError::Cancelled)?;
        let Some(Output::Columns(schema)) = first? else { return Err(out_of_order()) };
        let (sender, mut batches) = mpsc::channel(1);
        let running = Running { answering, listed, cancelled };
        // A task of its own, so that the query ends in time even if nothing reads it.
        let forwarding = AbortOnDropHandle::new(tokio::spawn(forward(running, sender, until, timeouts)));
        // The channel also ends if the task panics or is dropped. Then the rows must not look complete.
        let failure = stream::once(forwarding)
            .filter_map(|ended| future::ready(ended.err().map(|cause| Err(cause.into()))));
        let batches = stream::poll_fn(move |context| batches.poll_recv(context)).chain(failure);
        Ok(QueryRows { schema, batches: batches.boxed() })
    }

    async fn listed(&self, may_read: MayRead, with_columns: bool) -> Result<Vec<SchemaInfo>> {
        let session =
            Session::begin(&self.served, &Query::new(String::new(), may_read), Purpose::Describe).await?;
        Ok(spawn_blocking(move || tables::list(&session, with_columns)).await.map_err(NodeError::from)?)
    }

    /// Waits for a slot, and begins to answer a statement.
    async fn answering(&self, query: Query, purpose: Purpose) -> Result<Answering> {
        let slot = self.slots.acquire(self.project_of(&query)).await;
        let session = Session::begin(&self.served, &query, purpose).await?;
        let ((sender, output), gone) = (mpsc::channel(1), CancellationToken::new());
        let caller = Caller { output: sender, gone: gone.clone() };
        let (executors, shared) = (self.executors.clone(), session.clone());
        let thread = spawn_blocking(move || {
            let _slot = slot;
            match ByKey::of(&session, &query)? {
                Some(by_key) => by_key.answer(&session, purpose, &caller),
                None => exchange::answer(&executors, &session, query, purpose, &caller),
            }
        });
        Ok(Answering { output, thread: Some(thread), session: shared, _wanted: gone.drop_guard() })
    }

    /// The project whose slot a statement takes. Its tables are only known when it has one. So this is a project that stands before a dot
    /// in its text, or else the one of tables without a project. It is always one that the caller may read, which therefore cannot take
    /// the slots of others.
    fn project_of(&self, query: &Query) -> Option<Name> {
        let (projects, default) = {
            let meta = self.served.node.meta().read();
            let projects: BTreeSet<Name> = meta.catalog().projects().into_iter().cloned().collect();
            (projects, meta.catalog().default_project().cloned())
        };
        if projects.len() < 2 {
            return default;
        }
        let named = qualifiers(&query.statement);
        let named = projects.iter().filter(|project| named.contains(project.as_str()));
        let unnamed = query.project.iter().chain(&default).filter(|project| projects.contains(*project));
        named
            .chain(unnamed)
            .chain(&projects)
            .find(|project| (query.may_read)(Some(*project)).is_ok())
            .cloned()
    }

    /// Ends a request when the time of a query is over.
    async fn within_timeout<T>(&self, request: impl Future<Output = Result<T>>) -> lineate_node::Result<T> {
        let within = self.timeouts.query;
        let answer = tokio::time::timeout(within, request).await.map_err(|_| Error::TimedOut(within))?;
        Ok(answer?)
    }
}

impl Caller {
    /// Blocks until the caller has taken the output before this one.
    ///
    /// # Errors
    /// It is gone.
    pub(super) fn send(&self, output: Output) -> lineate_node::Result<()> {
        self.output.blocking_send(output).map_err(|_| NodeError::Cancelled)
    }
}

impl Answering {
    /// `None` at the end.
    async fn next(&mut self) -> Result<Option<Output>> {
        if let Some(output) = self.output.recv().await {
            return Ok(Some(output));
        }
        if let Some(thread) = self.thread.take() {
            thread.await.map_err(NodeError::from)??;
        }
        Ok(None)
    }
}

/// A query whose columns are known.
struct Running {
    answering: Answering,
    listed: Listed,
    cancelled: CancellationToken,
}

/// Sends the rows of a query, until it ends, is cancelled, its time is over, or its client takes none for too long. Then others get its slot.
async fn forward(
    running: Running,
    sender: mpsc::Sender<lineate_node::Result<RecordBatch>>,
    until: Instant,
    timeouts: SqlTimeouts,
) {
    let (Running { mut answering, listed, cancelled }, taker) = (running, sender.clone());
    let forwarding = async move {
        let mut done = 0;
        while let Some(output) = answering.next().await? {
            let Output::Rows(batch) = output else { return Err(out_of_order()) };
            done += batch.num_rows() as u64;
            listed.show(Progress { phase: "returning", done, unit: "rows", ..Progress::default() });
            match taker.send_timeout(Ok(batch), timeouts.idle).await {
                Ok(()) => {}
                Err(SendTimeoutError::Closed(_)) => break,
                Err(SendTimeoutError::Timeout(_)) => return Err(Error::Idle(timeouts.idle)),
            }
        }
        Ok(())
    };
    let ended = tokio::select! {
        ended = timeout_at(until, forwarding) => ended.unwrap_or(Err(Error::TimedOut(timeouts.query))),
        () = cancelled.cancelled() => Err(NodeError::Cancelled.into()),
    };
    if let Err(error) = ended {
        // The query has ended. Only this remains until it is taken.
        let _ = sender.send(Err(error.into())).await;
    }
}

/// The words of a statement that stand before a dot.
fn qualifiers(statement: &str) -> BTreeSet<&str> {
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '_';
    let before_dots = statement.rsplit('.').skip(1);
    before_dots.filter_map(|text| text.trim_end_matches('"').rsplit(is_separator).next()).collect()
}

fn out_of_order() -> Error {
    Error::internal("the output of a query is out of order")
}
