//! Decides for which labels each version of an event counts.

use std::cmp::Ordering;

use arrow::{array::ArrayRef, buffer::NullBuffer};

use crate::{Result, value_bytes::ValueBytes};

/// A stored row of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// The event time.
    pub time: i64,
    /// The first time at which it is visible.
    pub visible: i64,
    /// Its row in the columns of the inputs.
    pub row: u32,
    /// Its row in the columns of the ids. It is only used if another version has the same event time.
    pub id_row: u32,
    /// Whether it is a tombstone.
    pub deleted: bool,
}

/// A version that counts for some labels, if it is in their windows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Event {
    pub(super) time: i64,
    pub(super) row: u32,
    /// The position of the first label that sees it. It is 0 if all labels after its time do.
    pub(super) from_label: u32,
    /// The position of the first label that sees a version of higher rank, or [`NEVER`].
    pub(super) until_label: u32,
}

/// The position of a label that does not exist.
pub(super) const NEVER: u32 = u32::MAX;

/// The columns that identify events.
#[derive(Debug)]
pub(super) struct Ids {
    columns: Vec<ValueBytes>,
    /// Null where any column is.
    nulls: Option<NullBuffer>,
}

/// The events of a key.
#[derive(Debug, Default)]
pub(super) struct Events {
    events: Vec<Event>,
    /// The versions of one event time that have an id, with their positions in `events`.
    tied: Vec<(u32, usize)>,
}

impl Ids {
    pub(super) fn of(columns: &[ArrayRef]) -> Result<Self> {
        let nulls = columns.iter().fold(None, |all, column| NullBuffer::union(all.as_ref(), column.nulls()));
        let columns = columns.iter().map(|column| ValueBytes::of(column));
        Ok(Self { columns: columns.collect::<Result<_>>()?, nulls })
    }

    fn has_id(&self, row: u32) -> bool {
        self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row as usize))
    }

    fn compare(&self, row: u32, other: u32) -> Ordering {
        let mut orders = self.columns.iter().map(|ids| ids.get(row as usize).cmp(ids.get(other as usize)));
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl Events {
    /// Returns the versions that count for a label, in their order. Without `ids`, every version is an event of its own.
    pub(super) fn resolve(&mut self, versions: &[Version], ids: Option<&Ids>, labels: &[i64]) -> &[Event] {
        self.events.clear();
        // The first label after the event time.
        let mut next = 0;
        for same_time in versions.chunk_by(|a, b| a.time == b.time) {
            let time = same_time.first().expect("invariant: no chunk is empty").time;
            while labels.get(next).is_some_and(|label| *label <= time) {
                next += 1;
            }
            let Some(next_label) = labels.get(next) else { break };
            let event = |version: &Version| Event {
                time,
                row: version.row,
                from_label: if version.visible <= *next_label {
                    0
                } else {
                    first_from(labels, version.visible)
                },
                until_label: NEVER,
            };
            match (same_time, ids) {
                ([_, _, ..], Some(ids)) => self.add_tied(same_time, ids, event),
                _ => {
                    let live = same_time.iter().filter(|version| !version.deleted);
                    live.map(event).filter(Event::counts).for_each(|event| self.events.push(event));
                }
            }
        }
        &self.events
    }

    /// Adds versions with the same event time. Each counts until one with the same id and a higher rank is visible.
    fn add_tied(&mut self, versions: &[Version], ids: &Ids, event: impl Fn(&Version) -> Event) {
        let first = self.events.len();
        self.events.extend(versions.iter().map(event));
        let (_, events) = self.events.split_at_mut(first);
        self.tied.clear();
        self.tied.extend(
            versions.iter().map(|version| version.id_row).zip(0..).filter(|(row, _)| ids.has_id(*row)),
        );
        self.tied.sort_unstable_by(|a, b| ids.compare(a.0, b.0).then(b.1.cmp(&a.1)));
        for highest_first in self.tied.chunk_by(|a, b| ids.compare(a.0, b.0).is_eq()) {
            let mut until_label = NEVER;
            for (_, position) in highest_first {
                let event = events.get_mut(*position).expect("invariant: each version has an event");
                event.until_label = until_label;
                until_label = until_label.min(event.from_label);
            }
        }
        let mut deleted = versions.iter().map(|version| version.deleted);
        self.events
            .extract_if(first.., |event| deleted.next() == Some(true) || !event.counts())
            .for_each(drop);
    }
}

impl Event {
    fn counts(&self) -> bool {
        self.from_label < self.until_label
    }
}

/// The position of the first label at or after a time.
fn first_from(labels: &[i64], time: i64) -> u32 {
    let position = labels.partition_point(|label| *label < time);
    if position == labels.len() { NEVER } else { position as u32 }
}
