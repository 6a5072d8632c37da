//! Moves events from runs and segments into the tables of aggregates, and computes the aggregates that the tables do not know.

mod existing;
mod loads;
mod parts;
mod reader;
mod stored;

use std::{ops::Range, time::Duration};

use lineate_aggregate::tree::{EventBatch, EventRow, Folding};
use lineate_replica::Result;
use lineate_segment::{
    Rank,
    matcher::Visibility,
    run::{KeyRef, RowSource, RunKeys},
};
use lineate_types::{Bucket, TimestampUs};
use tokio::{
    task::{spawn_blocking, yield_now},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::Online;
use crate::table::{EventTable, Tidied, upcoming_lookups, without_columns};

/// The most events whose values are read at a time.
const EVENTS_AT_ONCE: usize = 16_384;
/// The approximate size of the values that are read at a time.
const BYTES_AT_ONCE: usize = 16 * 1024 * 1024;
/// The pause after dropping the expired events of a part of each table.
const EXPIRY_PAUSE: Duration = Duration::from_secs(1);
/// The number of these parts.
const EXPIRY_PARTS: usize = 16;

impl Online {
    /// Drops or folds the events that lookups no longer need, also those of keys that get no more events, and reads the parts that the
    /// bounds of windows are about to enter. Returns when the node stops.
    pub(super) async fn tidy_events(&self, stop: &CancellationToken) {
        for part in (0..EXPIRY_PARTS).cycle() {
            if stop.run_until_cancelled(sleep(EXPIRY_PAUSE)).await.is_none() {
                return;
            }
            for table in self.hot().event_tables() {
                let (shards, mut outdated_keys) = (table.read().shards(), Vec::new());
                for shard in (part..shards).step_by(EXPIRY_PARTS) {
                    loop {
                        let now = self.present().at;
                        let Tidied { has_more, outdated } = table.write().tidy(shard, now);
                        yield_now().await;
                        if !has_more || stop.is_cancelled() {
                            outdated_keys.extend(outdated);
                            break;
                        }
                    }
                }
                if !outdated_keys.is_empty() {
                    let (online, stop) = (self.clone(), stop.clone());
                    drop(spawn_blocking(move || online.read_ahead(&table, &outdated_keys, &stop)).await);
                }
            }
        }
    }

    /// Prepares the trees of some keys for the upcoming lookups.
    fn read_ahead(&self, table: &EventTable, keys: &[Box<[u8]>], stop: &CancellationToken) {
        for bytes in keys.iter().take_while(|_| !stop.is_cancelled()) {
            let (key, now) = (KeyRef { bucket: Bucket::of_key(bytes), bytes }, self.present().at);
            if let Err(error) = self.keep_trees(table, &[key], &(now..=*upcoming_lookups(now).end())) {
                // A lookup that needs these parts reads them again, and reports it.
                tracing::debug!(history = %table.read_history, %error, "failed to read the parts of a key ahead");
            }
        }
    }

    /// How the trees of keys that are read now fold their events. They also fold those that were just committed.
    fn folding_to_read(&self, table: &EventTable) -> Folding {
        let now = self.present().at;
        let mut folding = table.read().folding(upcoming_lookups(now));
        folding.settled_by = folding.settled_by.max(now.0);
        folding
    }
}

/// Reads the values and ids of some rows of a source.
fn stored_batch(table: &EventTable, source: &dyn RowSource, rows: &[u32]) -> Result<EventBatch> {
    let values = if table.columns.fields().is_empty() {
        without_columns(rows.len())?
    } else {
        source.gather(rows, &table.columns)?
    };
    table.batch(&values)
}

/// Describes the stored row at a position in a batch.
#[inline]
fn event_row(table: &EventTable, visibility: &Visibility, row: usize, rank: Rank, deleted: bool) -> EventRow {
    EventRow {
        row,
        rank: table.plan.rank_of(rank, visibility),
        visible_at: visibility.visible_at(&rank),
        deleted,
    }
}

/// The entries of the key at a position whose event time is at least `oldest`.
pub(super) fn rows_from(keys: &RunKeys, position: usize, oldest: TimestampUs) -> Range<usize> {
    let rows = keys.rows_of(position);
    let times = keys.times().event.get(rows.clone()).unwrap_or_default();
    rows.start + times.partition_point(|time| *time < oldest.0)..rows.end
}
