//! Files to download, and tables as CSV for spreadsheets.

use axum::{
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use lineate_intake::values::is_formula;

use crate::failure::{Failure, Result};

/// A file that is being written.
pub(crate) struct Csv {
    name: &'static str,
    writer: csv::Writer<Vec<u8>>,
}

impl Csv {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, writer: csv::Writer::from_writer(Vec::new()) }
    }

    /// Adds a row. Text that a spreadsheet would run as a formula gets a `'` in front.
    pub(crate) fn add<Text: Into<String>>(&mut self, cells: impl IntoIterator<Item = Text>) -> Result<()> {
        let cells = cells.into_iter().map(Into::into);
        let escaped = cells.map(|cell: String| if is_formula(&cell) { format!("'{cell}") } else { cell });
        self.writer.write_record(escaped).map_err(Failure::internal)
    }

    /// About its size so far.
    pub(crate) fn bytes(&self) -> usize {
        self.writer.get_ref().len()
    }
}

impl IntoResponse for Csv {
    fn into_response(self) -> Response {
        match self.writer.into_inner() {
            Ok(content) => attachment(self.name, "text/csv; charset=utf-8", content),
            Err(cause) => Failure::internal(cause).into_response(),
        }
    }
}

/// A file that the browser saves. Its name is static, so that users' text never gets into a header.
pub(crate) fn attachment(name: &'static str, content_type: &'static str, content: Vec<u8>) -> Response {
    let headers = [
        (CONTENT_TYPE, content_type.to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    (headers, content).into_response()
}
