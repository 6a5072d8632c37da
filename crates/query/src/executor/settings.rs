//! The settings, functions and limits of all queries.

use std::{num::NonZeroUsize, sync::Arc};

use datafusion::{
    execution::{
        SessionState, SessionStateBuilder, SessionStateDefaults,
        disk_manager::{DiskManagerBuilder, DiskManagerMode},
        memory_pool::TrackConsumersPool,
        runtime_env::RuntimeEnvBuilder,
    },
    optimizer::Optimizer,
};
use lineate_node::sql::{CATALOG, SYSTEM};

use super::{Setup, asof, host::Host, memory::SharedPool, null_subqueries::NullSubqueries};
use crate::{
    Error, Result, durations::DaysAsHours, optional_seconds::OptionalSeconds, separate_lists::SeparateLists,
    statement, type_limits::StatementTypes,
};

/// Functions that are left out. They make any type, also those that clients do not know.
const LEFT_OUT: [&str; 2] = ["arrow_cast", "arrow_try_cast"];
/// A sort that spills reserves one of so many parts of the memory, for merging. Of 1 GiB, that is about the default of the query engine.
const MERGE_PARTS: usize = 100;
/// A merge of temporary files opens one file for every so many bytes of memory per thread. It reserves four batches for each
/// file. Without a limit it would take all free memory, and the operators that read its rows would fail.
const MERGED_FILE_BYTES: usize = 4 * 1024 * 1024;

/// Returns a state without tables. File formats are left out, so that no statement can name a file.
///
/// # Errors
/// It is called twice.
pub(super) fn state_without_tables(host: &Arc<Host>, setup: &Setup) -> Result<SessionState> {
    let Setup { memory_bytes, threads, .. } = *setup;
    let mut config = statement::config()
        .with_default_catalog_and_schema(CATALOG, SYSTEM)
        .with_create_default_catalog_and_schema(false)
        .with_information_schema(true)
        .with_target_partitions(threads.get())
        .with_sort_spill_reservation_bytes(memory_bytes / MERGE_PARTS)
        // Statistics open the rows of a view. They are turned on for queries that run and have joins.
        .with_collect_statistics(false)
        // The order of labels is that of their training set.
        .with_enable_subquery_sort_elimination(false);
    let optimizer = &mut config.options_mut().optimizer;
    optimizer.expand_views_at_output = true;
    // It would allocate room for as many groups as `LIMIT` says, in each thread (DataFusion 55.3).
    optimizer.enable_topk_aggregation = false;
    // Given the directory itself, the query engine would write to it at once.
    tempfile::env::override_temp_dir(&setup.directory)
        .map_err(|_| Error::internal("a process has two executors"))?;
    let disk = DiskManagerBuilder::default()
        .with_max_spill_merge_fan_in((memory_bytes / threads.get() / MERGED_FILE_BYTES).max(2))
        .with_mode(DiskManagerMode::OsTmpDirectory);
    // An error about memory names the operators that use most of it.
    let shown = NonZeroUsize::MIN.saturating_add(2);
    let memory = TrackConsumersPool::new(SharedPool::new(host.clone(), memory_bytes), shown);
    let runtime = RuntimeEnvBuilder::new().with_disk_manager_builder(disk).with_memory_pool(Arc::new(memory));
    let mut functions = SessionStateDefaults::default_scalar_functions();
    functions.retain(|function| !LEFT_OUT.contains(&function.name()));
    let mut rules = Optimizer::new().rules;
    rules.insert(0, Arc::new(SeparateLists));
    rules.insert(1, Arc::new(DaysAsHours));
    rules.insert(0, Arc::new(NullSubqueries));
    rules.insert(0, Arc::new(OptionalSeconds));
    let state = SessionStateBuilder::new()
        .with_config(config)
        .with_optimizer_rules(rules)
        .with_runtime_env(runtime.build_arc()?)
        .with_query_planner(Arc::new(asof::Planner))
        .with_type_planner(Arc::new(StatementTypes))
        .with_expr_planners(SessionStateDefaults::default_expr_planners())
        .with_scalar_functions(functions)
        .with_aggregate_functions(SessionStateDefaults::default_aggregate_functions())
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .with_table_function_list(SessionStateDefaults::default_table_functions());
    Ok(state.build())
}
