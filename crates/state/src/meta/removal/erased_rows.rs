//! Records that rows are erased, and replaces the files of training sets that had them.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{Record, record::Erasure};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, HistoryId, TimestampUs};

use crate::{
    Error, Position, Refusal, Result, codec,
    command::{DatasetErasure, RewrittenBlob},
    level::Level,
    meta::{Meta, RowsHash, layout, ledger::ledger_state::erasable},
    rows::RowErasure,
};

impl Meta {
    /// Returns the commitments to the hashes of the rows of a load, a sealed run or a training set, and of its labels, that are not
    /// erased. The hashes of a load's files are not among them: they stay, so that a file that should be gone can still be recognized.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn hashes_of_rows(&self, id: &Hash) -> Result<BTreeSet<Hash>> {
        let mut left = BTreeSet::new();
        for id in [*id].into_iter().chain(self.ledger.labels_of(id)) {
            let hashes = self.ledger.record(&id)?.as_ref().and_then(Record::hashes);
            left.extend(
                hashes.filter(|hashes| !self.ledger.erased().contains(hashes)).map(|hashes| hashes.0),
            );
        }
        if let RowsHash::Sealed(hash) = self.hash_of_rows(id)? {
            left.insert(hash.0);
        }
        Ok(left)
    }

    /// Returns how many rows of a load, a sealed run or a training set were erased because of their keys. Erasures that wrote a
    /// row table count for the view version instead.
    pub fn erased_rows(&self, about: &Hash) -> u64 {
        self.ledger.erased_rows(about)
    }

    /// Returns the loads, sealed runs and training sets that lost rows in an erasure: their ids, their records, and the number of rows. Each
    /// erasure has an order of its own. If it wrote a row table, view versions stand for their loads and runs.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn erased_by(&self, order: &Hash) -> Result<Vec<(Hash, Record, u64)>> {
        let mut erased = Vec::new();
        for entry in self.ledger.erasures_around(erasable(*order)) {
            let Record::Erasure(Erasure { about, order: Some(found), rows: Some(rows), .. }) =
                self.ledger.record_of(&entry)?
            else {
                continue;
            };
            if found.0 == *order {
                let record = self.ledger.record(&about)?.ok_or_else(|| Error::Corrupt {
                    what: format!("record {about}"),
                    why: "it is missing in the ledger".into(),
                })?;
                erased.push((about, record, rows));
            }
        }
        Ok(erased)
    }

    /// Returns the records of the loads and sealed runs that brought some rows of a history, with their number. The rows are counted by
    /// their commit times.
    pub fn records_of_rows(
        &self,
        history: HistoryId,
        rows: &BTreeMap<TimestampUs, u64>,
    ) -> BTreeMap<Hash, u64> {
        let loads = self.loads_of(history).map(|(_, load)| load);
        let loads: BTreeMap<TimestampUs, Hash> = loads.map(|load| (load.commit_time, load.record)).collect();
        let runs = self.sealed_runs_of(history);
        let runs: BTreeMap<TimestampUs, Hash> = runs.map(|(record, first)| (*first, *record)).collect();
        let mut records = BTreeMap::new();
        for (commit_time, rows) in rows {
            let run = || runs.range(..=*commit_time).next_back().map(|(_, record)| record);
            if let Some(record) = loads.get(commit_time).or_else(run) {
                *records.entry(*record).or_default() += rows;
            }
        }
        records
    }

    /// Records that rows of some loads, sealed runs or training sets are erased, and erases their hashes, which depend on these rows.
    ///
    /// # Errors
    /// The blobs with the hashes have changed since they were read. Then nothing is changed.
    pub(super) fn record_erased_rows(
        &mut self,
        at: Position,
        erasure: &RowErasure,
        records: &BTreeMap<Hash, u64>,
        rewritten: &[RewrittenBlob],
        batch: &mut KvBatch,
    ) -> Result<()> {
        let (mut gone, mut labels, mut erased) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for (about, rows) in records {
            let texts = self.hashes_of_rows(about)?;
            let record = Record::Erasure(Erasure {
                project: self.project_of(about)?,
                about: *about,
                texts: texts.iter().copied().map(erasable).collect(),
                principal: erasable(erasure.agent),
                order: Some(erasable(erasure.order)),
                rows: Some(*rows),
            });
            // Check everything before appending anything.
            record.check()?;
            gone.extend(texts);
            labels.extend(self.ledger.labels_of(about));
            erased.push(record);
        }
        self.texts.check(rewritten, &gone)?;
        for record in &erased {
            self.ledger.append(record, at.commit_time, batch)?;
        }
        self.texts.rewrite(rewritten, &gone, batch)?;
        self.forget_files(&labels, batch);
        Ok(())
    }

    /// Replaces the files of a training set by those without the erased rows, and records it.
    ///
    /// # Errors
    /// The training set was removed, it has other files than those to replace, or the numbers of rows do not match.
    pub(crate) fn erase_from_dataset(
        &mut self,
        at: Position,
        erasure: &RowErasure,
        step: DatasetErasure,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let DatasetErasure { dataset: id, replaced, spine, files, rewritten, download, .. } = step;
        if download.is_some() {
            self.check_level(Level::PARTS, "the hash of a download")?;
        }
        let dataset = self.datasets().find(|dataset| dataset.record == id);
        let dataset = dataset.filter(|dataset| dataset.files().collect::<BTreeSet<Hash>>() == replaced);
        let dataset = dataset.ok_or(Refusal::RowsErased)?;
        let (before, left) = (dataset.draft.rows, spine.rows);
        let in_files: u64 = files.iter().map(|file| file.rows).sum();
        // It keeps all its rows if only values were cleared.
        let may_keep_all = self.level() >= Level::REVISIONS && files != dataset.draft.files;
        if left > before || (left == before && !may_keep_all) || in_files != left {
            return Err(Error::Conflict(format!(
                "rows of training set {id} cannot be erased: of {before} rows, its labels have {left} and its files {in_files}"
            )));
        }
        self.record_erased_rows(at, erasure, &[(id, before - left)].into(), &rewritten, batch)?;
        if let Some(dataset) = self.datasets.values_mut().flatten().find(|dataset| dataset.record == id) {
            dataset.draft.rows = left;
            dataset.draft.spine = spine;
            dataset.draft.files = files;
            dataset.draft.download = download;
            // They counted the erased rows as well, which parts still have.
            if dataset.draft.parts.is_none() {
                dataset.draft.matches.clear();
            }
            batch.put(layout::dataset(&id), codec::encode(&*dataset));
        }
        Ok(())
    }

    /// Notes that the log has commands about erased rows.
    pub(crate) fn end_row_erasure(&mut self, at: Position, batch: &mut KvBatch) {
        self.erased_at = at.index;
        batch.put(layout::erased(), codec::encode(&at.index));
    }
}
