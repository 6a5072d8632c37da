//! Finds loaded files by their names.

use lineate_ledger::{
    graph::{self, At, Direction},
    record::Kind,
};
use lineate_types::Hash;

use crate::App;

/// The newest files that are searched. Each path is read from disk.
const SEARCHED: usize = 10_000;

/// The loaded files whose paths contain a text in any case, newest first, each with its path. Reads from disk, so it must run on a
/// blocking thread.
pub fn named(app: &App, text: &str, most: usize) -> Vec<(graph::Node, String)> {
    let sources: Vec<graph::Node> = {
        let meta = app.node().meta().read();
        let graph = meta.ledger().graph();
        let loads: Vec<Hash> = meta.loads().map(|(_, load)| load.record).collect();
        let edges = loads.into_iter().rev().flat_map(|load| graph.edges(load, Direction::Up, At::Newest));
        let inputs = edges.filter_map(|edge| graph.node(edge.target));
        inputs.filter(|node| node.kind == Some(Kind::Source) && app.may_see(node)).take(SEARCHED).collect()
    };
    let text = text.to_lowercase();
    let with_path = sources.into_iter().filter_map(|node| super::note(app, node.id).map(|path| (node, path)));
    with_path.filter(|(_, path)| path.to_lowercase().contains(&text)).take(most).collect()
}
