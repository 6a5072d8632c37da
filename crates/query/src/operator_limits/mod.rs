//! Limits of operators that have none of their own (DataFusion 55.3). Windows keep rows that the memory pool does not count. Joins can
//! compute for hours between two batches that they read, and a query only ends when it waits for something. Sorts reserve too
//! little memory for their keys. Batches have a number of rows, however long their values are.

mod breaker;
mod long_values;
mod pausing;
mod sizes;
mod sorts;
mod windows;

use std::sync::Arc;

pub(crate) use breaker::Breaker;
use datafusion::{
    common::{
        config::ConfigOptions,
        tree_node::{Transformed, TransformedResult, TreeNode},
    },
    error::Result as EngineResult,
    physical_optimizer::PhysicalOptimizerRule,
    physical_plan::{
        ExecutionPlan,
        coop::CooperativeExec,
        joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec},
        replace_children_if_necessary,
        unnest::UnnestExec,
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
};
use pausing::{PausingExec, Reader};
pub(crate) use sizes::{OFFSET_BYTES, constant_bytes, value_bytes};
pub(crate) use sorts::SortHeadroomPool;
use windows::CountedWindows;

/// Adds the limits to a plan. This must be the last step of the optimizer, because others would not recognise the operators any more.
#[derive(Debug)]
pub(crate) struct OperatorLimits;

impl PhysicalOptimizerRule for OperatorLimits {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        plan.transform_up(long_values::guarded).data()?.transform_up(limited).data()
    }

    fn name(&self) -> &'static str {
        "OperatorLimits"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn limited(plan: Arc<dyn ExecutionPlan>) -> EngineResult<Transformed<Arc<dyn ExecutionPlan>>> {
    let plan: Arc<dyn ExecutionPlan> = if plan.is::<WindowAggExec>() || plan.is::<BoundedWindowAggExec>() {
        Arc::new(CountedWindows::new(plan))
    } else if plan.is::<HashJoinExec>() || plan.is::<NestedLoopJoinExec>() {
        pausing_join(plan)?
    } else if plan.is::<CrossJoinExec>() || plan.is::<UnnestExec>() {
        plan
    } else {
        return Ok(Transformed::no(plan));
    };
    // These operators can return any number of batches for one that they read.
    Ok(Transformed::yes(Arc::new(CooperativeExec::new(plan))))
}

/// Lets a join pause. It keeps the rows of its first input, compares those of the second one with them, and can return nothing for long.
fn pausing_join(join: Arc<dyn ExecutionPlan>) -> EngineResult<Arc<dyn ExecutionPlan>> {
    let mut inputs: Vec<Arc<dyn ExecutionPlan>> = join.children().into_iter().cloned().collect();
    if let Some(input) = inputs.last_mut() {
        *input = Arc::new(PausingExec { input: input.clone(), reader: Reader::Join });
    }
    replace_children_if_necessary(join, inputs)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use datafusion::{
        execution::{
            SessionStateBuilder, SessionStateDefaults, memory_pool::GreedyMemoryPool,
            runtime_env::RuntimeEnvBuilder,
        },
        prelude::SessionContext,
    };
    use tokio::time::timeout;

    use super::*;
    use crate::settings::BATCH_ROWS;

    const MIB: usize = 1024 * 1024;

    /// The number of rows of a query that has so much memory.
    async fn rows_within(memory: usize, query: &str) -> EngineResult<usize> {
        let pool = Arc::new(GreedyMemoryPool::new(memory));
        let state = SessionStateBuilder::new()
            .with_runtime_env(RuntimeEnvBuilder::new().with_memory_pool(pool).build_arc()?)
            .with_physical_optimizer_rule(Arc::new(OperatorLimits))
            .with_expr_planners(SessionStateDefaults::default_expr_planners())
            .with_aggregate_functions(SessionStateDefaults::default_aggregate_functions())
            .with_table_function_list(SessionStateDefaults::default_table_functions());
        let batches = SessionContext::new_with_state(state.build()).sql(query).await?.collect().await?;
        assert!(batches.iter().all(|batch| batch.num_rows() <= BATCH_ROWS));
        Ok(batches.iter().map(|batch| batch.num_rows()).sum())
    }

    async fn rows(query: &str) -> EngineResult<usize> {
        rows_within(MIB, query).await
    }

    #[tokio::test]
    async fn the_rows_of_windows_count_as_memory() {
        let windows = |window: &str, count: usize| {
            format!("SELECT sum(value) OVER ({window}) FROM generate_series(1, {count})")
        };
        for window in [
            "",
            "ORDER BY value RANGE BETWEEN 1000000 PRECEDING AND CURRENT ROW",
            "ORDER BY value GROUPS BETWEEN 1000000 PRECEDING AND CURRENT ROW",
            "ORDER BY value RANGE BETWEEN CURRENT ROW AND 1000000 FOLLOWING",
        ] {
            assert_eq!(rows(&windows(window, 20_000)).await.expect(window), 20_000, "{window}");
            let refusal = rows(&windows(window, 1_000_000)).await.expect_err(window).to_string();
            assert!(refusal.contains("WindowAggExec"), "{window}: {refusal}");
        }
        let narrow = windows("ORDER BY value RANGE BETWEEN 9 PRECEDING AND CURRENT ROW", 100_000);
        assert_eq!(rows(&narrow).await.expect("keeps few rows"), 100_000);
    }

    #[tokio::test]
    async fn joins_return_the_same_rows() {
        let (few, many) = ("generate_series(1, 100)", "generate_series(1, 20000)");
        for (join, expected) in [
            (format!("{few} AS a CROSS JOIN {few} AS b"), 10_000),
            (format!("{few} AS a JOIN {few} AS b ON a.value = b.value"), 100),
            (format!("{few} AS a JOIN {few} AS b ON a.value < b.value"), 4_950),
            (format!("{few} AS a JOIN {many} AS b ON a.value > b.value"), 4_950),
            (format!("{few} AS a RIGHT JOIN {many} AS b ON a.value = b.value"), 20_000),
            (format!("{few} AS a FULL JOIN {many} AS b ON a.value = b.value AND b.value > 50"), 20_050),
        ] {
            let query = format!("SELECT a.value, b.value FROM {join}");
            assert_eq!(rows(&query).await.expect(&query), expected, "{query}");
        }
    }

    /// All tasks have one thread here, so the time is only noticed when the join pauses.
    #[tokio::test]
    async fn a_join_without_results_can_end() {
        let (many, endless) = ("generate_series(1, 100000)", "generate_series(1, 1000000000000000)");
        for condition in ["a.value + b.value < 0", "a.value % 2 = b.value % 2 AND a.value + b.value < 0"] {
            let begun = Instant::now();
            let query =
                format!("SELECT a.value, b.value FROM {many} AS a JOIN {endless} AS b ON {condition}");
            let joined = timeout(Duration::from_secs(3), rows_within(64 * MIB, &query)).await;
            assert!(joined.is_err(), "{condition}: {joined:?}");
            assert!(begun.elapsed() < Duration::from_secs(30), "{condition}");
        }
    }
}
