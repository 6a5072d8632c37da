//! `lineate remove`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{Removal, RemoveRequest},
};
use serde_json::{Value, json};

use super::{Outcome, PLANNING, confirm};
use crate::{
    error::Error,
    output::{
        Output, Page, Report, checkpoint,
        progress::{self, Bar},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate remove dataset:delays@v1         one version
  lineate remove dataset:d@v1 --rows-only  its rows; its record and its models stay
  lineate remove model:delay               all versions
  lineate remove model:delay@production    only the alias, like `lineate model remove-alias`
  lineate remove service:delay_model@v1    if it has no training set; else see `lineate retire`
  lineate remove view:weather              with all its rows
  lineate remove view:weather --cascade    and the views, services, training sets and models that use it
  lineate remove entity:airport            if no view uses it; its name can then get other keys
  lineate remove check:enough              also monitor:delay@production; their results stay
  lineate remove project:sandbox           when nothing is left in it

What is in use is not removed, and the error says by what. The records stay in the ledger, so all proofs stay valid, and \
`verify` counts what was removed. Rows and files cannot be restored, and `trace --file` no longer finds the files of a \
removed view or training set.";

/// Removes training sets, models, aliases, services, views, entities and empty projects
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// KIND:[PROJECT/]NAME[@vN], model:NAME@ALIAS, entity:NAME or project:NAME; without a version, all versions
    #[arg(value_name = "NODE")]
    node: String,
    /// Why; stored with the record of the removal
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Also remove everything in the project that uses it
    #[arg(long)]
    cascade: bool,
    /// Remove only the rows of a training set, and keep its record and its models. The server setting `training_set_retention`
    /// does this for old sets
    #[arg(long, conflicts_with = "cascade")]
    rows_only: bool,
    /// Only show what would be removed
    #[arg(long, conflicts_with = "yes")]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { node, reason, cascade, rows_only, plan, yes } = arguments;
    let node = if rows_only { format!("rows:{node}") } else { node };
    let mut request = RemoveRequest { node, plan: true, reason, cascade, ..RemoveRequest::default() };
    if !yes {
        let planned = progress::patiently(PLANNING, client.remove(request.clone())).await?;
        if plan {
            output.report(&planned)?;
            return Ok(Outcome::Done);
        }
        if !confirm::can_ask() {
            return Err(Error::Usage(
                "removing cannot be undone, and there is no terminal to confirm it; use --yes".to_owned(),
            ));
        }
        let mut page = Page::default();
        planned.text(&mut page);
        if !confirm::confirmed(format!("{}Remove permanently?", page.as_str())).await? {
            return Err(Error::Usage("nothing was removed".to_owned()));
        }
        request.confirmed = planned.removed;
    }
    let (confirmed, mut bar) = (RemoveRequest { plan: false, ..request }, Bar::saying("removing"));
    let removal = client.remove_with_progress(confirmed, |progress| bar.show(&progress)).await?;
    drop(bar);
    output.report(&removal)?;
    Ok(Outcome::Done)
}

impl Report for Removal {
    fn text(&self, page: &mut Page) {
        match self.record.as_str() {
            "" => page.title("to be removed:", ""),
            _ => page.verdict(true, "removed", &checkpoint::place(self.checkpoint.as_ref())),
        }
        for title in &self.removed {
            page.line(&format!("  {title}"));
        }
        page.facts([("record", &self.record)]);
    }

    fn json(&self) -> Value {
        let mut document = json!({
            "removed": self.removed,
            "record": crate::output::number::text_or_null(&self.record),
        });
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}
