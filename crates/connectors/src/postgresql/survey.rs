//! Shows the store the whole table after an erasure. A cursor alone cannot tell an updated row of an erased person from a new one.

use lineate_sources::reader::{
    Changes, Commit, Envelope, Failure, Identity, Offsets, Position, Request, RowHistory, Sink,
};
use lineate_types::TimestampUs;
use serde_json::{Map, Value};

use super::{
    batch::Batch,
    session::{Session, Time, get},
    table::Table,
};
use crate::tables;

/// How often a table is read while it has erased people, to see whether they have left.
const REPEAT_US: i64 = 3_600_000_000;
/// Reading more rows would hold up the cursor. Such a table is only read for a caller who waits after a rejection, and once a day.
const SMALL_TABLE_ROWS: usize = 1_000_000;
const LARGE_TABLE_PAUSE_US: i64 = 24 * REPEAT_US;

/// The reads of a whole table that write no rows.
pub(super) struct ErasureSurvey<'a> {
    request: &'a Request,
    last: TimestampUs,
    is_large: bool,
}

impl<'a> ErasureSurvey<'a> {
    pub(super) fn new(request: &'a Request) -> Self {
        Self { request, last: TimestampUs(0), is_large: false }
    }

    /// Reads the table if that is due, and commits the same position again. `cursor` is that column in SQL.
    pub(super) fn run_if_due(
        &mut self,
        session: &Session,
        table: &Table,
        cursor: &str,
        position: Position,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let columns = &self.request.columns;
        // Without an id, an event cannot be recognised under another time. It can only be doubted, and `append` waives that.
        let only_appends = self.request.source.changes == Some(Changes::Append);
        if columns.identity != Identity::KeysAndTime && columns.ids.is_empty() && only_appends {
            return Ok(());
        }
        let need = sink.survey_need()?;
        let now = sink.now();
        let may_repeat = sink.wanted() > self.last || now.0.saturating_sub(self.last.0) >= REPEAT_US;
        // After a read with an unreadable row, the same erasure is still the first.
        let has_new_erasure =
            need.first_erasure.is_some_and(|erased_at| (self.last..now).contains(&erased_at));
        let is_due = has_new_erasure || (may_repeat && (need.has_old_rows || need.first_erasure.is_some()));
        if !is_due {
            return Ok(());
        }
        if !self.is_large {
            let beyond = format!("SELECT FROM {} OFFSET {SMALL_TABLE_ROWS} LIMIT 1", table.from);
            self.is_large = session.stream(&beyond, sink)?.next_row(sink)?.is_some();
        }
        let is_asked_for = columns.identity == Identity::KeysAndTime
            && need.has_old_rows
            && sink.wanted().0.saturating_sub(self.last.0) >= LARGE_TABLE_PAUSE_US;
        if self.is_large && !is_asked_for {
            return Ok(());
        }
        let statement = format!(
            "SELECT coalesce(nullif({cursor}, 'infinity'), 'epoch'), {} FROM {}",
            table.json(columns),
            table.from
        );
        let mut rows = session.stream(&statement, sink)?;
        let mut batch = Batch::new(self.request);
        while let Some(row) = rows.next_row(sink)? {
            let time = Some(get::<Time>(&row, 0)?.0.max(TimestampUs(0)));
            let envelope = Envelope { time, history: RowHistory::Surveyed, ..Envelope::default() };
            batch.push(envelope, get::<&str>(&row, 1)?, sink)?;
        }
        batch.flush(sink)?;
        self.last = now;
        let mut fields: Map<String, Value> =
            serde_json::from_str(&position.state).expect("invariant: a position is a JSON object");
        fields.insert("surveyed".to_owned(), Value::from(now.0));
        sink.commit(Commit {
            position: tables::position(&fields, position.shown),
            origin: self.request.source.to_string(),
            offsets: Offsets::new(),
            snapshot: None,
        })
    }
}
