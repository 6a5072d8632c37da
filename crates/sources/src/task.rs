//! The task of one source: it starts at the stored position, again and again.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use lineate_node::{Error, Node, sources::Observation};
use lineate_state::{
    Refusal,
    catalog::sources::{Origin, Source},
    command::{SourceMode, SourceStep},
};
use lineate_types::{HasKind, Name, Phrase, TimestampUs};
use tokio::{sync::Notify, time::sleep};

use crate::{Connection, Connections, Connectors, commit::SourceWriter, files, following, reader::Failure};

pub(crate) const WITHOUT_CONNECTORS: &str = "this build reads only files; one with the default feature `connectors` also reads Kafka, databases and Delta tables";
/// How often a task that waits looks whether its source has changed.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// The pause after a failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The most bytes of an error that are kept.
const ERROR_BYTES: usize = 4_096;

/// What a task shares with requests about its source.
#[derive(Default)]
pub(crate) struct Control {
    /// Held while a step is committed. A retry holds it for all its steps, since it could never win against a busy topic.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// Up to when a caller wants the source to be complete.
    pub(crate) wanted: Arc<AtomicI64>,
    /// Wakes those callers when a reader has reported its progress.
    pub(crate) progressed: Notify,
    /// How often the batches of a topic were halved, because they were too large for a command.
    pub(crate) halvings: AtomicUsize,
}

/// Follows the source of a view.
pub(crate) struct Task {
    pub(crate) node: Node,
    pub(crate) project: Name,
    pub(crate) view: Name,
    pub(crate) connections: Connections,
    pub(crate) connectors: Option<Connectors>,
    pub(crate) control: Arc<Control>,
}

/// An outdated step ends an attempt like a closed sink: the next one begins at once.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(
                Refusal::PositionChanged
                | Refusal::RowsErased
                | Refusal::CatalogChanged
                | Refusal::BecameLive,
            ) => Self::Closed,
            error => Self::Outage(error.phrase()),
        }
    }
}

impl Task {
    /// Runs until it is aborted.
    pub(crate) async fn run(self) {
        let (mut pause, mut last) = (FIRST_PAUSE, None);
        loop {
            let Err(failure) = self.attempt(&mut last).await;
            let (Failure::Outage(why) | Failure::Stop(why)) = failure else {
                sleep(TICK).await;
                continue;
            };
            let (why, paid_period) = (self.without_secrets(&why), self.paid_period(last.as_ref()));
            self.observe(|seen| {
                let before = seen.failure.take();
                pause = if before.is_some() { next_pause(pause, paid_period) } else { FIRST_PAUSE };
                if before.is_none() {
                    // The error can quote a row, so it is only in the status.
                    tracing::warn!(project = %self.project, view = %self.view, "a source is retrying; `lineate source status` says why");
                }
                seen.failure = Some((why, before.map_or_else(Instant::now, |(_, since)| since)));
            });
            self.pause(pause).await;
        }
    }

    /// The period of a source that reads a warehouse, where each attempt can be a query that costs money.
    fn paid_period(&self, source: Option<&Source>) -> Option<Duration> {
        let paid =
            source.filter(|source| self.connections.is_read_by_python(&self.project, &source.connection));
        paid.map(|source| Duration::from_micros(source.every.0.unsigned_abs()))
    }

    /// Follows the source from its stored position on. `last` is its definition at the previous attempt.
    async fn attempt(&self, last: &mut Option<Source>) -> Result<Infallible, Failure> {
        let mut writer = SourceWriter::open(&self.node, &self.project, &self.view).await?;
        let source = writer.stored().source.clone();
        if last.replace(source.clone()).is_some_and(|last| last != source) {
            self.node.sources().forget(&self.project, &self.view);
        }
        if writer.stored().mode != SourceMode::Running {
            return Err(Failure::Closed);
        }
        writer.check_filled()?;
        let Err(failure) = match &source.origin {
            Origin::Files { pattern } => files::follow(self, &mut writer, pattern).await,
            _ => following::follow(self, &mut writer).await,
        };
        let Failure::Stop(why) = failure else { return Err(failure) };
        let why = self.without_secrets(&why);
        tracing::error!(project = %self.project, view = %self.view, why = why.as_str(), "a source has stopped");
        let mode = SourceMode::stopped(&why, self.node.meta().read().level());
        let _turn = self.control.turn.lock().await;
        writer.step(SourceStep { mode: Some(mode), ..self.step() }).await?;
        Err(Failure::Closed)
    }

    /// Waits after a failure, but not once the source has changed or another caller waits for it.
    async fn pause(&self, pause: Duration) {
        let state = || {
            let number =
                self.node.meta().read().source(&self.project, &self.view).map(|stored| stored.number);
            (number, self.control.wanted.load(Ordering::Relaxed))
        };
        let (since, before) = (Instant::now(), state());
        while since.elapsed() < FIRST_PAUSE || (since.elapsed() < pause && state() == before) {
            sleep(TICK).await;
        }
    }

    /// The connection of a source. The settings are checked at each start.
    pub(crate) fn connection(&self, source: &Source) -> Result<&Connection, Failure> {
        self.connections.of(&self.project, source).map_err(Failure::outage)
    }

    /// An error as it may be shown.
    pub(crate) fn without_secrets(&self, error: &Phrase) -> Phrase {
        let source = self.node.sources().stored(&self.project, &self.view).ok().map(|stored| stored.source);
        let mut text = match source.as_ref().and_then(|source| self.connection(source).ok()) {
            Some(connection) => connection.without_secrets(error),
            None => error.to_string(),
        };
        text.truncate(text.floor_char_boundary(ERROR_BYTES));
        Phrase::with_actions(text, error.actions().to_vec())
    }

    pub(crate) fn observe(&self, change: impl FnOnce(&mut Observation)) {
        self.node.sources().observe(&self.project, &self.view, change);
    }

    /// All that the source had at this time is committed, as far as this task has seen.
    pub(crate) fn complete_until(&self) -> Option<TimestampUs> {
        self.node.sources().observation(&self.project, &self.view)?.complete_until
    }

    /// A step that only stores how current the source is.
    pub(crate) fn step(&self) -> SourceStep {
        SourceStep { complete_until: self.complete_until(), ..SourceStep::default() }
    }
}

/// The pause after a further failure. The pauses of a warehouse grow up to its period.
fn next_pause(pause: Duration, paid_period: Option<Duration>) -> Duration {
    LONGEST_PAUSE.max(paid_period.unwrap_or_default()).min(2 * pause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_half_a_minute_or_the_period_of_a_warehouse() {
        let pauses_s = |period_s: Option<u64>| -> Vec<u64> {
            let next = |pause: &Duration| Some(next_pause(*pause, period_s.map(Duration::from_secs)));
            std::iter::successors(Some(FIRST_PAUSE), next)
                .skip(1)
                .take(9)
                .map(|pause| pause.as_secs())
                .collect()
        };
        assert_eq!(pauses_s(None), [1, 2, 4, 8, 16, 30, 30, 30, 30]);
        assert_eq!(pauses_s(Some(1)), pauses_s(None));
        assert_eq!(pauses_s(Some(100)), [1, 2, 4, 8, 16, 32, 64, 100, 100]);
    }
}
