//! What dating changes in the rows of a write.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray, UInt64Array},
    compute::take_record_batch,
    datatypes::TimestampMicrosecondType,
};
use lineate_segment::schema::ViewSchema;
use lineate_types::TimestampUs;

use crate::{Result, read::pending::stored_versions::created_time};

/// What becomes of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Date(TimestampUs),
    LeaveOut,
    /// A copy with other times follows it.
    Add {
        event_time: TimestampUs,
        created: Option<TimestampUs>,
        is_deleted: bool,
    },
}

/// The changes to the rows of one write, and their numbers.
#[derive(Debug, Default)]
pub struct Edits {
    /// With the position of each row in the write. Ascending once they are complete.
    pub(super) actions: Vec<(i64, Action)>,
    /// The rows that count from when they were sent.
    pub dated: u64,
    /// When the last of them is sent, with its mark. That can be a millisecond ahead.
    pub last_dated: Option<TimestampUs>,
    /// The rows that replace other values for earlier labels.
    pub restated: u64,
    /// The events whose last row loses to a stored version.
    pub outranked: u64,
    /// The rows that never count, and are not written.
    pub left_out: u64,
    /// The commit times of the stored versions without whose later created times a row would have been a change.
    pub overtaking: BTreeSet<TimestampUs>,
}

impl Edits {
    /// Whether all rows stay as they are.
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    pub(super) fn push(&mut self, position: i64, action: Action) {
        self.actions.push((position, action));
    }

    pub(super) fn leave_out(&mut self, position: i64) {
        self.left_out += 1;
        self.push(position, Action::LeaveOut);
    }

    pub(super) fn sort(&mut self) {
        self.actions.sort_by_key(|(position, _)| *position);
    }

    /// The created time that a row with the time `own` gets. `None` if it has none, or is left out. The actions must be sorted.
    pub(super) fn time_of(&self, position: i64, own: Option<TimestampUs>) -> Option<TimestampUs> {
        let start = self.actions.partition_point(|(other, _)| *other < position);
        let actions = self.actions[start..].iter().take_while(|(other, _)| *other == position);
        actions.fold(own, |time, (_, action)| match action {
            Action::Date(time) => Some(*time),
            Action::LeaveOut => None,
            Action::Add { .. } => time,
        })
    }

    /// Adds the rows that some other edits add, instead of its own. All versions of a view then get the same number of rows.
    pub fn add_rows_like(&mut self, other: &Self) {
        let is_added = |(_, action): &(i64, Action)| matches!(action, Action::Add { .. });
        self.actions.retain(|action| !is_added(action));
        self.actions.extend(other.actions.iter().copied().filter(is_added));
        self.sort();
    }

    /// Edits canonical rows, the first of which has a position. Also returns for each new row from which one it comes.
    ///
    /// # Errors
    /// The rows are too large for one batch.
    pub fn apply(
        &self,
        rows: &RecordBatch,
        schema: &ViewSchema,
        first: i64,
    ) -> Result<(RecordBatch, Vec<usize>)> {
        let start = self.actions.partition_point(|(position, _)| *position < first);
        let end = self.actions.partition_point(|(position, _)| *position < first + rows.num_rows() as i64);
        if start == end {
            return Ok((rows.clone(), (0..rows.num_rows()).collect()));
        }

        // List the rows that are written, with their times and marks.
        let event_times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
        let deleted = rows.column(schema.deleted()).as_boolean();
        let mut written: Vec<(usize, i64, Option<i64>, bool)> = Vec::with_capacity(rows.num_rows());
        let mut actions = self.actions[start..end].iter().peekable();
        for row in 0..rows.num_rows() {
            let (own, own_created) = (written.len(), created_time(rows, schema, row).map(|time| time.0));
            written.push((row, event_times.value(row), own_created, deleted.value(row)));
            while let Some((_, action)) = actions.next_if(|(position, _)| *position == first + row as i64) {
                match *action {
                    Action::Date(time) => written[own].2 = Some(time.0),
                    Action::LeaveOut => drop(written.remove(own)),
                    Action::Add { event_time, created, is_deleted } => {
                        written.push((row, event_time.0, created.map(|time| time.0), is_deleted));
                    }
                }
            }
        }

        // Take their other columns.
        let origins: Vec<usize> = written.iter().map(|row| row.0).collect();
        let indices = UInt64Array::from_iter_values(origins.iter().map(|row| *row as u64));
        let mut columns = take_record_batch(rows, &indices)?.columns().to_vec();
        let event_times = TimestampMicrosecondArray::from_iter_values(written.iter().map(|row| row.1));
        columns[schema.event_time()] = Arc::new(event_times.with_timezone("UTC"));
        if let Some(column) = schema.created_time() {
            let created: TimestampMicrosecondArray = written.iter().map(|row| row.2).collect();
            columns[column] = Arc::new(created.with_timezone("UTC"));
        }
        columns[schema.deleted()] =
            Arc::new(BooleanArray::from(written.iter().map(|row| row.3).collect::<Vec<_>>()));
        Ok((RecordBatch::try_new(rows.schema(), columns)?, origins))
    }
}
