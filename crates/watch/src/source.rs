//! The check of a source: whether it reads, has rejected nothing, and has missed nothing. Only what is wrong is a part of its result.

use lineate_node::{
    Node,
    api::{SourceState, SourceStatus},
};
use lineate_state::catalog::sources::{Changes, MessageFormat, Origin, Source, is_timed_by_source};
use lineate_types::{Action, DurationUs, EventIdentity, Name, Phrase, ViewDefinition, phrase};

use crate::{
    CheckResult, Finding, Present, Result, State, blocking, invalid, models::AtRiskOfViews,
    result::FindingCode, results, writers::Writers,
};

/// How long a source may retry before its check fails.
const RETRY_LIMIT: DurationUs = DurationUs(300_000_000);
/// The parts of a result. An alert is sent when other ones fail than before.
const STATE: &str = "(state)";
const DRIFT: &str = "(drift)";
const REJECTED: &str = "(rejected)";
const DOUBT: &str = "(doubt)";

/// Fills in the result for the present.
pub(crate) async fn run(
    node: &Node,
    writers: &Writers,
    risks: AtRiskOfViews,
    view: &Name,
    present: Present,
    result: &mut CheckResult,
) -> Result<()> {
    // Before the status, so that this has the doubts that were known by then.
    let has_worked = node.sources().observation(&result.project, view).is_some_and(|seen| seen.has_worked());
    let status = node.sources().known_to_leader(Some(&result.project), Some(view)).await?.pop();
    let status = status.ok_or_else(|| invalid(format!("view `{view}` has no source any more")))?;
    // A new leader knows neither for how long a source has retried nor its doubts, which must not end a failure.
    let mut before: Vec<Finding> = Vec::new();
    if !has_worked || status.state == SourceState::Retrying {
        let last = results::latest(node, writers, &result.project, present).await?.remove(&result.check);
        before.extend(last.into_iter().flat_map(|last| last.findings));
    }
    let caveats = caveats(node, &status);
    let drift = shown_drift(node, &status);
    let (node, project, name) = (node.clone(), result.project.clone(), view.clone());
    let models = blocking(move || Ok(risks.get(&node, &project, &name))).await?;
    result.findings = findings(&status, has_worked, &before);
    if let Some((finding, why)) = result.findings.last_mut().zip(drift) {
        // A part of its own gets an alert also if the source has failed for another reason until now.
        *finding = Finding::new(DRIFT, State::Failed, phrase!("it has stopped: {why}"; why = why));
    }
    result.summary = summary(&status, &result.findings);
    if result.findings.is_empty()
        && status.state == SourceState::Following
        && let Some(detail) = result.summary.detail.as_mut()
    {
        for caveat in caveats {
            detail.push("; ");
            detail.push(caveat);
        }
    }
    if status.rejected > 0 {
        result.query = format!(r#"SELECT * FROM "{}"."{view}_rejected" LIMIT 100"#, result.project);
    }
    models.add_to(result);
    Ok(())
}

/// Why a source has stopped, if that was for drift. Unlike other errors, this one quotes no value, so an alert can have it.
fn shown_drift(node: &Node, status: &SourceStatus) -> Option<Phrase> {
    let stored = node.sources().stored(&status.project, &status.view).ok()?;
    let is_for_drift = status.state == SourceState::Stopped && stored.has_stopped_for_drift();
    stored.mode.why_stopped().filter(|_| is_for_drift)
}

/// What a source cannot know, so that a passed check does not promise too much.
fn caveats(node: &Node, status: &SourceStatus) -> Vec<Phrase> {
    let has_erasures = node.rows().read().erasures().begun() > 0;
    let meta = node.meta().read();
    let source = meta.catalog().source(&status.project, &status.view);
    let newest = meta.catalog().view_versions(&status.project, &status.view).pop();
    let Some((source, view)) = source.zip(newest) else { return Vec::new() };
    let mut all: Vec<&'static str> = unseen_changes(source).into_iter().collect();
    if source.changes == Some(Changes::Debezium) {
        if matches!(source.origin, Origin::Topic { format: MessageFormat::Protobuf, .. }) {
            all.push(
                "Protobuf can have zeros or defaults for nulls unless `optional.for.nullables` and `ignore.default.for.nullables` are `true`",
            );
        }
        if matches!(source.origin, Origin::Topic { format: MessageFormat::Json, .. }) {
            all.push("JSON without a schema can have defaults for nulls unless `replace.null.with.default` is `false`");
        }
        all.push("MariaDB, Oracle, and MySQL without GTIDs date a change by its statement, so labels can see it before its commit");
        if view.identity.is_none() {
            all.push("with `message.key.columns`, it can miss that an entity has a second row");
        }
    }
    all.extend(changes_of_the_past(source, view));
    all.extend(replaced_values(source, view));
    if may_outlive_ttl(source, view) {
        all.push("an older row that replaces a deleted one can outlive its `ttl` until the next comparison");
    }
    let is_unmirrored = source.changes != Some(Changes::Mirror);
    if has_erasures {
        all.push("an erased person's old row can come back if it is sent with a later time");
        let has_ids = matches!(view.identity, Some(EventIdentity::Columns(_)));
        if is_unmirrored && has_ids && !matches!(source.origin, Origin::Topic { .. }) {
            all.push("if an event moves to an erased second key, its earlier version can still count");
        }
    }
    let unmet = status.has_unmet_condition.then(|| {
        phrase!("a condition may be misspelt, and {list} names what has never come"; list = Action::list_sources())
    });
    all.into_iter().map(Phrase::from).chain(unmet).collect()
}

/// How a change can alter earlier labels unnoticed.
fn changes_of_the_past(source: &Source, view: &ViewDefinition) -> Option<&'static str> {
    if view.identity == Some(EventIdentity::Row) || is_timed_by_source(view) || view.known_after().is_some() {
        return None;
    }
    if view.created_time.is_none() {
        return Some("without a `created_time`, corrections reach earlier labels");
    }
    let trusts_producer =
        matches!(source.origin, Origin::Topic { .. }) && source.changes != Some(Changes::Debezium);
    trusts_producer
        .then_some("a correction with the times of its row can reach earlier labels if both are in a backlog")
}

/// How right values can be replaced unnoticed.
fn replaced_values(source: &Source, view: &ViewDefinition) -> Option<&'static str> {
    if view.identity == Some(EventIdentity::Row) {
        return None;
    }
    match (&source.origin, source.changes) {
        (Origin::Files { .. }, Some(Changes::Mirror)) => {
            Some("a half-written folder can look complete, and features that a file lacks become null")
        }
        (Origin::Files { .. }, _) => {
            Some("an overwritten file can undo corrections, and features that JSON lacks become null")
        }
        (Origin::Topic { .. }, None) if !is_timed_by_source(view) => {
            Some("a message that is sent again can undo a pushed or loaded correction")
        }
        (Origin::Topic { .. }, Some(Changes::Upsert))
            if view.identity.is_none() && !is_timed_by_source(view) =>
        {
            Some("an upsert can lose to a row with a later event time")
        }
        _ => None,
    }
}

/// Whether a comparison can store a row that expires under a later event time than its own.
fn may_outlive_ttl(source: &Source, view: &ViewDefinition) -> bool {
    let is_filtered_delta =
        matches!(source.origin, Origin::Delta { .. }) && source.filter.is_some() && source.changes.is_none();
    // With a cursor, the time from the source is that of each row.
    let has_own_times = !is_timed_by_source(view) || source.compare.is_some();
    (source.deletes_vanished_rows() || is_filtered_delta)
        && has_own_times
        && view.identity.is_none()
        && view.ttl.is_some()
}

/// The changes that a source of this kind can miss without noticing.
fn unseen_changes(source: &Source) -> Option<&'static str> {
    match (&source.origin, source.changes) {
        (Origin::Table { cursor: Some(_), .. }, None) if source.compare.is_none() => {
            Some("without `compare`, it can miss deletions and late commits")
        }
        (Origin::Files { .. }, None) => Some("without `changes: mirror`, the rows of removed files stay"),
        (Origin::Table { cursor: Some(_), .. }, Some(Changes::Append)) if source.compare.is_none() => Some(
            "with `changes: append`, removed rows stay, and moved events can count twice; without `compare`, it can miss late commits",
        ),
        (_, Some(Changes::Append)) => {
            Some("with `changes: append`, removed rows stay, and moved events can count twice")
        }
        (Origin::Table { cursor: Some(_), .. }, None) => {
            Some("it can miss deletions and late commits until the next comparison")
        }
        (_, Some(Changes::Debezium)) => {
            Some("it misses truncations unless Debezium has `skipped.operations: none`")
        }
        _ => None,
    }
}

/// What is wrong. `before` is what the last result has found. The state is last, because its cause ends the summary.
fn findings(status: &SourceStatus, has_worked: bool, before: &[Finding]) -> Vec<Finding> {
    let view = &status.view;
    let rejected = (status.rejected > 0).then(|| {
        let messages = if status.rejected == 1 { "message or file is" } else { "messages or files are" };
        let detail = format!("{} {messages} in `{view}_rejected`", status.rejected);
        Finding::new(REJECTED, State::Failed, detail).measured("rejected", status.rejected as f64, Some(0.0))
    });
    let doubt = status.doubt.as_ref().map(|doubt| Finding::new(DOUBT, State::Failed, doubt));
    let earlier = |part: &str| before.iter().find(|finding| finding.column == part);
    let is_unproven = !has_worked && matches!(status.state, SourceState::Following | SourceState::Retrying);
    let doubt = doubt.or_else(|| earlier(DOUBT).filter(|_| is_unproven).cloned());
    let earlier_state = earlier(STATE).or_else(|| earlier(DRIFT));
    let has_failed = earlier_state.is_some_and(|finding| finding.state == State::Failed);
    let is_overdue = has_failed || status.retrying_for.is_some_and(|retrying| retrying.0 >= RETRY_LIMIT.0);
    let failed = |detail: &str| Finding::new(STATE, State::Failed, detail);
    let premature =
        |detail: &str| Finding::new(STATE, State::Unknown, detail).with_code(FindingCode::Premature);
    let with_error = |finding: Finding| Finding { cause: status.error.clone(), ..finding };
    let state = match status.state {
        SourceState::Stopped => Some(with_error(failed("it has stopped"))),
        SourceState::Retrying if is_overdue => Some(with_error(failed("its retries keep failing"))),
        SourceState::Paused => Some(Finding::new(STATE, State::Unknown, "it is paused")),
        SourceState::Following if !status.is_observed => Some(premature("no server has reached it yet")),
        SourceState::Retrying if is_unproven => {
            Some(with_error(premature("it has only retried since it was started")))
        }
        SourceState::Following if is_unproven && earlier_state.is_some() => {
            Some(premature("nothing was read since it was started again"))
        }
        SourceState::Following | SourceState::Retrying => None,
    };
    [rejected, doubt, state].into_iter().flatten().collect()
}

fn summary(status: &SourceStatus, findings: &[Finding]) -> Finding {
    let details = findings.iter().filter_map(|finding| finding.detail.as_ref());
    let summary = match findings.iter().map(|finding| finding.state).max() {
        Some(worst) => Finding {
            cause: findings.last().and_then(|finding| finding.cause.clone()),
            ..Finding::new("", worst, Phrase::join(details, "; "))
        },
        None if status.state == SourceState::Retrying => Finding {
            cause: status.error.clone(),
            ..Finding::new("", State::Passed, "it began to retry less than five minutes ago")
        },
        None => Finding::new("", State::Passed, "it is following, and nothing is rejected"),
    };
    match status.lag {
        Some(lag) => summary.measured("lag_seconds", lag.0 as f64 / 1e6, None),
        None => summary,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn following() -> SourceStatus {
        let name = Name::new("sales").expect("a name");
        SourceStatus {
            project: name.clone(),
            view: name,
            origin: String::new(),
            state: SourceState::Following,
            is_observed: true,
            position: String::new(),
            behind: None,
            lag: None,
            rejected: 0,
            error: None,
            retrying_for: None,
            doubt: None,
            notices: Vec::new(),
            has_unmet_condition: false,
            caught_up_at: None,
            modified_at: None,
        }
    }

    #[test]
    fn the_outcome_follows_from_the_status_and_only_a_cause_has_the_error() {
        let in_state = |state| SourceStatus { state, error: Some("card 4711".into()), ..following() };
        let retrying = |seconds: i64| SourceStatus {
            retrying_for: Some(DurationUs(seconds * 1_000_000)),
            ..in_state(SourceState::Retrying)
        };
        let doubted = || SourceStatus { doubt: Some("late rows".into()), ..following() };
        let rejected = SourceStatus { rejected: 2, ..in_state(SourceState::Paused) };
        for (status, has_worked, failed_before, state, parts) in [
            (following(), true, None, State::Passed, ""),
            (retrying(299), true, None, State::Passed, ""),
            (retrying(300), true, None, State::Failed, "(state)"),
            (retrying(1), true, Some(STATE), State::Failed, "(state)"),
            (retrying(1), true, Some(DRIFT), State::Failed, "(state)"),
            (in_state(SourceState::Stopped), false, None, State::Failed, "(state)"),
            (in_state(SourceState::Paused), false, Some(DOUBT), State::Unknown, "(state)"),
            (doubted(), true, None, State::Failed, "(doubt)"),
            (rejected, false, None, State::Failed, "(rejected)(state)"),
            // After a restart or an election.
            (SourceStatus { is_observed: false, ..following() }, false, None, State::Unknown, "(state)"),
            (retrying(1), false, None, State::Unknown, "(state)"),
            (retrying(1), false, Some(STATE), State::Failed, "(state)"),
            (retrying(1), false, Some(DOUBT), State::Failed, "(doubt)(state)"),
            (following(), false, None, State::Passed, ""),
            (following(), false, Some(STATE), State::Unknown, "(state)"),
            (following(), false, Some(DOUBT), State::Failed, "(doubt)"),
            (following(), true, Some(DOUBT), State::Passed, ""),
        ] {
            let before = failed_before.map(|part| Finding::new(part, State::Failed, "earlier"));
            let found = findings(&status, has_worked, before.as_slice());
            let whole = summary(&status, &found);
            let columns: String = found.iter().map(|finding| finding.column.as_str()).collect();
            assert_eq!((whole.state, columns.as_str()), (state, parts), "{status:?}");
            let has_error = matches!(status.state, SourceState::Stopped | SourceState::Retrying);
            assert_eq!(whole.cause.as_deref(), has_error.then_some("card 4711"), "{status:?}");
            let published: Vec<Finding> =
                found.into_iter().chain([whole]).map(Finding::without_cause).collect();
            assert!(!format!("{published:?}").contains("4711"), "{status:?}");
        }
    }
}
