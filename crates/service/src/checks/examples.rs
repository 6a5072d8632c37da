//! Names the predictions that show skew in recorded results. Their ids are read from the log, so an erased one is never named.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lineate_proto::v1::{CheckReport, CheckResult, ListChecksRequest};
use lineate_types::TimestampUs;
use lineate_watch::LogPosition;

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
    let read = tokio::time::timeout(READ_TIMEOUT, read_ids(app, result)).await;
    let Ok(Ok(ids)) = read else { return of_features };
    for finding in &mut result.findings {
        if let Some(id) = LogPosition::in_detail(&finding.detail).and_then(|position| ids.get(&position)) {
            let cause = LogPosition::replace_by_id(&mut finding.detail, id);
            add_cause(finding, cause);
            of_features.insert(finding.column.clone(), id.clone());
        }
    }
    of_features
}

async fn read_ids(app: &App, result: &CheckResult) -> Result<BTreeMap<LogPosition, String>> {
    let wanted: BTreeSet<LogPosition> =
        result.findings.iter().filter_map(|finding| LogPosition::in_detail(&finding.detail)).collect();
    if wanted.is_empty() {
        return Ok(BTreeMap::new());
    }
    let project = parse::reference("project", &result.project)?.name.name;
    app.check_project(&project)?;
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
    Ok(reading.await.map_err(lineate_node::Error::from)??)
}
