//! Lists the keys of a view. Most segments have only wanted rows, so their key indexes answer, and none of their rows is read.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{
        ArrayBuilder, ArrayRef, BinaryBuilder, BooleanBuilder, Date32Builder, FixedSizeBinaryBuilder,
        Int64Builder, RecordBatch, StringBuilder, TimestampMicrosecondBuilder, UInt64Builder, make_builder,
    },
    datatypes::Schema,
};
use lineate_segment::{
    Rank,
    matcher::Visibility,
    merge::{Scan, ScannedKeys},
    run::{KeyRef, KeyTable, RowSource},
    schema::ViewSchema,
    segment::SegmentInfo,
};
use lineate_types::{EntityKey, KeyValue, ViewDefinition, limits};

use super::{ShownColumns, ViewRows};
use crate::{Error, Result};

impl ViewRows {
    /// Like [`Self::read`], for key columns and all versions of all keys. Passes on each key once, if it has a wanted row that is no
    /// tombstone. Blocks.
    ///
    /// # Errors
    /// A column is no key, a segment is damaged, or `take` fails.
    pub fn read_keys(
        &self,
        buckets: Range<u16>,
        columns: &[usize],
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let shown = ShownColumns::new(&self.view, columns, self.visibility.corrections.clone())?;
        let key_fields =
            ViewSchema::of(&self.view).arrow().project(&Vec::from_iter(0..self.view.keys.len()))?;
        let key_fields = Arc::new(key_fields);
        for buckets in self.steps(buckets, None) {
            // The sort merges the ascending keys of the runs.
            let of_runs = self.keys_of_runs(buckets)?;
            let mut keys: Vec<KeyRef<'_>> = of_runs.iter().flat_map(KeyTable::iter).collect();
            keys.sort();
            keys.dedup();

            for keys in keys.chunks(limits::BATCH_ROWS) {
                let decoded = key_columns(&self.view, keys.iter().map(|key| key.bytes))?;
                take(shown.show(&RecordBatch::try_new(key_fields.clone(), decoded)?.project(columns)?)?)?;
            }
        }
        Ok(())
    }

    /// For each run, its keys in a range of buckets that have a wanted row.
    fn keys_of_runs(&self, buckets: Range<u16>) -> Result<Vec<KeyTable>> {
        let dated = self.may_hide_changes().then(|| {
            let runs: Vec<&dyn RowSource> = self.runs.iter().map(AsRef::as_ref).collect();
            let (keys, schema) = (ScannedKeys::Buckets(buckets.clone()), &Arc::new(Schema::empty()));
            Scan { runs: &runs, keys, schema, first_rows: usize::MAX }.find_late_changes(&self.visibility)
        });
        let dated = dated.transpose()?;
        let of_run = |(place, run): (usize, &Arc<dyn RowSource>)| match self.segments.get(place) {
            Some(segment) if self.is_withdrawn(segment) => Ok(KeyTable::with_capacity(0)),
            Some(segment) if dated.is_none() && self.wants_all_rows(segment.info()) => {
                Ok(run.keys_with_rows(buckets.clone())?.0)
            }
            _ => {
                self.keys_with_wanted_rows(run.as_ref(), &buckets, dated.as_ref().unwrap_or(&self.visibility))
            }
        };
        self.runs.iter().enumerate().map(of_run).collect()
    }

    /// Whether the manifest shows that all rows of a segment are wanted, and that none is a tombstone.
    fn wants_all_rows(&self, segment: &SegmentInfo) -> bool {
        let Some(commits) = segment.commit_times() else { return false };
        let (events, last_created) = (segment.event_times, segment.created_times.map(|times| times.max));
        // A row whose times lie between those of these is wanted if they are. Any row can lack its created time.
        let extremes = [
            (events.min, last_created, commits.min),
            (events.max, last_created, commits.max),
            (events.max, None, commits.max),
        ];
        segment.tombstones == 0
            && !segment.has_withdrawn(&self.visibility.withdrawals)
            && extremes.into_iter().all(|(event_time, created_time, commit_time)| {
                self.wants_version(
                    &Rank { event_time, created_time, commit_time, ordinal: 0 },
                    &self.visibility,
                )
            })
    }

    /// Finds these keys by the times of their rows.
    fn keys_with_wanted_rows(
        &self,
        run: &dyn RowSource,
        buckets: &Range<u16>,
        visibility: &Visibility,
    ) -> Result<KeyTable> {
        let held = run.keys_in(buckets.clone())?;
        let positions = held.keys().first_of_bucket(buckets.start)..held.keys().first_of_bucket(buckets.end);
        let mut keys = KeyTable::with_capacity(positions.len());
        let is_wanted =
            |entry: usize| !held.is_deleted(entry) && self.wants_version(&held.rank(entry), visibility);
        let wanted = positions.filter(|position| held.rows_of(*position).any(is_wanted));
        wanted.filter_map(|position| held.keys().get(position)).try_for_each(|key| keys.push(key))?;
        Ok(keys)
    }
}

/// Decodes keys of a view into its canonical key columns.
///
/// # Errors
/// The bytes are no key of this view.
pub fn key_columns<'k>(view: &ViewDefinition, keys: impl Iterator<Item = &'k [u8]>) -> Result<Vec<ArrayRef>> {
    let schema = ViewSchema::of(view);
    let fields = schema.arrow().fields().iter().take(view.keys.len());
    let mut columns: Vec<_> =
        fields.map(|field| make_builder(field.data_type(), keys.size_hint().0)).collect();
    for bytes in keys {
        let (mut unfilled, mut fits) = (columns.iter_mut(), true);
        let fill = |value: KeyValue<'_>| {
            fits &= unfilled.next().and_then(|column| append(column.as_mut(), value)).is_some();
        };
        let visited = EntityKey::from_bytes(bytes.to_vec()).and_then(|key| key.visit(fill));
        if visited.is_err() || !fits || unfilled.next().is_some() {
            return Err(Error::Corrupt(format!("a stored key does not fit the keys of {view}")));
        }
    }
    Ok(columns.iter_mut().map(|column| column.finish()).collect())
}

/// Returns `None` if the column has another type.
fn append(column: &mut dyn ArrayBuilder, value: KeyValue<'_>) -> Option<()> {
    let column = column.as_any_mut();
    match value {
        KeyValue::Bool(value) => column.downcast_mut::<BooleanBuilder>()?.append_value(value),
        KeyValue::Int64(value) => column.downcast_mut::<Int64Builder>()?.append_value(value),
        KeyValue::UInt64(value) => column.downcast_mut::<UInt64Builder>()?.append_value(value),
        KeyValue::String(value) => column.downcast_mut::<StringBuilder>()?.append_value(value),
        KeyValue::Bytes(value) => column.downcast_mut::<BinaryBuilder>()?.append_value(value),
        KeyValue::Date(days) => column.downcast_mut::<Date32Builder>()?.append_value(days),
        KeyValue::Timestamp(time) => {
            column.downcast_mut::<TimestampMicrosecondBuilder>()?.append_value(time.0)
        }
        KeyValue::Uuid(bytes) => column.downcast_mut::<FixedSizeBinaryBuilder>()?.append_value(bytes).ok()?,
    }
    Some(())
}
