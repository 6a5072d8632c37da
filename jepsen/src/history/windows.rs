//! What lookups of windows must return.
//!
//! The windows are so long that every row is in them. So an answer has the number and the sum of the rows that were committed up to its
//! `as_of`. Every row has another value, and every batch and load has a commit time once the check has sent the unanswered ones again.

use std::collections::{BTreeMap, VecDeque};

use super::{History, Row, View};
use crate::{Error, Result};

/// Totals that are kept for the next check.
const KEPT_TOTALS: usize = 100_000;
/// The views of aggregates.
pub(crate) const GROUPS: [Group; 4] = [
    Group { view: View::Pushed, by: By::Thing },
    Group { view: View::Pushed, by: By::Shelf },
    Group { view: View::Loaded, by: By::Thing },
    Group { view: View::Loaded, by: By::Shelf },
];

/// How far a store has windows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The run has none.
    #[default]
    Absent,
    /// Its rows are events. The windows may be defined in part.
    Events,
    /// Their definition was acknowledged.
    Defined,
}

/// What is known about the windows of a run.
#[derive(Debug, Default)]
pub(crate) struct Windows {
    pub(crate) stage: Stage,
    /// The number of totals that were found right.
    pub(crate) checked: u64,
    /// The newest totals that were not checked yet.
    served: VecDeque<ServedTotal>,
}

/// The key of a view of aggregates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum By {
    Thing,
    Shelf,
}

/// A view of aggregates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub(crate) view: View,
    pub(crate) by: By,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Total {
    pub(crate) count: i64,
    pub(crate) sum: i64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ServedTotal {
    pub(crate) as_of: i64,
    pub(crate) group: Group,
    pub(crate) key: i64,
    pub(crate) total: Total,
}

impl Group {
    pub(crate) fn entity(self) -> &'static str {
        match self.by {
            By::Thing => "thing",
            By::Shelf => "shelf",
        }
    }

    pub(crate) fn name(self) -> String {
        format!("{}_by_{}", self.view.name(), self.entity())
    }

    fn key_of(self, row: &Row) -> i64 {
        match self.by {
            By::Thing => row.key,
            By::Shelf => row.shelf(),
        }
    }
}

impl Windows {
    /// Records a total that a lookup returned. Only the newest ones are kept.
    pub(crate) fn serve(&mut self, served: ServedTotal) {
        if self.served.len() == KEPT_TOTALS {
            self.served.pop_front();
        }
        self.served.push_back(served);
    }
}

/// The acknowledged writes, with their commit times.
pub(crate) fn commits(history: &History) -> impl Iterator<Item = (i64, View, &[Row])> {
    let pushes = history.pushes.iter();
    let pushes =
        pushes.filter_map(|push| Some((push.ack.as_ref()?.commit_time_us, View::Pushed, &push.rows[..])));
    let loads = history.loads.iter();
    pushes.chain(
        loads.filter_map(|load| Some((load.report.as_ref()?.commit_time_us, View::Loaded, &load.rows[..]))),
    )
}

/// Compares the totals that were looked up with the rows. Every write must be acknowledged by now.
///
/// # Errors
/// A total is wrong.
pub(crate) fn check(history: &mut History) -> Result<()> {
    let mut served: Vec<ServedTotal> = history.windows.served.drain(..).collect();
    served.sort_by_key(|served| served.as_of);
    let mut commits: Vec<_> = commits(history).collect();
    commits.sort_by_key(|(time, ..)| *time);
    let (mut commits, mut totals) = (commits.into_iter().peekable(), BTreeMap::<(Group, i64), Total>::new());
    for ServedTotal { as_of, group, key, total } in served.iter().copied() {
        while let Some((_, view, rows)) = commits.next_if(|(time, ..)| *time <= as_of) {
            for group in GROUPS.into_iter().filter(|group| group.view == view) {
                // A tombstone has a time of its own, so it deletes no event.
                for row in rows.iter().filter(|row| !row.deleted) {
                    let total = totals.entry((group, group.key_of(row))).or_default();
                    *total = Total { count: total.count + 1, sum: total.sum + row.value };
                }
            }
        }
        let expected = totals.get(&(group, key)).copied().unwrap_or_default();
        if total != expected {
            return Err(Error::violation(format!(
                "{} of {key} as of {as_of} is {total:?}, and the rows that were committed by then make it {expected:?}",
                group.name()
            )));
        }
    }
    history.windows.checked += served.len() as u64;
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lineate_client::v1::{PushAck, Session};

    use super::*;
    use crate::history::SHELVES;

    #[test]
    fn a_total_has_each_row_that_was_committed_by_its_time_once() {
        let mut history = History::default();
        let row = |key, value, deleted| Row { key, event_us: value, value, deleted };
        let batches = [
            (20, vec![row(1, 5, false), row(1, 6, true)]),
            (10, vec![row(1, 3, false), row(2, 3 + SHELVES, false)]),
        ];
        for (commit_time_us, rows) in batches {
            let index = history.begin_push(Session { session_id: 1, epoch: 1 }, 1, rows, Bytes::new());
            history.push_done(index, Some(PushAck { commit_time_us, ..PushAck::default() }));
        }
        let mut is_right = |as_of, by, key, count, sum| {
            let (group, total) = (Group { view: View::Pushed, by }, Total { count, sum });
            history.windows.served.push_back(ServedTotal { as_of, group, key, total });
            check(&mut history).is_ok()
        };
        assert!(
            is_right(9, By::Thing, 1, 0, 0)
                && is_right(19, By::Thing, 1, 1, 3)
                && is_right(20, By::Thing, 1, 2, 8)
        );
        assert!(is_right(10, By::Shelf, 3, 2, 6 + SHELVES));
        assert!(!is_right(20, By::Thing, 1, 1, 3), "an event is missing");
        assert!(!is_right(19, By::Thing, 1, 2, 8), "an event is from the future");
        assert!(!is_right(20, By::Thing, 1, 3, 8), "the count is wrong");
        assert!(!is_right(20, By::Thing, 1, 2, 6), "one event counts twice, and another is missing");
        assert!(!is_right(20, By::Shelf, 3, 1, 3), "the copy lacks an event");
    }
}
