//! `system.lineage_edges`.

use lineate_ledger::graph::{At, Direction};
use lineate_node::Node;

use super::{
    Page, SystemTable,
    lineage_nodes::rows_from,
    values::{ColumnType::Text, row},
};
use crate::host::session::Session;

/// One row for each edge: `node` was made from `input`, or refers to it in another role.
pub(super) const LINEAGE_EDGES: SystemTable = SystemTable {
    name: "lineage_edges",
    columns: &[("node", Text), ("role", Text), ("input", Text)],
    read: |session, node| edges(session, node, None),
};

fn edges(session: &Session, store: &Node, from: Option<usize>) -> Page {
    let (rows, next) = rows_from(session, store.meta().read().ledger().graph(), from, |graph, node| {
        let edges = graph.edges(node.id, Direction::Up, At::Newest);
        edges.map(|edge| row![node.id, edge.role.as_str(), edge.target]).collect()
    });
    Page::part(rows, next, edges)
}
