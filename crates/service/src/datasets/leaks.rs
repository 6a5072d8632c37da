//! Searches a training set for leaks (`docs/reference/leaks.md`).

use futures::StreamExt;
use lineate_proto::v1::{
    FindLeaksEvent, FindLeaksRequest, LeakReport,
    find_leaks_event::Event,
    leak_report::{Cause, Finding, Strength},
};
use lineate_training::{Leak, LeakFinding};
use lineate_types::Phrase;
use tonic::Status;

use crate::{
    App, Result,
    reads::Action,
    streams::{Events, work},
    trace,
};

/// Streams progress, then the report.
///
/// # Errors
/// The training set does not exist, the caller lacks the role in its project, or there are too many heavy requests.
pub fn find(app: &App, request: FindLeaksRequest) -> Result<Events<FindLeaksEvent>> {
    trace::about("dataset", &request.dataset);
    let dataset = super::find(app, &request.dataset)?;
    let label = Some(request.label).filter(|label| !label.is_empty());
    let reader = app.clone();
    work::run_for(
        app,
        Some(dataset.draft.project.clone()),
        |progress| async move {
            reader.record_scan_of_dataset(Action::Query, &dataset).await?;
            let (draft, version) = (&dataset.draft, dataset.version);
            let (title, rows) = (format!("{}/{}@v{version}", draft.project, draft.name), draft.all_rows());
            let found = lineate_training::find_leaks(reader.node(), dataset, label, progress).await?;
            let strongest =
                found.strongest.into_iter().map(|(feature, strength)| Strength { feature, strength });
            let advice = found.leaks.iter().map(|leak| &leak.message).chain(&found.not_checked);
            let actions = lineate_proto::actions(advice.flat_map(Phrase::actions));
            Ok(LeakReport {
                dataset: title,
                label: found.label.unwrap_or_default(),
                rows,
                causes: found.leaks.into_iter().map(cause).collect(),
                accepted: found.accepted.into_iter().map(cause).collect(),
                strongest: strongest.collect(),
                not_checked: crate::messages::texts(&found.not_checked),
                actions,
            })
        },
        |progress| FindLeaksEvent { event: Some(Event::Progress(progress)) },
        |report| FindLeaksEvent { event: Some(Event::Report(report)) },
    )
}

/// Like [`find`], without progress.
///
/// # Errors
/// Those of [`find`], the labels have no such column, or a file is damaged.
pub async fn report(app: &App, request: FindLeaksRequest) -> Result<LeakReport, Status> {
    let mut events = find(app, request)?;
    while let Some(event) = events.next().await {
        if let Some(Event::Report(report)) = event?.event {
            return Ok(report);
        }
    }
    Err(Status::unavailable("the search for leaks was stopped; try again"))
}

fn cause(leak: Leak) -> Cause {
    let finding = |finding: LeakFinding| Finding {
        feature: finding.feature.unwrap_or_default(),
        column: finding.column.unwrap_or_default(),
        labels: finding.labels,
        why: finding.why.unwrap_or_default(),
    };
    Cause {
        kind: leak.kind.to_string(),
        certainty: leak.certainty.as_str().to_owned(),
        view: leak.view.unwrap_or_default(),
        message: leak.message.to_string(),
        findings: leak.findings.into_iter().map(finding).collect(),
    }
}
