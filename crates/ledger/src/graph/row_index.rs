//! An index with which a walk passes over loads and seals, of which a view can have millions. It follows from the edges, and is not stored.
//!
//! A load or seal is *plain* if only files or topics are behind it, and a collection is plain if all its members are.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::Hash;

use super::{
    Direction, EdgePosition, Graph, NONE, Relation, Slot,
    learned::{Found, LearnedArc},
    visited::Visited,
};
use crate::record::{Kind, Role};

#[derive(Debug, Clone, Default)]
pub(super) struct RowIndex {
    /// For each view, the records that read it, in log order.
    readers: BTreeMap<Slot, Vec<(Role, Slot)>>,
    /// For each view, its loads, seals and collections that a run or a link names as an input.
    named_rows: BTreeMap<Slot, BTreeSet<Slot>>,
    /// For each collection, the views of its members.
    collected_views: BTreeMap<Slot, Vec<Slot>>,
    /// The loads, seals and collections that are not plain, and the sources that have an input.
    computed: Visited,
}

impl Graph {
    /// Like [`Self::relations`] down from a view, without its loads and seals and the records that only describe it.
    pub fn readers_of_view(&self, view: Hash, size: u64) -> Vec<Relation> {
        let Some(view) = self.slot(&view) else { return Vec::new() };
        let recorded = self.row_index.readers.get(&view).into_iter().flatten();
        let recorded = recorded.filter(|(_, far)| self.is_within(*far, size)).map(|&(role, far)| Found {
            role,
            far,
            link: None,
            is_learned: false,
        });
        let learned = self.users_from(view, EdgePosition::Down { next: NONE }, size);
        let relation = |Found { role, far, is_learned, .. }: Found| {
            Some(Relation { role, far: self.at_slot(far).id, kind: self.kind_at(far)?, is_learned })
        };
        recorded.chain(learned).filter_map(relation).collect()
    }

    /// The loads, seals and collections with rows of a view that a run or a link names as an input.
    pub fn named_rows_of_view(&self, view: Hash, size: u64) -> Vec<Hash> {
        let named = self.slot(&view).and_then(|view| self.row_index.named_rows.get(&view));
        let named = named.into_iter().flatten().filter(|rows| self.is_within(**rows, size));
        named.map(|rows| self.at_slot(*rows).id).collect()
    }

    /// Some loads and seals of a view, which together lead to every record that has any of its loads or seals as an input.
    pub fn rows_leading_to_all_users(&self, view: Hash, size: u64) -> Vec<Hash> {
        let Some(view) = self.slot(&view) else { return Vec::new() };
        let mut users = BTreeSet::new();
        let mut leading = Vec::new();
        for (role, rows) in self.edges_of(view, Direction::Down, size) {
            if role != Role::SpecializationOf {
                continue;
            }
            let known = users.len();
            let own = self.users(rows, size).filter(|user| user.is_learned || user.role != Role::About);
            users.extend(own.map(|user| (user.far, user.role, user.is_learned)));
            if users.len() > known {
                leading.push(self.at_slot(rows).id);
            }
        }
        leading
    }

    /// The views of a plain load, seal or collection. `None` for any other record.
    pub fn views_of_plain_rows(&self, rows: Hash) -> Option<Vec<Hash>> {
        let rows = self.slot(&rows).filter(|rows| self.is_plain(*rows))?;
        Some(self.views_of_rows(rows).into_iter().map(|view| self.at_slot(view).id).collect())
    }

    /// Whether a node is a load, a seal or a collection.
    pub(super) fn is_rows(&self, slot: Slot) -> bool {
        matches!(self.kind_at(slot), Some(Kind::Load | Kind::Seal | Kind::Collection))
    }

    fn is_plain(&self, slot: Slot) -> bool {
        self.is_rows(slot) && !self.row_index.computed.contains(slot)
    }

    /// The edges down from a node, with the learned ones.
    fn users(&self, slot: Slot, size: u64) -> impl Iterator<Item = Found> {
        self.users_from(slot, self.first_edge(slot, Direction::Down), size)
    }

    fn users_from(&self, slot: Slot, mut place: EdgePosition, size: u64) -> impl Iterator<Item = Found> {
        std::iter::from_fn(move || {
            let (edge, after) = self.followed_edge(slot, Direction::Down, place, size)?;
            place = after;
            Some(edge)
        })
    }

    fn views_of_rows(&self, rows: Slot) -> Vec<Slot> {
        if self.kind_at(rows) == Some(Kind::Collection) {
            return self.row_index.collected_views.get(&rows).cloned().unwrap_or_default();
        }
        // The views are the first inputs of a load or seal.
        let inputs = self.edges_of(rows, Direction::Up, self.size());
        inputs.take_while(|(role, _)| *role == Role::SpecializationOf).map(|(_, view)| view).collect()
    }

    /// Builds the index of a restored graph, whose edges must be linked in both directions.
    pub(super) fn index_all(&mut self) {
        for slot in 0..self.nodes.len() as Slot {
            self.index_record(slot);
        }
        let arcs: Vec<LearnedArc> = self.learned.told_from(0).collect();
        for arc in arcs {
            self.index_learned(arc.later, arc.earlier);
        }
    }

    /// Indexes the edges of a record. All earlier ones must be indexed.
    pub(super) fn index_record(&mut self, slot: Slot) {
        let kind = self.kind_at(slot);
        let is_collection = kind == Some(Kind::Collection);
        let can_be_plain = self.is_rows(slot) || kind == Some(Kind::Source);
        let mut views = BTreeSet::new();
        for index in self.inputs_of(slot) {
            let Some(edge) = self.stored_edge(index) else { continue };
            if !edge.role.is_ancestry()
                || matches!(edge.role, Role::SpecializationOf | Role::About | Role::WasRevisionOf)
            {
                continue;
            }
            let input = self.kind_at(edge.to);
            if input == Some(Kind::View) {
                self.row_index.readers.entry(edge.to).or_default().push((edge.role, slot));
            } else if edge.role == Role::Used {
                self.index_named(edge.to);
            } else if is_collection {
                views.extend(self.views_of_rows(edge.to));
            }
            let is_file_or_member = is_collection || input == Some(Kind::Source);
            if can_be_plain && (!is_file_or_member || self.row_index.computed.contains(edge.to)) {
                self.row_index.computed.insert(slot);
            }
        }
        if is_collection {
            self.row_index.collected_views.insert(slot, views.into_iter().collect());
        }
    }

    /// Indexes a learned edge.
    pub(super) fn index_learned(&mut self, later: Slot, earlier: Slot) {
        self.index_named(earlier);
        if !self.is_rows(later) && self.kind_at(later) != Some(Kind::Source) {
            return;
        }
        // The later record has an input now, so nothing that has its rows is plain any more. Each node is marked once.
        let mut left = vec![later];
        while let Some(slot) = left.pop() {
            if !self.row_index.computed.contains(slot) {
                self.row_index.computed.insert(slot);
                let users = self.edges_of(slot, Direction::Down, self.size()).map(|(_, user)| user);
                left.extend(users.filter(|user| self.is_rows(*user)));
            }
        }
    }

    fn index_named(&mut self, input: Slot) {
        if self.is_rows(input) {
            for view in self.views_of_rows(input) {
                self.row_index.named_rows.entry(view).or_default().insert(input);
            }
        }
    }
}
