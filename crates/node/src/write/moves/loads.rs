//! Adds the tombstones of moved events to the segments that a load has for its copies.

use std::{collections::BTreeMap, sync::Arc};

use lineate_bulk::{StagedLoad, Target, WrittenRows};
use lineate_replica::{
    Cancellation, Replica,
    read::{HistoryRuns, ViewRows, WantedRows},
};
use lineate_segment::{
    schema::ViewSchema,
    segment::{Segment, SegmentInfo, TimeRange},
};
use lineate_storage::blob::Lease;
use lineate_types::{HistoryId, Principal, TimestampUs, ViewDefinition};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::{PENDING, WriteTurns, search::VersionSearch, stored_times::present};
use crate::{Result, write::copy_writer::CopyWriter};

/// A load and one of its copies.
#[derive(Clone)]
struct LoadedCopy {
    replica: Replica,
    lease: Lease,
    loaded: Vec<SegmentInfo>,
    copy: ViewDefinition,
}

/// Adds the tombstones that some loads need, and copies their files to other nodes. Texts must be stored afterwards, since this waits
/// for other writers. Also takes the turn in which the rows of the view `dated` are dated.
///
/// # Errors
/// A segment is missing or damaged, the disk is full, or this node does not lead.
pub(crate) async fn complete_loads(
    replica: &Replica,
    principal: &Principal,
    loads: &mut [StagedLoad],
    dated: Option<&ViewDefinition>,
) -> Result<WriteTurns> {
    let mut searches: Vec<(LoadedCopy, &mut Vec<SegmentInfo>)> = Vec::new();
    let mut latest_times: BTreeMap<HistoryId, TimestampUs> = BTreeMap::new();
    for load in loads {
        let WrittenRows { lease, segments, copies, .. } = &mut load.rows;
        for rows in copies {
            let copy = replica.meta().catalog().view_by_id(rows.view).cloned();
            let Some(copy) = copy.filter(|copy| copy.copy_identity().is_some()) else { continue };
            let latest = latest_times.entry(copy.recorded_history()).or_insert(TimestampUs::MIN);
            *latest = segments.iter().map(|info| info.event_times.max).fold(*latest, Ord::max);
            let search = LoadedCopy {
                replica: replica.clone(),
                lease: lease.clone(),
                loaded: segments.to_vec(),
                copy,
            };
            searches.push((search, &mut rows.segments));
        }
    }
    let mut turns = WriteTurns::begin(replica);
    // Most of the work is done while others write.
    let snapshot = if searches.is_empty() { None } else { Some(replica.commands.read().await?) };
    for (search, segments) in &mut searches {
        segments.extend(search.tombstones(None, snapshot.unwrap_or(TimestampUs::MAX)).await?);
    }
    if let Some(view) = dated {
        turns.dating = Some(replica.take_dating_turn(view, principal, None).await?.0);
    }
    if searches.is_empty() {
        return Ok(turns);
    }
    // Then they wait, and the keys that they have written meanwhile within the loaded times are searched again.
    for (history, latest) in latest_times {
        let mut turn = replica.event_turns.take(history).await;
        if latest > present(replica) {
            // The next push reads which times are in the future.
            *turn = None;
        } else if let Some(recent) = &mut *turn {
            recent.add_load(latest);
        }
        turns.held.push(turn);
    }
    turns.settle(replica, principal).await?;
    for (search, segments) in &mut searches {
        segments.extend(search.tombstones(snapshot, TimestampUs::MAX).await?);
    }
    Ok(turns)
}

impl LoadedCopy {
    /// Returns segments with the tombstones for the loaded keys. After an earlier search, only for the keys that got rows since.
    async fn tombstones(
        &self,
        searched: Option<TimestampUs>,
        up_to: TimestampUs,
    ) -> Result<Vec<SegmentInfo>> {
        let search = self.clone();
        // Not with low priority, because it locks the rows.
        let segments = spawn_blocking(move || search.write(searched, up_to)).await??;
        if !segments.is_empty() {
            self.replica.written.add_new(&segments);
            self.replica.commands.copy_files(&self.lease, &segments).await?;
        }
        Ok(segments)
    }

    fn write(&self, searched: Option<TimestampUs>, up_to: TimestampUs) -> Result<Vec<SegmentInfo>> {
        let Self { replica, lease, loaded, copy } = self;
        let original =
            replica.rows().newest_view(copy.recorded_history()).map(|view| view.definition.clone());
        let times = loaded.iter().map(|info| info.event_times);
        let times =
            times.reduce(|all, next| TimeRange { min: all.min.min(next.min), max: all.max.max(next.max) });
        let Some((original, event_times)) = original.zip(times) else { return Ok(Vec::new()) };
        let wanted = WantedRows { event_times, ..WantedRows::EVERYTHING };
        let stored = ViewRows::open(replica, original.clone(), up_to, wanted, &Arc::default())?;
        let mut pending = HistoryRuns::new();
        for info in loaded {
            // Not through the cache, because no other reader may find them.
            let info = info.clone().committed_at(PENDING);
            pending.push(Arc::new(Segment::open(replica.blobs.store().as_ref(), &info)?));
        }
        let runs = [stored.runs().as_slice(), pending.as_slice()].concat();
        let rows = stored.statistics(&[])?.rows + loaded.iter().map(|info| info.rows).sum::<u64>();
        let erased = replica.read_erased_keys()?.of_view(replica, &original);
        let after = searched.unwrap_or(TimestampUs::MIN);
        let search = VersionSearch {
            original: &original,
            copy,
            erased: &erased,
            runs: &runs,
            up_to,
            after,
            event_times,
            is_new_copy: false,
        };

        let blobs = replica.blobs.new_blobs(lease);
        let cancellation = Cancellation::from(CancellationToken::new());
        let target = || Target { blobs: &blobs, history: copy.history, schema: ViewSchema::of(copy) };
        let mut of_committed = CopyWriter::new(target(), &cancellation);
        let mut of_pending = CopyWriter::new(target(), &cancellation).without_commit_times();
        let with_keys = searched.map_or(pending, |time| stored.runs_after(time));
        search.in_keys_of(&with_keys, rows, &|| Ok(()), &mut |tombstones, is_pending| {
            if is_pending { of_pending.push(tombstones) } else { of_committed.push(tombstones) }
        })?;
        let mut segments = of_committed.finish()?;
        segments.extend(of_pending.finish()?);
        Ok(segments)
    }
}
