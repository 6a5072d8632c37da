//! Decides what a tree has below a line: it orders loads, passes through collections, and folds many similar nodes into one line.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Hash, Name, limits};

use super::{Note, runs::Runs};
use crate::{
    graph::{Direction, Node, WalkPage, grouped},
    record::{Certainty, Kind, Role},
};

/// The most similar nodes that get a line each if a tree is folded.
const UNFOLDED_NODES: usize = 8;

/// What one line stands for: a node, or similar nodes from the oldest to the newest.
pub(super) struct Branch {
    pub(super) ids: Vec<Hash>,
    /// The certainty, if the edge comes from a link.
    pub(super) certainty: Option<Certainty>,
}

/// A node, and the certainty of the edge to it.
type Child = (Hash, Option<Certainty>);

/// What folded nodes have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness<'w> {
    kind: Kind,
    project: Option<&'w Name>,
    /// The view version of loads and seals.
    view: Option<Hash>,
    /// The job of runs.
    job: Option<&'w Name>,
    /// The note of loads and seals, which marks something that the reader must not miss.
    mark: Option<String>,
    certainty: Option<Certainty>,
}

/// The branches of one page of a walk.
pub(super) struct Branches<'w> {
    start: Hash,
    runs: Runs<'w>,
    children: BTreeMap<Hash, Vec<Child>>,
    /// The view version of each load and seal, if the page has it.
    views: BTreeMap<Hash, Hash>,
    /// The collections whose members were drawn in their place.
    passed: BTreeSet<Hash>,
    /// How many more members can be drawn in the place of their collections. Many records can share a large one.
    members_left: usize,
    note: Note<'w>,
    is_folding: bool,
}

impl<'w> Branches<'w> {
    pub(super) fn of(walk: &'w WalkPage, note: Note<'w>, is_folding: bool) -> Self {
        let mut branches = Self {
            start: walk.start,
            runs: Runs::of(walk),
            children: BTreeMap::new(),
            views: BTreeMap::new(),
            passed: BTreeSet::new(),
            members_left: limits::TRACE_EDGES.max(walk.edges.len()),
            note,
            is_folding,
        };
        let mut seen = BTreeSet::new();
        for edge in &walk.edges {
            let (later, earlier) = edge.later_and_earlier();
            let (near, far) = match walk.direction {
                Direction::Up => (later, earlier),
                Direction::Down => (earlier, later),
            };
            let (near, far) = (branches.drawn_as(near), branches.drawn_as(far));
            let on_page = branches.node(near).is_some() && branches.node(far).is_some();
            if on_page && near != far && seen.insert((near, far)) {
                let certainty = edge.link.map(|link| link.certainty);
                branches.children.entry(near).or_default().push((far, certainty));
            }
            if on_page && edge.role == Role::SpecializationOf && edge.link.is_none() {
                branches.views.entry(later).or_insert(earlier);
            }
        }
        branches
    }

    pub(super) fn node(&self, id: Hash) -> Option<&'w Node> {
        self.runs.nodes.get(&id).copied()
    }

    /// Returns the run of an event, unless the walk starts at the event, and every other node as it is.
    pub(super) fn drawn_as(&self, id: Hash) -> Hash {
        if id != self.start && self.runs.has_run(&id) { self.runs.run_of(id) } else { id }
    }

    /// The direct children of a node, in the order of the walk.
    pub(super) fn children(&self, id: Hash) -> &[Child] {
        self.children.get(&id).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether a node is a collection whose members were drawn in its place.
    pub(super) fn is_passed(&self, id: Hash) -> bool {
        self.passed.contains(&id)
    }

    /// Returns the branches below the nodes of one line. `is_fold` says whether that line is folded.
    pub(super) fn below(&mut self, parents: &[Hash], is_fold: bool) -> Vec<Branch> {
        let mut children = self.through_collections(parents);
        self.order_rows(&mut children);
        let is_load = parents.first().is_some_and(|parent| self.runs.kind(parent) == Some(Kind::Load));
        let mut groups: Vec<Vec<Child>> = Vec::new();
        let mut places = BTreeMap::new();
        for child in &children {
            let is_foldable = match self.runs.kind(&child.0) {
                _ if !self.is_folding => false,
                Some(Kind::Load | Kind::Seal) => true,
                Some(Kind::Source) => is_fold || is_load,
                Some(Kind::Run) => is_fold,
                _ => false,
            };
            let Some(likeness) = self.likeness(*child).filter(|_| is_foldable) else { continue };
            let place = *places.entry(likeness).or_insert(groups.len());
            match groups.get_mut(place) {
                Some(group) => group.push(*child),
                None => groups.push(vec![*child]),
            }
        }
        groups.retain(|group| group.len() > UNFOLDED_NODES);
        let folded: BTreeSet<Hash> = groups.iter().flatten().map(|(id, _)| *id).collect();
        // A fold takes the place of its first node.
        let mut folds: BTreeMap<Hash, Vec<Child>> =
            groups.into_iter().filter_map(|group| Some((group.first()?.0, group))).collect();
        let branch = |(id, certainty): Child| match folds.remove(&id) {
            Some(group) => {
                let mut ids: Vec<Hash> = group.into_iter().map(|(id, _)| id).collect();
                ids.sort_by_key(|id| self.node(*id).map(|node| node.seq));
                Some(Branch { ids, certainty })
            }
            None => (!folded.contains(&id)).then(|| Branch { ids: vec![id], certainty }),
        };
        children.into_iter().filter_map(branch).collect()
    }

    /// Describes folded nodes: `365 loads of flights/weather@v1  8,760 rows  first l1 on 2024-01-01, last l365 on 2024-12-30`.
    pub(super) fn summary(&self, ids: &[Hash]) -> String {
        let nodes: Vec<&Node> = ids.iter().filter_map(|id| self.node(*id)).collect();
        let (Some(first), Some(last)) = (nodes.first(), nodes.last()) else { return String::new() };
        let view = self.views.get(&first.id).and_then(|view| self.node(*view));
        let of = match (view, first.kind, &first.project, &first.name) {
            (Some(view), ..) => format!(" of {}", view.title().trim_start_matches("view:")),
            (_, Some(Kind::Run), Some(project), Some(job)) => format!(" of {project}/{job}"),
            _ => String::new(),
        };
        let rows = nodes.iter().filter_map(|node| node.rows).reduce(u64::saturating_add);
        let rows = rows.map_or_else(String::new, |rows| {
            format!("  {} {}", grouped(rows), if rows == 1 { "row" } else { "rows" })
        });
        let (count, kind) = (grouped(nodes.len() as u64), first.word());
        let mark = self.mark(first).map(|mark| format!("  {mark}")).unwrap_or_default();
        let first = end_of_fold(first, self.note);
        let last = end_of_fold(last, self.note);
        format!("{count} {kind}s{of}{rows}  first {first}, last {last}{mark}")
    }

    fn mark(&self, node: &Node) -> Option<String> {
        if self.is_folding && is_load_or_seal(node) { (self.note)(node.id) } else { None }
    }

    /// Returns the distinct children of some nodes, with the members of collections in their place.
    fn through_collections(&mut self, parents: &[Hash]) -> Vec<Child> {
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        let mut stack: Vec<Child> = parents.iter().flat_map(|id| self.children(*id)).rev().copied().collect();
        while let Some((id, certainty)) = stack.pop() {
            if !seen.insert(id) {
                continue;
            }
            let members = self.children(id);
            let is_collection = self.runs.kind(&id) == Some(Kind::Collection) && certainty.is_none();
            if is_collection && (1..=self.members_left).contains(&members.len()) {
                stack.extend(members.iter().rev());
                self.members_left -= members.len();
                self.passed.insert(id);
            } else {
                found.push((id, certainty));
            }
        }
        found
    }

    /// Sorts the loads and seals among some children by view, oldest first. Other children keep their places.
    fn order_rows(&self, children: &mut [Child]) {
        let has_rows = |child: &Child| matches!(self.runs.kind(&child.0), Some(Kind::Load | Kind::Seal));
        let seq = |id: &Hash| self.node(*id).map(|node| node.seq);
        let mut ordered: Vec<Child> = children.iter().copied().filter(has_rows).collect();
        ordered.sort_by_cached_key(|(id, _)| (self.views.get(id).and_then(seq), seq(id)));
        for (place, child) in children.iter_mut().filter(|child| has_rows(child)).zip(ordered) {
            *place = child;
        }
    }

    fn likeness(&self, (id, certainty): Child) -> Option<Likeness<'w>> {
        let node = self.node(id)?;
        let kind = node.kind?;
        let job = node.name.as_ref().filter(|_| kind == Kind::Run);
        let view = self.views.get(&id).copied();
        Some(Likeness { kind, project: node.project.as_ref(), view, job, mark: self.mark(node), certainty })
    }
}

fn is_load_or_seal(node: &Node) -> bool {
    matches!(node.kind, Some(Kind::Load | Kind::Seal))
}

/// Describes the first or the last node of a fold.
pub(super) fn end_of_fold(node: &Node, note: Note<'_>) -> String {
    let time = node.commit_time.to_string();
    let day = time.split('T').next().unwrap_or_default();
    let path = if is_load_or_seal(node) { None } else { note(node.id) };
    match (path, node.version, &node.name) {
        (Some(path), ..) => path,
        (_, Some(version), _) => format!("v{version} on {day}"),
        (_, _, Some(name)) => format!("{name} on {day}"),
        _ => format!("on {day}"),
    }
}
