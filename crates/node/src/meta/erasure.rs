//! Permanently erases texts. Their blobs are rewritten without them, and one command records the erasure and references
//! the new blobs instead of the old ones. All ids and proofs remain valid.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::Record;
use lineate_replica::{Replica, blobs::RewriteOutcome, system};
use lineate_state::{
    Refusal,
    command::{Command, Erase, Reply, RewrittenBlob, TextBlob},
    meta::Text,
};
use lineate_storage::blob::Lease;
use lineate_types::{Hash, NodeRef, Requester, SessionPosition};

use super::access::revoke_erased;
use crate::{Error, Result};

/// Texts that are erased only if they are explicitly selected. All records of a principal share its name, and without
/// hashes data cannot be verified any more.
const ONLY_BY_WORD: [&str; 3] = ["principal", "hashes", "file_list"];

/// Texts of a node that were or would be erased.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Erased {
    /// The node.
    pub node: Hash,
    /// The texts.
    pub texts: Vec<ErasedText>,
    /// The records of the erasure. Empty if all texts were already erased, or if nothing was done.
    pub records: Vec<Hash>,
}

/// A text that was or would be erased.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErasedText {
    /// The text.
    pub text: Text,
    /// Whether it was already erased before.
    pub before: bool,
}

impl Erased {
    /// The commitments to the texts that were not erased before.
    fn fresh(&self) -> BTreeSet<Hash> {
        self.texts.iter().filter(|text| !text.before).map(|text| text.text.commitment.0).collect()
    }
}

/// Returns the texts that [`erase`] would erase. `what` selects texts by type: `owner`, `path`, `code`, `parameter`,
/// `principal`, `hashes`. If it is empty, all texts except principals and hashes of data are selected.
///
/// # Errors
/// Returns an error if the node does not exist, or has no text of a selected type, or if one is the name of a caller with access.
pub(crate) fn erasable(replica: &Replica, wanted: &NodeRef, what: &[String]) -> Result<Erased> {
    let meta = replica.meta();
    let node = meta.resolve(wanted)?;
    let texts = meta.texts_of(&node.id)?;
    let known: BTreeSet<String> = texts.iter().map(|text| text.what.clone()).collect();
    let known = known.into_iter().collect::<Vec<_>>().join(", ");
    let has = if known.is_empty() { "it has none".to_owned() } else { format!("it has {known}") };
    if let Some(missing) = what.iter().find(|word| !texts.iter().any(|text| text.what == **word)) {
        return Err(Error::NotFound(format!("{} has no text `{missing}`; {has}", node.title())));
    }
    let is_asked_for = |text: &Text| match what {
        [] => !ONLY_BY_WORD.contains(&text.what.as_str()),
        words => words.contains(&text.what),
    };
    let texts: Vec<ErasedText> = texts
        .into_iter()
        .filter(is_asked_for)
        .map(|text| ErasedText { before: meta.ledger().erased().contains(&text.commitment), text })
        .collect();
    if texts.is_empty() {
        let title = node.title();
        return Err(Error::NotFound(format!(
            "{title}: {has}, which must be selected explicitly, for example with `--what principal`"
        )));
    }
    let erased = Erased { node: node.id, texts, records: Vec::new() };
    meta.check_without_access(&erased.fresh())?;
    Ok(erased)
}

/// Erases texts of a node and records the erasure. All ids and proofs remain valid.
///
/// # Errors
/// Returns the errors of [`erasable`], or an error if a write fails. Texts whose erasure was recorded before that
/// remain erased.
pub(crate) async fn erase(
    replica: &Replica,
    requester: &Requester,
    wanted: &NodeRef,
    what: &[String],
    order: Option<&str>,
) -> Result<Erased> {
    let mut erased = erasable(replica, wanted, what)?;
    // Checked after looking up the texts. If this same request was applied in the meantime, none are left to erase.
    let earlier =
        replica.answer_if_repeated(requester, |reply| matches!(reply, Reply::Erased { .. })).await?;
    match earlier.map(|answered| answered.reply) {
        Some(Reply::Erased { record: Some(record) }) => return erased_by(replica, record, what),
        Some(_) => return Ok(erased),
        None => {}
    }
    // Looked up once, because principals may erase their own name. All commands must come from the same agent.
    let agent = replica.commands.agent(&requester.principal).await?;
    let in_order: Vec<Hash> = erased.fresh().into_iter().collect();
    let mut chunks = in_order.chunks(TEXTS_AT_ONCE).peekable();
    while let Some(texts) = chunks.next() {
        let texts: BTreeSet<Hash> = texts.iter().copied().collect();
        let command = |rewritten, order| {
            Command::Erase(Erase { about: erased.node, texts: texts.clone(), rewritten, order })
        };
        // Only the last command has the position of the request. If the work is interrupted before it, a retry erases
        // the rest.
        let position = requester.position.filter(|_| chunks.peek().is_none());
        let others = OtherBlobs::default();
        match erase_from_blobs(replica, agent, position, &texts, order, &others, command).await? {
            Reply::Erased { record } => erased.records.extend(record),
            other => return Err(Error::Internal(format!("unexpected reply {other:?}"))),
        }
        replica.commands.forget_agents(&texts);
    }
    Ok(erased)
}

/// Returns the result of a repeated request. If it had several records, only the texts of the last one are included.
///
/// # Errors
/// Returns an error if the record does not exist.
fn erased_by(replica: &Replica, record: Hash, what: &[String]) -> Result<Erased> {
    let Some(Record::Erasure(erasure)) = replica.meta().ledger().record(&record)? else {
        return Err(Error::Internal(format!("erasure {record} is not in the ledger")));
    };
    let mut erased = erasable(replica, &NodeRef::Id(erasure.about), what)?;
    // Texts that were added later are not part of the erasure.
    erased.texts.retain(|text| text.before);
    for text in &mut erased.texts {
        text.before = !erasure.texts.contains(&text.text.commitment);
    }
    erased.records.push(record);
    Ok(erased)
}

/// The reason that is recorded for texts and rows that are erased again.
pub(crate) const ERASED_BEFORE: &str = "erased before this store was restored from a backup";

/// Erases the texts of a restored store that were erased after the restored state. Others in `listed` are skipped. Returns how many texts
/// were erased.
///
/// # Errors
/// Returns an error if no record has one of these texts yet, or if a write fails. Texts whose erasure was recorded before that remain
/// erased.
pub(crate) async fn erase_again(replica: &Replica, listed: &BTreeSet<Hash>) -> Result<usize> {
    let by_record = records_of(replica, listed)?;
    if by_record.is_empty() {
        return Ok(0);
    }
    let agent = replica.commands.agent(&system()).await?;
    let mut count = 0;
    for (about, texts) in by_record {
        // Its access was revoked later. That must happen before its name can be erased.
        let has_access = replica.meta().callers().contains_key(&about);
        if has_access {
            revoke_erased(replica, about).await?;
        }
        for texts in texts.chunks(TEXTS_AT_ONCE) {
            let texts: BTreeSet<Hash> = texts.iter().copied().collect();
            let command =
                |rewritten, order| Command::Erase(Erase { about, texts: texts.clone(), rewritten, order });
            let (order, others) = (Some(ERASED_BEFORE), OtherBlobs::default());
            erase_from_blobs(replica, agent, None, &texts, order, &others, command).await?;
            replica.commands.forget_agents(&texts);
            count += texts.len();
        }
    }
    Ok(count)
}

/// The listed texts that this store has, by a record that commits to them. The name of an agent belongs to the agent.
fn records_of(replica: &Replica, listed: &BTreeSet<Hash>) -> Result<BTreeMap<Hash, Vec<Hash>>> {
    let meta = replica.meta();
    let ledger = meta.ledger();
    let is_agent = |text: &Hash| ledger.graph().node(*text).is_some_and(|node| node.kind.is_none());
    let mut present: Vec<Hash> = Vec::new();
    for text in listed {
        present.extend(meta.texts().blob_of(text)?.map(|_| *text));
    }
    let (agents, mut others): (BTreeSet<Hash>, BTreeSet<Hash>) = present.into_iter().partition(is_agent);
    let mut by_record: BTreeMap<Hash, Vec<Hash>> =
        agents.into_iter().map(|agent| (agent, vec![agent])).collect();
    for entry in ledger.entries() {
        if others.is_empty() {
            break;
        }
        for text in ledger.record_of(&entry)?.commitments() {
            if others.remove(&text.0) {
                by_record.entry(entry.record).or_default().push(text.0);
            }
        }
    }
    match others.first() {
        None => Ok(by_record),
        Some(text) => Err(Error::Invalid(format!(
            "text {text} was erased later, but no record has it yet at this time; restore a later time"
        ))),
    }
}

/// Removes texts that no record references. They belong to commands that were rejected or never committed, and share a
/// blob with other texts. They must not stay, because no request could name them to erase them. Removing them relies on
/// the log being the newest one, which its high-water mark shows.
///
/// # Errors
/// Returns an error if a write fails.
pub(crate) async fn forget_unnamed_texts(replica: &Replica) -> Result<()> {
    if replica.meta().texts().with_unreferenced().next().is_none() {
        return Ok(());
    }
    let agent = replica.commands.agent(&system()).await?;
    let command = |rewritten, _| Command::PruneTexts(rewritten);
    let (texts, others) = (BTreeSet::new(), OtherBlobs::default());
    erase_from_blobs(replica, agent, None, &texts, None, &others, command).await.map(drop)
}

/// The maximum number of texts that one command erases.
const TEXTS_AT_ONCE: usize = 4_096;
/// How often blobs are rewritten before giving up, if other texts are added to them in the meantime.
const ATTEMPTS: usize = 3;
/// The maximum number of blobs that are rewritten at a time to remove unreferenced texts.
const BLOBS_AT_ONCE: usize = 256;

/// Blobs whose references a command changes, besides those that are rewritten.
#[derive(Debug, Default)]
pub(crate) struct OtherBlobs {
    /// Those that it refers to. A lease of the caller keeps them.
    pub(crate) named: BTreeSet<Hash>,
    /// Those that it stops referring to.
    pub(crate) dropped: BTreeSet<Hash>,
    /// The one among `named` with the new texts of a command that has no order.
    pub(crate) texts: Option<TextBlob>,
}

/// Rewrites all blobs that contain texts in `erased`, without these and without unreferenced texts. Then proposes the
/// command that references the new blobs. Before it returns, the old blobs are deleted. If a reader still uses them or
/// deleting fails, that happens later. After a crash, either the old or the new blobs are referenced, and the next
/// start deletes the others.
pub(crate) async fn erase_from_blobs(
    replica: &Replica,
    agent: Hash,
    position: Option<SessionPosition>,
    erased: &BTreeSet<Hash>,
    order: Option<&str>,
    others: &OtherBlobs,
    command: impl Fn(Vec<RewrittenBlob>, Option<Hash>) -> Command,
) -> Result<Reply> {
    let mut attempt = 1;
    loop {
        let blocking = replica.commands.texts().block_new_texts().await;
        let lease = replica.blobs.lease();
        let (writing, erasing, target) = (replica.clone(), erased.clone(), lease.clone());
        let (order, named) = (order.map(ToOwned::to_owned), others.named.clone());
        let written = tokio::task::spawn_blocking(move || {
            // If the command is refused, only this lease ends.
            named.into_iter().try_for_each(|blob| target.hold(blob))?;
            let order = order.map(|order| writing.commands.texts().store_alone(&target, order.as_bytes()));
            Ok::<_, Error>((rewrite_blobs(&writing, &erasing, &target)?, order.transpose()?.unzip()))
        });
        let (rewritten, (order, texts)) = written.await??;
        if rewritten.is_empty() && erased.is_empty() && others.dropped.is_empty() {
            return Ok(Reply::Done);
        }
        let old: Vec<Hash> = rewritten.iter().map(|rewritten| rewritten.blob).collect();
        let garbage: Vec<_> = old.iter().chain(&others.dropped).copied().collect();
        let retired = replica.blobs.retire(garbage).await?;
        let (command, texts) = (command(rewritten, order), texts.or(others.texts));
        let answered = replica.commands.propose_naming(&lease, agent, position, command, texts).await;
        retired.release(&answered);
        drop(blocking);
        match answered {
            Err(Error::Refused(Refusal::TextsChanged)) if attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(error),
            Ok(answered) => {
                replica.commands.texts().forget(&old);
                if let Err(error) = replica.remove_garbage().await {
                    tracing::warn!(%error, "failed to remove the old blobs of erased texts, will retry");
                }
                return Ok(answered.reply);
            }
        }
    }
}

fn rewrite_blobs(replica: &Replica, erased: &BTreeSet<Hash>, lease: &Lease) -> Result<Vec<RewrittenBlob>> {
    let mut blobs: BTreeMap<Hash, BTreeSet<Hash>> = BTreeMap::new();
    {
        let meta = replica.meta();
        let texts = meta.texts();
        let mut affected: BTreeSet<Hash> = texts.with_unreferenced().copied().take(BLOBS_AT_ONCE).collect();
        for text in erased {
            affected.extend(texts.blob_of(text)?);
        }
        for blob in affected {
            if let Some(referenced) = texts.referenced_in(&blob)? {
                blobs.insert(blob, referenced.into_iter().collect());
            }
        }
    }
    let mut rewritten = Vec::new();
    for (blob, named) in blobs {
        let keep = named.difference(erased).copied().collect();
        let replacement =
            match replica.commands.texts().rewrite(lease, &blob, &keep, !named.is_disjoint(erased))? {
                RewriteOutcome::Unchanged => continue,
                RewriteOutcome::Empty => None,
                RewriteOutcome::Replaced(by) => Some(by),
            };
        let referenced = u32::try_from(named.len()).expect("invariant: a blob holds less than 2^32 texts");
        rewritten.push(RewrittenBlob { blob, referenced, replacement });
    }
    Ok(rewritten)
}
