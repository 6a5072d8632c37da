//! The lineage of a node as people picture it: data flows from files through views, services and training sets to models.
//!
//! The ledger has a record for each load, event and assertion. Here loads and seals are part of their view, many files of a view and many
//! runs of a job are one node, and records that only connect others are edges.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lineate_ledger::{
    graph::{self, At, Direction, Graph, WalkOptions, Walker},
    record::{Kind, Role},
};
use lineate_types::{Hash, Name, TimestampUs, limits};

use super::{checked_node, in_slices, note, withdrawn::WithdrawalMarks};
use crate::{App, Result};

/// The most records that are visited in each direction.
const VISITED: usize = 5 * limits::TRACE_NODES;
/// More files of a view, or runs of a job, are folded.
const UNFOLDED: usize = 2;

/// Which part of the lineage is wanted.
#[derive(Debug, Clone, Copy)]
pub struct FlowOptions {
    /// The most steps towards the inputs.
    pub up: u32,
    /// The most steps towards what was made from it.
    pub down: u32,
    /// Ignores what was recorded later.
    pub at: Option<TimestampUs>,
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
    /// The number of files or runs that it stands for; otherwise 1.
    pub count: usize,
    /// For a view: its loads that belong to this lineage.
    pub loads: usize,
    /// The rows of all these records, if they have any.
    pub rows: Option<u64>,
    /// The steps from the start; negative towards its inputs.
    pub steps: i32,
    /// The path of a file.
    pub path: Option<String>,
    /// Says that it was made from withdrawn rows.
    pub withdrawal: Option<String>,
    /// The aliases that a model has now. Empty for an earlier time.
    pub aliases: Vec<Name>,
}

/// The records that walks have found.
#[derive(Default)]
struct Walked {
    nodes: BTreeMap<Hash, graph::Node>,
    /// From the earlier record to the later one.
    edges: BTreeSet<(Hash, Hash)>,
    /// The view of each load and seal, and the run of each event.
    parents: BTreeMap<Hash, Hash>,
    is_cut: bool,
}

/// Finds the lineage of a node. Like a trace, it leads into other projects. Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// The node does not exist, or the caller lacks the role in its project.
pub fn of(app: &App, node: &str, options: FlowOptions) -> Result<Flow> {
    let (wanted, at) = (checked_node(app, node)?, At::from(options.at));
    let (start, copies, size) = {
        let meta = app.node().meta().read();
        let graph = meta.ledger().graph();
        let start = graph.resolve(&wanted, meta.catalog().default_project(), at)?;
        // Each load of a file has a source of its own.
        let file = start.file.and_then(|file| format!("source:{file}").parse().ok());
        let copies = file.map(|file| graph.sources_of_file(&file)).unwrap_or_default();
        (start, copies, graph.size_at(at))
    };
    let copies = copies.into_iter().filter(|copy| app.may_see(copy) && copy.seq < size).map(|copy| copy.id);
    let starts: BTreeSet<Hash> = copies.chain([start.id]).collect();
    let mut walked = Walked::default();
    walked.nodes.insert(start.id, start.clone());
    if options.up > 0 {
        walked.walk(app, starts.iter().copied(), Direction::Up, at)?;
        if matches!(start.kind, Some(Kind::View | Kind::Service)) {
            let loads = walked.loads_of_views(app.node().meta().read().ledger().graph(), at);
            walked.walk(app, loads, Direction::Up, at)?;
        }
    }
    if options.down > 0 {
        walked.walk(app, starts.iter().copied(), Direction::Down, at)?;
    }
    walked.complete(app, at, options.down > 0 && !matches!(start.kind, Some(Kind::View | Kind::Service)));
    walked.parents.extend(starts.iter().map(|copy| (*copy, start.id)));
    let mut flow = walked.fold(&start, options);
    let marks = WithdrawalMarks::at(app, size)?;
    for one in flow.nodes.iter_mut().filter(|one| one.count == 1) {
        let graph::Node { id, kind, project, name, .. } = &one.node;
        one.withdrawal = marks.of(id);
        one.path = (*kind == Some(Kind::Source)).then(|| note(app, *id)).flatten();
        if let (Some(Kind::Model), Some(project), Some(name), None) = (kind, project, name, options.at) {
            let meta = app.node().meta().read();
            let model = meta.model_versions(project, name).iter().find(|model| model.record == *id);
            one.aliases = model.into_iter().flat_map(|model| model.aliases.iter().cloned()).collect();
        }
    }
    Ok(flow)
}

impl Walked {
    fn walk(
        &mut self,
        app: &App,
        starts: impl IntoIterator<Item = Hash>,
        direction: Direction,
        at: At,
    ) -> Result<()> {
        let (options, mut visited) = (WalkOptions { direction, at, ..WalkOptions::default() }, 0);
        for start in starts {
            let mut walker = Walker::begin(app.node().meta().read().ledger().graph(), start, &options)?;
            loop {
                if visited >= VISITED {
                    self.is_cut = true;
                    return Ok(());
                }
                in_slices(app, |graph, most| Ok(walker.advance(graph, most)))?;
                let page = walker.page();
                visited += page.nodes.len().max(page.edges.len());
                let is_complete = page.is_complete();
                let ends = page.edges.iter().map(graph::WalkEdge::later_and_earlier);
                self.edges.extend(ends.map(|(later, earlier)| (earlier, later)));
                self.nodes.extend(page.nodes.into_iter().map(|found| (found.node.id, found.node)));
                if is_complete {
                    break;
                }
            }
        }
        Ok(())
    }

    /// The loads and seals of all views, newest first.
    fn loads_of_views(&self, graph: &Graph, at: At) -> Vec<Hash> {
        let views = self.nodes.values().filter(|node| node.kind == Some(Kind::View));
        let edges = views.flat_map(|view| graph.edges(view.id, Direction::Down, at));
        let loads: Vec<Hash> =
            edges.filter(|edge| edge.role == Role::SpecializationOf).map(|edge| edge.target).collect();
        loads.into_iter().rev().collect()
    }

    /// Adds the view of each load and the run of each event. With `readers`, also the views and services that read loads which were made
    /// from the start: they have no edge to a load, but answer with its rows.
    fn complete(&mut self, app: &App, at: At, readers: bool) {
        let found: Vec<(Hash, Option<Kind>)> = self.nodes.values().map(|node| (node.id, node.kind)).collect();
        let mut unvisited = Vec::new();
        for (id, kind) in found {
            let role = match kind {
                Some(Kind::Load | Kind::Seal) => Role::SpecializationOf,
                Some(Kind::RunEvent) => Role::About,
                _ => continue,
            };
            let Some(parent) = app.records().neighbour(id, Direction::Up, role) else { continue };
            self.parents.insert(id, parent);
            if self.add(app, parent) && role == Role::SpecializationOf && readers {
                unvisited.push(parent);
            }
        }
        while let Some(view) = unvisited.pop() {
            for reader in readers_of(app, view, at) {
                self.edges.insert((view, reader));
                unvisited.extend(self.add(app, reader).then_some(reader));
            }
        }
        // A walk down reaches a training set through its loads, and not through its service.
        let datasets = self.nodes.values().filter(|node| node.kind == Some(Kind::Dataset));
        for dataset in datasets {
            let service = app.records().neighbour(dataset.id, Direction::Up, Role::HadPlan);
            self.edges
                .extend(service.filter(|one| self.nodes.contains_key(one)).map(|one| (one, dataset.id)));
        }
    }

    /// Returns whether the node is new.
    fn add(&mut self, app: &App, id: Hash) -> bool {
        let node = (!self.nodes.contains_key(&id)).then(|| app.records().node(id)).flatten();
        node.is_some_and(|node| self.nodes.insert(id, node).is_none())
    }

    fn fold(mut self, start: &graph::Node, options: FlowOptions) -> Flow {
        // The start stays a node of its own. If it is a load, its rows flow into its view.
        if let Some(view) = self.parents.get(&start.id).copied().filter(|parent| *parent != start.id) {
            self.edges.insert((start.id, view));
        }
        self.group_siblings(start.id);
        let shown = |id: Hash| {
            let parent = self.parents.get(&id).copied().unwrap_or(id);
            self.parents.get(&parent).copied().unwrap_or(parent)
        };
        let edges = self.edges.iter().map(|(from, to)| (shown(*from), shown(*to)));
        let mut edges: BTreeSet<(Hash, Hash)> = edges.filter(|(from, to)| from != to).collect();
        if matches!(start.kind, Some(Kind::Load | Kind::Seal)) {
            turn_into_view(&mut edges, start.id, &self.nodes);
        }
        let trainings: BTreeSet<Hash> = edges
            .iter()
            .filter(|(_, to)| self.nodes.get(to).is_some_and(|node| node.kind == Some(Kind::Model)))
            .map(|(run, _)| *run)
            .collect();
        let is_shown = |id: &Hash| match self.nodes.get(id).and_then(|node| node.kind) {
            _ if *id == start.id => true,
            Some(Kind::Source | Kind::View | Kind::Service | Kind::Dataset | Kind::Model) => true,
            Some(Kind::Run) => !trainings.contains(id),
            _ => false,
        };
        let edges = contracted(&edges, is_shown);
        let (steps, goes_on) = distances(&edges, start.id, options);
        let mut nodes: BTreeMap<Hash, FlowNode> = BTreeMap::new();
        for (id, steps) in steps {
            let Some(node) = self.nodes.get(&id).cloned() else { continue };
            let (path, withdrawal, aliases) = (None, None, Vec::new());
            nodes.insert(
                id,
                FlowNode { node, count: 0, loads: 0, rows: None, steps, path, withdrawal, aliases },
            );
        }
        for member in self.nodes.values() {
            let Some(one) = nodes.get_mut(&shown(member.id)) else { continue };
            if one.steps == 0 && member.id != start.id && member.kind == start.kind {
                continue;
            }
            match member.kind == one.node.kind {
                true => one.count += 1,
                false => one.loads += usize::from(member.kind == Some(Kind::Load)),
            }
            one.rows = member.rows.map(|rows| rows + one.rows.unwrap_or(0)).or(one.rows);
        }
        let mut nodes: Vec<FlowNode> = nodes.into_values().collect();
        nodes.sort_by_key(|one| (one.steps.unsigned_abs(), one.steps, std::cmp::Reverse(one.node.seq)));
        let positions: BTreeMap<Hash, usize> = nodes.iter().map(|one| one.node.id).zip(0..).collect();
        let edges = edges.iter().filter_map(|(from, to)| Some((*positions.get(from)?, *positions.get(to)?)));
        Flow { edges: edges.collect(), nodes, goes_on, is_cut: self.is_cut }
    }

    /// Makes the newest of many files of a view, or of many runs of a job, the parent of the others.
    fn group_siblings(&mut self, start: Hash) {
        let is_view = |id: &&Hash| self.nodes.get(*id).is_some_and(|node| node.kind == Some(Kind::View));
        let views = self
            .edges
            .iter()
            .filter_map(|(file, load)| Some((*file, *self.parents.get(load).filter(is_view)?)));
        let view_of: BTreeMap<Hash, Hash> = views.collect();
        let made_model = |(run, to): &(Hash, Hash)| {
            let is_model = self.nodes.get(to).is_some_and(|node| node.kind == Some(Kind::Model));
            is_model.then(|| self.parents.get(run).copied().unwrap_or(*run))
        };
        let trainings: BTreeSet<Hash> = self.edges.iter().filter_map(made_model).collect();
        let mut groups: BTreeMap<_, Vec<&graph::Node>> = BTreeMap::new();
        for node in
            self.nodes.values().filter(|node| node.id != start && !self.parents.contains_key(&node.id))
        {
            let group = match (node.kind, view_of.get(&node.id)) {
                (Some(Kind::Source), Some(view)) => (Some(*view), &None, &None),
                (Some(Kind::Run), _) if !trainings.contains(&node.id) => (None, &node.project, &node.name),
                _ => continue,
            };
            groups.entry(group).or_default().push(node);
        }
        for members in groups.into_values().filter(|members| members.len() > UNFOLDED) {
            let Some(newest) = members.iter().max_by_key(|node| node.seq) else { continue };
            self.parents.extend(members.iter().map(|node| (node.id, newest.id)));
        }
    }
}

/// The views and services that read the rows of a view version.
fn readers_of(app: &App, view: Hash, at: At) -> Vec<Hash> {
    let catalog = app.catalog();
    let meta = app.node().meta().read();
    let graph = meta.ledger().graph();
    let history = |id: Hash| {
        let node = graph.node(id)?;
        let versions = catalog.view_versions(node.project.as_ref()?, node.name.as_ref()?);
        versions.into_iter().find(|one| Some(one.version) == node.version).map(|one| one.history)
    };
    let is_reader = |edge: &lineate_ledger::record::Edge| match edge.role {
        Role::HadMember | Role::WasDerivedFrom => meta
            .ledger()
            .entry(&edge.target)
            .is_some_and(|entry| matches!(entry.kind, Kind::View | Kind::Service)),
        Role::WasRevisionOf => history(edge.target) == history(view),
        _ => false,
    };
    let mut readers: Vec<Hash> =
        graph.edges(view, Direction::Down, at).filter(is_reader).map(|edge| edge.target).collect();
    // An earlier version can share its rows, too.
    let earlier = graph.edges(view, Direction::Up, at).filter(|edge| edge.role == Role::WasRevisionOf);
    readers.extend(earlier.filter(is_reader).map(|edge| edge.target));
    readers
}

/// The ledger leads from a view to its load. The rows go the other way.
fn turn_into_view(edges: &mut BTreeSet<(Hash, Hash)>, load: Hash, nodes: &BTreeMap<Hash, graph::Node>) {
    let is_view = |id: &Hash| nodes.get(id).is_some_and(|node| node.kind == Some(Kind::View));
    edges.retain(|(from, to)| !(*to == load && is_view(from)));
}

/// The edges between the nodes that are shown, also through those that are not.
fn contracted(edges: &BTreeSet<(Hash, Hash)>, is_shown: impl Fn(&Hash) -> bool) -> BTreeSet<(Hash, Hash)> {
    let later = neighbours(edges.iter().copied());
    let mut contracted = BTreeSet::new();
    for (from, next) in later.iter().filter(|(from, _)| is_shown(from)) {
        let (mut unvisited, mut seen) = (next.clone(), BTreeSet::from([*from]));
        while let Some(id) = unvisited.pop() {
            match (seen.insert(id), is_shown(&id)) {
                (false, _) => {}
                (true, true) => drop(contracted.insert((*from, id))),
                (true, false) => unvisited.extend(later.get(&id).into_iter().flatten()),
            }
        }
    }
    contracted
}

/// The steps from the start to each node within reach, and whether there are others.
fn distances(
    edges: &BTreeSet<(Hash, Hash)>,
    start: Hash,
    options: FlowOptions,
) -> (BTreeMap<Hash, i32>, bool) {
    let (mut steps, mut goes_on) = (BTreeMap::from([(start, 0)]), false);
    let down = (neighbours(edges.iter().copied()), 1, options.down);
    let up = (neighbours(edges.iter().map(|(from, to)| (*to, *from))), -1, options.up);
    for (neighbours, step, most) in [down, up] {
        let mut unvisited = VecDeque::from([(start, 0_i32)]);
        while let Some((id, distance)) = unvisited.pop_front() {
            for next in neighbours.get(&id).into_iter().flatten() {
                if steps.contains_key(next) {
                    continue;
                }
                if distance.unsigned_abs() >= most {
                    goes_on |= most > 0;
                    continue;
                }
                steps.insert(*next, distance + step);
                unvisited.push_back((*next, distance + step));
            }
        }
    }
    (steps, goes_on)
}

fn neighbours(edges: impl Iterator<Item = (Hash, Hash)>) -> BTreeMap<Hash, Vec<Hash>> {
    let mut neighbours: BTreeMap<Hash, Vec<Hash>> = BTreeMap::new();
    edges.for_each(|(from, to)| neighbours.entry(from).or_default().push(to));
    neighbours
}
