//! Finds the loads and seals of a history that a reader could have read, without visiting the others (`docs/design/ledger.md#collections`).
//!
//! They are the leaves of a tree, in the order of the ledger. A block has [`MEMBERS`] leaves or smaller blocks, and the inputs in it form
//! one collection. Invariant: the summaries of blocks are only a cache, so no result depends on which of them are computed.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
    sync::OnceLock,
};

use lineate_ledger::{Record, record::Collection};
use lineate_segment::segment::TimeRange;
use lineate_types::{Hash, Name, TimestampUs, Withdrawals, limits::COLLECTION_MEMBERS as MEMBERS};
use minicbor::{Decode, Encode};

pub(super) const ALL_TIMES: TimeRange = TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX };

/// A load or a seal.
#[derive(Debug, Clone, Copy)]
pub(super) struct IndexedRows {
    pub(super) record: Hash,
    /// The position of the record in the ledger. It is never stored, because restoring a backup moves it.
    pub(super) seq: u64,
    /// Includes the commit times of its rows. For a seal, it ends with the seal itself.
    pub(super) commits: TimeRange,
    /// Includes the event times of its rows and tombstones, and of the rows that it has replaced.
    pub(super) event_times: TimeRange,
    /// Whether it is from before level 16, and has only a bound that holds for its whole history.
    pub(super) is_untimed: bool,
    pub(super) is_load: bool,
}

/// What a retention has left of a history and its copies.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) struct RetainedRows {
    /// The commit time from which this holds.
    #[n(0)]
    pub(crate) at: TimestampUs,
    /// Only late rows have an earlier event time.
    #[n(1)]
    pub(crate) before: TimestampUs,
    /// No late row was committed earlier. It is at most `at`.
    #[n(2)]
    pub(crate) first_late_commit: TimestampUs,
    /// No row was committed earlier. It is at most `at`.
    #[n(3)]
    pub(crate) first_commit: TimestampUs,
}

/// The loads and seals of one history.
#[derive(Debug, Default)]
pub(super) struct RowIndex {
    leaves: Vec<IndexedRows>,
    /// Oldest first. Neither `before` nor `first_commit` decreases.
    retained: Vec<RetainedRows>,
    withdrawn: Withdrawals,
    /// The full blocks, by their height and their position at this height.
    blocks: BTreeMap<(u32, usize), OnceLock<BlockSummary>>,
    /// The project for which the summaries have the ids of collections.
    summarised_for: OnceLock<Name>,
}

/// The leaves of a block that are neither withdrawn nor expired.
#[derive(Debug, Clone, Copy)]
struct BlockSummary {
    /// Their collection, or the only one of them.
    id: Option<Hash>,
    leaves: usize,
    /// From the first start to the last end of their event times. A range that misses this misses them all.
    outer: TimeRange,
    /// From the last start to the first end, which can be earlier. A range that [`overlap`]s this meets them all.
    inner: TimeRange,
    /// Earlier snapshots see other leaves.
    valid_from: TimestampUs,
    has_withdrawn: bool,
}

/// Collects the inputs of one reader, history by history.
pub(super) struct InputSearch<'a> {
    pub(super) project: &'a Name,
    pub(super) snapshot: TimestampUs,
    pub(super) sees_withdrawn: bool,
    pub(super) is_recorded: &'a dyn Fn(&Hash) -> bool,
    /// The number of loads and seals that were found.
    pub(super) found: usize,
    /// All of them, if there are at most [`MEMBERS`].
    pub(super) first_found: Vec<Hash>,
    /// The collections that may be new, each after its members.
    pub(super) collections: Vec<Record>,
}

impl RowIndex {
    pub(super) fn leaves(&self) -> &[IndexedRows] {
        &self.leaves
    }

    /// Adds the latest load or seal.
    pub(super) fn push(&mut self, rows: IndexedRows) {
        self.leaves.push(rows);
        let mut blocks = self.leaves.len();
        let mut height = 0;
        while blocks.is_multiple_of(MEMBERS) {
            blocks /= MEMBERS;
            height += 1;
            self.blocks.insert((height, blocks - 1), OnceLock::new());
        }
    }

    /// Replaces the withdrawn rows. `changed` are the positions of the loads that this hides.
    pub(super) fn set_withdrawn(&mut self, withdrawn: Withdrawals, changed: &[usize]) {
        self.withdrawn = withdrawn;
        for position in changed {
            self.forget_summaries(*position);
        }
    }

    pub(super) fn set_event_times(&mut self, position: usize, event_times: TimeRange) {
        self.leaves[position].event_times = event_times;
        self.forget_summaries(position);
    }

    pub(super) fn add_retained(&mut self, mut retained: RetainedRows) {
        if let Some(last) = self.retained.last() {
            retained.first_commit = retained.first_commit.max(last.first_commit);
        }
        self.retained.push(retained);
        // A block whose leaves are all gone stays as it is.
        for summary in self.blocks.values_mut() {
            if summary.get().is_some_and(|known| known.leaves > 0) {
                *summary = OnceLock::new();
            }
        }
    }

    /// The commit time from which a retention has certainly left no row of a load or seal.
    pub(super) fn expired_at(&self, rows: &IndexedRows) -> Option<TimestampUs> {
        let is_old = |left: &RetainedRows| rows.commits.max < left.at && rows.event_times.max < left.before;
        let precedes_all = |left: &RetainedRows| rows.is_untimed && rows.commits.max < left.first_commit;
        let first = self.retained.partition_point(|left| !is_old(left) && !precedes_all(left));
        // Old rows that came during a removal stay until the next one.
        let mut later = self.retained.iter().skip(first);
        later.find(|left| precedes_all(left) || rows.commits.max < left.first_late_commit).map(|left| left.at)
    }

    /// The commit time at which a load was withdrawn or rewritten. A seal stays an input, because it can have other rows.
    pub(super) fn hidden_at(&self, rows: &IndexedRows) -> Option<TimestampUs> {
        if rows.is_load { self.withdrawn.at(rows.commits.min) } else { None }
    }

    /// The snapshots of the readers that list a load or seal.
    pub(super) fn listing_snapshots(
        &self,
        rows: &IndexedRows,
        sees_withdrawn: bool,
    ) -> RangeInclusive<TimestampUs> {
        let hidden_at = self.hidden_at(rows).filter(|_| !sees_withdrawn);
        let gone_at = hidden_at.into_iter().chain(self.expired_at(rows)).min();
        rows.commits.min..=gone_at.map_or(TimestampUs::MAX, |at| TimestampUs(at.0.saturating_sub(1)))
    }

    /// Returns at most [`MEMBERS`] records that stand for the inputs with some event times.
    pub(super) fn search(&self, search: &mut InputSearch<'_>, wanted: TimeRange) -> Vec<Hash> {
        let height = self.leaves.len().saturating_sub(1).max(MEMBERS).ilog(MEMBERS);
        (0..MEMBERS).filter_map(|position| self.search_block(search, wanted, height, position)).collect()
    }

    fn search_block(
        &self,
        search: &mut InputSearch<'_>,
        wanted: TimeRange,
        height: u32,
        position: usize,
    ) -> Option<Hash> {
        let first = self.leaves.get(position * MEMBERS.pow(height))?;
        if height == 0 {
            let is_input = overlap(first.event_times, wanted)
                && self.listing_snapshots(first, search.sees_withdrawn).contains(&search.snapshot);
            if !is_input {
                return None;
            }
            search.found += 1;
            search.first_found.extend((search.found <= MEMBERS).then_some(first.record));
            return Some(first.record);
        }
        // A summary decides for the whole block if the reader wants none of its leaves, or all.
        let project = self.summarised_for.get_or_init(|| search.project.clone());
        if let Some(summary) = self.summary(project, height, position)
            && summary.valid_from <= search.snapshot
            && !(summary.has_withdrawn && search.sees_withdrawn)
        {
            let id = summary.id?;
            if !overlap(summary.outer, wanted) {
                return None;
            }
            let is_grouped = search.found + summary.leaves > MEMBERS;
            if is_grouped
                && overlap(summary.inner, wanted)
                && project == search.project
                && (search.is_recorded)(&id)
            {
                search.found += summary.leaves;
                return Some(id);
            }
        }
        let members: Vec<Hash> = children(position)
            .filter_map(|child| self.search_block(search, wanted, height - 1, child))
            .collect();
        collect(search.project, &members, &mut search.collections)
    }

    /// `None` if the block is not full yet.
    fn summary(&self, project: &Name, height: u32, position: usize) -> Option<BlockSummary> {
        if height == 0 {
            return self.leaves.get(position).map(|rows| self.leaf_summary(rows));
        }
        let summarise = || {
            let mut all = BlockSummary::EMPTY;
            let mut members = Vec::new();
            for part in children(position).filter_map(|child| self.summary(project, height - 1, child)) {
                members.extend(part.id);
                all.leaves += part.leaves;
                all.outer = hull(all.outer, part.outer);
                all.inner.min = all.inner.min.max(part.inner.min);
                all.inner.max = all.inner.max.min(part.inner.max);
                all.valid_from = all.valid_from.max(part.valid_from);
                all.has_withdrawn |= part.has_withdrawn;
            }
            BlockSummary { id: collect(project, &members, &mut Vec::new()), ..all }
        };
        Some(*self.blocks.get(&(height, position))?.get_or_init(summarise))
    }

    fn leaf_summary(&self, rows: &IndexedRows) -> BlockSummary {
        match (self.expired_at(rows), self.hidden_at(rows)) {
            (Some(valid_from), _) => BlockSummary { valid_from, ..BlockSummary::EMPTY },
            (None, Some(valid_from)) => {
                BlockSummary { valid_from, has_withdrawn: true, ..BlockSummary::EMPTY }
            }
            (None, None) => BlockSummary {
                id: Some(rows.record),
                leaves: 1,
                outer: rows.event_times,
                inner: rows.event_times,
                valid_from: rows.commits.min,
                has_withdrawn: false,
            },
        }
    }

    fn forget_summaries(&mut self, leaf: usize) {
        let mut block = (1, leaf / MEMBERS);
        while let Some(summary) = self.blocks.get_mut(&block) {
            *summary = OnceLock::new();
            block = (block.0 + 1, block.1 / MEMBERS);
        }
    }
}

impl BlockSummary {
    const EMPTY: Self = Self {
        id: None,
        leaves: 0,
        outer: TimeRange { min: TimestampUs::MAX, max: TimestampUs::MIN },
        inner: ALL_TIMES,
        valid_from: TimestampUs::MIN,
        has_withdrawn: false,
    };
}

/// Whether each range starts by the end of the other.
pub(super) fn overlap(one: TimeRange, other: TimeRange) -> bool {
    one.min <= other.max && other.min <= one.max
}

/// The least range that includes both.
pub(super) fn hull(one: TimeRange, other: TimeRange) -> TimeRange {
    TimeRange { min: one.min.min(other.min), max: one.max.max(other.max) }
}

/// Returns the record that stands for some members. If there are several, it is a collection, and is added to `collections`.
pub(super) fn collect(project: &Name, members: &[Hash], collections: &mut Vec<Record>) -> Option<Hash> {
    if members.len() < 2 {
        return members.first().copied();
    }
    let members = members.iter().copied().collect();
    let collection = Record::Collection(Collection { project: project.clone(), members });
    let id = collection.id();
    collections.push(collection);
    Some(id)
}

fn children(block: usize) -> Range<usize> {
    block * MEMBERS..(block + 1) * MEMBERS
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use lineate_types::WithdrawnSpan;
    use proptest::prelude::*;

    use super::*;

    /// The members of the recorded collections.
    type Recorded = BTreeMap<Hash, BTreeSet<Hash>>;

    fn between(min: i64, max: i64) -> TimeRange {
        TimeRange { min: TimestampUs(min), max: TimestampUs(max) }
    }

    fn load(commit: i64, event_times: TimeRange) -> IndexedRows {
        let record = Hash::of(&commit.to_le_bytes());
        let commits = between(commit, commit);
        IndexedRows { record, seq: commit as u64, commits, event_times, is_untimed: false, is_load: true }
    }

    /// Returns the listed records, and the number of collections that had to be built.
    fn list(
        index: &RowIndex,
        recorded: &mut Recorded,
        snapshot: i64,
        sees_withdrawn: bool,
        wanted: TimeRange,
    ) -> (Vec<Hash>, usize) {
        let project = Name::new("p").expect("a name");
        let is_recorded = |id: &Hash| recorded.contains_key(id);
        let mut search = InputSearch {
            project: &project,
            snapshot: TimestampUs(snapshot),
            sees_withdrawn,
            is_recorded: &is_recorded,
            found: 0,
            first_found: Vec::new(),
            collections: Vec::new(),
        };
        let listed = index.search(&mut search, wanted);
        let InputSearch { found, first_found, collections, .. } = search;
        if found <= MEMBERS {
            return (first_found, 0);
        }
        for record in &collections {
            let Record::Collection(collection) = record else { unreachable!() };
            recorded.insert(record.id(), collection.members.clone());
        }
        (listed, collections.len())
    }

    fn unfold(recorded: &Recorded, mut open: Vec<Hash>) -> BTreeSet<Hash> {
        let mut loads = BTreeSet::new();
        while let Some(id) = open.pop() {
            match recorded.get(&id) {
                Some(members) => open.extend(members.iter().copied()),
                None => loads.extend([id]),
            }
        }
        loads
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn the_tree_finds_what_a_scan_finds(
            steps in prop::collection::vec((0..5_u8, 0..400_i64, 0..400_i64, any::<bool>()), 1..40),
        ) {
            let mut index = RowIndex::default();
            let mut recorded = Recorded::new();
            // The oracle: each load, with the times of its withdrawal and of its expiry.
            let mut loads: Vec<(IndexedRows, i64, i64)> = Vec::new();
            let mut now = 0_i64;
            let mut before = i64::MIN;
            for (kind, back, length, sees_withdrawn) in steps {
                now += 1;
                let at = TimestampUs(now);
                if kind == 0 {
                    let position = loads.len().saturating_sub(back as usize);
                    if let Some(one) = loads.get_mut(position).filter(|one| one.1 == i64::MAX) {
                        one.1 = now;
                        let span = WithdrawnSpan { first: one.0.commits.min, last: one.0.commits.min, at };
                        index.set_withdrawn(index.withdrawn.with([span]), &[position]);
                    }
                } else if kind == 1 {
                    before = before.max(now - 3 * back);
                    let first_late_commit = TimestampUs(now - length);
                    let first_commit = TimestampUs::MIN;
                    index.add_retained(RetainedRows { at, before: TimestampUs(before), first_late_commit, first_commit });
                    for one in &mut loads {
                        if one.0.event_times.max.0 < before && one.0.commits.max < first_late_commit {
                            one.2 = one.2.min(now);
                        }
                    }
                } else {
                    for _ in 0..length {
                        now += 1;
                        let rows = load(now, between(now - back, now - back / 2));
                        index.push(rows);
                        loads.push((rows, i64::MAX, i64::MAX));
                    }
                }
                let window = between(now - back - length, now - back);
                for (snapshot, wanted) in [(now, ALL_TIMES), (now, window), (now - back, ALL_TIMES)] {
                    let expected = loads.iter().filter(|(rows, withdrawn, expired)| {
                        (rows.commits.min.0..*expired).contains(&snapshot)
                            && (sees_withdrawn || snapshot < *withdrawn)
                            && rows.event_times.min.max(wanted.min) <= rows.event_times.max.min(wanted.max)
                    });
                    let expected: BTreeSet<Hash> = expected.map(|one| one.0.record).collect();
                    let (listed, _) = list(&index, &mut recorded, snapshot, sees_withdrawn, wanted);
                    prop_assert_eq!(unfold(&recorded, listed), expected);
                }
            }
        }
    }

    #[test]
    fn a_reader_builds_only_the_collections_at_its_edges() {
        let mut index = RowIndex::default();
        let mut recorded = Recorded::new();
        for time in 0..20_000 {
            index.push(load(time, between(time, time)));
        }
        list(&index, &mut recorded, 20_000, false, ALL_TIMES);
        for time in 20_000..20_070 {
            index.push(load(time, between(time, time)));
            for wanted in [ALL_TIMES, between(time - 10_000, time)] {
                let (_, built) = list(&index, &mut recorded, time, false, wanted);
                assert!(built <= 4, "{built} at {time}");
            }
        }
    }
}
