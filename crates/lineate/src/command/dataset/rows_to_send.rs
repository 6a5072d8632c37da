//! Labels, or rows to load: a file, or the result of a query in a temporary one.

use std::path::PathBuf;

use lineate_client::{Client, UploadSource, v1::RunInput};
use tempfile::TempDir;

use super::save;
use crate::{
    error::Error,
    output::{file::OutputFile, formulas::Formulas, receiving::Receiving},
};

/// Rows in a file.
pub(crate) struct RowsToSend {
    pub(crate) source: UploadSource,
    /// What the query has read.
    pub(crate) inputs: Vec<RunInput>,
    /// Holds the result of a query until it is sent.
    _directory: Option<TempDir>,
}

impl RowsToSend {
    pub(super) const fn of_file(path: PathBuf) -> Self {
        Self { source: UploadSource::File(path), inputs: Vec::new(), _directory: None }
    }

    /// Runs a query. Its text is recorded as the name of the rows.
    ///
    /// # Errors
    /// The statement is invalid, or its result cannot be written.
    pub(crate) async fn of_query(client: &Client, statement: String) -> Result<Self, Error> {
        let directory = tempfile::Builder::new().prefix("lineate-spine-").tempdir()?;
        let path = directory.path().join("spine.parquet");
        let rows = Receiving::query(client, &statement).await?;
        let inputs = rows.inputs();
        save(rows, OutputFile::new(path.clone(), false), &mut Formulas::default()).await?;
        let source = UploadSource::NamedFile { path, name: statement };
        Ok(Self { source, inputs, _directory: Some(directory) })
    }
}
