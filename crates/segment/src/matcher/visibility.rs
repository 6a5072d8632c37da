//! The point-in-time contract for a single row: whether it is visible at a time, and what it answers if it wins.

use lineate_types::{ClockCorrections, DurationUs, MatchMode, TimestampUs, Withdrawals};

use crate::{
    Rank,
    late_changes::{LateChangeRule, LateChanges},
};

/// Which rows of a view are visible to a request, and for how long they are valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Visibility {
    /// Which rows are visible at the time of a label.
    pub mode: MatchMode,
    /// The default mode of the view, which [`MatchMode::Served`] extends.
    pub default_mode: MatchMode,
    /// Rows committed after this time are invisible.
    pub snapshot: TimestampUs,
    /// How long a row is valid after its event time, inclusive; `None` means forever.
    pub ttl: Option<DurationUs>,
    /// Corrects commit times before they are compared with the time of a label.
    pub corrections: ClockCorrections,
    /// Rows that are invisible although they are in the snapshot. In [`MatchMode::Served`], they are visible until their withdrawal.
    pub withdrawals: Withdrawals,
    /// Corrections and deletions that [`MatchMode::Known`] does not see before their commit.
    pub late_changes: LateChanges,
}

/// The time for which the latest rows are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadTime {
    /// Rows that happen later are left out, and rows expire by this time.
    pub at: TimestampUs,
    /// Rows that become known later are left out. Only for a refresh is it later than `at`: one for midnight that runs at 06:00 also reads
    /// the rows of yesterday that came at 05:00.
    pub known_by: TimestampUs,
}

impl ReadTime {
    /// The time of a lookup or a label.
    pub const fn at(at: TimestampUs) -> Self {
        Self { at, known_by: at }
    }

    /// Returns true if a row is visible. This ignores the time to live.
    #[inline(always)]
    pub fn sees(self, rank: &Rank, visibility: &Visibility) -> bool {
        rank.event_time <= self.at && visibility.admits(rank, self.known_by)
    }
}

/// The times at which visible rows become invisible. Between two of them, rows only appear.
#[derive(Debug, Clone)]
pub struct WithdrawalTimes(Vec<i64>);

impl WithdrawalTimes {
    /// Splits ascending times where one of these is in between.
    #[inline]
    pub fn split<'t>(&self, mut times: &'t [i64]) -> impl Iterator<Item = &'t [i64]> {
        std::iter::from_fn(move || {
            let first = times.first()?;
            let next = self.0.get(self.0.partition_point(|time| time <= first));
            let length = next.map_or(times.len(), |next| times.partition_point(|time| time < next));
            let (part, rest) = times.split_at(length);
            times = rest;
            Some(part)
        })
    }
}

/// What the winning row means for the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The values of the row are the answer, including nulls.
    Live,
    /// The row is a tombstone, so the key was deleted.
    Deleted,
    /// The row is older than the time to live. So are all other visible rows, and there is no answer.
    Expired,
}

/// The latest visible row of a key in one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// The rank. The greatest rank over all runs wins.
    pub rank: Rank,
    /// The row number in the run.
    pub row: u32,
    /// Whether the row is a tombstone.
    pub deleted: bool,
}

impl Visibility {
    /// Returns true if the created time affects the visibility of a row.
    pub fn uses_created_time(&self) -> bool {
        match self.mode {
            MatchMode::Event => false,
            MatchMode::Known => true,
            MatchMode::Served => self.default_mode == MatchMode::Known,
        }
    }

    /// Returns true if the commit time affects the visibility of a row within the snapshot.
    pub fn uses_commit_time(&self) -> bool {
        self.mode == MatchMode::Served
    }

    /// Returns the rule for late changes, if the view has one and it matters in this mode.
    pub fn late_change_rule(&self) -> Option<&LateChangeRule> {
        self.late_changes.rule.as_deref().filter(|_| self.mode == MatchMode::Known)
    }

    /// Returns true if the snapshot can have late changes that are not visible yet at a time.
    pub fn may_hide_changes_at(&self, at: TimestampUs) -> bool {
        self.late_change_rule().is_some() && at < self.corrections.time_of(self.snapshot)
    }

    /// Returns the first time at which a row is visible, ignoring the snapshot.
    #[inline(always)]
    pub fn visible_at(&self, rank: &Rank) -> TimestampUs {
        let mut visible = rank.event_time;
        if self.uses_created_time() {
            visible = visible.max(rank.created_time.unwrap_or_else(|| self.committed_at(rank)));
        }
        if self.uses_commit_time() || (self.late_changes.contains(rank) && self.uses_created_time()) {
            visible = visible.max(self.committed_at(rank));
        }
        visible
    }

    /// Returns true if a row is visible at a time. This ignores the time to live, because the winner has the greatest
    /// event time: if it has expired, so have all other rows (see [`Self::outcome`]).
    #[inline(always)]
    pub fn admits(&self, rank: &Rank, at: TimestampUs) -> bool {
        rank.commit_time <= self.snapshot
            && self.visible_at(rank) <= at
            && self.withdrawn_from(rank.commit_time).is_none_or(|end| at < end)
    }

    /// Returns true if the rows with a commit time are in the snapshot, and are not withdrawn at any time.
    #[inline]
    pub fn includes(&self, commit_time: TimestampUs) -> bool {
        commit_time <= self.snapshot && !self.withdrawals.has(commit_time)
    }

    /// Returns the first time at which the rows with a commit time are invisible because they are withdrawn, if there is one.
    #[inline]
    pub fn withdrawn_from(&self, commit_time: TimestampUs) -> Option<TimestampUs> {
        let at = self.withdrawals.at(commit_time)?;
        Some(if self.uses_commit_time() { self.corrections.time_of(at) } else { TimestampUs::MIN })
    }

    /// Keeps only the withdrawals that count at a time, so that [`Self::includes`] holds for it.
    #[must_use]
    pub fn at_time(self, at: TimestampUs) -> Self {
        match self.uses_commit_time() {
            true => Self { withdrawals: self.withdrawals.until(self.corrections.commit_time_at(at)), ..self },
            false => self,
        }
    }

    /// Returns the times at which visible rows become invisible.
    pub fn withdrawal_times(&self) -> WithdrawalTimes {
        let spans = if self.uses_commit_time() { self.withdrawals.spans() } else { &[] };
        let mut times: Vec<i64> = spans.iter().map(|span| self.corrections.time_of(span.at).0).collect();
        times.sort_unstable();
        times.dedup();
        WithdrawalTimes(times)
    }

    /// Returns the corrected commit time of a row. It replaces a null created time.
    fn committed_at(&self, rank: &Rank) -> TimestampUs {
        self.corrections.time_of(rank.commit_time)
    }

    /// Returns what the winner means for a request at a time. Tombstones never expire.
    pub fn outcome(&self, event_time: TimestampUs, deleted: bool, at: TimestampUs) -> Outcome {
        let expired = self.ttl.is_some_and(|ttl| event_time < at.saturating_sub(ttl));
        match (deleted, expired) {
            (true, _) => Outcome::Deleted,
            (false, true) => Outcome::Expired,
            (false, false) => Outcome::Live,
        }
    }
}
