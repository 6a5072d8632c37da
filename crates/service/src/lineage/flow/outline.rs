//! The neighbours of a view with many loads. They come from the catalog and from totals, because a walk would visit each load.

use std::collections::BTreeSet;

use lineate_ledger::{
    graph::{self, At, Direction},
    record::Kind,
};
use lineate_state::meta::{LoadState, Meta};
use lineate_types::{HistoryId, NodeRef, ViewDefinition, ViewId};

use super::{Flow, FlowNode};
use crate::{App, Result, lineage::note};

/// With more loads in a view and in the views before and after it, there is an outline.
const WALKED_LOADS: usize = 1_000;

/// The files, views and services next to a view, without runs and topics. `None` if it has so few loads around it that a walk is fast.
/// Blocks.
///
/// # Errors
/// The caller lacks the role in the project of the view.
pub fn outline(app: &App, view: &ViewDefinition) -> Result<Option<Flow>> {
    app.check_project(&view.project)?;
    let nodes = outline_nodes(&app.node().meta().read(), view);
    let Some(mut nodes) = nodes else { return Ok(None) };
    for one in nodes.iter_mut().filter(|one| one.count == 1 && one.node.kind == Some(Kind::Source)) {
        one.path = note(app, one.node.id);
    }
    let neighbours = nodes.iter().enumerate().skip(1);
    let edges = neighbours.map(|(place, one)| if one.steps < 0 { (place, 0) } else { (0, place) }).collect();
    Ok(Some(Flow { nodes, edges, goes_on: true, is_cut: false }))
}

/// The view, then its inputs, and then its readers.
fn outline_nodes(meta: &Meta, view: &ViewDefinition) -> Option<Vec<FlowNode>> {
    let catalog = meta.catalog();
    let links = links_between_views(meta);
    if loads_around(meta, view, &links) <= WALKED_LOADS {
        return None;
    }
    let mut nodes = vec![view_node(meta, view.id, 0)?];
    if view.aggregates().is_none() {
        nodes.extend(files_node(meta, view.history));
    }

    // Versions with the same history have the same rows, so they are one node.
    let is_own = |id: ViewId| {
        catalog.view_by_id(id).is_some_and(|other| other.history == view.history && other.name == view.name)
    };
    let mut shown = BTreeSet::new();
    let inputs = links.iter().filter(|(_, to)| is_own(*to)).map(|(from, _)| (*from, -1));
    let readers = links.iter().filter(|(from, _)| is_own(*from)).map(|(_, to)| (*to, 1));
    for (other, steps) in inputs.chain(readers) {
        if !is_own(other) && shown.insert(other) {
            nodes.extend(view_node(meta, other, steps));
        }
    }
    for service in catalog.services().filter(|one| one.features.iter().any(|feature| is_own(feature.view))) {
        let name = format!("service:{}/{service}", service.project).parse::<NodeRef>().ok()?;
        nodes.push(single_node(meta.resolve(&name).ok()?, 1));
    }
    Some(nodes)
}

/// Pairs of a view version, and one that is computed or was filled from it.
fn links_between_views(meta: &Meta) -> BTreeSet<(ViewId, ViewId)> {
    let fills =
        meta.filling_loads().filter_map(|(_, load)| Some((load.kind().copied_from()?.view, load.view)));
    let mut links: BTreeSet<(ViewId, ViewId)> = fills.collect();
    for view in meta.catalog().views() {
        links.extend(view.inputs().into_iter().map(|input| (input, view.id)));
    }
    links
}

/// The number of loads in all versions of a view, and in the views that links lead from or to.
fn loads_around(meta: &Meta, view: &ViewDefinition, links: &BTreeSet<(ViewId, ViewId)>) -> usize {
    let catalog = meta.catalog();
    let reversed: BTreeSet<(ViewId, ViewId)> = links.iter().map(|(from, to)| (*to, *from)).collect();
    let mut histories: BTreeSet<HistoryId> = BTreeSet::new();
    for links in [links, &reversed] {
        let mut unvisited: Vec<ViewId> =
            catalog.view_versions(&view.project, &view.name).iter().map(|version| version.id).collect();
        let mut seen = BTreeSet::new();
        while let Some(id) = unvisited.pop() {
            if seen.insert(id) {
                histories.extend(catalog.view_by_id(id).map(|reached| reached.history));
                unvisited.extend(links.iter().filter(|(from, _)| *from == id).map(|(_, to)| *to));
            }
        }
    }
    histories.into_iter().map(|history| meta.load_ids_of(history).len()).sum()
}

fn view_node(meta: &Meta, view: ViewId, steps: i32) -> Option<FlowNode> {
    let node = meta.ledger().graph().node(meta.view_record(view)?)?;
    let definition = meta.catalog().view_by_id(view)?;
    if definition.aggregates().is_some() {
        return Some(single_node(node, steps));
    }
    let history = definition.history;
    let loads = meta.load_ids_of(history).len().saturating_sub(withdrawn_loads(meta, history).len());
    Some(FlowNode { loads, ..single_node(node, steps) })
}

/// One node for all files of a history. `None` if it has none.
fn files_node(meta: &Meta, history: HistoryId) -> Option<FlowNode> {
    let totals = meta.file_totals(history);
    let graph = meta.ledger().graph();
    let inputs = graph.edges(meta.load(totals.last_load?)?.record, Direction::Up, At::Newest);
    let file =
        inputs.filter_map(|edge| graph.node(edge.target)).find(|node| node.kind == Some(Kind::Source))?;
    let is_withdrawn = withdrawn_loads(meta, history).iter().any(|load| load.kind().names_files());
    let which = if totals.files == 1 { "it" } else { "one of them" };
    let withdrawal = is_withdrawn.then(|| format!("a load of {which} was withdrawn"));
    Some(FlowNode { count: totals.files, rows: Some(totals.rows), withdrawal, ..single_node(file, -1) })
}

fn withdrawn_loads(meta: &Meta, history: HistoryId) -> Vec<&LoadState> {
    let withdrawn = meta.withdrawn_by_callers(history);
    let loads = withdrawn.spans().iter().flat_map(|span| meta.loads_between(history, span.first, span.last));
    loads.map(|(_, load)| load).collect()
}

fn single_node(node: graph::Node, steps: i32) -> FlowNode {
    FlowNode {
        node,
        count: 1,
        loads: 0,
        rows: None,
        steps,
        path: None,
        withdrawal: None,
        aliases: Vec::new(),
    }
}
