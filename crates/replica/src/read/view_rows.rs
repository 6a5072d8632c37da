//! Reads the rows of a view up to a commit time, wherever they are: in segments, or in memory because they are not sealed yet.
//!
//! A [`Snapshot`](super::Snapshot) seals rows first, so that the lineage of what is made from them is recorded. Queries only read. So they
//! take the rows as they are, which changes nothing and works on every node of a cluster.

mod current;
mod dated;
mod keys;

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{FieldRef, Schema, SchemaRef},
};
use lineate_segment::{
    Rank, ValueRange,
    matcher::{ReadTime, RemainingEvents, Spine, Visibility},
    merge::{LatestRows, Scan, ScannedKeys},
    run::{KeyRef, OpenRun, RowSource, SortedRun, UnsortedRun},
    schema::COMMIT_TIME_COLUMN,
    segment::{ReadCounts, Segment, SegmentInfo, TimeRange},
    versions::{RowOrder, id_fields},
};
use lineate_state::rows::History;
use lineate_types::{Bucket, EntityKey, MatchMode, TimestampUs, ViewDefinition, Withdrawals, limits};

pub use self::{dated::date_late_changes, keys::key_columns};
use super::{HistoryRuns, RowRange, history::ShownColumns, late_change_rule::late_changes};
use crate::{Error, Result, replica::Replica};

/// Rows whose keys and times are read at a time, roughly.
const STEP_ROWS: u64 = 1024 * 1024;
/// How much larger the next step is, if the first one was small.
const STEP_GROWTH: u64 = 8;
/// Rows of some keys that are sorted while the rows in memory are locked.
const LOCKED_ROWS: usize = 16_384;
/// If all runs together have fewer rows, they are always merged. That takes little time, and keeps small results in the order of keys.
const UNMERGED_ROWS: u64 = 16_384;

/// Which rows of a view to read.
#[derive(Debug, Clone)]
pub struct WantedRows {
    /// Which versions of them.
    pub versions: WantedVersions,
    /// Their keys; `None` for all.
    pub keys: Option<Vec<EntityKey>>,
    /// Their event times.
    pub event_times: TimeRange,
}

impl WantedRows {
    /// All versions of all rows.
    pub const EVERYTHING: Self = Self {
        versions: WantedVersions::All,
        keys: None,
        event_times: TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX },
    };
}

/// Which versions of the rows of a key to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WantedVersions {
    /// All of them, with tombstones.
    All,
    /// The one that a lookup at this time returns, if there is one.
    LatestAt(TimestampUs),
}

/// Rows of a view that are open for reading. They stay readable, whatever happens to their segments.
#[derive(Clone)]
pub struct ViewRows {
    view: Arc<ViewDefinition>,
    versions: WantedVersions,
    keys: Option<Spine>,
    event_times: TimeRange,
    /// Rows with this commit time or an earlier one are not wanted.
    after: TimestampUs,
    /// Versions that were not visible at this time are not wanted.
    visible_at: Option<TimestampUs>,
    /// Set for a refresh. At its time, it sees the rows that were known by a later one.
    refresh: Option<ReadTime>,
    /// Whether only the version that counts is wanted of each event.
    has_events_once: bool,
    visibility: Visibility,
    runs: HistoryRuns,
    /// The first runs are these segments.
    segments: Vec<Arc<Segment>>,
    /// The other runs.
    in_memory: Vec<Arc<SortedRun>>,
    /// The rows of all runs, wanted or not.
    rows: u64,
}

/// What is known about some columns of [`ViewRows`] without reading segments. It covers all rows of their runs, wanted or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowStatistics {
    /// The number of rows.
    pub rows: u64,
    /// The approximate size of the columns in memory.
    pub bytes: u64,
    /// For each column, a range that contains all its values, if one is known.
    pub ranges: Vec<Option<ValueRange>>,
}

/// The rows of a run in memory, taken while it was locked.
enum Unsealed {
    Sorted(SortedRun),
    Unsorted(UnsortedRun),
}

/// The reason to stop before the last row.
enum Ended {
    /// There are as many rows as were asked for.
    Enough,
    Failed(Error),
}

type Reading = std::result::Result<(), Ended>;

impl ViewRows {
    /// Opens the wanted rows that were committed up to a time. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn open(
        replica: &Replica,
        view: Arc<ViewDefinition>,
        up_to: TimestampUs,
        wanted: WantedRows,
        reads: &Arc<ReadCounts>,
    ) -> Result<Self> {
        Self::open_committed(replica, view, TimestampUs::MIN, up_to, wanted, reads, &|_| true)
    }

    /// Like [`Self::open`], for a caller that can rule out segments. Those stay closed.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn open_among(
        replica: &Replica,
        view: Arc<ViewDefinition>,
        up_to: TimestampUs,
        wanted: WantedRows,
        may_have_rows: &dyn Fn(&SegmentInfo) -> bool,
    ) -> Result<Self> {
        Self::open_committed(replica, view, TimestampUs::MIN, up_to, wanted, &Arc::default(), may_have_rows)
    }

    /// Opens all versions of the rows that were committed within the time of a range. [`Self::read`] selects its buckets. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn open_range(replica: &Replica, view: Arc<ViewDefinition>, range: &RowRange) -> Result<Self> {
        let (wanted, reads) = (WantedRows::EVERYTHING, Arc::default());
        Self::open_committed(replica, view, range.after, range.up_to, wanted, &reads, &|_| true)
    }

    fn open_committed(
        replica: &Replica,
        view: Arc<ViewDefinition>,
        after: TimestampUs,
        up_to: TimestampUs,
        wanted: WantedRows,
        reads: &Arc<ReadCounts>,
        may_have_rows: &dyn Fn(&SegmentInfo) -> bool,
    ) -> Result<Self> {
        let WantedRows { versions, keys, event_times } = wanted;
        let keys = keys.map(|keys| spine_of(&keys)).transpose()?;
        let late_changes = late_changes(&replica.meta(), &view, view.revision);
        let visibility = Visibility {
            late_changes,
            mode: view.default_mode(),
            default_mode: view.default_mode(),
            snapshot: up_to,
            ttl: view.ttl,
            corrections: replica.commands.clock_corrections(),
            withdrawals: replica.meta().withdrawn(view.recorded_history()).until(up_to),
        };
        let mut opened = Self {
            view,
            versions,
            keys,
            event_times,
            after,
            visible_at: None,
            refresh: None,
            has_events_once: false,
            visibility,
            runs: Vec::new(),
            segments: Vec::new(),
            in_memory: Vec::new(),
            rows: 0,
        };
        // Only needed while opening: open segments remain readable.
        let opening = replica.blobs.pin();
        let (segments, unsealed) = match replica.rows().history(opened.view.history) {
            Some(history) => (opened.wanted_segments(history), opened.unsealed(history)?),
            None => return Ok(opened),
        };
        for info in &segments {
            if !may_have_rows(info) {
                continue;
            }
            let segment = Arc::new(replica.blobs.open_segment(info)?.counting(reads));
            opened.rows += info.rows;
            opened.runs.push(segment.clone());
            opened.segments.push(segment);
        }
        drop(opening);
        for run in unsealed {
            let run = Arc::new(match run {
                Unsealed::Sorted(run) => run,
                Unsealed::Unsorted(run) => run.sort()?,
            });
            opened.rows += run.rows() as u64;
            opened.runs.push(run.clone());
            opened.in_memory.push(run);
        }
        Ok(opened)
    }

    /// Leaves out the versions that a refresh does not see. The latest rows must be wanted for no later time.
    ///
    /// For a refresh that sees only what was known at its own time, the rows of a derived view count from their event time. They are
    /// committed after it, so a chain of derived views would otherwise lag one period at each step.
    #[must_use]
    pub fn for_refresh(mut self, time: ReadTime) -> Self {
        if self.view.derived().is_some() && time.known_by == time.at {
            self.visibility.mode = MatchMode::Event;
        }
        Self { visible_at: Some(time.at), refresh: Some(time), ..self }
    }

    /// Leaves out the versions that a label at this time does not see in a mode; `None` means the default one.
    #[must_use]
    pub fn seen_at(mut self, at: TimestampUs, mode: Option<MatchMode>) -> Self {
        let visibility = &mut self.visibility;
        visibility.mode = mode.unwrap_or(visibility.default_mode);
        if visibility.mode == MatchMode::Served {
            // Rows were served until they were withdrawn.
            visibility.withdrawals = visibility.withdrawals.until(visibility.corrections.commit_time_at(at));
        }
        self.visibility = self.visibility.at_time(at);
        Self { visible_at: Some(at), ..self }
    }

    /// Of [`WantedVersions::All`], keeps only the version of each event that counts at a time.
    #[must_use]
    pub fn events_at(self, at: TimestampUs) -> Self {
        Self { visible_at: Some(at), has_events_once: true, ..self }
    }

    /// Leaves out these rows, instead of those that were withdrawn up to the commit time of the last wanted ones.
    #[must_use]
    pub fn without(mut self, withdrawals: Withdrawals) -> Self {
        self.visibility.withdrawals = withdrawals;
        self
    }

    /// Returns a visibility that hides the late changes of some of the wanted keys until their commit. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub fn find_late_changes<'k>(
        &self,
        visibility: &Visibility,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Result<Visibility> {
        let mut keys: Vec<KeyRef<'_>> =
            keys.map(|bytes| KeyRef { bucket: Bucket::of_key(bytes), bytes }).collect();
        keys.sort_unstable();
        keys.dedup();
        let runs: Vec<&dyn RowSource> = self.runs.iter().map(AsRef::as_ref).collect();
        Ok(visibility.with_late_changes(&runs, &keys)?)
    }

    /// The segments that may have wanted rows.
    fn wanted_segments(&self, history: &History) -> Vec<SegmentInfo> {
        let buckets: Option<BTreeSet<Bucket>> =
            self.keys.as_ref().map(|spine| spine.keys().iter().map(|key| key.bucket).collect());
        let is_wanted = |info: &&SegmentInfo| {
            // A lookup returns the row with the greatest event time, so a later row can hide earlier ones, but not the other way.
            let is_early_enough = match self.versions {
                WantedVersions::All => info.event_times.min <= self.event_times.max,
                WantedVersions::LatestAt(_) => true,
            };
            is_early_enough
                && info.event_times.max >= self.event_times.min
                // A segment without commit times is damaged. It is included, so that opening it returns the error.
                && info
                    .commit_times()
                    .is_none_or(|times| times.min <= self.visibility.snapshot && self.after < times.max)
                && buckets.as_ref().is_none_or(|buckets| {
                    buckets.range(info.first_bucket..=info.last_bucket).next().is_some()
                })
        };
        history.sealed.values().map(|sealed| &sealed.segment).filter(is_wanted).cloned().collect()
    }

    /// The runs in memory. Their rows are sorted later, without the lock, unless only few of them are wanted.
    fn unsealed(&self, history: &History) -> Result<Vec<Unsealed>> {
        let runs = history.unsealed().map(|(_, run)| run);
        let runs = runs.filter(|run| run.summary.first_commit <= self.visibility.snapshot);
        let few_keys = self.keys.as_ref().filter(|spine| spine.keys().len() <= limits::LOAD_KEYS);
        let take = |run: &OpenRun| -> Result<Unsealed> {
            let sorted = few_keys.map(|spine| run.sort_keys(spine.keys().iter(), LOCKED_ROWS)).transpose()?;
            Ok(sorted.flatten().map_or_else(|| Unsealed::Unsorted(run.unsorted()), Unsealed::Sorted))
        };
        runs.map(|run| take(&run.rows)).collect()
    }

    /// The view.
    pub(super) fn view(&self) -> &ViewDefinition {
        &self.view
    }

    /// The rows that are left out.
    pub(super) fn withdrawals(&self) -> &Withdrawals {
        &self.visibility.withdrawals
    }

    /// The runs that have the wanted rows, and others. Some of those may have been committed later.
    pub fn runs(&self) -> &HistoryRuns {
        &self.runs
    }

    /// The runs that may have rows in a range of buckets, end exclusive.
    pub fn runs_in(&self, buckets: &Range<u16>) -> HistoryRuns {
        let overlaps =
            |info: &SegmentInfo| info.first_bucket.0 < buckets.end && buckets.start <= info.last_bucket.0;
        let is_wanted =
            |place: usize| self.segments.get(place).is_none_or(|segment| overlaps(segment.info()));
        let runs = self.runs.iter().enumerate().filter(|(place, _)| is_wanted(*place));
        runs.map(|(_, run)| run.clone()).collect()
    }

    /// The runs that may have rows that were committed after a time.
    pub fn runs_after(&self, time: TimestampUs) -> HistoryRuns {
        let is_later = |segment: Option<&Arc<Segment>>| {
            segment.and_then(|segment| segment.info().commit_times()).is_none_or(|times| times.max > time)
        };
        let runs = self.runs.iter().enumerate().filter(|(place, _)| is_later(self.segments.get(*place)));
        runs.map(|(_, run)| run.clone()).collect()
    }

    /// Returns the statistics of some columns, given as for [`Self::read`]. Reads the rows in memory, but only the footers of segments.
    ///
    /// # Errors
    /// A column does not exist.
    pub fn statistics(&self, columns: &[usize]) -> Result<RowStatistics> {
        let stored = ShownColumns::new(&self.view, columns, self.visibility.corrections.clone())?.stored;
        let sealed = self.segments.iter().map(|segment| (segment.info().rows, segment.row_bytes(&stored)));
        let unsealed = self.in_memory.iter().map(|run| (run.rows() as u64, run.row_bytes(&stored)));
        let bytes = sealed.chain(unsealed).map(|(rows, row_bytes)| rows.saturating_mul(row_bytes as u64));
        let ranges = stored.fields().iter().map(|field| self.value_range(field));
        Ok(RowStatistics {
            rows: self.rows,
            bytes: bytes.fold(0, u64::saturating_add),
            ranges: ranges.collect::<Result<_>>()?,
        })
    }

    /// Returns the range of a stored column over all runs, or `None` if that of a run is unknown.
    fn value_range(&self, field: &FieldRef) -> Result<Option<ValueRange>> {
        // Commit times are shown as times of day, which can differ from the stored ones.
        if !ValueRange::exists_for(field.data_type()) || field.name() == COMMIT_TIME_COLUMN {
            return Ok(None);
        }
        let mut range = ValueRange::EMPTY;
        for segment in &self.segments {
            let Some(of_segment) = segment.value_range(field) else { return Ok(None) };
            range = range.union(of_segment);
        }
        let schema = Arc::new(Schema::new(vec![field.clone()]));
        for run in &self.in_memory {
            // A run has at most `u32::MAX` rows.
            let rows: Vec<u32> = (0..run.rows() as u32).collect();
            range = range.union(ValueRange::of(run.gather(&rows, &schema)?.column(0).as_ref())?);
        }
        Ok(Some(range))
    }

    /// Reads the rows of a range of buckets, at most `limit`. If only some keys are wanted, the range must have all buckets. The
    /// columns are positions in [`ranked_history_schema`](super::ranked_history_schema). `take` gets some megabytes at a time, and now
    /// and then no rows, so that it can end the reading with an error.
    ///
    /// # Errors
    /// A segment is damaged, a column does not exist, or `take` fails.
    pub fn read(
        &self,
        buckets: Range<u16>,
        columns: &[usize],
        limit: Option<usize>,
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let columns = ShownColumns::new(&self.view, columns, self.visibility.corrections.clone())?;
        self.read_stored(buckets, &columns.stored, limit, |batch| take(columns.show(batch)?))
    }

    /// Reads a share of the rows in any order. If the ranges of some calls have each bucket once, these calls return each row once, though
    /// not always with the range of its bucket. Faster than [`Self::read`], because segments of which all rows are wanted are not merged.
    /// These come in batches of at most `batch_rows`. `except` has places of [`Self::whole_segments`] that the caller reads itself.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    pub fn read_share(
        &self,
        buckets: Range<u16>,
        columns: &[usize],
        batch_rows: usize,
        except: &BTreeSet<usize>,
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let columns = ShownColumns::new(&self.view, columns, self.visibility.corrections.clone())?;
        let mut take = |batch: &RecordBatch| take(columns.show(batch)?);
        let mut merged: Vec<&dyn RowSource> = Vec::new();
        for (place, run) in self.runs.iter().enumerate() {
            match self.segments.get(place) {
                Some(segment) if except.contains(&place) || self.is_withdrawn(segment) => {}
                Some(segment) if self.is_read_whole(segment.info()) => {
                    let rows = segment.info().share_of(&buckets);
                    segment.read_rows(rows, &columns.stored, batch_rows, &mut take)?;
                }
                _ => merged.push(run.as_ref()),
            }
        }
        self.merge(&merged, buckets, &columns.stored, None, take)
    }

    /// Returns the stored form of some columns, and the segments whose rows can be taken as they are stored, each with its place.
    ///
    /// # Errors
    /// A column does not exist.
    pub fn whole_segments(&self, columns: &[usize]) -> Result<(SchemaRef, Vec<(usize, SegmentInfo)>)> {
        self.stored_segments(columns, |info| self.is_read_whole(info))
    }

    /// Returns the stored form of some columns, and some segments with their places. There are none if a column has to be converted.
    fn stored_segments(
        &self,
        columns: &[usize],
        is_wanted: impl Fn(&SegmentInfo) -> bool,
    ) -> Result<(SchemaRef, Vec<(usize, SegmentInfo)>)> {
        let corrections = &self.visibility.corrections;
        let stored = ShownColumns::new(&self.view, columns, corrections.clone())?.stored;
        let is_converted = !corrections.is_empty() && stored.column_with_name(COMMIT_TIME_COLUMN).is_some();
        let segments = self.segments.iter().map(|segment| segment.info()).enumerate();
        let wanted = segments.filter(|(_, info)| !is_converted && is_wanted(info));
        Ok((stored, wanted.map(|(place, info)| (place, info.clone())).collect()))
    }

    /// Whether all rows of a segment are wanted, and the history is too large to merge it needlessly.
    fn is_read_whole(&self, segment: &SegmentInfo) -> bool {
        let is_committed = |times: TimeRange| self.after < times.min && times.max <= self.visibility.snapshot;
        self.rows >= UNMERGED_ROWS
            && self.versions == WantedVersions::All
            && !self.has_events_once
            && self.keys.is_none()
            && self.event_times.min <= segment.event_times.min
            && segment.event_times.max <= self.event_times.max
            && segment.commit_times().is_some_and(is_committed)
            && !segment.has_withdrawn(&self.visibility.withdrawals)
            && self
                .visible_at
                .is_none_or(|at| !self.visibility.uses_created_time() && segment.event_times.max <= at)
    }

    fn is_withdrawn(&self, segment: &Segment) -> bool {
        segment.info().is_withdrawn(&self.visibility.withdrawals)
    }

    /// As [`Self::read`], in columns as they are stored.
    pub(super) fn read_stored(
        &self,
        buckets: Range<u16>,
        schema: &SchemaRef,
        limit: Option<usize>,
        take: impl FnMut(&RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let is_wanted =
            |place: usize| self.segments.get(place).is_none_or(|segment| !self.is_withdrawn(segment));
        let runs = self.runs.iter().enumerate().filter(|(place, _)| is_wanted(*place));
        let runs: Vec<&dyn RowSource> = runs.map(|(_, run)| run.as_ref()).collect();
        self.merge(&runs, buckets, schema, limit, take)
    }

    /// Reads the wanted rows of some runs in the order of their keys.
    fn merge(
        &self,
        runs: &[&dyn RowSource],
        buckets: Range<u16>,
        schema: &SchemaRef,
        limit: Option<usize>,
        mut take: impl FnMut(&RecordBatch) -> Result<()>,
    ) -> Result<()> {
        if limit == Some(0) {
            return Ok(());
        }
        let mut left = limit.unwrap_or(usize::MAX);
        let mut take = |batch: &RecordBatch| -> Reading {
            let rows = batch.num_rows().min(left);
            left -= rows;
            take(&batch.slice(0, rows))?;
            if left == 0 { Err(Ended::Enough) } else { Ok(()) }
        };
        let nothing = RecordBatch::new_empty(schema.clone());
        let first_rows = limit.unwrap_or(usize::MAX);
        let scan = |keys| Scan { runs, keys, schema, first_rows };
        let read = match &self.keys {
            Some(keys) => self.scan(&scan(ScannedKeys::Listed(keys)), &mut take),
            None => self.steps(buckets, limit).try_for_each(|buckets| {
                self.scan(&scan(ScannedKeys::Buckets(buckets)), &mut take)?;
                take(&nothing)
            }),
        };
        match read {
            Ok(()) | Err(Ended::Enough) => Ok(()),
            Err(Ended::Failed(error)) => Err(error),
        }
    }

    fn scan(&self, scan: &Scan<'_>, take: &mut impl FnMut(&RecordBatch) -> Reading) -> Reading {
        let dated = self.may_hide_changes().then(|| scan.find_late_changes(&self.visibility)).transpose()?;
        let visibility = dated.as_ref().unwrap_or(&self.visibility);
        match self.versions {
            WantedVersions::All => {
                let is_wanted = |rank: &Rank| self.wants_version(rank, visibility);
                if self.has_events_once {
                    // All versions of an event have the same event time, so a range of times has all of them or none.
                    // Without an identity, the key and the event time identify a row.
                    let ids =
                        if self.view.identity.is_some() { id_fields(&self.view) } else { Some(Vec::new()) };
                    let ids = ids.map(|fields| Arc::new(Schema::new(fields)));
                    return scan.events(ids.as_ref(), &visibility.corrections, is_wanted, take);
                }
                scan.versions(|_, rank| is_wanted(rank), take)
            }
            WantedVersions::LatestAt(at) => {
                let (order, events) = (RowOrder::of(&self.view), RemainingEvents::of(&self.view));
                let wanted =
                    LatestRows { order, time: self.read_time(at), visibility, events: events.as_ref() };
                scan.latest(&wanted, |rank| self.is_in_time(rank), take)
            }
        }
    }

    /// Whether the late changes of the scanned keys must be found first.
    fn may_hide_changes(&self) -> bool {
        let seen_at = match self.versions {
            WantedVersions::All => self.visible_at,
            WantedVersions::LatestAt(at) => Some(at),
        };
        seen_at.is_some_and(|at| self.visibility.may_hide_changes_at(at))
    }

    /// What is visible at a time. If the query of a refresh names an earlier time than its own, it asks for what was known then.
    fn read_time(&self, at: TimestampUs) -> ReadTime {
        self.refresh.filter(|refresh| refresh.at == at).unwrap_or(ReadTime::at(at))
    }

    fn is_in_time(&self, rank: &Rank) -> bool {
        self.event_times.min <= rank.event_time && rank.event_time <= self.event_times.max
    }

    /// Whether a row is one of [`WantedVersions::All`].
    fn wants_version(&self, rank: &Rank, visibility: &Visibility) -> bool {
        self.after < rank.commit_time
            && visibility.includes(rank.commit_time)
            && self.is_in_time(rank)
            && self.visible_at.is_none_or(|at| self.read_time(at).sees(rank, visibility))
    }

    /// Splits a range so that the keys and times of each step take little memory. If few rows are enough, the first steps are small.
    fn steps(&self, buckets: Range<u16>, limit: Option<usize>) -> impl Iterator<Item = Range<u16>> {
        let rows_per_bucket = (self.rows / u64::from(limits::BUCKETS)).max(1);
        let mut rows = limit.map_or(STEP_ROWS, |limit| STEP_ROWS.min(limit as u64));
        let Range { mut start, end } = buckets;
        std::iter::from_fn(move || {
            let buckets = u16::try_from(rows / rows_per_bucket).unwrap_or(u16::MAX).max(1);
            let step = start..start.saturating_add(buckets).min(end);
            start = step.end;
            rows = rows.saturating_mul(STEP_GROWTH).min(STEP_ROWS);
            (!step.is_empty()).then_some(step)
        })
    }
}

/// Some keys in the order of runs.
fn spine_of(keys: &[EntityKey]) -> Result<Spine> {
    let keys: Vec<Option<EntityKey>> = keys.iter().cloned().map(Some).collect();
    Ok(Spine::new(&keys, &vec![TimestampUs::MAX; keys.len()])?)
}

impl From<Error> for Ended {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<lineate_segment::Error> for Ended {
    fn from(error: lineate_segment::Error) -> Self {
        Self::Failed(error.into())
    }
}
