//! Reads a whole table in each period.

use std::convert::Infallible;

use lineate_sources::reader::{Commit, Envelope, Failure, Offsets, Progress, Request, Sink};
use lineate_types::TimestampUs;

use super::{
    batch::Batch,
    position::SnapshotPosition,
    session::{Session, Time, get},
    table::Table,
};
use crate::tables;

const HIDDEN_ROWS: &str = "row-level security can hide rows of the table from this role, and hidden rows would be deleted; give the role \
                           `BYPASSRLS`, or read a view that belongs to the owner of the table";

pub(super) fn follow(request: &Request, name: &str, sink: &mut Sink) -> Result<Infallible, Failure> {
    let mut last = tables::stored::<SnapshotPosition>(request)?.map(|stored| TimestampUs(stored.snapshot));
    if let Some(pause) = tables::rest_of_period(request, last, sink)? {
        let (session, table) = open(request, name, sink)?;
        session.close();
        sink.progress(progress(request, &table, None))?;
        sink.sleep_until_release(pause, last)?;
    }
    loop {
        let began = sink.now();
        let (session, table) = open(request, name, sink)?;
        let time = send_all_rows(request, &session, &table, name, None, last, sink)?;
        session.close();
        sink.commit(Commit {
            position: SnapshotPosition { snapshot: time.0 }.to_position(),
            origin: format!("{}, snapshot of {time}", request.source),
            offsets: Offsets::new(),
            snapshot: Some(time),
        })?;
        last = Some(time);
        sink.progress(progress(request, &table, Some(began)))?;
        sink.sleep_until_release(tables::period(request), last)?;
    }
}

/// Sends all rows of a table, and returns the time of that snapshot, which is after the `last` one. Each row has the value of its
/// `cursor` as its time, or else that of the snapshot.
pub(super) fn send_all_rows(
    request: &Request,
    session: &Session,
    table: &Table,
    name: &str,
    cursor: Option<&str>,
    last: Option<TimestampUs>,
    sink: &mut Sink,
) -> Result<TimestampUs, Failure> {
    if table.has_row_security {
        return Err(Failure::Outage(HIDDEN_ROWS.into()));
    }
    // A policy below a view then causes an error, instead of hiding rows.
    session.execute("SET LOCAL row_security = off", sink)?;
    let changed_at = match cursor {
        Some(cursor) => format!("CASE WHEN isfinite({cursor}) THEN {cursor} END"),
        None => "NULL::timestamptz".to_owned(),
    };
    let statement = format!("SELECT {}, {changed_at} FROM {}", table.json(&request.columns), table.from);
    let mut rows = session.stream(&statement, sink)?;
    let mut next = rows.next_row(sink)?;
    // Only now, so that no value has a time before its commit.
    let time = sink.now().max(last.map_or(TimestampUs::MIN, |last| TimestampUs(last.0.saturating_add(1))));
    let prefix = format!("{name}/{time}");
    let mut batch = Batch::new(request);
    let mut number = 0_u64;
    while let Some(row) = next {
        number += 1;
        let time = get::<Option<Time>>(&row, 1)?.map_or(time, |cursor| cursor.0);
        let envelope =
            Envelope { place: format!("{prefix}/{number}"), time: Some(time), ..Envelope::default() };
        batch.push(envelope, get::<&str>(&row, 0)?, sink)?;
        next = rows.next_row(sink)?;
    }
    batch.flush(sink)?;
    Ok(time)
}

/// Connects, and checks the table.
fn open(request: &Request, name: &str, sink: &mut Sink) -> Result<(Session, Table), Failure> {
    let session = Session::open(&request.connection, sink)?;
    session.begin(sink)?;
    let table = Table::lock(&session, name, sink)?;
    if table.has_row_security {
        return Err(Failure::Outage(HIDDEN_ROWS.into()));
    }
    sink.columns(table.schema(&request.columns))?;
    Ok((session, table))
}

fn progress(request: &Request, table: &Table, complete_until: Option<TimestampUs>) -> Progress {
    let notices = table.left_out(&request.columns, None).into_iter().collect();
    Progress { complete_until, notices, ..Progress::default() }
}
