//! `lineate export`.

mod delta;
mod in_place;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use lineate_client::{Client, v1::LinkDeltaTableRequest};
use lineate_types::DurationUs;
use serde_json::{Value, json};

use super::{
    Outcome,
    dataset::{Saved, save},
};
use crate::{
    error::Error,
    output::{Output, Page, Report, file::OutputFile, formulas::FormulaOption, number, receiving::Receiving},
    remote,
};

const EXAMPLES: &str = "\
Examples:
  lineate export weather --output weather.parquet
  lineate export weather@v1 --output weather.csv
  lineate export weather --as delta --output tables/weather    all rows, then what changed
  lineate export weather --as delta --output s3://bucket/tables/weather
  lineate export weather --as delta --in-place                 no copy, in the data directory

The file has every row of the view that is not withdrawn, including corrected and late ones. Its columns are the keys, the event time, \
the created time if the view has one, the features, `__deleted` and `__commit_time`. `lineate ingest` can read it.

A Delta table has the column `__ordinal`, too, so that Spark, DuckDB, Polars and others can compute the same training sets from it \
(docs/integrate/exports.md). Run the command again to bring it up to date. Rows that were removed from the store are removed from it, too.

With --in-place, the table consists of the store's own files, and the store keeps it up to date. This needs a single node. Pushed rows \
can be missing for a long time, because the store collects many before it writes a file. Run the command again to add them at once. \
The commit time of a row is `coalesce(__commit_time, __load_time)`.

From Python: pyarrow.flight.connect('grpc://127.0.0.1:7401'), then get_flight_info with the path ['view', 'weather'] and \
do_get for each endpoint.";

/// Writes the whole history of a feature view to a file, or keeps a Delta table of it up to date
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The view: [project/]name[@vN]
    #[arg(value_name = "VIEW")]
    view: String,
    /// The file or URL: .parquet, .arrow, .csv or .ndjson; for a table, its directory
    #[arg(long, value_name = "PATH", required_unless_present_any = ["in_place", "stop"])]
    output: Option<PathBuf>,
    /// Write a table: delta
    #[arg(long = "as", value_name = "FORMAT", hide_possible_values = true)]
    table: Option<TableFormat>,
    /// Replace the file if it exists, or the rows of a Delta table that was written from something else
    #[arg(long)]
    force: bool,
    /// Delete files that the table has not used for this long, such as 7d; its earlier versions need them
    #[arg(long, value_name = "AGE", requires = "table")]
    vacuum: Option<DurationUs>,
    /// Make the table of the store's own files, in its data directory, without copying rows
    #[arg(long, requires = "table", conflicts_with_all = ["output", "force", "vacuum"])]
    in_place: bool,
    /// Delete the tables that --in-place made, of all versions unless one is named; the rows stay in the store
    #[arg(long, conflicts_with_all = ["output", "force", "vacuum"])]
    stop: bool,
    #[command(flatten)]
    formulas: FormulaOption,
}

impl Arguments {
    /// What an interruption leaves behind.
    pub(crate) fn if_interrupted(&self) -> &'static str {
        match self.in_place || self.stop {
            true => "the store may have changed the table; it is safe to run it again",
            false => "no file was written",
        }
    }
}

/// The format of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum TableFormat {
    Delta,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { view, output: path, table, force, vacuum, in_place, stop, formulas } = arguments;
    let mut formulas = formulas.for_file(path.as_deref().filter(|_| table.is_none()))?;
    let Some(path) = path.filter(|_| !in_place) else {
        return in_place::run(client, LinkDeltaTableRequest { view, stop }, output).await;
    };
    if let Some(TableFormat::Delta) = table {
        let place = remote::place(&path)?;
        let export = delta::Export { view, place, force, vacuum };
        return delta::run(client, &export, output).await;
    }
    let (started, file) = (Instant::now(), OutputFile::new(path.clone(), force));
    file.check(None)?;
    let saved = save(Receiving::new(client.pull_view(&view).await?), file, &mut formulas).await?;
    output.report(&Exported { view, path, saved, elapsed: started.elapsed() })?;
    formulas.warn(output.format());
    Ok(Outcome::Done)
}

struct Exported {
    view: String,
    path: PathBuf,
    saved: Saved,
    elapsed: Duration,
}

impl Report for Exported {
    fn text(&self, page: &mut Page) {
        let Saved { rows, bytes } = self.saved;
        let title = format!("{} of {} in {}", number::counted(rows, "row"), self.view, self.path.display());
        page.verdict(true, &title, &format!("{} · {}", number::bytes(bytes), number::elapsed(self.elapsed)));
    }

    fn json(&self) -> Value {
        let Saved { rows, bytes } = self.saved;
        json!({"view": self.view, "file": self.path.display().to_string(), "rows": rows, "bytes": bytes})
    }
}
