//! Takes rows from training sets that stay: all of them in a removal, or some in an erasure, which gives the others new hashes.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Record,
    record::{Assertion, InputRole},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Action, Hash, Problem, TimestampUs, phrase};

use super::remove::removal;
use crate::{
    Error, Position, Result,
    catalog::watches::Watch,
    codec,
    command::{DatasetErasure, FileDraft, Remove, Reply, SpineDraft},
    level::Level,
    meta::{DatasetState, Meta, ModelState, layout},
    rows::RowErasure,
};

impl DatasetState {
    /// The step of an erasure that replaces its files, and brings no hashes.
    pub fn erasure_step(&self, erasure: u64, spine: SpineDraft, files: Vec<FileDraft>) -> DatasetErasure {
        DatasetErasure {
            erasure,
            dataset: self.record,
            replaced: self.files().collect(),
            spine,
            files,
            rewritten: Vec::new(),
            download: None,
            remaining: None,
        }
    }
}

impl Meta {
    /// Checks that some records are training sets whose rows can be removed.
    ///
    /// # Errors
    /// The store does not have the rows of one, or a gate or a monitor reads them.
    pub fn check_rows_removable(&self, records: &BTreeSet<Hash>) -> Result<()> {
        let watched = self.watched_datasets()?;
        for record in records {
            let title =
                self.ledger.graph().node(*record).map_or_else(|| record.to_string(), |node| node.title());
            let Some(dataset) = self.datasets().find(|dataset| dataset.record == *record) else {
                return Err(Problem::invalid(phrase!(
                    "{option} is for stored training sets, and {title} is not one";
                    option = Action::option_rows_only()
                ))
                .into());
            };
            let obstacle = if dataset.rows_removed.is_some() {
                Some("they were removed already")
            } else {
                watched.get(record).map(String::as_str)
            };
            if let Some(obstacle) = obstacle {
                return Err(Error::Conflict(format!("the rows of {title} cannot be removed: {obstacle}")));
            }
        }
        Ok(())
    }

    /// Returns the training sets from before a time of day whose rows a retention may remove.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn expired_datasets(&self, before: TimestampUs) -> Result<Vec<&DatasetState>> {
        let mut needed: BTreeSet<Hash> = self.watched_datasets()?.into_keys().collect();
        for model in self.models().filter(|model| !model.aliases.is_empty()) {
            // A live model must stay verifiable, and can get a monitor later.
            needed.extend(self.sets_trained_on(model)?);
            // A gate compares candidates with its outputs.
            let evaluations = self.evaluations().iter().filter(|one| one.draft.model == model.record);
            needed.extend(evaluations.flat_map(|one| [one.draft.test, one.draft.outputs]));
        }
        let old = self.datasets().filter(|set| self.clock_corrections().time_of(set.created) < before);
        Ok(old.filter(|set| set.rows_removed.is_none() && !needed.contains(&set.record)).collect())
    }

    /// The records of the training sets whose rows a gate or a monitor reads, each with the reason and advice.
    fn watched_datasets(&self) -> Result<BTreeMap<Hash, String>> {
        let mut watched = BTreeMap::new();
        for defined in self.catalog.watches() {
            let Watch::Monitor(monitor) = &defined.watch else { continue };
            let title = format!("monitor:{}@{}", monitor.model, monitor.alias);
            let versions = self.model_versions(&defined.project, &monitor.model);
            if let Some(model) = versions.iter().find(|model| model.aliases.contains(&monitor.alias)) {
                let reason = format!(
                    "{title} compares predictions with them; first promote another version, or remove the monitor"
                );
                watched.extend(self.sets_trained_on(model)?.into_iter().map(|set| (set, reason.clone())));
            }
            let Some(gate) = &monitor.gate else { continue };
            let tests = self.dataset_versions(&defined.project, &gate.test);
            if let Some(test) = tests.iter().find(|test| test.version == gate.test_version) {
                let reason = format!("the gate of {title} tests on them; first give it another test set");
                watched.insert(test.record, reason);
            }
        }
        Ok(watched)
    }

    /// The sets that a model was registered with, and the training inputs of its run.
    fn sets_trained_on(&self, model: &ModelState) -> Result<BTreeSet<Hash>> {
        let mut sets: BTreeSet<Hash> = model.draft.datasets.iter().copied().collect();
        if let Some(Record::Model(record)) = self.ledger.record(&model.record)? {
            let inputs = self.run_facts(record.run)?.into_iter().flat_map(|run| run.inputs);
            sets.extend(inputs.filter(|input| input.role == InputRole::Training).map(|input| input.record));
        }
        Ok(sets)
    }

    /// Forgets the files of training sets, and records it.
    pub(crate) fn remove_dataset_rows(
        &mut self,
        at: Position,
        agent: Hash,
        remove: &Remove,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::AGEING, "removing the rows of a training set")?;
        self.check_rows_removable(&remove.records)?;
        let mut last = None;
        let datasets = self.datasets.values_mut().flatten();
        for dataset in datasets.filter(|dataset| remove.records.contains(&dataset.record)) {
            let record = removal(&remove.project, dataset.record, Assertion::ROW_REMOVAL, remove.note, agent);
            last = Some(self.ledger.append(&record, at.commit_time, batch)?);
            dataset.rows_removed = Some(at.commit_time);
            // Only the sealed hashes stay, because an erasure can still take those.
            dataset.draft.files.clear();
            dataset.draft.download = None;
            dataset.draft.spine.physical = Hash::from_bytes([0; 32]);
            batch.put(layout::dataset(&dataset.record), codec::encode(&*dataset));
        }
        let record = last.ok_or_else(|| Error::Invalid("the command has no training set".into()))?;
        // The log and the files of the stored state still have the hashes.
        self.erased_at = at.index;
        batch.put(layout::erased(), codec::encode(&at.index));
        Ok(Reply::Recorded { record })
    }

    /// Replaces the files of a training set in an erasure, and records the hashes of the new ones if the step has them.
    pub(crate) fn replace_rows_of_dataset(
        &mut self,
        at: Position,
        erasure: &RowErasure,
        mut step: DatasetErasure,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let Some(remaining) = step.remaining.take() else {
            return self.erase_from_dataset(at, erasure, step, batch);
        };
        self.check_level(Level::AGEING, "a hash of the remaining rows of a training set")?;
        let id = step.dataset;
        self.erase_from_dataset(at, erasure, step, batch)?;
        if let Some(dataset) = self.datasets.values_mut().flatten().find(|dataset| dataset.record == id) {
            let project = &dataset.draft.project;
            let record = removal(project, id, Assertion::REMAINING_ROWS, remaining.hashes, erasure.agent);
            self.ledger.append(&record, at.commit_time, batch)?;
            dataset.draft.hashes = remaining.hashes;
            dataset.cleared_columns.get_or_insert_default().extend(remaining.cleared_columns);
            batch.put(layout::dataset(&id), codec::encode(&*dataset));
        }
        Ok(())
    }
}
