//! Parses NDJSON and CSV directly into canonical columns.
//!
//! Numbers are parsed directly into their type, and never converted to a float in between. So large int64 values and
//! decimals with 38 digits stay exact. In JSON, null is `null`. In CSV, null is an empty field. But a quoted empty
//! field is an empty value if the column has text or bytes.

mod builder;
mod cell;
mod csv;
mod guess;
mod infer;
mod json;
mod lines;
mod ndjson;
mod options;
mod records;
mod spine;
mod thousands;
mod typed;
pub(crate) mod value;

pub(super) use builder::Builder;
pub(super) use guess::{TextGuess, each_csv_row, each_object};
use lines::Lines;
use records::Records;
pub(super) use thousands::{Context, Doubt, Points};
pub(super) use typed::{Json, NAN_IS_KEPT};
pub use typed::{TYPED_LINE, typed_bytes};

use arrow::{array::RecordBatch, compute::concat_batches};
use bytes::Bytes;
use lineate_segment::schema::CanonicalRows;

use crate::{FileFormat, ForeignFile, Intake, Result};

/// Returns the names of the columns of a text file: its header, or the fields of its first object.
pub(super) fn column_names(file: &ForeignFile, format: FileFormat) -> Result<Vec<String>> {
    if format == FileFormat::Csv {
        return Ok(csv::CsvTable::open(Box::new(file.reader(0)))?.header().to_vec());
    }
    let (mut lines, mut names) = (Lines::new(Box::new(file.reader(0))), Vec::new());
    while let Some((line, number)) = lines.next()? {
        let text = lines::utf8(line, number)?.trim_ascii().trim_end_matches(typed::TAGS_MARK);
        if !text.is_empty() {
            let visited = ndjson::visit_object(text, |name, _| names.push(name.to_owned()));
            visited.map_err(|cause| ndjson::not_an_object(number, text, &cause))?;
            break;
        }
    }
    Ok(names)
}

impl Intake {
    /// Returns the rows of a text file as canonical batches.
    pub(super) fn open_text(
        &self,
        file: &ForeignFile,
        format: FileFormat,
    ) -> Result<Box<dyn Iterator<Item = Result<RecordBatch>> + Send>> {
        Ok(match format {
            FileFormat::Csv => Box::new(csv::CsvRows::open(self.clone(), Box::new(file.reader(0)))?),
            _ => Box::new(ndjson::NdjsonRows::open(self.clone(), Lines::new(Box::new(file.reader(0))))),
        })
    }

    /// Returns the rows of one NDJSON message. `first_row` is the number of rows in earlier messages, and is used for
    /// line numbers in error messages only.
    ///
    /// # Errors
    /// A line is not a valid row of the view. The message contains the line and the column.
    pub fn rows_of_ndjson(&self, text: Bytes, first_row: u64) -> Result<CanonicalRows> {
        let text = std::io::Cursor::new(text);
        let batches = self.ndjson(text, first_row.saturating_add(1)).collect::<Result<Vec<_>>>()?;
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
        let lines = Lines::numbered(Box::new(text), first_line);
        self.notices().checked(ndjson::NdjsonRows::open(self.clone(), lines))
    }
}
