//! The section `files` of a view.

use lineate_types::{FileOptionError, FileOptions};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileFields {
    separator: Option<String>,
    /// YAML reads `NULL` without quotes as no text at all.
    #[serde(default)]
    nulls: Vec<Option<String>>,
    decimal_mark: Option<String>,
    date_order: Option<String>,
    #[serde(default)]
    time_formats: Vec<String>,
    time_zone: Option<String>,
    skip_rows: Option<u32>,
}

impl FileFields {
    /// Parses the options. Formats and zones are checked by the reader of files, when definitions are planned.
    pub(super) fn options(self) -> Result<FileOptions, String> {
        let why = |cause: FileOptionError| cause.to_string();
        let mut options = FileOptions::default();
        options.separator =
            self.separator.as_deref().map(FileOptions::parse_separator).transpose().map_err(why)?;
        options.decimal_mark = self.decimal_mark.as_deref().map(str::parse).transpose().map_err(why)?;
        options.date_order = self.date_order.as_deref().map(str::parse).transpose().map_err(why)?;
        let nulls: Option<Vec<String>> = self.nulls.into_iter().collect();
        options.nulls = nulls.ok_or("`nulls` has texts; put quotes around words such as \"NULL\"")?;
        (options.time_formats, options.time_zone) = (self.time_formats, self.time_zone);
        options.skip_rows = self.skip_rows;
        options.check().map_err(why)?;
        Ok(options)
    }
}
