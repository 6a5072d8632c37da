//! The tasks of joins that nodes run for each other (`docs/design/training.md#tasks-on-other-nodes`). A plug-in moves them as bytes, so
//! that this crate links no query engine.

use std::{sync::Arc, time::Duration};

use axum::http::{Request, Response};
use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use lineate_node::{
    Error as NodeError, Node, Result as NodeResult,
    peers::{MatchTask, MatchedRows},
};
use lineate_service::Error;
use lineate_types::{HasKind, PeerId};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{body::Body, metadata::MetadataMap, service::Routes};
use tower::{ServiceExt, util::BoxCloneSyncService};

use super::{
    join_limiter::{JoinLimiter, QueuedJoin},
    match_messages::{decode_rows, decode_task, encode_rows, encode_task},
};
use crate::cluster::{
    Network,
    network::{PIECES_AHEAD, SILENCE},
};

/// How long an accepted task waits for the request for its output. Until then it takes a place in the queue.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(5);

/// A channel to another node, which adds the envelope to each request.
type PeerChannel = BoxCloneSyncService<Request<Body>, Response<Body>, tonic::transport::Error>;
type RoutedTask = (PeerId, PeerChannel, Bytes);
/// Parts of outputs, each with the position of its task. An error ends one task, and not the stream.
type Outputs = BoxStream<'static, NodeResult<(usize, Bytes)>>;
/// The output of one task, part by part.
type Output = BoxStream<'static, NodeResult<Bytes>>;
type AcceptTask = Arc<dyn Fn(Bytes) -> NodeResult<Output> + Send + Sync>;

/// The engine that moves tasks between nodes. `lineate-query` has both functions, and the program passes them to the server.
#[derive(Debug, Clone, Copy)]
pub struct TaskPlugin {
    /// Runs tasks on their nodes, all at the same time.
    pub run: fn(Vec<RoutedTask>) -> Outputs,
    /// Returns the gRPC service that receives tasks, and passes them to the given function.
    pub serve: fn(AcceptTask) -> Routes,
}

/// Implements [`Peers::match_labels`](lineate_node::peers::Peers::match_labels).
pub(in crate::cluster) fn send(
    network: &Network,
    tasks: Vec<(PeerId, MatchTask)>,
) -> BoxStream<'static, (usize, MatchedRows)> {
    let route = |(node, task)| Some((node, channel(network, node)?, encode_task(task)));
    let routed: Option<Vec<RoutedTask>> = tasks.into_iter().map(route).collect();
    let (Some(plugin), Some(routed)) = (network.shared.tasks, routed) else { return stream::empty().boxed() };
    let (sender, parts) = mpsc::channel(PIECES_AHEAD);
    network.shared.runtime.handle().spawn(async move {
        let mut outputs = (plugin.run)(routed);
        while let Ok(Some(part)) = timeout(SILENCE, outputs.next()).await {
            // The receiver is gone if the caller has given up.
            if sender.send(part).await.is_err() {
                return;
            }
        }
    });
    // Decoded on the thread of the caller. It notices which outputs are incomplete.
    let decode = async |part: NodeResult<(usize, Bytes)>| {
        let decoded = part.and_then(|(task, rows)| Ok((task, decode_rows(rows).map_err(of_task)?)));
        decoded.inspect_err(|error| tracing::debug!(%error, "a task failed on another node")).ok()
    };
    ReceiverStream::new(parts).filter_map(decode).boxed()
}

/// Queues a task of another node. It runs when its output is polled.
///
/// # Errors
/// The queue is full, or the task is invalid.
pub(in crate::cluster) fn accept(node: Node, limiter: &JoinLimiter, task: Bytes) -> NodeResult<Output> {
    let queued = limiter.enqueue().map_err(of_task)?;
    let task = decode_task(task).map_err(of_task)?;
    let (begin, begun) = oneshot::channel();
    // The labels are not in the output, so that they are dropped even if the plug-in keeps that.
    tokio::spawn(async move {
        if let Ok(Ok(parts)) = timeout(UNREAD_TIMEOUT, begun).await {
            run(&node, queued, task, parts).await;
        }
    });
    let output = stream::once(async move {
        let (parts, output) = mpsc::channel(PIECES_AHEAD);
        // If it is too late, the output is empty.
        drop(begin.send(parts));
        ReceiverStream::new(output)
    });
    Ok(output.flatten().boxed())
}

async fn run(node: &Node, queued: QueuedJoin, task: MatchTask, parts: mpsc::Sender<NodeResult<Bytes>>) {
    let _permit = tokio::select! {
        biased;
        // The other node gave up while the task was queued.
        () = parts.closed() => return,
        permit = queued.acquire() => permit,
    };
    let (sender, runtime) = (parts.clone(), Handle::current());
    let send = move |rows| {
        let sending = sender.send_timeout(Ok(encode_rows(rows)), SILENCE);
        runtime.block_on(sending).map_err(|_| NodeError::Cancelled)
    };
    if let Err(error) = lineate_training::match_labels(node, task, send).await {
        // The receiver is gone if the other node has given up.
        drop(parts.send_timeout(Err(of_task(error)), SILENCE).await);
    }
}

/// Returns `None` if the address of the node is unknown.
fn channel(network: &Network, node: PeerId) -> Option<PeerChannel> {
    let (channel, envelope) = network.channel_to(node).ok()?;
    let mut metadata = MetadataMap::new();
    envelope.write(&mut metadata);
    let headers = metadata.into_headers();
    Some(BoxCloneSyncService::new(channel.map_request(move |mut request: Request<Body>| {
        request.headers_mut().extend(headers.clone());
        request
    })))
}

/// Converts an error to the type that the plug-in passes on.
fn of_task(error: impl Into<Error>) -> NodeError {
    let error: Error = error.into();
    NodeError::Query { kind: error.kind(), why: error.to_string() }
}
