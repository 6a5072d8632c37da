//! Reads consecutive rows of a segment, for scans.
//!
//! Gathering them batch by batch would decode the dictionaries of a row group again for each batch. Here, one decoder reads a whole row
//! group.

use std::{ops::Range, slice};

use arrow::{array::RecordBatch, datatypes::SchemaRef};

use super::{COLUMN_BYTES, Segment};
use crate::{
    Error, Result,
    decoded_bytes::{SAFE_ROWS, varying_bytes},
    merge::rows_of,
    run::RowSource,
    segment::read_ahead::{ReadAhead, pages_of},
};

impl Segment {
    /// Reads a range of rows with the columns of `schema`, as [`RowSource::gather`] returns them. A batch has at most `batch_rows`,
    /// and fewer if the rows are wide. Reads neither keys nor times, unless they are among the columns.
    ///
    /// # Errors
    /// A row does not exist, a column has another type, the segment cannot be read or is damaged, or `take` fails.
    pub fn read_rows<E: From<Error>>(
        &self,
        rows: Range<u32>,
        schema: &SchemaRef,
        batch_rows: usize,
        mut take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        if u64::from(rows.end) > self.info.rows {
            let (last, all) = (rows.end - 1, self.info.rows);
            return Err(
                Error::Invalid(format!("row {last} does not exist; the segment has {all} rows")).into()
            );
        }
        let batch_rows = rows_of(self.row_bytes(schema)).min(batch_rows).max(1);
        let fields = self.stored_schema().fields().iter().enumerate();
        let wanted = fields.filter(|(_, field)| schema.column_with_name(field.name()).is_some());
        let roots: Vec<usize> = wanted.map(|(root, _)| root).collect();
        if roots.is_empty() {
            // There is nothing to decode.
            for first in rows.clone().step_by(batch_rows) {
                let part = first..rows.end.min(first.saturating_add(batch_rows as u32));
                take(&self.read(slice::from_ref(&part), schema)?)?;
            }
            return Ok(());
        }
        for bounds in self.row_group_starts.array_windows() {
            let [start, end] = *bounds;
            // The key index counts the same rows in 32 bits.
            let part = rows.start.max(start as u32)..rows.end.min(end as u32);
            if !part.is_empty() {
                self.read_in_row_group(&part, &roots, schema, batch_rows, &mut take)?;
            }
        }
        Ok(())
    }

    /// Reads rows of one row group. `roots` are the columns of `schema` that the file has.
    fn read_in_row_group<E: From<Error>>(
        &self,
        rows: &Range<u32>,
        roots: &[usize],
        schema: &SchemaRef,
        batch_rows: usize,
        take: &mut impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        let metadata = self.metadata.metadata();
        let (row_groups, selection) = self.select(slice::from_ref(rows));
        // The rows of a batch must not exceed its 32-bit offsets.
        let varying = varying_bytes(metadata, &row_groups, |root| roots.contains(&root));
        let most_rows = if varying <= COLUMN_BYTES as u64 { rows.len() } else { SAFE_ROWS };
        let reading = self.file.for_one_read();
        let file = ReadAhead::side_by_side(&reading, pages_of(metadata, rows, roots));
        let batch_rows = batch_rows.min(most_rows);
        let mut reader = reading.decoding(|| self.decoder(file, roots, row_groups, selection, batch_rows))?;
        let mut decoded = 0;
        while let Some(stored) = reading.decoding(|| reader.next().transpose())? {
            decoded += stored.num_rows();
            take(&self.with_columns(schema, &stored, stored.num_rows())?)?;
        }
        if decoded != rows.len() {
            let why = format!("only {decoded} of {} rows could be decoded", rows.len());
            return Err(self.file.corrupt(why).into());
        }
        Ok(())
    }
}
