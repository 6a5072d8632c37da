//! Compares the ancestries of two nodes.
//!
//! Equal ids mean equal ancestries, so shared nodes need no further comparison. Nodes are visited from the newest to
//! the oldest. This determines on which sides a node is before its inputs are visited. The search ends when only
//! shared nodes are left.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use lineate_types::{Hash, Name, NodeRef, limits};

use super::{Direction, EdgePosition, Graph, Node, Slot};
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

/// A comparison in progress. It does not borrow the graph. So a caller can lock the graph for a short time per step,
/// and records that are added in between do not change the result.
#[derive(Debug, Clone)]
pub struct Differ {
    a: Node,
    b: Node,
    marks: SideMarks,
    /// The node being expanded: the position of its next edge, and its sides.
    open: Option<(EdgePosition, Sides)>,
    /// Whether all nodes are marked. Then the nodes of the result are collected.
    is_marked: bool,
    /// The nodes collected so far, newest first.
    read: Vec<(Sides, Node)>,
}

/// Marks nodes with their sides, from the newest to the oldest. Edges only point to older nodes, so a node is never
/// marked again after it was taken.
#[derive(Debug, Clone, Default)]
struct SideMarks {
    sides: BTreeMap<Slot, Sides>,
    /// Marked nodes that were not taken yet.
    queue: BinaryHeap<Slot>,
    /// How many nodes in the queue are on one side only.
    one_sided: usize,
}

impl SideMarks {
    /// Marks an input of a node that is on these sides.
    fn mark(&mut self, slot: Slot, sides: Sides) {
        let known = self.sides.entry(slot).or_default();
        let before = *known & BOTH;
        *known |= sides;
        let after = *known & BOTH;
        if before == 0 {
            self.queue.push(slot);
        }
        match (before, after) {
            (0, A | B) => self.one_sided += 1,
            (A | B, BOTH) => self.one_sided -= 1,
            _ => {}
        }
    }

    /// Takes the newest node, or returns `None` if only shared nodes are left.
    fn take(&mut self) -> Option<(Slot, Sides)> {
        if self.one_sided == 0 {
            return None;
        }
        let slot = self.queue.pop()?;
        let sides = self.sides.get(&slot).copied().unwrap_or_default() & BOTH;
        if sides != BOTH {
            self.one_sided -= 1;
        }
        Some((slot, sides))
    }
}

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
            found.ok_or_else(|| Error::UnknownNode { node: NodeRef::Id(id), hint: String::new() })
        };
        let ((slot_a, a), (slot_b, b)) = (find(a)?, find(b)?);
        let mut marks = SideMarks::default();
        marks.mark(slot_a, A);
        marks.mark(slot_b, B);
        if slot_a == slot_b {
            marks.mark(slot_a, MET);
        }
        Ok(Self { a, b, marks, open: None, is_marked: false, read: Vec::new() })
    }

    /// Visits up to `most` edges and nodes. Returns true once the comparison is complete. `graph` must be the graph
    /// that the comparison started with, but it may have grown.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if there are more than [`limits::DIFF_NODES`] nodes.
    pub fn advance(&mut self, graph: &Graph, most: usize) -> Result<bool> {
        for _ in 0..most {
            if !self.is_marked {
                self.follow_edge(graph)?;
            } else if !self.read_newest(graph) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The number of nodes that were found so far. `None` once all were found.
    pub fn found(&self) -> Option<usize> {
        (!self.is_marked).then_some(self.marks.sides.len())
    }

    /// Takes the newest remaining node, and collects it if it is on one side only or is where the sides meet. Returns
    /// false if there is none.
    fn read_newest(&mut self, graph: &Graph) -> bool {
        let Some((slot, sides)) = self.marks.sides.pop_last() else { return false };
        if sides & BOTH != BOTH || sides & MET != 0 {
            self.read.push((sides & BOTH, graph.node_at(slot)));
        }
        true
    }

    /// Follows one edge, or takes the next node.
    fn follow_edge(&mut self, graph: &Graph) -> Result<()> {
        let Some((position, sides)) = self.open.take() else {
            match self.marks.take() {
                Some((slot, sides)) => self.open = Some((graph.first_edge(slot, Direction::Up), sides)),
                None => self.is_marked = true,
            }
            return Ok(());
        };
        // A node only refers to older ones, so these edges are the same at every later size.
        let Some((role, ancestor, after)) = graph.edge_at(position, graph.size()) else { return Ok(()) };
        self.open = Some((after, sides));
        if role.is_ancestry() {
            self.marks.mark(ancestor, if sides == BOTH { sides } else { sides | MET });
        }
        let (actual, limit) = (self.marks.sides.len(), limits::DIFF_NODES);
        if actual > limit {
            return Err(Error::TooLarge { what: "difference", unit: "nodes", actual, limit });
        }
        Ok(())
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
