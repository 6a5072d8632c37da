//! A snapshot of the history at a commit time. It always returns the same rows, even if they are sealed or compacted
//! later.

use std::{collections::BTreeMap, sync::Arc};

use lineate_segment::{
    run::RowSource,
    segment::{Segment, SegmentInfo},
};
use lineate_types::{BucketRange, BucketRanges, HistoryId, TimestampUs, ViewDefinition, Withdrawals};

use super::{HistoryReads, ViewPlan};
use crate::{
    Error, Result,
    blobs::RangeSegments,
    peers::{MatchTask, MatchedRows},
    replica::{LongRead, Replica},
};

/// All rows of some histories with a commit time up to `at`.
pub struct Snapshot {
    replica: Replica,
    at: TimestampUs,
    /// See [`Self::without_events_before`].
    earliest: TimestampUs,
    /// See [`Self::replacing`].
    replaced: Withdrawals,
    /// Compaction waits a little for it.
    _reading: LongRead,
}

/// The runs of one history, in any order.
pub type HistoryRuns = Vec<Arc<dyn RowSource>>;

impl Snapshot {
    /// All streamed rows up to `at` must already be sealed.
    pub fn new(replica: Replica, at: TimestampUs) -> Self {
        Self {
            _reading: replica.long_reads.begin(),
            replica,
            at,
            earliest: TimestampUs::MIN,
            replaced: Withdrawals::default(),
        }
    }

    /// Leaves out the segments whose rows all have an earlier event time. The others can still have such rows.
    #[must_use]
    pub fn without_events_before(self, earliest: TimestampUs) -> Self {
        Self { earliest, ..self }
    }

    /// The least event time of which it has all rows.
    pub fn earliest(&self) -> TimestampUs {
        self.earliest
    }

    /// Takes the rows of some commits for withdrawn ones, in all histories. This is for a load that is about to take their place.
    #[must_use]
    pub fn replacing(self, replaced: Withdrawals) -> Self {
        Self { replaced, ..self }
    }

    /// The commits of [`Self::replacing`].
    pub fn replaced(&self) -> &Withdrawals {
        &self.replaced
    }

    /// The commit time of the snapshot, inclusive.
    pub fn at(&self) -> TimestampUs {
        self.at
    }

    /// The rows that a view reads and that were withdrawn up to the snapshot. Its runs still have them.
    pub fn withdrawn(&self, view: &ViewDefinition) -> Withdrawals {
        let withdrawn = self.replica.meta().withdrawn(view.recorded_history()).until(self.at);
        withdrawn.with(self.replaced.spans().iter().copied())
    }

    /// The index of the last log entry that is applied here. Another node that has applied the log as far has the same snapshot.
    pub fn applied_index(&self) -> u64 {
        self.replica.commands.applied_index()
    }

    /// Returns the runs of a history that may contain rows of the snapshot in a range of buckets with event times up to
    /// `latest`. They may also contain later rows, which the matcher ignores.
    ///
    /// # Errors
    /// Returns an error if a segment is missing or damaged, or if the snapshot does not include the history.
    pub fn runs(&self, history: HistoryId, range: BucketRange, latest: TimestampUs) -> Result<HistoryRuns> {
        self.open(history, range, latest, |segment| segment)
    }

    /// Like [`Self::runs`], for a view whose reads are counted. For aggregates, these are the runs of their events.
    ///
    /// # Errors
    /// Those of [`Self::runs`].
    pub fn counted_runs(
        &self,
        plan: &ViewPlan,
        range: BucketRange,
        latest: TimestampUs,
        reads: &HistoryReads,
    ) -> Result<HistoryRuns> {
        let columns = plan.events.as_ref().map_or(&plan.features, |events| events.columns());
        self.open(plan.view.read_history(), range, latest, |segment| reads.of(&segment, columns))
    }

    /// Returns the ranges whose labels other nodes are to match with the rows of a history. `latest` returns the time of the latest label
    /// of a range, or `None` to leave the range out.
    pub fn ranges_elsewhere(
        &self,
        history: HistoryId,
        latest: impl Fn(BucketRange) -> Option<TimestampUs>,
    ) -> BucketRanges {
        self.replica.blobs.ranges_elsewhere(self.segments_of_tasks(history, latest))
    }

    /// Runs a task on another node for each range that [`Self::ranges_elsewhere`] returns. `task` builds one, or returns `None` if it
    /// would be too large. `take` reads its output. If that fails, the task is run again on another node.
    ///
    /// The ranges that the result lacks must be matched here.
    pub fn match_elsewhere<T>(
        &self,
        history: HistoryId,
        latest: impl Fn(BucketRange) -> Option<TimestampUs>,
        task: impl Fn(BucketRange) -> Option<MatchTask>,
        take: impl Fn(BucketRange, Vec<MatchedRows>) -> Result<T>,
    ) -> BTreeMap<BucketRange, T> {
        self.replica.blobs.match_elsewhere(self.segments_of_tasks(history, latest), task, take)
    }

    /// The segments of each range that can be a task of another node.
    fn segments_of_tasks(
        &self,
        history: HistoryId,
        latest: impl Fn(BucketRange) -> Option<TimestampUs>,
    ) -> RangeSegments {
        if !self.replica.blobs.has_remote_joins() {
            return RangeSegments::new();
        }
        let of_range = |range| {
            // An error comes again when the segments are opened here.
            let segments = self.segments(history, range, latest(range)?).ok()?;
            (!segments.is_empty()).then_some((range, segments))
        };
        BucketRange::all().filter_map(of_range).collect()
    }

    fn open(
        &self,
        history: HistoryId,
        range: BucketRange,
        latest: TimestampUs,
        run_of: impl Fn(Arc<Segment>) -> Arc<dyn RowSource>,
    ) -> Result<HistoryRuns> {
        // Only needed while opening. Open segments remain readable, however long a training set takes.
        let _opening = self.replica.blobs.pin();
        let open = |info: &SegmentInfo| Ok(run_of(self.replica.blobs.open_segment(info)?));
        self.segments(history, range, latest)?.iter().map(open).collect()
    }

    /// Describes the segments that [`Self::runs`] opens.
    ///
    /// # Errors
    /// Returns an error if the snapshot does not include the history.
    pub fn segments(
        &self,
        history: HistoryId,
        range: BucketRange,
        latest: TimestampUs,
    ) -> Result<Vec<SegmentInfo>> {
        let buckets = range.buckets();
        let is_wanted = |info: &&SegmentInfo| {
            info.first_bucket.0 < buckets.end
                && info.last_bucket.0 >= buckets.start
                && info.event_times.min <= latest
                && info.event_times.max >= self.earliest
                // A segment without commit times is damaged. It is included, so that opening it returns the error.
                && info.commit_times().is_none_or(|times| times.min <= self.at)
        };
        let rows = self.replica.rows();
        let Some(rows) = rows.history(history) else { return Ok(Vec::new()) };
        if rows.unsealed().any(|(_, run)| run.summary.first_commit <= self.at) {
            return Err(Error::Internal(format!("history {history} is not sealed up to {}", self.at)));
        }
        Ok(rows.sealed.values().map(|sealed| &sealed.segment).filter(is_wanted).cloned().collect())
    }
}
