//! `lineate backdate`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{BackdateReport, BackdateRequest},
};
use lineate_types::TimestampUs;
use serde_json::{Value, json};

use super::{Outcome, confirm};
use crate::{
    cli,
    error::Error,
    output::{Output, Page, Report, number, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate backdate orders --since 2026-03-01T08:00:00Z --plan
  lineate backdate orders --since 2026-03-01 --before 2026-01-01    not the newer rows that came meanwhile

In a live view, a row counts from its arrival, so earlier labels miss history that was pushed or came from a source. Afterwards, \
these rows count from their created times. A correction or deletion still counts from its arrival, unless it states a later time than \
the row before it.

All rows since the first of them are rewritten as one load, and can then only be withdrawn together. Earlier training sets still verify.";

/// Lets history that has come into a live view count from its own times
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The view: [project/]name[@vN]
    #[arg(value_name = "VIEW")]
    view: String,
    /// When the first rows of the history arrived
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    since: TimestampUs,
    /// When its last rows arrived [default: now]
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    until: Option<TimestampUs>,
    /// Only the rows with earlier event times
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    before: Option<TimestampUs>,
    /// Only count the rows
    #[arg(long, conflicts_with = "yes")]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { view, since, until, before, plan, yes } = arguments;
    let (until_us, before_us) = (until.map(|time| time.0), before.map(|time| time.0));
    let request = BackdateRequest { view, since_us: Some(since.0), until_us, before_us, plan: !yes };
    let mut report = send(client, request.clone()).await?;
    if !yes && !plan && report.rows > 0 {
        confirm_plan(&report).await?;
        report = send(client, BackdateRequest { plan: false, ..request }).await?;
    }
    output.report(&report)?;
    Ok(Outcome::Done)
}

async fn send(client: &Client, request: BackdateRequest) -> Result<BackdateReport, Error> {
    let mut bar = Bar::new();
    Ok(client.backdate(request, |progress| bar.show(&progress)).await?)
}

async fn confirm_plan(planned: &BackdateReport) -> Result<(), Error> {
    if !confirm::can_ask() {
        let why = "backdating is final, and there is no terminal to confirm it; use --yes";
        return Err(Error::Usage(why.to_owned()));
    }
    let mut page = Page::default();
    planned.text(&mut page);
    match confirm::confirmed(format!("{}Let earlier labels find them for good?", page.as_str())).await? {
        true => Ok(()),
        false => Err(Error::Usage("nothing was backdated".to_owned())),
    }
}

impl Report for BackdateReport {
    fn text(&self, page: &mut Page) {
        let rows = format!("{} of {}", number::counted(self.rows, "row"), self.view);
        match (self.rows, self.load_id) {
            (0, _) => page.verdict(true, &format!("{} has no such rows to backdate", self.view), ""),
            (_, None) => page.title(&format!("to be backdated: {rows}"), ""),
            (_, Some(load)) => page.verdict(true, &format!("backdated {rows}"), &format!("load:l{load}")),
        }
    }

    fn json(&self) -> Value {
        json!({"view": self.view, "rows": self.rows, "load_id": self.load_id})
    }
}
