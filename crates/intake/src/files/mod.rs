//! Reads foreign files: detects the format, and returns the rows as canonical batches.
//!
//! Memory is limited to a few batches, whatever the size of the file. Files are read by offset, so an open file can be
//! read several times.
//!
//! Deliberately absent: archives of several tables, directories and globs (see the client).

mod archive;
mod arrow_file;
mod arrow_stream;
mod avro;
mod avro_sizes;
mod batch_sizer;
mod batches;
mod detect;
mod handle;
mod hashed;
mod mirrored;
mod missing_times;
mod parquet;
mod parquet_types;
mod pipe;
mod read_ahead;
mod table_identity;
mod unpacking;
mod view_file;
mod workbook;

pub use batches::IntakeBatches;
pub use detect::{FileFormat, is_json_lines};
pub use handle::ForeignFile;
pub use hashed::HashedFile;
pub use read_ahead::{Read, read_ahead};
pub use table_identity::RowOrder;

pub(super) use batches::ConvertedBatches;
pub(super) use detect::spans_lines;
pub(super) use missing_times::{MissingTimes, is_null_refusal};
pub(super) use unpacking::{Packing, Stream, unreadable};
pub(super) use workbook::{NEVER_CALCULATED, SHEET_BREAKS, SHEET_UNCALCULATED, Sheet};

use std::collections::BTreeSet;

use arrow::{array::RecordBatch, datatypes::SchemaRef};

use crate::{
    Intake, Notices, Result, date_and_time::join_batch_of_file, dialect::Dialect, empty::empty_batch,
    text::Cells,
};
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
        FileFormat::Avro => avro::open(file).map(Some),
        FileFormat::Ndjson | FileFormat::Csv => Ok(None),
    }
}

/// Like [`open_typed`], with dates and times joined as the options say. Records what the family of the format does not say.
pub(super) fn open_typed_with(
    file: &ForeignFile,
    format: FileFormat,
    dialect: &Dialect,
    notices: &Notices,
) -> Result<Option<TypedBatches>> {
    if format == FileFormat::Avro {
        notices.record("container", format);
    }
    let typed = match open_typed(file, format)? {
        Some(typed) if dialect.stated.date_and_time.is_some() => typed,
        other => return Ok(other),
    };
    let is_of_spark = typed.schema.metadata().keys().any(|key| key.starts_with(parquet_types::SPARK));
    let schema = join_batch_of_file(&empty_batch(&typed.schema)?, 0, dialect, notices, is_of_spark)?.schema();
    let (dialect, notices) = (dialect.clone(), notices.clone());
    let join = move |batch: &RecordBatch, first_row| {
        join_batch_of_file(batch, first_row, &dialect, &notices, is_of_spark)
    };
    Ok(Some(TypedBatches { schema, batches: Box::new(ConvertedBatches::new(typed.batches, join)), ..typed }))
}

impl Intake {
    /// The columns of the view that a file has, or for which the caller has named one of its columns. In NDJSON, the first row counts.
    ///
    /// # Errors
    /// The file is damaged or of an unknown format, or the caller has named a column that is not in the view.
    pub fn columns_in(&self, file: &ForeignFile) -> Result<BTreeSet<String>> {
        file.naming(|| {
            let names = Cells::first_names(file, self.dialect())?;
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let found = self.for_looking().find_columns(&names, &BTreeSet::new(), false)?;
            let columns = self.columns().iter().zip(found.columns);
            let present = columns.filter(|(_, position)| position.is_some()).map(|(column, _)| &column.name);
            let of_path = self.partitions_used(file)?.into_iter().map(|(column, _)| column);
            Ok(present.chain(self.reading().columns.keys()).cloned().chain(of_path).collect())
        })
    }

    /// The rows of a file as canonical batches, in file order. The notices about them are in [`IntakeBatches::notices`].
    ///
    /// Checks the names of all columns first. A column of another type is refused at its first value.
    ///
    /// # Errors
    /// The file is truncated, damaged or of an unknown format, or its columns do not match the view. The batches
    /// return the errors of [`Intake::convert`], with the name of the file.
    pub fn open(&self, file: &ForeignFile) -> Result<IntakeBatches> {
        file.naming(|| {
            let intake = self.for_file(file)?;
            let notices = intake.notices().clone();
            let format = file.format()?;
            let schema = self.schema().arrow().clone();
            let missing_times = intake.missing_times().clone();
            let time_column =
                self.columns().get(self.schema().event_time()).map(|column| column.name.clone());
            let time_column = time_column.expect("invariant: a view has a column for event times");
            let batches = match open_typed_with(file, format, intake.dialect(), &notices)? {
                Some(TypedBatches { schema: foreign, batches, total_rows, losses }) => {
                    let found = intake.columns_of(&foreign)?;
                    let whole = found.columns.iter().flatten().filter_map(|at| foreign.fields().get(*at));
                    let roots = foreign.fields().iter().filter(|field| intake.is_root(field.name()));
                    losses.check(whole.chain(roots).map(|field| field.name()))?;
                    losses.note(&notices);
                    let convert = move |batch: &RecordBatch, first_row| {
                        intake.convert_columns(batch, &found, first_row)
                    };
                    let batches = ConvertedBatches::new(batches, convert).adding(self.least_row_bytes());
                    let batches = notices.checked(missing_times.counted_in(batches, time_column));
                    IntakeBatches::new(file, schema, batches).with_total_rows(total_rows)
                }
                None => {
                    let batches = missing_times.counted_in(intake.open_text(file, format)?, time_column);
                    IntakeBatches::new(file, schema, notices.checked(batches))
                }
            };
            Ok(batches.with_notices(notices))
        })
    }
}
