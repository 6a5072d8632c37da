//! The other nodes of a cluster, on a port of their own.
//!
//! - [`Network`] reaches them: messages of the Raft log, copies of blobs, and requests that only the leader can answer;
//! - `service` answers them; `forward` passes requests of clients on to the leader, and `sources` asks it for their state;
//! - `sign_ins` shares the renewals of sign-ins with them;
//! - `joins` runs parts of joins on them, and theirs here;
//! - `members` makes a cluster of new nodes, and changes which ones belong to it.
//!
//! Invariants:
//! - a request says which peers it is from and for, so that a node whose disk was replaced is never mistaken for its earlier self;
//! - all of this has threads of its own, so that a busy server does not look dead;
//! - a bad message from another node is rejected, and never crashes the process;
//! - with certificates, both ends of a connection present one, and a node can send requests only as itself. Without them, nodes
//!   listen on loopback only, unless told otherwise.

mod connection;
mod forward;
mod joins;
mod members;
mod network;
mod operations;
mod service;
mod sign_ins;
mod sources;

use std::{collections::BTreeMap, net::SocketAddr};

use lineate_node::peers::RemoteJoins;
use lineate_service::{Error, Result};
use lineate_state::level::Release;
use lineate_types::limits;

pub(crate) use forward::{Forwarder, is_for_leader};
pub(crate) use members::full_disk::Retriable;
pub(crate) use members::nodes_file::{NodesFile, ReadNodes, follow_nodes};
pub(crate) use members::waiting::wait_for_cluster;
pub(crate) use network::Network;
pub(crate) use service::PeerServer;

/// The place of a node in its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterOptions {
    /// The number of this node.
    pub node: u16,
    /// Where each node listens for the others, `HOST:PORT`, this one among them.
    pub nodes: BTreeMap<u16, String>,
    /// Where this node listens for the others, if not at the address in `nodes`.
    pub listen: Option<SocketAddr>,
    /// On how many nodes each large file is kept. It should be the same on all nodes.
    pub copies: usize,
    /// When other nodes match labels for the training sets of this one.
    pub remote_joins: RemoteJoins,
    /// The release that this node runs. Only tests have another one than [`Release::THIS`].
    pub release: Release,
}

impl ClusterOptions {
    /// # Errors
    /// This node is not listed, a number is zero, or there are too few copies.
    pub(crate) fn check(&self) -> Result<()> {
        let wrong = |why: String| Err(Error::Invalid(why));
        if self.nodes.contains_key(&0) {
            return wrong("nodes of a cluster are numbered from 1".to_owned());
        }
        if self.copies < limits::FILE_COPIES_MIN {
            return wrong(format!(
                "with {} copies of each file, a lost disk would lose data; keep at least {}",
                self.copies,
                limits::FILE_COPIES_MIN
            ));
        }
        if !self.nodes.contains_key(&self.node) {
            let known: Vec<String> = self.nodes.keys().map(u16::to_string).collect();
            return wrong(format!(
                "node {} is not among the nodes of the cluster ({})",
                self.node,
                known.join(", ")
            ));
        }
        Ok(())
    }

    /// Where this node listens for the others.
    ///
    /// # Errors
    /// Its address in `nodes` is not an IP address, and there is no other.
    pub(crate) fn listen(&self) -> Result<SocketAddr> {
        let listed = self.nodes.get(&self.node).map(String::as_str).unwrap_or_default();
        match self.listen {
            Some(listen) => Ok(listen),
            None => listed.parse().map_err(|_| {
                Error::Invalid(format!(
                    "node {} is at `{listed}`; also say at which IP address and port it listens",
                    self.node
                ))
            }),
        }
    }
}
