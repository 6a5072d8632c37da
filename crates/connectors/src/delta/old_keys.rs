//! Tells the rows that a version inserts from those that it updates or writes again.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
};

use arrow::{
    array::{ArrayRef, RecordBatch},
    row::{RowConverter, SortField},
};
use lineate_sources::reader::Failure;

use super::table::outage;

/// Their hashes take about 20 MB.
const MOST_KEYS: usize = 1_750_000;

/// The keys of the rows that a version removes.
pub(super) struct OldKeys<'a> {
    /// The columns with the keys, the event time and the id.
    names: &'a [String],
    state: RandomState,
    hashes: HashSet<u64>,
    /// If not, no row counts as inserted.
    is_complete: bool,
}

impl<'a> OldKeys<'a> {
    /// `is_complete` says whether all removed rows that the version can write again will be added.
    pub(super) fn new(names: &'a [String], is_complete: bool) -> Self {
        Self { names, state: RandomState::new(), hashes: HashSet::new(), is_complete }
    }

    pub(super) fn add(&mut self, old: &RecordBatch) -> Result<(), Failure> {
        self.is_complete &= self.hashes.len() + old.num_rows() <= MOST_KEYS;
        if self.is_complete {
            let hashes = self.hashes_of(old)?;
            self.hashes.extend(hashes);
        }
        Ok(())
    }

    /// For each new row, whether it is known to replace none.
    pub(super) fn inserted(&self, new: &RecordBatch) -> Result<Vec<bool>, Failure> {
        if !self.is_complete || self.hashes.is_empty() {
            return Ok(vec![self.is_complete; new.num_rows()]);
        }
        Ok(self.hashes_of(new)?.iter().map(|hash| !self.hashes.contains(hash)).collect())
    }

    fn hashes_of(&self, batch: &RecordBatch) -> Result<Vec<u64>, Failure> {
        let columns: Vec<ArrayRef> =
            self.names.iter().filter_map(|name| batch.column_by_name(name)).cloned().collect();
        let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
        let converter = RowConverter::new(fields).map_err(outage)?;
        let rows = converter.convert_columns(&columns).map_err(outage)?;
        Ok(rows.iter().map(|row| self.state.hash_one(row)).collect())
    }
}
