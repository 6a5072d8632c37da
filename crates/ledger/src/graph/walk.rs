//! Walks the graph to everything that a node was made from, or that was made from it.
//!
//! A walk is breadth-first, visits each node once, and covers a fixed prefix of the log. If there are more nodes than
//! fit on a page, the page has a cursor, which contains the prefix and the position. So all pages together are one
//! consistent result, even if records are added in between. A page that resumes from a cursor repeats the steps of all
//! earlier pages. A [`Walker`] that is kept between pages does not.

use std::collections::{BTreeSet, VecDeque};

use lineate_types::{Hash, NodeRef, TimestampUs, limits};
use minicbor::{Decode, Encode};

use super::{At, EdgePosition, Graph, LinkEdge, Node, Slot, learned::Found, visited::Visited};
use crate::{
    Error, Result,
    canonical::{self, CanonicalForm, Version, words},
    record::{Certainty, Kind, Role},
};

/// The direction in which edges are followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Direction {
    /// To the inputs of a node.
    #[default]
    Up,
    /// To the records that were made from a node.
    Down,
}

impl Direction {
    /// Both directions.
    pub const ALL: [Self; 2] = [Self::Up, Self::Down];

    /// Returns the name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
        }
    }
}

words!(Direction, "direction");

/// The options of a walk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalkOptions {
    /// The direction.
    pub direction: Direction,
    /// The maximum number of edges between a node and the start; `None` means no limit.
    pub depth: Option<u32>,
    /// The prefix of the log to cover.
    pub at: At,
    /// The maximum number of nodes on a page, from 1 to [`limits::TRACE_NODES`].
    pub limit: usize,
    /// Whether a walk up includes agents. A walk down from an agent always includes it.
    pub agents: bool,
    /// Whether only edges are followed that ids commit to: none that was learned later, from a link or from what a run says
    /// that it made.
    pub committed: bool,
}

impl Default for WalkOptions {
    fn default() -> Self {
        Self {
            direction: Direction::Up,
            depth: None,
            at: At::Newest,
            limit: limits::TRACE_NODES,
            agents: false,
            committed: false,
        }
    }
}

/// One page of a walk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalkPage {
    /// The start: a record, an agent, or the hash of a file. All sources with this file have depth 0.
    pub start: Hash,
    /// The direction.
    pub direction: Direction,
    /// The number of entries that the walk covers, which is the size of the checkpoint to verify it against.
    pub size: u64,
    /// The requested commit time, if the prefix was selected by time.
    pub at: Option<TimestampUs>,
    /// The nodes of this page, nearest first.
    pub nodes: Vec<WalkNode>,
    /// The edges followed on this page, in order. One end may be on an earlier page.
    pub edges: Vec<WalkEdge>,
    /// Whether nodes on this or an earlier page have more edges beyond the maximum depth.
    pub depth_limited: bool,
    /// The start of the next page; `None` if this is the last one.
    pub cursor: Option<Cursor>,
}

impl WalkPage {
    /// Returns true if this is the last page.
    pub const fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }
}

/// A node of a walk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalkNode {
    /// The node.
    pub node: Node,
    /// The minimum number of edges between the node and the start.
    pub depth: u32,
    /// Whether the node has more edges in this direction beyond the maximum depth.
    pub depth_limited: bool,
}

/// An edge of a walk. It always points from the later record to the earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WalkEdge {
    /// The later record.
    pub from: Hash,
    /// The relation.
    pub role: Role,
    /// The earlier record or the agent.
    pub to: Hash,
    /// The link that contains the edge; `None` if the later record contains it.
    pub link: Option<LinkEdge>,
}

impl WalkEdge {
    /// Returns the two ends. The first one was derived from the second one.
    pub fn later_and_earlier(&self) -> (Hash, Hash) {
        // A run reports its outputs in a later record, but they were derived from the run.
        if self.role == Role::Generated { (self.to, self.from) } else { (self.from, self.to) }
    }
}

/// The position at which a walk resumes: its options and the number of steps done. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Cursor {
    #[n(0)]
    version: Version<1>,
    #[n(1)]
    start: Hash,
    #[n(2)]
    direction: Direction,
    #[n(3)]
    depth: Option<u32>,
    #[n(4)]
    size: u64,
    #[n(5)]
    agents: bool,
    /// The number of steps done. Each start and each followed edge is a step.
    #[n(6)]
    steps: u64,
    /// The requested commit time, from which `size` was determined.
    #[n(7)]
    at: Option<TimestampUs>,
    #[n(8)]
    committed: bool,
}

impl CanonicalForm for Cursor {
    const WHAT: &'static str = "cursor";
    const VERSION: u8 = 1;
    const MAX_BYTES: usize = 128;
}

impl Cursor {
    /// Encodes the canonical bytes.
    pub fn encode(&self) -> Vec<u8> {
        canonical::to_bytes(self)
    }

    /// Decodes canonical bytes.
    ///
    /// # Errors
    /// See [`canonical::from_bytes`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        canonical::from_bytes(bytes)
    }

    /// The node, or the hash of the file, at which the walk started.
    pub const fn start(&self) -> Hash {
        self.start
    }

    /// Returns the number of entries that the walk covers.
    pub const fn size(&self) -> u64 {
        self.size
    }
}

impl Graph {
    /// Returns the first page of a walk.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if the start is not in the requested prefix.
    pub fn walk(&self, start: Hash, trace: &WalkOptions) -> Result<WalkPage> {
        let mut walker = Walker::begin(self, start, trace)?;
        walker.advance(self, usize::MAX);
        Ok(walker.page())
    }

    /// Returns the next page of a walk, with up to `limit` nodes.
    ///
    /// # Errors
    /// [`Error::UnknownNode`], or [`Error::Behind`] if this graph does not have all entries that the walk covers.
    pub fn resume(&self, cursor: &Cursor, limit: usize) -> Result<WalkPage> {
        let mut walker = Walker::resume(self, cursor, limit)?;
        walker.advance(self, usize::MAX);
        Ok(walker.page())
    }
}

/// A walk in progress. It does not borrow the graph. So a caller can lock the graph for a short time per step, and
/// records that are added in between do not change the result.
#[derive(Debug, Clone)]
pub struct Walker {
    /// The options, and the step at which the page starts. Earlier steps are repeated, but not added to the page.
    cursor: Cursor,
    limit: usize,
    step: u64,
    starts: VecDeque<Slot>,
    /// All nodes found so far, in order, with their depths. This is also the queue of the breadth-first search.
    found: Vec<(Slot, u32)>,
    visited: Visited,
    /// The index in `found` of the node being expanded, and the position of its next edge.
    next: usize,
    next_edge: Option<EdgePosition>,
    /// Its inferred edges that are left, once the others were followed.
    inferred: Option<VecDeque<Found>>,
    nodes: Vec<WalkNode>,
    edges: Vec<WalkEdge>,
    depth_limited: bool,
    is_over: bool,
}

/// Returns the neighbours of a record that the graph has no edges for.
type Infer<'a> = dyn FnMut(Hash, Kind, Direction) -> Vec<Hash> + 'a;

/// The result of one step.
enum Step {
    Done,
    PageFull,
    Over,
}

impl Walker {
    /// Starts a walk.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if the start is not in the requested prefix.
    pub fn begin(graph: &Graph, start: Hash, trace: &WalkOptions) -> Result<Self> {
        let WalkOptions { direction, depth, agents, committed, .. } = *trace;
        let size = graph.size_at(trace.at);
        let at = match trace.at {
            At::Time(time) => Some(time),
            At::Newest | At::Size(_) => None,
        };
        let cursor =
            Cursor { version: Version, start, direction, depth, size, agents, steps: 0, at, committed };
        Self::resume(graph, &cursor, trace.limit)
    }

    /// Resumes a walk at a cursor, with up to `limit` nodes on the page.
    ///
    /// # Errors
    /// [`Error::UnknownNode`], or [`Error::Behind`] if the graph does not have all entries that the walk covers.
    pub fn resume(graph: &Graph, cursor: &Cursor, limit: usize) -> Result<Self> {
        if cursor.size > graph.size() {
            return Err(Error::Behind { size: cursor.size, actual: graph.size() });
        }
        let start = graph.start(&NodeRef::Id(cursor.start), None, At::Size(cursor.size))?;
        let mut starts = graph.starts(start, cursor.size);
        // A run reports inputs in its events, which its own id does not cover.
        if let ([run], Direction::Up, false) = (starts.as_slice(), cursor.direction, cursor.committed)
            && graph.kind_at(*run) == Some(Kind::Run)
        {
            let about =
                graph.edges_of(*run, Direction::Down, cursor.size).filter(|(role, _)| *role == Role::About);
            starts
                .extend(about.map(|(_, far)| far).filter(|far| graph.kind_at(*far) == Some(Kind::RunEvent)));
        }
        Ok(Self {
            cursor: cursor.clone(),
            limit: limit.clamp(1, limits::TRACE_NODES),
            step: 0,
            starts: starts.into(),
            found: vec![],
            visited: Visited::default(),
            next: 0,
            next_edge: None,
            inferred: None,
            nodes: vec![],
            edges: vec![],
            depth_limited: false,
            is_over: false,
        })
    }

    /// Leaves out some of the sources at which a walk from a file starts. All pages must leave out the same ones.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if none is left.
    pub fn starting_at(mut self, graph: &Graph, is_wanted: impl Fn(&Node) -> bool) -> Result<Self> {
        self.starts.retain(|start| is_wanted(&graph.node_at(*start)));
        match self.starts.is_empty() {
            true => Err(Error::UnknownNode { node: NodeRef::Id(self.cursor.start), hint: String::new() }),
            false => Ok(self),
        }
    }

    /// Follows up to `most` edges. Returns true once the page is full or the walk is complete. `graph` must be the
    /// graph that the walk started with, but it may have grown.
    pub fn advance(&mut self, graph: &Graph, most: usize) -> bool {
        self.advance_with(graph, most, &mut |_, _, _| Vec::new())
    }

    /// The number of entries that the walk covers.
    #[doc(hidden)]
    pub const fn size(&self) -> u64 {
        self.cursor.size
    }

    /// Like [`Self::advance`], with further neighbours of each record, which must be the same for all pages. The first edge to each is
    /// shown as an inferred link.
    #[doc(hidden)]
    pub fn advance_with(&mut self, graph: &Graph, most: usize, infer: &mut Infer<'_>) -> bool {
        for _ in 0..most {
            match self.step(graph, infer) {
                Step::Done => {}
                Step::PageFull => return true,
                Step::Over => {
                    self.is_over = true;
                    return true;
                }
            }
        }
        false
    }

    /// Returns the nodes and edges found since the last page. The walk can continue with the next page.
    pub fn page(&mut self) -> WalkPage {
        self.cursor.steps = self.step.max(self.cursor.steps);
        WalkPage {
            start: self.cursor.start,
            direction: self.cursor.direction,
            size: self.cursor.size,
            at: self.cursor.at,
            nodes: std::mem::take(&mut self.nodes),
            edges: std::mem::take(&mut self.edges),
            depth_limited: self.depth_limited,
            cursor: (!self.is_over).then(|| self.cursor.clone()),
        }
    }

    fn step(&mut self, graph: &Graph, infer: &mut Infer<'_>) -> Step {
        if let Some(start) = self.starts.front().copied() {
            if self.is_kept() && self.nodes.len() >= self.limit {
                return Step::PageFull;
            }
            self.starts.pop_front();
            self.find(graph, start, 0, infer);
            self.step += 1;
            return Step::Done;
        }
        let Some((slot, depth)) = self.found.get(self.next).copied() else { return Step::Over };
        let Cursor { direction, size, .. } = self.cursor;
        let position = self.next_edge.unwrap_or_else(|| graph.first_edge(slot, direction));
        let edge = graph.followed_edge(slot, direction, position, size).filter(|_| !self.is_deepest(depth));
        if edge.is_none() && self.inferred.is_none() && !self.is_deepest(depth) {
            self.inferred = Some(self.inferred_edges(graph, slot, infer));
        }
        let Some((edge, after)) = edge.or_else(|| Some((*self.inferred.as_ref()?.front()?, position))) else {
            (self.next, self.next_edge, self.inferred) = (self.next + 1, None, None);
            return Step::Done;
        };
        if self.follows(graph, &edge) {
            let far = edge.far;
            let is_new = !self.visited.contains(far);
            let full = self.nodes.len() >= self.limit && is_new;
            if self.is_kept() && (full || self.edges.len() >= limits::TRACE_EDGES) {
                return Step::PageFull;
            }
            if is_new {
                self.find(graph, far, depth + 1, infer);
            }
            self.keep_edge(graph, slot, &edge);
            self.step += 1;
        }
        self.next_edge = Some(after);
        if let Some(inferred) = &mut self.inferred {
            inferred.pop_front();
        }
        Step::Done
    }

    /// The inferred edges to nodes that were not found yet. The later record stands for their link.
    fn inferred_edges(&self, graph: &Graph, slot: Slot, infer: &mut Infer<'_>) -> VecDeque<Found> {
        let direction = self.cursor.direction;
        let neighbours = graph.kind_at(slot).map(|kind| infer(graph.at_slot(slot).id, kind, direction));
        let neighbours: BTreeSet<Slot> =
            neighbours.iter().flatten().filter_map(|id| graph.slot(id)).collect();
        let edge = |far: Slot| {
            let later = if direction == Direction::Up { slot } else { far };
            let is_run = matches!(graph.kind_at(later), Some(Kind::Run | Kind::RunEvent));
            let link = Some(LinkEdge { record: graph.at_slot(later).id, certainty: Certainty::Inferred });
            Found {
                role: if is_run { Role::Used } else { Role::WasDerivedFrom },
                far,
                link,
                is_learned: true,
            }
        };
        neighbours.into_iter().filter(|far| !self.visited.contains(*far)).map(edge).collect()
    }

    fn is_kept(&self) -> bool {
        self.step >= self.cursor.steps
    }

    fn is_deepest(&self, depth: u32) -> bool {
        self.cursor.depth.is_some_and(|limit| depth >= limit)
    }

    fn follows(&self, graph: &Graph, edge: &Found) -> bool {
        let Found { role, far, is_learned, .. } = *edge;
        if is_learned {
            return !self.cursor.committed;
        }
        let is_down = self.cursor.direction == Direction::Down;
        // Agents only have edges down, so a walk down from an agent must include it.
        let is_wanted = role.is_ancestry() || (role.is_agency() && (self.cursor.agents || is_down));
        // A link is shown as an edge, not as a node.
        is_wanted && !(role == Role::About && is_down && graph.is_link(far))
    }

    /// Whether a node has an edge that this walk follows.
    fn goes_on(&self, graph: &Graph, slot: Slot) -> bool {
        let Cursor { direction, size, .. } = self.cursor;
        let mut position = graph.first_edge(slot, direction);
        while let Some((edge, after)) = graph.followed_edge(slot, direction, position, size) {
            if self.follows(graph, &edge) {
                return true;
            }
            position = after;
        }
        false
    }

    fn find(&mut self, graph: &Graph, slot: Slot, depth: u32, infer: &mut Infer<'_>) {
        self.visited.insert(slot);
        self.found.push((slot, depth));
        let depth_limited = self.is_deepest(depth)
            && (self.goes_on(graph, slot) || !self.inferred_edges(graph, slot, infer).is_empty());
        self.depth_limited |= depth_limited;
        if self.is_kept() {
            self.nodes.push(WalkNode { node: graph.node_at(slot), depth, depth_limited });
        }
    }

    fn keep_edge(&mut self, graph: &Graph, slot: Slot, edge: &Found) {
        if !self.is_kept() {
            return;
        }
        let Found { role, far, link, .. } = *edge;
        let (from, to) = match (self.cursor.direction, role) {
            (Direction::Up, Role::Generated) => (far, slot),
            (Direction::Down, Role::Generated) | (Direction::Up, _) => (slot, far),
            (Direction::Down, _) => (far, slot),
        };
        let id_of = |slot| graph.at_slot(slot).id;
        self.edges.push(WalkEdge { from: id_of(from), role, to: id_of(to), link });
    }
}
