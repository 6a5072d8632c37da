//! Reads a table or view of PostgreSQL, by a cursor or as whole snapshots (`docs/postgresql.md`).
//!
//! Each round has a connection of its own, and reads in one statement of a read-only transaction. The server formats rows as JSON, so
//! intake is the only conversion. No statement is prepared and no setting outlives its transaction, which poolers need.

mod batch;
mod bound;
mod cursor;
mod position;
mod session;
mod settings;
mod snapshots;
mod surplus;
mod survey;
mod table;
mod tls;

use std::convert::Infallible;

use lineate_sources::reader::{Failure, Gap, Origin, Request, Sink};

use self::cursor::Cursor;

/// Reads until that fails.
pub(crate) fn read(request: &Request, sink: &mut Sink) -> Result<Infallible, Failure> {
    match &request.source.origin {
        Origin::Table { table, cursor: Some(column), settle } => {
            Cursor { request, table, column }.follow(*settle, sink)
        }
        Origin::Table { table, cursor: None, .. } => snapshots::follow(request, table, sink),
        _ => Err(Failure::outage(format!("{} is not a table of a database", request.source))),
    }
}

/// Goes on after a recreated table, or after rows that a recount has missed. Snapshots have no gaps.
pub(crate) fn skip_gap(request: &Request) -> Result<Option<Gap>, Failure> {
    match &request.source.origin {
        Origin::Table { table, cursor: Some(column), .. } => Cursor { request, table, column }.skip_gap(),
        _ => Ok(None),
    }
}
