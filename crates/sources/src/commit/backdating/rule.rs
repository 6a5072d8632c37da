//! The times that the versions of one event would have got as history.

use lineate_types::TimestampUs;

use super::LateHistory;

/// Names a row of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RowPlace {
    pub(super) commit_time: TimestampUs,
    pub(super) ordinal: i64,
}

/// A version of an event.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoredRow {
    pub(super) place: RowPlace,
    pub(super) event_time: TimestampUs,
    /// Its created time, or else the time of its commit.
    pub(super) counts_from: TimestampUs,
    /// Whether its created time is empty. That of a copy or a repair is not.
    pub(super) is_empty: bool,
    /// Its stated time, or that of the delay.
    pub(super) own_time: Option<TimestampUs>,
}

/// How the rows of one view are backdated.
pub(super) struct BackdatingRule {
    pub(super) late: LateHistory,
    pub(super) has_stated_time: bool,
    pub(super) has_source: bool,
}

impl BackdatingRule {
    /// Returns the versions that get an earlier time, each with that time.
    ///
    /// An order of March 1 arrives on May 1, and its refund on May 2. The order then counts from March 1. The refund still counts from
    /// May 2, unless it states a time of its own: otherwise a label of April would know of it.
    pub(super) fn new_times(&self, mut versions: Vec<StoredRow>) -> Vec<(RowPlace, TimestampUs)> {
        versions.sort_unstable_by_key(|row| (row.counts_from, row.place));
        let mut backdated = Vec::new();
        // The previous version with the time from which it counts now.
        let mut previous: Option<(StoredRow, TimestampUs)> = None;
        for (position, row) in versions.into_iter().enumerate() {
            let is_late = self.late.arrivals.contains(&row.counts_from) && row.event_time < self.late.before;
            let own_time = row.own_time.filter(|_| is_late);
            let time = match previous {
                None => own_time,
                Some((_, time)) if self.has_stated_time && own_time > Some(time) => own_time,
                // The last row of a write, or a repair, has taken the place of the one before it. But one commit of a source has many
                // messages, and its second one is a change.
                Some((before, time)) if before.counts_from == row.counts_from => {
                    let is_change = self.has_source && row.is_empty && position == 1;
                    (!is_change).then_some(time)
                }
                Some(_) => None,
            };
            let time = time.filter(|time| *time < row.counts_from);
            backdated.extend(time.map(|time| (row.place, time)));
            previous = Some((row, time.unwrap_or(row.counts_from)));
        }
        backdated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(has_stated_time: bool, has_source: bool) -> BackdatingRule {
        let late = LateHistory {
            arrivals: TimestampUs(100)..=TimestampUs(200),
            before: TimestampUs(50),
            is_plan: false,
        };
        BackdatingRule { late, has_stated_time, has_source }
    }

    /// Takes the own time and the arrival of each version, and returns from when each counts afterwards.
    fn times(rule: &BackdatingRule, versions: &[(i64, i64)]) -> Vec<i64> {
        let row = |(ordinal, &(own_time, arrival)): (i64, &(i64, i64))| StoredRow {
            place: RowPlace { commit_time: TimestampUs(arrival), ordinal },
            event_time: TimestampUs(versions[0].0),
            counts_from: TimestampUs(arrival),
            is_empty: true,
            own_time: Some(TimestampUs(own_time)),
        };
        let mut times: Vec<i64> = versions.iter().map(|(_, arrival)| *arrival).collect();
        for (place, time) in rule.new_times((0..).zip(versions).map(row).collect()) {
            times[usize::try_from(place.ordinal).unwrap()] = time.0;
        }
        times
    }

    #[test]
    fn only_the_named_rows_are_backdated() {
        for (version, expected) in [((10, 150), 10), ((10, 99), 99), ((10, 201), 201), ((50, 150), 150)] {
            assert_eq!(times(&rule(false, false), &[version]), [expected], "{version:?}");
        }
    }

    #[test]
    fn a_correction_keeps_its_arrival_unless_it_states_a_later_time() {
        assert_eq!(times(&rule(false, false), &[(10, 110), (10, 120)]), [10, 120]);
        assert_eq!(times(&rule(true, false), &[(10, 110), (20, 120), (20, 130)]), [10, 20, 130]);
        assert_eq!(times(&rule(true, false), &[(10, 90), (20, 120)]), [90, 120]);
    }

    #[test]
    fn the_last_row_of_a_push_counts_but_a_later_message_is_a_change() {
        assert_eq!(times(&rule(false, false), &[(10, 110), (10, 110)]), [10, 10]);
        assert_eq!(times(&rule(false, true), &[(10, 110), (10, 110), (10, 110)]), [10, 110, 110]);
    }
}
