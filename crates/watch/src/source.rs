//! The check of a source: whether it reads, has rejected nothing, and has missed nothing. Only what is wrong is a part of its result.

use lineate_node::{
    Node,
    api::{SourceState, SourceStatus},
};
use lineate_types::{DurationUs, Name};

use crate::{
    CheckResult, Finding, Present, Result, State, blocking, invalid, models, results, writers::Writers,
};

/// How long a source may retry before its check fails.
const RETRY_LIMIT: DurationUs = DurationUs(300_000_000);
/// The parts of a result. An alert is sent when other ones fail than before.
const STATE: &str = "(state)";
const REJECTED: &str = "(rejected)";
const DOUBT: &str = "(doubt)";

const NOT_REACHED: &str = "no server has reached it yet";

/// Fills in the result for the present.
pub(crate) async fn run(
    node: &Node,
    writers: &Writers,
    view: &Name,
    present: Present,
    result: &mut CheckResult,
) -> Result<()> {
    let status = node.sources().known_to_leader(Some(&result.project), Some(view)).await?.pop();
    let status = status.ok_or_else(|| invalid(format!("view `{view}` has no source any more")))?;
    // A new leader counts the time of retries from zero, which must not end a failure.
    let has_failed = status.state == SourceState::Retrying && {
        let before = results::latest(node, writers, &result.project, present).await?.remove(&result.check);
        before.is_some_and(|before| before.outcome().1.contains(&STATE))
    };
    let (node, project, views) = (node.clone(), result.project.clone(), [view.clone()].into());
    let models = blocking(move || Ok(models::at_risk(&node, &project, &views, &[]))).await?;
    result.findings = findings(&status, has_failed);
    result.summary = summary(&status, &result.findings);
    if status.rejected > 0 {
        result.query = format!(r#"SELECT * FROM "{}"."{view}_rejected" LIMIT 100"#, result.project);
    }
    result.cause = status.error.unwrap_or_default();
    models.add_to(result);
    Ok(())
}

/// Whether a result was made before the leader had reached the source, or failed to.
pub(crate) fn is_premature(result: &CheckResult) -> bool {
    result
        .findings
        .iter()
        .any(|finding| finding.column == STATE && finding.detail.as_deref() == Some(NOT_REACHED))
}

/// What is wrong. The state is last, because the cause is appended to its text.
fn findings(status: &SourceStatus, has_failed: bool) -> Vec<Finding> {
    let view = &status.view;
    let rejected = (status.rejected > 0).then(|| {
        let messages = if status.rejected == 1 { "message or file is" } else { "messages or files are" };
        let detail = format!("{} {messages} in `{view}_rejected`", status.rejected);
        Finding::new(REJECTED, State::Failed, detail).measured("rejected", status.rejected as f64, Some(0.0))
    });
    let doubt = status.doubt.as_deref().map(|doubt| Finding::new(DOUBT, State::Failed, doubt));
    let is_overdue = has_failed || status.retrying_for.is_some_and(|retrying| retrying.0 >= RETRY_LIMIT.0);
    let state = match status.state {
        SourceState::Stopped => Some((State::Failed, "it has stopped; `lineate check` says why")),
        SourceState::Retrying if is_overdue => {
            Some((State::Failed, "its retries keep failing; `lineate check` says why"))
        }
        SourceState::Paused => Some((State::Unknown, "it is paused")),
        SourceState::Following if !status.is_observed => Some((State::Unknown, NOT_REACHED)),
        SourceState::Following | SourceState::Retrying => None,
    };
    let state = state.map(|(state, detail)| Finding::new(STATE, state, detail));
    [rejected, doubt, state].into_iter().flatten().collect()
}

fn summary(status: &SourceStatus, findings: &[Finding]) -> Finding {
    let details: Vec<&str> = findings.iter().filter_map(|finding| finding.detail.as_deref()).collect();
    let summary = match findings.iter().map(|finding| finding.state).max() {
        Some(worst) => Finding::new("", worst, details.join("; ")),
        None if status.state == SourceState::Retrying => Finding::new(
            "",
            State::Passed,
            "it began to retry less than five minutes ago; `lineate check` says why",
        ),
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
        }
    }

    #[test]
    fn the_outcome_follows_from_the_status_and_quotes_no_error() {
        let in_state = |state| SourceStatus { state, error: Some("card 4711".into()), ..following() };
        let retrying = |seconds: i64| SourceStatus {
            retrying_for: Some(DurationUs(seconds * 1_000_000)),
            ..in_state(SourceState::Retrying)
        };
        for (status, has_failed, state, parts) in [
            (following(), false, State::Passed, ""),
            (retrying(299), false, State::Passed, ""),
            (retrying(300), false, State::Failed, "(state)"),
            (retrying(1), true, State::Failed, "(state)"),
            (in_state(SourceState::Stopped), false, State::Failed, "(state)"),
            (in_state(SourceState::Paused), false, State::Unknown, "(state)"),
            (SourceStatus { is_observed: false, ..following() }, false, State::Unknown, "(state)"),
            (
                SourceStatus { doubt: Some("late rows".into()), ..following() },
                false,
                State::Failed,
                "(doubt)",
            ),
            (
                SourceStatus { rejected: 2, ..in_state(SourceState::Paused) },
                false,
                State::Failed,
                "(rejected)(state)",
            ),
        ] {
            let found = findings(&status, has_failed);
            let whole = summary(&status, &found);
            let columns: String = found.iter().map(|finding| finding.column.as_str()).collect();
            assert_eq!((whole.state, columns.as_str()), (state, parts), "{status:?}");
            assert!(!format!("{whole:?} {found:?}").contains("4711"), "{status:?}");
        }
    }
}
