//! `lineate model`.

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Args, Subcommand};
use lineate_client::{
    Client, UploadSource,
    v1::{Model, ModelFile, ModelListing, Promotion, RegisterModelRequest, RemoveRequest},
};
use lineate_types::NodeRef;
use serde_json::{Value, json};

use super::{Outcome, artifact, foreign_metadata::ForeignArguments, model_evaluate, model_pull};
use crate::{
    error::Error,
    output::{
        Format, Output, Page, Report, failure, number,
        progress::Bar,
        table::{Side, Table},
    },
};

const REGISTER_EXAMPLES: &str = "\
Examples:
  lineate model register late --dataset delays@v1 --artifact model.joblib \\
      --code $(git rev-parse HEAD) --param trees=200 --metric auc=0.741 --metric log_loss=0.42";

const PROMOTE_EXAMPLES: &str = "\
Examples:
  lineate model promote late@v2 production
  lineate model promote late@v2 champion --foreign-name Champion    an alias elsewhere
  lineate model promote late@v3 production --despite \"the test set is out of date\"

If the monitor of the alias has a gate, the version must pass it: see `lineate model evaluate` and `lineate check`. Going back to a \
version that had the alias is always allowed.";

const REMOVE_ALIAS_EXAMPLES: &str = "\
Examples:
  lineate model remove-alias late production    like `lineate remove model:late@production`

The model stays, and so does the record of what the alias pointed to. A model without an alias can be removed \
(`lineate remove`).";

/// Registers, lists, promotes and downloads models
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Record a trained model with its training sets, code and metrics
    #[command(after_help = REGISTER_EXAMPLES)]
    Register(Register),
    /// List models
    List(List),
    /// Download the files of a model to a directory, and check their hashes
    Pull(model_pull::Arguments),
    /// Store the outputs of a version on a test set, and compute its metrics
    Evaluate(model_evaluate::Arguments),
    /// Point an alias to a version of a model
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote(Promote),
    /// Remove an alias from a model
    #[command(after_help = REMOVE_ALIAS_EXAMPLES)]
    RemoveAlias(RemoveAlias),
}

#[derive(Debug, Args)]
pub(crate) struct Register {
    /// The model: [project/]name; every call creates a new version
    #[arg(value_name = "NAME")]
    name: String,
    /// The training set it was trained on; can be repeated
    #[arg(long = "dataset", required_unless_present = "run", value_name = "NAME[@vN]")]
    datasets: Vec<String>,
    /// A file or directory of the model to store with its record; can be repeated
    #[arg(long = "artifact", value_name = "PATH")]
    artifacts: Vec<PathBuf>,
    /// The run that trained it (see `lineate run`), with its inputs, code and parameters
    #[arg(long, value_name = "RUN", default_value = "", hide_default_value = true)]
    run: String,
    /// The revision of the code that trained it
    #[arg(long, value_name = "REV", conflicts_with = "run")]
    code: Option<String>,
    /// A training parameter; can be repeated
    #[arg(long = "param", value_name = "KEY=VALUE", value_parser = pair)]
    parameters: Vec<(String, String)>,
    /// An evaluation metric; can be repeated
    #[arg(long = "metric", value_name = "KEY=NUMBER", value_parser = metric)]
    metrics: Vec<(String, String)>,
    #[command(flatten)]
    foreign: ForeignArguments,
}

/// Lists the newest version of each model. `lineate show model:NAME` shows the details
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Show all versions, not only the newest
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// The model version: [project/]name@vN
    #[arg(value_name = "NAME@vN")]
    model: String,
    /// The alias, such as production
    #[arg(value_name = "ALIAS")]
    alias: String,
    /// Promote it even if it fails the gate; the reason is recorded. Needs the role operate
    #[arg(long, value_name = "REASON", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    despite: Option<String>,
    #[command(flatten)]
    foreign: ForeignArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveAlias {
    /// The model: [project/]name
    #[arg(value_name = "NAME")]
    model: String,
    /// The alias, such as production
    #[arg(value_name = "ALIAS")]
    alias: String,
    /// Why; stored with the record of the removal
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
}

pub(crate) async fn run(command: Command, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    match command {
        Command::Register(arguments) => {
            let registered = register(arguments, client, output.format()).await?;
            output.report(&registered)?;
        }
        Command::List(arguments) => output.report(&client.list_models("", arguments.all).await?)?,
        Command::Pull(arguments) => output.report(&model_pull::pull(arguments, client).await?)?,
        Command::Evaluate(arguments) => output.report(&model_evaluate::evaluate(arguments, client).await?)?,
        Command::Promote(Promote { model, alias, despite, foreign }) => {
            let reason = despite.unwrap_or_default();
            let promotion = client.promote_model_despite(&model, &alias, foreign.read()?, &reason).await?;
            output.report(&promotion)?;
            if let Some(text) = withdrawal_warning(client, &promotion).await {
                failure::warn(&text, output.format());
            }
        }
        Command::RemoveAlias(RemoveAlias { model, alias, reason }) => {
            let node = format!("model:{model}@{alias}");
            if !matches!(node.parse(), Ok(NodeRef::Alias { .. })) {
                return Err(Error::Usage(format!(
                    "`{model}` and `{alias}` are not the names of a model and an alias, such as `late` and `production`"
                )));
            }
            let request = RemoveRequest { node, reason, ..RemoveRequest::default() };
            output.report(&client.remove(request).await?)?;
        }
    }
    Ok(Outcome::Done)
}

/// Says that a promoted version was made from withdrawn rows, or may have been. The alias has moved, so an error is a warning, too.
async fn withdrawal_warning(client: &Client, promotion: &Promotion) -> Option<String> {
    let model = &promotion.model;
    if promotion.lacks_inputs {
        return Some(format!("{model} records no inputs, so withdrawn rows cannot be ruled out"));
    }
    match client.show_node(&promotion.model_record).await {
        Ok(shown) if shown.withdrawal.is_empty() => None,
        Ok(shown) => Some(format!("{model} was {}", shown.withdrawal)),
        Err(error) => Some(format!("cannot tell whether {model} was made from withdrawn rows: {error}")),
    }
}

async fn register(arguments: Register, client: &Client, format: Format) -> Result<Model, Error> {
    let foreign = arguments.foreign.read()?;
    let mut files = Vec::new();
    let mut bar = Bar::new();
    for (name, path) in artifact::files(&arguments.artifacts)? {
        let bytes = std::fs::metadata(&path).ok().map(|metadata| metadata.len());
        let sent = bar.bytes("sending the model", bytes);
        files.push((name, client.upload(UploadSource::File(path), sent).await?));
    }
    let request = RegisterModelRequest {
        name: arguments.name,
        datasets: arguments.datasets,
        code: revision(arguments.code, format),
        parameters: unique(arguments.parameters, "--param")?,
        metrics: unique(arguments.metrics, "--metric")?,
        run: arguments.run,
        foreign,
        ..RegisterModelRequest::default()
    };
    let model = client.register_model(request, files).await?;
    drop(bar);
    repeat_warnings(client, &model, format).await;
    Ok(model)
}

/// Prints the warnings of the training sets of a model. Another person may have created them.
async fn repeat_warnings(client: &Client, model: &Model, format: Format) {
    for name in &model.datasets {
        // The model is registered, so a failure here must not fail the command.
        let Ok(dataset) = client.show_dataset(name).await else { continue };
        for warning in &dataset.warnings {
            failure::warn(&format!("training set {name}: {warning}"), format);
        }
        // The notices of `dataset create` are not stored, but the counts of matches are.
        for found in dataset.matches.iter().filter(|found| found.filled == 0 && dataset.rows > 0) {
            let text = format!(
                "training set {name}: no label found a row of view {}, so the features of `{}` are null in all rows",
                found.view, found.alias
            );
            failure::warn(&text, format);
        }
    }
}

/// The revision of the code, which can be missing. Warns if it is empty, as `$(git rev-parse HEAD)` is outside of a repository.
pub(super) fn revision(code: Option<String>, format: Format) -> String {
    if code.as_ref().is_some_and(String::is_empty) {
        let text = "--code is empty, so no code is recorded; `git rev-parse HEAD` only prints a revision in a repository";
        failure::warn(text, format);
    }
    code.unwrap_or_default()
}

pub(super) fn unique(pairs: Vec<(String, String)>, option: &str) -> Result<BTreeMap<String, String>, Error> {
    let mut map = BTreeMap::new();
    for (key, value) in pairs {
        if map.contains_key(&key) {
            return Err(Error::Usage(format!("{option} has `{key}` twice")));
        }
        map.insert(key, value);
    }
    Ok(map)
}

pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// A metric as it is recorded. Records need a digit before the point.
pub(super) fn metric(text: &str) -> Result<(String, String), String> {
    let (key, value) = pair(text)?;
    if value.parse::<f64>().is_err() {
        return Err(format!("`{value}` is not a number"));
    }
    let (sign, digits) = value.strip_prefix('-').map_or(("", value.as_str()), |digits| ("-", digits));
    let whole = if digits.starts_with('.') { "0" } else { "" };
    Ok((key, format!("{sign}{whole}{digits}")))
}

impl Report for Model {
    fn text(&self, page: &mut Page) {
        page.verdict(true, &format!("model {}@v{}", self.name, self.version), &self.project);
        let bytes = number::bytes(self.files.iter().map(|file| file.bytes).sum());
        let artifact = match self.files.as_slice() {
            [] => String::new(),
            [file] => format!("{} · {} · {bytes}", file.path, number::short_hash(&file.blake3)),
            files => format!("{} · {bytes}", number::counted(files.len() as u64, "file")),
        };
        page.facts([
            ("dataset", self.datasets.join(", ")),
            ("code", self.code.clone()),
            ("artifact", artifact),
            ("parameters", pairs(&self.parameters)),
            ("metrics", pairs(&self.metrics)),
            ("aliases", self.aliases.join(", ")),
            ("run", self.run.clone()),
            ("record", self.record.clone()),
        ]);
        page.note(&format!("to trace it: lineate trace model:{}@v{}", self.name, self.version));
    }

    fn json(&self) -> Value {
        json!({
            "project": self.project,
            "name": self.name,
            "version": self.version,
            "datasets": self.datasets,
            "run": self.run,
            "record": self.record,
            "files": self.files.iter().map(file).collect::<Vec<_>>(),
            "code": number::text_or_null(&self.code),
            "parameters": self.parameters,
            "metrics": self.metrics,
            "aliases": self.aliases,
            "commit_time": number::time_or_null(self.commit_time_us),
        })
    }
}

fn file(file: &ModelFile) -> Value {
    json!({"path": file.path, "bytes": file.bytes, "blake3": file.blake3, "sha256": file.sha256})
}

impl Report for ModelListing {
    fn text(&self, page: &mut Page) {
        if self.models.is_empty() {
            page.line("there are no models; add one with `lineate model register`");
            return;
        }
        let mut table = Table::new([
            ("MODEL", Side::Left),
            ("ALIASES", Side::Left),
            ("DATASET", Side::Left),
            ("METRICS", Side::Left),
            ("CREATED", Side::Left),
            ("RECORD", Side::Left),
        ]);
        for model in &self.models {
            table.row([
                format!("{}/{}@v{}", model.project, model.name, model.version),
                model.aliases.join(", "),
                model.datasets.join(", "),
                pairs(&model.metrics),
                number::time(model.commit_time_us),
                number::short_hash(&model.record),
            ]);
        }
        page.table(&table);
    }

    fn json(&self) -> Value {
        json!({"models": self.models.iter().map(Report::json).collect::<Vec<_>>()})
    }
}

impl Report for Promotion {
    fn text(&self, page: &mut Page) {
        let before = match self.previous.as_str() {
            "" => "new alias".to_owned(),
            previous if previous == self.model => "unchanged".to_owned(),
            previous => format!("was {previous}"),
        };
        page.verdict(true, &format!("{} is {}", self.alias, self.model), &before);
        page.facts([("record", self.model_record.clone())]);
    }

    fn json(&self) -> Value {
        json!({
            "model": self.model,
            "alias": self.alias,
            "changed": self.previous != self.model,
            "previous": number::text_or_null(&self.previous),
            "model_record": self.model_record,
        })
    }
}

pub(super) fn pairs(map: &BTreeMap<String, String>) -> String {
    map.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_numbers_and_kept_as_written() {
        assert_eq!(metric("auc=0.740"), Ok(("auc".into(), "0.740".into())));
        assert_eq!(metric("auc=.55"), Ok(("auc".into(), "0.55".into())));
        assert_eq!(metric("gain=-.5e3"), Ok(("gain".into(), "-0.5e3".into())));
        for text in ["auc", "=1", "auc=good", "auc="] {
            assert!(metric(text).is_err(), "{text}");
        }
        assert_eq!(pair("note=a=b"), Ok(("note".into(), "a=b".into())));
        assert!(unique(vec![("a".into(), "1".into()), ("a".into(), "2".into())], "--param").is_err());
    }
}
