//! Reads the latest rows of a large view run by run: it finds out which rows they are, and leaves them in the order of their files.

use std::ops::Range;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_segment::{
    matcher::RemainingEvents,
    merge::{CurrentRows, MarkedRows, Search},
    run::{RowSource, RunKeys},
    segment::{Segment, SegmentInfo},
    versions::RowOrder,
};
use lineate_types::{TimestampUs, limits};

use super::{STEP_ROWS, ShownColumns, UNMERGED_ROWS, ViewRows, WantedVersions};
use crate::Result;

/// The stored form of some columns, and segments with their places.
type StoredSegments = (SchemaRef, Vec<(usize, SegmentInfo)>);
/// Some buckets, and their wanted rows in each run.
type MarkedStep = (Range<u16>, Vec<MarkedRows>);

impl ViewRows {
    /// Finds the wanted rows of a range of buckets, in steps. Each step has the rows of every run, for [`Self::read_marked`]. Returns
    /// `None` unless the latest rows of all keys of a large view are wanted.
    pub fn mark_current<'a>(
        &'a self,
        current: &'a CurrentRows,
        buckets: Range<u16>,
    ) -> Option<impl Iterator<Item = Result<MarkedStep>> + 'a> {
        let (at, width) = (self.marked_at()?, self.step_buckets());
        let steps = (0..limits::BUCKETS).step_by(usize::from(width));
        let steps = steps.map(move |start| start.max(buckets.start)..(start + width).min(buckets.end));
        Some(steps.filter(|step| !step.is_empty()).map(move |step| self.mark_step(current, step, at)))
    }

    /// Like [`Self::whole_segments`], for the segments whose marked rows can be taken as they are stored. Returns `None` if
    /// [`Self::mark_current`] does.
    ///
    /// # Errors
    /// A column does not exist.
    pub fn marked_segments(&self, columns: &[usize]) -> Result<Option<StoredSegments>> {
        self.marked_at().map(|_| self.stored_segments(columns, |_| true)).transpose()
    }

    /// Reads marked rows of the run at a place, in batches of at most `batch_rows`. The columns are those of [`Self::read`].
    ///
    /// # Errors
    /// Those of [`Self::read`].
    pub fn read_marked(
        &self,
        place: usize,
        marked: MarkedRows,
        columns: &[usize],
        batch_rows: usize,
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let columns = ShownColumns::new(&self.view, columns, self.visibility.corrections.clone())?;
        self.read_marked_stored(place, marked, &columns.stored, batch_rows, |batch| {
            take(columns.show(batch)?)
        })
    }

    /// As [`Self::read_marked`], in columns as they are stored.
    pub(super) fn read_marked_stored(
        &self,
        place: usize,
        mut marked: MarkedRows,
        stored: &SchemaRef,
        batch_rows: usize,
        take: impl FnMut(&RecordBatch) -> Result<()>,
    ) -> Result<()> {
        match self.segments.get(place) {
            Some(segment) => marked.read(segment, stored, batch_rows, take),
            None => {
                let run = self.runs.get(place).expect("invariant: there are marks for each run");
                marked.gather(run.as_ref(), stored, batch_rows, take)
            }
        }
    }

    /// The time at which the latest rows are wanted, if it is worth marking them.
    fn marked_at(&self) -> Option<TimestampUs> {
        let WantedVersions::LatestAt(at) = self.versions else { return None };
        // Marks are kept for some of the runs, but only all of them tell which rows are late changes.
        if self.keys.is_some() || self.rows < UNMERGED_ROWS || self.visibility.may_hide_changes_at(at) {
            return None;
        }
        // A search marks the greatest row that is visible at one time.
        (self.read_time(at).known_by == at && !self.has_deleted_events()).then_some(at)
    }

    /// Whether the greatest row of a key can be a tombstone that leaves earlier events visible.
    fn has_deleted_events(&self) -> bool {
        let has_tombstones = |keys: &RunKeys| (0..keys.rows()).any(|entry| keys.is_deleted(entry));
        RemainingEvents::of(&self.view).is_some()
            && (self.segments.iter().any(|segment| segment.info().tombstones > 0)
                || self.in_memory.iter().any(|run| has_tombstones(run.run_keys().as_ref())))
    }

    /// The number of buckets in a step. It is a power of two, so that steps seldom change as rows are added, and end where the segments of
    /// large loads do.
    fn step_buckets(&self) -> u16 {
        let has_ranges = self.segments.iter().any(|segment| segment.info().bucket_range().is_some());
        let most = if has_ranges { limits::BUCKETS / limits::BUCKET_RANGES } else { limits::BUCKETS };
        let rows_per_bucket = (self.rows / u64::from(limits::BUCKETS)).max(1);
        1 << (STEP_ROWS / rows_per_bucket).clamp(1, u64::from(most)).ilog2()
    }

    fn mark_step(&self, current: &CurrentRows, buckets: Range<u16>, at: TimestampUs) -> Result<MarkedStep> {
        let (order, visibility, event_times) = (RowOrder::of(&self.view), &self.visibility, self.event_times);
        let segments: Vec<&Segment> = self.segments.iter().map(|segment| &**segment).collect();
        let others: Vec<&dyn RowSource> = self.in_memory.iter().map(|run| &**run as &dyn RowSource).collect();
        let search = Search { buckets: buckets.clone(), order, at, visibility, event_times };
        Ok((buckets, current.find(&search, &segments, &others)?))
    }
}
