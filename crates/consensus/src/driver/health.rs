//! The health of the node: its first failure, and flags that all threads share.

use std::{
    sync::{
        Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use lineate_types::{ErrorKind, HasKind};
use tokio::sync::watch;

use crate::Error;

/// The failure that stopped a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The error with all its causes.
    pub reason: String,
    /// The kind of the failure.
    pub kind: ErrorKind,
    /// Whether the store only has to be opened again ([`Error::Replaced`]).
    pub is_replaced: bool,
}

/// Shared by all threads and handles of a driver.
#[derive(Debug)]
pub(crate) struct Health {
    failure: watch::Sender<Option<Failure>>,
    /// Set when the raft thread has ended. No request is answered after that.
    ended: watch::Sender<bool>,
    disk_full: AtomicBool,
    /// Wakes the log writer, which waits without an async runtime.
    stopped: Mutex<bool>,
    stop: Condvar,
}

impl Failure {
    /// Converts an error to a failure, with the text of all its causes.
    pub(crate) fn of(error: &Error) -> Self {
        let mut reason = error.to_string();
        let mut cause = std::error::Error::source(error);
        while let Some(error) = cause {
            reason.push_str(": ");
            reason.push_str(&error.to_string());
            cause = error.source();
        }
        Self { reason, kind: error.kind(), is_replaced: matches!(error, Error::Replaced) }
    }

    /// Converts the panic of a thread to a failure. A panic means a broken invariant in raft-rs or in our code.
    pub(crate) fn of_panic(thread: &str, payload: &(dyn std::any::Any + Send)) -> Self {
        let text = payload
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| payload.downcast_ref::<&str>().copied())
            .unwrap_or("no message");
        Self {
            reason: format!("the {thread} thread panicked: {text}"),
            kind: ErrorKind::Internal,
            is_replaced: false,
        }
    }

    pub(crate) fn error(&self) -> Error {
        Error::Failed { reason: self.reason.clone(), kind: self.kind }
    }
}

impl Health {
    pub(crate) fn new() -> Self {
        Self {
            failure: watch::Sender::new(None),
            ended: watch::Sender::new(false),
            disk_full: AtomicBool::new(false),
            stopped: Mutex::new(false),
            stop: Condvar::new(),
        }
    }

    /// Marks the node as failed. Only the first failure is kept, since later ones are consequences.
    pub(crate) fn fail(&self, failure: Failure) {
        self.failure.send_if_modified(|known| {
            if known.is_some() {
                return false;
            }
            // A node that catches up from a checkpoint has not failed.
            if !failure.is_replaced {
                tracing::error!(reason = %failure.reason, kind = %failure.kind, "consensus failed");
            }
            *known = Some(failure);
            true
        });
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.failure.borrow().clone()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<Failure>> {
        self.failure.subscribe()
    }

    /// The error for a request that was dropped. Waits for the end of the raft thread, when the reason is certain.
    pub(crate) async fn unanswered(&self) -> Error {
        // `self` owns the sender, so this only returns when the raft thread has ended.
        let _ = self.ended.subscribe().wait_for(|ended| *ended).await;
        self.failure().map_or(Error::Stopped, |failure| failure.error())
    }

    pub(crate) fn disk_full(&self) -> bool {
        self.disk_full.load(Ordering::Acquire)
    }

    pub(crate) fn set_disk_full(&self, full: bool) {
        self.disk_full.store(full, Ordering::Release);
    }

    /// Notifies the other threads that the raft thread has ended.
    pub(crate) fn set_ended(&self) {
        self.ended.send_replace(true);
        *self.stopped.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.stop.notify_all();
    }

    /// Sleeps. Returns true as soon as the raft thread has ended.
    pub(crate) fn wait_for_end(&self, pause: Duration) -> bool {
        let stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        let (stopped, _) = self
            .stop
            .wait_timeout_while(stopped, pause, |stopped| !*stopped)
            .unwrap_or_else(PoisonError::into_inner);
        *stopped
    }
}
