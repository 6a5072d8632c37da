//! Finds what was imported from another system by the names that it has there.
//!
//! Names can be personal, so the state has only their tags. They are deleted when a text of the record is erased.
//!
//! Comparing an event with the stored ones instead would read texts from disk each time, and two nodes could still both record it.

use std::collections::BTreeSet;

use lineate_ledger::{Record, record};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Hasher};

use crate::{
    Position, Result,
    command::{RecordSource, Reply},
    meta::{Meta, layout, ledger::ledger_state::erasable},
};

/// Returns the tag of a name in another system, which consists of some texts. It can only be computed with the secret of the store.
pub fn import_tag(secret: &[u8; 32], name: &[&str]) -> Hash {
    let mut hasher = Hasher::new_keyed(secret);
    // No text begins with this byte, so that the tag is not that of a principal.
    hasher.update(&[0xFF]);
    for text in name {
        hasher.update(&(text.len() as u64).to_le_bytes());
        hasher.update(text.as_bytes());
    }
    Hash::finish(&hasher)
}

impl Meta {
    /// Returns the records that were imported under a name, oldest first. `tag` is the [tag](import_tag) of the name.
    pub fn imported(&self, tag: &Hash) -> impl DoubleEndedIterator<Item = Hash> {
        self.imported_from(tag, 0).map(|(_, record)| record)
    }

    /// Like [`Self::imported`], from a number on, each with its number. Numbers rise in the order of the ledger.
    pub fn imported_from(&self, tag: &Hash, first: u32) -> impl DoubleEndedIterator<Item = (u32, Hash)> {
        let records = self.imports.range((*tag, first)..=(*tag, u32::MAX));
        records.map(|((_, number), record)| (*number, *record))
    }

    /// Notes the names of an imported record. Other records can have them too.
    pub(crate) fn note_import<'t>(
        &mut self,
        tags: impl Iterator<Item = &'t Hash>,
        record: Hash,
        batch: &mut KvBatch,
    ) {
        for tag in tags {
            let last = self.imports.range((*tag, 0)..=(*tag, u32::MAX)).next_back();
            let number = last.map_or(0, |((_, number), _)| number.saturating_add(1));
            self.imports.insert((*tag, number), record);
            batch.put(layout::import(tag, number), record.as_bytes().to_vec());
        }
    }

    /// Forgets the names of some records.
    pub(in crate::meta) fn forget_imports(&mut self, records: &BTreeSet<Hash>, batch: &mut KvBatch) {
        for ((tag, number), _) in self.imports.extract_if(.., |_, record| records.contains(record)) {
            batch.delete(layout::import(&tag, number));
        }
    }

    /// Records data that stays in another system.
    pub(crate) fn record_source(
        &mut self,
        at: Position,
        source: RecordSource,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let RecordSource { project, path, run, foreign } = source;
        self.catalog.check_project(&project)?;
        let run = run.map(|run| self.last_of_run(&run)).transpose()?;
        let source = Record::Source(record::Source {
            project,
            path: erasable(path),
            file: None,
            foreign,
            run,
            read_as: None,
        });
        Ok(Reply::Recorded { record: self.ledger.append(&source, at.commit_time, batch)? })
    }
}
