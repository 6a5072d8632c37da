//! A ledger without a server: the commands are applied by the state machine of a store, without a log.
//!
//! Runs commit to sealed texts, so the state has their index. The blobs with the texts are not written: neither opening nor tracing reads them.

use std::{fs, path::Path, sync::Arc, time::Instant};

use lineate_ledger::record::{Input, InputRole, RunState};
use lineate_state::{
    Answer, Position, Store, apply,
    catalog::authored::Definitions,
    codec,
    command::{Command, Define, Reply, Request, RunEventDraft, StartRun, TextBlob},
    meta::{LedgerFileWriter, Meta},
};
use lineate_storage::{
    blob::{BlobStore, DirBlobs},
    kv::{KvBatch, OrderedKv, SledKv, SledOptions},
};
use lineate_types::{Hash, Name, TimestampUs};
use serde_json::json;

use super::{failed, jobs};
use crate::{Error, Result, workload::tell};

/// The tree of the key-value store that has everything.
const TREE: &str = "store";
/// As in a node.
const KV_OPTIONS: SledOptions = SledOptions { cache_bytes: 64 << 20 };
/// A ledger file has two to the power of this many entries, as in a node.
const LEVEL: u8 = 16;
/// Names of jobs.
const NAMES: u64 = 10_000;
/// The parameters of each run.
const PARAMETERS: [&str; 3] = ["day", "seed", "threshold"];
/// The sealed texts of each run: its code revision, its environment, and the values of its parameters.
const TEXTS_PER_RUN: u32 = 2 + PARAMETERS.len() as u32;
/// Runs that start at the same time, and so share a blob of texts.
const RUNS_PER_BLOB: u64 = 16;

/// Opens a ledger with the steps of a node's start that read all of it.
///
/// # Errors
/// The disk fails, or the ledger is damaged.
pub(super) fn open(directory: &Path) -> Result<(SledKv, Meta)> {
    let blobs = open_blobs(directory)?;
    let opened =
        SledKv::open_and_read(&directory.join("kv"), &KV_OPTIONS, |kv| Meta::restore(kv, TREE, &blobs));
    let (kv, report, meta) = opened.map_err(failed)?;
    let meta = meta.ok_or_else(|| Error::program("the ledger", report.reason.unwrap_or_default()))?;
    Ok((kv, meta.map_err(failed)?))
}

fn open_blobs(directory: &Path) -> Result<Arc<dyn BlobStore>> {
    let blobs = DirBlobs::open(&directory.join("blobs"), &directory.join("tmp")).map_err(failed)?;
    Ok(Arc::new(blobs))
}

/// A state machine, and the changes that are not stored yet.
#[derive(Default)]
struct Applied {
    store: Store,
    batch: KvBatch,
    index: u64,
}

impl Applied {
    fn apply(&mut self, command: Command, texts: Option<TextBlob>) -> Result<Reply> {
        self.index += 1;
        let agent = Hash::of(b"a principal");
        let request = codec::encode(&Request { agent, position: None, command, texts, erasures: None });
        let at = Position { index: self.index, commit_time: TimestampUs(self.index as i64) };
        let answer = apply(&mut self.store, at, &request, &mut self.batch).map_err(failed)?;
        Ok(Answer::decode(&answer.encode()).map_err(failed)?.1)
    }

    fn record(&mut self, command: Command, texts: Option<TextBlob>) -> Result<Hash> {
        match self.apply(command, texts)? {
            Reply::Recorded { record } => Ok(record),
            other => Err(Error::program("the ledger", format!("{other:?}"))),
        }
    }

    /// Stores the changes, and moves old records to files.
    fn store(&mut self, kv: &SledKv, blobs: &Arc<dyn BlobStore>) -> Result<()> {
        kv.apply(TREE, std::mem::take(&mut self.batch)).map_err(failed)?;
        let stored = self.store.meta.ledger().size();
        while let Some(mut writer) = LedgerFileWriter::begin(self.store.meta.ledger(), stored, LEVEL) {
            while !writer.advance(self.store.meta.ledger()) {}
            let file = writer.finish(blobs.as_ref()).map_err(failed)?;
            kv.apply(TREE, file.changes()).map_err(failed)?;
            self.store.meta.use_ledger_file(file, blobs.clone()).map_err(failed)?;
        }
        Ok(())
    }
}

/// Makes a ledger with so many edges. A job has two records with five edges together.
///
/// # Errors
/// The disk fails.
pub(super) fn make(directory: &Path, edges: u64) -> Result<()> {
    fs::create_dir_all(directory).map_err(Error::file(directory))?;
    let kv = SledKv::open(&directory.join("kv"), &KV_OPTIONS).map_err(failed)?;
    let blobs = open_blobs(directory)?;
    let mut applied = Applied::default();
    applied.apply(Command::CreateGenesis { identity: [1; 16], signing_key: None }, None)?;
    let definitions = json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{"name": "v", "entity": "thing", "event_time": "at", "features": [{"name": "x", "type": "int64"}]}]
    });
    let definitions: Definitions = serde_json::from_value(definitions).map_err(failed)?;
    let plan = applied.store.meta.catalog().plan(&definitions).map_err(failed)?;
    let (catalog_version, resolved) = (plan.catalog_version, plan.resolved);
    applied.apply(Command::Define(Define { catalog_version, resolved, assertions: Vec::new() }), None)?;

    let (project, began, count) = (name("p")?, Instant::now(), edges / 5);
    let mut made: Vec<Hash> = Vec::new();
    for (job, sources) in (0..count).zip(jobs::sources()) {
        let inputs = sources.into_iter().filter_map(|source| made.get(source as usize));
        // Commitments are salted, so equal texts of two runs have different ones.
        let commitment = |what: &str| Hash::of(format!("{what} of run {job}").as_bytes());
        let start = StartRun {
            project: project.clone(),
            job: name(&format!("j{}", job % NAMES))?,
            run: u128::from(job).to_le_bytes(),
            parent: None,
            state: RunState::Started,
            inputs: inputs.map(|record| Input { record: *record, role: InputRole::Input }).collect(),
            code: Some(commitment("code")),
            environment: Some(commitment("environment")),
            parameters: PARAMETERS.into_iter().map(|key| (key.to_owned(), commitment(key))).collect(),
            foreign: None,
        };
        let run = applied.record(Command::StartRun(start), Some(texts_of(job)))?;
        let end = RunEventDraft { state: Some(RunState::Completed), ..RunEventDraft::of(run) };
        made.push(applied.record(Command::RecordRunEvent(end), None)?);
        if job % 10_000 == 0 {
            applied.store(&kv, &blobs)?;
        }
    }
    applied.store(&kv, &blobs)?;
    kv.sync().map_err(failed)?;
    let seconds = began.elapsed().as_secs_f64();
    tell(&format!("made a ledger with {} records in {seconds:.0} s", 2 * count));
    Ok(())
}

/// The blob with the texts of a job's run.
fn texts_of(job: u64) -> TextBlob {
    let blob = Hash::of(format!("texts {}", job / RUNS_PER_BLOB).as_bytes());
    TextBlob { blob, texts: TEXTS_PER_RUN * RUNS_PER_BLOB as u32 }
}

fn name(text: &str) -> Result<Name> {
    Name::new(text).map_err(failed)
}
