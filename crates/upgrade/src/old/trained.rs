//! The commands of format 2 for training sets, models and aliases. Each function returns `None` if its command is refused.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment,
    record::{Collection, Evaluation, Kind, MetricValue, Promotion},
};
use lineate_state::command::Promote;
use lineate_types::{Hash, HistoryId, VersionedName};

use super::{
    meta::{Commit, Meta},
    records::{self, Record},
    values::{CreateDataset, RegisterModel},
};

/// A training set with more inputs refers to collections of this size.
const COLLECTION_MEMBERS: usize = 4_096;
/// The maximum size of the name of a column, parameter or metric, and of the value of a metric.
const LABEL_BYTES: usize = 1_024;

impl Meta {
    pub(super) fn create_dataset(&mut self, commit: Commit, draft: CreateDataset) -> Option<()> {
        let views = self.views_of(self.service_of(&draft)?);
        let service =
            self.ledger.version(Kind::Service, &draft.project, &draft.service, draft.service_version)?;
        draft.columns.iter().all(|column| column.name.len() <= LABEL_BYTES).then_some(())?;
        let inputs = self.record_inputs(commit, &draft);
        let labels = draft.spine.columns.iter();
        let labels =
            labels.map(|column| records::SpineColumn { name: column.name.clone(), logical: column.logical });
        let columns = draft.columns.iter().cloned();
        let columns = columns.map(|column| records::Column {
            name: column.name,
            data_type: column.data_type,
            logical: column.logical,
        });
        let files = draft.files.iter();
        let files =
            files.map(|file| records::File { physical: file.physical, bytes: file.bytes, rows: file.rows });
        let record = records::Dataset {
            project: draft.project.clone(),
            name: draft.name.clone(),
            version: self.ledger.newest(Kind::Dataset, &draft.project, &draft.name) + 1,
            service,
            views,
            spine: records::Spine {
                columns: labels.collect(),
                physical: draft.spine.physical,
                rows: draft.spine.rows,
                time_column: draft.spine.time_column.clone(),
            },
            mode: draft.mode.map(|mode| mode.as_str().to_owned()),
            snapshot: draft.snapshot,
            contract_version: 1,
            inputs,
            rows: draft.rows,
            columns: columns.collect(),
            files: files.collect(),
            principal: commit.principal,
        };
        let id = self.ledger.append(Record::Dataset(record), commit.time);
        self.datasets.insert(id, draft);
        Some(())
    }

    /// Returns the loads and sealed runs that a training set reads. If there are many, records collections of them and returns those.
    fn record_inputs(&mut self, commit: Commit, draft: &CreateDataset) -> BTreeSet<Hash> {
        let histories = self.histories_of(draft);
        let loads = self.ledger.records.iter().filter_map(|(entry, record)| match record {
            Record::Load(load) => {
                Some((self.loads.get(&load.number)?.history, load.commit_time, entry.record))
            }
            _ => None,
        });
        let seals = self.seals.iter().map(|((_, run), (record, first))| (run.history, *first, *record));
        let mut inputs: BTreeMap<HistoryId, Vec<Hash>> = BTreeMap::new();
        for (history, first_commit, record) in loads.chain(seals) {
            if first_commit <= draft.snapshot && histories.contains(&history) {
                inputs.entry(history).or_default().push(record);
            }
        }
        if inputs.values().map(Vec::len).sum::<usize>() <= COLLECTION_MEMBERS {
            return inputs.into_values().flatten().collect();
        }
        let mut collections = BTreeSet::new();
        for mut records in inputs.into_values() {
            records.sort_by_key(|record| self.ledger.place(record));
            for members in records.chunks(COLLECTION_MEMBERS) {
                let collection =
                    Collection { project: draft.project.clone(), members: members.iter().copied().collect() };
                collections.insert(self.ledger.append(Record::Collection(collection), commit.time));
            }
        }
        collections
    }

    pub(super) fn register_model(&mut self, commit: Commit, draft: RegisterModel) -> Option<()> {
        let Commit { time, principal } = commit;
        let metrics = draft.metrics.iter().map(|(name, value)| Some((name.clone(), value.parse().ok()?)));
        let metrics: BTreeMap<String, MetricValue> = metrics.collect::<Option<_>>()?;
        let parameters: BTreeMap<String, Commitment> =
            draft.parameters.iter().map(|(name, value)| (name.clone(), Commitment(*value))).collect();
        let names = parameters.keys().chain(metrics.keys()).map(String::as_str);
        let mut labels = names.chain(metrics.values().map(MetricValue::as_str));
        labels.all(|label| label.len() <= LABEL_BYTES).then_some(())?;

        let (project, name) = (draft.project.clone(), draft.name.clone());
        let run = records::Run {
            project: project.clone(),
            job: name.clone(),
            run: draft.run,
            inputs: draft.datasets.iter().copied().collect(),
            code: draft.code.map(Commitment),
            parameters: parameters.into_iter().collect(),
            principal,
        };
        let run = self.ledger.append(Record::Run(run), time);
        let version = self.ledger.newest(Kind::Model, &project, &name) + 1;
        let artifact =
            draft.artifact.map(|file| records::Artifact { physical: file.physical, bytes: file.bytes });
        let model = records::Model { project: project.clone(), name, version, run, artifact, principal };
        let model = self.ledger.append(Record::Model(model), time);
        if !metrics.is_empty() {
            let dataset = draft.datasets.first().copied();
            let evaluation = Evaluation { project, model, metrics, dataset, principal, foreign: None };
            self.ledger.append(Record::Evaluation(evaluation), time);
        }
        self.models.insert(model, draft);
        Some(())
    }

    pub(super) fn promote(&mut self, commit: Commit, promote: Promote) -> Option<()> {
        let Promote { project, model: name, version, alias, .. } = promote;
        let model = self.ledger.version(Kind::Model, &project, &name, version)?;
        let previous = self.ledger.promotions.get(&(project.clone(), name, alias.clone())).copied();
        let is_there = previous.and_then(|previous| self.ledger.promoted(&previous)) == Some(model);
        (!is_there && !VersionedName::is_version(alias.as_str())).then(|| {
            let record =
                Promotion { project, alias, model, previous, principal: commit.principal, foreign: None };
            self.ledger.append(Record::Promotion(record), commit.time);
        })
    }
}
