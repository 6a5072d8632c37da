//! The ledger as a log that others can check.

mod checkpoint;
pub mod evidence;
pub mod tiles;

use bytes::Bytes;
use lineate_evidence::{SignedCheckpoint, proof_text};
use lineate_ledger::{Entry, merkle::TreeHash};
use lineate_proto::v1::{ExtensionProof, InclusionProof, ReplaceKeyReply, ReplaceKeyRequest, SignedHead};
use lineate_types::NodeRef;

use crate::{
    App, Error, Result, blocking, lineage,
    messages::{self, parse},
};
use checkpoint::ChosenKey;

/// The newest checkpoint, signed if the store has a key.
///
/// # Errors
/// It contradicts a head that was signed before, or it cannot be signed.
pub async fn sign(app: &App) -> Result<SignedHead> {
    Ok(head(&app.signed_checkpoint().await?))
}

/// Proves that the ledger began with its first `old_size` entries.
///
/// # Errors
/// It is shorter, or as [`sign`].
pub async fn extend(app: &App, old_size: u64) -> Result<ExtensionProof> {
    extension(app, old_size, &app.signed_checkpoint().await?)
}

/// Proves that the record of a node is in the ledger.
///
/// # Errors
/// The node does not exist, or the caller lacks the role in its project.
pub async fn prove(app: App, node: &str) -> Result<InclusionProof> {
    let wanted = app.own_node(&parse::node(node)?)?;
    // Found first, so that the checkpoint covers it.
    let entry = entry(&app, &wanted)?;
    let signed = app.signed_checkpoint().await?;
    blocking(move || inclusion(&app, &entry, &signed)).await
}

/// Makes the first key of this server the signing key.
///
/// # Errors
/// This server has no key, or not the old one.
pub async fn replace_key(app: &App, request: ReplaceKeyRequest) -> Result<ReplaceKeyReply> {
    let ReplaceKeyRequest { lost, position } = request;
    let requester = parse::requester(app.principal(), position)?;
    let ChosenKey { verifier, record } = app.replace_key(requester, lost).await?;
    Ok(ReplaceKeyReply {
        verifier: verifier.to_string(),
        record: record.to_string(),
        checkpoint: Some(messages::newest_checkpoint(app.node().meta().read().ledger())),
    })
}

/// A signed checkpoint as a message.
fn head(signed: &SignedCheckpoint) -> SignedHead {
    let SignedCheckpoint { checkpoint, note, verifier } = signed;
    SignedHead {
        checkpoint: Some(messages::checkpoint(checkpoint.size, checkpoint.root)),
        note: note.clone(),
        verifier: verifier.as_ref().map(ToString::to_string).unwrap_or_default(),
    }
}

/// The entry of a node.
///
/// # Errors
/// The node does not exist, or is an agent.
pub(super) fn entry(app: &App, wanted: &NodeRef) -> Result<Entry> {
    let meta = app.node().meta().read();
    let node = meta.resolve(wanted)?;
    meta.ledger().entry(&node.id).ok_or_else(|| {
        Error::Invalid(format!("{} has no record of its own; prove one that it is in", node.title()))
    })
}

fn inclusion(app: &App, entry: &Entry, signed: &SignedCheckpoint) -> Result<InclusionProof> {
    let tree_size = signed.checkpoint.size;
    let proof = app.node().meta().read().ledger().tree().prove_inclusion(entry.seq, tree_size)?;
    // Without the lock: a program may have to sign.
    let receipt = app.signer().receipt(signed, &proof, &entry.record.to_string())?;
    let note = lineage::note(app, entry.record);
    let meta = app.node().meta().read();
    let ledger = meta.ledger();
    let encoded = entry.encode();
    Ok(InclusionProof {
        node: ledger.graph().node(entry.record).map(|node| lineage::message(&node, note)),
        record: ledger.record(&entry.record)?.map(|record| record.encode()).unwrap_or_default().into(),
        text: proof_text::inclusion(&encoded, &proof, &signed.note),
        entry: encoded.into(),
        index: entry.seq,
        path: proof.path.iter().map(raw).collect(),
        head: Some(head(signed)),
        receipt: receipt.unwrap_or_default().into(),
    })
}

fn extension(app: &App, old_size: u64, signed: &SignedCheckpoint) -> Result<ExtensionProof> {
    let meta = app.node().meta().read();
    let tree = meta.ledger().tree();
    let proof = tree.prove_consistency(old_size, signed.checkpoint.size)?;
    Ok(ExtensionProof {
        old: Some(messages::checkpoint(old_size, tree.root_at(old_size)?)),
        path: proof.path.iter().map(raw).collect(),
        text: proof_text::extension(&proof, &signed.note),
        head: Some(head(signed)),
    })
}

fn raw(hash: &TreeHash) -> Bytes {
    hash.as_bytes().to_vec().into()
}
