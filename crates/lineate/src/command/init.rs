//! `lineate init`.

use std::{env, path::PathBuf};

use clap::Args;
use lineate_server::{Embedded, Opened};
use lineate_types::limits;
use serde_json::{Value, json};

use super::{CREATING, Outcome};
use crate::{
    cli::Global,
    error::Error,
    output::{Format, Output, Page, Report, failure, progress},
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
    /// Has no effect; accepted for scripts of format 2
    #[arg(long, value_name = "N", hide = true, value_parser = clap::value_parser!(u16).range(1..=i64::from(limits::BUCKETS)))]
    shards: Option<u16>,
}

pub(crate) async fn run(
    arguments: Arguments,
    global: &Global,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let directory = super::required_directory(global, "init")?;
    if arguments.shards.is_some() {
        warn_of_shards("--shards", output.format());
    }
    let mut signing = signing::from_environment(&|name| env::var(name).ok());
    if let Some(key) = arguments.signing_key {
        signing.keys = vec![key];
    }
    let opening = Embedded::open(directory.clone(), true, &signing, None, None, progress::advance);
    let embedded = progress::patiently(CREATING, opening).await?;
    let made = Made { directory, opened: embedded.opened().clone() };
    embedded.close().await?;
    output.report(&made)?;
    Ok(Outcome::Done)
}

/// Says that an option or a setting for the number of shards is ignored.
pub(super) fn warn_of_shards(what: &str, format: Format) {
    failure::warn(&format!("{what} has no effect: a store divides its rows by itself; leave it out"), format);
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
            // For scripts of format 2. All rows go through one log.
            "shards": 1,
        })
    }
}
