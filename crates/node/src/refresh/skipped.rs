//! The periods that schedules have skipped, because a retention has removed rows that they need.
//!
//! They are only in memory. The next refresh of the schedule stores a position behind them. Before that, a new leader skips them again.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use lineate_types::{HistoryId, TimestampUs};
use parking_lot::Mutex;

/// How long skipped periods are reported after the last of them.
const REPORTED_FOR: Duration = Duration::from_secs(7 * 86_400);

/// The skipped periods of all histories.
#[derive(Debug, Default)]
pub(super) struct SkippedPeriods {
    gaps: Mutex<BTreeMap<HistoryId, ScheduleGap>>,
}

/// The recently skipped periods of one schedule.
#[derive(Debug)]
struct ScheduleGap {
    first: TimestampUs,
    last: TimestampUs,
    /// Why the last one was refused.
    why: String,
    reported_until: Instant,
}

impl SkippedPeriods {
    /// Lets a schedule continue after a period.
    pub(super) fn add(&self, history: HistoryId, period: TimestampUs, why: String, now: Instant) {
        let mut gaps = self.gaps.lock();
        let recent = gaps.get(&history).filter(|gap| now < gap.reported_until);
        let (first, last) = recent.map_or((period, period), |gap| (gap.first, gap.last.max(period)));
        gaps.insert(history, ScheduleGap { first, last, why, reported_until: now + REPORTED_FOR });
    }

    /// The start of the last skipped period.
    pub(super) fn last(&self, history: HistoryId) -> Option<TimestampUs> {
        self.gaps.lock().get(&history).map(|gap| gap.last)
    }

    /// Says which periods were skipped recently, and why.
    pub(super) fn report(&self, history: HistoryId, now: Instant) -> Option<String> {
        let gaps = self.gaps.lock();
        let ScheduleGap { first, last, why, reported_until } = gaps.get(&history)?;
        (now < *reported_until).then(|| {
            format!(
                "the schedule has skipped periods from {first} to {last}, and continues after them: {why}"
            )
        })
    }
}
