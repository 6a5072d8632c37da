//! `lineate refresh`.

use std::time::{Duration, Instant};

use clap::Args;
use lineate_client::{
    Client,
    v1::{RefreshOutdatedReport, RefreshReport, RefreshRequest, refresh_report::Refresh},
};
use lineate_types::TimestampUs;
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    cli,
    error::Error,
    output::{
        Output, Page, Report, notices, number,
        progress::Bar,
        table::{Side, Table},
    },
};

/// Of more refreshes, only the last ones are listed.
const LISTED: usize = 20;

const EXAMPLES: &str = "\
Examples:
  lineate refresh card_profile                            the periods that are due, and then now
  lineate refresh card_profile --at 2026-01-31            a past time
  lineate refresh card_profile --at 2026-01-31 --again    that time once more
  lineate refresh --outdated                              all that a withdrawal or late rows have outdated

A derived view, for `lineate apply`:
    - name: card_profile
      entity: card
      sql: SELECT card_id, max(amount) AS largest FROM payments__events GROUP BY card_id
      refresh: {every: 1d, since: 2026-01-01}    # optional: a server refreshes it

The query sees only the rows that were visible at the time of the refresh, and `now()` is that time. It returns one row for \
each key, which gets that event time. Keys that it no longer returns have no features from then on. Derived views that it \
reads are refreshed first.";

/// Computes the rows of a derived view with its query
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The view: [project/]name[@vN]
    #[arg(value_name = "VIEW", required_unless_present = "outdated")]
    view: Option<String>,
    /// Compute the rows for this time, such as 2026-01-31T04:00:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    at: Option<TimestampUs>,
    /// Replace the rows for that time, also those of the derived views that it reads
    #[arg(long, requires = "at")]
    again: bool,
    /// Compute the refreshes again that a withdrawal or late rows have outdated; with VIEW, only those of the derived views that depend on it
    #[arg(long, conflicts_with_all = ["at", "again"])]
    outdated: bool,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let (Arguments { view, at, again, outdated }, started, mut bar) = (arguments, Instant::now(), Bar::new());
    if outdated {
        let report = client.refresh_outdated(view.as_deref(), |progress| bar.show(&progress)).await?;
        drop(bar);
        output.report(&Refreshed { report, elapsed: started.elapsed() })?;
        return Ok(Outcome::Done);
    }
    let request = RefreshRequest { view: view.unwrap_or_default(), at_us: at.map(|at| at.0), again };
    let report = client.refresh(request, |progress| bar.show(&progress)).await?;
    drop(bar);
    output.report(&Refreshed { report, elapsed: started.elapsed() })?;
    Ok(Outcome::Done)
}

/// What was refreshed, and how long the caller waited for it.
struct Refreshed<R> {
    report: R,
    elapsed: Duration,
}

impl Report for Refreshed<RefreshReport> {
    fn text(&self, page: &mut Page) {
        let (RefreshReport { view, refreshes }, elapsed) = (&self.report, number::elapsed(self.elapsed));
        let Some(last) = refreshes.last() else {
            page.verdict(true, &format!("{view} already has the rows for that time"), &elapsed);
            page.note("`--again` computes them again");
            return;
        };
        page.verdict(true, &format!("{} into {}", number::counted(last.rows, "row"), last.view), &elapsed);
        list(page, refreshes);
    }

    fn json(&self) -> Value {
        json!({"view": self.report.view, "refreshes": documents(&self.report.refreshes)})
    }
}

impl Report for Refreshed<RefreshOutdatedReport> {
    fn text(&self, page: &mut Page) {
        let RefreshOutdatedReport { refreshes, notices } = &self.report;
        let verdict = match refreshes.len() {
            0 if notices.is_empty() => "no refresh is outdated".to_owned(),
            1 => "1 refresh was computed again".to_owned(),
            count => format!("{} refreshes were computed again", number::count(count as u64)),
        };
        page.verdict(true, &verdict, &number::elapsed(self.elapsed));
        if !refreshes.is_empty() {
            list(page, refreshes);
        }
        notices::text(page, notices);
    }

    fn json(&self) -> Value {
        json!({"refreshes": documents(&self.report.refreshes), "notices": notices::documents(&self.report.notices)})
    }
}

fn list(page: &mut Page, refreshes: &[Refresh]) {
    page.gap();
    let mut table = Table::new([
        ("VIEW", Side::Left),
        ("FOR", Side::Left),
        ("ROWS", Side::Right),
        ("VANISHED", Side::Right),
        ("RECORD", Side::Left),
    ]);
    let earlier = refreshes.len().saturating_sub(LISTED);
    for refresh in refreshes.iter().skip(earlier) {
        table.row([
            refresh.view.clone(),
            number::time(refresh.at_us),
            number::count(refresh.rows),
            number::count(refresh.vanished),
            number::short_hash(&refresh.record),
        ]);
    }
    page.table(&table);
    if earlier > 0 {
        page.note(&format!("and {} before these", number::count(earlier as u64)));
    }
}

fn documents(refreshes: &[Refresh]) -> Vec<Value> {
    let documents = refreshes.iter().map(|refresh| {
        json!({
            "view": refresh.view,
            "at": number::time(refresh.at_us),
            "rows": refresh.rows,
            "vanished": refresh.vanished,
            "commit_time": number::time(refresh.commit_time_us),
            "record": refresh.record,
        })
    });
    documents.collect()
}
