//! Queries in SQL, sent as in Flight SQL.

use std::sync::{Arc, Mutex, PoisonError};

use arrow::datatypes::{DataType, SchemaRef};
use arrow_flight::{
    FlightData, FlightDescriptor, FlightInfo,
    sql::{CommandStatementQuery, ProstMessageExt},
};
use futures::{StreamExt, TryStreamExt, future, stream};
use lineate_proto::{
    QUERY_PROGRESS,
    v1::{Progress, QueryInputs, RunEventRequest, RunInput, StartRunRequest},
};
use lineate_types::{ErrorCode, HasKind, QUERY_WARNINGS, WIDE_QUOTIENTS};
use prost::Message;
use tonic::{Request, metadata::MetadataValue};

use crate::{
    Client, DatasetRows, Error, Result,
    download::{decoded, flight, flight_error},
};

/// The header with the project of tables that are named without one.
const PROJECT: &str = "lineate-project";
/// The job of the runs that stand for queries.
const JOB: &str = "sql";

type OnProgress = Arc<Mutex<dyn Fn(Progress) + Send>>;

impl Client {
    /// Runs a statement. Dropping the rows stops it on the server.
    ///
    /// # Errors
    /// The statement is invalid, names a table that the caller may not read, or the server is unavailable.
    pub async fn sql(&self, statement: &str) -> Result<DatasetRows> {
        self.query(statement, None).await
    }

    /// Like [`Self::sql`]. While the rows are read or waited for, `on_progress` is told how many rows the query has read of its tables.
    ///
    /// # Errors
    /// Those of [`Self::sql`].
    pub async fn sql_with_progress(
        &self,
        statement: &str,
        on_progress: impl Fn(Progress) + Send + 'static,
    ) -> Result<DatasetRows> {
        let on_progress: OnProgress = Arc::new(Mutex::new(on_progress));
        self.query(statement, Some(on_progress)).await
    }

    /// Records a query with its [inputs](DatasetRows::inputs) as a run of the job `sql`, before its result is loaded or used as labels.
    /// Returns the run that the load or the training set is to name.
    ///
    /// `target` is the name of the view or training set, in whose project the run is. If `run` is not empty, it gets the query as an input,
    /// and is returned. Without inputs, nothing is recorded.
    ///
    /// # Errors
    /// The run does not exist, the caller may not write to the project, or the server is unavailable.
    pub async fn record_query(&self, inputs: Vec<RunInput>, target: &str, run: String) -> Result<String> {
        if inputs.is_empty() {
            return Ok(run);
        }
        let job =
            target.split_once('/').map_or_else(|| JOB.to_owned(), |(project, _)| format!("{project}/{JOB}"));
        let (parent, state) = (run.clone(), "completed".to_owned());
        let query =
            self.start_run(StartRunRequest { job, parent, state, inputs, ..Default::default() }).await?;
        if run.is_empty() {
            return Ok(query.run_id);
        }
        let inputs = vec![RunInput { node: query.record, ..RunInput::default() }];
        Ok(self.record_run_event(RunEventRequest { run, inputs, ..Default::default() }).await?.run_id)
    }

    /// Asks again for quotients of 256 bits, if the server advises that before the first row.
    async fn query(&self, statement: &str, on_progress: Option<OnProgress>) -> Result<DatasetRows> {
        match Box::pin(self.query_once(statement, on_progress.clone())).await {
            Err(error) if error.code() == Some(ErrorCode::NeedsWideQuotients) => {
                Box::pin(self.query_once(&format!("{statement}\n{WIDE_QUOTIENTS}"), on_progress)).await
            }
            other => other,
        }
    }

    async fn query_once(&self, statement: &str, on_progress: Option<OnProgress>) -> Result<DatasetRows> {
        let with_progress = on_progress.is_some();
        let command = CommandStatementQuery { query: statement.to_owned(), transaction_id: None };
        let descriptor = FlightDescriptor::new_cmd(command.as_any().encode_to_vec());
        let project = self.project.as_ref().and_then(|name| MetadataValue::try_from(name.as_str()).ok());
        let info: FlightInfo = self
            .retry()
            .read(|attempt| {
                let (mut flight, mut request) = (flight(attempt.channel()), Request::new(descriptor.clone()));
                if let Some(project) = &project {
                    request.metadata_mut().insert(PROJECT, project.clone());
                }
                async move { flight.get_flight_info(request).await }
            })
            .await?;
        let ticket = info.endpoint.first().and_then(|endpoint| endpoint.ticket.clone());
        let ticket = ticket.ok_or_else(|| Error::answer("the answer has no ticket"))?;
        let read = QueryInputs::decode(info.app_metadata.clone())
            .map_err(|cause| Error::answer(cause.to_string()))?;
        let mut schema = info.try_decode_schema().map_err(|cause| Error::answer(cause.to_string()))?;
        let warnings = schema.metadata.remove(QUERY_WARNINGS).unwrap_or_default();
        let data = self
            .retry()
            .stream(|| {
                let (mut flight, mut request) = (flight(self.channel()), Request::new(ticket.clone()));
                if with_progress {
                    request.metadata_mut().insert(QUERY_PROGRESS, MetadataValue::from_static("1"));
                }
                async move { flight.do_get(request).await }
            })
            .await?;
        let data = data.into_stream().try_filter(move |message: &FlightData| {
            let is_progress = message.data_header.is_empty();
            if is_progress
                && let Some(on_progress) = &on_progress
                && let Ok(progress) = Progress::decode(message.app_metadata.clone())
            {
                on_progress.lock().unwrap_or_else(PoisonError::into_inner)(progress);
            }
            future::ready(!is_progress)
        });
        let (mut batches, mut first) = (decoded(data).map_err(flight_error).fuse(), None);
        if schema.flattened_fields().iter().any(|field| matches!(field.data_type(), DataType::Decimal128(..)))
        {
            first = match batches.next().await {
                Some(Err(error)) if error.code() == Some(ErrorCode::NeedsWideQuotients) => return Err(error),
                first => first,
            };
        }
        // The order of the rows can differ the next time, so an interrupted result cannot be resumed.
        let mut rows = DatasetRows::new(SchemaRef::new(schema), None, stream::iter(first).chain(batches));
        rows.inputs = read.inputs;
        rows.warnings = warnings.lines().map(str::to_owned).collect();
        Ok(rows)
    }
}
