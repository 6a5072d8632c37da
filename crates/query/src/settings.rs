//! The settings, functions and limits of all queries.

use std::{num::NonZeroUsize, sync::Arc};

use datafusion::{
    execution::{
        SessionState, SessionStateBuilder, SessionStateDefaults,
        disk_manager::{DiskManagerBuilder, DiskManagerMode},
        memory_pool::TrackConsumersPool,
        runtime_env::RuntimeEnvBuilder,
    },
    prelude::SessionConfig,
};
use lineate_node::{
    Node,
    sql::{CATALOG, SYSTEM},
};
use lineate_os::Memory;
use lineate_types::limits;

use crate::{
    Result, asof, functions,
    operator_limits::{Breaker, OperatorLimits, SortHeadroomPool},
    type_limits::TypeLimits,
};

/// Rows that are computed at a time.
pub(crate) const BATCH_ROWS: usize = 8_192;
/// A sort that spills reserves one of so many parts of the memory, for merging. Of 1 GiB, that is about the default of the query engine.
const MERGE_PARTS: usize = 100;
/// A merge of temporary files opens one file for every so many bytes of memory per thread. It reserves four batches for each
/// file. Without a limit it would take all free memory, and the operators that read its rows would fail.
const MERGED_FILE_BYTES: usize = 4 * 1024 * 1024;

/// What all queries of an engine share.
#[derive(Debug, Clone, Copy)]
pub struct Resources {
    /// The size of the memory pool. Sorts that need more spill to the disk.
    pub memory_bytes: usize,
    /// The threads that plan and compute.
    pub threads: NonZeroUsize,
    /// Reads the memory of the process. Queries are stopped before it runs out, unless this returns `None`.
    pub read_memory: fn() -> Option<Memory>,
}

/// [`limits::SQL_MEMORY_BYTES`], and one thread per core, up to [`limits::SQL_THREADS`].
impl Default for Resources {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = NonZeroUsize::new(cores.min(limits::SQL_THREADS)).unwrap_or(NonZeroUsize::MIN);
        Self { memory_bytes: limits::SQL_MEMORY_BYTES, threads, read_memory: lineate_os::memory }
    }
}

/// The settings that change results.
fn config() -> SessionConfig {
    let mut config = SessionConfig::new().with_batch_size(BATCH_ROWS);
    // Not every client knows the newer types for text.
    config.options_mut().sql_parser.map_string_types_to_utf8view = false;
    config
}

/// Returns a state for expressions, which name no tables and have no aggregates.
pub(crate) fn state_of_expressions() -> SessionState {
    SessionStateBuilder::new()
        .with_config(config())
        .with_type_planner(Arc::new(TypeLimits))
        .with_expr_planners(SessionStateDefaults::default_expr_planners())
        .with_scalar_functions(functions::bounded(SessionStateDefaults::default_scalar_functions()))
        .build()
}

/// Returns a state without tables. File formats are left out, so that no statement can name a file.
///
/// # Errors
/// There is no temporary directory.
pub(crate) fn state_without_tables(node: &Node, resources: Resources) -> Result<SessionState> {
    let Resources { memory_bytes, threads, .. } = resources;
    let mut config = config()
        .with_default_catalog_and_schema(CATALOG, SYSTEM)
        .with_create_default_catalog_and_schema(false)
        .with_information_schema(true)
        .with_extension(Arc::new(Breaker::new(resources)))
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
    let disk = DiskManagerBuilder::default()
        .with_max_spill_merge_fan_in((memory_bytes / threads.get() / MERGED_FILE_BYTES).max(2))
        .with_mode(DiskManagerMode::Directories(vec![node.data_dir().tmp_dir()]));
    // An error about memory names the operators that use most of it.
    let shown = NonZeroUsize::MIN.saturating_add(2);
    let memory = TrackConsumersPool::new(SortHeadroomPool::new(memory_bytes), shown);
    let runtime = RuntimeEnvBuilder::new().with_disk_manager_builder(disk).with_memory_pool(Arc::new(memory));
    let state = SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(runtime.build_arc()?)
        .with_query_planner(Arc::new(asof::Planner))
        .with_physical_optimizer_rule(Arc::new(OperatorLimits))
        .with_type_planner(Arc::new(TypeLimits))
        .with_expr_planners(SessionStateDefaults::default_expr_planners())
        .with_scalar_functions(functions::bounded(SessionStateDefaults::default_scalar_functions()))
        .with_aggregate_functions(SessionStateDefaults::default_aggregate_functions())
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .with_table_function_list(SessionStateDefaults::default_table_functions());
    Ok(state.build())
}
