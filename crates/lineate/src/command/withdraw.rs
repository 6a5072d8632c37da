//! `lineate withdraw`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{WithdrawRequest, WithdrawalReport},
};
use lineate_types::TimestampUs;
use serde_json::{Value, json};

use super::{Outcome, confirm};
use crate::{
    cli,
    error::Error,
    output::{Output, Page, Report, notices, number, progress::Bar},
};

/// Of longer lists, the text shows only the first entries.
const LISTED: usize = 20;

const EXAMPLES: &str = "\
Examples:
  lineate withdraw load:l2 --plan                     show what its rows have reached
  lineate withdraw load:l2 --reason 'wrong units'
  lineate withdraw load:l2 --file tuesday.csv         the other files of the load stay
  lineate withdraw view:weather --since 2026-03-01T08:00:00Z --until 2026-03-01T09:30:00Z
  lineate ingest weather fixed.csv --replace load:l2  withdraw and load in one step

From then on, reads leave these rows out, so earlier rows win again. Refreshes, backfills and fills that were made from them are computed again. Earlier training sets still verify, \
and `get --at` still tells what was served. A withdrawal is final, but a withdrawn file can be loaded again.

A later correction of these rows that counts from when it was written keeps that time. To give it to earlier labels too, load it \
with --past restate.

`lineate sql 'SELECT * FROM system.loads'` lists the loads.";

/// Takes back a load, or the rows that were pushed within some time
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// load:[PROJECT/]lN, or for pushed rows view:[PROJECT/]NAME[@vN]
    #[arg(value_name = "NODE")]
    node: String,
    /// Only this file of the load, by the end of its path
    #[arg(long, value_name = "NAME", conflicts_with = "since")]
    file: Option<String>,
    /// The first commit time of the pushed rows; loads of that time stay
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    since: Option<TimestampUs>,
    /// Their last commit time [default: now]
    #[arg(long, value_name = "TIME", value_parser = cli::time, requires = "since")]
    until: Option<TimestampUs>,
    /// Why; stored with the record of the withdrawal
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Only show what would be withdrawn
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
    let Arguments { node, file, since, until, reason, plan, yes } = arguments;
    let node = match file {
        Some(file) => format!("{node}#{file}"),
        None => node,
    };
    let (since_us, until_us) = (since.map(|time| time.0), until.map(|time| time.0));
    let request = WithdrawRequest { node, since_us, until_us, reason, plan: true };
    let mut report = send(client, request.clone()).await?;
    // An earlier run may have ended after its withdrawal, and before it had computed everything again.
    if !plan && (!report.already_withdrawn || !report.computed.is_empty()) {
        if !yes && !report.already_withdrawn {
            confirm(&report).await?;
        }
        report = send(client, WithdrawRequest { plan: false, until_us: report.until_us, ..request }).await?;
    }
    output.report(&report)?;
    Ok(Outcome::Done)
}

/// Asks whether a load is to be withdrawn, unless it was before.
///
/// # Errors
/// There is no such load, or it was not confirmed.
pub(super) async fn confirm_load(client: &Client, node: &str) -> Result<(), Error> {
    let request = WithdrawRequest { node: node.to_owned(), plan: true, ..WithdrawRequest::default() };
    let planned = send(client, request).await?;
    if planned.already_withdrawn { Ok(()) } else { confirm(&planned).await }
}

async fn send(client: &Client, request: WithdrawRequest) -> Result<WithdrawalReport, Error> {
    let mut bar =
        Bar::saying(if request.plan { "finding what the rows have reached" } else { "withdrawing" });
    Ok(client.withdraw(request, |progress| bar.show(&progress)).await?)
}

/// Shows a planned withdrawal, and asks whether to carry it out.
pub(super) async fn confirm(planned: &WithdrawalReport) -> Result<(), Error> {
    if !confirm::can_ask() {
        let why = "a withdrawal is final, and there is no terminal to confirm it; use --yes";
        return Err(Error::Usage(why.to_owned()));
    }
    let mut page = Page::default();
    planned.text(&mut page);
    match confirm::confirmed(format!("{}Withdraw for good?", page.as_str())).await? {
        true => Ok(()),
        false => Err(Error::Usage("nothing was withdrawn".to_owned())),
    }
}

impl Report for WithdrawalReport {
    fn text(&self, page: &mut Page) {
        let rows = format!("{} of {}", number::counted(self.rows, "row"), self.views.join(", "));
        match (self.record.is_empty(), self.already_withdrawn) {
            (true, _) => page.title(&format!("to be withdrawn: {}", self.title), &rows),
            (false, true) => page.verdict(true, &format!("withdrawn before: {}", self.title), &rows),
            (false, false) => page.verdict(true, &format!("withdrawn: {}", self.title), &rows),
        }
        page.facts([
            ("pushed until", self.until_us.map(number::time).unwrap_or_default()),
            ("committed", self.commit_time_us.map(number::time).unwrap_or_default()),
            ("record", self.record.clone()),
        ]);
        let models = self.models.iter().map(|model| match model.aliases.is_empty() {
            true => model.model.clone(),
            false => format!("{} ({})", model.model, model.aliases.join(", ")),
        });
        let (repeated, staying): (Vec<_>, Vec<_>) =
            self.computed.iter().partition(|load| load.command.is_empty());
        let repeated = repeated.into_iter().map(|load| format!("{} into {}", load.load, load.view));
        let computed =
            staying.into_iter().map(|load| format!("{} into {}: {}", load.load, load.view, load.command));
        list(page, "services that read these rows:", self.services.clone());
        list(page, "training sets that were made with them, and stay as they are:", self.datasets.clone());
        list(page, "models that learned from them:", models.collect());
        list(page, "loads that will be computed again:", repeated.collect());
        list(
            page,
            "loads that were computed from them, and stay until you withdraw them:",
            computed.collect(),
        );
        if self.datasets.is_empty() && self.models.is_empty() && incomplete(self).is_none() {
            page.note("no training set or model has these rows among its recorded inputs, within the times that it read");
        }
        if !self.services.is_empty() {
            page.note(
                "logged predictions were not searched; `lineate recall --predictions` lists those that used these rows",
            );
        }
        if self.left_out > 0 {
            page.note(&format!(
                "{} more were reached; `lineate trace --down` finds all",
                number::count(self.left_out)
            ));
        }
        if self.left_out == 0 && !self.incomplete.is_empty() {
            page.note(&format!("not complete: {}", self.incomplete));
        }
        notices::text(page, &self.notices);
    }

    fn json(&self) -> Value {
        let models = self.models.iter().map(|model| json!({"model": model.model, "aliases": model.aliases}));
        let computed = self
            .computed
            .iter()
            .map(|load| json!({"load": load.load, "view": load.view, "command": load.command}));
        let possible = self
            .possibly_affected
            .iter()
            .map(|one| json!({"node": one.node, "reason": one.reason, "models": one.models}));
        json!({
            "withdrawn": self.title,
            "views": self.views,
            "rows": self.rows,
            "until": self.until_us.map(number::time),
            "already_withdrawn": self.already_withdrawn,
            "commit_time": self.commit_time_us.map(number::time),
            "record": number::text_or_null(&self.record),
            "services": self.services,
            "datasets": self.datasets,
            "models": models.collect::<Vec<_>>(),
            "computed": computed.collect::<Vec<_>>(),
            "possibly_affected": possible.collect::<Vec<_>>(),
            "left_out": self.left_out,
            "incomplete": incomplete(self),
            "notices": notices::documents(&self.notices),
        })
    }
}

/// Why the lists may lack something.
fn incomplete(report: &WithdrawalReport) -> Option<&str> {
    Some(report.incomplete.as_str()).filter(|why| !why.is_empty())
}

fn list(page: &mut Page, heading: &str, entries: Vec<String>) {
    if entries.is_empty() {
        return;
    }
    page.gap();
    page.line(&format!("  {heading}"));
    for entry in entries.iter().take(LISTED) {
        page.line(&format!("    {entry}"));
    }
    if entries.len() > LISTED {
        page.line(&format!("    and {} more; `--format json` lists them", entries.len() - LISTED));
    }
}
