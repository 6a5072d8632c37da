//! Follows a path into the JSON in a column of CSV.

use arrow::array::ArrayRef;
use serde_json::value::RawValue;

use super::{Builder, Layout, builder::ValueError, records::Record};
use crate::{Error, Result, paths};

/// The values at one path.
pub(super) struct NestedCells {
    /// The position of the column with the JSON.
    root: usize,
    path: String,
    /// The path inside the JSON.
    rest: String,
    /// For the column `user` from `user.name`, an export has the name itself under `user`.
    may_be_flat: bool,
    has_noted_absence: bool,
    has_noted_value: bool,
    values: Builder,
}

impl NestedCells {
    /// `None` unless the path leads into a column of the header.
    pub(super) fn new(header: &[String], path: &str, values: Builder) -> Option<Self> {
        let (root, rest) = paths::first_step(header.iter().map(String::as_str), path)?;
        let may_be_flat = paths::below(&values.options.column, path) == rest;
        Some(Self {
            root,
            path: path.to_owned(),
            rest: rest?.to_owned(),
            may_be_flat,
            has_noted_absence: false,
            has_noted_value: false,
            values,
        })
    }

    pub(super) fn push(&mut self, record: &Record<'_>, layout: &Layout) -> Result<()> {
        let (text, is_quoted) = record.fields().nth(self.root).unwrap_or_default();
        self.push_cell(text, is_quoted, layout).map_err(|error| Error::Value {
            place: format!("line {}", record.line),
            line: Some(record.line),
            column: format!("{}{}", self.values.options.column, error.path),
            why: error.why,
        })
    }

    pub(super) fn finish(&mut self) -> Result<ArrayRef> {
        self.values.finish()
    }

    fn push_cell(
        &mut self,
        text: &str,
        is_quoted: bool,
        layout: &Layout,
    ) -> std::result::Result<(), ValueError> {
        if self.may_be_flat && !paths::is_document(text) {
            return self.values.push_in_layout(text, is_quoted, layout);
        }
        let options = &self.values.options;
        let is_null =
            text.is_empty() || layout.null(text, is_quoted).is_some() || options.dialect.is_null(text);
        let found = paths::in_text(if is_null { "null" } else { text }, &self.rest)?;
        let has_noted = if found.is_some() { &mut self.has_noted_value } else { &mut self.has_noted_absence };
        if found != Some("null") && !std::mem::replace(has_noted, true) {
            match found {
                Some(_) => options.notices.note_path(&options.column, true),
                None => paths::note_absent(&options.column, &options.notices),
            }
            paths::note_unread_in_text(text, &self.path, &self.rest, &options.dialect, &options.notices);
        }
        let raw: &RawValue =
            serde_json::from_str(found.unwrap_or("null")).map_err(|cause| cause.to_string())?;
        self.values.push_json(raw)
    }
}
