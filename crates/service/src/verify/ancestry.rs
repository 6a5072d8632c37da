//! Verifies one node and everything it was made from: hashes the records, proves that they are in the ledger, opens their
//! erasable texts, repeats the joins of training sets, and hashes the stored files.
//!
//! It does not hash segments. Compaction replaces them, and the join of a training set reads and checks the current
//! ones. The node itself verifies the whole store.

use std::collections::BTreeSet;

use lineate_ledger::{
    Commitment, Entry, Graph, Record,
    document::ArtifactManifest,
    graph::{self, WalkOptions, Walker},
    merkle::{InclusionProof, LogTree, TreeHash},
    record::Model,
};
use lineate_node::{
    OpenedText,
    api::{OnProgress, Progress},
};
use lineate_proto::v1::{
    Checkpoint, VerifyReport,
    verify_report::{Check, Finding},
};
use lineate_state::meta::ModelState;
use lineate_types::{ErrorKind, HasKind, Hash, Name, NodeRef, VersionedName};

use crate::{App, Result, blocking, datasets, lineage, messages};

/// A node and everything it was made from.
struct Ancestry {
    checkpoint: Checkpoint,
    records: u64,
    /// With their records.
    datasets: Vec<(Hash, Name, VersionedName)>,
    /// The files of models, with the records of these.
    artifacts: Vec<(Hash, Hash)>,
    /// Nodes that were removed: only their records are left to be checked.
    removed: u64,
    /// The erasable texts that were looked up. Records can share them, such as the name of an agent.
    texts: BTreeSet<Commitment>,
    /// How many of these texts are intact.
    opened_texts: u64,
    /// How many of these texts were erased.
    erased_texts: u64,
    findings: Vec<Finding>,
}

/// Verifies a node and everything it was made from.
///
/// # Errors
/// The node does not exist, or its ancestry is too large for one check.
pub(super) async fn node(app: &App, wanted: &NodeRef, progress: OnProgress) -> Result<VerifyReport> {
    let found = {
        let (app, wanted) = (app.clone(), wanted.clone());
        blocking(move || ancestry(&app, &wanted)).await?
    };
    let mut checks = found.checks();
    let Ancestry { checkpoint, datasets, artifacts, mut findings, .. } = found;
    let mut not_compared = 0;
    for (record, project, name) in datasets {
        let verified = lineate_training::verify(app.node(), Some(&project), &name, progress.clone()).await;
        let subject = format!("dataset:{project}/{name}");
        app.note_summary(&project, &subject);
        if let Some(name) = verified.as_ref().err().and_then(reason_to_skip) {
            add(&mut checks, vec![Check { name: name.to_owned(), count: 1, bytes: 0 }]);
            not_compared += 1;
            continue;
        }
        match verified {
            Ok(found) => {
                let report = datasets::report(found);
                not_compared += report.not_compared;
                add(&mut checks, report.checks);
                findings.extend(report.findings.into_iter().map(|finding| {
                    let subject = format!("{subject}, {}", finding.subject);
                    needed(app, record, Finding { subject, ..finding })
                }));
            }
            // Its on-demand features cannot be computed here. That says nothing about the training set.
            Err(error) if error.kind() == ErrorKind::Invalid && !app.has_sql() => return Err(error.into()),
            // If it cannot be read, that is a finding too. Check the rest anyway.
            Err(error) => {
                let found = finding(error.kind().as_str(), subject, error.to_string());
                findings.push(needed(app, record, found));
            }
        }
    }
    if !artifacts.is_empty() {
        let (hashed, faults) = hash(app, artifacts, progress).await?;
        add(&mut checks, vec![hashed]);
        findings.extend(faults);
    }
    let verified = findings.is_empty();
    Ok(VerifyReport {
        verified,
        checks,
        findings,
        not_compared,
        checkpoint: Some(checkpoint),
        ..VerifyReport::default()
    })
}

/// The name of the check that counts a training set, if the error only means that it cannot be compared.
fn reason_to_skip(error: &lineate_training::Error) -> Option<&'static str> {
    use lineate_training::Error;
    Some(match error {
        Error::InParts(_) => "training sets in parts, not compared here",
        // What was erased was not damaged: `verify` of the whole store counts it, too.
        Error::HashesErased(_) => "training sets not compared, their hashes were erased",
        Error::ValuesErased(_) => "training sets not compared, values in them were erased",
        Error::RowsErased { .. } => "training sets not compared, rows in them were erased",
        Error::WithoutRows(_) => "training sets not compared, their rows were removed",
        Error::RowsRemoved { .. } => "training sets not compared, rows of their views were removed",
        _ => return None,
    })
}

/// Hashes the records in the ancestry of a node, and proves that each is in the ledger. All proofs are against the same
/// head, even if records are added meanwhile.
fn ancestry(app: &App, wanted: &NodeRef) -> Result<Ancestry> {
    let (mut walker, size, root, checkpoint) = {
        let meta = app.node().meta().read();
        let ledger = meta.ledger();
        let start = meta.resolve(wanted)?.id;
        let options = WalkOptions { committed: true, ..WalkOptions::default() };
        let walker = Walker::begin(ledger.graph(), start, &options)?;
        (walker, ledger.size(), ledger.tree().root(), messages::newest_checkpoint(ledger))
    };
    let mut found = Ancestry {
        checkpoint,
        records: 0,
        datasets: Vec::new(),
        artifacts: Vec::new(),
        removed: 0,
        texts: BTreeSet::new(),
        opened_texts: 0,
        erased_texts: 0,
        findings: Vec::new(),
    };
    loop {
        lineage::in_slices(app, |graph, most| Ok(walker.advance(graph, most)))?;
        let page = walker.page();
        for node in page.nodes {
            found.add(app, &node.node, size, root);
        }
        if page.cursor.is_none() {
            return Ok(found);
        }
    }
}

impl Ancestry {
    /// Adds a node and proves it against the first `size` entries.
    fn add(&mut self, app: &App, node: &graph::Node, size: u64, root: TreeHash) {
        let id = node.id;
        let is_removed = app.node().meta().read().ledger().removed_at(&id).is_some();
        let (record, proved) = {
            let meta = app.node().meta().read();
            let record = match meta.ledger().record(&id) {
                Ok(Some(record)) => record,
                // Only agents have no record of their own.
                Ok(None) if node.kind.is_none() => return,
                other => {
                    let problem = other.err().map(|error| error.to_string());
                    let problem = problem.unwrap_or_else(|| "its record is missing".to_owned());
                    self.findings.push(finding("corrupt", node.title(), problem));
                    return;
                }
            };
            let model = meta.models().find(|model| model.record == id);
            self.artifacts.extend(model.into_iter().flat_map(ModelState::files).map(|file| (file, id)));
            (record, prove(meta.ledger().entry(&id), &meta.ledger().tree(), size))
        };
        self.records += 1;
        let proved = proved.and_then(|(leaf, proof)| proof.verify(leaf, root).map_err(unproved));
        if let Some(problem) = proved.err().or_else(|| is_itself(&record, id)) {
            self.findings.push(finding("corrupt", node.title(), problem));
        }
        self.open_texts(app, node, &record, is_removed);
        if is_removed {
            self.removed += 1;
            return;
        }
        if let Record::Model(Model { artifact: Some(artifact), .. }) = &record {
            self.compare_files(app, node, artifact.manifest);
        }
        if let Record::Dataset(dataset) = record {
            let name = VersionedName { name: dataset.name, version: Some(dataset.version) };
            self.datasets.push((id, dataset.project, name));
        }
    }
}

impl Ancestry {
    /// What was checked so far.
    fn checks(&self) -> Vec<Check> {
        let records = ("records hashed and proved to be in the ledger", self.records);
        let others = [
            ("sealed texts opened", self.opened_texts),
            ("erased sealed texts", self.erased_texts),
            ("removed, records checked", self.removed),
        ];
        let counts = others.into_iter().filter(|(_, count)| *count > 0);
        let check = |(name, count): (&str, u64)| Check { name: name.to_owned(), count, bytes: 0 };
        [records].into_iter().chain(counts).map(check).collect()
    }

    /// Opens the erasable texts of a record. Leaves out the lists of hashes and files that are checked with the data of a training
    /// set or model, so that damage is reported once.
    fn open_texts(&mut self, app: &App, node: &graph::Node, record: &Record, is_removed: bool) {
        let with_data = match record {
            _ if is_removed => None,
            Record::Dataset(dataset) => Some(dataset.hashes),
            Record::Model(model) => model.artifact.map(|artifact| artifact.manifest),
            _ => None,
        };
        let mut errors = Vec::new();
        for text in record.commitments() {
            if with_data == Some(text) || !self.texts.insert(text) {
                continue;
            }
            match app.node().texts().open_text(text) {
                Ok(OpenedText::Text(_)) => self.opened_texts += 1,
                Ok(OpenedText::Erased) => self.erased_texts += 1,
                Err(error) => errors.push(error.to_string()),
            }
        }
        if let Some(first) = errors.first() {
            let problem = format!("{} of its sealed texts cannot be read: {first}", errors.len());
            self.findings.push(finding("corrupt", node.title(), problem));
        }
    }

    /// Checks the stored files of a model against the list that its record commits to, unless that was erased.
    fn compare_files(&mut self, app: &App, node: &graph::Node, manifest: Commitment) {
        let listed = match app.node().texts().open_text(manifest) {
            Ok(OpenedText::Erased) => return,
            Ok(OpenedText::Text(text)) => ArtifactManifest::decode(&text).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let problem = match listed {
            Err(error) => format!("the list of its files cannot be read: {error}"),
            Ok(manifest) => {
                let listed: BTreeSet<Hash> = manifest.files.iter().map(|file| file.blake3).collect();
                let meta = app.node().meta().read();
                let model = meta.models().find(|model| model.record == node.id);
                if model.into_iter().flat_map(ModelState::files).collect::<BTreeSet<Hash>>() == listed {
                    return;
                }
                "its stored files are not those that its record commits to".to_owned()
            }
        };
        self.findings.push(finding("corrupt", node.title(), problem));
    }
}

fn is_itself(record: &Record, id: Hash) -> Option<String> {
    let actual = record.id();
    (actual != id).then(|| format!("its record hashes to {actual} instead of {id}"))
}

/// Proves that an entry is among the first `size`.
fn prove(
    entry: Option<Entry>,
    tree: &LogTree<'_, Graph>,
    size: u64,
) -> std::result::Result<(TreeHash, InclusionProof), String> {
    let entry = entry.ok_or_else(|| "it has no entry in the ledger".to_owned())?;
    let proof = tree.prove_inclusion(entry.seq, size).map_err(unproved)?;
    Ok((TreeHash::leaf(&entry.encode()), proof))
}

fn unproved(cause: lineate_ledger::Error) -> String {
    format!("it cannot be proved to be in the ledger: {cause}")
}

/// Hashes stored files.
async fn hash(app: &App, files: Vec<(Hash, Hash)>, progress: OnProgress) -> Result<(Check, Vec<Finding>)> {
    let app = app.clone();
    blocking(move || {
        let mut check = Check { name: "model files hashed".to_owned(), count: 0, bytes: 0 };
        let mut findings = Vec::new();
        for (file, model) in &files {
            let total = Some(files.len() as u64);
            progress(Progress { phase: "hashing models", done: check.count, total, unit: "files", rows: 0 });
            check.count += 1;
            match app.node().files().blobs().verify(file) {
                Ok(info) => check.bytes += info.bytes,
                Err(error) => {
                    let subject = format!("model file {file}");
                    let found = finding(error.kind().as_str(), subject, error.to_string());
                    findings.push(needed(&app, *model, found));
                }
            }
        }
        Ok((check, findings))
    })
    .await
}

fn finding(kind: &str, subject: String, problem: String) -> Finding {
    Finding { kind: kind.to_owned(), subject, problem, ..Finding::default() }
}

/// Adds to a finding the first few training sets and models that depend on the damaged record.
fn needed(app: &App, record: Hash, found: Finding) -> Finding {
    let mut needed_by = app.node().records().made_with(record);
    let needed_by_count = needed_by.len() as u64;
    needed_by.truncate(TITLES);
    Finding { needed_by, needed_by_count, ..found }
}

/// The maximum number of dependents that a finding lists.
const TITLES: usize = 20;

/// Merges checks with the same name.
fn add(checks: &mut Vec<Check>, more: Vec<Check>) {
    for check in more {
        match checks.iter_mut().find(|known| known.name == check.name) {
            Some(known) => {
                known.count += check.count;
                known.bytes += check.bytes;
            }
            None => checks.push(check),
        }
    }
}
