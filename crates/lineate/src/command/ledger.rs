//! `lineate ledger`.

use std::{io::Write, path::PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use lineate_client::{
    Client,
    v1::{Checkpoint, ExtensionProof, InclusionProof, ReplaceKeyReply, SignedHead},
};
use lineate_evidence::create_key;
use serde_json::{Value, json};

use super::{Outcome, diff};
use crate::{
    error::Error,
    output::{Output, Page, Report, checkpoint, failure, file::OutputFile},
};

const KEY_EXAMPLES: &str = "\
Examples:
  lineate ledger new-key keys/lineate.pem
  lineate serve --data-dir store --signing-key keys/lineate.pem
  LINEATE_SIGNING_KEY=keys/lineate.pem lineate --data-dir store ledger checkpoint

Keep the key outside of the data directory and its backups. The directory of the key also gets the last signed checkpoint, by \
which a server notices that its store is an older copy.";

const PROVE_EXAMPLES: &str = "\
Examples:
  lineate ledger prove model:late@v2 > late.tlog-proof     the record was there, and is unchanged
  lineate ledger prove model:late@v2 --receipt late.cose   the same as a COSE receipt
  lineate ledger prove --since 17                          nothing was changed or removed since then

The proofs are those of other transparency logs (C2SP), and can be checked without lineate.";

const REPLACE_EXAMPLES: &str = "\
Examples:
  lineate serve --data-dir store --signing-key new.pem --signing-key old.pem
  lineate ledger replace-key

The first key of the server signs from then on. The old key signs the change, so auditors who trust it can trust the new one. In a \
cluster, every node needs both keys first.";

const UNSIGNED: &str = "the store signs no checkpoints yet; see `lineate ledger new-key --help`";

/// Sign the ledger, and prove what is in it
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the head of the ledger, signed
    Checkpoint,
    /// Prove that a record is in the ledger, or that nothing was removed from it
    Prove(Prove),
    /// Make a key that signs checkpoints
    NewKey(NewKey),
    /// Replace the signing key
    ReplaceKey(ReplaceKey),
}

/// Proves that a record is in the ledger, or that nothing was removed from it
#[derive(Debug, Args)]
#[command(after_help = PROVE_EXAMPLES, group = ArgGroup::new("what").args(["node", "since"]).required(true))]
pub(crate) struct Prove {
    /// KIND:[PROJECT/]NAME[@vN] or b3:HEX
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// Prove that the ledger still begins with its first entries, this many
    #[arg(long, value_name = "SIZE")]
    since: Option<u64>,
    /// Also write the proof of the record to this file, as a COSE receipt
    #[arg(long, value_name = "FILE", requires = "node")]
    receipt: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(long, requires = "receipt")]
    force: bool,
}

/// Makes an Ed25519 key in a new file
#[derive(Debug, Args)]
#[command(after_help = KEY_EXAMPLES)]
pub(crate) struct NewKey {
    /// The file, in PEM
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Makes the first key of the server the signing key
#[derive(Debug, Args)]
#[command(after_help = REPLACE_EXAMPLES)]
pub(crate) struct ReplaceKey {
    /// The old key is lost. Send the new one to everyone who checks the ledger
    #[arg(long)]
    lost: bool,
}

pub(crate) async fn run(command: Command, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    match command {
        Command::Checkpoint => {
            let head = client.signed_head().await?;
            if head.verifier.is_empty() {
                failure::warn(UNSIGNED, output.format());
            }
            output.report(&head)?;
        }
        Command::Prove(Prove { since: Some(size), .. }) => {
            output.report(&client.prove_extension(size).await?)?;
        }
        Command::Prove(arguments) => output.report(&prove(arguments, client).await?)?,
        Command::ReplaceKey(ReplaceKey { lost }) => output.report(&client.replace_key(lost).await?)?,
        // It needs no store.
        Command::NewKey(_) => {}
    }
    Ok(Outcome::Done)
}

async fn prove(arguments: Prove, client: &Client) -> Result<InclusionProof, Error> {
    let Prove { node, receipt, force, .. } = arguments;
    let file = receipt.map(|path| OutputFile::new(path, force));
    file.iter().try_for_each(|file| file.check_place(None))?;
    let proof = client.prove(&node.unwrap_or_default()).await?;
    if let Some(file) = file {
        if proof.receipt.is_empty() {
            return Err(Error::Usage(UNSIGNED.to_owned()));
        }
        file.write(|file| file.write_all(&proof.receipt))?;
    }
    Ok(proof)
}

pub(crate) fn run_new_key(arguments: NewKey, output: &mut Output) -> Result<Outcome, Error> {
    create_key(&arguments.file)?;
    output.report(&MadeKey { file: arguments.file })?;
    Ok(Outcome::Done)
}

struct MadeKey {
    file: PathBuf,
}

impl Report for MadeKey {
    fn text(&self, page: &mut Page) {
        let file = self.file.display();
        page.verdict(true, &format!("made a key in {file}"), "");
        page.note(&format!(
            "keep it out of backups of the store, and start the server with --signing-key {file}"
        ));
    }

    fn json(&self) -> Value {
        json!({"file": self.file.display().to_string()})
    }
}

impl Report for SignedHead {
    /// The checkpoint itself, so that it can be written to a file.
    fn text(&self, page: &mut Page) {
        self.note.lines().for_each(|line| page.line(line));
    }

    fn json(&self) -> Value {
        let verifier = Some(&self.verifier).filter(|verifier| !verifier.is_empty());
        at(json!({"checkpoint": self.note, "verifier": verifier}), self.checkpoint.as_ref())
    }
}

impl Report for InclusionProof {
    fn text(&self, page: &mut Page) {
        self.text.lines().for_each(|line| page.line(line));
    }

    fn json(&self) -> Value {
        let document = json!({
            "node": self.node.as_ref().map(diff::node),
            "record": hex::encode(&self.record),
            "entry": hex::encode(&self.entry),
            "index": self.index,
            "path": path(&self.path),
            "proof": self.text,
            "receipt": hex::encode(&self.receipt),
        });
        at(document, self.head.as_ref().and_then(|head| head.checkpoint.as_ref()))
    }
}

impl Report for ExtensionProof {
    fn text(&self, page: &mut Page) {
        self.text.lines().for_each(|line| page.line(line));
    }

    fn json(&self) -> Value {
        let document = json!({
            "old": self.old.as_ref().map(checkpoint::head),
            "path": path(&self.path),
            "proof": self.text,
        });
        at(document, self.head.as_ref().and_then(|head| head.checkpoint.as_ref()))
    }
}

impl Report for ReplaceKeyReply {
    fn text(&self, page: &mut Page) {
        page.verdict(true, "another key signs from now on", "");
        page.facts([("verifier", self.verifier.as_str()), ("record", self.record.as_str())]);
    }

    fn json(&self) -> Value {
        at(json!({"verifier": self.verifier, "record": self.record}), self.checkpoint.as_ref())
    }
}

fn path<Hash: AsRef<[u8]>>(path: &[Hash]) -> Vec<String> {
    path.iter().map(|hash| hex::encode(hash.as_ref())).collect()
}

fn at(mut document: Value, place: Option<&Checkpoint>) -> Value {
    checkpoint::put(&mut document, place);
    document
}
