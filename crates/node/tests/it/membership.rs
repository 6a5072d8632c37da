//! Changes of the votes are finished by whichever node leads.

use lineate_node::{Node, peers::Members};
use lineate_types::PeerId;

use crate::{
    cluster::{Cluster, until},
    store::line,
};

async fn leader(cluster: &Cluster) -> PeerId {
    cluster.lead(async |node: Node| Ok(node.cluster().peer())).await
}

/// Four nodes, of which one is stopped and is to get the vote of the leader. Returns the cluster, that node and the leader.
async fn with_a_plan() -> (Cluster, PeerId, PeerId) {
    let mut cluster = Cluster::start(0).await;
    let (taker, _) = cluster.stop_a_follower().await;
    cluster.change(|members, _| members.without(taker)).await;
    let giver = leader(&cluster).await;
    cluster.change(|members, _| members.with(taker, true).with(giver, false)).await;
    let is_planned = |members: Members| members.promoted == [taker] && members.demoted == [giver];
    until("the plan", || cluster.nodes.iter().all(|node| is_planned(node.cluster().members()))).await;
    (cluster, taker, giver)
}

/// Waits until all running nodes know that three nodes vote, and these do not.
async fn until_finished(cluster: &Cluster, learners: &[PeerId]) {
    let is_finished = |members: Members| {
        !members.is_changing() && members.voters.len() == 3 && members.learners == learners
    };
    until("the end of the change", || cluster.nodes.iter().all(|node| is_finished(node.cluster().members())))
        .await;
    cluster.load(line("key-0", 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vote_moves_although_the_leader_that_planned_it_is_gone() {
    let (mut cluster, taker, giver) = with_a_plan().await;
    cluster.stop_node(giver).await;
    cluster.start_again(taker).await;
    until_finished(&cluster, &[giver]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vote_moves_although_all_nodes_are_restarted() {
    let (mut cluster, taker, giver) = with_a_plan().await;
    let running: Vec<PeerId> = cluster.nodes.iter().map(|node| node.cluster().peer()).collect();
    for peer in &running {
        cluster.stop_node(*peer).await;
    }
    for peer in running.into_iter().chain([taker]) {
        cluster.start_again(peer).await;
    }
    until_finished(&cluster, &[giver]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_its_vote_if_the_one_that_was_to_get_it_is_removed() {
    let (cluster, taker, _) = with_a_plan().await;
    cluster.change(|members, _| members.without(taker)).await;
    until_finished(&cluster, &[]).await;
    cluster.stop().await;
}
