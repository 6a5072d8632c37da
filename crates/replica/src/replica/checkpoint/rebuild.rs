//! Rebuilds the stored state from a checkpoint.

use lineate_consensus::{LogPosition, Standing, Survey, checkpoint, standing};
use lineate_storage::{
    blob::{BlobInfo, BlobStore},
    kv::{KvBatch, OrderedKv},
    log::RaftLog,
};
use lineate_types::{ErrorKind, GroupId, HasKind, limits};

use super::{
    APPLIED, TREE, encode_position,
    format::{Item, Reader},
    stored_position,
};
use crate::{Error, Result};

/// Returns the survey of the log if the stored state can be used as it is. Changes nothing. If this returns `None`,
/// [`rebuild_if_needed`] rebuilds the state or says what is wrong.
pub(crate) fn survey_if_usable(log: &dyn RaftLog, kv: &dyn OrderedKv) -> Option<Survey> {
    match standing(log, GroupId::STORE, stored_position(kv).ok()?).ok()? {
        Standing::Fits(survey) => Some(survey),
        Standing::Behind { .. } | Standing::Foreign => None,
    }
}

/// Checks that the stored state belongs to the log, and rebuilds it from the checkpoint of the log if it does not. That
/// happens if the state is missing, was quarantined, is older than the first log entry, or was produced by other
/// entries. Returns the survey of the log for the resulting state, or `None` if the log is still empty.
///
/// # Errors
/// [`Error::Corrupt`] if the checkpoint is needed but cannot be used, or if the state is beyond the end of the log.
pub fn rebuild_if_needed(
    log: &dyn RaftLog,
    kv: &dyn OrderedKv,
    blobs: &dyn BlobStore,
) -> Result<Option<Survey>> {
    if log.state(GroupId::STORE).is_none() {
        return Ok(None);
    }
    // Read first, so that an unsupported log format is reported before an unsupported state format.
    let blob = checkpoint(log, GroupId::STORE)?;
    let stored = stored_position(kv)?;
    let why = match standing(log, GroupId::STORE, stored)? {
        Standing::Fits(survey) => return Ok(Some(survey)),
        Standing::Behind { .. } => "it is older than the first entry of the log",
        Standing::Foreign => "the entries of the log did not produce it",
    };
    let Some(blob) = blob else {
        tracing::error!(index = stored.index, why, "rebuilding the state from the log");
        clear(kv)?;
        return Ok(Some(Survey::of(log, GroupId::STORE, LogPosition::NOTHING)?));
    };
    // Each node that catches up from a checkpoint does this.
    tracing::info!(
        index = stored.index, why, checkpoint = %blob.hash,
        "rebuilding the state from its checkpoint and the log"
    );
    rebuild(log, kv, blobs, blob).map(Some).map_err(|error| match error.kind() {
        ErrorKind::Corrupt | ErrorKind::NotFound => Error::Corrupt(format!(
            "the stored state at entry {} cannot be used: {why}; checkpoint {} cannot be used either: {error}; \
             restore that blob or the store from a backup (a damaged state is kept in a `quarantine-` directory \
             beside it)",
            stored.index, blob.hash
        )),
        _ => error,
    })
}

/// Removes the old state durably, so that it cannot reappear after a crash and mix with the new one.
fn clear(kv: &dyn OrderedKv) -> Result<()> {
    kv.drop_tree(TREE)?;
    Ok(kv.sync()?)
}

fn rebuild(log: &dyn RaftLog, kv: &dyn OrderedKv, blobs: &dyn BlobStore, blob: BlobInfo) -> Result<Survey> {
    let mut reader = Reader::open(blobs, blob)?;
    clear(kv)?;
    let (mut batch, mut bytes) = (KvBatch::new(), 0);
    let position = loop {
        match reader.next()? {
            Item::Pair((key, value)) => {
                bytes += key.len() + value.len();
                batch.put(key, value);
            }
            Item::End(position) => break position,
        }
        if bytes >= limits::CHECKPOINT_PIECE_BYTES {
            kv.apply(TREE, std::mem::take(&mut batch))?;
            bytes = 0;
        }
    };
    let survey = match standing(log, GroupId::STORE, position)? {
        Standing::Fits(survey) => survey,
        Standing::Behind { cut } => {
            let index = position.index;
            return Err(Error::Corrupt(format!("it is at entry {index}, but the log begins after {cut}")));
        }
        Standing::Foreign => {
            return Err(Error::Corrupt("the entries of the log did not produce it".to_owned()));
        }
    };
    // Written last, when the whole checkpoint is verified. Until then the state has no position.
    batch.put(APPLIED, encode_position(position));
    kv.apply(TREE, batch)?;
    kv.sync()?;
    Ok(survey)
}
