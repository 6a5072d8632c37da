//! Downloads that outlive a server: if it goes away, the next node of the cluster continues.
//!
//! What is downloaded does not change: the files of a training set are stored, and the rows behind a ticket have one order.
//! So the new server sends it from the start, and what was received before is skipped.

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow_flight::{
    FlightData, Ticket, decode::FlightRecordBatchStream, error::FlightError,
    flight_service_client::FlightServiceClient,
};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use lineate_proto::v1::{DownloadDatasetEvent, DownloadDatasetRequest};
use lineate_types::limits;

use crate::{
    Client, Error, Result,
    connect::{Authorized, service},
    live::Live,
    retry::Failures,
};

/// A training set as one Parquet file.
pub struct DatasetFile {
    /// The number of rows.
    pub rows: u64,
    /// The size of the file.
    pub bytes: u64,
    client: Client,
    /// The reference with its version, so that a later version is never mixed in.
    dataset: String,
    /// `None` if the rows must be asked for again.
    events: Option<Live<DownloadDatasetEvent>>,
    received: u64,
    /// Bytes that were already received, and are skipped when they are sent again.
    repeated: u64,
    failures: Failures,
}

impl DatasetFile {
    /// Begins to download a training set.
    ///
    /// # Errors
    /// It does not exist, or the server is unavailable.
    pub(crate) async fn open(client: &Client, dataset: &str) -> Result<Self> {
        let mut file = Self {
            rows: 0,
            bytes: 0,
            client: client.clone(),
            dataset: dataset.to_owned(),
            events: None,
            received: 0,
            repeated: 0,
            failures: client.retry().begin(),
        };
        loop {
            match file.begin().await {
                Ok(DownloadDatasetEvent { rows, bytes, dataset, .. }) => {
                    return Ok(Self { rows, bytes, dataset, ..file });
                }
                Err(error) => client.retry().pause_or_fail(&mut file.failures, error).await?,
            }
        }
    }

    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// No server can be reached, or the stored file is damaged.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            match self.receive().await {
                Ok(None) => return Ok(None),
                Ok(Some(mut data)) => {
                    let again = usize::try_from(self.repeated).unwrap_or(usize::MAX).min(data.len());
                    let new = data.split_off(again);
                    self.repeated -= again as u64;
                    if !new.is_empty() {
                        self.received += new.len() as u64;
                        self.failures.forget();
                        return Ok(Some(new));
                    }
                }
                Err(error) => {
                    self.events = None;
                    self.client.retry().pause_or_fail(&mut self.failures, error).await?;
                }
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<Bytes>> {
        if self.events.is_none() {
            let DownloadDatasetEvent { rows, bytes, .. } = self.begin().await?;
            if (rows, bytes) != (self.rows, self.bytes) {
                return Err(Error::answer(format!("`{}` changed while it was downloaded", self.dataset)));
            }
            self.repeated = self.received;
        }
        let Some(events) = &mut self.events else { return Ok(None) };
        let data = events.next().await?.map(|event| event.data);
        if data.is_none() && self.received < self.bytes {
            let (received, bytes) = (self.received, self.bytes);
            return Err(Error::answer(format!("the file ended after {received} of {bytes} bytes")));
        }
        Ok(data)
    }

    /// Asks for the file from its start. Returns the first event, which has no data.
    async fn begin(&mut self) -> Result<DownloadDatasetEvent> {
        let request = DownloadDatasetRequest { dataset: self.dataset.clone() };
        let mut datasets = service!(self.client, datasets_client::DatasetsClient);
        let mut events = Live::begin(datasets.download(request)).await?;
        let first = events.next().await?;
        self.events = Some(events);
        first.ok_or_else(|| Error::answer("the file of the training set is empty"))
    }
}

/// The rows behind a ticket.
pub(crate) struct Part {
    client: Client,
    ticket: Ticket,
    /// `None` if the rows must be asked for again.
    batches: Option<FlightRecordBatchStream>,
    received: usize,
    /// Rows that were already received, and are skipped when they are sent again.
    repeated: usize,
    failures: Failures,
}

impl Part {
    /// Opens the rows behind a ticket.
    ///
    /// # Errors
    /// The ticket is not valid, or the server is unavailable.
    pub(crate) async fn open(client: Client, ticket: Ticket) -> Result<Self> {
        let failures = client.retry().begin();
        let mut part = Self { client, ticket, batches: None, received: 0, repeated: 0, failures };
        while let Err(error) = part.begin().await {
            part.client.retry().pause_or_fail(&mut part.failures, error).await?;
        }
        Ok(part)
    }

    /// The rows as a stream.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<RecordBatch>> + Send {
        stream::try_unfold(self, |mut part| async move {
            let next = part.next().await?;
            Ok::<_, Error>(next.map(|batch| (batch, part)))
        })
    }

    /// Reads until the end, or until the rows take `most_bytes` of memory. Returns them, and the part if it has more. Its stream is
    /// closed then, because the server gives up on one that is not read for a while.
    pub(crate) async fn read_ahead(mut self, most_bytes: usize) -> Result<(Vec<RecordBatch>, Option<Self>)> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while let Some(batch) = self.next().await? {
            let of_column = |column: &ArrayRef| column.to_data().get_slice_memory_size().unwrap_or(0);
            bytes += batch.columns().iter().map(of_column).sum::<usize>();
            batches.push(batch);
            if bytes > most_bytes {
                self.batches = None;
                return Ok((batches, Some(self)));
            }
        }
        Ok((batches, None))
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            match self.receive().await {
                Ok(None) => return Ok(None),
                Ok(Some(batch)) => {
                    let again = self.repeated.min(batch.num_rows());
                    let new = batch.num_rows() - again;
                    self.repeated -= again;
                    if new > 0 {
                        self.received += new;
                        self.failures.forget();
                        return Ok(Some(batch.slice(again, new)));
                    }
                }
                Err(error) => {
                    self.batches = None;
                    self.client.retry().pause_or_fail(&mut self.failures, error).await?;
                }
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<RecordBatch>> {
        if self.batches.is_none() {
            self.begin().await?;
            self.repeated = self.received;
        }
        let Some(batches) = &mut self.batches else { return Ok(None) };
        batches.next().await.transpose().map_err(flight_error)
    }

    async fn begin(&mut self) -> Result<()> {
        let data = Live::begin(flight(self.client.channel()).do_get(self.ticket.clone())).await?;
        self.batches = Some(decoded(data.into_stream()));
        Ok(())
    }
}

/// The rows in the answers to a `DoGet`.
pub(crate) fn decoded(
    data: impl Stream<Item = Result<FlightData>> + Send + 'static,
) -> FlightRecordBatchStream {
    let data = data.map_err(|error| FlightError::ExternalError(Box::new(error)));
    FlightRecordBatchStream::new_from_flight_data(data)
}

/// The Arrow Flight service of the server.
pub(crate) fn flight(channel: Authorized) -> FlightServiceClient<Authorized> {
    FlightServiceClient::new(channel)
        .max_decoding_message_size(limits::MESSAGE_BYTES)
        .max_encoding_message_size(limits::MESSAGE_BYTES)
}

pub(crate) fn flight_error(error: FlightError) -> Error {
    match error {
        FlightError::Tonic(status) => (*status).into(),
        FlightError::ExternalError(error) => match error.downcast::<Error>() {
            Ok(error) => *error,
            Err(other) => Error::answer(other),
        },
        other => Error::answer(other.to_string()),
    }
}
