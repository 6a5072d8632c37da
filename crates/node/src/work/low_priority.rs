//! Thread pools with low scheduling priority for CPU-heavy work: preparing large pushes, sealing and compaction. They
//! keep it from delaying lookups and small pushes when all cores are busy.
//!
//! Work that runs here must not hold locks that other threads need, since it may be preempted for a long time.

use std::{num::NonZero, sync::LazyLock, thread::available_parallelism};

use tokio::{
    runtime::{Builder, Runtime},
    task::{JoinHandle, spawn_blocking},
};

/// The maximum number of threads for long work. Further work is queued.
const THREADS: usize = 128;
/// A computation on up to this many bytes is brief: it takes a few milliseconds at most.
const BRIEF_BYTES: usize = 1024 * 1024;

/// The pool for work that is long or waits for the disk.
static LONG: LazyLock<Option<Runtime>> = LazyLock::new(|| pool(THREADS));
/// The pool for brief computations, with one thread for each processor. More threads would finish no sooner. But each needs memory of its
/// own, and many together get more processor time than a thread with normal priority.
static BRIEF: LazyLock<Option<Runtime>> =
    LazyLock::new(|| pool(available_parallelism().map_or(1, NonZero::get)));

/// Runs blocking work with low priority. Otherwise like [`spawn_blocking`].
pub fn spawn_low_priority<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    spawn_in(LONG.as_ref(), work)
}

/// Like [`spawn_low_priority`], for work that never waits, and whose duration depends on about this many `bytes`.
pub fn spawn_computation<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    spawn_in(if bytes <= BRIEF_BYTES { BRIEF.as_ref() } else { LONG.as_ref() }, work)
}

fn pool(threads: usize) -> Option<Runtime> {
    let mut builder = Builder::new_current_thread();
    builder.thread_name("low-priority").max_blocking_threads(threads).on_thread_start(lower_priority);
    builder
        .build()
        .inspect_err(|error| tracing::warn!(%error, "failed to create a low-priority thread pool"))
        .ok()
}

/// If the pool could not be created, the work runs on the ordinary blocking threads.
fn spawn_in<T: Send + 'static>(
    pool: Option<&Runtime>,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match pool {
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
