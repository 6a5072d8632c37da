//! Counts the rows that a shorter retention removes, so that this can be confirmed.

use lineate_replica::Replica;
use lineate_segment::{
    run::{RowSource, UnsortedRun},
    segment::SegmentInfo,
};
use lineate_state::catalog::ShorterRetention;

use crate::{
    Result,
    api::{OldRows, OnProgress, Progress},
};

/// Counts the rows of a history that are older than the new retention of its view. Reads the times of a segment only if some of its rows
/// are old, and others are not.
///
/// # Errors
/// Returns an error if a segment is missing or damaged.
pub(super) fn count(replica: &Replica, shorter: &ShorterRetention, progress: &OnProgress) -> Result<OldRows> {
    let ShorterRetention { view, history, kept_for } = shorter;
    let before = replica.commands.now().saturating_sub(*kept_for);
    let _opening = replica.blobs.pin();
    let (segments, unsealed): (Vec<SegmentInfo>, Vec<UnsortedRun>) = {
        let rows = replica.rows();
        let history = rows.history(*history);
        let sealed = history.into_iter().flat_map(|history| history.sealed.values());
        let unsealed = history.into_iter().flat_map(|history| history.unsealed());
        (
            sealed.map(|run| run.segment.clone()).collect(),
            unsealed.map(|(_, run)| run.rows.unsorted()).collect(),
        )
    };
    let (mut old, mut all) = (0, 0);
    for run in unsealed {
        old += run.rows_before(before) as u64;
        all += run.rows() as u64;
    }
    let mut mixed = Vec::new();
    for info in segments {
        all += info.rows;
        if info.event_times.max < before {
            old += info.rows;
        } else if info.event_times.min < before {
            mixed.push(info);
        }
    }
    let (mut done, total) = (0, mixed.iter().map(|info| info.rows).sum::<u64>());
    for info in mixed {
        progress(Progress { phase: "counting old rows", done, total: Some(total), unit: "rows", rows: 0 });
        done += info.rows;
        // A lost segment stays until all of its rows are old.
        let Some(segment) = replica.blobs.open_unless_lost(&info)? else { continue };
        old += segment.keys()?.times().event.iter().filter(|time| **time < before.0).count() as u64;
    }
    Ok(OldRows { view: view.clone(), kept_for: *kept_for, rows: old, all })
}
