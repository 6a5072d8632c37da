//! Tests the table of one history by itself.

mod model;

use lineate_segment::Rank;

use super::*;

const KEY: &[u8] = b"key";
const HASH: u64 = 7;

fn row(time: i64) -> PackedRow {
    row_of(KEY, time)
}

fn row_of(key: &[u8], time: i64) -> PackedRow {
    let time = TimestampUs(time);
    let rank = Rank { event_time: time, created_time: None, commit_time: time, ordinal: 0 };
    PackedRow::tombstone(&RowHeader { key, rank, is_undated: false, visible_at: time, deleted: true })
}

fn merged(table: &mut HotRows) {
    table.coverage.finish(|_| true, TimestampUs(0));
}

/// Adds a row that was read for `now`, and is known to win until some time.
fn read(table: &mut HotRows, time: i64, until: TimestampUs, now: i64) {
    let reservation = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(now));
    table.merge(KeyRows::of(KEY, vec![row(time)], until, false), HASH, reservation, TimestampUs(now));
}

#[test]
fn an_entry_that_ended_begins_anew_and_a_lookup_of_earlier_does_not_end_it() {
    let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
    table.begin(None, BucketRanges::ALL);
    merged(&mut table);
    table.offer(row(10), HASH, None, TimestampUs(10));
    table.end_at(KEY, HASH, TimestampUs(50));
    assert_eq!(table.find(KEY, HASH, TimestampUs(49)), CachedRow::Row(&row(10)));
    assert_eq!(table.find(KEY, HASH, TimestampUs(60)), CachedRow::Unknown);
    read(&mut table, 55, TimestampUs::MAX, 60);
    assert_eq!(table.find(KEY, HASH, TimestampUs(60)), CachedRow::Row(&row(55)));
    read(&mut table, 10, TimestampUs(50), 20);
    assert_eq!(table.find(KEY, HASH, TimestampUs(60)), CachedRow::Row(&row(55)));
}

#[test]
fn a_key_whose_entry_began_with_a_future_row_is_known_once_it_is_read() {
    let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
    table.begin(None, BucketRanges::ALL);
    merged(&mut table);
    table.coverage.lacks_keys();
    let now = TimestampUs(20);
    table.offer(row(100), HASH, None, now);
    assert_eq!(table.find(KEY, HASH, now), CachedRow::Unknown);
    let reservation = table.reserve([(KEY, HASH)].into_iter(), now);
    table.merge(KeyRows::of(KEY, vec![row(10), row(100)], TimestampUs::MAX, false), HASH, reservation, now);
    assert_eq!(table.find(KEY, HASH, now), CachedRow::Row(&row(10)));
    assert_eq!(table.find(KEY, HASH, TimestampUs(100)), CachedRow::Row(&row(100)));
}

#[test]
fn a_table_only_knows_the_keys_of_its_ranges() {
    let own = Bucket::of_key(KEY).range();
    let other = (0..u8::MAX).map(|byte| [byte]).find(|key| Bucket::of_key(key).range() != own);
    let (other, hash) = (other.expect("keys are spread over the ranges"), HASH + 1);
    let ranges: BucketRanges = [own].into_iter().collect();
    let budget = Arc::new(Budget::new(1 << 20));
    let mut table = HotRows::new(1, budget.clone());
    table.begin(None, ranges);
    merged(&mut table);
    let now = TimestampUs(20);
    let look = |table: &HotRows| {
        [(KEY, HASH), (&other[..], hash)].map(|(key, hash)| match table.find(key, hash, now) {
            CachedRow::Row(_) => "row",
            CachedRow::Nothing => "nothing",
            CachedRow::Unknown => "unknown",
        })
    };
    assert_eq!(look(&table), ["nothing", "unknown"]);
    table.offer(row(10), HASH, None, now);
    table.offer(row_of(&other, 10), hash, None, now);
    let reservation = table.reserve([(&other[..], hash)].into_iter(), now);
    table.merge(KeyRows::of(&other, vec![], TimestampUs::MAX, true), hash, reservation, now);
    assert_eq!(look(&table), ["row", "unknown"]);
    assert!(
        table.takes(KEY, Bucket::of_key(KEY), HASH, now, now)
            && !table.takes(&other, Bucket::of_key(&other), hash, now, now)
    );

    table.coverage.set_ranges(None, BucketRanges::ALL);
    merged(&mut table);
    table.offer(row_of(&other, 10), hash, None, now);
    assert_eq!(look(&table), ["row", "row"], "there was nothing to merge");
    table.coverage.set_ranges(None, ranges);
    assert_eq!(look(&table), ["row", "row"], "the entry is still kept up to date");
    table.remove(&other, hash);
    assert_eq!(look(&table), ["row", "unknown"]);
    table.remove(KEY, HASH);
    let mut stats = crate::api::CacheStats::default();
    budget.count(&mut stats);
    assert_eq!((stats.entries, stats.bytes), (0, 0));
}

#[test]
fn a_key_that_a_lost_segment_may_have_is_unknown_until_it_is_read() {
    let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
    table.begin(None, BucketRanges::ALL);
    table.offer(row(10), HASH, None, TimestampUs(10));
    table.coverage.lose([Bucket::of_key(KEY).range()].into_iter().collect());
    merged(&mut table);
    assert_eq!(table.find(KEY, HASH, TimestampUs(20)), CachedRow::Unknown);
    read(&mut table, 15, TimestampUs::MAX, 20);
    assert_eq!(table.find(KEY, HASH, TimestampUs(20)), CachedRow::Row(&row(15)));
}

#[test]
fn a_slow_read_does_not_bring_back_the_rows_of_a_forgotten_key() {
    let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
    table.begin(None, BucketRanges::ALL);
    merged(&mut table);
    let slow = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(20));
    assert!(table.forget(KEY, HASH, u64::MAX));
    let fast = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(30));
    table.merge(KeyRows::of(KEY, vec![], TimestampUs::MAX, true), HASH, fast, TimestampUs(30));
    table.merge(KeyRows::of(KEY, vec![row(10)], TimestampUs::MAX, true), HASH, slow, TimestampUs(20));
    assert_eq!(table.find(KEY, HASH, TimestampUs(30)), CachedRow::Row(&PackedRow::nothing(KEY)));
}

#[test]
fn the_rows_of_a_forgotten_key_are_read_anew() {
    let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
    table.begin(None, BucketRanges::ALL);
    merged(&mut table);
    table.offer(row(10), HASH, None, TimestampUs(10));
    let earlier = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(20));
    assert_eq!(table.keys_in(0, |key| key == KEY), [KEY]);
    assert!(table.forget(KEY, HASH, u64::MAX));
    // This was read before the erasure.
    let read = KeyRows::of(KEY, vec![row(10)], TimestampUs::MAX, true);
    table.merge(read, HASH, earlier, TimestampUs(20));
    assert_eq!(table.find(KEY, HASH, TimestampUs(20)), CachedRow::Unknown);
    let now = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(30));
    table.merge(KeyRows::of(KEY, vec![], TimestampUs::MAX, true), HASH, now, TimestampUs(30));
    assert_eq!(table.find(KEY, HASH, TimestampUs(30)), CachedRow::Row(&PackedRow::nothing(KEY)));
}
