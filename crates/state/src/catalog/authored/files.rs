//! The section `files` of a view.

use lineate_types::{FileOptionError, FileOptions};
use serde::Deserialize;

/// How the files of a view are read.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Files"))]
#[serde(deny_unknown_fields)]
pub(super) struct FileFields {
    /// The character between fields, such as `^`, or `tab`. Default: detected.
    separator: Option<String>,
    /// Strings that mean null, such as `["-", "NULL"]`. Quote them: YAML reads a bare `NULL` as no string at all.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    nulls: Vec<Option<String>>,
    /// `point` or `comma`. Default: detected.
    decimal_mark: Option<String>,
    /// `dmy` or `mdy`. Default: detected.
    date_order: Option<String>,
    /// Formats of times, as for `strptime`, such as `["%d.%m.%y %H:%M"]`, or `excel` for days as spreadsheets count them.
    #[serde(default)]
    time_formats: Vec<String>,
    /// The zone of times that have none, such as `Europe/Berlin` or `+01:00`.
    time_zone: Option<String>,
    /// The number of lines above the header. Default: detected.
    skip_rows: Option<u32>,
    /// The number of rows below the table, such as totals. Default: none.
    skip_footer: Option<u32>,
    /// The encoding of CSV that is not UTF-8, such as `windows-1250`. Default: `windows-1252`, if the text looks like it.
    encoding: Option<String>,
    /// The sheet of a workbook. Default: the only one with values.
    sheet: Option<String>,
    /// A column with dates and the column with their times of day, such as `"Date,Time"`.
    date_and_time: Option<String>,
}

impl FileFields {
    /// Parses the options. Formats, zones and encodings are checked by the reader of files, when definitions are planned.
    pub(super) fn options(self) -> Result<FileOptions, String> {
        let why = |cause: FileOptionError| cause.to_string();
        let nulls: Option<Vec<String>> = self.nulls.into_iter().collect();
        let options = FileOptions {
            separator: self
                .separator
                .as_deref()
                .map(FileOptions::parse_separator)
                .transpose()
                .map_err(why)?,
            decimal_mark: self.decimal_mark.as_deref().map(str::parse).transpose().map_err(why)?,
            date_order: self.date_order.as_deref().map(str::parse).transpose().map_err(why)?,
            nulls: nulls.ok_or("`nulls` has texts; put quotes around words such as \"NULL\"")?,
            time_formats: self.time_formats,
            time_zone: self.time_zone,
            skip_rows: self.skip_rows,
            skip_footer: self.skip_footer,
            encoding: self.encoding,
            sheet: self.sheet,
            date_and_time: self.date_and_time,
        };
        options.check().map_err(why)?;
        Ok(options)
    }
}
