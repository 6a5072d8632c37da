//! Which revision a definition gets, and what a later revision could change about it (`docs/upgrading.md#revisions`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_segment::versions::{RowOrder, has_late_changes};
use lineate_types::{
    Action, Aggregate, DataType, EventExpression, EventIdentity, Name, Notice, NoticeCode, Revision,
    ServiceDefinition, ViewDefinition, WindowBounds, Zone, phrase,
};

use super::{
    Catalog, CheckExpression, CheckedExpression, faults::Effect, lost_digits::is_about_lost_digits, on_demand,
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
    /// Whether the caller has agreed to upgrades that copy a history or change a present lookup.
    pub upgrade: bool,
    /// Whether a version with a new history is used at once, without the rows of the version before it.
    pub starts_empty: bool,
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

    /// Whether the caller can make definitions of a later revision. If not, it is not told what the sixth and later ones cure.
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
        Self { level: Level::FIRST, latest: Revision::FIRST, upgrade: false, starts_empty: true };

    /// For a store of some level.
    pub fn at(level: Level, upgrade: bool) -> Self {
        Self { level, latest: Self::latest_at(level), upgrade, starts_empty: false }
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

    /// The revision of a new version, given that of the one before it. While a cluster has nodes of the previous release, definitions
    /// keep theirs, so that each is upgraded only once.
    pub(super) fn after(self, predecessor: Option<Revision>) -> Revision {
        predecessor.filter(|_| !self.upgrade && self.latest != Revision::LATEST).unwrap_or(self.latest)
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
    /// Warns if a view or one of its inputs is affected by a fault of its revision.
    pub fn outdated_view(self, view: &ViewDefinition) -> Option<Notice> {
        match self.harms(view).first() {
            Some(harm) => Some(outdated(view.revision, &harm.why)),
            None => self.outdated_inputs(std::iter::once(view)),
        }
    }

    /// Warns if a service, or a view that it reads, is affected by a fault of its revision.
    pub fn outdated_service(self, service: &ServiceDefinition) -> Option<Notice> {
        if let Some(why) = self.fault_of_service(service) {
            return Some(outdated(service.revision, &why));
        }
        let own = self.catalog.views_of(service).filter(|view| view.project == service.project);
        self.outdated_inputs(own).or_else(|| self.outdated_share(service))
    }

    /// What the revision of a service gets wrong about its on-demand features. It follows "it has revision 7, ".
    pub(super) fn fault_of_service(self, service: &ServiceDefinition) -> Option<String> {
        let corrected = self.corrected_in_service(service);
        if corrected.is_empty() {
            return None;
        }
        let columns = on_demand::columns(self.catalog, service);
        Some(computes_wrongly(&corrected, |name| {
            let feature = service.on_demand_features().iter().find(|feature| feature.name == *name)?;
            self.differs_only(service.revision, &feature.expression, &columns)
        }))
    }

    /// The features of a view for which a lookup could get other values in the latest revision.
    pub fn corrected_in_view(self, view: &ViewDefinition) -> BTreeSet<&Name> {
        let of_lookups = self.harms(view).into_iter().filter(|harm| harm.effect == Effect::Lookups);
        of_lookups.flat_map(|harm| harm.features).collect()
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

    /// The revision whose rules for corrections a view is compared with.
    pub(super) fn compared_revision(self) -> Revision {
        if self.engine.knows_revisions() { Revision::LATEST } else { Revision::FIFTH }
    }

    /// Whether the latest revision could compute other values than an earlier one.
    pub(super) fn is_corrected(self, revision: Revision, text: &str, columns: &[(String, DataType)]) -> bool {
        match revision.corrects_sql() {
            true => self.differs_only(revision, text, columns).is_some(),
            false => self.engine.is_corrected(text, columns),
        }
    }

    /// The rare cases in which they differ, if there are no others.
    pub(super) fn differs_only(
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
            // Aggregates read their events by their own revision, but with the times that the events were given.
            let events = view.aggregates().and_then(|aggregates| self.catalog.view_by_id(aggregates.events));
            let misdated =
                events.filter(|events| self.harms(events).iter().any(|harm| harm.effect == Effect::Copy));
            for affected in Some(view).filter(|view| !self.harms(view).is_empty()).into_iter().chain(misdated)
            {
                outdated.entry(affected.revision.number()).or_default().insert(affected.to_string());
            }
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
pub(super) fn expressions_of(aggregate: &Aggregate) -> impl Iterator<Item = &EventExpression> {
    aggregate.expressions().filter(|expression| Name::new(expression.text.as_str()).is_err())
}

/// Names features, each with the rare cases in which it is wrong, if there are no others.
pub(super) fn computes_wrongly(
    features: &BTreeSet<&Name>,
    only: impl Fn(&Name) -> Option<&'static str>,
) -> String {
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
