//! `lineate recall`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{
        RecallReply,
        recall_reply::{ChangedDataset, PossibleChange},
    },
};
use lineate_types::TimestampUs;
use serde_json::{Value, json};

use super::{Outcome, recall_predictions};
use crate::{
    cli,
    error::Error,
    output::{Output, Page, Report, checkpoint, file::Destination, number, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate recall load:l7                                         the rows of one load, as `ingest` names it
  lineate recall view:weather --since 2026-01-31T00:00:00Z       all rows since then
  lineate recall load:l7 --predictions                           the logged predictions that used its rows
  lineate recall load:l7 --predictions --changed --output a.csv  those with wrong values
  lineate recall load:l7 load:l9 --predictions --changed         those that either load has harmed

Stored training sets never change. This lists those that would get other values from these rows if they were made again, and the \
models that were trained on them. Whatever the rows reach only through a derived view, a fill, held rows, a query or a run is listed \
as possibly affected.

With --predictions, it lists those that depend on the rows by the rule of `lineate explain`, also after a withdrawal. Those of which the \
store cannot tell follow, each with the reason.

With --changed, it repeats their lookups as if these rows and all withdrawn ones had never come, and their replacements had come in their places. --output writes \
the keys, outputs, and served and corrected features of the changed and the undecided predictions. `ingest --replace` names a \
replacement, also after a withdrawal. So does a source that reads the repair of a withdrawn file from the same path. \
Without one, the corrected values also lack the right rows of the load.";

/// Shows which training sets, columns and models late rows would change
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// load:lN, b3:HEX of a batch of pushed rows or of its offsets, or view:[PROJECT/]NAME for all of its rows. With --predictions, name one or more
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    /// Only rows of the view that arrived after this time
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    since: Option<TimestampUs>,
    /// List the logged predictions that used the rows, instead of training sets
    #[arg(long)]
    predictions: bool,
    /// List only the predictions whose features would have been different
    #[arg(long, requires = "predictions")]
    changed: bool,
    #[command(flatten)]
    destination: Destination,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { nodes, since, predictions, changed, destination } = arguments;
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let file = destination.file();
    if changed {
        return recall_predictions::changed::run(&nodes, since, file, client, output)
            .await
            .map(|()| Outcome::Done);
    }
    if file.is_some() {
        return Err(Error::Usage("--output needs --predictions --changed".to_owned()));
    }
    if predictions {
        return recall_predictions::run(&nodes, since, client, output).await.map(|()| Outcome::Done);
    }
    let [node] = nodes.as_slice() else {
        return Err(Error::Usage(
            "several loads need --predictions; for training sets, recall each load, or their view with --since".to_owned(),
        ));
    };
    let mut bar = Bar::saying("comparing");
    let recalled = client.recall(node, since.map(|since| since.0), |progress| bar.show(&progress)).await?;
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
            0 if !is_all_clear(self) => {
                format!("these rows of {} may change training sets or models", self.view)
            }
            0 if self.compared == 0 => {
                format!("no training set that reads {} is older than these rows", self.view)
            }
            0 => format!("{rows} of {} would change nothing in {compared}", self.view),
            _ if self.rows == 0 => {
                format!("withdrawn rows of {} would change {changed} of {compared}", self.view)
            }
            _ => format!("{rows} of {} would change {changed} of {compared}", self.view),
        };
        page.verdict(is_all_clear(self), &title, &place);
        for ChangedDataset { dataset, rows, changed, columns, models } in &self.datasets {
            page.line(&format!(
                "{dataset}: {} of {}",
                number::count(*changed),
                number::counted(*rows, "label")
            ));
            let columns =
                columns.iter().map(|column| format!("{} ({})", column.name, number::count(column.changed)));
            page.facts([("columns", columns.collect::<Vec<_>>().join(", ")), ("models", models.join(", "))]);
        }
        for PossibleChange { node, reason, models } in &self.possibly_changed {
            let is_changed = self.datasets.iter().any(|changed| changed.dataset == *node);
            page.line(&format!(
                "{node}: {}",
                if is_changed { "possibly more labels" } else { "possibly affected" }
            ));
            page.facts([("reason", reason.clone()), ("models", models.join(", "))]);
        }
        if !self.incomplete.is_empty() {
            page.line(&format!("incomplete: {}", self.incomplete));
        }
        if is_all_clear(self) {
            page.note("logged predictions were not searched; --predictions lists those that used these rows");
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
        let possible =
            |one: &PossibleChange| json!({"node": one.node, "reason": one.reason, "models": one.models});
        let incomplete = (!self.incomplete.is_empty()).then_some(&self.incomplete);
        let mut document = json!({
            "view": self.view,
            "rows": self.rows,
            "compared": self.compared,
            "datasets": self.datasets.iter().map(dataset).collect::<Vec<_>>(),
            "possibly_changed": self.possibly_changed.iter().map(possible).collect::<Vec<_>>(),
            "incomplete": incomplete,
            "all_clear": is_all_clear(self),
        });
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}

fn is_all_clear(reply: &RecallReply) -> bool {
    reply.datasets.is_empty() && reply.possibly_changed.is_empty() && reply.incomplete.is_empty()
}
