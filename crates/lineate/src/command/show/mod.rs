//! `lineate show`: what is defined, and what is recorded of any node.

mod definition;
mod definition_json;
mod document;
mod fields;
mod named_hashes;
mod node;
mod run;

use clap::Args;
use lineate_client::Client;

use self::{
    document::{Described, Listing},
    node::Shown,
};
use super::Outcome;
use crate::{
    error::Error,
    output::{Format, Output, yaml},
};

pub(super) use fields::first_line;

const EXAMPLES: &str = "\
Examples:
  lineate show                          all definitions
  lineate show view:weather             keys, times, features, owner, record
  lineate show service:delay_model@v2   its request columns and where each feature comes from
  lineate show --format yaml            the project as a definition file
  lineate show model:late               its run, code, parameters, metrics and alias history
  lineate show load:l7                  the files it read and the segments it wrote
  lineate show b3:6437b3ac3846…         any record, by its id

`--format yaml` exports an entity, a view, a service or a project. Applying the export changes nothing.";

/// Shows definitions, or the record of one node
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// view:, service: or entity:[PROJECT/]NAME[@vN], project:NAME, or any other node [default: all definitions]
    #[arg(value_name = "NODE")]
    node: Option<String>,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    // Without a node, it is about the project of the client, which an empty name stands for.
    let node = arguments.node.as_deref().unwrap_or("project:");
    match (node.strip_prefix("project:"), output.format()) {
        (Some(project), Format::Yaml) => print_yaml(&client.export_project(project).await?, output)?,
        (Some(project), _) => output.report(&Listing::new(client.list_definitions(project).await?)?)?,
        (None, Format::Yaml) if is_definition(node) => {
            print_yaml(&client.describe(node).await?.document, output)?;
        }
        (None, _) if is_definition(node) => output.report(&Described::new(client.describe(node).await?)?)?,
        (None, Format::Yaml) => {
            return Err(Error::Usage(format!(
                "--format yaml exports an entity, a view, a service or a project; show `{node}` as text or json"
            )));
        }
        (None, _) => {
            let mut shown = Shown::new(client.show_node(node).await?)?;
            if let Some(model) = shown.model_with_gates() {
                shown.gates = client.show_model(model).await?.gates;
            }
            output.report(&shown)?;
        }
    }
    Ok(Outcome::Done)
}

fn print_yaml(document: &str, output: &mut Output) -> Result<(), Error> {
    output.text(&yaml::definition_file(&document::parse(document)?))
}

fn is_definition(node: &str) -> bool {
    ["view:", "service:", "entity:"].iter().any(|kind| node.starts_with(kind))
}
