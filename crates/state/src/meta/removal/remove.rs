//! Removes versions of training sets, models, services and views, aliases of models, entities and empty projects.
//!
//! The ledger keeps their records, so all ids and proofs remain valid. An assertion about each record says that the version was
//! removed, or the alias of a promotion. Entities and projects have no record, so it is about the first one of the ledger. What is in
//! use is not removed, and the refusal says what uses it.

use std::{cmp::Reverse, collections::BTreeSet};

use lineate_ledger::{
    Record,
    graph::{At, Node},
    record::{self, Assertion, Kind},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{
    Action, ErrorKind, Hash, HistoryId, Name, NodeKind, NodeRef, Problem, ServiceDefinition, VersionedName,
    ViewDefinition, ViewId, phrase,
};

use crate::{
    Error, Position, Refusal, Result,
    catalog::{sources::rejects_of, watches::holds_rows_of},
    codec,
    command::{Remove, RemoveEntity, Reply},
    meta::unrecorded,
    meta::{Meta, ModelState, layout, ledger::ledger_state::erasable},
};

/// The result of a removal in this part of the state.
#[derive(Debug)]
pub(crate) struct Removed {
    pub(crate) reply: Reply,
    /// The histories that no view version reads any more. The caller deletes their rows.
    pub(crate) histories: BTreeSet<HistoryId>,
}

impl Meta {
    /// The histories that no view version reads any more once some records are removed.
    pub fn unread_without(&self, records: &BTreeSet<Hash>) -> BTreeSet<HistoryId> {
        let is_removed = |view: &&ViewDefinition| {
            self.view_record(view.id).is_some_and(|record| records.contains(&record))
        };
        let (removed, left): (Vec<&ViewDefinition>, Vec<&ViewDefinition>) =
            self.catalog.views().partition(is_removed);
        let histories = |view: &ViewDefinition| [view.history, view.read_history()];
        let left: BTreeSet<HistoryId> = left.into_iter().flat_map(histories).collect();
        removed.into_iter().flat_map(histories).filter(|history| !left.contains(history)).collect()
    }

    /// Checks that nothing uses some versions, except what is removed with them. Without any, checks that the project is
    /// empty.
    ///
    /// # Errors
    /// Something uses them. The error says what.
    pub fn check_removable(&self, project: &Name, records: &BTreeSet<Hash>) -> Result<()> {
        if records.is_empty() {
            return self.check_empty(project);
        }
        records.iter().try_for_each(|record| self.check_unused(record, records))
    }

    /// Checks that no view uses an entity.
    ///
    /// # Errors
    /// One does, there is no such entity, or without it there would be no project.
    pub fn check_entity_removable(&self, project: &Name, entity: &Name) -> Result<()> {
        self.catalog.entity(project, entity)?;
        let users = self.catalog.views().filter(|view| (&view.project, &view.entity) == (project, entity));
        let users: Vec<String> = users.map(|view| format!("view:{view}")).collect();
        match users.is_empty() {
            true => self.check_other_entity(project, entity),
            false => Err(Error::Conflict(format!(
                "entity:{entity} cannot be removed: it is used by {}",
                list(users)
            ))),
        }
    }

    /// The records of the views of an entity, or without one those of all views, services and models of a project. Once they are removed with
    /// their users, the entity or the project can be.
    ///
    /// # Errors
    /// It does not exist, or could not be removed even then.
    pub fn contents(&self, project: &Name, entity: Option<&Name>) -> Result<BTreeSet<Hash>> {
        if let Some(entity) = entity {
            self.catalog.entity(project, entity)?;
            self.check_other_entity(project, entity)?;
        } else {
            self.catalog.check_project(project)?;
            self.check_not_default(project)?;
        }
        let views = self.catalog.views().filter(|view| view.project == *project);
        let views = views.filter(|view| entity.is_none_or(|entity| view.entity == *entity));
        let models = self.models().filter(|model| entity.is_none() && model.draft.project == *project);
        // A service can read only views of other projects.
        let services =
            self.catalog.services().filter(|service| entity.is_none() && service.project == *project);
        Ok(views
            .filter_map(|view| self.view_record(view.id))
            .chain(models.map(|model| model.record))
            .chain(services.filter_map(|service| self.service_record(service)))
            .collect())
    }

    /// Some records, and those of everything in a project that uses them, directly or not.
    pub fn with_users(&self, project: &Name, records: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        let users = self.all_users(records).into_iter().filter_map(|(record, _)| record);
        let users = users.filter(|user| self.ledger.project_of(user).as_ref() == Some(project));
        users.chain(records.iter().copied()).collect()
    }

    /// Checks that an entity is not the only one of its project.
    fn check_other_entity(&self, project: &Name, entity: &Name) -> Result<()> {
        match self.catalog.entities().filter(|other| other.project == *project).count() {
            2.. => Ok(()),
            _ => Err(Problem::new(
                ErrorKind::Conflict,
                phrase!(
                    "entity:{entity} cannot be removed: it is the only one of project {project}; {remove} \
                     removes both";
                    remove = Action::remove(format!("project:{project}"))
                ),
            )
            .into()),
        }
    }

    /// Removes an entity. Its name can be used again, with other keys. The definitions of its removed views have copies of the keys, so
    /// these views can still be traced.
    pub(crate) fn remove_entity(
        &mut self,
        at: Position,
        agent: Hash,
        remove: RemoveEntity,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let RemoveEntity { project, entity, note } = remove;
        self.check_entity_removable(&project, &entity)?;
        let first = self.ledger.entry_at(0).ok_or_else(|| unrecorded("the store".to_owned()))?;
        let removal = removal(&project, first.record, Assertion::ENTITY_REMOVAL, note, agent);
        let record = self.ledger.append(&removal, at.commit_time, batch)?;
        self.catalog.remove_entity(&project, &entity);
        batch.delete(layout::entity(&project, &entity));
        self.catalog.changed();
        self.put_catalog(batch);
        Ok(Reply::Recorded { record })
    }

    pub(crate) fn remove(
        &mut self,
        at: Position,
        agent: Hash,
        remove: Remove,
        batch: &mut KvBatch,
    ) -> Result<Removed> {
        let Remove { project, records, note, histories, .. } = remove;
        self.check_removable(&project, &records)?;
        // A project has no record, so its removal is about the first one of the ledger.
        let first = self.ledger.entry_at(0).filter(|_| records.is_empty());
        let about: BTreeSet<Hash> =
            first.map(|entry| entry.record).into_iter().chain(records.iter().copied()).collect();
        let unread = self.unread_without(&records);
        if !unread.iter().eq(histories.keys()) {
            return Err(Refusal::CatalogChanged.into());
        }
        let mut last = note;
        for record in &about {
            let removal = removal(&project, *record, Assertion::REMOVAL, note, agent);
            last = self.ledger.append(&removal, at.commit_time, batch)?;
            self.note_removal(record);
            self.forget(record, batch)?;
        }
        unread.iter().for_each(|history| self.end_copy(*history, batch));
        unread.iter().for_each(|history| self.forget_refreshes(*history, batch));
        if records.is_empty() {
            for entity in self.catalog.remove_project(&project) {
                batch.delete(layout::entity(&project, &entity));
            }
        } else {
            self.forget_unread_files(batch);
            // The log and the files of the stored state still have the hashes.
            self.erased_at = at.index;
            batch.put(layout::erased(), codec::encode(&at.index));
        }
        self.forget_orphaned_watches(batch);
        self.forget_orphaned_sources(batch);
        self.forget_orphaned_shares(batch);
        self.catalog.changed();
        self.put_catalog(batch);
        Ok(Removed { reply: Reply::Recorded { record: last }, histories: unread })
    }

    /// Applies the removal of a view or service to the catalog. Also called when the state is restored.
    pub(in crate::meta) fn note_removal(&mut self, removed: &Hash) {
        match self.ledger.graph().node(*removed) {
            Some(Node { kind: Some(Kind::View), .. }) => {
                if let Some(view) = self.view_of_record(removed).map(|view| view.id) {
                    self.catalog.remove_view(view);
                }
            }
            Some(Node {
                kind: Some(Kind::Service),
                project: Some(project),
                name: Some(name),
                version: Some(version),
                ..
            }) => self.catalog.remove_service(&project, &name, version),
            _ => {}
        }
    }

    /// Deletes what the state has about a training set, model or alias besides its record. Then nothing refers to its blobs, and its
    /// label file can no longer be found by its hash.
    fn forget(&mut self, record: &Hash, batch: &mut KvBatch) -> Result<()> {
        if let Some(Record::Promotion(promotion)) = self.ledger.record(record)? {
            let mut models = self.models.values_mut().flatten();
            if let Some(model) = models.find(|model| model.record == promotion.model)
                && model.aliases.remove(&promotion.alias)
            {
                batch.put(layout::model(&model.record), codec::encode(&*model));
            }
        }
        for source in self.ledger.labels_of(record) {
            self.ledger.set_file(source, None);
        }
        for versions in self.datasets.values_mut() {
            versions.retain(|state| state.record != *record);
        }
        for versions in self.models.values_mut() {
            versions.retain(|state| state.record != *record);
        }
        self.datasets.retain(|_, versions| !versions.is_empty());
        self.models.retain(|_, versions| !versions.is_empty());
        batch.delete(layout::dataset(record));
        batch.delete(layout::model(record));
        Ok(())
    }

    /// Deletes the hashes of loaded files whose rows nothing reads any more. If a later version of a view was filled with such rows,
    /// their hashes remain, so that the same files are not loaded into it again.
    fn forget_unread_files(&mut self, batch: &mut KvBatch) {
        let (mut unvisited, mut needed) = (self.catalog.histories(), BTreeSet::new());
        while let Some(history) = unvisited.pop_last() {
            // Two histories can be filled from each other.
            if !needed.insert(history) {
                continue;
            }
            let filled_from =
                self.fills_of(history).filter_map(|(_, from)| self.catalog.view_by_id(from.view));
            unvisited.extend(filled_from.map(|view| view.history));
        }
        for (id, load) in &mut self.loads {
            if needed.contains(&load.history)
                || (load.name.is_none() && load.files.iter().all(Option::is_none))
            {
                continue;
            }
            load.files.fill(None);
            (load.contents, load.name) = (None, None);
            for source in self.ledger.inputs_of_load(&load.record) {
                self.ledger.set_file(source, None);
            }
            batch.put(layout::load(*id), codec::encode(&*load));
        }
        self.loaded_files.retain(|(_, history, _)| needed.contains(history));
    }

    /// Checks that a project is empty.
    ///
    /// # Errors
    /// The project does not exist or is not empty.
    fn check_empty(&self, project: &Name) -> Result<()> {
        self.catalog.check_project(project)?;
        let mut views: Vec<_> = self.catalog.views().filter(|view| view.project == *project).collect();
        // Computed views come before their inputs, which are older.
        views.sort_by_key(|view| Reverse(view.computation.is_some().then_some(view.id)));
        let services = self.catalog.services().filter(|service| service.project == *project);
        let datasets = self.datasets().filter(|dataset| dataset.draft.project == *project);
        let models: Vec<&ModelState> =
            self.models().filter(|model| model.draft.project == *project).collect();
        let mut contents: Vec<String> = (models.iter().flat_map(|model| aliases(model)))
            .chain(models.iter().map(|model| format!("model:{}", model.draft.name)))
            .chain(datasets.map(|dataset| format!("dataset:{}", dataset.draft.name)))
            .chain(services.map(|service| format!("service:{}", service.name)))
            .chain(views.into_iter().map(|view| format!("view:{}", view.name)))
            .collect();
        // The versions of a view need not follow each other.
        let mut seen = BTreeSet::new();
        contents.retain(|title| seen.insert(title.clone()));
        if !contents.is_empty() {
            return Err(Error::Conflict(format!(
                "project {project} cannot be removed: it is not empty; first remove, in this order: {}",
                list(contents)
            )));
        }
        self.check_not_default(project)
    }

    /// Checks that a project is not the default one among several.
    fn check_not_default(&self, project: &Name) -> Result<()> {
        if self.catalog.default_project() == Some(project) && self.catalog.projects().len() > 1 {
            return Err(Error::Conflict(format!(
                "{project} is the default project; choose another one first (`lineate default-project NAME`)"
            )));
        }
        Ok(())
    }

    /// Checks that a version is not in use, except by versions that are removed with it.
    fn check_unused(&self, id: &Hash, removed: &BTreeSet<Hash>) -> Result<()> {
        let Some(record) = self.ledger.record(id)? else {
            return Err(Error::NotFound { what: "record".into(), name: id.to_string(), hint: String::new() });
        };
        let title = self.ledger.graph().node(*id).map_or_else(|| id.to_string(), |node| node.title());
        if self.ledger.removed_at(id).is_some() {
            return Err(Error::NotFound {
                what: title,
                name: id.to_string(),
                hint: " any more: it was removed".into(),
            });
        }
        let stays = |record: Option<Hash>| record.is_none_or(|record| !removed.contains(&record));
        let users: BTreeSet<String> = match &record {
            Record::View(_) => {
                let Some(view) = self.view_of_record(id) else { return Err(unrecorded(title)) };
                self.check_newest_view(view, &stays)?;
                self.check_no_consumer(view, &title)?;
                let reads = |service: &&ServiceDefinition| {
                    service.features.iter().any(|feature| feature.view == view.id)
                };
                let services = self.catalog.services().filter(reads);
                let services = services.filter(|service| stays(self.service_record(service)));
                let computed = self.catalog.views().filter(|other| other.inputs().contains(&view.id));
                let versions = self.catalog.view_versions(&view.project, &view.name);
                let is_last = versions.iter().all(|version| !stays(self.view_record(version.id)));
                let beside = [
                    self.catalog.held_versions(view),
                    self.catalog.rejected_versions(&view.project, &view.name),
                ];
                let computed = computed.chain(beside.concat().into_iter().filter(|_| is_last));
                let computed = computed.filter(|other| stays(self.view_record(other.id)));
                let computed = computed.map(|other| format!("view:{other}"));
                let labelled = self.datasets().filter(|dataset| {
                    dataset.draft.spine.targets().iter().any(|target| target.view == view.id)
                        && stays(Some(dataset.record))
                });
                let labelled =
                    labelled.map(|dataset| format!("dataset:{}@v{}", dataset.draft.name, dataset.version));
                services.map(|service| format!("service:{service}")).chain(computed).chain(labelled).collect()
            }
            Record::Service(record::Service { project, name, version, .. }) => {
                self.check_newest_service(project, name, *version, &stays)?;
                let made = self.datasets().filter(|dataset| {
                    let draft = &dataset.draft;
                    (&draft.project, &draft.service, draft.service_version) == (project, name, *version)
                });
                let made = made.filter(|dataset| stays(Some(dataset.record)));
                made.map(|dataset| format!("dataset:{}@v{}", dataset.draft.name, dataset.version)).collect()
            }
            Record::Dataset(_) => {
                let trained = self.models().filter(|model| model.draft.datasets.contains(id));
                let trained = trained.filter(|model| stays(Some(model.record)));
                trained.map(|model| format!("model:{}@v{}", model.draft.name, model.version)).collect()
            }
            Record::Model(record::Model { project, name, .. }) => {
                let model = self.models().find(|model| model.record == *id);
                let aliases = model.into_iter().flat_map(|model| &model.aliases);
                let aliases = aliases.filter(|alias| stays(self.last_promotion(project, name, alias)));
                aliases.map(|alias| title_of_alias(project, name, alias)).collect()
            }
            Record::Promotion(promotion) => {
                self.check_last_promotion(id, promotion, &title)?;
                BTreeSet::new()
            }
            _ => {
                return Err(Error::Invalid(format!(
                    "{title} cannot be removed; training sets, models, aliases, services, views, entities and empty projects can"
                )));
            }
        };
        if users.is_empty() {
            return Ok(());
        }
        let in_order: Vec<String> = self.all_users(removed).into_iter().map(|(_, title)| title).collect();
        let in_order = match in_order.len() > users.len() {
            true => format!("; first remove, in this order: {}", list(in_order)),
            false => String::new(),
        };
        let users = list(users.into_iter().collect());
        Err(Error::Conflict(format!("{title} cannot be removed: it is used by {users}{in_order}")))
    }

    /// Everything that must be removed before some versions can be, in this order: aliases, models, training sets, services, computed views.
    /// Returns the record and the title of each.
    fn all_users(&self, removed: &BTreeSet<Hash>) -> Vec<(Option<Hash>, String)> {
        let is_removed = |record: Option<Hash>| record.is_some_and(|record| removed.contains(&record));
        let views = self.catalog.views().map(|view| view.id);
        let mut views: BTreeSet<ViewId> = views.filter(|view| is_removed(self.view_record(*view))).collect();
        let mut titles_of_views = Vec::new();
        // A view comes after its inputs, and is removed before them.
        for view in self.catalog.views() {
            let original = holds_rows_of(view).or(rejects_of(view)).and_then(|name| Name::new(name).ok());
            let originals =
                original.map(|name| self.catalog.view_versions(&view.project, &name)).unwrap_or_default();
            let is_orphaned =
                !originals.is_empty() && originals.iter().all(|version| views.contains(&version.id));
            if (is_orphaned || view.inputs().iter().any(|input| views.contains(input)))
                && views.insert(view.id)
            {
                titles_of_views.insert(0, (self.view_record(view.id), format!("view:{view}")));
            }
        }
        let (mut services, mut titles_of_services) = (BTreeSet::new(), Vec::new());
        for service in self.catalog.services() {
            let is_named = is_removed(self.service_record(service));
            if is_named || service.features.iter().any(|feature| views.contains(&feature.view)) {
                services.insert((&service.project, &service.name, service.version));
                titles_of_services.extend(
                    (!is_named).then(|| (self.service_record(service), format!("service:{service}"))),
                );
            }
        }
        let (mut datasets, mut titles_of_datasets) = (BTreeSet::new(), Vec::new());
        for dataset in self.datasets() {
            let (draft, is_named) = (&dataset.draft, removed.contains(&dataset.record));
            if is_named
                || services.contains(&(&draft.project, &draft.service, draft.service_version))
                || draft.spine.targets().iter().any(|target| views.contains(&target.view))
            {
                datasets.insert(dataset.record);
                let title = || (Some(dataset.record), format!("dataset:{}@v{}", draft.name, dataset.version));
                titles_of_datasets.extend((!is_named).then(title));
            }
        }
        let (mut titles, mut titles_of_models) = (Vec::new(), Vec::new());
        for model in self.models() {
            let is_named = removed.contains(&model.record);
            if is_named || model.draft.datasets.iter().any(|dataset| datasets.contains(dataset)) {
                let promotion = |alias| self.last_promotion(&model.draft.project, &model.draft.name, alias);
                titles.extend(model.aliases.iter().map(promotion).zip(aliases(model)));
                let title = || (Some(model.record), format!("model:{}@v{}", model.draft.name, model.version));
                titles_of_models.extend((!is_named).then(title));
            }
        }
        titles.extend(titles_of_models.into_iter().chain(titles_of_datasets).chain(titles_of_services));
        titles.extend(titles_of_views);
        titles
    }

    /// Checks that no service of another project reads a view version, or one that is computed from it.
    fn check_no_consumer(&self, view: &ViewDefinition, title: &str) -> Result<()> {
        let reads = |service: &&ServiceDefinition| {
            let shared = self.catalog.foreign_views(service).into_iter();
            shared.flat_map(|read| self.catalog.with_inputs(read)).any(|input| input.id == view.id)
        };
        let services =
            self.catalog.services().filter(|service| service.project != view.project).filter(reads);
        let users: Vec<String> =
            services.map(|service| format!("service:{}/{service}", service.project)).collect();
        if users.is_empty() {
            return Ok(());
        }
        Err(Problem::new(ErrorKind::Conflict, phrase!(
            "{title} cannot be removed: it is used by {}; {option} removes nothing in other projects, so ask their operators to \
             remove these services",
            list(users);
            option = Action::option_cascade()
        )).into())
    }

    /// Checks that an alias was not moved after a promotion.
    fn check_last_promotion(&self, id: &Hash, promotion: &record::Promotion, title: &str) -> Result<()> {
        let last = match self.ledger.graph().node(promotion.model) {
            Some(Node { project: Some(project), name: Some(model), .. }) => {
                self.last_promotion(&project, &model, &promotion.alias)
            }
            _ => None,
        };
        match last == Some(*id) {
            true => Ok(()),
            false => Err(Error::Conflict(format!(
                "{title} cannot be removed: the alias was moved after it, and only its last promotion can be removed"
            ))),
        }
    }

    /// Refuses to remove the newest version of a view if an earlier one remains.
    fn check_newest_view(&self, view: &ViewDefinition, stays: &impl Fn(Option<Hash>) -> bool) -> Result<()> {
        let of_name = |other: &&ViewDefinition| (&other.project, &other.name) == (&view.project, &view.name);
        let left = self.catalog.views().filter(of_name).filter(|other| stays(self.view_record(other.id)));
        let left = left.map(|other| other.version).max();
        replaced("view", &view.name, view.version, left)
    }

    fn check_newest_service(
        &self,
        project: &Name,
        name: &Name,
        version: u32,
        stays: &impl Fn(Option<Hash>) -> bool,
    ) -> Result<()> {
        let of_name = |other: &&ServiceDefinition| (&other.project, &other.name) == (project, name);
        let left = self.catalog.services().filter(of_name).filter(|other| stays(self.service_record(other)));
        let left = left.map(|other| other.version).max();
        replaced("service", name, version, left)
    }

    fn view_of_record(&self, record: &Hash) -> Option<&ViewDefinition> {
        let view = self.view_records.iter().find(|(_, of_view)| *of_view == record)?.0;
        self.catalog.view_by_id(*view)
    }

    /// The record of a service version.
    pub fn service_record(&self, service: &ServiceDefinition) -> Option<Hash> {
        let name = VersionedName { name: service.name.clone(), version: Some(service.version) };
        let node = NodeRef::Named { kind: NodeKind::Service, project: Some(service.project.clone()), name };
        self.ledger.graph().resolve(&node, None, At::Newest).ok().map(|node| node.id)
    }
}

/// Returns the record of a removal or a retirement.
pub(super) fn removal(project: &Name, about: Hash, predicate: &str, note: Hash, agent: Hash) -> Record {
    Record::Assertion(Assertion {
        project: project.clone(),
        about,
        predicate: Name::new(predicate).expect("invariant: every predicate of a removal is a name"),
        value: Some(erasable(note)),
        replaces: None,
        principal: erasable(agent),
        foreign: None,
        review: None,
    })
}

/// Refuses to remove a version if the name would then refer to an earlier one. `left` is the newest remaining version.
fn replaced(what: &str, name: &Name, version: u32, left: Option<u32>) -> Result<()> {
    match left {
        Some(left) if left < version => Err(Error::Conflict(format!(
            "{what}:{name}@v{version} is the newest version; without it, `{name}` would mean v{left}. \
             Remove all versions (`{what}:{name}`) or earlier ones, or first apply the definition that is to stay"
        ))),
        _ => Ok(()),
    }
}

/// The aliases of a model, and how to remove them.
fn aliases(model: &ModelState) -> impl Iterator<Item = String> {
    let draft = &model.draft;
    model.aliases.iter().map(move |alias| title_of_alias(&draft.project, &draft.name, alias))
}

fn title_of_alias(project: &Name, model: &Name, alias: &Name) -> String {
    format!("the alias `{alias}` (`lineate model remove-alias {project}/{model} {alias}` removes it)")
}

/// The first titles, and how many more there are.
fn list(mut titles: Vec<String>) -> String {
    /// How many titles an error names.
    const NAMED: usize = 10;
    let more = titles.len().saturating_sub(NAMED);
    titles.truncate(NAMED);
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    format!("{}{more}", titles.join(", "))
}
