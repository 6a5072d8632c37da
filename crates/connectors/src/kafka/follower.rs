//! The loop of a reader: it samples the ends of the partitions, and between two samples polls messages and commits them.

use std::{
    mem,
    time::{Duration, Instant},
};

use lineate_sources::reader::{Commit, Failure, Messages, Request, Sink};
use lineate_types::TimestampUs;
use rdkafka::Message as _;

use super::{
    avro::Avro,
    batch::{Batch, emit_json, time_of},
    client::{Client, Polled, Topic},
    lag::Lag,
    obstacle::{self, Extent},
    position::TopicPosition,
};

/// The time between two samples, and so between two reports of progress.
const SAMPLE_PAUSE: Duration = Duration::from_millis(250);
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
    /// `None` for JSON.
    avro: Option<Avro>,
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
        avro: Option<Avro>,
        stored: Option<TopicPosition>,
    ) -> Result<Self, Failure> {
        let observer = topic.observer()?;
        let extent = Extent::of(&observer)?;
        let mut position = match &stored {
            Some(stored) => {
                check(request, &topic, stored, &extent)?;
                stored.clone()
            }
            None => TopicPosition {
                next: first_offsets(&observer, &extent, request.source.since)?,
                ..TopicPosition::default()
            },
        };
        position.next.resize(extent.ends.len(), 0);
        position.id = position.id.or(extent.id);
        let mut follower = Self {
            consumer: topic.consumer(position.id.as_deref(), (0..).zip(position.next.iter().copied()))?,
            batch: Batch::new(position.name(&topic.name)),
            request,
            sink,
            topic,
            avro,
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
            let time = self.sink.now();
            let partitions = self.observer.partitions()?;
            if partitions > self.committed.next.len() {
                return Ok(self.committed);
            }
            self.sample(time, partitions)?;

            let next_sample = Instant::now() + SAMPLE_PAUSE;
            while Instant::now() < next_sample {
                let gathered = self.gather(next_sample);
                if self.committed.id.is_none() && observed_until.elapsed() > UNOBSERVED {
                    check(self.request, &self.topic, &self.committed, &Extent::of(&self.observer)?)?;
                    (observed_until, sampled_at) = (Instant::now(), Instant::now());
                }
                // The messages before a failure are committed, so that a damaged one does not hold them back.
                if !self.batch.is_empty() {
                    self.commit()?;
                }
                gathered?;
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
            let decoded_bytes =
                self.avro.as_mut().map_or(Ok(0), |avro| avro.decoded_bytes(message.payload()))?;
            *next = offset.saturating_add(1);
            if self.batch.is_empty() {
                (wait_until, latest) = (self.committed_at + COMMIT_PAUSE, Instant::now() + COMMIT_DELAY);
            }
            self.batch.add(&message, decoded_bytes);
        }
    }

    /// Commits the batch and the position, if that has changed.
    fn commit(&mut self) -> Result<(), Failure> {
        if self.position == self.committed {
            return Ok(());
        }
        if let Some(last) = self.batch.mark() {
            self.position.last = Some(last);
            self.committed_at = Instant::now();
        }
        let (mut messages, offsets) = self.batch.take();
        let mut emit = |messages: Messages| self.sink.rows(messages);
        match &mut self.avro {
            Some(avro) => avro.emit(&mut messages, &mut emit)?,
            None => emit_json(&mut messages, &mut emit)?,
        }
        let origin =
            format!("topic {} of {}", self.position.name(&self.topic.name), self.request.source.connection);
        self.sink.commit(Commit { position: self.position.to_stored(), origin, offsets, snapshot: None })?;
        self.committed.clone_from(&self.position);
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
