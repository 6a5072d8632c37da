//! Compares a table with the plain list of all rows, while it is written to, loaded, withdrawn from, erased and swept. Lookups and the
//! background task take several steps, and anything can happen in between.

use std::collections::{BTreeMap, BTreeSet};

use lineate_segment::segment::{SegmentCommit, SegmentInfo, TimeRange};
use lineate_state::{LoadId, codec, rows::SealedRun};
use lineate_types::{Hash, HistoryId, WithdrawnSpan, limits};
use proptest::{collection::vec, prelude::*};

use super::*;
use crate::table::change::{Change, ChangeKind};

const KEYS: u8 = 4;
const TICK: i64 = KEPT.0 / 4;

/// A key, and an event time in ticks from now.
type Draft = (u8, i64);

#[derive(Debug, Clone)]
enum Step {
    Write(Draft),
    Load(Vec<Draft>),
    /// Withdraws the commit of a row.
    Withdraw(usize),
    /// Erases one row, as a foreign key does.
    Erase(usize),
    Work,
    /// Begins or continues one of two lookups.
    Look(usize, u8),
    Sweep(usize),
    Expire,
}

struct Lookup {
    key: u8,
    at: TimestampUs,
    reservation: u64,
    withdrawn: Withdrawn,
    read: Option<KeyRows>,
}

struct Store {
    table: HotRows,
    history: History,
    now: TimestampUs,
    /// The rows that are not erased.
    rows: Vec<PackedRow>,
    withdrawn: Withdrawn,
    /// The rows that each change adds or takes away, by its clock.
    changed: BTreeMap<u64, Vec<PackedRow>>,
    /// The changes that are being merged, and the rows that were read for them.
    merging: Option<(u64, Vec<PackedRow>, TimestampUs)>,
    lookups: [Option<Lookup>; 2],
}

fn hash(key: &[u8]) -> u64 {
    key[0].into()
}

impl Store {
    fn new(existing: &[Draft], capacity: usize) -> Self {
        let mut store = Self {
            table: HotRows::new(1, Arc::new(Budget::new(capacity))),
            history: History::default(),
            now: TimestampUs(100 * TICK),
            rows: Vec::new(),
            withdrawn: Withdrawn::default(),
            changed: BTreeMap::new(),
            merging: None,
            lookups: [None, None],
        };
        store.table.set_ttl(Some(DurationUs(3 * TICK)));
        let rows = store.commit(existing);
        store.add_segment(None);
        store.table.begin(Some(&store.history), BucketRanges::ALL);
        store.note_change(rows);
        store
    }

    fn commit(&mut self, drafts: &[Draft]) -> Vec<PackedRow> {
        let row = |((key, event), ordinal): (&Draft, i64)| {
            // Whole ticks, so that event times tie.
            let event_time = TimestampUs((self.now.0 / TICK + event) * TICK);
            let rank = Rank { event_time, created_time: None, commit_time: self.now, ordinal };
            let visible_at = event_time.max(self.now);
            PackedRow::tombstone(&RowHeader {
                key: &[*key],
                rank,
                is_undated: false,
                visible_at,
                deleted: true,
            })
        };
        let rows: Vec<PackedRow> = drafts.iter().zip(0..).map(row).collect();
        self.rows.extend(rows.clone());
        rows
    }

    fn add_segment(&mut self, load: Option<LoadId>) {
        let segment = SegmentInfo {
            segment: Hash::of(b"segment"),
            segment_bytes: 1,
            key_index: Hash::of(b"index"),
            key_index_bytes: 1,
            history: HistoryId(1),
            rows: 1,
            keys: 1,
            tombstones: 0,
            first_bucket: Bucket(0),
            last_bucket: Bucket(limits::BUCKETS - 1),
            event_times: TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX },
            created_times: None,
            commit: SegmentCommit::At(self.now),
        };
        self.history.sealed.insert(self.history.next_sealed(), SealedRun { segment, load });
    }

    /// Notes the rows of the change that the table has just got.
    fn note_change(&mut self, rows: Vec<PackedRow>) {
        self.changed.insert(self.table.coverage.reserve() - 1, rows);
    }

    fn take(&mut self, step: &Step) {
        let now = self.now;
        match step {
            Step::Write(draft) => {
                for row in self.commit(&[*draft]) {
                    let hash = hash(row.key());
                    if self.table.takes(row.key(), Bucket::of_key(row.key()), hash, row.event_time(), now) {
                        self.table.offer(row, hash, None, now);
                    }
                }
                self.table.drop_replaced(2, now);
            }
            Step::Load(drafts) => {
                let rows = self.commit(drafts);
                self.add_segment(Some(LoadId(1)));
                assert!(self.table.follow(&self.history, None));
                self.note_change(rows);
            }
            Step::Withdraw(row) => {
                let Some(first) = self.rows.iter().rev().nth(*row).map(PackedRow::commit_time) else {
                    return;
                };
                if !self.withdrawn.rows.has(first) {
                    let rows = self.withdrawn.rows.with([WithdrawnSpan { first, last: first, at: now }]);
                    self.withdrawn = Withdrawn { rows, since: now };
                    self.table.withdraw(self.withdrawn.clone());
                    self.note_change(
                        self.rows.iter().filter(|row| row.commit_time() == first).cloned().collect(),
                    );
                }
            }
            Step::Erase(row) => {
                let Some(position) = self.rows.len().checked_sub(row + 1) else { return };
                self.add_segment(None);
                self.history.sealed.pop_first();
                self.history.erased =
                    Some(codec::decode("erasure", &codec::encode(&(now, 0_u64))).expect("fits"));
                assert!(self.table.follow(&self.history, None));
                let row = self.rows.remove(position);
                self.note_change(vec![row]);
            }
            Step::Work => self.work(),
            Step::Look(slot, key) => self.lookups[*slot] = self.look(*slot, *key),
            Step::Sweep(bytes) => drop(self.table.sweep(0, *bytes)),
            Step::Expire => self.table.evict_expired(0, now),
        }
    }

    /// Takes one step of the background task.
    fn work(&mut self) {
        if let Some((clock, rows, read_at)) = self.merging.take() {
            for row in rows {
                let hash = hash(row.key());
                self.table.offer(row, hash, Some(clock), read_at);
            }
            return self.table.coverage.finish(|change| change.clock <= clock, read_at.saturating_sub(KEPT));
        }
        let changes = self.table.coverage.next_changes();
        let Some(last) = changes.last() else { return };
        let rows = changes.iter().flat_map(|change| self.changed[&change.clock].clone());
        if last.adds_rows() {
            let mut floors = self.table.floors_without_entry();
            floors.iter_mut().for_each(|floors| self.table.lower_floors(floors, 0, last.clock, self.now));
            let is_wanted = |row: &PackedRow| {
                let (key, rank, visible_at) = (row.key(), row.rank(), row.visible_at());
                let header = RowHeader { key, rank, is_undated: false, visible_at, deleted: true };
                floors.is_none_or(|floors| {
                    rank.event_time >= floors[usize::from(Bucket::of_key(key).range().0)]
                }) && !self.withdrawn.rows.has(rank.commit_time)
                    && self.table.would_take(&header, hash(key), last.clock, self.now)
            };
            self.merging = Some((last.clock, rows.filter(is_wanted).collect(), self.now));
            return;
        }
        for row in rows {
            let (key, hash) = (row.key(), hash(row.key()));
            if matches!(last.kind, ChangeKind::Erased(_)) || self.table.has_withdrawn(key, hash) {
                self.table.forget(key, hash, last.clock);
            }
        }
        self.table.coverage.finish(|change| change.clock == last.clock, TimestampUs::MIN);
    }

    /// Takes one step of a lookup that misses: it reserves, reads, and adds what it has read.
    fn look(&mut self, slot: usize, key: u8) -> Option<Lookup> {
        let Some(mut lookup) = self.lookups[slot].take() else {
            let reservation = self.table.reserve([(&[key][..], hash(&[key]))].into_iter(), self.now);
            return Some(Lookup {
                key,
                at: self.now,
                reservation,
                withdrawn: self.withdrawn.clone(),
                read: None,
            });
        };
        let key = [lookup.key];
        if let Some(read) = lookup.read {
            self.table.merge(read, hash(&key), lookup.reservation, lookup.at);
            return None;
        }
        let mut read = KeyRows::new(PackedRow::nothing(&key), true);
        for row in
            self.rows.iter().filter(|row| row.key() == key && !lookup.withdrawn.rows.has(row.commit_time()))
        {
            read.offer(row.clone(), lookup.at);
        }
        lookup.read = Some(read);
        Some(lookup)
    }

    /// Compares all answers, also for read points that lag. Returns the keys that are unknown now.
    fn check(&self) -> BTreeSet<u8> {
        let ((changes, untouched), mut unknown) = (self.table.coverage.doubts(), BTreeSet::new());
        for key in 0..KEYS {
            let touches =
                |change: &Arc<Change>| self.changed[&change.clock].iter().any(|row| row.key() == [key]);
            let untouched = (!changes.iter().any(touches)).then_some(untouched);
            for at in [0, 1, 2, TICK, 3 * TICK, 6 * TICK].map(|lag| TimestampUs(self.now.0 - lag)) {
                let counts = |row: &&PackedRow| {
                    let is_withdrawn =
                        self.withdrawn.rows.at(row.commit_time()).is_some_and(|from| from <= at);
                    row.key() == [key] && row.visible_at() <= at && !is_withdrawn
                };
                let expected = self.rows.iter().filter(counts).map(PackedRow::rank).max();
                let found = match self.table.find_if(&[key], hash(&[key]), at, untouched) {
                    CachedRow::Row(row) => (!row.is_nothing()).then_some(row.rank()),
                    CachedRow::Nothing => None,
                    CachedRow::Unknown => {
                        unknown.extend((at == self.now).then_some(key));
                        continue;
                    }
                };
                assert_eq!(found, expected, "key {key} at {at:?}, and now is {:?}", self.now);
            }
        }
        let entries = self.table.shards.iter().flatten();
        assert_eq!(entries.clone().map(Entry::bytes).sum::<usize>(), self.table.bytes());
        if !self.table.coverage.has_erased() {
            let is_erased = |row: &PackedRow| !row.is_nothing() && !self.rows.contains(row);
            assert!(!entries.clone().any(|entry| entry.rows.any(is_erased)), "an erased row is in memory");
        }
        unknown
    }
}

fn draft(keys: u8) -> impl Strategy<Value = Draft> {
    (0..keys, prop_oneof![4 => -6..1_i64, 1 => 1..5_i64])
}

/// Steps that change some keys, each with the ticks before it.
fn steps(keys: u8, evictions: u32) -> impl Strategy<Value = Vec<(i64, Step)>> {
    let step = prop_oneof![
        10 => draft(keys).prop_map(Step::Write),
        3 => vec(draft(keys), 1..4).prop_map(Step::Load),
        3 => (0..5_usize).prop_map(Step::Withdraw),
        2 => (0..5_usize).prop_map(Step::Erase),
        14 => Just(Step::Work),
        14 => (0..2_usize, 0..keys).prop_map(|(slot, key)| Step::Look(slot, key)),
        2 * evictions => (1..300_usize).prop_map(Step::Sweep),
        evictions => Just(Step::Expire),
    ];
    vec((prop_oneof![3 => Just(0), 1 => 1..4_i64], step), 1..70)
}

#[test]
fn a_lookup_does_not_adopt_an_erased_row_that_was_merged_while_it_read() {
    let mut store = Store::new(&[], 1 << 20);
    let (look, sweep) = (Step::Look(0, 0), Step::Sweep(1_000));
    // The load is read, and its row is erased before it is offered.
    let erased = [Step::Work, Step::Work, Step::Load(vec![(0, 0)]), Step::Work, Step::Erase(0)];
    // The lookup loses its entry, and the erased row gets a new one.
    let raced = [look.clone(), sweep.clone(), sweep, Step::Work, look.clone(), look, Step::Work];
    for step in erased.iter().chain(&raced) {
        store.now = TimestampUs(store.now.0 + 1);
        store.take(step);
        store.check();
    }
    assert!(!store.table.coverage.has_erased());
}

#[test]
fn a_check_does_not_count_if_an_erasure_came_while_it_read() {
    let mut store = Store::new(&[(0, -2)], 1 << 20);
    for step in [Step::Work, Step::Work, Step::Load(vec![(0, -1)])] {
        store.now = TimestampUs(store.now.0 + 1);
        store.take(&step);
    }
    let (_, untouched) = store.table.coverage.doubts();
    // The check finds no row of the load any more. The entry has the one before, which wins neither before the erasure nor after it.
    for step in [Step::Erase(0), Step::Erase(0)] {
        store.now = TimestampUs(store.now.0 + 1);
        store.take(&step);
    }
    assert_eq!(store.table.find_if(&[0], hash(&[0]), store.now, Some(untouched)), CachedRow::Unknown);
}

#[test]
fn a_late_row_wins_once_a_retention_has_removed_the_one_that_it_lost_to() {
    for has_late_row in [false, true] {
        let mut store = Store::new(&[(0, -5)], 1 << 20);
        store.work();
        store.work();
        let (before, up_to) = (TimestampUs(store.now.0 - 4 * TICK), store.now);
        store.now = TimestampUs(store.now.0 + 1);
        if has_late_row {
            store.take(&Step::Load(vec![(0, -6)]));
            store.work();
            store.work();
        }
        let removal = codec::encode(&(before, store.now, store.history.next_sealed(), up_to));
        store.history.removal = Some(codec::decode("removal", &removal).expect("fits"));
        store.history.sealed.pop_first();
        store.rows.remove(0);
        assert!(store.table.follow(&store.history, None));
        assert_eq!(store.table.coverage.is_outdated(), has_late_row);
        if has_late_row {
            store.table.begin(Some(&store.history), BucketRanges::ALL);
            store.note_change(store.rows.clone());
            store.work();
            store.work();
        }
        let expected = store.rows.first().map_or(CachedRow::Nothing, CachedRow::Row);
        assert_eq!(store.table.find(&[0], hash(&[0]), store.now), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn no_answer_is_wrong_and_erased_rows_leave(
        existing in vec(draft(KEYS), 0..5),
        steps in steps(KEYS, 1),
        capacity in prop_oneof![Just(600), Just(900), Just(1 << 20)],
    ) {
        let mut store = Store::new(&existing, capacity);
        for (ticks, step) in &steps {
            store.now = TimestampUs(store.now.0 + ticks * TICK + 1);
            store.take(step);
            store.check();
        }
    }

    #[test]
    fn keys_that_no_change_touches_stay_known(steps in steps(KEYS - 2, 0)) {
        // One of the two other keys has a row, which is too old for the steps to pick.
        let mut store = Store::new(&[(KEYS - 1, -1)], 1 << 20);
        store.work();
        store.work();
        for (ticks, step) in &steps {
            store.now = TimestampUs(store.now.0 + ticks * TICK + 1);
            if !matches!(step, Step::Withdraw(row) | Step::Erase(row) if row + 1 >= store.rows.len()) {
                store.take(step);
            }
            prop_assert!(store.check().iter().all(|key| *key < KEYS - 2));
        }
    }
}
