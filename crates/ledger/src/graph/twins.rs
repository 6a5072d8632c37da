//! Lets a walk count plain loads and seals instead of listing them.
//!
//! *Twins* have the same views, agents and users, so a folded tree has them on the same lines. The walk lists the first of them, and the
//! tree adds the others wherever it draws that one. So its counts are exact, also if collections overlap.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::Hash;

use super::{Direction, Graph, Node, Slot, learned::Found, visited::Visited};
use crate::record::{Kind, Role};

/// How many loads and seals of a view are listed before any is counted, so that a small view keeps a line for each.
const LISTED_ROWS: usize = 64;

/// The records that a listed one stands for, beside itself. Internal.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct CountedTwins {
    pub(crate) count: u64,
    pub(crate) rows: Option<u64>,
    pub(crate) first: Node,
    pub(crate) last: Node,
}

/// What twins have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Neighbours {
    reached_from: Slot,
    kind: Option<Kind>,
    has_sources: bool,
    views_and_agents: Vec<(Role, Slot)>,
    users: Vec<(Role, Slot)>,
}

/// The twins that a walk has met.
#[derive(Debug, Clone, Default)]
pub(super) struct TwinCounter {
    /// The records that must be listed, such as withdrawn loads.
    marked: BTreeSet<Hash>,
    met_of_views: BTreeMap<Slot, usize>,
    /// The listed twin, and its first source.
    listed: BTreeMap<Neighbours, (Slot, Option<Slot>)>,
    pub(super) unlisted: Visited,
    /// By the listed record.
    pub(super) counted: BTreeMap<Hash, CountedTwins>,
}

impl TwinCounter {
    pub(super) fn except(marked: BTreeSet<Hash>) -> Self {
        Self { marked, ..Self::default() }
    }

    /// Counts the far end of an edge and its sources, if a twin of it is listed. The walk must not have reached it before.
    pub(super) fn meet(&mut self, graph: &Graph, near: Slot, edge: &Found, direction: Direction, size: u64) {
        let rows = edge.far;
        let kind = graph.kind_at(rows);
        // Downwards, twins can lead to different runs that name their view. A walk that comes from the view reaches all of these.
        if (direction == Direction::Down && edge.role != Role::SpecializationOf)
            || kind == Some(Kind::Collection)
            || !graph.is_plain(rows)
            || self.marked.contains(&graph.at_slot(rows).id)
            || graph.removals_of(rows).next().is_some()
        {
            return;
        }
        let users_of = |slot: Slot| {
            graph
                .users(slot, size)
                .filter(move |user| direction == Direction::Down || user.role != Role::About)
        };
        let (sources, views_and_agents): (Vec<_>, Vec<_>) =
            graph.edges_of(rows, Direction::Up, size).partition(|(role, _)| *role == Role::WasDerivedFrom);
        let Some(&(_, view)) = views_and_agents.first() else { return };
        let met = self.met_of_views.entry(view).or_default();
        *met += 1;
        // A link has a certainty of its own, and a source with another user would be counted twice.
        if *met <= LISTED_ROWS
            || users_of(rows).any(|user| user.is_learned)
            || sources.iter().any(|(_, source)| users_of(*source).any(|user| user.far != rows))
        {
            return;
        }
        let users = users_of(rows).map(|user| (user.role, user.far)).collect();
        let first_source = sources.first().map(|(_, source)| *source);
        let has_sources = first_source.is_some();
        let neighbours = Neighbours { reached_from: near, kind, has_sources, views_and_agents, users };
        let (twin, source_of_twin) = *self.listed.entry(neighbours).or_insert((rows, first_source));
        if twin == rows {
            return;
        }
        self.count(graph, twin, rows);
        if let Some(listed) = source_of_twin {
            for (_, source) in sources {
                self.count(graph, listed, source);
            }
        }
    }

    fn count(&mut self, graph: &Graph, listed: Slot, twin: Slot) {
        self.unlisted.insert(twin);
        let node = graph.node_at(twin);
        let none = || CountedTwins { count: 0, rows: None, first: node.clone(), last: node.clone() };
        let counted = self.counted.entry(graph.at_slot(listed).id).or_insert_with(none);
        counted.count += 1;
        counted.rows = counted.rows.into_iter().chain(node.rows).reduce(u64::saturating_add);
        if node.seq < counted.first.seq {
            counted.first = node;
        } else if node.seq > counted.last.seq {
            counted.last = node;
        }
    }
}
