//! Plans tasks, sends them to their nodes, and merges their outputs.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use datafusion::{
    common::{internal_datafusion_err, internal_err},
    error::Result as EngineResult,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{ExecutionPlan, coalesce_partitions::CoalescePartitionsExec},
    prelude::SessionConfig,
};
use datafusion_distributed::{
    ChannelResolver, DistributedExec, DistributedExt, DistributedLeafExec, NetworkBoundary,
    NetworkCoalesceExec, RouteTasksEvent, RouteTasksEventResponse, RouteTasksHandler, Stage, WorkerChannel,
    grpc::{BoxCloneSyncChannel, create_worker_client},
};
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream, stream::BoxStream};
use tower::{ServiceExt, service_fn};
use url::Url;
use uuid::Uuid;

use super::{
    RoutedTask, guard,
    leaf::{TaskCodec, TaskExec, read_part},
};
use crate::Error;

/// The node of each task, in their order.
struct Routes(Vec<Url>);

/// The channel to each node.
struct Channels(BTreeMap<Url, BoxCloneSyncChannel>);

/// Runs tasks on their nodes, all at the same time. Returns the parts of their outputs as they arrive, each with the position of its task.
/// An error ends one task, and not the stream. Dropping the stream cancels the tasks. It must be polled in a runtime.
pub fn run(tasks: Vec<RoutedTask>) -> BoxStream<'static, lineate_node::Result<(usize, Bytes)>> {
    let batches = stream::once(async move { execute(tasks) }).try_flatten();
    let parts = batches.map(|batch| read_part(&batch?));
    parts.map_err(|error| Error::from(error).into()).boxed()
}

fn execute(tasks: Vec<RoutedTask>) -> EngineResult<SendableRecordBatchStream> {
    let (mut routes, mut channels, mut leaves) = (Vec::new(), BTreeMap::new(), Vec::new());
    for (node, channel, task) in tasks {
        // The URL only names the channel.
        let url = Url::parse(&format!("lineate://node-{}", node.node()));
        let url = url.map_err(|error| internal_datafusion_err!("{error}"))?;
        routes.push(url.clone());
        channels.insert(url, guarded(channel));
        leaves.push(Arc::new(TaskExec::planned(task)) as Arc<dyn ExecutionPlan>);
    }
    let config = SessionConfig::new()
        .with_distributed_user_codec(TaskCodec::for_coordinator())
        .with_distributed_route_tasks_handler(Routes(routes))
        .with_distributed_channel_resolver(Channels(channels))
        // It would run on the threads that also receive heartbeats.
        .with_distributed_compression(None)?;
    plan(leaves)?.execute(0, Arc::new(TaskContext::default().with_session_config(config)))
}

fn guarded(channel: BoxCloneSyncChannel) -> BoxCloneSyncChannel {
    BoxCloneSyncChannel::new(service_fn(move |request| {
        let check = guard::response_to(&request);
        channel.clone().oneshot(request).map_ok(check)
    }))
}

/// Returns a plan with one stage. The distributed planner is not used, because it would execute a stage with a single task here.
fn plan(leaves: Vec<Arc<dyn ExecutionPlan>>) -> EngineResult<DistributedExec> {
    let Some(first) = leaves.first().cloned() else { return internal_err!("there are no tasks") };
    let tasks = leaves.len();
    let leaf = DistributedLeafExec::try_new(first, leaves)?;
    let boundary = NetworkCoalesceExec::try_new(Arc::new(leaf), tasks, 1)?;
    // Workers tell the tasks of different plans apart by this id.
    let mut stage = boundary.input_stage().clone();
    if let Stage::Local(stage) = &mut stage {
        stage.query_id = Uuid::new_v4();
    }
    let boundary: Arc<dyn ExecutionPlan> = boundary.with_input_stage(stage)?;
    Ok(DistributedExec::new(Arc::new(CoalescePartitionsExec::new(boundary))))
}

impl RouteTasksHandler for Routes {
    fn handle(&self, _: RouteTasksEvent<'_>) -> Option<EngineResult<RouteTasksEventResponse>> {
        Some(Ok(RouteTasksEventResponse::new(self.0.clone())))
    }
}

#[async_trait]
impl ChannelResolver for Channels {
    async fn get_worker_client_for_url(&self, url: &Url) -> EngineResult<Box<dyn WorkerChannel>> {
        let channel =
            self.0.get(url).ok_or_else(|| internal_datafusion_err!("no task is routed to {url}"))?;
        Ok(create_worker_client(channel.clone()))
    }
}
