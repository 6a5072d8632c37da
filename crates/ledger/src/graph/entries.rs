//! The entries of the log, and what records say about runs and other records.

use std::ops::Range;

use lineate_types::{Hash, TimestampUs};

use super::{Direction, Graph, Slot};
use crate::{
    Entry,
    merkle::{Leaves, TreeHash},
    record::{Assertion, Kind, Role},
};

impl Graph {
    /// Returns the entry at a position.
    pub fn entry(&self, seq: u64) -> Option<Entry> {
        self.entry_at(self.slot_of(seq)?)
    }

    /// Returns the entry of a record. `None` for agents.
    pub fn entry_of(&self, record: &Hash) -> Option<Entry> {
        self.entry_at(self.slot(record)?)
    }

    /// Returns the entries from a position on.
    pub fn entries_from(&self, seq: u64) -> impl Iterator<Item = Entry> {
        let first = self.slot_of(seq).unwrap_or(self.nodes.len() as Slot);
        (first..self.nodes.len() as Slot).filter_map(move |slot| self.entry_at(slot))
    }

    /// Returns the entries of one kind, in log order.
    pub fn entries_of(&self, kind: Kind) -> impl Iterator<Item = Entry> {
        let slots = (0..self.nodes.len() as Slot).filter(move |slot| self.kind_at(*slot) == Some(kind));
        slots.filter_map(move |slot| self.entry_at(slot))
    }

    /// Returns the record of the run with a UUID.
    pub fn run_of_uuid(&self, uuid: &[u8; 16]) -> Option<Hash> {
        let (_, slot) = self.by_uuid.range((*uuid, 0)..=(*uuid, Slot::MAX)).next()?;
        Some(self.at_slot(slot).id)
    }

    /// Returns the record of the last event of a run, or of the run itself if it has none.
    pub fn last_of_run(&self, run: &Hash) -> Option<Hash> {
        let slot = self.slot(run).filter(|slot| self.kind_at(*slot) == Some(Kind::Run))?;
        let last = self.last_events.get(&slot).copied().unwrap_or(slot);
        Some(self.at_slot(last).id)
    }

    /// Returns the entries of the assertions about a record, in log order.
    pub fn assertions_about(&self, record: &Hash) -> impl Iterator<Item = Entry> {
        let slots = self.slot(record).and_then(|slot| self.assertions.get(&slot));
        slots.into_iter().flatten().filter_map(move |slot| self.entry_at(*slot))
    }

    /// Returns the entries of the links and erasures about a view, in log order.
    pub fn about_view(&self, view: &Hash) -> impl Iterator<Item = Entry> {
        let slots = self.slot(view).and_then(|slot| self.about_views.get(&slot));
        slots.into_iter().flatten().filter_map(move |slot| self.entry_at(*slot))
    }

    /// Returns the real time at which a record was removed, according to the last assertion that says so.
    pub fn removed_at(&self, record: &Hash) -> Option<TimestampUs> {
        let removal = self.removals_of(self.slot(record)?).next_back()?;
        Some(self.time_of(self.at_slot(removal).seq.into()))
    }

    /// Returns the entries of all records that were removed.
    pub fn removed(&self) -> impl Iterator<Item = Entry> {
        let removed = self.assertions.keys().filter(move |slot| self.removals_of(**slot).next().is_some());
        removed.filter_map(move |slot| self.entry_at(*slot))
    }

    /// Returns the entry of the assertion that a service version was retired.
    pub fn retirement_of(&self, record: &Hash) -> Option<Entry> {
        let says_so =
            |slot: &&Slot| self.details.get(self.at_slot(**slot).detail) == Some(Assertion::RETIREMENT);
        self.entry_at(*self.assertions.get(&self.slot(record)?)?.iter().find(says_so)?)
    }

    /// Returns the assertions that a record was removed.
    pub(super) fn removals_of(&self, slot: Slot) -> impl DoubleEndedIterator<Item = Slot> {
        let about = self.assertions.get(&slot).map_or(&[][..], Vec::as_slice).iter().copied();
        about.filter(move |slot| self.details.get(self.at_slot(*slot).detail) == Some(Assertion::REMOVAL))
    }

    /// Returns the real time of the commit of an entry.
    pub(super) fn time_of(&self, seq: u64) -> TimestampUs {
        self.clock_corrections.time_of(self.commit_time(seq))
    }

    /// Returns the commit time of an entry, as it is in the log.
    pub(super) fn commit_time(&self, seq: u64) -> TimestampUs {
        self.commit_times.get(seq as usize).expect("invariant: every entry has a commit time")
    }

    /// Returns the slot of the record of an entry.
    fn slot_of(&self, seq: u64) -> Option<Slot> {
        let first = usize::try_from(seq).ok().filter(|_| seq < self.size())?;
        // Only agents are between the records.
        let agents = self.nodes.len() - self.commit_times.len();
        let after = self.nodes.partition_point(first..first + agents + 1, |node| u64::from(node.seq) <= seq);
        Some((after - 1) as Slot)
    }

    /// Returns the first slot of an entry: that of its record, or of the first agent that was added with it.
    pub(super) fn first_slot_of(&self, seq: u64) -> Slot {
        let before = seq.checked_sub(1).map(|before| self.slot_of(before));
        before.map_or(0, |before| before.map_or(self.nodes.len() as Slot, |before| before + 1))
    }

    fn entry_at(&self, slot: Slot) -> Option<Entry> {
        let (kind, node) = (self.kind_at(slot)?, self.at_slot(slot));
        let seq = node.seq.into();
        Some(Entry::new(seq, kind, node.id, self.commit_time(seq)))
    }

    pub(super) fn add_run(&mut self, uuid: [u8; 16], slot: Slot) {
        if self.run_of_uuid(&uuid).is_none() {
            self.by_uuid.insert((uuid, slot));
            self.runs.push((slot, uuid));
        }
    }

    /// Returns the runs in some slots, with their UUIDs.
    pub(super) fn runs_in(&self, slots: &Range<Slot>) -> &[(Slot, [u8; 16])] {
        let start = self.runs.partition_point(|(slot, _)| *slot < slots.start);
        let end = self.runs.partition_point(|(slot, _)| *slot < slots.end);
        self.runs.get(start..end).unwrap_or_default()
    }

    /// Notes an event with its run, an assertion with its subject, and a link or erasure with its views. Its edges must be there.
    pub(super) fn note_subject(&mut self, slot: Slot) {
        let kind = self.kind_at(slot);
        if matches!(kind, Some(Kind::Link | Kind::Erasure)) {
            let edges: Vec<(Role, Slot)> = self.edges_of(slot, Direction::Up, self.size()).collect();
            for (role, about) in edges {
                if role == Role::About && self.kind_at(about) == Some(Kind::View) {
                    self.about_views.entry(about).or_default().push(slot);
                }
            }
        }
        if !matches!(kind, Some(Kind::RunEvent | Kind::Assertion)) {
            return;
        }
        let about = self.edges_of(slot, Direction::Up, self.size()).find(|(role, _)| *role == Role::About);
        let Some((_, about)) = about else { return };
        match kind {
            Some(Kind::RunEvent) => {
                self.last_events.insert(about, slot);
            }
            _ => self.assertions.entry(about).or_default().push(slot),
        }
    }
}

impl Leaves for Graph {
    fn leaf(&self, index: u64) -> Option<TreeHash> {
        self.entry(index).map(|entry| entry.leaf())
    }
}
