//! Rows in the columns to which the records of loads and seals commit, so that anyone can compute the hashes of these records again.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, TimestampMicrosecondArray, UInt64Array},
    datatypes::{DataType as ArrowType, Field, Int64Type, Schema, SchemaRef, TimestampMicrosecondType},
};
use lineate_segment::schema::{COMMIT_TIME_COLUMN, ORDINAL_COLUMN, ViewSchema, timestamp_type};
use lineate_state::{LoadId, meta::LedgerState};
use lineate_types::{TimestampUs, ViewDefinition, Withdrawals};

use super::ViewRows;
use crate::{Error, Result};

/// The number of the load that brought a row; null if the row was streamed.
const LOAD_COLUMN: &str = "__load";
/// The commit time at which a row was withdrawn; null if it was not.
const WITHDRAWN_COLUMN: &str = "__withdrawn";

/// The columns of [`ViewRows::read_recorded`]: those of stored rows, `__load` and `__withdrawn`.
pub fn recorded_schema(view: &ViewDefinition) -> SchemaRef {
    let stored = ViewSchema::of(view).stored(true);
    let load = Arc::new(Field::new(LOAD_COLUMN, ArrowType::UInt64, true));
    let withdrawn = Arc::new(Field::new(WITHDRAWN_COLUMN, timestamp_type(), true));
    Arc::new(Schema::new(stored.fields().iter().cloned().chain([load, withdrawn]).collect::<Vec<_>>()))
}

impl ViewRows {
    /// As [`Self::read`], in the columns of [`recorded_schema`]. `loads` are those of the history by the commit time of their rows. No
    /// other rows of it have one of these times, except in a store that had format 2 until `upgraded_until`. Its shards had clocks of their
    /// own, so streamed rows can have the commit time of a load. Their ordinals tell them apart.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_recorded(
        &self,
        buckets: Range<u16>,
        loads: &BTreeMap<TimestampUs, LoadId>,
        upgraded_until: Option<TimestampUs>,
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let schema = recorded_schema(self.view());
        // The hashes of the records cover withdrawn rows, too.
        let (all, withdrawals) = (self.clone().without(Withdrawals::default()), self.withdrawals());
        all.read_stored(buckets, &ViewSchema::of(self.view()).stored(true), None, |batch| {
            let column = |name: &str| {
                batch
                    .column_by_name(name)
                    .ok_or_else(|| Error::Internal(format!("stored rows have no `{name}`")))
            };
            let committed = column(COMMIT_TIME_COLUMN)?.as_primitive::<TimestampMicrosecondType>().values();
            let ordinals = column(ORDINAL_COLUMN)?.as_primitive::<Int64Type>().values();
            let load_of = |(time, ordinal): (&i64, &i64)| {
                let is_streamed = Some(TimestampUs(*time)) <= upgraded_until
                    && *ordinal < LedgerState::FIRST_LOADED_ORDINAL;
                loads.get(&TimestampUs(*time)).filter(|_| !is_streamed).map(|load| load.0)
            };
            let load: UInt64Array = committed.iter().zip(ordinals.iter()).map(load_of).collect();
            let withdrawn = committed.iter().map(|time| withdrawals.at(TimestampUs(*time)).map(|at| at.0));
            let withdrawn = withdrawn.collect::<TimestampMicrosecondArray>().with_timezone("UTC");
            let added: [ArrayRef; 2] = [Arc::new(load), Arc::new(withdrawn)];
            let columns = batch.columns().iter().cloned().chain(added);
            take(RecordBatch::try_new(schema.clone(), columns.collect())?)
        })
    }
}
