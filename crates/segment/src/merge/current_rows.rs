//! Remembers which rows of segments are the latest ones of their keys, so that a scan of a view need not merge them again.
//!
//! Invariant: marks are kept only for segments whose rows were all visible. They then follow from the files, their commit times and the
//! order of rows, which are their name. So they never become wrong, and follow no change. What depends on the time of a scan is decided by
//! each scan: tombstones and expiry, and the keys of all other runs.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::buffer::BooleanBuffer;
use lineate_types::{ClockCorrections, Hash};

use super::{MarkedRows, Search};
use crate::{Result, Segment, run::RowSource, segment::SegmentCommit, versions::RowOrder};

/// The memory of all marks. A row needs at most one bit.
const KEPT_BYTES: usize = 32 * 1024 * 1024;
/// The searches whose marks are kept.
const KEPT_SEARCHES: usize = 4_096;

/// The marks of recent searches, for any histories.
#[derive(Debug, Default)]
pub struct CurrentRows {
    /// Those that were used last are at the end.
    kept: Mutex<VecDeque<Arc<Kept>>>,
}

/// A file, with the commit time that a load gave its rows.
type SegmentName = (Hash, SegmentCommit);

/// The latest rows of some segments in a range of buckets.
#[derive(Debug)]
struct Kept {
    buckets: Range<u16>,
    order: RowOrder,
    corrections: ClockCorrections,
    names: Vec<SegmentName>,
    marked: Vec<MarkedRows>,
    bytes: usize,
}

impl CurrentRows {
    /// Returns the rows that a search asks for: those of each segment, and then those of each other run. All runs are of one history.
    ///
    /// # Errors
    /// A run cannot be read.
    pub fn find(
        &self,
        search: &Search<'_>,
        segments: &[&Segment],
        others: &[&dyn RowSource],
    ) -> Result<Vec<MarkedRows>> {
        let is_settled =
            |segment: &Segment| !search.ignores(segment.info()) && search.sees_all(segment.info());
        let settled: Vec<&Segment> = segments.iter().copied().filter(|segment| is_settled(segment)).collect();
        let mut of_settled = self.latest_of(search, &settled)?.into_iter();
        let mut known: Vec<Option<MarkedRows>> = Vec::new();
        let mut runs: Vec<&dyn RowSource> = Vec::new();
        for segment in segments {
            runs.push(*segment);
            known.push(match is_settled(segment) {
                true => of_settled.next(),
                false => search.ignores(segment.info()).then(MarkedRows::none),
            });
        }
        for run in others {
            runs.push(*run);
            known.push(None);
        }
        let latest = runs.iter().zip(search.mark(&runs, &known)?).enumerate();
        let wanted = latest.map(|(place, (run, marked))| {
            search.keep_wanted(*run, segments.get(place).map(|segment| segment.info()), marked)
        });
        wanted.collect()
    }

    /// Returns the latest rows of segments whose rows are all visible. Begins with the marks of as many of them as possible.
    fn latest_of(&self, search: &Search<'_>, segments: &[&Segment]) -> Result<Vec<MarkedRows>> {
        let Search { buckets, order, visibility, .. } = search;
        if segments.is_empty() {
            return Ok(Vec::new());
        }
        let names: Vec<SegmentName> =
            segments.iter().map(|segment| (segment.info().segment, segment.info().commit)).collect();
        let is_start = |kept: &Kept| {
            let mut rest = names.iter();
            kept.buckets == *buckets
                && kept.order == *order
                && kept.corrections == visibility.corrections
                && kept.names.iter().all(|name| rest.any(|other| other == name))
        };
        let start =
            self.kept().iter().filter(|kept| is_start(kept)).max_by_key(|kept| kept.names.len()).cloned();
        let known = match (&start, segments) {
            (Some(start), _) => start.marks_for(&names),
            (None, [only]) => vec![single_rows(only, buckets)],
            (None, _) => vec![None; segments.len()],
        };
        let runs: Vec<&dyn RowSource> = segments.iter().map(|segment| *segment as &dyn RowSource).collect();
        let marked = search.mark(&runs, &known)?;
        let bytes =
            marked.iter().map(|rows| size_of::<(SegmentName, MarkedRows)>() + rows.marks.inner().capacity());
        let found = Kept {
            buckets: buckets.clone(),
            order: *order,
            corrections: visibility.corrections.clone(),
            names: names.clone(),
            marked: marked.clone(),
            bytes: bytes.sum(),
        };
        // Another scan may have found the same marks meanwhile.
        let is_replaced = |old: &Arc<Kept>| {
            start.as_ref().is_some_and(|start| Arc::ptr_eq(start, old))
                || (is_start(old) && old.names == names)
        };
        let mut kept = self.kept();
        kept.retain(|old| !is_replaced(old));
        kept.push_back(Arc::new(found));
        let mut bytes: usize = kept.iter().map(|old| old.bytes).sum();
        while bytes > KEPT_BYTES || kept.len() > KEPT_SEARCHES {
            bytes -= kept.pop_front().map_or(bytes, |oldest| oldest.bytes);
        }
        Ok(marked)
    }

    fn kept(&self) -> MutexGuard<'_, VecDeque<Arc<Kept>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    /// Returns the marks of each of some segments. They include the own ones, in the same order.
    fn marks_for(&self, names: &[SegmentName]) -> Vec<Option<MarkedRows>> {
        let mut own = self.names.iter().zip(&self.marked).peekable();
        names
            .iter()
            .map(|name| own.next_if(|(kept, _)| *kept == name).map(|(_, rows)| rows.clone()))
            .collect()
    }
}

/// Marks all rows of a segment, if they are in the buckets and each key has only one.
fn single_rows(segment: &Segment, buckets: &Range<u16>) -> Option<MarkedRows> {
    let info = segment.info();
    let is_inside = buckets.contains(&info.first_bucket.0) && buckets.contains(&info.last_bucket.0);
    (is_inside && info.keys == info.rows)
        .then(|| MarkedRows { first: 0, marks: BooleanBuffer::new_set(info.rows as usize) })
}
