//! Compares a definition file with the catalog. The resulting plan says what is new, changed or unchanged, what a
//! change breaks, and which resolved definitions to add.

mod accepted_leaks;
mod aggregates;
mod derived;
mod entity;
mod event_warnings;
mod fills;
mod queries;
mod service;
mod size;
mod source;
mod source_changes;
mod steps;
mod view;
mod view_change;
mod watches;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use lineate_types::{
    Action, DataType, EntityDefinition, KeyType, Name, NodeKind, Notice, NoticeCode, Phrase, Revision,
    ServiceDefinition, ServiceFeature, ViewDefinition,
};
use minicbor::{Decode, Encode};

use super::{
    Catalog, RESERVED_PROJECTS, ShorterRetention, VersionFill,
    answers::ChangedAnswers,
    authored::{self, ViewKind},
    column_descriptions::{self, COLUMN_DESCRIPTIONS},
    history::{self, MovedWrites, OtherViews},
    on_demand::{self, CheckExpression},
    retention,
    revisions::{ExpressionEngine, OnlyCheck, Reviewer, Revising},
    watches::{Watch, WatchChange},
};
use crate::{Error, level::Level};
pub(super) use entity::GLOBAL;
pub use fills::Upgrade;
pub use queries::QueryOutcome;

/// The effect of applying a definition file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The catalog version for which this plan was made.
    pub catalog_version: u64,
    /// One change per definition, in the order of the file, but computed views after the others.
    pub changes: Vec<Change>,
    /// The services that are defined already, and would answer differently as soon as this is applied.
    pub changed_answers: Vec<ChangedAnswers>,
    /// The views whose rows go to another history as soon as this is applied.
    pub moved_writes: Vec<MovedWrites>,
    /// The views whose rows are kept for a shorter time as soon as this is applied.
    pub shorter_retentions: Vec<ShorterRetention>,
    /// The versions that are filled before they are used, and those whose fill is given up. They are not in `resolved`, because only
    /// a node can tell whether there are rows, and copy them.
    pub fills: Vec<VersionFill>,
    /// What is only applied with `--upgrade`.
    pub upgrades: Vec<Upgrade>,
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
    /// New view versions, and new versions of copies of events.
    #[n(1)]
    pub views: Vec<ViewDefinition>,
    /// New service versions.
    #[n(2)]
    pub services: Vec<ServiceDefinition>,
    /// Changes of rules, checks and monitors. `None` if there is none. Since level 6.
    #[n(3)]
    pub watches: Option<Vec<WatchChange>>,
    /// The fills that begin or end. `None` if there is none. Since level 20.
    #[n(4)]
    pub fills: Option<Vec<VersionFill>>,
}

impl Resolved {
    /// The level of the store that these definitions need, given the catalog with the views that their services read.
    pub fn level_in(&self, catalog: &Catalog) -> Level {
        let pools_decimals = |feature: &ServiceFeature| -> Option<bool> {
            let pooling = feature.pooling?;
            let view = (catalog.view_by_id(feature.view))
                .or_else(|| self.views.iter().find(|view| view.id == feature.view))?;
            let (_, stored) = view.feature(feature.feature.as_str())?;
            Some(pooling.takes_since_level_18(&stored.data_type))
        };
        let mut features = self.services.iter().flat_map(|service| &service.features);
        let of_pools = if features.any(|feature| pools_decimals(feature) == Some(true)) {
            Level::KEPT_PAST
        } else {
            Level::FIRST
        };
        self.level().max(of_pools)
    }

    /// The level of the store that these definitions need, whatever the types of the features that they pool.
    pub fn level(&self) -> Level {
        let of_views = self.views.iter().map(|view| view.revision);
        let revisions = of_views.chain(self.services.iter().map(|service| service.revision));
        let pools = self.services.iter().flat_map(|service| &service.features).filter_map(|one| one.pooling);
        let of_pools = pools.filter(|pool| pool.needs_level_17()).map(|_| Level::SHARES);
        revisions.map(Revising::level_of).chain(of_pools).fold(self.level_without_revisions(), Level::max)
    }

    fn level_without_revisions(&self) -> Level {
        let mut watches = self.watches.iter().flatten().filter_map(|change| change.watch.as_ref());
        let mut aggregates =
            self.views.iter().filter_map(ViewDefinition::aggregates).flat_map(|of_view| &of_view.features);
        let mut schedules = self.views.iter().filter_map(|view| view.derived()?.schedule);
        if self.fills.is_some() || watches.clone().any(Watch::has_counts_from) {
            return Level::V0_20;
        }
        if watches.clone().any(Watch::limits_drift) {
            return Level::DRIFT;
        }
        if watches.clone().any(|watch| watch.has_past_or_unique_ids() || matches!(watch, Watch::Accept(_)))
            || schedules.any(|schedule| schedule.until.is_some())
            || aggregates.clone().any(|aggregate| aggregate.has_decimals_of_level_18())
        {
            return Level::KEPT_PAST;
        }
        if aggregates.any(|aggregate| aggregate.by.is_some())
            || self.views.iter().any(ViewDefinition::is_timeless)
        {
            return Level::SHARES;
        }
        if watches.clone().any(|watch| matches!(watch, Watch::Source(source) if source.needs_level_15())) {
            return Level::FEEDS;
        }
        if self.views.iter().any(steps::has_step_or_kept_nulls) {
            return Level::SKEW;
        }
        if watches.clone().any(|watch| watch.has_metric_of_level_14() || watch.limits_skew()) {
            return Level::SKEW;
        }
        if watches.any(|watch| watch.approvers().is_some()) {
            return Level::GOVERNANCE;
        }
        if self.has_ranking_features() {
            return Level::RANKING_FEATURES;
        }
        if self.views.iter().filter_map(|view| view.files.as_ref()).any(|files| files.needs_level_10()) {
            return Level::SOURCES;
        }
        if self.watches.iter().flatten().any(|change| matches!(change.watch, Some(Watch::Source(_)))) {
            return Level::SOURCES;
        }
        if self.watches.is_some() {
            return Level::WATCHES;
        }
        if self.has_types_of_files() || self.views.iter().any(|view| view.files.is_some()) {
            return Level::FILES;
        }
        let is_computed = |view: &ViewDefinition| view.identity.is_some() || view.computation.is_some();
        match self.views.iter().any(is_computed)
            || self.services.iter().any(ServiceDefinition::has_key_features)
        {
            true => Level::COMPUTED_FEATURES,
            false => Level::FIRST,
        }
    }

    /// Whether they have anything that came with level 11.
    fn has_ranking_features(&self) -> bool {
        let mut aggregates =
            self.views.iter().filter_map(ViewDefinition::aggregates).flat_map(|of_view| &of_view.features);
        let mut watches = self.watches.iter().flatten().filter_map(|change| change.watch.as_ref());
        aggregates.any(|aggregate| aggregate.needs_level_11())
            || watches.any(Watch::needs_level_11)
            || self.services.iter().any(ServiceDefinition::needs_level_11)
    }

    /// Whether they have `uint64`, `duration` or an entity without keys.
    fn has_types_of_files(&self) -> bool {
        let has_new_keys = |entity: &EntityDefinition| {
            entity.keys.is_empty() || entity.keys.iter().any(|key| key.key_type == KeyType::UInt64)
        };
        let features = self.views.iter().flat_map(|view| &view.features).map(|feature| &feature.data_type);
        let aggregates =
            self.views.iter().filter_map(ViewDefinition::aggregates).flat_map(|of_view| &of_view.features);
        let aggregated = aggregates.filter_map(|aggregate| Some(&aggregate.value.as_ref()?.data_type));
        let sent =
            self.services.iter().flat_map(ServiceDefinition::request_columns).map(|column| &column.data_type);
        let computed = self.services.iter().flat_map(ServiceDefinition::on_demand_features);
        let mut types =
            features.chain(aggregated).chain(sent).chain(computed.map(|feature| &feature.data_type));
        self.entities.iter().any(has_new_keys)
            || types.any(|data_type| {
                data_type.contains(&DataType::UInt64) || data_type.contains(&DataType::Duration)
            })
    }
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
    /// Those details that are no news, such as the expressions that a changed service keeps.
    pub background: Vec<String>,
    /// What may be wrong with the definition, even if it is unchanged, and what can be done about earlier rows.
    pub notices: Vec<Notice>,
    /// The effects on rows and on dependent services, as text.
    pub breaks: Vec<Phrase>,
    /// Whether a view lacks rows that its previous version has, or that a refresh has yet to compute.
    pub lacks_rows: bool,
    /// What brings the rows of a view that starts empty, if anything does.
    pub next_step: Option<Action>,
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
    /// Compares a definition file with this catalog, without changing it. Refuses on-demand features. New names get the first
    /// revision, which a store of any level accepts.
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
        self.plan_revising(file, &OnlyCheck { check, knows_revisions: false }, Revising::AT_ANY_LEVEL)
    }

    /// Like [`Self::plan_with`], for a store whose level is known.
    pub fn plan_revising(
        &self,
        file: &authored::Definitions,
        engine: &dyn ExpressionEngine,
        revising: Revising,
    ) -> Result<Plan, Error> {
        let mut planner = Planner::begin(self, file, engine, revising)?;
        // Computed views come last, so that a file can have them before their inputs.
        let (written, computed): (Vec<_>, Vec<_>) = file.views.iter().partition(|view| view.is_written());
        for view in written.into_iter().chain(computed) {
            planner.any_view(view)?;
            planner.review_view(&view.name);
            planner.plan_upgrade(&view.name);
        }
        planner.watches()?;
        for service in &file.services {
            planner.service(service).map_err(|error| error.within(&format!("service `{}`", service.name)))?;
        }
        planner.check_inputs_are_filled()?;
        let Planner { catalog, changes, mut changed_answers, fills, upgrades, resolved, notes, .. } = planner;
        let shorter_retentions = retention::shorter(self, &catalog, &resolved.views);
        retention::add_changed_answers(self, &catalog, &shorter_retentions, &mut changed_answers);
        Ok(Plan {
            catalog_version: self.version,
            moved_writes: history::moved_writes(self, &catalog, &resolved.views)?,
            changes,
            changed_answers,
            shorter_retentions,
            fills,
            upgrades,
            resolved,
            notes,
        })
    }
}

struct Planner<'a> {
    /// The catalog, including the definitions that this plan has added so far.
    catalog: Catalog,
    before: &'a Catalog,
    engine: &'a dyn ExpressionEngine,
    revising: Revising,
    size: size::Size,
    file: &'a authored::Definitions,
    in_file: BTreeMap<&'a Name, &'a authored::View>,
    not_in_file: OtherViews<'a>,
    project: Name,
    changes: Vec<Change>,
    /// The positions of the views in `changes`, by their names there.
    view_changes: BTreeMap<String, usize>,
    changed_answers: Vec<ChangedAnswers>,
    fills: Vec<VersionFill>,
    upgrades: Vec<Upgrade>,
    resolved: Resolved,
    notes: Vec<Note>,
}

impl<'a> Planner<'a> {
    /// Checks the names in a file, and plans its entities.
    fn begin(
        before: &'a Catalog,
        file: &'a authored::Definitions,
        engine: &'a dyn ExpressionEngine,
        revising: Revising,
    ) -> Result<Self, Error> {
        file.check_counts()?;
        if RESERVED_PROJECTS.contains(&file.project.as_str()) {
            return Err(Error::Invalid(format!(
                "project `{}` is reserved, since tables about the store have this name in SQL; choose another one",
                file.project
            )));
        }
        let mut planner = Self {
            catalog: before.clone(),
            before,
            engine,
            revising,
            size: size::Size::default(),
            file,
            in_file: file.views.iter().map(|view| (&view.name, view)).collect(),
            not_in_file: OtherViews::of(before, file),
            project: file.project.clone(),
            changes: Vec::new(),
            view_changes: BTreeMap::new(),
            changed_answers: Vec::new(),
            fills: Vec::new(),
            upgrades: Vec::new(),
            resolved: Resolved::default(),
            notes: Vec::new(),
        };
        check_unique("entity", file.entities.iter().map(|entity| &entity.name))?;
        check_unique("view", file.views.iter().map(|view| &view.name))?;
        check_unique("service", file.services.iter().map(|service| &service.name))?;
        for entity in &file.entities {
            planner.entity(entity)?;
        }
        planner.global_entity()?;
        for view in &file.views {
            planner.adopt(view);
        }
        Ok(planner)
    }
}

impl Planner<'_> {
    fn any_view(&mut self, view: &authored::View) -> Result<(), Error> {
        let planned = self.check_kind(view).and_then(|()| match view.kind() {
            ViewKind::Written => self.view(view).map(|()| self.plan_fill(&view.name)),
            ViewKind::Aggregates { events, aggregates } => self.aggregates(view, events, aggregates),
            ViewKind::Derived { sql } => self.derived(view, sql),
        });
        planned
            .and_then(|()| self.size.check(&self.resolved))
            .map_err(|error| error.within(&format!("view `{}`", view.name)))
    }

    /// Checks that a view does not become another kind of view, whose writers and readers would fail.
    fn check_kind(&self, authored: &authored::View) -> Result<(), Error> {
        let Some(present) = self.catalog.view_versions(&self.project, &authored.name).pop() else {
            return Ok(());
        };
        let has = match (present.aggregates(), present.derived()) {
            (Some(_), _) => "aggregates",
            (_, Some(_)) => "a query",
            _ => "rows",
        };
        let gets = match authored.kind() {
            ViewKind::Aggregates { .. } => "aggregates",
            ViewKind::Derived { .. } => "a query",
            ViewKind::Written => "rows",
        };
        if has == gets {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "{present} has {has}, and cannot get {gets} instead; choose another name, or remove the view first"
        )))
    }

    fn reviewer(&self) -> Reviewer<'_> {
        Reviewer { catalog: &self.catalog, engine: self.engine }
    }

    /// The revision that the next version of a view gets.
    fn revision_of(&self, view: &Name) -> Revision {
        self.revising
            .after(self.catalog.view_versions(&self.project, view).pop().map(|present| present.revision))
    }

    /// Whether a view needs no new version. An upgrade that could correct nothing makes none.
    fn is_unchanged(&self, present: &ViewDefinition, view: &ViewDefinition) -> bool {
        let ViewDefinition { id, version, history, revision, .. } = *present;
        *present == (ViewDefinition { id, version, history, revision, ..view.clone() })
            && (revision == view.revision || !self.is_affected(present))
    }

    /// Whether a view has a fault that the latest revision of this store cures.
    fn is_affected(&self, view: &ViewDefinition) -> bool {
        self.reviewer().harms(view).iter().any(|harm| harm.is_cured_by(self.revising.latest))
    }

    /// Adds warnings to the change of the view that was planned last.
    fn review_view(&mut self, name: &Name) {
        let Some(view) = self.catalog.view_versions(&self.project, name).pop() else { return };
        let reviewer = self.reviewer();
        self.warn(reviewer.doubts_about_view(view).into_iter().chain(reviewer.outdated_view(view)));
    }

    /// Adds warnings to the last change.
    fn warn(&mut self, warnings: impl IntoIterator<Item = Notice>) {
        if let Some(change) = self.changes.last_mut() {
            change.notices.extend(warnings);
        }
    }

    /// The change of a view that is planned already. `view` is its name with its version.
    fn change_of(&mut self, view: &str) -> Option<&mut Change> {
        self.changes.get_mut(*self.view_changes.get(view)?)
    }

    fn insert_view(&mut self, view: ViewDefinition) {
        self.catalog.insert_view(view.clone());
        self.resolved.views.push(view);
    }

    fn push_change(
        &mut self,
        kind: ChangeKind,
        what: &'static str,
        name: String,
        details: Vec<String>,
        breaks: Vec<Phrase>,
    ) {
        if what == "view" {
            self.view_changes.insert(name.clone(), self.changes.len());
        }
        self.changes.push(Change {
            kind,
            what,
            name,
            details,
            background: Vec::new(),
            notices: Vec::new(),
            breaks,
            lacks_rows: false,
            next_step: None,
        });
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

/// `2 features of entity airport`.
fn summary(view: &ViewDefinition) -> String {
    match view.keys.is_empty() {
        true => format!("{} without keys, the same for every entity", count(&view.features)),
        false => format!("{} of entity {}", count(&view.features), view.entity),
    }
}

/// `1 feature`, `2 features`.
fn count<T>(features: &[T]) -> String {
    let plural = if features.len() == 1 { "" } else { "s" };
    format!("{} feature{plural}", features.len())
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

/// A warning that a definition may not do what its author wants.
pub(super) fn doubt(message: impl Into<Phrase>) -> Notice {
    Notice::new(NoticeCode::DoubtfulDefinition, message)
}
