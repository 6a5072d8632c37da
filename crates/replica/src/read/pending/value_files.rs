//! Sets features in the rows of a view, from files that have only keys, times and these features.
//!
//! Of stored rows with the same key and times, only the last one counts, and none if that is a tombstone. A row that has the values
//! already is not copied, so the same files can be filled in again.

use std::{collections::HashMap, ops::Range};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, UInt64Array, make_comparator},
    compute::{SortOptions, concat_batches, filter_record_batch, take, take_record_batch},
    datatypes::TimestampMicrosecondType,
};
use lineate_intake::values::text;
use lineate_segment::{
    merge::{Scan, ScannedKeys},
    run::{EncodedKeys, RowSource},
    schema::ViewSchema,
    segment::SegmentInfo,
};
use lineate_types::{BucketRange, TimestampUs, ViewDefinition};

use super::{open, overlapping};
use crate::{
    Error, Result,
    read::{HistoryRuns, ViewRows},
    replica::Replica,
};

/// The approximate memory for the values that are matched at a time, and what each row takes of it besides its columns.
const STEP_BYTES: u64 = 128 * 1024 * 1024;
const ROW_BYTES: u64 = 128;
/// How many rows without a match are named, and the most characters of one of their values.
const EXAMPLES: usize = 5;
const EXAMPLE_CHARS: usize = 64;

/// The rows of files with values, in segments that are never committed.
pub struct ValueFiles {
    /// The view, without the columns that the files lack.
    schema: ViewSchema,
    segments: Vec<SegmentInfo>,
}

/// How values were matched with the rows of a view.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MatchedValues {
    /// The rows of the view that get other values.
    pub changed: u64,
    /// Those that have the values already.
    pub unchanged: u64,
    /// The rows of the files without a row of the view.
    pub unmatched: u64,
    /// The keys and times of some of them.
    pub examples: Vec<String>,
}

/// The values of some buckets.
struct Step<'a> {
    schema: &'a ViewSchema,
    view: &'a ViewSchema,
    values: RecordBatch,
    /// The last row of each [`identities`], and whether a row of the view has matched it.
    rows: HashMap<Vec<u8>, (u64, bool)>,
}

impl ValueFiles {
    /// `view` has only the columns of the files, which were written to `segments`.
    pub fn new(view: &ViewDefinition, segments: Vec<SegmentInfo>) -> Self {
        Self { schema: ViewSchema::of(view), segments }
    }

    /// Passes canonical copies of the `stored` rows that get other values to `take`, and now and then no rows. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged, or `take` fails.
    pub fn fill(
        &self,
        replica: &Replica,
        stored: &ViewRows,
        mut take: impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<MatchedValues> {
        let (view, mut matched) = (ViewSchema::of(stored.view()), MatchedValues::default());
        for range in BucketRange::all().map(|range| range.buckets()) {
            let segments = overlapping(&self.segments, &range);
            let runs = open(replica, &segments, TimestampUs(0))?;
            let row_bytes = runs.iter().map(|run| run.row_bytes(self.schema.arrow())).max().unwrap_or(0);
            let rows: u64 = segments.iter().map(|info| info.share_of(&range).len() as u64).sum();
            let steps = (rows * (row_bytes as u64 + ROW_BYTES)).div_ceil(STEP_BYTES).max(1);
            let width = u16::try_from(range.len() as u64 / steps).unwrap_or(1).max(1);
            for start in range.clone().step_by(width.into()) {
                let buckets = start..range.end.min(start + width);
                let mut step = Step::read(&self.schema, &view, &runs, buckets.clone())?;
                if !step.rows.is_empty() {
                    step.fill(stored, buckets, &mut matched, &mut take)?;
                    step.count_unmatched(&mut matched);
                }
            }
        }
        Ok(matched)
    }
}

impl<'a> Step<'a> {
    fn read(
        schema: &'a ViewSchema,
        view: &'a ViewSchema,
        runs: &HistoryRuns,
        buckets: Range<u16>,
    ) -> Result<Self> {
        let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
        let keys = ScannedKeys::Buckets(buckets);
        let mut batches = Vec::new();
        let keep = |batch: &RecordBatch| -> Result<()> {
            batches.push(batch.clone());
            Ok(())
        };
        Scan { runs: &runs, keys, schema: schema.arrow(), first_rows: usize::MAX }
            .versions(|_, _| true, keep)?;
        let values = concat_batches(schema.arrow(), &batches)?;
        let rows = identities(&values, schema)?.into_iter().zip((0..).map(|row| (row, false))).collect();
        Ok(Self { schema, view, values, rows })
    }

    fn fill(
        &mut self,
        stored: &ViewRows,
        buckets: Range<u16>,
        matched: &mut MatchedValues,
        take: &mut impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let view = self.view;
        // The last row of a batch waits for the next one, which may replace it.
        let mut waiting: Option<RecordBatch> = None;
        stored.read_stored(buckets, view.arrow(), None, |batch| {
            let rows = concat_batches(view.arrow(), waiting.iter().chain([batch]))?;
            let Some(last) = rows.num_rows().checked_sub(1) else { return take(rows) };
            waiting = Some(rows.slice(last, 1));
            take(self.copies(&rows, last, matched)?)
        })?;
        waiting.map_or(Ok(()), |last| take(self.copies(&last, 1, matched)?))
    }

    /// The copies of those among the first `count` rows that get other values.
    fn copies(
        &mut self,
        stored: &RecordBatch,
        count: usize,
        matched: &mut MatchedValues,
    ) -> Result<RecordBatch> {
        let identities = identities(stored, self.view)?;
        let deleted = stored.column(self.view.deleted()).as_boolean();
        // Without created times in the files, a value is for all rows of its event time.
        let ignored = match (self.view.created_time(), self.schema.created_time()) {
            (Some(_), None) => TIME_BYTES,
            _ => 0,
        };
        let (mut of_view, mut of_values) = (Vec::new(), Vec::new());
        for (row, identity) in identities.iter().enumerate().take(count) {
            if deleted.value(row) || identities.get(row + 1) == Some(identity) {
                continue;
            }
            if let Some((value, is_matched)) =
                self.rows.get_mut(identity.split_at(identity.len() - ignored).0)
            {
                *is_matched = true;
                of_view.push(row as u64);
                of_values.push(*value);
            }
        }
        let copies = take_record_batch(stored, &UInt64Array::from(of_view))?;
        let (copies, changed) = self.with_values(copies, &UInt64Array::from(of_values))?;
        matched.changed += changed.true_count() as u64;
        matched.unchanged += changed.false_count() as u64;
        Ok(filter_record_batch(&copies, &changed)?)
    }

    /// Gives each stored row the features of a row of the values. Also returns which rows that changes.
    fn with_values(&self, stored: RecordBatch, rows: &UInt64Array) -> Result<(RecordBatch, BooleanArray)> {
        let mut changed = vec![false; stored.num_rows()];
        let (schema, mut columns, _) = stored.into_parts();
        for (position, field) in self.schema.features().zip(self.schema.feature_fields()) {
            let values: ArrayRef = take(self.values.column(position), rows, None)?;
            let column = columns.get_mut(schema.index_of(field.name())?);
            let column =
                column.ok_or_else(|| Error::Internal("a batch lacks a column of its schema".into()))?;
            let compare = make_comparator(column.as_ref(), &values, SortOptions::default())?;
            changed
                .iter_mut()
                .enumerate()
                .for_each(|(row, is_changed)| *is_changed |= compare(row, row).is_ne());
            *column = values;
        }
        Ok((RecordBatch::try_new(schema, columns)?, changed.into()))
    }

    fn count_unmatched(&self, matched: &mut MatchedValues) {
        let unmatched = self.rows.values().filter(|(_, is_matched)| !is_matched);
        let mut rows: Vec<u64> = unmatched.map(|(row, _)| *row).collect();
        rows.sort_unstable();
        matched.unmatched += rows.len() as u64;
        for row in rows.into_iter().take(EXAMPLES - matched.examples.len()) {
            let columns = self.schema.arrow().fields().iter().zip(self.values.columns());
            let shown = columns.take(self.schema.features().start).map(|(field, column)| {
                let value: String = text(field, column, row as usize).chars().take(EXAMPLE_CHARS).collect();
                format!("{}={value}", field.name())
            });
            matched.examples.push(shown.collect::<Vec<_>>().join(" "));
        }
    }
}

/// The size of a time in [`identities`]: whether it is null, and its value.
const TIME_BYTES: usize = 1 + size_of::<i64>();

/// For each canonical row: its key, its event time, and its created time if the schema has one.
fn identities(rows: &RecordBatch, schema: &ViewSchema) -> Result<Vec<Vec<u8>>> {
    let positions = [schema.event_time()].into_iter().chain(schema.created_time());
    let times: Vec<_> =
        positions.map(|at| rows.column(at).as_primitive::<TimestampMicrosecondType>()).collect();
    let keys = EncodedKeys::of(rows, schema)?;
    let identities = keys.iter().enumerate().map(|(row, key)| {
        let mut identity = Vec::with_capacity(key.bytes.len() + times.len() * TIME_BYTES);
        identity.extend_from_slice(key.bytes);
        for column in &times {
            let time = column.is_valid(row).then(|| column.value(row));
            identity.push(time.is_some().into());
            identity.extend_from_slice(&time.unwrap_or(0).to_le_bytes());
        }
        identity
    });
    Ok(identities.collect())
}
