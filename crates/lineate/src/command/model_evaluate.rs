//! `lineate model evaluate`.

use std::path::PathBuf;

use clap::Args;
use lineate_client::{
    Client, UploadSource,
    v1::{EvaluateModelRequest, Evaluation},
};
use lineate_types::SPLIT_PARTS;
use serde_json::{Value, json};

use crate::{
    error::Error,
    output::{Page, Report, number, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate dataset pull holdout@v1 --output holdout.parquet      score these rows, in this order
  lineate model evaluate churn@v3 --test holdout@v1 --label churned --outputs scores.csv
  lineate check model:churn@v3                                  would it pass the gate?
  lineate model evaluate ranker@v2 --test ads@v1 --split test --label y --group request --outputs s.csv

The file has one column, or the column `output`, and a row for each row of the test set, in their order. The server keeps the outputs and computes \
the metrics, so a gate need not trust the caller. Each version that is evaluated counts as a use of the test set.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The model version: [project/]name@vN
    #[arg(value_name = "NAME@vN")]
    model: String,
    /// The training set that it is tested on
    #[arg(long, value_name = "NAME[@vN]")]
    test: String,
    /// Only one part of a training set that was created with --split
    #[arg(long, value_name = "PART", value_parser = SPLIT_PARTS)]
    split: Option<String>,
    /// The column of its labels that the model predicts
    #[arg(long, value_name = "COLUMN")]
    label: String,
    /// What the model returned: scores, classes or numbers
    #[arg(long, value_name = "FILE")]
    outputs: PathBuf,
    /// The column that says which rows are ranked together; adds ndcg@k and recall@k
    #[arg(long, value_name = "COLUMN")]
    group: Option<String>,
    /// How many rows of each group count; can be repeated [default: 10]
    #[arg(long, value_name = "ROWS", requires = "group", value_parser = clap::value_parser!(u32).range(1..))]
    k: Vec<u32>,
}

pub(super) async fn evaluate(arguments: Arguments, client: &Client) -> Result<Evaluation, Error> {
    let Arguments { model, test, split, label, outputs, group, k } = arguments;
    let asked = (split.unwrap_or_default(), group.unwrap_or_default());
    let (mut bar, bytes) = (Bar::new(), std::fs::metadata(&outputs).ok().map(|metadata| metadata.len()));
    let outputs = client.upload(UploadSource::File(outputs), bar.bytes("sending the outputs", bytes)).await?;
    let (split, group) = asked.clone();
    let request =
        EvaluateModelRequest { model, test, label, split, group, k, ..EvaluateModelRequest::default() };
    let evaluation = client.evaluate_model(request, outputs, |progress| bar.show(&progress)).await?;
    match (&evaluation.split, &evaluation.group) == (&asked.0, &asked.1) {
        true => Ok(evaluation),
        false => Err(Error::Input(
            "the server has evaluated the outputs without --split and --group, which it does not know; upgrade it".into(),
        )),
    }
}

/// The metrics of an evaluation on one line.
fn metrics(evaluation: &Evaluation) -> String {
    evaluation.metrics.iter().map(|(name, value)| format!("{name}={value:.4}")).collect::<Vec<_>>().join("  ")
}

impl Report for Evaluation {
    fn text(&self, page: &mut Page) {
        page.verdict(true, &format!("evaluated {} on {}", self.model, self.test), "");
        page.facts([
            ("split", self.split.clone()),
            ("label", self.label.clone()),
            ("group", self.group.clone()),
            ("metrics", metrics(self)),
            ("outputs", format!("dataset:{}", self.outputs)),
            ("record", self.record.clone()),
        ]);
    }

    fn json(&self) -> Value {
        json!({
            "model": self.model,
            "test": self.test,
            "split": (!self.split.is_empty()).then_some(&self.split),
            "label": self.label,
            "group": (!self.group.is_empty()).then_some(&self.group),
            "metrics": self.metrics,
            "outputs": self.outputs,
            "record": self.record,
            "commit_time": number::time_or_null(self.commit_time_us),
        })
    }
}
