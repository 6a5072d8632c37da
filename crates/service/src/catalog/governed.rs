//! Which definitions may be applied in a governed project. Only an operator keeps rows for a shorter time, or changes a log of predictions
//! in a way that could hide some. No caller gives a log other rows.
//!
//! The plan is judged, and not the file: a file can leave a retention out, and a plan has the views that follow from others.

use std::{collections::BTreeSet, sync::Arc};

use lineate_node::{Error as NodeError, PredictionLog, api::PlanGuard};
use lineate_state::catalog::{
    Catalog, Plan,
    authored::Definitions,
    watches::{Rule, Watch},
};
use lineate_types::{DurationUs, HasKind, Name, ViewDefinition};

use crate::{App, Error, Result};

/// What the caller may apply of a file. Whether its project is governed is asked after each attempt has read the catalog, and `govern`
/// changes the version of the catalog. So a plan that was not judged is not committed after that.
pub(crate) fn guard(app: &App, file: &Definitions) -> PlanGuard {
    let (app, project) = (app.clone(), file.project.clone());
    let in_file: BTreeSet<Name> = file.views.iter().map(|view| view.name.clone()).collect();
    Arc::new(move |before, plan| {
        let governed = app.node().meta().read().governed().get(&project).map(|governed| governed.keep_us);
        let Some(keep) = governed.map(DurationUs) else { return Ok(()) };
        let review = PlanReview { app: &app, project: &project, keep, before, plan };
        review
            .check(&in_file)
            .map_err(|error| NodeError::Query { kind: error.kind(), why: error.to_string() })
    })
}

/// Checks that no log of a project has a source, which would go on writing to it.
pub(crate) fn check_can_govern(app: &App, project: &Name) -> Result<()> {
    let catalog = app.catalog();
    let mut sources = catalog.sources().filter(|(of, _)| *of == project);
    match sources.find(|(_, source)| log_named(&catalog, project, &source.view).is_some()) {
        Some((_, source)) => Err(Error::Invalid(format!(
            "`{project}/{}` is a log of predictions with a source, which could replace them; remove its `source` first, and log them \
             with `log_predictions`",
            source.view
        ))),
        None => Ok(()),
    }
}

/// The error for what no caller may do to a log.
pub(crate) fn refusal(log: &ViewDefinition, rule: &str) -> Error {
    let ViewDefinition { project, name, .. } = log;
    Error::Forbidden(
        format!("project `{project}` is governed, so its log of predictions `{name}` {rule}").into(),
    )
}

/// The newest version of a view, if it is a log.
pub(crate) fn log_named<'c>(catalog: &'c Catalog, project: &Name, view: &Name) -> Option<&'c ViewDefinition> {
    catalog.view_versions(project, view).pop().filter(|newest| is_log(newest))
}

struct PlanReview<'a> {
    app: &'a App,
    project: &'a Name,
    /// How long the project keeps its reads.
    keep: DurationUs,
    before: &'a Catalog,
    plan: &'a Plan,
}

impl PlanReview<'_> {
    fn check(&self, in_file: &BTreeSet<Name>) -> Result<()> {
        let after = self.before.with_plan(self.plan);
        for name in in_file {
            let old = self.before.view_versions(self.project, name).pop();
            let Some(new) = after.view_versions(self.project, name).pop() else { continue };
            // A version can go back to the rows of an earlier one.
            let of_history = self.before.views_in(new.history).max_by_key(|view| view.version);
            let mut earlier = old.into_iter().chain(of_history.filter(|_| old != Some(new)));
            if earlier.any(|earlier| is_shorter(new.retention, earlier.retention)) {
                self.check_operator(&format!("shortens the retention of `{name}`"))?;
            }
            if is_log(new) || old.is_some_and(is_log) {
                self.check_log(old, new)?;
            }
        }
        let mut shorter = self.plan.shorter_retentions.iter();
        shorter.try_for_each(|shorter| {
            self.check_operator(&format!("shortens the retention of `{}`", shorter.view))
        })
    }

    fn check_log(&self, old: Option<&ViewDefinition>, new: &ViewDefinition) -> Result<()> {
        let (name, keep, old) = (&new.name, self.keep, old.filter(|old| is_log(old)));
        if old.is_some_and(|old| old.history != new.history || !is_log(new)) {
            return Err(refusal(new, "must keep its rows; leave its keys, times and features as they are"));
        }
        if matches!(self.watch_after(&format!("source:{name}")), Some(Watch::Source(_))) {
            return Err(refusal(
                new,
                "cannot have a `source`; log them with `log_predictions`, or push them",
            ));
        }
        let view_watch = format!("view:{name}");
        let rules_before = old.and_then(|_| self.before.watch(self.project, &view_watch));
        if rules_of(self.watch_after(&view_watch)) != rules_of(rules_before.map(|defined| &defined.watch)) {
            self.check_operator(&format!("changes the rules of the log `{name}`"))?;
        }
        match old {
            Some(old) if only_grows(old, new) => Ok(()),
            Some(_) => self.check_operator(&format!("changes more of the log `{name}` than adding features")),
            None if is_shorter(new.retention, Some(keep)) || is_shorter(new.ttl, Some(keep)) => self
                .check_operator(&format!("gives the new log `{name}` a `retention` or `ttl` below {keep}")),
            None if is_plain(new) => Ok(()),
            None => self.check_operator(&format!("defines the log `{name}` with more than features")),
        }
    }

    /// The watch with a name, once the plan is applied.
    fn watch_after(&self, name: &str) -> Option<&Watch> {
        match self.plan.resolved.watches.iter().flatten().find(|change| change.name == name) {
            Some(change) => change.watch.as_ref(),
            None => self.before.watch(self.project, name).map(|defined| &defined.watch),
        }
    }

    fn check_operator(&self, change: &str) -> Result<()> {
        let why = format!("project `{}` is governed, so only an operator {change}", self.project);
        self.app.check_operator(self.project, &why)
    }
}

/// Whether callers write predictions to a view, or it has the held rows of such a view.
fn is_log(view: &ViewDefinition) -> bool {
    view.computation.is_none() && PredictionLog::of(view).is_some()
}

/// `None` means for ever.
fn is_shorter(new: Option<DurationUs>, old: Option<DurationUs>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

/// Whether a version shows all that an earlier one does, under the same names and for at least as long.
fn only_grows(old: &ViewDefinition, new: &ViewDefinition) -> bool {
    let ViewDefinition { id, version, ttl, retention, revision, .. } = *old;
    let as_old = ViewDefinition {
        id,
        version,
        ttl,
        retention,
        revision,
        features: old.features.clone(),
        ..new.clone()
    };
    as_old == *old
        && old.features.iter().all(|feature| new.features.contains(feature))
        && !is_shorter(new.ttl, ttl)
        && !is_shorter(new.retention, retention)
}

/// Whether a log reads and shows rows like one that the server has defined.
fn is_plain(log: &ViewDefinition) -> bool {
    log.created_time.is_none() && log.identity.is_none() && log.sources.is_none() && log.files.is_none()
}

fn rules_of(watch: Option<&Watch>) -> &[Rule] {
    match watch {
        Some(Watch::View(watch)) => &watch.rules,
        _ => &[],
    }
}
