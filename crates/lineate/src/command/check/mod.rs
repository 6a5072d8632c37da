//! `lineate check`.

mod junit;
mod markdown;
mod report;

use std::{io::Write, path::PathBuf};

use clap::Args;
use lineate_client::{
    Client,
    v1::{CheckReport, RunChecksRequest},
};
use lineate_types::TimestampUs;

pub(super) use self::report::{result_document, show_result};
use super::Outcome;
use crate::{
    cli,
    error::Error,
    output::{Output, file::OutputFile, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate check                               all checks, monitors, sources, and views with `fresh`
  lineate check view:sales                    its freshness, its source, and the checks that read it
  lineate check source:sales                  whether its source reads, and has rejected nothing
  lineate check model:churn@production        a monitor
  lineate check model:churn@v3                would it pass the gates of its model?
  lineate check --junit checks.xml --markdown checks.md
  lineate check --last                        what the server found when it last ran them

They are defined with `lineate apply`:
  views:    [{name: sales, fresh: 2h, ...}]
  checks:   [{name: enough, every: 1h, fails: SELECT 1 FROM sales HAVING count(*) < 1000}]
  monitors: [{model: churn@production}]

Exits with 1 if a check fails, or is unknown because it cannot be computed. If you may write, results are added to the view \
`check_results`, and changes are sent as alerts.";

type Render = fn(&CheckReport) -> String;

/// Runs checks and monitors now, or tries the gate for a version of a model
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// check:NAME, view:NAME, source:VIEW, model:NAME[@ALIAS] or model:NAME@vN [default: all checks]
    #[arg(value_name = "NODE", default_value = "", hide_default_value = true)]
    node: String,
    /// Compute freshness and monitors for this time, and record nothing
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    at: Option<TimestampUs>,
    /// Run nothing, and show the last results
    #[arg(long, conflicts_with_all = ["node", "at"])]
    last: bool,
    /// Also write the report to this file, as Markdown
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Also write the report to this file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { node, at, last, markdown, junit } = arguments;
    let formats: [(_, Render); 2] = [(markdown, markdown::document), (junit, junit::document)];
    // A job writes its report to the same place each time.
    let files: Vec<_> = formats
        .into_iter()
        .filter_map(|(path, format)| Some((OutputFile::new(path?, true), format)))
        .collect();
    files.iter().try_for_each(|(file, _)| file.check_place(None))?;
    let report = if last {
        client.list_checks("").await?
    } else {
        let request = RunChecksRequest { node, at_us: at.map(|at| at.0), ..RunChecksRequest::default() };
        let mut bar = Bar::saying("checking");
        client.run_checks(request, |progress| bar.show(&progress)).await?
    };
    let published = report::without_causes(report.clone());
    for (file, format) in files {
        file.write(|file| file.write_all(format(&published).as_bytes()))?;
    }
    output.report(&report)?;
    Ok(if report.results.iter().all(report::has_passed) { Outcome::Done } else { Outcome::NotVerified })
}
