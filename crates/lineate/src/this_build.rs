//! What this build of the program has: a version, optimisation, DataFusion (the feature `sql`), and readers of topics and tables
//! (`connectors`).

use std::{io::Write, process::ExitCode};

use lineate_node::sql::SqlPlugin;
use lineate_sources::Connectors;

/// What `--version` prints after the name: `0.10.0 (86c990c0, with SQL) with connectors`. Scripts may parse the parentheses, so these
/// stay as they are.
pub(crate) const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (",
    env!("PROGRAM_BUILD_DESCRIPTION"),
    ") ",
    env!("PROGRAM_CONNECTORS")
);

/// Its commit and its optional parts in one word: `86c990c0.sql`.
pub(crate) const METADATA: &str = env!("PROGRAM_BUILD_METADATA");

/// Whether its times say anything about Lineate.
pub(crate) const IS_OPTIMISED: bool = !matches!(env!("PROGRAM_OPT_LEVEL").as_bytes(), b"0");

/// The engine for queries and on-demand features.
#[cfg(feature = "sql")]
const SQL: Option<SqlPlugin> = Some(lineate_query::PLUGIN);
#[cfg(not(feature = "sql"))]
const SQL: Option<SqlPlugin> = None;

/// The same engine, whose operators get their full memory under any limit.
#[cfg(feature = "sql")]
const UNSCALED_SQL: Option<SqlPlugin> = Some(SqlPlugin {
    start: |node, timeouts| {
        let memory_bytes = lineate_types::limits::SQL_MEMORY_BYTES;
        let resources = lineate_query::Resources { memory_bytes, ..lineate_query::Resources::default() };
        lineate_query::start(node, timeouts, resources)
    },
    compile: lineate_query::PLUGIN.compile,
});
#[cfg(not(feature = "sql"))]
const UNSCALED_SQL: Option<SqlPlugin> = None;

/// Reads Kafka, PostgreSQL, Delta tables, warehouses and Iceberg.
#[cfg(feature = "connectors")]
pub(crate) const CONNECTORS: Option<Connectors> = Some(lineate_connectors::CONNECTORS);
#[cfg(not(feature = "connectors"))]
pub(crate) const CONNECTORS: Option<Connectors> = None;

/// The engine for a value of `LINEATE_SCALE_SQL_MEMORY`.
pub(crate) fn sql(scales_memory: Option<bool>) -> Option<SqlPlugin> {
    if scales_memory == Some(false) { UNSCALED_SQL } else { SQL }
}

/// Executes queries, if a server has started this process for that.
pub(crate) fn run_as_executor() -> Option<ExitCode> {
    #[cfg(feature = "sql")]
    if std::env::args_os().nth(1).is_some_and(|first| first == lineate_query::EXECUTOR_COMMAND) {
        return Some(lineate_query::execute());
    }
    None
}

/// Prints `release`, `optimised`, `unoptimised` or `custom`, if `--build-kind` is the only argument. Benchmarks ask for it.
pub(crate) fn print_kind_if_asked() -> Option<ExitCode> {
    std::env::args_os().skip(1).eq(["--build-kind"]).then(|| {
        let written = writeln!(std::io::stdout(), env!("PROGRAM_BUILD_KIND"));
        ExitCode::from(u8::from(written.is_err()))
    })
}

/// What this build lacks, and how to get it; none if it lacks nothing.
pub(crate) fn shortcoming() -> Option<String> {
    let parts = [
        (IS_OPTIMISED, "is not optimised"),
        (SQL.is_some(), "has no SQL or on-demand features"),
        (CONNECTORS.is_some(), "reads no Kafka, databases or Delta tables"),
    ];
    let lacks: Vec<&str> = parts.into_iter().filter(|(has, _)| !has).map(|(_, lack)| lack).collect();
    let advice = "for real work: cargo install --locked --path crates/lineate";
    (!lacks.is_empty()).then(|| format!("this build {}; {advice}", lacks.join(", and ")))
}
