//! Builds the new store. Like a restored one, it is a checkpoint, the files that this refers to, and a log that begins there.
//!
//! The checkpoint is written as pairs, not by applying commands: commands would get new commit times, and the shards had clocks of their own.

mod files;
mod pairs;
mod records;
mod rows;
mod seals;
mod texts;

use std::{collections::BTreeMap, path::Path, sync::Arc};

use lineate_consensus::{LogBeginning, LogPosition};
use lineate_ledger::record::PreviousLog;
use lineate_node::{api::OnProgress, stored_state::StoredState};
use lineate_storage::{
    DataDir, OpenMode,
    blob::DirBlobs,
    kv::{KvBatch, OrderedKv, SledKv, SledOptions},
    log::{FileLog, LogBatch, LogOptions, RaftLog},
};
use lineate_types::{GroupId, Hash, PeerId};
use uuid::Uuid;

use self::{pairs::Pairs, records::Converter};
use crate::{Converted, Result, old, progress};

/// The size of the first file of the new log. It has little to hold, and later files have the size that the node chooses.
const LOG_FILE_BYTES: u64 = 1024 * 1024;

/// A store that was built, and is not verified yet.
pub(crate) struct Built {
    pub(crate) converted: Converted,
    /// The new id of each old record.
    pub(crate) old_ids: BTreeMap<Hash, Hash>,
}

/// Builds a store in the empty directory `to` from the one in `from`.
///
/// # Errors
/// The old store is damaged, or an I/O error.
pub(crate) fn build(from: &Path, format: old::Format, to: &Path, on_progress: &OnProgress) -> Result<Built> {
    let dir = DataDir::open(to, OpenMode::Create { store_id: Uuid::new_v4() })?;
    let blobs = DirBlobs::open(&dir.blobs_dir(), &dir.tmp_dir())?;
    on_progress(progress("reading the old log", 0, u64::from(format.shards) + 1, "groups"));
    let mut old = old::Store::open(from, format, &dir.tmp_dir())?;
    let meta = old.meta()?;
    let rows = rows::read(&mut old, format.shards, &meta, &blobs, on_progress)?;
    let sha256 = files::copy(&meta, &rows, &old.blobs, &blobs, to, on_progress)?;
    let seals = seals::of(&meta, &rows, &blobs, on_progress)?;

    let kv: Arc<dyn OrderedKv> = Arc::new(SledKv::open(&dir.kv_dir(), &SledOptions::default())?);
    let mut pairs = Pairs::new(kv.clone());
    let default_project = pairs.catalog(&meta)?;
    rows.segments.iter().try_for_each(|(history, segments)| pairs.manifest(*history, segments))?;
    let (size, root) = (meta.ledger.records.len() as u64, meta.ledger.tree.root());
    let previous = PreviousLog { identity: *format.store_id.as_bytes(), size, root: *root.as_bytes() };
    let mut converter = Converter::new(&meta, &rows, &sha256, &blobs, &mut pairs)?;
    converter.genesis(dir.store_id(), previous, old.last_commit)?;
    converter.convert_all(seals, old.last_commit, on_progress)?;
    let old_ids = converter.finish(&old.texts(), old.last_commit)?;
    pairs.flush()?;

    // Index 1 is the cut of a log without a checkpoint.
    let position = LogPosition { index: 2, term: 1, chain: Hash::of(dir.store_id().as_bytes()) };
    let mut state = StoredState::open(kv, Arc::new(blobs))?;
    state.apply(KvBatch::new(), position)?;
    let beginning = LogBeginning::continuing(position, old.floor, state.write_checkpoint()?, PeerId::LONE.0);
    let options = LogOptions { file_bytes: LOG_FILE_BYTES, ..LogOptions::new(*dir.store_id().as_bytes()) };
    let (log, _) = FileLog::open(&dir.log_dir(), options)?;
    log.append(&LogBatch::of(beginning.found(GroupId::STORE)))?;

    let converted = Converted {
        store_id: dir.store_id(),
        previous: format.store_id,
        rows: rows.segments.values().flatten().map(|sealed| sealed.segment.rows).sum(),
        datasets: meta.datasets.len() as u64,
        models: meta.models.len() as u64,
        records: size,
        default_project,
    };
    Ok(Built { converted, old_ids })
}
