//! How long rows are kept, and what a plan changes about that.
//!
//! The retention of the newest version of a view applies to its history. But rows are never removed while a service can still
//! return them. So a shorter retention only changes answers about the past (`docs/design/storage.md#retention`).

use std::collections::BTreeMap;

use lineate_types::{
    Action, DurationUs, HistoryId, Name, Phrase, ServiceDefinition, VersionedName, ViewDefinition, phrase,
};

use super::{Catalog, ChangedAnswers};
use crate::Error;

/// A view whose rows are kept for a shorter time once a plan is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShorterRetention {
    /// The name of the view.
    pub view: Name,
    /// Its history.
    pub history: HistoryId,
    /// How long rows are kept after their event time.
    pub kept_for: DurationUs,
}

impl Catalog {
    /// How long the rows of a history are kept after their event time: as long as the newest version of the view says, and as long
    /// as a service of its project can return them. `None` means forever.
    pub fn kept_for(&self, history: HistoryId) -> Option<DurationUs> {
        // A copy of events keeps what its original keeps.
        let history = self.copy_in(history).map_or(history, ViewDefinition::recorded_history);
        let mut kept_for = self.views_in(history).max_by_key(|view| view.version)?.retention?;
        let is_served = |view: &&ViewDefinition| {
            self.live_readers([*view]).iter().any(|service| service.project == view.project)
        };
        for view in self.recorded_in(history).filter(is_served) {
            kept_for = kept_for.max(view.reach()?);
        }
        Some(kept_for)
    }

    /// The view versions that a service reads; some of them more than once.
    pub(super) fn views_of(&self, service: &ServiceDefinition) -> impl Iterator<Item = &ViewDefinition> {
        service.features.iter().filter_map(move |feature| self.view_by_id(feature.view))
    }
}

/// Checks that rows are kept as long as they can be returned.
pub(super) fn check(retention: Option<DurationUs>, ttl: Option<DurationUs>) -> Result<(), Error> {
    match (retention, ttl) {
        (Some(retention), None) => Err(Error::Invalid(format!(
            "retention: rows count for ever, so they cannot be removed after {retention}; add a `ttl` of at most {retention}"
        ))),
        (Some(retention), Some(ttl)) if retention < ttl => Err(Error::Invalid(format!(
            "retention: rows count for {ttl}, so they cannot be removed after {retention}; keep them for at least {ttl}"
        ))),
        _ => Ok(()),
    }
}

/// If rows are kept longer than a new version of a view says, says why. Such a version is not refused, because a view without a
/// `ttl` could then only get a retention in three steps: add a `ttl`, retire the services of the old version, and add the retention.
pub(super) fn delayed_by(catalog: &Catalog, view: &ViewDefinition) -> Option<Phrase> {
    let retention = view.retention?;
    let needs_longer = |read: &&ViewDefinition| {
        read.recorded_history() == view.history && read.reach().is_none_or(|reach| reach > retention)
    };
    catalog.live_readers(catalog.recorded_in(view.history)).into_iter().find_map(|service| {
        let read =
            catalog.views_of(service).find(needs_longer).filter(|_| service.project == view.project)?;
        let ttl = read.reach().map_or_else(|| "for ever".to_owned(), |ttl| format!("for {ttl}"));
        Some(phrase!(
            "rows are kept {ttl} while service {service} reads {read}; {retire} ends that";
            retire = Action::retire(format!("service:{service}"))
        ))
    })
}

/// The histories whose rows are kept for a shorter time, because of these new versions of views.
pub(super) fn shorter(
    before: &Catalog,
    after: &Catalog,
    changed: &[ViewDefinition],
) -> Vec<ShorterRetention> {
    let known = before.histories();
    let shorter = changed.iter().filter(|view| known.contains(&view.history)).filter_map(|view| {
        let kept_for = after.kept_for(view.history)?;
        let is_shorter = before.kept_for(view.history).is_none_or(|earlier| kept_for < earlier);
        is_shorter.then(|| ShorterRetention { view: view.name.clone(), history: view.history, kept_for })
    });
    shorter.collect()
}

/// Adds what callers of a service notice if rows of a history are removed. This affects all versions of a service. The newest one
/// stands for them, unless only earlier ones read the rows through a derived view.
pub(super) fn add_changed_answers(
    before: &Catalog,
    after: &Catalog,
    shorter: &[ShorterRetention],
    changed: &mut Vec<ChangedAnswers>,
) {
    let mut positions =
        changed.iter().enumerate().map(|(position, known)| (known.from.clone(), position)).collect();
    shorter.iter().for_each(|shorter| add_readers(before, after, shorter, changed, &mut positions));
}

/// Adds the services of one history. `positions` finds those in `changed` by their present version.
fn add_readers(
    before: &Catalog,
    after: &Catalog,
    shorter: &ShorterRetention,
    changed: &mut Vec<ChangedAnswers>,
    positions: &mut BTreeMap<String, usize>,
) {
    let ShorterRetention { view, history, kept_for } = shorter;
    let queries = |read: &&ViewDefinition| {
        read.derived().is_some()
            && read.history != *history
            && before.with_inputs(read).iter().any(|input| input.history == *history)
    };
    let is_derived = |service: &ServiceDefinition| before.views_of(service).any(|read| queries(&read));
    for service in before.live_readers(before.with_dependents(before.recorded_in(*history))) {
        let newer = before.newest_live(service).filter(|other| other.version != service.version);
        let is_refused = before.check_shares(service).is_ok() && after.check_shares(service).is_err();
        if !is_refused && newer.is_some_and(|newer| is_derived(newer) || !is_derived(service)) {
            continue;
        }
        let lacking = match before.views_of(service).find(queries) {
            Some(derived) => format!("later refreshes of {derived}"),
            None => "answers about earlier times".to_owned(),
        };
        let effect =
            if is_refused { "it no longer answers".to_owned() } else { format!("{lacking} lack them") };
        let difference = format!("rows of {view} older than {kept_for} are removed, so {effect}");
        let owner =
            before.every_view_in(*history).next().map_or(&service.project, |version| &version.project);
        let from = Catalog::service_title(service, owner);
        if let Some(known) = positions.get(&from).and_then(|position| changed.get_mut(*position)) {
            known.differences.push(difference);
            known.histories.insert(*history);
            continue;
        }
        let name = VersionedName { name: service.name.clone(), version: newer.map(|_| service.version) };
        let to = after
            .service(&service.project, &name)
            .map_or_else(|_| from.clone(), |to| Catalog::service_title(to, owner));
        let (differences, histories) = (vec![difference], [*history].into());
        positions.insert(from.clone(), changed.len());
        changed.push(ChangedAnswers { from, to, differences, histories });
    }
}
