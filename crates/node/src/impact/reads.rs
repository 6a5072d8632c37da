//! What some records have read themselves, and when. Two readers of one record have the same data only if it did not change in between.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Record,
    graph::{Direction, Node},
    record::Kind,
};
use lineate_replica::Shared;
use lineate_state::meta::Meta;
use lineate_types::{Hash, HistoryId, TimestampUs, ViewDefinition, limits};

use super::{
    Dependencies,
    dependencies::{Dependency, is_query, load_of, read_up_to},
};

/// The commit times from one to another, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// The earliest one.
    pub first: TimestampUs,
    /// The latest one.
    pub last: TimestampUs,
}

/// When something was read, by one or more readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Read {
    /// Their snapshots. Later commits and withdrawals do not count for a reader.
    pub up_to: Period,
    /// When they ran. What an erasure or a retention had taken by then is missing in every snapshot.
    pub at: Period,
}

/// The direct inputs of some records. Collections, runs and their events are looked through.
#[derive(Debug, Default)]
pub struct Reads {
    /// Loads, seals, training sets and sources.
    pub records: BTreeMap<Hash, Read>,
    /// The histories of these rows and of named views, each with the record of a version.
    pub histories: BTreeMap<HistoryId, (Hash, Read)>,
    /// The recorded queries on the way.
    pub queries: BTreeSet<Hash>,
    /// The views and services that any other record names as an input.
    pub named: BTreeSet<Hash>,
    /// Whether there were too many.
    pub is_cut_off: bool,
}

impl Period {
    /// Whether a change at this time can be after one read and before another.
    pub fn is_split_by(self, time: TimestampUs) -> bool {
        self.overlaps(time, time)
    }

    /// Whether that holds for one of the times from `first` to `last`.
    pub fn overlaps(self, first: TimestampUs, last: TimestampUs) -> bool {
        self.first < self.last && self.first < last && first <= self.last
    }

    fn and(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

impl Read {
    /// The readers of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { up_to: self.up_to.and(other.up_to), at: self.at.and(other.at) }
    }

    fn between(first: TimestampUs, last: TimestampUs) -> Self {
        Self { up_to: Period { first, last }, at: Period { first, last } }
    }
}

impl Reads {
    /// For records within the first `size` entries of the ledger. A training set or a load has a hash of what it got, so the run that
    /// made it does not count.
    pub fn of<'a>(meta: &Shared<Meta>, size: u64, readers: impl Iterator<Item = &'a Node>) -> Self {
        let (mut reads, mut dependencies) = (Self::default(), Dependencies::at(size));
        // Newest first, so that a record has mostly heard from all its readers when it is visited.
        let mut open: BTreeMap<(u64, Hash), Read> =
            readers.map(|node| ((node.seq, node.id), own_read(&meta.read(), node))).collect();
        let (mut visited, mut steps) = (BTreeMap::new(), 0);
        while let Some(((_, id), read)) = open.pop_last() {
            let locked = meta.read();
            let meta: &Meta = &locked;
            let Some(near) = meta.ledger().graph().node(id) else { continue };
            let Some(kind) = near.kind else { continue };
            if !widen(&mut visited, id, read) {
                continue;
            }
            reads.queries.extend(is_query(&near).then_some(id));
            let has_hash = matches!(kind, Kind::Dataset | Kind::Load);
            // A run can have read an input long before it was recorded.
            let during = Read::between(dependencies.began(meta, id).min(read.at.last), read.at.last);
            let ever = Read { at: Period { first: TimestampUs::MIN, last: read.at.last }, ..during };
            for (dependency, far) in dependencies.of(meta, id, kind, Direction::Up) {
                let read = match dependency {
                    Dependency::Member | Dependency::ReadRows => read,
                    _ if has_hash => continue,
                    Dependency::CouldRead | Dependency::Names => during,
                    Dependency::Input if is_query(&near) => during,
                    Dependency::Input
                    | Dependency::MadeFrom
                    | Dependency::Continues
                    | Dependency::Output
                    | Dependency::LaterInput => ever,
                    Dependency::WrittenTo
                    | Dependency::Stores
                    | Dependency::SharesRows
                    | Dependency::Computed
                    | Dependency::Filled
                    | Dependency::Held
                    | Dependency::Serves
                    | Dependency::Joined
                    | Dependency::Target => continue,
                };
                steps += 1;
                let Some(entry) = meta.ledger().entry(&far) else { continue };
                match entry.kind {
                    Kind::Collection | Kind::Run | Kind::RunEvent => {
                        widen(&mut open, (entry.seq, far), read);
                    }
                    Kind::View | Kind::Service => {
                        reads.named.extend((!is_query(&near)).then_some(far));
                        for view in dependencies.named_views(meta, far) {
                            reads.add_history(meta, view, read);
                        }
                    }
                    Kind::Load | Kind::Seal => {
                        widen(&mut reads.records, far, read);
                        if let Some(view) = dependencies.written_view(meta, far) {
                            reads.add_history(meta, view, read);
                        }
                    }
                    Kind::Dataset | Kind::Source => {
                        widen(&mut reads.records, far, read);
                    }
                    _ => {}
                }
            }
            if steps > limits::DIFF_NODES {
                reads.is_cut_off = true;
                break;
            }
        }
        reads
    }

    fn add_history(&mut self, meta: &Meta, view: &ViewDefinition, read: Read) {
        let Some(record) = meta.view_record(view.id) else { return };
        let (_, known) = self.histories.entry(view.recorded_history()).or_insert((record, read));
        *known = known.and(read);
    }
}

/// Adds readers to those of an entry. Returns whether that has changed it.
fn widen<Key: Ord + Copy>(reads: &mut BTreeMap<Key, Read>, key: Key, read: Read) -> bool {
    let before = reads.get(&key).copied();
    let after = before.map_or(read, |known| known.and(read));
    reads.insert(key, after);
    before != Some(after)
}

/// When a record has read what it lists itself; at any earlier time if it is damaged.
fn own_read(meta: &Meta, node: &Node) -> Read {
    let made = Read::between(node.commit_time, node.commit_time);
    let snapshot = match (node.kind, load_of(meta, node.id)) {
        (_, Some((id, load))) => read_up_to(meta, id, load),
        (Some(Kind::Dataset), _) => match meta.ledger().record(&node.id) {
            Ok(Some(Record::Dataset(set))) => set.snapshot,
            _ => return Read::between(TimestampUs::MIN, node.commit_time),
        },
        _ => node.commit_time,
    };
    Read { up_to: Period { first: snapshot, last: snapshot }, ..made }
}
