//! Lets lookups and pushes go before the decoding of whole segments.

use std::{panic::resume_unwind, thread};

use lineate_replica::{Error, Result};

/// Runs work on a thread that others preempt, and waits for it. The work must not lock the state or a table.
///
/// # Errors
/// No thread can be started.
pub(super) fn with_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T> {
    thread::scope(|scope| {
        let working = thread::Builder::new().name("low-priority".into()).spawn_scoped(scope, || {
            if let Err(error) = lineate_os::lower_thread_priority() {
                tracing::debug!(%error, "failed to lower the priority of a thread");
            }
            work()
        });
        let working =
            working.map_err(|cause| Error::Internal(format!("failed to start a thread: {cause}")))?;
        Ok(working.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}
