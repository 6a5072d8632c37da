//! Lets a query end between the batches that an operator reads.

use std::{fmt, sync::Arc, time::Duration};

use arrow::array::RecordBatch;
use datafusion::{
    common::{internal_err, tree_node::TreeNodeRecursion},
    error::Result as EngineResult,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, stream::RecordBatchStreamAdapter,
    },
};
use futures::{TryStreamExt, stream};
use tokio::{task::yield_now, time::Instant};

use super::{breaker::Watch, windows::Kept};
use crate::settings::BATCH_ROWS;

/// How many rows a join gets at first.
const FIRST_ROWS: usize = 32;
/// If a join takes longer than this for some rows, it gets fewer the next time.
const LONG: Duration = Duration::from_millis(50);

/// What reads the rows.
#[derive(Debug, Clone)]
pub(super) enum Reader {
    /// A join. It can compare each row with millions of others, so it gets few at a time if that takes long.
    Join,
    /// Windows that count the rows that they keep.
    Windows,
    /// Windows that keep all rows. They are counted here.
    WindowsOverAll(Arc<Kept>),
}

/// Passes rows on. Before each batch, the query can end.
#[derive(Debug)]
pub(super) struct PausingExec {
    pub(super) input: Arc<dyn ExecutionPlan>,
    pub(super) reader: Reader,
}

impl DisplayAs for PausingExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for PausingExec {
    fn name(&self) -> &'static str {
        "PausingExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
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
        let [input] = children.as_slice() else { return internal_err!("this operator has one input") };
        Ok(Arc::new(Self { input: input.clone(), reader: self.reader.clone() }))
    }

    fn execute(&self, part: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let passing = Passing {
            watch: context.session_config().get_extension::<Watch>(),
            batches: self.input.execute(part, context)?,
            reader: self.reader.clone(),
            rest: None,
            join_rows: FIRST_ROWS,
            passed: Instant::now(),
        };
        let rows = stream::try_unfold(passing, Passing::next);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

/// Rows that are being passed on.
struct Passing {
    watch: Option<Arc<Watch>>,
    batches: SendableRecordBatchStream,
    reader: Reader,
    /// The rows of the last batch that a join did not get yet.
    rest: Option<RecordBatch>,
    /// How many rows a join gets at a time.
    join_rows: usize,
    /// When the last rows were passed on.
    passed: Instant,
}

impl Passing {
    /// The next rows, after a pause. `None` at the end.
    async fn next(mut self) -> EngineResult<Option<(RecordBatch, Self)>> {
        // The last rows are done when more are wanted.
        let is_slow = self.passed.elapsed() > LONG;
        let join_rows = if is_slow { self.join_rows / 2 } else { self.join_rows * 2 };
        self.join_rows = join_rows.clamp(1, BATCH_ROWS);
        let next = match self.rest.take() {
            Some(rest) => Some(rest),
            None => self.batches.try_next().await?,
        };
        let Some(mut batch) = next else { return Ok(None) };
        match &self.reader {
            Reader::Join if batch.num_rows() > self.join_rows => {
                self.rest = Some(batch.slice(self.join_rows, batch.num_rows() - self.join_rows));
                batch = batch.slice(0, self.join_rows);
            }
            Reader::WindowsOverAll(kept) => kept.add(&batch)?,
            Reader::Join | Reader::Windows => {}
        }
        yield_now().await;
        self.passed = Instant::now();
        // A join collects its results before a guard sees them, and other queries can have grown during the pause.
        if let Some(watch) = &self.watch {
            watch.check(0, self.passed.into_std())?;
        }
        Ok(Some((batch, self)))
    }
}
