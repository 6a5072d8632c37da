//! The skyline (Pareto frontier) of the rows of one key: those that can still win from some time on.
//!
//! A row can win at some T >= `from` only if no row of higher rank becomes visible at the same time or earlier. The
//! remaining rows are sorted both by rank and by visibility. So the winner at T is the last row visible at T, which a
//! binary search finds. The hot table uses mode `served`, in which a row is never visible before its commit, so with T =
//! S nothing else must be compared. For other modes, `visibility` excludes rows that are not in the snapshot.

use std::{cmp::Reverse, collections::VecDeque};

use lineate_segment::{
    Rank,
    matcher::Visibility,
    run::{CommitTimes, RunKeys},
    versions::RowOrder,
};
use lineate_types::{DurationUs, TimestampUs};

/// A row of a skyline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contender<P> {
    /// When it becomes visible, but not before `from`.
    pub(crate) visible_at: TimestampUs,
    pub(crate) rank: Rank,
    pub(crate) deleted: bool,
    /// Where its values are.
    pub(crate) place: P,
}

/// The contenders of one key, in ascending order. They determine the winner at any time from `from`, inclusive, to
/// `until`, exclusive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Skyline<P> {
    pub(crate) from: TimestampUs,
    pub(crate) until: TimestampUs,
    pub(crate) rows: VecDeque<Contender<P>>,
}

/// How far a skyline reaches into the past, because the times of concurrent lookups differ a little.
pub(crate) const LOOKBACK: DurationUs = DurationUs(1_000_000);

/// The end of an unbounded skyline. All times are below it.
pub(crate) const FOREVER: TimestampUs = TimestampUs::MAX;

impl<P> Skyline<P> {
    /// Computes the skyline of rows in descending order of rank. Rows with the same rank are duplicates. Keeps at most
    /// `most` contenders, those that become visible first.
    pub(crate) fn of(
        descending: impl IntoIterator<Item = Contender<P>>,
        from: TimestampUs,
        until: TimestampUs,
        most: usize,
    ) -> Self {
        let mut skyline = Self { from, until, rows: VecDeque::new() };
        for row in descending {
            let visible_at = row.visible_at.max(from);
            let earliest = skyline.rows.front().map_or(skyline.until, |row| row.visible_at);
            if visible_at >= earliest {
                continue;
            }
            skyline.rows.push_front(Contender { visible_at, ..row });
            if skyline.rows.len() > most {
                let last = skyline.rows.pop_back();
                skyline.until = last.map_or(skyline.until, |row| row.visible_at);
            }
            if visible_at == from {
                break;
            }
        }
        skyline
    }

    /// Computes a skyline that is valid now and for some time. It starts a little before now, unless too many rows
    /// became visible since then.
    pub(crate) fn around(now: TimestampUs, skyline: impl Fn(TimestampUs) -> Self) -> Self {
        let wide = skyline(now.saturating_sub(LOOKBACK));
        if wide.until > now { wide } else { skyline(now) }
    }

    /// Merges skylines of the same key. All of them must start at or before `from`. Rows are compared by `key`.
    pub(crate) fn merge(
        parts: Vec<Self>,
        key: impl Fn(Rank) -> Rank,
        from: TimestampUs,
        most: usize,
    ) -> Self {
        let until = parts.iter().map(|part| part.until).min().unwrap_or(FOREVER);
        let mut rows: Vec<Contender<P>> = parts.into_iter().flat_map(|part| part.rows).collect();
        rows.sort_unstable_by_key(|row| Reverse(key(row.rank)));
        Self::of(rows, from, until, most)
    }
}

impl<P> Skyline<P> {
    /// Converts the places of all rows.
    pub(crate) fn map<Q>(self, place: impl Fn(P) -> Q) -> Skyline<Q> {
        let row = |row: Contender<P>| Contender {
            visible_at: row.visible_at,
            rank: row.rank,
            deleted: row.deleted,
            place: place(row.place),
        };
        Skyline { from: self.from, until: self.until, rows: self.rows.into_iter().map(row).collect() }
    }
}

impl Skyline<u32> {
    /// Computes the skyline of the key at a position of a run. The places are row numbers.
    pub(crate) fn of_run(
        run: &RunKeys,
        position: usize,
        order: RowOrder,
        visibility: &Visibility,
        from: TimestampUs,
        most: usize,
    ) -> Self {
        let entries =
            order.descending(run.rows_of(position).rev(), &visibility.corrections, |index| run.rank(*index));
        let descending = entries.filter_map(|index| {
            let rank = run.rank(index);
            visibility.includes(rank.commit_time).then(|| Contender {
                visible_at: visibility.visible_at(&rank),
                rank,
                deleted: run.is_deleted(index),
                place: run.row_number(position, index),
            })
        });
        // No row can win if a higher one is visible as early as any. After a bulk load, that is the first row of most keys.
        let earliest = earliest(run, visibility);
        let mut is_last = false;
        let contenders = descending.map_while(|row| {
            let is_over = std::mem::replace(&mut is_last, row.visible_at <= earliest);
            (!is_over).then_some(row)
        });
        Self::of(contenders, from, FOREVER, most)
    }
}

/// Returns a time before which no row of a run is visible.
fn earliest(run: &RunKeys, visibility: &Visibility) -> TimestampUs {
    match &run.times().commit {
        CommitTimes::Constant(commit_time) => visibility.visible_at(&Rank {
            event_time: TimestampUs::MIN,
            created_time: Some(TimestampUs::MIN),
            commit_time: *commit_time,
            ordinal: 0,
        }),
        CommitTimes::Column(_) => TimestampUs::MIN,
    }
}

#[cfg(test)]
mod tests {
    use lineate_segment::run::{KeyRef, KeyTable, RowTimes};
    use lineate_types::{Bucket, ClockCorrections, MatchMode};
    use proptest::prelude::*;

    use super::*;

    fn rows() -> impl Strategy<Value = Vec<(i64, i64)>> {
        prop::collection::vec((0..12_i64, 0..12_i64), 0..14)
    }

    /// Rows given as (event time, created time). The places are their positions.
    fn contenders(rows: &[(i64, i64)]) -> Vec<Contender<usize>> {
        let contender = |(place, (event, created)): (usize, &(i64, i64))| Contender {
            visible_at: TimestampUs(*event.max(created)),
            rank: Rank {
                event_time: TimestampUs(*event),
                created_time: Some(TimestampUs(*created)),
                commit_time: TimestampUs(0),
                ordinal: i64::try_from(place).expect("few"),
            },
            deleted: false,
            place,
        };
        let mut contenders: Vec<_> = rows.iter().enumerate().map(contender).collect();
        contenders.sort_by_key(|row| Reverse(row.rank));
        contenders
    }

    fn winner(skyline: &Skyline<usize>, at: i64) -> Option<usize> {
        skyline.rows.iter().rev().find(|row| row.visible_at.0 <= at).map(|row| row.place)
    }

    fn expected(all: &[Contender<usize>], at: i64) -> Option<usize> {
        all.iter().filter(|row| row.visible_at.0 <= at).max_by_key(|row| row.rank).map(|row| row.place)
    }

    #[test]
    fn keys_with_many_recent_rows_are_valid_now() {
        let now = TimestampUs(10_000_000);
        let rows: Vec<(i64, i64)> = (0..40).map(|row| (row, now.0 - 40 + row)).collect();
        let all = contenders(&rows);
        let skyline = Skyline::around(now, |from| Skyline::of(all.clone(), from, FOREVER, 4));
        assert_eq!((skyline.from, skyline.until, winner(&skyline, now.0)), (now, FOREVER, Some(39)));
        let few = contenders(&rows[..3]);
        let skyline = Skyline::around(now, |from| Skyline::of(few.clone(), from, FOREVER, 4));
        assert_eq!((skyline.from.0, skyline.rows.len()), (now.0 - LOOKBACK.0, 3));
    }

    proptest! {
        #[test]
        fn a_skyline_has_the_same_winners_as_all_rows(
            rows in rows(), from in 0..12_i64, most in 1..5_usize,
        ) {
            let all = contenders(&rows);
            let skyline = Skyline::of(all.clone(), TimestampUs(from), FOREVER, most);
            prop_assert!(skyline.rows.len() <= most);
            for at in (from..14).take_while(|at| *at < skyline.until.0) {
                prop_assert_eq!(winner(&skyline, at), expected(&all, at), "at {}", at);
            }
        }

        #[test]
        fn the_skyline_of_a_load_is_that_of_all_its_rows(
            mut event_times in prop::collection::vec(0..12_i64, 1..14),
            committed in 0..12_i64,
            from in 0..12_i64,
            most in 1..5_usize,
        ) {
            event_times.sort_unstable();
            let rows = event_times.len() as u32;
            let mut keys = KeyTable::default();
            keys.push(KeyRef { bucket: Bucket(0), bytes: b"key" }).expect("the first");
            let times = RowTimes {
                event: event_times.into(),
                created: None,
                commit: CommitTimes::Constant(TimestampUs(committed)),
                ordinal: Some((0..i64::from(rows)).collect()),
                deleted: None,
            };
            let run = RunKeys::new(keys, vec![0, rows], times).expect("sorted");
            let visibility = Visibility {
                mode: MatchMode::Served,
                default_mode: MatchMode::Event,
                snapshot: TimestampUs::MAX,
                ttl: None,
                corrections: ClockCorrections::default(),
                withdrawals: lineate_types::Withdrawals::default(),
                late_changes: Default::default(),
            };
            let contender = |place: u32| {
                let rank = run.rank(place as usize);
                Contender { visible_at: visibility.visible_at(&rank), rank, deleted: false, place }
            };
            let all = Skyline::of((0..rows).rev().map(contender), TimestampUs(from), FOREVER, most);
            let of_run = Skyline::of_run(&run, 0, RowOrder::Stored, &visibility, TimestampUs(from), most);
            prop_assert_eq!(of_run, all);
        }

        #[test]
        fn overlapping_parts_merge_to_the_whole(
            rows in rows(), from in 0..12_i64, most in 1..5_usize, cuts in (0..14_usize, 0..14_usize),
        ) {
            let all = contenders(&rows);
            let from = TimestampUs(from);
            let part = |wanted: &dyn Fn(usize) -> bool| {
                Skyline::of(all.iter().filter(|row| wanted(row.place)).copied(), from, FOREVER, most)
            };
            let parts = vec![part(&|place| place < cuts.0), part(&|place| place >= cuts.0.min(cuts.1))];
            let skyline = Skyline::merge(parts, |rank| rank, from, most);
            for at in (from.0..14).take_while(|at| *at < skyline.until.0) {
                prop_assert_eq!(winner(&skyline, at), expected(&all, at), "at {}", at);
            }
            prop_assert!(skyline.until == FOREVER || !skyline.rows.is_empty());
        }
    }
}
