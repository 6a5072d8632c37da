//! Compares a definition file with the catalog. The resulting plan says what is new, changed or unchanged, what a
//! change breaks, and which resolved definitions to add.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use lineate_types::{
    DataType, DurationUs, EntityDefinition, Feature, KeyColumn, KeyMapping, KeyType, Name, NodeKind,
    ServiceDefinition, ServiceFeature, TimestampUs, VersionedName, ViewDefinition, limits,
};
use minicbor::{Decode, Encode};

use super::{
    Catalog, RESERVED_PROJECTS, ShorterRetention,
    answers::{self, ChangedAnswers},
    authored::{self, CreatedTime},
    column_descriptions::{self, COLUMN_DESCRIPTIONS},
    history::{self, MovedWrites},
    on_demand::{self, CheckExpression},
    retention, service_change,
};
use crate::Error;

/// The effect of applying a definition file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The catalog version for which this plan was made.
    pub catalog_version: u64,
    /// One change per definition, in the order of the file.
    pub changes: Vec<Change>,
    /// The services that are defined already, and would answer differently as soon as this is applied.
    pub changed_answers: Vec<ChangedAnswers>,
    /// The views whose rows go to another history as soon as this is applied.
    pub moved_writes: Vec<MovedWrites>,
    /// The views whose rows are kept for a shorter time as soon as this is applied.
    pub shorter_retentions: Vec<ShorterRetention>,
    /// The definitions to add.
    pub resolved: Resolved,
    /// The owners, descriptions and tags of all definitions in the file.
    pub notes: Vec<Note>,
}

/// New definitions with resolved names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Resolved {
    /// New entities.
    #[n(0)]
    pub entities: Vec<EntityDefinition>,
    /// New view versions.
    #[n(1)]
    pub views: Vec<ViewDefinition>,
    /// New service versions.
    #[n(2)]
    pub services: Vec<ServiceDefinition>,
}

/// The change of one definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// New, changed or unchanged.
    pub kind: ChangeKind,
    /// `entity`, `view` or `service`.
    pub what: &'static str,
    /// The name, with its version after the change.
    pub name: String,
    /// The differences, as text.
    pub details: Vec<String>,
    /// The effects on rows and on dependent services, as text.
    pub breaks: Vec<String>,
}

/// Whether a definition is new, changed or unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ChangeKind {
    New,
    Changed,
    Unchanged,
}

impl fmt::Display for ChangeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::New => "new",
            Self::Changed => "changed",
            Self::Unchanged => "unchanged",
        })
    }
}

/// An owner, description or tag of a definition, or the descriptions of its columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The kind of the definition.
    pub kind: NodeKind,
    /// Its name.
    pub name: Name,
    /// `owner`, `description`, `tag` or [`COLUMN_DESCRIPTIONS`].
    pub predicate: &'static str,
    /// The text.
    pub text: String,
}

impl Plan {
    /// Whether the plan adds no definitions.
    pub fn is_empty(&self) -> bool {
        self.resolved == Resolved::default()
    }
}

impl Catalog {
    /// Compares a definition file with this catalog, without changing it. Refuses on-demand features.
    ///
    /// # Errors
    /// A definition is invalid, or changes something that cannot change.
    pub fn plan(&self, file: &authored::Definitions) -> Result<Plan, Error> {
        self.plan_with(file, &on_demand::refuse)
    }

    /// Like [`Self::plan`], with a check for the expressions of on-demand features.
    ///
    /// # Errors
    /// A definition is invalid, or changes something that cannot change.
    pub fn plan_with(
        &self,
        file: &authored::Definitions,
        check: &CheckExpression<'_>,
    ) -> Result<Plan, Error> {
        if RESERVED_PROJECTS.contains(&file.project.as_str()) {
            return Err(Error::Invalid(format!(
                "project `{}` is reserved, since tables about the store have this name in SQL; choose another one",
                file.project
            )));
        }
        let mut planner = Planner {
            catalog: self.clone(),
            before: self,
            check,
            file,
            project: file.project.clone(),
            changes: Vec::new(),
            changed_answers: Vec::new(),
            resolved: Resolved::default(),
            notes: Vec::new(),
        };
        check_unique("entity", file.entities.iter().map(|entity| &entity.name))?;
        check_unique("view", file.views.iter().map(|view| &view.name))?;
        check_unique("service", file.services.iter().map(|service| &service.name))?;
        for entity in &file.entities {
            planner.entity(entity)?;
        }
        for view in &file.views {
            planner.view(view).map_err(|error| error.within(&format!("view `{}`", view.name)))?;
        }
        for service in &file.services {
            planner.service(service).map_err(|error| error.within(&format!("service `{}`", service.name)))?;
        }
        let Planner { catalog, changes, mut changed_answers, resolved, notes, .. } = planner;
        let shorter_retentions = retention::shorter(self, &catalog, &resolved.views);
        for shorter in &shorter_retentions {
            retention::add_changed_answers(self, &catalog, shorter, &mut changed_answers);
        }
        Ok(Plan {
            catalog_version: self.version,
            moved_writes: history::moved_writes(self, &catalog, &resolved.views)?,
            changes,
            changed_answers,
            shorter_retentions,
            resolved,
            notes,
        })
    }
}

struct Planner<'a> {
    /// The catalog, including the definitions that this plan has added so far.
    catalog: Catalog,
    before: &'a Catalog,
    check: &'a CheckExpression<'a>,
    file: &'a authored::Definitions,
    project: Name,
    changes: Vec<Change>,
    changed_answers: Vec<ChangedAnswers>,
    resolved: Resolved,
    notes: Vec<Note>,
}

impl Planner<'_> {
    fn entity(&mut self, authored: &authored::Entity) -> Result<(), Error> {
        let within = |error: Error| error.within(&format!("entity `{}`", authored.name));
        let entity = EntityDefinition {
            project: self.project.clone(),
            name: authored.name.clone(),
            keys: resolve_keys(&authored.keys).map_err(within)?,
        };
        let kind = match self.catalog.entity(&self.project, &entity.name) {
            Ok(present) if *present == entity => ChangeKind::Unchanged,
            Ok(present) => {
                let name = &entity.name;
                let is_used =
                    self.before.views().any(|view| (&view.project, &view.entity) == (&self.project, name));
                let instead = match is_used {
                    true => "define an entity with another name".to_owned(),
                    false => format!("no view uses it, so `lineate remove entity:{name}` frees its name"),
                };
                return Err(within(Error::Conflict(format!(
                    "its keys are ({}) and cannot change, but the file has ({}); {instead}",
                    show_keys(&present.keys),
                    show_keys(&entity.keys)
                ))));
            }
            Err(_) => ChangeKind::New,
        };
        let mut details = vec![format!("keys {}", show_keys(&entity.keys))];
        if authored.description.is_some() || authored.keys.iter().any(|key| key.description.is_some()) {
            details.push("the descriptions of an entity and its keys are not stored".into());
        }
        self.changes.push(Change {
            kind,
            what: "entity",
            name: entity.name.to_string(),
            details,
            breaks: vec![],
        });
        if kind == ChangeKind::New {
            self.catalog.insert_entity(entity.clone());
            self.resolved.entities.push(entity);
        }
        Ok(())
    }

    fn view(&mut self, authored: &authored::View) -> Result<(), Error> {
        let wanted = VersionedName { name: authored.name.clone(), version: None };
        let present = self.catalog.view(&self.project, &wanted).ok().cloned();
        let mut view = self.resolve_view(authored)?;
        self.note(NodeKind::View, &authored.name, &authored.owner, &authored.description, &authored.tags);
        let features = authored.features.iter();
        let features = features.map(|feature| (&feature.name, feature.description.as_deref()));
        self.note_columns(NodeKind::View, &authored.name, features);
        let Some(present) = present else {
            let details = vec![format!("{} of entity {}", count(&view.features), view.entity)];
            let breaks = history::fill_after_rename(self.before, self.file, &view).into_iter().collect();
            self.add_view(ChangeKind::New, view, details, breaks);
            return Ok(());
        };
        (view.id, view.version, view.history) = (present.id, present.version, present.history);
        history::keep_columns(&self.catalog, &present, authored, &mut view)?;
        let late_rename = history::late_rename(&self.catalog, &present, authored);
        let is_same = view == present;
        if is_same && late_rename.is_none() {
            self.push_change(ChangeKind::Unchanged, "view", view.to_string(), vec![], vec![]);
            return Ok(());
        }
        let mut details = if is_same { Vec::new() } else { differences(&present, &view) };
        let shares_history = history::reads_the_same_rows(&present, &view);
        view.id = self.catalog.next_view();
        view.version = present.version + 1;
        let earlier = match shares_history && late_rename.is_none() {
            true => None,
            false => history::earlier(&self.catalog, &present, authored, &view),
        };
        let has_rename = |reused: &ViewDefinition| late_rename.is_none_or(|rename| rename.is_in(reused));
        let earlier = earlier.filter(|(_, reused)| !shares_history || has_rename(reused));
        let mut breaks = self.users_of(&present);
        if let Some(rename) = late_rename {
            match earlier.as_ref().is_some_and(|(_, reused)| rename.is_in(reused)) {
                true => details.push(format!("{} -> {}", rename.was, rename.name)),
                false => breaks.push(rename.has_no_effect(&present)),
            }
        }
        if is_same && earlier.is_none() {
            // Only the rename is new, and it has no effect. No service is affected.
            let why = breaks.pop().into_iter().collect();
            self.push_change(ChangeKind::Unchanged, "view", present.to_string(), vec![], why);
            return Ok(());
        }
        if let Some((earlier, reused)) = earlier {
            view = reused;
            let again = format!("{view} has the rows of {earlier} again");
            let fill = format!("`lineate fill {}` adds those that only later versions have", view.name);
            breaks.insert(0, format!("{again}; {fill}"));
            breaks.extend(retention::delayed_by(&self.catalog, &view));
        } else if shares_history {
            breaks.extend(new_columns(&present, &view));
            breaks.extend(retention::delayed_by(&self.catalog, &view));
        } else {
            breaks.splice(0..0, likely_renames(&present, &view));
            history::begin(&self.catalog, &mut view);
            let sources = self.catalog.sources_of(&view);
            let how = match never_filled(&sources, &view) {
                _ if sources.is_empty() => "its rows must be ingested again".to_owned(),
                Some((from, to)) => {
                    format!("{from} never becomes {to}, so its rows must be ingested again with the new type")
                }
                None => {
                    let fill = format!("`lineate fill {}` loads the rows of earlier versions", view.name);
                    fill + &history::times_of_filled_rows(&present, &view)
                }
            };
            breaks.insert(0, format!("{view} starts empty: {how}"));
        }
        self.add_view(ChangeKind::Changed, view, details, breaks);
        Ok(())
    }

    fn resolve_view(&self, authored: &authored::View) -> Result<ViewDefinition, Error> {
        let entity = self.catalog.entity(&self.project, &authored.entity)?;
        let ttl = duration("ttl", authored.ttl.as_deref())?;
        let kept_for = duration("retention", authored.retention.as_deref())?;
        retention::check(kept_for, ttl)?;
        let mut features = Vec::with_capacity(authored.features.len());
        for feature in &authored.features {
            let data_type: DataType = feature
                .data_type
                .parse()
                .map_err(|cause| Error::Invalid(format!("feature `{}`: {cause}", feature.name)))?;
            features.push(Feature::new(feature.name.clone(), data_type));
        }
        check_limit("features", features.len(), limits::FEATURES_PER_VIEW)?;
        let mut sources = sources(authored, &entity.keys)?;
        let created_time = created_time(authored, &mut sources)?;
        let columns = entity.keys.iter().map(|key| &key.name).chain([&authored.event_time]);
        let columns = columns.chain(&created_time).chain(features.iter().map(|feature| &feature.name));
        check_unique("column", columns)?;
        Ok(ViewDefinition {
            id: self.catalog.next_view(),
            history: self.catalog.next_history(),
            project: self.project.clone(),
            name: authored.name.clone(),
            version: self.catalog.versions_of_view(&self.project, &authored.name).len() as u32 + 1,
            entity: entity.name.clone(),
            keys: entity.keys.clone(),
            event_time: authored.event_time.clone(),
            created_time,
            ttl,
            naive_times_are_utc: authored.naive_times.is_some(),
            sources,
            features,
            retention: kept_for,
        })
    }

    fn add_view(
        &mut self,
        kind: ChangeKind,
        view: ViewDefinition,
        mut details: Vec<String>,
        breaks: Vec<String>,
    ) {
        details.extend(view.ttl.and_then(surprising_ttl));
        details.extend(early_expiry(&view));
        self.push_change(kind, "view", view.to_string(), details, breaks);
        self.catalog.insert_view(view.clone());
        self.resolved.views.push(view);
    }

    /// Lists the services that keep using this view version if a newer one is added.
    fn users_of(&self, view: &ViewDefinition) -> Vec<String> {
        let uses =
            |service: &&ServiceDefinition| service.features.iter().any(|feature| feature.view == view.id);
        let newest: BTreeMap<_, _> =
            self.before.services().map(|service| ((&service.project, &service.name), service)).collect();
        newest
            .into_values()
            .filter(uses)
            .map(|service| format!("service {service} stays on {view}"))
            .collect()
    }

    fn service(&mut self, authored: &authored::Service) -> Result<(), Error> {
        let mut features = Vec::new();
        for selection in &authored.features {
            self.select(selection, &mut features)?;
        }
        check_limit("features", features.len(), limits::FEATURES_PER_SERVICE)?;
        check_columns(&features)?;
        self.check_key_columns(&features)?;
        let on_demand = on_demand::resolve(&self.catalog, authored, &features, self.check)?;
        self.note(NodeKind::Service, &authored.name, &authored.owner, &authored.description, &authored.tags);
        let request = authored.request.iter().map(|column| (&column.name, column.description.as_deref()));
        let computed = authored.on_demand.iter();
        let computed = computed.map(|feature| (&feature.name, feature.description.as_deref()));
        self.note_columns(NodeKind::Service, &authored.name, request.chain(computed));
        let wanted = VersionedName { name: authored.name.clone(), version: None };
        let present = self.catalog.service(&self.project, &wanted).ok().cloned();
        let next = self.catalog.versions_of_service(&self.project, &authored.name).len() as u32 + 1;
        let (kind, version) = match &present {
            None => (ChangeKind::New, next),
            Some(present) if present.features == features && present.on_demand == on_demand => {
                (ChangeKind::Unchanged, present.version)
            }
            Some(_) => (ChangeKind::Changed, next),
        };
        let service = ServiceDefinition {
            project: self.project.clone(),
            name: authored.name.clone(),
            version,
            features,
            on_demand,
        };
        let mut details = vec![self.describe(&service)];
        details.extend(on_demand::describe(&service));
        if let (ChangeKind::Changed, Some(present)) = (kind, &present) {
            details.extend(service_change::differences(&self.catalog, present, &service));
            self.changed_answers.extend(answers::changed(&self.catalog, present, &service));
        }
        self.push_change(kind, "service", service.to_string(), details, vec![]);
        if kind != ChangeKind::Unchanged {
            self.catalog.insert_service(service.clone());
            self.resolved.services.push(service);
        }
        Ok(())
    }

    fn select(
        &self,
        selection: &authored::Selection,
        features: &mut Vec<ServiceFeature>,
    ) -> Result<(), Error> {
        let wanted: VersionedName = selection
            .view
            .parse()
            .map_err(|cause: lineate_types::NameError| Error::Invalid(cause.to_string()))?;
        let view = self.catalog.view(&self.project, &wanted)?;
        for key in selection.keys.keys() {
            if !view.keys.iter().any(|column| column.name == *key) {
                return Err(Error::Invalid(format!(
                    "`{key}` is not a key of view `{view}`; its keys are {}",
                    show_keys(&view.keys)
                )));
            }
        }
        let keys: Vec<KeyMapping> = view
            .keys
            .iter()
            .map(|column| KeyMapping {
                key: column.name.clone(),
                column: selection.keys.get(&column.name).unwrap_or(&column.name).clone(),
            })
            .collect();
        let alias = selection.alias.as_ref().unwrap_or(&view.name);
        if let Some(unknown) = selection.exclude.iter().find(|name| view.feature(name.as_str()).is_none()) {
            return Err(unknown_feature(view, unknown));
        }
        let names: Vec<Name> = match &selection.features {
            None => {
                let names = view.features.iter().map(|feature| &feature.name);
                names.filter(|name| !selection.exclude.contains(name)).cloned().collect()
            }
            Some(names) => names.clone(),
        };
        for feature in names {
            if view.feature(feature.as_str()).is_none() {
                return Err(unknown_feature(view, &feature));
            }
            features.push(ServiceFeature {
                view: view.id,
                alias: alias.clone(),
                feature,
                keys: keys.clone(),
            });
        }
        Ok(())
    }

    /// Checks that keys that are read from the same request column have the same type, because a request has one value
    /// per column.
    fn check_key_columns(&self, features: &[ServiceFeature]) -> Result<(), Error> {
        let mut columns: BTreeMap<&Name, KeyType> = BTreeMap::new();
        for feature in features {
            let keys = self.catalog.view_by_id(feature.view).map_or(&[][..], |view| &view.keys);
            for (mapping, key) in feature.keys.iter().zip(keys) {
                let known = *columns.entry(&mapping.column).or_insert(key.key_type);
                if known != key.key_type {
                    return Err(Error::Invalid(format!(
                        "column `{}` is used for a key of type {known} and one of type {}; map one of them to another column with `keys`",
                        mapping.column, key.key_type
                    )));
                }
            }
        }
        Ok(())
    }

    fn describe(&self, service: &ServiceDefinition) -> String {
        let views: BTreeSet<String> = service
            .features
            .iter()
            .filter_map(|feature| self.catalog.view_by_id(feature.view).map(|view| (feature, view)))
            .map(|(feature, view)| match feature.alias == view.name {
                true => view.to_string(),
                false => format!("{view} as {}", feature.alias),
            })
            .collect();
        format!("{} of {}", count(&service.features), views.into_iter().collect::<Vec<_>>().join(", "))
    }

    fn push_change(
        &mut self,
        kind: ChangeKind,
        what: &'static str,
        name: String,
        details: Vec<String>,
        breaks: Vec<String>,
    ) {
        self.changes.push(Change { kind, what, name, details, breaks });
    }

    fn note(
        &mut self,
        kind: NodeKind,
        name: &Name,
        owner: &Option<String>,
        description: &Option<String>,
        tags: &BTreeMap<String, String>,
    ) {
        let owner = owner.iter().map(|text| ("owner", text.clone()));
        let description = description.iter().map(|text| ("description", text.clone()));
        let tags = tags.iter().map(|(key, value)| ("tag", format!("{key}={value}")));
        for (predicate, text) in owner.chain(description).chain(tags) {
            self.notes.push(Note { kind, name: name.clone(), predicate, text });
        }
    }

    fn note_columns<'a>(
        &mut self,
        kind: NodeKind,
        name: &Name,
        columns: impl Iterator<Item = (&'a Name, Option<&'a str>)>,
    ) {
        let text = column_descriptions::to_text(columns);
        let note = text.map(|text| Note { kind, name: name.clone(), predicate: COLUMN_DESCRIPTIONS, text });
        self.notes.extend(note);
    }
}

fn duration(what: &str, text: Option<&str>) -> Result<Option<DurationUs>, Error> {
    let duration = text.map(str::parse::<DurationUs>).transpose();
    duration.map_err(|cause| Error::Invalid(format!("{what}: {cause}")))
}

/// The name of a created time that follows from the event time.
const KNOWN_AT: &str = "known_at";

/// Explains a TTL that may be meant as months, or as no limit.
fn surprising_ttl(ttl: DurationUs) -> Option<String> {
    const MINUTE_US: i64 = 60_000_000;
    match (ttl.0 / MINUTE_US, ttl.0 % MINUTE_US) {
        (0, 0) => Some("ttl 0s: a row counts only at its exact event time; without `ttl`, for ever".into()),
        (1..=24, 0) => Some(format!("ttl {ttl}: `m` is minutes; write `31d` for a month")),
        _ => None,
    }
}

/// Warns if rows expire by the time they are known. It is no error, because mode `event` still finds them.
fn early_expiry(view: &ViewDefinition) -> Option<String> {
    let (ttl, after) = (view.ttl?, view.known_after()?);
    let event_time = TimestampUs(0);
    (after.created_time(event_time) >= event_time.saturating_add(ttl)).then(|| {
        format!(
            "warning: rows are known after {after}, but expire after {ttl}; ttl counts from the event time"
        )
    })
}

/// The column of the created time. If it follows from the event time, that becomes its source.
fn created_time(
    authored: &authored::View,
    sources: &mut Option<BTreeMap<Name, String>>,
) -> Result<Option<Name>, Error> {
    match &authored.created_time {
        None => Ok(None),
        Some(CreatedTime::Column(name)) => Ok(Some(name.clone())),
        Some(CreatedTime::After(event_time, known_after)) if *event_time == authored.event_time => {
            let name = Name::new(KNOWN_AT).expect("invariant: lower-case letters and `_` are a name");
            let source = ViewDefinition::after(event_time, *known_after);
            sources.get_or_insert_default().insert(name.clone(), source);
            Ok(Some(name))
        }
        Some(CreatedTime::After(other, _)) => Err(Error::Invalid(format!(
            "created_time: `{other}` is not the event time of the view; write `{} + 1d`, for example",
            authored.event_time
        ))),
    }
}

/// The columns that have another name in the data.
fn sources(authored: &authored::View, keys: &[KeyColumn]) -> Result<Option<BTreeMap<Name, String>>, Error> {
    let created_time = match &authored.created_time {
        Some(CreatedTime::Column(name)) => Some(name),
        _ => None,
    };
    let times = [&authored.event_time].into_iter().chain(created_time);
    let known: Vec<&Name> = keys.iter().map(|key| &key.name).chain(times).collect();
    if let Some(unknown) = authored.from.keys().find(|name| !known.contains(name)) {
        return Err(Error::Invalid(format!(
            "from: `{unknown}` is not a key or time of the view; a feature says `from` beside its name"
        )));
    }
    let features =
        authored.features.iter().filter_map(|feature| Some((&feature.name, feature.from.as_ref()?)));
    let sources: BTreeMap<Name, String> =
        authored.from.iter().chain(features).map(|(name, source)| (name.clone(), source.clone())).collect();
    let mut distinct = BTreeSet::new();
    match sources.values().find(|source| !distinct.insert(*source)) {
        Some(twice) => Err(Error::Invalid(format!("from: two columns are taken from `{twice}`"))),
        None => Ok((!sources.is_empty()).then_some(sources)),
    }
}

fn resolve_keys(keys: &[authored::TypedName]) -> Result<Vec<KeyColumn>, Error> {
    if keys.is_empty() {
        return Err(Error::Invalid("it has no keys; an entity needs at least one".into()));
    }
    check_limit("keys", keys.len(), limits::KEY_COLUMNS)?;
    check_unique("key", keys.iter().map(|key| &key.name))?;
    let mut columns = Vec::with_capacity(keys.len());
    for key in keys {
        let data_type: DataType =
            key.data_type.parse().map_err(|cause| Error::Invalid(format!("key `{}`: {cause}", key.name)))?;
        let key_type = KeyType::of(&data_type).ok_or_else(|| {
            let known = KeyType::ALL.map(|key_type| key_type.to_string()).join(", ");
            Error::Invalid(format!("key `{}`: a key cannot be {data_type}; it can be {known}", key.name))
        })?;
        columns.push(KeyColumn { name: key.name.clone(), key_type });
    }
    Ok(columns)
}

/// `1 feature`, `2 features`.
fn count<T>(features: &[T]) -> String {
    let plural = if features.len() == 1 { "" } else { "s" };
    format!("{} feature{plural}", features.len())
}

/// The old and the new type of a feature, if such types keep the rows of every earlier version out of a new one.
fn never_filled<'a>(
    sources: &[&'a ViewDefinition],
    view: &'a ViewDefinition,
) -> Option<(&'a DataType, &'a DataType)> {
    let misfit = |from: &'a ViewDefinition| {
        view.features.iter().find_map(|feature| {
            let old = from.features.iter().find(|old| old.column == feature.column)?;
            old.data_type.never_becomes(&feature.data_type).then_some((&old.data_type, &feature.data_type))
        })
    };
    let misfits: Option<Vec<_>> = sources.iter().copied().map(misfit).collect();
    misfits?.into_iter().next()
}

/// If features were added or renamed, says what must change in writes to the view that name no version.
fn new_columns(present: &ViewDefinition, view: &ViewDefinition) -> Option<String> {
    let is_new = |feature: &&Feature| present.features.iter().all(|known| known.name != feature.name);
    let names: Vec<String> =
        view.features.iter().filter(is_new).map(|feature| format!("`{}`", feature.name)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "rows written to {} must include {}, null if unknown; writes to {present} need no change",
            view.name,
            names.join(", ")
        )
    })
}

/// If a feature is gone and the only new one of its type may be the same under another name, says how to keep its values.
fn likely_renames(old: &ViewDefinition, new: &ViewDefinition) -> Vec<String> {
    let lacks = |view: &ViewDefinition, feature: &Feature| {
        view.features.iter().all(|other| other.name != feature.name && other.column != feature.column)
    };
    let gone: Vec<&Feature> = old.features.iter().filter(|feature| lacks(new, feature)).collect();
    let added: Vec<&Feature> = new.features.iter().filter(|feature| lacks(old, feature)).collect();
    let only = |features: &[&Feature], data_type: &DataType| {
        let mut of_type = features.iter().filter(|feature| feature.data_type == *data_type);
        of_type.next().map(|feature| feature.name.clone()).filter(|_| of_type.next().is_none())
    };
    let renames = gone.iter().filter_map(|feature| {
        let (was, name) = (only(&gone, &feature.data_type)?, only(&added, &feature.data_type)?);
        Some(format!(
            "if `{name}` is `{was}` under a new name, add `was: {was}` to it, and it keeps its values"
        ))
    });
    renames.collect()
}

fn differences(old: &ViewDefinition, new: &ViewDefinition) -> Vec<String> {
    let mut lines = Vec::new();
    let mut differs = |what: &str, old: String, new: String| {
        if old != new {
            lines.push(format!("{what}: {old} -> {new}"));
        }
    };
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "none".into());
    differs("entity", old.entity.to_string(), new.entity.to_string());
    differs("keys", show_keys(&old.keys), show_keys(&new.keys));
    differs("event_time", old.event_time.to_string(), new.event_time.to_string());
    differs("created_time", or_none(old.known_when()), or_none(new.known_when()));
    let shown = |duration: Option<DurationUs>| or_none(duration.map(|duration| duration.to_string()));
    differs("ttl", shown(old.ttl), shown(new.ttl));
    differs("retention", shown(old.retention), shown(new.retention));
    differs("naive_times are UTC", old.naive_times_are_utc.to_string(), new.naive_times_are_utc.to_string());
    // Of the columns that have another name in the data, only those that the other version lacks.
    let sources = |view: &ViewDefinition, other: &ViewDefinition| {
        let derived = view.created_time.as_ref().filter(|_| view.known_after().is_some());
        let sources = view.sources.iter().flatten().filter(|(name, _)| Some(*name) != derived);
        let sources = sources.filter(|(name, source)| other.source_of(name) != Some(source.as_str()));
        let sources: Vec<String> = sources.map(|(name, source)| format!("{name} from `{source}`")).collect();
        or_none(Some(sources.join(", ")).filter(|sources| !sources.is_empty()))
    };
    differs("names in the data", sources(old, new), sources(new, old));
    let renamed = |feature: &Feature, features: &[Feature]| {
        let same = features.iter().find(|other| other.column == feature.column);
        same.filter(|other| other.name != feature.name).map(|other| other.name.clone())
    };
    for feature in &new.features {
        if let Some(was) = renamed(feature, &old.features) {
            lines.push(format!("{was} -> {}", feature.name));
            continue;
        }
        match old.feature(feature.name.as_str()) {
            None => lines.push(format!("+ {} {}", feature.name, feature.data_type)),
            Some((_, was)) if was.data_type != feature.data_type => {
                lines.push(format!("{}: {} -> {}", feature.name, was.data_type, feature.data_type));
            }
            Some(_) => {}
        }
    }
    let gone = old.features.iter().filter(|feature| new.feature(feature.name.as_str()).is_none());
    let gone = gone.filter(|feature| renamed(feature, &new.features).is_none());
    lines.extend(gone.map(|feature| format!("- {} {}", feature.name, feature.data_type)));
    if lines.is_empty() {
        lines.push("the order of its features".into());
    }
    lines
}

fn check_columns(features: &[ServiceFeature]) -> Result<(), Error> {
    if features.is_empty() {
        return Err(Error::Invalid("it has no features; a service needs at least one".into()));
    }
    let mut columns = BTreeSet::new();
    let mut aliases: BTreeMap<&Name, &ServiceFeature> = BTreeMap::new();
    for feature in features {
        if !columns.insert((&feature.alias, &feature.feature)) {
            return Err(Error::Invalid(format!(
                "column `{}__{}` occurs twice; rename one of the views with `as`",
                feature.alias, feature.feature
            )));
        }
        let first = aliases.entry(&feature.alias).or_insert(feature);
        if (first.view, &first.keys) != (feature.view, &feature.keys) {
            return Err(Error::Invalid(format!(
                "`{}` stands for two view versions or key mappings; rename one of them with `as`",
                feature.alias
            )));
        }
    }
    Ok(())
}

fn unknown_feature(view: &ViewDefinition, feature: &Name) -> Error {
    let names = || view.features.iter().map(|feature| feature.name.as_str());
    let hint = match Name::nearest(feature.as_str(), names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("its features are {}", names().collect::<Vec<_>>().join(", ")),
    };
    Error::Invalid(format!("feature `{feature}` is not in view `{view}`; {hint}"))
}

fn show_keys(keys: &[KeyColumn]) -> String {
    keys.iter().map(|key| format!("{} {}", key.name, key.key_type)).collect::<Vec<_>>().join(", ")
}

pub(super) fn check_unique<'a>(what: &str, names: impl Iterator<Item = &'a Name>) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(Error::Invalid(format!("{what} `{name}` occurs twice; names must be unique")));
        }
    }
    Ok(())
}

pub(super) fn check_limit(what: &str, count: usize, most: usize) -> Result<(), Error> {
    if count > most {
        return Err(Error::Invalid(format!("{count} {what}; at most {most} are allowed")));
    }
    Ok(())
}
