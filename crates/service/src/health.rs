//! The health of the server, for load balancers, probes and people.
//!
//! `/health` is the liveness probe. It fails only if the store has failed. `/health/ready` is the readiness probe. A
//! read-only store counts as ready, because removing it from the load balancer would only hurt readers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use lineate_node::{Node, api::ClockFault};
use lineate_types::HasKind;
use serde_json::{Value, json};

/// What the server can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// Reads and writes.
    Ready,
    /// Reads only: the disk is nearly full, or the system clock jumped.
    ReadOnly,
    /// Nothing yet: the log has no leader, the level of the store is too low, or the system clock is far behind.
    NotReady,
    /// Shutting down; requests in flight finish.
    Stopping,
    /// Nothing any more: the store has failed, and the process must end.
    Failed,
}

/// The state with its reasons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    pub(crate) state: State,
    /// What is wrong, one line each.
    pub(crate) reasons: Vec<String>,
    /// Free bytes on the disk, if the operating system returns them.
    pub(crate) available_bytes: Option<u64>,
    /// Whether the rows of services were read into memory since the start, as far as they fit.
    pub(crate) hot: bool,
    /// Whether all of them are there now. A server that is too small still gets requests, because the others are no larger.
    pub(crate) has_all_rows: bool,
}

/// The greatest staleness that the lookups of one connection have allowed. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct StaleLookups {
    greatest_ms: Arc<AtomicU64>,
}

impl StaleLookups {
    /// Zero if there was no stale lookup.
    pub fn greatest(&self) -> Duration {
        Duration::from_millis(self.greatest_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn note(&self, max_staleness: Duration) {
        if max_staleness > self.greatest() {
            let staleness_ms = u64::try_from(max_staleness.as_millis()).unwrap_or(u64::MAX);
            self.greatest_ms.fetch_max(staleness_ms, Ordering::Relaxed);
        }
    }
}

impl State {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::ReadOnly => "read_only",
            Self::NotReady => "not_ready",
            Self::Stopping => "stopping",
            Self::Failed => "failed",
        }
    }
}

impl Health {
    /// Checks a node. This accesses the file system, so it must run on a blocking thread.
    pub(crate) fn of(node: &Node, stopping: bool) -> Self {
        let available_bytes = node.data_dir().available_bytes().ok();
        let (state, reasons) = if let Some(failure) = node.failed().now_or_never() {
            (State::Failed, vec![failure.reason])
        } else if stopping {
            (State::Stopping, vec!["the server is shutting down".to_owned()])
        } else {
            let (state, mut reasons) = judge(node);
            reasons.extend(node.health().file_status().damage);
            reasons.extend(node.health().object_status().problem);
            reasons
                .extend(node.health().has_lost_entries().then(|| lost_entries(node.cluster().peer().node())));
            (state, reasons)
        };
        Self {
            state,
            reasons,
            available_bytes,
            hot: node.lookups().is_hot(),
            has_all_rows: node.lookups().has_all_in_memory(),
        }
    }

    /// Whether reads are answered.
    pub(crate) fn reads(&self) -> bool {
        matches!(self.state, State::Ready | State::ReadOnly)
    }

    /// Whether writes are accepted.
    pub(crate) fn writes(&self) -> bool {
        self.state == State::Ready
    }

    /// Whether the server should get requests.
    pub fn ready(&self) -> bool {
        self.reads() && self.hot
    }

    /// Whether the process should keep running.
    pub fn alive(&self) -> bool {
        self.state != State::Failed
    }

    /// As the body of a probe.
    pub fn json(&self) -> Value {
        json!({
            "state": self.state.as_str(),
            "reads": self.reads(),
            "writes": self.writes(),
            "reasons": self.reasons,
            "available_bytes": self.available_bytes,
            "hot": self.hot && self.has_all_rows,
        })
    }
}

/// What a node of a cluster says when it was taken out.
pub fn removed(node: u16) -> String {
    format!(
        "node {node} was taken out of its cluster; stop it, or let it in again with `lineate cluster replace {node}`"
    )
}

/// What a node says whose log had fewer entries than it had acknowledged.
fn lost_entries(node: u16) -> String {
    format!(
        "its disk has lost changes that it had stored, as after a snapshot was put back; stop it, move its data directory aside, \
         start it, and run `lineate cluster replace {node}`"
    )
}

fn judge(node: &Node) -> (State, Vec<String>) {
    if node.cluster().is_removed() {
        return (State::NotReady, vec![removed(node.cluster().peer().node())]);
    }
    if node.health().log().leader.is_none() {
        let missing = node.cluster().check_majority().err().map(|error| error.to_string());
        return (State::NotReady, vec![missing.unwrap_or_else(|| "the log has no leader yet".to_owned())]);
    }
    let fault = node.time().clock().fault;
    if let Err(refusal) = node.cluster().working_level().check() {
        // A wrong clock can be what keeps the level from rising.
        let reasons = [refusal.to_string()].into_iter().chain(fault.map(|fault| fault.to_string()));
        return (State::NotReady, reasons.collect());
    }
    match fault {
        Some(fault @ ClockFault::Jumped { .. }) => return (State::ReadOnly, vec![fault.to_string()]),
        Some(fault @ ClockFault::Behind { .. }) => return (State::NotReady, vec![fault.to_string()]),
        None => {}
    }
    match node.files().check_space() {
        Ok(()) => (State::Ready, Vec::new()),
        Err(error) => {
            tracing::debug!(kind = %error.kind(), %error, "writes are rejected");
            (State::ReadOnly, vec![error.to_string()])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_ready_once_lookups_are_answered_from_memory() {
        for (state, hot, expected) in [
            (State::Ready, false, false),
            (State::Ready, true, true),
            (State::ReadOnly, true, true),
            (State::NotReady, true, false),
            (State::Stopping, true, false),
        ] {
            let health =
                Health { state, reasons: Vec::new(), available_bytes: None, hot, has_all_rows: false };
            assert_eq!(health.ready(), expected, "{health:?}");
            assert_eq!(health.json()["hot"], false);
            assert!(health.alive(), "the process must not be ended for that");
        }
    }
}
