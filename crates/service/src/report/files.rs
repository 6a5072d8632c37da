//! The names of the files of a report, and their lines.

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_intake::values;
use lineate_proto::v1::{
    ReportEvent,
    report_event::{Content, Event},
};
use lineate_state::{catalog::Catalog, meta::DatasetState};
use lineate_types::{Name, ViewDefinition, limits};
use serde_json::{Map, Value};

use super::others::Others;

/// The file with the recorded reads.
pub(super) const READS: &str = "reads.ndjson";
/// The member of a line that names the columns whose values were left out.
const WITHHELD: &str = "__withheld";

/// Sends an event. Fails if the caller is gone.
pub(super) type SendEvent<'s> = dyn FnMut(ReportEvent) -> lineate_node::Result<()> + 's;

/// Writes rows to a file of a report, one JSON object a line.
pub(super) struct Lines<'a> {
    path: String,
    others: Others<'a>,
    /// The rows so far.
    pub(super) rows: u64,
    /// How many of them lack values.
    pub(super) withheld: u64,
}

impl<'a> Lines<'a> {
    pub(super) fn new(path: &str, others: Others<'a>) -> Self {
        Self { path: path.to_owned(), others, rows: 0, withheld: 0 }
    }

    /// # Errors
    /// `send` fails.
    pub(super) fn write(
        &mut self,
        batch: &RecordBatch,
        send: &mut SendEvent<'_>,
    ) -> lineate_node::Result<()> {
        let mut text = String::new();
        for row in 0..batch.num_rows() {
            text.push_str(&self.line(batch, row).to_string());
            text.push('\n');
            self.rows += 1;
            if text.len() >= limits::CHUNK_BYTES || row + 1 == batch.num_rows() {
                for part in text.as_bytes().chunks(limits::CHUNK_BYTES) {
                    let content = Content { path: self.path.clone(), data: Bytes::copy_from_slice(part) };
                    send(ReportEvent { event: Some(Event::Content(content)) })?;
                }
                text.clear();
            }
        }
        Ok(())
    }

    fn line(&mut self, batch: &RecordBatch, row: usize) -> Value {
        let withheld = self.others.columns(batch, row);
        let (mut members, mut left_out) = (Map::new(), Vec::new());
        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            if withheld.contains(field.name()) {
                left_out.push(Value::from(field.name().as_str()));
            } else {
                members.insert(field.name().clone(), values::json(field, column, row));
            }
        }
        if !left_out.is_empty() {
            self.withheld += 1;
            members.insert(WITHHELD.to_owned(), Value::Array(left_out));
        }
        Value::Object(members)
    }
}

/// The file of a view. It has a version unless the newest version of the view has these rows.
pub(super) fn of_view(catalog: &Catalog, view: &ViewDefinition, own_project: &Name) -> String {
    let versions = catalog.view_versions(&view.project, &view.name);
    let is_newest = versions.last().is_some_and(|newest| newest.history == view.history);
    let name =
        if is_newest && !is_device(view.name.as_str()) { view.name.to_string() } else { view.to_string() };
    path("views", &name, &view.project, own_project)
}

/// The file of a training set.
pub(super) fn of_dataset(dataset: &DatasetState, own_project: &Name) -> String {
    path(
        "datasets",
        &format!("{}@v{}", dataset.draft.name, dataset.version),
        &dataset.draft.project,
        own_project,
    )
}

/// Names have only lower-case letters, digits and `_`, so no two paths are equal on any file system.
fn path(directory: &str, name: &str, project: &Name, own_project: &Name) -> String {
    match project == own_project {
        true => format!("{directory}/{name}.ndjson"),
        false => format!("{directory}/{name}.{project}.ndjson"),
    }
}

/// Whether Windows takes a file with this name for a device, whatever its ending is.
fn is_device(name: &str) -> bool {
    let port = name.strip_suffix(|last: char| last.is_ascii_digit());
    matches!(name, "con" | "prn" | "aux" | "nul") || matches!(port, Some("com" | "lpt"))
}
