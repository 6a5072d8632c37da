//! `lineate source replay`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{ReplaySourceRequest, ReplayedSource},
};
use lineate_types::TimestampUs;
use serde_json::{Value, json};

use crate::{
    cli,
    command::confirm,
    error::Error,
    output::{Output, Page, Report, number, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate source replay payments --plan                what it would change
  lineate source replay payments                       after a feature was added, or a `from` corrected
  lineate source replay payments --since 2026-03-01    only the messages since then

It reads what the source still has, with the newest version of the view. The new rows replace the earlier ones in one commit, and \
keep the times at which those were known. Rows that the source no longer has stay, and erased people stay out. It asks before \
withdrawn rows return, and if rows could be lost, stay wrong or count twice. It is safe to run it again.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ReplayArguments {
    /// The view: [project/]name
    #[arg(value_name = "VIEW")]
    view: String,
    /// Leave older messages, files or cursor values alone
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    since: Option<TimestampUs>,
    /// Count the rows, and change nothing
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(
    arguments: ReplayArguments,
    client: &Client,
    output: &mut Output,
) -> Result<(), Error> {
    let ReplayArguments { view, since, plan, yes } = arguments;
    let request = ReplaySourceRequest { view, since_us: since.map(|time| time.0), plan, confirmed: yes };
    let mut report = replay(client, request.clone()).await?;
    if !plan && let Some(warning) = report.confirmation.clone() {
        if !confirm::can_ask() {
            return Err(Error::Usage(format!("{warning}; nothing was replayed, and --yes confirms it")));
        }
        if !confirm::confirmed(format!("{warning}\nReplay the source?")).await? {
            return Err(Error::Usage("nothing was replayed".to_owned()));
        }
        report = replay(client, ReplaySourceRequest { confirmed: true, ..request }).await?;
    }
    output.report(&report)?;
    Ok(())
}

async fn replay(client: &Client, request: ReplaySourceRequest) -> Result<ReplayedSource, Error> {
    let mut bar = Bar::saying("reading the source");
    Ok(client.replay_source(request, |progress| bar.show(&progress)).await?)
}

impl Report for ReplayedSource {
    fn text(&self, page: &mut Page) {
        let view = &self.view;
        if let Some(load) = &self.load {
            page.verdict(true, &format!("the source of {view} is replayed"), load);
        } else if self.replaced + self.added + self.returned == 0 && !self.rewrites {
            page.verdict(true, &format!("a replay changes nothing in {view}"), "");
        } else {
            page.title(&format!("a replay would change {view}"), "only planned");
        }
        let counts = [
            ("replaced", self.replaced),
            ("added", self.added),
            ("returned", self.returned),
            ("removed", self.removed),
            ("skipped", self.skipped),
            ("unchanged", self.unchanged),
            ("kept", self.kept),
            ("left behind", self.left_behind),
            ("unfit", self.unfit),
        ];
        page.facts(
            counts.into_iter().filter(|(_, rows)| *rows > 0).map(|(name, rows)| (name, number::count(rows))),
        );
        for notice in self.notices.iter().chain(&self.confirmation) {
            page.note(notice);
        }
    }

    fn json(&self) -> Value {
        json!({
            "view": self.view,
            "load": self.load,
            "replaced": self.replaced,
            "added": self.added,
            "returned": self.returned,
            "unchanged": self.unchanged,
            "kept": self.kept,
            "left_behind": self.left_behind,
            "unfit": self.unfit,
            "removed": self.removed,
            "skipped": self.skipped,
            "notices": self.notices,
            "rewrites": self.rewrites,
            "confirmation": self.confirmation,
        })
    }
}
