//! `lineate evidence`.

use std::{io::Write, path::PathBuf};

use clap::Args;
use lineate_client::Client;
use lineate_evidence::archive::{self, File};
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{Output, Page, Report, file::OutputFile, number, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate evidence model:late@v2 --output late.zip
  lineate evidence dataset:trips@v1 --output trips.zip --without-texts

index.html in the archive shows what the node was made from and who approved it, and checks all proofs, without network. \
verify.py checks them again. Its metadata can be personal data, and cannot be erased in archives that were given away.";
pub(super) const NOT_SIGNED: &str =
    "  not signed: it does not prove which store made it; see `lineate ledger new-key --help`";

/// Writes an archive for an auditor, with proofs for everything that a node was made from
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// KIND:[PROJECT/]NAME[@vN] or b3:HEX
    #[arg(value_name = "NODE")]
    node: String,
    /// The archive (.zip), as a file or a URL
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Leave out all texts that can be erased, such as owners, paths and parameters
    #[arg(long)]
    without_texts: bool,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { node, output: path, force, without_texts } = arguments;
    let file = OutputFile::new(path.clone(), force);
    file.check_place(None)?;
    let files = {
        let mut bar = Bar::saying("collecting");
        completed(client.folded_evidence(&node, without_texts, |progress| bar.show(&progress)).await?)
    };
    let removed_at_us = client.show_node(&node).await?.removed_at_us;
    let bytes = file.write(|part| part.write_all(&archive::zipped(&files)?))?;
    output.report(&Written { node, path, bytes, is_signed: is_signed(&files), removed_at_us })?;
    Ok(Outcome::Done)
}

pub(super) fn is_signed(files: &[File]) -> bool {
    // The signatures of a checkpoint follow an empty line.
    files.iter().any(|file| file.name == "checkpoint.txt" && !file.content.ends_with(b"\n\n"))
}

/// Returns all files of the archive for a node, with every load. Shows a progress bar meanwhile.
pub(super) async fn collect(client: &Client, node: &str, without_texts: bool) -> Result<Vec<File>, Error> {
    let mut bar = Bar::saying("collecting");
    let collected = client.evidence(node, without_texts, |progress| bar.show(&progress)).await?;
    Ok(completed(collected))
}

fn completed(collected: Vec<(String, Vec<u8>)>) -> Vec<File> {
    archive::complete(collected.into_iter().map(|(name, content)| File { name, content }).collect())
}

struct Written {
    node: String,
    path: PathBuf,
    bytes: u64,
    is_signed: bool,
    removed_at_us: Option<i64>,
}

impl Report for Written {
    fn text(&self, page: &mut Page) {
        let title = format!("evidence for {} in {}", self.node, self.path.display());
        page.verdict(true, &title, &number::bytes(self.bytes));
        page.facts(self.removed_at_us.map(|time| ("removed", number::time(time))));
        if !self.is_signed {
            page.line(NOT_SIGNED);
        }
        page.note("open index.html in it with a browser");
    }

    fn json(&self) -> Value {
        json!({
            "node": self.node,
            "file": self.path.display().to_string(),
            "bytes": self.bytes,
            "signed": self.is_signed,
            "removed": self.removed_at_us.map(number::time),
        })
    }
}
