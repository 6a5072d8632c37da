//! The lookups and pushes of a day. Both are due at fixed times, and their latency counts from then.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures::stream;
use lineate_client::{
    Client,
    v1::{EntityColumns, PushAck},
};
use tokio::{task::JoinHandle, time::sleep_until};

use crate::{
    Error, Result,
    data::{
        accounts::{self, Accounts, ERASED, LOOKED_UP, Step},
        purchases::{EventTimes, KEYS, Purchases},
    },
    load::{Open, Outcome, Target},
};

/// There is one push for so many lookups.
pub(super) const LOOKUPS_PER_PUSH: u32 = 4;
/// Longer than any day.
const LONGEST: Duration = Duration::from_secs(3_600);

/// When a request was due since the traffic began, and how long it took.
pub(super) type Timed = (Duration, Duration);

/// All requests that were answered or refused.
#[derive(Default)]
pub(super) struct Times {
    pub(super) lookups: Vec<Timed>,
    pub(super) pushes: Vec<Timed>,
    /// The lookups that an overloaded server has refused.
    pub(super) refused: Vec<Timed>,
}

/// Running traffic. It ends when this is dropped.
pub(super) struct Traffic {
    day: Arc<Day>,
    lookups: JoinHandle<Outcome>,
    pushes: JoinHandle<Result<()>>,
}

struct Day {
    accounts: Accounts,
    purchases: Purchases,
    /// For each key of the purchases: the times of all events, and of those of the erased account.
    event_times: [[EventTimes; 2]; 3],
    client: Client,
    per_second: f64,
    began: Instant,
    progress: Mutex<Progress>,
}

/// A lookup must include what has ended when it is sent, and may include what has begun when it is answered.
struct Progress {
    step_begun: Step,
    step_ended: Step,
    pushes_begun: u64,
    is_over: bool,
    /// It has the pushes that have ended.
    times: Times,
}

impl Traffic {
    /// Starts to look up and to push, each with a client that knows all nodes.
    pub(super) async fn start(
        addresses: &str,
        accounts: Accounts,
        purchases: Purchases,
        per_second: f64,
    ) -> Result<Self> {
        let event_times =
            [0, 1, 2].map(|key| [None, Some(ERASED)].map(|account| purchases.times(key, account)));
        let (client, pusher) = (Client::connect(addresses).await?, Client::connect(addresses).await?);
        let (step_begun, step_ended, times) = (Step::Morning, Step::Morning, Times::default());
        let progress =
            Mutex::new(Progress { step_begun, step_ended, pushes_begun: 0, is_over: false, times });
        let day = Arc::new(Day {
            accounts,
            purchases,
            event_times,
            client,
            per_second,
            began: Instant::now(),
            progress,
        });
        let (open, target) = (Open { per_second, warm_up: Duration::ZERO, time: LONGEST }, day.clone());
        let lookups = tokio::spawn(async move { open.run(&target).await });
        Ok(Self { pushes: tokio::spawn(push(day.clone(), pusher)), day, lookups })
    }

    /// Notes that a step begins. Returns the time since the traffic began.
    pub(super) fn begin(&self, step: Step) -> Duration {
        self.day.progress().step_begun = step;
        self.day.began.elapsed()
    }

    /// Like [`Self::begin`], for its end.
    pub(super) fn end(&self, step: Step) -> Duration {
        self.day.progress().step_ended = step;
        self.day.began.elapsed()
    }

    /// Waits for the last answers. Fails if any request failed for another reason than an overload, or if any answer was wrong.
    pub(super) async fn finish(mut self) -> Result<Times> {
        self.day.progress().is_over = true;
        let Outcome { answered, failed, error, .. } =
            (&mut self.lookups).await.map_err(|cause| Error::program("the lookups", cause))?;
        (&mut self.pushes).await.map_err(|cause| Error::program("the pushes", cause))??;
        if failed > 0 || answered == 0 {
            let why =
                error.map_or_else(|| "they had no answer in time".to_owned(), |error| error.to_string());
            return Err(Error::Wrong(format!("{failed} lookups failed, and {answered} did not: {why}")));
        }
        Ok(std::mem::take(&mut self.day.progress().times))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.day.progress().is_over = true;
    }
}

impl Day {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn timed(&self, due: Duration) -> Timed {
        (due, self.began.elapsed().saturating_sub(due))
    }
}

impl Target for Day {
    async fn call(&self, number: u64) -> Result<()> {
        let (first_step, first_push) = {
            let progress = self.progress();
            (progress.step_ended, progress.times.pushes.len() as u64)
        };
        let drawn =
            |key| (0..LOOKED_UP).map(|place| self.purchases.draw(key, number * LOOKED_UP + place)).collect();
        let mut values: [Vec<u64>; 3] = [0, 1, 2].map(drawn);
        values[0][0] = self.accounts.first_key(number, first_push);
        let columns = KEYS.iter().zip(&values).map(|(key, values)| key.column(values)).collect();
        let answer = self.client.get_features(accounts::NAME, EntityColumns { columns }, None).await;
        let timed = self.timed(Duration::from_secs_f64(number as f64 / self.per_second));
        if answer.as_ref().is_err_and(|error| error.detail().retry_after_us.is_some()) {
            self.progress().times.refused.push(timed);
            return Ok(());
        }
        let answer = answer?;
        let (steps, pushes) = {
            let mut progress = self.progress();
            progress.times.lookups.push(timed);
            (first_step..=progress.step_begun, first_push..=progress.pushes_begun)
        };
        for ((key, values), [all, erased]) in KEYS.iter().zip(&values).zip(&self.event_times) {
            key.check(values, &answer.features, answer.as_of.0, |value, from_us, count| {
                let (all, erased) = (all.since(value, from_us), erased.since(value, from_us));
                (*steps.start() < Step::Erasure && count == all)
                    || (*steps.end() >= Step::Erasure && count == all - erased)
            })?;
        }
        let [keys, ..] = &values;
        match self.accounts.is_right(keys, answer.features.columns(), steps.clone(), pushes.clone()) {
            true => Ok(()),
            false => Err(Error::Wrong(format!(
                "keys {keys:?} after steps {steps:?} and pushes {pushes:?} never had {:?}",
                answer.features.columns()
            ))),
        }
    }

    fn is_over(&self) -> bool {
        self.progress().is_over
    }
}

async fn push(day: Arc<Day>, client: Client) -> Result<()> {
    let pause = Duration::from_secs_f64(f64::from(LOOKUPS_PER_PUSH) / day.per_second);
    let batches = stream::unfold((day.clone(), 1), move |(day, number): (Arc<Day>, u32)| async move {
        sleep_until((day.began + pause * number).into()).await;
        if day.is_over() {
            return None;
        }
        day.progress().pushes_begun = number.into();
        let rows = day.accounts.push(number.into()).map_err(io::Error::other);
        Some((rows, (day, number + 1)))
    });
    let mut acknowledged = 0;
    let take = move |_: &PushAck| {
        acknowledged += 1;
        let timed = day.timed(pause * acknowledged);
        day.progress().times.pushes.push(timed);
    };
    client.push(accounts::NAME, batches, take).await?;
    Ok(())
}
