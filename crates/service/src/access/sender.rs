//! Who sent a request, and which senders a server admits.

use std::sync::Arc;

use super::{Caller, principal};

/// Who sent a request, also if another node passed it on.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Sender {
    /// Whether it is on the machine of the server that it asked.
    pub is_local: bool,
    /// The name in its certificate, if that can be the name of a caller.
    pub name: Option<String>,
}

/// Which callers a server admits before the first grant.
pub enum Admission {
    /// The store is embedded, so every request comes from this caller.
    Embedded(Arc<Caller>),
    /// Callers on this machine and those with a certificate; with `insecure`, all that can connect.
    Network {
        /// Whether the server runs with `--insecure`.
        insecure: bool,
    },
}

impl Admission {
    /// For a store in this process.
    pub fn embedded() -> Self {
        Self::Embedded(Arc::new(Caller::with_all_roles(principal::local())))
    }
}

/// The DNS name that the certificate of a node must have, wherever the node is.
pub fn node_name(node: u16) -> String {
    format!("{NODE}{node}")
}

/// Whether a DNS name is that of a node.
pub fn is_node_name(name: &str) -> bool {
    name.strip_prefix(NODE).is_some_and(|number| number.parse::<u16>().is_ok())
}

const NODE: &str = "node-";
