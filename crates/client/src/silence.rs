//! Notices that a node of a cluster has stopped answering while it is sent a lot of data.
//!
//! For most requests, the connection itself notices: a ping is not answered. Behind a lot of data, a ping can wait for longer than an
//! election takes, although the node is healthy. So the node is probed over another connection.

use std::{pin::Pin, time::Duration};

use lineate_proto::v1::{HealthRequest, admin_client::AdminClient};
use tokio::time::{sleep, timeout};

use crate::{Client, channels::NodeChoice};

/// The time between two probes.
const PAUSE: Duration = Duration::from_secs(1);
/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(2);
const _: () =
    assert!(PAUSE.as_secs() + PATIENCE.as_secs() <= 5, "a node is left about as soon as it is replaced");

/// Completes when a node does not answer any more.
pub(crate) type Silence<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

impl Client {
    /// Watches a node. Never completes if there is no other node to fail over to.
    pub(crate) fn silence(&self, choice: NodeChoice) -> Silence<'_> {
        if self.channels().is_lone() {
            return Box::pin(std::future::pending());
        }
        let node = &self.channels().of(choice).main;
        Box::pin(async move {
            loop {
                sleep(PAUSE).await;
                let mut admin = AdminClient::new(node.clone());
                if !matches!(timeout(PATIENCE, admin.health(HealthRequest::default())).await, Ok(Ok(_))) {
                    return;
                }
            }
        })
    }
}
