//! Retries with exponential backoff, each on the next node of a cluster.
//!
//! They go on for longer than a cluster takes to elect a leader. If too few nodes are left to elect one, they end soon, so that the caller
//! learns of it. A node that is only busy says when to try again, which is much sooner. Then other requests stay on this node.
//!
//! After the last pause, every node is asked once. Otherwise the last attempts could all go to nodes that are down, while the others serve.
//!
//! All attempts of a request share one timeout, also with the requests that it needs, such as opening a session. An attempt that has no
//! answer within it is the last one.

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::{Duration, Instant},
};

use lineate_proto::{MISSING_NODES, v1::ErrorDetail};
use lineate_types::{ErrorCode, ErrorKind, HasKind};
use tonic::service::interceptor::InterceptedService;

use crate::{
    Error, Result,
    channels::{Channels, NodeChoice},
    connect::Authorized,
    live::Live,
    token::Credentials,
};

/// How long to go on after a node has said that the cluster has no majority. It has waited for longer than an election by then.
const MAJORITY_PATIENCE: Duration = Duration::from_secs(1);
/// The longest pause in this time.
const MAJORITY_PAUSE: Duration = Duration::from_millis(250);
/// By how much the pauses for a busy node grow. If it stays busy, retries add to its load, so they must soon become rare.
const BUSY_GROWTH: u32 = 4;
/// How much of the timeout may elapse before the remaining time is sent instead of the full timeout.
const MOMENT: Duration = Duration::from_millis(1);

/// How often to try, and how long to wait in between.
#[derive(Clone)]
pub(crate) struct Retry {
    channels: Arc<Channels>,
    credentials: Credentials,
    timeout: Duration,
    /// When the timeout started, if it is shared with another request.
    began: Option<Instant>,
    attempts: u32,
    first_pause: Duration,
    longest_pause: Duration,
    majority_patience: Duration,
}

/// One attempt to get an answer, from one node.
pub(crate) struct Attempt {
    channels: Arc<Channels>,
    choice: NodeChoice,
    /// With the time that is left.
    credentials: Credentials,
}

impl Attempt {
    pub(crate) fn channel(self) -> Authorized {
        let channel = self.channels.release.guard(self.channels.of(self.choice).main.clone());
        InterceptedService::new(channel, self.credentials)
    }
}

/// The failures of a request so far.
#[derive(Debug)]
pub(crate) struct Failures {
    count: u32,
    began: Instant,
    /// How long the request may take. `None` for a stream of answers.
    timeout: Option<Duration>,
    /// The node of the last attempt.
    choice: NodeChoice,
    /// The last refusal by a node of a cluster. It explains more than a lost connection to another node.
    refusal: Option<Box<ErrorDetail>>,
    /// When a node first said that the cluster has no majority, and the number of failures then. `None` if another node has said something
    /// else since.
    no_majority: Option<(Instant, u32)>,
}

impl Failures {
    /// Resets the count, after an attempt made progress.
    pub(crate) fn forget(&mut self) {
        (self.count, self.refusal, self.no_majority) = (0, None, None);
    }

    /// Excludes the time since then from the timeout, because it was spent on unbounded work.
    pub(crate) fn leave_out(&mut self, since: Instant) {
        self.began += since.elapsed();
    }

    /// Whether the request would time out during a pause.
    fn end_within(&self, pause: Duration) -> bool {
        self.timeout.is_some_and(|timeout| self.began.elapsed() + pause >= timeout)
    }

    /// Notes what a failure says about the majority of the cluster.
    fn note_majority(&mut self, error: &Error) {
        // A lost connection says nothing.
        let Error::Refused(refusal) = error else { return };
        let first = self.no_majority.unwrap_or_else(|| (Instant::now(), self.count));
        self.no_majority = refusal.details.contains_key(MISSING_NODES).then_some(first);
    }
}

impl Retry {
    /// The usual retries, whose pauses add up to about five seconds.
    pub(crate) fn new(channels: Arc<Channels>, credentials: Credentials, timeout: Duration) -> Self {
        let (first_pause, longest_pause) = (Duration::from_millis(50), Duration::from_secs(2));
        let (began, majority_patience) = (None, MAJORITY_PATIENCE);
        Self {
            channels,
            credentials,
            timeout,
            began,
            attempts: 8,
            first_pause,
            longest_pause,
            majority_patience,
        }
    }

    /// The retries of a sub-request. They count against the timeout of the outer request, if it has one.
    pub(crate) fn within(self, other: &Failures) -> Self {
        Self { began: other.timeout.map(|_| other.began), ..self }
    }

    /// Must be called before the first attempt to get a stream of answers, which can take any time.
    pub(crate) fn begin(&self) -> Failures {
        let (began, choice) = (self.began.unwrap_or_else(Instant::now), self.channels.current());
        Failures { count: 0, began, timeout: None, choice, refusal: None, no_majority: None }
    }

    /// Must be called before the first attempt to get one answer.
    pub(crate) fn begin_in_time(&self) -> Failures {
        Failures { timeout: Some(self.timeout), ..self.begin() }
    }

    /// Sends a request once, to the node that is in use.
    pub(crate) async fn send<T, Calling>(
        &self,
        failures: &mut Failures,
        call: impl FnOnce(Attempt) -> Calling,
    ) -> Result<T>
    where
        Calling: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
    {
        failures.choice = self.channels.current();
        let left = self.left(failures);
        answer(left, call(self.attempt(failures, left))).await
    }

    fn attempt(&self, failures: &Failures, left: Duration) -> Attempt {
        let credentials = self.credentials.within(left);
        Attempt { channels: self.channels.clone(), choice: failures.choice, credentials }
    }

    /// The time that is left for a request.
    fn left(&self, failures: &Failures) -> Duration {
        match failures.began.elapsed() {
            // Most requests send the same value, so HPACK compresses it to an index.
            elapsed if elapsed < MOMENT => self.timeout,
            elapsed => self.timeout.saturating_sub(elapsed),
        }
    }

    /// Sends a read-only request, and again while the server is unavailable. If a node is only busy, the next one is asked this time.
    pub(crate) async fn read<T, Call, Calling>(&self, call: Call) -> Result<T>
    where
        Call: Fn(Attempt) -> Calling,
        Calling: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
    {
        Ok(self.read_from(self.channels.current(), call).await?.0)
    }

    /// Like [`Self::read`], but starts with the node `first`. Also returns the node that answered.
    pub(crate) async fn read_from<T, Call, Calling>(
        &self,
        first: NodeChoice,
        call: Call,
    ) -> Result<(T, NodeChoice)>
    where
        Call: Fn(Attempt) -> Calling,
        Calling: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
    {
        let mut failures = Failures { choice: first, ..self.begin_in_time() };
        loop {
            let (choice, left) = (failures.choice, self.left(&failures));
            let error = match answer(left, call(self.attempt(&failures, left))).await {
                Ok(answered) => return Ok((answered, choice)),
                Err(error) => error,
            };
            let is_busy = busy_for(&error).is_some();
            self.pause_or_fail(&mut failures, error).await?;
            if is_busy {
                failures.choice = choice.following();
            }
        }
    }

    /// Sends a read-only request once, and waits no longer than `patience`. A node that fails, and is not only busy, gets no more lookups
    /// until it answers a search.
    pub(crate) async fn read_once<T, Calling>(
        &self,
        choice: NodeChoice,
        patience: Duration,
        call: impl FnOnce(Attempt) -> Calling,
    ) -> Option<T>
    where
        Calling: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
    {
        let attempt = self.attempt(&Failures { choice, ..self.begin_in_time() }, self.timeout);
        let error = match answer(patience, call(attempt)).await {
            Ok(answered) => return Some(answered),
            Err(error) => error,
        };
        let position = self.channels.position(choice);
        tracing::debug!(address_index = position, ?error, "a lookup goes to the leader instead");
        if error.kind() == ErrorKind::Unavailable && busy_for(&error).is_none() {
            self.channels.hints.forget(position);
        }
        None
    }

    /// How long a request may take, with all its attempts.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Asks for a stream of answers, and again while the server is unavailable.
    pub(crate) async fn stream<T, Call, Calling>(&self, call: Call) -> Result<Live<T>>
    where
        T: Default + PartialEq,
        Call: Fn() -> Calling,
        Calling: Future<Output = std::result::Result<tonic::Response<tonic::Streaming<T>>, tonic::Status>>,
    {
        let mut failures = self.begin();
        loop {
            match Live::begin(call()).await {
                Ok(answers) => return Ok(answers),
                Err(error) => self.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    /// Retries for longer than a server takes to restart. For changes, whose outcome the caller must know.
    pub(crate) fn patient(self) -> Self {
        Self { attempts: 2 * self.attempts, ..self }
    }

    /// Waits before the next attempt. Returns the error if there is none left, or if a retry would not help.
    pub(crate) async fn pause_or_fail(&self, failures: &mut Failures, error: Error) -> Result<()> {
        match error.kind() {
            ErrorKind::Unavailable => self.wait(failures, error).await,
            _ => Err(error),
        }
    }

    /// Counts a failure. If there is no attempt left, returns the error, or what another node said if this one cannot be reached.
    pub(crate) fn count(&self, failures: &mut Failures, error: Error) -> Result<()> {
        failures.count += 1;
        failures.choice = self.channels.current();
        failures.note_majority(&error);
        let is_late = failures.end_within(self.pause_after(failures.count))
            || error.reason().is_some_and(|reason| reason.code == ErrorCode::TimedOut);
        let is_last = is_late || self.is_used_up(failures, &error) || self.lacks_majority(failures);
        let says_why = error.kind() == ErrorKind::Unavailable && !self.channels.is_lone();
        match error {
            // For a stream of answers, the error already says how long its beginning took.
            Error::TimedOut { .. } if failures.timeout.is_some() => {
                Err(Error::TimedOut { waited: failures.began.elapsed() })
            }
            Error::Lost { .. } if is_last => Err(failures.refusal.take().map_or(error, Error::Refused)),
            _ if is_last => Err(error),
            Error::Refused(refusal) if says_why => {
                failures.refusal = Some(refusal);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Whether all attempts were made. The last one is repeated on the other nodes, unless that would add to the load of a busy cluster.
    fn is_used_up(&self, failures: &Failures, error: &Error) -> bool {
        let others = if busy_for(error).is_some() { 0 } else { self.channels.count() - 1 };
        failures.count as usize >= self.attempts as usize + others
    }

    /// Whether retrying is pointless: a node said that the cluster has no majority, and all nodes were asked since.
    fn lacks_majority(&self, failures: &Failures) -> bool {
        failures.no_majority.is_some_and(|(since, count)| {
            let asked = (failures.count - count) as usize;
            asked >= self.channels.count() && since.elapsed() >= self.majority_patience
        })
    }

    /// Waits before the next attempt. Returns the error if there is none left.
    pub(crate) async fn wait(&self, failures: &mut Failures, error: Error) -> Result<()> {
        let (busy, choice) = (busy_for(&error), failures.choice);
        if matches!(error, Error::TimedOut { .. }) {
            // There is no other attempt, but the node may hang.
            self.channels.leave(choice);
        }
        tracing::debug!(address_index = self.channels.position(choice), ?error, "an attempt failed");
        self.count(failures, error)?;
        let pause = match busy {
            Some(busy) => self.pause_for_busy(busy, failures.count),
            None => {
                self.channels.leave(choice);
                let longest = failures.no_majority.map_or(self.longest_pause, |_| MAJORITY_PAUSE);
                self.pause_after(failures.count).min(longest)
            }
        };
        tracing::debug!(
            failures = failures.count,
            pause_ms = pause.as_millis(),
            "server unavailable, retrying"
        );
        tokio::time::sleep(pause).await;
        failures.choice = self.channels.current();
        Ok(())
    }

    /// Like [`Self::pause`], but zero while the last attempt is repeated on the other nodes.
    fn pause_after(&self, attempt: u32) -> Duration {
        if attempt < self.attempts { self.pause(attempt) } else { Duration::ZERO }
    }

    /// The pause after the `attempt`th failure. It doubles each time, up to a limit.
    fn pause(&self, attempt: u32) -> Duration {
        self.first_pause.saturating_mul(1 << attempt.saturating_sub(1).min(16)).min(self.longest_pause)
    }

    /// The pause after the `attempt`th failure, if the node asked for at least `busy`. It is random, so that requests that were refused
    /// together do not return together.
    fn pause_for_busy(&self, busy: Duration, attempt: u32) -> Duration {
        let growth = BUSY_GROWTH.saturating_pow(attempt.saturating_sub(1));
        let share = f64::from(RandomState::new().hash_one(()) as u32) / f64::from(u32::MAX);
        busy.saturating_mul(growth).min(self.longest_pause / 2).mul_f64(1.0 + share)
    }
}

/// Waits for an answer as long as a request may take. The deadline of gRPC does not include the time to connect.
async fn answer<T>(
    left: Duration,
    calling: impl Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T> {
    match tokio::time::timeout(left, calling).await {
        Ok(answered) => Ok(answered?.into_inner()),
        Err(_) => Err(Error::TimedOut { waited: left }),
    }
}

/// How long to wait before a retry, if a node said so because it is busy.
fn busy_for(error: &Error) -> Option<Duration> {
    let Error::Refused(detail) = error else { return None };
    detail.retry_after_us.map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use lineate_proto::status;
    use tonic::{Response, Status, transport::Channel};

    use super::*;
    use crate::{channels::Connections, release::ReleaseCheck};

    fn patience() -> Retry {
        let main = Channel::from_static("http://nowhere").connect_lazy();
        let connections = Connections { bulk: main.clone(), main };
        let channels = Arc::new(Channels::new(vec![connections], 0, ReleaseCheck::passed()));
        Retry::new(channels, Credentials::default(), Duration::from_secs(60))
    }

    fn quick() -> Retry {
        let (first_pause, longest_pause, majority_patience) =
            (Duration::ZERO, Duration::ZERO, Duration::ZERO);
        Retry { attempts: 3, first_pause, longest_pause, majority_patience, ..patience() }
    }

    #[tokio::test]
    async fn an_unavailable_server_is_asked_again_and_not_for_ever() {
        let calls = Cell::new(0);
        let answer =
            quick()
                .read(|_| {
                    calls.set(calls.get() + 1);
                    let calls = calls.get();
                    async move {
                        if calls < 3 { Err(Status::unavailable("starting")) } else { Ok(Response::new(7)) }
                    }
                })
                .await;
        assert_eq!((answer.ok(), calls.get()), (Some(7), 3));

        calls.set(0);
        let answer: Result<()> = quick()
            .read(|_| {
                calls.set(calls.get() + 1);
                async { Err(Status::unavailable("down")) }
            })
            .await;
        assert_eq!((answer.map_err(|error| error.kind()), calls.get()), (Err(ErrorKind::Unavailable), 3));
    }

    #[tokio::test]
    async fn what_a_node_said_explains_more_than_that_others_are_gone() {
        let main = Channel::from_static("http://nowhere").connect_lazy();
        let nodes = vec![Connections { bulk: main.clone(), main }; 2];
        for (nodes, expected) in [(nodes.clone(), "no node leads"), (nodes[..1].to_vec(), "gone")] {
            // Three failures in both cases, because the last attempt is made on each node.
            let attempts = 4 - nodes.len() as u32;
            let retry = Retry {
                attempts,
                channels: Arc::new(Channels::new(nodes, 0, ReleaseCheck::passed())),
                ..quick()
            };
            let mut failures = retry.begin();
            retry.count(&mut failures, Status::unavailable("no node leads").into()).expect("two are left");
            retry.count(&mut failures, Error::lost("gone")).expect("one is left");
            let error = retry.count(&mut failures, Error::lost("gone")).expect_err("none is left");
            assert!(error.to_string().ends_with(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn every_node_is_asked_after_the_last_pause() {
        let main = Channel::from_static("http://nowhere").connect_lazy();
        let channels = Arc::new(Channels::new(
            vec![Connections { bulk: main.clone(), main }; 5],
            0,
            ReleaseCheck::passed(),
        ));
        let retry = Retry { channels: channels.clone(), ..quick() };
        let asked = RefCell::new(Vec::new());
        let answer: Result<()> = retry
            .read(|attempt| {
                asked.borrow_mut().push(channels.position(attempt.choice));
                async { Err(Status::unavailable("down")) }
            })
            .await;
        assert!(answer.is_err());
        assert_eq!(asked.into_inner(), [0, 1, 2, 3, 4, 0, 1]);

        let pauses: Duration = (1..100).map(|attempt| patience().pause_after(attempt)).sum();
        assert_eq!(pauses, Duration::from_millis(5_150));
    }

    #[tokio::test]
    async fn a_busy_node_passes_one_request_to_the_next_node_and_keeps_the_others() {
        let main = Channel::from_static("http://nowhere").connect_lazy();
        let channels = Arc::new(Channels::new(
            vec![Connections { bulk: main.clone(), main }; 2],
            0,
            ReleaseCheck::passed(),
        ));
        let (retry, first) = (Retry { channels: channels.clone(), ..quick() }, channels.current());
        let asked = RefCell::new(Vec::new());
        let busy = ErrorDetail {
            kind: ErrorKind::Unavailable.as_str().to_owned(),
            retry_after_us: Some(1),
            ..ErrorDetail::default()
        };
        let answer: Result<()> = retry
            .read(|attempt| {
                asked.borrow_mut().push(attempt.choice);
                let refusal = status::from_detail(busy.clone());
                async { Err(refusal) }
            })
            .await;
        assert!(answer.is_err());
        assert_eq!(asked.into_inner(), [first, first.following(), first.following().following()]);
        assert_eq!(channels.current(), first);
    }

    #[tokio::test]
    async fn all_nodes_are_asked_once_more_if_one_says_that_there_is_no_majority() {
        let main = Channel::from_static("http://nowhere").connect_lazy();
        let channels = Arc::new(Channels::new(
            vec![Connections { bulk: main.clone(), main }; 3],
            0,
            ReleaseCheck::passed(),
        ));
        let no_majority = || {
            let details = [(MISSING_NODES.to_owned(), "2, 3".to_owned())].into();
            let (kind, message) = ("unavailable".to_owned(), "no majority".to_owned());
            Error::Refused(Box::new(ErrorDetail { kind, message, details, ..ErrorDetail::default() }))
        };
        let retry = Retry { attempts: 100, channels, ..quick() };
        let mut failures = retry.begin();
        let other = Status::unavailable("the leader has changed").into();
        for error in [no_majority(), Error::lost("gone"), other, no_majority(), Error::lost("gone")] {
            retry
                .count(&mut failures, error)
                .expect("one node did not say so, and others were not asked again");
        }
        retry.count(&mut failures, Error::lost("gone")).expect("one is left");
        let error = retry.count(&mut failures, Error::lost("gone")).expect_err("all were asked");
        assert_eq!(error.to_string(), "no majority");
    }

    #[tokio::test]
    async fn a_refusal_is_not_repeated_and_neither_is_a_request_whose_time_is_over() {
        for (status, kind) in [
            (Status::not_found("no such view"), ErrorKind::NotFound),
            (Status::deadline_exceeded("late"), ErrorKind::Unavailable),
        ] {
            let calls = Cell::new(0);
            let answer: Result<()> = quick()
                .read(|_| {
                    calls.set(calls.get() + 1);
                    let status = status.clone();
                    async { Err(status) }
                })
                .await;
            assert_eq!((answer.map_err(|error| error.kind()), calls.get()), (Err(kind), 1));
        }
    }

    #[tokio::test]
    async fn a_request_is_not_repeated_after_its_time() {
        let retry = Retry { timeout: Duration::from_secs(1), ..patience() };
        let mut failures = retry.begin_in_time();
        retry.count(&mut failures, Error::lost("gone")).expect("there is time for another attempt");
        failures.began = failures.began.checked_sub(Duration::from_secs(1)).expect("the machine runs longer");
        retry.count(&mut failures, Error::lost("gone")).expect_err("its time is over");
        failures.leave_out(failures.began);
        retry.count(&mut failures, Error::lost("gone")).expect("the time does not count");
    }

    #[tokio::test]
    async fn a_request_shares_its_time_with_those_that_it_needs() {
        let retry = patience();
        let mut failures = retry.begin_in_time();
        let half = retry.timeout / 2;
        assert!(retry.left(&failures) > half);
        failures.began = failures.began.checked_sub(half).expect("the machine runs longer");
        let needed = retry.clone().within(&failures);
        for left in [retry.left(&failures), needed.left(&needed.begin_in_time())] {
            assert!(left <= half, "{left:?}");
        }
        let of_stream = retry.clone().within(&Failures { timeout: None, ..failures });
        assert!(of_stream.left(&of_stream.begin_in_time()) > half);
    }

    #[tokio::test]
    async fn pauses_grow_and_stay_bounded() {
        let retry = patience();
        let pauses: Vec<_> = (1..100).map(|attempt| retry.pause(attempt)).collect();
        assert!(pauses.is_sorted());
        assert_eq!(pauses.last(), Some(&retry.longest_pause));
        let busy = Duration::from_millis(5);
        for (attempt, least) in [(1, busy), (2, 4 * busy), (3, 16 * busy), (100, retry.longest_pause / 2)] {
            let pause = retry.pause_for_busy(busy, attempt);
            assert!((least..=2 * least).contains(&pause), "{pause:?} after {attempt} failures");
        }
    }
}
