//! Compares the ancestries of two nodes.
//!
//! Each ancestry is a walk up, so a comparison has the edges of a trace. The result is what only one of the walks has found.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lineate_types::{Hash, Name, NodeRef, Phrase, limits};

use super::{Graph, Node, Slot, WalkOptions, Walker};
use crate::{Error, Result, record::Kind};

/// The difference between two ancestries. Agents are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diff {
    /// The first node.
    pub a: Node,
    /// The second node.
    pub b: Node,
    /// Nodes with the same name but different versions on the two sides: the newest version of each side, newest
    /// first.
    pub changed: Vec<(Node, Node)>,
    /// Other ancestors of `a` only, newest first.
    pub only_a: Vec<Node>,
    /// Other ancestors of `b` only, newest first.
    pub only_b: Vec<Node>,
    /// Where the two ancestries meet: the shared nodes that are direct inputs of an unshared node, newest first. All
    /// their ancestors are shared, too. Files with the same content are shared, although each use has a record of its
    /// own.
    pub shared: Vec<Node>,
}

/// A bit set of the sides that a node is on.
type Sides = u8;
const A: Sides = 1;
const B: Sides = 2;
const BOTH: Sides = A | B;
/// An additional bit: the node is a direct input of a node that is on one side only.
const MET: Sides = 4;

/// The edges that a walk may follow for each node that it may visit.
const EDGES_PER_NODE: usize = 8;

/// A comparison in progress. It does not borrow the graph. So a caller can lock the graph for a short time per step,
/// and records that are added in between do not change the result.
#[derive(Debug, Clone)]
pub struct Differ {
    a: Node,
    b: Node,
    /// The walks from the two nodes, until they end.
    walkers: [Option<Walker>; 2],
    /// The nodes and the edges that each of them has found.
    counts: [(usize, usize); 2],
    /// The most nodes of each walk, and of the result.
    limit: usize,
    is_cut_off: bool,
    sides: BTreeMap<Slot, Sides>,
    /// The edges of both walks, from the later to the earlier node, until [`MET`] is set for them.
    edges: Vec<(Slot, Slot)>,
    /// The nodes collected so far, newest first.
    read: Vec<(Sides, Node)>,
}

/// Advances the walk of the first (0) or the second node like [`Walker::advance`].
type Advance<'a> = dyn FnMut(usize, &mut Walker, usize) -> bool + 'a;

impl Graph {
    /// Compares the ancestries of two nodes, including the nodes themselves.
    ///
    /// # Errors
    /// [`Error::UnknownNode`], or [`Error::TooLarge`] if there are more than [`limits::DIFF_NODES`] nodes.
    pub fn diff(&self, a: Hash, b: Hash) -> Result<Diff> {
        let mut differ = Differ::begin(self, a, b)?;
        differ.advance(self, usize::MAX)?;
        Ok(differ.finish())
    }
}

impl Differ {
    /// Starts to compare the ancestries of two nodes, including the nodes themselves.
    ///
    /// # Errors
    /// [`Error::UnknownNode`].
    pub fn begin(graph: &Graph, a: Hash, b: Hash) -> Result<Self> {
        let find = |id: Hash| {
            let found = graph.slot(&id).map(|slot| (slot, graph.node_at(slot)));
            found.ok_or_else(|| Error::UnknownNode { node: NodeRef::Id(id), hint: Phrase::default() })
        };
        let ((slot_a, a), (slot_b, b)) = (find(a)?, find(b)?);
        let walk = |id: Hash| {
            let walker = Walker::begin(graph, id, &WalkOptions::default())?;
            // Two views or services are compared by their definitions.
            Ok::<_, Error>(Some(walker.along_all_dependencies().without_rows_of_start()))
        };
        let walkers = [walk(a.id)?, walk(b.id)?];
        let sides = (slot_a == slot_b).then_some((slot_a, MET)).into_iter().collect();
        let (counts, limit) = ([(0, 0); 2], limits::DIFF_NODES);
        Ok(Self {
            a,
            b,
            walkers,
            counts,
            limit,
            is_cut_off: false,
            sides,
            edges: Vec::new(),
            read: Vec::new(),
        })
    }

    /// Sets another limit than [`limits::DIFF_NODES`].
    #[must_use]
    pub const fn with_limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Whether a walk has stopped at the limit. Then ancestors are missing, and shared ones can be listed for one side.
    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off && self.a.id != self.b.id
    }

    /// Visits up to `most` edges and nodes. Returns true once the comparison is complete. `graph` must be the graph
    /// that the comparison started with, but it may have grown.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if there are more than [`limits::DIFF_NODES`] nodes.
    pub fn advance(&mut self, graph: &Graph, most: usize) -> Result<bool> {
        let is_done = self.advance_with(graph, most, &mut |_, walker, most| walker.advance(graph, most))?;
        if self.is_cut_off() {
            let (actual, limit) = (self.sides.len().max(self.limit + 1), self.limit);
            return Err(Error::TooLarge { what: "ancestry", unit: "nodes or more", actual, limit });
        }
        Ok(is_done)
    }

    /// Like [`Self::advance`], for a caller that guides the walks, and asks [`Self::is_cut_off`] afterwards.
    pub fn advance_with(&mut self, graph: &Graph, most: usize, advance: &mut Advance<'_>) -> Result<bool> {
        let walks = self.walkers.iter_mut().zip(&mut self.counts).zip([A, B]);
        for (place, ((walking, (nodes, edges)), side)) in walks.enumerate() {
            while let Some(walker) = walking {
                let is_at_end_of_page = advance(place, walker, most);
                let page = walker.page();
                for slot in page.nodes.iter().filter_map(|found| graph.slot(&found.node.id)) {
                    *self.sides.entry(slot).or_default() |= side;
                }
                let ends = page.edges.iter().map(|edge| edge.later_and_earlier());
                self.edges
                    .extend(ends.filter_map(|(later, earlier)| graph.slot(&later).zip(graph.slot(&earlier))));
                *nodes += page.nodes.len();
                *edges += page.edges.len();
                let is_too_long = *nodes > self.limit || *edges > self.limit.saturating_mul(EDGES_PER_NODE);
                self.is_cut_off |= is_too_long && !page.is_complete();
                if is_too_long || page.is_complete() {
                    *walking = None;
                }
                if !is_at_end_of_page {
                    return Ok(false);
                }
            }
        }
        for _ in 0..most {
            if let Some((later, earlier)) = self.edges.pop() {
                if self.sides.get(&later).is_some_and(|sides| sides & BOTH != BOTH) {
                    *self.sides.entry(earlier).or_default() |= MET;
                }
                continue;
            }
            let Some((slot, sides)) = self.sides.pop_last() else { return Ok(true) };
            if sides & BOTH != BOTH || sides & MET != 0 {
                self.read.push((sides & BOTH, graph.node_at(slot)));
            }
            let (actual, limit) = (self.read.len(), self.limit);
            if actual > limit && !self.is_cut_off {
                return Err(Error::TooLarge { what: "difference", unit: "nodes", actual, limit });
            }
        }
        Ok(false)
    }

    /// The number of nodes that were found so far. `None` once all were found.
    pub fn found(&self) -> Option<usize> {
        self.walkers.iter().any(Option::is_some).then_some(self.sides.len())
    }

    /// Returns the difference. Call this after [`Differ::advance`] has returned true.
    pub fn finish(self) -> Diff {
        let (mut only_a, mut only_b, mut shared) = (Vec::new(), Vec::new(), Vec::new());
        for (sides, node) in self.read {
            match sides {
                A => only_a.push(node),
                B => only_b.push(node),
                _ => shared.push(node),
            }
        }
        let changed = take_pairs(&mut only_a, &mut only_b);
        shared.extend(take_same_files(&mut only_a, &mut only_b));
        shared.sort_by_key(|node| Reverse(node.seq));
        Diff { a: self.a, b: self.b, changed, only_a, only_b, shared }
    }
}

/// Removes the newest node of each name that is on both sides, and returns the pairs. Both lists are sorted, newest
/// first.
fn take_pairs(only_a: &mut Vec<Node>, only_b: &mut Vec<Node>) -> Vec<(Node, Node)> {
    let (in_a, in_b) = (newest(only_a), newest(only_b));
    let mut pairs: Vec<(usize, usize)> =
        in_a.iter().filter_map(|(name, left)| Some((*left, *in_b.get(name)?))).collect();
    pairs.sort_unstable();
    let (left, right): (BTreeSet<usize>, BTreeSet<usize>) = pairs.iter().copied().unzip();
    let (mut left, mut right) = (take_at(only_a, &left), take_at(only_b, &right));
    let paired = pairs.iter().filter_map(|(in_a, in_b)| Some((left.remove(in_a)?, right.remove(in_b)?)));
    paired.collect()
}

/// Removes the files that are on both sides, and returns those of the first one.
fn take_same_files(only_a: &mut Vec<Node>, only_b: &mut Vec<Node>) -> Vec<Node> {
    let in_a: BTreeSet<Hash> = only_a.iter().filter_map(|node| node.file).collect();
    let in_both: BTreeSet<Hash> =
        only_b.iter().filter_map(|node| node.file).filter(|file| in_a.contains(file)).collect();
    let is_same = |node: &Node| node.file.is_some_and(|file| in_both.contains(&file));
    only_b.retain(|node| !is_same(node));
    let (same, left) = std::mem::take(only_a).into_iter().partition(is_same);
    *only_a = left;
    same
}

/// The index of the newest node of each name.
fn newest(nodes: &[Node]) -> BTreeMap<(Kind, &Name, &Name), usize> {
    let mut newest = BTreeMap::new();
    for (place, node) in nodes.iter().enumerate() {
        // Each load and each evaluation is independent, and not a version of another one.
        if matches!(node.kind, Some(Kind::Load | Kind::Evaluation)) {
            continue;
        }
        if let (Some(kind), Some(project), Some(name)) = (node.kind, &node.project, &node.name) {
            newest.entry((kind, project, name)).or_insert(place);
        }
    }
    newest
}

/// Removes the nodes at some indices and returns them.
fn take_at(nodes: &mut Vec<Node>, places: &BTreeSet<usize>) -> BTreeMap<usize, Node> {
    let (taken, left): (Vec<_>, Vec<_>) =
        std::mem::take(nodes).into_iter().enumerate().partition(|(place, _)| places.contains(place));
    *nodes = left.into_iter().map(|(_, node)| node).collect();
    taken.into_iter().collect()
}
