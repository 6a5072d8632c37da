//! Long-running requests: a stream of progress events that ends with a result.

use lineate_proto::v1::{self, Progress};
use tonic::{Response, Status, Streaming};

use crate::{Error, Result, live::Live, retry::Retry};

/// An event of a long-running request.
pub(crate) enum Event<T> {
    Progress(Progress),
    Done(T),
}

/// A message that contains progress or the result.
pub(crate) trait WorkEvent: Default + PartialEq {
    type Output;
    /// The event in this message; `None` if it is empty.
    fn into_event(self) -> Option<Event<Self::Output>>;
}

macro_rules! work_event {
    ($message:ident, $module:ident, $variant:ident, $output:ident) => {
        impl WorkEvent for v1::$message {
            type Output = v1::$output;
            fn into_event(self) -> Option<Event<Self::Output>> {
                match self.event? {
                    v1::$module::Event::Progress(progress) => Some(Event::Progress(progress)),
                    v1::$module::Event::$variant(output) => Some(Event::Done(output)),
                }
            }
        }
    };
}

work_event!(IngestEvent, ingest_event, Report, LoadReport);
work_event!(IngestPlanEvent, ingest_plan_event, Report, IngestPlan);
work_event!(FillValuesEvent, fill_values_event, Report, FillValuesReport);
work_event!(FillEvent, fill_event, Report, FillReport);
work_event!(BackdateEvent, backdate_event, Report, BackdateReport);
work_event!(RefreshEvent, refresh_event, Report, RefreshReport);
work_event!(RefreshOutdatedEvent, refresh_outdated_event, Report, RefreshOutdatedReport);
work_event!(WithdrawEvent, withdraw_event, Report, WithdrawalReport);
work_event!(CreateDatasetEvent, create_dataset_event, Dataset, Dataset);
work_event!(VerifyDatasetEvent, verify_dataset_event, Report, VerifyReport);
work_event!(FindLeaksEvent, find_leaks_event, Report, LeakReport);
work_event!(VerifyEvent, verify_event, Report, VerifyReport);
work_event!(EraseRowsEvent, erase_rows_event, Report, RowErasure);
work_event!(RowHashesEvent, row_hashes_event, Report, HashedRows);
work_event!(RemoveEvent, remove_event, Report, Removal);
work_event!(RecallEvent, recall_event, Report, RecallReply);
work_event!(PlanEvent, plan_event, Report, Plan);
work_event!(RunChecksEvent, run_checks_event, Report, CheckReport);
work_event!(EvaluateModelEvent, evaluate_model_event, Report, Evaluation);
work_event!(DiffEvent, diff_event, Report, DiffReply);
work_event!(WaitForSourceEvent, wait_for_source_event, Report, SourceStatus);
work_event!(ReplaySourceEvent, replay_source_event, Report, ReplayedSource);
work_event!(RetrySourceEvent, retry_source_event, Report, RetriedMessages);

/// Sends a request that can be repeated, and reads the stream up to its result. If the server goes away meanwhile, the next
/// one starts again.
pub(crate) async fn follow_again<E, Call, Calling>(
    retry: &Retry,
    call: Call,
    mut on_progress: impl FnMut(Progress),
) -> Result<E::Output>
where
    E: WorkEvent,
    Call: Fn() -> Calling,
    Calling: Future<Output = std::result::Result<Response<Streaming<E>>, Status>>,
{
    let mut failures = retry.begin();
    loop {
        match follow(call(), &mut on_progress).await {
            Ok(output) => return Ok(output),
            Err(error) => retry.pause_or_fail(&mut failures, error).await?,
        }
    }
}

/// Sends a request and reads the stream up to its result. Skips events that this release does not know.
pub(crate) async fn follow<E: WorkEvent>(
    beginning: impl Future<Output = std::result::Result<Response<Streaming<E>>, Status>>,
    mut on_progress: impl FnMut(Progress),
) -> Result<E::Output> {
    let mut events = Live::begin(beginning).await?;
    while let Some(event) = events.next().await? {
        match event.into_event() {
            Some(Event::Progress(progress)) => on_progress(progress),
            Some(Event::Done(output)) => return Ok(output),
            None => {}
        }
    }
    Err(Error::lost("the server ended the progress stream without a result"))
}
