//! The stored positions in a table (`docs/formats/state.md`). Times are microseconds since 1970, and hours count from then, too.

use std::collections::{BTreeMap, BTreeSet};

use lineate_sources::reader::Position;
use lineate_types::TimestampUs;
use serde::{Deserialize, Serialize};

use crate::tables;

/// The first time that PostgreSQL parses from RFC 3339. Earlier cursor values are read together with it.
pub(super) const YEAR_ONE: TimestampUs = TimestampUs(-62_135_596_800_000_000);
const HOUR_US: i64 = 3_600_000_000;
/// The hours before that of the newest row in which rows are counted again.
const COUNTED_HOURS: i64 = 24;
/// Keeps a position small. Accepting the gap reads everything from the first one on.
const MOST_DOUBTED_HOURS: usize = 48;

/// The position of a table without a cursor.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotPosition {
    /// The time of the last one.
    pub(super) snapshot: i64,
}

/// What tells a table from another one of the same name. A physical replica has the same values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TableId {
    /// The system identifier, if the role may read it.
    pub(super) cluster: Option<String>,
    pub(super) database: i64,
    /// `None` for a view, which has no rows of its own, and which migrations often drop and create.
    pub(super) oid: Option<i64>,
}

/// The position of a table with a cursor.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CursorPosition {
    pub(super) table: TableId,
    /// How often it was set back. It keeps the places of rows unique.
    pub(super) pass: u32,
    /// All rows with a lower cursor are read. The node reads this field, too.
    next: Option<i64>,
    /// From this hour on, `rows` is complete.
    first_hour: i64,
    /// The rows that were read, by the hour of their cursor.
    rows: BTreeMap<i64, u64>,
    /// The hours in which the table had more. They are counted again until it has not, however old they are.
    doubted: BTreeSet<i64>,
    /// When the whole table was last compared with its view. The node reads this field, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) compared: Option<i64>,
}

impl SnapshotPosition {
    pub(super) fn to_position(&self) -> Position {
        tables::position(self, format!("snapshot of {}", TimestampUs(self.snapshot)))
    }
}

impl TableId {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let clusters = self.cluster.as_ref().zip(other.cluster.as_ref());
        clusters.is_none_or(|(one, other)| one == other)
            && (self.database, self.oid) == (other.database, other.oid)
    }
}

impl CursorPosition {
    /// Before the first row.
    pub(super) fn start(table: TableId, pass: u32) -> Self {
        let first_hour = YEAR_ONE.0.div_euclid(HOUR_US);
        Self {
            table,
            pass,
            next: None,
            first_hour,
            rows: BTreeMap::new(),
            doubted: BTreeSet::new(),
            compared: None,
        }
    }

    /// After a cursor value, without any rows that were read.
    pub(super) fn after(table: TableId, pass: u32, cursor: TimestampUs) -> Self {
        let first_hour = cursor.0.div_euclid(HOUR_US) - COUNTED_HOURS;
        Self { next: Some(cursor.0.saturating_add(1)), first_hour, ..Self::start(table, pass) }
    }

    /// The least cursor value that is not read yet. `None` at the start.
    pub(super) fn next(&self) -> Option<TimestampUs> {
        self.next.map(TimestampUs)
    }

    /// Moves past a row. It can be committed once the next row has another cursor value.
    pub(super) fn advance(&mut self, cursor: TimestampUs) {
        self.next = Some(cursor.max(YEAR_ONE).0.saturating_add(1));
        let hour = cursor.0.div_euclid(HOUR_US);
        if hour - COUNTED_HOURS > self.first_hour {
            self.first_hour = hour - COUNTED_HOURS;
            self.rows.retain(|hour, _| *hour >= self.first_hour || self.doubted.contains(hour));
        }
        if hour >= self.first_hour {
            *self.rows.entry(hour).or_default() += 1;
        }
    }

    /// The ranges of cursor values whose rows are counted, each without its end. None before the first row.
    pub(super) fn counted_ranges(&self) -> Vec<(TimestampUs, TimestampUs)> {
        let older = self.doubted.range(..self.first_hour).map(|hour| (start_of(*hour), start_of(hour + 1)));
        older.chain(self.next().map(|next| (start_of(self.first_hour), next))).collect()
    }

    /// Returns the rows that were missed in each hour, given those that the table has.
    pub(super) fn missed(&self, present: &BTreeMap<i64, u64>) -> BTreeMap<i64, u64> {
        let read = |hour: &i64| self.rows.get(hour).copied().unwrap_or_default();
        let missed = present.iter().map(|(hour, rows)| (*hour, rows.saturating_sub(read(hour))));
        missed.filter(|(_, rows)| *rows > 0).collect()
    }

    /// Remembers the hours with missed rows. Returns whether they have changed.
    pub(super) fn doubt(&mut self, missed: &BTreeMap<i64, u64>) -> bool {
        let doubted: BTreeSet<i64> = missed.keys().copied().take(MOST_DOUBTED_HOURS).collect();
        let is_new = doubted != self.doubted;
        self.doubted = doubted;
        is_new
    }

    /// Goes back to the start of an hour.
    pub(super) fn rewind(&mut self, hour: i64) {
        (self.next, self.first_hour) = (Some(start_of(hour).0), self.first_hour.min(hour));
        self.pass = self.pass.saturating_add(1);
        self.rows.retain(|earlier, _| *earlier < hour);
        self.doubted.clear();
    }

    /// Counts missed rows as read.
    pub(super) fn give_up(&mut self, missed: &BTreeMap<i64, u64>) {
        for (hour, rows) in missed {
            *self.rows.entry(*hour).or_default() += rows;
        }
        self.doubted.clear();
    }

    pub(super) fn to_position(&self) -> Position {
        let shown = self.next.map(|next| format!("up to {}", TimestampUs(next.saturating_sub(1))));
        tables::position(self, shown.unwrap_or_else(|| "at the start".to_owned()))
    }
}

pub(super) fn start_of(hour: i64) -> TimestampUs {
    TimestampUs(hour.saturating_mul(HOUR_US))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(hours: &[i64]) -> CursorPosition {
        let table = TableId { cluster: Some("7301".into()), database: 5, oid: Some(16_400) };
        let mut position = CursorPosition::start(table, 0);
        hours.iter().for_each(|hour| position.advance(start_of(*hour)));
        position
    }

    #[test]
    fn positions_keep_their_format() {
        let mut cursor = after(&[100, 100, 101]);
        assert!(cursor.doubt(&BTreeMap::from([(100, 1)])));
        let golden = r#"{"table":{"cluster":"7301","database":5,"oid":16400},"pass":0,"next":363600000001,"first_hour":77,"rows":{"100":2,"101":1},"doubted":[100]}"#;
        assert_eq!(cursor.to_position().state, golden);
        assert_eq!(serde_json::from_str::<CursorPosition>(golden).expect("is a position"), cursor);

        let (snapshot, golden) = (SnapshotPosition { snapshot: 12 }, r#"{"snapshot":12}"#);
        assert_eq!(snapshot.to_position().state, golden);
        assert_eq!(serde_json::from_str::<SnapshotPosition>(golden).expect("is a position"), snapshot);
    }

    #[test]
    fn a_doubted_hour_is_counted_until_it_is_settled() {
        let mut position = after(&[100, 100, 101]);
        let missed = position.missed(&BTreeMap::from([(99, 1), (100, 3), (101, 0)]));
        assert_eq!(missed, BTreeMap::from([(99, 1), (100, 1)]));
        position.doubt(&missed);
        position.advance(start_of(200));
        let ranges = [(99, 100), (100, 101)].map(|(from, to)| (start_of(from), start_of(to)));
        assert_eq!(position.counted_ranges()[..2], ranges);
        assert_eq!(position.missed(&BTreeMap::from([(100, 3), (200, 1)])), BTreeMap::from([(100, 1)]));

        position.rewind(99);
        assert_eq!((position.next(), position.pass), (Some(start_of(99)), 1));
        position.advance(start_of(99));
        assert_eq!(position.missed(&BTreeMap::from([(99, 2)])), BTreeMap::from([(99, 1)]));
    }

    #[test]
    fn the_earliest_cursors_leave_a_position_that_the_server_parses() {
        let mut position = after(&[]);
        position.advance(TimestampUs::MIN);
        assert_eq!(
            position.next().map(|next| next.to_string()).as_deref(),
            Some("0001-01-01T00:00:00.000001Z")
        );
    }
}
