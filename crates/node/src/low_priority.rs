//! A thread pool with low scheduling priority for CPU-heavy work: preparing large pushes, sealing and compaction. It
//! keeps them from delaying lookups and small pushes when all cores are busy.
//!
//! Work that runs here must not hold locks that other threads need, since it may be preempted for a long time.

use std::sync::LazyLock;

use tokio::{
    runtime::{Builder, Runtime},
    task::{JoinHandle, spawn_blocking},
};

/// The maximum number of threads. Further work is queued.
const THREADS: usize = 128;

/// The pool. If it cannot be created, the work runs on the ordinary blocking threads.
static POOL: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_current_thread();
    builder.thread_name("low-priority").max_blocking_threads(THREADS).on_thread_start(lower_priority);
    builder
        .build()
        .inspect_err(|error| tracing::warn!(%error, "failed to create the low-priority thread pool"))
        .ok()
});

/// Runs blocking work with low priority. Otherwise like [`spawn_blocking`].
pub fn spawn_low_priority<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    match POOL.as_ref() {
        Some(threads) => threads.spawn_blocking(work),
        None => spawn_blocking(work),
    }
}

/// Lowers the priority of the calling thread, and of the threads that it starts. Does nothing if that would affect the whole
/// process, which is everywhere but on Linux.
pub fn lower_priority() {
    if let Err(error) = lineate_os::lower_thread_priority() {
        tracing::debug!(%error, "failed to lower the priority of a thread");
    }
}
