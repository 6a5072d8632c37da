//! The options of commands that read rows: how columns are found, and how files are read.

use clap::Args;
use lineate_client::{IntoView, v1};
use lineate_types::{DateOrder, DecimalMark, FileOptions};
use serde_json::{Value, json};

use crate::error::Error;

/// How the columns of the data are found.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ReadingArguments {
    /// A column that has another name in the data; can be repeated
    #[arg(long = "column", value_name = "COLUMN=NAME", value_parser = column)]
    columns: Vec<(String, String)>,
    /// Refuse columns that are not in the view, and unusual spellings
    #[arg(long)]
    strict: bool,
}

impl ReadingArguments {
    /// A view that rows are written into in this way.
    pub(crate) fn into_view(self, view: &str) -> IntoView {
        IntoView { view: view.to_owned(), columns: self.columns.into_iter().collect(), strict: self.strict }
    }
}

/// What is stated about files (`docs/files.md`).
#[derive(Debug, Clone, Default, Args)]
#[group(id = "file_options")]
pub(crate) struct FileArguments {
    /// What separates the fields of CSV: one character, or tab
    #[arg(long, value_name = "SIGN", value_parser = FileOptions::parse_separator)]
    separator: Option<char>,
    /// A field that is null, also among texts; can be repeated
    #[arg(long = "null-text", value_name = "TEXT", allow_hyphen_values = true)]
    nulls: Vec<String>,
    /// point (1,234.5) or comma (1.234,5)
    #[arg(long, value_name = "MARK")]
    decimal_mark: Option<DecimalMark>,
    /// dmy (31/01/2024) or mdy (01/31/2024)
    #[arg(long, value_name = "ORDER")]
    date_order: Option<DateOrder>,
    /// Such as '%d.%m.%y %H:%M', or excel for day numbers; can be repeated
    #[arg(long = "time-format", value_name = "FORMAT")]
    time_formats: Vec<String>,
    /// The zone of times without one, such as Europe/Berlin
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    time_zone: Option<String>,
    /// The number of lines above the header
    #[arg(long, value_name = "LINES")]
    skip_rows: Option<u32>,
    /// The number of rows below the table, such as totals
    #[arg(long, value_name = "ROWS")]
    skip_footer: Option<u32>,
    /// Of CSV that is not UTF-8, such as windows-1250
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// The sheet of a workbook
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Two columns that are one time, such as Date,Time
    #[arg(long, value_name = "PAIR")]
    date_and_time: Option<String>,
}

impl FileArguments {
    /// # Errors
    /// An option is invalid.
    pub(crate) fn options(self) -> Result<FileOptions, Error> {
        let mut options = FileOptions::default();
        (options.separator, options.nulls) = (self.separator, self.nulls);
        (options.skip_rows, options.skip_footer) = (self.skip_rows, self.skip_footer);
        (options.decimal_mark, options.date_order) = (self.decimal_mark, self.date_order);
        (options.time_formats, options.time_zone) = (self.time_formats, self.time_zone);
        (options.encoding, options.sheet) = (self.encoding, self.sheet);
        options.date_and_time = self.date_and_time;
        lineate_intake::check_file_options(&options).map_err(|cause| Error::Usage(cause.to_string()))?;
        Ok(options)
    }

    /// The options in a request. `None` if none is stated.
    ///
    /// # Errors
    /// An option is invalid.
    pub(crate) fn message(self) -> Result<Option<v1::FileOptions>, Error> {
        let options = self.options()?;
        Ok((!options.is_empty()).then(|| (&options).into()))
    }
}

/// Options as the section `files` of a definition, in JSON.
pub(crate) fn files_document(options: &v1::FileOptions) -> Value {
    let mut document = json!({
        "separator": options.separator,
        "nulls": options.nulls,
        "decimal_mark": options.decimal_mark,
        "date_order": options.date_order,
        "time_formats": options.time_formats,
        "time_zone": options.time_zone,
        "skip_rows": options.skip_rows,
        "skip_footer": options.skip_footer,
        "encoding": options.encoding,
        "sheet": options.sheet,
        "date_and_time": options.date_and_time,
    });
    if let Some(fields) = document.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && value != "" && *value != json!([]));
    }
    document
}

fn column(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((column, name)) if !column.is_empty() && !name.is_empty() => {
            Ok((column.to_owned(), name.to_owned()))
        }
        _ => {
            Err("expected the column of the view and its name in the data, such as amount='Total Amount'"
                .into())
        }
    }
}
