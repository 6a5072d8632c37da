//! The requests of the clients of a trial, and the answers.
//!
//! Invariants: a write is recorded before it is sent, and a read when it was answered. No value is written twice, so a value tells which
//! write it is from.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lineate_proto::MISSING_NODES;

/// Microseconds since the clients began.
pub(super) type Moment = u64;

/// A push or a load: values that are written at once, by their keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) begun: Moment,
    /// `None` if there was no answer. Then it may have been committed, or not.
    pub(super) ack: Option<Ack>,
    pub(super) values: BTreeMap<i64, i64>,
}

/// The answer to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ack {
    pub(super) ended: Moment,
    pub(super) commit_us: i64,
}

/// A lookup or a training set: the values of some keys at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Read {
    /// The client, which sends one read at a time.
    pub(super) client: usize,
    pub(super) begun: Moment,
    pub(super) ended: Moment,
    /// The commit time up to which everything is included.
    pub(super) as_of_us: i64,
    pub(super) freshness: Freshness,
    pub(super) values: BTreeMap<i64, Option<i64>>,
}

/// What a read promises to include.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Everything that any client had been told before the read began.
    Newest,
    /// Every write that had been acknowledged this long before the read began, in microseconds.
    Acknowledged { before_us: u64 },
}

/// A request that the client gave up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    /// What was asked for, such as `lookup`.
    pub(super) request: &'static str,
    /// When it began. For a push, when it last got an answer.
    pub(super) begun: Moment,
    pub(super) ended: Moment,
    /// Whether a node said that the majority is gone.
    pub(super) names_missing_nodes: bool,
    pub(super) message: String,
}

impl Failure {
    /// How long the client tried.
    pub(super) fn took(&self) -> Duration {
        Duration::from_micros(self.ended - self.begun)
    }
}

/// Everything that was asked.
#[derive(Debug)]
pub(super) struct Operations {
    since: Instant,
    last_value: i64,
    pub(super) writes: Vec<Write>,
    pub(super) reads: Vec<Read>,
    pub(super) failures: Vec<Failure>,
    /// The faults that left no majority, each from its start until all nodes were ready again.
    pub(super) without_majority: Vec<Range<Moment>>,
}

impl Default for Operations {
    fn default() -> Self {
        let (writes, reads, failures) = (Vec::new(), Vec::new(), Vec::new());
        Self { since: Instant::now(), last_value: 0, writes, reads, failures, without_majority: Vec::new() }
    }
}

impl Operations {
    /// The present moment.
    pub(super) fn now(&self) -> Moment {
        self.since.elapsed().as_micros() as Moment
    }

    /// Records a write to some keys, which is about to be sent. Returns its number and its values.
    pub(super) fn begin_write(&mut self, keys: &[i64]) -> (usize, BTreeMap<i64, i64>) {
        let mut values = BTreeMap::new();
        for key in keys {
            self.last_value += 1;
            values.insert(*key, self.last_value);
        }
        self.writes.push(Write { begun: self.now(), ack: None, values: values.clone() });
        (self.writes.len() - 1, values)
    }

    /// Records the answer to a write.
    pub(super) fn acknowledge(&mut self, write: usize, commit_us: i64) {
        let ended = self.now();
        if let Some(write) = self.writes.get_mut(write) {
            write.ack = Some(Ack { ended, commit_us });
        }
    }

    /// Records a request that has just failed.
    pub(super) fn fail(&mut self, request: &'static str, begun: Moment, error: &lineate_client::Error) {
        let (ended, message) = (self.now(), error.to_string());
        let names_missing_nodes = error.detail().details.contains_key(MISSING_NODES);
        self.failures.push(Failure { request, begun, ended, names_missing_nodes, message });
    }
}

/// Operations that several tasks record.
#[derive(Debug, Clone, Default)]
pub(super) struct Shared(Arc<Mutex<Operations>>);

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, Operations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the answer to a request, and records the request if it fails.
    pub(super) async fn timed<T>(
        &self,
        request: &'static str,
        call: impl Future<Output = Result<T, lineate_client::Error>>,
    ) -> Result<T, lineate_client::Error> {
        let begun = self.lock().now();
        let answer = call.await;
        answer.inspect_err(|error| self.lock().fail(request, begun, error))
    }
}
