//! `lineate retire`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{RetireRequest, Retirement},
};
use serde_json::{Value, json};

use super::{Outcome, PLANNING, confirm};
use crate::{
    error::Error,
    output::{Output, Page, Report, checkpoint, number, progress},
};

const EXAMPLES: &str = "\
Examples:
  lineate retire service:delay_model@v1    one version
  lineate retire service:delay_model       all versions
  lineate retire view:weather@v1           all services that read the rows of this earlier version

Rows that are written to a view must fit each earlier version that a service reads. A retired service does not count, \
and holds no rows beyond their retention. It answers no lookups, not even about the past, and makes no training sets. \
Those that it has made stay with their models, and can be verified.

A service is not retired while a model that was trained with it has an alias. Retiring cannot be undone, but applying \
the definition again makes a new version.";

/// Stops old services, so that loads need not feed them; their training sets and models stay
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// service:[PROJECT/]NAME[@vN] or view:[PROJECT/]NAME@vN
    #[arg(value_name = "NODE")]
    node: String,
    /// Why; stored with the record of the retirement
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Only show what would be retired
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
    let Arguments { node, reason, plan, yes } = arguments;
    let mut request = RetireRequest { node, plan: true, reason, ..RetireRequest::default() };
    if !yes {
        let planned = progress::patiently(PLANNING, client.retire(request.clone())).await?;
        if plan {
            output.report(&planned)?;
            return Ok(Outcome::Done);
        }
        if !confirm::can_ask() {
            return Err(Error::Usage(
                "retiring cannot be undone, and there is no terminal to confirm it; use --yes".to_owned(),
            ));
        }
        let mut page = Page::default();
        planned.text(&mut page);
        if !confirm::confirmed(format!("{}Retire permanently?", page.as_str())).await? {
            return Err(Error::Usage("nothing was retired".to_owned()));
        }
        request.confirmed = planned.retired;
    }
    let retiring = client.retire(RetireRequest { plan: false, ..request });
    output.report(&progress::patiently("retiring", retiring).await?)?;
    Ok(Outcome::Done)
}

impl Report for Retirement {
    fn text(&self, page: &mut Page) {
        match self.record.as_str() {
            "" => page.title("to be retired:", ""),
            _ => page.verdict(true, "retired", &checkpoint::place(self.checkpoint.as_ref())),
        }
        for line in self.retired.iter().chain(&self.effects) {
            page.line(&format!("  {line}"));
        }
        page.note("training sets and models stay");
        page.facts([("record", &self.record)]);
    }

    fn json(&self) -> Value {
        let record = number::text_or_null(&self.record);
        let mut document = json!({"retired": self.retired, "effects": self.effects, "record": record});
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}
