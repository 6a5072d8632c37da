//! Reads spines from text files. The first pass infers the types, and the second one parses the values.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions},
    datatypes::{Schema, SchemaRef},
};
use lineate_segment::schema::arrow_field;
use lineate_types::{DataType, limits};

use super::{
    Builder, Lines,
    csv::CsvTable,
    infer::TypeInference,
    lines::utf8,
    ndjson::{NdjsonTable, not_an_object, visit_object},
};
use crate::{
    Error, FileFormat, ForeignFile, IntakeBatches, Result, SpineIntake, conversion_error::RowNumbers,
    notices::Conversion, spine::OWNER,
};

/// The maximum number of columns of a spine.
const COLUMNS: usize = limits::FEATURES_PER_SERVICE;

impl SpineIntake {
    /// Returns the rows of a text file as a spine.
    pub(crate) fn open_text(&self, file: &ForeignFile, format: FileFormat) -> Result<IntakeBatches> {
        let columns = match format {
            FileFormat::Csv => self.infer_csv(file)?,
            _ => self.infer_ndjson(file)?,
        };
        let fields = columns.iter().map(|(name, data_type)| arrow_field(name, data_type, true));
        let foreign: SchemaRef = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let schema = self.schema(&foreign)?;
        let builders = columns.into_iter().map(|(name, data_type)| {
            let builder = Builder::new(&data_type, self.options(&name));
            (name, builder)
        });
        let table = match format {
            FileFormat::Csv => {
                let mut table = CsvTable::open(Box::new(file.reader(0)))?;
                table.set_columns(builders.map(|(_, builder)| Some(builder)).collect());
                Table::Csv(table)
            }
            _ => Table::Ndjson(NdjsonTable::new(
                Lines::new(Box::new(file.reader(0))),
                builders.collect(),
                OWNER,
            )),
        };
        let batches = TextSpine { intake: self.clone(), table, foreign };
        Ok(IntakeBatches::new(file, schema, self.notices().checked(batches)))
    }

    /// Returns the names in the header of a CSV file, or in the first object of an NDJSON file.
    pub(crate) fn first_names(file: &ForeignFile, format: FileFormat) -> Result<Vec<String>> {
        if matches!(format, FileFormat::Csv) {
            return Ok(CsvTable::open(Box::new(file.reader(0)))?.header().to_vec());
        }
        let (mut lines, mut names) = (Lines::new(Box::new(file.reader(0))), Vec::new());
        while let Some((line, number)) = lines.next()? {
            let text = utf8(line, number)?.trim_ascii();
            if !text.is_empty() {
                visit_object(text, |name, _| names.push(name.to_owned()))
                    .map_err(|cause| not_an_object(number, text, &cause))?;
                break;
            }
        }
        Ok(names)
    }

    /// Infers the types of CSV columns, in file order.
    fn infer_csv(&self, file: &ForeignFile) -> Result<Vec<(String, DataType)>> {
        let mut table = CsvTable::open(Box::new(file.reader(0)))?;
        check_count(table.header().len())?;
        let mut inferences = vec![TypeInference::new(self.naive_times_are_utc()); table.header().len()];
        while let Some(record) = table.next_record()? {
            for (inference, (text, quoted)) in inferences.iter_mut().zip(record.fields()) {
                inference.see_cell(text, quoted);
            }
        }
        let header: Vec<&str> = table.header().iter().map(String::as_str).collect();
        let times = time_columns(&header, inferences.iter().map(TypeInference::of_cells));
        let columns = self.names_of(&header, &times)?.into_iter().zip(&header).zip(&inferences);
        Ok(columns
            .map(|((name, column), inference)| {
                let wanted = self.wanted(name);
                if wanted.is_none() && inference.has_bools_in_other_case() {
                    self.notices().converted(name, Conversion::Text, DataType::Bool);
                }
                ((*column).to_owned(), wanted.unwrap_or_else(|| inference.of_cells()))
            })
            .collect())
    }

    /// Infers the types of NDJSON fields, in order of their first occurrence.
    fn infer_ndjson(&self, file: &ForeignFile) -> Result<Vec<(String, DataType)>> {
        let mut lines = Lines::new(Box::new(file.reader(0)));
        let mut positions: BTreeMap<String, usize> = BTreeMap::new();
        let mut inferences: Vec<(String, TypeInference)> = Vec::new();
        let mut is_empty = true;
        while let Some((line, number)) = lines.next()? {
            let text = utf8(line, number)?.trim_ascii();
            if text.is_empty() {
                continue;
            }
            is_empty = false;
            visit_object(text, |name, raw| {
                let at = match positions.get(name) {
                    Some(at) => *at,
                    None => {
                        positions.insert(name.to_owned(), inferences.len());
                        inferences.push((name.to_owned(), TypeInference::new(self.naive_times_are_utc())));
                        inferences.len() - 1
                    }
                };
                if let Some((_, inference)) = inferences.get_mut(at) {
                    inference.see_json(raw);
                }
            })
            .map_err(|cause| not_an_object(number, text, &cause))?;
            check_count(inferences.len())?;
        }
        if is_empty {
            return Err(Error::Format("the file is empty".into()));
        }
        let present: Vec<&str> = inferences.iter().map(|(name, _)| name.as_str()).collect();
        let times = time_columns(&present, inferences.iter().map(|(_, inference)| inference.of_json()));
        let columns = self.names_of(&present, &times)?.into_iter().zip(&inferences);
        Ok(columns
            .map(|(name, (column, inference))| {
                (column.clone(), self.wanted(name).unwrap_or_else(|| inference.of_json()))
            })
            .collect())
    }
}

/// The names of the columns with times or dates.
fn time_columns<'a>(names: &[&'a str], types: impl Iterator<Item = DataType>) -> Vec<&'a str> {
    let is_time = |data_type: &DataType| matches!(data_type, DataType::Timestamp | DataType::Date);
    names.iter().zip(types).filter(|(_, data_type)| is_time(data_type)).map(|(name, _)| *name).collect()
}

fn check_count(columns: usize) -> Result<()> {
    if columns > COLUMNS {
        return Err(Error::LimitExceeded {
            what: "columns of a spine",
            actual: columns as u64,
            limit: COLUMNS as u64,
        });
    }
    Ok(())
}

enum Table {
    Csv(CsvTable),
    Ndjson(NdjsonTable),
}

impl Table {
    fn next(&mut self) -> Result<Option<(Vec<ArrayRef>, &[u64])>> {
        match self {
            Self::Csv(table) => {
                let rows = table.next()?;
                Ok(rows.map(|(columns, lines)| (columns.into_iter().flatten().collect(), lines)))
            }
            Self::Ndjson(table) => table.next(),
        }
    }
}

/// The batches of a spine from text.
struct TextSpine {
    intake: SpineIntake,
    table: Table,
    foreign: SchemaRef,
}

impl Iterator for TextSpine {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let (columns, lines) = match self.table.next() {
            Ok(Some(rows)) => rows,
            Ok(None) => return None,
            Err(cause) => return Some(Err(cause)),
        };
        let options = RecordBatchOptions::new().with_row_count(Some(lines.len()));
        let batch = RecordBatch::try_new_with_options(self.foreign.clone(), columns, &options);
        Some(
            batch
                .map_err(Error::from)
                .and_then(|batch| self.intake.convert_rows(&batch, RowNumbers::Lines(lines))),
        )
    }
}
