//! Single rows of generated histories: the last one, which lookups must find, and others to push.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::TimestampMicrosecondType,
};
use lineate_client::{Rows, RowsPayload, ipc};

use super::{Log, file, histories::EVENT_TIME};
use crate::{Error, Result};

/// The key and the event time of the last row of a history with integers as keys.
#[derive(Debug)]
pub struct LastRow {
    /// The key column.
    pub key: RecordBatch,
    /// The event time.
    pub time_us: i64,
}

/// The first rows of a history, from which further ones are made.
#[derive(Debug)]
pub struct FirstRows(RecordBatch);

impl LastRow {
    /// Reads it.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn of(log: &Log) -> Result<Self> {
        let row = file::rows(&log.path, |rows| rows.saturating_sub(1)..rows)?;
        let key = row.project(&[row.schema_ref().index_of("id")?])?;
        Ok(Self { key, time_us: event_times(&row)?.value(0) })
    }
}

impl FirstRows {
    /// Reads them.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn of(log: &Log) -> Result<Self> {
        file::rows(&log.path, |rows| 0..rows.min(65_536)).map(Self)
    }

    /// Some numbered rows to push. They have the keys and values of the first rows, and times a little before theirs.
    ///
    /// # Errors
    /// None in practice: the columns are equally long.
    pub fn pushed(&self, rows: Range<u64>) -> Result<Rows> {
        let length = ((rows.end - rows.start) as usize).min(self.0.num_rows());
        let like = self.0.slice(rows.start as usize % (self.0.num_rows() - length + 1), length);
        let earlier = event_times(&like)?.unary::<_, TimestampMicrosecondType>(|time| time - rows.end as i64);
        let (schema, mut columns, _) = like.into_parts();
        let position = schema.index_of(EVENT_TIME)?;
        columns.splice(position..=position, [Arc::new(earlier.with_timezone("UTC")) as _]);
        let payload = RowsPayload::ArrowIpc(ipc::encode(&RecordBatch::try_new(schema, columns)?)?);
        Ok(Rows { payload, first_row: rows.start + 1 })
    }
}

fn event_times(rows: &RecordBatch) -> Result<&TimestampMicrosecondArray> {
    let times = rows.column_by_name(EVENT_TIME).and_then(|column| column.as_primitive_opt());
    times.ok_or_else(|| Error::Wrong("a history has no event times".into()))
}
