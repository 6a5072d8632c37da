//! `lineate search`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{SearchReply, SearchRequest, search_reply::Hit},
};
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{
        Output, Page, Report, number,
        table::{Side, Table},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate search velocity                  whatever has it in its name, description, tags or owner
  lineate search payments amount           both words must occur; a feature also has those of its view
  lineate search team=risk --kind view     views with a tag
  lineate search --kind model              all models, with their aliases

Training sets are found by their name and service, and models by their name and aliases.
In SQL, system.views, system.features and system.services have owners, descriptions and tags, and system.model_metrics \
has the metrics of models.";

/// The characters of a description that fit into a line.
const DESCRIPTION_CHARACTERS: usize = 60;

/// Finds views, features, services, training sets and models by name, description, tag and owner
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Words or parts of words, in any case; none finds everything
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    /// Only results of this kind
    #[arg(long, value_name = "KIND", value_parser = ["view", "feature", "service", "dataset", "model"])]
    kind: Option<String>,
    /// The most results
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { words, kind, limit } = arguments;
    let kind = kind.unwrap_or_default();
    let request =
        SearchRequest { text: words.join(" "), kind: kind.clone(), limit, ..SearchRequest::default() };
    let SearchReply { hits, counts } = client.search(request).await?;
    let wanted = counts.iter().filter(|(of, _)| kind.is_empty() || **of == kind);
    output.report(&Results { hits, total: wanted.map(|(_, count)| u64::from(*count)).sum() })?;
    Ok(Outcome::Done)
}

struct Results {
    hits: Vec<Hit>,
    total: u64,
}

impl Report for Results {
    fn text(&self, page: &mut Page) {
        if self.hits.is_empty() {
            page.line("nothing has all these words; try fewer, or a part of one");
            return;
        }
        let mut table =
            Table::new(["KIND", "NAME", "IN SHORT", "OWNER", "DESCRIPTION"].map(|title| (title, Side::Left)));
        for hit in &self.hits {
            let (_, reference) = hit.node.split_once(':').unwrap_or_default();
            let name = if hit.kind == "feature" {
                format!("{reference}.{}", hit.name)
            } else {
                reference.to_owned()
            };
            let line = hit.description.lines().next().unwrap_or_default();
            let mut description: String = line.chars().take(DESCRIPTION_CHARACTERS).collect();
            description.extend((description.len() < hit.description.trim_end().len()).then_some('…'));
            table.row([hit.kind.clone(), name, hit.summary.clone(), hit.owner.clone(), description]);
        }
        page.table(&table);
        if self.total > self.hits.len() as u64 {
            let (shown, total) = (self.hits.len(), number::count(self.total));
            page.note(&format!("these are {shown} of {total}; add a word, --kind or --limit"));
        }
    }

    fn json(&self) -> Value {
        let hit = |hit: &Hit| {
            json!({
                "kind": hit.kind,
                "project": hit.project,
                "name": hit.name,
                "node": hit.node,
                "summary": hit.summary,
                "description": number::text_or_null(&hit.description),
                "owner": number::text_or_null(&hit.owner),
                "tags": hit.tags,
            })
        };
        json!({"results": self.hits.iter().map(hit).collect::<Vec<_>>(), "total": self.total})
    }
}
