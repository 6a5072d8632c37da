//! The lookups of one connection that are in flight.
//!
//! - They take turns with those of other connections, so that a client with many lookups does not slow down the others.
//! - Long lookups of a thread run one at a time. In between, it sends the answer and reads new requests, instead of doing so after all of
//!   them. So requests wait here, where they are counted, and not in sockets.
//! - If there are constantly more than the server can answer, some are refused as soon as they arrive, on the connections that have most.
//!   This is controlled delay (Maurer, "Fail at Scale", ACM Queue 2015): a burst is answered late, and its queue empties again. Only a
//!   queue that does not empty shows that there is too much to do.
//! - Clients that wait for their answers before they send more can have a queue that does not empty either, and refusing their lookups does
//!   not make them fewer. So none is refused as long as there are few on the connection, or on the server.
//! - 64 long lookups keep two threads busy for 30 ms. So after an overload, long lookups are refused if they have waited for a few
//!   milliseconds when their turn comes. This ends by itself, because clients that wait for their answers look the same then.
//!
//! Deliberately absent: measuring how late a thread looks at its sockets. The runtime does not tell, and a timer would wake idle threads.
//! The thread looks at them after each long lookup, so the time that lookups wait for their turn is enough.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use lineate_service::{Error, Result};
use lineate_types::limits;
use tokio::{sync::Semaphore, task::yield_now};

/// How long there may be many lookups in flight before that is no longer a burst.
const BURST: Duration = Duration::from_millis(100);
/// How long queues of long lookups are kept short after an overload. If it goes on, a longer queue must build up before it is recognized
/// again. That takes about a quarter of a second, so it delays less than one lookup in a hundred.
const AFTER_OVERLOAD: Duration = Duration::from_secs(30);
/// A lookup that takes longer than this counts as several of those that are ready to run, in microseconds.
const TURN_US: u64 = 50;
/// Lookups that use their thread for longer than this run one at a time, in microseconds. For shorter ones, this would cost more than it
/// helps: several of them are read and answered with one system call.
const LONG_US: u64 = 200;
/// Later than any time in microseconds.
const NEVER: u64 = u64::MAX;

thread_local! {
    /// Held by the long lookup that runs next on this thread. In an embedded store, other threads can run it, which does no harm.
    static NEXT_LONG: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// Counts the lookups of all connections.
#[derive(Debug)]
pub(crate) struct AllLookups {
    in_flight: AtomicUsize,
    /// How many connections have some in flight.
    connections: AtomicUsize,
    opened: Instant,
    /// Since when there are many in flight, in microseconds after `opened`; or [`NEVER`].
    many_since_us: AtomicU64,
    /// Until when queues of long lookups are kept short, in microseconds after `opened`.
    short_until_us: AtomicU64,
}

/// Counts the lookups of a connection.
#[derive(Debug)]
pub(crate) struct LookupQueue {
    all: Arc<AllLookups>,
    in_flight: AtomicUsize,
    turns: Semaphore,
    /// Of the thread that serves the connection.
    next_long: Arc<Semaphore>,
    /// How long the last lookup took from its arrival on.
    latency_us: AtomicU64,
    /// How long it used the thread.
    work_us: AtomicU64,
}

/// What is decided about a lookup when it arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LoadShedding {
    /// It is answered, however long it waits.
    Taken,
    /// It is answered if its turn comes soon.
    IfSoon,
    /// It is not counted as in flight.
    Refused,
}

/// A lookup in flight; counted until it is dropped.
#[derive(Debug)]
pub(crate) struct QueuedLookup {
    queue: Arc<LookupQueue>,
    arrived: Instant,
    admission: LoadShedding,
}

/// A running lookup; timed until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningLookup {
    queued: QueuedLookup,
    began: Instant,
    /// How long it used the thread so far.
    work: Duration,
}

/// What is known when a lookup arrives.
#[derive(Debug, Clone, Copy)]
struct Load {
    /// Lookups in flight on all connections, with this one.
    of_all: usize,
    /// How long there have been many.
    many_for: Duration,
    /// How many connections have some.
    connections: usize,
    /// Lookups in flight on this connection.
    of_connection: usize,
    /// How long they take.
    latency: Duration,
    /// Whether they use their thread for long.
    is_long: bool,
}

impl Load {
    /// Whether there are constantly too many lookups, so that this one is refused.
    ///
    /// The condition on latency spares small lookups, of which hundreds can be in flight, and needs no estimate of how long one takes. A
    /// refusal on arrival costs little, because nothing was done yet, and the caller learns of it early.
    fn is_too_much(self) -> bool {
        self.of_all > limits::LOOKUPS_IN_FLIGHT
            && self.many_for > BURST
            && self.latency > Duration::from_micros(limits::LOOKUP_LATENCY_US)
            && self.of_connection > limits::LOOKUPS_OF_CONNECTION
            && self.is_of_busy_connection()
    }

    /// Whether the lookup may only wait for a moment while queues are kept short. The only lookup of a connection may always wait, so if
    /// very many connections send long ones, these wait for each other.
    fn is_dispensable(self) -> bool {
        self.is_long && self.of_connection > 1 && self.is_of_busy_connection()
    }

    /// Whether the connection has at least as many as the others have on average. Refusing only there spares clients that send few, and
    /// keeps the threads equally busy.
    fn is_of_busy_connection(self) -> bool {
        self.of_connection * self.connections >= self.of_all
    }
}

impl LoadShedding {
    /// Whether a lookup is answered whose turn has come.
    fn allows(self, waited: Duration) -> bool {
        match self {
            Self::Taken => true,
            Self::IfSoon => waited <= Duration::from_micros(limits::LOOKUP_WAIT_US),
            Self::Refused => false,
        }
    }
}

impl AllLookups {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            in_flight: AtomicUsize::new(0),
            connections: AtomicUsize::new(0),
            opened: Instant::now(),
            many_since_us: AtomicU64::new(NEVER),
            short_until_us: AtomicU64::new(0),
        })
    }

    /// How long there have been many. It begins now if there were not.
    fn many_for(&self, now: Instant) -> Duration {
        let now_us = self.time_us(now);
        let since_us = self.many_since_us.fetch_min(now_us, Ordering::Relaxed);
        Duration::from_micros(now_us.saturating_sub(since_us))
    }

    /// Keeps queues of long lookups short from now on.
    fn keep_short(&self, now: Instant) {
        self.short_until_us.store(self.time_us(now + AFTER_OVERLOAD), Ordering::Relaxed);
    }

    fn are_kept_short(&self, now: Instant) -> bool {
        self.time_us(now) < self.short_until_us.load(Ordering::Relaxed)
    }

    fn time_us(&self, now: Instant) -> u64 {
        micros(now.saturating_duration_since(self.opened))
    }
}

impl LookupQueue {
    /// The queue of a connection that this thread serves.
    pub(crate) fn new(all: Arc<AllLookups>) -> Arc<Self> {
        Arc::new(Self {
            all,
            in_flight: AtomicUsize::new(0),
            turns: Semaphore::new(limits::LOOKUPS_AT_ONCE),
            next_long: NEXT_LONG.with(Arc::clone),
            latency_us: AtomicU64::new(0),
            work_us: AtomicU64::new(0),
        })
    }

    /// Counts a lookup that has just arrived, unless there are too many.
    pub(crate) fn enter(self: &Arc<Self>) -> QueuedLookup {
        let arrived = Instant::now();
        QueuedLookup { queue: self.clone(), arrived, admission: self.admit(arrived) }
    }

    /// Counts a lookup that arrives now, unless it is refused.
    fn admit(&self, now: Instant) -> LoadShedding {
        let of_connection = self.in_flight.fetch_add(1, Ordering::Relaxed) + 1;
        if of_connection == 1 {
            self.all.connections.fetch_add(1, Ordering::Relaxed);
        }
        let of_all = self.all.in_flight.fetch_add(1, Ordering::Relaxed) + 1;
        let are_many = of_all > limits::LOOKUPS_IN_FLIGHT;
        let load = Load {
            of_all,
            many_for: if are_many { self.all.many_for(now) } else { Duration::ZERO },
            connections: self.all.connections.load(Ordering::Relaxed),
            of_connection,
            latency: Duration::from_micros(self.latency_us.load(Ordering::Relaxed)),
            is_long: self.is_next_long(),
        };
        if load.is_too_much() {
            self.all.keep_short(now);
            self.leave();
            LoadShedding::Refused
        } else if load.is_dispensable() && self.all.are_kept_short(now) {
            LoadShedding::IfSoon
        } else {
            LoadShedding::Taken
        }
    }

    /// Stops counting a lookup.
    fn leave(&self) {
        if self.in_flight.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.all.connections.fetch_sub(1, Ordering::Relaxed);
        }
        // Under constant overload, their number stays near the limit.
        if self.all.in_flight.fetch_sub(1, Ordering::Relaxed) < limits::LOOKUPS_IN_FLIGHT / 2 {
            self.all.many_since_us.store(NEVER, Ordering::Relaxed);
        }
    }

    /// Notes how long a lookup took, and how long it used the thread.
    fn time(&self, arrived: Instant, ended: Instant, work: Duration) {
        self.latency_us.store(micros(ended.saturating_duration_since(arrived)), Ordering::Relaxed);
        self.work_us.store(micros(work), Ordering::Relaxed);
    }

    /// How many of the turns the next lookup takes. Those of one connection are mostly alike.
    fn turns_of_next(&self) -> u32 {
        let work_us = self.work_us.load(Ordering::Relaxed);
        (work_us / TURN_US).clamp(1, limits::LOOKUPS_AT_ONCE as u64) as u32
    }

    /// Whether the next lookup probably uses the thread for long.
    fn is_next_long(&self) -> bool {
        self.work_us.load(Ordering::Relaxed) > LONG_US
    }
}

impl QueuedLookup {
    /// When it arrived.
    pub(crate) fn arrived(&self) -> Instant {
        self.arrived
    }

    /// Waits for its turn. If a connection has many lookups in flight, those of other connections go first: only a few of them are ready
    /// to run at a time, and each of these yields once. Long ones also take turns with those of all connections of the thread.
    ///
    /// # Errors
    /// There are constantly too many, or it has waited too long after an overload.
    pub(crate) async fn turn(self) -> Result<RunningLookup> {
        if self.admission == LoadShedding::Refused {
            return Err(Error::Overloaded);
        }
        let (queue, turns, is_long) = (&self.queue, self.queue.turns_of_next(), self.queue.is_next_long());
        if is_long || queue.in_flight.load(Ordering::Relaxed) * turns as usize > limits::LOOKUPS_AT_ONCE {
            let turn = queue.turns.acquire_many(turns).await;
            let next_long = if is_long { Some(queue.next_long.acquire().await) } else { None };
            // The thread does everything else that it can before this lookup goes on.
            yield_now().await;
            // A lookup mostly runs without a pause. If it waits for other nodes or for the disk, the next one can run.
            drop((turn, next_long));
        }
        let began = Instant::now();
        if !self.admission.allows(began.saturating_duration_since(self.arrived)) {
            return Err(Error::Overloaded);
        }
        Ok(RunningLookup { queued: self, began, work: Duration::ZERO })
    }
}

impl Drop for QueuedLookup {
    fn drop(&mut self) {
        if self.admission != LoadShedding::Refused {
            self.queue.leave();
        }
    }
}

impl RunningLookup {
    /// When its turn came.
    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// Runs the lookup. While it waits for other nodes or for the disk, it does not use the thread.
    pub(crate) async fn run<Answer>(mut self, looking_up: impl Future<Output = Answer>) -> Answer {
        let mut looking_up = pin!(looking_up);
        poll_fn(|context| {
            let since = Instant::now();
            let polled = looking_up.as_mut().poll(context);
            self.work += since.elapsed();
            polled
        })
        .await
    }
}

impl Drop for RunningLookup {
    fn drop(&mut self) {
        let QueuedLookup { queue, arrived, .. } = &self.queued;
        queue.time(*arrived, Instant::now(), self.work);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// A thread that answers the lookups of some connections in the order in which they arrive. Time is simulated.
    struct Thread {
        now: Instant,
        connections: Vec<Arc<LookupQueue>>,
        /// When each lookup arrived, what was decided then, and its connection.
        waiting: VecDeque<(Instant, LoadShedding, Arc<LookupQueue>)>,
        /// When the first one began.
        began: Option<Instant>,
        arrived: usize,
        refused: usize,
        /// How long each lookup took.
        answered: Vec<Duration>,
    }

    /// How long a lookup takes after it began.
    const WORK: Duration = Duration::from_micros(500);
    const STEP: Duration = Duration::from_micros(10);
    const CONNECTIONS: usize = 16;

    impl Thread {
        fn start() -> Self {
            let all = AllLookups::new();
            Self {
                now: Instant::now(),
                connections: (0..CONNECTIONS).map(|_| LookupQueue::new(all.clone())).collect(),
                waiting: VecDeque::new(),
                began: None,
                arrived: 0,
                refused: 0,
                answered: Vec::new(),
            }
        }

        /// The next lookup arrives, each on another connection.
        fn arrive(&mut self) {
            let queue = self.connections[self.arrived % CONNECTIONS].clone();
            self.arrived += 1;
            match queue.admit(self.now) {
                LoadShedding::Refused => self.refused += 1,
                admission => self.waiting.push_back((self.now, admission, queue)),
            }
        }

        /// Works for a moment.
        fn step(&mut self) {
            self.now += STEP;
            if self.began.take_if(|began| *began + WORK <= self.now).is_some()
                && let Some((arrived, _, queue)) = self.waiting.pop_front()
            {
                queue.time(arrived, self.now, WORK);
                queue.leave();
                self.answered.push(self.now - arrived);
            }
            while self.began.is_none()
                && let Some((arrived, admission, queue)) = self.waiting.front()
            {
                if admission.allows(self.now - *arrived) {
                    self.began = Some(self.now);
                } else {
                    queue.leave();
                    self.waiting.pop_front();
                    self.refused += 1;
                }
            }
        }

        /// Works for some time, while a lookup arrives after each `pause`. Returns how many were answered.
        fn work(&mut self, time: Duration, pause: Duration) -> usize {
            let (until, mut due, before) = (self.now + time, self.now, self.answered.len());
            while self.now < until {
                while due <= self.now {
                    self.arrive();
                    due += pause;
                }
                self.step();
            }
            self.answered.len() - before
        }
    }

    #[test]
    fn clients_that_wait_for_their_answers_are_not_refused() {
        let mut thread = Thread::start();
        (0..limits::LOOKUPS_IN_FLIGHT).for_each(|_| thread.arrive());
        for _ in 0..200_000 {
            let answered = thread.answered.len();
            thread.step();
            (answered..thread.answered.len()).for_each(|_| thread.arrive());
        }
        assert_eq!(thread.refused, 0);
        let longest = thread.answered.iter().max().expect("some were answered");
        assert!(
            *longest > 2 * Duration::from_micros(limits::LOOKUP_LATENCY_US),
            "none waited long: {longest:?}"
        );
    }

    #[test]
    fn constant_overload_is_refused_and_the_others_are_answered_soon() {
        let mut thread = Thread::start();
        let overload = WORK * 10 / 12;
        thread.work(Duration::from_secs(1), overload);
        let (time, settled) = (Duration::from_secs(3), thread.answered.len());
        let (refused, answered) = (thread.refused, thread.work(time, overload));
        let capacity = time.div_duration_f64(WORK);
        assert!(answered as f64 > 0.99 * capacity, "{answered} of {capacity}");
        let (refused, excess) = ((thread.refused - refused) as f64, 0.2 * capacity);
        assert!((refused - excess).abs() < 0.1 * excess, "{refused} instead of {excess} were refused");
        let longest = thread.answered[settled..].iter().max().expect("some were answered");
        assert!(*longest < WORK * 2 * CONNECTIONS as u32, "{longest:?}");
    }

    #[test]
    fn queues_of_long_lookups_are_kept_short_for_a_while_after_an_overload() {
        let mut thread = Thread::start();
        thread.work(Duration::from_secs(1), WORK * 10 / 12);
        let (queue, now) = (thread.connections[0].clone(), thread.now);
        let arrive = |now| [(); 2].map(|()| queue.admit(now))[1];
        assert_eq!(arrive(now), LoadShedding::IfSoon);
        assert_eq!(arrive(now + AFTER_OVERLOAD), LoadShedding::Taken);
        queue.work_us.store(LONG_US, Ordering::Relaxed);
        assert_eq!(arrive(now), LoadShedding::Taken, "they are short");
    }

    #[test]
    fn a_pause_during_an_overload_does_not_delay_the_lookups_after_it() {
        let mut thread = Thread::start();
        let overload = WORK * 10 / 12;
        thread.work(Duration::from_secs(1), overload);
        // All that were sent during a pause of 40 ms arrive at once.
        (0..100).for_each(|_| thread.arrive());
        let settled = thread.answered.len();
        thread.work(Duration::from_secs(1), overload);
        let longest = thread.answered[settled..].iter().max().expect("some were answered");
        assert!(*longest < WORK * 2 * CONNECTIONS as u32, "{longest:?}");
    }

    #[tokio::test]
    async fn a_lookup_that_waited_too_long_after_an_overload_is_refused_and_no_longer_counted() {
        let queue = LookupQueue::new(AllLookups::new());
        queue.work_us.store(2 * LONG_US, Ordering::Relaxed);
        queue.all.keep_short(Instant::now());
        let [first, second] = [(); 2].map(|()| queue.enter());
        tokio::time::sleep(2 * Duration::from_micros(limits::LOOKUP_WAIT_US)).await;
        assert!(first.turn().await.is_ok(), "it was the only one of its connection");
        assert!(matches!(second.turn().await, Err(Error::Overloaded)));
        assert_eq!(queue.all.in_flight.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_burst_is_answered_completely() {
        let mut thread = Thread::start();
        (0..2 * limits::LOOKUPS_IN_FLIGHT).for_each(|_| thread.arrive());
        thread.work(Duration::from_secs(1), WORK * 2);
        assert_eq!(thread.refused, 0);
    }

    #[test]
    fn only_connections_with_many_lookups_are_refused() {
        let long = Duration::from_secs(1);
        for (of_all, connections, of_connection, expected) in [
            (1_000, 1, 1_000, true),
            (1_000, 901, 100, true),
            // The others of the same server.
            (1_000, 901, 1, false),
            // Each waits for its answers.
            (1_000, 1_000, 1, false),
            (1_000, 500, 2, false),
            // It has fewer than the others.
            (1_000, 100, 9, false),
            (1_000, 100, 10, true),
            (limits::LOOKUPS_IN_FLIGHT, 1, limits::LOOKUPS_IN_FLIGHT, false),
        ] {
            let (many_for, latency) = (long, long);
            let load = Load { of_all, many_for, connections, of_connection, latency, is_long: true };
            assert_eq!(load.is_too_much(), expected, "{load:?}");
            let short = Duration::ZERO;
            assert!(!Load { many_for: short, ..load }.is_too_much(), "it is a burst");
            assert!(!Load { latency: short, ..load }.is_too_much(), "all are answered soon");
            assert!(!Load { of_connection: 1, ..load }.is_dispensable(), "its client waits for each answer");
        }
    }

    #[tokio::test]
    async fn many_lookups_of_one_connection_let_others_go_first() {
        for (work_us, before) in [(0, 0), (2 * LONG_US, 1)] {
            let (answered, mut order) = tokio::sync::mpsc::unbounded_channel();
            let look_up = |queue: &Arc<LookupQueue>, name: &'static str| {
                queue.work_us.store(work_us, Ordering::Relaxed);
                let (queued, answered) = (queue.enter(), answered.clone());
                tokio::spawn(async move {
                    let _running = queued.turn().await.expect("it is a burst");
                    answered.send(name).expect("the test waits");
                });
            };
            let (heavy, light) = (LookupQueue::new(AllLookups::new()), LookupQueue::new(AllLookups::new()));
            (0..5 * limits::LOOKUPS_AT_ONCE).for_each(|_| look_up(&heavy, "heavy"));
            look_up(&light, "light");
            for _ in 0..before {
                assert_eq!(order.recv().await, Some("heavy"));
            }
            assert_eq!(order.recv().await, Some("light"));
            for _ in before..5 * limits::LOOKUPS_AT_ONCE {
                assert_eq!(order.recv().await, Some("heavy"));
            }
        }
    }

    #[tokio::test]
    async fn a_long_lookup_is_answered_before_the_next_one_runs() {
        let (done, mut order) = tokio::sync::mpsc::unbounded_channel();
        for _ in 0..3 {
            let queue = LookupQueue::new(AllLookups::new());
            queue.work_us.store(2 * LONG_US, Ordering::Relaxed);
            let (queued, done) = (queue.enter(), done.clone());
            tokio::spawn(async move {
                drop(queued.turn().await.expect("there are few"));
                done.send("looked up").expect("the test waits");
                // The task of the connection sends the answer.
                tokio::spawn(async move { done.send("answered").expect("the test waits") });
            });
        }
        for _ in 0..3 {
            assert_eq!(order.recv().await, Some("looked up"));
            assert_eq!(order.recv().await, Some("answered"));
        }
    }

    #[tokio::test]
    async fn a_lookup_that_waits_does_not_use_its_thread() {
        let (queue, others) = (LookupQueue::new(AllLookups::new()), Duration::from_millis(1));
        let running = queue.enter().turn().await.expect("it is the only one");
        let use_thread = async move {
            let since = Instant::now();
            while since.elapsed() < others {}
        };
        running.run(async { tokio::spawn(use_thread).await.expect("it ends") }).await;
        let [latency_us, work_us] =
            [&queue.latency_us, &queue.work_us].map(|time_us| time_us.load(Ordering::Relaxed));
        assert!(latency_us >= work_us + micros(others), "{work_us} of {latency_us} us");
    }

    #[test]
    fn lookups_are_counted_until_they_are_dropped() {
        let all = AllLookups::new();
        let queues = [(); 2].map(|()| LookupQueue::new(all.clone()));
        let count = || [&all.in_flight, &all.connections].map(|count| count.load(Ordering::Relaxed));
        let lookups = [&queues[0], &queues[0], &queues[1]].map(|queue| queue.enter());
        assert_eq!(count(), [3, 2]);
        drop(lookups);
        assert_eq!(count(), [0, 0]);
    }
}
