//! Text in CSV that a spreadsheet would run as a formula, such as `=1+1` or `@SUM(A1)`.
//!
//! Escaping changes values, so by default they stay, and a warning says where they are.

use std::{path::Path, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use clap::Args;
use lineate_intake::values::{self, is_formula};
use serde_json::Value;

use super::{Format, failure, file::FileFormat, number};
use crate::error::Error;

/// What is done with formulas.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct FormulaOption {
    /// In CSV, put ' before text that a spreadsheet would run as a formula
    #[arg(long)]
    escape_formulas: bool,
}

/// Finds the formulas in rows on their way to CSV, or escapes them.
#[derive(Debug, Default)]
pub(crate) struct Formulas {
    mode: Mode,
    /// The cells and column names that were left as they are.
    found: u64,
    /// The column of the first one.
    first_column: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    /// The rows do not become CSV.
    #[default]
    Ignore,
    Warn,
    Escape,
}

impl FormulaOption {
    /// For rows that become CSV.
    pub(crate) fn for_csv(self) -> Formulas {
        Formulas { mode: if self.escape_formulas { Mode::Escape } else { Mode::Warn }, ..Formulas::default() }
    }

    /// For rows that go to a file, or to standard output in another format than CSV.
    ///
    /// # Errors
    /// The option is set, and there is no CSV.
    pub(crate) fn for_file(self, path: Option<&Path>) -> Result<Formulas, Error> {
        match path.map(FileFormat::of) {
            Some(Ok(FileFormat::Csv)) => Ok(self.for_csv()),
            _ if self.escape_formulas => Err(Error::Usage(
                "--escape-formulas only applies to CSV, such as --output rows.csv".to_owned(),
            )),
            _ => Ok(Formulas::default()),
        }
    }
}

impl Formulas {
    /// For a file that is meant for people. If it is CSV, formulas are always escaped.
    pub(crate) fn escaped_in(format: FileFormat) -> Self {
        Self { mode: if format == FileFormat::Csv { Mode::Escape } else { Mode::Ignore }, ..Self::default() }
    }

    /// The columns for the header.
    pub(crate) fn header(&mut self, schema: SchemaRef) -> SchemaRef {
        if self.mode == Mode::Ignore {
            return schema;
        }
        let fields = schema.fields().iter().map(|field| {
            let name = self.text(field.name().clone(), field.name());
            field.as_ref().clone().with_name(name)
        });
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    /// The rows to write.
    pub(crate) fn rows(&mut self, batch: RecordBatch) -> RecordBatch {
        if self.mode == Mode::Ignore {
            return batch;
        }
        let columns = batch.schema_ref().fields().iter().zip(batch.columns());
        let (fields, columns): (Vec<_>, Vec<_>) =
            columns.map(|(field, column)| self.column(field, column)).unzip();
        if self.mode == Mode::Warn {
            return batch;
        }
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
            .expect("invariant: each column has the type of its field, and keeps its length and its nulls")
    }

    /// Prints a warning if formulas were written.
    pub(crate) fn warn(&self, format: Format) {
        let Some(column) = &self.first_column else { return };
        let cells = number::counted(self.found, "cell");
        let text = format!(
            "a spreadsheet would run {cells} of this CSV as a formula, first in column `{column}`; the values are unchanged; \
             --escape-formulas puts ' before them"
        );
        failure::warn(&text, format);
    }

    fn column(&mut self, field: &Field, column: &ArrayRef) -> (Field, ArrayRef) {
        if !is_text(field.data_type()) {
            return (field.clone(), column.clone());
        }
        let cells = (0..column.len()).map(|row| match values::json(field, column, row) {
            Value::Null => None,
            Value::String(text) => Some(self.text(text, field.name())),
            other => Some(other.to_string()),
        });
        (Field::new(field.name(), DataType::Utf8, true), Arc::new(cells.collect::<StringArray>()))
    }

    fn text(&mut self, text: String, column: &str) -> String {
        if !is_formula(&text) {
            return text;
        }
        if self.mode == Mode::Escape {
            return format!("'{text}");
        }
        self.found += 1;
        self.first_column.get_or_insert_with(|| column.to_owned());
        text
    }
}

/// Whether the cells of a type can be any text. Bytes are written in Base64, which can begin with `+`.
fn is_text(data_type: &DataType) -> bool {
    match data_type {
        DataType::Dictionary(_, values) => is_text(values),
        DataType::RunEndEncoded(_, values) => is_text(values.data_type()),
        other => other.is_string() || other.is_binary(),
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{BinaryArray, DictionaryArray, Int64Array},
        datatypes::Int8Type,
    };

    use super::*;
    use crate::output::file;

    #[test]
    fn formulas_begin_with_a_sign_and_are_no_numbers() {
        for text in ["=1+1", "@SUM(1)", "+1+1", "-A1", "\t=1", "\r\n =1", "＝1", "-inf"] {
            assert!(is_formula(text), "{text:?}");
        }
        for text in ["", "-", "-5", "+1.5e3", "a=1", "ann@example.com", "'=1"] {
            assert!(!is_formula(text), "{text:?}");
        }
    }

    #[test]
    fn every_kind_of_text_is_counted_or_escaped() {
        let columns: [(&str, ArrayRef); 4] = [
            ("=n", Arc::new(Int64Array::from(vec![-1, 2]))),
            ("text", Arc::new(StringArray::from(vec![Some("=1,2"), None]))),
            ("kind", Arc::new(["", "@a"].into_iter().collect::<DictionaryArray<Int8Type>>())),
            ("bytes", Arc::new(BinaryArray::from(vec![&[0xf8][..], &[0]]))),
        ];
        let batch = RecordBatch::try_from_iter(columns).expect("equal lengths");
        for (escape_formulas, found, expected) in [
            (false, 4, "=n,text,kind,bytes\n-1,\"=1,2\",\"\",+A==\n2,,@a,AA==\n"),
            (true, 0, "'=n,text,kind,bytes\n-1,\"'=1,2\",\"\",'+A==\n2,,'@a,AA==\n"),
        ] {
            let (mut formulas, mut text) = (FormulaOption { escape_formulas }.for_csv(), Vec::new());
            file::csv_header(&formulas.header(batch.schema()), &mut text).expect("writes");
            file::csv(&formulas.rows(batch.clone()), &mut text).expect("writes");
            assert_eq!((formulas.found, String::from_utf8_lossy(&text).as_ref()), (found, expected));
        }
    }
}
