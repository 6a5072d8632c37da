//! Reads spines from text files. The first pass infers the types, and the second one parses the values.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions},
    datatypes::{Schema, SchemaRef},
};
use lineate_segment::schema::arrow_field;
use lineate_types::{DataType, NoticeCode, limits, phrase};

use super::{
    Builder, Cell, Cells, csv::CsvTable, infer::TypeInference, ndjson::NdjsonTable, objects::Objects,
};
use crate::{
    Error, FileFormat, ForeignFile, IntakeBatches, Result, SpineIntake,
    conversion_error::{RowNumbers, excerpt},
    names::folded,
    notices::Conversion,
    partitions::Partition,
    spine::{OWNER, PathColumns},
};

/// The maximum number of columns of a spine.
const COLUMNS: usize = limits::FEATURES_PER_SERVICE;

/// What the text files of a spine hold, and the names of its directories.
#[derive(Debug, Default)]
pub(crate) struct TextTypes {
    /// In order of their first occurrence, each with the separator of its first file.
    columns: Vec<(String, TypeInference, Option<u8>)>,
    positions: BTreeMap<String, usize>,
    /// The names of the columns of each file; none if it has types.
    names: Vec<Vec<String>>,
}

impl TextTypes {
    /// Adds the next file. Of a file with types, only the partitions count.
    ///
    /// # Errors
    /// The file is not valid in its format, or has too many columns.
    pub(crate) fn add(&mut self, intake: &SpineIntake, file: &ForeignFile) -> Result<()> {
        let (dialect, mut names) = (intake.dialect().as_ref(), Vec::new());
        if matches!(file.format()?, FileFormat::Csv | FileFormat::Ndjson) {
            let mut cells = Cells::open(&file.without_progress(), dialect)?;
            if !intake.has_time() {
                cells.keep_all_rows();
            }
            let separator = cells.layout().map(|layout| layout.separator);
            // The names of new fields are known when their row ends. So such a file is read again, with all of them.
            while cells.is_json() && cells.next(|_, _| {})?.is_some() {
                check_count(cells.names().len())?;
            }
            names = cells.names().to_vec();
            check_count(names.len())?;
            let positions: Vec<usize> =
                names.iter().map(|name| self.position(name, &names, separator, intake)).collect();
            if cells.is_json() {
                cells = Cells::open(&file.without_progress(), dialect)?;
            }
            // The types of keys and of the time are known.
            let open: Vec<Option<usize>> = names
                .iter()
                .zip(positions)
                .map(|(name, at)| intake.wanted(name).is_none().then_some(at))
                .collect();
            let mut see = |at: usize, cell: Cell<'_>| {
                if let Some((_, inference, _)) = open.get(at).and_then(|at| self.columns.get_mut((*at)?)) {
                    inference.see(cell, dialect);
                }
            };
            while cells.next(&mut see)?.is_some() {}
        }
        for Partition { name, value } in Partition::beside(file, &names) {
            let at = self.position(&name, &[], None, intake);
            if let Some(((_, inference, _), text)) = self.columns.get_mut(at).zip(value) {
                inference.see(Cell::Field { text: &text, is_quoted: false }, dialect);
            }
        }
        self.names.push(names);
        check_count(self.columns.len())
    }

    /// Finds or adds a column. Its name can be in another case than in earlier files, unless this one has both.
    fn position(
        &mut self,
        name: &str,
        of_file: &[String],
        separator: Option<u8>,
        intake: &SpineIntake,
    ) -> usize {
        if let Some(at) = self.positions.get(name) {
            return *at;
        }
        let form = (!self.names.is_empty()).then(|| folded(name));
        let is_same = |known: &String| {
            form.as_ref().is_some_and(|form| folded(known) == *form && !of_file.contains(known))
        };
        let at = self.columns.iter().position(|(known, ..)| is_same(known)).unwrap_or(self.columns.len());
        if at == self.columns.len() {
            let inference = TypeInference::new(intake.naive_times_are_utc(), intake.dialect());
            self.columns.push((name.to_owned(), inference, separator));
        }
        self.positions.insert(name.to_owned(), at);
        at
    }

    /// Settles what the values of each column leave open, after the last file.
    pub(crate) fn settle(&mut self, intake: &SpineIntake) {
        let survey = intake.survey(None);
        for (name, inference, separator) in &mut self.columns {
            inference.settle(&survey, name, *separator);
        }
    }

    /// Whether the file at this position is text without any column.
    pub(crate) fn is_empty(&self, file: usize) -> bool {
        self.names.get(file).is_none_or(Vec::is_empty)
    }

    fn inference(&self, name: &str) -> Option<&TypeInference> {
        self.columns.get(*self.positions.get(name)?).map(|(_, inference, _)| inference)
    }

    /// The type of a column that the join does not use.
    pub(crate) fn data_type(&self, name: &str) -> DataType {
        let Some(inference) = self.inference(name) else { return DataType::String };
        match inference.data_type() {
            DataType::Date if inference.is_json() => DataType::String,
            DataType::Timestamp if inference.has_mixed_zones() => DataType::String,
            found => found,
        }
    }

    /// Notes what is unexpected about the type of such a column.
    fn note(&self, column: &str, name: &str, intake: &SpineIntake) {
        let Some(inference) = self.inference(column) else { return };
        if inference.has_bools_in_other_case() {
            intake.notices().converted(name, Conversion::Text, DataType::Bool);
        }
        let not_a_number = |text| phrase!("most of its values are numbers, but {} is not", excerpt(text));
        if let Some(why) = inference.doubt().or_else(|| inference.not_a_number().map(not_a_number)) {
            intake.notices().add(NoticeCode::KeptAsText, name, phrase!("kept as text: {why}"; why = why));
        }
    }
}

impl SpineIntake {
    /// Returns the rows of a text file as a spine. It has this position among the files of `types`.
    pub(crate) fn open_text(
        &self,
        file: &ForeignFile,
        format: FileFormat,
        (types, position): (&TextTypes, usize),
        varying: &[String],
    ) -> Result<IntakeBatches> {
        let present = types.names.get(position).filter(|names| !names.is_empty());
        let present = present.ok_or_else(|| Error::Format("the file is empty".into()))?;
        let of_path = self.path_columns(file, present, types, varying)?;
        let all: Vec<&str> = present.iter().map(String::as_str).chain(of_path.names()).collect();
        let is_time = |name: &&str| matches!(types.data_type(name), DataType::Timestamp | DataType::Date);
        let times: Vec<&str> = all.iter().copied().filter(is_time).collect();
        let names = self.names_of(&all, &times)?;
        let (mut fields, mut builders) = (Vec::new(), Vec::new());
        for (column, name) in present.iter().zip(names) {
            let data_type = self.wanted(name).unwrap_or_else(|| {
                types.note(column, name, self);
                types.data_type(column)
            });
            fields.push(arrow_field(column, &data_type, true));
            builders.push((column.clone(), Builder::new(&data_type, self.options(column))));
        }
        let foreign: SchemaRef = Arc::new(Schema::new(fields));
        let schema = self.schema(&of_path.schema(&foreign))?;
        let table = match format {
            FileFormat::Csv => {
                let mut table = CsvTable::open(file, self.dialect(), self.notices())?;
                if !self.has_time() {
                    table.records.keep_all_rows();
                }
                table.set_columns(builders.into_iter().map(|(_, builder)| Some(builder)).collect());
                Table::Csv(table)
            }
            _ => Table::Ndjson(NdjsonTable::new(
                Objects::open(file, self.dialect(), self.notices())?,
                builders,
                OWNER,
            )),
        };
        let batches = TextSpine { intake: self.clone(), table, foreign, of_path };
        Ok(IntakeBatches::new(file, schema, self.notices().checked(batches)))
    }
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
    fn next(&mut self) -> Result<Option<(Vec<ArrayRef>, usize, RowNumbers<'_>)>> {
        match self {
            Self::Csv(table) => Ok(table.next()?.map(|(columns, lines)| {
                (columns.into_iter().flatten().collect(), lines.len(), RowNumbers::Lines(lines))
            })),
            Self::Ndjson(table) => table.next(),
        }
    }
}

/// The batches of a spine from text.
struct TextSpine {
    intake: SpineIntake,
    table: Table,
    foreign: SchemaRef,
    of_path: PathColumns,
}

impl TextSpine {
    fn step(&mut self) -> Result<Option<RecordBatch>> {
        let Some((columns, length, rows)) = self.table.next()? else { return Ok(None) };
        let options = RecordBatchOptions::new().with_row_count(Some(length));
        let batch = RecordBatch::try_new_with_options(self.foreign.clone(), columns, &options)?;
        self.intake.convert_rows(&self.of_path.add_to(&batch)?, rows).map(Some)
    }
}

impl Iterator for TextSpine {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let advised = |error, table: &Table| match table {
            Table::Csv(table) => table.records.advised(error),
            Table::Ndjson(_) => error,
        };
        self.step().map_err(|error| advised(error, &self.table)).transpose()
    }
}
