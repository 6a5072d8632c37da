//! The order of commit times explains every answer, and agrees with real time.
//!
//! At equal times, reads follow the write, in the order in which they began. The check asks for more than strict serializability: a store
//! with right answers and wrong times fails it, because the times are promised as well.

use std::collections::BTreeMap;

use super::Stored;
use crate::matrix::operations::{Freshness, Moment, Operations};

pub(super) fn check(operations: &Operations, stored: &[Stored]) -> Result<(), String> {
    let mut values: BTreeMap<i64, BTreeMap<i64, i64>> = BTreeMap::new();
    for Stored { key, value, commit_us } in stored {
        values.entry(*key).or_default().insert(*commit_us, *value);
    }
    for read in &operations.reads {
        for (key, found) in &read.values {
            let last = values.get(key).and_then(|values| values.range(..=read.as_of_us).next_back());
            if last.map(|(_, value)| *value) != *found {
                let last = last.map(|(commit_us, value)| format!("{value}, of {commit_us}"));
                return Err(format!("{read:?} found {found:?} for key {key}; its last value was {last:?}"));
            }
        }
    }
    check_real_time(operations, stored)
}

/// Checks that whatever ended before something else began is also before it in the order of commit times.
fn check_real_time(operations: &Operations, stored: &[Stored]) -> Result<(), String> {
    let Operations { writes, reads, .. } = operations;
    let acknowledged: Vec<(Moment, i64)> =
        writes.iter().filter_map(|write| write.ack).map(|ack| (ack.ended, ack.commit_us)).collect();
    let answered = reads.iter().map(|read| (read.ended, read.as_of_us));
    let told = Latest::new(acknowledged.iter().copied().chain(answered).collect());
    let acknowledged = Latest::new(acknowledged);

    let commits: BTreeMap<i64, i64> = stored.iter().map(|row| (row.value, row.commit_us)).collect();
    for write in writes {
        let known_us = told.before(write.begun);
        let commit_us = write.values.values().find_map(|value| commits.get(value));
        if commit_us.is_some_and(|commit_us| *commit_us <= known_us) {
            return Err(late("committed", &commit_us, known_us, write));
        }
    }
    let mut last: BTreeMap<usize, i64> = BTreeMap::new();
    for read in reads {
        let known_us = match read.freshness {
            Freshness::Newest => told.before(read.begun),
            Freshness::Acknowledged { before_us } => {
                acknowledged.before(read.begun.saturating_sub(before_us))
            }
        };
        let before_us = last.insert(read.client, read.as_of_us).unwrap_or(i64::MIN);
        if read.as_of_us < known_us.max(before_us) {
            return Err(late("answered", &read.as_of_us, known_us.max(before_us), read));
        }
    }
    Ok(())
}

fn late(what: &str, time: &dyn std::fmt::Debug, known_us: i64, operation: &dyn std::fmt::Debug) -> String {
    format!("it was {what} as of {time:?}, although {known_us} had been told before it began: {operation:?}")
}

/// The latest times that clients had seen at each moment.
struct Latest(Vec<(Moment, i64)>);

impl Latest {
    fn new(mut told: Vec<(Moment, i64)>) -> Self {
        told.sort_unstable();
        let mut latest = i64::MIN;
        for (_, time) in &mut told {
            latest = latest.max(*time);
            *time = latest;
        }
        Self(told)
    }

    fn before(&self, moment: Moment) -> i64 {
        let count = self.0.partition_point(|(ended, _)| *ended < moment);
        self.0.get(..count).and_then(<[_]>::last).map_or(i64::MIN, |(_, latest)| *latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::matrix::operations::{Read, Write};
    use crate::matrix::verdict::tests::*;

    fn found(writes: Vec<Write>, reads: Vec<Read>) -> Result<(), String> {
        let stored = stored(&writes);
        check(&operations(writes, reads), &stored)
    }

    #[test]
    fn a_value_that_was_not_the_last_one_is_found() {
        let writes = || vec![write(1, 5, &[(1, 10), (2, 11)]), write(6, 9, &[(1, 12), (2, 13)])];
        assert_eq!(found(writes(), vec![read(10, 11, &[(1, Some(12)), (2, Some(13))])]), Ok(()));
        found(writes(), vec![read(10, 11, &[(1, Some(10))])]).expect_err("an old value");
        found(writes(), vec![read(10, 11, &[(1, Some(12)), (2, Some(11))])]).expect_err("half of a write");
        found(writes(), vec![read(10, 11, &[(1, None)])]).expect_err("no value");
    }

    #[test]
    fn a_read_that_lacks_what_was_known_is_found() {
        let writes = || vec![write(1, 5, &[(1, 10)]), write(6, 9, &[(1, 12)])];
        let old = |freshness| Read { as_of_us: 7, freshness, ..read(20, 21, &[(1, Some(10))]) };
        found(writes(), vec![old(Freshness::Newest)]).expect_err("it is from before the second write");
        let within = |before_us| Freshness::Acknowledged { before_us };
        found(writes(), vec![old(within(10))]).expect_err("the second write is older than that");
        assert_eq!(found(writes(), vec![old(within(12))]), Ok(()));
        // The reads of each client are monotonic, even if they may be stale.
        let first = Read { as_of_us: 8, ..old(within(12)) };
        found(writes(), vec![first, old(within(12))]).expect_err("it went back");
    }

    #[test]
    fn a_write_below_an_earlier_answer_is_found() {
        let early = Write { begun: 30, ..write(1, 5, &[(1, 10)]) };
        found(vec![early], vec![read(10, 11, &[(2, None)])]).expect_err("it was committed before it began");
    }
}
