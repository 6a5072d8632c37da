//! Computes the state of a store at a commit time: the checkpoint of a backup, and the commands after it up to that time.

use std::{mem::take, path::Path, sync::Arc};

use lineate_consensus::{LogPosition, committed};
use lineate_node::stored_state::{StoredState, TREE, read_checkpoint};
use lineate_state::{Position, Store, apply, meta::Meta, rows::Rows, sessions::Sessions};
use lineate_storage::{
    blob::{BlobInfo, BlobStore},
    kv::{KvBatch, OrderedKv, SledKv, SledOptions},
    log::decode_part,
};
use lineate_types::{TimestampUs, limits};

use crate::{Error, Manifest, Result};

/// Bytes of commands after which their changes are stored.
const STORE_BYTES: usize = 16 * 1024 * 1024;
/// The size of the page cache of the temporary key-value store.
const CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// The state at a commit time.
pub(super) struct Replayed {
    /// The pairs of the state.
    pub(super) kv: Arc<dyn OrderedKv>,
    /// The same, with its position in the log.
    pub(super) state: StoredState,
    /// The last commit time.
    pub(super) last: TimestampUs,
    /// The definitions and records of the state.
    pub(super) meta: Meta,
}

/// Applies the log of a backup up to the commit time `at`. The state is stored in `scratch`, which must not exist, and its checkpoints go
/// to `blobs`.
///
/// # Errors
/// The backup is damaged, or another release wrote it.
pub(super) fn replay(
    backups: &Arc<dyn BlobStore>,
    manifest: &Manifest,
    at: TimestampUs,
    scratch: &Path,
    blobs: Arc<dyn BlobStore>,
) -> Result<Replayed> {
    let kv: Arc<dyn OrderedKv> = Arc::new(SledKv::open(scratch, &SledOptions { cache_bytes: CACHE_BYTES })?);
    let beginning = manifest.beginning()?;
    let mut stored = StoredState::open(kv.clone(), blobs)?;
    let checkpoint = match beginning.checkpoint() {
        Some(blob) => read_into(kv.as_ref(), &mut stored, backups.as_ref(), blob)?,
        None => beginning.position(),
    };
    let meta = Meta::restore(kv.as_ref(), TREE, backups)?;
    let rows = Rows::restore(kv.as_ref(), TREE, meta.catalog())?;
    let mut state = Store { meta, rows, sessions: Sessions::restore(kv.as_ref(), TREE)? };

    let (mut position, mut last) = (beginning.position(), beginning.commit_time());
    let (mut batch, mut bytes) = (KvBatch::new(), 0);
    'log: for part in &manifest.log {
        for entry in decode_part(backups.read(&part.hash)?)? {
            let entry = committed(entry)?;
            if entry.command.as_ref().is_some_and(|(commit_time, _)| *commit_time > at) {
                break 'log;
            }
            position = position.after(&entry);
            if let Some((commit_time, payload)) = entry.command {
                last = commit_time;
                if entry.index > checkpoint.index {
                    apply(&mut state, Position { index: entry.index, commit_time }, &payload, &mut batch)?;
                    bytes += payload.len();
                }
            }
            if bytes >= STORE_BYTES {
                store(&mut state, &mut stored, take(&mut batch), position)?;
                bytes = 0;
            }
        }
    }
    if position.index < checkpoint.index {
        return Err(Error::Corrupt("the log of the backup ends before its checkpoint".into()));
    }
    store(&mut state, &mut stored, batch, position)?;
    Ok(Replayed { kv, state: stored, last, meta: state.meta })
}

/// Copies a checkpoint into an empty key-value store. Returns its position.
fn read_into(
    kv: &dyn OrderedKv,
    stored: &mut StoredState,
    backups: &dyn BlobStore,
    checkpoint: BlobInfo,
) -> Result<LogPosition> {
    let (mut batch, mut bytes) = (KvBatch::new(), 0);
    let position = read_checkpoint(backups, checkpoint, |key, value| {
        batch.put(key, value);
        bytes += key.len() + value.len();
        if bytes >= limits::CHECKPOINT_PIECE_BYTES {
            kv.apply(TREE, take(&mut batch))?;
            bytes = 0;
        }
        Ok(())
    })?;
    stored.apply(batch, position)?;
    Ok(position)
}

/// Stores the changes up to a position, as a node does.
fn store(
    state: &mut Store,
    stored: &mut StoredState,
    mut batch: KvBatch,
    position: LogPosition,
) -> Result<()> {
    state.rows.take_unstored().encode(&mut batch)?;
    state.sessions.store(&mut batch);
    Ok(stored.apply(batch, position)?)
}
