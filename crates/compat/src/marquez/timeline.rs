//! An index of the events of OpenLineage by their own times. Requests extend it with the entries that are new since the last one.
//!
//! It is a cache, and empty at a start. It has no texts, and erasures are checked by each request. The lock of the state is held for one
//! slice of work in memory, or for reading one record.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Mutex, PoisonError},
};

use lineate_ledger::{Commitment, Entry, record::Kind};
use lineate_service::{App, Error, Result};
use lineate_types::{Name, TimestampUs};

use super::events::of_openlineage;

/// The types of events that are told apart.
pub(super) const EVENT_TYPES: [&str; 4] = ["START", "COMPLETE", "FAIL", "ABORT"];
/// The most events in the index. Beyond that, the project with the most events loses its oldest one.
const EVENTS: usize = 1_000_000;
/// A request stops extending the index after this many records.
const READS: usize = 100_000;
/// The entries or events that are looked at under one lock of the state.
const SLICE: usize = 1_024;
/// A slice counts as at least this many records, so that entries of other kinds are bounded too.
const READS_PER_SLICE: usize = 16;

/// The index, shared by all callers. Their requests use it one at a time.
#[derive(Default)]
pub(super) struct Timeline(Mutex<Index>);

/// An event in the index.
#[derive(Debug, Clone, Copy)]
pub(super) struct Event {
    /// The text that was sent.
    pub(super) text: Commitment,
    /// The position of its type in [`EVENT_TYPES`], if it is there.
    pub(super) event_type: Option<u8>,
}

/// The events of a period.
pub(super) struct PeriodEvents<'a> {
    /// Oldest first. Events with the same time are in log order.
    pub(super) events: Vec<(Key, &'a Event)>,
    /// If events of the period may have been evicted, the last of their times. All of `events` are later.
    pub(super) evicted: Option<TimestampUs>,
}

/// The time in an event, and the position of its entry.
type Key = (TimestampUs, u64);
/// An event with its project.
type Row = (Option<Name>, Key, Event);

#[derive(Default)]
struct Index {
    /// The entries before this position were read.
    next_seq: u64,
    /// The number of events in all projects.
    count: usize,
    projects: BTreeMap<Option<Name>, ProjectEvents>,
}

#[derive(Default)]
struct ProjectEvents {
    events: BTreeMap<Key, Event>,
    /// The last time of an evicted event.
    evicted: Option<TimestampUs>,
}

impl Timeline {
    /// Computes an answer from the events of a period that the caller may see. Not for async tasks: it reads from disk.
    ///
    /// # Errors
    /// The index is still being built, a record or a text is lost or damaged, or `answer` fails.
    pub(super) fn within<T>(
        &self,
        app: &App,
        times: &Range<TimestampUs>,
        answer: impl FnOnce(&PeriodEvents<'_>) -> Result<T>,
    ) -> Result<T> {
        let size = app.records().size();
        let mut index = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        index.catch_up(size, READS, |seqs| read_slice(app, &seqs))?;
        let PeriodEvents { events: all, evicted } = index.find(times, |project| app.may_use(project));
        let mut events = Vec::with_capacity(all.len());
        for slice in all.chunks(SLICE) {
            events.extend(app.records().not_erased(slice, |(_, event)| event.text));
        }
        answer(&PeriodEvents { events, evicted })
    }
}

impl PeriodEvents<'_> {
    /// Checks that no event of the period is missing.
    ///
    /// # Errors
    /// Some may have been evicted.
    pub(super) fn check_complete(&self) -> Result<()> {
        let Some(evicted) = self.evicted else { return Ok(()) };
        Err(Error::Invalid(format!(
            "at most {EVENTS} events are indexed, and those up to {evicted} no longer are; ask for a period that begins later"
        )))
    }
}

impl Index {
    /// Adds the entries before `size`. `read` returns one item for each record that it read. What was added stays after an error.
    fn catch_up(
        &mut self,
        size: u64,
        most_reads: usize,
        mut read: impl FnMut(Range<u64>) -> Result<Vec<Option<Row>>>,
    ) -> Result<()> {
        let mut reads = 0;
        while self.next_seq < size {
            if reads >= most_reads {
                let percent = self.next_seq * 100 / size;
                return Err(Error::Busy(format!(
                    "events are being indexed ({percent}% done); retry to continue"
                )));
            }
            let end = size.min(self.next_seq + SLICE as u64);
            let rows = read(self.next_seq..end)?;
            reads += rows.len().max(READS_PER_SLICE);
            for (project, key, event) in rows.into_iter().flatten() {
                self.projects.entry(project).or_default().events.insert(key, event);
                self.count += 1;
            }
            self.next_seq = end;
            self.evict(EVENTS);
        }
        Ok(())
    }

    /// Evicts from the largest project, so that a busy one cannot displace the events of a quiet one.
    fn evict(&mut self, most_events: usize) {
        while self.count > most_events {
            let Some(largest) = self.projects.values_mut().max_by_key(|project| project.events.len()) else {
                return;
            };
            let oldest = largest.events.pop_first().map(|((time, _), _)| time);
            largest.evicted = largest.evicted.max(oldest);
            self.count -= 1;
        }
    }

    fn find(&self, times: &Range<TimestampUs>, may_use: impl Fn(&Name) -> bool) -> PeriodEvents<'_> {
        let mut found = PeriodEvents { events: Vec::new(), evicted: None };
        if times.is_empty() {
            return found;
        }
        for (_, project) in self.projects.iter().filter(|(name, _)| Option::as_ref(name).is_none_or(&may_use))
        {
            let events = project.events.range((times.start, 0_u64)..(times.end, 0_u64));
            found.events.extend(events.map(|(key, event)| (*key, event)));
            found.evicted = found.evicted.max(project.evicted.filter(|time| *time >= times.start));
        }
        let evicted = found.evicted;
        found.events.retain(|((time, _), _)| Some(*time) > evicted);
        found.events.sort_by_key(|(key, _)| *key);
        found
    }
}

/// Reads the records of events among some entries.
fn read_slice(app: &App, seqs: &Range<u64>) -> Result<Vec<Option<Row>>> {
    let entries = app.records().entries(seqs, Kind::RunEvent);
    entries.iter().map(|entry| read_event(app, entry)).collect()
}

/// Returns `None` if the event is not of OpenLineage, or was erased.
fn read_event(app: &App, entry: &Entry) -> Result<Option<Row>> {
    let (record, node) = (app.records().record_of(entry)?, app.records().node(entry.record));
    let sent = record.foreign().and_then(|foreign| foreign.claimed_time.zip(foreign.event));
    let Some(((time, text), node)) = sent.zip(node) else { return Ok(None) };
    // A text that cannot be read is an error. Skipping it would hide the event even after a repair.
    let Some(sealed) = app.records().erasable_text(text)? else { return Ok(None) };
    let Some(event) = std::str::from_utf8(sealed.text()).ok().and_then(of_openlineage) else {
        return Ok(None);
    };
    let position = EVENT_TYPES.into_iter().position(|known| event["eventType"].as_str() == Some(known));
    let event_type = position.and_then(|position| u8::try_from(position).ok());
    Ok(Some((node.project, (time, entry.seq), Event { text, event_type })))
}

#[cfg(test)]
mod tests {
    use lineate_types::Hash;

    use super::*;

    fn row(project: &str, time_us: i64, seq: u64) -> Option<Row> {
        let event = Event { text: Commitment(Hash::from_bytes([0; 32])), event_type: None };
        Some((Some(project.parse().expect("a name")), (TimestampUs(time_us), seq), event))
    }

    fn index_of(events: &[(&str, i64)]) -> Index {
        let rows: Vec<_> =
            events.iter().zip(0..).map(|((project, time), seq)| row(project, *time, seq)).collect();
        let mut index = Index::default();
        index.catch_up(events.len() as u64, READS, |_| Ok(rows.clone())).expect("an index");
        index
    }

    /// The positions of the events that a caller finds, and the last evicted time.
    fn seen(index: &Index, start_us: i64, end_us: i64, projects: &[&str]) -> (Vec<u64>, Option<i64>) {
        let times = TimestampUs(start_us)..TimestampUs(end_us);
        let found = index.find(&times, |project| projects.contains(&project.as_str()));
        (found.events.iter().map(|((_, seq), _)| *seq).collect(), found.evicted.map(|time| time.0))
    }

    #[test]
    fn a_caller_finds_the_events_of_its_projects_by_time() {
        let index = index_of(&[("shop", 3), ("bank", 1), ("shop", 1), ("bank", 3), ("shop", 4), ("shop", 0)]);
        assert_eq!(seen(&index, 1, 4, &["bank", "shop"]), (vec![1, 2, 0, 3], None));
        assert_eq!(seen(&index, 1, 4, &["bank"]), (vec![1, 3], None));
        assert_eq!(seen(&index, 4, 1, &["bank", "shop"]), (vec![], None));
    }

    #[test]
    fn requests_read_a_bounded_number_of_records_and_each_once() {
        let (mut index, mut read) = (Index::default(), Vec::<u64>::new());
        let size = 2 * SLICE as u64 + 1;
        let mut request = |size: u64| {
            index.catch_up(size, SLICE, |seqs| {
                read.extend(seqs.clone());
                Ok(seqs.map(|seq| row("shop", 0, seq)).collect())
            })
        };
        assert!(matches!(request(size), Err(Error::Busy(_))));
        assert!(matches!(request(size), Err(Error::Busy(_))));
        for now in [size, size, size + 1] {
            request(now).expect("a whole index");
        }
        assert_eq!(read, (0..=size).collect::<Vec<u64>>());
        assert_eq!(seen(&index, 0, 1, &["shop"]), (read, None));
    }

    #[test]
    fn a_slice_that_failed_is_read_again() {
        let mut index = Index::default();
        assert!(index.catch_up(1, READS, |_| Err(Error::Stopped("damaged".to_owned()))).is_err());
        index.catch_up(1, READS, |seqs| Ok(vec![row("shop", 0, seqs.start)])).expect("an index");
        assert_eq!(seen(&index, 0, 1, &["shop"]), (vec![0], None));
    }

    #[test]
    fn the_largest_project_loses_its_oldest_events_and_says_so() {
        let mut index = index_of(&[("bank", 1), ("shop", 5), ("shop", 2), ("shop", 3), ("shop", 4)]);
        index.evict(3);
        assert_eq!(seen(&index, 0, 9, &["bank"]), (vec![0], None));
        assert_eq!(seen(&index, 0, 9, &["bank", "shop"]), (vec![4, 1], Some(3)));
        assert_eq!(seen(&index, 3, 9, &["shop"]), (vec![4, 1], Some(3)));
        assert_eq!(seen(&index, 4, 9, &["shop"]), (vec![4, 1], None));
    }
}
