//! The labels of a training set: files, or the result of a query.

use std::path::PathBuf;

use clap::Args;

/// Where the labels come from.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Labels {
    /// The labels: a file, a directory, a pattern, a URL, a Delta table or -; can be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) spine: Vec<PathBuf>,
    /// A query in SQL that returns the labels (see `lineate sql`)
    #[arg(long, value_name = "STATEMENT")]
    pub(crate) spine_sql: Option<String>,
}
