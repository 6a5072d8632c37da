//! Some rows of a view, for a copy of it elsewhere, and tables that need no copy.

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use arrow_flight::{IpcMessage, Ticket};
use lineate_proto::v1::{
    CountRowsRequest, LinkDeltaTableRequest, LinkedDeltaTable, RowCounts, RowRange, ViewTicket,
};
use prost::Message;

use crate::{Client, DatasetRows, Error, Result, connect::service, download::Part};

impl Client {
    /// Counts the rows of a view in some ranges. There is a count for each range.
    ///
    /// # Errors
    /// The view does not exist, or the server is unavailable.
    pub async fn count_rows(&self, view: &str, ranges: Vec<RowRange>) -> Result<RowCounts> {
        let request = CountRowsRequest { view: self.reference(view), ranges };
        let counted: RowCounts = self
            .retry()
            .read(|attempt| {
                let (mut store, request) = (service!(attempt, store_client::StoreClient), request.clone());
                async move { store.count_rows(request).await }
            })
            .await?;
        let (ranges, counts) = (request.ranges.len(), counted.rows.len());
        match ranges == counts {
            true => Ok(counted),
            false => Err(Error::answer(format!("there are {counts} counts for {ranges} ranges"))),
        }
    }

    /// Makes a Delta table of the segments of a view in the data directory of the server, brings it up to date, or deletes it.
    ///
    /// # Errors
    /// The view does not exist or cannot have such a table, or the server is unavailable.
    pub async fn link_delta_table(&self, request: &LinkDeltaTableRequest) -> Result<LinkedDeltaTable> {
        let request = LinkDeltaTableRequest { view: self.reference(&request.view), stop: request.stop };
        // A retry changes nothing.
        self.retry()
            .read(|attempt| {
                let (mut store, request) = (service!(attempt, store_client::StoreClient), request.clone());
                async move { store.link_delta_table(request).await }
            })
            .await
    }

    /// Opens the rows in a range of a view that was counted, with their ordinals. They are sorted by key.
    ///
    /// # Errors
    /// The range ends later than the rows that were counted, or the server is unavailable.
    pub async fn pull_row_range(&self, counted: &RowCounts, range: RowRange) -> Result<DatasetRows> {
        let schema = schema_of(counted)?;
        let ticket =
            ViewTicket { view: counted.view_id, rows: Some(range), with_ordinals: true, recorded: false };
        let part = Part::open(self.clone(), Ticket::new(ticket.encode_to_vec())).await?;
        Ok(DatasetRows::new(schema, None, part.into_stream()))
    }
}

/// The columns of rows that were counted, with their ordinals.
///
/// # Errors
/// The server sent something else.
pub fn schema_of(counted: &RowCounts) -> Result<SchemaRef> {
    let schema = Schema::try_from(IpcMessage(counted.schema.clone()));
    schema.map(Arc::new).map_err(|cause| Error::answer(cause.to_string()))
}
