//! Both ends of the call, over real connections. The workers run scripts instead of joins.

use std::{
    collections::BTreeMap,
    future::{pending, ready},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use axum::{Router, body::Body, extract::Request as HttpRequest, routing::post};
use bytes::Bytes;
use futures::{StreamExt, stream};
use lineate_harness::eventually_async;
use lineate_node::peers::{MatchTask, MatchedRows, RemoteJoins};
use lineate_proto::{codec::BoundedCodec, peer};
use lineate_service::{Bounds, Error, Result, blocking};
use lineate_state::level::Release;
use lineate_storage::Founding;
use lineate_types::{BucketRange, PeerId, TimestampUs, limits};
use tempfile::TempDir;
use tokio::{
    sync::{Barrier, mpsc, oneshot},
    time::timeout,
};
use tonic::{Code, Request, Response, Status, server::Grpc};
use tower::service_fn;
use uuid::Uuid;

use super::{
    coordinator,
    join_limiter::JoinLimiter,
    match_messages::task_to_message,
    worker::{self, SendPart},
};
use crate::{
    cluster::{ClusterOptions, Network, network::SILENCE},
    listener::{Connections, Listener},
};

/// What happens within this time is not the effect of a timeout.
const PROMPTLY: Duration = Duration::from_secs(SILENCE.as_secs() - 1);

/// The port of another node.
struct Worker {
    address: String,
    connections: Arc<Connections>,
}

/// A node that sends tasks. Its workers are the nodes 1, 2 and so on.
struct Coordinator {
    network: Network,
    _directory: TempDir,
}

impl Worker {
    /// Starts a worker that passes each task to `run`.
    async fn start<Running>(
        limiter: JoinLimiter,
        run: impl FnOnce(MatchTask, SendPart) -> Running + Clone + Send + Sync + 'static,
    ) -> Self
    where
        Running: Future<Output = Result<()>> + Send + 'static,
    {
        let method = service_fn(move |request: Request<peer::MatchTask>| {
            let output = worker::accept(&limiter, request.into_inner(), run.clone());
            ready(output.map(Response::new).map_err(Status::from))
        });
        let answer = move |request: HttpRequest| async move {
            let codec = BoundedCodec::<peer::MatchedRows, peer::MatchTask>::default();
            Grpc::new(codec).server_streaming(method, request).await
        };
        let path = "/lineate.peer.v1.Peers/MatchLabels";
        Self::serve(Router::new().route(path, post(answer))).await
    }

    async fn serve(router: Router) -> Self {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = Listener::bind(&any_port.into(), None).await.expect("binds");
        let address = listener.address().to_string();
        let connections = Arc::new(Connections::between_nodes(router, Bounds::default()));
        let accepting = connections.clone();
        tokio::spawn(async move { accepting.accept(&listener).await });
        Self { address, connections }
    }
}

impl Coordinator {
    const NODE: u16 = 100;

    fn of(workers: &[&Worker]) -> Self {
        let mut nodes: BTreeMap<u16, String> =
            (1..).zip(workers.iter().map(|worker| worker.address.clone())).collect();
        nodes.insert(Self::NODE, "127.0.0.1:0".to_owned());
        let options = ClusterOptions {
            node: Self::NODE,
            nodes,
            listen: None,
            copies: limits::FILE_COPIES_MIN,
            remote_joins: RemoteJoins::Always,
            release: Release::THIS,
        };
        let directory = tempfile::tempdir().expect("a directory");
        let network = Network::new(options, None, directory.path().join("node")).expect("starts");
        let founding = Founding { store_id: Uuid::nil(), voters: Vec::new(), is_done: true };
        network.shared.member.send_modify(|member| member.cluster = Some(founding));
        Self { network, _directory: directory }
    }

    /// Sends each of these nodes a task, whose `applied_index` is its position.
    fn send(&self, nodes: &[u16]) -> stream::BoxStream<'static, (usize, MatchedRows)> {
        let tasks = nodes.iter().zip(0..).map(|(node, position)| (PeerId::new(*node, 7), task(position)));
        coordinator::send(&self.network, tasks.collect())
    }

    /// Like [`Self::send`], but returns the number of each part that arrives, by task.
    async fn outputs(&self, nodes: &[u16]) -> Vec<Vec<u64>> {
        let parts = timeout(PROMPTLY, self.send(nodes).collect::<Vec<_>>()).await.expect("all tasks end");
        let mut outputs = vec![Vec::new(); nodes.len()];
        for (position, part) in parts {
            outputs[position].push(part.filled);
        }
        outputs
    }
}

fn task(applied_index: u64) -> MatchTask {
    MatchTask {
        contract_version: 1,
        project: "shop".parse().expect("a name"),
        service: "shelf".parse().expect("a name"),
        view: "sales".parse().expect("a name"),
        range: BucketRange(3),
        mode: None,
        snapshot: TimestampUs(50),
        applied_index,
        clock_corrections: 0,
        keys: vec![(Bytes::from_static(b"k"), 2)],
        times: vec![TimestampUs(10), TimestampUs(20)],
        is_verification: false,
    }
}

fn roomy() -> JoinLimiter {
    JoinLimiter::new(4, 0)
}

/// Sends a part for each number, on a thread that may block, as a join does.
async fn send_numbers(
    mut send: SendPart,
    numbers: impl IntoIterator<Item = u64> + Send + 'static,
) -> Result<()> {
    blocking(move || {
        for filled in numbers {
            send(MatchedRows { filled, ..MatchedRows::default() })?;
        }
        Ok(())
    })
    .await
}

async fn fail(_: MatchTask, send: SendPart) -> Result<()> {
    send_numbers(send, [1]).await?;
    Err(Error::Invalid("a segment is missing".to_owned()))
}

#[tokio::test]
async fn tasks_run_on_their_nodes_at_the_same_time() {
    // No task sends anything until all three have begun.
    let barrier = Arc::new(Barrier::new(3));
    let start = |node: u64| {
        let barrier = barrier.clone();
        Worker::start(roomy(), move |task: MatchTask, send| async move {
            barrier.wait().await;
            send_numbers(send, [node, task.applied_index]).await
        })
    };
    let (first, second) = (start(1).await, start(2).await);
    let outputs = Coordinator::of(&[&first, &second]).outputs(&[1, 2, 1]).await;
    assert_eq!(outputs, [[1, 0], [2, 1], [1, 2]]);
}

#[tokio::test]
async fn failed_tasks_end_promptly_and_the_others_continue() {
    let working = Worker::start(roomy(), |_, send| send_numbers(send, [1, 2])).await;
    let busy = Worker::start(JoinLimiter::new(0, 0), |_, send| send_numbers(send, [1, 2])).await;
    let failing = Worker::start(roomy(), fail).await;
    let unimplemented = async || Status::unimplemented("").into_http::<Body>();
    let without_the_call = Worker::serve(Router::new().fallback(unimplemented)).await;
    let coordinator = Coordinator::of(&[&working, &busy, &failing, &without_the_call]);

    // The address of node 5 is unknown.
    let outputs = coordinator.outputs(&[5, 4, 3, 2, 1]).await;
    assert_eq!(outputs, [vec![], vec![], vec![1], vec![], vec![1, 2]]);
}

#[tokio::test]
async fn an_output_ends_promptly_if_its_connection_is_cut() {
    let stalling = Worker::start(roomy(), |_, send| async move {
        send_numbers(send, [1]).await?;
        pending().await
    });
    let stalling = stalling.await;
    let coordinator = Coordinator::of(&[&stalling]);
    let mut parts = coordinator.send(&[1]);
    assert_eq!(parts.next().await.expect("arrives while the task runs").1.filled, 1);

    stalling.connections.abort().await;
    assert_eq!(timeout(PROMPTLY, parts.next()).await.expect("ends"), None);
}

#[tokio::test]
async fn a_running_task_stops_when_its_coordinator_gives_up() {
    let limiter = JoinLimiter::new(1, 0);
    let endless = Worker::start(limiter.clone(), |_, send| send_numbers(send, 0..)).await;
    let coordinator = Coordinator::of(&[&endless]);
    let mut parts = coordinator.send(&[1]);
    parts.next().await.expect("runs");
    assert!(limiter.enqueue().is_err());

    drop(parts);
    let stopped = async { eventually_async!(limiter.enqueue().is_ok(), "the task has stopped") };
    timeout(PROMPTLY, stopped).await.expect("does not wait for a timeout");
}

#[tokio::test]
async fn a_queued_task_never_runs_if_its_coordinator_gives_up() {
    let limiter = JoinLimiter::new(1, 1);
    let running = limiter.enqueue().expect("there is room");
    let _permit = running.acquire().await;
    let (begin, begun) = oneshot::channel();
    let output = worker::accept(&limiter, task_to_message(task(0)), |_, _| async move {
        begin.send(()).expect("the test waits");
        Ok(())
    });

    drop(output.expect("is queued"));
    timeout(PROMPTLY, begun).await.expect("leaves the queue").expect_err("is dropped without having run");
}

#[tokio::test]
async fn the_output_of_a_failed_task_ends_with_its_error() {
    let output = worker::accept(&roomy(), task_to_message(task(0)), fail).expect("is queued");
    let parts = output.map(|part| part.map(|part| part.filled).map_err(|status| status.code()));
    assert_eq!(parts.collect::<Vec<_>>().await, [Ok(1), Err(Code::InvalidArgument)]);
}

#[tokio::test]
async fn silent_workers_are_given_up() {
    let (sender, mut parts) = mpsc::channel(2);
    let stalling = stream::iter([1]).chain(stream::pending());
    let forwarding = coordinator::forward(stalling, sender, Duration::from_millis(1));
    timeout(PROMPTLY, forwarding).await.expect("gives up");
    assert_eq!((parts.recv().await, parts.recv().await), (Some(1), None));
}
