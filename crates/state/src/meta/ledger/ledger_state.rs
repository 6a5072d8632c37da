//! The ledger: records in log order, with their Merkle tree and lineage graph.
//!
//! The graph is in memory, and so are the newest records. Older ones are read from [files](super::ledger_files) when they are
//! needed. What the graph has about a record should be taken from there, above all when commands are applied.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Entry, Graph, Record,
    graph::{At, Direction},
    merkle::{LogTree, UpperNodes},
    record::{Assertion, Genesis, Kind, Role},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{ClockCorrections, Hash, Name, TimestampUs};
use minicbor::{Decode, Encode, bytes::ByteVec};

use super::records::Records;
use crate::{Error, Result, codec, meta::layout};

/// The ledger.
#[derive(Debug, Default)]
pub struct LedgerState {
    /// Its nodes have real times.
    graph: Graph,
    tree: UpperNodes,
    pub(in crate::meta) records: Records,
    /// The first record.
    genesis: Option<Genesis>,
    /// The public key that signs checkpoints, with the record that names it.
    signing_key: Option<(Hash, [u8; 32])>,
    /// The commitments to erased texts.
    erased: BTreeSet<Commitment>,
    /// How many rows were erased from each record.
    erased_rows: BTreeMap<Hash, u64>,
    /// Those among `erased` that are pages of row tables which the next table has replaced.
    replaced_pages: BTreeSet<Commitment>,
    /// The positions of the first and the last record of erased rows with each order.
    erasure_positions: BTreeMap<Commitment, (u64, u64)>,
    /// The records of erased rows about each view version, oldest first, with the number of rows.
    view_erasures: BTreeMap<Hash, Vec<(Hash, u64)>>,
    /// The commit time of the last record that has a former id.
    upgraded_until: Option<TimestampUs>,
}

/// A stored entry with its record. The bytes of the record are stored unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(in crate::meta) struct StoredRecord {
    #[n(0)]
    pub(in crate::meta) entry: ByteVec,
    #[n(1)]
    pub(in crate::meta) record: ByteVec,
}

impl LedgerState {
    /// Adds a record, unless it exists. Returns its id.
    pub(in crate::meta) fn append(
        &mut self,
        record: &Record,
        at: TimestampUs,
        batch: &mut KvBatch,
    ) -> Result<Hash> {
        record.check()?;
        let bytes = record.encode();
        let id = Record::id_of(record.kind(), &bytes);
        if self.entry(&id).is_some() {
            return Ok(id);
        }
        let entry = Entry::new(self.size(), record.kind(), id, at);
        // Insert first, so that an invalid record is not stored.
        self.insert(entry, record, &bytes)?;
        let stored = StoredRecord { entry: entry.encode().into(), record: bytes.into() };
        batch.put(layout::entry(entry.seq), codec::encode(&stored));
        Ok(id)
    }

    /// Adds an entry without storing it. `bytes` are those of the record.
    pub(in crate::meta) fn insert(&mut self, entry: Entry, record: &Record, bytes: &[u8]) -> Result<()> {
        self.graph.add_identified(entry.seq, entry.commit_time, record, entry.record)?;
        self.tree.append(entry.leaf());
        self.records.push(bytes);
        self.note(entry.record, record);
        Ok(())
    }

    /// Notes what a record says beyond what the graph has.
    fn note(&mut self, id: Hash, record: &Record) {
        match record {
            Record::Genesis(genesis) if self.genesis.is_none() => {
                self.signing_key = genesis.signing_key.map(|key| (id, *key));
                self.genesis = Some(genesis.clone());
            }
            // A restored ledger also has keys of the earlier one, which do not follow on those of its own.
            Record::SigningKey(key) if key.previous == self.signing_key.map(|(record, _)| record) => {
                self.signing_key = Some((id, key.key));
            }
            Record::Erasure(erasure) => {
                self.erased.extend(&erasure.texts);
                if let Some(rows) = erasure.rows {
                    *self.erased_rows.entry(erasure.about).or_default() += rows;
                    if let Some((order, entry)) = erasure.order.zip(self.entry(&id)) {
                        self.erasure_positions.entry(order).or_insert((entry.seq, entry.seq)).1 = entry.seq;
                    }
                    if self.entry(&erasure.about).is_some_and(|about| about.kind == Kind::View) {
                        self.view_erasures.entry(erasure.about).or_default().push((id, rows));
                    }
                }
            }
            _ => {}
        }
    }

    /// Takes the entries that were restored from files.
    pub(super) fn continue_from(&mut self, graph: Graph, tree: UpperNodes, records: Records) -> Result<()> {
        let corrections = self.graph.clock_corrections().clone();
        (self.graph, self.tree, self.records) = (graph, tree, records);
        self.graph.set_clock_corrections(corrections);
        for kind in [Kind::Genesis, Kind::SigningKey, Kind::Erasure] {
            let entries: Vec<Entry> = self.entries_of(kind).collect();
            for entry in entries {
                let record = self.record_of(&entry)?;
                self.note(entry.record, &record);
            }
        }
        Ok(())
    }

    /// Sets or removes the BLAKE3 hash of the file by which a source can be found.
    pub(in crate::meta) fn set_file(&mut self, source: Hash, file: Option<Hash>) {
        self.graph.set_file(source, file);
    }

    /// Adds an id that a record had before the store was upgraded.
    pub(in crate::meta) fn add_former_id(&mut self, former: Hash, record: &Hash) {
        self.graph.add_former_id(former, record);
        self.upgraded_until = self.upgraded_until.max(self.entry(record).map(|entry| entry.commit_time));
    }

    /// The ordinal of the first row of a load up to [`Self::upgraded_until`]. In format 2, pushed rows could have the commit time of a
    /// load, and their ordinals began at 0.
    pub const FIRST_LOADED_ORDINAL: i64 = 1 << 62;

    /// The commit time of the last record that was converted from format 2. `None` if there is none.
    pub fn upgraded_until(&self) -> Option<TimestampUs> {
        self.upgraded_until
    }

    /// Replaces the clock corrections, which change the times of all nodes.
    pub(in crate::meta) fn set_clock_corrections(&mut self, corrections: ClockCorrections) {
        self.graph.set_clock_corrections(corrections);
    }

    /// The corrections that convert commit times to real times.
    pub fn clock_corrections(&self) -> &ClockCorrections {
        self.graph.clock_corrections()
    }

    /// The first record, which identifies the log. `None` if the ledger is empty.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.genesis.as_ref()
    }

    /// The UUID of the store, by which its checkpoints are known. `None` if the ledger is empty.
    pub fn log_id(&self) -> Option<[u8; 16]> {
        self.genesis().map(|genesis| genesis.identity)
    }

    /// The public key that signs checkpoints, with the record that names it. `None` if none was chosen yet.
    pub fn signing_key(&self) -> Option<(Hash, [u8; 32])> {
        self.signing_key
    }

    /// The number of entries.
    pub fn size(&self) -> u64 {
        self.graph.size()
    }

    /// The graph over all records.
    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    /// The Merkle tree over all entries.
    pub fn tree(&self) -> LogTree<'_, Graph> {
        self.tree.with(&self.graph)
    }

    pub(super) fn upper_nodes(&self) -> &UpperNodes {
        &self.tree
    }

    /// The entries, in log order.
    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        self.graph.entries_from(0)
    }

    /// Returns the entry at a position.
    pub fn entry_at(&self, seq: u64) -> Option<Entry> {
        self.graph.entry(seq)
    }

    /// Returns the entry of a record.
    pub fn entry(&self, record: &Hash) -> Option<Entry> {
        self.graph.entry_of(record)
    }

    /// Returns a record. `None` if the ledger does not have it. Can read a file.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the record is lost or damaged.
    pub fn record(&self, id: &Hash) -> Result<Option<Record>> {
        self.entry(id).map(|entry| self.record_of(&entry)).transpose()
    }

    /// Returns the record of an entry. Can read a file.
    ///
    /// # Errors
    /// Those of [`Self::record`].
    pub fn record_of(&self, entry: &Entry) -> Result<Record> {
        Record::decode(&self.bytes_of(entry)?).map_err(|error| Error::Corrupt {
            what: format!("the record of ledger entry {}", entry.seq),
            why: error.to_string(),
        })
    }

    /// The records, in log order. Can read files.
    pub fn records(&self) -> impl Iterator<Item = Result<Record>> {
        self.entries().map(move |entry| self.record_of(&entry))
    }

    /// Returns the bytes of the record of an entry.
    pub(super) fn bytes_of(&self, entry: &Entry) -> Result<Vec<u8>> {
        self.records.read(entry.seq, |bytes| Record::id_of(entry.kind, bytes) == entry.record)
    }

    /// Returns the project of a record. `None` for agents, and for records about the whole log.
    pub fn project_of(&self, record: &Hash) -> Option<Name> {
        self.graph.node(*record)?.project
    }

    /// Returns the inputs of a load, in their order: its files, or what brought the rows that it was filled from.
    pub(in crate::meta) fn inputs_of_load(&self, load: &Hash) -> Vec<Hash> {
        let inputs = self.graph.edges(*load, Direction::Up, At::Newest);
        inputs.filter(|edge| edge.role == Role::WasDerivedFrom).map(|edge| edge.target).collect()
    }

    /// Returns the sources of the labels of a training set, in order. They are the first of its inputs.
    pub(in crate::meta) fn labels_of(&self, dataset: &Hash) -> Vec<Hash> {
        if self.entry(dataset).is_none_or(|entry| entry.kind != Kind::Dataset) {
            return Vec::new();
        }
        let edges = self.graph.edges(*dataset, Direction::Up, At::Newest);
        let inputs = edges.filter(|edge| edge.role == Role::WasDerivedFrom).map(|edge| edge.target);
        let is_source = |id: &Hash| self.entry(id).is_some_and(|entry| entry.kind == Kind::Source);
        inputs.take_while(is_source).collect()
    }

    /// Returns the record of the last event of a run, or of the run itself if it has none.
    pub fn last_of_run(&self, run: &Hash) -> Option<Hash> {
        self.graph.last_of_run(run)
    }

    /// Returns the record of the run with a UUID.
    pub fn run_of_uuid(&self, uuid: &[u8; 16]) -> Option<Hash> {
        self.graph.run_of_uuid(uuid)
    }

    /// Returns the assertions about a record with their entries, in log order.
    ///
    /// # Errors
    /// Those of [`Self::record`].
    pub fn assertions_about(&self, record: &Hash) -> Result<Vec<(Entry, Assertion)>> {
        let assertion = |entry: Entry| match self.record_of(&entry) {
            Ok(Record::Assertion(assertion)) => Some(Ok((entry, assertion))),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        };
        self.graph.assertions_about(record).filter_map(assertion).collect()
    }

    /// The commitments to erased texts.
    pub fn erased(&self) -> &BTreeSet<Commitment> {
        &self.erased
    }

    /// Notes that the page of a row table is gone. It reads as erased, but no record says so.
    pub(in crate::meta) fn note_replaced_page(&mut self, page: Commitment) {
        if self.erased.insert(page) {
            self.replaced_pages.insert(page);
        }
    }

    /// Those of [`Self::erased`] that were only replaced. A restored store must keep them, since it has the rows that they cover.
    pub fn replaced_pages(&self) -> &BTreeSet<Commitment> {
        &self.replaced_pages
    }

    /// The entries of erasures among which are all that took rows on an order.
    pub fn erasures_around(&self, order: Commitment) -> impl Iterator<Item = Entry> {
        let positions =
            self.erasure_positions.get(&order).into_iter().flat_map(|(first, last)| *first..=*last);
        positions.filter_map(move |seq| self.entry_at(seq)).filter(|entry| entry.kind == Kind::Erasure)
    }

    /// The records of erased rows about a view version, oldest first, with the number of rows.
    pub fn erasures_of_view(&self, view: &Hash) -> &[(Hash, u64)] {
        self.view_erasures.get(view).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns how many rows of a load, a sealed run or a training set were erased because of their keys.
    pub fn erased_rows(&self, about: &Hash) -> u64 {
        self.erased_rows.get(about).copied().unwrap_or_default()
    }

    /// Returns the real time at which the version of a record was removed, or the alias of a promotion. `None` if it was not removed.
    pub fn removed_at(&self, record: &Hash) -> Option<TimestampUs> {
        self.graph.removed_at(record)
    }

    /// The number of records about which a removal says that a version or project was removed. All projects share the first record
    /// of the ledger, so they count as one. Aliases do not count.
    pub fn removed(&self) -> u64 {
        self.graph.removed().filter(|entry| entry.kind != Kind::Promotion).count() as u64
    }

    /// The entries of one kind, in log order.
    pub fn entries_of(&self, kind: Kind) -> impl Iterator<Item = Entry> {
        self.graph.entries_of(kind)
    }
}

/// Converts a commitment to the type that records use.
pub(in crate::meta) fn erasable(commitment: Hash) -> Commitment {
    Commitment(commitment)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use lineate_ledger::record::Collection;

    use super::*;

    #[test]
    fn invalid_record_is_not_stored() {
        let (mut ledger, mut batch) = (LedgerState::default(), KvBatch::new());
        let members = BTreeSet::from([Hash::of(b"no record")]);
        let record = Record::Collection(Collection { project: Name::new("p").expect("a name"), members });
        ledger.append(&record, TimestampUs(1), &mut batch).expect_err("its member is unknown");
        assert!(batch.is_empty() && ledger.size() == 0);
    }
}
