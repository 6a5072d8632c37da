//! Definitions and records: the catalog, loads, training sets, models and the ledger.

mod access;
mod agents;
mod clock;
mod definitions;
pub(crate) mod layout;
mod ledger;
mod level;
mod lineage;
mod load_index;
mod objects;
mod refreshes;
mod removal;
mod restore;
mod shares;
mod sources;
mod texts;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_ledger::{
    Record,
    graph::{At, Node},
    record::Kind,
};
use lineate_storage::blob::BlobStore;
use lineate_types::{ClockCorrections, Hash, HistoryId, Name, NodeRef, TimestampUs, ViewId};

use crate::{
    Error, LoadId, Result,
    access::{Callers, GovernedProjects},
    catalog::Catalog,
    command::{FilledFrom, RunKey},
};
pub use agents::agent_tag;
pub use definitions::computed::column_links;
use definitions::definition_hash;
pub use ledger::ledger_files::{LedgerFile, LedgerFileWriter, NewLedgerFile, stored_files};
pub use ledger::ledger_state::LedgerState;
pub use ledger::new_log::begin_new_log;
use level::Levels;
pub use lineage::dataset_reach::DatasetReach;
pub use lineage::gate::EvaluationState;
pub use lineage::imports::import_tag;
pub use lineage::load::LoadState;
pub(crate) use lineage::row_index::RetainedRows;
pub use lineage::runs::RunFacts;
pub use lineage::trained::{COMPUTED_CONTRACT_VERSION, CONTRACT_VERSION, DatasetState, ModelState};
pub use load_index::FileTotals;
pub use objects::{Objects, StoredObject};
pub use refreshes::Refreshes;
pub use removal::erase::Text;
pub use removal::remaining_rows::RowsHash;
pub use removal::row_tables::RowArrival;
pub use removal::withdrawals::Withdrawal;
use removal::withdrawals::WithdrawalIndex;
pub use shares::Unsharing;
pub use sources::StoredSource;
pub use texts::{SpillFile, SpillWriter, Texts};

/// The definitions and records of a store.
#[derive(Debug, Default)]
pub struct Meta {
    catalog: Catalog,
    /// The records of view versions.
    view_records: BTreeMap<ViewId, Hash>,
    loads: BTreeMap<LoadId, LoadState>,
    /// Derived from `loads`.
    history_loads: BTreeMap<HistoryId, load_index::HistoryLoads>,
    /// The loads by the hashes of their names, and by the identities and contents of their files. Derived from `loads`.
    loaded_files: BTreeSet<(Hash, HistoryId, LoadId)>,
    /// The loads that copied rows of an earlier version, by their history. Derived from `loads`.
    fills: BTreeSet<(HistoryId, LoadId)>,
    /// See [`Self::repairing_loads`].
    repairing_loads: BTreeMap<HistoryId, Arc<BTreeSet<TimestampUs>>>,
    /// The record and the first commit time of each sealed run.
    seals: BTreeMap<RunKey, (Hash, TimestampUs)>,
    refreshes: BTreeMap<HistoryId, Refreshes>,
    refresh_loads: refreshes::RefreshLoads,
    lineage_times: lineage::row_times::LineageTimes,
    sources: sources::Sources,
    withdrawals: WithdrawalIndex,
    row_tables: BTreeMap<HistoryId, crate::command::RowTable>,
    datasets: BTreeMap<(Name, Name), Vec<DatasetState>>,
    models: BTreeMap<(Name, Name), Vec<ModelState>>,
    /// The record of the last promotion of each alias, by project and model.
    promotions: BTreeMap<(Name, Name), BTreeMap<Name, Hash>>,
    evaluations: Vec<EvaluationState>,
    ledger: LedgerState,
    texts: Texts,
    /// All agents by their [tags](agent_tag), except those whose names were erased.
    agents: BTreeMap<Hash, Hash>,
    /// Imported records by the [tags](import_tag) of their names in other systems, and numbers in the order of the ledger.
    imports: BTreeMap<(Hash, u32), Hash>,
    callers: Arc<Callers>,
    governed: Arc<GovernedProjects>,
    objects: Arc<Objects>,
    levels: Levels,
    /// The log index of the last erasure or removal.
    erased_at: u64,
}

impl Meta {
    /// The catalog.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The ledger.
    pub fn ledger(&self) -> &LedgerState {
        &self.ledger
    }

    /// Returns the node to which a reference currently points. If the reference has no project, the default project is
    /// used.
    ///
    /// # Errors
    /// There is no such node, or the reference is ambiguous. The error lists similar nodes.
    pub fn resolve(&self, node: &NodeRef) -> lineate_ledger::Result<Node> {
        self.ledger.graph().resolve(node, self.catalog.default_project(), At::Newest)
    }

    /// The index of the blobs with erasable texts.
    pub fn texts(&self) -> &Texts {
        &self.texts
    }

    /// All agents by their [tags](agent_tag), except those whose names were erased. An agent is the commitment to its
    /// name.
    pub fn agents(&self) -> &BTreeMap<Hash, Hash> {
        &self.agents
    }

    /// Returns the log index of the last erasure or removal, 0 if there was none. Earlier entries may contain hashes and tags that
    /// were deleted from the state.
    pub fn erased_at(&self) -> u64 {
        self.erased_at
    }

    /// Reads records from a ledger file from now on, and removes them from memory.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn use_ledger_file(
        &mut self,
        file: NewLedgerFile,
        blobs: Arc<dyn BlobStore>,
    ) -> lineate_storage::Result<()> {
        self.ledger.use_file(file, blobs)
    }

    /// The corrections that convert commit times to real times.
    pub fn clock_corrections(&self) -> &ClockCorrections {
        self.ledger.clock_corrections()
    }

    /// Returns the record of a view version.
    pub fn view_record(&self, view: ViewId) -> Option<Hash> {
        self.view_records.get(&view).copied()
    }

    /// Returns the definition whose hash the record of a view or service contains (`docs/formats/command.md`). `None` if the definition
    /// was removed, and for other records.
    pub fn definition(&self, record: &Record) -> Option<Vec<u8>> {
        let catalog = &self.catalog;
        let (form, hash) = match record {
            Record::View(view) => {
                let mut versions = catalog.versions_of_view(&view.project, &view.name).into_iter();
                let defined = versions.find(|defined| defined.version == view.version)?;
                (definition_hash::form_of_view(catalog, defined), view.definition_hash)
            }
            Record::Service(service) => {
                let mut versions = catalog.versions_of_service(&service.project, &service.name).iter();
                let defined = versions.find(|defined| defined.version == service.version)?;
                (definition_hash::form_of_service(catalog, defined), service.definition_hash)
            }
            _ => return None,
        };
        (Hash::of(&form) == hash).then_some(form)
    }

    /// Returns a bulk load.
    pub fn load(&self, load: LoadId) -> Option<&LoadState> {
        self.loads.get(&load)
    }

    /// The first load that brought a file, by the BLAKE3 of its bytes or its identity, into a history, or into one that it was filled from. Withdrawn
    /// loads do not count. The hash of a name finds the load with that name.
    pub fn load_of_file(&self, history: HistoryId, file: &Hash) -> Option<LoadId> {
        self.load_of_file_until(history, file, TimestampUs::MAX, &mut BTreeMap::new())
    }

    /// Like [`Self::load_of_file`], among the loads that were committed at or before `until`. `searched` are the histories that were
    /// searched in vain, and up to which time. Without it, this would take exponential time: a version can be filled from all earlier ones.
    fn load_of_file_until(
        &self,
        history: HistoryId,
        file: &Hash,
        until: TimestampUs,
        searched: &mut BTreeMap<HistoryId, TimestampUs>,
    ) -> Option<LoadId> {
        if searched.get(&history).is_some_and(|latest| *latest >= until) {
            return None;
        }
        searched.insert(history, until);
        let is_early = |load: &LoadState| load.commit_time <= until && self.withdrawn_at(load).is_none();
        // Usually the first one is it. If that was withdrawn, the file may have been loaded again.
        let keys = self.loaded_files.range((*file, history, LoadId(0))..=(*file, history, LoadId(u64::MAX)));
        let mut loads = keys.filter_map(|(.., id)| self.load_with_id(*id));
        if let Some((id, _)) =
            loads.find(|(_, load)| !load.kind().fills_values() && is_early(load) && load.is_known_by(*file))
        {
            return Some(id);
        }
        let mut fills = self.fills_of(history).filter(|(load, _)| is_early(load));
        fills.find_map(|(_, FilledFrom { view, up_to })| {
            // The rows are older than the load that copied them, so the recursion ends.
            self.load_of_file_until(self.catalog.view_by_id(view)?.history, file, up_to, searched)
        })
    }

    /// The last load that has filled values into a history, and is not withdrawn.
    pub fn last_value_fill(&self, history: HistoryId) -> Option<&LoadState> {
        let fills = self.fills.range((history, LoadId(0))..=(history, LoadId(u64::MAX)));
        let mut loads = fills.rev().filter_map(|(_, id)| self.loads.get(id));
        loads.find(|load| load.kind().fills_values() && self.withdrawn_at(load).is_none())
    }

    /// The last fill or release into a history.
    pub fn last_fill(&self, history: HistoryId) -> Option<LoadId> {
        self.fills.range((history, LoadId(0))..=(history, LoadId(u64::MAX))).next_back().map(|(_, id)| *id)
    }

    /// The commit times of the loads of a history that are not marked as those of a source.
    ///
    /// Invariant: no withdrawal, erasure or retention removes one, because stored training sets depend on them.
    pub fn repairing_loads(&self, history: HistoryId) -> Arc<BTreeSet<TimestampUs>> {
        self.repairing_loads.get(&history).cloned().unwrap_or_default()
    }

    /// The loads that copied rows of earlier versions into a history, oldest first.
    fn fills_of(&self, history: HistoryId) -> impl Iterator<Item = (&LoadState, FilledFrom)> {
        let fills = self.fills.range((history, LoadId(0))..).take_while(move |(of, _)| *of == history);
        fills.filter_map(move |(_, id)| {
            let load = self.loads.get(id)?;
            Some((load, load.kind().copied_from()?))
        })
    }

    /// All bulk loads, oldest first.
    pub fn loads(&self) -> impl Iterator<Item = (LoadId, &LoadState)> {
        self.loads.iter().map(|(id, load)| (*id, load))
    }

    /// Returns the record of a sealed run.
    pub fn seal_record(&self, run: &RunKey) -> Option<Hash> {
        self.seals.get(run).map(|(record, _)| *record)
    }

    /// The versions of a training set, oldest first.
    pub fn dataset_versions(&self, project: &Name, name: &Name) -> &[DatasetState] {
        self.datasets.get(&(project.clone(), name.clone())).map_or(&[], Vec::as_slice)
    }

    /// All training sets, by project, name and version.
    pub fn datasets(&self) -> impl Iterator<Item = &DatasetState> {
        self.datasets.values().flatten()
    }

    /// The versions of a model, oldest first.
    pub fn model_versions(&self, project: &Name, name: &Name) -> &[ModelState] {
        self.models.get(&(project.clone(), name.clone())).map_or(&[], Vec::as_slice)
    }

    /// All models, by project, name and version.
    pub fn models(&self) -> impl Iterator<Item = &ModelState> {
        self.models.values().flatten()
    }

    /// Returns the record of an existing view version.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the record is missing in the ledger.
    fn recorded_view(&self, view: ViewId) -> Result<Hash> {
        self.view_record(view).ok_or_else(|| unrecorded(format!("view number {view}")))
    }

    fn record_of_kind(&self, id: &Hash, kind: Kind, what: &str) -> Result<()> {
        match self.ledger.entry(id) {
            Some(entry) if entry.kind == kind => Ok(()),
            Some(entry) => Err(Error::Invalid(format!("{id} is a {}, not a {what}", entry.kind.as_str()))),
            None => Err(Error::NotFound { what: what.into(), name: id.to_string(), hint: String::new() }),
        }
    }
}

/// The error for a record that is missing although it was added.
fn unrecorded(what: String) -> Error {
    Error::Corrupt { what, why: "its record is missing in the ledger".into() }
}
