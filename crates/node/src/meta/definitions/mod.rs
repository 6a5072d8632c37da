//! Applies definition files.

pub(super) mod annotations;
mod old_rows;

use std::sync::Arc;

use lineate_replica::{Replica, expressions};
use lineate_state::{
    Refusal,
    catalog::{AlsoWritten, Change, ChangedAnswers, MovedWrites, Plan, authored},
    command::{Command, Define, Reply},
};
use lineate_types::{DataType, HistoryId, Name, Requester};

use self::annotations::{AnnotationUpdate, add_to_plan, annotation_updates, assertions};
use crate::{
    Error, Result,
    api::{DefinitionChanges, OldRows, OnProgress},
};

/// How often a plan is made before giving up, if the catalog changes in the meantime.
const ATTEMPTS: usize = 3;

/// What to do with a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    /// Only return it.
    Plan,
    /// Apply it if no live service changes its answers, and no rows are removed.
    Apply,
    /// Apply it, whatever it changes, if it was made at this version of the catalog.
    ApplyConfirmed(u64),
}

/// What a definition file changes.
struct Planned {
    plan: Plan,
    updates: Vec<AnnotationUpdate>,
    old_rows: Vec<OldRows>,
}

/// Plans a definition file and, unless `plan_only` is set, applies it.
///
/// # Errors
/// A definition is wrong or changes what never changes in place, or the plan has to be confirmed; nothing is applied then.
pub(crate) async fn apply(
    replica: &Replica,
    requester: &Requester,
    file: &authored::Definitions,
    intent: Intent,
    progress: OnProgress,
) -> Result<DefinitionChanges> {
    let mut attempt = 1;
    let file = Arc::new(file.clone());
    loop {
        // Planning runs on a blocking thread, because files may be large and annotations are read from the disk.
        let (planning, definitions, progress) = (replica.clone(), file.clone(), progress.clone());
        let planned =
            tokio::task::spawn_blocking(move || planned(&planning, &definitions, intent, &progress)).await?;
        // Asked after planning: if a copy of this request was applied in between, there is nothing left to change.
        if intent != Intent::Plan
            && replica.answer_if_repeated(requester, |reply| *reply == Reply::Done).await?.is_some()
        {
            return Ok(DefinitionChanges { applied: true, repeated: true, ..DefinitionChanges::default() });
        }
        let Planned { mut plan, updates, old_rows } = planned?;
        let applied = DefinitionChanges {
            catalog_version: plan.catalog_version,
            changes: std::mem::take(&mut plan.changes),
            changed_answers: std::mem::take(&mut plan.changed_answers),
            old_rows,
            ..DefinitionChanges::default()
        };
        if intent == Intent::Plan || (plan.is_empty() && updates.is_empty()) {
            return Ok(applied);
        }
        check_confirmed(intent, &applied)?;
        replica.commands.check_space()?;
        let texts: Vec<&[u8]> =
            updates.iter().filter_map(|change| Some(change.text.as_deref()?.as_bytes())).collect();
        let texts = replica.commands.store_texts(&requester.principal, &texts).await?;
        let assertions = assertions(&file.project, &updates, texts.commitments());
        let define = Define { catalog_version: plan.catalog_version, resolved: plan.resolved, assertions };
        match replica.commands.propose_with_texts(texts, requester.position, Command::Define(define)).await {
            Ok(answered) if answered.repeated => {
                return Ok(DefinitionChanges {
                    applied: true,
                    repeated: true,
                    ..DefinitionChanges::default()
                });
            }
            Ok(_) => return Ok(DefinitionChanges { applied: true, ..applied }),
            // A plan that was confirmed is refused in the next round: it is of another version by then.
            Err(Error::Refused(Refusal::CatalogChanged)) if attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(error),
        }
    }
}

/// Checks that a plan may be applied. The command is refused if the catalog has changed since the plan was made, so what is
/// checked here still holds when it is applied.
fn check_confirmed(intent: Intent, plan: &DefinitionChanges) -> Result<()> {
    match intent {
        Intent::ApplyConfirmed(version) if version == plan.catalog_version => Ok(()),
        Intent::ApplyConfirmed(_) => Err(Error::PlanOutdated),
        _ if plan.changed_answers.is_empty() && plan.old_rows.is_empty() => Ok(()),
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
fn of_writers(moved: &MovedWrites, has_rows: impl Fn(HistoryId) -> bool) -> Vec<String> {
    let MovedWrites { view: name, to, from, from_history, also } = moved;
    let running = format!(
        "a `lineate push` that is running writes to {from} and not to {to} until it is started again"
    );
    let of_version = |also: &AlsoWritten| match also {
        AlsoWritten { view, history, read_by } if has_rows(*history) => format!(
            "rows written to `{name}` must also fit {view} while {read_by} reads it; `lineate remove service:{read_by}` ends \
             that, and rows written to `{to}` need not"
        ),
        AlsoWritten { view, read_by, .. } => {
            format!("{view} has no rows and gets none, so {read_by} has no values of it")
        }
    };
    has_rows(*from_history).then_some(running).into_iter().chain(also.iter().map(of_version)).collect()
}

fn planned(
    replica: &Replica,
    file: &authored::Definitions,
    intent: Intent,
    progress: &OnProgress,
) -> Result<Planned> {
    // A copy, because planning a large file takes long, and no command could be applied meanwhile.
    let catalog = replica.meta().catalog().clone();
    let check =
        |text: &str, columns: &[(String, DataType)]| expressions::check(replica.expressions, text, columns);
    let mut plan = catalog.plan_with(file, &check)?;
    // A service without any rows is not live yet: definitions are often changed until the first rows come.
    let rows = replica.rows();
    plan.changed_answers
        .retain(|service| service.histories.iter().any(|history| rows.history(*history).is_some()));
    for moved in &plan.moved_writes {
        let is_moved = |change: &&mut Change| change.what == "view" && change.name == moved.to;
        if let Some(change) = plan.changes.iter_mut().find(is_moved) {
            change.breaks.extend(of_writers(moved, |history| rows.history(history).is_some()));
        }
    }
    drop(rows);
    let updates = annotation_updates(replica, &file.project, &plan.changes, &plan.notes);
    add_to_plan(&mut plan.changes, &updates);
    let mut old_rows = Vec::new();
    if !matches!(intent, Intent::ApplyConfirmed(_)) {
        let counted =
            plan.shorter_retentions.iter().map(|shorter| old_rows::count(replica, shorter, progress));
        old_rows = counted.collect::<Result<_>>()?;
        old_rows.retain(|old| old.rows > 0);
    }
    Ok(Planned { plan, updates, old_rows })
}
