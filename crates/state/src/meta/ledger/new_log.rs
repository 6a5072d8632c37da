//! Begins a new ledger that continues a restored one.
//!
//! Entries that were committed after the restored state are gone. If the ledger went on under its earlier identity, two histories of it
//! would look alike. So it gets a new first record, which names the earlier ledger as it was last known, and all earlier entries move up by
//! one place. Their records stay as they were, so the earlier tree can still be computed. The first record also names the key that signed
//! checkpoints last, since later keys are handed over under the new identity.
//!
//! Objects in an object store belong to the earlier store, which may still delete them. A backup has copies of their files.

use lineate_ledger::{
    Entry, Record,
    record::{Genesis, Kind, PreviousLog},
};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::limits;

use super::ledger_state::StoredRecord;
use crate::{
    Error, Result, codec,
    command::ObjectName,
    meta::{LedgerState, layout, sources},
    scan::scan_kind,
};

/// Begins a new ledger in the stored state of a tree, which has the entries of `ledger`. They are stored as pairs again, because
/// ledger files depend on the places of their entries. The new store has no objects, and its sources are paused.
/// If this is interrupted, the tree is unusable.
///
/// # Errors
/// The ledger has no first record yet, it is damaged, or the tree cannot be written.
pub fn begin_new_log(
    kv: &dyn OrderedKv,
    tree: &str,
    ledger: &LedgerState,
    identity: [u8; 16],
    previous: PreviousLog,
) -> Result<()> {
    let (first, earlier) = ledger
        .entry_at(0)
        .zip(ledger.genesis())
        .ok_or_else(|| Error::Invalid("the store had no records yet; choose a later time".into()))?;
    let signing_key = ledger.signing_key().map(|(_, key)| key.into());
    let genesis = Genesis { identity, previous: Some(previous), signing_key, ..earlier.clone() };
    let genesis = Record::Genesis(genesis).encode();
    let id = Record::id_of(Kind::Genesis, &genesis);

    let mut batch = KvBatch::new();
    scan_kind(kv, tree, layout::OBJECT, |key, _| {
        batch.delete(layout::object(&layout::read_object(key)?));
        Ok(())
    })?;
    scan_kind(kv, tree, layout::ANNOUNCED_OBJECT, |_, value| {
        let name: ObjectName = codec::decode("name of an object", value)?;
        batch.delete(layout::announced_object(name.term));
        Ok(())
    })?;
    sources::pause_all(kv, tree, &mut batch)?;
    let mut of_file = 0;
    for file in ledger.files() {
        batch.delete(layout::ledger_file(of_file));
        of_file += file.entries();
    }
    put(Entry::new(0, Kind::Genesis, id, first.commit_time), genesis, &mut batch);
    let mut bytes = 0;
    for mut entry in ledger.entries() {
        let record = ledger.bytes_of(&entry)?;
        bytes += record.len();
        entry.seq += 1;
        put(entry, record, &mut batch);
        if bytes >= limits::CHECKPOINT_PIECE_BYTES {
            kv.apply(tree, std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    Ok(kv.apply(tree, batch)?)
}

fn put(entry: Entry, record: Vec<u8>, batch: &mut KvBatch) {
    let stored = StoredRecord { entry: entry.encode().into(), record: record.into() };
    batch.put(layout::entry(entry.seq), codec::encode(&stored));
}
