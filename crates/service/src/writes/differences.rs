//! Loads only the rows in which files differ from a view.

use lineate_node::api::Reading;
use lineate_proto::v1::{IngestDifferencesRequest, IngestEvent, LoadReport, ingest_event::Event};
use lineate_sources::commit::{UploadComparison, load_differences};

use super::{governed, loads::load_request};
use crate::{
    App, Error, Result,
    streams::{Events, work},
};

/// The most `earlier_names` of a request.
const EARLIER_NAMES: usize = 16;

/// Compares files with a view, and loads the differences. Streams progress, then the report.
///
/// # Errors
/// The request is invalid, or the caller may not load rows into the view.
pub fn ingest(app: &App, request: IngestDifferencesRequest) -> Result<Events<IngestEvent>> {
    let IngestDifferencesRequest { view, files, name, first_us, last_us, earlier_names, plan, run } = request;
    let request = load_request(app, &view, &files, &run, Reading::default())?;
    let event_times_us = first_us.unwrap_or(i64::MIN)..=last_us.unwrap_or(i64::MAX);
    if event_times_us.is_empty() {
        return Err(Error::Invalid("the range of event times is empty; let it end after it begins".into()));
    }
    if name.is_empty() || earlier_names.len() > EARLIER_NAMES || earlier_names.iter().any(String::is_empty) {
        return Err(Error::Invalid(format!(
            "send a `name` and at most {EARLIER_NAMES} `earlier_names`, none of them empty"
        )));
    }
    let project = crate::catalog::project(app, request.project.clone())?;
    let may_rewrite = governed::check_replay(app, &project, &request.view.name).is_ok();
    let how = UploadComparison { name, event_times_us, earlier_names, is_plan: plan, may_rewrite };
    let worker = app.clone();
    work::run_for(
        app,
        request.project.clone(),
        move |progress| async move {
            let rows = load_differences(worker.node(), worker.principal(), request, how, progress).await?;
            worker.metrics().rows_written(if plan { 0 } else { rows });
            Ok(LoadReport { rows, already_loaded: rows == 0, ..LoadReport::default() })
        },
        |progress| IngestEvent { event: Some(Event::Progress(progress)) },
        |report| IngestEvent { event: Some(Event::Report(report)) },
    )
}
