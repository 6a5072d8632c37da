//! Definitions of views whose rows are the result of a query (`docs/derived-views.md`).

use std::{collections::BTreeSet, fmt};

use minicbor::{Decode, Encode};

use crate::{DurationUs, Name, TimestampUs, ViewId};

/// The query of a derived view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Derived {
    /// As it was written.
    #[n(0)]
    pub sql: String,
    /// The view versions that it reads, by name and version. A table without a version is the last one with its name.
    #[n(1)]
    pub inputs: Vec<DerivedInput>,
    /// When the leader refreshes the view. `None` if only callers do.
    #[n(2)]
    pub schedule: Option<Schedule>,
}

/// A view version that the query of a derived view reads.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct DerivedInput {
    /// The view version.
    #[n(0)]
    pub view: ViewId,
    /// Pairs of a key or feature of the derived view, and a column of this input that it depends on.
    #[n(1)]
    pub columns: BTreeSet<(Name, String)>,
}

/// The times for which a derived view is refreshed. Each one begins a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Schedule {
    /// The length of a period; positive.
    #[n(0)]
    pub every: DurationUs,
    /// The first time. Without one, periods are aligned to the epoch, and the present one is the first.
    #[n(1)]
    pub since: Option<TimestampUs>,
    /// No period begins after this time. Since level 18.
    #[n(2)]
    pub until: Option<TimestampUs>,
}

impl Schedule {
    /// Returns the start of the first period after `last`, the last one that was refreshed. It can be after `now`.
    pub fn next(&self, last: Option<TimestampUs>, now: TimestampUs) -> TimestampUs {
        match last {
            Some(last) => {
                let following = self.period_of(last).saturating_add(self.every);
                self.since.map_or(following, |since| following.max(since))
            }
            None => self.since.unwrap_or_else(|| self.period_of(now)),
        }
    }

    /// Whether a time is after `until`, so that no period begins then.
    pub fn has_ended(&self, time: TimestampUs) -> bool {
        self.until.is_some_and(|until| until < time)
    }

    /// The start of the period that contains a time.
    pub fn period_of(&self, time: TimestampUs) -> TimestampUs {
        let elapsed = time.0.saturating_sub(self.since.map_or(0, |since| since.0));
        time.saturating_sub(DurationUs(elapsed.checked_rem_euclid(self.every.0).unwrap_or(0)))
    }
}

/// For people: `every 1d since 2026-01-01T00:00:00.000000Z`.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "every {}", self.every)?;
        self.since.map_or(Ok(()), |since| write!(f, " since {since}"))?;
        self.until.map_or(Ok(()), |until| write!(f, " until {until}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_aligned_to_their_first_time_or_the_epoch() {
        for (since, last, next) in [
            (None, None, 120),
            (None, Some(30), 40),
            (None, Some(-5), 0),
            (Some(3), None, 3),
            (Some(3), Some(3), 13),
            (Some(3), Some(30), 33),
            (Some(503), Some(30), 503),
        ] {
            let schedule = Schedule { every: DurationUs(10), since: since.map(TimestampUs), until: None };
            assert_eq!(schedule.next(last.map(TimestampUs), TimestampUs(125)), TimestampUs(next));
        }
    }
}
