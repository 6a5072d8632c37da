//! `lineate dataset verify`.

use std::{path::PathBuf, time::Instant};

use clap::Args;
use lineate_client::{Client, v1::Dataset};

use super::{
    super::{Outcome, verify::Verdict},
    verify_parts,
};
use crate::{
    error::Error,
    output::{Output, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate dataset verify delays@v1
  lineate dataset verify fraud@v3 --parts 5                    a random sample of its parts
  lineate dataset verify fraud@v3 --location s3://old/fraud    all its parts, after a move

A training set that Spark has made is in parts: Parquet files outside the store. This command reads them one at a time, with your \
credentials, and compares their hashes with the record. Then the server joins the labels of each again. A missing or changed file is a \
problem, with exit code 1. A sample says nothing about the other parts.";

/// Repeats the join and compares the hash of every column
///
/// The join reads the stored history and never the stored output. Afterwards the stored files are hashed, too.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The training set: [project/]name[@vN]
    #[arg(value_name = "NAME[@vN]")]
    name: String,
    /// For a distributed set: check only so many parts, chosen at random [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    parts: Option<u32>,
    /// For a distributed set: the directory or URL with its files [default: the recorded one]
    #[arg(long, value_name = "DIR")]
    location: Option<PathBuf>,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let started = Instant::now();
    let Dataset { project, name, version, parts, .. } = client.show_dataset(&arguments.name).await?;
    let dataset = format!("{project}/{name}@v{version}");
    if parts.is_some() {
        let location = arguments.location.as_deref();
        let found = verify_parts::verify(client, &dataset, arguments.parts, location).await?;
        output.report(&found)?;
        return Ok(found.verdict.outcome());
    }
    if arguments.parts.is_some() || arguments.location.is_some() {
        let option = if arguments.parts.is_some() { "--parts" } else { "--location" };
        return Err(Error::Usage(format!(
            "{option} is for a training set in parts, but the store has the rows of {dataset}, and verifies them as a whole; leave it out"
        )));
    }
    let mut bar = Bar::new();
    let report = client.verify_dataset(&dataset, |progress| bar.show(&progress)).await?;
    drop(bar);
    let subject = format!("dataset {}", arguments.name);
    let verdict = Verdict { subject, report, elapsed: started.elapsed() };
    output.report(&verdict)?;
    Ok(verdict.outcome())
}
