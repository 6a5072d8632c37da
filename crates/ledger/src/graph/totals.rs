//! Counts the records of a walk by kind and name, for a lineage that is too large for a tree.

use std::collections::BTreeMap;

use lineate_types::{Hash, Name};

use super::{Direction, Graph, Node, Slot};
use crate::record::{Kind, Role};

/// The records that a walk has reached, each in one group.
#[derive(Debug, Clone, Default)]
pub struct WalkTotals {
    marks: BTreeMap<Hash, &'static str>,
    pub(crate) groups: BTreeMap<GroupKey, RecordGroup>,
}

/// What the records of a group have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupKey {
    pub(crate) word: &'static str,
    /// The project and name. Loads, seals and their files have those of their view.
    pub(crate) name: Option<(Name, Name)>,
    /// Such as `withdrawn`.
    pub(crate) mark: Option<&'static str>,
}

#[derive(Debug, Clone)]
pub(crate) struct RecordGroup {
    pub(crate) count: u64,
    pub(crate) rows: Option<u64>,
    /// The least distance from the start.
    pub(crate) depth: u32,
    pub(crate) first: Node,
    pub(crate) last: Node,
}

impl WalkTotals {
    pub(super) fn new(marks: BTreeMap<Hash, &'static str>) -> Self {
        Self { marks, groups: BTreeMap::new() }
    }

    /// Counts a record. As in a tree, the members of a collection take its place.
    pub(super) fn count(&mut self, graph: &Graph, slot: Slot, depth: u32, size: u64) {
        let named = match graph.kind_at(slot) {
            Some(Kind::Collection) => return,
            Some(Kind::Load | Kind::Seal) => graph.written_view(slot),
            Some(Kind::Source) => {
                graph.edges_of(slot, Direction::Down, size).find_map(|(_, user)| graph.written_view(user))
            }
            _ => Some(slot),
        };
        let name = named.map(|named| graph.node_at(named)).and_then(|named| named.project.zip(named.name));
        let node = graph.node_at(slot);
        let is_removed = graph.removals_of(slot).any(|removal| graph.is_within(removal, size));
        let mark = if is_removed { Some("(removed)") } else { self.marks.get(&node.id).copied() };
        let key = GroupKey { word: node.word(), name, mark };
        self.add(key, RecordGroup { count: 1, rows: node.rows, depth, first: node.clone(), last: node });
    }

    /// Gives up the names of one kind after the other, beginning with the kind that has the most, until so many groups are left.
    pub(crate) fn merge_down_to(&mut self, most: usize) {
        while self.groups.len() > most {
            let mut names: BTreeMap<&'static str, usize> = BTreeMap::new();
            for key in self.groups.keys().filter(|key| key.name.is_some()) {
                *names.entry(key.word).or_default() += 1;
            }
            let Some((word, _)) = names.into_iter().max_by_key(|(_, count)| *count) else { return };
            for (mut key, group) in std::mem::take(&mut self.groups) {
                if key.word == word {
                    key.name = None;
                }
                self.add(key, group);
            }
        }
    }

    fn add(&mut self, key: GroupKey, new: RecordGroup) {
        let Some(group) = self.groups.get_mut(&key) else {
            self.groups.insert(key, new);
            return;
        };
        group.count += new.count;
        group.rows = group.rows.into_iter().chain(new.rows).reduce(u64::saturating_add);
        group.depth = group.depth.min(new.depth);
        if new.first.seq < group.first.seq {
            group.first = new.first;
        }
        if new.last.seq > group.last.seq {
            group.last = new.last;
        }
    }
}

impl Graph {
    /// The view version of a load or seal, which is its first input.
    fn written_view(&self, rows: Slot) -> Option<Slot> {
        let (role, view) = self.edges_of(rows, Direction::Up, self.size()).next()?;
        (role == Role::SpecializationOf).then_some(view)
    }
}
