//! Requests and responses that are streams: progress, and rows in both directions.

mod incoming;
mod large_request;
mod paced;
mod read_ahead;
pub(crate) mod work;

use std::pin::Pin;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use futures::{Stream, StreamExt, stream};
use lineate_node::{Error as NodeError, Slot};
use lineate_types::ErrorKind;
use tonic::Status;

use crate::{App, Error, Result};

pub use incoming::{Incoming, IncomingBatch};
pub(crate) use large_request::receive;
pub use large_request::wait_for_end;
pub use paced::paced;
pub(crate) use read_ahead::read_ahead;

/// The response stream of a long-running request.
pub type Events<Event> = Pin<Box<dyn Stream<Item = Result<Event, Status>> + Send>>;

/// Rows on their way to a caller. An incomplete stream ends with an error.
pub struct RowStream {
    /// The columns of every batch.
    pub schema: SchemaRef,
    /// The rows.
    pub batches: Events<RecordBatch>,
}

impl From<RecordBatch> for RowStream {
    fn from(batch: RecordBatch) -> Self {
        Self { schema: batch.schema(), batches: stream::iter([Ok(batch)]).boxed() }
    }
}

/// The error of a request whose stream of messages has failed with `Unavailable`.
pub fn unavailable(status: &Status) -> Error {
    NodeError::Query { kind: ErrorKind::Unavailable, why: status.message().to_owned() }.into()
}

/// Streams the batches that `read` hands over, as [`read_ahead`] does.
pub(crate) fn read_rows(
    app: &App,
    permit: Slot,
    schema: SchemaRef,
    read: impl FnOnce(&mut dyn FnMut(RecordBatch) -> Result<(), NodeError>) -> Result<()> + Send + 'static,
) -> RowStream {
    let reader = app.clone();
    let batches = read_ahead(app, permit, move |send| {
        read(&mut |batch: RecordBatch| {
            reader.metrics().rows_read(batch.num_rows() as u64);
            send(batch)
        })
    });
    RowStream { schema, batches }
}
