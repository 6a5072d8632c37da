//! Fills a table of aggregates with all events that its history has.
//!
//! Large keys come first, because a lookup that misses one takes longest. The runs in memory are taken before the segments, so a row
//! that is sealed meanwhile is in one of them or in both. Later rows are offered by the apply thread.

use std::{
    collections::BTreeSet,
    num::NonZero,
    panic::resume_unwind,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use lineate_replica::{Result, read::HistoryRuns};
use lineate_segment::segment::SegmentInfo;
use lineate_types::{BucketRange, BucketRanges, limits};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::reader::{KeyRows, Room, TreeReader, by_key, count_rows, key_of};
use crate::{
    lookup::{Online, fill::bucket_steps},
    table::{EventTable, Origin, ranges_of},
};

/// The filling of some ranges of a table.
struct ExistingEvents<'a> {
    online: &'a Online,
    table: &'a EventTable,
    origin: Origin,
    unsealed: HistoryRuns,
    /// The keys that the first pass has read. The second one reads all others, whatever their size is by then.
    large_keys: Mutex<BTreeSet<Vec<u8>>>,
    stop: &'a CancellationToken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    LargeKeys,
    OtherKeys,
}

impl Online {
    /// Gives the keys of some ranges their trees, for the change with a clock. Returns early if the node stops.
    pub(in crate::lookup) fn read_existing_events(
        &self,
        table: &EventTable,
        ranges: BucketRanges,
        change: u64,
        stop: &CancellationToken,
    ) -> Result<()> {
        // A single command has no cache.
        if self.hot().capacity_bytes() == 0 {
            table.write().leave_all_out();
            return Ok(());
        }
        let unsorted: Vec<_> = {
            let rows = self.replica.rows();
            let runs = rows.history(table.read_history).into_iter().flat_map(|history| history.unsealed());
            runs.map(|(_, run)| run.rows.unsorted()).collect()
        };
        let mut unsealed = HistoryRuns::new();
        for run in unsorted {
            unsealed.push(Arc::new(run.sort()?));
        }
        let origin = Origin::Change(change);
        let existing =
            ExistingEvents { online: self, table, origin, unsealed, large_keys: Mutex::default(), stop };

        // Once the node is ready, the other processors belong to its requests.
        let threads =
            if self.is_filled() { 1 } else { thread::available_parallelism().map_or(1, NonZero::get) };
        let ranges: Vec<BucketRange> = BucketRange::all().filter(|range| ranges.contains(*range)).collect();
        for pass in [Pass::LargeKeys, Pass::OtherKeys] {
            let next = AtomicUsize::new(0);
            let work = || -> Result<()> {
                while let Some(range) = ranges.get(next.fetch_add(1, Ordering::Relaxed)) {
                    existing
                        .read_range(*range, pass)
                        .inspect_err(|_| next.store(ranges.len(), Ordering::Relaxed))?;
                }
                Ok(())
            };
            thread::scope(|scope| {
                // If a thread cannot be started, the others do its work.
                let start = |_: usize| {
                    thread::Builder::new().name("lineate-fill".into()).spawn_scoped(scope, work).ok()
                };
                let others: Vec<_> = (1..threads.min(ranges.len())).filter_map(start).collect();
                let outcome = work();
                let mut outcomes =
                    others.into_iter().map(|other| other.join().unwrap_or_else(|panic| resume_unwind(panic)));
                outcome.and(outcomes.try_for_each(|outcome| outcome))
            })?;
        }
        Ok(())
    }
}

impl ExistingEvents<'_> {
    fn read_range(&self, range: BucketRange, pass: Pass) -> Result<()> {
        let Self { online, table, origin, .. } = *self;
        if self.has_ended() {
            return Ok(());
        }
        let (runs, key_count) = self.open_runs(range)?;
        let large_key = table.shape.part_sizes().large_key;
        for buckets in bucket_steps(range.buckets(), key_count).take_while(|_| !self.has_ended()) {
            // The key indexes tell the size of each key, without reading a row.
            let held = runs
                .iter()
                .map(|run| Ok(run.keys_with_rows(buckets.clone())?))
                .collect::<Result<Vec<_>>>()?;
            let mut rows = Vec::new();
            for (run, (keys, of_keys)) in held.iter().enumerate() {
                rows.extend(keys.iter().zip(of_keys.iter().cloned()).map(|(key, rows)| KeyRows {
                    key,
                    run,
                    rows,
                }));
            }
            let mut keys: Vec<&[KeyRows<'_>]> = by_key(&mut rows).collect();
            match pass {
                Pass::LargeKeys => keys.retain(|of_key| count_rows(of_key) > large_key),
                Pass::OtherKeys => {
                    let read = self.large_keys.lock();
                    keys.retain(|of_key| key_of(of_key).is_some_and(|key| !read.contains(key.bytes)));
                }
            }

            let reader = TreeReader::new(online, table, &runs, online.folding_to_read(table));
            for keys in keys.chunks(limits::LOAD_KEYS).take_while(|_| !self.has_ended()) {
                if pass == Pass::LargeKeys {
                    // One that does not fit is left to the second pass, so that the keys before it still get their trees.
                    let unfit = reader.read_trees(keys, origin, Room::Made)?;
                    let read =
                        keys.iter().filter_map(|of_key| key_of(of_key)).filter(|key| !unfit.contains(key));
                    self.large_keys.lock().extend(read.map(|key| key.bytes.to_vec()));
                    continue;
                }
                for key in reader.read_trees(keys, origin, Room::Spare)? {
                    table.write().leave_out(key.bytes, online.hot().hash(key.bytes), origin);
                }
            }
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.stop.is_cancelled() || !self.table.read().coverage().has_begun()
    }

    /// Returns the runs with the events of a range, and about how many keys they have together.
    fn open_runs(&self, range: BucketRange) -> Result<(HistoryRuns, u64)> {
        let Self { online, table, .. } = *self;
        let oldest = table.read().oldest_needed();
        // Protects the segments from removal until they are open.
        let _pin = online.replica.blobs.pin();
        let segments: Vec<SegmentInfo> = {
            let rows = online.replica.rows();
            let sealed =
                rows.history(table.read_history).into_iter().flat_map(|history| history.sealed.values());
            let segments = sealed.map(|sealed| &sealed.segment);
            segments
                .filter(|info| ranges_of(info).contains(range) && info.event_times.max >= oldest)
                .cloned()
                .collect()
        };

        let (mut runs, mut keys) = (self.unsealed.clone(), 0);
        for info in &segments {
            if let Some(segment) = online.replica.blobs.open_unless_lost(info)? {
                keys += info.keys * info.share_of(&range.buckets()).len() as u64 / info.rows.max(1);
                runs.push(segment);
                continue;
            }
            let is_news = table.write().coverage_mut().lose(ranges_of(info));
            if is_news {
                online.warn_of_lost_segment(table.read_history, info);
            }
        }
        Ok((runs, keys))
    }
}
