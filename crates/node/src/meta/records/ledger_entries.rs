//! Iterates over ledger entries without blocking the apply thread for long.
//!
//! Invariant: the state is locked for one entry at a time. The ledger only grows, so a range below its size always has
//! the same entries.

use std::ops::Range;

use lineate_ledger::{Entry, Record, graph::Node, record::Kind};
use lineate_replica::Replica;
use lineate_state::meta::Meta;

use crate::Result;

/// A ledger entry with its record.
pub(crate) struct LedgerEntry {
    pub(crate) entry: Entry,
    /// The record, or why it cannot be read.
    pub(crate) record: Result<Record>,
    /// False for a training set that the state lacks although it was not removed. True for all others.
    pub(crate) is_kept: bool,
}

/// The entries of a range. Ends early if the ledger is shorter.
pub(crate) fn ledger_entries(replica: &Replica, range: Range<u64>) -> impl Iterator<Item = LedgerEntry> {
    range.map_while(|seq| {
        let meta = replica.meta();
        let entry = meta.ledger().entry_at(seq)?;
        let record = meta.ledger().record_of(&entry).map_err(Into::into);
        Some(LedgerEntry { entry, record, is_kept: is_kept(&meta, &entry) })
    })
}

fn is_kept(meta: &Meta, entry: &Entry) -> bool {
    if entry.kind != Kind::Dataset || meta.ledger().removed_at(&entry.record).is_some() {
        return true;
    }
    let node = meta.ledger().graph().node(entry.record);
    let Some(Node { project: Some(project), name: Some(name), version: Some(version), .. }) = node else {
        return false;
    };
    let versions = meta.dataset_versions(&project, &name);
    let place = versions.binary_search_by_key(&version, |state| state.version);
    place.ok().and_then(|place| versions.get(place)).is_some_and(|state| state.record == entry.record)
}
