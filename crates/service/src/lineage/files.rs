//! Finds loaded files by their names, and the files of models and training sets by their content.

use std::cmp::Reverse;

use lineate_ledger::{
    graph::{self, At, Direction},
    record::Kind,
};
use lineate_state::command::FileDraft;
pub use lineate_training::is_query;
use lineate_types::{Hash, NodeRef};

use crate::{App, Error, Result};

/// The newest files that are searched. Each path is read from disk.
const SEARCHED: usize = 10_000;
/// How many of the models and training sets with the same file an error names.
const LISTED: usize = 10;

/// The model or training set that has a file, in the projects of the caller. `None` for all other nodes, and for a file that was loaded there.
///
/// # Errors
/// Several have it.
pub(super) fn owner(app: &App, node: &NodeRef) -> Result<Option<NodeRef>> {
    let NodeRef::File(prefix) = node else { return Ok(None) };
    let Some(hash) = prefix.whole() else { return Ok(None) };
    let meta = app.node().meta().read();
    let graph = meta.ledger().graph();
    if graph.sources_of_file(node).iter().any(|source| app.may_see(source)) {
        return Ok(None);
    }
    let has_it = |files: &[FileDraft]| files.iter().any(|file| file.physical == hash);
    let models =
        meta.models().filter(|one| one.draft.artifact.as_ref().is_some_and(|all| has_it(&all.files)));
    let datasets = meta.datasets().filter(|one| has_it(&one.draft.files) || one.draft.download == Some(hash));
    let records = models.map(|one| one.record).chain(datasets.map(|one| one.record));
    let mut owners: Vec<graph::Node> =
        records.filter_map(|id| graph.node(id)).filter(|one| app.may_see(one)).collect();
    if owners.len() <= 1 {
        return Ok(owners.pop().map(|one| NodeRef::Id(one.id)));
    }
    owners.sort_by_key(|one| Reverse(one.seq));
    let titles: Vec<String> = owners.iter().take(LISTED).map(graph::Node::title).collect();
    Err(Error::Invalid(format!(
        "{} models or training sets have this file; trace one of them, such as {}",
        owners.len(),
        titles.join(", ")
    )))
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
