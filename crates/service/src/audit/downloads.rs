//! The archive of a decision and the report about a person as ZIP files, for browsers.
//!
//! A file is made in memory, so that an error never leaves one that looks complete.

use futures::TryStreamExt;
use lineate_evidence::archive::{self, File};
use lineate_node::Error as NodeError;
use lineate_proto::v1::{ExplainRequest, ReportRequest, report_event::Event};
use tonic::Status;

use crate::{App, Error, Result, blocking, explain, predictions::RowPosition, report};

const MOST_BYTES: usize = 64 * 1024 * 1024;

/// A ZIP file.
pub struct Zip {
    /// Its name, which never has an id or a key.
    pub name: &'static str,
    /// Its bytes.
    pub content: Vec<u8>,
}

/// Files that arrive in pieces, one file after the other.
struct Pieces {
    files: Vec<File>,
    bytes: usize,
    /// The command that writes larger ones.
    command: &'static str,
}

/// What `lineate explain --output` writes.
///
/// # Errors
/// Those of [`explain::archive()`], or it is too large.
pub async fn decision(app: &App, request: &ExplainRequest, row: Option<&RowPosition>) -> Result<Zip, Status> {
    let mut parts = Box::pin(explain::archive_of_row(app, request, row)).await?;
    let (mut pieces, mut name) = (Pieces::new("lineate explain --output FILE"), String::new());
    while let Some(part) = parts.try_next().await? {
        if !part.file.is_empty() {
            name = part.file;
        }
        // Only progress comes before the first name.
        if !name.is_empty() {
            pieces.append(&name, &part.data)?;
        }
    }
    Ok(blocking(move || zip("decision.zip", &archive::complete(pieces.files))).await?)
}

/// The files that `lineate report` writes. The name says if the report is incomplete.
///
/// # Errors
/// Those of [`report::report`], or it is too large.
pub async fn person(app: &App, request: &ReportRequest) -> Result<Zip, Status> {
    let mut events = report::report(app, request)?;
    let mut pieces = Pieces::new("lineate report --output DIR");
    while let Some(event) = events.try_next().await? {
        match event.event {
            Some(Event::Content(content)) => pieces.append(&content.path, &content.data)?,
            Some(Event::Report(summary)) => {
                pieces.append("reads.ndjson", &[])?;
                let document = format!("{:#}\n", report::report_document(&summary));
                pieces.append("report.json", document.as_bytes())?;
                let name = if summary.incomplete.is_empty() { "report.zip" } else { "report-incomplete.zip" };
                return Ok(blocking(move || zip(name, &pieces.files)).await?);
            }
            Some(Event::Progress(_)) | None => {}
        }
    }
    Err(Status::unavailable("the report ended before it was complete; try again"))
}

impl Pieces {
    const fn new(command: &'static str) -> Self {
        Self { files: Vec::new(), bytes: 0, command }
    }

    fn append(&mut self, name: &str, data: &[u8]) -> Result<()> {
        self.bytes += data.len();
        if self.bytes > MOST_BYTES {
            let (size, command) = (MOST_BYTES >> 20, self.command);
            return Err(Error::Invalid(format!("the download has more than {size} MiB; use `{command}`")));
        }
        match self.files.iter_mut().rfind(|file| file.name == name) {
            Some(file) => file.content.extend_from_slice(data),
            None => self.files.push(File { name: name.to_owned(), content: data.to_vec() }),
        }
        Ok(())
    }
}

fn zip(name: &'static str, files: &[File]) -> Result<Zip> {
    let content = archive::zipped(files).map_err(|cause| NodeError::Internal(cause.to_string()))?;
    Ok(Zip { name, content })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_download_is_refused_with_the_command_for_it() {
        let mut pieces = Pieces { bytes: MOST_BYTES - 1, ..Pieces::new("lineate report") };
        pieces.append("a", b"x").expect("fits");
        let refusal = pieces.append("a", b"x").expect_err("is too large");
        assert!(refusal.to_string().contains("`lineate report`"), "{refusal}");
    }
}
