//! `system.lineage_nodes`. The graph can be large, so it is read one part after the other.

use std::collections::BTreeMap;

use lineate_ledger::graph::{Graph, Node};
use lineate_node::Node as StoreNode;

use super::{
    PAGE_ROWS, Page, SystemTable,
    values::{
        ColumnType::{Number, Text, Time},
        Row, row,
    },
};
use crate::host::session::Session;

/// One row for each record of the ledger, and for each agent.
pub(super) const LINEAGE_NODES: SystemTable = SystemTable {
    name: "lineage_nodes",
    columns: &[
        ("id", Text),
        ("kind", Text),
        ("project", Text),
        ("name", Text),
        ("version", Number),
        ("title", Text),
        ("rows", Number),
        ("committed", Time),
        ("entry", Number),
    ],
    read: |session, node| nodes(session, node, None),
};

fn nodes(session: &Session, store: &StoreNode, from: Option<usize>) -> Page {
    let (rows, next) = rows_from(session, store.meta().read().ledger().graph(), from, |_, node| {
        vec![row![
            node.id,
            node.word(),
            node.project.as_ref(),
            node.name.as_ref(),
            node.version,
            node.title(),
            node.rows,
            node.commit_time,
            node.seq,
        ]]
    });
    Page::part(rows, next, nodes)
}

/// The rows of some nodes of the graph that the caller may read, and the position of the next node. There is none after the last one.
pub(super) fn rows_from(
    session: &Session,
    graph: &Graph,
    from: Option<usize>,
    rows_of: impl Fn(&Graph, &Node) -> Vec<Row>,
) -> (Vec<Row>, Option<usize>) {
    let position = from.unwrap_or_default();
    let nodes = graph.nodes_from(position).take(PAGE_ROWS);
    let (mut rows, mut next) = (Vec::new(), position);
    let mut readable = BTreeMap::new();
    for node in nodes {
        next += 1;
        let project = node.project.clone();
        if *readable.entry(project).or_insert_with(|| session.may_read(node.project.as_ref())) {
            rows.extend(rows_of(graph, &node));
        }
    }
    (rows, (next > position).then_some(next))
}
