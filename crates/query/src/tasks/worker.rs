//! The service that executes the tasks of other nodes.

use async_trait::async_trait;
use datafusion::{
    error::Result as EngineResult,
    execution::{SessionState, SessionStateBuilder},
};
use datafusion_distributed::{DistributedExt, Worker, WorkerQueryContext, WorkerSessionBuilder};
use tonic::service::Routes;
use tower::util::MapRequestLayer;

use super::{AcceptTask, guard, leaf::TaskCodec};

/// Builds the session of each task.
struct Sessions(AcceptTask);

/// Returns the gRPC service of a worker. It does not check who calls it, so only other nodes must reach it.
pub fn serve(accept: AcceptTask) -> Routes {
    let service = Worker::from_session_builder(Sessions(accept)).into_worker_server();
    let routes = Routes::new(service.max_decoding_message_size(guard::MESSAGE_BYTES));
    routes.into_axum_router().layer(MapRequestLayer::new(guard::request)).into()
}

#[async_trait]
impl WorkerSessionBuilder for Sessions {
    async fn build_session_state(&self, mut context: WorkerQueryContext) -> EngineResult<SessionState> {
        let config = context.builder.config().take().unwrap_or_default();
        let config = config.with_distributed_user_codec(TaskCodec::for_worker(self.0.clone()));
        // The given builder has all functions. Tasks need none, and registering them takes time.
        let runtime = context.builder.runtime_env().take().unwrap_or_default();
        Ok(SessionStateBuilder::new().with_config(config).with_runtime_env(runtime).build())
    }
}
