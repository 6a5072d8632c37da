//! What this build of the program has: a version, optimisation, and DataFusion (the feature `sql`).

use std::process::ExitCode;

use lineate_node::sql::SqlPlugin;
use lineate_server::TaskPlugin;

/// What `--version` prints after the name: `0.7.0 (86c990c0, with SQL)`.
pub(crate) const VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION"), " (", env!("PROGRAM_BUILD_DESCRIPTION"), ")");

/// Its commit and its optional parts in one word: `86c990c0.sql`.
pub(crate) const METADATA: &str = env!("PROGRAM_BUILD_METADATA");

/// Whether its times say anything about Lineate.
pub(crate) const IS_OPTIMISED: bool = !matches!(env!("PROGRAM_OPT_LEVEL").as_bytes(), b"0");

/// The engine for queries and on-demand features.
#[cfg(feature = "sql")]
pub(crate) const SQL: Option<SqlPlugin> = Some(lineate_query::PLUGIN);
#[cfg(not(feature = "sql"))]
pub(crate) const SQL: Option<SqlPlugin> = None;

/// Moves the tasks of joins between nodes.
#[cfg(feature = "sql")]
pub(crate) const TASKS: Option<TaskPlugin> =
    Some(TaskPlugin { run: lineate_query::tasks::run, serve: lineate_query::tasks::serve });
#[cfg(not(feature = "sql"))]
pub(crate) const TASKS: Option<TaskPlugin> = None;

/// Executes queries, if a server has started this process for that.
pub(crate) fn run_as_executor() -> Option<ExitCode> {
    #[cfg(feature = "sql")]
    if std::env::args_os().nth(1).is_some_and(|first| first == lineate_query::EXECUTOR_COMMAND) {
        return Some(lineate_query::execute());
    }
    None
}

/// What this build lacks, and how to get it; none if it lacks nothing.
pub(crate) fn shortcoming() -> Option<String> {
    let lacks = match (IS_OPTIMISED, SQL.is_some()) {
        (true, true) => return None,
        (false, true) => "is not optimised",
        (true, false) => "has no SQL, on-demand features or joins on other nodes",
        (false, false) => "is not optimised, and has no SQL, on-demand features or joins on other nodes",
    };
    Some(format!("this build {lacks}; for real work: cargo install --locked --path crates/lineate"))
}
