//! Compares a position with its topic, to find out whether going on would lose or repeat messages.

use std::time::{Duration, Instant};

use lineate_sources::reader::{Failure, Source};
use lineate_types::{Action, phrase};
use rdkafka::Message as _;

use super::{
    batch::time_of,
    client::{Client, Polled, Topic},
    position::{Mark, TopicPosition},
};

/// How long reading the last message again may take.
const REREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The most partitions that a text names.
const NAMED_PARTITIONS: usize = 100;

/// The offsets that a topic has, by partition.
pub(super) struct Extent {
    pub(super) id: Option<String>,
    pub(super) starts: Vec<i64>,
    /// Exclusive.
    pub(super) ends: Vec<i64>,
}

/// Why a source cannot go on at its position.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// These offsets were removed before they were read.
    Expired(String),
    /// This shows that it is another topic, or that it has lost messages that were read.
    Replaced(String),
}

impl Extent {
    pub(super) fn of(observer: &Client) -> Result<Self, Failure> {
        let partitions = observer.partitions()?;
        Ok(Self { starts: observer.starts(partitions)?, ends: observer.ends(partitions)?, id: observer.id() })
    }
}

impl Obstacle {
    /// Why the source is stopped, and what to do.
    pub(super) fn stop(&self, source: &Source) -> Failure {
        let command = Action::accept_gap(&source.view);
        Failure::Stop(match self {
            Self::Expired(offsets) => phrase!(
                "{source} no longer has {offsets}, which were not read; {command} goes on without them, at the earliest offset";
                command = command
            ),
            Self::Replaced(sign) => {
                phrase!("{source} was recreated or truncated: {sign}; {command} reads it from its start"; command = command)
            }
        })
    }

    /// What [`Self::skip`] means.
    pub(super) fn outcome(&self, source: &Source) -> String {
        match self {
            Self::Expired(offsets) => {
                format!("{source} goes on without {offsets}, which expired before they were read")
            }
            Self::Replaced(sign) => {
                format!("{source} is read from its start, since it was recreated or truncated: {sign}")
            }
        }
    }

    /// The position behind it.
    pub(super) fn skip(&self, stored: TopicPosition, extent: Extent) -> TopicPosition {
        match self {
            Self::Expired(_) => {
                let next =
                    with_new_partitions(&stored.next).zip(extent.starts).map(|(next, start)| next.max(start));
                TopicPosition { next: next.collect(), ..stored }
            }
            Self::Replaced(_) => {
                let generation = Some(stored.generation.unwrap_or(1).saturating_add(1));
                TopicPosition { next: extent.starts, id: extent.id, last: None, generation, ..stored }
            }
        }
    }
}

pub(super) fn find(
    topic: &Topic,
    stored: &TopicPosition,
    extent: &Extent,
) -> Result<Option<Obstacle>, Failure> {
    compare(stored, extent, |mark| read_at(topic, extent.id.as_deref(), mark))
}

/// `read_at` returns the first message at or after the offset of a mark.
fn compare(
    stored: &TopicPosition,
    extent: &Extent,
    read_at: impl FnOnce(Mark) -> Result<Option<Mark>, Failure>,
) -> Result<Option<Obstacle>, Failure> {
    let replaced = |sign: String| Ok(Some(Obstacle::Replaced(sign)));
    let is_same = stored.id.as_ref().zip(extent.id.as_ref()).map(|(stored, now)| stored == now);
    if is_same == Some(false) {
        return replaced("it has another id".into());
    }
    if extent.ends.len() < stored.next.len() {
        let sign = format!("it has {} partitions instead of {}", extent.ends.len(), stored.next.len());
        // A topic cannot lose partitions.
        return match is_same {
            Some(_) => Err(Failure::outage(format!("a broker has outdated metadata of the topic: {sign}"))),
            None => replaced(sign),
        };
    }
    let mut partitions = stored.next.iter().zip(&extent.ends).enumerate();
    if let Some((partition, (next, end))) = partitions.find(|(_, (next, end))| next > end) {
        return replaced(format!("partition {partition} ends at offset {end}, but was read up to {next}"));
    }
    // Retention and compaction remove messages, but never put another one at an offset.
    let start_of = |mark: &Mark| extent.starts.get(usize::try_from(mark.partition).ok()?).copied();
    if let Some(last) = stored.last.filter(|last| start_of(last).is_some_and(|start| start <= last.offset))
        && read_at(last)?.is_some_and(|found| found.offset == last.offset && found != last)
    {
        return replaced(format!(
            "partition {} has another message at offset {}",
            last.partition, last.offset
        ));
    }
    Ok(expired(&stored.next, &extent.starts).map(Obstacle::Expired))
}

/// `offsets 2 to 4 of partition 0, 7 to 9 of partition 1`. Compaction does not move the start of a partition.
fn expired(next: &[i64], starts: &[i64]) -> Option<String> {
    let mut lost =
        with_new_partitions(next).zip(starts).enumerate().filter(|(_, (next, start))| next < *start);
    let range = |(partition, (next, start)): (usize, (i64, &i64))| {
        format!("{next} to {} of partition {partition}", start - 1)
    };
    let named: Vec<String> = lost.by_ref().take(NAMED_PARTITIONS).map(range).collect();
    let more = match lost.count() {
        0 => String::new(),
        more => format!(", and some of {more} more partitions"),
    };
    (!named.is_empty()).then(|| format!("offsets {}{more}", named.join(", ")))
}

fn with_new_partitions(next: &[i64]) -> impl Iterator<Item = i64> {
    next.iter().copied().chain(std::iter::repeat(0))
}

fn read_at(topic: &Topic, id: Option<&str>, mark: Mark) -> Result<Option<Mark>, Failure> {
    let consumer = topic.consumer(id, std::iter::once((mark.partition, mark.offset)))?;
    let since = Instant::now();
    while let Some(wait) = REREAD_TIMEOUT.checked_sub(since.elapsed()) {
        match consumer.poll(wait)? {
            Some(Polled::Message(found)) => {
                return Ok(Some(Mark::new(
                    (found.partition(), found.offset()),
                    time_of(&found),
                    found.payload(),
                )));
            }
            Some(Polled::End { .. }) => return Ok(None),
            None => {}
        }
    }
    Err(Failure::outage(format!(
        "partition {} of topic `{}` sends nothing within {} s",
        mark.partition,
        topic.name,
        REREAD_TIMEOUT.as_secs()
    )))
}

#[cfg(test)]
mod tests {
    use lineate_types::TimestampUs;

    use super::*;

    fn mark(offset: i64, time: i64, value: &str) -> Mark {
        Mark::new((0, offset), Some(TimestampUs(time)), Some(value.as_bytes()))
    }

    fn stored() -> TopicPosition {
        TopicPosition {
            next: vec![5, 2],
            id: Some("a".into()),
            last: Some(mark(4, 1, "x")),
            ..TopicPosition::default()
        }
    }

    fn extent(id: Option<&str>, starts: &[i64], ends: &[i64]) -> Extent {
        Extent { id: id.map(str::to_owned), starts: starts.to_vec(), ends: ends.to_vec() }
    }

    #[test]
    fn another_topic_is_told_from_a_compacted_or_expired_one() {
        let check = |extent: &Extent, found: Option<Mark>| compare(&stored(), extent, |_| Ok(found));
        let replaced = |sign: &str| -> Result<_, Failure> { Ok(Some(Obstacle::Replaced(sign.into()))) };
        let (same, without_id) = (stored().last, extent(None, &[0, 0], &[9, 2]));
        for found in [same, Some(mark(7, 2, "compacted")), None] {
            assert_eq!(check(&without_id, found), Ok(None));
        }
        for found in [mark(4, 2, "x"), mark(4, 1, "y")] {
            assert_eq!(
                check(&without_id, Some(found)),
                replaced("partition 0 has another message at offset 4")
            );
        }
        assert_eq!(check(&extent(Some("a"), &[5, 2, 0], &[5, 2, 3]), Some(mark(4, 2, "not read"))), Ok(None));
        assert_eq!(check(&extent(Some("b"), &[0, 0], &[9, 2]), same), replaced("it has another id"));
        assert_eq!(check(&extent(None, &[0], &[9]), same), replaced("it has 1 partitions instead of 2"));
        assert!(matches!(check(&extent(Some("a"), &[0], &[9]), same), Err(Failure::Outage(_))));
        let shorter = replaced("partition 1 ends at offset 1, but was read up to 2");
        assert_eq!(check(&extent(Some("a"), &[0, 0], &[9, 1]), same), shorter);
    }

    #[test]
    fn a_gap_is_skipped_and_another_topic_is_read_from_its_start() {
        let now = extent(Some("a"), &[8, 0, 1], &[9, 9, 9]);
        let gap = compare(&stored(), &now, |_| Ok(None)).unwrap().unwrap();
        assert_eq!(gap, Obstacle::Expired("offsets 5 to 7 of partition 0, 0 to 0 of partition 2".into()));
        assert_eq!(gap.skip(stored(), now), TopicPosition { next: vec![8, 2, 1], ..stored() });

        let second = Obstacle::Replaced(String::new()).skip(stored(), extent(Some("b"), &[3], &[9]));
        assert_eq!(
            second,
            TopicPosition {
                next: vec![3],
                id: Some("b".into()),
                last: None,
                generation: Some(2),
                ..TopicPosition::default()
            }
        );
    }
}
