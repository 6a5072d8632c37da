//! Moves events from runs and segments into the tables of aggregates, and computes the aggregates that the tables do not know.

mod late;
mod lifetimes;
mod stored;

use std::{ops::Range, time::Duration};

use lineate_aggregate::tree::{EventBatch, EventRow};
use lineate_replica::Result;
use lineate_segment::{
    Rank,
    matcher::Visibility,
    run::{RowSource, RunKeys},
};
use lineate_types::TimestampUs;
use tokio::{task::yield_now, time::sleep};

use super::Online;
use crate::table::{EventTable, KeyedEvent, Origin, without_columns};

/// The most events whose values are read at a time.
const EVENTS_AT_ONCE: usize = 16_384;
/// The approximate size of the values that are read at a time.
const BYTES_AT_ONCE: usize = 16 * 1024 * 1024;
/// The pause after dropping the expired events of a part of each table.
const EXPIRY_PAUSE: Duration = Duration::from_secs(1);
/// The number of these parts.
const EXPIRY_PARTS: usize = 16;

impl Online {
    /// Drops expired events, also those of keys that get no more events. Never returns.
    pub(super) async fn expire_events(&self) {
        for part in (0..EXPIRY_PARTS).cycle() {
            sleep(EXPIRY_PAUSE).await;
            for table in self.hot().event_tables() {
                let shards = table.read().shards();
                for shard in (part..shards).step_by(EXPIRY_PARTS) {
                    let now = self.present().at;
                    table.write().expire(shard, now);
                    yield_now().await;
                }
            }
        }
    }

    /// Offers the events of some keys of a source to a table, as far as it needs them.
    pub(super) fn merge_events(
        &self,
        table: &EventTable,
        source: &dyn RowSource,
        keys: &RunKeys,
        positions: impl Iterator<Item = usize>,
        origin: Origin,
    ) -> Result<()> {
        let visibility = table.visibility(self.present().corrections);
        let oldest = table.read().oldest_needed();
        let withdrawn = table.withdrawn();
        let at_once = (BYTES_AT_ONCE / source.row_bytes(&table.columns).max(1)).clamp(1, EVENTS_AT_ONCE);
        let (mut rows, mut events) = (Vec::new(), Vec::new());
        for position in positions {
            let Some(key) = keys.keys().get(position).map(|key| key.bytes) else { continue };
            let (hash, needed) = (self.hot().hash(key), rows_from(keys, position, oldest));
            if needed.is_empty() || !table.read().takes(key, hash, origin) {
                continue;
            }
            for index in needed.filter(|index| !withdrawn.has(keys.commit_time(*index))) {
                let row = event_row(table, &visibility, rows.len(), keys.rank(index), keys.is_deleted(index));
                events.push(KeyedEvent { key, hash, row });
                rows.push(keys.row_number(position, index));
                if rows.len() == at_once {
                    self.offer_stored(table, source, &rows, &events, origin)?;
                    rows.clear();
                    events.clear();
                }
            }
        }
        self.offer_stored(table, source, &rows, &events, origin)
    }

    /// Reads the values of events, given with their rows in a source, and offers them.
    fn offer_stored(
        &self,
        table: &EventTable,
        source: &dyn RowSource,
        rows: &[u32],
        events: &[KeyedEvent<'_>],
        origin: Origin,
    ) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        self.hot().add_events(table, &stored_batch(table, source, rows)?, events, origin, self.present().at);
        Ok(())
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
