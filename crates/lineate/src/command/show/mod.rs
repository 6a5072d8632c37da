//! `lineate show`: what is defined, and what is recorded of any node.

mod definition;
mod fields;
mod named_hashes;
mod node;
mod run;

use clap::Args;
use lineate_client::Client;

use self::node::Shown;
use super::Outcome;
use crate::{error::Error, output::Output};

pub(super) use fields::first_line;

const EXAMPLES: &str = "\
Examples:
  lineate show                          all definitions
  lineate show view:weather             keys, times, features, owner, record
  lineate show service:delay_model@v2   its request columns and where each feature comes from
  lineate show model:late               its run, code, parameters, metrics and alias history
  lineate show load:l7                  the files it read and the segments it wrote
  lineate show b3:6437b3ac3846…         any record, by its id";

/// Shows definitions, or the record of one node
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// view:, service: or entity:[PROJECT/]NAME[@vN], or any other node [default: all definitions]
    #[arg(value_name = "NODE")]
    node: Option<String>,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    match arguments.node {
        None => output.report(&client.list_definitions("").await?)?,
        Some(node) if is_definition(&node) => output.report(&client.describe(&node).await?)?,
        Some(node) => {
            let mut shown = Shown::new(client.show_node(&node).await?)?;
            if let Some(model) = shown.model_with_gates() {
                shown.gates = client.show_model(model).await?.gates;
            }
            output.report(&shown)?;
        }
    }
    Ok(Outcome::Done)
}

fn is_definition(node: &str) -> bool {
    ["view:", "service:", "entity:"].iter().any(|kind| node.starts_with(kind))
}
