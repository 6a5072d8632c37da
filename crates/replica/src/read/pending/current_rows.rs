//! Looks up keys with and without the rows of a load that is not committed.

use std::{
    collections::BTreeSet,
    ops::{ControlFlow, Range},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, new_null_array},
    compute::interleave,
    datatypes::{Schema, SchemaRef},
};
use lineate_segment::{
    matcher::{Outcome, RemainingEvents, Spine, Visibility, Winner, match_sources},
    run::RowSource,
    schema::ViewSchema,
    segment::SegmentInfo,
    versions::RowOrder,
};
use lineate_types::{BucketRange, EntityKey, TimestampUs, ViewDefinition};

use super::{open, overlapping};
use crate::{
    Cancellation, Error, Result,
    read::{ViewRows, WantedRows},
    replica::Replica,
};

/// The approximate size of the rows that are compared at a time, and the most of them.
const BATCH_BYTES: usize = 32 * 1024 * 1024;
const BATCH_KEYS: usize = 65_536;

/// The segments of a load, as if they were committed right after `up_to`.
#[derive(Clone, Copy)]
pub struct PendingLoad<'a> {
    /// The replica that has the segments.
    pub replica: &'a Replica,
    /// The version whose features and `ttl` count.
    pub view: &'a ViewDefinition,
    /// The rows of the load.
    pub segments: &'a [SegmentInfo],
    /// False if the view has only the rows of the segments afterwards.
    pub stored_rows_stay: bool,
    /// The last commit before the load.
    pub up_to: TimestampUs,
    /// Ends the work.
    pub cancellation: &'a Cancellation,
}

/// Some keys with their rows before and after a load.
pub struct ComparedKeys<'k> {
    /// None of them is `None`.
    pub keys: &'k [Option<EntityKey>],
    /// Whether the load has rows of these keys.
    pub are_loaded: bool,
    /// Their rows without the load.
    pub before: CurrentRows,
    /// Their rows with the load.
    pub after: CurrentRows,
}

/// What a lookup of some keys returns.
#[derive(Clone)]
pub struct CurrentRows {
    /// `None` for a key without a row.
    pub event_times: Vec<Option<TimestampUs>>,
    /// A column for each feature of the view.
    pub features: Vec<ArrayRef>,
}

impl PendingLoad<'_> {
    /// The time of day of its commit.
    pub fn committed_at(&self) -> TimestampUs {
        self.replica.commands.clock_corrections().time_of(TimestampUs(self.up_to.0 + 1))
    }

    /// Looks up the keys of the load for some time, and with `all_keys` also the other keys of the view, until `take` breaks. The keys
    /// come in the order of their hashes. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged, the work is cancelled, or `take` fails.
    pub fn look_up(
        &self,
        at: TimestampUs,
        all_keys: bool,
        mut take: impl FnMut(&ComparedKeys<'_>) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let Self { replica, view, segments, stored_rows_stay, up_to, cancellation } = *self;
        let stored =
            ViewRows::open(replica, Arc::new(view.clone()), up_to, WantedRows::EVERYTHING, &Arc::default())?;
        let (committed, mode) = (TimestampUs(up_to.0 + 1), view.default_mode());
        let visibility = Visibility {
            mode,
            default_mode: mode,
            snapshot: committed,
            ttl: view.ttl,
            corrections: replica.commands.clock_corrections(),
            withdrawals: stored.withdrawals().clone(),
            late_changes: Default::default(),
        };
        let features: SchemaRef = Arc::new(Schema::new(ViewSchema::of(view).feature_fields().to_vec()));

        for buckets in BucketRange::all().map(|range| range.buckets()) {
            // Only the keys of one range of buckets are in memory.
            let loaded_runs = open(replica, &overlapping(segments, &buckets), committed)?;
            let stored_runs = stored.runs_in(&buckets);
            let all_runs = [stored_runs.as_slice(), loaded_runs.as_slice()].concat();
            let row_bytes = all_runs.iter().map(|run| run.row_bytes(&features)).max().unwrap_or(0);
            let batch_keys = (BATCH_BYTES / row_bytes.max(1)).clamp(1, BATCH_KEYS);
            let loaded_keys = keys_of(&loaded_runs, &[], &buckets)?;
            let other_keys =
                if all_keys { keys_of(&stored_runs, &loaded_runs, &buckets)? } else { Vec::new() };

            let batches = loaded_keys.chunks(batch_keys).map(|keys| (keys, true));
            for (keys, are_loaded) in batches.chain(other_keys.chunks(batch_keys).map(|keys| (keys, false))) {
                cancellation.check()?;
                let spine = Spine::new(keys, &vec![at; keys.len()])?;
                let current = |runs: &[Arc<dyn RowSource>]| {
                    let mut winners = match_sources(RowOrder::of(view), runs, &spine.whole(), &visibility)?;
                    if let Some(events) = RemainingEvents::of(view) {
                        events.replace_deleted(runs, &spine.whole(), &visibility, &mut winners)?;
                    }
                    CurrentRows::read(runs, &winners, &features)
                };
                let before = current(&stored_runs)?;
                let after = match (stored_rows_stay, are_loaded) {
                    (false, _) => current(&loaded_runs)?,
                    (true, true) => current(&all_runs)?,
                    (true, false) => before.clone(),
                };
                if take(&ComparedKeys { keys, are_loaded, before, after })?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// The distinct keys of some runs in a range of buckets, in the order of runs, without those of the runs `except`.
fn keys_of(
    runs: &[Arc<dyn RowSource>],
    except: &[Arc<dyn RowSource>],
    buckets: &Range<u16>,
) -> Result<Vec<Option<EntityKey>>> {
    let tables_of = |runs: &[Arc<dyn RowSource>]| {
        runs.iter().map(|run| run.keys_in(buckets.clone())).collect::<lineate_segment::Result<Vec<_>>>()
    };
    let (tables, excepted) = (tables_of(runs)?, tables_of(except)?);
    let keys = tables.iter().flat_map(|table| table.keys().iter());
    let mut keys: BTreeSet<_> = keys.filter(|key| buckets.contains(&key.bucket.0)).collect();
    for key in excepted.iter().flat_map(|table| table.keys().iter()) {
        keys.remove(&key);
    }
    let invalid = |cause| Error::Internal(format!("a segment has an invalid key: {cause}"));
    keys.into_iter().map(|key| EntityKey::from_bytes(key.bytes.to_vec()).map(Some).map_err(invalid)).collect()
}

impl CurrentRows {
    fn read(runs: &[Arc<dyn RowSource>], winners: &[Option<Winner>], features: &SchemaRef) -> Result<Self> {
        let live = || winners.iter().map(|winner| winner.filter(|winner| winner.outcome == Outcome::Live));
        let (mut rows_of_runs, null) = (vec![Vec::new(); runs.len()], (runs.len(), 0));
        let mut place_of = |winner: Winner| {
            let rows = rows_of_runs.get_mut(winner.run as usize)?;
            rows.push(winner.row);
            Some((winner.run as usize, rows.len() - 1))
        };
        let places: Vec<(usize, usize)> =
            live().map(|winner| winner.and_then(&mut place_of).unwrap_or(null)).collect();
        let parts = runs.iter().zip(&rows_of_runs).map(|(run, rows)| run.gather(rows, features));
        let parts = parts.collect::<lineate_segment::Result<Vec<_>>>()?;
        let columns = features.fields().iter().enumerate().map(|(position, field)| {
            let null = new_null_array(field.data_type(), 1);
            let columns = parts.iter().map(|part| part.column(position).as_ref());
            interleave(&columns.chain([null.as_ref()]).collect::<Vec<&dyn Array>>(), &places)
        });
        let features = columns.collect::<std::result::Result<_, _>>()?;
        Ok(Self { event_times: live().map(|winner| Some(winner?.event_time)).collect(), features })
    }
}
