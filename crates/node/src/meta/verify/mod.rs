//! Checks a whole store: the Raft log, the stored state, and all ledger entries, records, blobs and texts.
//!
//! Files are read from the disk again, ignoring caches. Ledger entries and records are checked in memory. The log and
//! the stored state, from which the next start restores them, are checked separately. The node keeps running meanwhile.

pub(super) mod blob_users;

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Record,
    merkle::{Frontier, TreeHash},
};
use lineate_replica::{Cancellation, Replica, StoredFiles};
use lineate_storage::Error as StorageError;
use lineate_types::{ErrorKind, HasKind, Hash, PeerId};

use self::blob_users::{BlobUsers, made_with, users_of};
use super::records::ledger_entries::{LedgerEntry, ledger_entries};
use crate::{
    Error, Result,
    api::{Fault, OnProgress, Progress, StoreCheck},
};

/// The owner of each erasable text: the first record that commits to it. For an assertion, the record it is about.
type Committed = BTreeMap<Commitment, Hash>;

/// Reads all files of the store again, and compares their hashes with what references them. Checks the ledger up to its
/// current size. Returns the faults it finds in the result, not as errors.
///
/// # Errors
/// Returns an error if the caller disconnects, or if a spill file cannot be read, which is not a part of the store.
pub(crate) fn verify_store(
    replica: &Replica,
    peer: PeerId,
    files: &StoredFiles,
    cancellation: &Cancellation,
    progress: &OnProgress,
) -> Result<StoreCheck> {
    let (mut check, committed) = verify_ledger(replica, cancellation, progress)?;
    check.node = (peer != PeerId::LONE).then_some(peer.node());
    verify_files(files, &mut check, cancellation, progress)?;
    find_texts(replica, &mut check, &committed)?;
    verify_blobs(replica, &mut check, &committed, cancellation, progress)?;
    if let Err(error) = count_unnamed(replica, &mut check) {
        check.faults.push(unreadable("blobs", &error));
    }
    Ok(check)
}

/// Hashes the entries and records of the ledger. Returns the texts that they commit to.
fn verify_ledger(
    replica: &Replica,
    cancellation: &Cancellation,
    progress: &OnProgress,
) -> Result<(StoreCheck, Committed)> {
    let (entries, root, removed) = {
        let meta = replica.meta();
        (meta.ledger().size(), meta.ledger().tree().root(), meta.ledger().removed())
    };
    let (mut tree, mut committed) = (Frontier::default(), Committed::new());
    let (mut faults, mut lost, mut first_error) = (Vec::new(), Vec::new(), None);
    for (done, found) in (0..entries).zip(ledger_entries(replica, 0..entries)) {
        if done.is_multiple_of(REPORTED) {
            cancellation.check()?;
            let phase = "hashing ledger entries";
            progress(Progress { phase, done, total: Some(entries), unit: "entries", rows: 0 });
        }
        let LedgerEntry { entry, record, is_kept } = found;
        tree.append(TreeHash::leaf(&entry.encode()));
        if !is_kept {
            faults.push(corrupt(
                format!("training set {}", entry.record),
                "it is recorded, but the state does not contain it",
            ));
        }
        let record = match record {
            Ok(record) => record,
            Err(error) => {
                lost.push(entry.record);
                first_error = first_error.or(Some(error));
                continue;
            }
        };
        let of = match &record {
            Record::Assertion(assertion) => assertion.about,
            _ => entry.record,
        };
        for text in record.commitments() {
            committed.entry(text).or_insert(of);
        }
    }
    if let Some(error) = first_error {
        faults.push(lost_records(replica, lost, &error));
    }
    if tree.size() != entries || tree.root() != root {
        faults.push(corrupt("the ledger", "its hash tree does not match its entries"));
    }
    Ok((StoreCheck { entries, root, removed, faults, ..StoreCheck::default() }, committed))
}

/// One fault for all records that cannot be read: there are thousands in a damaged ledger file.
fn lost_records(replica: &Replica, records: Vec<Hash>, first: &Error) -> Fault {
    let subject = match records.as_slice() {
        [record] => format!("record {record}"),
        more => format!("{} records", more.len()),
    };
    needed(unreadable(&subject, first), made_with(replica, records))
}

/// Checks the files that the next start would read.
fn verify_files(
    files: &StoredFiles,
    check: &mut StoreCheck,
    cancellation: &Cancellation,
    progress: &OnProgress,
) -> Result<()> {
    let began = |phase| progress(Progress { phase, done: 0, total: None, unit: "files", rows: 0 });
    cancellation.check()?;
    if let Err(error) = files.verify_identity() {
        check.faults.push(unreadable("the data directory", &error));
    }
    began("reading the Raft log");
    match files.verify_log() {
        Ok(read) => (check.log_files, check.log_bytes) = (read.files, read.bytes),
        Err(error) => check.faults.push(unreadable("the Raft log", &error)),
    }
    cancellation.check()?;
    began("reading the stored state");
    match files.verify_state() {
        Ok(pairs) => check.state_pairs = Some(pairs),
        Err(error) => check.faults.push(unreadable("the stored state", &error)),
    }
    Ok(())
}

/// Finds texts that were neither erased nor are in any blob.
fn find_texts(replica: &Replica, check: &mut StoreCheck, committed: &Committed) -> Result<()> {
    for (text, record) in committed {
        let meta = replica.meta();
        if meta.ledger().erased().contains(text) {
            check.texts_gone += 1;
        } else if meta.texts().blob_of(&text.0)?.is_none() {
            let title = meta.ledger().graph().node(*record).map(|node| node.title());
            check.faults.push(Fault {
                needed_by_count: 1,
                needed_by: title.into_iter().collect(),
                ..corrupt(
                    format!("sealed text {text}"),
                    "it is lost: it was not erased, but no blob contains it",
                )
            });
        }
    }
    Ok(())
}

/// A damaged blob.
struct Damaged {
    blob: Hash,
    error: Option<StorageError>,
    /// For a blob of erasable texts, those that it lacks.
    texts: Option<BTreeSet<Hash>>,
}

fn verify_blobs(
    replica: &Replica,
    check: &mut StoreCheck,
    committed: &Committed,
    cancellation: &Cancellation,
    progress: &OnProgress,
) -> Result<()> {
    let named = replica.named_blobs();
    let total = Some(named.len() as u64);
    let mut damaged = Vec::new();
    for (done, blob) in (0..).zip(&named) {
        cancellation.check()?;
        progress(Progress { phase: "hashing blobs", done, total, unit: "files", rows: 0 });
        match verify_blob(replica, check, *blob)? {
            Some(found) => damaged.push(found),
            // The copy of another node was read instead, so the store is intact.
            None if check.node.is_some() && is_lost_here(replica, blob) => check.repairing.push(*blob),
            None => {}
        }
    }
    if damaged.is_empty() {
        return Ok(());
    }
    // Compaction or an erasure may have replaced and removed some of them in the meantime.
    let named = replica.named_blobs();
    for found in damaged.into_iter().filter(|found| named.contains(&found.blob)) {
        cancellation.check()?;
        check.blobs += 1;
        let repairing_node = check.node.filter(|_| found.error.is_some() && is_held(replica, &found.blob));
        let mut fault = match found.texts {
            Some(texts) => damaged_texts(replica, &found.blob, found.error, &texts, committed),
            None => damaged_blob(replica, &found.blob, found.error),
        };
        if let Some(node) = repairing_node {
            check.repairing.push(found.blob);
            fault.problem = format!(
                "{}; node {node} is replacing its file by the copy of another node, if one is intact; \
                 run `lineate verify` on node {node} again to see the result",
                fault.problem
            );
        }
        check.faults.push(fault);
    }
    Ok(())
}

/// Whether this node should have a blob, but cannot open it.
fn is_lost_here(replica: &Replica, blob: &Hash) -> bool {
    replica.blobs.open_here(blob).is_err() && !replica.blobs.may_lack(blob)
}

/// Whether this node has a blob, or should have it. Other blobs are read from other nodes or the object store.
fn is_held(replica: &Replica, blob: &Hash) -> bool {
    replica.blobs.open_here(blob).is_ok() || !replica.blobs.may_lack(blob)
}

/// Checks the hash of a blob. A blob of erasable texts must also contain all texts that are referenced.
fn verify_blob(replica: &Replica, check: &mut StoreCheck, blob: Hash) -> Result<Option<Damaged>> {
    let verified = replica.blobs.verify(&blob);
    let texts = replica.meta().texts().referenced_in(&blob)?.map(BTreeSet::<Hash>::from_iter);
    let missing = texts.as_ref().map(|named| match replica.commands.texts().read_again(&blob) {
        Ok(found) => named.difference(&found).copied().collect::<BTreeSet<Hash>>(),
        Err(_) => named.clone(),
    });
    let is_missing = |missing: &BTreeSet<Hash>| !missing.is_empty();
    match verified {
        Ok(info) if !missing.as_ref().is_some_and(is_missing) => {
            check.blobs += 1;
            check.bytes += info.bytes;
            check.texts += texts.map_or(0, |texts| texts.len() as u64);
            Ok(None)
        }
        verified => Ok(Some(Damaged { blob, error: verified.err(), texts: missing })),
    }
}

fn damaged_texts(
    replica: &Replica,
    blob: &Hash,
    error: Option<StorageError>,
    missing: &BTreeSet<Hash>,
    committed: &Committed,
) -> Fault {
    let (kind, found) = described(error);
    let texts = match missing.len() {
        1 => "1 text is".to_owned(),
        count => format!("{count} texts are"),
    };
    let problem = format!("{found}; {texts} unreadable");
    // The name of an agent belongs to no record, but to the node with its id.
    let owner = |text: &Hash| committed.get(&Commitment(*text)).copied().unwrap_or(*text);
    let records: BTreeSet<Hash> = missing.iter().map(owner).collect();
    let mut titles: Vec<String> = {
        let meta = replica.meta();
        // An agent that wrote nothing is not in the graph.
        let title = |id: &Hash| {
            meta.ledger().graph().node(*id).map_or_else(|| format!("agent {id}"), |node| node.title())
        };
        records.iter().map(title).collect()
    };
    let made = made_with(replica, records.into_iter().collect());
    let made: Vec<String> = made.into_iter().filter(|made| !titles.contains(made)).collect();
    titles.extend(made);
    needed(Fault { kind, ..corrupt(format!("sealed texts {blob}"), problem) }, titles)
}

fn damaged_blob(replica: &Replica, blob: &Hash, error: Option<StorageError>) -> Fault {
    let (kind, problem) = described(error);
    let BlobUsers { what, titles } = users_of(replica, blob);
    needed(Fault { kind, ..corrupt(format!("{what} {blob}"), problem) }, titles)
}

/// Describes the fault of a blob, without its name.
fn described(error: Option<StorageError>) -> (ErrorKind, String) {
    match error {
        None => (ErrorKind::Corrupt, "its hash is correct".to_owned()),
        Some(StorageError::NotFound { .. }) => (ErrorKind::Corrupt, "it is missing".to_owned()),
        Some(StorageError::Corrupt { found, .. }) => (ErrorKind::Corrupt, found),
        Some(other) => (other.kind(), other.to_string()),
    }
}

/// Counts unreferenced blobs. Blobs that are referenced or pending before or after the listing are not counted.
fn count_unnamed(replica: &Replica, check: &mut StoreCheck) -> Result<()> {
    let mut known = replica.named_blobs();
    let mut listed = Vec::new();
    replica.blobs.store().list(&mut |blob, bytes| {
        listed.push((blob, bytes));
        Ok(())
    })?;
    known.append(&mut replica.blobs.list_pending()?);
    known.append(&mut replica.named_blobs());
    for (_, bytes) in listed.into_iter().filter(|(blob, _)| !known.contains(blob)) {
        check.unnamed_blobs += 1;
        check.unnamed_bytes += bytes;
    }
    Ok(())
}

fn corrupt(subject: impl Into<String>, problem: impl Into<String>) -> Fault {
    Fault {
        kind: ErrorKind::Corrupt,
        subject: subject.into(),
        problem: problem.into(),
        needed_by: Vec::new(),
        needed_by_count: 0,
    }
}

fn unreadable(subject: &str, error: &Error) -> Fault {
    Fault { kind: error.kind(), ..corrupt(subject, error.to_string()) }
}

/// Adds what depends on the damaged part.
fn needed(fault: Fault, mut titles: Vec<String>) -> Fault {
    let needed_by_count = titles.len() as u64;
    titles.truncate(TITLES);
    Fault { needed_by: titles, needed_by_count, ..fault }
}

/// How many entries are hashed between two progress reports.
const REPORTED: u64 = 1_024;
/// How many titles a fault lists.
const TITLES: usize = 20;
