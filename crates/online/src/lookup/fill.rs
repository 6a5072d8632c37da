//! Fills the hot tables in the background: with all existing rows when a service first reads a history, or when the store is
//! opened, and with each bulk load. In a large cluster, only with the keys of the ranges of buckets that this node holds. When these
//! change, entries are removed, or added from the existing rows.
//!
//! Newer sources come first, and rows that cannot win any more are not read. The order does not matter for the result.

use std::{collections::BTreeSet, future::pending, ops::Range, sync::Arc};

use arrow::array::ArrayRef;
use lineate_replica::{Error, Result, blobs::Placement};
use lineate_segment::{
    matcher::Visibility,
    run::{RowSource, RunKeys},
};
use lineate_types::{BucketRange, BucketRanges, PeerId, TimestampUs, limits};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Online;
use crate::{
    moment::Moment,
    row::{PackedRow, RowHeader},
    skyline::{FOREVER, Skyline},
    table::{EventTable, HotHistory, Source, Table},
};

/// The approximate number of rows whose keys and times are read at a time.
const ROWS_AT_ONCE: u64 = 65_536;
/// The approximate size of the values that are read at a time.
const BYTES_AT_ONCE: usize = 16 * 1024 * 1024;
/// Keys that are compared with the table under one lock.
const KEYS_AT_ONCE: usize = 64;

/// A row to read, with the hash of its key.
struct WantedRow<'k> {
    row: u32,
    header: RowHeader<'k>,
    hash: u64,
}

/// What is merged into a table.
struct Filling<'a> {
    table: &'a Table,
    /// The ranges whose keys are merged.
    ranges: BucketRanges,
    stop: &'a CancellationToken,
}

/// Follows which nodes hold which files; `None` if the store is not a cluster.
type PlacementChanges = Option<watch::Receiver<Arc<Placement>>>;

impl Online {
    /// Fills tables and drops expired events until the node stops.
    pub async fn run_fills(self, stop: CancellationToken) {
        tokio::select! {
            () = self.fill_until(stop) => {}
            () = self.expire_events() => {}
        }
    }

    /// Whether commands that are not applied yet may have replaced the files that the state names.
    fn is_catching_up(&self) -> bool {
        let log = self.replica.commands.status();
        log.leader.is_none() || log.applied < log.commit
    }

    async fn fill_until(&self, stop: CancellationToken) {
        let mut placement = self.replica.blobs.watch_placement();
        loop {
            let ranges = self.follow(&mut placement);
            while let Some(table) = self.hot().next_to_fill(ranges) {
                let (online, filled, stopping) = (self.clone(), table.clone(), stop.clone());
                let filling = tokio::task::spawn_blocking(move || online.fill(&filled, ranges, &stopping));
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
                    table.fail();
                }
            }
            self.nodes.set_filled(ranges);
            self.caches.set_filled();
            self.forget_all_erased().await;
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

    /// Merges all sources that a table lacks for some ranges, which are to be those of the table. Returns early if the node stops.
    fn fill(&self, table: &Table, ranges: BucketRanges, stop: &CancellationToken) -> Result<()> {
        let filling = Filling { table, ranges, stop };
        match table {
            Table::Rows(history) => self.fill_rows(history, filling),
            Table::Events(events) => self.fill_events(events, filling),
        }
    }

    fn fill_rows(&self, history: &HotHistory, filling: Filling<'_>) -> Result<()> {
        let ranges = filling.ranges;
        let is_outdated = history.read().is_outdated();
        if is_outdated {
            let rows = self.replica.rows();
            history.write().begin(rows.history(history.id), ranges);
        } else {
            self.set_ranges(history, ranges);
        }
        let (sources, began) = (history.read().waiting().to_vec(), self.present().at);
        let filling = Filling { ranges: history.read().missing_ranges(), ..filling };
        self.merge_sources(&filling, &sources, || history.read().is_full_and_empty())?;
        if !filling.stop.is_cancelled() {
            history.write().merged(sources.len(), began.max(self.present().at));
        }
        Ok(())
    }

    fn fill_events(&self, table: &EventTable, filling: Filling<'_>) -> Result<()> {
        table.compile()?;
        let (now, ranges) = (self.present().at, filling.ranges);
        let before = {
            let rows = self.replica.rows();
            let (history, mut trees) = (rows.history(table.read_history), table.write());
            let before = trees.coverage().ranges();
            match trees.coverage().is_outdated() {
                true => trees.begin(history, ranges, now),
                false => trees.set_ranges(history, ranges),
            }
            before
        };
        if !before.without(ranges).is_empty() {
            let shards = table.read().shards();
            (0..shards).for_each(|shard| table.write().remove_other_ranges(shard));
        }
        let sources = table.read().coverage().waiting().to_vec();
        let filling = Filling { ranges: table.read().coverage().missing_ranges(), ..filling };
        self.merge_sources(&filling, &sources, || !table.read().coverage().has_begun())?;
        if !filling.stop.is_cancelled() {
            table.write().merged(sources.len());
        }
        Ok(())
    }

    /// Merges runs, and then segments until the table takes nothing more.
    fn merge_sources(
        &self,
        filling: &Filling<'_>,
        sources: &[Source],
        is_done: impl Fn() -> bool,
    ) -> Result<()> {
        let mut segments = BTreeSet::new();
        for source in sources {
            match source {
                Source::Run(run) => self.merge_source(filling, &run.sort()?, run.rows() as u64)?,
                Source::Segment(number) => {
                    segments.insert(*number);
                }
            }
        }
        let mut merged = BTreeSet::new();
        while let Some(number) = segments.pop_last() {
            if is_done() {
                break;
            }
            self.merge_segment(filling, number, &mut segments, &merged)?;
            merged.insert(number);
        }
        Ok(())
    }

    /// Changes the ranges of a table, and removes the entries of others.
    fn set_ranges(&self, history: &HotHistory, ranges: BucketRanges) {
        let before = history.read().ranges();
        if before == ranges {
            return;
        }
        {
            let rows = self.replica.rows();
            history.write().set_ranges(rows.history(history.id), ranges);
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

    /// Merges a segment. If it was replaced, adds those that were written later to `segments`, since its rows are in one of them.
    fn merge_segment(
        &self,
        filling: &Filling<'_>,
        number: u64,
        segments: &mut BTreeSet<u64>,
        merged: &BTreeSet<u64>,
    ) -> Result<()> {
        let history = filling.table.read_history();
        // Protects the segment from removal until it is open.
        let pin = self.replica.blobs.pin();
        let info = {
            let rows = self.replica.rows();
            let Some(of_history) = rows.history(history) else { return Ok(()) };
            let Some(sealed) = of_history.sealed.get(&number) else {
                let later = of_history.sealed.range(number..).map(|(number, _)| *number);
                segments.extend(later.filter(|number| !merged.contains(number)));
                return Ok(());
            };
            sealed.segment.clone()
        };
        if info.bucket_range().is_some_and(|range| !filling.ranges.contains(range)) {
            return Ok(());
        }
        if matches!(filling.table, Table::Events(table) if info.event_times.max < table.read().oldest_needed())
        {
            return Ok(());
        }
        let Some(segment) = self.replica.blobs.open_unless_lost(&info)? else {
            if !self.is_catching_up() {
                tracing::warn!(%history, segment = %info.segment, "a segment is lost, so lookups of keys that it may have fail");
            }
            let ranges = info.first_bucket.range()..=info.last_bucket.range();
            filling.table.lose(BucketRange::all().filter(|range| ranges.contains(range)).collect());
            return Ok(());
        };
        drop(pin);
        self.merge_source(filling, segment.as_ref(), info.rows)
    }

    /// Merges a run or a segment, some buckets at a time.
    fn merge_source(&self, filling: &Filling<'_>, source: &dyn RowSource, rows: u64) -> Result<()> {
        let steps = rows.div_ceil(ROWS_AT_ONCE).clamp(1, limits::BUCKETS.into());
        // At least one, and at most all of them.
        let buckets = (u64::from(limits::BUCKETS) / steps) as u16;
        for part in filling.ranges.buckets() {
            for start in part.clone().step_by(buckets.into()) {
                if filling.stop.is_cancelled() {
                    return Ok(());
                }
                let end = start.saturating_add(buckets).min(part.end);
                let keys = source.keys_in(start..end)?;
                // There may be more keys than asked for.
                let asked = keys.keys().first_of_bucket(start)..keys.keys().first_of_bucket(end);
                match filling.table {
                    Table::Rows(history) => self.merge_keys(history, source, &keys, asked)?,
                    Table::Events(table) => self.merge_events(table, source, &keys, asked, None)?,
                }
            }
        }
        Ok(())
    }

    /// Merges the rows of some keys of a source.
    fn merge_keys(
        &self,
        history: &HotHistory,
        source: &dyn RowSource,
        keys: &RunKeys,
        positions: Range<usize>,
    ) -> Result<()> {
        let now = self.present();
        let layout = history.layout();
        let rows_at_once = (BYTES_AT_ONCE / source.row_bytes(layout.schema()).max(1)).max(1);
        let (mut wanted, mut ends) = (Vec::new(), Vec::new());
        let mut rest = positions;
        while !rest.is_empty() {
            let some = rest.start..rest.end.min(rest.start + KEYS_AT_ONCE);
            rest.start = some.end;
            self.find_wanted(history, keys, some, &now, &mut wanted, &mut ends);
            if wanted.len() < rows_at_once && !rest.is_empty() {
                continue;
            }
            for part in wanted.chunks(rows_at_once) {
                let (deleted, mut live): (Vec<&WantedRow<'_>>, Vec<&WantedRow<'_>>) =
                    part.iter().partition(|row| row.header.deleted);
                let tombstones = deleted.iter().map(|row| (PackedRow::tombstone(&row.header), row.hash));
                history.add(tombstones, now.at);
                if live.is_empty() {
                    continue;
                }
                // In the order of events, a later winner can be an earlier row of its source.
                live.sort_unstable_by_key(|row| row.row);
                let rows: Vec<u32> = live.iter().map(|row| row.row).collect();
                let batch = source.gather(&rows, layout.schema())?;
                let columns: Vec<Option<&ArrayRef>> = batch.columns().iter().map(Some).collect();
                let headers: Vec<_> = live.iter().enumerate().map(|(at, row)| (at, row.header)).collect();
                let packed = layout.pack(&columns, &headers)?;
                history.add(packed.into_iter().zip(live.iter().map(|row| row.hash)), now.at);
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
        keys: &'k RunKeys,
        positions: Range<usize>,
        now: &Moment,
        wanted: &mut Vec<WantedRow<'k>>,
        ends: &mut Vec<(&'k [u8], u64, TimestampUs)>,
    ) {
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
            if skyline.until < FOREVER {
                ends.push((key.bytes, hash, skyline.until));
            }
        }
        let table = history.read();
        wanted.extend(rows.into_iter().filter(|row| table.would_take(&row.header, row.hash, now.at)));
    }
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
