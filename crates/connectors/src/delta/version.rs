//! Turns the changes of one version into deletions and new rows.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::{DataType, Field, Schema},
    row::{RowConverter, SortField},
};
use delta_kernel::Snapshot;
use lineate_sources::reader::{Failure, Identity};

use super::{
    log::Changes,
    projection::{Files, Projection, Take},
    table::{Table, outage},
};
use crate::tables::DELETED;

/// The most keys of new rows that are in memory at once, which take about 35 MB. A version with more is read several times.
const MOST_KEYS: usize = 1_750_000;

/// A version with what is needed to read its files.
pub(super) struct Version<'a> {
    pub(super) table: &'a Table,
    pub(super) changes: &'a Changes,
    /// Snapshots with the schemas before it, after it, and now.
    pub(super) before: &'a Snapshot,
    pub(super) after: &'a Snapshot,
    pub(super) latest: &'a Snapshot,
}

/// Some of the rows of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// Deleted rows, and updated ones as they were.
    Old,
    /// Inserted rows, and updated ones as they are.
    New,
    Inserted,
}

/// Hashes the keys and the time of rows to 128 bits, which do not collide in practice.
#[derive(Default)]
struct KeyHasher([RandomState; 2]);

impl Version<'_> {
    /// Reads some columns: first the deletions, and then the new rows. `keys` are the columns with the keys and the event time.
    pub(super) fn read(
        &self,
        identity: Identity,
        names: &[String],
        keys: &[String],
        take: &mut Take<'_>,
    ) -> Result<(), Failure> {
        match identity {
            Identity::Row => return self.read_side(Side::Inserted, names, take),
            Identity::Event => self.read_side(Side::Old, names, &mut |batch| take(as_deletions(batch)?))?,
            Identity::KeysAndTime if self.changes.feed.is_empty() && self.changes.removed.is_empty() => {}
            Identity::KeysAndTime => self.read_vanished(names, keys, take)?,
        }
        self.read_side(Side::New, names, take)
    }

    pub(super) fn read_side(&self, side: Side, names: &[String], take: &mut Take<'_>) -> Result<(), Failure> {
        let (then, files, parts) = match side {
            _ if !self.changes.feed.is_empty() => (self.after, Files::Feed, &self.changes.feed),
            Side::Old => (self.before, Files::Data, &self.changes.removed),
            Side::New | Side::Inserted => (self.after, Files::Data, &self.changes.added),
        };
        let projection = Projection::new(self.table, then, self.latest, names, files).map_err(outage)?;
        for part in parts {
            projection.read(part, &mut |batch| {
                take(if files == Files::Feed { of_side(batch, side)? } else { batch })
            })?;
        }
        Ok(())
    }

    /// Reads the old rows that no new row replaces. A deletion of the others would have their old created time, and hide their past.
    fn read_vanished(&self, names: &[String], keys: &[String], take: &mut Take<'_>) -> Result<(), Failure> {
        let hasher = KeyHasher::default();
        // Each pass handles the keys whose hash has one remainder.
        let (mut pass, mut passes) = (0_u128, 1_u128);
        while pass < passes {
            let (mut replaced, mut rows) = (HashSet::<u128>::new(), 0_usize);
            self.read_side(Side::New, keys, &mut |batch| {
                rows += batch.num_rows();
                if passes > 1 || rows <= MOST_KEYS {
                    replaced.extend(
                        hasher.hashes(&batch, keys)?.into_iter().filter(|hash| hash % passes == pass),
                    );
                }
                take(batch.slice(0, 0))
            })?;
            if passes == 1 && rows > MOST_KEYS {
                passes = rows.div_ceil(MOST_KEYS) as u128;
                continue;
            }
            self.read_side(Side::Old, names, &mut |batch| {
                let hashes = hasher.hashes(&batch, keys)?;
                let vanished: Vec<bool> =
                    hashes.iter().map(|hash| hash % passes == pass && !replaced.contains(hash)).collect();
                take(as_deletions(
                    filter_record_batch(&batch, &BooleanArray::from(vanished)).map_err(outage)?,
                )?)
            })?;
            pass += 1;
        }
        Ok(())
    }
}

impl KeyHasher {
    fn hashes(&self, batch: &RecordBatch, keys: &[String]) -> Result<Vec<u128>, Failure> {
        let columns: Vec<ArrayRef> =
            keys.iter().filter_map(|name| batch.column_by_name(name)).cloned().collect();
        if columns.is_empty() {
            return Ok(vec![0; batch.num_rows()]);
        }
        let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
        let rows = RowConverter::new(fields)
            .and_then(|converter| converter.convert_columns(&columns))
            .map_err(outage)?;
        let [high, low] = &self.0;
        Ok(rows
            .iter()
            .map(|row| (u128::from(high.hash_one(row)) << 64) | u128::from(low.hash_one(row)))
            .collect())
    }
}

/// The rows of a feed that belong to a side, without the last column, which says so.
fn of_side(mut batch: RecordBatch, side: Side) -> Result<RecordBatch, Failure> {
    let unknown = || outage("its change feed has an unknown `_change_type`");
    let kinds = batch.remove_column(batch.num_columns() - 1);
    let belongs = |kind: Option<&str>| match kind {
        Some("insert") => Ok(side != Side::Old),
        Some("update_postimage") => Ok(side == Side::New),
        Some("delete" | "update_preimage") => Ok(side == Side::Old),
        _ => Err(unknown()),
    };
    let mask = kinds
        .as_string_opt::<i32>()
        .ok_or_else(unknown)?
        .iter()
        .map(belongs)
        .collect::<Result<Vec<bool>, _>>()?;
    filter_record_batch(&batch, &BooleanArray::from(mask)).map_err(outage)
}

/// Marks all rows as deletions, whatever marks the table has itself.
fn as_deletions(mut batch: RecordBatch) -> Result<RecordBatch, Failure> {
    if let Ok(position) = batch.schema().index_of(DELETED) {
        batch.remove_column(position);
    }
    let (mut fields, mut columns) = (batch.schema().fields().to_vec(), batch.columns().to_vec());
    fields.push(Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    columns.push(Arc::new(BooleanArray::from(vec![true; batch.num_rows()])));
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(outage)
}
