//! `lineate approve`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{Approval, RecordedApproval},
};
use serde_json::{Value, json};

use super::{Outcome, diff};
use crate::{
    error::Error,
    output::{Output, Page, Report, checkpoint, failure, number},
};

const EXAMPLES: &str = "\
Examples:
  lineate approve model:late@v2 --note \"reviewed with the risk team\"
  lineate approve model:late@v2 --for production --note \"report 12\"
  lineate approve dataset:delays@v1
  lineate show model:late@v2                     lists its approvals";

/// Records your approval of a model, a training set or any other node. The approval is permanent, but its note can be
/// erased
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// KIND:[PROJECT/]NAME[@vN] or b3:HEX
    #[arg(value_name = "NODE")]
    node: String,
    /// Approve a model version for this alias, as a gate with `approvers` requires
    #[arg(long = "for", value_name = "ALIAS")]
    alias: Option<String>,
    /// A comment
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    note: String,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { node, alias, note } = arguments;
    let approval = match alias {
        Some(alias) => client.approve_for(&node, &alias, &note).await?,
        None => client.approve(&node, &note).await?,
    };
    output.report(&approval)?;
    if !approval.warning.is_empty() {
        failure::warn(&approval.warning, output.format());
    }
    Ok(Outcome::Done)
}

/// `approved` or `self-approved`.
pub(super) fn verb(approval: &RecordedApproval) -> &'static str {
    if approval.self_approved { "self-approved" } else { "approved" }
}

/// An approval as JSON.
pub(super) fn document(approval: &RecordedApproval) -> Value {
    json!({
        "record": approval.record,
        "principal": approval.principal,
        "commit_time": number::time_or_null(approval.commit_time_us),
        "alias": number::text_or_null(&approval.alias),
        "approvers": approval.approvers,
        "note": approval.note,
        "self_approved": approval.self_approved,
    })
}

impl Report for Approval {
    fn text(&self, page: &mut Page) {
        let title = self.node.as_ref().map(|node| node.title.as_str()).unwrap_or_default();
        let recorded = self.recorded.clone().unwrap_or_default();
        page.verdict(true, &format!("{} {title}", verb(&recorded)), "");
        let approvers = recorded.approvers.join(", ");
        page.facts([("for", recorded.alias), ("as", approvers), ("record", self.record.clone())]);
        page.note(&checkpoint::place(self.checkpoint.as_ref()));
    }

    fn json(&self) -> Value {
        let mut document = json!({
            "node": self.node.as_ref().map(diff::node),
            "record": self.record,
        });
        if let Some(recorded) = &self.recorded {
            document["alias"] = number::text_or_null(&recorded.alias);
            document["approvers"] = json!(recorded.approvers);
            document["self_approved"] = json!(recorded.self_approved);
        }
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}
