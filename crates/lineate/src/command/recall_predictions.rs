//! `lineate recall --predictions`. Predictions are printed as they come. The undecided ones follow them, and wait in a temporary file.

pub(super) mod changed;

use std::{
    io::{self, Seek, Write},
    pin::pin,
};

use futures::{Stream, TryStreamExt};
use lineate_client::{
    Client,
    v1::{
        RecalledPredictions,
        recalled_predictions::{Prediction, Summary},
    },
};
use lineate_types::TimestampUs;
use serde_json::json;
use tempfile::SpooledTempFile;

use crate::{
    error::Error,
    output::{Format, Output, Page, json_text, number, plain, progress::Bar, silence::Claim},
};

/// Undecided predictions stay in memory up to this size.
const SPOOLED_BYTES: usize = 16 << 20;
const SEARCHING: &str = "searching predictions";

/// A message, and the undecided features of each of its `predictions`. Only a search for changes has these.
type Listed = (RecalledPredictions, Vec<Vec<String>>);

/// What a finished search has found.
struct Totals {
    sure: u64,
    undecided: u64,
    summary: Summary,
}

/// One of the two lists.
#[derive(Default)]
struct List {
    count: u64,
}

pub(super) async fn run(
    nodes: &[&str],
    since: Option<TimestampUs>,
    client: &Client,
    output: &mut Output,
) -> Result<(), Error> {
    let bar = Bar::saying(SEARCHING);
    let parts = client.recall_predictions(nodes, since.map(|since| since.0)).await?;
    let parts = parts.map_ok(|part| (part, Vec::new())).map_err(Error::from);
    print(parts, "used these rows", bar, output).await
}

/// `finding` says what holds for the predictions that are not undecided.
async fn print(
    parts: impl Stream<Item = Result<Listed, Error>>,
    finding: &str,
    bar: Bar,
    output: &mut Output,
) -> Result<(), Error> {
    let (is_json, mut bar) = (output.format() == Format::Json, Some(bar));
    let mut parts = pin!(parts);
    let (mut sure, mut undecided, mut summary) = (List::default(), List::default(), None);
    let mut waiting = SpooledTempFile::new(SPOOLED_BYTES);
    let mut opening = if is_json { "{\n  \"predictions\": [" } else { "" };
    while let Some((part, undecided_features)) = parts.try_next().await? {
        if !part.predictions.is_empty() {
            // It would be drawn between the lines.
            bar = None;
            output.text(&format!(
                "{}{}",
                std::mem::take(&mut opening),
                sure.lines(&part.predictions, &undecided_features, is_json)
            ))?;
        }
        waiting.write_all(undecided.lines(&part.undecided, &[], is_json).as_bytes())?;
        if let Some((bar, progress)) = bar.as_mut().zip(part.progress) {
            bar.show(&progress);
        }
        summary = part.summary;
    }
    drop(bar);
    let totals =
        Totals { sure: sure.count, undecided: undecided.count, summary: summary.ok_or_else(ended_early)? };
    match is_json {
        true => output.text(&format!("{opening}{},\n  \"undecided\": [", sure.closing()))?,
        false if undecided.count > 0 => output.text("cannot be decided:\n")?,
        false => {}
    }
    let _claim = Claim::take();
    waiting.rewind()?;
    io::copy(&mut waiting, output.stream())?;
    if is_json {
        let (Summary { searched, incomplete, warnings, .. }, is_all_clear) =
            (&totals.summary, totals.is_all_clear());
        let (closing, incomplete) = (undecided.closing(), json_text(&json!(incomplete), false));
        let warnings = match warnings.is_empty() {
            true => String::new(),
            false => format!(",\n  \"warnings\": {}", json_text(&json!(warnings), false)),
        };
        return output.text(&format!(
            "{closing},\n  \"searched\": {searched},\n  \"incomplete\": {incomplete}{warnings},\n  \"all_clear\": {is_all_clear}\n}}\n"
        ));
    }
    output.text(totals.page(finding, "").as_str())
}

fn ended_early() -> Error {
    Error::Input("the list of predictions has ended early; run the command again".to_owned())
}

impl Totals {
    fn is_all_clear(&self) -> bool {
        self.sure == 0 && self.undecided == 0 && self.summary.incomplete.is_empty()
    }

    fn page(&self, finding: &str, beside: &str) -> Page {
        let (mut page, all) = (Page::default(), number::counted(self.summary.searched, "logged prediction"));
        let mut title = format!("{} of {all} {finding}", number::count(self.sure));
        if self.undecided > 0 {
            title += &format!(", and {} more may have", number::count(self.undecided));
        }
        page.verdict(self.is_all_clear(), &title, beside);
        self.summary.incomplete.iter().for_each(|why| page.line(&format!("incomplete: {why}")));
        self.summary.warnings.iter().for_each(|warning| page.line(&format!("warning: {warning}")));
        page
    }
}

impl List {
    /// The text of further entries.
    fn lines(
        &mut self,
        predictions: &[Prediction],
        undecided_features: &[Vec<String>],
        is_json: bool,
    ) -> String {
        let mut lines = String::new();
        for (position, prediction) in predictions.iter().enumerate() {
            let Prediction { prediction_id, as_of_us, model, features, reason } = prediction;
            let undecided = undecided_features.get(position).map_or(&[][..], Vec::as_slice);
            let as_of = number::time(*as_of_us);
            if is_json {
                let mut entry = json!({"prediction_id": prediction_id, "as_of": as_of, "model": model, "features": features});
                if !reason.is_empty() {
                    entry["reason"] = json!(reason);
                }
                if !undecided.is_empty() {
                    entry["undecided_features"] = json!(undecided);
                }
                lines += if self.count == 0 { "\n    " } else { ",\n    " };
                lines += &json_text(&entry, false);
            } else {
                let marked = |name: &String| match undecided.contains(name) {
                    true => format!("{name} (undecided)"),
                    false => name.clone(),
                };
                let features: Vec<String> = features.iter().map(marked).collect();
                lines +=
                    &plain(&format!("{prediction_id}  {as_of}  {model}  {}  {reason}", features.join(", ")));
                lines.push('\n');
            }
            self.count += 1;
        }
        lines
    }

    fn closing(&self) -> &'static str {
        if self.count == 0 { "]" } else { "\n  ]" }
    }
}
