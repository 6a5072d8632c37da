//! What a reader of a topic or a table gets, and what it hands over.
//!
//! A reader has no state of its own. It runs on a thread, from a position on, until it fails or its [`Sink`] is closed. After any refusal or
//! unknown outcome, a new one starts at the stored position.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};

use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use lineate_intake::folded;
use lineate_types::{DurationUs, Phrase, TimestampUs};
use tokio::{
    runtime::Handle,
    sync::{mpsc::Sender, oneshot},
};

pub use lineate_node::api::{Content, Envelope, Messages, RowHistory, RowTiming};
pub use lineate_state::{
    catalog::sources::{Changes, MessageFormat, Origin, Source},
    command::{Offsets, SourcePosition as Position},
};

use crate::Connection;
pub use crate::commit::SurveyNeed;
pub use crate::messages::{LOCAL_TIME, with_local_times};

/// How often a sleeping reader checks whether it should go on.
const WAKE_PAUSE: Duration = Duration::from_millis(50);
/// The shortest sleep, also while a caller waits for the source.
const LEAST_SLEEP: Duration = Duration::from_secs(1);
/// The most comparisons that expiring rows start in one period, since each reads the whole table.
pub const EXPIRY_COMPARISONS: u32 = 10;
/// How often a sleeping reader shows that it has not stalled.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// The readers that need large libraries. The program passes them to the server, if it is built with them.
#[derive(Debug, Clone, Copy)]
pub struct Connectors {
    /// Reads a topic or a table until that fails. Blocks.
    pub read: fn(&Request, &mut Sink) -> Failure,
    /// Returns the position at which a stopped source can go on, and says what is lost by that. `None` if nothing is in its way. Blocks.
    pub skip_gap: fn(&Request) -> Result<Option<Gap>, Failure>,
    /// Decodes values of a topic by its registry, in their order. It leaves out those after [`Request::most_bytes`] of rows. Blocks.
    pub decode: fn(&Request, &[Bytes]) -> Decoded,
    /// The same for keys. It returns them as [`Envelope::decoded_key`], without any content.
    pub decode_keys: fn(&Request, &[Bytes]) -> Decoded,
}

/// What some values of a topic are. Their envelopes have only the names of their schemas.
pub type Decoded = Result<Vec<Messages>, Failure>;

/// What to read.
#[derive(Debug, Clone)]
pub struct Request {
    /// The source. Its origin is not [`Origin::Files`].
    pub source: Source,
    /// Its connection, which allows it.
    pub connection: Connection,
    /// The [`Position::state`] of the last commit. `None` before the first one.
    pub position: Option<String>,
    /// What the view needs.
    pub columns: Columns,
    /// The most messages in one call of [`Sink::rows`] or [`Sink::batch`].
    pub most_messages: usize,
    /// The bytes at which these end earlier.
    pub most_bytes: usize,
    /// For libraries that are asynchronous.
    pub runtime: Handle,
}

/// The columns of a view. Each has the names that it can have in the data, the preferred one first.
#[derive(Debug, Clone, Default)]
pub struct Columns {
    /// Those of all versions that get rows, and `__deleted`. Others are left out.
    pub used: Vec<Vec<String>>,
    /// The keys and the event time, except those that come from the envelope.
    pub keys_and_time: Vec<Vec<String>>,
    /// The features that identify an event, except those that come from the envelope.
    pub ids: Vec<Vec<String>>,
    /// The created time of the newest version that takes one from the data, if there is such a version.
    pub created_time: Vec<Vec<String>>,
    /// Whether a version has created times that follow from its event times.
    pub has_delay: bool,
    /// That of the event time of the newest version, unless it comes from the envelope.
    pub event_time: Vec<Vec<String>>,
    /// How the newest version reads text.
    pub file_options: lineate_types::FileOptions,
    /// The zone of its times that have none, if it states one.
    pub zone: Option<String>,
    /// The features of all versions with their types, the newest version first.
    pub feature_types: Vec<(Vec<String>, lineate_types::DataType)>,
    /// What tells its rows apart.
    pub identity: Identity,
    /// Whether the event time of all versions is that of the envelope.
    pub is_timed_by_source: bool,
    /// The shortest `ttl` of the versions.
    pub shortest_ttl: Option<DurationUs>,
    /// Whether a column takes the key of a message, or a part of it, other than as its bytes.
    pub reads_key: bool,
}

impl Columns {
    /// The same with the columns that `where` and `deleted` read.
    pub(crate) fn with_conditions(mut self, source: &Source) -> Self {
        for condition in source.filter.iter().chain(&source.deleted).flatten() {
            self.used.push(lineate_intake::paths::roots(&condition.path).map(str::to_owned).collect());
        }
        self
    }
}

/// What tells the rows of a view apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Identity {
    /// Their keys and event time.
    #[default]
    KeysAndTime,
    /// They are events. A deletion needs all values of its event.
    Event,
    /// Nothing: every row is an event, so none can be changed or deleted.
    Row,
}

/// Why a reader has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// Its sink is closed.
    Closed,
    /// It may work later, also after a person has changed something. The text says what is wrong, and what to do.
    Outage(Phrase),
    /// Going on would lose or repeat rows. The text says which, and what to do. It is stored, so it has no value of a row.
    Stop(Phrase),
}

impl Failure {
    /// An [outage](Self::Outage) with a text or a phrase.
    pub fn outage(why: impl Into<Phrase>) -> Self {
        Self::Outage(why.into())
    }
}

/// The end of the rows that are committed together.
#[derive(Debug, Clone)]
pub struct Commit {
    /// The position after them.
    pub position: Position,
    /// Where they are from, for the lineage: `topic payments of events`, or `Delta table customers of lake, version 7`.
    pub origin: String,
    /// For a topic: the first and the last offset of each partition among them.
    pub offsets: Offsets,
    /// If they are a whole snapshot: its time, which all their envelopes have. Keys that it lacks are deleted.
    pub snapshot: Option<TimestampUs>,
}

/// Messages of a topic that are committed together.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The name of the topic in the places of rejected messages.
    pub topic: String,
    /// In their order, or grouped by their schemas. Without any, only the position moves.
    pub messages: Vec<Messages>,
    /// Their position and origin.
    pub end: Commit,
}

/// How far a reader is, once its commits so far are applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The offsets or versions that are left, if that is known.
    pub behind: Option<u64>,
    /// All that the source had at this time is committed. It is by [`Sink::now`], and `None` keeps the last one.
    pub complete_until: Option<TimestampUs>,
    /// Why rows may be missing. It fails the check of the source and is recorded, so it has no value of a row.
    pub doubt: Option<Phrase>,
    /// What a person should know, such as what causes lag. They replace the last ones.
    pub notices: Vec<String>,
}

/// Where a stopped source goes on.
#[derive(Debug, Clone)]
pub struct Gap {
    /// The new position.
    pub position: Position,
    /// What is lost or read again, for the ledger.
    pub description: String,
}

pub(crate) enum Event {
    Columns(SchemaRef),
    Rows(Messages),
    Commit(Commit),
    Batch(Batch),
    Progress(Progress),
    ModifiedAt(TimestampUs),
    Alive,
    HasExpiredRows(TimestampUs, oneshot::Sender<bool>),
    IsRenewalDue(DurationUs, oneshot::Sender<bool>),
    LastRelease(oneshot::Sender<Option<TimestampUs>>),
    CountViewRows(oneshot::Sender<Option<u64>>),
    SurveyNeed(oneshot::Sender<SurveyNeed>),
}

/// Takes what a reader has read. Its methods block while the store is busy, and fail with [`Failure::Closed`] when the reader should end.
/// A reader that calls none for five minutes has stalled, and is replaced.
pub struct Sink {
    pub(crate) events: Sender<Event>,
    pub(crate) clock: Box<dyn Fn() -> TimestampUs + Send>,
    /// Up to when a waiting caller wants the source to be complete.
    pub(crate) wanted: Arc<AtomicI64>,
    pub(crate) complete_until: TimestampUs,
}

impl Sink {
    /// Checks that a table has the columns of the view, in types that can fit. If not, the source retries, and skips nothing. A column of
    /// the type `Null` fits everything.
    pub fn columns(&mut self, schema: Schema) -> Result<(), Failure> {
        self.send(Event::Columns(Arc::new(schema)))
    }

    /// Adds rows of a table to the next commit.
    pub fn rows(&mut self, messages: Messages) -> Result<(), Failure> {
        self.send(Event::Rows(messages))
    }

    /// Commits the rows since the last commit, if there are any, and a position. An idle source should not commit.
    pub fn commit(&mut self, commit: Commit) -> Result<(), Failure> {
        self.send(Event::Commit(commit))
    }

    /// Commits messages of a topic, as streamed rows.
    pub fn batch(&mut self, batch: Batch) -> Result<(), Failure> {
        self.send(Event::Batch(batch))
    }

    /// Says that the source was reached, and how far it is read. It ends the state `retrying`, so it follows what can fail again.
    pub fn progress(&mut self, progress: Progress) -> Result<(), Failure> {
        self.complete_until = progress.complete_until.unwrap_or(self.complete_until);
        self.send(Event::Progress(progress))
    }

    /// Says when the newest version of the table was written.
    pub fn modified_at(&mut self, time: TimestampUs) -> Result<(), Failure> {
        self.send(Event::ModifiedAt(time))
    }

    /// Asks whether erasures call for a look at the whole table. Waits for the commits so far.
    pub fn survey_need(&mut self) -> Result<SurveyNeed, Failure> {
        self.ask(Event::SurveyNeed)?.ok_or(Failure::Closed)
    }

    /// Asks when held rows were last released into the view.
    pub fn last_release(&mut self) -> Result<Option<TimestampUs>, Failure> {
        Ok(self.ask(Event::LastRelease)?.flatten())
    }

    /// Counts the keys or events of the view after the commits so far. `None` if they need not be checked against the table.
    pub fn count_view_rows(&mut self) -> Result<Option<u64>, Failure> {
        Ok(self.ask(Event::CountViewRows)?.flatten())
    }

    /// Asks whether a comparison at this time would delete expired rows, even if the table is unchanged. Waits for the commits so far.
    pub fn has_expired_rows(&mut self, at: TimestampUs) -> Result<bool, Failure> {
        Ok(self.ask(|answer| Event::HasExpiredRows(at, answer))?.unwrap_or(false))
    }

    /// Asks whether an unchanged table that was last `compared` at some time must be compared again, so that its rows do not expire.
    pub fn is_renewal_due(&mut self, compared: Option<TimestampUs>) -> Result<bool, Failure> {
        let Some(compared) = compared else { return Ok(false) };
        let age = DurationUs(self.now().0.saturating_sub(compared.0));
        Ok(self.ask(|answer| Event::IsRenewalDue(age, answer))?.unwrap_or(false))
    }

    /// Sends a question, and waits for its answer. `None` if the question is dropped, as most are in a replay.
    fn ask<T>(&mut self, question: impl FnOnce(oneshot::Sender<T>) -> Event) -> Result<Option<T>, Failure> {
        let (answer, answered) = oneshot::channel();
        self.send(question(answer))?;
        Ok(answered.blocking_recv().ok())
    }

    /// Shows that the reader has not stalled, and checks that it should go on.
    pub fn alive(&mut self) -> Result<(), Failure> {
        self.send(Event::Alive)
    }

    /// Sleeps. While a caller waits for rows that are not complete, it does so for only a second.
    pub fn sleep(&mut self, duration: Duration) -> Result<(), Failure> {
        let (since, mut beat) = (Instant::now(), Instant::now());
        while !is_sleep_over(since, duration, &self.wanted, self.complete_until) {
            if self.events.is_closed() || beat.elapsed() > HEARTBEAT {
                self.alive()?;
                beat = Instant::now();
            }
            std::thread::sleep(wake_pause(since));
        }
        Ok(())
    }

    /// Like [`Self::sleep`], but also ends once held rows were released after the table was last `compared`, if it ever was, or once
    /// a row has expired that this comparison restored.
    pub fn sleep_until_release(
        &mut self,
        duration: Duration,
        compared: Option<TimestampUs>,
    ) -> Result<(), Failure> {
        if compared.is_none() {
            return self.sleep(duration);
        }
        let since = Instant::now();
        let mut asked = since;
        while !is_sleep_over(since, duration, &self.wanted, self.complete_until) {
            if self.events.is_closed() || asked.elapsed() >= LEAST_SLEEP {
                let now = self.now();
                let is_rested = since.elapsed() >= duration / EXPIRY_COMPARISONS;
                if self.last_release()? > compared || (is_rested && self.has_expired_rows(now)?) {
                    break;
                }
                asked = Instant::now();
            }
            std::thread::sleep(wake_pause(since));
        }
        Ok(())
    }

    /// The time of day by the clock of the store.
    pub fn now(&self) -> TimestampUs {
        (self.clock)()
    }

    /// Up to when the latest caller that waited wants the source to be complete.
    pub fn wanted(&self) -> TimestampUs {
        TimestampUs(self.wanted.load(Ordering::Relaxed))
    }

    fn send(&mut self, event: Event) -> Result<(), Failure> {
        self.events.blocking_send(event).map_err(|_| Failure::Closed)
    }
}

/// Grows during a sleep, since many quiet sources would otherwise keep the processor busy.
fn wake_pause(since: Instant) -> Duration {
    (since.elapsed() / 20).clamp(WAKE_PAUSE, 5 * WAKE_PAUSE)
}

pub(crate) fn is_sleep_over(
    since: Instant,
    duration: Duration,
    wanted: &AtomicI64,
    complete_until: TimestampUs,
) -> bool {
    let is_awaited = wanted.load(Ordering::Relaxed) > complete_until.0;
    since.elapsed() >= if is_awaited { duration.min(LEAST_SLEEP) } else { duration }
}

/// The position of a column of the view among the columns of a table. Names can differ in case and punctuation.
pub fn position_of(column: &[String], in_table: &[&str]) -> Option<usize> {
    let exact = column.iter().find_map(|name| in_table.iter().position(|other| other == name));
    exact.or_else(|| {
        let own = folded(column.last()?);
        in_table.iter().position(|other| folded(other) == own)
    })
}
