//! The lineage graph in memory: an index over all records of the log, with edges in both directions.
//!
//! Invariants:
//! - a record is added after everything that it refers to. So the edges of records form no cycles, and the first `n`
//!   entries are a complete graph for every `n`. Only edges that were learned later can form cycles;
//! - agents are nodes without a record. They exist from the first record that refers to them;
//! - records of access have no edges in either direction. Their agents are nodes all the same, so that their names can be erased;
//! - a query about a prefix of the log depends on that prefix only, and not on later entries;
//! - commit times are kept as they are in the log, and corrected when they are read.
//!
//! A node takes about 100 bytes and an edge 16, so that graphs with tens of millions of edges fit in memory. What nodes
//! have in common is stored once. The edges to the inputs of a node are contiguous, and those from its users form a linked
//! list in log order. So the cost of a walk is proportional to what it visits. The graph can always be rebuilt from the
//! log, or from the [sections](Graph::section) that were written of it.

mod at;
mod column;
mod diff;
mod entries;
mod learned;
mod node;
mod outline;
mod resolve;
mod row_index;
mod section;
mod titles;
mod totals;
mod visited;
mod walk;

pub use at::At;
pub use diff::{Diff, Differ};
pub use learned::LinkEdge;
pub use learned::Relation;
pub use node::{Node, counted, grouped};
pub use totals::WalkTotals;
pub use walk::Extent;
pub use walk::{Cursor, Direction, WalkEdge, WalkNode, WalkOptions, WalkPage, Walker};

use std::{collections::BTreeMap, ops::Range};

use lineate_types::{ClockCorrections, Hash, TimestampUs};

use crate::{
    Error, Result,
    index::{PackedSet, Prefixed},
    record::{Edge, Kind, Record, Role, Run, allowed},
};
use column::Column;
use titles::{Details, Title, Titles};

/// The index of a node in `Graph::nodes`.
type Slot = u32;
/// Marks the end of a linked list, and a detail that is missing.
const NONE: u32 = u32::MAX;

/// The lineage graph.
#[derive(Debug, Clone, Default)]
pub struct Graph {
    /// The commit time of each entry, as it is in the log.
    commit_times: Column<TimestampUs>,
    clock_corrections: ClockCorrections,
    nodes: Column<StoredNode>,
    edges: Column<StoredEdge>,
    titles: Titles,
    details: Details,
    /// The rows of those nodes that have rows, in log order.
    rows: Vec<(Slot, u64)>,
    /// All nodes by the first bytes of their ids.
    by_id: PackedSet<Prefixed>,
    /// The content hash of each source that has one.
    files: BTreeMap<Slot, Hash>,
    /// The sources of each file, by the hash of its content.
    by_file: BTreeMap<Hash, Vec<Slot>>,
    /// The records by the ids that they had before the store was upgraded. Several ids can lead to one record.
    former_ids: BTreeMap<Hash, Slot>,
    /// The runs with their UUIDs, in log order. A later run with the same UUID is left out.
    runs: Vec<(Slot, [u8; 16])>,
    by_uuid: PackedSet<([u8; 16], Slot)>,
    /// The last event of each run that has events.
    last_events: BTreeMap<Slot, Slot>,
    /// The links and erasures about each view. Its edges also have them, but among all its loads.
    about_views: BTreeMap<Slot, Vec<Slot>>,
    /// The assertions about each node.
    assertions: BTreeMap<Slot, Vec<Slot>>,
    /// Edges between other records, which links and events of runs contain.
    learned: learned::Learned,
    row_index: row_index::RowIndex,
}

/// A node and the positions of its edges.
#[derive(Debug, Clone, Copy)]
struct StoredNode {
    id: Hash,
    seq: u32,
    /// The number of its title.
    title: u32,
    /// 1 for nodes without a version.
    version: u32,
    /// The number of its detail, or `NONE`.
    detail: u32,
    /// The first edge to its inputs in `edges`. The last one is before the first of the next node.
    first_up: u32,
    /// The edges from later nodes: a list in log order, linked by `StoredEdge::next_down`.
    first_down: u32,
    last_down: u32,
}

/// An edge from a node to an earlier one.
#[derive(Debug, Clone, Copy)]
struct StoredEdge {
    from: Slot,
    to: Slot,
    next_down: u32,
    role: Role,
}

/// A position among the edges of one node. It stays valid when records are added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EdgePosition {
    Up {
        next: u32,
        end: u32,
    },
    Down {
        next: u32,
    },
    /// Behind the edges of records.
    Learned {
        next: u32,
    },
}

/// What a node consists of besides its edges.
struct NewNode {
    id: Hash,
    seq: u32,
    title: u32,
    version: u32,
    detail: u32,
    rows: Option<u64>,
}

impl Graph {
    /// Creates an empty graph.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of entries added so far, which is also the next sequence number.
    pub fn size(&self) -> u64 {
        self.commit_times.len() as u64
    }

    /// Adds the record of the next entry and returns its id.
    ///
    /// # Errors
    /// [`Error::NotNextEntry`], [`Error::CommitTimeRegressed`], [`Error::DuplicateRecord`], [`Error::DuplicateName`],
    /// [`Error::MissingInput`], [`Error::WrongInput`], [`Error::InvalidRecord`] or [`Error::GraphFull`]. The graph does not change then.
    pub fn add(&mut self, seq: u64, commit_time: TimestampUs, record: &Record) -> Result<Hash> {
        let id = record.id();
        self.add_identified(seq, commit_time, record, id)?;
        Ok(id)
    }

    /// Like [`Graph::add`], but does not compute the id, because the caller knows it.
    ///
    /// # Errors
    /// Those of [`Graph::add`].
    pub fn add_identified(
        &mut self,
        seq: u64,
        commit_time: TimestampUs,
        record: &Record,
        id: Hash,
    ) -> Result<()> {
        self.check_next(seq, commit_time)?;
        if self.contains(id) {
            return Err(Error::DuplicateRecord { id });
        }
        let edges = record.edges();
        let full = |count: usize| count >= NONE as usize;
        let unconnected = if record.kind() == Kind::Access { record.commitments() } else { Vec::new() };
        // Each edge can add an agent.
        let agents = edges.len() + unconnected.len();
        if full(self.edges.len() + edges.len()) || full(self.nodes.len() + agents + 1) {
            return Err(Error::GraphFull);
        }
        edges.iter().try_for_each(|edge| self.check_input(record.kind(), id, *edge))?;
        let node = self.describe(seq, commit_time, record, id)?;
        self.commit_times.push(commit_time);
        for agent in unconnected {
            if !self.contains(agent.0) {
                self.add_node(&Node::agent(agent.0, seq, commit_time));
            }
        }
        let mut inputs = Vec::with_capacity(edges.len());
        for Edge { role, target } in edges {
            let known = self.slot(&target);
            inputs
                .push((role, known.unwrap_or_else(|| self.add_node(&Node::agent(target, seq, commit_time)))));
        }
        let slot = self.add_node(&node);
        for (role, input) in inputs {
            self.connect(slot, role, input);
        }
        if let Record::Run(Run { run, .. }) = record {
            self.add_run(*run, slot);
        }
        self.note_subject(slot);
        self.index_record(slot);
        self.learn(slot, record);
        Ok(())
    }

    /// Sets or removes the content hash by which a source can be found. The record only contains a commitment to this
    /// hash, so that it can be erased. Does nothing if there is no such record.
    pub fn set_file(&mut self, source: Hash, file: Option<Hash>) {
        let Some(slot) = self.slot(&source) else { return };
        let before = match file {
            Some(file) => self.files.insert(slot, file),
            None => self.files.remove(&slot),
        };
        if let Some(before) = before
            && let Some(slots) = self.by_file.get_mut(&before)
        {
            slots.retain(|other| *other != slot);
            if slots.is_empty() {
                self.by_file.remove(&before);
            }
        }
        if let Some(file) = file {
            let slots = self.by_file.entry(file).or_default();
            // Keep the log order, even if the hashes are set in another order.
            slots.insert(slots.partition_point(|other| *other < slot), slot);
        }
    }

    /// Lets references find a record by the id that it had before the store was upgraded. Does nothing if there is no such record.
    pub fn add_former_id(&mut self, former: Hash, record: &Hash) {
        self.former_ids.extend(self.slot(record).map(|slot| (former, slot)));
    }

    /// Replaces the corrections that convert commit times to real times.
    pub fn set_clock_corrections(&mut self, corrections: ClockCorrections) {
        self.clock_corrections = corrections;
    }

    /// The corrections that convert commit times to real times.
    pub fn clock_corrections(&self) -> &ClockCorrections {
        &self.clock_corrections
    }

    /// Returns the node of a record or an agent.
    pub fn node(&self, id: Hash) -> Option<Node> {
        self.slot(&id).map(|slot| self.node_at(slot))
    }

    /// Returns true if a record or an agent is in the graph.
    pub fn contains(&self, id: Hash) -> bool {
        self.slot(&id).is_some()
    }

    /// Returns true for a record of access, and for an agent that only such records name.
    pub fn is_about_access(&self, id: Hash) -> bool {
        let Some(slot) = self.slot(&id) else { return false };
        match self.kind_at(slot) {
            Some(kind) => kind == Kind::Access,
            None => !self.edges_of(slot, Direction::Down, self.size()).any(|(role, _)| role.is_agency()),
        }
    }

    /// Returns all nodes in log order. An agent comes before the first record that refers to it.
    pub fn nodes(&self) -> impl Iterator<Item = Node> {
        self.nodes_from(0)
    }

    /// Returns the nodes from a position in this order on.
    pub fn nodes_from(&self, position: usize) -> impl Iterator<Item = Node> {
        (position..self.nodes.len()).map(move |place| self.node_at(place as Slot))
    }

    /// Returns the edges of a node, of all roles, with the node at the other end as target. [`Direction::Up`] returns
    /// the inputs of the node. [`Direction::Down`] returns the records of the prefix `at` that refer to the node, in
    /// log order.
    pub fn edges(&self, id: Hash, direction: Direction, at: At) -> impl Iterator<Item = Edge> {
        let size = self.size_at(at);
        let edges = self.slot(&id).into_iter().flat_map(move |slot| self.edges_of(slot, direction, size));
        edges.map(move |(role, far)| Edge { role, target: self.at_slot(far).id })
    }

    fn check_next(&self, seq: u64, commit_time: TimestampUs) -> Result<()> {
        if seq != self.size() {
            return Err(Error::NotNextEntry { expected: self.size(), actual: seq });
        }
        let previous = self.commit_times.len().checked_sub(1).and_then(|last| self.commit_times.get(last));
        match previous {
            Some(previous) if previous > commit_time => {
                Err(Error::CommitTimeRegressed { seq, previous, actual: commit_time })
            }
            _ => Ok(()),
        }
    }

    fn check_input(&self, kind: Kind, record: Hash, edge: Edge) -> Result<()> {
        let Edge { role, target } = edge;
        if role.is_agency() {
            return Ok(());
        }
        let input = self.slot(&target).ok_or(Error::MissingInput { record, target, role })?;
        if self.kind_at(input) == Some(Kind::Access) {
            let why = format!("{target} is a change of access, to which no record can refer");
            return Err(Error::InvalidRecord { record: kind.as_str(), why });
        }
        match allowed(kind, role) {
            Some(expected) if !self.kind_at(input).is_some_and(|kind| expected.contains(&kind)) => {
                let actual = self.node_at(input).word();
                Err(Error::WrongInput { record, target, role, actual, expected })
            }
            _ => Ok(()),
        }
    }

    /// Returns the slot of a record or an agent.
    fn slot(&self, id: &Hash) -> Option<Slot> {
        let mut near = self.by_id.range(Prefixed::between(id, id)).map(Prefixed::number);
        near.find(|slot| self.at_slot(*slot).id == *id)
    }

    fn at_slot(&self, slot: Slot) -> StoredNode {
        self.nodes
            .get(slot as usize)
            .expect("invariant: a slot is the index of a node, and nodes are never removed")
    }

    /// The kind of a record. `None` for an agent.
    fn kind_at(&self, slot: Slot) -> Option<Kind> {
        self.titles.get(self.at_slot(slot).title).kind
    }

    fn stored_edge(&self, index: u32) -> Option<StoredEdge> {
        self.edges.get(index as usize)
    }

    /// Returns the edges of a node within the first `size` entries, with the nodes at the other end.
    fn edges_of(&self, slot: Slot, direction: Direction, size: u64) -> impl Iterator<Item = (Role, Slot)> {
        let mut position = self.first_edge(slot, direction);
        std::iter::from_fn(move || {
            let (role, far, next) = self.edge_at(position, size)?;
            position = next;
            Some((role, far))
        })
    }

    /// Returns the position of the first edge of a node.
    fn first_edge(&self, slot: Slot, direction: Direction) -> EdgePosition {
        match direction {
            Direction::Up => {
                let Range { start: next, end } = self.inputs_of(slot);
                EdgePosition::Up { next, end }
            }
            Direction::Down => EdgePosition::Down { next: self.at_slot(slot).first_down },
        }
    }

    /// Returns the indexes of the edges to the inputs of a node.
    fn inputs_of(&self, slot: Slot) -> Range<u32> {
        let after = self.nodes.get(slot as usize + 1);
        self.at_slot(slot).first_up..after.map_or(self.edges.len() as u32, |after| after.first_up)
    }

    /// Returns the edge at a position if it is within the first `size` entries: its role, the node at the other end,
    /// and the next position.
    fn edge_at(&self, position: EdgePosition, size: u64) -> Option<(Role, Slot, EdgePosition)> {
        match position {
            EdgePosition::Up { next, end } => {
                let edge = self.stored_edge(next).filter(|_| next < end)?;
                Some((edge.role, edge.to, EdgePosition::Up { next: next + 1, end }))
            }
            EdgePosition::Down { next } => {
                let edge = self.stored_edge(next).filter(|edge| self.is_within(edge.from, size))?;
                Some((edge.role, edge.from, EdgePosition::Down { next: edge.next_down }))
            }
            EdgePosition::Learned { .. } => None,
        }
    }

    fn is_within(&self, slot: Slot, size: u64) -> bool {
        u64::from(self.at_slot(slot).seq) < size
    }

    /// Appends a node without edges.
    fn add_node(&mut self, node: &Node) -> Slot {
        let title = Title { kind: node.kind, project: node.project.clone(), name: node.name.clone() };
        let new = NewNode {
            id: node.id,
            seq: node.seq as u32,
            title: self.titles.number(&title),
            version: node.version.unwrap_or(1),
            detail: node.detail.as_deref().map_or(NONE, |detail| self.details.number(detail)),
            rows: node.rows,
        };
        let slot = self.push_node(new);
        self.by_id.insert(Prefixed::new(&node.id, slot));
        slot
    }

    /// Appends a node without edges, which cannot be found by its id yet.
    fn push_node(&mut self, new: NewNode) -> Slot {
        let NewNode { id, seq, title, version, detail, rows } = new;
        let slot = self.nodes.len() as Slot;
        self.titles.add_node(title, version, slot);
        self.rows.extend(rows.map(|rows| (slot, rows)));
        let first_up = self.edges.len() as u32;
        let (first_down, last_down) = (NONE, NONE);
        self.nodes.push(StoredNode { id, seq, title, version, detail, first_up, first_down, last_down });
        slot
    }

    /// Adds an edge from the last node to an earlier one.
    fn connect(&mut self, from: Slot, role: Role, to: Slot) {
        let index = self.edges.len() as u32;
        self.edges.push(StoredEdge { from, to, next_down: NONE, role });
        let Some(input) = self.nodes.get_mut(to as usize) else { return };
        let previous = std::mem::replace(&mut input.last_down, index);
        if previous == NONE {
            input.first_down = index;
        } else if let Some(previous) = self.edges.get_mut(previous as usize) {
            previous.next_down = index;
        }
    }
}
