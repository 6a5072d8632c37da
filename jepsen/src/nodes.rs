//! What every scenario with a cluster does to its nodes, and waits for.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use lineate_client::Client;
use lineate_harness::{Cluster, Page, Signal};

use crate::{Error, Result, request::ask};

/// How long a node may take until it is ready. This allows for a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(20);
/// The variable by which a program gets other versions of system functions.
pub(crate) const PRELOAD: &str = "LD_PRELOAD";

/// A client that knows all nodes.
pub(crate) async fn client(cluster: &Cluster) -> Result<Client> {
    ask("connecting", Client::connect(&cluster.addresses())).await
}

/// Whether a node says that it leads.
pub(crate) async fn leads(cluster: &Cluster, node: usize) -> bool {
    let Ok(client) = Client::connect(cluster.address(node)).await else { return false };
    client.status().await.is_ok_and(|status| status.log.is_some_and(|log| log.leads))
}

/// Waits until a node says that it is ready: then it has caught up.
pub(crate) async fn wait_until_ready(cluster: &mut Cluster, node: usize) -> Result<()> {
    let since = Instant::now();
    loop {
        let server = cluster.server(node).ok_or_else(|| Error::Harness(format!("node {node} is down")))?;
        let why = match server.get("/health/ready") {
            Ok(page) if page.status == 200 => return Ok(()),
            Ok(page) => page.body,
            // A node closes its connections when it begins again from a checkpoint.
            Err(error) => error.to_string(),
        };
        if since.elapsed() > PATIENCE {
            return Err(Error::violation(format!("node {node} is not ready after {PATIENCE:?}: {why}")));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until a node has finished or undone all long requests. One that was nearly done takes effect even after its client has left.
pub(crate) async fn wait_until_idle(cluster: &mut Cluster, node: usize) -> Result<()> {
    let since = Instant::now();
    loop {
        let server = cluster.server(node).ok_or_else(|| Error::Harness(format!("node {node} is down")))?;
        let is_idle = |page: Page| page.body.lines().any(|line| line == "lineate_long_requests 0");
        if server.get("/metrics").is_ok_and(is_idle) {
            return Ok(());
        }
        if since.elapsed() > PATIENCE {
            return Err(Error::violation(format!(
                "node {node} still works for clients that left {PATIENCE:?} ago"
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends a signal to a node that runs.
pub(crate) fn signal(cluster: &mut Cluster, node: usize, signal: Signal) -> Result<()> {
    let server = cluster.server(node).ok_or_else(|| Error::Harness(format!("node {node} is down")))?;
    Ok(server.process.signal(signal)?)
}

/// Restarts all nodes, each when the one before is ready.
pub(crate) async fn restart_all(cluster: &mut Cluster) -> Result<()> {
    for node in cluster.numbers() {
        cluster.stop(node)?;
        cluster.start(node)?;
        wait_until_ready(cluster, node).await?;
    }
    Ok(())
}

/// Kills a node, removes its data, and adds it again.
pub(crate) async fn replace_disk(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.kill(node)?;
    let directory = cluster.data_dir(node);
    fs::remove_dir_all(directory).map_err(|cause| Error::io("remove", directory, cause))?;
    cluster.start(node)?;
    let_in(cluster, node).await
}

/// Transfers leadership to a node.
pub(crate) async fn let_lead(cluster: &Cluster, node: usize) -> Result<()> {
    let chosen = client(cluster).await?.choose_leader(number(node)?).await;
    chosen.map(drop).map_err(Error::asking("choosing a leader"))
}

/// Removes a node, and adds it again after a pause.
pub(crate) async fn remove_and_let_in(cluster: &mut Cluster, node: usize, pause: Duration) -> Result<()> {
    let removed = client(cluster).await?.remove_node(number(node)?).await;
    removed.map_err(Error::asking("removing a node"))?;
    tokio::time::sleep(pause).await;
    let_in(cluster, node).await
}

/// Adds a node, and waits until it has caught up and copied its files, as `lineate cluster replace` does.
pub(crate) async fn let_in(cluster: &mut Cluster, node: usize) -> Result<()> {
    let replaced = client(cluster).await?.replace_node(number(node)?, true).await;
    replaced.map_err(Error::asking("replacing a node"))?;
    wait_until_ready(cluster, node).await?;
    let (client, mut last) = (client(cluster).await?, None);
    let waiting = client.wait_for_node(number(node)?, |member| last = Some(member.clone()));
    let waited = tokio::time::timeout(PATIENCE, waiting).await;
    let late =
        |_| Error::violation(format!("node {node} lacks files or its vote after {PATIENCE:?}: {last:?}"));
    waited.map_err(late)?.map_err(Error::asking("waiting for the files of a node"))
}

/// Waits until no change of the votes is under way, and exactly these nodes have no vote. The numbers are ascending.
pub(crate) async fn wait_for_votes(client: &Client, without_vote: &[u16]) -> Result<()> {
    let expected: Vec<u32> = without_vote.iter().copied().map(u32::from).collect();
    let since = Instant::now();
    loop {
        let members = ask("asking for the votes", client.status()).await?.members;
        let is_changing = members.iter().any(|member| member.gains_vote || member.loses_vote);
        let found: Vec<u32> =
            members.iter().filter(|member| !member.votes).map(|member| member.node).collect();
        if !is_changing && found == expected {
            return Ok(());
        }
        if since.elapsed() > PATIENCE {
            return Err(Error::violation(format!(
                "a change of the votes is not finished after {PATIENCE:?}: {members:?}"
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The number of a node in a request.
pub(crate) fn number(node: usize) -> Result<u16> {
    u16::try_from(node).map_err(|_| Error::Harness(format!("there is no node {node}")))
}

/// The library that changes the time that a program sees. `None` if `faketime` is not installed.
pub(crate) fn faketime() -> Option<String> {
    let output = Command::new("faketime").args(["-f", "+0", "printenv", PRELOAD]).output().ok()?;
    let library = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !library.is_empty()).then_some(library)
}
