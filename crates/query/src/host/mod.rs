//! The side of the server. It gives each statement to an executor, reads the tables for it, and kills it if it takes too much.
//!
//! A query has one thread here that answers its executor, and one for each part of a table that is being read. The latter have a low
//! priority, and could hold a lock for long. So they leave the state and the rows in memory to the threads of the node.

mod by_key;
mod engine;
mod exchange;
mod executors;
mod reads;
mod session;
mod supervisor;
mod tables;

use std::{io, num::NonZeroUsize, process::Command, sync::Arc, thread};

use engine::Engine;
use lineate_node::{
    MemoryLimit, Node,
    sql::{SqlEngine, SqlTimeouts},
};
use lineate_types::limits;

/// The argument that makes the program an executor.
pub const EXECUTOR_COMMAND: &str = "sql-executor";

/// What all queries of an engine share.
#[derive(Debug, Clone, Copy)]
pub struct Resources {
    /// What their operators keep in memory. Sorts that need more spill to the disk.
    pub memory_bytes: usize,
    /// All memory of their executors. Beyond this, the largest one is killed. Only Linux says how much they have.
    pub process_bytes: u64,
    /// The threads that compute for each query.
    pub threads: NonZeroUsize,
    /// Returns the command of a process that calls [`execute`](crate::execute).
    pub executor: fn() -> io::Result<Command>,
}

/// Up to [`limits::SQL_MEMORY_BYTES`] for operators, half of the machine for executors, and one thread per core, up to
/// [`limits::SQL_THREADS`]. Executors are this program.
impl Default for Resources {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let threads = NonZeroUsize::new(cores.min(limits::SQL_THREADS)).unwrap_or(NonZeroUsize::MIN);
        let half_bytes = lineate_os::memory().map_or(0, |memory| memory.limit_bytes / 2);
        let process_bytes = half_bytes.max(2 * limits::SQL_MEMORY_BYTES as u64);
        let memory_bytes = limits::SQL_MEMORY_BYTES.min(MemoryLimit::get().bytes() / 2);
        Self { memory_bytes, process_bytes, threads, executor: this_program }
    }
}

/// Starts an engine that answers queries about a node. Must be called in the runtime that serves it.
///
/// # Errors
/// The operating system refuses a thread.
pub fn start(
    node: Node,
    timeouts: SqlTimeouts,
    resources: Resources,
) -> lineate_node::Result<Arc<dyn SqlEngine>> {
    Ok(Arc::new(Engine::start(node, timeouts, resources)?))
}

fn this_program() -> io::Result<Command> {
    let mut command = lineate_os::own_program()?;
    command.arg(EXECUTOR_COMMAND);
    Ok(command)
}
