//! Dates a load after it is sorted into segments. Only its keys that collide with stored rows are read again.
//!
//! Segments of other event times are not opened, so a load of a new period reads none.

use std::{ops::Range, sync::Arc};

use foldhash::HashSet;
use lineate_segment::{
    Rank,
    merge::ScannedKeys,
    run::KeyRef,
    segment::{SegmentInfo, TimeRange},
};
use lineate_types::{TimestampUs, ViewDefinition, limits};

use super::{
    Dater, Edits, LONGEST_WRITE, NamedRows, Sender, Sending,
    search::{scan_runs, searched_views},
};
use crate::{
    Cancellation, Error, Result,
    read::{
        HistoryRuns, ViewRows, WantedRows,
        pending::{
            load_step::{LoadStep, MOST_STEP_ROWS, steps},
            open, overlapping, ranks_of,
        },
    },
};

/// The commit time that marks the rows of the load.
pub(super) const PENDING: TimestampUs = TimestampUs(0);
/// The rows whose versions are searched at a time, roughly.
const SEARCHED_ROWS: usize = 128 * 1024;
/// The most edits of a load. They take 40 bytes each.
const MOST_EDITS: usize = 10_000_000;

impl Dater<'_> {
    /// Dates the rows in some uncommitted segments. Their positions are their ordinals. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged, the load changes too many rows, or the caller disconnected.
    pub fn date_load(
        &self,
        segments: &[SegmentInfo],
        sending: Sending,
        cancellation: &Cancellation,
    ) -> Result<Edits> {
        let mut edits = Edits::default();
        let Some(period) = period_of(segments) else { return Ok(edits) };
        let stored =
            if self.has_unique_ids { Vec::new() } else { self.open_rivals(segments, period, sending.1)? };
        let orders_own_rows = self.may_order_own_rows(segments, sending);
        let mut stored_rows = 0;
        for rows in &stored {
            stored_rows += rows.statistics(&[])?.rows;
        }
        let loaded_rows: u64 = segments.iter().map(|info| info.rows).sum();
        let mut open_segments: Vec<&SegmentInfo> = Vec::new();
        let mut loaded = HistoryRuns::new();
        for buckets in steps(0..limits::BUCKETS, stored_rows + loaded_rows) {
            cancellation.check()?;
            let of_step = overlapping(segments, &buckets);
            let rivals: HistoryRuns = stored.iter().flat_map(|rows| rows.runs_in(&buckets)).collect();
            if of_step.is_empty() || (rivals.is_empty() && !self.has_unique_ids && !orders_own_rows) {
                continue;
            }
            if of_step != open_segments {
                loaded.clear();
                loaded.extend(open(self.replica, &of_step, PENDING)?);
                open_segments = of_step;
            }
            let mut keys = match (self.has_unique_ids, loaded_rows < stored_rows) {
                (true, _) => None,
                (false, true) => colliding_keys(&loaded, &rivals, &buckets)?,
                (false, false) => colliding_keys(&rivals, &loaded, &buckets)?,
            };
            if orders_own_rows {
                keys = keys.zip(keys_with_versions(&loaded, &buckets)?).map(|(one, other)| &one | &other);
            }
            if keys.as_ref().is_none_or(|keys| !keys.is_empty()) {
                self.date_keys(&loaded, buckets, keys.as_ref(), sending, &mut edits)?;
            }
        }
        edits.sort();
        Ok(edits)
    }

    /// Whether a load can have live rows that only their stated times put in order. Their created times are empty, or were ahead when the
    /// load began.
    fn may_order_own_rows(&self, loaded: &[SegmentInfo], (sent, sender): Sending) -> bool {
        let began = sent.saturating_sub(LONGEST_WRITE);
        let may_be_live = |info: &SegmentInfo| info.created_times.is_none_or(|times| times.min > began);
        self.schema.stated_time().is_some()
            && (self.replaces_live_load(sender) || loaded.iter().any(may_be_live))
    }

    /// Opens the stored and held rows of a period, without the segments that have no rival of a loaded row.
    fn open_rivals(
        &self,
        loaded: &[SegmentInfo],
        period: TimeRange,
        sender: Sender,
    ) -> Result<Vec<ViewRows>> {
        // Rows that were known before all loaded ones are only earlier versions. They matter if a loaded time could pass for
        // one that the store has set.
        let (created, now) =
            (|| loaded.iter().filter_map(|info| info.created_times), self.replica.commands.now());
        let earliest = created().map(|times| times.min).fold(now, Ord::min);
        let may_look_dated = created().any(|times| self.believes_mark(times.max, now));
        // A live row has no created time, but it can repair an earlier version, or state an earlier time than that.
        let may_meet_earlier =
            self.view.can_be_live() && (sender == Sender::Repair || self.schema.stated_time().is_some());
        let may_collide = |info: &SegmentInfo| {
            let Some(commits) = info.commit_times() else { return true };
            let is_replaced = self.replaced.has_all(commits.min, commits.max);
            let is_earlier =
                commits.max < earliest && info.created_times.is_none_or(|times| times.max < earliest);
            !is_replaced && (may_look_dated || may_meet_earlier || !is_earlier)
        };
        let views: Vec<ViewDefinition> = searched_views(&self.replica.meta(), self.view).cloned().collect();
        let open_view = |view: ViewDefinition| {
            let wanted = WantedRows { event_times: period, ..WantedRows::EVERYTHING };
            ViewRows::open_among(self.replica, Arc::new(view), TimestampUs::MAX, wanted, &may_collide)
        };
        views.into_iter().map(open_view).collect()
    }

    /// Dates the loaded rows of some keys in a range of buckets. `None` stands for all keys.
    fn date_keys(
        &self,
        loaded: &HistoryRuns,
        buckets: Range<u16>,
        keys: Option<&HashSet<Vec<u8>>>,
        sending: Sending,
        edits: &mut Edits,
    ) -> Result<()> {
        let mut waiting = NamedRows::new();
        let is_wanted = |key: KeyRef<'_>, _: &Rank| keys.is_none_or(|keys| keys.contains(key.bytes));
        scan_runs(loaded, ScannedKeys::Buckets(buckets), self.schema, is_wanted, |rows| {
            let ranks = ranks_of(rows, self.schema);
            for (name, row) in self.named_rows(rows, |row| Some((ranks[row].ordinal, sending)))? {
                // Rows come by key and event time. Only a very frequent key is divided.
                let is_due = waiting.last().is_some_and(|(last, _)| match last.key == name.key {
                    true => waiting.len() >= MOST_STEP_ROWS / 2 && last.event_time != name.event_time,
                    false => waiting.len() >= SEARCHED_ROWS,
                });
                if is_due {
                    self.date_named(std::mem::take(&mut waiting), edits)?;
                }
                waiting.push((name, row));
            }
            self.check_size(waiting.len(), edits)
        })?;
        self.date_named(waiting, edits)?;
        self.check_size(0, edits)
    }

    fn check_size(&self, waiting: usize, edits: &Edits) -> Result<()> {
        if waiting <= MOST_STEP_ROWS && edits.actions.len() <= MOST_EDITS {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "a load can date {MOST_EDITS} rows of `{}`, and compare {MOST_STEP_ROWS} rows of one key; divide its rows among several loads",
            self.view.name
        )))
    }
}

/// The keys of which two sides have a row with the same event time. `None` if they have too many rows to tell.
fn colliding_keys(
    smaller: &HistoryRuns,
    larger: &HistoryRuns,
    buckets: &Range<u16>,
) -> Result<Option<HashSet<Vec<u8>>>> {
    let Some(first) = LoadStep::read(smaller, buckets, None)? else { return Ok(None) };
    let keys = first.keys();
    if keys.is_empty() {
        return Ok(Some(HashSet::default()));
    }
    let Some(second) = LoadStep::read(larger, buckets, Some(keys.as_slice()))? else { return Ok(None) };
    Ok(Some(first.keys_colliding_with(&second).into_iter().map(|key| key.bytes.to_vec()).collect()))
}

/// The keys that have several rows with one event time. `None` if there are too many rows to tell.
fn keys_with_versions(runs: &HistoryRuns, buckets: &Range<u16>) -> Result<Option<HashSet<Vec<u8>>>> {
    let Some(step) = LoadStep::read(runs, buckets, None)? else { return Ok(None) };
    Ok(Some(step.keys_with_repeated_times().into_iter().map(|key| key.bytes.to_vec()).collect()))
}

pub(super) fn period_of(segments: &[SegmentInfo]) -> Option<TimeRange> {
    let times = || segments.iter().map(|info| info.event_times);
    Some(TimeRange { min: times().map(|range| range.min).min()?, max: times().map(|range| range.max).max()? })
}
