//! The loop of a reader: it samples the ends of the partitions, and between two samples polls messages and commits them.

use std::{
    mem,
    time::{Duration, Instant},
};

use lineate_sources::reader::{self, Commit, Failure, Request, Sink};
use lineate_types::TimestampUs;
use rdkafka::Message as _;

use super::{
    batch::{Batch, time_of},
    client::{Client, Polled, Topic},
    decoder::Decoder,
    lag::Lag,
    obstacle::{self, Extent},
    position::TopicPosition,
    runs::{grouped, runs},
    truncation,
};

/// The time between two samples, unless a caller begins to wait for the source.
const SAMPLE_PAUSE: Duration = Duration::from_millis(250);
/// How often an idle reader looks for such a caller.
const IDLE_PAUSE: Duration = Duration::from_millis(50);
/// The longest that a message waits for others of its commit.
const COMMIT_DELAY: Duration = Duration::from_millis(100);
/// A commit that is not full waits until this long after the last one. So only the first message after a pause is committed alone.
const COMMIT_PAUSE: Duration = Duration::from_millis(50);
/// If samples are further apart, a topic without an id may have been recreated and filled again between them.
const UNOBSERVED: Duration = Duration::from_secs(2);

pub(super) struct Follower<'a> {
    request: &'a Request,
    sink: &'a mut Sink,
    topic: Topic,
    decoder: Decoder,
    observer: Client,
    consumer: Client,
    batch: Batch,
    /// After all that was polled.
    position: TopicPosition,
    committed: TopicPosition,
    committed_at: Instant,
    lag: Lag,
    /// Whether more messages were waiting than a commit took, at some time since the last sample.
    is_busy: bool,
}

impl<'a> Follower<'a> {
    /// Checks a stored position, or finds the first one.
    pub(super) fn start(
        request: &'a Request,
        sink: &'a mut Sink,
        topic: Topic,
        decoder: Decoder,
        stored: Option<TopicPosition>,
    ) -> Result<Self, Failure> {
        let observer = topic.observer()?;
        let extent = Extent::of(&observer)?;
        let mut position = match &stored {
            Some(stored) => {
                truncation::check(&request.source, stored)?;
                check(request, &topic, stored, &extent)?;
                stored.clone()
            }
            None => TopicPosition {
                next: first_offsets(&observer, &extent, request.source.since)?,
                ..TopicPosition::default()
            },
        };
        truncation::delete_rows(&request.source, &mut position, sink)?;
        position.next.resize(extent.ends.len(), 0);
        position.id = position.id.or(extent.id);
        let mut follower = Self {
            consumer: topic.consumer(position.id.as_deref(), (0..).zip(position.next.iter().copied()))?,
            batch: Batch::default(),
            request,
            sink,
            topic,
            decoder,
            observer,
            position,
            committed: stored.unwrap_or_default(),
            committed_at: Instant::now(),
            lag: Lag::default(),
            is_busy: false,
        };
        follower.commit()?;
        Ok(follower)
    }

    /// Reads until the topic has more partitions. Returns the committed position, at which another follower goes on.
    pub(super) fn run(mut self) -> Result<TopicPosition, Failure> {
        let mut sampled_at = Instant::now();
        loop {
            let mut observed_until = mem::replace(&mut sampled_at, Instant::now());
            let (wanted, time) = (self.sink.wanted(), self.sink.now());
            let partitions = self.observer.partitions()?;
            if partitions > self.committed.next.len() {
                return Ok(self.committed);
            }
            self.sample(time, partitions)?;

            let next_sample = Instant::now() + SAMPLE_PAUSE;
            loop {
                let gathered = self.gather(next_sample.min(Instant::now() + IDLE_PAUSE));
                if self.committed.id.is_none() && observed_until.elapsed() > UNOBSERVED {
                    check(self.request, &self.topic, &self.committed, &Extent::of(&self.observer)?)?;
                    (observed_until, sampled_at) = (Instant::now(), Instant::now());
                }
                // The messages before a failure are committed, so that a damaged one does not hold them back.
                if !self.batch.is_empty() || self.lag.reaches_sample(&self.position.next) {
                    self.commit()?;
                }
                gathered?;
                if Instant::now() >= next_sample || self.sink.wanted() != wanted {
                    break;
                }
            }
            // Markers of transactions and aborted messages move the position without a message.
            self.commit()?;
        }
    }

    fn sample(&mut self, time: TimestampUs, partitions: usize) -> Result<(), Failure> {
        let (ends, next) = (self.observer.ends(partitions)?, &self.committed.next);
        if partitions < next.len() || next.iter().zip(&ends).any(|(next, end)| next > end) {
            return Err(self.observer.changed());
        }
        let progress = self.lag.progress(time, ends, next, mem::take(&mut self.is_busy));
        self.sink.progress(progress)
    }

    /// Polls until a commit is due. Without a message, it returns at `idle_until` or earlier.
    fn gather(&mut self, idle_until: Instant) -> Result<(), Failure> {
        let (mut wait_until, mut latest) = (idle_until, idle_until);
        loop {
            let now = Instant::now();
            if now >= latest || self.batch.reaches(self.request.most_messages, self.request.most_bytes) {
                self.is_busy |= !self.batch.is_empty();
                return Ok(());
            }
            let (partition, offset, message) =
                match self.consumer.poll(wait_until.saturating_duration_since(now))? {
                    Some(Polled::Message(message)) => (message.partition(), message.offset(), Some(message)),
                    Some(Polled::End { partition, offset }) => (partition, offset, None),
                    None => return Ok(()),
                };
            let next =
                usize::try_from(partition).ok().and_then(|partition| self.position.next.get_mut(partition));
            let Some(next) = next.filter(|next| **next <= offset) else {
                return Err(self.consumer.changed());
            };
            let Some(message) = message else {
                *next = offset;
                continue;
            };
            if time_of(&message).zip(self.request.source.since).is_some_and(|(time, since)| time < since) {
                *next = offset.saturating_add(1);
                continue;
            }
            let is_first = self.batch.is_empty();
            self.batch.add(&message, &mut self.decoder)?;
            *next = offset.saturating_add(1);
            if is_first {
                (wait_until, latest) = (self.committed_at + COMMIT_PAUSE, Instant::now() + COMMIT_DELAY);
            }
        }
    }

    /// Commits the batch and the position, if that has changed. If it reaches the ends of a sample, that is reported at once.
    fn commit(&mut self) -> Result<(), Failure> {
        if self.position == self.committed {
            return Ok(());
        }
        if let Some(last) = self.batch.mark() {
            self.position.last = Some(last);
            self.committed_at = Instant::now();
        }
        let (messages, offsets) = self.batch.take();
        let messages = runs(grouped(messages));
        self.decoder.forget_unusable();
        let (messages, offsets) =
            truncation::cut_batch(&self.request.source, messages, offsets, &mut self.position)?;
        let topic = self.position.name(&self.topic.name);
        let origin = format!("topic {topic} of {}", self.request.source.connection);
        let end = Commit { position: self.position.to_stored(), origin, offsets, snapshot: None };
        self.sink.batch(reader::Batch { topic, messages, end })?;
        self.committed.clone_from(&self.position);
        truncation::check(&self.request.source, &self.committed)?;
        if self.lag.reaches_sample(&self.committed.next) {
            self.sink.progress(self.lag.progress_at(&self.committed.next))?;
        }
        Ok(())
    }
}

fn check(request: &Request, topic: &Topic, stored: &TopicPosition, extent: &Extent) -> Result<(), Failure> {
    obstacle::find(topic, stored, extent)?.map_or(Ok(()), |obstacle| Err(obstacle.stop(&request.source)))
}

/// Where each partition begins. One without a message since that time begins at an end that was known before it was searched.
fn first_offsets(
    observer: &Client,
    extent: &Extent,
    since: Option<TimestampUs>,
) -> Result<Vec<i64>, Failure> {
    let Some(since) = since else { return Ok(extent.starts.clone()) };
    let found = observer.offsets_since(extent.ends.len(), since.0.saturating_add(999).div_euclid(1000))?;
    Ok(found.into_iter().zip(&extent.ends).map(|(found, end)| found.unwrap_or(*end)).collect())
}
