//! Plans a derived view, from the plan of its query.

use std::collections::BTreeSet;

use lineate_types::{
    Action, Computation, DataType, Derived, DerivedInput, DurationUs, EntityDefinition, Feature, Name,
    NodeKind, Phrase, Schedule, TimestampUs, VersionedName, ViewDefinition, limits, phrase,
};

use super::{
    ChangeKind, Planner, check_limit, doubt,
    queries::cycle,
    summary,
    view::duration,
    view_change::{differences, surprising_ttl},
};
use crate::{
    Error,
    catalog::{
        authored::{self, QueryColumn, QueryPlan},
        retention, revisions,
    },
};

/// The column that says when a row became known.
const CREATED_TIME: &str = "created_time";
/// The shortest period. Each refresh is a query, a load and a record.
const SHORTEST_PERIOD: DurationUs = DurationUs(60_000_000);
/// Pairs of a column and one that it depends on. So many fit into a record, with the longest names.
const COLUMN_LINKS: usize = 32_768;

impl Planner<'_> {
    pub(super) fn derived(&mut self, authored: &authored::View, sql: &str) -> Result<(), Error> {
        let view = self.resolve_derived(authored, sql)?;
        self.note(NodeKind::View, &authored.name, &authored.owner, &authored.description, &authored.tags);
        let versions = self.catalog.view_versions(&view.project, &view.name);
        let Some(present) = versions.last().copied() else {
            let inputs = self.input_names(&view);
            let summary = format!("{}, from {inputs}", summary(&view));
            self.add_derived(ChangeKind::New, view, vec![summary], Vec::new());
            return Ok(());
        };
        if self.is_unchanged(present, &view) {
            self.push_change(ChangeKind::Unchanged, "view", present.to_string(), vec![], vec![]);
            return Ok(());
        }
        let (details, mut breaks) = (self.derived_differences(present, &view), self.users_of(present));
        let view = match versions.iter().rfind(|earlier| self.has_same_rows(earlier, &view)) {
            Some(earlier) => {
                if earlier.history != present.history {
                    breaks.insert(0, phrase!("{view} has the rows of {earlier} again"));
                }
                ViewDefinition { history: earlier.history, ..view }
            }
            None => view,
        };
        breaks.extend(retention::delayed_by(&self.catalog, &view));
        self.add_derived(ChangeKind::Changed, view, details, breaks);
        Ok(())
    }

    fn resolve_derived(&self, authored: &authored::View, sql: &str) -> Result<ViewDefinition, Error> {
        let entity = self.entity_of(authored)?;
        let ttl = duration("ttl", authored.ttl.as_deref())?;
        let kept_for = duration("retention", authored.retention.as_deref())?;
        retention::check(kept_for, ttl)?;
        let schedule =
            authored.refresh.as_ref().map(schedule).transpose().map_err(|why| why.within("refresh"))?;
        let plan = authored.query_plan.as_ref().ok_or_else(|| {
            Error::Invalid("sql: no query engine has planned it; apply it with `lineate apply`".into())
        })?;
        let created_time = Name::new(CREATED_TIME).expect("invariant: lower-case letters and `_` are a name");
        let event_time = authored.event_time_column();
        let features = features(entity, plan, [&event_time, &created_time]);
        let features = features.map_err(|why| why.within("sql"))?;
        let inputs = self.resolve_inputs(&authored.name, plan).map_err(|why| why.within("sql"))?;
        Ok(ViewDefinition {
            id: self.catalog.next_view(),
            history: self.catalog.next_history(),
            project: self.project.clone(),
            name: authored.name.clone(),
            version: self.catalog.versions_of_view(&self.project, &authored.name).len() as u32 + 1,
            entity: entity.name.clone(),
            keys: entity.keys.clone(),
            event_time,
            created_time: Some(created_time),
            ttl,
            naive_times_are_utc: false,
            sources: None,
            features,
            retention: kept_for,
            identity: None,
            computation: Some(Computation::Derived(Derived { sql: sql.to_owned(), inputs, schedule })),
            files: None,
            revision: self.revision_of(&authored.name),
        })
    }

    /// Finds the view versions that a query was planned with.
    fn resolve_inputs(&self, name: &Name, plan: &QueryPlan) -> Result<Vec<DerivedInput>, Error> {
        let links = plan.columns.iter().map(|column| column.sources.len()).sum();
        check_limit("dependencies between columns", links, COLUMN_LINKS)?;
        let mut inputs = Vec::with_capacity(plan.inputs.len());
        for (position, seen) in plan.inputs.iter().enumerate() {
            let wanted = VersionedName { name: seen.name.clone(), version: Some(seen.version) };
            let is_same = |input: &&ViewDefinition| {
                (&input.keys, &input.event_time, &input.created_time, &input.features)
                    == (&seen.keys, &seen.event_time, &seen.created_time, &seen.features)
            };
            let input = self.catalog.view(&self.project, &wanted).ok().filter(is_same).ok_or_else(|| {
                Error::Conflict(format!(
                    "{seen} was changed while the query was planned; apply the file again"
                ))
            })?;
            self.catalog.check_has_rows(input)?;
            if self.catalog.with_inputs(input).iter().any(|read| read.name == *name) {
                return Err(cycle(&format!("{name} -> {} -> {name}", input.name)));
            }
            inputs.push((wanted, DerivedInput { view: input.id, columns: links_to(plan, position) }));
        }
        inputs.sort_by(|(left, _), (right, _)| left.cmp(right));
        Ok(inputs.into_iter().map(|(_, input)| input).collect())
    }

    /// Whether each refresh of one version has the result that a refresh of the other one would have had.
    fn has_same_rows(&self, old: &ViewDefinition, new: &ViewDefinition) -> bool {
        let Some((was, is)) = old.derived().zip(new.derived()) else { return false };
        let old_revision = old.revision;
        let new_revision = new.revision;
        let reads_events = is.sql.to_lowercase().contains("__events");
        // Otherwise a new schedule or feature of an input would empty all views that read it.
        let reads_the_same = |(was, is): (&DerivedInput, &DerivedInput)| {
            let views = self.catalog.view_by_id(was.view).zip(self.catalog.view_by_id(is.view));
            was.columns == is.columns
                && views.is_some_and(|(old, new)| {
                    let has_same_order = old.derived().is_some()
                        || revisions::row_rules(old, old_revision) == revisions::row_rules(new, new_revision);
                    // An upgrade copies the rows that the stored refreshes have read.
                    let is_upgraded = old.revision != new.revision
                        && self.catalog.continues(old.history, new.history)
                        && old.known_when() == new.known_when();
                    ((old.history == new.history && has_same_order) || is_upgraded)
                        && old.ttl == new.ttl
                        && (old.identity == new.identity || !reads_events)
                        && old.features.iter().all(|feature| new.features.contains(feature))
                })
        };
        (&was.sql, &old.entity, &old.keys, &old.features) == (&is.sql, &new.entity, &new.keys, &new.features)
            && (old.revision == new.revision || self.reviewer().corrected_in_view(old).is_empty())
            && was.inputs.len() == is.inputs.len()
            && was.inputs.iter().zip(&is.inputs).all(reads_the_same)
    }

    /// What differs between two versions, a line each.
    fn derived_differences(&self, old: &ViewDefinition, new: &ViewDefinition) -> Vec<String> {
        let mut lines = Vec::new();
        if old.derived().map(|derived| &derived.sql) != new.derived().map(|derived| &derived.sql) {
            lines.push("another query".to_owned());
        }
        let when = |view| schedule_of(view).map_or_else(|| "none".into(), |schedule| schedule.to_string());
        let pairs =
            [("inputs", self.input_names(old), self.input_names(new)), ("refresh", when(old), when(new))];
        let changed = pairs.into_iter().filter(|(_, was, is)| was != is);
        lines.extend(changed.map(|(what, was, is)| format!("{what}: {was} -> {is}")));
        if (&old.entity, old.ttl, old.retention, &old.features, old.revision)
            != (&new.entity, new.ttl, new.retention, &new.features, new.revision)
        {
            lines.extend(differences(old, new));
        }
        lines
    }

    fn input_names(&self, view: &ViewDefinition) -> String {
        let inputs = view.inputs().into_iter().filter_map(|input| self.catalog.view_by_id(input));
        let names: Vec<String> = inputs.map(ToString::to_string).collect();
        if names.is_empty() { "no other view".into() } else { names.join(", ") }
    }

    fn add_derived(
        &mut self,
        kind: ChangeKind,
        view: ViewDefinition,
        mut details: Vec<String>,
        mut breaks: Vec<Phrase>,
    ) {
        details.extend(view.ttl.and_then(surprising_ttl));
        // A version that returns to earlier rows shares their history.
        let versions = self.catalog.view_versions(&view.project, &view.name);
        let is_empty = versions.iter().all(|earlier| earlier.history != view.history);
        if is_empty {
            breaks.insert(0, starts_empty(&view));
        }
        self.push_change(kind, "view", view.to_string(), details, breaks);
        if is_empty && let Some(change) = self.changes.last_mut() {
            change.lacks_rows = true;
            change.next_step = Some(Action::refresh(&view.name));
        }

        if let Some((ttl, schedule)) = view.ttl.zip(schedule_of(&view))
            && ttl <= schedule.every
        {
            self.warn([doubt(format!(
                "rows expire after {ttl}, before the next refresh is done; choose a `ttl` of more than {}",
                schedule.every
            ))]);
        }
        self.insert_view(view);
    }
}

fn schedule_of(view: &ViewDefinition) -> Option<Schedule> {
    view.derived()?.schedule
}

fn starts_empty(view: &ViewDefinition) -> Phrase {
    let by_server = schedule_of(view).map(|schedule| format!(", as a server does {schedule}"));
    phrase!(
        "{view} starts empty: {refresh} computes its rows{}",
        by_server.unwrap_or_default();
        refresh = Action::refresh(&view.name)
    )
}

fn schedule(refresh: &authored::Refresh) -> Result<Schedule, Error> {
    let every = duration("every", Some(&refresh.every))?.filter(|every| *every >= SHORTEST_PERIOD);
    let every = every.ok_or_else(|| {
        Error::Invalid(format!(
            "every: a period lasts at least {SHORTEST_PERIOD}; for features that follow each event, use `aggregates`"
        ))
    })?;
    let time = |field: &str, text: &str| {
        let time = text.parse::<TimestampUs>().or_else(|_| format!("{text}T00:00:00Z").parse());
        time.map_err(|_| {
            Error::Invalid(format!(
                "{field}: `{text}` is not a time; write 2026-01-31 or 2026-01-31T04:00:00Z"
            ))
        })
    };
    let since = refresh.since.as_deref().map(|text| time("since", text)).transpose()?;
    let until = refresh.until.as_deref().map(|text| time("until", text)).transpose()?;
    if until.is_some() && (since.is_none() || since > until) {
        return Err(Error::Invalid(
            "until: a schedule with an end needs a `since` that is not after it".into(),
        ));
    }
    Ok(Schedule { every, since, until })
}

/// Checks that a query returns the keys of an entity. Returns its other columns. `times` are the columns that the store adds.
fn features(entity: &EntityDefinition, plan: &QueryPlan, times: [&Name; 2]) -> Result<Vec<Feature>, Error> {
    let columns = plan.columns.iter().map(feature).collect::<Result<Vec<Feature>, Error>>()?;
    let mut seen = BTreeSet::new();
    for Feature { name, .. } in &columns {
        if times.contains(&name) {
            return Err(Error::Invalid(format!(
                "the store sets the column `{name}` at each refresh; leave it out, or rename it with `AS`"
            )));
        }
        if !seen.insert(name) {
            return Err(Error::Invalid(format!("it returns `{name}` twice; rename one of them with `AS`")));
        }
    }
    for key in &entity.keys {
        let (name, wanted) = (&key.name, key.key_type.data_type());
        let found = columns.iter().find(|column| column.name == *name).ok_or_else(|| {
            Error::Invalid(format!(
                "it does not return `{name}`, which is a key of entity `{}`; select it, or name a column `AS {name}`",
                entity.name
            ))
        })?;
        let is_integer =
            |data_type: &DataType| matches!(data_type, DataType::Int32 | DataType::Int64 | DataType::UInt64);
        if found.data_type != wanted && !(is_integer(&found.data_type) && is_integer(&wanted)) {
            return Err(Error::Invalid(format!(
                "`{name}` has type {}, but {wanted} as a key of entity `{}`; use CAST",
                found.data_type, entity.name
            )));
        }
    }
    let is_feature = |column: &Feature| entity.keys.iter().all(|key| key.name != column.name);
    let features: Vec<Feature> = columns.into_iter().filter(is_feature).collect();
    check_limit("features", features.len(), limits::FEATURES_PER_VIEW)?;
    match features.is_empty() {
        true => Err(Error::Invalid("it returns only keys; select at least one feature".into())),
        false => Ok(features),
    }
}

fn feature(column: &QueryColumn) -> Result<Feature, Error> {
    let name = Name::new(column.name.as_str())
        .map_err(|cause| Error::Invalid(format!("column {cause}; name it with `AS`")))?;
    let unsupported = |found: &str| {
        let remedy = if found.starts_with("Interval") {
            "take its seconds with `extract(epoch FROM …)`"
        } else {
            "use CAST"
        };
        Error::Invalid(format!("`{name}` has type {found}, which no feature can have; {remedy}"))
    };
    let found = column.data_type.as_ref().map_err(|found| unsupported(found))?.to_string();
    // As for a written type, this checks its limits.
    let data_type = found.parse().map_err(|_| unsupported(&found))?;
    Ok(Feature::new(name, data_type))
}

/// The columns of a result, each with those of one input that it depends on.
fn links_to(plan: &QueryPlan, input: usize) -> BTreeSet<(Name, String)> {
    let mut links = BTreeSet::new();
    for column in &plan.columns {
        let Ok(name) = Name::new(column.name.as_str()) else { continue };
        let sources = column.sources.iter().filter(|(position, _)| *position == input);
        links.extend(sources.map(|(_, source)| (name.clone(), source.clone())));
    }
    links
}
