//! `lineate explain`.

use std::{io::Write, path::PathBuf};

use clap::Args;
use lineate_client::Client;
use lineate_evidence::archive::{self, File};
use serde_json::{Value, json};

use super::{Outcome, evidence};
use crate::{
    error::Error,
    output::{
        Output, Page, Report,
        file::OutputFile,
        number,
        progress::Bar,
        table::{Side, Table},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate explain p1
  lineate explain p1 --format json
  lineate explain p1 --output decision.zip       for an outsider; needs the role `audit`

It shows the model with the aliases and approvals that it had then, and each value with the loads and files behind it. It repeats the \
lookup, and says if the log has another value, or if the rows were withdrawn since. The archive proves what the store stated, and not \
what the model computed. It has personal data, which cannot be erased in archives that were given away.";
/// The entries of a list that the table names.
const NAMED: usize = 3;

/// Shows what a model got for a prediction, and where each value came from
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The id of a logged prediction
    #[arg(value_name = "ID")]
    prediction: String,
    /// The model or its version, if several have logged this id
    #[arg(long, value_name = "NAME")]
    model: Option<String>,
    /// Write an archive (.zip) with the evidence of the model, as a file or a URL, and record its hash in the ledger
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(long, requires = "output")]
    force: bool,
}

/// The document of the server.
struct Explained(Value);

struct Written {
    prediction: String,
    path: PathBuf,
    bytes: u64,
    is_signed: bool,
}

impl Arguments {
    /// Whether it writes an archive.
    pub(super) fn has_output(&self) -> bool {
        self.output.is_some()
    }
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { prediction, model, output: path, force } = arguments;
    let Some(path) = path else {
        let document = serde_json::from_str(&client.explain(&prediction, model.as_deref()).await?);
        let document =
            document.map_err(|cause| Error::Input(format!("the explanation is damaged: {cause}")))?;
        output.report(&Explained(document))?;
        return Ok(Outcome::Done);
    };
    let file = OutputFile::new(path.clone(), force);
    file.check_place(None)?;
    let mut bar = Bar::saying("explaining");
    let files =
        client.explanation_archive(&prediction, model.as_deref(), |progress| bar.show(&progress)).await?;
    drop(bar);
    let files = archive::complete(files.into_iter().map(|(name, content)| File { name, content }).collect());
    let bytes = file.write(|part| part.write_all(&archive::zipped(&files)?))?;
    output.report(&Written { prediction, path, bytes, is_signed: evidence::is_signed(&files) })?;
    Ok(Outcome::Done)
}

impl Report for Explained {
    fn text(&self, page: &mut Page) {
        let all = &self.0;
        let title = format!("{} predicted {}", text(&all["model"]), all["output"]);
        page.title(&title, &format!("as of {}", text(&all["as_of"])));
        let pairs = |values: &Value| {
            let pairs = values
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, value)| format!("{name}={}", text(value)));
            pairs.collect::<Vec<_>>().join(", ")
        };
        let approvals: Vec<String> = items(&all["approvals"]).iter().map(approval).collect();
        let past = format!("a later one for this time, in mode `{}`", text(&all["mode"]));
        let later = all["later_rows"].as_u64().filter(|rows| *rows > 0);
        let later = later.map(|rows| format!("{} with this id", number::counted(rows, "more row")));
        let others = joined(&all["other_models"], usize::MAX);
        page.facts([
            ("warning", all["model_warning"].as_str().unwrap_or_default().to_owned()),
            ("logged", text(&all["logged_at"])),
            ("aliases", or_none(joined(&all["aliases"], usize::MAX))),
            ("approvals", or_none(approvals.join(", "))),
            ("service", text(&all["service"])),
            ("keys", pairs(&all["keys"])),
            ("request", pairs(&all["request"])),
            ("lookup", if all["mode"] == "served" { String::new() } else { past }),
            ("written later", later.unwrap_or_default()),
            (
                "its row",
                if all["log_withdrawn"] == true { "was withdrawn from the log" } else { "" }.to_owned(),
            ),
            (
                "same id",
                if others.is_empty() { others } else { format!("{others}; choose one with --model") },
            ),
        ]);
        page.gap();
        let features = || all["features"].as_object().into_iter().flatten();
        let mut table =
            Table::new(["FEATURE", "VALUE", "CHECK", "LOADS", "FILES"].map(|title| (title, Side::Left)));
        for (name, feature) in features() {
            let value = match feature["status"].as_str() {
                Some(status @ ("absent" | "deleted" | "expired")) if feature["value"].is_null() => {
                    status.to_owned()
                }
                _ => text(&feature["value"]),
            };
            let (loads, files) = (joined(&feature["loads"], NAMED), joined(&feature["files"], NAMED));
            let pushed = (!items(&feature["pushes"]).is_empty()).then(|| "pushed rows".to_owned());
            let files = [files].into_iter().filter(|files| !files.is_empty()).chain(pushed);
            table.row([name.clone(), value, check(feature), loads, files.collect::<Vec<_>>().join(", ")]);
        }
        page.table(&table);
        for other in items(&all["other_scorings"]) {
            let held = if other["held"] == true { " (held)" } else { "" };
            page.note(&format!(
                "{} also logged this id at {}{held}",
                text(&other["model"]),
                text(&other["logged_at"])
            ));
        }
        for (name, feature) in features() {
            if feature["matches"] == false {
                page.note(&format!("{name}: for that time, the store has {}", text(&feature["repeated"])));
            }
            items(&feature["unknown"]).iter().for_each(|why| page.note(&format!("{name}: {}", text(why))));
        }
    }

    fn json(&self) -> Value {
        self.0.clone()
    }
}

impl Report for Written {
    fn text(&self, page: &mut Page) {
        let title = format!("explanation of {} in {}", self.prediction, self.path.display());
        page.verdict(true, &title, &number::bytes(self.bytes));
        if !self.is_signed {
            page.line(evidence::NOT_SIGNED);
        }
        page.note(
            "verify.py in it checks what the store stated; that is no proof of what the model computed",
        );
    }

    fn json(&self) -> Value {
        json!({
            "prediction_id": self.prediction,
            "file": self.path.display().to_string(),
            "bytes": self.bytes,
            "signed": self.is_signed,
        })
    }
}

/// What the repeated lookup and the withdrawals say of a feature.
fn check(feature: &Value) -> String {
    let matches = match feature["matches"].as_bool() {
        Some(true) => "matches",
        Some(false) => "differs",
        None => "unknown",
    };
    match feature["withdrawn"].as_bool() {
        Some(true) => format!("{matches}, withdrawn"),
        None if matches != "unknown" => format!("{matches}, perhaps withdrawn"),
        _ => matches.to_owned(),
    }
}

fn approval(approval: &Value) -> String {
    let purpose = approval["alias"].as_str().map(|alias| format!(" for {alias}")).unwrap_or_default();
    let remark = if approval["self_approved"] == true { " (self-approved)" } else { "" };
    format!("{}{purpose}{remark}", text(&approval["principal"]))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The first entries of a list, and the number of the others.
fn joined(list: &Value, most: usize) -> String {
    let named = items(list).iter().take(most).map(text).collect::<Vec<_>>().join(", ");
    match items(list).len().saturating_sub(most) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

fn or_none(text: String) -> String {
    if text.is_empty() { "none".to_owned() } else { text }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), ToOwned::to_owned)
}
