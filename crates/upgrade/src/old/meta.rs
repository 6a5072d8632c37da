//! The state machine for definitions and records in format 2. Functions that apply a command return `None` if it is refused.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment,
    record::{self, Format, Kind},
};
use lineate_state::command::{AssertionDraft, RunKey};
use lineate_storage::kv::OrderedKv;
use lineate_types::{
    EntityDefinition, Hash, HistoryId, Name, ServiceDefinition, TimestampUs, ViewDefinition, ViewId,
};
use minicbor::bytes::ByteVec;

use super::{
    Input,
    group::{Machine, count_pairs},
    records::{self, Ledger, Record},
    values::{
        self, BeginLoad, CommitLoad, CreateDataset, DatasetState, Define, LoadState, MetaCommand, ModelState,
        Outcome, RegisterModel, SealNote, WriterState, decode,
    },
};
use crate::{
    Result,
    definition_hash::{self, Views},
};

/// The definitions and records of a store.
#[derive(Debug, Default)]
pub(crate) struct Meta {
    pub(crate) catalog_version: u64,
    pub(crate) entities: Vec<EntityDefinition>,
    pub(crate) views: Views,
    /// By project, name and version.
    pub(crate) services: BTreeMap<(Name, Name, u32), ServiceDefinition>,
    /// The agent of each writer.
    pub(crate) writers: BTreeMap<u64, Hash>,
    pub(crate) loads: BTreeMap<u64, LoadState>,
    /// The record and the first commit time of each sealed run, by its shard.
    pub(crate) seals: BTreeMap<(u16, RunKey), (Hash, TimestampUs)>,
    /// By their records.
    pub(crate) datasets: BTreeMap<Hash, CreateDataset>,
    /// By their records.
    pub(crate) models: BTreeMap<Hash, RegisterModel>,
    pub(crate) ledger: Ledger,
    /// The files of committed loads.
    loaded_files: BTreeSet<(HistoryId, Hash)>,
}

/// When and by whom a command was committed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Commit {
    pub(super) time: TimestampUs,
    pub(super) principal: Commitment,
}

impl Machine for Meta {
    fn restore(&mut self, kind: u8, mut key: Input<'_>, value: &[u8]) -> Result<()> {
        match kind {
            b'c' => self.catalog_version = decode("the version of the catalog", value)?,
            b'e' => self.entities.push(decode("an entity", value)?),
            b'v' => self.add_view(decode::<values::View>("a view", value)?.into()),
            b's' => self.add_service(decode("a service", value)?),
            b'w' => {
                self.writers.insert(key.key_u64()?, decode::<WriterState>("a writer", value)?.agent);
            }
            b'l' => self.put_load(key.key_u64()?, decode("a load", value)?),
            b'd' => {
                let DatasetState { record, draft } = decode("a training set", value)?;
                self.datasets.insert(record, draft);
            }
            b'k' => {
                let ModelState { record, draft } = decode("a model", value)?;
                self.models.insert(record, draft);
            }
            b'q' => {
                let (entry, record): (ByteVec, ByteVec) = decode("a ledger entry", value)?;
                self.ledger.restore(&entry, &record)?;
            }
            b'S' => {
                let shard = u16::from_be_bytes(key.key_number()?);
                self.seals.insert((shard, key.run()?), decode("a sealed run", value)?);
            }
            _ => {}
        }
        Ok(())
    }

    fn apply(&mut self, time: TimestampUs, command: &[u8]) -> Result<()> {
        let (agent, command): (Hash, MetaCommand) = decode("a command", command)?;
        let commit = Commit { time, principal: Commitment(agent) };
        let _is_applied = match command {
            MetaCommand::Define(define) => self.define(commit, define),
            MetaCommand::OpenWriter(resumed) => resumed.is_none().then(|| {
                self.writers.insert(next_number(&self.writers), agent);
            }),
            MetaCommand::BeginLoad(begin) => self.begin_load(begin),
            MetaCommand::CommitLoad(load) => self.commit_load(commit, &load),
            MetaCommand::AbortLoad(load) => self.abort_load(load),
            MetaCommand::RecordSeal(shard, note) => self.record_seal(commit, shard, note),
            MetaCommand::CreateDataset(draft) => self.create_dataset(commit, draft),
            MetaCommand::RegisterModel(draft) => self.register_model(commit, draft),
            MetaCommand::Promote(promote) => self.promote(commit, promote),
            MetaCommand::Erase((about, texts)) => self.erase(commit, about, texts),
        };
        Ok(())
    }

    fn agrees_with(&self, kv: &dyn OrderedKv, tree: &str) -> Result<bool> {
        let mut entries = self.ledger.records.iter().map(|(entry, _)| entry.encode());
        let mut are_equal = true;
        kv.scan(tree, b"q", &mut |_, value| {
            let stored = decode::<(ByteVec, ByteVec)>("a ledger entry", value).ok();
            are_equal &= stored.map(|(entry, _)| Vec::from(entry)) == entries.next();
            Ok(())
        })?;
        Ok(are_equal && entries.next().is_none() && count_pairs(kv, tree, b'l')? == self.loads.len())
    }
}

impl Meta {
    /// Returns the record of a view version.
    pub(crate) fn view_record(&self, view: ViewId) -> Option<Hash> {
        let view = self.views.get(&view)?;
        self.ledger.version(Kind::View, &view.project, &view.name, view.version)
    }

    /// Returns the histories that a training set reads.
    pub(crate) fn histories_of(&self, dataset: &CreateDataset) -> BTreeSet<HistoryId> {
        let features = self.service_of(dataset).into_iter().flat_map(|service| &service.features);
        features.filter_map(|feature| self.views.get(&feature.view)).map(|view| view.history).collect()
    }

    pub(super) fn service_of(&self, dataset: &CreateDataset) -> Option<&ServiceDefinition> {
        self.services.get(&(dataset.project.clone(), dataset.service.clone(), dataset.service_version))
    }

    /// Returns the records of the views of a service.
    pub(super) fn views_of(&self, service: &ServiceDefinition) -> BTreeSet<Hash> {
        service.features.iter().filter_map(|feature| self.view_record(feature.view)).collect()
    }

    fn add_view(&mut self, view: ViewDefinition) {
        self.views.insert(view.id, view);
    }

    fn add_service(&mut self, service: ServiceDefinition) {
        self.services.insert((service.project.clone(), service.name.clone(), service.version), service);
    }

    /// The node planned the command at this version of the catalog, so nothing else can be wrong with it.
    fn define(&mut self, commit: Commit, define: Define) -> Option<()> {
        let Define { catalog_version, definitions: (entities, views, services), assertions } = define;
        (catalog_version == self.catalog_version).then_some(())?;
        self.catalog_version += 1;
        self.entities.extend(entities);
        for view in views.into_iter().map(ViewDefinition::from) {
            let record = record::View {
                inputs: None,
                project: view.project.clone(),
                name: view.name.clone(),
                version: view.version,
                definition_hash: definition_hash::of_old_view(&self.views, &view),
                entity: view.entity.clone(),
                previous: self.ledger.version(
                    Kind::View,
                    &view.project,
                    &view.name,
                    view.version.saturating_sub(1),
                ),
            };
            self.ledger.append(Record::View(record), commit.time);
            self.add_view(view);
        }
        for service in services {
            let record = record::Service {
                project: service.project.clone(),
                name: service.name.clone(),
                version: service.version,
                definition_hash: definition_hash::of_service(&self.views, &service),
                views: self.views_of(&service),
            };
            self.ledger.append(Record::Service(record), commit.time);
            self.add_service(service);
        }
        assertions.into_iter().try_for_each(|draft| self.assert(commit, draft))
    }

    fn assert(&mut self, commit: Commit, draft: AssertionDraft) -> Option<()> {
        let kind = if draft.service { Kind::Service } else { Kind::View };
        let newest = self.ledger.newest(kind, &draft.project, &draft.name);
        let record = record::Assertion {
            about: self.ledger.version(kind, &draft.project, &draft.name, newest)?,
            project: draft.project,
            predicate: Name::new(draft.predicate).ok()?,
            value: draft.value.map(Commitment),
            replaces: draft.replaces,
            principal: commit.principal,
            foreign: None,
            review: None,
        };
        self.ledger.append(Record::Assertion(record), commit.time);
        Some(())
    }

    fn begin_load(&mut self, BeginLoad { view, mut sources, again }: BeginLoad) -> Option<()> {
        let history = self.views.get(&view)?.history;
        if !again {
            let mut seen = BTreeSet::new();
            sources.retain(|file| {
                !self.loaded_files.contains(&(history, file.physical)) && seen.insert(file.physical)
            });
        }
        (!sources.is_empty() && sources.iter().all(|file| file.path.is_some())).then(|| {
            let state = LoadState { view, history, sources, again, outcome: Outcome::Pending };
            self.put_load(next_number(&self.loads), state);
        })
    }

    fn commit_load(&mut self, commit: Commit, load: &CommitLoad) -> Option<()> {
        let state = self.loads.get(&load.load).filter(|state| state.outcome == Outcome::Pending)?.clone();
        let is_overtaken = !state.again
            && state.sources.iter().any(|file| self.loaded_files.contains(&(state.history, file.physical)));
        if commit.time <= load.floor || is_overtaken || load.source_rows.len() != state.sources.len() {
            return None;
        }
        let (project, view) = (self.views.get(&state.view)?.project.clone(), self.view_record(state.view)?);
        let mut sources = Vec::new();
        for (file, rows) in state.sources.iter().zip(&load.source_rows) {
            let record = records::Source {
                project: project.clone(),
                physical: file.physical,
                bytes: file.bytes,
                rows: *rows,
                format: Format::ALL.into_iter().find(|format| format.as_str() == file.format)?,
                path: Commitment(file.path?),
            };
            sources.push(self.ledger.append(Record::Source(record), commit.time));
        }
        let segments = load.segments.iter().map(|&(shard, physical, rows)| records::LoadSegment {
            shard,
            physical,
            rows,
        });
        let record = records::Load {
            project,
            view,
            sources,
            number: load.load,
            rows: segments.clone().map(|segment| segment.rows).sum(),
            tombstones: load.tombstones,
            logical: load.logical,
            segments: segments.collect(),
            commit_time: commit.time,
            principal: commit.principal,
        };
        self.ledger.append(Record::Load(record), commit.time);
        self.put_load(load.load, LoadState { outcome: Outcome::Committed(commit.time), ..state });
        Some(())
    }

    fn abort_load(&mut self, load: u64) -> Option<()> {
        let state = self.loads.get_mut(&load).filter(|state| state.outcome == Outcome::Pending)?;
        state.outcome = Outcome::Aborted;
        Some(())
    }

    fn put_load(&mut self, load: u64, state: LoadState) {
        if matches!(state.outcome, Outcome::Committed(_)) {
            self.loaded_files.extend(state.sources.iter().map(|file| (state.history, file.physical)));
        }
        self.loads.insert(load, state);
    }

    fn record_seal(&mut self, commit: Commit, shard: u16, note: SealNote) -> Option<()> {
        (!self.seals.contains_key(&(shard, note.run))).then_some(())?;
        let earlier = note.earlier_views.iter().map(|view| self.view_record(*view));
        let record = records::Seal {
            project: self.views.get(&note.view)?.project.clone(),
            view: self.view_record(note.view)?,
            shard,
            first_commit: note.first_commit,
            last_commit: note.last_commit,
            rows: note.segment.rows,
            writers: note.writers.into_iter().collect(),
            logical: note.segment.logical,
            physical: note.segment.segment,
            earlier_views: Some(earlier.collect::<Option<BTreeSet<Hash>>>()?)
                .filter(|views| !views.is_empty()),
        };
        let id = self.ledger.append(Record::Seal(record), commit.time);
        self.seals.insert((shard, note.run), (id, note.first_commit));
        Some(())
    }

    /// The node took the texts from the state, and a record never loses any. So they all belong to `about`.
    fn erase(&mut self, commit: Commit, about: Hash, texts: BTreeSet<Hash>) -> Option<()> {
        let project = self.ledger.project_of(&about)?;
        let texts: BTreeSet<Commitment> =
            texts.into_iter().map(Commitment).filter(|text| !self.ledger.erased.contains(text)).collect();
        (!texts.is_empty()).then(|| {
            let record = record::Erasure {
                project,
                about,
                texts,
                principal: commit.principal,
                order: None,
                rows: None,
            };
            self.ledger.append(Record::Erasure(record), commit.time);
        })
    }
}

/// Writers and loads are numbered from 1.
fn next_number<T>(numbered: &BTreeMap<u64, T>) -> u64 {
    numbered.last_key_value().map_or(1, |(last, _)| last + 1)
}
