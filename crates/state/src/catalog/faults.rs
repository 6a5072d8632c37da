//! The one table of what earlier revisions get wrong about views (`docs/reference/revisions.md`).
//!
//! A view is *affected* if a row finds something in it. Plans then give it the latest revision, `show` warns, and a new training set must
//! name its version. So a new property of a revision only needs a row here. One that changes expressions needs none, because the
//! [engine](super::ExpressionEngine) compares them, also for services.

use std::collections::BTreeSet;

use lineate_segment::versions::{RowOrder, has_late_changes, id_fields};
use lineate_types::{Aggregate, CountsFrom, Name, Past, Revision, ViewDefinition, Zone, prediction_log};

use super::{
    Reviewer, revised_queries,
    revisions::{computes_wrongly, expressions_of, has_other_steps},
    sources::rejects_of,
    watches::{RESULTS, holds_rows_of},
};

/// The most telling fault comes first, since a warning names only one.
static FAULTS: [Fault; 8] = [
    Fault { cure: Some(Revision::moves_corrected_events), effect: Effect::Lookups, find: moved_events },
    Fault { cure: Some(Revision::dates_late_changes), effect: Effect::Lookups, find: late_changes },
    Fault { cure: None, effect: Effect::Lookups, find: undated_corrections },
    Fault { cure: None, effect: Effect::Lookups, find: wrong_aggregates },
    Fault { cure: None, effect: Effect::Lookups, find: wrong_query },
    Fault { cure: Some(Revision::counts_live_rows_from_arrival), effect: Effect::Copy, find: late_rows },
    Fault { cure: Some(Revision::skips_deleted_events), effect: Effect::Lookups, find: deleted_events },
    Fault { cure: Some(Revision::refreshes_from_arrival), effect: Effect::Future, find: late_refreshes },
];

/// What curing a fault does. All but [`Self::Future`] need `--upgrade`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// Only what is stored later follows another rule.
    Future,
    /// The rows are copied into a new history, with other created times. Lookups stay as they are.
    Copy,
    /// A present lookup can get another value.
    Lookups,
}

/// A fault that a view has.
pub(super) struct Harm<'v> {
    pub(super) effect: Effect,
    pub(super) features: BTreeSet<&'v Name>,
    /// It follows "it has revision 7, ".
    pub(super) why: String,
    cure: Option<fn(Revision) -> bool>,
}

struct Fault {
    /// The property of the revisions that do not have it. `None` if several revisions have corrected parts of it, and `find` tells.
    cure: Option<fn(Revision) -> bool>,
    effect: Effect,
    find: for<'v> fn(Reviewer<'_>, &'v ViewDefinition) -> Option<WrongFeatures<'v>>,
}

struct WrongFeatures<'v> {
    names: BTreeSet<&'v Name>,
    why: String,
}

impl Harm<'_> {
    /// Whether a version with a later revision is without it.
    pub(super) fn is_cured_by(&self, revision: Revision) -> bool {
        self.cure.is_none_or(|has_cure| has_cure(revision))
    }
}

impl Reviewer<'_> {
    /// The faults of a view itself, without those of its inputs.
    pub(super) fn harms(self, view: &ViewDefinition) -> Vec<Harm<'_>> {
        // Held rows are ranked by the rules of the view that they wait for.
        if view.revision == Revision::LATEST || holds_rows_of(view).is_some() {
            return Vec::new();
        }
        let mut harms = Vec::new();
        for Fault { cure, effect, find } in &FAULTS {
            if cure.is_some_and(|has_cure| has_cure(view.revision) || !has_cure(self.compared_revision())) {
                continue;
            }
            if let Some(WrongFeatures { names, why }) = find(self, view) {
                harms.push(Harm { effect: *effect, features: names, why, cure: *cure });
            }
        }
        harms
    }
}

fn all_features(view: &ViewDefinition, why: impl Into<String>) -> WrongFeatures<'_> {
    WrongFeatures { names: view.features.iter().map(|feature| &feature.name).collect(), why: why.into() }
}

/// Whether the rows of a view are the store's own notes, which no model gets as features.
fn is_bookkeeping(view: &ViewDefinition) -> bool {
    let has_results = view.name.as_str() == RESULTS && view.entity.as_str() == "check_result";
    has_results || rejects_of(view).is_some() || prediction_log::service_column(view).is_some()
}

fn moved_events<'v>(reviewer: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    reviewer.catalog.counts_moved_events_twice(view).then(|| {
        all_features(
            view,
            format!("in which an event that is corrected to another {} counts for both", view.entity),
        )
    })
}

fn late_changes<'v>(reviewer: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    let events = view.aggregates().and_then(|aggregates| reviewer.catalog.view_by_id(aggregates.events));
    let why = "in which a pushed correction or deletion counts from the delay of its event, and so reaches earlier labels";
    has_late_changes(events.unwrap_or(view), reviewer.compared_revision()).then(|| all_features(view, why))
}

fn undated_corrections<'v>(reviewer: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    let has_other_order = RowOrder::of(view) != RowOrder::in_revision(view, reviewer.compared_revision());
    let why = "in which a correction without a created time loses to the row that it corrects";
    (view.computation.is_none() && has_other_order).then(|| all_features(view, why))
}

fn wrong_query<'v>(reviewer: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    Some(all_features(view, revised_queries::difference(reviewer.catalog, view.revision, view.derived()?)?))
}

fn late_rows<'v>(reviewer: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    if view.computation.is_some() || view.is_timeless() || is_bookkeeping(view) {
        return None;
    }
    // These two settings leave nothing to a default, so they mean the same in all revisions. But only a created time can keep the past.
    let has_chosen = reviewer.catalog.counts_from_of(view) == Some(CountsFrom::OwnTime)
        && reviewer
            .catalog
            .past_of(view)
            .is_some_and(|past| past == Past::Restate || view.created_time.is_some());
    (!has_chosen).then(|| all_features(view, "in which a row counts for labels from before it arrived"))
}

fn deleted_events<'v>(_: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    (id_fields(view).is_some() && !is_bookkeeping(view))
        .then(|| all_features(view, "in which deleting the latest event of a key hides its earlier ones"))
}

fn late_refreshes<'v>(_: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    view.derived()
        .map(|_| all_features(view, "in which a refresh can count for labels from before it was made"))
}

/// The aggregates with a corrected expression, with other steps, or with another order of their events.
fn wrong_aggregates<'v>(reviewer: Reviewer<'_>, view: &'v ViewDefinition) -> Option<WrongFeatures<'v>> {
    let aggregates = &view.aggregates()?.features;
    let mut corrected = reviewer.event_expressions(view);
    corrected.retain(|text, columns| reviewer.is_corrected(view.revision, text, columns));
    // A new version would follow the zone that the events have now.
    let newest_events = reviewer.catalog.every_view_in(view.recorded_history()).next_back();
    let zone = newest_events.map_or(Zone::UTC, Zone::of);

    // The values of each list order the events of all lists.
    let is_list = |aggregate: &Aggregate| aggregate.function.is_last_k();
    let mut listed = aggregates.iter().filter(|it| is_list(it)).filter_map(|it| it.value.as_ref());
    let has_other_order = !view.revision.breaks_ties_by_value()
        || listed.any(|value| corrected.contains_key(value.text.as_str()));
    let is_wrong = |aggregate: &Aggregate| {
        (has_other_order && is_list(aggregate))
            || has_other_steps(aggregate, zone)
            || expressions_of(aggregate).any(|expression| corrected.contains_key(expression.text.as_str()))
    };
    let wrong = view.features.iter().zip(aggregates).filter(|(_, aggregate)| is_wrong(aggregate));
    let names: BTreeSet<&Name> = wrong.map(|(feature, _)| &feature.name).collect();
    if names.is_empty() {
        return None;
    }

    let rare_cases = |name: &Name| {
        let aggregate = view.aggregate(name.as_str()).filter(|found| !has_other_steps(found, zone))?;
        let mut cases = expressions_of(aggregate).filter_map(|expression| {
            let text = expression.text.as_str();
            Some(reviewer.differs_only(view.revision, text, corrected.get(text)?))
        });
        let first = cases.next()?;
        first.filter(|_| !is_list(aggregate) && cases.all(|other| other == first))
    };
    let about_steps = match aggregates.iter().any(|aggregate| has_other_steps(aggregate, zone)) {
        true if zone == Zone::UTC => " (its weeks begin on Thursday, not on Monday)",
        true => " (its days are those of UTC, not of the events' `time_zone`)",
        false => "",
    };
    let why = computes_wrongly(&names, rare_cases) + about_steps;
    Some(WrongFeatures { names, why })
}
