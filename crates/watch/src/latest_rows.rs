//! The latest rows of `check_results` in memory, so that a check does not read all earlier results.
//!
//! They count only while the history has the [`HistoryStamp`] with which they were kept. This node adds the results that it writes. After
//! any other change, such as a write of another leader, an erasure or a retention, they are read again.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_node::Node;
use lineate_types::{ClockCorrections, Name, TimestampUs, ViewDefinition, Withdrawals};

use crate::results::Row;

/// The readings that are kept of a project: with and without the runs that have rows of both the store and a caller.
const KEPT_READINGS: usize = 2;

/// Changes whenever the rows of a history do, but not when they are sealed or merged.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct HistoryStamp {
    view_version: u32,
    rows: u64,
    pub(crate) last_commit: Option<TimestampUs>,
    last_erasure: Option<TimestampUs>,
    last_retention: Option<TimestampUs>,
    corrections: ClockCorrections,
}

impl HistoryStamp {
    /// `None` if the view never had rows.
    pub(crate) fn of(node: &Node, view: &ViewDefinition) -> Option<Self> {
        let corrections = node.time().clock_corrections();
        let stored = node.rows().read();
        let history = stored.history(view.history)?;
        let mut rows = 0;
        let mut last_commit: Option<TimestampUs> = None;
        for run in history.sealed.values() {
            rows += run.segment.rows;
            last_commit = last_commit.max(run.segment.commit_times().map(|times| times.max));
        }
        for (_, run) in history.unsealed() {
            rows += run.rows.rows() as u64;
            last_commit = last_commit.max(Some(run.summary.last_commit));
        }
        Some(Self {
            view_version: view.version,
            rows,
            last_commit,
            last_erasure: history.erased.as_ref().map(|erased| erased.at),
            last_retention: history.removal.as_ref().map(|removal| removal.at),
            corrections,
        })
    }
}

/// The latest rows of each project. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct LatestRows(Arc<Mutex<BTreeMap<Name, Vec<KeptReading>>>>);

struct KeptReading {
    stamp: HistoryStamp,
    hidden: Withdrawals,
    /// By check and column.
    rows: BTreeMap<(String, String), Row>,
}

impl LatestRows {
    pub(crate) fn get(&self, project: &Name, stamp: &HistoryStamp, hidden: &Withdrawals) -> Option<Vec<Row>> {
        let projects = self.lock();
        let kept =
            projects.get(project)?.iter().find(|kept| kept.stamp == *stamp && kept.hidden == *hidden)?;
        Some(kept.rows.values().cloned().collect())
    }

    pub(crate) fn keep(&self, project: &Name, stamp: HistoryStamp, hidden: Withdrawals, rows: &[Row]) {
        let mut projects = self.lock();
        let readings = projects.entry(project.clone()).or_default();
        readings.retain(|kept| kept.stamp == stamp && kept.hidden != hidden);
        let rows = rows.iter().map(|row| (key_of(row), row.clone())).collect();
        readings.insert(0, KeptReading { stamp, hidden, rows });
        readings.truncate(KEPT_READINGS);
    }

    /// Adds rows that were written between two stamps, unless anything else has changed meanwhile.
    pub(crate) fn add(&self, project: &Name, before: &HistoryStamp, after: &HistoryStamp, written: &[Row]) {
        let rows = before.rows + written.len() as u64;
        let expected = HistoryStamp { rows, last_commit: after.last_commit, ..before.clone() };
        if *after != expected {
            return;
        }
        let mut projects = self.lock();
        for kept in projects.get_mut(project).into_iter().flatten().filter(|kept| kept.stamp == *before) {
            kept.stamp = after.clone();
            for row in written {
                let key = key_of(row);
                if kept.rows.get(&key).is_some_and(|known| known.checked_at > row.checked_at) {
                    continue;
                }
                if row.is_deleted {
                    kept.rows.remove(&key);
                } else {
                    kept.rows.insert(key, row.as_stored());
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Name, Vec<KeptReading>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key_of(row: &Row) -> (String, String) {
    (row.check.clone(), row.finding.column.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Finding;

    fn stamp(rows: u64) -> HistoryStamp {
        HistoryStamp {
            view_version: 1,
            rows,
            last_commit: Some(TimestampUs(rows as i64)),
            last_erasure: None,
            last_retention: None,
            corrections: ClockCorrections::default(),
        }
    }

    #[test]
    fn only_the_writes_of_this_node_spare_a_reading() {
        let project = Name::new("shop").expect("a name");
        let latest = LatestRows::default();
        let row = |check: &str, at: i64| Row::new(check, TimestampUs(at), Finding::default());
        let times = |stamp: &HistoryStamp| {
            let rows = latest.get(&project, stamp, &Withdrawals::default())?;
            rows.iter().map(|row| row.checked_at).collect::<Option<Vec<_>>>()
        };
        latest.keep(&project, stamp(2), Withdrawals::default(), &[row("a", 1), row("b", 2)]);
        latest.add(&project, &stamp(2), &stamp(4), &[row("a", 3), Row::tombstone("b", "", TimestampUs(3))]);
        assert_eq!(times(&stamp(4)), Some(vec![TimestampUs(3)]));

        let with_foreign_row = stamp(6);
        let with_erasure = HistoryStamp { last_erasure: Some(TimestampUs(5)), ..stamp(5) };
        for after in [with_foreign_row, with_erasure] {
            latest.add(&project, &stamp(4), &after, &[row("a", 5)]);
            assert_eq!(times(&after), None);
        }
    }
}
