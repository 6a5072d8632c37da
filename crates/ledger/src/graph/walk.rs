//! Walks the graph to everything that a node was made from, or that was made from it.
//!
//! A walk is breadth-first, visits each node once, and covers a fixed prefix of the log. If there are more nodes than
//! fit on a page, the page has a cursor, which contains the prefix and the position. So all pages together are one
//! consistent result, even if records are added in between. A page that resumes from a cursor repeats the steps of all
//! earlier pages. A [`Walker`] that is kept between pages does not.
//!
//! The graph only has the edges that records state. A guide adds all others, and says where only a part of a view or service is reached.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lineate_types::{Hash, NodeRef, Phrase, TimestampUs, limits};
use minicbor::{Decode, Encode};

use super::{
    At, EdgePosition, Graph, LinkEdge, Node, Slot, learned::Found, outline::Outline, totals::WalkTotals,
    visited::Visited,
};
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
    /// Whether no record states it.
    pub fn is_unrecorded(&self) -> bool {
        self.link.is_some_and(|link| link.record == self.from)
    }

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
    /// Absent if the walk has only the edges of level 7, whose steps are counted differently.
    #[n(9)]
    all_dependencies: Option<bool>,
    /// The number of records that were added by [`Walker::also_from`]. Absent if there are none.
    #[n(10)]
    further_starts: Option<u64>,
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
    start_extent: Extent,
    /// All nodes found so far, in order, with their depths. This is also the queue of the breadth-first search. A node occurs again if more
    /// of it is reached.
    found: Vec<(Slot, u32, Extent)>,
    visited: Visited,
    /// The nodes with [`Extent::Whole`].
    whole: Visited,
    /// The edges that were followed from the others, so that none is shown twice.
    shown: BTreeSet<WalkEdge>,
    /// The index in `found` of the node being expanded, and the position of its next edge.
    next: usize,
    next_edge: Option<EdgePosition>,
    /// What the guide says about it, once that is needed.
    guided: Option<BTreeMap<Slot, Extent>>,
    /// Its inferred edges that are left, once the others were followed.
    inferred: Option<VecDeque<Found>>,
    nodes: Vec<WalkNode>,
    edges: Vec<WalkEdge>,
    depth_limited: bool,
    is_over: bool,
    /// See [`Self::count_only`].
    totals: Option<WalkTotals>,
    /// See [`Self::stop_at_collections`].
    outline: Option<Outline>,
}

/// How much of a record a walk has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// A view or service is only reached for some of its rows, so its other rows and their readers are not.
    Part,
    /// All of it.
    Whole,
}

/// Returns the neighbours of a record along which data flows, and how much of each is reached. It must say the same for all pages.
type Guide<'a> = dyn FnMut(Hash, Extent, Direction) -> Vec<(Hash, Extent)> + 'a;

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
        let cursor = Cursor {
            version: Version,
            start,
            direction,
            depth,
            size,
            agents,
            steps: 0,
            at,
            committed,
            all_dependencies: None,
            further_starts: None,
        };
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
            start_extent: Extent::Whole,
            found: vec![],
            visited: Visited::default(),
            whole: Visited::default(),
            shown: BTreeSet::new(),
            next: 0,
            next_edge: None,
            guided: None,
            inferred: None,
            nodes: vec![],
            edges: vec![],
            depth_limited: false,
            is_over: false,
            totals: None,
            outline: None,
        })
    }

    /// Lets a walk down start at further records, too. All pages must add the same ones. A cursor that has counted none goes on without
    /// them.
    ///
    /// # Errors
    /// [`Error::Malformed`] if the cursor has counted another number of them.
    pub fn also_from(mut self, graph: &Graph, records: &[Hash]) -> Result<Self> {
        let Cursor { direction, size, steps, further_starts, .. } = self.cursor;
        if direction == Direction::Up || (steps > 0 && further_starts.is_none()) {
            return Ok(self);
        }
        let slots = records.iter().filter_map(|record| graph.slot(record));
        let further: Vec<Slot> = slots.filter(|slot| graph.node_at(*slot).seq < size).collect();
        let count = Some(further.len() as u64).filter(|count| *count > 0);
        if steps > 0 && count != further_starts {
            let why = "the loads at which it starts have changed; trace again without it".to_owned();
            return Err(Error::Malformed { what: "cursor", why });
        }
        self.cursor.further_starts = count;
        self.starts.extend(further);
        Ok(self)
    }

    /// Leaves out some of the sources at which a walk from a file starts. All pages must leave out the same ones.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if none is left.
    pub fn starting_at(mut self, graph: &Graph, is_wanted: impl Fn(&Node) -> bool) -> Result<Self> {
        self.starts.retain(|start| is_wanted(&graph.node_at(*start)));
        match self.starts.is_empty() {
            true => Err(Error::UnknownNode { node: NodeRef::Id(self.cursor.start), hint: Phrase::default() }),
            false => Ok(self),
        }
    }

    /// Follows up to `most` edges. Returns true once the page is full or the walk is complete. `graph` must be the
    /// graph that the walk started with, but it may have grown.
    pub fn advance(&mut self, graph: &Graph, most: usize) -> bool {
        self.advance_with(graph, most, &mut |_, _, _| Vec::new())
    }

    /// The number of entries that the walk covers.
    pub const fn size(&self) -> u64 {
        self.cursor.size
    }

    /// Marks a walk that has just begun as one along all dependencies. Its cursors keep the mark.
    #[must_use]
    pub const fn along_all_dependencies(mut self) -> Self {
        self.cursor.all_dependencies = Some(true);
        self
    }

    /// Whether it has the mark of [`Self::along_all_dependencies`].
    pub const fn has_all_dependencies(&self) -> bool {
        self.cursor.all_dependencies.is_some()
    }

    /// Whether a record was reached so far, also on an earlier page.
    pub fn has_reached(&self, graph: &Graph, id: &Hash) -> bool {
        graph.slot(id).is_some_and(|slot| self.visited.contains(slot))
    }

    /// Whether all of a record was reached so far.
    pub fn has_whole(&self, graph: &Graph, id: &Hash) -> bool {
        graph.slot(id).is_some_and(|slot| self.whole.contains(slot))
    }

    /// Lets a walk that has just begun count its records instead of listing them. Its only page has the first record and the views, and no
    /// edges. Records with different `marks` are counted apart.
    pub fn count_only(&mut self, marks: BTreeMap<Hash, &'static str>) {
        self.totals = Some(WalkTotals::new(marks));
    }

    /// What a finished walk has counted, if it [only counts](Self::count_only).
    pub fn take_totals(&mut self) -> Option<WalkTotals> {
        self.totals.take()
    }

    /// Lets a walk up that has just begun leave out the members of collections, and most other loads, seals and collections. It keeps a path
    /// to each view, training set, model and withdrawn load. If it leaves out any, its last page is [limited](WalkPage::depth_limited). Its
    /// cursors cannot be resumed.
    pub fn stop_at_collections(&mut self, graph: &Graph) {
        self.outline = self.starts.front().map(|start| graph.outline(*start, self.cursor.size));
    }

    /// Leaves out the rows of a view or service at which a walk up starts.
    pub(super) const fn without_rows_of_start(mut self) -> Self {
        self.start_extent = Extent::Part;
        self
    }

    /// Like [`Self::advance`], with a guide. If the graph has no edge to a neighbour, the first one to it is shown as an inferred link.
    pub fn advance_with(&mut self, graph: &Graph, most: usize, guide: &mut Guide<'_>) -> bool {
        for _ in 0..most {
            match self.step(graph, guide) {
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

    fn step(&mut self, graph: &Graph, guide: &mut Guide<'_>) -> Step {
        if let Some(start) = self.starts.front().copied() {
            if self.is_kept() && self.nodes.len() >= self.limit {
                return Step::PageFull;
            }
            self.starts.pop_front();
            let extent = if is_definition(graph, start) { self.start_extent } else { Extent::Whole };
            self.find(graph, (start, 0, extent), guide);
            self.step += 1;
            return Step::Done;
        }
        let next = self.found.get(self.next).copied();
        // Nodes are in the order of their depths.
        let Some((slot, depth, extent)) = next.filter(|(_, depth, _)| !self.is_deepest(*depth)) else {
            return Step::Over;
        };
        let Cursor { direction, size, .. } = self.cursor;
        let position = self.next_edge.unwrap_or_else(|| graph.first_edge(slot, direction));
        let recorded = graph.followed_edge(slot, direction, position, size);
        // A view can have very many loads, and its first page needs no guide.
        if self.guided.is_none() && (recorded.is_none() || !self.reaches_all(extent)) {
            self.guided = Some(self.ask(graph, slot, extent, guide));
        }
        if recorded.is_none() && self.inferred.is_none() {
            self.inferred = self.guided.as_ref().map(|guided| self.inferred_edges(graph, slot, guided));
        }
        let Some((edge, after)) = recorded.or_else(|| Some((*self.inferred.as_ref()?.front()?, position)))
        else {
            (self.next, self.next_edge, self.guided, self.inferred) = (self.next + 1, None, None, None);
            return Step::Done;
        };
        let guided = self.guided.as_ref().and_then(|guided| guided.get(&edge.far)).copied();
        let reached = if recorded.is_some() { self.along(graph, extent, &edge, guided) } else { guided };
        if let Some(reached) = reached
            && !self.passes_over(graph, slot, depth, &edge)
        {
            let far = edge.far;
            let full = self.nodes.len() >= self.limit && !self.visited.contains(far);
            if self.is_kept() && (full || self.edges.len() >= limits::TRACE_EDGES) {
                return Step::PageFull;
            }
            if !self.has(far, reached) {
                self.find(graph, (far, depth + 1, reached), guide);
            }
            self.keep_edge(graph, slot, extent, &edge);
            self.step += 1;
        }
        self.next_edge = Some(after);
        if let Some(inferred) = &mut self.inferred {
            inferred.pop_front();
        }
        Step::Done
    }

    /// Whether the far end of an edge is left out.
    fn passes_over(&mut self, graph: &Graph, near: Slot, depth: u32, edge: &Found) -> bool {
        let Some(outline) = &mut self.outline else { return false };
        let is_inferred = self.inferred.is_some();
        let is_left_out =
            !self.visited.contains(edge.far) && !outline.admits(graph, near, depth, edge.far, is_inferred);
        self.depth_limited |= is_left_out;
        is_left_out
    }

    /// Whether the edges that a record states lead to all that a guide would add. Asking it for each load takes most of a large walk's time.
    fn needs_no_guide(&self, graph: &Graph, slot: Slot) -> bool {
        if !graph.is_rows(slot) && graph.kind_at(slot) != Some(Kind::Source) {
            return false;
        }
        match self.cursor.direction {
            // Only a link to a view, a service or a run implies further inputs.
            Direction::Up => {
                let after_recorded = EdgePosition::Up { next: 0, end: 0 };
                graph.followed_edge(slot, Direction::Up, after_recorded, self.cursor.size).is_none()
            }
            // A load also leads to the readers of its view.
            Direction::Down => {
                let inputs = graph.edges_of(slot, Direction::Up, self.cursor.size);
                inputs
                    .take_while(|(role, _)| *role == Role::SpecializationOf)
                    .all(|(_, view)| self.whole.contains(view))
            }
        }
    }

    fn ask(
        &self,
        graph: &Graph,
        slot: Slot,
        extent: Extent,
        guide: &mut Guide<'_>,
    ) -> BTreeMap<Slot, Extent> {
        let mut guided = BTreeMap::new();
        if self.totals.is_some() && extent == Extent::Whole && self.needs_no_guide(graph, slot) {
            return guided;
        }
        for (id, reached) in guide(graph.at_slot(slot).id, extent, self.cursor.direction) {
            let Some(far) = graph.slot(&id) else { continue };
            let known = guided.entry(far).or_insert(reached);
            *known = reached.max(*known);
        }
        guided
    }

    /// Whether all edges of records lead from such a node to whole ones.
    fn reaches_all(&self, extent: Extent) -> bool {
        (self.cursor.direction, extent) == (Direction::Down, Extent::Whole)
    }

    /// How much is reached along an edge that a record states; `None` if it is not followed. `guided` is what the guide says.
    fn along(&self, graph: &Graph, near: Extent, edge: &Found, guided: Option<Extent>) -> Option<Extent> {
        match self.cursor.direction {
            _ if !self.follows(graph, edge) => None,
            _ if self.reaches_all(near) => Some(Extent::Whole),
            Direction::Down => guided,
            Direction::Up if is_definition(graph, edge.far) => guided.or(Some(Extent::Part)),
            Direction::Up => Some(Extent::Whole),
        }
    }

    fn has(&self, slot: Slot, extent: Extent) -> bool {
        match extent {
            Extent::Part => self.visited.contains(slot),
            Extent::Whole => self.whole.contains(slot),
        }
    }

    /// The edges of a guide to what was not found yet. The later record stands for their link.
    fn inferred_edges(&self, graph: &Graph, slot: Slot, guided: &BTreeMap<Slot, Extent>) -> VecDeque<Found> {
        let edge = |far: Slot| {
            let later = if self.cursor.direction == Direction::Up { slot } else { far };
            let is_run = matches!(graph.kind_at(later), Some(Kind::Run | Kind::RunEvent));
            let link = Some(LinkEdge { record: graph.at_slot(later).id, certainty: Certainty::Inferred });
            Found {
                role: if is_run { Role::Used } else { Role::WasDerivedFrom },
                far,
                link,
                is_learned: true,
            }
        };
        guided.iter().filter(|(far, extent)| !self.has(**far, **extent)).map(|(far, _)| edge(*far)).collect()
    }

    fn is_kept(&self) -> bool {
        self.totals.is_none() && self.step >= self.cursor.steps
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

    fn find(&mut self, graph: &Graph, (slot, depth, extent): (Slot, u32, Extent), guide: &mut Guide<'_>) {
        let is_new = !self.visited.contains(slot);
        self.visited.insert(slot);
        if extent == Extent::Whole {
            self.whole.insert(slot);
        }
        self.found.push((slot, depth, extent));
        let needs_guide = (self.cursor.direction, extent) == (Direction::Down, Extent::Part);
        let depth_limited = self.is_deepest(depth)
            && ((!needs_guide && self.goes_on(graph, slot))
                || self
                    .ask(graph, slot, extent, guide)
                    .into_iter()
                    .any(|(far, extent)| !self.has(far, extent)));
        self.depth_limited |= depth_limited;
        let mut is_listed = self.is_kept();
        if is_new && let Some(totals) = &mut self.totals {
            let is_first = self.nodes.is_empty();
            is_listed = is_first || graph.kind_at(slot) == Some(Kind::View);
            if !is_first {
                totals.count(graph, slot, depth, self.cursor.size);
            }
        }
        if is_new && is_listed {
            self.nodes.push(WalkNode { node: graph.node_at(slot), depth, depth_limited });
        }
    }

    fn keep_edge(&mut self, graph: &Graph, slot: Slot, extent: Extent, edge: &Found) {
        let Found { role, far, link, .. } = *edge;
        let (from, to) = match (self.cursor.direction, role) {
            (Direction::Up, Role::Generated) => (far, slot),
            (Direction::Down, Role::Generated) | (Direction::Up, _) => (slot, far),
            (Direction::Down, _) => (far, slot),
        };
        let id_of = |slot| graph.at_slot(slot).id;
        let edge = WalkEdge { from: id_of(from), role, to: id_of(to), link };
        if self.is_kept() && !self.shown.contains(&edge) {
            self.edges.push(edge);
        }
        self.shown.extend((extent == Extent::Part).then_some(edge));
    }
}

fn is_definition(graph: &Graph, slot: Slot) -> bool {
    matches!(graph.kind_at(slot), Some(Kind::View | Kind::Service))
}
