//! Fills the hot tables in the background: with all existing rows when a service first reads a history, or when the store is
//! opened, and with each bulk load. In a large cluster, only with the keys of the ranges of buckets that this node holds. When these
//! change, entries are removed, or added from the existing rows. The same task works off withdrawals and erasures ([`super::forget`]).
//!
//! Small tables and newer sources come first, and rows that cannot win any more are not read. The order does not matter for the answers.

use std::{cell::Cell, cmp::Reverse, collections::BTreeSet, future::pending, ops::Range, sync::Arc};

use arrow::array::ArrayRef;
use lineate_replica::{Error, Result, blobs::Placement};
use lineate_segment::{
    matcher::Visibility,
    run::{RowSource, RunKeys},
    segment::SegmentInfo,
};
use lineate_types::{BucketRange, BucketRanges, HistoryId, PeerId, TimestampUs, Withdrawals, limits};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    Online,
    low_priority::{Rests, with_low_priority},
};
use crate::{
    moment::Moment,
    row::{PackedRow, RowHeader},
    row_files::{Basis, RowFile, UsableFiles},
    skyline::{FOREVER, Skyline},
    table::{Change, ChangeKind, EventTable, Floors, HotHistory, HotRows, KEPT, Source, Table, ranges_of},
};

/// The approximate number of rows whose keys and times are read at a time.
const ROWS_AT_ONCE: u64 = 65_536;
/// The same for a row file. Its rows are unpacked column by column, which is only fast while they are in the cache of the processor.
const FILE_ROWS_AT_ONCE: u64 = 1_024;
/// The approximate size of the values that are read at a time.
const BYTES_AT_ONCE: usize = 16 * 1024 * 1024;
/// The same for a merge that is paced.
const PACED_BYTES_AT_ONCE: usize = 2 * 1024 * 1024;
/// Keys that are compared with the table under one lock.
const KEYS_AT_ONCE: usize = 64;

/// A row to read, with the hash of its key.
struct WantedRow<'k> {
    row: u32,
    header: RowHeader<'k>,
    hash: u64,
}

/// The work on some changes of a table.
pub(super) struct Filling<'a> {
    pub(super) table: &'a Table,
    /// The ranges whose keys are visited.
    pub(super) ranges: BucketRanges,
    /// All ranges of this node.
    held: &'a HeldRanges,
    /// The clock of the last change.
    pub(super) clock: u64,
    /// Whether lookups go first. If the table lacks keys, they need the processor for their misses, and renew the active keys themselves.
    yields: bool,
    /// Whether the merge of the present segment can wait, and so rests while lookups miss.
    is_paced: Cell<bool>,
    rests: Rests<'a>,
    /// If set, the keys with rows in these spans are read anew. Otherwise rows are merged.
    withdrawn: Option<&'a Withdrawals>,
    /// From when on the merged rows determine the winners.
    valid_from: Cell<TimestampUs>,
    /// Which segments cannot change the table, as far as that is known.
    floors: Cell<Option<Floors>>,
    /// The rows of the segments since the floors were computed.
    rows_since_floors: Cell<u64>,
    pub(super) stop: &'a CancellationToken,
}

/// Follows which nodes hold which files; `None` if the store is not a cluster.
type PlacementChanges = Option<watch::Receiver<Arc<Placement>>>;

/// The ranges of this node. They only follow the placement when no table has work.
pub(super) struct HeldRanges {
    pub(super) ranges: BucketRanges,
    /// Those that lookups and the task of the row files know.
    announced: BucketRanges,
    placement: PlacementChanges,
}

impl HeldRanges {
    /// Whether a change of the members waits for the work on the tables.
    pub(super) fn are_changing(&self) -> bool {
        self.ranges != self.announced
            || self.placement.as_ref().is_some_and(|placement| placement.has_changed().unwrap_or(false))
    }
}

impl Online {
    /// Fills tables, keeps row files and drops expired events until the node stops.
    pub async fn run_fills(self, stop: CancellationToken) {
        let online = self.clone();
        // First, so that the tables are filled from them.
        drop(tokio::task::spawn_blocking(move || online.adopt_files()).await);
        let mut placement = self.replica.blobs.watch_placement();
        let (worked, ranges) = watch::channel(self.follow(&mut placement));
        tokio::join!(
            self.fill_until(placement, worked, &stop),
            self.keep_files(ranges, &stop),
            self.tidy_events(&stop)
        );
    }

    /// Whether commands that are not applied yet may have replaced the files that the state names.
    pub(super) fn is_catching_up(&self) -> bool {
        let log = self.replica.commands.status();
        log.leader.is_none() || log.applied < log.commit
    }

    /// Tells `worked` the ranges of this node whenever no table has work.
    async fn fill_until(
        &self,
        mut placement: PlacementChanges,
        worked: watch::Sender<BucketRanges>,
        stop: &CancellationToken,
    ) {
        loop {
            let ranges = self.follow(&mut placement);
            let mut tables = Vec::new();
            while let Some(table) = self.next_to_fill(&mut tables, ranges) {
                let (online, filled, stopping) = (self.clone(), table.clone(), stop.clone());
                let held = HeldRanges { ranges, announced: *worked.borrow(), placement: placement.clone() };
                let filling = tokio::task::spawn_blocking(move || online.fill(&filled, &held, &stopping));
                let outcome = filling.await.map_err(Error::from).flatten();
                if stop.is_cancelled() {
                    return;
                }
                if let Err(error) = outcome {
                    let history = table.read_history();
                    match self.is_catching_up() {
                        true => {
                            tracing::debug!(%history, %error, "failed to read a history while catching up")
                        }
                        false => {
                            tracing::warn!(%history, %error, "lookups read the rows of a history from segments")
                        }
                    }
                    table.end(true);
                }
            }
            self.nodes.set_filled(ranges);
            self.caches.set_filled();
            worked.send_replace(ranges);
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.caches.changed.notified() => {}
                () = changed(&mut placement) => {}
            }
        }
    }

    /// Notes which nodes hold which ranges, and returns those of this one.
    fn follow(&self, placement: &mut PlacementChanges) -> BucketRanges {
        let here = PeerId(self.replica.commands.status().peer);
        match placement {
            Some(placement) => self.nodes.follow(&placement.borrow_and_update(), here),
            None => BucketRanges::ALL,
        }
    }

    /// Returns the next table that needs work. `round` has the others of this round. Small ones go first, because a large one may take all
    /// the memory, and a long time.
    fn next_to_fill(&self, round: &mut Vec<Table>, ranges: BucketRanges) -> Option<Table> {
        if round.is_empty() {
            *round = self.hot().to_fill(ranges);
            round.sort_by_cached_key(|table| {
                let is_new = table.coverage(|coverage| coverage.is_new());
                let rows = self.replica.rows();
                let sealed =
                    rows.history(table.read_history()).into_iter().flat_map(|rows| rows.sealed.values());
                Reverse((is_new, sealed.map(|sealed| sealed.segment.segment_bytes).sum::<u64>()))
            });
        }
        round.pop()
    }

    /// Works off the next changes of a table, which is to have some ranges. Returns early if the node stops.
    fn fill(&self, table: &Table, held: &HeldRanges, stop: &CancellationToken) -> Result<()> {
        let ranges = held.ranges;
        // No service reads it any more.
        if !self.hot().has(table) {
            return Ok(());
        }
        match table {
            Table::Rows(history) => self.prepare_rows(history, ranges),
            Table::Events(events) => self.prepare_events(events, ranges)?,
        }
        let changes = table.coverage(|coverage| coverage.next_changes());
        let Some(last) = changes.last() else { return Ok(()) };
        let filling = Filling {
            table,
            ranges,
            held,
            clock: last.clock,
            yields: table.lacks_keys() && !table.coverage(|coverage| coverage.is_new()),
            is_paced: Cell::new(false),
            rests: Rests::new(&self.counts.misses),
            withdrawn: None,
            valid_from: Cell::new(TimestampUs::MIN),
            floors: Cell::new(None),
            rows_since_floors: Cell::new(0),
            stop,
        };
        let forgotten = match &last.kind {
            ChangeKind::Existing(_) | ChangeKind::Loaded { .. } => return self.merge(&changes, filling),
            ChangeKind::Withdrawn(spans) => {
                self.forget_withdrawn(&Filling { withdrawn: Some(spans), ..filling }, spans)
            }
            ChangeKind::Erased(replacement) => self.forget_erased(&filling, replacement),
            ChangeKind::ErasedExceptLost => self.check_segments(&filling),
            ChangeKind::Removed => {
                self.forget_removed(table);
                Ok(())
            }
        };
        match forgotten {
            _ if stop.is_cancelled() => {}
            Ok(()) => table.change_coverage(|coverage| {
                coverage.finish(|change| change.clock == last.clock, TimestampUs::MIN)
            }),
            Err(error) => {
                let history = table.read_history();
                tracing::info!(%history, %error, "the hot table of a history is rebuilt, because its changed keys are unknown");
                table.end(false);
            }
        }
        Ok(())
    }

    /// Begins a table if it is outdated, and gives it some ranges.
    fn prepare_rows(&self, history: &HotHistory, ranges: BucketRanges) {
        let is_outdated = history.read().coverage().is_outdated();
        if is_outdated {
            let rows = self.replica.rows();
            history.write().begin(rows.history(history.id), ranges);
        } else {
            self.set_ranges(history, ranges);
        }
    }

    /// The same for a table of events.
    fn prepare_events(&self, table: &EventTable, ranges: BucketRanges) -> Result<()> {
        table.compile()?;
        let now = self.present().at;
        let before = {
            let rows = self.replica.rows();
            let (history, mut trees) = (rows.history(table.read_history), table.write());
            let before = trees.coverage().ranges();
            match trees.coverage().is_outdated() {
                true => trees.begin(history, ranges, now),
                false => trees.coverage_mut().set_ranges(history, ranges),
            }
            before
        };
        if !before.without(ranges).is_empty() {
            let shards = table.read().shards();
            (0..shards).for_each(|shard| table.write().remove_other_ranges(shard));
        }
        Ok(())
    }

    /// Merges the rows that some changes add.
    fn merge(&self, changes: &[Arc<Change>], filling: Filling<'_>) -> Result<()> {
        let changed = changes.iter().fold(BucketRanges::NONE, |all, change| all.with(change.ranges));
        let mut filling = Filling { ranges: filling.ranges.common(changed), ..filling };
        let mut sources: Vec<Source> = Vec::new();
        for change in changes {
            match (filling.table, &change.kind) {
                // This reads the history as it is now, so these ranges also have the loads that wait.
                (Table::Events(table), ChangeKind::Existing(_)) => {
                    let ranges = filling.ranges.common(change.ranges);
                    self.read_existing_events(table, ranges, filling.clock, filling.stop)?;
                    filling.ranges = filling.ranges.without(ranges);
                }
                _ => sources.extend(change.sources()),
            }
        }
        if let Table::Rows(history) = filling.table
            && self.is_filled()
            && self.cannot_fit(history, filling.ranges, &sources)
        {
            // So the row files are written at once, and not when the memory is full. The table still takes keys until then.
            history.write().refuse(TimestampUs::MIN);
        }
        self.visit_sources(&filling, &sources)?;
        filling.finish(|_| true);
        Ok(())
    }

    /// Whether the keys of some sources surely need more than the whole cache, counting only those in some ranges that have not expired.
    fn cannot_fit(&self, history: &HotHistory, ranges: BucketRanges, sources: &[Source]) -> bool {
        let (now, withdrawn) = (self.present().at, history.withdrawn());
        let expired_before = history.read().expired_before(now);
        let key_bytes = HotRows::least_key_bytes(&history.layout());
        let rows = self.replica.rows();
        let segments = sources.iter().filter_map(|source| match source {
            Source::Segment(number) => Some(&rows.history(history.id)?.sealed.get(number)?.segment),
            Source::Run(_) => None,
        });
        let mut live: Vec<&SegmentInfo> = segments
            .filter(|info| info.event_times.min >= expired_before && !info.has_withdrawn(&withdrawn))
            .filter(|info| ranges_of(info).without(ranges).is_empty())
            .collect();
        // Segments with the same buckets can have the same keys, so only one of them counts.
        live.sort_unstable_by_key(|info| info.first_bucket.0);
        let (mut keys, mut last_bucket) = (0_u64, None);
        for info in live {
            if last_bucket < Some(info.first_bucket.0) {
                keys += info.keys.saturating_sub(info.tombstones);
                last_bucket = Some(info.last_bucket.0);
            }
        }
        keys.saturating_mul(key_bytes as u64) > self.hot().capacity_bytes() as u64
    }

    /// Visits runs, row files, and then segments, unless the table ends.
    pub(super) fn visit_sources(&self, filling: &Filling<'_>, sources: &[Source]) -> Result<()> {
        let mut segments = BTreeSet::new();
        for source in sources {
            match source {
                Source::Run(run) => {
                    self.visit_source(filling, filling.ranges, &run.sort()?, run.rows() as u64)?
                }
                Source::Segment(number) => {
                    segments.insert(*number);
                }
            }
        }
        let (files, mut visited) = (self.visit_files(filling, &segments), BTreeSet::new());
        while let Some(number) = segments.pop_last() {
            let can_wait = filling.table.lacks_keys() && self.write_files_first(filling.held, filling.stop);
            filling.is_paced.set(can_wait);
            if !filling.table.coverage(|coverage| coverage.has_begun()) {
                break;
            }
            if self.visit_segment(filling, &files, number, &mut segments, &visited)? {
                // Lookups of its range need not wait for the rest of its load.
                filling.finish(
                    |kind| matches!(kind, ChangeKind::Loaded { number: loaded, .. } if *loaded == number),
                );
            }
            visited.insert(number);
        }
        Ok(())
    }

    /// Merges the files of a table of rows that only stand for some of these segments, and returns them.
    fn visit_files(&self, filling: &Filling<'_>, segments: &BTreeSet<u64>) -> UsableFiles {
        let mut merged = UsableFiles::default();
        let (Table::Rows(history), None) = (filling.table, filling.withdrawn) else { return merged };
        let (now, withdrawn) = (self.present(), history.withdrawn());
        let basis = Basis::of(filling.table, &now.corrections);
        let rows = self.replica.rows();
        let files = self.usable_files(history.table_id(), &rows, &basis, |file| {
            let mut sealed = rows.history(history.id).into_iter().flat_map(|history| &history.sealed);
            let is_wanted =
                sealed.all(|(number, run)| segments.contains(number) || !file.stands_for(&run.segment));
            let has_all = file.counts.left_out == 0 && file.contents.has_followed(&withdrawn);
            is_wanted
                && has_all
                && filling.ranges.contains(file.contents.range)
                && file.contents.from <= now.at
        });
        drop(rows);
        for file in files.iter() {
            match self.merge_file(history, filling, file) {
                // After a withdrawal, rows can win that only the segments have.
                Ok(()) if file.contents.has_followed(&history.withdrawn()) => merged.add(file.clone()),
                Ok(()) => {}
                Err(error) => file.discard_because(&error),
            }
        }
        merged
    }

    fn merge_file(&self, history: &HotHistory, filling: &Filling<'_>, file: &RowFile) -> Result<()> {
        let ranges: BucketRanges = [file.contents.range].into_iter().collect();
        let latest = file.contents.sources.iter().map(|info| info.event_times.max).max();
        filling.answers_from(file.contents.from);
        if self.can_skip_rows(history, filling, ranges, latest.unwrap_or(TimestampUs::MAX), file.counts.rows)
        {
            return Ok(());
        }
        for buckets in in_steps(file.contents.range.buckets(), file.weight().div_ceil(FILE_ROWS_AT_ONCE)) {
            if filling.stop.is_cancelled() {
                break;
            }
            let (run, _) = file.read_buckets(&buckets).map_err(|error| Error::Corrupt(error.to_string()))?;
            let keys = run.keys()?;
            self.merge_keys(history, filling, &run, &keys, 0..keys.keys().len())?;
        }
        Ok(())
    }

    /// Changes the ranges of a table, and removes the entries of others.
    fn set_ranges(&self, history: &HotHistory, ranges: BucketRanges) {
        let before = history.read().coverage().ranges();
        if before == ranges {
            return;
        }
        {
            let rows = self.replica.rows();
            history.write().coverage_mut().set_ranges(rows.history(history.id), ranges);
        }
        if before.without(ranges).is_empty() {
            return;
        }
        let shards = history.read().shards();
        for shard in 0..shards {
            let others = history.read().keys_in(shard, |key| !ranges.has_key(key));
            for key in others {
                history.write().remove(&key, self.hot().hash(&key));
            }
        }
    }

    /// Visits a segment. If it was replaced, returns false, and adds those that were written later to `segments`, since its rows are in one
    /// of them.
    fn visit_segment(
        &self,
        filling: &Filling<'_>,
        merged: &UsableFiles,
        number: u64,
        segments: &mut BTreeSet<u64>,
        visited: &BTreeSet<u64>,
    ) -> Result<bool> {
        let history = filling.table.read_history();
        // Protects the segment from removal until it is open.
        let pin = self.replica.blobs.pin();
        let info = {
            let rows = self.replica.rows();
            let Some(of_history) = rows.history(history) else { return Ok(true) };
            let Some(sealed) = of_history.sealed.get(&number) else {
                let later = of_history.sealed.range(number..).map(|(number, _)| *number);
                segments.extend(later.filter(|number| !visited.contains(number)));
                return Ok(false);
            };
            sealed.segment.clone()
        };
        let of_files = BucketRange::all().filter(|range| merged.cover(*range, &info)).collect();
        let ranges = filling.ranges.without(of_files);
        if self.can_skip(filling, ranges, &info) {
            return Ok(true);
        }
        let Some(segment) = self.replica.blobs.open_unless_lost(&info)? else {
            if filling.withdrawn.is_some() {
                return Err(Error::NotFound(format!("segment {} is lost", info.segment)));
            }
            self.warn_of_lost_segment(history, &info);
            filling.table.change_coverage(|coverage| {
                coverage.lose(ranges_of(&info));
            });
            return Ok(true);
        };
        drop(pin);
        self.visit_source(filling, ranges, segment.as_ref(), info.rows)?;
        Ok(true)
    }

    pub(super) fn warn_of_lost_segment(&self, history: HistoryId, info: &SegmentInfo) {
        if !self.is_catching_up() {
            tracing::warn!(%history, segment = %info.segment, "a segment is lost, so lookups of keys that it may have fail");
        }
    }

    /// Whether a segment cannot change some ranges of a table.
    fn can_skip(&self, filling: &Filling<'_>, ranges: BucketRanges, info: &SegmentInfo) -> bool {
        let (ranges, latest) = (ranges_of(info).common(ranges), info.event_times.max);
        if ranges.is_empty() {
            return true;
        }
        match (filling.table, filling.withdrawn) {
            (_, Some(spans)) => !info.has_withdrawn(spans),
            (Table::Events(table), None) => latest < table.read().oldest_needed(),
            (Table::Rows(history), None) => self.can_skip_rows(history, filling, ranges, latest, info.rows),
        }
    }

    /// The same for so many rows up to an event time.
    fn can_skip_rows(
        &self,
        history: &HotHistory,
        filling: &Filling<'_>,
        ranges: BucketRanges,
        latest: TimestampUs,
        rows: u64,
    ) -> bool {
        if self.hot().capacity_bytes() == 0 {
            history.write().refuse(latest);
            return true;
        }
        let (entries, shards, mut floors) = {
            let table = history.read();
            if table.is_full_and_empty() {
                table.lacks(latest);
                return true;
            }
            (table.entries() as u64, table.shards(), table.floors_without_entry())
        };
        // Computing the floors visits every entry, so it is only worth it after as many rows.
        let rows = filling.rows_since_floors.get() + rows;
        filling.rows_since_floors.set(rows);
        if let Some(floors) = floors.as_mut().filter(|_| rows >= entries) {
            let now = self.present().at;
            for shard in 0..shards {
                history.read().lower_floors(floors, shard, filling.clock, now);
                filling.rest();
            }
            filling.answers_from(now.saturating_sub(KEPT));
            filling.floors.set(Some(*floors));
            filling.rows_since_floors.set(0);
        }
        let is_below = |floors: Floors| {
            BucketRange::all().zip(floors).all(|(range, floor)| !ranges.contains(range) || latest < floor)
        };
        filling.floors.get().is_some_and(is_below)
    }

    /// Visits some ranges of a run or a segment, some buckets at a time.
    fn visit_source(
        &self,
        filling: &Filling<'_>,
        ranges: BucketRanges,
        source: &dyn RowSource,
        rows: u64,
    ) -> Result<()> {
        for part in ranges.buckets() {
            let share = rows * part.len() as u64 / u64::from(limits::BUCKETS);
            for buckets in bucket_steps(part, share) {
                if filling.stop.is_cancelled() {
                    return Ok(());
                }
                let keys = filling.decode(|| Ok(source.keys_in(buckets.clone())?))?;
                // There may be more keys than asked for.
                let asked =
                    keys.keys().first_of_bucket(buckets.start)..keys.keys().first_of_bucket(buckets.end);
                match (filling.table, filling.withdrawn) {
                    (_, Some(spans)) => self.forget_withdrawn_keys(filling, spans, &keys, asked),
                    (Table::Rows(history), None) => {
                        self.merge_keys(history, filling, source, &keys, asked)?
                    }
                    (Table::Events(table), None) => {
                        self.merge_load(table, source, &keys, asked, filling.clock)?
                    }
                }
            }
        }
        Ok(())
    }

    /// Merges the rows of some keys of a source.
    fn merge_keys(
        &self,
        history: &HotHistory,
        filling: &Filling<'_>,
        source: &dyn RowSource,
        keys: &RunKeys,
        positions: Range<usize>,
    ) -> Result<()> {
        let now = self.present();
        let layout = history.layout();
        let bytes_at_once = if filling.is_paced.get() { PACED_BYTES_AT_ONCE } else { BYTES_AT_ONCE };
        let rows_at_once = (bytes_at_once / source.row_bytes(layout.schema()).max(1)).max(1);
        let (mut wanted, mut ends) = (Vec::new(), Vec::new());
        let mut rest = positions;
        while !rest.is_empty() {
            let some = rest.start..rest.end.min(rest.start + KEYS_AT_ONCE);
            rest.start = some.end;
            filling.rest();
            wanted.extend(self.find_wanted(history, filling, keys, some, &now, &mut ends));
            if wanted.len() < rows_at_once && !rest.is_empty() {
                continue;
            }
            for part in wanted.chunks(rows_at_once) {
                let (deleted, mut live): (Vec<&WantedRow<'_>>, Vec<&WantedRow<'_>>) =
                    part.iter().partition(|row| row.header.deleted);
                let tombstones = deleted.iter().map(|row| (PackedRow::tombstone(&row.header), row.hash));
                self.hot().add_rows(history, tombstones, Some(filling.clock), now.at);
                if live.is_empty() {
                    continue;
                }
                // In the order of events, a later winner can be an earlier row of its source.
                live.sort_unstable_by_key(|row| row.row);
                let rows: Vec<u32> = live.iter().map(|row| row.row).collect();
                let packed = filling.decode(|| {
                    let batch = source.gather(&rows, layout.schema())?;
                    let columns: Vec<Option<&ArrayRef>> = batch.columns().iter().map(Some).collect();
                    let headers: Vec<_> = live.iter().enumerate().map(|(at, row)| (at, row.header)).collect();
                    layout.pack(&columns, &headers)
                })?;
                let mut hashed = packed.into_iter().zip(live.iter().map(|row| row.hash));
                for _ in 0..live.len().div_ceil(KEYS_AT_ONCE) {
                    let next = hashed.by_ref().take(KEYS_AT_ONCE);
                    self.hot().add_rows(history, next, Some(filling.clock), now.at);
                    filling.rest();
                }
            }
            wanted.clear();
        }
        for (key, hash, until) in ends {
            history.write().end_at(key, hash, until);
        }
        Ok(())
    }

    /// Finds the rows of some keys that would change an answer. Also returns the keys with too many rows, and the time from which theirs
    /// are unknown.
    fn find_wanted<'k>(
        &self,
        history: &HotHistory,
        filling: &Filling<'_>,
        keys: &'k RunKeys,
        positions: Range<usize>,
        now: &Moment,
        ends: &mut Vec<(&'k [u8], u64, TimestampUs)>,
    ) -> Vec<WantedRow<'k>> {
        let visibility =
            Visibility { withdrawals: history.withdrawn(), ..history.visibility(now.corrections.clone()) };
        let mut rows = Vec::new();
        for position in positions {
            let Some(key) = keys.keys().get(position) else { continue };
            let hash = self.hot().hash(key.bytes);
            let skyline = Skyline::around(now.at, |from| {
                Skyline::of_run(keys, position, history.order, &visibility, from, limits::CACHED_ROWS_PER_KEY)
            });
            rows.extend(skyline.rows.iter().map(|row| {
                let header = RowHeader::new(key.bytes, row.rank, row.deleted, history.order, &visibility);
                WantedRow { row: row.place, header, hash }
            }));
            filling.answers_from(skyline.from.max(now.at.saturating_sub(KEPT)));
            if skyline.until < FOREVER {
                ends.push((key.bytes, hash, skyline.until));
            }
        }
        let table = history.read();
        rows.retain(|row| table.would_take(&row.header, row.hash, filling.clock, now.at));
        rows
    }
}

impl Filling<'_> {
    /// Runs work that locks neither the state nor a table.
    fn decode<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        if self.yields || self.is_paced.get() { with_low_priority(work)? } else { work() }
    }

    /// Lets lookups go first, if the work is paced. No lock may be held.
    fn rest(&self) {
        if self.is_paced.get() && !self.stop.is_cancelled() {
            self.rests.rest();
        }
    }

    /// Notes that rows are left out which can have won before a time.
    fn answers_from(&self, time: TimestampUs) {
        self.valid_from.set(self.valid_from.get().max(time));
    }

    /// Notes that some of the changes that add rows are merged, unless the work was interrupted.
    fn finish(&self, is_merged: impl Fn(&ChangeKind) -> bool) {
        if self.withdrawn.is_none() && !self.stop.is_cancelled() {
            let is_done = |change: &Change| change.clock <= self.clock && is_merged(&change.kind);
            self.table.change_coverage(|coverage| coverage.finish(is_done, self.valid_from.get()));
        }
    }
}

/// Divides some buckets with so many rows into parts whose keys are read at a time.
pub(super) fn bucket_steps(buckets: Range<u16>, rows: u64) -> impl Iterator<Item = Range<u16>> {
    in_steps(buckets, rows.div_ceil(ROWS_AT_ONCE))
}

/// Divides some buckets into about so many parts.
pub(super) fn in_steps(buckets: Range<u16>, steps: u64) -> impl Iterator<Item = Range<u16>> {
    let steps = usize::try_from(steps).unwrap_or(usize::MAX).max(1);
    // At least one, and at most all of them.
    let (step, end) = ((buckets.len() / steps).max(1) as u16, buckets.end);
    buckets.step_by(step.into()).map(move |start| start..start.saturating_add(step).min(end))
}

/// Waits until the placement of files changes.
async fn changed(placement: &mut PlacementChanges) {
    if let Some(placement) = placement
        && placement.changed().await.is_ok()
    {
        return;
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_change_from_a_new_placement_until_they_are_announced() {
        let among = |nodes: u64| Arc::new(Placement::new((1..=nodes).map(PeerId).collect(), 3));
        let (members, mut placement) = watch::channel(among(4));
        let held = |announced, placement| HeldRanges {
            ranges: BucketRanges::ALL,
            announced,
            placement: Some(placement),
        };
        assert!(!held(BucketRanges::ALL, placement.clone()).are_changing());
        members.send_replace(among(3));
        assert!(held(BucketRanges::ALL, placement.clone()).are_changing());
        placement.mark_unchanged();
        assert!(held(BucketRanges::NONE, placement.clone()).are_changing());
        assert!(!held(BucketRanges::ALL, placement).are_changing());
    }
}
