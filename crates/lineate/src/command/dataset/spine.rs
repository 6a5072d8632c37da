//! The labels of a training set: a file, or the result of a query.

use std::path::{Path, PathBuf};

use clap::Args;
use lineate_client::Client;

use super::rows_to_send::RowsToSend;
use crate::error::Error;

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

impl Labels {
    /// The file that the command reads, if there is one.
    pub(super) fn file(&self) -> Option<&Path> {
        self.spine.as_deref()
    }

    /// Runs the query, if there is one.
    ///
    /// # Errors
    /// The statement is invalid, or its result cannot be written.
    pub(super) async fn read(self, client: &Client) -> Result<RowsToSend, Error> {
        match self.spine_sql {
            Some(statement) => RowsToSend::of_query(client, statement).await,
            None => Ok(RowsToSend::of_file(self.spine.unwrap_or_default())),
        }
    }
}
