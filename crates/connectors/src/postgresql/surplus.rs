//! Notices that a cursor has missed deletions or moved events, because its view has more rows than the table.

use std::time::{Duration, Instant};

use lineate_sources::reader::{Columns, Failure, Sink};
use lineate_types::{Phrase, TimestampUs, phrase};

use super::{
    cursor::recount_period,
    session::{Session, get},
    table::Table,
};

/// A count that takes less is repeated for each caller that waits.
const QUICK_COUNT: Duration = Duration::from_secs(1);
/// Otherwise, the pause after a count is at least so many times its duration.
const PAUSE_FACTOR: u32 = 100;

/// The counts of a whole table and its view.
#[derive(Default)]
pub(super) struct SurplusCount {
    began: Option<Instant>,
    duration: Duration,
    /// Up to when the source was complete then.
    complete_until: Option<TimestampUs>,
    pub(super) doubt: Option<Phrase>,
}

impl SurplusCount {
    /// Counts if that is due. It must be the last use of the session, whose transaction can fail.
    pub(super) fn run_if_due(
        &mut self,
        session: &Session,
        table: &Table,
        columns: &Columns,
        complete_until: TimestampUs,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let pause = recount_period(self.doubt.is_some()).max(self.duration.saturating_mul(PAUSE_FACTOR));
        let ends_wait = self.complete_until < Some(sink.wanted()) && sink.wanted() <= complete_until;
        let is_due = self.began.is_none_or(|began| began.elapsed() >= pause)
            || (ends_wait && self.duration < QUICK_COUNT);
        if !is_due {
            return Ok(());
        }
        let began = Instant::now();
        let Some(in_view) = sink.count_view_rows()? else { return Ok(()) };
        let finding = match count_table_rows(session, table, columns, sink) {
            Ok(in_table) => (in_view > in_table).then_some(
                "the view has more rows than the table, and a cursor sees neither deleted rows nor moved events",
            ),
            // A `statement_timeout` must not end the reading of new rows.
            Err(Failure::Outage(_)) => Some("the table could not be counted, so rows may have been deleted from it"),
            Err(other) => return Err(other),
        };
        let doubt = finding.map(|finding| {
            phrase!(
                "{finding}; add `compare: 1d` to the source to remove the rows that the table lacks, or `changes: append` to keep them"
            )
        });
        *self = Self {
            began: Some(began),
            duration: began.elapsed(),
            complete_until: Some(complete_until),
            doubt,
        };
        Ok(())
    }
}

fn count_table_rows(
    session: &Session,
    table: &Table,
    columns: &Columns,
    sink: &mut Sink,
) -> Result<u64, Failure> {
    let statement = table.count_statement(columns);
    let mut rows = session.stream(&statement, sink)?;
    let Some(row) = rows.next_row(sink)? else { return Ok(0) };
    Ok(get::<i64>(&row, 0)?.unsigned_abs())
}
