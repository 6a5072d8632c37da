//! Runs requests for callers that block, and ends them after an interrupt.
//!
//! The requests have a runtime of their own. That of the command ends while its threads may still abort an upload or release a lock.

use std::{io, sync::LazyLock, time::Duration};

use tokio::{
    runtime::{Builder, Runtime},
    sync::{RwLock, RwLockReadGuard, watch},
};

/// How long a process waits at its end for cleanups.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(2).enable_all().build());
static IS_STOPPED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));
static CLEANUPS: RwLock<()> = RwLock::const_new(());

/// Work that leaves something behind if the process ends in the middle of it. [`finish`] waits until this is dropped.
pub(crate) struct Cleanup {
    _held: RwLockReadGuard<'static, ()>,
}

impl Cleanup {
    /// # Errors
    /// The command was stopped.
    pub(crate) fn begin() -> io::Result<Self> {
        let held = CLEANUPS.try_read().ok().filter(|_| !is_stopped());
        held.map(|held| Self { _held: held }).ok_or_else(interrupted)
    }
}

/// Makes the requests of this process fail from now on, except those that clean up.
pub(crate) fn stop() {
    IS_STOPPED.send_replace(true);
}

/// Whether [`stop`] was called.
pub(crate) fn is_stopped() -> bool {
    *IS_STOPPED.borrow()
}

/// Stops, and waits until other threads have cleaned up.
pub(crate) async fn finish() {
    stop();
    // What is left then is the same as after a crash.
    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, CLEANUPS.write()).await;
}

/// Blocks until requests are done, or the command is stopped.
pub(crate) fn wait<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    complete(unless_stopped(work))
}

/// Blocks until requests are done.
pub(super) fn complete<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let runtime = RUNTIME.as_ref().map_err(|cause| io::Error::new(cause.kind(), cause.to_string()))?;
    tokio::task::block_in_place(|| runtime.block_on(work))
}

/// Drops the work if the command is stopped.
pub(super) async fn unless_stopped<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut stopped = IS_STOPPED.subscribe();
    tokio::select! {
        biased;
        _ = stopped.wait_for(|is_stopped| *is_stopped) => Err(interrupted()),
        done = work => done,
    }
}

fn interrupted() -> io::Error {
    io::Error::other("interrupted")
}
