//! Follows `cluster.nodes` in the file of settings. That changes addresses, and never who is a member.
//!
//! Contents are compared, not times, so it does not matter how the file is replaced. Kubernetes swaps a symbolic link.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use lineate_node::Node;
use lineate_service::{Error, Result, blocking};
use tokio::time::sleep;

use crate::cluster::{ClusterOptions, Network};

const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the addresses in a file, or what is wrong with it.
pub(crate) type ReadNodes = fn(&Path) -> std::result::Result<BTreeMap<u16, String>, String>;

/// A file with the addresses of the nodes.
#[derive(Clone)]
pub(crate) struct NodesFile {
    pub(crate) path: PathBuf,
    pub(crate) read: ReadNodes,
}

/// Applies changes of the file until the future is dropped. `node` is the store, once it is open.
pub(crate) async fn follow_nodes(file: Option<&NodesFile>, network: &Network, node: Option<&Node>) {
    let Some(file) = file else { return std::future::pending().await };
    let mut last_problem = None;
    loop {
        let problem = apply(file.clone(), network, node).await.err().map(|error| error.to_string());
        if problem != last_problem
            && let Some(problem) = &problem
        {
            tracing::warn!(%problem, "cannot use the changed settings, the addresses of the nodes stay");
        }
        last_problem = problem;
        sleep(READ_INTERVAL).await;
    }
}

async fn apply(file: NodesFile, network: &Network, node: Option<&Node>) -> Result<()> {
    let listed = blocking(move || (file.read)(&file.path).map_err(Error::Invalid)).await?;
    let options = ClusterOptions { nodes: listed, ..network.options().clone() };
    options.check()?;
    let (known, mut nodes) = (network.nodes(), options.nodes);
    // A member keeps its address until it is removed from the cluster.
    for member in node.map(|node| node.cluster().members().all()).unwrap_or_default() {
        if let Some(address) = known.get(&member.node()) {
            nodes.entry(member.node()).or_insert_with(|| address.clone());
        }
    }
    if nodes != known {
        network.set_nodes(nodes.clone())?;
        tracing::info!(?nodes, "the addresses of the nodes changed");
    }
    Ok(())
}
