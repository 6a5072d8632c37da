//! Names the predictions that show skew in recorded results. Their ids are read from the log, so an erased one is never named.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lineate_proto::v1::{CheckFinding, CheckReport, CheckResult, ListChecksRequest};
use lineate_types::TimestampUs;
use lineate_watch::{Finding, LogPosition};

use super::{add_cause, list, title};
use crate::{App, Result, messages::parse, reads::Action};

/// How long a result waits for its examples.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Like [`list`], with the predictions to explain.
///
/// # Errors
/// Those of [`list`].
pub async fn list_with_examples(app: &App, request: &ListChecksRequest) -> Result<CheckReport> {
    let mut report = list(app, request).await?;
    for result in &mut report.results {
        name_examples(app, result).await;
    }
    Ok(report)
}

/// Puts the ids into the findings of a recorded result, and returns them by feature. If the log cannot be read now, the findings keep
/// their advice to run the check.
pub async fn name_examples(app: &App, result: &mut CheckResult) -> BTreeMap<String, String> {
    let mut of_features = BTreeMap::new();
    let read = tokio::time::timeout(READ_TIMEOUT, read_examples(app, result)).await;
    let Ok(Ok(examples)) = read else { return of_features };
    for finding in result.findings.iter_mut().filter(|finding| is_skew(finding)) {
        if let Some((row, id)) = examples.get(&finding.column) {
            let cause = row.replace_by_id(&mut finding.detail, id);
            result.actions.extend(lineate_proto::actions(cause.actions()));
            add_cause(finding, Some(cause));
            of_features.insert(finding.column.clone(), id.clone());
        }
    }
    of_features
}

fn is_skew(finding: &CheckFinding) -> bool {
    finding.statistic == Finding::SKEW
}

/// The position and the id of the example of each feature that has one.
async fn read_examples(app: &App, result: &CheckResult) -> Result<BTreeMap<String, (LogPosition, String)>> {
    if !result.findings.iter().any(is_skew) {
        return Ok(BTreeMap::new());
    }
    let project = parse::reference("project", &result.project)?.name.name;
    app.check_project(&project)?;

    // The message of a result has no positions, so they come from its record.
    let last = app.watcher().last(app.node(), &project).await?;
    let recorded = last
        .into_iter()
        .find(|one| one.check == result.check && Some(one.checked_at.0) == result.checked_at_us);
    let findings = recorded.map(|one| one.findings).unwrap_or_default();
    let rows: BTreeMap<String, LogPosition> =
        findings.into_iter().filter_map(|finding| Some((finding.column, finding.example_row?))).collect();
    if rows.is_empty() {
        return Ok(BTreeMap::new());
    }

    let wanted: BTreeSet<LogPosition> = rows.values().copied().collect();
    let defined = app.catalog().watch(&project, &result.check).cloned();
    let window = result.summary.as_ref().and_then(|summary| summary.window_us).map(TimestampUs);
    let Some((defined, window)) = defined.zip(window) else { return Ok(BTreeMap::new()) };
    let permit = app.stream_permit_for(Some(project.clone()))?;
    app.record_scan(Action::Query, &project, &title(&defined)).await?;
    let reader = app.clone();
    // The permit is held until the reading ends, also if the caller leaves.
    let reading = tokio::spawn(async move {
        let _permit = permit;
        reader.watcher().prediction_ids(reader.node(), &defined, window, wanted).await
    });
    let ids = reading.await.map_err(lineate_node::Error::from)??;
    Ok(rows.into_iter().filter_map(|(column, row)| Some((column, (row, ids.get(&row)?.clone())))).collect())
}
