//! The rows of one key that can win: now, later, or for a lookup that read its time a moment ago.
//!
//! They ascend both by the time from which they are visible and by rank. So the winner at a time is the last one that is visible
//! then. Because visibility includes the commit time, this holds for every time at which the store was read, and a row stays
//! available until all readers see its successor.
//!
//! Future rows beyond `CACHED_ROWS_PER_KEY` are left to runs and segments. Refusing them would fail a valid write, such as a backfill of
//! forecasts, for a reason that its writer cannot see, and a second structure for them would have to agree with the history for ever.

use lineate_segment::Rank;
use lineate_types::{DurationUs, TimestampUs, limits};
use smallvec::SmallVec;

use crate::row::PackedRow;

/// The rows of one key.
#[derive(Debug)]
pub(crate) struct KeyRows {
    /// The row that becomes visible last, which is also the highest. Usually it is the only one.
    last: PackedRow,
    others: Option<Box<Others>>,
    /// Whether no row was visible before the first one. Otherwise, that is unknown.
    is_whole: bool,
}

#[derive(Debug)]
struct Others {
    /// The rows before the last one, in ascending order. Usually this is the one that the last write replaced.
    rows: SmallVec<PackedRow, 1>,
    /// From this time on the winner is unknown, because there were too many rows.
    until: TimestampUs,
}

/// The row that a lookup finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Winner<'a> {
    Row(&'a PackedRow),
    /// No row is visible.
    Nothing,
    /// These rows do not determine the answer.
    Unknown,
}

/// How long a replaced row is kept for lookups that read their time before it was replaced. Later ones read segments. A node of a
/// cluster that may answer a little late renews its read point ten times a second.
pub(crate) const KEPT: DurationUs = DurationUs(250_000);

/// The end if there is none. All times are below it.
const FOREVER: TimestampUs = TimestampUs::MAX;

impl KeyRows {
    /// One row. With `is_whole`, no other row was visible before it.
    pub(crate) fn new(row: PackedRow, is_whole: bool) -> Self {
        Self { last: row, others: None, is_whole }
    }

    /// All rows that can win from now on up to a time, exclusive, in ascending order. With `is_whole`, no other row was visible before
    /// the first one.
    pub(crate) fn of(key: &[u8], rows: Vec<PackedRow>, until: TimestampUs, is_whole: bool) -> Self {
        let mut all = Self::new(PackedRow::nothing(key), is_whole);
        match rows.is_empty() {
            true => all.end_at(until),
            false => all.set_all(rows, until),
        }
        all
    }

    /// The canonical bytes of the key.
    pub(crate) fn key(&self) -> &[u8] {
        self.last.key()
    }

    /// Whether there are rows besides the last one.
    pub(super) fn has_others(&self) -> bool {
        self.others.is_some()
    }

    /// Reads some bytes of the last row, to prefetch its memory.
    pub(super) fn touch(&self) -> u8 {
        self.last.touch()
    }

    /// Reads the times of the last and the first row, to prefetch what [`Self::trim`] needs.
    pub(super) fn touch_times(&self) -> i64 {
        self.last.visible_at().0 ^ self.first().visible_at().0
    }

    /// The winner at a time.
    pub(crate) fn at(&self, at: TimestampUs) -> Winner<'_> {
        let before_first = if self.is_whole { Winner::Nothing } else { Winner::Unknown };
        let is_visible = |row: &&PackedRow| row.visible_at() <= at;
        match &self.others {
            Some(others) if others.until <= at => Winner::Unknown,
            _ if is_visible(&&self.last) => Winner::Row(&self.last),
            None => before_first,
            Some(others) => others.rows.iter().rev().find(is_visible).map_or(before_first, Winner::Row),
        }
    }

    /// Whether the winner at a time is also the winner at all later ones.
    pub(super) fn is_last_at(&self, at: TimestampUs) -> bool {
        self.last.visible_at() <= at && self.until() == FOREVER
    }

    /// Whether a row with this time and rank would change a winner that a reader can still ask for at `now`.
    pub(crate) fn would_take(&self, visible_at: TimestampUs, rank: Rank, now: TimestampUs) -> bool {
        self.could_win(visible_at, rank)
            && !matches!(self.at(now.saturating_sub(KEPT)), Winner::Row(row) if row.rank() >= rank)
    }

    /// Whether a row with this time and rank would change a winner, however long ago.
    fn could_win(&self, visible_at: TimestampUs, rank: Rank) -> bool {
        // Of the rows that are visible by then, the last one is the highest. Usually this is the last of all.
        if self.last.visible_at() <= visible_at {
            return self.last.rank() < rank;
        }
        let is_higher = |row: &PackedRow| row.rank() >= rank;
        match self.at(visible_at) {
            Winner::Row(row) => !is_higher(row),
            Winner::Nothing => true,
            // Rows that ranked lower than the first one may have been dropped. They would win against a low row.
            Winner::Unknown => !is_higher(self.first()),
        }
    }

    /// Adds a row, unless it can never win. Drops rows that no reader needs any more at `now`.
    pub(crate) fn offer(&mut self, row: PackedRow, now: TimestampUs) {
        let visible_at = row.visible_at();
        // A row that only won long ago is added and dropped again, so that the rows before it do not answer in its place.
        if visible_at >= self.until() || !self.could_win(visible_at, row.rank()) {
            return;
        }
        let is_needed = now.saturating_sub(KEPT) < visible_at;
        if self.others.is_none() && self.last.visible_at() < visible_at && !is_needed {
            self.last = row;
            self.is_whole = false;
            return;
        }
        // A row that follows the last one is added in place, which saves an allocation.
        if self.last.visible_at() <= visible_at && self.len() < limits::CACHED_ROWS_PER_KEY {
            let replaced = std::mem::replace(&mut self.last, row);
            if replaced.visible_at() < visible_at {
                self.others_mut().rows.push(replaced);
            }
            return self.trim(now);
        }
        let (mut rows, mut until) = self.take_all();
        let start = rows.partition_point(|other| other.visible_at() < visible_at);
        let later = rows.get(start..).unwrap_or_default();
        // Rows that become visible at the same time or later must rank higher to win.
        let end = start + later.partition_point(|other| other.rank() < row.rank());
        rows.splice(start..end, [row]);
        while rows.len() > limits::CACHED_ROWS_PER_KEY {
            let second = rows.get(1).map_or(FOREVER, PackedRow::visible_at);
            if second <= now {
                rows.remove(0);
                self.is_whole = false;
            } else if let Some(last) = rows.pop() {
                until = until.min(last.visible_at());
            }
        }
        self.set_all(rows, until);
        self.trim(now);
    }

    /// Drops rows that no reader needs any more, because all see a successor.
    pub(crate) fn trim(&mut self, now: TimestampUs) {
        self.begin_at(now.saturating_sub(KEPT));
    }

    /// Drops rows that only win before a time. What won then is unknown.
    pub(crate) fn begin_at(&mut self, from: TimestampUs) {
        let Some(others) = &mut self.others else { return };
        let successors = others.rows.iter().skip(1).chain([&self.last]);
        let dropped = successors.take_while(|next| next.visible_at() <= from).count().min(others.rows.len());
        others.rows.drain(..dropped);
        self.is_whole &= dropped == 0;
        if others.rows.is_empty() && others.until == FOREVER {
            self.others = None;
        }
    }

    /// Adds rows that were read from runs and segments. They include every row that was there when these rows began to be
    /// collected.
    pub(crate) fn merge(&mut self, read: Self, now: TimestampUs) {
        let own_is_whole = self.is_whole;
        if read.last.is_nothing() {
            self.is_whole &= read.is_whole;
            return self.end_at(read.until());
        }
        let own_lowest = self.first().rank();
        let (own, until) = self.take_all();
        *self = read;
        own.into_iter().filter(|row| !row.is_nothing()).for_each(|row| self.offer(row, now));
        // Only after the offers, which would otherwise treat these rows as possibly outranked by dropped ones.
        if !own_is_whole {
            // The rows that were dropped here may have been written after the others were read.
            self.begin_with(own_lowest);
        }
        self.end_at(until);
    }

    /// Makes the winner unknown as long as it ranks lower than this.
    fn begin_with(&mut self, lowest: Rank) {
        let others = self.others.iter().flat_map(|others| &others.rows);
        let first = others.chain([&self.last]).find(|row| row.rank() >= lowest);
        match first.map(PackedRow::visible_at) {
            Some(from) => self.begin_at(from),
            None => self.end_at(TimestampUs::MIN),
        }
        self.is_whole = false;
    }

    /// Makes the winner unknown from a time on.
    pub(crate) fn end_at(&mut self, until: TimestampUs) {
        if until < self.until() {
            self.others_mut().until = until;
        }
    }

    /// Whether any row has a property.
    pub(super) fn any(&self, has: impl Fn(&PackedRow) -> bool) -> bool {
        self.others.iter().flat_map(|others| &others.rows).chain([&self.last]).any(has)
    }

    /// Whether the key has no rows.
    pub(super) fn is_nothing(&self) -> bool {
        self.last.is_nothing() && self.others.is_none()
    }

    /// No row that was offered has a later event time.
    pub(super) fn latest_event(&self) -> TimestampUs {
        if self.until() < FOREVER { FOREVER } else { self.last.event_time() }
    }

    /// Removes rows. If none is left, the key has no rows.
    pub(crate) fn retain(&mut self, keep: impl Fn(&PackedRow) -> bool) {
        if !self.any(|row| !keep(row)) {
            return;
        }
        let nothing = PackedRow::nothing(self.key());
        let (mut rows, until) = self.take_all();
        rows.retain(keep);
        if rows.is_empty() {
            rows.push(nothing);
            self.is_whole = true;
        }
        self.set_all(rows, until);
    }

    /// The size in memory, without that of this value itself.
    pub(crate) fn bytes(&self) -> usize {
        let others = self.others.as_ref().map_or(0, |others| {
            let rows = others.rows.iter().map(PackedRow::bytes).sum::<usize>();
            let slots = if others.rows.spilled() { others.rows.capacity() } else { 0 };
            size_of::<Others>() + slots * size_of::<PackedRow>() + rows
        });
        self.last.bytes() + others
    }

    /// The time from which the winner is unknown, because there were too many rows.
    pub(super) fn until(&self) -> TimestampUs {
        self.others.as_ref().map_or(FOREVER, |others| others.until)
    }

    fn len(&self) -> usize {
        1 + self.others.as_ref().map_or(0, |others| others.rows.len())
    }

    fn others_mut(&mut self) -> &mut Others {
        self.others.get_or_insert_with(|| Box::new(Others { rows: SmallVec::new(), until: FOREVER }))
    }

    fn first(&self) -> &PackedRow {
        self.others.as_ref().and_then(|others| others.rows.first()).unwrap_or(&self.last)
    }

    /// Takes all rows in ascending order, and the time from which the winner is unknown. [`Self::set_all`] must follow.
    fn take_all(&mut self) -> (Vec<PackedRow>, TimestampUs) {
        let until = self.until();
        let mut rows = self.others.take().map_or_else(Vec::new, |others| others.rows.into_vec());
        rows.push(std::mem::take(&mut self.last));
        (rows, until)
    }

    /// Sets the rows, at least one, in ascending order.
    fn set_all(&mut self, mut rows: Vec<PackedRow>, until: TimestampUs) {
        self.last = rows.pop().expect("invariant: a key has at least one row");
        let has_others = !rows.is_empty() || until < FOREVER;
        self.others = has_others.then(|| Box::new(Others { rows: rows.into(), until }));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::row::RowHeader;

    /// A row that becomes visible at a time. Its ordinal is its number.
    fn row(visible_at: i64, event_time: i64, number: usize) -> PackedRow {
        let rank = Rank {
            event_time: TimestampUs(event_time),
            created_time: None,
            commit_time: TimestampUs(visible_at),
            ordinal: i64::try_from(number).expect("few"),
        };
        let visible_at = TimestampUs(visible_at);
        PackedRow::tombstone(&RowHeader { key: b"key", rank, is_undated: false, visible_at, deleted: true })
    }

    fn winner(rows: &KeyRows, at: i64) -> Option<Option<i64>> {
        match rows.at(TimestampUs(at)) {
            Winner::Row(row) => Some(Some(row.rank().ordinal)),
            Winner::Nothing => Some(None),
            Winner::Unknown => None,
        }
    }

    /// The winner among all rows.
    fn expected(all: &[(i64, i64)], at: i64) -> Option<i64> {
        let rows =
            all.iter().enumerate().map(|(number, (visible_at, event))| row(*visible_at, *event, number));
        let visible = rows.filter(|row| row.visible_at().0 <= at);
        visible.map(|row| row.rank()).max().map(|rank| rank.ordinal)
    }

    #[test]
    fn a_replaced_row_is_found_until_all_readers_see_its_successor() {
        let mut rows = KeyRows::new(row(10, 1, 0), true);
        rows.offer(row(20, 2, 1), TimestampUs(20));
        assert_eq!(
            [5, 10, 19, 20].map(|at| winner(&rows, at)),
            [Some(None), Some(Some(0)), Some(Some(0)), Some(Some(1))]
        );
        rows.trim(TimestampUs(19 + KEPT.0));
        assert_eq!(winner(&rows, 19), Some(Some(0)));
        rows.trim(TimestampUs(20 + KEPT.0));
        assert_eq!([5, 19, 20].map(|at| winner(&rows, at)), [None, None, Some(Some(1))]);
        assert!(rows.others.is_none());
    }

    #[test]
    fn a_row_that_wins_now_is_kept_beside_one_that_wins_later() {
        for (own, read) in [(row(5, 1, 0), row(20, 2, 1)), (row(20, 2, 1), row(5, 1, 0))] {
            // What was visible before the earlier one is unknown.
            let is_whole = |row: &PackedRow| row.visible_at().0 > 10;
            let (own_is_whole, read_is_whole) = (is_whole(&own), is_whole(&read));
            let mut rows = KeyRows::new(own, own_is_whole);
            rows.merge(KeyRows::new(read, read_is_whole), TimestampUs(15));
            assert_eq!([4, 15, 20].map(|at| winner(&rows, at)), [None, Some(Some(0)), Some(Some(1))]);
        }
    }

    #[test]
    fn a_row_that_was_read_slowly_does_not_answer_for_those_that_were_dropped_meanwhile() {
        let mut rows = KeyRows::new(PackedRow::nothing(b"key"), true);
        for number in 1..100 {
            rows.offer(row(number, number, number as usize), TimestampUs(number));
        }
        rows.merge(KeyRows::new(row(0, 0, 0), true), TimestampUs(0));
        for at in 0..100 {
            assert!(winner(&rows, at).is_none_or(|found| found == Some(at)), "at {at}");
        }
    }

    #[test]
    fn an_older_row_does_not_answer_for_one_that_only_won_long_ago() {
        for sealed in [vec![row(10, 1, 0), row(30, 3, 2)], vec![row(30, 3, 2)]] {
            let mut rows = KeyRows::new(row(20, 2, 1), true);
            rows.merge(KeyRows::of(b"key", sealed, FOREVER, true), TimestampUs(30 + KEPT.0));
            assert_eq!([25, 30].map(|at| winner(&rows, at)), [None, Some(Some(2))]);
        }
    }

    #[test]
    fn one_row_too_many_does_not_postpone_the_end() {
        let most = i64::try_from(limits::CACHED_ROWS_PER_KEY).expect("few");
        let mut rows = KeyRows::new(row(0, 0, 0), true);
        for ahead in 1..most {
            rows.offer(row(100 * ahead, 2 * ahead, ahead as usize), TimestampUs(1));
        }
        rows.end_at(TimestampUs(150));
        rows.offer(row(50, 1, 99), TimestampUs(1));
        assert_eq!([50, 149, 150].map(|at| winner(&rows, at)), [Some(Some(99)), Some(Some(1)), None]);
    }

    #[test]
    fn many_rows_ahead_are_answered_up_to_a_time() {
        let most = i64::try_from(limits::CACHED_ROWS_PER_KEY).expect("few");
        let mut rows = KeyRows::new(row(0, 0, 0), true);
        for ahead in 1..=most + 3 {
            rows.offer(row(100 * ahead, ahead, ahead as usize), TimestampUs(1));
        }
        assert_eq!((winner(&rows, 50), winner(&rows, 100 * most - 1)), (Some(Some(0)), Some(Some(most - 1))));
        assert_eq!(winner(&rows, 100 * most), None);
    }

    #[test]
    fn a_busy_key_keeps_its_newest_rows() {
        let mut rows = KeyRows::new(row(0, 0, 0), true);
        for number in 1..100 {
            rows.offer(row(number, number, number as usize), TimestampUs(number));
        }
        assert_eq!(
            (winner(&rows, 99), winner(&rows, 95), winner(&rows, 3)),
            (Some(Some(99)), Some(Some(95)), None)
        );
    }

    proptest! {
        #[test]
        fn no_answer_is_wrong_however_long_a_read_takes(
            writes in prop::collection::vec((0..3_i64, prop_oneof![4 => Just(0), 1 => 0..9_i64], -6..3_i64), 1..40),
            mut moments in prop::array::uniform4(0..40_usize),
        ) {
            // Each row is written after a pause. Some are visible later, and many are late.
            let (step, mut now) = (KEPT.0 / 4, 0);
            let (mut written, mut all) = (Vec::new(), Vec::new());
            for (number, (pause, ahead, late)) in (0..).zip(writes) {
                now += pause * step + 1;
                written.push(TimestampUs(now));
                all.push((now + ahead * step, number + late));
            }
            moments.sort_unstable();
            let [read_point, reserved, read, merged] = moments.map(|moment| moment.min(all.len() - 1));
            let write = |rows: &mut KeyRows, numbers: std::ops::Range<usize>, latest: usize| {
                for number in numbers {
                    rows.offer(row(all[number].0, all[number].1, number), written[number.min(latest)]);
                }
            };
            let [mut rows, mut found] = [(); 2].map(|()| KeyRows::new(PackedRow::nothing(b"key"), true));
            write(&mut found, 0..read + 1, read_point);
            write(&mut rows, reserved + 1..merged + 1, usize::MAX);
            rows.merge(found, written[read_point]);
            write(&mut rows, merged + 1..all.len(), usize::MAX);
            for (at, _) in &all {
                let found = winner(&rows, *at).map(|found| found.filter(|number| *number != i64::MIN));
                prop_assert!(found.is_none_or(|found| found == expected(&all, *at)), "{:?} at {}", found, at);
            }
        }

        #[test]
        fn every_answer_is_the_winner_among_all_rows(
            all in prop::collection::vec((0..12_i64, 0..12_i64), 1..40), now in 0..12_i64, split in 0..40_usize,
            both in 0..40_usize,
        ) {
            let packed = |number: usize| row(all[number].0, all[number].1, number);
            let build = |numbers: std::ops::Range<usize>| {
                let mut rows = KeyRows::new(PackedRow::nothing(b"key"), true);
                numbers.for_each(|number| rows.offer(packed(number), TimestampUs(now)));
                rows
            };
            // Some rows arrive while the others are read, and only the first of these are read, too.
            let split = split.min(all.len());
            let (mut rows, read) = (build(split..all.len()), build(0..all.len().min(split + both)));
            rows.merge(read, TimestampUs(now));
            for at in 0..14 {
                let found = winner(&rows, at);
                let nothing = Some(Some(i64::MIN));
                let found = if found == nothing { Some(None) } else { found };
                if let Some(found) = found {
                    prop_assert_eq!(found, expected(&all, at), "at {}", at);
                }
                prop_assert!(found.is_some() || all.len() > limits::CACHED_ROWS_PER_KEY, "at {}", at);
            }
        }
    }
}
