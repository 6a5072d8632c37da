//! Makes few nodes of many records. Loads and seals are part of their view, many files, runs or versions are one node, and records that
//! only connect others are edges.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lineate_ledger::{graph, record::Kind};
use lineate_types::Hash;

use super::{Flow, FlowNode, FlowOptions, walk::Walked};
use crate::lineage::withdrawn::WithdrawalMarks;

/// More similar nodes become one.
const UNGROUPED: usize = 2;

pub(super) fn fold(mut walked: Walked<'_>, options: FlowOptions, marks: &WithdrawalMarks) -> Flow {
    if options.groups {
        let groups = groups(&walked);
        walked.parents.extend(groups);
    }
    let edges = shown_edges(&walked);
    let (steps, goes_on) = distances(&edges, walked.start.id, options);
    let mut nodes = shown_nodes(&walked, steps, marks);
    nodes.sort_by_key(|one| (one.steps.unsigned_abs(), one.steps, std::cmp::Reverse(one.node.seq)));
    let positions: BTreeMap<Hash, usize> = nodes.iter().map(|one| one.node.id).zip(0..).collect();
    let edges = edges.iter().filter_map(|(from, to)| Some((*positions.get(from)?, *positions.get(to)?)));
    Flow { edges: edges.collect(), nodes, goes_on, is_cut: walked.is_cut }
}

/// The node that a record is shown as.
fn shown(walked: &Walked<'_>, id: Hash) -> Hash {
    let parent = walked.parents.get(&id).copied().unwrap_or(id);
    walked.parents.get(&parent).copied().unwrap_or(parent)
}

/// The runs that made a model. The model stands for them.
fn trainings(walked: &Walked<'_>) -> BTreeSet<Hash> {
    let to_models = walked.edges.iter().filter(|(_, to)| walked.kind(to) == Some(Kind::Model));
    to_models.map(|(run, _)| shown(walked, *run)).collect()
}

/// Gives the newest of many similar records to each of them: sources of a view, runs of a job, and later versions that are not live.
fn groups(walked: &Walked<'_>) -> Vec<(Hash, Hash)> {
    let has_rows = |id: &Hash| matches!(walked.kind(id), Some(Kind::Load | Kind::Seal));
    let loads = walked.edges.iter().filter(|(_, load)| has_rows(load));
    let view_of: BTreeMap<Hash, Hash> = loads.map(|(file, load)| (*file, shown(walked, *load))).collect();
    let live: BTreeSet<&Hash> =
        walked.live.iter().flat_map(|(model, live)| live.datasets.iter().chain([model])).collect();
    let (trainings, start) = (trainings(walked), &walked.start);
    let mut groups: BTreeMap<_, Vec<&graph::Node>> = BTreeMap::new();
    for node in
        walked.nodes.values().filter(|node| node.id != start.id && !walked.parents.contains_key(&node.id))
    {
        let by_name = (node.kind, None, &node.project, &node.name);
        let group = match (node.kind, view_of.get(&node.id)) {
            (Some(Kind::Source), Some(view)) => (node.kind, Some(*view), &None, &None),
            (Some(Kind::Run), _) if !trainings.contains(&node.id) => by_name,
            (Some(Kind::Dataset | Kind::Model), _) if node.seq > start.seq && !live.contains(&node.id) => {
                by_name
            }
            _ => continue,
        };
        groups.entry(group).or_default().push(node);
    }
    let large = groups.into_values().filter(|members| members.len() > UNGROUPED);
    let with_newest = |members: Vec<&graph::Node>| {
        let newest = members.iter().max_by_key(|node| node.seq).map(|node| node.id);
        members.iter().filter_map(|node| Some((node.id, newest?))).collect::<Vec<_>>()
    };
    large.flat_map(with_newest).collect()
}

fn shown_edges(walked: &Walked<'_>) -> BTreeSet<(Hash, Hash)> {
    let edges = walked.edges.iter().map(|(from, to)| (shown(walked, *from), shown(walked, *to)));
    let trainings = trainings(walked);
    let is_shown = |id: &Hash| match walked.kind(id) {
        _ if *id == walked.start.id => true,
        Some(Kind::Source | Kind::View | Kind::Service | Kind::Dataset | Kind::Model) => true,
        Some(Kind::Run) => !trainings.contains(id),
        _ => false,
    };
    let mut edges = contracted(&edges.filter(|(from, to)| from != to).collect(), is_shown);
    // The way through its service says where the rows of a training set come from.
    let earlier = neighbours(edges.iter().map(|(from, to)| (*to, *from)));
    let inputs = |id: &Hash| earlier.get(id).into_iter().flatten();
    for dataset in earlier.keys().filter(|id| walked.kind(id) == Some(Kind::Dataset)) {
        let services = inputs(dataset).filter(|id| walked.kind(id) == Some(Kind::Service));
        let (mut unvisited, mut seen): (Vec<&Hash>, _) =
            (services.flat_map(inputs).collect(), BTreeSet::new());
        while let Some(input) = unvisited.pop() {
            if seen.insert(input) {
                edges.remove(&(*input, *dataset));
                let is_rows =
                    |id: &&Hash| matches!(walked.kind(id), Some(Kind::View | Kind::Load | Kind::Seal));
                unvisited.extend(inputs(input).filter(is_rows));
            }
        }
    }
    edges
}

fn shown_nodes(walked: &Walked<'_>, steps: BTreeMap<Hash, i32>, marks: &WithdrawalMarks) -> Vec<FlowNode> {
    let alone = |(id, steps): (Hash, i32)| {
        let node = walked.nodes.get(&id)?.clone();
        let aliases = walked.live.get(&id).map(|live| live.aliases.clone()).unwrap_or_default();
        let (rows, withdrawal) = (node.rows, marks.of(&id));
        Some((id, FlowNode { node, count: 1, loads: 0, rows, steps, path: None, withdrawal, aliases }))
    };
    let mut nodes: BTreeMap<Hash, FlowNode> = steps.into_iter().filter_map(alone).collect();
    for member in walked.nodes.values() {
        let Some(one) = nodes.get_mut(&shown(walked, member.id)).filter(|one| one.node.id != member.id)
        else {
            continue;
        };
        match member.kind {
            Some(Kind::Load) if walked.is_of_definition() && marks.is_withdrawn(&member.id) => {}
            Some(Kind::Load) if one.node.kind != Some(Kind::Load) => one.loads += 1,
            Some(Kind::Source | Kind::Run) if one.steps != 0 => {
                one.count += 1;
                one.rows = member.rows.map(|rows| rows + one.rows.unwrap_or(0)).or(one.rows);
            }
            Some(Kind::Dataset | Kind::Model) => {
                (one.count, one.rows) = (one.count + 1, None);
                one.withdrawal = one.withdrawal.take().or_else(|| marks.of(&member.id));
            }
            _ => {}
        }
    }
    for (file, _) in walked.edges.iter().filter(|(_, load)| marks.is_withdrawn(load)) {
        if let Some(one) =
            nodes.get_mut(&shown(walked, *file)).filter(|one| one.node.kind == Some(Kind::Source))
        {
            let which = if one.count == 1 { "it" } else { "one of them" };
            one.withdrawal = Some(format!("a load of {which} was withdrawn"));
        }
    }
    nodes.into_values().collect()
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
