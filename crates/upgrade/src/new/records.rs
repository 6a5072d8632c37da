//! Converts the old ledger record by record. Each keeps its commit time and its commitments, and gets a new id, because hashes of data are
//! sealed texts today.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use lineate_ledger::{
    Commitment, Entry, Record, SealedText,
    document::{ArtifactFile, ArtifactManifest, ContentHashes},
    record::{self, Algorithms, Genesis, Input, InputRole, PreviousLog, RunState},
};
use lineate_node::api::OnProgress;
use lineate_state::{
    RunNumber,
    command::{ArtifactDraft, ColumnDraft, CreateDataset, RegisterModel, RunKey, SpineDraft},
    meta::{DatasetState, LoadState, ModelState, agent_tag},
};
use lineate_storage::blob::DirBlobs;
use lineate_types::{Hash, HistoryId, Name, TimestampUs, ViewId};
use uuid::Uuid;

use super::{
    files::ModelHashes,
    pairs::Pairs,
    rows::Rows,
    seals::Seal,
    texts::{Texts, seal},
};
use crate::{
    Error, Result, definition_hash,
    old::{
        self, Meta,
        records::{self as old_record, Record as OldRecord},
        texts::Frame,
    },
    progress,
};

/// The path of the file of a model. Format 2 did not keep its name.
const ARTIFACT_PATH: &str = "model";
/// The name of the agent of rows whose writer is not known.
const UNKNOWN_AGENT: &str = "unknown";
/// How many records are converted between two progress reports.
const REPORTED: usize = 1_024;

/// Writes the new ledger, and the state that belongs to its records.
pub(super) struct Converter<'a> {
    meta: &'a Meta,
    sha256: &'a ModelHashes,
    pairs: &'a mut Pairs,
    texts: Texts<'a>,
    /// Its salt is the secret of the store.
    secret: SealedText,
    unknown_agent: Option<Commitment>,
    /// The new id of each old record.
    ids: BTreeMap<Hash, Hash>,
    /// The ids of all new records.
    appended: BTreeSet<Hash>,
    /// The texts that are not written yet, each with the first record that commits to it, and its project.
    wanted: BTreeMap<Commitment, (Hash, Name)>,
    written: BTreeSet<Commitment>,
    /// The number of seals of each history.
    seals: BTreeMap<HistoryId, u64>,
    /// The size of the segments of each load that were not compacted.
    load_bytes: BTreeMap<u64, u64>,
}

impl<'a> Converter<'a> {
    pub(super) fn new(
        meta: &'a Meta,
        rows: &Rows,
        sha256: &'a ModelHashes,
        blobs: &'a DirBlobs,
        pairs: &'a mut Pairs,
    ) -> Result<Self> {
        let mut load_bytes: BTreeMap<u64, u64> = BTreeMap::new();
        for sealed in rows.segments.values().flatten() {
            if let Some(load) = sealed.load {
                *load_bytes.entry(load.0).or_default() +=
                    sealed.segment.segment_bytes + sealed.segment.key_index_bytes;
            }
        }
        Ok(Self {
            meta,
            sha256,
            pairs,
            texts: Texts::new(blobs),
            secret: seal("")?,
            unknown_agent: None,
            ids: BTreeMap::new(),
            appended: BTreeSet::new(),
            wanted: BTreeMap::new(),
            written: BTreeSet::new(),
            seals: BTreeMap::new(),
            load_bytes,
        })
    }

    /// Adds the first record. `end` is the last commit time of the old store.
    pub(super) fn genesis(&mut self, store_id: Uuid, previous: PreviousLog, end: TimestampUs) -> Result<()> {
        let secret = self.add_text(&self.secret.clone())?;
        self.texts.flush(self.pairs)?;
        let genesis = Genesis {
            identity: store_id.into_bytes(),
            algorithms: Algorithms::Blake3Sha256,
            secret,
            previous: Some(previous),
            signing_key: None,
        };
        let first = self.meta.ledger.records.first().map(|(entry, _)| entry.commit_time);
        self.append(&Record::Genesis(genesis), first.unwrap_or(end)).map(drop)
    }

    /// Converts all records. Each seal takes the place of the last run that it has rows of.
    pub(super) fn convert_all(
        &mut self,
        mut seals: Vec<Seal>,
        end: TimestampUs,
        on_progress: &OnProgress,
    ) -> Result<()> {
        seals.sort_by_key(|seal| seal.place);
        let mut seals = seals.into_iter().peekable();
        let records = &self.meta.ledger.records;
        for (place, (entry, record)) in records.iter().enumerate() {
            if place.is_multiple_of(REPORTED) {
                on_progress(progress("converting records", place as u64, records.len() as u64, "entries"));
            }
            while let Some(seal) = seals.next_if(|seal| seal.place == place) {
                self.seal(seal, entry.commit_time)?;
            }
            if let Some(converted) = self.convert(entry, record)? {
                let id = self.append(&converted, entry.commit_time)?;
                self.rename(entry.record, id)?;
            }
        }
        seals.try_for_each(|seal| self.seal(seal, end))
    }

    /// Copies the texts that are not erased from the old store's directory `sealed`. Returns the new id of each old record.
    ///
    /// # Errors
    /// One of them is missing or damaged.
    pub(super) fn finish(mut self, directory: &Path, end: TimestampUs) -> Result<BTreeMap<Hash, Hash>> {
        // If a crash interrupted an erasure, only the ledger knows of it. If the log is older than the texts, only these do.
        self.wanted.retain(|text, _| !self.meta.ledger.erased.contains(text));
        let mut erased = Vec::new();
        old::texts::read(directory, |frame| {
            if let Frame::Erased(text) = frame {
                erased.extend(self.wanted.remove_entry(&text));
            }
            Ok(())
        })?;
        for (text, (about, project)) in erased {
            let principal = self.unknown_agent()?;
            let erasure =
                record::Erasure { project, about, texts: [text].into(), principal, order: None, rows: None };
            self.append(&Record::Erasure(erasure), end)?;
        }
        old::texts::read(directory, |frame| self.copy_text(frame))?;
        if let Some((_, (record, _))) = self.wanted.first_key_value() {
            let old_id = self.ids.iter().find(|(_, new)| *new == record).map_or(record, |(old, _)| old);
            let why = format!(
                "texts are missing or damaged ({}, such as one of record {old_id}); restore these files, or give the texts up with \
                 `lineate erase` of the old release",
                self.wanted.len()
            );
            return Err(Error::corrupt(directory.display(), why));
        }
        self.texts.flush(self.pairs)?;
        Ok(self.ids)
    }

    fn copy_text(&mut self, frame: Frame) -> Result<()> {
        let (Frame::Text(text) | Frame::Principal(text)) = &frame else { return Ok(()) };
        if self.wanted.remove(&text.commitment()).is_none() {
            return Ok(());
        }
        let commitment = self.add_text(text)?;
        if matches!(frame, Frame::Principal(_)) {
            let tag = agent_tag(self.secret.salt(), &String::from_utf8_lossy(text.text()));
            self.pairs.agent(&tag, &commitment.0)?;
        }
        Ok(())
    }

    /// Returns the new record, and writes the state that belongs to it. Returns `None` for a seal.
    fn convert(&mut self, entry: &Entry, old: &OldRecord) -> Result<Option<Record>> {
        let meta = self.meta;
        Ok(Some(match old.clone() {
            OldRecord::Seal(_) => return Ok(None),
            OldRecord::Source(source) => Record::Source(self.source(source)?),
            OldRecord::Load(load) => self.load(entry, load)?,
            OldRecord::Dataset(dataset) => self.dataset(entry, dataset)?,
            OldRecord::Run(run) => Record::Run(self.run(run)?),
            OldRecord::Model(model) => self.model(entry, model)?,
            OldRecord::View(view) => {
                let mut views = meta.views.values();
                let defined = views.find(|own| {
                    (&own.project, &own.name, own.version) == (&view.project, &view.name, view.version)
                });
                let definition_hash =
                    definition_hash::of_view(&meta.views, defined.ok_or_else(|| stateless(entry))?);
                Record::View(record::View {
                    definition_hash,
                    previous: self.optional_id(view.previous)?,
                    ..view
                })
            }
            OldRecord::Service(service) => {
                Record::Service(record::Service { views: self.new_ids(&service.views)?, ..service })
            }
            OldRecord::Evaluation(evaluation) => Record::Evaluation(record::Evaluation {
                model: self.id(&evaluation.model)?,
                dataset: self.optional_id(evaluation.dataset)?,
                ..evaluation
            }),
            OldRecord::Promotion(promotion) => Record::Promotion(record::Promotion {
                model: self.id(&promotion.model)?,
                previous: self.optional_id(promotion.previous)?,
                ..promotion
            }),
            OldRecord::Assertion(assertion) => Record::Assertion(record::Assertion {
                about: self.id(&assertion.about)?,
                replaces: self.optional_id(assertion.replaces)?,
                ..assertion
            }),
            OldRecord::Collection(collection) => Record::Collection(record::Collection {
                members: self.new_ids(&collection.members)?,
                ..collection
            }),
            // An agent keeps its id.
            OldRecord::Erasure(erasure) => Record::Erasure(record::Erasure {
                about: self.ids.get(&erasure.about).copied().unwrap_or(erasure.about),
                ..erasure
            }),
        }))
    }

    fn source(&mut self, old: old_record::Source) -> Result<record::Source> {
        let old_record::Source { project, physical, bytes, rows, format, path } = old;
        let file = record::SourceFile { hashes: self.seal_hashes([physical])?, bytes, rows, format };
        Ok(record::Source { project, path, file: Some(file), foreign: None, run: None, read_as: None })
    }

    fn load(&mut self, entry: &Entry, old: old_record::Load) -> Result<Record> {
        let state = self.meta.loads.get(&old.number).ok_or_else(|| stateless(entry))?;
        let record = Record::Load(record::Load {
            project: old.project,
            view: self.id(&old.view)?,
            sources: self.new_ids(&old.sources)?,
            load_id: old.number,
            rows: old.rows,
            tombstones: old.tombstones,
            hashes: self.seal_hashes([old.logical])?,
            commit_time: old.commit_time,
            principal: old.principal,
            run: None,
            is_of_source: None,
        });
        let files = state.sources.iter().map(|file| Some(file.physical)).collect();
        let mut state = LoadState::of_format_2(state.view, state.history, old.commit_time, record.id());
        state.files = files;
        state.rows = old.rows;
        state.segments = old.segments.len() as u64;
        state.segment_bytes = self.load_bytes.get(&old.number).copied().unwrap_or_default();
        self.pairs.load(old.number, &state)?;
        Ok(record)
    }

    fn seal(&mut self, mut seal: Seal, commit_time: TimestampUs) -> Result<()> {
        let newest = seal.views.pop_last().and_then(|view| self.meta.views.get(&view));
        let newest = newest.expect("invariant: the rows were hashed in the columns of this view");
        let mut agents = BTreeMap::new();
        for (agent, rows) in seal.agents {
            agents.insert(agent.map_or_else(|| self.unknown_agent(), |agent| Ok(Commitment(agent)))?, rows);
        }
        let record = Record::Seal(record::Seal {
            project: newest.project.clone(),
            view: self.view_id(newest.id)?,
            earlier_views: seal.views.iter().map(|view| self.view_id(*view)).collect::<Result<_>>()?,
            first_commit: seal.first_commit,
            last_commit: seal.last_commit,
            rows: agents.values().sum(),
            agents,
            hashes: self.seal_hashes([seal.logical])?,
            sources: None,
        });
        let id = self.append(&record, commit_time)?;
        let count = self.seals.entry(seal.history).or_default();
        self.pairs.seal(RunKey { history: seal.history, run: RunNumber(*count) }, id, seal.first_commit)?;
        *count += 1;
        seal.replaces.into_iter().try_for_each(|old| self.rename(old, id))
    }

    fn dataset(&mut self, entry: &Entry, old: old_record::Dataset) -> Result<Record> {
        let draft = self.meta.datasets.get(&entry.record).ok_or_else(|| stateless(entry))?.clone();
        let of_files = draft.files.iter().map(|file| file.physical);
        let of_columns = draft.columns.iter().map(|column| column.logical);
        let hashes = self.seal_hashes(of_columns.chain([draft.spine.physical]).chain(of_files))?;
        let labels = draft.spine.columns.len() as u32;
        let columns = old
            .columns
            .into_iter()
            .map(|column| record::Column { name: column.name, data_type: column.data_type });
        let record = Record::Dataset(record::Dataset {
            project: old.project,
            name: old.name,
            version: old.version,
            service: self.id(&old.service)?,
            views: self.new_ids(&old.views)?,
            spine: record::Spine {
                further_sources: None,
                source: None,
                columns: labels,
                time_column: old.spine.time_column,
                split: None,
                targets: None,
            },
            mode: draft.mode,
            snapshot: old.snapshot,
            contract_version: old.contract_version,
            inputs: self.new_ids(&old.inputs)?,
            rows: old.rows,
            columns: columns.collect(),
            files: old.files.iter().map(|file| record::File { bytes: file.bytes, rows: file.rows }).collect(),
            hashes,
            principal: old.principal,
            run: None,
            parts: None,
        });
        let old::values::Spine { physical, bytes, rows, time_column, .. } = draft.spine;
        let columns = draft
            .columns
            .into_iter()
            .map(|column| ColumnDraft { name: column.name, data_type: column.data_type });
        let draft = CreateDataset {
            further_sources: None,
            project: draft.project,
            name: draft.name,
            service: draft.service,
            service_version: draft.service_version,
            mode: draft.mode,
            snapshot: draft.snapshot,
            spine: SpineDraft {
                physical,
                bytes,
                rows,
                time_column,
                columns: labels,
                split: None,
                targets: None,
            },
            rows: draft.rows,
            columns: columns.collect(),
            files: draft.files,
            matches: draft.matches,
            hashes: hashes.0,
            source: None,
            run: None,
            parts: None,
            download: None,
            label_times: None,
        };
        let (version, contract_version, created) = (old.version, old.contract_version, entry.commit_time);
        self.pairs.dataset(&DatasetState {
            version,
            record: record.id(),
            created,
            contract_version,
            draft,
            rows_removed: None,
            cleared_columns: None,
        })?;
        Ok(record)
    }

    fn run(&self, old: old_record::Run) -> Result<record::Run> {
        let datasets: Vec<Hash> = self.new_ids(&old.inputs)?;
        Ok(record::Run {
            project: old.project,
            job: old.job,
            run: old.run,
            parent: None,
            state: RunState::Completed,
            inputs: datasets.into_iter().map(|record| Input { record, role: InputRole::Training }).collect(),
            code: old.code,
            environment: None,
            parameters: old.parameters.into_iter().collect(),
            principal: old.principal,
            foreign: None,
        })
    }

    fn model(&mut self, entry: &Entry, old: old_record::Model) -> Result<Record> {
        let ledger = &self.meta.ledger;
        let draft = self.meta.models.get(&entry.record).ok_or_else(|| stateless(entry))?.clone();
        let (mut artifact, mut files) = (None, None);
        if let Some(file) = draft.artifact {
            let sha256 =
                *self.sha256.get(&file.physical).expect("invariant: the files of all models were copied");
            let listed = ArtifactFile {
                path: ARTIFACT_PATH.to_owned(),
                bytes: file.bytes,
                blake3: file.physical,
                sha256,
            };
            let manifest = self.add_text(&seal(ArtifactManifest::new([listed]).encode())?)?;
            artifact = Some(record::Artifact { manifest, files: 1, bytes: file.bytes });
            files = Some(ArtifactDraft { manifest: manifest.0, files: vec![file] });
        }
        let old_record::Model { project, name, version, run, principal, .. } = old;
        let run = self.id(&run)?;
        let record =
            Record::Model(record::Model { project, name, version, run, artifact, principal, foreign: None });
        let aliases = ledger
            .promotions
            .iter()
            .filter(|(_, promotion)| ledger.promoted(promotion) == Some(entry.record));
        let aliases = aliases.map(|((_, _, alias), _)| alias.clone()).collect();
        let draft = RegisterModel {
            datasets: self.new_ids(&draft.datasets)?,
            project: draft.project,
            name: draft.name,
            run: draft.run,
            code: draft.code,
            parameters: draft.parameters,
            metrics: draft.metrics,
            artifact: files,
            made_by: None,
            foreign: None,
        };
        self.pairs.model(&ModelState {
            version,
            record: record.id(),
            created: entry.commit_time,
            draft,
            aliases,
        })?;
        Ok(record)
    }

    /// Adds a record to the new ledger, unless it is there. Returns its id.
    fn append(&mut self, record: &Record, commit_time: TimestampUs) -> Result<Hash> {
        record.check()?;
        let entry = Entry::new(self.appended.len() as u64, record.kind(), record.id(), commit_time);
        if self.appended.insert(entry.record) {
            self.pairs.entry(&entry, record.encode())?;
        }
        if let Some(project) = record.project() {
            for text in record.commitments().into_iter().filter(|text| !self.written.contains(text)) {
                self.wanted.entry(text).or_insert_with(|| (entry.record, project.clone()));
            }
        }
        Ok(entry.record)
    }

    fn rename(&mut self, old: Hash, new: Hash) -> Result<()> {
        self.ids.insert(old, new);
        self.pairs.former_id(&old, &new)
    }

    fn add_text(&mut self, text: &SealedText) -> Result<Commitment> {
        self.written.insert(text.commitment());
        self.texts.add(text, self.pairs)
    }

    fn seal_hashes(&mut self, hashes: impl IntoIterator<Item = Hash>) -> Result<Commitment> {
        self.add_text(&seal(ContentHashes::new(hashes).encode())?)
    }

    /// Returns an agent that no principal has.
    fn unknown_agent(&mut self) -> Result<Commitment> {
        let agent = self.unknown_agent.map_or_else(|| self.add_text(&seal(UNKNOWN_AGENT)?), Ok)?;
        self.unknown_agent = Some(agent);
        Ok(agent)
    }

    fn id(&self, old: &Hash) -> Result<Hash> {
        let missing =
            || Error::corrupt("the ledger", format!("a record refers to {old}, which is not before it"));
        self.ids.get(old).copied().ok_or_else(missing)
    }

    fn optional_id(&self, old: Option<Hash>) -> Result<Option<Hash>> {
        old.map(|old| self.id(&old)).transpose()
    }

    fn new_ids<'i, T: FromIterator<Hash>>(&self, old: impl IntoIterator<Item = &'i Hash>) -> Result<T> {
        old.into_iter().map(|old| self.id(old)).collect()
    }

    fn view_id(&self, view: ViewId) -> Result<Hash> {
        let record = self.meta.view_record(view);
        self.id(&record.ok_or_else(|| Error::corrupt(format!("view number {view}"), "it has no record"))?)
    }
}

fn stateless(entry: &Entry) -> Error {
    Error::corrupt(format!("record {}", entry.record), "the state lacks what it records")
}
