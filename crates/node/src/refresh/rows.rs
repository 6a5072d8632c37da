//! Turns the result of a query into the rows of a refresh.

use std::{collections::HashSet, sync::Arc};

use arrow::{
    array::{
        Array, ArrayData, ArrayRef, BooleanArray, RecordBatch, TimestampMicrosecondArray,
        TimestampNanosecondArray, make_array, new_null_array,
    },
    compute::{CastOptions, cast_with_options, filter_record_batch},
    datatypes::{DataType as ArrowType, TimeUnit, TimestampNanosecondType},
};
use lineate_intake::Intake;
use lineate_replica::{ErasedEntities, ErasedKeys, Replica};
use lineate_segment::{
    run::EncodedKeys,
    schema::{ViewSchema, arrow_type},
};
use lineate_types::{DataType, Hash, TimestampUs, ViewDefinition};

use crate::{Error, Result};

/// The most keys of a result. Each takes 17 to 40 bytes of memory during the refresh.
const KEYS: usize = 50_000_000;

/// Stands for a key. It is half of a cryptographic hash, so different keys have different ones.
pub(super) type Fingerprint = [u8; 16];

/// The event time and the created time of rows.
type RowTimes = [Option<TimestampUs>; 2];

/// Takes rows.
pub(super) type Take<'t> = dyn FnMut(&RecordBatch) -> Result<()> + 't;

/// Makes canonical rows of a derived view, without those of erased keys.
pub(super) struct RefreshRows {
    view: ViewDefinition,
    schema: ViewSchema,
    intake: Intake,
    erased: ErasedEntities,
    unfinished_erasures: Vec<u64>,
}

impl RefreshRows {
    pub(super) fn new(replica: &Replica, view: &ViewDefinition, erased: &ErasedKeys) -> Self {
        Self {
            view: view.clone(),
            schema: ViewSchema::of(view),
            intake: Intake::new(view).with_rounding(false),
            erased: erased.of_view(replica, view),
            unfinished_erasures: erased.erasures().unfinished().map(|(number, _)| number).collect(),
        }
    }

    /// Converts a part of a result, and adds its keys to `returned`.
    ///
    /// # Errors
    /// A key is null or repeated, or a value does not fit its feature.
    pub(super) fn of_result(
        &self,
        result: &RecordBatch,
        times: RowTimes,
        returned: &mut HashSet<Fingerprint>,
    ) -> Result<RecordBatch> {
        let rows = self.canonical(result, times)?;
        for key in self.fingerprints(&rows)? {
            // The key is not in the message, which is logged and shown to others.
            if !returned.insert(key) {
                let keys: Vec<&str> = self.view.keys.iter().map(|key| key.name.as_str()).collect();
                return Err(Error::Invalid(match keys.join(", ").as_str() {
                    "" => "its query returns several rows, but the view has no keys; return one, or name an `entity`".to_owned(),
                    keys => format!("its query returns several rows for one key; return one, as `GROUP BY {keys}` does"),
                }));
            }
        }
        if returned.len() > KEYS {
            return Err(Error::Invalid(format!("its query returns more than {KEYS} keys; split the view")));
        }
        self.without_erased(rows)
    }

    /// Converts rows of the result to those of the view.
    fn canonical(&self, result: &RecordBatch, times: RowTimes) -> Result<RecordBatch> {
        let ViewDefinition { keys, features, .. } = &self.view;
        let mut columns = Vec::with_capacity(self.schema.arrow().fields().len());
        for key in keys {
            let values = column(result, key.name.as_str(), &key.key_type.data_type())?;
            if values.null_count() > 0 {
                let name = &key.name;
                return Err(Error::Invalid(format!(
                    "its query returns a row whose key `{name}` is null; add `WHERE {name} IS NOT NULL`"
                )));
            }
            columns.push(values);
        }
        columns.extend(time_columns(times, result.num_rows()));
        for feature in features {
            columns.push(column(result, feature.name.as_str(), &feature.data_type)?);
        }
        columns.push(Arc::new(BooleanArray::from(vec![false; result.num_rows()])));
        Ok(self.intake.convert(&RecordBatch::try_new(self.schema.arrow().clone(), columns)?, 0)?)
    }

    /// Tombstones for the keys of some rows, which are their first columns.
    pub(super) fn tombstones(&self, rows: &RecordBatch, times: RowTimes) -> Result<RecordBatch> {
        let count = rows.num_rows();
        let keys = rows.columns().iter().take(self.schema.keys().len()).cloned();
        let nulls = self.schema.feature_fields().iter().map(|field| new_null_array(field.data_type(), count));
        let deleted: ArrayRef = Arc::new(BooleanArray::from(vec![true; count]));
        let columns = keys.chain(time_columns(times, count)).chain(nulls).chain([deleted]).collect();
        self.without_erased(RecordBatch::try_new(self.schema.arrow().clone(), columns)?)
    }

    fn without_erased(&self, rows: RecordBatch) -> Result<RecordBatch> {
        let (rows, _) = self.erased.leave_out(rows, &self.schema)?;
        if self.unfinished_erasures.is_empty() {
            return Ok(rows);
        }
        // The inputs can still have the rows of these keys, and the erasure would not find what is computed from them now.
        let stays = |key: &[u8]| {
            self.unfinished_erasures.iter().all(|number| self.erased.in_erasure(*number, key).is_none())
        };
        let kept: Vec<bool> =
            EncodedKeys::of(&rows, &self.schema)?.iter().map(|key| stays(key.bytes)).collect();
        Ok(filter_record_batch(&rows, &BooleanArray::from(kept))?)
    }

    /// The canonical rows that have none of these keys.
    pub(super) fn except(&self, rows: &RecordBatch, keys: &HashSet<Fingerprint>) -> Result<RecordBatch> {
        let kept: Vec<bool> = self.fingerprints(rows)?.iter().map(|key| !keys.contains(key)).collect();
        Ok(filter_record_batch(rows, &BooleanArray::from(kept))?)
    }

    /// Stands for the keys of canonical rows.
    fn fingerprints(&self, rows: &RecordBatch) -> Result<Vec<Fingerprint>> {
        let of =
            |key: &[u8]| *Hash::of(key).as_bytes().first_chunk().expect("invariant: a hash has 32 bytes");
        Ok(EncodedKeys::of(rows, &self.schema)?.iter().map(|key| of(key.bytes)).collect())
    }
}

fn time_columns(times: RowTimes, rows: usize) -> [ArrayRef; 2] {
    times.map(|time| -> ArrayRef {
        let times = std::iter::repeat_n(time.map(|time| time.0), rows);
        Arc::new(times.collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
    })
}

/// A column of a result, with the type that it is stored as. Times without a zone are in UTC, as everywhere in SQL.
pub(super) fn column(result: &RecordBatch, name: &str, data_type: &DataType) -> Result<ArrayRef> {
    let values = result.column_by_name(name).ok_or_else(|| {
        Error::Invalid(format!("its query no longer returns `{name}`; apply its definition again"))
    })?;
    let options = CastOptions { safe: false, ..CastOptions::default() };
    let values = make_array(with_whole_microseconds(values.to_data())?);
    cast_with_options(&values, &arrow_type(data_type), &options).map_err(|_| {
        Error::Invalid(format!(
            "its query returns a value of `{name}` that does not fit {data_type}; use CAST"
        ))
    })
}

/// Cuts nanoseconds off toward 1970, as casts in SQL do, also in lists, maps and structs. Arrow would go toward the past.
fn with_whole_microseconds(values: ArrayData) -> Result<ArrayData> {
    if let ArrowType::Timestamp(TimeUnit::Nanosecond, zone) = values.data_type().clone() {
        let times = TimestampNanosecondArray::from(values);
        let whole = times.unary::<_, TimestampNanosecondType>(|time_ns| time_ns - time_ns % 1_000);
        return Ok(whole.with_timezone_opt(zone).into_data());
    }
    if values.child_data().is_empty() {
        return Ok(values);
    }
    let parts = values.child_data().iter().cloned().map(with_whole_microseconds);
    let parts = parts.collect::<Result<Vec<_>>>()?;
    Ok(values.into_builder().child_data(parts).build()?)
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray, ListArray},
        datatypes::TimestampMicrosecondType,
    };

    use super::*;

    #[test]
    fn nanoseconds_are_cut_off_toward_1970() {
        let times = [Some(-1_500), None, Some(1_500)];
        let lists = ListArray::from_iter_primitive::<TimestampNanosecondType, _, _>([Some(times)]);
        let result = RecordBatch::try_from_iter([("times", Arc::new(lists) as ArrayRef)]).expect("a batch");
        let stored = column(&result, "times", &DataType::List(DataType::Timestamp.into())).expect("fits");
        let items = stored.as_list::<i32>().values().as_primitive::<TimestampMicrosecondType>();
        assert_eq!(items.iter().collect::<Vec<_>>(), [Some(-1), None, Some(1)]);
    }
}
