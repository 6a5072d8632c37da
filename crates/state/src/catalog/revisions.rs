//! Which revision a definition gets, and what a later revision could change about it (`docs/upgrading.md#revisions`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_segment::versions::{RowOrder, has_late_changes};
use lineate_types::{
    Action, Aggregate, DataType, EventExpression, EventIdentity, Name, Notice, NoticeCode, Revision,
    ServiceDefinition, ViewDefinition, WindowBounds, Zone, phrase,
};

use super::{
    Catalog, CheckExpression, CheckedExpression, lost_digits::is_about_lost_digits, on_demand,
    revised_queries, watches::holds_rows_of,
};
use crate::level::Level;

/// The most features or views that one warning names.
const NAMED: usize = 5;

/// Each revision, and the first level at which all nodes can read it. Its length forces a row for a new revision.
const REVISION_LEVELS: [(Revision, Level); Revision::LATEST.number() as usize] = [
    (Revision::FIRST, Level::FIRST),
    (Revision::SECOND, Level::REVISIONS),
    (Revision::THIRD, Level::REMAINING_ROWS),
    (Revision::FOURTH, Level::MIXED_NUMBERS),
    (Revision::FIFTH, Level::GOVERNANCE),
    (Revision::SIXTH, Level::SKEW),
    (Revision::SEVENTH, Level::KEPT_PAST),
    (Revision::EIGHTH, Level::V0_20),
];

/// How a request chooses the revisions of its definitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revising {
    /// The level of the store. It decides which columns a view gets that the store defines for itself.
    pub level: Level,
    /// The latest revision that all nodes can read.
    pub latest: Revision,
    /// Whether existing names get it, too.
    pub upgrade: bool,
}

/// What the catalog asks a query engine about an expression over some columns.
pub trait ExpressionEngine {
    /// Returns its type and inputs in a revision, or what is wrong with it.
    fn check(
        &self,
        revision: Revision,
        text: &str,
        columns: &[(String, DataType)],
    ) -> Result<CheckedExpression, String>;

    /// Whether the latest revision could compute other values than the first.
    fn is_corrected(&self, text: &str, columns: &[(String, DataType)]) -> bool;

    /// If these values only differ in rare cases, returns the cases: "for an overflow".
    fn differs_only(&self, _text: &str, _columns: &[(String, DataType)]) -> Option<&'static str> {
        None
    }

    /// The cases in which the latest revision could compute other values than one after the first, if there are any.
    fn difference_since(
        &self,
        _revision: Revision,
        _text: &str,
        _columns: &[(String, DataType)],
    ) -> Option<&'static str> {
        None
    }

    /// Whether the caller can make definitions of a later revision. If not, it is not told how the sixth dates corrections.
    fn knows_revisions(&self) -> bool {
        true
    }

    /// What is probably not meant as it is written.
    fn warnings(&self, text: &str, columns: &[(String, DataType)]) -> Vec<Notice>;
}

/// An engine that checks expressions alike in all revisions.
pub(super) struct OnlyCheck<'a> {
    pub(super) check: &'a CheckExpression<'a>,
    /// See [`ExpressionEngine::knows_revisions`].
    pub(super) knows_revisions: bool,
}

impl ExpressionEngine for OnlyCheck<'_> {
    fn knows_revisions(&self) -> bool {
        self.knows_revisions
    }

    fn check(
        &self,
        _: Revision,
        text: &str,
        columns: &[(String, DataType)],
    ) -> Result<CheckedExpression, String> {
        (self.check)(text, columns)
    }

    fn is_corrected(&self, _: &str, _: &[(String, DataType)]) -> bool {
        true
    }

    fn warnings(&self, _: &str, _: &[(String, DataType)]) -> Vec<Notice> {
        Vec::new()
    }
}

impl Revising {
    /// For a store whose level is unknown.
    pub(super) const AT_ANY_LEVEL: Self =
        Self { level: Level::FIRST, latest: Revision::FIRST, upgrade: false };

    /// For a store of some level.
    pub fn at(level: Level, upgrade: bool) -> Self {
        Self { level, latest: Self::latest_at(level), upgrade }
    }

    /// The latest revision that a store of some level accepts.
    pub fn latest_at(level: Level) -> Revision {
        let accepted = REVISION_LEVELS.into_iter().rfind(|(_, needed)| *needed <= level);
        accepted.map_or(Revision::FIRST, |(revision, _)| revision)
    }

    /// The level that a store needs for definitions of a revision.
    pub fn level_of(revision: Revision) -> Level {
        let row = REVISION_LEVELS.into_iter().find(|(listed, _)| *listed == revision);
        row.expect("invariant: the table has each revision that a definition can have").1
    }

    /// The revision of a new version, given that of the one before it.
    pub(super) fn after(self, predecessor: Option<Revision>) -> Revision {
        predecessor.filter(|_| !self.upgrade).unwrap_or(self.latest)
    }
}

/// Finds what may be wrong with the definitions of a catalog.
#[derive(Clone, Copy)]
pub struct Reviewer<'a> {
    /// The catalog, which has the views that the definitions read.
    pub catalog: &'a Catalog,
    /// The engine.
    pub engine: &'a dyn ExpressionEngine,
}

impl Reviewer<'_> {
    /// Warns if a correction could change the values of a view.
    pub fn outdated_view(self, view: &ViewDefinition) -> Option<Notice> {
        let corrected = self.corrected_in_view(view);
        let why = match (view.aggregates(), view.derived()) {
            (_, None) if corrected.is_empty() => return None,
            _ if corrected.is_empty() => {
                return self.outdated_inputs(
                    view.inputs().into_iter().filter_map(|input| self.catalog.view_by_id(input)),
                );
            }
            _ if self.catalog.counts_moved_events_twice(view) => {
                format!("in which an event that is corrected to another {} counts for both", view.entity)
            }
            _ if self.leaks_late_changes(view) => {
                "in which a pushed correction or deletion counts from the delay of its event, and so reaches earlier labels".to_owned()
            }
            (Some(_), _) => {
                let mut expressions = self.event_expressions(view);
                expressions.retain(|text, columns| self.is_corrected(view.revision, text, columns));
                let zone = self.zone_of_events(view);
                computes_wrongly(&corrected, |name| {
                    let aggregate = view.aggregate(name.as_str()).filter(|found| !has_other_steps(found, zone))?;
                    let mut cases = expressions_of(aggregate).filter_map(|expression| {
                        let text = expression.text.as_str();
                        Some(self.differs_only(view.revision, text, expressions.get(text)?))
                    });
                    let first = cases.next()?;
                    let is_ordered = aggregate.function.is_last_k();
                    first.filter(|_| !is_ordered && cases.all(|other| other == first))
                }) + self.about_steps(view)
            }
            (_, Some(derived)) => revised_queries::difference(self.catalog, view.revision, derived)?.to_owned(),
            _ => "in which a correction without a created time loses to the row that it corrects".to_owned(),
        };
        Some(outdated(view.revision, &why))
    }

    /// Warns if a correction could change the values of a service.
    pub fn outdated_service(self, service: &ServiceDefinition) -> Option<Notice> {
        match self.corrected_in_service(service) {
            corrected if corrected.is_empty() => {
                let own = self.catalog.views_of(service).filter(|view| view.project == service.project);
                self.outdated_inputs(own).or_else(|| self.outdated_share(service))
            }
            corrected => {
                let columns = on_demand::columns(self.catalog, service);
                let why = computes_wrongly(&corrected, |name| {
                    let feature =
                        service.on_demand_features().iter().find(|feature| feature.name == *name)?;
                    self.differs_only(service.revision, &feature.expression, &columns)
                });
                Some(outdated(service.revision, &why))
            }
        }
    }

    /// The features of a view that could have other values in the latest revision.
    pub fn corrected_in_view(self, view: &ViewDefinition) -> BTreeSet<&Name> {
        let names = view.features.iter().map(|feature| &feature.name);
        // Held rows are ranked by the rules of the view that they wait for.
        if view.revision == Revision::LATEST || holds_rows_of(view).is_some() {
            return BTreeSet::new();
        }
        if self.leaks_late_changes(view) {
            return names.collect();
        }
        let Some(aggregates) = view.aggregates() else {
            let is_corrected = match view.derived() {
                Some(derived) => revised_queries::difference(self.catalog, view.revision, derived).is_some(),
                None => RowOrder::of(view) != RowOrder::in_revision(view, self.compared_revision()),
            };
            return names.filter(|_| is_corrected).collect();
        };
        if self.catalog.counts_moved_events_twice(view) {
            return names.collect();
        }
        let mut corrected = self.event_expressions(view);
        corrected.retain(|text, columns| self.is_corrected(view.revision, text, columns));
        let is_list = |aggregate: &Aggregate| aggregate.function.is_last_k();
        // The values of each list order the events of all lists.
        let mut listed =
            aggregates.features.iter().filter(|it| is_list(it)).filter_map(|it| it.value.as_ref());
        let has_other_order = !view.revision.breaks_ties_by_value()
            || listed.any(|value| corrected.contains_key(value.text.as_str()));
        let zone = self.zone_of_events(view);
        let is_corrected = |aggregate: &Aggregate| {
            (has_other_order && is_list(aggregate))
                || has_other_steps(aggregate, zone)
                || expressions_of(aggregate)
                    .any(|expression| corrected.contains_key(expression.text.as_str()))
        };
        names
            .zip(&aggregates.features)
            .filter(|(_, aggregate)| is_corrected(aggregate))
            .map(|(name, _)| name)
            .collect()
    }

    /// The on-demand features of a service that could have other values in the latest revision.
    pub fn corrected_in_service(self, service: &ServiceDefinition) -> BTreeSet<&Name> {
        if service.revision == Revision::LATEST || service.on_demand.is_none() {
            return BTreeSet::new();
        }
        let columns = on_demand::columns(self.catalog, service);
        let features = service.on_demand_features().iter();
        features
            .filter(|feature| self.is_corrected(service.revision, &feature.expression, &columns))
            .map(|feature| &feature.name)
            .collect()
    }

    /// What a view probably does not mean as it is written.
    pub(super) fn doubts_about_view(self, view: &ViewDefinition) -> Vec<Notice> {
        let expressions = self.event_expressions(view);
        let mut doubts: Vec<Notice> =
            expressions.iter().flat_map(|(text, columns)| self.engine.warnings(text, columns)).collect();
        if !doubts.iter().any(is_about_lost_digits) {
            doubts.extend(self.lost_digits_of_windows(view));
        }
        let aggregates = view.aggregates().into_iter().flat_map(|aggregates| &aggregates.features);
        let counts = aggregates.filter(|aggregate| aggregate.function.as_str() == "count");
        let counted = counts.filter_map(|count| count.value.as_ref());
        let conditions: BTreeSet<&String> =
            counted.filter(|value| value.data_type == DataType::Bool).map(|value| &value.text).collect();
        doubts.extend(conditions.into_iter().map(|text| {
            Notice::new(NoticeCode::SqlPitfall, format!("a count of `{text}` includes false; to count where it is true, make it the `where` of a count of all events"))
        }));
        let Some(sql) = view.derived().map(|derived| derived.sql.to_lowercase()) else { return doubts };
        let words = sql.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_@".contains(letter));
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let histories: BTreeSet<&str> =
            words.iter().filter_map(|word| word.strip_suffix("__history")?.split('@').next()).collect();
        let adds_up_all_rows = ["sum(", "count(", "avg("].iter().any(|call| sql.contains(*call))
            && !sql.contains("__commit_time");
        for input in view.inputs().into_iter().filter_map(|input| self.catalog.view_by_id(input)) {
            let name = &input.name;
            if matches!(input.identity, Some(EventIdentity::Columns(_))) && histories.contains(name.as_str())
            {
                doubts.push(Notice::new(NoticeCode::SqlPitfall, format!(
                    "`{name}__history` also has duplicate, corrected and deleted events; `{name}__events` has each event once"
                )));
            }
            if input.identity.is_none() && adds_up_all_rows && histories.contains(name.as_str()) {
                doubts.push(Notice::new(NoticeCode::SqlPitfall, format!(
                    "a sum or count over `{name}__history` takes a row twice if it was corrected, backfilled or written again; \
                     `{name}__events` has one row for each key and event time"
                )));
            }
        }
        doubts
    }

    /// What a service probably does not mean as it is written.
    pub(super) fn doubts_about_service(self, service: &ServiceDefinition) -> Vec<Notice> {
        let Some(on_demand) = &service.on_demand else { return Vec::new() };
        let columns = on_demand::columns(self.catalog, service);
        let mut doubts = Vec::new();
        let lost_digits = self.lost_digits_of_service(service, &columns);
        for (feature, lost) in on_demand.features.iter().zip(lost_digits) {
            let mut warnings = self.engine.warnings(&feature.expression, &columns);
            if !warnings.iter().any(is_about_lost_digits) {
                warnings.extend(lost);
            }
            doubts.extend(warnings.into_iter().map(|warning| warning.after(&format!("{}: ", feature.name))));
        }
        doubts
    }

    /// The zone that the steps of a new version of some aggregates would follow.
    fn zone_of_events(self, view: &ViewDefinition) -> Zone {
        self.catalog.every_view_in(view.recorded_history()).next_back().map_or(Zone::UTC, Zone::of)
    }

    /// What the latest revision changes about the steps of a view, as the end of a warning. Empty if it changes nothing.
    fn about_steps(self, view: &ViewDefinition) -> &'static str {
        let zone = self.zone_of_events(view);
        let mut aggregates = view.aggregates().into_iter().flat_map(|aggregates| &aggregates.features);
        match aggregates.any(|aggregate| has_other_steps(aggregate, zone)) {
            true if zone == Zone::UTC => " (its weeks begin on Thursday, not on Monday)",
            true => " (its days are those of UTC, not of the events' `time_zone`)",
            false => "",
        }
    }

    /// Whether the latest revision would hide some of the rows that a view reads until their commit, and its own does not.
    fn leaks_late_changes(self, view: &ViewDefinition) -> bool {
        let events = view.aggregates().and_then(|aggregates| self.catalog.view_by_id(aggregates.events));
        !view.revision.dates_late_changes()
            && has_late_changes(events.unwrap_or(view), self.compared_revision())
    }

    /// The revision whose rules for corrections a view is compared with.
    fn compared_revision(self) -> Revision {
        if self.engine.knows_revisions() { Revision::LATEST } else { Revision::FIFTH }
    }

    /// Whether the latest revision could compute other values than an earlier one.
    fn is_corrected(self, revision: Revision, text: &str, columns: &[(String, DataType)]) -> bool {
        match revision.corrects_sql() {
            true => self.differs_only(revision, text, columns).is_some(),
            false => self.engine.is_corrected(text, columns),
        }
    }

    /// The rare cases in which they differ, if there are no others.
    fn differs_only(
        self,
        revision: Revision,
        text: &str,
        columns: &[(String, DataType)],
    ) -> Option<&'static str> {
        match revision.corrects_sql() {
            true => self.engine.difference_since(revision, text, columns),
            false => self.engine.differs_only(text, columns),
        }
    }

    /// Warns of a shared view without naming its inputs, which are private.
    fn outdated_share(self, service: &ServiceDefinition) -> Option<Notice> {
        let mut shared = self.catalog.foreign_views(service).into_iter();
        let view = shared.find(|view| self.outdated_inputs(std::iter::once(*view)).is_some())?;
        let owner = &view.project;
        Some(Notice::new(
            NoticeCode::Outdated,
            phrase!(
                "it reads {owner}/{view}, whose values can be wrong; apply it again after project `{owner}` has run {apply_upgrade}";
                apply_upgrade = Action::apply_upgrade()
            ),
        ))
    }

    fn outdated_inputs<'v>(self, inputs: impl Iterator<Item = &'v ViewDefinition>) -> Option<Notice> {
        let mut unvisited: Vec<&ViewDefinition> = inputs.collect();
        let (mut seen, mut outdated) = (BTreeSet::new(), BTreeMap::<u32, BTreeSet<String>>::new());
        while let Some(view) = unvisited.pop() {
            if !seen.insert(view.id) {
                continue;
            }
            if !self.corrected_in_view(view).is_empty() {
                outdated.entry(view.revision.number()).or_default().insert(view.to_string());
            }
            // Aggregates do not depend on the revision of their events.
            let queried = view.derived().into_iter().flat_map(|derived| &derived.inputs);
            unvisited.extend(queried.filter_map(|input| self.catalog.view_by_id(input.view)));
        }
        let outdated: Vec<String> = outdated
            .iter()
            .map(|(revision, views)| format!("{} of revision {revision}", listed(views)))
            .collect();
        (!outdated.is_empty()).then(|| {
            Notice::new(
                NoticeCode::Outdated,
                phrase!(
                    "it reads {}, whose values can be wrong; {apply_upgrade} makes corrected versions",
                    outdated.join(" and ");
                    apply_upgrade = Action::apply_upgrade()
                ),
            )
        })
    }

    /// The distinct expressions of a view of aggregates, each with its columns.
    pub(super) fn event_expressions(self, view: &ViewDefinition) -> BTreeMap<&str, Vec<(String, DataType)>> {
        let mut found = BTreeMap::new();
        let Some(aggregates) = view.aggregates() else { return found };
        let Some(events) = self.catalog.view_by_id(aggregates.events) else { return found };
        let column = |name: &Name| Some((name.to_string(), events.stored_column(name.as_str())?.1));
        for EventExpression { text, inputs, .. } in aggregates.features.iter().flat_map(expressions_of) {
            found.entry(text.as_str()).or_insert_with(|| inputs.iter().filter_map(column).collect());
        }
        found
    }
}

/// The order in which a reader of some revision puts the rows of a view, and whether it hides late changes until their commit. The later
/// of their two revisions decides.
pub(super) fn row_rules(view: &ViewDefinition, reader: Revision) -> (RowOrder, bool) {
    let revision = view.revision.combined_with(reader);
    (RowOrder::in_revision(view, revision), has_late_changes(view, revision))
}

/// Whether the latest revision would give an aggregate other steps, if its events have some zone.
pub(super) fn has_other_steps(aggregate: &Aggregate, zone: Zone) -> bool {
    aggregate.step.and_then(|step| WindowBounds::zone_of_step(step, zone)) != aggregate.step_zone
}

/// The line of a plan for a revision that changes.
pub(super) fn difference(old: Revision, new: Revision) -> Option<String> {
    (old != new).then(|| format!("revision: {old} -> {new}"))
}

/// The expressions of an aggregate, unless they are plain columns.
fn expressions_of(aggregate: &Aggregate) -> impl Iterator<Item = &EventExpression> {
    aggregate.expressions().filter(|expression| Name::new(expression.text.as_str()).is_err())
}

/// Names features, each with the rare cases in which it is wrong, if there are no others.
fn computes_wrongly(features: &BTreeSet<&Name>, only: impl Fn(&Name) -> Option<&'static str>) -> String {
    let described = features.iter().copied().enumerate().map(|(place, name)| {
        match (place < NAMED).then(|| only(name)).flatten() {
            Some(cases) => format!("{name} (only {cases})"),
            None => name.to_string(),
        }
    });
    format!("which can compute {} wrongly", listed(&described.collect::<BTreeSet<String>>()))
}

fn outdated(revision: Revision, why: &str) -> Notice {
    Notice::new(
        NoticeCode::Outdated,
        phrase!(
            "it has revision {revision}, {why}; {apply_upgrade} makes a corrected version (docs/upgrading.md#revisions)";
            apply_upgrade = Action::apply_upgrade()
        ),
    )
}

fn listed(names: &BTreeSet<impl ToString>) -> String {
    let named = names.iter().take(NAMED).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
