//! Reads foreign files: detects the format, and returns the rows as canonical batches.
//!
//! Memory is limited to a few batches, whatever the size of the file. Files are read by offset, so an open file can be
//! read several times.
//!
//! Deliberately absent: archives and compressed text, directories and globs (see the client).

mod arrow_file;
mod arrow_stream;
mod batch_sizer;
mod batches;
mod detect;
mod handle;
mod parquet;
mod parquet_types;

pub use batches::IntakeBatches;
pub use detect::FileFormat;
pub use handle::ForeignFile;

pub(super) use batches::ConvertedBatches;

use std::collections::BTreeSet;

use arrow::{array::RecordBatch, datatypes::SchemaRef};

use crate::{Intake, Reading, Result, text};
use parquet_types::Losses;

/// The batches of a file whose format has types.
pub(super) type ForeignBatches = Box<dyn Iterator<Item = Result<RecordBatch>> + Send>;

/// An open file whose format has types.
pub(super) struct TypedBatches {
    pub(super) schema: SchemaRef,
    pub(super) batches: ForeignBatches,
    /// The number of rows, if the file declares it.
    pub(super) total_rows: Option<u64>,
    pub(super) losses: Losses,
}

/// Opens a file whose format has types. Returns `None` for text formats.
pub(super) fn open_typed(file: &ForeignFile, format: FileFormat) -> Result<Option<TypedBatches>> {
    match format {
        FileFormat::Parquet => parquet::open(file).map(Some),
        FileFormat::ArrowFile => arrow_file::open(file).map(Some),
        FileFormat::ArrowStream => arrow_stream::open(file).map(Some),
        FileFormat::Ndjson | FileFormat::Csv => Ok(None),
    }
}

impl Intake {
    /// The columns of the view that a file has, or for which the caller has named one of its columns. In NDJSON, the first row counts.
    ///
    /// # Errors
    /// The file is damaged or of an unknown format, or the caller has named a column that is not in the view.
    pub fn columns_in(&self, file: &ForeignFile) -> Result<BTreeSet<String>> {
        file.naming(|| {
            let format = file.format()?;
            let names = match open_typed(file, format)? {
                Some(typed) => typed.schema.fields().iter().map(|field| field.name().clone()).collect(),
                None => text::column_names(file, format)?,
            };
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            // Without being strict, which would refuse the index of a data frame. Reading the rows checks that.
            let lenient = Reading { is_strict: false, ..self.reading().clone() };
            let found = self.anew().with_reading(lenient).find_columns(&names, &BTreeSet::new(), false)?;
            let columns = self.columns().iter().zip(found.columns);
            let present = columns.filter(|(_, position)| position.is_some()).map(|(column, _)| &column.name);
            Ok(present.chain(self.reading().columns.keys()).cloned().collect())
        })
    }

    /// The rows of a file as canonical batches, in file order. The notices about them are in [`IntakeBatches::notices`].
    ///
    /// Checks the names of all columns first, and also their types if the format has types.
    ///
    /// # Errors
    /// The file is truncated, damaged or of an unknown format, or its columns do not match the view. The batches
    /// return the errors of [`Intake::convert`], with the name of the file.
    pub fn open(&self, file: &ForeignFile) -> Result<IntakeBatches> {
        file.naming(|| {
            let intake = self.anew();
            let notices = intake.notices().clone();
            let format = file.format()?;
            let schema = self.schema().arrow().clone();
            let batches = match open_typed(file, format)? {
                Some(TypedBatches { schema: foreign, batches, total_rows, losses }) => {
                    let found = intake.columns_of(&foreign)?;
                    losses.note(&notices);
                    let convert = move |batch: &RecordBatch, first_row| {
                        intake.convert_columns(batch, &found, first_row)
                    };
                    let batches = notices.checked(ConvertedBatches::new(batches, convert));
                    IntakeBatches::new(file, schema, batches).with_total_rows(total_rows)
                }
                None => IntakeBatches::new(file, schema, notices.checked(intake.open_text(file, format)?)),
            };
            Ok(batches.with_notices(notices))
        })
    }
}
