//! Queues the tasks of other nodes, and streams their outputs back.

use lineate_node::{
    Error as NodeError, Result as NodeResult,
    peers::{MatchTask, MatchedRows},
};
use lineate_proto::peer;
use lineate_service::Result;
use tokio::{runtime::Handle, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{
    join_limiter::JoinLimiter,
    match_messages::{rows_to_message, task_from_message},
};
use crate::cluster::network::{PIECES_AHEAD, SILENCE};

/// The output of a task, part by part. If the task fails, it ends with the error.
pub(in crate::cluster) type TaskOutput = ReceiverStream<Result<peer::MatchedRows, Status>>;

/// Sends the next part of an output. Blocks while the coordinator is behind, and fails if it has given up or stopped reading.
pub(in crate::cluster) type SendPart = Box<dyn FnMut(MatchedRows) -> NodeResult<()> + Send>;

/// Queues a task of another node, and passes it to `run` when its turn comes.
///
/// # Errors
/// The queue is full, or the task is invalid.
pub(in crate::cluster) fn accept<Running>(
    limiter: &JoinLimiter,
    task: peer::MatchTask,
    run: impl FnOnce(MatchTask, SendPart) -> Running + Send + 'static,
) -> Result<TaskOutput>
where
    Running: Future<Output = Result<()>> + Send + 'static,
{
    let queued = limiter.enqueue()?;
    let task = task_from_message(task)?;
    let (parts, output) = mpsc::channel(PIECES_AHEAD);
    tokio::spawn(async move {
        let _permit = tokio::select! {
            biased;
            // The coordinator gave up while the task was queued.
            () = parts.closed() => return,
            permit = queued.acquire() => permit,
        };
        let (sender, runtime) = (parts.clone(), Handle::current());
        let send: SendPart = Box::new(move |rows| {
            let sending = sender.send_timeout(Ok(rows_to_message(rows)), SILENCE);
            runtime.block_on(sending).map_err(|_| NodeError::Cancelled)
        });
        // A running task is stopped by `send`, not by dropping it, so that it keeps its permit for as long as it uses a thread.
        if let Err(error) = run(task, send).await {
            // The receiver is gone if the coordinator has given up.
            drop(parts.send_timeout(Err(error.into()), SILENCE).await);
        }
    });
    Ok(ReceiverStream::new(output))
}
