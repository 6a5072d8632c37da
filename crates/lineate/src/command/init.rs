//! `lineate init`.

use std::{env, path::PathBuf};

use clap::Args;
use lineate_server::{Embedded, Opened};
use serde_json::{Value, json};

use super::{CREATING, Outcome};
use crate::{
    cli::Global,
    error::Error,
    output::{Output, Page, Report, progress},
    signing,
};

const EXAMPLES: &str = "\
Examples:
  lineate init --data-dir store
  lineate init --data-dir store --signing-key keys/lineate.pem

`apply` and `serve` also create the store if it does not exist. Other commands need an existing one.";

/// Creates a store in a directory
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Record this key as the one that signs checkpoints [env: LINEATE_SIGNING_KEY]
    #[arg(long, value_name = "FILE")]
    signing_key: Option<PathBuf>,
}

pub(crate) async fn run(
    arguments: Arguments,
    global: &Global,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let directory = super::required_directory(global, "init")?;
    let mut signing = signing::from_environment(&|name| env::var(name).ok());
    if let Some(key) = arguments.signing_key {
        signing.keys = vec![key];
    }
    let opening = Embedded::open(directory.clone(), true, &signing, None, None, progress::advance, None);
    let embedded = progress::patiently(CREATING, opening).await?;
    let made = Made { directory, opened: embedded.opened().clone() };
    embedded.close().await?;
    output.report(&made)?;
    Ok(Outcome::Done)
}

struct Made {
    directory: PathBuf,
    opened: Opened,
}

impl Report for Made {
    fn text(&self, page: &mut Page) {
        let verb = if self.opened.created { "created a store in" } else { "there is already a store in" };
        page.verdict(true, &format!("{verb} {}", self.directory.display()), "");
        page.facts([("store", self.opened.store_id.clone())]);
    }

    fn json(&self) -> Value {
        json!({
            "data_dir": self.directory.display().to_string(),
            "created": self.opened.created,
            "store_id": self.opened.store_id,
        })
    }
}
