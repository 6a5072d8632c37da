//! The catalog: all entities, view versions and service versions of a store.

mod accepted_leaks;
mod aggregates;
mod answers;
pub mod authored;
mod column_descriptions;
mod copies;
mod derived;
mod export;
mod faults;
mod fills;
mod history;
mod index;
mod lost_digits;
mod on_demand;
mod plan;
mod renames;
mod retention;
mod retired;
mod revised_queries;
mod revisions;
mod service_change;
mod shares;
pub mod sources;
pub mod watches;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lineate_types::{
    Action, EntityDefinition, EventIdentity, HistoryId, Name, Problem, ServiceDefinition, TimestampUs,
    VersionedName, ViewDefinition, ViewId, phrase,
};

use crate::Error;
pub use answers::ChangedAnswers;
pub use column_descriptions::{COLUMN_DESCRIPTIONS, described_columns};
pub use export::{Annotations, Export, RecordedTexts};
pub use fills::{FillStage, VersionFill};
pub use history::{AlsoWritten, MovedWrites};
use index::{Index, count_visit};
pub use lost_digits::INEXACT_AVERAGE;
pub use on_demand::{CheckExpression, CheckedExpression};
pub use plan::{Change, ChangeKind, Note, Plan, QueryOutcome, Resolved, Upgrade};
pub use retention::ShorterRetention;
pub use revisions::{ExpressionEngine, Reviewer, Revising};
pub use shares::Share;

/// Names that no project can have: in SQL, a project is a schema, and these schemas are about the store itself.
pub const RESERVED_PROJECTS: [&str; 2] = ["information_schema", "system"];

/// All definitions. The same commands always produce equal catalogs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Catalog {
    version: u64,
    /// The project for names without one. It is set as soon as there is a definition.
    default_project: Option<Name>,
    entities: BTreeMap<(Name, Name), EntityDefinition>,
    views: BTreeMap<ViewId, ViewDefinition>,
    view_versions: BTreeMap<(Name, Name), Vec<ViewId>>,
    services: BTreeMap<(Name, Name), Vec<ServiceDefinition>>,
    /// View versions that were removed. Their definitions stay: numbers and columns are never used again.
    removed_views: BTreeSet<ViewId>,
    /// Service versions that were removed, by project, name and version.
    removed_services: BTreeSet<(Name, Name, u32)>,
    /// Service versions that were retired, likewise.
    retired_services: BTreeSet<(Name, Name, u32)>,
    /// The versions of the copies of events. No name finds them.
    copies: BTreeMap<ViewId, ViewDefinition>,
    /// The copies that lack the events that were committed before a time.
    incomplete_copies: BTreeMap<HistoryId, TimestampUs>,
    /// The versions that `apply` fills or has filled.
    fills: BTreeMap<ViewId, VersionFill>,
    /// Rules, checks and monitors, by project and name.
    watches: BTreeMap<(Name, String), watches::DefinedWatch>,
    /// By project, view and consumer.
    shares: BTreeMap<(Name, Name, Name), Share>,
    index: Index,
}

/// A view version that gets the rows written to its view.
#[derive(Debug, Clone, Copy)]
pub struct Receiver<'a> {
    /// The view version.
    pub view: &'a ViewDefinition,
    /// The service that still reads it; none for the version that was asked for.
    pub read_by: Option<&'a ServiceDefinition>,
}

impl Catalog {
    /// The version, which every change increments. A plan can only be applied to the version for which it was made.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// All projects that have definitions, in order.
    pub fn projects(&self) -> Vec<&Name> {
        let mut projects: Vec<&Name> = self.entities.keys().map(|(project, _)| project).collect();
        projects.dedup();
        projects
    }

    /// The project for names without one: the first project, unless another one was chosen. `None` if there are no
    /// definitions.
    pub fn default_project(&self) -> Option<&Name> {
        self.default_project.as_ref()
    }

    /// Returns the named project, or the default one.
    ///
    /// # Errors
    /// No project is named, and there are no definitions.
    pub fn project(&self, named: Option<&Name>) -> Result<Name, Error> {
        named.or(self.default_project()).cloned().ok_or(Error::NothingDefined)
    }

    /// All entities, by project and name.
    pub fn entities(&self) -> impl Iterator<Item = &EntityDefinition> {
        self.entities.values()
    }

    /// All view versions that were not removed, oldest first.
    pub fn views(&self) -> impl Iterator<Item = &ViewDefinition> {
        self.every_view().filter(|view| !self.removed_views.contains(&view.id))
    }

    /// All view versions there ever were, oldest first.
    pub fn every_view(&self) -> impl Iterator<Item = &ViewDefinition> {
        self.views.values().inspect(count_visit)
    }

    /// All service versions that were not removed, by project, name and version.
    pub fn services(&self) -> impl Iterator<Item = &ServiceDefinition> {
        self.every_service().filter(|service| !self.is_removed(service))
    }

    /// All service versions there ever were, by project, name and version.
    pub fn every_service(&self) -> impl Iterator<Item = &ServiceDefinition> {
        self.services.values().flatten().inspect(count_visit)
    }

    /// The histories that a view version reads.
    pub fn histories(&self) -> BTreeSet<HistoryId> {
        self.views().flat_map(|view| [view.history, view.read_history()]).collect()
    }

    fn is_removed(&self, service: &ServiceDefinition) -> bool {
        let ServiceDefinition { project, name, version, .. } = service;
        !self.removed_services.is_empty()
            && self.removed_services.contains(&(project.clone(), name.clone(), *version))
    }

    /// The view version with this id.
    pub fn view_by_id(&self, id: ViewId) -> Option<&ViewDefinition> {
        self.views.get(&id).or_else(|| self.copies.get(&id)).inspect(count_visit)
    }

    /// Returns an entity.
    ///
    /// # Errors
    /// It does not exist. The error suggests the most similar name.
    pub fn entity(&self, project: &Name, name: &Name) -> Result<&EntityDefinition, Error> {
        self.find_entity(project, name).ok_or_else(|| {
            let known = self.entities.keys().map(|(project, name)| (project, name));
            not_found("entity", project, name.as_str(), known)
        })
    }

    /// Like [`Self::entity`], without the search for a similar name.
    fn find_entity(&self, project: &Name, name: &Name) -> Option<&EntityDefinition> {
        self.entities.get(&(project.clone(), name.clone()))
    }

    /// Returns a version of a view: the newest one, unless `wanted` selects another.
    ///
    /// # Errors
    /// It does not exist. The error suggests the most similar name.
    pub fn view(&self, project: &Name, wanted: &VersionedName) -> Result<&ViewDefinition, Error> {
        let versions = self.versions_of_view(project, &wanted.name);
        let newest = versions.iter().rfind(|view| self.is_in_use(view)).ok_or_else(|| {
            not_found(
                "view",
                project,
                wanted.name.as_str(),
                self.views().map(|view| (&view.project, &view.name)),
            )
        })?;
        let Some(version) = wanted.version else { return Ok(newest) };
        match versions.iter().find(|view| view.version == version) {
            Some(view) if self.removed_views.contains(&view.id) => Err(was_removed("view", wanted)),
            Some(view) => Ok(view),
            None => Err(no_such_version("view", wanted, newest.version)),
        }
    }

    /// The versions of a view that were not removed, oldest first. One that `apply` has yet to fill is not among them.
    pub fn view_versions(&self, project: &Name, name: &Name) -> Vec<&ViewDefinition> {
        let mut versions = self.versions_of_view(project, name);
        versions.retain(|view| self.is_in_use(view));
        versions
    }

    fn is_in_use(&self, view: &ViewDefinition) -> bool {
        !self.removed_views.contains(&view.id) && !self.is_unfilled(view.id)
    }

    /// The versions of a service that were not removed, oldest first.
    pub fn service_versions(&self, project: &Name, name: &Name) -> Vec<&ServiceDefinition> {
        self.versions_of_service(project, name).iter().filter(|service| !self.is_removed(service)).collect()
    }

    /// Every version that a view ever had, oldest first.
    pub(crate) fn versions_of_view(&self, project: &Name, name: &Name) -> Vec<&ViewDefinition> {
        let versions = self.view_versions.get(&(project.clone(), name.clone()));
        versions.into_iter().flatten().filter_map(|id| self.views.get(id)).collect()
    }

    /// Every version that a service ever had, oldest first.
    pub(crate) fn versions_of_service(&self, project: &Name, name: &Name) -> &[ServiceDefinition] {
        self.services.get(&(project.clone(), name.clone())).map_or(&[], Vec::as_slice)
    }

    /// Returns a version of a service: the newest one, unless `wanted` selects another.
    ///
    /// # Errors
    /// It does not exist. The error suggests the most similar name.
    pub fn service(&self, project: &Name, wanted: &VersionedName) -> Result<&ServiceDefinition, Error> {
        let versions = self.versions_of_service(project, &wanted.name);
        let newest = versions.iter().rfind(|service| !self.is_removed(service)).ok_or_else(|| {
            let known = self.services().map(|service| (&service.project, &service.name));
            let mut error = not_found("service", project, wanted.name.as_str(), known);
            if let Error::NotFound { hint, .. } = &mut error
                && self.view(project, wanted).is_ok()
            {
                hint.insert_str(0, "; it is a view, but lookups and training sets take a service");
            }
            error
        })?;
        let Some(version) = wanted.version else { return Ok(newest) };
        match versions.iter().find(|service| service.version == version) {
            Some(service) if self.is_removed(service) => Err(was_removed("service", wanted)),
            Some(service) => Ok(service),
            None => Err(no_such_version("service", wanted, newest.version)),
        }
    }

    /// The view versions that get the rows written to a view: the named one, or the newest one. If no version is named, each
    /// other history that a service still reads gets them, too, as the newest version that a service reads. A service also
    /// reads the inputs of its aggregates and derived views.
    ///
    /// # Errors
    /// The store computes the view, or it does not exist. Then the error suggests the most similar name.
    pub fn receivers(&self, project: &Name, wanted: &VersionedName) -> Result<Vec<Receiver<'_>>, Error> {
        let named = self.view(project, wanted)?;
        self.check_writable(named)?;
        let mut receivers = vec![Receiver { view: named, read_by: None }];
        if wanted.version.is_some() {
            return Ok(receivers);
        }
        for view in self.versions_of_view(project, &wanted.name).into_iter().rev() {
            if receivers.iter().any(|receiver| receiver.view.history == view.history) {
                continue;
            }
            if let Some(service) = self.live_readers(self.with_dependents([view])).into_iter().next() {
                receivers.push(Receiver { view, read_by: Some(service) });
            }
        }
        Ok(receivers)
    }

    /// Checks that callers can write rows to a view.
    ///
    /// # Errors
    /// The store computes it.
    pub fn check_writable(&self, view: &ViewDefinition) -> Result<(), Error> {
        if view.derived().is_some() {
            return Err(Problem::invalid(phrase!(
                "the rows of {view} are the result of its query; write to the views that it reads, then run {refresh}";
                refresh = Action::refresh(&view.name)
            )).into());
        }
        match view.aggregates().and_then(|aggregates| self.view_by_id(aggregates.events)) {
            Some(events) => Err(Error::Invalid(format!(
                "{view} has no rows of its own, but aggregates those of `{}`; write to that view",
                events.name
            ))),
            None => Ok(()),
        }
    }

    /// Checks that a view has rows that can be read without labels.
    ///
    /// # Errors
    /// Its features are aggregates.
    pub fn check_has_rows(&self, view: &ViewDefinition) -> Result<(), Error> {
        match view.aggregates().and_then(|aggregates| self.view_by_id(aggregates.events)) {
            Some(events) => Err(Problem::invalid(phrase!(
                "{view} has no rows, since aggregates are computed for a key and a time; read them through a service \
                 ({get}, a training set, or `training_set` in SQL), or read the events in `{}`",
                events.name;
                get = Action::command_get()
            )).into()),
            None => Ok(()),
        }
    }

    /// A view version, and the earlier ones whose rows it may lack: the newest version of each other history, newest first.
    /// `wanted` names the version to fill, by default the newest, and `from` the only one to take rows from. That can be another view of the
    /// same entity.
    ///
    /// # Errors
    /// There is no such version, or none that the rows can come from.
    pub fn filling(
        &self,
        project: &Name,
        wanted: &VersionedName,
        from: Option<&VersionedName>,
    ) -> Result<(&ViewDefinition, Vec<&ViewDefinition>), Error> {
        let to = self.view(project, wanted)?;
        self.check_writable(to)?;
        let held = from.and_then(|from| self.view(project, from).ok());
        if let Some(original) = watches::holds_rows_of(to) {
            return Err(Problem::invalid(phrase!(
                "only rules write to {to}; {fill} releases the rows of all its versions";
                fill = Action::fill_from(original, &to.name)
            ))
            .into());
        }
        if let Some(held) = held.filter(|held| watches::holds_rows_of(held) == Some(to.name.as_str())) {
            if self.view_versions(project, &to.name).pop().is_some_and(|newest| newest.id != to.id) {
                return Err(Error::Invalid(format!(
                    "held rows are released into the newest version, which has all rules; write `{}`",
                    to.name
                )));
            }
            // The newest version of each history, oldest first, so that later rows win.
            let is_wanted = |other: &&ViewDefinition| {
                other.history == held.history || from.is_some_and(|from| from.version.is_none())
            };
            let versions = self.held_versions(to).into_iter().filter(is_wanted);
            let of_histories: BTreeMap<_, _> = versions.map(|other| (other.history, other)).collect();
            return check_source(held, to).map(|()| (to, of_histories.into_values().collect()));
        }
        let Some(from) = from else {
            return match self.sources_of(to) {
                sources if sources.is_empty() => Err(Problem::invalid(phrase!(
                    "{to} cannot be filled: no earlier version has the same keys and rows that it lacks; {option} \
                     takes those of another view";
                    option = Action::option_from()
                )).into()),
                mut sources => {
                    check_events(sources[0], to)?;
                    sources.retain(|from| check_events(from, to).is_ok());
                    Ok((to, sources))
                }
            };
        };
        let from = self.view(project, from)?;
        self.check_has_rows(from)?;
        check_source(from, to)?;
        check_events(from, to)?;
        Ok((to, vec![from]))
    }

    /// The versions from which a view version can be filled: the newest one of each other history, newest first.
    pub(crate) fn sources_of(&self, to: &ViewDefinition) -> Vec<&ViewDefinition> {
        let mut seen = BTreeSet::new();
        let mut versions = self.view_versions(&to.project, &to.name);
        versions.retain(|from| is_source(from, to));
        versions.sort_unstable_by_key(|from| Reverse(from.version));
        versions.retain(|from| seen.insert(from.history));
        versions
    }

    /// The id for the next view version.
    pub fn next_view(&self) -> ViewId {
        let last = self.views.keys().next_back().max(self.copies.keys().next_back());
        ViewId(last.map_or(1, |id| id.0 + 1))
    }

    /// Checks that a project exists.
    ///
    /// # Errors
    /// It does not exist. The error suggests the most similar name.
    pub fn check_project(&self, project: &Name) -> Result<(), Error> {
        let projects = self.projects();
        if projects.contains(&project) {
            return Ok(());
        }
        let known: Vec<&str> = projects.into_iter().map(Name::as_str).collect();
        let hint = match Name::nearest(project.as_str(), known.iter().copied()) {
            Some(near) => format!("; did you mean `{near}`?"),
            None if known.is_empty() => "; nothing is defined yet".into(),
            None => instead(&known),
        };
        Err(Error::NotFound { what: "project".into(), name: project.to_string(), hint })
    }

    /// Sets the project for names without one. Cached lookup plans are found by the names that callers used, so the new
    /// version invalidates them.
    pub(crate) fn set_default_project(&mut self, project: Name) {
        self.version += 1;
        self.default_project = Some(project);
    }

    /// Makes the plans that were made so far outdated.
    pub(crate) fn outdate_plans(&mut self) {
        self.version += 1;
    }

    /// Returns what this catalog would be after a plan that was made for it.
    #[must_use]
    pub fn with_plan(&self, plan: &Plan) -> Self {
        let mut planned = self.clone();
        planned.add(&plan.resolved);
        for fill in &plan.fills {
            // Either stage that ends a fill lets the name stand for the new version.
            planned.set_fill(VersionFill { stage: FillStage::GivenUp, ..*fill });
        }
        planned
    }

    /// Adds the definitions of a plan. The caller has checked that the plan was made for this version.
    pub(crate) fn add(&mut self, resolved: &Resolved) {
        self.version += 1;
        if self.default_project.is_none() {
            // The first definitions always include an entity.
            self.default_project = resolved.entities.first().map(|entity| entity.project.clone());
        }
        for entity in &resolved.entities {
            self.insert_entity(entity.clone());
        }
        for view in &resolved.views {
            self.insert_view(view.clone());
        }
        for service in &resolved.services {
            self.insert_service(service.clone());
        }
        for fill in resolved.fills.iter().flatten() {
            self.set_fill(*fill);
        }
    }

    /// Raises the version after something was removed.
    pub(crate) fn changed(&mut self) {
        self.version += 1;
    }

    /// Marks a view version as removed.
    pub(crate) fn remove_view(&mut self, view: ViewId) {
        self.removed_views.insert(view);
    }

    /// Marks a service version as removed.
    pub(crate) fn remove_service(&mut self, project: &Name, name: &Name, version: u32) {
        self.removed_services.insert((project.clone(), name.clone(), version));
    }

    /// Removes an entity.
    pub(crate) fn remove_entity(&mut self, project: &Name, name: &Name) {
        self.entities.remove(&(project.clone(), name.clone()));
    }

    /// Removes the entities of a project, and so the project. Returns their names.
    pub(crate) fn remove_project(&mut self, project: &Name) -> Vec<Name> {
        if self.default_project.as_ref() == Some(project) {
            self.default_project = None;
        }
        self.entities.extract_if(.., |(of, _), _| of == project).map(|((_, name), _)| name).collect()
    }

    pub(crate) fn restore(&mut self, version: u64, default_project: Option<Name>) {
        (self.version, self.default_project) = (version, default_project);
    }

    pub(crate) fn insert_entity(&mut self, entity: EntityDefinition) {
        self.entities.insert((entity.project.clone(), entity.name.clone()), entity);
    }

    pub(crate) fn insert_view(&mut self, view: ViewDefinition) {
        self.index.add_view(&view);
        if view.copy().is_some() {
            self.copies.insert(view.id, view);
            return;
        }
        let versions = self.view_versions.entry((view.project.clone(), view.name.clone())).or_default();
        versions.push(view.id);
        self.views.insert(view.id, view);
    }

    pub(crate) fn insert_service(&mut self, service: ServiceDefinition) {
        self.index.add_service(&service);
        self.services.entry((service.project.clone(), service.name.clone())).or_default().push(service);
    }
}

/// Checks that a view version can be filled with the rows of another one.
///
/// # Errors
/// It is neither an earlier version nor another view of the same entity, or has other keys or the same rows.
pub(crate) fn check_source(from: &ViewDefinition, to: &ViewDefinition) -> Result<(), Error> {
    match is_source(from, to) {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "{to} cannot be filled from {from}: this needs an earlier version or another view of its entity, with the same \
             keys and other rows"
        ))),
    }
}

/// Checks that the rows of one view version would be the same events in another one, if that has events.
pub(crate) fn check_events(from: &ViewDefinition, to: &ViewDefinition) -> Result<(), Error> {
    let id = |view: &ViewDefinition, column: &Name| {
        let feature = view.features.iter().find(|feature| feature.column == *column);
        feature.map(|feature| (feature.name.clone(), feature.data_type.clone()))
    };
    let is_same = match (&from.identity, &to.identity) {
        (_, None) => return Ok(()),
        (Some(EventIdentity::Columns(old)), Some(EventIdentity::Columns(new))) => {
            old.iter().map(|column| id(from, column)).eq(new.iter().map(|column| id(to, column)))
        }
        (old, new) => old == new,
    };
    if !is_same || from.computation.is_some() {
        return Err(Problem::invalid(phrase!(
            "{to} has events, and `fill` only copies written events with the same `identity`, which {from} lacks; load the files \
             again, or export the rows ({export}) and ingest them, but an exported `known_at` overrides a new delay";
            export = Action::command_export()
        )).into());
    }
    // Lookups of that revision would prefer a dated copy to its later corrections without a created time.
    if !to.revision.ranks_undated_events_by_commit()
        && to.created_time.is_some()
        && to.known_after().is_none()
    {
        return Err(Problem::invalid(phrase!(
            "{to} has events of revision 1; run {upgrade} first";
            upgrade = Action::apply_upgrade()
        ))
        .into());
    }
    Ok(())
}

/// Whether a view version can be filled with the rows of another one, which is an earlier version or of another view.
fn is_source(from: &ViewDefinition, to: &ViewDefinition) -> bool {
    let is_related = match from.name == to.name {
        true => from.version < to.version,
        false => from.entity == to.entity,
    };
    is_related && (&from.project, &from.keys) == (&to.project, &to.keys) && from.history != to.history
}

fn not_found<'a>(
    what: &str,
    project: &Name,
    name: &str,
    known: impl Iterator<Item = (&'a Name, &'a Name)>,
) -> Error {
    let known = known.filter(|(candidate, _)| *candidate == project).map(|(_, name)| name.as_str());
    let candidates: Vec<&str> = known.collect::<BTreeSet<_>>().into_iter().collect();
    let hint = match Name::nearest(name, candidates.iter().copied()) {
        Some(near) => format!("; did you mean `{near}`?"),
        None if candidates.is_empty() => format!("; the project has no {what} yet"),
        None => instead(&candidates),
    };
    Error::NotFound { what: what.into(), name: format!("{project}/{name}"), hint }
}

/// Names what exists instead of a name that does not.
fn instead(names: &[&str]) -> String {
    match names {
        [only] => format!("; there is only {only}"),
        names => format!("; there are {}", names.join(", ")),
    }
}

fn was_removed(what: &str, wanted: &VersionedName) -> Error {
    Error::NotFound {
        what: what.into(),
        name: wanted.to_string(),
        hint: format!(" any more: it was removed; `lineate show {what}:{wanted}` says when"),
    }
}

fn no_such_version(what: &str, wanted: &VersionedName, newest: u32) -> Error {
    Error::NotFound {
        what: what.into(),
        name: wanted.to_string(),
        hint: format!("; its newest version is v{newest}"),
    }
}
