//! Reads the times and the ids of the rows that were committed after a time.

use std::{ops::Range, sync::Arc};

use arrow::datatypes::Schema;
use lineate_node::{HistoryRuns, ViewRows};
use lineate_segment::{
    Rank,
    versions::{EventIds, id_fields},
};
use lineate_types::{BucketRange, TimestampUs, ViewDefinition};

use crate::Result;

/// How many ids are read at a time.
const IDS_AT_ONCE: usize = 8_192;

/// The encoded key and id of an event. The id of a state is empty.
pub(super) type EventName = (Vec<u8>, Vec<u8>);

/// A stored version of an event or a state.
pub(super) struct EventRow {
    pub(super) name: EventName,
    pub(super) rank: Rank,
    pub(super) is_deleted: bool,
}

/// Calls `visit` with the rows of some buckets that have a wanted commit time `after` another, unless their id is null. Blocks.
pub(super) fn visit_events(
    view: &ViewDefinition,
    rows: &ViewRows,
    buckets: &Range<u16>,
    after: TimestampUs,
    is_wanted: &dyn Fn(TimestampUs) -> bool,
    visit: &mut dyn FnMut(EventRow),
) -> Result<()> {
    let ids = Arc::new(Schema::new(id_fields(view).unwrap_or_default()));
    for run in later_runs_in(rows, buckets, after) {
        // A run in memory returns the keys of all buckets.
        let read = run.keys_in(buckets.clone())?;
        let mut wanted = Vec::new();
        for (position, key) in
            read.keys().iter().enumerate().filter(|(_, key)| buckets.contains(&key.bucket.0))
        {
            let entries = read.rows_of(position).filter(|entry| {
                let commit = read.commit_time(*entry);
                commit > after && is_wanted(commit)
            });
            wanted.extend(entries.map(|entry| (read.row_number(position, entry), key, entry)));
        }
        for some in wanted.chunks(IDS_AT_ONCE) {
            let numbers: Vec<u32> = some.iter().map(|(number, ..)| *number).collect();
            let found = match ids.fields().is_empty() {
                true => EventIds::of(&[])?,
                false => EventIds::of(run.gather(&numbers, &ids)?.columns())?,
            };
            for (row, (_, key, entry)) in some.iter().enumerate() {
                let Some(id) = found.get(row) else { continue };
                let name = (key.bytes.to_vec(), id.to_vec());
                visit(EventRow { name, rank: read.rank(*entry), is_deleted: read.is_deleted(*entry) });
            }
        }
    }
    Ok(())
}

/// Calls `visit` with the times of each row that was committed after a time, even if it is withdrawn. Blocks.
///
/// # Errors
/// A segment is damaged.
pub fn visit_ranks_after(rows: &ViewRows, after: TimestampUs, visit: &mut dyn FnMut(&Rank)) -> Result<()> {
    for buckets in BucketRange::all().map(|range| range.buckets()) {
        for run in later_runs_in(rows, &buckets, after) {
            // A run in memory returns the keys of all buckets.
            let read = run.keys_in(buckets.clone())?;
            let keys = read.keys().first_of_bucket(buckets.start)..read.keys().first_of_bucket(buckets.end);
            let ranks = keys.flat_map(|position| read.rows_of(position)).map(|entry| read.rank(entry));
            ranks.filter(|rank| rank.commit_time > after).for_each(|rank| visit(&rank));
        }
    }
    Ok(())
}

/// The runs that may have rows in some buckets that were committed after a time.
fn later_runs_in(rows: &ViewRows, buckets: &Range<u16>, after: TimestampUs) -> HistoryRuns {
    let later_runs = rows.runs_after(after);
    let mut runs = rows.runs_in(buckets);
    runs.retain(|run| later_runs.iter().any(|later| Arc::ptr_eq(later, run)));
    runs
}
