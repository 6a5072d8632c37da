//! The labels of a training set: a file, or the result of a query.

use std::path::{Path, PathBuf};

use clap::Args;
use lineate_client::{Client, UploadSource};
use tempfile::TempDir;

use super::save;
use crate::{
    error::Error,
    output::{file::OutputFile, formulas::Formulas, receiving::Receiving},
};

/// Where the labels come from.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct Labels {
    /// The file with the labels: Parquet, CSV, NDJSON or Arrow
    #[arg(long, value_name = "FILE")]
    spine: Option<PathBuf>,
    /// A query in SQL that returns the labels (see `lineate sql`)
    #[arg(long, value_name = "STATEMENT")]
    spine_sql: Option<String>,
}

/// The labels in a file.
pub(super) struct Spine {
    pub(super) source: UploadSource,
    /// Holds the result of a query until it is sent.
    _directory: Option<TempDir>,
}

impl Labels {
    /// The file that the command reads, if there is one.
    pub(super) fn file(&self) -> Option<&Path> {
        self.spine.as_deref()
    }

    /// Runs the query, if there is one. Its text is recorded as the name of the labels.
    ///
    /// # Errors
    /// The statement is invalid, or its result cannot be written.
    pub(super) async fn read(self, client: &Client) -> Result<Spine, Error> {
        let Some(statement) = self.spine_sql else {
            let source = UploadSource::File(self.spine.unwrap_or_default());
            return Ok(Spine { source, _directory: None });
        };
        let directory = tempfile::Builder::new().prefix("lineate-spine-").tempdir()?;
        let path = directory.path().join("spine.parquet");
        let rows = Receiving::query(client, &statement).await?;
        save(rows, OutputFile::new(path.clone(), false), &mut Formulas::default()).await?;
        Ok(Spine { source: UploadSource::NamedFile { path, name: statement }, _directory: Some(directory) })
    }
}
