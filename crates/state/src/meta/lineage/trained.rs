//! Training sets, models and their aliases.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Record,
    graph::{At, Direction, Node},
    record::{self, Input, InputRole, Kind, Role, RunState},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{
    Action, ErrorKind, Hash, HistoryId, Name, NodeKind, NodeRef, Problem, ServiceDefinition, VersionedName,
    ViewId, phrase,
};
use minicbor::{Decode, Encode};

use crate::{
    Error, Position, Result, codec,
    command::{ColumnDraft, CreateDataset, Promote, RegisterModel, Reply, RunEventDraft, TargetDraft},
    level::Level,
    meta::{Meta, layout, ledger::ledger_state::erasable},
};

/// The version of the point-in-time contract that new training sets use.
pub const CONTRACT_VERSION: u32 = 1;
/// The version for training sets with aggregates or keys from features. It only adds their rules.
pub const COMPUTED_CONTRACT_VERSION: u32 = 2;

/// One version of a training set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DatasetState {
    /// The version, from 1.
    #[n(0)]
    pub version: u32,
    /// Its record.
    #[n(1)]
    pub record: Hash,
    /// When it was recorded.
    #[n(2)]
    pub created: lineate_types::TimestampUs,
    /// The version of the point-in-time contract that it uses.
    #[n(3)]
    pub contract_version: u32,
    /// Its recorded content.
    #[n(4)]
    pub draft: CreateDataset,
    /// The commit time at which its rows, or the sample of its parts, were removed. It then has neither files nor a stored spine. Since level 16.
    #[n(5)]
    pub rows_removed: Option<lineate_types::TimestampUs>,
    /// Present if an erasure has replaced its hashes: the columns in which erasures have made values null. Since level 16.
    #[n(6)]
    pub cleared_columns: Option<BTreeSet<String>>,
}

/// One version of a model.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ModelState {
    /// The version, from 1.
    #[n(0)]
    pub version: u32,
    /// Its record.
    #[n(1)]
    pub record: Hash,
    /// When it was registered.
    #[n(2)]
    pub created: lineate_types::TimestampUs,
    /// Its recorded content.
    #[n(3)]
    pub draft: RegisterModel,
    /// The aliases that point at it.
    #[n(4)]
    pub aliases: BTreeSet<Name>,
}

impl DatasetState {
    /// The hashes of its files and of its spine.
    pub fn files(&self) -> impl Iterator<Item = Hash> {
        let spine = self.rows_removed.is_none().then_some(self.draft.spine.physical);
        self.draft.files.iter().map(|file| file.physical).chain(spine)
    }

    /// Whether the store has its rows: they are neither removed nor in parts.
    pub fn has_stored_rows(&self) -> bool {
        self.rows_removed.is_none() && self.draft.parts.is_none()
    }
}

impl ModelState {
    /// The hashes of its files.
    pub fn files(&self) -> impl Iterator<Item = Hash> {
        let artifact = self.draft.artifact.iter();
        artifact.flat_map(|artifact| &artifact.files).map(|file| file.physical)
    }
}

impl Meta {
    pub(crate) fn create_dataset(
        &mut self,
        at: Position,
        agent: Hash,
        draft: CreateDataset,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        if draft.spine.split.is_some() {
            self.check_level(Level::WITHDRAWALS, "a split")?;
        }
        if draft.spine.split.as_ref().is_some_and(|split| split.rule.contains(",gap=")) {
            self.check_level(Level::SKEW, "a split with a gap")?;
        }
        if draft.further_sources.is_some() {
            self.check_level(Level::FILES, "a training set of several files")?;
        }
        if draft.spine.targets.is_some() {
            self.check_level(Level::RANKING_FEATURES, "a target")?;
        }
        if draft.parts.is_some() {
            self.check_level(Level::PARTS, "a training set in parts")?;
        }
        if draft.label_times.is_some() {
            self.check_level(Level::AGEING, "recording the times of labels")?;
        }
        if draft.download.is_some() {
            self.check_level(Level::PARTS, "the hash of a download")?;
        }
        let wanted = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
        let service = self.catalog.live_service(&draft.project, &wanted)?.clone();
        let key = (draft.project.clone(), draft.name.clone());
        let version = self.next_version(NodeKind::Dataset, &draft.project, &draft.name);
        let histories = self.histories_of(&service, &draft)?;
        let inputs = self.inputs_in_mode(&draft.project, &histories, draft.snapshot, draft.mode)?;
        let sources = draft.sources().flatten().map(|source| self.source_record(&draft.project, source));
        let sources: Vec<Record> = sources.collect::<Result<_>>()?;
        let mut record = self.dataset_record(&draft, &service, version, inputs.listed, agent)?;
        let mut ids = sources.iter().map(Record::id);
        record.spine.source = ids.next();
        record.spine.further_sources = draft.further_sources.as_ref().map(|_| ids.collect());
        record.run = draft.run.map(|run| self.last_of_run(&run)).transpose()?;
        let record = Record::Dataset(record);
        // Check everything before appending anything.
        record.check()?;
        for before in sources.iter().chain(&inputs.collections) {
            self.ledger.append(before, at.commit_time, batch)?;
        }
        let id = self.ledger.append(&record, at.commit_time, batch)?;
        let state = DatasetState {
            version,
            record: id,
            created: at.commit_time,
            contract_version: self.contract_version(&service, &draft),
            draft,
            rows_removed: None,
            cleared_columns: None,
        };
        batch.put(layout::dataset(&id), codec::encode(&state));
        self.index_label_file(&state);
        self.datasets.entry(key).or_default().push(state);
        Ok(Reply::Versioned { version, record: id })
    }

    /// Makes the label files of a training set findable by their content.
    pub(in crate::meta) fn index_label_file(&mut self, dataset: &DatasetState) {
        for (labels, source) in
            self.ledger.labels_of(&dataset.record).into_iter().zip(dataset.draft.sources())
        {
            if let Some(source) = source {
                self.ledger.set_file(labels, Some(source.physical));
            }
        }
    }

    /// Returns the next version of a training set or model. The numbers of removed versions are not used again.
    fn next_version(&self, kind: NodeKind, project: &Name, name: &Name) -> u32 {
        let name = VersionedName { name: name.clone(), version: None };
        let newest = NodeRef::Named { kind, project: Some(project.clone()), name };
        let newest = self.ledger.graph().resolve(&newest, None, At::Newest);
        newest.ok().and_then(|node| node.version).unwrap_or(0) + 1
    }

    /// Returns the distinct histories that a training set reads.
    fn histories_of(
        &self,
        service: &ServiceDefinition,
        draft: &CreateDataset,
    ) -> Result<BTreeSet<HistoryId>> {
        let history =
            |view| Ok(self.catalog.view_by_id(view).ok_or_else(|| Error::no_view(view))?.recorded_history());
        views_of(service, draft).into_iter().map(history).collect()
    }

    /// The least version of the contract that has the rules for a training set.
    fn contract_version(&self, service: &ServiceDefinition, draft: &CreateDataset) -> u32 {
        let mut views = views_of(service, draft).into_iter().filter_map(|view| self.catalog.view_by_id(view));
        match service.has_key_features() || views.any(|view| view.aggregates().is_some()) {
            true => COMPUTED_CONTRACT_VERSION,
            false => CONTRACT_VERSION,
        }
    }

    fn dataset_record(
        &self,
        draft: &CreateDataset,
        service: &ServiceDefinition,
        version: u32,
        inputs: BTreeSet<Hash>,
        agent: Hash,
    ) -> Result<record::Dataset> {
        let views = views_of(service, draft).into_iter().map(|view| self.recorded_view(view));
        let targets = draft.spine.targets().iter().map(|target| self.target_record(&draft.project, target));
        let targets: Vec<record::Target> = targets.collect::<Result<_>>()?;
        let node = NodeRef::Named {
            kind: NodeKind::Service,
            project: Some(draft.project.clone()),
            name: VersionedName { name: draft.service.clone(), version: Some(draft.service_version) },
        };
        Ok(record::Dataset {
            project: draft.project.clone(),
            name: draft.name.clone(),
            version,
            service: self.ledger.graph().resolve(&node, None, At::Newest)?.id,
            views: views.collect::<Result<_>>()?,
            spine: record::Spine {
                source: None,
                further_sources: None,
                columns: draft.spine.columns,
                time_column: draft.spine.time_column.clone(),
                split: draft.spine.split.as_ref().map(|split| split.rule.clone()),
                targets: draft.spine.targets.is_some().then_some(targets),
            },
            mode: draft.mode,
            snapshot: draft.snapshot,
            contract_version: self.contract_version(service, draft),
            inputs,
            rows: draft.all_rows(),
            columns: draft.columns.iter().map(column_record).collect(),
            files: draft
                .files
                .iter()
                .map(|file| record::File { bytes: file.bytes, rows: file.rows })
                .collect(),
            hashes: erasable(draft.hashes),
            principal: erasable(agent),
            run: None,
            parts: draft.parts.clone(),
        })
    }

    fn target_record(&self, project: &Name, target: &TargetDraft) -> Result<record::Target> {
        let TargetDraft { name, view: id, feature, keys, after, complete_until } = target.clone();
        let view = self.catalog.view_by_id(id).ok_or_else(|| Error::no_view(id))?;
        // It may have been removed during the join.
        self.catalog
            .view(project, &VersionedName { name: view.name.clone(), version: Some(view.version) })?;
        if view.project != *project
            || view.feature(feature.as_str()).is_none()
            || view.keys.len() != keys.len()
        {
            return Err(Error::Invalid(format!("target `{name}` does not fit view {view}")));
        }
        Ok(record::Target { name, view: self.recorded_view(id)?, feature, keys, after, complete_until })
    }

    pub(crate) fn register_model(
        &mut self,
        at: Position,
        agent: Hash,
        draft: RegisterModel,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        for dataset in &draft.datasets {
            self.record_of_kind(dataset, Kind::Dataset, "dataset")?;
            if self.ledger.removed_at(dataset).is_some() {
                return Err(Error::NotFound {
                    what: "dataset".into(),
                    name: dataset.to_string(),
                    hint: " any more: it was removed".into(),
                });
            }
        }
        let mut metrics = BTreeMap::new();
        for (name, value) in &draft.metrics {
            let value = value.parse().map_err(|cause| Error::Invalid(format!("metric `{name}`: {cause}")))?;
            metrics.insert(name.clone(), value);
        }
        let run = self.run_of_model(agent, &draft)?;
        if let MadeBy::New(run) = &run {
            run.check()?;
        }
        let evaluation = |model: Hash| {
            Record::Evaluation(record::Evaluation {
                project: draft.project.clone(),
                model,
                metrics: metrics.clone(),
                dataset: draft.datasets.first().copied(),
                principal: erasable(agent),
                foreign: None,
            })
        };
        if !metrics.is_empty() {
            // Check everything before appending anything. The model id does not matter for the check.
            evaluation(agent).check()?;
        }
        let key = (draft.project.clone(), draft.name.clone());
        let version = self.next_version(NodeKind::Model, &draft.project, &draft.name);
        let run = match run {
            MadeBy::Recorded(record) => record,
            MadeBy::New(record) => self.ledger.append(&record, at.commit_time, batch)?,
        };
        let model = Record::Model(record::Model {
            project: draft.project.clone(),
            name: draft.name.clone(),
            version,
            run,
            artifact: draft.artifact.as_ref().map(|artifact| record::Artifact {
                manifest: erasable(artifact.manifest),
                files: artifact.files.len() as u64,
                bytes: artifact.files.iter().map(|file| file.bytes).sum(),
            }),
            principal: erasable(agent),
            foreign: draft.foreign,
        });
        let record = self.ledger.append(&model, at.commit_time, batch)?;
        if !metrics.is_empty() {
            self.ledger.append(&evaluation(record), at.commit_time, batch)?;
        }
        let state = ModelState { version, record, created: at.commit_time, draft, aliases: BTreeSet::new() };
        batch.put(layout::model(&record), codec::encode(&state));
        self.models.entry(key).or_default().push(state);
        Ok(Reply::Versioned { version, record })
    }

    /// The metrics that a model was registered with, and those that its run had reported until then.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn metrics_of(&self, model: &ModelState) -> Result<BTreeMap<String, String>> {
        let facts = match self.ledger.record(&model.record)? {
            Some(Record::Model(recorded)) => self.run_facts(recorded.run)?,
            _ => None,
        };
        let of_run =
            facts.into_iter().flat_map(|facts| facts.metrics).map(|(name, value)| (name, value.to_string()));
        Ok(of_run.chain(model.draft.metrics.iter().cloned()).collect())
    }

    /// Returns the run that created a model: the one that it was registered with, or a new one.
    fn run_of_model(&self, agent: Hash, draft: &RegisterModel) -> Result<MadeBy> {
        let inputs: BTreeSet<Input> = draft.datasets.iter().map(training).collect();
        let Some(run) = draft.made_by else {
            return Ok(MadeBy::New(Record::Run(record::Run {
                project: draft.project.clone(),
                job: draft.name.clone(),
                run: draft.run,
                parent: None,
                state: RunState::Completed,
                inputs,
                code: draft.code.map(erasable),
                environment: None,
                parameters: draft
                    .parameters
                    .iter()
                    .map(|(name, value)| (name.clone(), erasable(*value)))
                    .collect(),
                principal: erasable(agent),
                foreign: None,
            })));
        };
        if draft.code.is_some() {
            return Err(Error::Invalid(
                "the code belongs to the run, which is already recorded; use `lineate run event --code`"
                    .into(),
            ));
        }
        if inputs.is_empty() && draft.parameters.is_empty() {
            return self.last_of_run(&run).map(MadeBy::Recorded);
        }
        let parameters = draft.parameters.clone();
        let event = RunEventDraft { inputs, parameters, ..RunEventDraft::of(run) };
        Ok(MadeBy::New(Record::RunEvent(self.run_event(agent, event)?)))
    }

    /// Points an alias at a version. If it already does, nothing is recorded, unless there is metadata of another system.
    pub(crate) fn promote(
        &mut self,
        at: Position,
        agent: Hash,
        promote: Promote,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let Promote { project, model, version, alias, foreign } = promote;
        if VersionedName::is_version(alias.as_str()) {
            return Err(Error::Invalid(format!(
                "`{alias}` looks like a version; choose an alias such as `production`"
            )));
        }
        let key = (project.clone(), model.clone());
        let versions = self.models.get_mut(&key).ok_or_else(|| {
            let why = phrase!(
                "model `{project}/{model}` does not exist; {register} creates one";
                register = Action::command_register_model()
            );
            Problem::new(ErrorKind::NotFound, why)
        })?;
        let newest = versions.last().map_or(0, |state| state.version);
        let Some(promoted) = versions.iter().find(|state| state.version == version) else {
            return Err(Error::NotFound {
                what: "model".into(),
                name: format!("{model}@v{version}"),
                hint: format!("; its newest version is v{newest}"),
            });
        };
        let record = promoted.record;
        let previous =
            versions.iter().find(|state| state.aliases.contains(&alias)).map(|state| state.version);
        if previous == Some(version) && foreign.is_none() {
            return Ok(Reply::Promoted { record, previous });
        }
        for state in versions.iter_mut() {
            let changed = match state.version == version {
                true => state.aliases.insert(alias.clone()),
                false => state.aliases.remove(&alias),
            };
            if changed {
                batch.put(layout::model(&state.record), codec::encode(&*state));
            }
        }
        let promotions = self.promotions.entry(key).or_default();
        let promotion = Record::Promotion(record::Promotion {
            project,
            alias: alias.clone(),
            model: record,
            previous: promotions.get(&alias).copied(),
            principal: erasable(agent),
            foreign,
        });
        let id = self.ledger.append(&promotion, at.commit_time, batch)?;
        promotions.insert(alias, id);
        Ok(Reply::Promoted { record, previous })
    }

    /// Returns the record of the last promotion of an alias of a model, also if the alias was removed after it.
    pub fn last_promotion(&self, project: &Name, model: &Name, alias: &Name) -> Option<Hash> {
        self.promotions.get(&(project.clone(), model.clone()))?.get(alias).copied()
    }

    /// Notes the last promotion of each alias. Called when the state is restored.
    pub(in crate::meta) fn restore_promotions(&mut self) {
        let graph = self.ledger.graph();
        for promotion in graph.entries_of(Kind::Promotion) {
            let mut inputs = graph.edges(promotion.record, Direction::Up, At::Newest);
            let model = inputs.find(|edge| edge.role == Role::Used).and_then(|edge| graph.node(edge.target));
            let alias = graph.node(promotion.record).and_then(|node| node.name);
            if let (Some(Node { project: Some(project), name: Some(model), .. }), Some(alias)) =
                (model, alias)
            {
                self.promotions.entry((project, model)).or_default().insert(alias, promotion.record);
            }
        }
    }
}

/// The record of the run or event that made a model.
enum MadeBy {
    Recorded(Hash),
    /// It must be recorded before the model.
    New(Record),
}

/// The views of the service and of the targets of a training set.
fn views_of(service: &ServiceDefinition, draft: &CreateDataset) -> BTreeSet<ViewId> {
    let of_targets = draft.spine.targets().iter().map(|target| target.view);
    service.features.iter().map(|feature| feature.view).chain(of_targets).collect()
}

fn column_record(column: &ColumnDraft) -> record::Column {
    record::Column { name: column.name.clone(), data_type: column.data_type.clone() }
}

/// Returns a training set as an input of a run.
fn training(dataset: &Hash) -> Input {
    Input { record: *dataset, role: InputRole::Training }
}
