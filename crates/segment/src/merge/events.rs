//! Reads each event once, in the [version that counts](crate::versions).
//!
//! Versions of an event share their key and event time, so ids are only read for such rows. They are kept as hashes, so the memory for a
//! row does not depend on its values.

use std::collections::BTreeMap;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_types::{ClockCorrections, Hash};

use super::{MOST_ROWS, MergeBatch, RowsOfKey, Scan, least_key, rows_of, widest_row};
use crate::{
    Error, Rank, Result,
    versions::{EventIds, RowOrder},
};

/// A visible row.
struct Version {
    run: usize,
    row: u32,
    rank: Rank,
    /// Whether it is the first of its key and event time.
    is_first: bool,
    /// False for tombstones, and for versions that are known to be replaced.
    counts: bool,
}

impl Scan<'_> {
    /// Reads the greatest visible version of each event, unless it is a tombstone. Without `ids`, every row is an event.
    ///
    /// # Errors
    /// A run cannot be read, or `take` fails.
    pub fn events<E: From<Error>>(
        &self,
        ids: Option<&SchemaRef>,
        clock: &ClockCorrections,
        is_visible: impl Fn(&Rank) -> bool,
        mut take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        let keys = self.read_keys()?;
        let mut batch = MergeBatch::new(self.runs, self.schema);
        let mut most_rows = rows_of(widest_row(self.runs, self.schema)).min(self.first_rows);
        let mut flush = |versions: &mut Vec<Version>| -> Result<(), E> {
            if let Some(ids) = ids {
                self.mark_replaced(versions, ids)?;
            }
            for version in versions.drain(..).filter(|version| version.counts) {
                batch.push(version.run, version.row);
                if batch.len() >= most_rows {
                    most_rows = batch.hand_over(&mut |_, batch| take(batch))?;
                }
            }
            Ok(())
        };
        let (mut heads, mut versions) = (vec![0; keys.len()], Vec::new());
        while let Some(key) = least_key(&keys, &heads) {
            let mut rows = RowsOfKey::take(&keys, &mut heads, key);
            if !self.keys.contains(key) {
                continue;
            }
            let mut time = None;
            while let Some((run, found)) = rows.next(&keys) {
                if !is_visible(&found.rank) {
                    continue;
                }
                let is_first = time.replace(found.rank.event_time) != Some(found.rank.event_time);
                if (is_first || ids.is_none()) && versions.len() >= MOST_ROWS {
                    flush(&mut versions)?;
                }
                let rank = RowOrder::Events.key(found.rank, clock);
                versions.push(Version { run, row: found.row, rank, is_first, counts: !found.deleted });
            }
        }
        flush(&mut versions)?;
        if batch.len() > 0 {
            batch.hand_over(&mut |_, batch| take(batch))?;
        }
        Ok(())
    }

    /// Marks the versions that a greater one replaces. For each key and event time, `versions` must have all rows or none.
    fn mark_replaced(&self, versions: &mut [Version], ids: &SchemaRef) -> Result<()> {
        let same_times = versions.chunk_by_mut(|_, next| !next.is_first);
        let mut tied = same_times.filter(|same_time| same_time.len() > 1).flatten().peekable();
        let rows_at_once = rows_of(widest_row(self.runs, ids));
        let mut greatest: BTreeMap<Hash, &mut Version> = BTreeMap::new();
        while tied.peek().is_some() {
            let some: Vec<&mut Version> = tied.by_ref().take(rows_at_once).collect();
            let mut batch = MergeBatch::new(self.runs, ids);
            some.iter().for_each(|version| batch.push(version.run, version.row));
            let found = EventIds::of(batch.merged()?.columns())?;
            for (position, version) in some.into_iter().enumerate() {
                if version.is_first {
                    greatest.clear();
                }
                let Some(id) = found.get(position).map(Hash::of) else { continue };
                if greatest.get(&id).is_some_and(|other| other.rank > version.rank) {
                    version.counts = false;
                } else if let Some(replaced) = greatest.insert(id, version) {
                    replaced.counts = false;
                }
            }
        }
        Ok(())
    }
}
