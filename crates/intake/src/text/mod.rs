//! Parses JSON and CSV directly into canonical columns.
//!
//! Numbers are parsed directly into their type, and never converted to a float in between. So large int64 values and
//! decimals with 38 digits stay exact. In JSON, null is `null`. In CSV, null is an empty field. But a quoted empty
//! field is an empty value if the column has text or bytes.
//!
//! - `lines`, `layout`, `records`, `csv`; `objects`, `ndjson`: from text to rows;
//! - `builder`, `cell`, `json`, `typed`, `value`: values in their plain spelling;
//! - `western`, `footer`: text that is not UTF-8, and rows below the table;
//! - `field`, `time_fields`, `database`, `settling`, `thousands`: values in other spellings;
//! - `cells`, `infer`, `guess`, `spine`: the types of columns that no view declares.

mod builder;
mod cell;
mod cells;
mod csv;
mod database;
pub(crate) mod duration;
mod field;
mod footer;
mod guess;
mod infer;
mod json;
mod layout;
mod lines;
mod ndjson;
mod nested_cells;
mod objects;
mod options;
mod records;
mod settling;
mod spine;
mod thousands;
mod time_fields;
mod typed;
pub(crate) mod value;
mod western;

pub(super) use builder::Builder;
pub(super) use cells::{Cell, Cells};
pub(super) use footer::{is_total, with_footer_advice};
pub(super) use guess::TextGuess;
pub(super) use layout::{Layout, are_names};
use lines::Lines;
pub(super) use ndjson::visit_fields;
pub(super) use objects::Place;
pub(super) use settling::Settled;
pub(super) use spine::TextTypes;
pub(super) use thousands::{Context, Doubt, Points};
pub(super) use typed::{Json, NAN_IS_KEPT};
pub use typed::{TYPED_LINE, typed_bytes};

use arrow::{array::RecordBatch, compute::concat_batches};
use bytes::Bytes;
use lineate_segment::{run::batch_bytes, schema::CanonicalRows};
use lineate_types::limits;

use crate::{Error, FileFormat, ForeignFile, Intake, Result};
use objects::Objects;

impl Intake {
    /// Returns the rows of a text file as canonical batches.
    pub(super) fn open_text(
        &self,
        file: &ForeignFile,
        format: FileFormat,
    ) -> Result<Box<dyn Iterator<Item = Result<RecordBatch>> + Send>> {
        Ok(match format {
            FileFormat::Csv => Box::new(csv::CsvRows::open(self.clone(), file)?),
            _ => Box::new(ndjson::NdjsonRows::open(
                self.clone(),
                Objects::open(file, self.dialect(), self.notices())?,
            )),
        })
    }

    /// Returns the rows of one NDJSON message. `first_row` is the number of rows in earlier messages, and is used for
    /// line numbers in error messages only.
    ///
    /// # Errors
    /// A line is not a valid row of the view. The message contains the line and the column. Or the rows take far more memory than a push may.
    pub fn rows_of_ndjson(&self, text: Bytes, first_row: u64) -> Result<CanonicalRows> {
        let text = std::io::Cursor::new(text);
        let (mut batches, mut actual, limit) = (Vec::new(), 0, 2 * limits::INTAKE_BATCH_BYTES as u64);
        for batch in self.ndjson(text, first_row.saturating_add(1)) {
            let batch = batch?;
            actual += batch_bytes(&batch) as u64;
            if actual > limit {
                return Err(Error::LimitExceeded { what: "bytes of an unpacked batch", actual, limit });
            }
            batches.push(batch);
        }
        let batch = match batches.as_slice() {
            [batch] => batch.clone(),
            batches => concat_batches(self.schema().arrow(), batches)?,
        };
        CanonicalRows::check(batch, self.schema())
    }

    /// Reads NDJSON as a stream and returns canonical batches. `first_line` is the number of the first line, counted
    /// from 1, and is used in error messages only. A batch has at most [`lineate_types::limits::INTAKE_BATCH_ROWS`]
    /// rows.
    pub fn ndjson(
        &self,
        text: impl std::io::Read + Send + 'static,
        first_line: u64,
    ) -> impl Iterator<Item = Result<RecordBatch>> + Send {
        let lines = Lines::of_stream(Box::new(text), first_line);
        let objects = Objects::of_lines(lines, self.dialect(), self.notices());
        self.notices().checked(ndjson::NdjsonRows::open(self.clone(), objects))
    }
}
