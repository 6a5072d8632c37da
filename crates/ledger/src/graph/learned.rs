//! Edges that were recorded after the records at both ends: reported outputs of runs, and links.
//!
//! The ids of these records do not commit to them, so they are stored separately from the edges of records. A walk
//! follows both, unless only committed ancestry is asked for.

use std::collections::BTreeMap;

use lineate_types::Hash;

use super::{Column, Direction, EdgePosition, Graph, NONE, Slot};
use crate::record::{Certainty, Kind, Link, Record, Role, RunEvent};

/// The learned edges, in log order. Those of a node form a linked list in each direction.
#[derive(Debug, Clone, Default)]
pub(super) struct Learned {
    arcs: Column<StoredArc>,
    /// For each node, its first and last edge to what it was derived from.
    up: BTreeMap<Slot, (u32, u32)>,
    /// For each node, its first and last edge to what was derived from it.
    down: BTreeMap<Slot, (u32, u32)>,
}

/// A learned edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LearnedArc {
    pub(super) later: Slot,
    pub(super) earlier: Slot,
    /// The record that contains it.
    pub(super) by: Slot,
    pub(super) role: Role,
    /// The certainty, if that record is a link.
    pub(super) certainty: Option<Certainty>,
}

#[derive(Debug, Clone, Copy)]
struct StoredArc {
    arc: LearnedArc,
    next_up: u32,
    next_down: u32,
}

/// The link that an edge comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkEdge {
    /// The record of the link.
    pub record: Hash,
    /// The certainty.
    pub certainty: Certainty,
}

/// An edge between two records, as seen from one of them.
#[derive(Debug, Clone, Copy)]
pub struct Relation {
    /// The role of the edge.
    pub role: Role,
    /// The other record.
    pub far: Hash,
    /// The kind of the other record.
    pub kind: Kind,
    /// Whether it comes from a link, or from the outputs that a run reported.
    pub is_learned: bool,
}

/// An edge that a walk can follow, as seen from one of its ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found {
    pub(super) role: Role,
    pub(super) far: Slot,
    pub(super) link: Option<LinkEdge>,
    /// Whether only a later record contains it.
    pub(super) is_learned: bool,
}

impl Learned {
    /// Returns the place of the first edge of a node, or `NONE`.
    fn first(&self, slot: Slot, direction: Direction) -> u32 {
        let ends = match direction {
            Direction::Up => &self.up,
            Direction::Down => &self.down,
        };
        ends.get(&slot).map_or(NONE, |(first, _)| *first)
    }

    pub(super) fn add(&mut self, arc: LearnedArc) {
        let place = self.arcs.len() as u32;
        self.arcs.push(StoredArc { arc, next_up: NONE, next_down: NONE });
        let (_, last_up) = self.up.entry(arc.later).or_insert((place, place));
        let before_up = std::mem::replace(last_up, place);
        let (_, last_down) = self.down.entry(arc.earlier).or_insert((place, place));
        let before_down = std::mem::replace(last_down, place);
        if let Some(before) = self.arcs.get_mut(before_up as usize).filter(|_| before_up != place) {
            before.next_up = place;
        }
        if let Some(before) = self.arcs.get_mut(before_down as usize).filter(|_| before_down != place) {
            before.next_down = place;
        }
    }

    /// Returns the edges in the records from a slot on, in log order.
    pub(super) fn told_from(&self, slot: Slot) -> impl Iterator<Item = LearnedArc> {
        let first = self.arcs.partition_point(0..self.arcs.len(), |stored| stored.arc.by < slot);
        self.arcs.iter_from(first).map(|stored| stored.arc)
    }
}

impl Graph {
    /// Adds the edges between other records that a record contains. The record and its inputs must be in the graph.
    pub(super) fn learn(&mut self, by: Slot, record: &Record) {
        let slot = |id: &Hash| self.slot(id);
        let edges: Vec<(Slot, Slot, Role)> = match record {
            Record::RunEvent(RunEvent { run, outputs, .. }) => {
                let outputs = outputs.iter().filter_map(slot);
                // If an output refers to the run itself, that edge is more precise, because it contains the last
                // event before the output.
                let outputs = outputs.filter(|output| !self.names_run(*output, *run));
                outputs.map(|output| (output, by, Role::Generated)).collect()
            }
            Record::Link(Link { from, role, to, .. }) => match (slot(from), slot(to)) {
                (Some(from), Some(to)) if *role == Role::Generated => vec![(to, from, *role)],
                (Some(from), Some(to)) if role.is_ancestry() => vec![(from, to, *role)],
                _ => Vec::new(),
            },
            _ => Vec::new(),
        };
        let certainty = match record {
            Record::Link(link) => Some(link.certainty),
            _ => None,
        };
        for (later, earlier, role) in edges {
            self.learned.add(LearnedArc { later, earlier, by, role, certainty });
            self.index_learned(later, earlier);
        }
    }

    /// Whether a record names a run, or an event of it, as what made it.
    fn names_run(&self, slot: Slot, run: Hash) -> bool {
        let size = self.size();
        let made_by =
            self.edges_of(slot, Direction::Up, size).filter(|(role, _)| *role == Role::WasGeneratedBy);
        let run_of = |maker: Slot| {
            let mut runs = self.edges_of(maker, Direction::Up, size).filter(|(role, _)| *role == Role::About);
            runs.next().map_or(maker, |(_, run)| run)
        };
        made_by.map(|(_, maker)| run_of(maker)).any(|maker| self.at_slot(maker).id == run)
    }

    /// The edge of a node at a place, if it is among the first `size` entries, and the place after it: first the edges of
    /// records, then those that were learned later.
    pub(super) fn followed_edge(
        &self,
        slot: Slot,
        direction: Direction,
        place: EdgePosition,
        size: u64,
    ) -> Option<(Found, EdgePosition)> {
        let next = match place {
            EdgePosition::Learned { next } => next,
            committed => match self.edge_at(committed, size) {
                Some((role, far, after)) => {
                    return Some((Found { role, far, link: None, is_learned: false }, after));
                }
                None => self.learned.first(slot, direction),
            },
        };
        let StoredArc { arc, next_up, next_down } = self.learned.arcs.get(next as usize)?;
        let LearnedArc { later, earlier, by, role, certainty } = arc;
        if !self.is_within(by, size) {
            return None;
        }
        let (far, next) = match direction {
            Direction::Up => (earlier, next_up),
            Direction::Down => (later, next_down),
        };
        let link = certainty.map(|certainty| LinkEdge { record: self.at_slot(by).id, certainty });
        Some((Found { role, far, link, is_learned: true }, EdgePosition::Learned { next }))
    }

    /// The edges to other records within the first `size` entries, in the order of [`Graph::edges`], and then the learned ones.
    pub fn relations(&self, id: Hash, direction: Direction, size: u64) -> impl Iterator<Item = Relation> {
        let mut next = self.slot(&id).map(|slot| (slot, self.first_edge(slot, direction)));
        let edges = std::iter::from_fn(move || {
            let (slot, place) = next?;
            let (edge, after) = self.followed_edge(slot, direction, place, size)?;
            next = Some((slot, after));
            Some(edge)
        });
        edges.filter_map(move |Found { role, far, is_learned, .. }| {
            Some(Relation { role, far: self.at_slot(far).id, kind: self.kind_at(far)?, is_learned })
        })
    }

    /// Returns the direct outputs of a node, including those that only a later record contains.
    pub fn made_from(&self, id: Hash) -> Vec<Hash> {
        let edges = self.relations(id, Direction::Down, self.size());
        edges.filter(|edge| edge.is_learned || edge.role.is_ancestry()).map(|edge| edge.far).collect()
    }

    /// Whether a node is a link, which a walk shows as an edge.
    pub(super) fn is_link(&self, slot: Slot) -> bool {
        self.kind_at(slot) == Some(Kind::Link)
    }
}
