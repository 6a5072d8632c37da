//! `lineate source`.

mod replay;

use std::time::Duration;

use clap::{Args, Subcommand};
use lineate_client::{
    Client,
    v1::{ResumeSourceRequest, ResumedSource, RetriedMessages, SourceListing, SourceStatus},
};
use serde_json::{Value, json};

use super::{Outcome, PLANNING, confirm};
use crate::{
    error::Error,
    output::{
        Output, Page, Report, number,
        progress::{self, Bar},
        table::{Side, Table},
    },
};

const STATUS_EXAMPLES: &str = "\
Examples:
  lineate source status             all sources
  lineate source status payments    one, with its whole position

A view names its source, for `lineate apply`:
    source: {connection: lake, files: \"sales/**/*.csv\", every: 1m}
    source: {connection: events, topic: payments, format: json}
    source: {connection: crm, table: public.accounts, cursor: updated_at}
    source: {connection: lake, delta: tables/customers}

Hosts and secrets are only in the settings of the server:
  connections:
    - {name: lake, projects: [bank], url: \"s3://company/features\"}

A source is `following`, `retrying` after a failure, `paused`, or `stopped` until a person has decided how it goes on. Its lag is \
the age of the newest moment up to which everything is committed. The exit code is 0 in every state; \
`lineate check source:VIEW` exits with 1 if something is wrong.";

const WAIT_EXAMPLES: &str = "\
Examples:
  lineate source wait payments                   as long as it takes
  lineate source wait payments --timeout 120s    at most two minutes

The source is looked at now, whatever its `every`. The command waits through an outage. It exits with 1 if the time is over, or \
if the source is paused or stopped. Rejected messages count as read; `lineate check source:VIEW` fails on them.";

const PAUSE_EXAMPLES: &str = "\
Examples:
  lineate source pause payments

No further row of the source is committed, also after a restart. Its position stays. A topic may delete messages meanwhile; \
then the source stops when it is resumed, and says which.";

const RESUME_EXAMPLES: &str = "\
Examples:
  lineate source resume payments                       after a pause, a restore, or a repair
  lineate source resume payments --accept-gap --yes    although messages or versions are gone

A source stops if going on would lose or repeat rows, and `lineate source status` says which. `--accept-gap` goes on at the \
earliest that is left, or at the start of a topic or table that was created again. After a stop for `max_drift`, it lets the next \
reading drift as far as the status has shown. It needs the role `operate`, and is recorded \
in the ledger.";

const RETRY_EXAMPLES: &str = "\
Examples:
  lineate sql \"SELECT place, error FROM payments_rejected\"    what was rejected, and why
  lineate source retry payments                               after the view or a rule was corrected

Messages and files that fit now become rows, and leave `VIEW_rejected`. A message stays there if a row with the same keys and \
times was written since. Exits with 1 if any stays rejected. To discard one, push a deletion for its `place` to `VIEW_rejected`.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the state, lag and position of sources
    Status(StatusArguments),
    /// Wait until all that a source has now is committed or rejected
    #[command(after_help = WAIT_EXAMPLES)]
    Wait(ViewArgument),
    /// Stop reading a source until it is resumed
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause(ViewArgument),
    /// Let a paused or stopped source go on
    Resume(ResumeArguments),
    /// Convert the rejected messages of a source again
    #[command(after_help = RETRY_EXAMPLES)]
    Retry(ViewArgument),
    /// Read a source again, for an added feature or a wrong mapping
    Replay(replay::ReplayArguments),
}

#[derive(Debug, Args)]
#[command(after_help = STATUS_EXAMPLES)]
pub(crate) struct StatusArguments {
    /// The view: [project/]name [default: all that have a source]
    #[arg(value_name = "VIEW")]
    view: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ViewArgument {
    /// The view: [project/]name
    #[arg(value_name = "VIEW")]
    view: String,
}

#[derive(Debug, Args)]
#[command(after_help = RESUME_EXAMPLES)]
pub(crate) struct ResumeArguments {
    /// The view: [project/]name
    #[arg(value_name = "VIEW")]
    view: String,
    /// Go on although rows are lost or read again, or a mirror drifts; if the source runs, accept that its missing fields are optional
    #[arg(long)]
    accept_gap: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "accept_gap")]
    yes: bool,
}

/// `timeout` is that of the command line, which also limits a wait.
pub(crate) async fn run(
    command: Command,
    timeout: Option<Duration>,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    match command {
        Command::Status(StatusArguments { view }) => {
            output.report(&client.list_sources(view.as_deref()).await?)?
        }
        Command::Wait(ViewArgument { view }) => {
            let mut bar = Bar::saying("reading the source");
            let status = client.wait_for_source(&view, timeout, |progress| bar.show(&progress)).await?;
            drop(bar);
            output.report(&Steered { status, outcome: "has caught up" })?;
        }
        Command::Pause(ViewArgument { view }) => {
            let status = progress::patiently("pausing", client.pause_source(&view)).await?;
            output.report(&Steered { status, outcome: "is paused" })?;
        }
        Command::Resume(ResumeArguments { view, accept_gap, yes }) => {
            if accept_gap && !yes {
                confirm_gap(client, &view).await?;
            }
            let resuming = client.resume_source(ResumeSourceRequest { view, accept_gap });
            output.report(&progress::patiently("resuming", resuming).await?)?;
        }
        Command::Replay(arguments) => replay::run(arguments, client, output).await?,
        Command::Retry(ViewArgument { view }) => {
            let mut bar = Bar::new();
            let messages = client.retry_source(&view, |progress| bar.show(&progress)).await?;
            drop(bar);
            let outcome = if messages.still_rejected == 0 { Outcome::Done } else { Outcome::NotVerified };
            return output.report(&Retried { view, messages }).map(|()| outcome);
        }
    }
    Ok(Outcome::Done)
}

async fn confirm_gap(client: &Client, view: &str) -> Result<(), Error> {
    let listing = progress::patiently(PLANNING, client.list_sources(Some(view))).await?;
    if !confirm::can_ask() {
        return Err(Error::Usage(
            "accepting a gap cannot be undone, and there is no terminal to confirm it; read `lineate source status`, then add --yes"
                .to_owned(),
        ));
    }
    let mut page = Page::default();
    listing.text(&mut page);
    match confirm::confirmed(format!(
        "{}Go on, although rows may be lost, changed or read again?",
        page.as_str()
    ))
    .await?
    {
        true => Ok(()),
        false => Err(Error::Usage(format!("no gap was accepted, and the source of {view} stays as it is"))),
    }
}

/// A source after a command.
struct Steered {
    status: SourceStatus,
    outcome: &'static str,
}

struct Retried {
    view: String,
    messages: RetriedMessages,
}

impl Report for SourceListing {
    fn text(&self, page: &mut Page) {
        match self.sources.as_slice() {
            [] => page.line("no view has a source; `lineate source status --help` shows how to define one"),
            [only] => {
                page.title(&name(only), &only.origin);
                page.facts([("state", state(only).to_owned())].into_iter().chain(facts(only)));
                advise(page, only);
            }
            sources => list(page, sources),
        }
    }

    fn json(&self) -> Value {
        json!({"sources": self.sources.iter().map(document).collect::<Vec<_>>()})
    }
}

impl Report for Steered {
    fn text(&self, page: &mut Page) {
        page.verdict(true, &format!("the source of {} {}", name(&self.status), self.outcome), "");
        page.facts(facts(&self.status));
        advise(page, &self.status);
    }

    fn json(&self) -> Value {
        document(&self.status)
    }
}

impl Report for ResumedSource {
    fn text(&self, page: &mut Page) {
        let status = self.source.clone().unwrap_or_default();
        page.verdict(true, &format!("the source of {} is resumed", name(&status)), "");
        page.facts([("position", status.position), ("accepted", self.gap.clone().unwrap_or_default())]);
    }

    fn json(&self) -> Value {
        let mut resumed = document(&self.source.clone().unwrap_or_default());
        resumed["gap"] = json!(self.gap);
        resumed
    }
}

impl Report for Retried {
    fn text(&self, page: &mut Page) {
        let RetriedMessages { repaired, still_rejected } = self.messages;
        let counts =
            format!("{} repaired, {} still rejected", number::count(repaired), number::count(still_rejected));
        page.verdict(still_rejected == 0, &counts, "");
        if still_rejected > 0 {
            page.note(&format!("the view `{}_rejected` says why", self.view));
        }
    }

    fn json(&self) -> Value {
        json!({"repaired": self.messages.repaired, "still_rejected": self.messages.still_rejected})
    }
}

fn list(page: &mut Page, sources: &[SourceStatus]) {
    let mut table = Table::new([
        ("VIEW", Side::Left),
        ("STATE", Side::Left),
        ("LAG", Side::Right),
        ("BEHIND", Side::Right),
        ("REJECTED", Side::Right),
        ("READS", Side::Left),
    ]);
    for status in sources {
        let behind = status.behind.map(number::count).unwrap_or_default();
        let rejected = number::count(status.rejected);
        table.row([
            name(status),
            state(status).to_owned(),
            lag(status),
            behind,
            rejected,
            status.origin.clone(),
        ]);
    }
    page.table(&table);
    for status in sources {
        for text in status.error.iter().chain(&status.doubt).chain(&status.notices) {
            page.line(&format!("{}: {text}", name(status)));
        }
    }
}

fn facts(status: &SourceStatus) -> Vec<(&'static str, String)> {
    let unless_zero = |count: u64| if count == 0 { String::new() } else { number::count(count) };
    let mut facts = vec![
        ("position", status.position.clone()),
        ("behind", unless_zero(status.behind.unwrap_or(0))),
        ("lag", lag(status)),
        ("rejected", unless_zero(status.rejected)),
        ("retrying for", status.retrying_for_us.map(span).unwrap_or_default()),
        ("error", status.error.clone().unwrap_or_default()),
        ("doubt", status.doubt.clone().unwrap_or_default()),
    ];
    facts.extend(status.notices.iter().map(|notice| ("notice", notice.clone())));
    facts
}

fn advise(page: &mut Page, status: &SourceStatus) {
    if status.rejected > 0 {
        let (view, name) = (&status.view, name(status));
        page.note(&format!(
            "`{view}_rejected` has them with their errors; `lineate source retry {name}` converts them again"
        ));
    }
}

fn name(status: &SourceStatus) -> String {
    format!("{}/{}", status.project, status.view)
}

fn state(status: &SourceStatus) -> &str {
    if status.state == "following" && !status.observed { "not reached yet" } else { &status.state }
}

fn lag(status: &SourceStatus) -> String {
    status.lag_us.map(span).unwrap_or_default()
}

/// A length of time, which can be days.
fn span(micros: i64) -> String {
    let duration = Duration::from_micros(micros.unsigned_abs());
    match duration.as_secs() / 60 {
        0..60 => number::duration(duration),
        minutes => format!("{} h {:02} min", minutes / 60, minutes % 60),
    }
}

fn document(status: &SourceStatus) -> Value {
    let seconds = |micros: i64| micros as f64 / 1e6;
    json!({
        "project": status.project,
        "view": status.view,
        "origin": status.origin,
        "state": status.state,
        "observed": status.observed,
        "position": number::text_or_null(&status.position),
        "behind": status.behind,
        "lag_seconds": status.lag_us.map(seconds),
        "rejected": status.rejected,
        "error": status.error,
        "retrying_seconds": status.retrying_for_us.map(seconds),
        "doubt": status.doubt,
        "notices": status.notices,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_whole_errors_as_text_and_claims_no_unknown_state() {
        let error = format!("{}\u{1b}[2J the end", "x".repeat(100));
        let of = |view: &str, state: &str| SourceStatus {
            project: "bank".into(),
            view: view.into(),
            state: state.into(),
            ..SourceStatus::default()
        };
        let stopped =
            SourceStatus { error: Some(error), lag_us: Some(7_500_000_000), ..of("payments", "stopped") };
        let mut page = Page::default();
        SourceListing { sources: vec![of("cards", "following"), stopped] }.text(&mut page);
        let text = page.as_str();
        assert!(text.contains("not reached yet") && !text.contains("following"), "{text}");
        assert!(
            text.contains("2 h 05 min") && text.ends_with("the end\n") && !text.contains("\u{1b}[2J"),
            "{text}"
        );
    }
}
