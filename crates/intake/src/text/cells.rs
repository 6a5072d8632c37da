//! Reads the cells of a file without types, to find out what its columns hold.

use std::{borrow::Cow, collections::BTreeMap};

use arrow::{array::AsArray, compute::cast, datatypes::DataType as ArrowType};
use serde_json::value::RawValue;

use super::{
    Layout,
    csv::CsvRecords,
    json::string,
    ndjson::{not_an_object, visit_object},
    objects::{Objects, Place},
};
use crate::{
    FileFormat, ForeignFile, Notices, Result,
    arrow_columns::unpack,
    dialect::Dialect,
    files::{ForeignBatches, open_typed},
    paths,
};

/// One value of a file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Cell<'a> {
    /// A field of CSV, or a text of a file with types.
    Field {
        text: &'a str,
        is_quoted: bool,
    },
    /// A number of a sheet, which has a decimal point in any language.
    Number(&'a str),
    Json(&'a RawValue),
}

impl<'a> Cell<'a> {
    /// What a field of CSV or of a sheet is.
    fn in_layout(text: &'a str, is_quoted: bool, layout: &Layout) -> Self {
        match layout.is_sheet {
            true if !is_quoted && text.parse::<f64>().is_ok() => Self::Number(text),
            true => Self::Field { text, is_quoted: false },
            false if layout.null(text, is_quoted).is_some() => Self::Field { text: "", is_quoted },
            false => Self::Field { text, is_quoted },
        }
    }

    /// Its text, unless it has another type.
    pub(crate) fn text(self) -> Option<Cow<'a, str>> {
        match self {
            Self::Field { text, .. } => Some(Cow::Borrowed(text)),
            Self::Json(raw) if raw.get().starts_with('"') => string(raw.get(), "").ok(),
            Self::Number(_) | Self::Json(_) => None,
        }
    }
}

/// The cells of a file, row by row.
pub(crate) struct Cells {
    /// In JSON, those of the rows so far.
    names: Vec<String>,
    rows: Rows,
}

enum Rows {
    Csv(CsvRecords),
    /// With the position of each name.
    Json(Objects, BTreeMap<String, usize>),
    Typed(ForeignBatches),
}

impl Cells {
    /// # Errors
    /// The file is damaged, or its format is unknown.
    pub(crate) fn open(file: &ForeignFile, dialect: &Dialect) -> Result<Self> {
        let (format, notices) = (file.format()?, Notices::default());
        Ok(match open_typed(file, format)? {
            Some(typed) => {
                let mut names: Vec<String> =
                    typed.schema.fields().iter().map(|field| field.name().clone()).collect();
                names.extend(paths::in_schema(&typed.schema, &dialect.paths)?.into_iter().map(str::to_owned));
                Self { names, rows: Rows::Typed(typed.batches) }
            }
            None if format == FileFormat::Csv => {
                let records = CsvRecords::open(file, &dialect.for_looking(), &notices)?;
                Self { names: records.header_and_paths(), rows: Rows::Csv(records) }
            }
            None => Self {
                names: Vec::new(),
                rows: Rows::Json(Objects::open(file, dialect, &notices)?, BTreeMap::new()),
            },
        })
    }

    /// The names of the columns of a file; in JSON, those of its first row.
    ///
    /// # Errors
    /// The file is damaged, or its format is unknown.
    pub(crate) fn first_names(file: &ForeignFile, dialect: &Dialect) -> Result<Vec<String>> {
        let mut cells = Self::open(&file.without_progress(), dialect)?;
        if cells.is_json() {
            cells.next(|_, _| {})?;
        }
        Ok(cells.names)
    }

    /// Takes every record of CSV as a row; see [`CsvRecords::keep_all_rows`].
    pub(crate) fn keep_all_rows(&mut self) {
        if let Rows::Csv(records) = &mut self.rows {
            records.keep_all_rows();
        }
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    pub(crate) fn is_json(&self) -> bool {
        matches!(self.rows, Rows::Json(..))
    }

    /// The layout, if it is CSV.
    pub(crate) fn layout(&self) -> Option<Layout> {
        if let Rows::Csv(records) = &self.rows { Some(records.layout()) } else { None }
    }

    /// Calls `see` with each cell of the next row and the position of its name. In a file with types, these are the texts of the next batch.
    /// Returns where the row is, or `None` at the end.
    ///
    /// # Errors
    /// The row is not valid in its format.
    pub(crate) fn next(&mut self, mut see: impl FnMut(usize, Cell<'_>)) -> Result<Option<Place>> {
        match &mut self.rows {
            Rows::Csv(records) => {
                let layout = records.layout();
                let Some(record) = records.next()? else { return Ok(None) };
                for (at, (text, is_quoted)) in record.fields().enumerate() {
                    see(at, Cell::in_layout(text, is_quoted, &layout));
                }
                Ok(Some(Place::line(record.line)))
            }
            Rows::Json(objects, positions) => {
                let Some(object) = objects.next()? else { return Ok(None) };
                let visit = |name: &str, raw| {
                    let at = positions.get(name).copied().unwrap_or(self.names.len());
                    if at == self.names.len() {
                        positions.insert(name.to_owned(), at);
                        self.names.push(name.to_owned());
                    }
                    see(at, Cell::Json(raw));
                };
                visit_object(object.text, visit).map_err(|cause| not_an_object(object, &cause))?;
                Ok(Some(object.place))
            }
            Rows::Typed(batches) => {
                let Some(batch) = batches.next().transpose()? else { return Ok(None) };
                let columns = batch
                    .columns()
                    .iter()
                    .enumerate()
                    .filter_map(|(at, column)| Some((at, unpack(column).ok()?)));
                for (at, column) in columns.filter(|(_, column)| column.data_type().is_string()) {
                    for text in cast(&column, &ArrowType::LargeUtf8)?.as_string::<i64>().iter().flatten() {
                        see(at, Cell::Field { text, is_quoted: true });
                    }
                }
                Ok(Some(Place::line(0)))
            }
        }
    }
}
