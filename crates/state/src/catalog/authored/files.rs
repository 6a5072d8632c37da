//! The section `files` of a view.

use lineate_types::{FileOptionError, FileOptions};
use serde::{Deserialize, Serialize};

/// How the files of a view are read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Files {
    /// The character between fields, such as `^`, or `tab`. Default: detected.
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<String>,
    /// Strings that mean null, such as `["-", "NULL"]`. Quote them: YAML reads a bare `NULL` as no string at all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    nulls: Vec<Option<String>>,
    /// `point` or `comma`. Default: detected.
    #[serde(skip_serializing_if = "Option::is_none")]
    decimal_mark: Option<String>,
    /// `dmy` or `mdy`. Default: detected.
    #[serde(skip_serializing_if = "Option::is_none")]
    date_order: Option<String>,
    /// Formats of times, as for `strptime`, such as `["%d.%m.%y %H:%M"]`, or `excel` for days as spreadsheets count them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    time_formats: Vec<String>,
    /// The zone of times that have none, such as `Europe/Berlin` or `+01:00`.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
    /// The number of lines above the header. Default: detected.
    #[serde(skip_serializing_if = "Option::is_none")]
    skip_rows: Option<u32>,
    /// The number of rows below the table, such as totals. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    skip_footer: Option<u32>,
    /// The encoding of CSV that is not UTF-8, such as `windows-1250`. Default: `windows-1252`, if the text looks like it.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<String>,
    /// The sheet of a workbook. Default: the only one with values.
    #[serde(skip_serializing_if = "Option::is_none")]
    sheet: Option<String>,
    /// A column with dates and the column with their times of day, such as `"Date,Time"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    date_and_time: Option<String>,
}

impl Files {
    /// Parses the options. Formats, zones and encodings are checked by the reader of files, when definitions are planned.
    pub(super) fn options(&self) -> Result<FileOptions, String> {
        let why = |cause: FileOptionError| format!("files: {cause}");
        let nulls: Option<Vec<String>> = self.nulls.iter().cloned().collect();
        let options = FileOptions {
            separator: self
                .separator
                .as_deref()
                .map(FileOptions::parse_separator)
                .transpose()
                .map_err(why)?,
            decimal_mark: self.decimal_mark.as_deref().map(str::parse).transpose().map_err(why)?,
            date_order: self.date_order.as_deref().map(str::parse).transpose().map_err(why)?,
            nulls: nulls.ok_or("files: `nulls` has texts; put quotes around words such as \"NULL\"")?,
            time_formats: self.time_formats.clone(),
            time_zone: self.time_zone.clone(),
            skip_rows: self.skip_rows,
            skip_footer: self.skip_footer,
            encoding: self.encoding.clone(),
            sheet: self.sheet.clone(),
            date_and_time: self.date_and_time.clone(),
        };
        options.check().map_err(why)?;
        Ok(options)
    }
}

/// The section that resolves to some options.
impl From<FileOptions> for Files {
    fn from(options: FileOptions) -> Self {
        Self {
            separator: options.separator.map(String::from),
            nulls: options.nulls.into_iter().map(Some).collect(),
            decimal_mark: options.decimal_mark.map(|mark| mark.to_string()),
            date_order: options.date_order.map(|order| order.to_string()),
            time_formats: options.time_formats,
            time_zone: options.time_zone,
            skip_rows: options.skip_rows,
            skip_footer: options.skip_footer,
            encoding: options.encoding,
            sheet: options.sheet,
            date_and_time: options.date_and_time,
        }
    }
}
