//! Erasures with a deadline, and the sweeps that serve them.

use lineate_node::{
    Node,
    api::{ErasureTerm, Progress},
};
use lineate_proto::v1::{
    EraseRowsEvent, RowErasure, ScheduleErasureRequest, ScheduledErasure, SweepRequest,
    erase_rows_event::Event,
};
use lineate_training::{
    ErasureReport, Error as TrainingError, finish_row_erasures, places_that_sweeps_miss, plan_erasure,
};
use lineate_types::{Action, DurationUs, phrase};

use super::rows::{engine, keys_of, message, wait_until_forgotten};
use crate::{
    App, Error, Result,
    messages::parse,
    streams::{Events, work},
};

/// The latest deadline, so that a wrong unit does not put off an erasure for ever.
const LONGEST_WAIT: DurationUs = DurationUs(366 * 24 * 3_600 * 1_000_000);

/// Records that rows must be erased before a deadline. It reads no rows, and waits for no running erasure.
///
/// # Errors
/// An entity does not exist, a value is not a key of it, or the caller may not erase in its project.
pub async fn schedule(app: &App, request: ScheduleErasureRequest) -> Result<ScheduledErasure> {
    schedule_with_term(app, request, ErasureTerm::Ordinary).await
}

pub(super) async fn schedule_with_term(
    app: &App,
    request: ScheduleErasureRequest,
    term: ErasureTerm,
) -> Result<ScheduledErasure> {
    let ScheduleErasureRequest { entities, order, within_us, position } = request;
    let keys = keys_of(app, &entities, |project| app.check_project(project))?;
    if order.is_empty() {
        return Err(Error::Invalid("the order or the reason for the erasure is missing".into()));
    }
    if !(0..=LONGEST_WAIT.0).contains(&within_us) {
        return Err(Error::Invalid(format!(
            "the deadline of an erasure must be within 0s to {LONGEST_WAIT}"
        )));
    }
    let requester = parse::requester(app.principal(), position)?;
    let erasures = app.node().erasures();
    let (record, deadline) = erasures.request(&requester, &keys, &order, DurationUs(within_us), term).await?;

    let needs_sweep = within_us == 0 || (app.is_embedded() && erasures.is_sweep_due());
    let mut report = ErasureReport::default();
    report.copies.extend(places_that_sweeps_miss(app.node(), &keys, term));
    let RowErasure { mut left, mut actions, checkpoint, .. } = message(app, report, Vec::new());
    if app.is_embedded() && !needs_sweep {
        let warning = phrase!(
            "no server runs that could start the sweep; before the deadline, run `lineate serve`, or {sweep}";
            sweep = Action::sweep_erasures()
        );
        actions.extend(lineate_proto::actions(warning.actions()));
        left.push(warning.to_string());
    }
    Ok(ScheduledErasure {
        record: record.to_string(),
        keys: keys.values().map(|keys| keys.len() as u64).sum(),
        deadline_us: deadline.0,
        left,
        actions,
        needs_sweep,
        checkpoint,
        ..ScheduledErasure::default()
    })
}

/// Runs the sweep that is due, and waits until the old files are gone. A server does this by itself, so any operator may ask for it.
/// Reports the models and copies of some keys. Without keys, it sweeps all waiting requests, as a request that allows no time would.
///
/// # Errors
/// Those of [`schedule`], or there are too many heavy requests. Other errors end the stream.
pub fn sweep(app: &App, request: &SweepRequest) -> Result<Events<EraseRowsEvent>> {
    let keys = match request.entities.as_slice() {
        [] => None,
        entities => Some(keys_of(app, entities, |project| app.check_project(project))?),
    };
    let sweeper = app.clone();
    work::run(
        app,
        |progress| async move {
            progress(Progress { phase: "erasing rows", done: 0, total: None, unit: "", rows: 0 });
            if keys.is_none() {
                let _turn = sweeper.node().erasures().row_eraser().turn().await;
                sweeper.node().erasures().begin_all_sweeps().await?;
            }
            sweep_and_finish(sweeper.node()).await?;
            let mut left = wait_until_forgotten(&sweeper, &progress).await?;
            let erasures = sweeper.node().erasures();
            // On a server, other callers may have made new requests since.
            let has_left_some = sweeper.is_embedded()
                && sweeper.node().rows().read().erasures().requests().next_sweep().is_some();
            if has_left_some || erasures.is_sweep_due() || !erasures.row_eraser().unfinished().is_empty() {
                left.push(
                    "some erasures are not done; look at `system.erasures` and `lineate cluster status`"
                        .to_owned(),
                );
            }
            let Some(keys) = keys else { return Ok(message(&sweeper, ErasureReport::default(), left)) };

            // The sweep had only the tags. A search for the keys also finds what it has missed.
            let sql = engine(&sweeper).await;
            let mut report = plan_erasure(sweeper.node(), sql, keys, ErasureTerm::Ordinary, progress).await?;
            let views = report.rows.views.drain(..).map(|found| found.view);
            let datasets = report.rows.datasets.drain(..).map(|found| found.dataset);
            for place in views.chain(datasets).chain(report.queries.drain(..)) {
                left.push(format!(
                    "{place} has these keys after the sweep; run `lineate erase` without a deadline"
                ));
            }
            Ok(message(&sweeper, report, left))
        },
        |progress| EraseRowsEvent { event: Some(Event::Progress(progress)) },
        |report| EraseRowsEvent { event: Some(Event::Report(report)) },
    )
}

/// Begins a sweep if one is due, and completes all erasures.
pub(crate) async fn sweep_and_finish(node: &Node) -> std::result::Result<(), TrainingError> {
    let turn = node.erasures().row_eraser().turn().await;
    let begun = node.erasures().begin_due_sweep().await;
    drop(turn);
    // A sweep that cannot begin must not hold up the erasures that have.
    finish_row_erasures(node).await?;
    Ok(begun?)
}
