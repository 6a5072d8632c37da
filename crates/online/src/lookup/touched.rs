//! Finds out which keys the waiting changes of a table touch, so that the entries of all others still answer.
//!
//! This reads the key indexes of the changed segments, and no values.

use std::sync::atomic::Ordering;

use lineate_replica::Result;
use lineate_segment::{
    run::{HashedKey, KeyRef, RowSource, RunKeys},
    segment::SegmentInfo,
};
use lineate_types::{Bucket, HistoryId, Withdrawals, WithdrawnSpan};

use super::{KnownRows, Online, Size};
use crate::{
    moment::Moment,
    table::{CachedRow, Change, ChangeKind, Replacement, Table},
};

impl Online {
    /// Takes those of the unknown rows from a table that it only doubts because of changes to other keys.
    pub(super) fn find_untouched(
        &self,
        table: &Table,
        keys: &[(&[u8], u64)],
        found: &mut KnownRows,
        moment: &Moment,
        size: &Size,
    ) -> Result<()> {
        let ((changes, untouched), ranges) =
            table.coverage(|coverage| (coverage.doubts(), coverage.merged_ranges()));
        let key_at = |position: usize| {
            let (bytes, hash) = keys.get(position).copied().filter(|(key, _)| !key.is_empty())?;
            Some((KeyRef { bucket: Bucket::of_key(bytes), bytes }, hash))
        };
        let unknown = found.unknown.iter().filter_map(|position| Some(key_at(*position)?.0));
        let mut left: Vec<KeyRef<'_>> = unknown.filter(|key| ranges.contains(key.bucket.range())).collect();
        left.sort_unstable();
        left.dedup();
        for change in &changes {
            match self.touched_by(table.read_history(), change, &left) {
                Ok(touched) => left.retain(|key| touched.binary_search(key).is_err()),
                Err(error) => {
                    // Reading the rows reports it, if they are affected.
                    tracing::debug!(%error, "failed to read the keys of a change");
                    return Ok(());
                }
            }
        }
        for position in std::mem::take(&mut found.unknown) {
            let key = key_at(position).filter(|(key, _)| left.binary_search(key).is_ok());
            let row = key.and_then(|(key, hash)| match table {
                Table::Rows(history) => {
                    match history.read().find_if(key.bytes, hash, moment.at, Some(untouched)) {
                        CachedRow::Row(row) => Some(Some(row.clone())),
                        CachedRow::Nothing => Some(None),
                        CachedRow::Unknown => None,
                    }
                }
                Table::Events(table) => table.find(key.bytes, hash, moment.at, Some(untouched)).map(Some),
            });
            match row.zip(found.rows.get_mut(position)) {
                Some((row, place)) => {
                    size.add(row.as_ref())?;
                    *place = row;
                    self.counts.hits.fetch_add(1, Ordering::Relaxed);
                }
                None => found.unknown.push(position),
            }
        }
        Ok(())
    }

    /// Returns those of some keys whose rows a change has added or taken away. The keys ascend, and so does the result.
    fn touched_by<'k>(
        &self,
        history: HistoryId,
        change: &Change,
        keys: &[KeyRef<'k>],
    ) -> Result<Vec<KeyRef<'k>>> {
        let keys = keys.iter().copied().filter(|key| change.ranges.contains(key.bucket.range()));
        let keys: Vec<KeyRef<'k>> = keys.collect();
        if keys.is_empty() {
            return Ok(keys);
        }
        let touched = match &change.kind {
            ChangeKind::Loaded { number, commits } => {
                let span = WithdrawnSpan { first: commits.min, last: commits.max, at: commits.max };
                self.have_rows_in(history, &Withdrawals::default().with([span]), Some(*number), &keys)?
            }
            ChangeKind::Withdrawn(spans) => self.have_rows_in(history, spans, None, &keys)?,
            ChangeKind::Erased(Replacement { before, after, .. }) => {
                let (before, after) = (self.count_rows(before, &keys)?, self.count_rows(after, &keys)?);
                before.into_iter().zip(after).map(|(before, after)| before != after).collect()
            }
            ChangeKind::Existing(_) | ChangeKind::Removed | ChangeKind::ErasedExceptLost => return Ok(keys),
        };
        Ok(keys.into_iter().zip(touched).filter_map(|(key, is_touched)| is_touched.then_some(key)).collect())
    }

    /// Whether each key has a row with a commit time in some spans. `only` is the segment that had all such rows, until it was compacted.
    fn have_rows_in(
        &self,
        history: HistoryId,
        spans: &Withdrawals,
        only: Option<u64>,
        keys: &[KeyRef<'_>],
    ) -> Result<Vec<bool>> {
        let mut have = vec![false; keys.len()];
        // Protects the segments from removal until they are open.
        let _pin = self.replica.blobs.pin();
        let segments: Vec<SegmentInfo> = {
            let rows = self.replica.rows();
            let Some(history) = rows.history(history) else { return Ok(have) };
            for (_, run) in history.unsealed() {
                if only.is_none()
                    && !spans.touching(run.summary.first_commit, run.summary.last_commit).is_empty()
                {
                    for (key, has) in keys.iter().zip(&mut have) {
                        let mut rows = run.rows.descending(HashedKey::of(key.bytes));
                        *has |= rows.any(|row| spans.has(row.rank.commit_time));
                    }
                }
            }
            match only.and_then(|number| history.sealed.get(&number)) {
                Some(sealed) => vec![sealed.segment.clone()],
                None => {
                    let all = history.sealed.values().map(|sealed| &sealed.segment);
                    all.filter(|info| info.has_withdrawn(spans)).cloned().collect()
                }
            }
        };
        for info in &segments {
            let (first, keys) = keys_in(info, keys);
            if keys.is_empty() {
                continue;
            }
            let (segment, have) = (self.replica.blobs.open_segment(info)?, have.iter_mut().skip(first));
            if info.is_withdrawn(spans) {
                have.zip(segment.key_rows(keys)?).for_each(|(has, rows)| *has |= !rows.is_empty());
                continue;
            }
            let held = segment.keys_of(keys.iter().copied())?;
            for (has, key) in have.zip(keys) {
                *has |= held.keys().find(*key).is_some_and(|position| has_row_in(&held, position, spans));
            }
        }
        Ok(have)
    }

    /// Counts the rows of each key in some segments.
    fn count_rows(&self, segments: &[SegmentInfo], keys: &[KeyRef<'_>]) -> Result<Vec<usize>> {
        let mut counts = vec![0; keys.len()];
        for info in segments {
            let (first, keys) = keys_in(info, keys);
            if !keys.is_empty() {
                let rows = self.replica.blobs.open_segment(info)?.key_rows(keys)?;
                counts.iter_mut().skip(first).zip(rows).for_each(|(count, rows)| *count += rows.len());
            }
        }
        Ok(counts)
    }
}

/// Whether the key at a position has a row with a commit time in some spans.
pub(super) fn has_row_in(keys: &RunKeys, position: usize, spans: &Withdrawals) -> bool {
    keys.rows_of(position).any(|index| spans.has(keys.commit_time(index)))
}

/// Those of some ascending keys that are in the buckets of a segment, and the position of the first.
pub(super) fn keys_in<'a, 'k>(info: &SegmentInfo, keys: &'a [KeyRef<'k>]) -> (usize, &'a [KeyRef<'k>]) {
    let first = keys.partition_point(|key| key.bucket < info.first_bucket);
    let end = keys.partition_point(|key| key.bucket <= info.last_bucket);
    (first, keys.get(first..end).unwrap_or_default())
}
