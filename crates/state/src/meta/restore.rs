//! Restores definitions and records from the store's tree.

use std::{panic::resume_unwind, sync::Arc, thread};

use lineate_ledger::{Entry, Record, graph::Node, record::Kind};
use lineate_storage::{blob::BlobStore, kv::OrderedKv};
use lineate_types::Hash;

use super::{
    DatasetState, Meta, ModelState, Texts, definitions::define::StoredCatalog, layout,
    ledger::ledger_state::StoredRecord, stored_files,
};
use crate::{Error, LoadId, Result, codec, scan::scan_kind};

impl Meta {
    /// Restores the state that is stored in a tree. It is empty if the tree is. `blobs` must have the ledger files that the state
    /// names ([`stored_files`]).
    ///
    /// # Errors
    /// The stored state is damaged, or another release wrote it.
    pub fn restore(kv: &dyn OrderedKv, tree: &str, blobs: &Arc<dyn BlobStore>) -> Result<Self> {
        Self::default().restored(kv, tree, blobs)
    }

    /// As [`Self::restore`], for an empty state on a replica that supports other levels ([`Self::supporting`]).
    ///
    /// # Errors
    /// Those of [`Self::restore`].
    pub fn restored(self, kv: &dyn OrderedKv, tree: &str, blobs: &Arc<dyn BlobStore>) -> Result<Self> {
        self.restored_with_progress(kv, tree, blobs, &|_, _| ())
    }

    /// Like [`Self::restored`]. Before each ledger file, calls `on_progress` with the number of entries that were restored from files,
    /// and the number in all files.
    ///
    /// # Errors
    /// Those of [`Self::restore`].
    pub fn restored_with_progress(
        self,
        kv: &dyn OrderedKv,
        tree: &str,
        blobs: &Arc<dyn BlobStore>,
        on_progress: &dyn Fn(u64, u64),
    ) -> Result<Self> {
        let mut meta = self;
        // First: a later release may have written everything else in a way that this one cannot read.
        scan_kind(kv, tree, layout::LEVEL, |_, value| meta.restore_level(codec::decode("level", value)?))?;
        scan_kind(kv, tree, layout::REVISIONS_SINCE, |_, value| {
            meta.levels.revisions_since = Some(codec::decode("time of a level", value)?);
            Ok(())
        })?;
        meta.restore_catalog(kv, tree)?;
        meta.restore_watches(kv, tree)?;
        meta.restore_evaluations(kv, tree)?;
        meta.restore_refreshes(kv, tree)?;
        meta.restore_sources(kv, tree)?;
        meta.restore_withdrawals(kv, tree)?;
        meta.restore_clock_corrections(kv, tree)?;
        meta.restore_texts_and_files(kv, tree, blobs, on_progress)?;
        meta.restore_ledger(kv, tree)?;
        meta.restore_row_tables(kv, tree)?;
        scan_kind(kv, tree, layout::LOAD, |key, value| {
            meta.restore_load(LoadId(layout::read_number(key)?), codec::decode("load", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::SEAL, |key, value| {
            meta.seals.insert(layout::read_run(key)?, codec::decode("sealed run", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::AGENT, |key, value| {
            meta.agents.insert(layout::read_hash(key)?, layout::read_hash(value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::IMPORT, |key, value| {
            meta.imports.insert(layout::read_import(key)?, layout::read_hash(value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::FORMER_ID, |key, value| {
            meta.ledger.add_former_id(layout::read_hash(key)?, &layout::read_hash(value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::CALLER, |key, value| {
            let access = codec::decode("access of a caller", value)?;
            Arc::make_mut(&mut meta.callers).insert(layout::read_hash(key)?, access);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::GOVERNED, |_, value| {
            let (project, governed) = codec::decode("governed project", value)?;
            Arc::make_mut(&mut meta.governed).insert(project, governed);
            Ok(())
        })?;
        let objects = Arc::make_mut(&mut meta.objects);
        scan_kind(kv, tree, layout::OBJECT, |key, value| {
            objects.insert(layout::read_object(key)?, codec::decode("object", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::ANNOUNCED_OBJECT, |_, value| {
            objects.announce(codec::decode("name of an object", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::ERASED, |_, value| {
            meta.erased_at = codec::decode("index of the last erasure", value)?;
            Ok(())
        })?;
        let mut datasets: Vec<DatasetState> = Vec::new();
        scan_kind(kv, tree, layout::DATASET, |_, value| {
            datasets.push(codec::decode("training set", value)?);
            Ok(())
        })?;
        datasets.sort_by_key(|state| state.version);
        for state in datasets {
            meta.index_label_file(&state);
            let key = (state.draft.project.clone(), state.draft.name.clone());
            meta.datasets.entry(key).or_default().push(state);
        }
        let mut models: Vec<ModelState> = Vec::new();
        scan_kind(kv, tree, layout::MODEL, |_, value| {
            models.push(codec::decode("model", value)?);
            Ok(())
        })?;
        models.sort_by_key(|state| state.version);
        for state in models {
            let key = (state.draft.project.clone(), state.draft.name.clone());
            meta.models.entry(key).or_default().push(state);
        }
        meta.check_recorded()?;
        meta.restore_lineage_times(kv, tree)?;
        Ok(meta)
    }

    /// Restores the index of erasable texts, and the entries in ledger files. These are the two large parts of the state, and neither
    /// needs the other. So if there are files, a second thread restores the texts meanwhile. Restoring them on first use would save
    /// no time, because a node needs the index to start.
    fn restore_texts_and_files(
        &mut self,
        kv: &dyn OrderedKv,
        tree: &str,
        blobs: &Arc<dyn BlobStore>,
        on_progress: &dyn Fn(u64, u64),
    ) -> Result<()> {
        let restore_texts = || Texts::restore(kv, tree, blobs.as_ref());
        let files = stored_files(kv, tree)?;
        if files.is_empty() {
            self.texts = restore_texts()?;
            return Ok(());
        }
        let ledger = &mut self.ledger;
        let texts = thread::scope(|scope| -> Result<Texts> {
            let spawned = thread::Builder::new().name("texts".to_owned()).spawn_scoped(scope, restore_texts);
            ledger.restore_files(&files, blobs, on_progress)?;
            match spawned {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(_) => restore_texts(),
            }
        });
        self.texts = texts?;
        Ok(())
    }

    /// Checks that no record is missing in the ledger.
    fn check_recorded(&self) -> Result<()> {
        self.catalog.every_view().try_for_each(|view| self.recorded_view(view.id).map(|_| ()))?;
        let loads = self.loads.values().map(|load| load.record);
        let seals = self.seals.values().map(|(record, _)| *record);
        let datasets = self.datasets().map(|state| state.record);
        let models = self.models().map(|state| state.record);
        let mut records = loads.chain(seals).chain(datasets).chain(models);
        match records.find(|record| self.ledger.entry(record).is_none()) {
            Some(record) => Err(Error::Corrupt {
                what: format!("record {record}"),
                why: "it is missing in the ledger".into(),
            }),
            None => Ok(()),
        }
    }

    fn restore_catalog(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::ENTITY, |_, value| {
            self.catalog.insert_entity(codec::decode("entity", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::VIEW, |_, value| {
            self.catalog.insert_view(codec::decode("view", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::INCOMPLETE_COPY, |_, value| {
            let (copy, since) = codec::decode("incomplete copy", value)?;
            self.catalog.begin_copy(copy, since);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::VERSION_FILL, |_, value| {
            self.catalog.set_fill(codec::decode("fill of a version", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::SERVICE, |_, value| {
            self.catalog.insert_service(codec::decode("service", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::SHARE, |_, value| {
            self.catalog.set_share(codec::decode("share", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::CATALOG, |_, value| {
            let StoredCatalog { version, default_project } = codec::decode("catalog", value)?;
            self.catalog.restore(version, default_project);
            Ok(())
        })?;
        if self.catalog.default_project().is_none() && self.catalog.entities().next().is_some() {
            let (what, why) = ("the catalog".into(), "its version and default project are missing".into());
            return Err(Error::Corrupt { what, why });
        }
        Ok(())
    }

    fn restore_ledger(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::ENTRY, |key, value| {
            let stored: StoredRecord = codec::decode("ledger entry", value)?;
            let entry = Entry::decode(&stored.entry)?;
            let record = Record::decode(&stored.record)?;
            let id = Record::id_of(record.kind(), &stored.record);
            if entry.seq != layout::read_number(key)? || entry.record != id || entry.seq != self.ledger.size()
            {
                return Err(Error::Corrupt {
                    what: format!("ledger entry {}", entry.seq),
                    why: "its record or its sequence number does not match".into(),
                });
            }
            self.ledger.insert(entry, &record, &stored.record)
        })?;
        self.restore_view_records()?;
        self.restore_promotions();
        let removed: Vec<Hash> = self.ledger.graph().removed().map(|entry| entry.record).collect();
        removed.iter().for_each(|record| self.note_removal(record));
        self.restore_retirements();
        Ok(())
    }

    fn restore_view_records(&mut self) -> Result<()> {
        let graph = self.ledger.graph();
        for entry in graph.entries_of(Kind::View) {
            let Some(Node { project: Some(project), name: Some(name), version, .. }) =
                graph.node(entry.record)
            else {
                continue;
            };
            let versions = self.catalog.versions_of_view(&project, &name);
            let defined = versions.iter().find(|defined| Some(defined.version) == version);
            let defined = defined.ok_or_else(|| Error::Corrupt {
                what: format!("view {name}@v{}", version.unwrap_or_default()),
                why: "it is recorded and not defined".into(),
            })?;
            self.view_records.insert(defined.id, entry.record);
        }
        Ok(())
    }
}
