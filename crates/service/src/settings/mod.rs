//! What an operator sets.

mod address;
mod bounds;

use std::{path::PathBuf, sync::Arc};

use lineate_node::{
    MemoryLimit, SystemClock, SystemDisk,
    api::{ObjectOptions, Options},
    sql::SqlPlugin,
};
use lineate_types::limits;

pub use address::ListenAddress;
pub use bounds::Bounds;

/// The options of a node. With `create`, the store is created if it does not exist, and names the signing key. Without `sql`, on-demand
/// features are refused. Logs a warning if the memory of the process is too small for them.
pub fn node_options(
    data_dir: PathBuf,
    create: bool,
    cache_bytes: Option<usize>,
    log_bytes: Option<u64>,
    sql: Option<SqlPlugin>,
    objects: Option<ObjectOptions>,
    signing_key: Option<[u8; 32]>,
) -> Options {
    let memory = MemoryLimit::get();
    let cache_bytes = cache_bytes.unwrap_or(memory.cache_bytes());
    for problem in memory.warnings(cache_bytes) {
        tracing::warn!(%problem, "memory may run out");
    }
    Options {
        data_dir,
        create,
        cache_bytes,
        log_bytes: log_bytes.unwrap_or(limits::LOG_BYTES),
        clock: Arc::new(SystemClock),
        disk: Arc::new(SystemDisk),
        expressions: sql.map(|plugin| plugin.compile),
        objects,
        signing_key,
    }
}
