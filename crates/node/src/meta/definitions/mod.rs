//! Applies definition files.

pub(super) mod annotations;
mod approvers;
mod deprecated_views;
pub(super) mod engine;
mod identity;
mod new_copies;
mod old_rows;
mod serving_memory;
pub(super) mod unapplied;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_replica::{Cancellation, Replica};
use lineate_state::{
    Refusal,
    catalog::{
        AlsoWritten, Catalog, Change, ChangedAnswers, MovedWrites, Plan, Resolved, Revising, authored,
        watches::{Watch, WatchChange},
    },
    command::{Command, Define, Reply},
};
use lineate_types::{
    Action, HistoryId, Name, Notice, NoticeCode, Phrase, Requester, ServiceDefinition, ViewDefinition, phrase,
};

use self::annotations::{AnnotationUpdate, add_to_plan, annotation_updates, assertions};
use crate::{
    Error, Result,
    api::{Answered, DefinitionChanges, Intent, OldRows, OnProgress, PlanGuard},
    work::copy_fills::CopyFills,
    write::{RevivalPeriods, warning_of_loaded_totals},
};

/// How often a plan is made before giving up, if the catalog changes in the meantime.
const ATTEMPTS: usize = 3;

/// What a definition file changes.
struct Planned {
    plan: Plan,
    updates: Vec<AnnotationUpdate>,
    old_rows: Vec<OldRows>,
    /// The copies of events that must be complete before its services are defined.
    awaited: BTreeSet<HistoryId>,
    /// Whether it only adds services, one of which reads a copy. That is what an interrupted request leaves.
    is_rest: bool,
}

/// A request to plan or apply a definition file.
pub(crate) struct Applying {
    pub(crate) replica: Replica,
    pub(crate) fills: CopyFills,
    /// The memory that this node has for lookups.
    pub(crate) cache_bytes: u64,
    pub(crate) requester: Requester,
    pub(crate) file: Arc<authored::Definitions>,
    pub(crate) intent: Intent,
    pub(crate) revising: Revising,
    pub(crate) progress: OnProgress,
    pub(crate) guard: PlanGuard,
}

/// What a request has applied before its services, which wait for copies of events.
struct FirstStep {
    /// The changes of the whole file.
    changes: DefinitionChanges,
    /// The services that were planned, and confirmed if that was needed.
    services: Vec<ServiceDefinition>,
}

impl Applying {
    /// Plans the file and, unless that is all the intent, applies it.
    ///
    /// If its services read a new copy of events, this takes two commands: the entities and views, and then the services and annotations
    /// when the copy is complete. Only the second has the position of the request in its session. So a retry does what is left.
    ///
    /// # Errors
    /// A definition is wrong or changes what never changes in place, or the plan has to be confirmed; nothing is applied then. If
    /// events cannot be copied, the views stay.
    pub(crate) async fn run(&self, cancellation: &Cancellation) -> Result<DefinitionChanges> {
        let Self { replica, requester, intent, .. } = self;
        let repeated = DefinitionChanges { applied: true, repeated: true, ..DefinitionChanges::default() };
        let (mut attempt, mut first_step) = (1, None::<FirstStep>);
        loop {
            let planned = self.plan().await;
            // Asked after planning: if a copy of this request was applied in between, there is nothing left to change.
            if *intent != Intent::Plan
                && replica.answer_if_repeated(requester, |reply| *reply == Reply::Done).await?.is_some()
            {
                return Ok(repeated);
            }
            let Planned { mut plan, updates, old_rows, awaited, is_rest } = planned?;
            let changes = DefinitionChanges {
                catalog_version: plan.catalog_version,
                changes: std::mem::take(&mut plan.changes),
                changed_answers: std::mem::take(&mut plan.changed_answers),
                old_rows,
                ..DefinitionChanges::default()
            };
            match &first_step {
                Some(first_step) => first_step.check_rest(&plan.resolved)?,
                None if *intent == Intent::Plan || (plan.is_empty() && updates.is_empty()) => {
                    return Ok(changes);
                }
                None => check_confirmed(*intent, &changes, is_rest)?,
            }
            replica.commands.check_space()?;
            let needed = plan.resolved.level_in(replica.meta().catalog());
            replica.require_level(needed).await?;
            let outcome = if awaited.is_empty() {
                match self.define(plan, &updates).await {
                    Ok(answered) if answered.repeated => return Ok(repeated),
                    Ok(_) => {
                        let changes = first_step.map_or(changes, |first_step| first_step.changes);
                        return Ok(DefinitionChanges { applied: true, ..changes });
                    }
                    Err(error) => Err(error),
                }
            } else {
                self.define_views(plan).await
            };
            match outcome {
                Ok(services) => {
                    first_step.get_or_insert(FirstStep { changes, services });
                    new_copies::wait(replica, &self.fills, &awaited, &self.progress, cancellation).await?;
                }
                // A plan that was confirmed is refused in the next round: it is of another version by then.
                Err(Error::Refused(Refusal::CatalogChanged)) if attempt < ATTEMPTS => attempt += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Planning runs on a blocking thread, because files may be large and annotations are read from the disk.
    async fn plan(&self) -> Result<Planned> {
        for view in &self.file.views {
            let checked = view.file_options()?.iter().try_for_each(lineate_intake::check_file_options);
            checked.map_err(|cause| Error::Invalid(format!("view `{}`: files: {cause}", view.name)))?;
        }
        let (replica, file, progress) = (self.replica.clone(), self.file.clone(), self.progress.clone());
        let (intent, revising, cache_bytes) = (self.intent, self.revising, self.cache_bytes);
        let guard = self.guard.clone();
        tokio::task::spawn_blocking(move || {
            planned(&replica, &file, intent, revising, cache_bytes, &progress, &guard)
        })
        .await?
    }

    /// Applies a whole plan.
    async fn define(&self, mut plan: Plan, updates: &[AnnotationUpdate]) -> Result<Answered> {
        let (commands, Requester { principal, position }) = (&self.replica.commands, &self.requester);
        approvers::register(&self.replica, &self.file, &mut plan.resolved).await?;
        let _held = crate::write::moves::hold_pushes(&self.replica, &plan.resolved.views).await;
        let notes: Vec<String> =
            plan.resolved.watches.iter().flatten().map(WatchChange::description).collect();
        let texts = updates.iter().filter_map(|change| change.text.as_deref());
        let texts: Vec<&[u8]> = texts.chain(notes.iter().map(String::as_str)).map(str::as_bytes).collect();
        let texts = commands.store_texts(principal, &texts).await?;
        for (change, note) in
            plan.resolved.watches.iter_mut().flatten().rev().zip(texts.commitments().iter().rev())
        {
            change.note = Some(*note);
        }
        let assertions = assertions(&self.file.project, updates, texts.commitments());
        let has_copies = plan.resolved.views.iter().any(|view| view.copy().is_some());
        let define = Define { catalog_version: plan.catalog_version, resolved: plan.resolved, assertions };
        let answered = commands.propose_with_texts(texts, *position, Command::Define(define)).await?;
        if has_copies {
            self.fills.request();
        }
        Ok(answered)
    }

    /// Applies the entities and views of a plan, and returns its services.
    async fn define_views(&self, plan: Plan) -> Result<Vec<ServiceDefinition>> {
        let Plan { catalog_version, mut resolved, .. } = plan;
        let services = std::mem::take(&mut resolved.services);
        // They come with the services.
        resolved.watches = None;
        if !has_only_services(&resolved) {
            let _held = crate::write::moves::hold_pushes(&self.replica, &resolved.views).await;
            let define = Define { catalog_version, resolved, assertions: Vec::new() };
            self.replica.commands.propose(&self.requester.principal, None, Command::Define(define)).await?;
        }
        Ok(services)
    }
}

impl FirstStep {
    /// Checks that a later plan has nothing that the first one did not have.
    fn check_rest(&self, rest: &Resolved) -> Result<()> {
        match has_only_services(rest) && rest.services.iter().all(|service| self.services.contains(service)) {
            true => Ok(()),
            false => Err(Error::State(lineate_state::Error::Conflict(
                "the views were applied, but not the services, because their definitions changed while events were copied; \
                 apply the file again"
                    .into(),
            ))),
        }
    }
}

fn has_only_services(resolved: &Resolved) -> bool {
    resolved.entities.is_empty() && resolved.views.is_empty()
}

/// Checks that a plan may be applied. The command is refused if the catalog has changed since the plan was made, so what is
/// checked here still holds when it is applied.
fn check_confirmed(intent: Intent, plan: &DefinitionChanges, is_rest: bool) -> Result<()> {
    let needs_none = plan.changed_answers.is_empty() && plan.old_rows.is_empty();
    match intent {
        Intent::ApplyConfirmed(version) if version == plan.catalog_version => Ok(()),
        // The first step of this request may have raised the version. Since that is not certain, the rest must be harmless.
        Intent::ApplyConfirmed(version)
            if is_rest && needs_none && version.checked_add(1) == Some(plan.catalog_version) =>
        {
            Ok(())
        }
        Intent::ApplyConfirmed(_) => Err(Error::PlanOutdated),
        _ if needs_none => Ok(()),
        _ => Err(Error::Unconfirmed { changes: unconfirmed(plan) }),
    }
}

/// Describes the changes that must be confirmed, in one line.
fn unconfirmed(plan: &DefinitionChanges) -> String {
    let services = plan.changed_answers.iter().map(|ChangedAnswers { from, to, differences, .. }| {
        let versions = if from == to { from.clone() } else { format!("{from} -> {to}") };
        format!("{versions} ({})", differences.join("; "))
    });
    let services = services.collect::<Vec<_>>().join(", ");
    let answers = (!services.is_empty()).then(|| format!("services would answer differently, {services}"));
    let removed = plan
        .old_rows
        .iter()
        .map(|OldRows { view, rows, all, .. }| format!("{rows} of {all} rows of {view} would be removed"));
    answers.into_iter().chain(removed).collect::<Vec<_>>().join("; ")
}

/// Sets the project of names that are given without one.
///
/// # Errors
/// Returns an error if the project does not exist.
pub(crate) async fn set_default_project(
    replica: &Replica,
    requester: &Requester,
    project: Name,
) -> Result<()> {
    if replica.answer_if_repeated(requester, |reply| *reply == Reply::Done).await?.is_none() {
        let command = Command::SetDefaultProject { project };
        replica.commands.propose(&requester.principal, requester.position, command).await?;
    }
    Ok(())
}

/// Describes the changes for programs that write to a view (`write::receivers`).
fn of_writers(moved: &MovedWrites, has_rows: impl Fn(HistoryId) -> bool) -> Vec<Phrase> {
    let MovedWrites { view: name, to, from, from_history, also } = moved;
    let running = phrase!(
        "a {push} that is running writes to {from} and not to {to} until it is started again";
        push = Action::command_push()
    );
    let of_version = |also: &AlsoWritten| match also {
        AlsoWritten { view, history, read_by } if has_rows(*history) => phrase!(
            "rows written to `{name}` must also fit {view} while {read_by} reads it; {retire} ends \
             that, and rows written to `{to}` need not";
            retire = Action::retire(format!("view:{view}"))
        ),
        AlsoWritten { view, read_by, .. } => {
            phrase!("{view} has no rows and gets none, so {read_by} has no values of it")
        }
    };
    has_rows(*from_history).then_some(running).into_iter().chain(also.iter().map(of_version)).collect()
}

/// Returns a warning if a view gets an event time after it got rows without one.
fn of_rows_without_times(replica: &Replica, catalog: &Catalog, view: &ViewDefinition) -> Option<Notice> {
    let old = catalog.view_versions(&view.project, &view.name).pop().filter(|old| old.is_timeless())?;
    let has_rows = replica.rows().history(old.history).is_some();
    (has_rows && !view.is_timeless()).then(|| {
        Notice::new(NoticeCode::NoEventTime, format!(
            "the first load of {old} counts for labels of any time, also after a fill; if its data has times, withdraw that \
             load, and ingest the data again"
        ))
    })
}

/// The sources that have read something, and would start anew with something else.
fn new_positions(replica: &Replica, resolved: &Resolved) -> Vec<ChangedAnswers> {
    let new_position = |change: &WatchChange| {
        let Some(Watch::Source(source)) = &change.watch else { return None };
        let meta = replica.meta();
        let old =
            meta.source(&change.project, &source.view).filter(|old| !old.source.shares_position(source))?;
        let has_read =
            old.position.is_some() || meta.files_of_source(&change.project, &source.view).is_some();
        let difference = format!(
            "it reads {source} from the start, and forgets how far it has read {}; the rows of the view stay",
            old.source
        );
        let view = meta.catalog().view_versions(&change.project, &source.view).pop().cloned();
        drop(meta);
        let difference = match view {
            Some(view) => RevivalPeriods::of(replica, &view).with_warning(difference),
            None => difference,
        };
        let (from, to) = (change.name.clone(), change.name.clone());
        has_read.then(|| ChangedAnswers {
            from,
            to,
            differences: vec![difference],
            histories: BTreeSet::new(),
        })
    };
    resolved.watches.iter().flatten().filter_map(new_position).collect()
}

fn planned(
    replica: &Replica,
    file: &authored::Definitions,
    intent: Intent,
    revising: Revising,
    cache_bytes: u64,
    progress: &OnProgress,
    guard: &PlanGuard,
) -> Result<Planned> {
    // A copy, because planning a large file takes long, and no command could be applied meanwhile.
    let catalog = replica.meta().catalog().clone();
    let with_agents = approvers::with_agents(replica, &catalog, file)?;
    let mut plan = catalog.plan_revising(&with_agents, &engine::Engine(replica.expressions), revising)?;
    approvers::describe(replica, &catalog, &with_agents, &mut plan);
    guard(&catalog, &plan)?;
    identity::check_logs(&catalog, file, &plan)?;
    let of_views = plan.changes.iter_mut().filter(|change| change.what == "view");
    let mut of_views: BTreeMap<String, &mut Change> =
        of_views.map(|change| (change.name.clone(), change)).collect();
    for view in &plan.resolved.views {
        identity::check(replica, &catalog, view)?;
        if let Some(change) = of_views.get_mut(&view.to_string()) {
            serving_memory::describe(replica, view, cache_bytes, change);
            change.notices.extend(of_rows_without_times(replica, &catalog, view));
            let events = view.aggregates().and_then(|aggregates| {
                let planned = plan.resolved.views.iter().find(|other| other.id == aggregates.events);
                planned.or_else(|| catalog.view_by_id(aggregates.events))
            });
            change.notices.extend(events.and_then(|events| warning_of_loaded_totals(replica, view, events)));
        }
    }
    // A service without any rows is not live yet: definitions are often changed until the first rows come.
    let rows = replica.rows();
    plan.changed_answers
        .retain(|service| service.histories.iter().any(|history| rows.history(*history).is_some()));
    let added: BTreeSet<&Name> = plan.resolved.views.iter().map(|view| &view.name).collect();
    for moved in &plan.moved_writes {
        if let Some(change) = of_views.get_mut(&moved.to) {
            change.breaks.extend(of_writers(moved, |history| rows.history(history).is_some()));
            if rows.history(moved.from_history).is_some() {
                let effects = catalog.effects_on_derived_views(moved.from_history, &added);
                change.breaks.extend(effects.into_iter().map(Phrase::from));
            }
        }
    }
    drop(rows);
    plan.changed_answers.extend(new_positions(replica, &plan.resolved));
    let updates = annotation_updates(replica, &file.project, &plan.changes, &plan.notes);
    add_to_plan(&mut plan.changes, &updates);
    deprecated_views::warn(replica, &catalog, file, &mut plan);
    let mut old_rows = Vec::new();
    if !matches!(intent, Intent::ApplyConfirmed(_)) {
        let counted =
            plan.shorter_retentions.iter().map(|shorter| old_rows::count(replica, shorter, progress));
        old_rows = counted.collect::<Result<_>>()?;
        old_rows.retain(|old| old.rows > 0);
    }
    let awaited = new_copies::awaited(&catalog, &plan.resolved);
    let features = plan.resolved.services.iter().flat_map(|service| &service.features);
    let mut read = features.filter_map(|feature| catalog.view_by_id(feature.view));
    let is_rest =
        has_only_services(&plan.resolved) && read.any(|view| view.read_history() != view.recorded_history());
    Ok(Planned { plan, updates, old_rows, awaited, is_rest })
}
