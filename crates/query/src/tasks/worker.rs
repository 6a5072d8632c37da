//! The service that executes the tasks of other nodes.

use async_trait::async_trait;
use datafusion::{
    common::exec_err,
    error::Result as EngineResult,
    execution::{SessionState, SessionStateBuilder},
};
use datafusion_distributed::{
    DistributedExt, Worker, WorkerPlanRewriteEvent, WorkerPlanRewriteEventResponse, WorkerQueryContext,
    WorkerSessionBuilder,
};
use lineate_types::limits;
use tonic::service::Routes;

use super::{
    AcceptTask,
    leaf::{TaskCodec, TaskExec},
};

/// Builds the session of each task.
struct Sessions(AcceptTask);

/// Returns the gRPC service of a worker. It does not check who calls it, so only other nodes must reach it.
pub fn serve(accept: AcceptTask) -> Routes {
    let service = Worker::from_session_builder(Sessions(accept)).into_worker_server();
    Routes::new(service.max_decoding_message_size(limits::REMOTE_LABEL_BYTES + limits::CHUNK_BYTES))
}

#[async_trait]
impl WorkerSessionBuilder for Sessions {
    async fn build_session_state(&self, mut context: WorkerQueryContext) -> EngineResult<SessionState> {
        let config = context.builder.config().take().unwrap_or_default();
        let config = config
            .with_distributed_user_codec(TaskCodec::for_worker(self.0.clone()))
            .with_distributed_worker_plan_rewrite_handler(refuse_other_plans);
        // The given builder has all functions. Tasks need none, and registering them takes time.
        let runtime = context.builder.runtime_env().take().unwrap_or_default();
        Ok(SessionStateBuilder::new().with_config(config).with_runtime_env(runtime).build())
    }
}

/// Any plan of the query engine can be decoded, also one that reads or writes files.
fn refuse_other_plans(event: WorkerPlanRewriteEvent<'_>) -> EngineResult<WorkerPlanRewriteEventResponse> {
    match event.plan.is::<TaskExec>() {
        true => Ok(WorkerPlanRewriteEventResponse::new(event.plan)),
        false => exec_err!("this node only runs tasks of joins, and not {}", event.plan.name()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::{physical_plan::coalesce_partitions::CoalescePartitionsExec, prelude::SessionConfig};

    use super::*;

    #[test]
    fn a_plan_with_another_operator_is_refused() {
        let (task, config) = (Arc::new(TaskExec::planned("task".into())), SessionConfig::new());
        let check = |plan| refuse_other_plans(WorkerPlanRewriteEvent { plan, session_config: &config });
        assert!(check(task.clone()).is_ok());
        assert!(check(Arc::new(CoalescePartitionsExec::new(task))).is_err());
    }
}
