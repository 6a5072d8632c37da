//! Adds the events of a bulk load to a table. Most are offered to the trees of their keys. If that would take longer, or if a tree cannot
//! take them, the key is read anew.

use std::ops::Range;

use lineate_aggregate::tree::EventTree;
use lineate_replica::Result;
use lineate_segment::run::{RowSource, RunKeys};
use lineate_types::limits;

use super::{BYTES_AT_ONCE, EVENTS_AT_ONCE, event_row, reader::Room, rows_from, stored_batch};
use crate::{
    lookup::Online,
    table::{EventTable, KeyedEvent, Origin},
};

/// A load adds at most so many old rows of a key to its tree, where they wait to be folded.
const FEW_OLD_ROWS: usize = 64;
/// The same for a key whose fold has parts. Rows behind that fold outdate their parts.
const FEW_OLD_ROWS_OF_LARGE_KEY: usize = 8_192;
/// Offering a row takes about as long as reading so many with all others.
const ROWS_PER_OFFER: u64 = 4;
/// The most rows of a key that are offered. They take their full memory until they are folded.
const MOST_OFFERED: u64 = 262_144;

impl Online {
    /// Merges some keys of a segment that the change with a clock has added.
    pub(in crate::lookup) fn merge_load(
        &self,
        table: &EventTable,
        source: &dyn RowSource,
        keys: &RunKeys,
        positions: Range<usize>,
        change: u64,
    ) -> Result<()> {
        let (mut offered, mut with_parts, mut read) = (Vec::new(), Vec::new(), Vec::new());
        for position in positions {
            let Some(key) = keys.keys().get(position) else { continue };
            let (trees, hash) = (table.read(), self.hot().hash(key.bytes));
            let needed = rows_from(keys, position, trees.oldest_needed());
            if needed.is_empty() || !trees.takes(key.bytes, hash, Origin::Change(change)) {
                continue;
            }
            let tree = trees.loaded(key.bytes, hash);
            let has_parts = tree.is_some_and(EventTree::has_parts);
            let old = rows_from(keys, position, trees.oldest_single()).start - needed.start;
            let follows_fold =
                || tree.is_some_and(|tree| !tree.is_behind_fold(keys.event_time(needed.start)));
            let takes_old = old == 0
                || (old <= FEW_OLD_ROWS && follows_fold())
                || (old <= FEW_OLD_ROWS_OF_LARGE_KEY && has_parts);
            let is_bulk = needed.len() > table.shape.part_sizes().large_key
                && needed.len() as u64
                    > MOST_OFFERED.min(tree.map_or(0, |tree| tree.rows(&table.shape)) / ROWS_PER_OFFER);
            if takes_old && !is_bulk {
                offered.push((position, hash, needed));
                with_parts.extend(has_parts.then_some(key));
            } else {
                read.push(key);
            }
        }
        self.offer_loaded(table, source, keys, offered, change)?;

        // A few rows can be spread over the whole past of a key, which a lookup should not have to read.
        read.extend(with_parts.into_iter().filter(|key| {
            table
                .read()
                .loaded(key.bytes, self.hot().hash(key.bytes))
                .is_some_and(EventTree::is_mostly_outdated)
        }));
        read.sort_unstable();
        for some in read.chunks(limits::LOAD_KEYS) {
            let reserve = |key: &[u8], hash| table.write().reserve_for_change(key, hash, change);
            if let Err(error) = self.read_anew(table, some, Room::Made, reserve) {
                // Another segment may be lost. These keys are unknown now, so their next lookup reports it.
                tracing::debug!(history = %table.read_history, %error, "failed to read the keys of a load");
            }
        }
        Ok(())
    }

    /// Offers rows of a segment, given by the position of their key, its hash and their entries.
    fn offer_loaded(
        &self,
        table: &EventTable,
        source: &dyn RowSource,
        keys: &RunKeys,
        offered: Vec<(usize, u64, Range<usize>)>,
        change: u64,
    ) -> Result<()> {
        let (visibility, withdrawn) = (table.visibility(self.present().corrections), table.withdrawn());
        let at_once = (BYTES_AT_ONCE / source.row_bytes(&table.columns).max(1)).clamp(1, EVENTS_AT_ONCE);
        let (mut rows, mut events) = (Vec::new(), Vec::new());
        let offer = |rows: &mut Vec<u32>, events: &mut Vec<KeyedEvent<'_>>| -> Result<()> {
            if !rows.is_empty() {
                let batch = stored_batch(table, source, rows)?;
                self.hot().add_events(table, &batch, events, Origin::Change(change), self.present().at);
            }
            rows.clear();
            events.clear();
            Ok(())
        };
        for (position, hash, entries) in offered {
            let Some(key) = keys.keys().get(position).map(|key| key.bytes) else { continue };
            for entry in entries.filter(|entry| !withdrawn.has(keys.commit_time(*entry))) {
                let row = event_row(table, &visibility, rows.len(), keys.rank(entry), keys.is_deleted(entry));
                events.push(KeyedEvent { key, hash, row });
                rows.push(keys.row_number(position, entry));
                if rows.len() == at_once {
                    offer(&mut rows, &mut events)?;
                }
            }
        }
        offer(&mut rows, &mut events)
    }
}
