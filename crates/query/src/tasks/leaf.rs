//! The operator that is one task, and how it is sent to a worker. Each of its batches has one row: a part of the output.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{Array, AsArray, LargeBinaryArray, RecordBatch, UInt64Array},
    buffer::OffsetBuffer,
    datatypes::{DataType, Field, Schema, SchemaRef, UInt64Type},
};
use bytes::Bytes;
use datafusion::{
    common::{exec_err, internal_err, tree_node::TreeNodeRecursion},
    error::Result as EngineResult,
    execution::TaskContext,
    physical_expr::{EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, SendableRecordBatchStream,
        execution_plan::{Boundedness, EmissionType},
        stream::RecordBatchStreamAdapter,
    },
};
use datafusion_distributed::DistributedTaskContext;
use datafusion_proto::physical_plan::{PhysicalExtensionCodec, PhysicalProtoConverterExtension};
use futures::StreamExt;

use super::{AcceptTask, Output};
use crate::error::passed_on;

/// One task.
pub(super) struct TaskExec {
    state: State,
    properties: Arc<PlanProperties>,
}

enum State {
    /// On the coordinator: the encoded task.
    Planned(Bytes),
    /// On a worker: the output, until it is executed. Workers cache plans, so nothing of the task must stay in one.
    Accepted(Mutex<Option<Output>>),
}

/// Encodes tasks on the coordinator, and accepts them on a worker.
pub(super) struct TaskCodec(Option<AcceptTask>);

impl TaskExec {
    /// A task that is to be sent to a worker.
    pub(super) fn planned(task: Bytes) -> Self {
        Self::new(State::Planned(task))
    }

    fn new(state: State) -> Self {
        let columns = vec![
            Field::new("task", DataType::UInt64, false),
            Field::new("part", DataType::LargeBinary, false),
        ];
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(Schema::new(columns))),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { state, properties: Arc::new(properties) }
    }

    fn take_output(&self) -> Option<Output> {
        let State::Accepted(output) = &self.state else { return None };
        output.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl TaskCodec {
    pub(super) fn for_coordinator() -> Self {
        Self(None)
    }

    pub(super) fn for_worker(accept: AcceptTask) -> Self {
        Self(Some(accept))
    }
}

/// Returns the position of the task that a batch is from, and its part of the output.
///
/// # Errors
/// The batch is not from a [`TaskExec`].
pub(super) fn read_part(batch: &RecordBatch) -> EngineResult<(usize, Bytes)> {
    if let [task, part] = batch.columns()
        && let (Some(task), Some(part)) = (task.as_primitive_opt::<UInt64Type>(), part.as_binary_opt::<i64>())
        && part.len() == 1
    {
        return Ok((task.value(0) as usize, Bytes::copy_from_slice(part.value(0))));
    }
    exec_err!("a worker returned something other than a part of an output")
}

fn write_part(schema: SchemaRef, task: usize, part: Bytes) -> EngineResult<RecordBatch> {
    let part = LargeBinaryArray::try_new(OffsetBuffer::from_lengths([part.len()]), part.into(), None)?;
    Ok(RecordBatch::try_new(schema, vec![Arc::new(UInt64Array::from(vec![task as u64])), Arc::new(part)])?)
}

impl ExecutionPlan for TaskExec {
    fn name(&self) -> &'static str {
        "TaskExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        if children.is_empty() { Ok(self) } else { internal_err!("a task has no children") }
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let Some(output) = self.take_output() else { return exec_err!("a task runs once, on a worker") };
        let (schema, task) = (self.schema(), DistributedTaskContext::from_ctx(&context).task_index);
        let batches = output.map(move |part| write_part(schema.clone(), task, part.map_err(passed_on)?));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

impl PhysicalExtensionCodec for TaskCodec {
    fn try_encode(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        encoded: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> EngineResult<()> {
        let Some(TaskExec { state: State::Planned(task), .. }) = plan.downcast_ref() else {
            return internal_err!("{} is not a planned task", plan.name());
        };
        encoded.extend_from_slice(task);
        Ok(())
    }

    fn try_decode(
        &self,
        encoded: &[u8],
        _: &[Arc<dyn ExecutionPlan>],
        _: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let Some(accept) = &self.0 else { return internal_err!("only workers accept tasks") };
        let output = accept(Bytes::copy_from_slice(encoded)).map_err(passed_on)?;
        Ok(Arc::new(TaskExec::new(State::Accepted(Mutex::new(Some(output))))))
    }
}

impl DisplayAs for TaskExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Without the task, which has keys of entities.
impl fmt::Debug for TaskExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for TaskCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskCodec")
    }
}
