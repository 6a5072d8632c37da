//! `lineate cluster grow`.

use std::{io, path::PathBuf};

use clap::Args;
use lineate_server::grow_into_cluster;
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    cli::Global,
    command::required_directory,
    error::Error,
    output::{Output, Page, Report, progress},
};

const EXAMPLES: &str = "\
Examples:
  lineate cluster grow --data-dir /var/lib/lineate           stop its server first
  lineate serve --data-dir /var/lib/lineate --node 1 --nodes 1=10.0.0.1:7402,2=10.0.0.2:7402,3=10.0.0.3:7402
  lineate cluster replace 2                                  for each other node, started with an empty data directory

No data is copied, and the store keeps its id, its ledger, its tokens and its backups. Node 1 serves as soon as it runs, also while \
the others copy from it. From then on, only a server with the settings of a cluster opens the directory; the way back is a backup.";

/// Makes the store of a single server the first node of a cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Its number in the cluster
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    node: u16,
}

pub(crate) async fn run(
    Arguments { node }: Arguments,
    global: &Global,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let directory = required_directory(global, "cluster grow")?;
    let opened = directory.clone();
    let growing = tokio::task::spawn_blocking(move || grow_into_cluster(&opened, node));
    let grown = progress::patiently("reading the log", growing).await.map_err(io::Error::other)?;
    let (store_id, changed) = grown.map_err(lineate_server::Error::from)?;
    output.report(&Grown { directory, node, store_id: store_id.to_string(), changed })?;
    Ok(Outcome::Done)
}

struct Grown {
    directory: PathBuf,
    node: u16,
    store_id: String,
    changed: bool,
}

impl Report for Grown {
    fn text(&self, page: &mut Page) {
        let Self { directory, node, store_id, changed } = self;
        let when = if *changed { "now" } else { "already" };
        page.verdict(true, &format!("{} is node {node} of a cluster {when}", directory.display()), store_id);
        page.note(&format!(
            "start it with --node {node} and --nodes, and the others with empty directories; `lineate cluster replace` lets them in"
        ));
    }

    fn json(&self) -> Value {
        json!({
            "data_dir": self.directory.display().to_string(),
            "node": self.node,
            "store_id": self.store_id,
            "changed": self.changed,
        })
    }
}
