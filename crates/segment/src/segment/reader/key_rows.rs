//! Finds the rows of keys in the key index of a segment, without reading any row.

use std::ops::Range;

use super::Segment;
use crate::{Result, run::KeyRef};

/// If at least one in this many keys of some buckets is wanted, their blocks are read in turn.
const KEYS_PER_WANTED: u64 = 32;

impl Segment {
    /// See [`RowSource::key_rows`](crate::run::RowSource::key_rows).
    pub(super) fn indexed_rows(&self, keys: &[KeyRef<'_>]) -> Result<Vec<Range<u32>>> {
        let Some((first, last)) = keys.first().zip(keys.last()) else { return Ok(Vec::new()) };
        let buckets = first.bucket.0..last.bucket.0 + 1;
        let keys_in_buckets = self.info.keys.saturating_mul(self.rows_in(&buckets)) / self.info.rows.max(1);
        let ranges: Vec<Range<u32>> = if keys.len() > 1
            && keys.len() as u64 * KEYS_PER_WANTED > keys_in_buckets
        {
            let (held, starts) = self.index.load_buckets(buckets)?;
            let mut position = 0;
            let rows_of = |key: &KeyRef<'_>| {
                position = held.lower_bound(position, *key);
                match starts.get(position..position + 2) {
                    Some([start, end]) if held.get(position) == Some(*key) => *start..*end,
                    _ => 0..0,
                }
            };
            keys.iter().map(rows_of).collect()
        } else {
            let mut found = self.index.find_all(keys.iter().copied())?.into_iter().peekable();
            let rows = keys.iter().map(|key| found.next_if(|(held, _)| held == key));
            rows.map(|rows| rows.map_or(0..0, |(_, rows)| rows.first..rows.first.saturating_add(rows.count)))
                .collect()
        };
        let held = || ranges.iter().filter(|rows| !rows.is_empty());
        if !held().is_sorted_by(|a, b| a.end <= b.start)
            || held().any(|rows| u64::from(rows.end) > self.info.rows)
        {
            return Err(self.file.corrupt("its key index does not match its rows"));
        }
        Ok(ranges)
    }
}
