//! The signals that ask the program to stop. Each is caught from the call that listens for it, and no longer ends the process.

use std::future::pending;

pub(super) use system::interrupts;

/// Waits for Ctrl-C or for [`termination`].
pub(super) fn stop() -> impl Future<Output = ()> {
    let (interrupt, termination) = (interrupt(), termination());
    async move {
        tokio::select! {
            () = interrupt => {}
            () = termination => {}
        }
    }
}

/// Waits for Ctrl-C, or for ever if it cannot be caught.
fn interrupt() -> impl Future<Output = ()> {
    let listening = interrupts();
    async move {
        let Ok(mut interrupts) = listening else { return pending().await };
        interrupts.recv().await;
    }
}

/// Waits for SIGTERM, or for ever if it cannot be caught. On Windows, Ctrl-Break takes its place.
pub(super) fn termination() -> impl Future<Output = ()> {
    let listening = system::terminations();
    async move {
        let Ok(mut terminations) = listening else { return pending().await };
        terminations.recv().await;
    }
}

#[cfg(unix)]
mod system {
    use std::io;

    use tokio::signal::unix::{Signal, SignalKind, signal};

    /// Listens for Ctrl-C.
    pub(crate) fn interrupts() -> io::Result<Signal> {
        signal(SignalKind::interrupt())
    }

    pub(super) fn terminations() -> io::Result<Signal> {
        signal(SignalKind::terminate())
    }
}

#[cfg(windows)]
mod system {
    pub(super) use tokio::signal::windows::ctrl_break as terminations;
    pub(crate) use tokio::signal::windows::ctrl_c as interrupts;
}
