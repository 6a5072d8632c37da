//! Turns the result of a query into the rows of a refresh.
//!
//! A refresh replaces the whole view from its time on, so keys that are not in the result get tombstones. If it comes before an existing
//! refresh, its keys that this one lacks get tombstones there, too. Otherwise they would outlive it.

use std::{collections::HashSet, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, BooleanArray, RecordBatch, TimestampMicrosecondArray, new_null_array},
    compute::{CastOptions, cast_with_options, filter_record_batch},
    datatypes::SchemaRef,
};
use lineate_intake::Intake;
use lineate_replica::{Cancellation, ErasedEntities, ErasedKeys, Replica, read::Snapshot};
use lineate_segment::{
    Rank,
    matcher::Visibility,
    merge::{Scan, ScannedKeys},
    run::{EncodedKeys, RowSource},
    schema::{ViewSchema, arrow_type},
};
use lineate_types::{BucketRange, ClockCorrections, DataType, Hash, MatchMode, TimestampUs, ViewDefinition};

use super::steps::{KnownFrom, Step};
use crate::{Error, Result};

/// The most keys of a result. Each takes 17 to 40 bytes of memory during the refresh.
const KEYS: usize = 50_000_000;

/// Stands for a key. It is half of a cryptographic hash, so different keys have different ones.
type Fingerprint = [u8; 16];

/// Takes canonical rows.
pub(super) type Take<'t> = dyn FnMut(&RecordBatch) -> Result<()> + 't;

/// The rows of one refresh.
pub(super) struct RefreshRows {
    step: Step,
    schema: ViewSchema,
    /// Has the earlier refreshes.
    snapshot: Snapshot,
    corrections: ClockCorrections,
    intake: Intake,
    erased: ErasedEntities,
    unfinished_erasures: Vec<u64>,
    /// The keys of the result so far.
    returned: HashSet<Fingerprint>,
    /// The time of the following refresh if there is one, and the keys of its result.
    following: Option<(TimestampUs, HashSet<Fingerprint>)>,
}

impl RefreshRows {
    pub(super) fn new(replica: &Replica, step: Step, snapshot: Snapshot, erased: &ErasedKeys) -> Self {
        Self {
            schema: ViewSchema::of(&step.view),
            snapshot,
            corrections: replica.commands.clock_corrections(),
            intake: Intake::new(&step.view).with_rounding(false),
            erased: erased.of_view(replica, &step.view),
            unfinished_erasures: erased.erasures().unfinished().map(|(number, _)| number).collect(),
            returned: HashSet::new(),
            following: None,
            step,
        }
    }

    /// Reads the keys of the refresh that follows this one in event time.
    ///
    /// # Errors
    /// A segment cannot be read, or the work is cancelled.
    pub(super) fn read_following(&mut self, at: TimestampUs, cancellation: &Cancellation) -> Result<()> {
        let mut keys = HashSet::new();
        self.live_keys(at, |rank| rank.event_time == at, &mut |rows| {
            keys.extend(self.fingerprints(rows)?);
            cancellation.check()
        })?;
        self.following = Some((at, keys));
        Ok(())
    }

    /// Converts a part of the result. Returns how many of its rows are stored.
    ///
    /// # Errors
    /// A key is null or repeated, a value does not fit its feature, or `take` fails.
    pub(super) fn add(&mut self, result: &RecordBatch, take: &mut Take<'_>) -> Result<u64> {
        let rows = self.canonical(result)?;
        for key in self.fingerprints(&rows)? {
            // The key is not in the message, which is logged and shown to others.
            if !self.returned.insert(key) {
                let keys: Vec<&str> = self.step.view.keys.iter().map(|key| key.name.as_str()).collect();
                return Err(Error::Invalid(match keys.join(", ").as_str() {
                    "" => "its query returns several rows, but the view has no keys; return one, or name an `entity`".to_owned(),
                    keys => format!("its query returns several rows for one key; return one, as `GROUP BY {keys}` does"),
                }));
            }
        }
        if self.returned.len() > KEYS {
            return Err(Error::Invalid(format!("its query returns more than {KEYS} keys; split the view")));
        }
        let rows = self.without_erased(rows)?;
        take(&rows)?;
        if let Some((at, keys)) = &self.following {
            take(&self.tombstones(&self.except(&rows, keys)?, *at)?)?;
        }
        Ok(rows.num_rows() as u64)
    }

    /// Makes a tombstone for each key that had a row and is not in the result. Returns their number.
    ///
    /// # Errors
    /// A segment cannot be read, or `take` fails.
    pub(super) fn finish(self, take: &mut Take<'_>) -> Result<u64> {
        let mut vanished = 0;
        self.live_keys(self.step.at, |_| true, &mut |rows| {
            let tombstones = self.without_erased(self.except(rows, &self.returned)?)?;
            vanished += tombstones.num_rows() as u64;
            take(&tombstones)
        })?;
        Ok(vanished)
    }

    /// Reads the keys whose latest row up to a time is wanted and no tombstone, as tombstones at that time.
    fn live_keys(
        &self,
        at: TimestampUs,
        is_wanted: impl Fn(&Rank) -> bool,
        take: &mut Take<'_>,
    ) -> Result<()> {
        let visibility = Visibility {
            mode: MatchMode::Event,
            default_mode: MatchMode::Event,
            snapshot: self.snapshot.at(),
            // Another version with these rows can have a longer one.
            ttl: None,
            corrections: self.corrections.clone(),
            withdrawals: self.snapshot.withdrawn(&self.step.view),
        };
        let key_columns: Vec<usize> = self.schema.key_columns().collect();
        let schema: SchemaRef = Arc::new(self.schema.arrow().project(&key_columns)?);
        for range in BucketRange::all() {
            let runs = self.snapshot.runs(self.step.view.history, range, at)?;
            let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
            let keys = ScannedKeys::Buckets(range.buckets());
            let scan = Scan { runs: &runs, keys, schema: &schema, first_rows: usize::MAX };
            scan.latest(at, &visibility, &is_wanted, |keys| take(&self.tombstones(keys, at)?))?;
        }
        Ok(())
    }

    /// Converts rows of the result to those of the view.
    fn canonical(&self, result: &RecordBatch) -> Result<RecordBatch> {
        let ViewDefinition { keys, features, .. } = &self.step.view;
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
        columns.extend(self.times(self.step.at, result.num_rows()));
        for feature in features {
            columns.push(column(result, feature.name.as_str(), &feature.data_type)?);
        }
        columns.push(Arc::new(BooleanArray::from(vec![false; result.num_rows()])));
        Ok(self.intake.convert(&RecordBatch::try_new(self.schema.arrow().clone(), columns)?, 0)?)
    }

    /// Tombstones for the keys of some rows, which are their first columns.
    fn tombstones(&self, rows: &RecordBatch, at: TimestampUs) -> Result<RecordBatch> {
        let count = rows.num_rows();
        let keys = rows.columns().iter().take(self.schema.keys().len()).cloned();
        let nulls = self.schema.feature_fields().iter().map(|field| new_null_array(field.data_type(), count));
        let deleted: ArrayRef = Arc::new(BooleanArray::from(vec![true; count]));
        let columns = keys.chain(self.times(at, count)).chain(nulls).chain([deleted]).collect();
        Ok(RecordBatch::try_new(self.schema.arrow().clone(), columns)?)
    }

    /// The event times and the created times of rows.
    fn times(&self, at: TimestampUs, rows: usize) -> [ArrayRef; 2] {
        let created = match self.step.known {
            KnownFrom::Commit => None,
            KnownFrom::EventTime => Some(at),
            // Not null, which would rank below the created time of the row that it replaces.
            KnownFrom::Now => Some(self.corrections.time_of(self.snapshot.at())),
        };
        [Some(at), created].map(|time| -> ArrayRef {
            let times = std::iter::repeat_n(time.map(|time| time.0), rows);
            Arc::new(times.collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
        })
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
    fn except(&self, rows: &RecordBatch, keys: &HashSet<Fingerprint>) -> Result<RecordBatch> {
        let kept: Vec<bool> = self.fingerprints(rows)?.iter().map(|key| !keys.contains(key)).collect();
        Ok(filter_record_batch(rows, &BooleanArray::from(kept))?)
    }

    fn fingerprints(&self, rows: &RecordBatch) -> Result<Vec<Fingerprint>> {
        let of =
            |key: &[u8]| *Hash::of(key).as_bytes().first_chunk().expect("invariant: a hash has 32 bytes");
        Ok(EncodedKeys::of(rows, &self.schema)?.iter().map(|key| of(key.bytes)).collect())
    }
}

/// A column of a result, with the type that it is stored as. Times without a zone are in UTC, as everywhere in SQL.
fn column(result: &RecordBatch, name: &str, data_type: &DataType) -> Result<ArrayRef> {
    let values = result.column_by_name(name).ok_or_else(|| {
        Error::Invalid(format!("its query no longer returns `{name}`; apply its definition again"))
    })?;
    let options = CastOptions { safe: false, ..CastOptions::default() };
    cast_with_options(values, &arrow_type(data_type), &options).map_err(|_| {
        Error::Invalid(format!(
            "its query returns a value of `{name}` that does not fit {data_type}; use CAST"
        ))
    })
}
