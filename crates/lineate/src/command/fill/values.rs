//! `lineate fill --values`.

use std::time::{Duration, Instant};

use lineate_client::{
    Client, IntoView,
    v1::{FillValuesReport, FillValuesRequest},
};
use serde_json::{Value, json};

use super::Arguments;
use crate::{
    command::{Outcome, ingest::upload},
    error::Error,
    inputs::Inputs,
    output::{Output, Page, Report, failure, live_models, notices, number, progress::Bar},
};

/// How many features are named.
const NAMED: usize = 10;

pub(super) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let (started, mut bar) = (Instant::now(), Bar::new());
    let IntoView { view, columns, strict } = arguments.reading.into_view(&arguments.view);
    let run = arguments.run.unwrap_or_default();
    let (file_options, inputs) = (arguments.options.message()?, Inputs::find(&arguments.values).await?);
    let request = FillValuesRequest { view, files: Vec::new(), run, columns, strict, file_options };
    let (client, uploaded) = upload(client, inputs.files().to_vec(), &mut bar).await?;
    let report = client.fill_values(request, uploaded, |progress| bar.show(&progress)).await?;
    drop(bar);
    let filled = FilledValues { report, elapsed: started.elapsed() };
    output.report(&filled)?;
    let FillValuesReport { view, unmatched, unmatched_examples, .. } = &filled.report;
    if *unmatched > 0 {
        let (rows, examples) = (number::counted(*unmatched, "row"), unmatched_examples.join("; "));
        let text =
            format!("left out {rows} without a row of equal keys and times in {view}, such as {examples}");
        failure::warn(&text, output.format());
    }
    Ok(Outcome::Done)
}

/// Values that were set, and how long the caller waited for it.
struct FilledValues {
    report: FillValuesReport,
    elapsed: Duration,
}

impl Report for FilledValues {
    fn text(&self, page: &mut Page) {
        let report = &self.report;
        let title = format!("{} of {} got new values", number::counted(report.rows, "row"), report.view);
        page.verdict(true, &title, &number::elapsed(self.elapsed));
        let mut features = report.features.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", ");
        if report.features.len() > NAMED {
            features.push_str(&format!(" and {} more", report.features.len() - NAMED));
        }
        let unless_none = |rows: u64| if rows == 0 { String::new() } else { number::counted(rows, "row") };
        page.facts([
            ("features", features),
            ("had them already", unless_none(report.unchanged)),
            ("without a match", unless_none(report.unmatched)),
            ("committed", report.commit_time_us.map(number::time).unwrap_or_default()),
            ("load", report.load_id.map(|load| format!("load:l{load}")).unwrap_or_default()),
            ("record", report.record.clone()),
        ]);
        live_models::text(page, &report.live_models);
        notices::text(page, &report.notices);
    }

    fn json(&self) -> Value {
        let report = &self.report;
        json!({
            "view": report.view,
            "features": report.features,
            "rows": report.rows,
            "unchanged": report.unchanged,
            "unmatched": report.unmatched,
            "unmatched_examples": report.unmatched_examples,
            "load_id": report.load_id,
            "commit_time": report.commit_time_us.map(number::time),
            "record": number::text_or_null(&report.record),
            "notices": notices::documents(&report.notices),
            "live_models": live_models::documents(&report.live_models),
        })
    }
}
