//! The features of any number of entities at one time, for batch scoring.
//!
//! A list of entities is sent in parts. Each request after the first one names the origin of the first answer, so all rows have the same
//! time and version of the service, whichever node answers.

use std::{io, pin::Pin};

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lineate_proto::{
    SCHEMA_MODEL, SCHEMA_SERVICE,
    v1::{BatchOrigin, GetBatchEvent, GetBatchRequest, Notice, get_batch_event::Header},
};
use lineate_types::{PastTime, limits};

use crate::{Client, DatasetRows, Error, Result, connect::service, ipc, live::Live, pieces::Joiner};

/// The features of many entities at one time.
pub struct FeatureBatch {
    /// The version of the service, and the time.
    pub origin: BatchOrigin,
    /// The version of the model, `project/name@vN`, if the batch was asked for with one.
    pub model: Option<String>,
    /// The number of features. They are the last columns, in the order of the service.
    pub features: usize,
    /// How the first entities were converted, and which rows were removed that they may need.
    pub notices: Vec<Notice>,
    /// The columns of the entities, then the features.
    pub rows: DatasetRows,
}

/// Entities that are not sent yet.
struct Unsent {
    batches: Pin<Box<dyn Stream<Item = io::Result<RecordBatch>> + Send>>,
    /// The rest of a batch that did not fit into a request.
    rest: Option<RecordBatch>,
    sent: u64,
}

/// The answers to the requests of a batch.
struct Answers {
    client: Client,
    origin: BatchOrigin,
    unsent: Option<Unsent>,
    events: Live<GetBatchEvent>,
    joiner: Joiner,
}

impl Client {
    /// Returns the features of all entities of a service, now or at a time. These are the entities that have a row in a view with all keys
    /// of the service. The values are those of a lookup.
    ///
    /// # Errors
    /// The service is unknown, no view has all of its keys, it needs more than keys, or the server is unavailable.
    pub async fn get_batch(&self, service: &str, at: Option<PastTime>) -> Result<FeatureBatch> {
        self.batch(self.batch_request(service, at), None).await
    }

    /// Like [`Self::get_batch`], for a list of entities of any length. Their order and all their columns are kept. There must be at least
    /// one batch, and all must have the same columns. Each one takes a request, so they should be large.
    ///
    /// # Errors
    /// The service is unknown, the entities cannot be read or do not fit it, or the server is unavailable.
    pub async fn get_batch_of(
        &self,
        service: &str,
        entities: impl Stream<Item = io::Result<RecordBatch>> + Send + 'static,
        at: Option<PastTime>,
    ) -> Result<FeatureBatch> {
        let mut unsent = Unsent { batches: Box::pin(entities), rest: None, sent: 0 };
        let first = unsent.next().await?.ok_or_else(|| unreadable("there are none"))?;
        let request = GetBatchRequest { entities: first.entities, ..self.batch_request(service, at) };
        self.batch(request, Some(unsent)).await
    }

    fn batch_request(&self, service: &str, at: Option<PastTime>) -> GetBatchRequest {
        GetBatchRequest {
            service: self.looked_up(service),
            at_us: at.map(|at| at.time.0),
            mode: at.and_then(|at| at.mode).map(|mode| mode.to_string()).unwrap_or_default(),
            max_staleness_us: u64::try_from(self.max_staleness.as_micros()).unwrap_or(u64::MAX),
            ..GetBatchRequest::default()
        }
    }

    async fn batch(&self, first: GetBatchRequest, unsent: Option<Unsent>) -> Result<FeatureBatch> {
        let (Header { origin, schema, features, notices }, events) = self.begin_batch(&first).await?;
        let origin = origin.ok_or_else(|| Error::answer("the batch has no time"))?;
        let answers = Answers {
            client: self.clone(),
            origin: origin.clone(),
            unsent,
            events,
            joiner: Joiner::default(),
        };
        let batches = stream::try_unfold(answers, |mut answers| async move {
            let next = answers.next().await?;
            Ok::<_, Error>(next.map(|batch| (batch, answers)))
        });
        // The rows have the schema without these entries.
        let mut schema = ipc::decode(&schema)?.schema_ref().as_ref().clone();
        let model = schema.metadata.remove(SCHEMA_MODEL);
        schema.metadata.remove(SCHEMA_SERVICE);
        let rows = DatasetRows::new(schema.into(), None, batches);
        Ok(FeatureBatch { origin, model, features: features as usize, notices, rows })
    }

    /// Sends a request until the header of its answer arrives.
    async fn begin_batch(&self, request: &GetBatchRequest) -> Result<(Header, Live<GetBatchEvent>)> {
        let retry = self.retry();
        let mut failures = retry.begin();
        loop {
            match self.attempt_batch(request.clone()).await {
                Ok(begun) => return Ok(begun),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    async fn attempt_batch(&self, request: GetBatchRequest) -> Result<(Header, Live<GetBatchEvent>)> {
        let mut online = service!(self, online_client::OnlineClient);
        let mut events = Live::begin(online.get_batch(request)).await?;
        let header = events.next().await?.and_then(|event| event.header);
        Ok((header.ok_or_else(|| Error::answer("the batch has no header"))?, events))
    }
}

impl Answers {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            while let Some(event) = self.events.next().await? {
                if let Some(rows) = event.rows.map(|piece| self.joiner.add(&piece)).transpose()?.flatten() {
                    return ipc::decode(&rows).map(Some);
                }
            }
            self.joiner.finish()?;
            let Some(unsent) = &mut self.unsent else { return Ok(None) };
            let Some(request) = unsent.next().await? else { return Ok(None) };
            let request = GetBatchRequest { origin: Some(self.origin.clone()), ..request };
            (_, self.events) = self.client.begin_batch(&request).await?;
        }
    }
}

impl Unsent {
    /// A request with the next entities, as many of one batch as fit.
    async fn next(&mut self) -> Result<Option<GetBatchRequest>> {
        let batch = match self.rest.take() {
            Some(rest) => Some(rest),
            None => self.batches.next().await.transpose().map_err(Error::Entities)?,
        };
        let Some(batch) = batch else { return Ok(None) };
        let (rows, entities) = fitting(&batch)?;
        let left = batch.num_rows() - rows;
        self.rest = (left > 0).then(|| batch.slice(rows, left));
        let first_row = self.sent;
        self.sent += rows as u64;
        Ok(Some(GetBatchRequest { entities: Some(entities), first_row, ..GetBatchRequest::default() }))
    }
}

/// Encodes the first rows of a batch that fit into a message. Returns their number, too.
fn fitting(batch: &RecordBatch) -> Result<(usize, Bytes)> {
    let mut rows = batch.num_rows().min(limits::SCORED_ENTITIES);
    loop {
        let encoded = ipc::encode(&batch.slice(0, rows))?;
        match rows {
            _ if encoded.len() <= limits::PUSH_BYTES => return Ok((rows, encoded)),
            0 | 1 => {
                return Err(unreadable(&format!("one of them has more than {} bytes", limits::PUSH_BYTES)));
            }
            _ => rows /= 2,
        }
    }
}

fn unreadable(why: &str) -> Error {
    Error::Entities(io::Error::new(io::ErrorKind::InvalidInput, why))
}
