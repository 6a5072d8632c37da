//! Decides for which labels each version of an event counts.

use std::fmt;

use arrow::{
    array::ArrayRef,
    compute::{LexicographicalComparator, SortColumn},
};
use lineate_segment::versions::EventIds;

use crate::Result;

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

/// The events of a key.
#[derive(Debug, Default)]
pub(super) struct Events {
    events: Vec<Event>,
    /// The versions of one event time that have an id, with their positions in `events`.
    tied: Vec<(u32, usize)>,
}

/// Compares rows as the bytes of their tie-breakers in a tree do. Making these bytes would also take time for the rows that do not tie.
pub(super) struct TieOrder(LexicographicalComparator);

impl TieOrder {
    /// `None` if there are no columns.
    pub(super) fn of(columns: &[ArrayRef]) -> Result<Option<Self>> {
        if columns.is_empty() {
            return Ok(None);
        }
        let columns: Vec<SortColumn> =
            columns.iter().map(|values| SortColumn { values: values.clone(), options: None }).collect();
        Ok(Some(Self(LexicographicalComparator::try_new(&columns)?)))
    }
}

impl fmt::Debug for TieOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TieOrder")
    }
}

impl Events {
    /// Returns the versions that count for a label, in their order. Without `ids`, every version is an event of its own.
    pub(super) fn resolve(
        &mut self,
        versions: &[Version],
        ids: Option<&EventIds>,
        labels: &[i64],
    ) -> &mut [Event] {
        self.events.clear();
        let is_on_time = versions.iter().all(|version| version.visible <= version.time && !version.deleted);
        if is_on_time && (ids.is_none() || versions.is_sorted_by(|a, b| a.time < b.time)) {
            let seen = versions.partition_point(|version| Some(&version.time) < labels.last());
            let event =
                |&Version { time, row, .. }: &Version| Event { time, row, from_label: 0, until_label: NEVER };
            self.events.extend(versions.iter().take(seen).map(event));
            return &mut self.events;
        }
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
        &mut self.events
    }

    /// Adds versions with the same event time. Each counts until one with the same id and a higher rank is visible.
    fn add_tied(&mut self, versions: &[Version], ids: &EventIds, event: impl Fn(&Version) -> Event) {
        let first = self.events.len();
        self.events.extend(versions.iter().map(event));
        let (_, events) = self.events.split_at_mut(first);
        let id = |row: u32| ids.get(row as usize);
        self.tied.clear();
        self.tied.extend(
            versions.iter().map(|version| version.id_row).zip(0..).filter(|(row, _)| id(*row).is_some()),
        );
        self.tied.sort_unstable_by(|a, b| id(a.0).cmp(&id(b.0)).then(b.1.cmp(&a.1)));
        for highest_first in self.tied.chunk_by(|a, b| id(a.0) == id(b.0)) {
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

/// Sorts the events of each time by their [tie-breakers](crate::Windows::with_tie_breakers).
pub(super) fn break_ties(events: &mut [Event], tie_breakers: &TieOrder) {
    for same_time in events.chunk_by_mut(|a, b| a.time == b.time) {
        same_time.sort_by(|a, b| tie_breakers.0.compare(a.row as usize, b.row as usize));
    }
}

/// The position of the first label at or after a time.
fn first_from(labels: &[i64], time: i64) -> u32 {
    let position = labels.partition_point(|label| *label < time);
    if position == labels.len() { NEVER } else { position as u32 }
}
