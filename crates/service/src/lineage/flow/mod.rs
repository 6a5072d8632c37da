//! The lineage of a node as people picture it: data flows from files through views, services and training sets to models.
//!
//! The ledger has a record for each load, event and assertion. `walk` finds them, and adds what the ledger has no edge for, such as a
//! service that answers with the rows of a load. `fold` makes few nodes of them.

mod fold;
mod outline;
mod walk;

use std::collections::BTreeSet;

use lineate_ledger::{
    graph::{self, At},
    record::Kind,
};
use lineate_types::{Name, TimestampUs};

use super::{checked_node, note, withdrawn::WithdrawalMarks};
use crate::{App, Result};
pub use outline::outline;
use walk::Walked;

/// Which part of the lineage is wanted.
#[derive(Debug, Clone, Copy)]
pub struct FlowOptions {
    /// The most steps towards the inputs.
    pub up: u32,
    /// The most steps towards what was made from it.
    pub down: u32,
    /// Ignores what was recorded later.
    pub at: Option<TimestampUs>,
    /// Whether many similar nodes become one.
    pub groups: bool,
}

/// Nodes, and how data flows between them.
#[derive(Debug)]
pub struct Flow {
    /// The start, and then the others, nearest first.
    pub nodes: Vec<FlowNode>,
    /// Positions in `nodes`, from an input to what was made from it.
    pub edges: BTreeSet<(usize, usize)>,
    /// Whether there are nodes beyond the wanted steps.
    pub goes_on: bool,
    /// Whether the lineage is too large, so that distant nodes are missing.
    pub is_cut: bool,
}

/// One or more records.
#[derive(Debug)]
pub struct FlowNode {
    /// The record. Of several, the newest one.
    pub node: graph::Node,
    /// The number of files, runs or versions that it stands for; otherwise 1.
    pub count: usize,
    /// For a view: its loads that belong to this lineage.
    pub loads: usize,
    /// The rows of the files, the load or the training set.
    pub rows: Option<u64>,
    /// The steps from the start; negative towards its inputs.
    pub steps: i32,
    /// The path of a file.
    pub path: Option<String>,
    /// Says that it was withdrawn, or made from withdrawn rows.
    pub withdrawal: Option<String>,
    /// The aliases that a model has now. Empty for an earlier time.
    pub aliases: Vec<Name>,
}

/// Finds the lineage of a node. Like a trace, it leads into other projects. Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// The node does not exist, or the caller lacks the role in its project.
pub fn of(app: &App, node: &str, options: FlowOptions) -> Result<Flow> {
    let (wanted, at) = (checked_node(app, node)?, At::from(options.at));
    let (start, size) = {
        let meta = app.node().meta().read();
        let graph = meta.ledger().graph();
        (graph.resolve(&wanted, meta.catalog().default_project(), at)?, graph.size_at(at))
    };
    let marks = WithdrawalMarks::at(app, size);
    let mut flow = fold::fold(Walked::of(app, start, options, size)?, options, &marks);
    for one in flow.nodes.iter_mut().filter(|one| one.count == 1 && one.node.kind == Some(Kind::Source)) {
        one.path = note(app, one.node.id);
    }
    Ok(flow)
}
