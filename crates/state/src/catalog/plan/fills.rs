//! Decides which new versions `apply` fills, and which changes of revisions need `--upgrade`.

use std::collections::BTreeSet;

use lineate_types::{Hash, HistoryId, Name, Revision, TimestampUs, ViewDefinition, Zone};

use super::{ChangeKind, Planner, view_change::never_filled};
use crate::{
    Error,
    catalog::{
        FillStage, VersionFill, authored, check_events,
        faults::Effect,
        history::named_created_time,
        is_source,
        watches::{DefinedWatch, Watch},
    },
};

/// A definition that gets the latest revision, if that copies a history or can change a present lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upgrade {
    /// The definition with its revision, its fault, and what the upgrade does.
    pub text: String,
    /// The histories that answer now. As long as none of them has rows, the upgrade copies and changes nothing.
    pub histories: BTreeSet<HistoryId>,
}

impl Planner<'_> {
    /// Prepares the catalog of this plan for a view of the file.
    ///
    /// An unfilled version becomes the present one, so that the same file goes on with it. And the settings that decide whether the view
    /// is affected are those of the file, although watches are planned after all views.
    pub(super) fn adopt(&mut self, authored: &authored::View) {
        for fill in self.before.unfinished_fills(&self.project, &authored.name) {
            self.catalog.set_fill(VersionFill { stage: FillStage::GivenUp, ..fill });
        }
        if let Some(watch) = self.before.with_dating_settings(&self.project, authored) {
            let (project, watch) = (self.project.clone(), Watch::View(watch));
            // No plan reads the record.
            let defined = DefinedWatch { project: project.clone(), watch, record: Hash::of(&[]) };
            self.catalog.set_watch(project, defined.watch.name(), Some(defined));
        }
    }

    /// The version that the name of a view stands for until this plan is applied.
    fn answering(&self, name: &Name) -> Option<&ViewDefinition> {
        self.before.view_versions(&self.project, name).pop()
    }

    /// The version whose rows `apply` copies into a new one of the file, if it does.
    pub(super) fn origin_of_fill(&self, view: &ViewDefinition) -> Option<&ViewDefinition> {
        // Before level 20, the state cannot keep a version out of use.
        let can_wait = self.revising.latest == Revision::LATEST;
        if self.revising.starts_empty || !can_wait || !self.in_file.contains_key(&view.name) {
            return None;
        }
        self.answering(&view.name).filter(|from| {
            is_source(from, view)
                && has_times_for(from, view)
                && check_events(from, view).is_ok()
                && never_filled(&[*from], view).is_none()
        })
    }

    /// Adds the fill of a written view that was just planned. Ends an interrupted one that this plan does not want.
    pub(super) fn plan_fill(&mut self, name: &Name) {
        let Some(view) = self.catalog.view_versions(&self.project, name).pop() else { return };
        let (to, title) = (view.id, view.to_string());
        let origin = self.origin_of_fill(view).map(|from| from.id);
        let interrupted =
            self.before.unfinished_fills(&self.project, name).into_iter().find(|fill| fill.to == to);
        let fill = match (origin, interrupted) {
            (Some(from), _) => {
                // The rest of the plan sees the view as it is after the fill.
                let up_to = TimestampUs::MAX;
                let stage = FillStage::Complete { up_to, first_write: None, live_since: None };
                self.catalog.set_fill(VersionFill { to, from, stage });
                VersionFill { to, from, stage: FillStage::Begun }
            }
            (None, Some(fill)) => VersionFill { stage: FillStage::GivenUp, ..fill },
            (None, None) => return,
        };
        self.fills.push(fill);
        if interrupted.is_some()
            && let Some(change) = self.change_of(&title)
        {
            let end = if origin.is_some() { "goes on" } else { "is given up, so rows can be missing" };
            change.kind = ChangeKind::Changed;
            change.details.push(format!("its fill was interrupted, and {end}"));
        }
    }

    /// Notes the upgrade of a view that was just planned.
    pub(super) fn plan_upgrade(&mut self, name: &Name) {
        let newest = self.catalog.view_versions(&self.project, name).pop();
        let Some((old, new)) = self.answering(name).zip(newest) else { return };
        if old.revision == new.revision {
            return;
        }
        let mut harms = self.reviewer().harms(old);
        harms.retain(|harm| harm.effect != Effect::Future);
        let is_copied = self.catalog.continues(old.history, new.history);
        let effect = match (is_copied, harms.iter().any(|harm| harm.effect == Effect::Lookups)) {
            (true, true) => "copies its rows, and can change lookups",
            (true, false) => "copies its rows",
            (false, _) if harms.is_empty() => return,
            (false, _) if old.computation.is_none() && old.history != new.history => {
                "starts empty with these changes, so upgrade its present definition first"
            }
            (false, _) => "can change lookups",
        };
        let why = harms.first().map(|harm| format!(", {}", harm.why)).unwrap_or_default();
        let text = format!("view {old} has revision {}{why}; its upgrade {effect}", old.revision);
        let histories = [old.recorded_history()].into();
        self.upgrades.push(Upgrade { text, histories });
    }

    /// Checks that no new definition reads an unfilled version, which it can only do by naming it.
    pub(super) fn check_inputs_are_filled(&self) -> Result<(), Error> {
        let served = self.resolved.services.iter().flat_map(|service| &service.features).map(|one| one.view);
        let mut read = served.chain(self.resolved.views.iter().flat_map(ViewDefinition::inputs));
        match read.find(|view| self.catalog.is_unfilled(*view)).and_then(|view| self.catalog.view_by_id(view))
        {
            Some(view) => Err(Error::Conflict(format!(
                "the fill of {view} is not complete; apply the definition of `{}` again first",
                view.name
            ))),
            None => Ok(()),
        }
    }
}

/// Whether the rows of a version have the times that a new one takes from the data. Otherwise only the files have them, and copies would
/// make `ingest` skip those.
fn has_times_for(from: &ViewDefinition, view: &ViewDefinition) -> bool {
    let in_data =
        |view: &ViewDefinition, column: &Name| view.source_of(column).unwrap_or(column.as_str()).to_owned();
    let created = |view: &ViewDefinition| named_created_time(view).map(|column| in_data(view, column));
    // A date begins at another instant in another zone, so a new delay would end too early or too late.
    (Zone::of(from) == Zone::of(view) || from.known_when() == view.known_when())
        && in_data(from, &from.event_time) == in_data(view, &view.event_time)
        && (created(view).is_none() || created(from) == created(view))
}
