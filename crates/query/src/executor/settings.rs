//! The settings, functions and limits of all queries.

use std::{cell::OnceCell, num::NonZeroUsize, sync::Arc};

use datafusion::{
    execution::{
        SessionState, SessionStateDefaults,
        disk_manager::{DiskManagerBuilder, DiskManagerMode},
        memory_pool::TrackConsumersPool,
        runtime_env::{RuntimeEnv, RuntimeEnvBuilder},
    },
    prelude::SessionConfig,
};
use lineate_node::sql::{CATALOG, SYSTEM};
use lineate_types::Revision;

use super::{Setup, asof, host::Host, memory::SharedPool};
use crate::{
    Error, Result,
    corrections::{self, Rules},
    statement,
};

/// Functions that are left out. They make any type, also those that clients do not know.
const LEFT_OUT: [&str; 2] = ["arrow_cast", "arrow_try_cast"];
/// A sort that spills reserves one of so many parts of the memory, for merging. Of 1 GiB, that is about the default of the query engine.
const MERGE_PARTS: usize = 100;
/// A merge of temporary files opens one file for every so many bytes of memory per thread. It reserves four batches for each
/// file. Without a limit it would take all free memory, and the operators that read its rows would fail.
const MERGED_FILE_BYTES: usize = 4 * 1024 * 1024;

/// What all queries of an executor start from. The revisions share its memory and disk.
pub(super) struct Settings {
    config: SessionConfig,
    pub(super) runtime: Arc<RuntimeEnv>,
    /// For each revision, the ordinary one and the wide one.
    states: [[OnceCell<SessionState>; 2]; Revision::LATEST.number() as usize],
}

/// Returns the settings of this process.
///
/// # Errors
/// It is called twice.
pub(super) fn of_process(host: &Arc<Host>, setup: &Setup) -> Result<Settings> {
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
    // It would allocate room for as many groups as `LIMIT` says, in each thread.
    optimizer.enable_topk_aggregation = false;
    // Given the directory itself, the query engine would write to it at once.
    tempfile::env::override_temp_dir(&setup.directory)
        .map_err(|_| Error::internal("a process has two executors"))?;
    let disk = DiskManagerBuilder::default()
        .with_max_spill_merge_fan_in((memory_bytes / threads / MERGED_FILE_BYTES).max(2))
        .with_mode(DiskManagerMode::OsTmpDirectory);
    // An error about memory names the operators that use most of it.
    let shown = NonZeroUsize::MIN.saturating_add(2);
    let memory = TrackConsumersPool::new(SharedPool::new(host.clone(), memory_bytes), shown);
    let runtime = RuntimeEnvBuilder::new().with_disk_manager_builder(disk).with_memory_pool(Arc::new(memory));
    Ok(Settings { config, runtime: runtime.build_arc()?, states: Default::default() })
}

impl Settings {
    /// Returns a state without tables. File formats are left out, so that no statement can name a file.
    pub(super) fn state(&self, rules: Rules) -> SessionState {
        let build = || {
            let mut functions = SessionStateDefaults::default_scalar_functions();
            functions.retain(|function| !LEFT_OUT.contains(&function.name()));
            corrections::for_statements(rules, self.config.clone(), functions)
                .with_runtime_env(self.runtime.clone())
                .with_query_planner(Arc::new(asof::Planner))
                .with_table_function_list(SessionStateDefaults::default_table_functions())
                .build()
        };
        let of_revision = &self.states[rules.revision.number() as usize - 1];
        of_revision[usize::from(rules.is_wide)].get_or_init(build).clone()
    }
}
