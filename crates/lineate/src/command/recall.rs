//! `lineate recall`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{RecallReply, recall_reply::ChangedDataset},
};
use lineate_types::TimestampUs;
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    cli,
    error::Error,
    output::{Output, Page, Report, checkpoint, number, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate recall load:l7                                         the rows of one load, as `ingest` names it
  lineate recall view:weather --since 2026-01-31T00:00:00Z       all rows since then

Training sets never change. This names those in which these rows would win, with other values than the set has, if it were made \
again with all rows up to them. It also names the models that were made with those sets.";

/// Shows which training sets, columns and models late rows would change
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// load:lN, or view:[PROJECT/]NAME for all of its rows
    #[arg(value_name = "NODE")]
    node: String,
    /// Only rows of the view that arrived after this time
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    since: Option<TimestampUs>,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { node, since } = arguments;
    let mut bar = Bar::saying("comparing");
    let recalled = client.recall(&node, since.map(|since| since.0), |progress| bar.show(&progress)).await?;
    drop(bar);
    output.report(&recalled)?;
    Ok(Outcome::Done)
}

impl Report for RecallReply {
    fn text(&self, page: &mut Page) {
        let (rows, compared) =
            (number::counted(self.rows, "row"), number::counted(self.compared, "training set"));
        let place = checkpoint::place(self.checkpoint.as_ref());
        let changed = self.datasets.len();
        let title = match changed {
            0 if self.compared == 0 => {
                format!("no training set that reads {} is older than these rows", self.view)
            }
            0 => format!("{rows} of {} would change nothing in {compared}", self.view),
            _ => format!("{rows} of {} would change {changed} of {compared}", self.view),
        };
        page.verdict(changed == 0, &title, &place);
        for ChangedDataset { dataset, rows, changed, columns, models } in &self.datasets {
            page.line(&format!(
                "{dataset}: {} of {}",
                number::count(*changed),
                number::counted(*rows, "label")
            ));
            let columns = columns.iter().map(|column| {
                // An on-demand feature, whose name has no view, is counted whenever one of its inputs changes.
                let bound = if column.name.contains("__") { "" } else { "up to " };
                format!("{} ({bound}{})", column.name, number::count(column.changed))
            });
            page.facts([("columns", columns.collect::<Vec<_>>().join(", ")), ("models", models.join(", "))]);
        }
    }

    fn json(&self) -> Value {
        let dataset = |changed: &ChangedDataset| {
            let columns =
                changed.columns.iter().map(|column| json!({"name": column.name, "changed": column.changed}));
            json!({
                "dataset": changed.dataset,
                "rows": changed.rows,
                "changed": changed.changed,
                "columns": columns.collect::<Vec<_>>(),
                "models": changed.models,
            })
        };
        let mut document = json!({
            "view": self.view,
            "rows": self.rows,
            "compared": self.compared,
            "datasets": self.datasets.iter().map(dataset).collect::<Vec<_>>(),
        });
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}
