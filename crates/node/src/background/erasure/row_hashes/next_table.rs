//! Computes the next row table of a history (`docs/design/erasure-and-backup.md#row-tables`).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use lineate_ledger::row_table::{HashOrigin, PlaceSpans, RowTableEntry, RowTablePage};
use lineate_replica::{Cancellation, Replica};
use lineate_segment::{Rank, run::RowSource, segment::SegmentInfo};
use lineate_state::command::{RowTable, RowTableChange};
use lineate_types::{Hash, HistoryId, TimestampUs};

use super::{
    CHANGED, Fault, HashedRows, Opened, Recorded, RowHashes, RowsOfKeys, stored_table::OpenedRowTable,
    unless_damaged,
};
use crate::{Result, api::OnProgress, work::low_priority::spawn_low_priority};

/// The rows that a history is about to lose.
pub(super) enum LeavingRows {
    /// Those of some keys, with their number in each load and seal.
    Erased { rows: RowsOfKeys, losing: BTreeMap<Hash, u64> },
    /// Those with an event time before `before` that were committed up to `up_to`.
    Expired { before: TimestampUs, up_to: TimestampUs },
    /// None: an operator asks for the hashes that are missing.
    Nothing,
}

/// A row table whose pages are not stored yet.
pub(super) struct NextRowTable {
    pub(super) change: RowTableChange,
    pub(super) pages: Vec<Vec<u8>>,
    /// Whether it says anything else than the stored one.
    pub(super) differs: bool,
    pub(super) report: HashedRows,
}

/// A row table that is being changed.
struct TableBuilder {
    old: OpenedRowTable,
    leaving: Arc<LeavingRows>,
    /// The places of all loads and seals of the history, ascending.
    places: Vec<u64>,
    /// Rows that were committed up to this time may have expired without being counted.
    uncounted_up_to: Option<TimestampUs>,
    entries: BTreeMap<u64, RowTableEntry>,
    /// The places of those that lose their last row now.
    emptied: BTreeSet<u64>,
    /// The places of those that lose erased rows now.
    erased: BTreeSet<u64>,
    report: HashedRows,
}

/// The rows of a load or seal that were found in segments.
#[derive(Clone, Copy, Default)]
struct FoundRows {
    all: u64,
    staying: u64,
    /// Whether a segment that cannot be read may have more.
    may_be_more: bool,
}

/// The commit times of some segments: each first one, ascending, with the greatest last one up to there.
struct CommitRanges(Vec<(TimestampUs, TimestampUs)>);

impl LeavingRows {
    pub(super) fn contains(&self, key: &[u8], rank: &Rank) -> bool {
        match self {
            Self::Erased { rows, .. } => rows.contains(key, rank),
            Self::Expired { .. } => self.expires(rank.event_time, rank.commit_time),
            Self::Nothing => false,
        }
    }

    fn expires(&self, event_time: TimestampUs, commit_time: TimestampUs) -> bool {
        matches!(self, Self::Expired { before, up_to } if event_time < *before && commit_time <= *up_to)
    }

    fn erased_from(&self, record: &Hash) -> u64 {
        match self {
            Self::Erased { losing, .. } => losing.get(record).copied().unwrap_or_default(),
            Self::Expired { .. } | Self::Nothing => 0,
        }
    }
}

impl RowHashes {
    /// Computes the table that a history has once some rows have left. The caller holds the lock of the compactor.
    pub(super) async fn next_table(
        &self,
        history: HistoryId,
        leaving: LeavingRows,
        progress: &OnProgress,
        stop: &Cancellation,
    ) -> Result<NextRowTable> {
        // Choose the loads and seals that may change. Not with low priority, because it locks the records and the rows.
        let replica = self.replica.clone();
        let choosing = tokio::task::spawn_blocking(move || TableBuilder::begin(&replica, history, leaving));
        let (mut builder, chosen) = choosing.await??;
        let mut opened = self.open(history, chosen, |_| true).await?;

        // Count their rows, which needs only the key indexes.
        let counting_stop = stop.clone();
        let counting = spawn_low_priority(move || -> Result<(TableBuilder, Opened)> {
            let found = count_rows(&opened, &builder.leaving, &counting_stop)?;
            for group in &mut opened.groups {
                group.records.retain_mut(|recorded| {
                    let rows = found.get(&recorded.place).copied().unwrap_or_default();
                    builder.note_count(recorded, rows)
                });
            }
            opened.groups.retain(|group| !group.records.is_empty());
            Ok((builder, opened))
        });
        let (mut builder, opened) = counting.await??;

        // Hash those that lose some rows, and keep others.
        for (recorded, outcome) in opened.hash(Some(builder.leaving.clone()), progress, stop).await? {
            builder.report.add(&recorded, &outcome);
            let Some(entry) = builder.entries.get_mut(&recorded.place) else { continue };
            match outcome {
                Ok(digests) if digests.staying.rows == entry.rows => entry.hash = Some(digests.staying.hash),
                Err(Fault::Changed) => entry.origin = HashOrigin::Changed,
                _ => {}
            }
            if entry.hash.is_none() {
                tracing::warn!(record = recorded.title.as_str(), "the remaining rows get no hash");
            }
        }
        Ok(tokio::task::spawn_blocking(move || builder.finish()).await?)
    }
}

impl TableBuilder {
    /// Also returns the records whose rows must be counted.
    fn begin(replica: &Replica, history: HistoryId, leaving: LeavingRows) -> Result<(Self, Vec<Hash>)> {
        let old = OpenedRowTable::read(replica, history)?;
        let arrivals = replica.meta().row_arrivals(history);
        let removal = replica.rows().history(history).and_then(|rows| rows.removal);
        let segments: Vec<SegmentInfo> = {
            let rows = replica.rows();
            let sealed = rows.history(history).into_iter().flat_map(|rows| rows.sealed.values());
            sealed.map(|run| run.segment.clone()).collect()
        };
        let commits = |info: &SegmentInfo| {
            info.commit_times().map_or((TimestampUs::MIN, TimestampUs::MAX), |times| (times.min, times.max))
        };
        let with_old_rows =
            segments.iter().filter(|info| leaving.expires(info.event_times.min, commits(info).1));
        let with_old_rows = CommitRanges::of(with_old_rows.map(commits).collect());
        let staying = segments.iter().filter(|info| !leaving.expires(info.event_times.max, commits(info).1));
        let staying = CommitRanges::of(staying.map(commits).collect());

        // Below level 16, a retention wrote no table. The first table makes up for that, and so does an operator's request.
        let is_requested = matches!(leaving, LeavingRows::Nothing);
        let counts_again = is_requested || replica.meta().row_table(history).is_none();
        let mut builder = Self {
            leaving: Arc::new(leaving),
            places: arrivals.iter().map(|arrival| arrival.place).collect(),
            uncounted_up_to: if counts_again { removal.map(|removal| removal.up_to) } else { None },
            entries: BTreeMap::new(),
            emptied: BTreeSet::new(),
            erased: BTreeSet::new(),
            report: HashedRows::default(),
            old,
        };
        let mut chosen = Vec::new();
        for arrival in arrivals {
            let place = arrival.place;
            if builder.old.table.emptied.contains(place) {
                continue;
            }
            let meta = replica.meta();
            let entry = builder.old.entry(place, || meta.remaining_rows(&arrival.record));
            builder.entries.extend(entry.map(|entry| (place, entry)));
            let has_erasures = meta.erased_rows(&arrival.record) > 0;
            let may_lack_hash = entry.map_or(has_erasures, |entry| entry.hash.is_none());
            // A newer record is never chosen, because its segment may not be visible yet.
            let may_expire =
                with_old_rows.overlaps(&arrival.commits) || builder.is_uncounted(&arrival.commits);
            if builder.leaving.erased_from(&arrival.record) > 0 {
                builder.erased.insert(place);
                // The old hash goes, even if the rows cannot be counted.
                builder.entries.remove(&place);
                chosen.push(arrival.record);
            } else if !(may_expire || (is_requested && may_lack_hash)) {
                // It stays as it is.
            } else if meta.remaining_rows(&arrival.record) == 0 {
                // A load that never had rows keeps its own hash.
                builder.emptied.extend(has_erasures.then_some(place));
            } else if may_expire && !staying.overlaps(&arrival.commits) {
                builder.emptied.insert(place);
            } else {
                chosen.push(arrival.record);
            }
        }
        Ok((builder, chosen))
    }

    fn is_uncounted(&self, commits: &RangeInclusive<TimestampUs>) -> bool {
        Some(*commits.start()) <= self.uncounted_up_to
    }

    /// Gives a load or seal that changes an entry without a hash. Returns whether its rows are to be hashed.
    fn note_count(&mut self, recorded: &mut Recorded, found: FoundRows) -> bool {
        let place = recorded.place;
        let is_requested = matches!(*self.leaving, LeavingRows::Nothing)
            && recorded.hash.is_none()
            && (recorded.has_erasures || self.old.table.listed.contains(place));
        // If rows have left without being counted, the others cannot be compared with any hash.
        let has_no_count =
            self.is_uncounted(&recorded.commits) || (is_requested && self.old.table.listed.contains(place));
        let is_recounted = has_no_count && found.all < recorded.rows && !found.may_be_more;
        if is_recounted {
            recorded.rows = found.all;
            recorded.hash = None;
        }
        let starts_anew = is_requested || is_recounted;
        let leaving = (found.all - found.staying).max(self.leaving.erased_from(&recorded.id));
        if leaving == 0 && !starts_anew {
            return false;
        }
        let rows = recorded.rows.saturating_sub(leaving);
        if found.staying == 0 && (rows == 0 || !found.may_be_more) {
            self.emptied.insert(place);
            return false;
        }
        let is_changed = recorded.origin == HashOrigin::Changed;
        if is_changed {
            self.report.problems.push(format!("{}: {CHANGED}", recorded.title));
        }
        let origin = if starts_anew && !is_changed { HashOrigin::Unverified } else { recorded.origin };
        self.entries.insert(place, RowTableEntry { place, rows, origin, hash: None });
        !is_changed && (starts_anew || recorded.hash.is_some())
    }

    fn finish(self) -> NextRowTable {
        let Self { old, places, mut entries, emptied, erased, report, .. } = self;
        entries.retain(|place, _| !emptied.contains(place));
        let differs = old.lacks_pages || !emptied.is_empty() || entries != old.entries;
        let old = old.table;
        let emptied =
            PlaceSpans::select(&places, |place| old.emptied.contains(place) || emptied.contains(&place));
        let table = RowTable {
            pages: Vec::new(),
            listed: PlaceSpans::select(&places, |place| {
                emptied.contains(place) || entries.contains_key(&place) || erased.contains(&place)
            }),
            erased: PlaceSpans::select(&places, |place| {
                old.erased.contains(place) || erased.contains(&place)
            }),
            changed: PlaceSpans::select(&places, |place| {
                entries.get(&place).is_some_and(|entry| entry.origin == HashOrigin::Changed)
            }),
            with_old_hashes: PlaceSpans::select(&places, |place| {
                old.with_old_hashes.contains(place)
                    || (erased.contains(&place) && !old.erased.contains(place))
            }),
            emptied,
        };
        let entries: Vec<RowTableEntry> = entries.into_values().collect();
        let pages = RowTablePage::encode_all(&entries, &table.emptied);
        let change = RowTableChange { table, replaced: old.pages, rewritten: Vec::new() };
        NextRowTable { change, pages, differs, report }
    }
}

/// Counts the rows of the opened loads and seals, by their places.
fn count_rows(
    opened: &Opened,
    leaving: &LeavingRows,
    stop: &Cancellation,
) -> Result<BTreeMap<u64, FoundRows>> {
    // By whether they are loads, and by their first commit times.
    let mut counts: BTreeMap<(bool, TimestampUs), (&Recorded, FoundRows)> = BTreeMap::new();
    for group in &opened.groups {
        for recorded in &group.records {
            counts.insert((group.is_loaded, *recorded.commits.start()), (recorded, FoundRows::default()));
        }
    }
    let mut count_in = |run: &dyn RowSource| -> Result<()> {
        let keys = run.keys()?;
        for (number, key) in keys.keys().iter().enumerate() {
            for entry in keys.rows_of(number) {
                let rank = keys.rank(entry);
                let is_loaded = opened.is_loaded(&rank);
                let mut earlier =
                    counts.range_mut((is_loaded, TimestampUs::MIN)..=(is_loaded, rank.commit_time));
                if let Some((_, (recorded, found))) = earlier.next_back()
                    && recorded.commits.contains(&rank.commit_time)
                {
                    found.all += 1;
                    found.staying += u64::from(!leaving.contains(key.bytes, &rank));
                }
            }
        }
        Ok(())
    };
    let mut unreadable = Vec::new();
    for (commits, segment) in &opened.segments {
        stop.check()?;
        let is_read = match segment.as_deref() {
            Ok(segment) => unless_damaged(count_in(segment))?.is_ok(),
            Err(_) => false,
        };
        if !is_read {
            unreadable.push((*commits.start(), *commits.end()));
        }
    }
    let unreadable = CommitRanges::of(unreadable);
    let by_place = counts.into_values().map(|(recorded, found)| {
        (recorded.place, FoundRows { may_be_more: unreadable.overlaps(&recorded.commits), ..found })
    });
    Ok(by_place.collect())
}

impl CommitRanges {
    fn of(mut ranges: Vec<(TimestampUs, TimestampUs)>) -> Self {
        ranges.sort_unstable();
        let mut greatest = TimestampUs::MIN;
        for (_, last) in &mut ranges {
            greatest = greatest.max(*last);
            *last = greatest;
        }
        Self(ranges)
    }

    fn overlaps(&self, commits: &RangeInclusive<TimestampUs>) -> bool {
        let begun = self.0.partition_point(|(first, _)| first <= commits.end());
        self.0[..begun].last().is_some_and(|(_, last)| last >= commits.start())
    }
}
