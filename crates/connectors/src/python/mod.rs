//! Reads a table of a warehouse or of Iceberg through a child process in Python (`docs/warehouses.md`).
//!
//! A vendor's driver can crash, so it never runs in the server. Without a cursor, each period compares the whole table with the view.
//! With one, it reads the rows since the last period, and rarer comparisons find deleted and late rows.

mod child;
mod reading;

use std::{convert::Infallible, time::Duration};

use lineate_sources::{
    PythonReader,
    reader::{Commit, EXPIRY_COMPARISONS, Failure, Offsets, Origin, Progress, Request, Sink},
};
use lineate_types::{DurationUs, TimestampUs};
use serde::{Deserialize, Serialize};

use self::reading::{CursorRange, Reading};
use crate::tables;

/// The stored position of a table without a cursor (`docs/formats/state.md`).
#[derive(Serialize, Deserialize)]
struct SnapshotPosition {
    /// When it was last read. The node reads this field, too.
    snapshot: i64,
}

/// The stored position of a table with a cursor. The node reads both fields, too.
#[derive(Default, Serialize, Deserialize)]
struct CursorPosition {
    /// All rows with a lower cursor were read, unless they came late.
    next: Option<i64>,
    /// When the whole table was last compared with its view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    compared: Option<i64>,
}

/// A source that a child reads.
struct PythonTable<'a> {
    request: &'a Request,
    reader: &'a PythonReader,
    name: &'a str,
    cursor: Option<&'a str>,
}

/// Reads until that fails.
pub(crate) fn read(request: &Request, reader: &PythonReader, sink: &mut Sink) -> Result<Infallible, Failure> {
    let Origin::Table { table, cursor, settle } = &request.source.origin else {
        return Err(Failure::outage(format!("{} is not a table of a database", request.source)));
    };
    let table = PythonTable { request, reader, name: table, cursor: cursor.as_deref() };
    match cursor {
        Some(_) => table.follow_cursor(*settle, sink),
        None => table.mirror(sink),
    }
}

impl PythonTable<'_> {
    fn mirror(&self, sink: &mut Sink) -> Result<Infallible, Failure> {
        let (request, period) = (self.request, tables::period(self.request));
        let mut last =
            tables::stored::<SnapshotPosition>(request)?.map(|stored| TimestampUs(stored.snapshot));
        // Queries cost money, so a restart waits for the rest of the period.
        if let Some(pause) = tables::rest_of_period(request, last, sink)? {
            let notices = self.open(sink)?.notices();
            sink.progress(Progress { notices, ..Progress::default() })?;
            sink.sleep_until_release(pause, last)?;
        }

        // A new reader compares once in any case, because the definition of its view can have changed.
        let mut compared_state: Option<String> = None;
        loop {
            let began = sink.now();
            let reading = self.open(sink)?;
            let (notices, state) = (reading.notices(), reading.state().map(str::to_owned));
            if state.is_none() || state != compared_state || has_view_changed(last, sink)? {
                let sent = reading.send(None, last, sink)?;
                let origin = format!("{}, snapshot of {}: {}", request.source, sent.time, sent.origin);
                // By the start of this text, `fresh` knows that the table says when it was written.
                let shown = if state.is_some() { sent.origin } else { format!("snapshot of {}", sent.time) };
                sink.commit(Commit {
                    origin,
                    position: tables::position(&SnapshotPosition { snapshot: sent.time.0 }, shown),
                    offsets: Offsets::new(),
                    snapshot: Some(sent.time),
                })?;
                (last, compared_state) = (Some(sent.time), state);
            } else {
                drop(reading);
            }
            sink.progress(Progress { complete_until: Some(began), notices, ..Progress::default() })?;
            sink.sleep_until_release(period, last)?;
        }
    }

    fn follow_cursor(&self, settle: DurationUs, sink: &mut Sink) -> Result<Infallible, Failure> {
        let mut position = tables::stored::<CursorPosition>(self.request)?.unwrap_or_default();
        loop {
            // The rows whose cursor has passed the position.
            let bound = sink.now().saturating_sub(settle);
            let from = position.next.max(self.request.source.since.map(|since| since.0));
            let reading = self.open(sink)?;
            let notices = reading.notices();
            let sent = reading.send(Some(CursorRange { from, to: bound.0 }), None, sink)?;
            let was_replaced =
                position.next.is_some_and(|next| sent.greatest_cursor < Some(next - 1)) && sent.rows == 0;
            if sent.rows > 0 {
                position.next = position.next.max(sent.last_cursor.map(|last| last + 1));
                let range = from.map_or("up to".to_owned(), |from| format!("from {} to", TimestampUs(from)));
                self.commit(&position, format!("{range} {bound}: {}", sent.origin), None, sink)?;
            }

            // The whole table, which also has the rows that came late, and lacks the deleted ones.
            let mut complete_until = bound;
            if was_replaced || self.is_comparison_due(&position, sink)? {
                complete_until = sink.now();
                if was_replaced {
                    position.next = sent.greatest_cursor.map(|greatest| greatest + 1);
                }
                let whole = self.open(sink)?.send(None, position.compared.map(TimestampUs), sink)?;
                position.compared = Some(whole.time.0);
                self.commit(
                    &position,
                    format!("compared at {}: {}", whole.time, whole.origin),
                    Some(whole.time),
                    sink,
                )?;
            }
            sink.progress(Progress { complete_until: Some(complete_until), notices, ..Progress::default() })?;

            let compared = position.compared.map(TimestampUs);
            let due =
                compared.zip(self.request.source.compare).map(|(last, period)| last.saturating_add(period));
            let left_us = due.map_or(i64::MAX, |due| due.0.saturating_sub(sink.now().0)).max(0);
            let pause = tables::period(self.request).min(Duration::from_micros(left_us.unsigned_abs()));
            sink.sleep_until_release(pause, compared)?;
        }
    }

    /// Whether the period of comparisons has passed, a caller waits for the source, or the view has changed.
    fn is_comparison_due(&self, position: &CursorPosition, sink: &mut Sink) -> Result<bool, Failure> {
        let Some((last, period)) = position.compared.zip(self.request.source.compare) else {
            return Ok(true);
        };
        let (now, last) = (sink.now(), TimestampUs(last));
        let age = now.0.saturating_sub(last.0);
        Ok(age >= period.0
            || sink.wanted() > last
            || sink.last_release()? > Some(last)
            || (age >= period.0 / i64::from(EXPIRY_COMPARISONS) && sink.has_expired_rows(now)?))
    }

    fn commit(
        &self,
        position: &CursorPosition,
        what: String,
        snapshot: Option<TimestampUs>,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let shown = position
            .next
            .map_or("at the start".to_owned(), |next| format!("up to {}", TimestampUs(next - 1)));
        sink.commit(Commit {
            position: tables::position(position, shown),
            origin: format!("{}, {what}", self.request.source),
            offsets: Offsets::new(),
            snapshot,
        })
    }

    fn open(&self, sink: &mut Sink) -> Result<Reading<'_>, Failure> {
        Reading::open(self.request, self.reader, self.name, self.cursor, sink)
    }
}

/// Whether a comparison can have work although the table is as it was at the `last` one.
fn has_view_changed(last: Option<TimestampUs>, sink: &mut Sink) -> Result<bool, Failure> {
    let now = sink.now();
    Ok(sink.last_release()? > last
        || sink.survey_need()?.first_erasure > last
        || sink.has_expired_rows(now)?
        || sink.is_renewal_due(last)?)
}
