//! The hashes of the rows of loads and seals, which erasures replace.

use lineate_node::{Cancellation, HashedRows};
use lineate_proto::v1::{
    self, CheckRowHashesRequest, RecordRowHashesRequest, RowHashesEvent, row_hashes_event::Event,
};

use crate::{
    App, Result, blocking, catalog, lineage,
    streams::{Events, work},
};

/// The most problems that a report names.
const NAMED_PROBLEMS: usize = 100;

/// Compares the rows that a training set has read with their hashes.
///
/// # Errors
/// It does not exist, the caller may not read its project, or there are too many heavy requests.
pub fn check(app: &App, request: &CheckRowHashesRequest) -> Result<Events<RowHashesEvent>> {
    let (worker, node) = (app.clone(), format!("dataset:{}", request.dataset));
    work::run(
        app,
        |progress| async move {
            let finder = worker.clone();
            let dataset = blocking(move || lineage::resolve(&finder, &node)).await?.id;
            let hashes = worker.node().erasures().row_eraser().row_hashes();
            let checking = |stop: Cancellation| async move { hashes.check(dataset, &progress, &stop).await };
            Ok(worker.node().tasks().work(checking).await?)
        },
        on_progress,
        on_end,
    )
}

/// Records hashes of the rows that erasures have left of a view without one.
///
/// # Errors
/// The view does not exist, the caller may not operate its project, or there are too many heavy requests.
pub fn record(app: &App, request: &RecordRowHashesRequest) -> Result<Events<RowHashesEvent>> {
    let view = catalog::view_named(app, &request.view)?;
    let history = view.recorded_history();
    let (worker, principal) = (app.clone(), app.principal().clone());
    work::run(
        app,
        |progress| async move {
            let hashes = worker.node().erasures().row_eraser().row_hashes();
            let recording = |stop: Cancellation| async move {
                hashes.record(&principal, history, &progress, &stop).await
            };
            Ok(worker.node().tasks().work(recording).await?)
        },
        on_progress,
        on_end,
    )
}

fn on_progress(progress: v1::Progress) -> RowHashesEvent {
    RowHashesEvent { event: Some(Event::Progress(progress)) }
}

fn on_end(HashedRows { records, rows, mut problems }: HashedRows) -> RowHashesEvent {
    let problems_left_out = problems.drain(problems.len().min(NAMED_PROBLEMS)..).count() as u64;
    RowHashesEvent {
        event: Some(Event::Report(v1::HashedRows { records, rows, problems, problems_left_out })),
    }
}
