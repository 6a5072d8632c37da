//! Chooses the service of a preview, and checks that the store has the rows for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_node::{Node, ServicePlan, Unapplied, ViewPlan, sql::QueryInput};
use lineate_state::catalog::{Catalog, Revising, authored};
use lineate_types::{
    Action, DataType, HistoryId, Name, Notice, NoticeCode, Phrase, Problem, TimestampUs, VersionedName,
    ViewDefinition, phrase,
};

use crate::{
    Error, Result, Targets,
    join::MissingCopies,
    targets::{TargetPlan, with_targets},
};

/// The name of the service that stands for definitions without one.
const SERVICE: &str = "preview";

/// What a preview computes.
pub struct PreviewPlan {
    pub(super) plan: Arc<ServicePlan>,
    pub(super) targets: Vec<TargetPlan>,
    pub(super) missing: MissingCopies,
    /// The histories of the store that are read.
    pub(super) histories: BTreeSet<HistoryId>,
    /// The views whose loads and seals have the rows that are read.
    pub stored_views: Vec<QueryInput>,
    /// What a plan of the definitions warns of.
    pub warnings: Vec<Notice>,
    pub(super) read_point: TimestampUs,
    pub(super) notices: Vec<Notice>,
}

impl PreviewPlan {
    /// Plans definitions whose queries are planned. `service` is one of them or of the store; `None` means their only one, or else all
    /// features of their views. This node must have all rows up to `read_point`. Blocks.
    ///
    /// # Errors
    /// Applying the definitions would be refused, or the service or a target needs rows that the store can only have after that.
    pub fn new(
        node: &Node,
        mut file: authored::Definitions,
        revising: Revising,
        service: Option<VersionedName>,
        targets: &Targets,
        read_point: TimestampUs,
    ) -> Result<Self> {
        let service = match service {
            Some(named) => named,
            None => VersionedName { name: only_service(&mut file)?, version: None },
        };
        let Unapplied { stored, planned, warnings } = node.reads().unapplied(&file, revising)?;
        let plan = node.reads().plan_in(&planned, planned.live_service(&file.project, &service)?)?;
        let mut targets = targets.resolve(node, &planned, &plan)?;
        for target in &mut targets {
            target.end_at(node.time().time_of(read_point))?;
        }
        let read = with_targets(&plan, &targets).views;
        for view in read.iter().flat_map(ViewPlan::with_key_sources) {
            check_rows(&stored, &planned, view)?;
        }
        let mut histories: BTreeSet<HistoryId> =
            read.iter().flat_map(|plan| [plan.view.read_history(), plan.view.recorded_history()]).collect();
        let known = stored.histories();
        histories.retain(|history| known.contains(history));
        let recorded: BTreeSet<HistoryId> = read
            .iter()
            .flat_map(ViewPlan::with_key_sources)
            .map(|plan| plan.view.recorded_history())
            .collect();
        let input_of = |history: HistoryId| {
            let versions =
                stored.views().filter(|view| view.history == history && view.aggregates().is_none());
            let view = versions.max_by_key(|view| view.version)?;
            let node = format!("view:{}/{view}", view.project);
            Some(QueryInput { node, up_to: Some(read_point), columns: Vec::new() })
        };
        let stored_views = recorded.into_iter().filter_map(input_of).collect();
        let notices =
            plan.views.iter().filter_map(|plan| doubt(node, &stored, &planned, &plan.view)).collect();
        let missing = MissingCopies::of(&stored, &planned, &read)?;
        Ok(Self {
            plan: Arc::new(plan),
            targets,
            missing,
            histories,
            stored_views,
            warnings,
            read_point,
            notices,
        })
    }

    /// The service.
    pub fn service(&self) -> &ServicePlan {
        &self.plan
    }

    /// The columns that labels need beside their time, with their types.
    ///
    /// # Errors
    /// Two views expect different types for a column.
    pub fn inputs(&self) -> Result<Vec<(Name, DataType)>> {
        let keys = with_targets(&self.plan, &self.targets).key_columns()?.into_iter();
        let keys = keys.map(|(name, key_type)| (name, key_type.data_type()));
        Ok(keys.chain(self.plan.request_columns().iter().cloned()).collect())
    }
}

/// Returns the only service of a file. If it has none, adds one with its views of aggregates, or else with all its views.
fn only_service(file: &mut authored::Definitions) -> Result<Name> {
    let names: Vec<&str> = file.services.iter().map(|service| service.name.as_str()).collect();
    if names.len() > 1 {
        let names = names.join(", ");
        return Err(Problem::invalid(phrase!(
            "the definitions have several services: {names}; choose one with {option}";
            option = Action::option_service()
        ))
        .into());
    }
    if let Some(only) = file.services.first() {
        return Ok(only.name.clone());
    }
    let is_aggregated = |view: &authored::View| matches!(view.kind(), authored::ViewKind::Aggregates { .. });
    let has_aggregates = file.views.iter().any(is_aggregated);
    let views = file.views.iter().filter(|view| is_aggregated(view) || !has_aggregates);
    let features: Vec<authored::Selection> = views.map(all_features).collect();
    if features.is_empty() {
        let why = phrase!(
            "there is nothing to preview; pass a view of aggregates or a service, or name one with {option}";
            option = Action::option_service()
        );
        return Err(Problem::invalid(why).into());
    }
    let name = Name::new(SERVICE).expect("invariant: lowercase letters are a name");
    file.services.push(authored::Service {
        name: name.clone(),
        features,
        request: Vec::new(),
        on_demand: Vec::new(),
        owner: None,
        description: None,
        tags: BTreeMap::new(),
        accept: Vec::new(),
    });
    Ok(name)
}

fn all_features(view: &authored::View) -> authored::Selection {
    authored::Selection {
        view: view.name.to_string(),
        features: None,
        exclude: Vec::new(),
        alias: None,
        keys: BTreeMap::new(),
        key_features: BTreeMap::new(),
        pool: None,
        hidden: false,
    }
}

/// Checks that the store has the history and the columns that a view reads.
fn check_rows(stored: &Catalog, planned: &Catalog, plan: &ViewPlan) -> Result<()> {
    let events = plan.view.aggregates().and_then(|aggregates| planned.view_by_id(aggregates.events));
    let view = events.unwrap_or(&*plan.view);
    let versions: Vec<&ViewDefinition> = stored.views_in(view.history).collect();
    let refusal = |why: String| {
        let remedy = match view.derived() {
            Some(_) => phrase!(
                "try its query with {sql}, or apply it and run {refresh}";
                sql = Action::command_sql(),
                refresh = Action::refresh(&view.name)
            ),
            None => Phrase::from("apply that view and load its rows first"),
        };
        let text =
            phrase!("view `{}` cannot be previewed, because {why}; {remedy}", view.name; remedy = remedy);
        Error::from(Problem::invalid(text))
    };
    let query = |view: &ViewDefinition| view.derived().map(|derived| derived.sql.clone());
    if !versions.iter().any(|version| query(version) == query(view)) {
        return Err(refusal(match stored.view_versions(&view.project, &view.name).is_empty() {
            true => "it is new and has no rows yet".to_owned(),
            false => "it has no rows yet as it is defined here".to_owned(),
        }));
    }
    let is_read = |column: &str| match &plan.events {
        None => plan.features.column_with_name(column).is_some(),
        Some(events) => {
            let mut schemas = [events.columns()].into_iter().chain(events.id_columns());
            let copy = planned.view_with_rows(&plan.view);
            schemas.any(|schema| schema.column_with_name(column).is_some())
                || copy.is_some_and(|copy| copy.keys.iter().any(|key| key.name.as_str() == column))
        }
    };
    let is_stored = |column: &Name| {
        versions.iter().flat_map(|version| &version.features).any(|one| one.column == *column)
    };
    match view.features.iter().find(|feature| is_read(feature.column.as_str()) && !is_stored(&feature.column))
    {
        Some(feature) => Err(refusal(format!("its feature `{}` is new and has no values yet", feature.name))),
        None => Ok(()),
    }
}

/// Says if the values of a view do not show what the caller may expect.
fn doubt(node: &Node, stored: &Catalog, planned: &Catalog, view: &ViewDefinition) -> Option<Notice> {
    let newest = planned.view_versions(&view.project, &view.name).pop()?;
    let (code, message) = if newest.id != view.id && stored.view_by_id(newest.id).is_none() {
        let message = format!(
            "the service reads {view}, and not the changed view; pass the service with the definitions"
        );
        (NoticeCode::EarlierVersionRead, message)
    } else if node.rows().read().history(view.recorded_history()).is_none() {
        (
            NoticeCode::NoMatch,
            format!("the store has no rows for view {view}, so it has only zeros and nulls"),
        )
    } else {
        return None;
    };
    Some(Notice::new(code, message))
}
