//! Follows a topic or a table: runs its reader on a thread, and commits what it hands over.

use std::{
    collections::{BTreeSet, VecDeque},
    convert::Infallible,
    mem,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lineate_node::{Error, Node};
use lineate_state::{
    catalog::sources::{ENVELOPE, KEY, is_timed_by_source},
    command::{SourceStep, StreamedFrom},
};
use lineate_types::{DataType, EventIdentity, Name, Phrase, TimestampUs, ViewDefinition};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{
    Connectors,
    commit::{ConvertedBatch, SourceWriter, SpooledRows},
    reader::{Batch, Columns, Commit, Event, Failure, Gap, Identity, Messages, Progress, Request, Sink},
    task::{TICK, Task, WITHOUT_CONNECTORS},
};

/// How many events of a reader can wait. With [`BATCH_BYTES`], this bounds the memory of a source.
const EVENTS: usize = 2;
/// The bytes of the messages in a batch, for all versions together.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// How long a reader may be silent.
const STALL: Duration = Duration::from_secs(300);
/// How long finding a gap may take.
const GAP_TIMEOUT: Duration = Duration::from_secs(120);
/// The column that marks deletions.
const DELETED: &str = "__deleted";

/// What was taken from the reader of a topic early, so that a batch is converted while the one before is committed.
#[derive(Default)]
struct Ahead {
    /// The events that come next. Only the last one can be a batch, and it lacks its messages.
    events: VecDeque<Event>,
    /// Those messages.
    converted: Option<ConvertedBatch>,
}

/// The clock of the store for a reader. That must not hold the node, because it can outlive its task.
#[derive(Clone)]
struct Clock {
    start: Instant,
    /// The time of day at the start, as far as the present time says.
    start_us: Arc<AtomicI64>,
}

/// Runs the reader from the position of the writer on, until one of them fails.
pub(crate) async fn follow(task: &Task, writer: &mut SourceWriter<'_>) -> Result<Infallible, Failure> {
    let (request, read) = (request(task, writer)?, connectors(task)?.read);
    let (most_messages, clock) = (request.most_messages, Clock::of(&task.node));
    let ((events, mut received), (end, ended)) = (mpsc::channel(EVENTS), oneshot::channel());
    let (wanted, of_reader) = (task.control.wanted.clone(), clock.clone());
    let complete_until = task.complete_until().unwrap_or(TimestampUs(0));
    let mut sink = Sink { events, clock: Box::new(move || of_reader.now()), wanted, complete_until };
    spawn(move || drop(end.send(read(&request, &mut sink))))?;

    let (mut load, mut ahead, mut heard) = (writer.begin_load()?, Ahead::default(), Instant::now());
    loop {
        let event = match ahead.events.pop_front() {
            Some(event) => Ok(Some(event)),
            None => timeout(TICK, received.recv()).await,
        };
        // Also before progress counts, which can be that of an earlier definition.
        writer.check_current()?;
        clock.set(&task.node);
        match event {
            Err(_) if heard.elapsed() < STALL => continue,
            Err(_) => {
                return Err(Failure::outage(format!(
                    "its reader got no answer for {} seconds",
                    STALL.as_secs()
                )));
            }
            Ok(None) => {
                return Err(ended.await.unwrap_or_else(|_| Failure::Outage("its reader has crashed".into())));
            }
            Ok(Some(Event::Alive)) => {}
            Ok(Some(Event::HasExpiredRows(at, answer))) => {
                answer.send(writer.has_expired_rows(at)).map_err(|_| Failure::Closed)?;
            }
            Ok(Some(Event::IsRenewalDue(age, answer))) => {
                answer.send(writer.is_renewal_due(age)).map_err(|_| Failure::Closed)?;
            }
            Ok(Some(Event::LastRelease(answer))) => {
                answer.send(writer.last_release()).map_err(|_| Failure::Closed)?;
            }
            Ok(Some(Event::CountViewRows(answer))) => {
                answer.send(writer.count_view_rows().await?).map_err(|_| Failure::Closed)?;
            }
            Ok(Some(Event::SurveyNeed(answer))) => {
                answer.send(writer.survey_need()).map_err(|_| Failure::Closed)?
            }
            Ok(Some(Event::Columns(table))) => writer.check_columns(table)?,
            Ok(Some(Event::Progress(progress))) => {
                writer.note_caught_up(progress.complete_until).await?;
                report(task, progress);
            }
            Ok(Some(Event::ModifiedAt(time))) => task.observe(|seen| seen.modified_at = Some(time)),
            Ok(Some(Event::Rows(messages))) => {
                task.observe(|_| ());
                writer.spool(&mut load, messages).await?;
            }
            Ok(Some(Event::Commit(end))) => {
                commit_load(task, writer, load, end).await?;
                task.observe(|seen| seen.failure = None);
                load = writer.begin_load()?;
            }
            Ok(Some(Event::Batch(batch))) => {
                task.observe(|_| ());
                if !ahead.commit(task, writer, batch, &mut received).await? {
                    return Err(halve(task, most_messages));
                }
                task.observe(|seen| seen.failure = None);
            }
        }
        heard = Instant::now();
    }
}

/// Asks the reader where a stopped source can go on.
pub(crate) async fn skip_gap(task: &Task, writer: &SourceWriter<'_>) -> Result<Option<Gap>, Failure> {
    let (request, skip_gap, (end, ended)) =
        (request(task, writer)?, connectors(task)?.skip_gap, oneshot::channel());
    spawn(move || drop(end.send(skip_gap(&request))))?;
    let answer = timeout(GAP_TIMEOUT, ended).await.ok().and_then(Result::ok);
    answer.unwrap_or_else(|| Err(Failure::Outage("its reader got no answer".into())))
}

/// One of the decoders of [`Connectors`].
type Decode = fn(&Request, &[Bytes]) -> Result<Vec<Messages>, Failure>;

/// Returns a function that decodes values or keys, and blocks. Wrong settings are its error, so they only matter if it is called.
pub(crate) fn decoder(
    task: &Task,
    writer: &SourceWriter<'_>,
    select: fn(Connectors) -> Decode,
) -> impl Fn(&[Bytes]) -> Result<Vec<Messages>, Error> + Clone + Send + use<> {
    let reader = connectors(task).and_then(|connectors| Ok((connectors, request(task, writer)?)));
    let refused = |failure: Failure| -> Error {
        let (Failure::Outage(why) | Failure::Stop(why)) = failure else { return Error::Cancelled };
        lineate_state::Error::Conflict(format!("the rejected messages cannot be decoded: {why}")).into()
    };
    move |values: &[Bytes]| {
        let (connectors, request) = reader.clone().map_err(refused)?;
        select(connectors)(&request, values).map_err(|failure| match failure {
            Failure::Outage(why) => refused(Failure::outage(request.connection.without_secrets(&why))),
            other => refused(other),
        })
    }
}

async fn commit_load<'a>(
    task: &Task,
    writer: &mut SourceWriter<'a>,
    load: SpooledRows<'a>,
    Commit { position, origin, snapshot, .. }: Commit,
) -> Result<(), Failure> {
    let step = SourceStep { position: Some(position), ..task.step() };
    let _turn = task.control.turn.lock().await;
    writer.check_current()?;
    Ok(writer.commit_load(load, &origin, snapshot, step).await?)
}

/// Lets the next reader make smaller batches.
fn halve(task: &Task, most_messages: usize) -> Failure {
    if most_messages == 1 {
        return Failure::Outage(
            "the rows of one message are too large for a command; retire earlier versions of the view".into(),
        );
    }
    task.control.halvings.fetch_add(1, Ordering::Relaxed);
    Failure::Closed
}

fn report(task: &Task, Progress { behind, complete_until, doubt, notices }: Progress) {
    task.observe(|seen| {
        // With a backlog, only a commit shows that what has failed works again.
        if behind.is_none_or(|behind| behind == 0) {
            seen.failure = None;
        }
        seen.complete_until = complete_until.max(seen.complete_until);
        (seen.behind, seen.doubt, seen.of_reader) =
            (behind, doubt, notices.into_iter().map(Phrase::from).collect());
    });
    task.control.progressed.notify_waiters();
}

fn connectors(task: &Task) -> Result<Connectors, Failure> {
    task.connectors.ok_or_else(|| Failure::Outage(WITHOUT_CONNECTORS.into()))
}

fn spawn(read: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    let spawned = std::thread::Builder::new().name("source".to_owned()).spawn(read);
    spawned.map(drop).map_err(|cause| Failure::outage(format!("a thread cannot be started: {cause}")))
}

pub(crate) fn request(task: &Task, writer: &SourceWriter<'_>) -> Result<Request, Failure> {
    let stored = writer.stored();
    Ok(Request {
        source: stored.source.clone(),
        connection: task.connection(&stored.source)?.clone(),
        position: stored.position.as_ref().map(|position| position.state.clone()),
        columns: columns(&writer.views().collect::<Vec<_>>()).with_conditions(&stored.source),
        most_messages: (writer.most_messages() >> task.control.halvings.load(Ordering::Relaxed)).max(1),
        most_bytes: BATCH_BYTES / writer.views().count().max(1),
        runtime: Handle::current(),
    })
}

/// What some versions of a view need, the newest first.
pub(crate) fn columns(views: &[&ViewDefinition]) -> Columns {
    fn in_data<'v>(view: &ViewDefinition, columns: impl Iterator<Item = &'v Name>) -> Vec<Vec<String>> {
        let is_in_envelope = |name: &&Name| view.source_of(name).is_some_and(|from| ENVELOPE.contains(&from));
        let names = |name: &Name| {
            view.source_of(name).into_iter().chain([name.as_str()]).map(str::to_owned).collect()
        };
        columns.filter(|name| !is_in_envelope(name)).map(names).collect()
    }
    fn keys_and_time(view: &ViewDefinition) -> impl Iterator<Item = &Name> {
        view.keys.iter().map(|key| &key.name).chain([&view.event_time])
    }
    let (mut used, mut identifying) = (BTreeSet::from([vec![DELETED.to_owned()]]), BTreeSet::new());
    let mut ids: Vec<Vec<String>> = Vec::new();
    let mut created_time: Vec<Vec<String>> = Vec::new();
    let mut feature_types: Vec<(Vec<String>, DataType)> = Vec::new();
    for view in views {
        for feature in &view.features {
            let names = in_data(view, std::iter::once(&feature.name));
            feature_types.extend(names.into_iter().map(|names| (names, feature.data_type.clone())));
        }
        let features = view.features.iter().map(|feature| &feature.name);
        used.extend(in_data(view, keys_and_time(view).chain(&view.created_time).chain(features)));
        identifying.extend(in_data(view, keys_and_time(view)));
        ids.extend(in_data(view, view.id_features().into_iter().flatten()));
        if created_time.is_empty() {
            created_time = in_data(view, view.created_time.iter());
        }
    }
    let identity = match views
        .iter()
        .filter_map(|view| view.identity.as_ref())
        .max_by_key(|one| **one == EventIdentity::Row)
    {
        None => Identity::KeysAndTime,
        Some(EventIdentity::Columns(_)) => Identity::Event,
        Some(EventIdentity::Row) => Identity::Row,
    };
    Columns {
        reads_key: views.iter().copied().any(reads_key),
        used: used.into_iter().collect(),
        keys_and_time: identifying.into_iter().collect(),
        event_time: views
            .first()
            .map(|view| in_data(view, std::iter::once(&view.event_time)))
            .unwrap_or_default(),
        file_options: views.first().and_then(|view| view.files.clone()).unwrap_or_default(),
        zone: views.first().and_then(|view| {
            let named = view.files.as_ref().and_then(|files| files.time_zone.clone());
            named.or_else(|| view.naive_times_are_utc.then(|| "UTC".to_owned()))
        }),
        feature_types,
        ids,
        created_time,
        has_delay: views.iter().any(|view| view.known_after().is_some()),
        identity,
        is_timed_by_source: views.iter().copied().all(is_timed_by_source),
        shortest_ttl: views.iter().filter_map(|view| view.ttl).min(),
    }
}

fn reads_key(view: &ViewDefinition) -> bool {
    view.sources.iter().flatten().any(|(name, from)| {
        let is_bytes = matches!(view.stored_column(name.as_str()), Some((_, DataType::Bytes)));
        from.strip_prefix(KEY).is_some_and(|path| path.starts_with('.') || (path.is_empty() && !is_bytes))
    })
}

impl Ahead {
    /// Commits a batch, and meanwhile converts the next one if that is waiting. Returns false if the rows are too large for a command.
    async fn commit(
        &mut self,
        task: &Task,
        writer: &mut SourceWriter<'_>,
        batch: Batch,
        received: &mut mpsc::Receiver<Event>,
    ) -> Result<bool, Failure> {
        let Batch { topic, messages, end: Commit { position, origin, offsets, .. } } = batch;
        let _turn = match self.converted.is_some() {
            // Rows can count as known from their conversion on, so converted ones must not wait for a retry.
            true => task.control.turn.try_lock().map_err(|_| Failure::Closed)?,
            false => task.control.turn.lock().await,
        };
        writer.check_current()?;
        let converted = match self.converted.take() {
            Some(converted) => converted,
            None => writer.convert_batch(&topic, messages).await?,
        };
        let streamed = (!offsets.is_empty()).then_some(StreamedFrom { origin, offsets });
        let step = SourceStep { position: Some(position), streamed, ..task.step() };

        let (next, converter) = (self.take_waiting(received), writer.clone());
        let converting = async move {
            let (topic, messages) = next?;
            Some(converter.convert_batch(&topic, messages).await)
        };
        let (written, next) = tokio::join!(writer.write(converted, step), converting);
        if !written? {
            return Ok(false);
        }
        self.converted = next.transpose()?;
        Ok(true)
    }

    /// Takes the waiting events up to the next batch, and returns its topic and its messages.
    fn take_waiting(&mut self, received: &mut mpsc::Receiver<Event>) -> Option<(String, Vec<Messages>)> {
        while self.events.len() < EVENTS {
            self.events.push_back(received.try_recv().ok()?);
            if let Some(Event::Batch(batch)) = self.events.back_mut() {
                return Some((batch.topic.clone(), mem::take(&mut batch.messages)));
            }
        }
        None
    }
}

/// A second reader of a source, whose commits move no position. It ends when this is dropped.
pub(crate) struct ReplayReader {
    events: mpsc::Receiver<Event>,
    ended: oneshot::Receiver<Failure>,
}

impl ReplayReader {
    pub(crate) fn start(task: &Task, request: Request) -> Result<Self, Failure> {
        let read = connectors(task)?.read;
        let time = Clock::of(&task.node);
        let (sender, events) = mpsc::channel(EVENTS);
        let (end, ended) = oneshot::channel();
        let mut own_sink = Sink {
            events: sender,
            clock: Box::new(move || time.now()),
            wanted: Arc::default(),
            complete_until: TimestampUs(0),
        };
        spawn(move || drop(end.send(read(&request, &mut own_sink))))?;
        Ok(Self { events, ended })
    }

    pub(crate) async fn next_event(&mut self) -> Result<Event, Failure> {
        let event = timeout(STALL, self.events.recv()).await;
        let event = event.map_err(|_| Failure::Outage("its reader got no answer".into()))?;
        event.ok_or_else(|| {
            self.ended.try_recv().unwrap_or_else(|_| Failure::Outage("its reader has crashed".into()))
        })
    }
}

impl Clock {
    fn of(node: &Node) -> Self {
        let clock = Self { start: Instant::now(), start_us: Arc::default() };
        clock.set(node);
        clock
    }

    /// In this order, it is never ahead.
    fn set(&self, node: &Node) {
        let now = node.time().now();
        self.start_us.store(now.0.saturating_sub(self.elapsed_us()), Ordering::Relaxed);
    }

    fn now(&self) -> TimestampUs {
        TimestampUs(self.start_us.load(Ordering::Relaxed).saturating_add(self.elapsed_us()))
    }

    fn elapsed_us(&self) -> i64 {
        i64::try_from(self.start.elapsed().as_micros()).unwrap_or(i64::MAX)
    }
}
