//! Sends tasks to their nodes, and merges their outputs.

use std::time::Duration;

use futures::{
    Stream, StreamExt, TryFutureExt,
    stream::{self, BoxStream},
};
use lineate_node::peers::{MatchTask, MatchedRows};
use lineate_types::{PeerId, limits};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::match_messages::{rows_from_message, task_to_message};
use crate::cluster::{
    Network,
    connection::link::reason,
    network::{PIECES_AHEAD, SILENCE, addressed},
};

// The labels of a task are one message.
const _: () = assert!(limits::REMOTE_LABEL_BYTES <= limits::PEER_MESSAGE_BYTES);

/// Implements [`Peers::match_labels`](lineate_node::peers::Peers::match_labels). Dropping the stream cancels the tasks.
pub(in crate::cluster) fn send(
    network: &Network,
    tasks: Vec<(PeerId, MatchTask)>,
) -> BoxStream<'static, (usize, MatchedRows)> {
    let outputs = tasks
        .into_iter()
        .enumerate()
        .map(|(position, (node, task))| call(network, node, task).map(move |part| (position, part)).boxed());
    let (sender, parts) = mpsc::channel(PIECES_AHEAD);
    // The caller is not in a runtime. A single task decodes all outputs, which leaves a thread free for heartbeats.
    network.shared.runtime.handle().spawn(forward(stream::select_all(outputs), sender, SILENCE));
    ReceiverStream::new(parts).boxed()
}

/// Returns the output of a task, up to its first error. The task is sent when the stream is polled.
fn call(network: &Network, node: PeerId, task: MatchTask) -> impl Stream<Item = MatchedRows> + Send + use<> {
    let (reached, task) = (network.shared.reach(node), task_to_message(task));
    let calling = async move {
        let (mut client, envelope) = reached?;
        Ok::<_, Status>(client.match_labels(addressed(&envelope, task)).await?.into_inner())
    };
    tokio_stream::StreamExt::map_while(calling.try_flatten_stream(), move |part| match part {
        Ok(part) => Some(rows_from_message(part)),
        Err(status) => {
            tracing::debug!(node = node.node(), error = reason(&status), "a task failed on another node");
            None
        }
    })
}

/// Passes parts on until all outputs have ended, the caller has given up, or no part has arrived for `silence`.
///
/// The tasks share that timeout, because one may wait in the queue of its worker for as long as others run there.
pub(super) async fn forward<Part>(
    mut outputs: impl Stream<Item = Part> + Unpin,
    sender: mpsc::Sender<Part>,
    silence: Duration,
) {
    loop {
        let next = tokio::select! {
            () = sender.closed() => return,
            next = timeout(silence, outputs.next()) => next,
        };
        let Ok(next) = next else {
            tracing::debug!("gave up the tasks on other nodes, because none returns anything");
            return;
        };
        let Some(part) = next else { return };
        if sender.send(part).await.is_err() {
            return;
        }
    }
}
