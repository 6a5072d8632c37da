//! Decides which [row files](crate::row_files) a node has. One task does this. The one that fills the tables also writes files,
//! before it merges a load.

mod write;

use std::{
    collections::BTreeMap,
    fmt::Display,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use lineate_segment::segment::SegmentInfo;
use lineate_state::rows::{History, Rows};
use lineate_types::{BucketRange, BucketRanges, DurationUs, TimestampUs, Withdrawals, limits};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{Online, fill::HeldRanges};
use crate::{
    moment::Moment,
    row_files::{Basis, Contents, FileId, RowFile, RowFiles, Sources, UsableFiles},
    table::{Table, TableId, ranges_of},
};

/// A segment with less than this fraction of the keys of the largest one is searched beside the file.
const SMALL: u64 = 32;
/// The same fraction, below which a new segment is no reason for a new file if the table has all keys.
const SMALL_AT_A_START: u64 = 4;
/// A table that has all keys gets no file for a range with fewer rows.
const FEW_ROWS: u64 = 1_024;
/// How far the read point of a lookup may lag for it to use a file, unless its segments are newer.
const LAG: DurationUs = DurationUs(10_000_000);
/// Files are written for this long without a pause, and then for a fraction of the time.
const BURST: Duration = Duration::from_secs(120);
const SHARE: u32 = 10;
/// What a file takes beyond this for each row of its segments was spent waiting for a processor, and does not count.
const ROW_TIME: Duration = Duration::from_micros(10);
/// The pause before a file is tried again after a failure, and before any is after the disk was full.
const AFTER_FAILURE: Duration = Duration::from_secs(60);
const AFTER_FULL_DISK: Duration = Duration::from_secs(600);

/// The most files that are written before the next segment is merged into a table.
const FILES_FIRST: usize = 64;
/// If more loads wait for a table, it merges them at once, because lookups check their keys against each.
const WAITING_LOADS: usize = 4;

/// The least time between two warnings.
const SILENCE: Duration = Duration::from_secs(3_600);
/// How often the files are looked at if nothing changes.
const PAUSE: Duration = Duration::from_secs(2);
/// Files are deleted while the disk has less free space, and written while it has twice as much.
const SPARE_BYTES: u64 = 1024 * 1024 * 1024;

/// When files may be written.
pub(super) struct Pace {
    /// The time that is left for writing, and since when it grows.
    credit: (Duration, Instant),
    paused_until: Instant,
    failed: BTreeMap<FileId, Instant>,
    /// How often the disk had refused new data when that was last looked at.
    refusals: u64,
    silent_until: Instant,
}

/// A file to write.
struct Wanted {
    table: Table,
    contents: Contents,
    /// The present file, if the new one can be made of it and the other sources.
    base: Option<Arc<RowFile>>,
    withdrawn: Withdrawals,
}

impl Pace {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            credit: (BURST, now),
            paused_until: now,
            failed: BTreeMap::new(),
            refusals: 0,
            silent_until: now,
        }
    }

    /// Says why a file is missing, unless something was said lately.
    fn warn(&mut self, why: &dyn Display) {
        if Instant::now() >= self.silent_until {
            self.silent_until = Instant::now() + SILENCE;
            tracing::warn!(%why, "a row file is missing, so starts and keys that are not in memory may take longer");
        }
    }

    fn may_write(&mut self, now: Instant) -> bool {
        let (credit, since) = self.credit;
        self.credit = ((credit + (now - since) / SHARE).min(BURST), now.max(since));
        self.failed.retain(|_, until| now < *until);
        now >= self.paused_until
    }

    fn spend(&mut self, time: Duration, now: Instant) {
        self.paused_until = now + time.saturating_sub(self.credit.0) * SHARE;
        self.credit = (self.credit.0.saturating_sub(time), self.paused_until);
    }
}

impl Online {
    /// Keeps row files in a directory, which is private to this node.
    #[must_use]
    pub fn with_row_files(self, directory: PathBuf) -> Self {
        let files = RowFiles::new(directory, self.most_open_files());
        Self { row_files: Some(Arc::new(files)), ..self }
    }

    /// Deletes and writes files until the node stops. `ranges` are those of this node, and are sent again whenever tables had work.
    pub(super) async fn keep_files(
        &self,
        mut ranges: watch::Receiver<BucketRanges>,
        stop: &CancellationToken,
    ) {
        while !stop.is_cancelled() {
            let (online, held, stopping) = (self.clone(), *ranges.borrow_and_update(), stop.clone());
            let step = move || {
                let pace = &mut online.file_pace.lock();
                online.delete_files(held, pace);
                let mut tables = online.hot().tables();
                tables.retain(|table| table.coverage(|coverage| !coverage.needs_work(held)));
                online.write_next_file(tables, held, pace, &|| false, &stopping)
            };
            if !tokio::task::spawn_blocking(step).await.unwrap_or(false) {
                tokio::select! {
                    () = stop.cancelled() => {}
                    Ok(()) = ranges.changed() => {}
                    // Nothing says when a table begins to lack keys, or when a file is found to be damaged.
                    () = sleep(PAUSE) => {}
                }
            }
        }
    }

    /// Writes the files of the tables whose loads are not merged yet, as long as that can wait. Returns whether it still can.
    pub(super) fn write_files_first(&self, held: &HeldRanges, stop: &CancellationToken) -> bool {
        let ranges = held.ranges;
        let is_urgent = || {
            !self.is_filled()
                || held.are_changing()
                || !self.hot().to_fill(ranges).iter().all(|table| can_wait(table, ranges))
        };
        for _ in 0..FILES_FIRST {
            let tables = self.hot().to_fill(ranges);
            if stop.is_cancelled() || is_urgent() {
                return false;
            }
            let Some(mut pace) = self.file_pace.try_lock_for(PAUSE) else { continue };
            self.delete_files(ranges, &mut pace);
            if !self.write_next_file(tables, ranges, &mut pace, &is_urgent, stop) {
                break;
            }
        }
        true
    }

    /// The files of a table that stand for segments among `rows`, have the right basis, and meet a condition.
    pub(super) fn usable_files(
        &self,
        table: TableId,
        rows: &Rows,
        basis: &Basis,
        fits: impl Fn(&RowFile) -> bool,
    ) -> UsableFiles {
        let usable =
            |files: &Arc<RowFiles>| files.usable(table, rows, |file| fits(file) && file.basis.serves(basis));
        self.row_files.as_ref().map(usable).unwrap_or_default()
    }

    /// The basis of a table, if a service reads it.
    fn basis_of(&self, table: TableId) -> Option<Basis> {
        Some(Basis::of(&self.hot().table(table)?, &self.present().corrections))
    }

    /// Takes up the files of an earlier process.
    pub(super) fn adopt_files(&self) {
        let Some(files) = &self.row_files else { return };
        let open = |pooled| {
            let file = RowFile::open(pooled, |table| self.basis_of(table)).ok()?;
            file.is_current(&self.replica.rows()).then_some(file)
        };
        // Their segments may come with commands that are not applied yet.
        if let Err(error) = files.adopt(open, self.is_catching_up()) {
            tracing::warn!(%error, "failed to delete a row file");
        }
    }

    /// Deletes the files that are of no use for some ranges, and others as long as the disk is short of space.
    fn delete_files(&self, ranges: BucketRanges, pace: &mut Pace) {
        let Some(files) = &self.row_files else { return };
        self.adopt_files();
        let refusals = self.replica.blobs.space_refusals();
        let is_full = std::mem::replace(&mut pace.refusals, refusals) != refusals;
        let delete = |file: &RowFile| {
            if let Err(error) = files.delete(file) {
                tracing::warn!(%error, "failed to delete a row file");
            }
        };
        for file in files.all() {
            let (table, range) = file.id();
            let serves =
                ranges.contains(range) && self.basis_of(table).is_some_and(|basis| file.basis.serves(&basis));
            if !serves || !file.is_current(&self.replica.rows()) {
                delete(&file);
            }
        }
        for file in files
            .all()
            .into_iter()
            .take_while(|_| is_full || !self.replica.blobs.has_spare_space(SPARE_BYTES))
        {
            pace.paused_until = Instant::now() + AFTER_FULL_DISK;
            pace.warn(&"the disk is short of space");
            delete(&file);
        }
    }

    /// Writes the file that some tables need most, if there is one, and time for it. Returns whether it tried. The file is given up
    /// when `has_other_work` holds.
    fn write_next_file(
        &self,
        mut tables: Vec<Table>,
        ranges: BucketRanges,
        pace: &mut Pace,
        has_other_work: &dyn Fn() -> bool,
        stop: &CancellationToken,
    ) -> bool {
        let (Some(files), start) = (&self.row_files, Instant::now()) else { return false };
        // Without a cache, the store was opened for a command that looks nothing up.
        if self.hot().capacity_bytes() == 0 || !pace.may_write(start) {
            return false;
        }
        let now = self.present();
        // Most tables are ruled out here, at once for all ranges.
        tables.retain(|table| {
            let rows = self.replica.rows();
            let sealed =
                rows.history(table.read_history()).into_iter().flat_map(|history| history.sealed.values());
            let stored = sealed.map(|sealed| sealed.segment.rows).sum::<u64>();
            table.lacks_keys() || makes_starts_slow(table, stored / u64::from(limits::BUCKET_RANGES))
        });
        tables.sort_by_cached_key(|table| !table.lacks_keys());
        let ids = tables.iter().flat_map(|table| {
            BucketRange::all().filter(|range| ranges.contains(*range)).map(move |range| (table, range))
        });
        let wanted = ids
            .filter(|(table, range)| !pace.failed.contains_key(&(table.id(), *range)))
            .find_map(|(table, range)| self.wanted_file(table, range, files.get((table.id(), range)), &now));
        let Some(wanted) = wanted else { return false };
        let id = (wanted.table.id(), wanted.contents.range);
        if let Err(error) = self.write_file(files, &wanted, &now, has_other_work, stop) {
            // Otherwise the next attempt has other sources.
            let is_same = wanted.contents.sources.are_in(&self.replica.rows());
            if is_same
                && !stop.is_cancelled()
                && !has_other_work()
                && wanted.base.as_ref().is_none_or(|base| base.is_current(&self.replica.rows()))
            {
                pace.failed.insert(id, Instant::now() + AFTER_FAILURE);
                pace.warn(&error);
            }
        }
        let rows = wanted.contents.sources.iter().map(|info| info.share_of(&id.1.buckets()).len() as u64);
        let most = ROW_TIME.saturating_mul(rows.sum::<u64>().try_into().unwrap_or(u32::MAX));
        pace.spend(start.elapsed().min(most), Instant::now());
        true
    }

    /// The most row files that are open, and the most segments from which one is written.
    fn most_open_files(&self) -> usize {
        4 * self.replica.blobs.segments_at_once()
    }

    /// What the file of a table for a range should stand for, if it is worth writing. `file` is the present one.
    fn wanted_file(
        &self,
        table: &Table,
        range: BucketRange,
        file: Option<Arc<RowFile>>,
        now: &Moment,
    ) -> Option<Wanted> {
        let lacks_keys = table.lacks_keys();
        let (withdrawn, oldest) = match table {
            Table::Rows(history) => (history.withdrawn(), TimestampUs::MIN),
            // With `over: all`, a file would be a second copy of all events.
            Table::Events(table) if lacks_keys && !table.has_lifetime() => {
                (Withdrawals::default(), table.read().oldest_needed())
            }
            Table::Events(_) => return None,
        };
        let rows = self.replica.rows();
        let history = rows.history(table.read_history())?;
        let counts = |info: &SegmentInfo| {
            ranges_of(info).contains(range)
                && info.event_times.max >= oldest
                && !info.is_withdrawn(&withdrawn)
        };
        let sealed: Vec<_> = history.sealed.iter().filter(|(_, sealed)| counts(&sealed.segment)).collect();
        let rows_of = |info: &SegmentInfo| (info.share_of(&range.buckets()).len() as u64).max(1);
        if !lacks_keys
            && !makes_starts_slow(table, sealed.iter().map(|(_, sealed)| rows_of(&sealed.segment)).sum())
        {
            return None;
        }
        // What a file has of a segment.
        let size = |info: &SegmentInfo| match table {
            Table::Rows(_) => (rows_of(info) * info.keys).div_ceil(info.rows.max(1)),
            Table::Events(_) => rows_of(info),
        };
        let latest_use = if matches!(table, Table::Rows(_)) { now.at } else { oldest };
        let base = file.filter(|file| {
            file.is_current(&rows)
                && file.contents.has_followed(&withdrawn)
                && file.contents.from <= latest_use
        });
        let mut sources = Sources::of(base.as_deref(), &rows, history);
        let sizes = sealed.iter().map(|(_, sealed)| size(&sealed.segment));
        let largest = sizes.chain(base.iter().map(|base| base.counts.rows)).max()?;
        let new = sealed.into_iter().filter(|(_, sealed)| !sources.has(&sealed.segment));
        let new: Vec<_> = new.filter(|(_, sealed)| size(&sealed.segment) * SMALL >= largest).collect();
        let is_worth_it = new.iter().any(|(_, sealed)| {
            let is_large = size(&sealed.segment) * SMALL_AT_A_START >= largest;
            lacks_keys || (is_large && (sealed.load.is_some() || !gets_pushes(history)))
        });
        if !is_worth_it || new.len() > self.most_open_files() {
            return None;
        }
        sources.segments.extend(new.into_iter().map(|(number, sealed)| (*number, sealed.segment.clone())));
        let from = match table {
            Table::Rows(_) => first_use(&sources, now),
            Table::Events(_) => oldest,
        };
        let contents = Contents {
            table: table.id().encode(),
            range,
            from: base.as_ref().map_or(from, |base| base.contents.from.max(from)),
            withdrawn: sources.touched_by(&withdrawn),
            sources,
        };
        Some(Wanted { table: table.clone(), contents, base, withdrawn })
    }
}

/// Whether the work on a table only renews some of its keys after a few loads, which lookups do as well.
fn can_wait(table: &Table, ranges: BucketRanges) -> bool {
    matches!(table, Table::Rows(_))
        && table.lacks_keys()
        && table.coverage(|coverage| {
            coverage.ranges() == ranges
                && coverage.waiting_loads().is_some_and(|loads| loads <= WAITING_LOADS)
        })
}

/// Whether a range with so many rows has half as many again as the keys that a table has of it.
fn makes_starts_slow(table: &Table, rows: u64) -> bool {
    let Table::Rows(history) = table else { return false };
    let table = history.read();
    let keys = table.entries() as u64 / u64::from(table.coverage().ranges().len().max(1));
    rows >= FEW_ROWS && 2 * rows >= 3 * keys
}

/// A file of pushed rows would be outdated before the next start.
fn gets_pushes(history: &History) -> bool {
    history.unsealed().next().is_some()
}

/// The earliest time that a file of rows answers for. It has no rows that its latest commit has replaced.
fn first_use(sources: &Sources, now: &Moment) -> TimestampUs {
    let commits = sources.iter().filter_map(SegmentInfo::commit_times);
    let latest = commits.map(|times| now.corrections.time_of(times.max)).max();
    latest.unwrap_or(TimestampUs::MIN).clamp(now.at.saturating_sub(LAG), now.at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_work_gets_a_tenth_of_the_time_after_a_burst() {
        let mut pace = Pace::new();
        let (start, step) = (pace.paused_until, Duration::from_secs(1));
        let (mut now, mut worked) = (start, Duration::ZERO);
        while now < start + 3_600 * step {
            let may_write = pace.may_write(now);
            now += step;
            if may_write {
                pace.spend(step, now);
                worked += step;
            }
        }
        assert!((BURST + 300 * step..BURST + 360 * step).contains(&worked), "{worked:?}");
    }
}
