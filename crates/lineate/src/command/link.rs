//! `lineate link`.

use clap::{Args, ValueEnum};
use lineate_client::{
    Client,
    v1::{Link, LinkRequest, link_request::ColumnLink},
};
use serde_json::{Value, json};

use super::{Outcome, diff, foreign_metadata::ForeignArguments, model::pair};
use crate::{
    error::Error,
    output::{Output, Page, Report, checkpoint},
};

const EXAMPLES: &str = "\
Examples:
  lineate link model:late@v2 model:base@v1                  v2 was derived from another model
  lineate link dataset:delays load:l3 --column delay=dep_delay --certainty verified
  lineate link run:train@v1 dataset:delays@v1 --role used

`lineate trace` follows links and marks them, and `lineate diff` follows them too. They are not part of what the id of a record \
proves, so `lineate verify` ignores them.";

/// Records that one node came from another, if that was learned later
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The later node: KIND:[PROJECT/]NAME[@vN] or b3:HEX
    #[arg(value_name = "FROM")]
    from: String,
    /// The node that it came from
    #[arg(value_name = "TO")]
    to: String,
    /// was_derived_from, used, was_generated_by, generated, was_revision_of, had_member, had_plan, specialization_of or about
    #[arg(long, value_name = "WORD", default_value = "was_derived_from")]
    role: String,
    /// A column of FROM and the column of TO that it was made from; can be repeated
    #[arg(long = "column", value_name = "COLUMN=SOURCE", value_parser = pair)]
    columns: Vec<(String, String)>,
    /// Whether it is claimed, was verified against the data, or was inferred from other records
    #[arg(long, value_name = "WORD", default_value = "claimed")]
    certainty: Certainty,
    #[command(flatten)]
    foreign: ForeignArguments,
}

/// The certainty of a link.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Certainty {
    Claimed,
    Verified,
    Inferred,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { from, to, role, columns, certainty, foreign } = arguments;
    let certainty = match certainty {
        Certainty::Claimed => "claimed",
        Certainty::Verified => "verified",
        Certainty::Inferred => "inferred",
    };
    let columns = columns.into_iter().map(|(column, source)| ColumnLink { column, source });
    let request = LinkRequest {
        from,
        role,
        to,
        columns: columns.collect(),
        certainty: certainty.to_owned(),
        foreign: foreign.read()?,
        position: None,
    };
    output.report(&client.link(request).await?)?;
    Ok(Outcome::Done)
}

impl Report for Link {
    fn text(&self, page: &mut Page) {
        let title = |node: &Option<lineate_client::v1::Node>| {
            node.as_ref().map(|node| node.title.clone()).unwrap_or_default()
        };
        let role = self.role.replace('_', " ");
        page.verdict(true, &format!("{} {role} {}", title(&self.from), title(&self.to)), "");
        page.facts([("record", self.record.clone())]);
        page.note(&checkpoint::place(self.checkpoint.as_ref()));
    }

    fn json(&self) -> Value {
        let mut document = json!({
            "from": self.from.as_ref().map(diff::node),
            "role": self.role,
            "to": self.to.as_ref().map(diff::node),
            "record": self.record,
        });
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}
