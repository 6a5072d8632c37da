//! Reads the rows of a view from CSV.

use std::{collections::BTreeSet, io::Read};

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use lineate_segment::schema::{DELETED_COLUMN, arrow_type};
use lineate_types::{DataType, limits};

use super::{Builder, Context, Doubt, Points, Records, builder::Column, records::Record};
use crate::{Error, Intake, Result, conversion_error::RowNumbers, names::FoundColumns};

/// Parsed columns in file order; none for one that is left out.
type Columns = Vec<Option<ArrayRef>>;

/// Parses records into columns of known types, by position.
pub(crate) struct CsvTable {
    records: Records,
    header: Vec<String>,
    /// In file order; none for a column that is left out.
    columns: Vec<Option<Builder>>,
    /// In file order; none for a column that has no numbers.
    points: Vec<Option<Points>>,
    lines: Vec<u64>,
}

impl CsvTable {
    /// Reads the header.
    ///
    /// # Errors
    /// The file is empty, or the header is not valid CSV.
    pub(crate) fn open(text: Box<dyn Read + Send>) -> Result<Self> {
        let mut records = Records::new(text);
        let header = records.next()?.ok_or_else(|| Error::Format("the file is empty".into()))?;
        let header: Vec<String> = header.fields().map(|(name, _)| name.to_owned()).collect();
        Ok(Self { records, header, columns: Vec::new(), points: Vec::new(), lines: Vec::new() })
    }

    /// Returns the names of the columns in file order.
    pub(crate) fn header(&self) -> &[String] {
        &self.header
    }

    /// Sets the types of the columns, in file order; none leaves a column out.
    pub(crate) fn set_columns(&mut self, columns: Vec<Option<Builder>>) {
        let points =
            |column: &Option<Builder>| column.as_ref().and_then(is_integer).map(|_| Points::default());
        self.points = columns.iter().map(points).collect();
        self.columns = columns;
    }

    /// Returns what separates the fields.
    pub(crate) fn separator(&self) -> u8 {
        self.records.separator()
    }

    /// Returns the next record.
    ///
    /// # Errors
    /// The record is not valid CSV, or does not have as many fields as the header.
    pub(crate) fn next_record(&mut self) -> Result<Option<Record<'_>>> {
        next_record(&mut self.records, self.header.len())
    }

    /// The next rows: the columns in file order, without those that are left out, and the line of each row; none at the
    /// end.
    ///
    /// # Errors
    /// A record does not have as many fields as the header, or a field does not match the type of its column.
    pub(crate) fn next(&mut self) -> Result<Option<(Columns, &[u64])>> {
        self.lines.clear();
        let mut bytes = 0;
        while self.lines.len() < limits::INTAKE_BATCH_ROWS && bytes < limits::INTAKE_TEXT_BYTES {
            let Some(record) = next_record(&mut self.records, self.header.len())? else { break };
            for (((name, column), points), (text, quoted)) in
                self.header.iter().zip(&mut self.columns).zip(&mut self.points).zip(record.fields())
            {
                bytes += text.len() + 1;
                let Some(column) = column else { continue };
                if let Some(points) = points {
                    points.see(text);
                }
                column.push_cell(text, quoted).map_err(|error| Error::Value {
                    place: format!("line {}", record.line),
                    column: format!("{name}{}", error.path),
                    why: error.why,
                })?;
            }
            self.lines.push(record.line);
        }
        if self.lines.is_empty() {
            return self.check_points().map(|()| None);
        }
        let columns = self.columns.iter_mut().map(|column| column.as_mut().map(Builder::finish).transpose());
        let columns = columns.collect::<Result<Vec<_>>>()?;
        Ok(Some((columns, &self.lines)))
    }

    /// Refuses or notes the columns in which a point may separate thousands, after the last row.
    fn check_points(&self) -> Result<()> {
        for ((name, column), points) in self.header.iter().zip(&self.columns).zip(&self.points) {
            let (Some(column), Some(points)) = (column, points) else { continue };
            let is_integer = is_integer(column) == Some(true);
            match points.doubt(Context { separator: self.separator(), is_integer }) {
                Some(Doubt::Refusal(why)) => return Err(Error::ColumnType { column: name.clone(), why }),
                Some(Doubt::Notice(message)) => column.options.note(&message),
                None => {}
            }
        }
        Ok(())
    }
}

/// Whether a column has whole numbers. `None` if it has no numbers.
fn is_integer(builder: &Builder) -> Option<bool> {
    match builder.column {
        Column::Int32(_) | Column::Int64(_) | Column::Decimal { scale: 0, .. } => Some(true),
        Column::Float32(_) | Column::Float64(_) | Column::Decimal { .. } => Some(false),
        _ => None,
    }
}

fn next_record(records: &mut Records, fields: usize) -> Result<Option<Record<'_>>> {
    match records.next()? {
        Some(record) if record.len() != fields => Err(Error::Format(format!(
            "line {} has {} fields; the header has {fields}",
            record.line,
            record.len()
        ))),
        record => Ok(record),
    }
}

/// The canonical batches of a view from CSV.
pub(super) struct CsvRows {
    intake: Intake,
    table: CsvTable,
    found: FoundColumns,
}

impl CsvRows {
    pub(super) fn open(intake: Intake, text: Box<dyn Read + Send>) -> Result<Self> {
        let mut table = CsvTable::open(text)?;
        let names: Vec<&str> = table.header().iter().map(String::as_str).collect();
        let found = intake.find_columns(&names, &BTreeSet::new(), true)?;
        let mut builders: Vec<Option<Builder>> = names.iter().map(|_| None).collect();
        let columns = intake.columns().iter().map(|column| (column.name.as_str(), &column.data_type));
        let columns = columns.zip(found.columns.iter().copied());
        for ((name, data_type), position) in
            columns.chain([((DELETED_COLUMN, &DataType::Bool), found.deleted)])
        {
            if let Some(builder) = position.and_then(|position| builders.get_mut(position)) {
                *builder = Some(Builder::new(data_type, intake.options(name)));
            }
        }
        table.set_columns(builders);
        Ok(Self { intake, table, found })
    }

    fn step(&mut self) -> Result<Option<RecordBatch>> {
        let Some((columns, lines)) = self.table.next()? else { return Ok(None) };
        let at = |position: Option<usize>| columns.get(position?).cloned().flatten();
        let rows = RowNumbers::Lines(lines);
        let deleted = self.intake.deleted(at(self.found.deleted).as_ref(), lines.len(), rows)?;
        self.intake.check_missing(&self.found, &deleted, rows)?;
        let nulls = |data_type: &DataType| new_null_array(&arrow_type(data_type), lines.len());
        let wanted = self.intake.columns().iter().zip(&self.found.columns);
        let mut canonical: Vec<ArrayRef> = wanted
            .map(|(column, position)| at(*position).unwrap_or_else(|| nulls(&column.data_type)))
            .collect();
        canonical.push(deleted);
        self.intake.finish(canonical, lines.len(), rows).map(Some)
    }
}

impl Iterator for CsvRows {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}
