//! Finds loaded files by their names, and the files of models and training sets by their content.

use lineate_ledger::{
    graph::{self, At, Direction},
    record::Kind,
};
use lineate_state::command::FileDraft;
use lineate_types::{Hash, NodeRef};

use crate::App;

/// The newest files that are searched. Each path is read from disk.
const SEARCHED: usize = 10_000;

/// The first model that has a file, or else the training set that is this file, in the projects of the caller. `None` for all other
/// nodes, and for a file that was loaded there.
pub(super) fn owner(app: &App, node: &NodeRef) -> Option<NodeRef> {
    let NodeRef::File(prefix) = node else { return None };
    let (hash, meta) = (prefix.whole()?, app.node().meta().read());
    let graph = meta.ledger().graph();
    if graph.sources_of_file(node).iter().any(|source| app.may_see(source)) {
        return None;
    }
    let has_it = |files: &[FileDraft]| files.iter().any(|file| file.physical == hash);
    let models =
        meta.models().filter(|model| model.draft.artifact.as_ref().is_some_and(|all| has_it(&all.files)));
    let model = models.filter(|model| app.may_use(&model.draft.project)).min_by_key(|model| model.created);
    let dataset = || meta.datasets().find(|one| has_it(&one.draft.files) && app.may_use(&one.draft.project));
    model.map(|model| model.record).or_else(|| dataset().map(|one| one.record)).map(NodeRef::Id)
}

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
