//! Compares the states of all nodes. One log entry makes each of them hash its state, so no node has to stop.
//!
//! An operator decides about a node that differs, because lookups from a node with one wrong byte are better than none.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use lineate_proto::{
    peer::ReportReply,
    v1::{CompareStatesReply, compare_states_reply::NodeState},
};
use tokio::time::sleep;

use super::members::{Reported, reports};
use crate::{App, Error, Result};

/// How long the nodes may take to hash their states. A request must be answered within five minutes.
const HASH_TIMEOUT: Duration = Duration::from_secs(240);
const PAUSE: Duration = Duration::from_millis(50);

/// Hashes the states of all nodes after the same log entry. Only the leader can.
///
/// # Errors
/// The leader has changed, or this node cannot hash its own state.
pub async fn compare(app: &App) -> Result<CompareStatesReply> {
    let started = Instant::now();
    let index = hash_states(app, started).await?;
    let members = app.node().cluster().members().all();
    let is_member = |reported: &Reported| {
        app.network().is_none() || members.iter().any(|peer| peer.node() == reported.node)
    };
    loop {
        let reports = reports(app).await?;
        let lacks =
            |reported: &Reported| reported.report.as_ref().is_ok_and(|report| report.hashed_index < index);
        if reports.iter().any(lacks) && started.elapsed() < HASH_TIMEOUT {
            sleep(PAUSE).await;
            continue;
        }
        let nodes = reports.into_iter().filter(is_member).map(|reported| state(reported, index));
        let reply = CompareStatesReply { index, nodes: nodes.collect() };
        let differing = differing(&reply);
        if differing > 0 {
            tracing::error!(index, nodes = ?reply.nodes, "the states of the nodes differ");
        }
        app.set_differing_nodes(differing);
        return Ok(reply);
    }
}

/// Makes all nodes hash their states, and returns the log index, which is known when this node is done.
async fn hash_states(app: &App, started: Instant) -> Result<u64> {
    let index = || app.node().cluster().state_hash().map_or(0, |hashed| hashed.index);
    let before = index();
    app.node().cluster().compare_states().await?;
    while index() == before {
        if started.elapsed() > HASH_TIMEOUT {
            let why = "this node could not hash its state in time; its log says why";
            return Err(Error::Busy(why.to_owned()));
        }
        sleep(PAUSE).await;
    }
    Ok(index())
}

fn state(Reported { node, report, .. }: Reported, index: u64) -> NodeState {
    let (hash, problem) = match report {
        Ok(ReportReply { hashed_index, state_hash, .. }) if hashed_index == index => (state_hash, None),
        Ok(ReportReply { hashed_index, .. }) if hashed_index > index => {
            (String::new(), Some("another comparison began meanwhile; repeat this one".to_owned()))
        }
        Ok(_) => (String::new(), Some("it has not hashed its state yet".to_owned())),
        Err(problem) => (String::new(), Some(problem)),
    };
    NodeState { node: node.into(), hash, problem }
}

/// How many nodes differ from the most common state.
fn differing(reply: &CompareStatesReply) -> u64 {
    let mut nodes: BTreeMap<&str, u64> = BTreeMap::new();
    for node in reply.nodes.iter().filter(|node| !node.hash.is_empty()) {
        *nodes.entry(node.hash.as_str()).or_default() += 1;
    }
    nodes.values().sum::<u64>() - nodes.values().max().copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_that_differ_from_most_are_counted() {
        let reply = |hashes: &[&str]| {
            let node =
                |(node, hash): (u32, &&str)| NodeState { node, hash: (*hash).to_owned(), problem: None };
            CompareStatesReply { index: 7, nodes: (1..).zip(hashes).map(node).collect() }
        };
        for (hashes, expected) in
            [(&["a", "a", "a"][..], 0), (&["a", "b", "a"], 1), (&["a", "", "b"], 1), (&["", ""], 0)]
        {
            assert_eq!(differing(&reply(hashes)), expected, "{hashes:?}");
        }
    }
}
