//! `system.nodes`.

use std::collections::BTreeSet;

use super::{
    Page, SystemTable,
    values::{
        ColumnType::{Flag, Number, Text},
        row,
    },
};

/// One row for each node of the cluster, and for the one that answers. A store that is not a cluster has one node.
pub(super) const NODES: SystemTable = SystemTable {
    name: "nodes",
    columns: &[("peer", Text), ("node", Number), ("votes", Flag), ("leads", Flag), ("answers", Flag)],
    read: |_, node| {
        let (this, members, leader) =
            (node.cluster().peer(), node.cluster().members(), node.health().log().leader);
        let peers: BTreeSet<_> = members.all().into_iter().chain([this]).collect();
        Page::all(peers.into_iter().map(|peer| {
            let leads = leader == Some(peer.0);
            row![peer.to_string(), peer.node(), members.voters.contains(&peer), leads, peer == this]
        }))
    },
};
