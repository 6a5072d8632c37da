//! Runs the tasks of a join on other nodes, with `datafusion-distributed` (`docs/design/training.md#tasks-on-other-nodes`).
//!
//! The [coordinator](run) makes a plan with one stage, which has a leaf for each task, and routes each to its node. The [worker](serve)
//! there executes the leaf, and streams its output back. A library does this instead of a protocol of our own, so that work beyond one
//! machine runs on an engine that others maintain.
//!
//! Invariants:
//! - a task that fails does not end the others;
//! - a worker executes no plan other than a single leaf.
//!
//! Deliberately absent: what tasks and outputs mean, who may send them, and retries. The server passes encoded messages and checked
//! channels, and the node runs failed tasks again.

mod coordinator;
mod guard;
mod leaf;
mod worker;

use std::sync::Arc;

use bytes::Bytes;
pub use coordinator::run;
use datafusion_distributed::grpc::BoxCloneSyncChannel;
use futures::stream::BoxStream;
use lineate_types::PeerId;
pub use worker::serve;

/// The output of a task, part by part. An error ends it.
pub type Output = BoxStream<'static, lineate_node::Result<Bytes>>;

/// Accepts a task on a worker, or refuses it. The work must begin only when the output is polled: a plan may never be executed.
pub type AcceptTask = Arc<dyn Fn(Bytes) -> lineate_node::Result<Output> + Send + Sync>;

/// A task, with the node that is to run it and a channel to that node.
pub type RoutedTask = (PeerId, BoxCloneSyncChannel, Bytes);

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use lineate_node::Error;
    use tonic::transport::{Endpoint, Server, server::TcpIncoming};

    use super::*;

    /// Starts a worker whose output is its name and the task. Some tasks fail.
    fn start_worker(name: &'static str) -> BoxCloneSyncChannel {
        let accept = move |task: Bytes| -> lineate_node::Result<Output> {
            let last = match &task[..] {
                b"refused" => return Err(Error::Cancelled),
                b"broken" => Err(Error::Cancelled),
                _ => Ok(task),
            };
            Ok(stream::iter([Ok(Bytes::from(name)), last]).boxed())
        };
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("binds");
        let address = incoming.local_addr().expect("is bound");
        tokio::spawn(Server::builder().add_routes(serve(Arc::new(accept))).serve_with_incoming(incoming));
        channel(format!("http://{address}"))
    }

    fn channel(url: String) -> BoxCloneSyncChannel {
        BoxCloneSyncChannel::new(Endpoint::from_shared(url).expect("a URL").connect_lazy())
    }

    /// Returns what arrives of each task, and the number of errors.
    async fn outputs(tasks: &[(u16, &BoxCloneSyncChannel, &'static str)]) -> (Vec<String>, usize) {
        let routed = tasks.iter().map(|&(node, to, task)| (PeerId::new(node, 7), to.clone(), task.into()));
        let (mut parts, mut outputs, mut errors) =
            (run(routed.collect()), vec![String::new(); tasks.len()], 0);
        while let Some(part) = parts.next().await {
            match part {
                Ok((task, part)) => outputs[task].push_str(str::from_utf8(&part).expect("text")),
                Err(_) => errors += 1,
            }
        }
        (outputs, errors)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn tasks_of_concurrent_plans_run_on_their_nodes() {
        let (a, b) = (start_worker("a"), start_worker("b"));
        let (several, single) = ([(1, &a, "1"), (2, &b, "2"), (1, &a, "3")], [(1, &a, "4")]);
        let (several, single) = tokio::join!(outputs(&several), outputs(&single));
        assert_eq!(several, (vec!["a1".into(), "b2".into(), "a3".into()], 0));
        assert_eq!(single, (vec!["a4".into()], 0));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failed_tasks_and_lost_nodes_do_not_end_the_others() {
        let (a, lost) = (start_worker("a"), channel("http://127.0.0.1:1".into()));
        let (outputs, errors) =
            outputs(&[(2, &lost, "1"), (1, &a, "refused"), (1, &a, "broken"), (1, &a, "4")]).await;
        assert_eq!([&outputs[0], &outputs[1], &outputs[3]], ["", "", "a4"]);
        assert!(errors >= 3, "{errors}");
    }
}
