//! How far the sources of views are committed. A position belongs to the name of a view, because one write feeds all its live versions.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{Record, record::Assertion};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, Name, TimestampUs, ViewId};
use minicbor::{Decode, Encode};

use super::{Meta, layout, ledger::ledger_state::erasable};
use crate::{
    Error, Position, Refusal, Result,
    catalog::{Resolved, sources::Source, watches::Watch},
    codec,
    command::{DriftState, KnownFile, SeenFields, SourceMode, SourcePosition, SourceStep},
    level::Level,
    scan::scan_kind,
};

/// A project and the name of a view.
type Key = (Name, Name);

/// What is stored about the source of a view. It stays until the view is removed, so a source that is defined again repeats nothing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct StoredSource {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// Its last definition.
    #[n(1)]
    pub source: Source,
    /// The number of its steps. A change of the source, its view or its rules counts as one.
    #[n(2)]
    pub number: u64,
    /// Whether it runs.
    #[n(3)]
    pub mode: SourceMode,
    /// How far a topic or table is committed.
    #[n(4)]
    pub position: Option<SourcePosition>,
    /// All that it had at this time of day was committed by its last step.
    #[n(5)]
    pub complete_until: Option<TimestampUs>,
    /// 1, and one more whenever it has started anew.
    #[n(6)]
    pub start: u32,
    /// How many of the latest rows of a topic have no value in any feature. `None` before the first one. Since level 11.
    #[n(7)]
    pub empty_rows: Option<u32>,
    /// What is known about the fields of its data. Since level 15.
    #[n(8)]
    pub fields: Option<SeenFields>,
    /// What `max_drift` remembers. Since level 19.
    #[n(9)]
    pub drift: Option<DriftState>,
}

impl StoredSource {
    /// Whether it has stopped because a reading has exceeded its `max_drift`.
    pub fn has_stopped_for_drift(&self) -> bool {
        self.drift.as_ref().is_some_and(|state| !state.shown.is_empty())
    }
}

#[derive(Debug, Default)]
pub(super) struct Sources {
    stored: BTreeMap<Key, StoredSource>,
    files: BTreeMap<Key, BTreeMap<Hash, KnownFile>>,
    /// How many of `files` were loaded.
    loaded_counts: BTreeMap<Key, usize>,
}

impl Sources {
    fn insert_file(&mut self, key: Key, path: Hash, file: KnownFile) {
        let before = self.files.entry(key.clone()).or_default().insert(path, file);
        let count = self.loaded_counts.entry(key).or_default();
        *count += usize::from(file.loaded.is_some());
        *count -= usize::from(before.is_some_and(|before| before.loaded.is_some()));
    }
}

impl Meta {
    /// What is stored about the source that a view has or had.
    pub fn source(&self, project: &Name, view: &Name) -> Option<&StoredSource> {
        self.sources.stored.get(&(project.clone(), view.clone()))
    }

    /// The files that the source of a view has read, by the tags of their paths. `None` if there are none.
    pub fn files_of_source(&self, project: &Name, view: &Name) -> Option<&BTreeMap<Hash, KnownFile>> {
        self.sources.files.get(&(project.clone(), view.clone()))
    }

    /// How many of [`Self::files_of_source`] were loaded.
    pub fn count_loaded_files(&self, project: &Name, view: &Name) -> usize {
        self.sources.loaded_counts.get(&(project.clone(), view.clone())).copied().unwrap_or(0)
    }

    /// Checks that a step is the next one of the source of a view.
    ///
    /// # Errors
    /// The source has made other steps meanwhile, or is gone.
    pub(crate) fn check_source_step(&self, view: ViewId, step: &SourceStep, has_rows: bool) -> Result<Key> {
        self.check_level(Level::SOURCES, "a source")?;
        if step.fields.is_some() {
            self.check_level(Level::FEEDS, "counting the fields of a source")?;
        }
        if step.drift.is_some() {
            self.check_level(Level::DRIFT, "the drift of a source")?;
        }
        if matches!(step.mode, Some(SourceMode::Stopped { actions: Some(_), .. })) {
            self.check_level(Level::V0_20, "keeping the actions of a stopped source")?;
        }
        if step.empty_rows.is_some() {
            self.check_level(Level::RANKING_FEATURES, "counting the empty rows of a source")?;
        }
        let view = self.catalog.view_by_id(view).ok_or_else(|| Error::no_view(view))?;
        let (project, name) = (&view.project, &view.name);
        let is_live = self.catalog.view_versions(project, name).iter().any(|version| version.id == view.id);
        let stored =
            self.source(project, name).filter(|_| is_live && self.catalog.source(project, name).is_some());
        match (stored, step.expected) {
            (_, None) if has_rows || step.position.is_some() || !step.files.is_empty() => {
                Err(Error::Invalid("a step of a source must say which position it expects".into()))
            }
            (Some(stored), expected) if expected.is_none_or(|number| number == stored.number) => {
                Ok((project.clone(), name.clone()))
            }
            _ => Err(Refusal::PositionChanged.into()),
        }
    }

    /// Records that an agent has accepted a gap in the source of a view.
    pub(crate) fn record_gap(
        &mut self,
        at: Position,
        agent: Hash,
        view: ViewId,
        note: Hash,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let project = self.catalog.view_by_id(view).ok_or_else(|| Error::no_view(view))?.project.clone();
        let assertion = Record::Assertion(Assertion {
            project,
            about: self.recorded_view(view)?,
            predicate: Name::new(Assertion::SOURCE_GAP)
                .expect("invariant: lowercase letters and `_` are a name"),
            value: Some(erasable(note)),
            replaces: None,
            principal: erasable(agent),
            foreign: None,
            review: None,
        });
        self.ledger.append(&assertion, at.commit_time, batch).map(drop)
    }

    /// Stores a step that was checked.
    pub(crate) fn store_source_step(&mut self, key: &Key, step: &SourceStep, batch: &mut KvBatch) {
        for (path, file) in &step.files {
            batch.put(layout::source_file(key, path), codec::encode(&(&key.0, &key.1, path, file)));
            self.sources.insert_file(key.clone(), *path, *file);
        }
        self.change_source(key, batch, |stored| {
            stored.complete_until = step.complete_until.or(stored.complete_until);
            stored.empty_rows = step.empty_rows.or(stored.empty_rows);
            if step.fields.is_some() {
                stored.fields.clone_from(&step.fields);
            }
            if step.drift.is_some() {
                stored.drift.clone_from(&step.drift);
            }
            if let Some(mode) = &step.mode {
                stored.mode = mode.clone();
            }
            if step.position.is_some() {
                stored.position.clone_from(&step.position);
            }
        });
    }

    /// Makes the steps outdated that were prepared without some definitions. A source that reads something else starts anew.
    pub(super) fn define_sources(&mut self, resolved: &Resolved, batch: &mut KvBatch) {
        let mut changed: BTreeSet<Key> =
            resolved.views.iter().map(|view| (view.project.clone(), view.name.clone())).collect();
        for change in resolved.watches.iter().flatten() {
            let view = change.name.split_once(':').filter(|(kind, _)| ["view", "source"].contains(kind));
            changed.extend(view.and_then(|(_, view)| Some((change.project.clone(), Name::new(view).ok()?))));
            if let Some(Watch::Source(source)) = &change.watch {
                self.define_source(&change.project, source, batch);
            }
        }
        changed.iter().for_each(|key| self.change_source(key, batch, |_| ()));
    }

    fn define_source(&mut self, project: &Name, source: &Source, batch: &mut KvBatch) {
        let key = (project.clone(), source.view.clone());
        let (project, mode) = (project.clone(), SourceMode::Running);
        let new = StoredSource {
            project,
            source: source.clone(),
            number: 0,
            mode,
            position: None,
            complete_until: None,
            start: 1,
            empty_rows: None,
            fields: None,
            drift: None,
        };
        let stored = match self.sources.stored.remove(&key) {
            None => new,
            Some(mut old) if old.source.shares_position(source) => {
                if source.max_drift.is_some() && !old.source.has_conditions_of(source) {
                    old.drift.get_or_insert_default().has_new_conditions = true;
                }
                StoredSource { source: new.source, ..old }
            }
            Some(old) => {
                self.forget_files_of_source(&key, batch);
                let mode = if old.mode == SourceMode::Paused { old.mode } else { SourceMode::Running };
                StoredSource { number: old.number, mode, start: old.start.saturating_add(1), ..new }
            }
        };
        self.sources.stored.insert(key, stored);
    }

    /// Forgets the sources of views that were removed.
    pub(super) fn forget_orphaned_sources(&mut self, batch: &mut KvBatch) {
        let is_orphan = |(project, view): &&Key| self.catalog.view_versions(project, view).is_empty();
        for key in self.sources.stored.keys().filter(is_orphan).cloned().collect::<Vec<_>>() {
            self.sources.stored.remove(&key);
            batch.delete(layout::source(&key));
            self.forget_files_of_source(&key, batch);
        }
    }

    fn forget_files_of_source(&mut self, key: &Key, batch: &mut KvBatch) {
        self.sources.loaded_counts.remove(key);
        for path in self.sources.files.remove(key).unwrap_or_default().into_keys() {
            batch.delete(layout::source_file(key, &path));
        }
    }

    fn change_source(&mut self, key: &Key, batch: &mut KvBatch, change: impl FnOnce(&mut StoredSource)) {
        if let Some(stored) = self.sources.stored.get_mut(key) {
            change(stored);
            stored.number += 1;
            batch.put(layout::source(key), codec::encode(&*stored));
        }
    }

    pub(super) fn restore_sources(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::SOURCE, |_, value| {
            let stored: StoredSource = codec::decode("source", value)?;
            self.sources.stored.insert((stored.project.clone(), stored.source.view.clone()), stored);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::SOURCE_FILE, |_, value| {
            let (project, view, path, file) = codec::decode("file of a source", value)?;
            self.sources.insert_file((project, view), path, file);
            Ok(())
        })
    }
}

/// Pauses the running sources in the stored state of a tree, so that a restored store does not read what the original does.
pub(super) fn pause_all(kv: &dyn OrderedKv, tree: &str, batch: &mut KvBatch) -> Result<()> {
    scan_kind(kv, tree, layout::SOURCE, |_, value| {
        let stored: StoredSource = codec::decode("source", value)?;
        if stored.mode == SourceMode::Running {
            let key = layout::source(&(stored.project.clone(), stored.source.view.clone()));
            batch.put(key, codec::encode(&StoredSource { mode: SourceMode::Paused, ..stored }));
        }
        Ok(())
    })
}
