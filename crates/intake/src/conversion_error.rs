//! Errors of the conversion, with the position of the column or value.

use std::fmt::Display;

use arrow::{datatypes::DataType as ArrowType, error::ArrowError};
use lineate_types::{DataType, Name, Phrase, phrase};

use crate::Error;

/// A column or a value cannot be converted without loss.
#[derive(Debug)]
pub(crate) enum ConversionError {
    /// The column has the wrong type.
    Type {
        /// The path inside the column, such as `.field` or `[]`; empty for the column itself.
        path: String,
        why: Phrase,
    },
    /// A value is invalid.
    Value {
        /// The row in the converted array.
        index: usize,
        path: String,
        why: Phrase,
    },
    /// The converted column would be too large.
    LimitExceeded { what: &'static str, actual: u64, limit: u64 },
}

impl ConversionError {
    /// Creates an error for a column of an unexpected type.
    pub(crate) fn wrong_type(expected: impl Display, found: impl Into<Phrase>) -> Self {
        Self::Type { path: String::new(), why: phrase!("expected {expected}, found {found}"; found = found) }
    }

    /// Creates an error for the value of a row.
    pub(crate) fn value(index: usize, why: impl Into<Phrase>) -> Self {
        Self::Value { index, path: String::new(), why: why.into() }
    }

    /// Converts the error of a child array to one of its parent.
    pub(crate) fn inside(self, step: &str, row_of: impl FnOnce(usize) -> usize) -> Self {
        match self {
            Self::Type { path, why } => Self::Type { path: format!("{step}{path}"), why },
            Self::Value { index, path, why } => {
                Self::Value { index: row_of(index), path: format!("{step}{path}"), why }
            }
            limit_exceeded => limit_exceeded,
        }
    }

    /// Adds the name of the column and the number of the row.
    pub(crate) fn of_column(self, column: &str, rows: RowNumbers<'_>) -> Error {
        match self {
            Self::Type { path, why } => Error::ColumnType { column: format!("{column}{path}"), why },
            Self::Value { index, path, why } => Error::Value {
                place: rows.place(index),
                line: rows.line(index),
                column: format!("{column}{path}"),
                why,
            },
            Self::LimitExceeded { what, actual, limit } => Error::LimitExceeded { what, actual, limit },
        }
    }

    /// Like [`Self::of_column`], and tells clients the type to which the column was converted.
    pub(crate) fn of_typed_column(self, column: &str, expected: &DataType, rows: RowNumbers<'_>) -> Error {
        match self.of_column(column, rows) {
            limit_exceeded @ Error::LimitExceeded { .. } => limit_exceeded,
            cause => Error::NotOfType { expected: expected.to_string(), cause: Box::new(cause) },
        }
    }
}

/// If Arrow does not support a cast, no value of this type can be converted.
impl From<ArrowError> for ConversionError {
    fn from(cause: ArrowError) -> Self {
        Self::Type { path: String::new(), why: cause.to_string().into() }
    }
}

/// How error messages number the rows of a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RowNumbers<'a> {
    /// By row. The first row of the batch has this number, counted from 0.
    From(u64),
    /// By line. Each row has the number of its line, counted from 1.
    Lines(&'a [u64]),
}

impl RowNumbers<'_> {
    /// The line of a row, if rows are numbered by line.
    pub(crate) fn line(self, index: usize) -> Option<u64> {
        match self {
            Self::From(_) => None,
            Self::Lines(lines) => lines.get(index).copied(),
        }
    }

    /// Formats a position as `row 3` or `line 3`, counted from 1.
    pub(crate) fn place(self, index: usize) -> String {
        match self {
            Self::From(first) => format!("row {}", first.saturating_add(index as u64).saturating_add(1)),
            Self::Lines(lines) => match lines.get(index) {
                Some(line) => format!("line {line}"),
                None => format!("row {}", index + 1),
            },
        }
    }
}

/// Returns the name of a foreign type in error messages. Types that also exist in definitions get the same names.
pub(crate) fn type_name(foreign: &ArrowType) -> String {
    match foreign {
        ArrowType::Boolean => "bool".to_owned(),
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View => "string".to_owned(),
        ArrowType::Binary | ArrowType::LargeBinary | ArrowType::BinaryView => "bytes".to_owned(),
        number if number.is_integer() || number.is_floating() => number.to_string().to_lowercase(),
        other => other.to_string(),
    }
}

/// Returns `; did you mean ...?`, or an empty text if no candidate is similar.
pub(crate) fn hint<'a>(wanted: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    Name::nearest(wanted, candidates).map_or(String::new(), |near| format!("; did you mean `{near}`?"))
}

/// Returns up to 60 characters of a value for an error message, with control characters escaped.
pub(crate) fn excerpt(text: &str) -> String {
    let mut shown = String::from("`");
    for character in text.chars().take(60) {
        if character.is_control() {
            shown.extend(character.escape_debug());
        } else {
            shown.push(character);
        }
    }
    shown.push_str(if text.chars().nth(60).is_some() { "...`" } else { "`" });
    shown
}
