//! Clusters in which a node has an earlier release.

use lineate_node::{Error, Node};
use lineate_state::level::Level;
use lineate_types::{ErrorKind, HasKind};

use crate::{
    cluster::{Cluster, until},
    store::{definitions, tester},
};

async fn wait_for_level(cluster: &Cluster, level: Level) {
    let has_level = |node: &Node| node.meta().read().level() == level;
    until(&format!("level {level}"), || cluster.nodes.iter().all(has_level)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn below_the_working_level_nothing_is_proposed_and_the_refusal_names_the_node_to_upgrade() {
    let too_low = Level(Level::LOWEST_WORKING.0 - 1);
    let mut cluster = Cluster::with_outdated(3, too_low).await;
    wait_for_level(&cluster, too_low).await;
    cluster.let_lead(1).await;
    let names_node = |node: &Node| {
        let refusal = node.cluster().working_level().check().expect_err("the level is too low");
        refusal.to_string().contains("upgrade node 3 to release")
    };
    until("the name of the node", || cluster.nodes[..2].iter().all(names_node)).await;

    let apply = async |node: Node| match node.definitions().apply(&tester(), &definitions(), false).await {
        Err(refusal @ Error::BelowWorkingLevel { .. }) => Ok(Some(refusal.kind())),
        other => other.map(|_| None),
    };
    assert_eq!(cluster.lead(apply).await, Some(ErrorKind::Unavailable));
    assert_eq!(cluster.nodes[0].catalog().views().count(), 0);

    cluster.upgrade().await;
    wait_for_level(&cluster, Level::SUPPORTED).await;
    assert_eq!(cluster.lead(apply).await, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_works_with_a_node_of_the_previous_release_and_refuses_only_what_is_new() {
    let mut cluster = Cluster::with_outdated(3, Level::LOWEST_WORKING).await;
    cluster.define().await;
    let require = async |node: Node| match node.replica().require_level(Level::SUPPORTED).await {
        Err(refusal) if refusal.kind() == ErrorKind::Conflict => Ok(Some(refusal.to_string())),
        other => other.map(|()| None),
    };
    for leader in [3, 1] {
        cluster.let_lead(leader).await;
        let refusal = cluster.lead(require).await.expect("is refused");
        assert!(refusal.contains("upgrade node 3 to release"), "{refusal}");
    }
    wait_for_level(&cluster, Level::LOWEST_WORKING).await;

    cluster.upgrade().await;
    wait_for_level(&cluster, Level::SUPPORTED).await;
    assert_eq!(cluster.lead(require).await, None);
    cluster.stop().await;
}
