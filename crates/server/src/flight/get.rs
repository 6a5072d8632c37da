//! Serves training sets, and the rows of views. A training set has an endpoint for some hundred thousand rows each, in order. Clients can
//! read several of them at the same time, and read only one again if its stream breaks.

use std::ops::Range;

use arrow::array::RecordBatch;
use arrow_flight::{
    FlightData, FlightDescriptor, FlightEndpoint, FlightInfo, IpcMessage, SchemaResult, Ticket,
    encode::{FlightDataEncoderBuilder, GRPC_TARGET_MAX_FLIGHT_SIZE_BYTES},
    error::FlightError,
};
use futures::{StreamExt, TryStreamExt, stream};
use lineate_proto::v1::DatasetTicket;
use lineate_segment::run::batch_bytes;
use lineate_service::{
    App, Error, Result, blocking,
    datasets::{self, rows},
    messages::schema_message,
    streams::{Events, RowStream},
};
use lineate_state::meta::DatasetState;
use lineate_types::Hash;
use prost::Message;
use tonic::{Request, Status};

use super::{history, named, sql};

/// The maximum number of rows of an endpoint.
const ENDPOINT_ROWS: u64 = 262_144;

/// Lists the newest version of every training set, if the store has its rows. Their files are opened one by one, as the caller reads the list.
pub(super) async fn list(app: &App) -> Result<Events<FlightInfo>> {
    let reader = app.clone();
    let newest = blocking(move || Ok(datasets::states(&reader, "", false))).await?;
    let app = app.clone();
    let infos = stream::iter(newest.into_iter().filter(DatasetState::has_stored_rows)).then(move |state| {
        let app = app.clone();
        async move { blocking(move || describe(&app, &state)).await.map_err(Status::from) }
    });
    Ok(infos.boxed())
}

/// Describes a training set, the rows of a view, or the result of a statement.
///
/// # Errors
/// The descriptor names none of them.
pub(super) async fn info(app: &App, request: Request<FlightDescriptor>) -> Result<FlightInfo> {
    let (project, driver) = (sql::project(request.metadata()), sql::Driver::of(request.metadata()));
    let descriptor = request.into_inner();
    if let Some(command) = sql::command(&descriptor.cmd)? {
        return sql::info(app, command, project, driver, descriptor).await;
    }
    let descriptor = &descriptor;
    if let Some((columns, view)) = history::wanted(descriptor) {
        return history::info(app, columns, view).await;
    }
    let (app, name) = (app.clone(), named(descriptor, "dataset")?.to_owned());
    blocking(move || describe(&app, &datasets::find(&app, &name)?)).await
}

/// Returns the columns of a training set, of a view, or of the result of a statement.
///
/// # Errors
/// The descriptor names none of them.
pub(super) async fn schema(app: &App, request: Request<FlightDescriptor>) -> Result<SchemaResult> {
    let (project, descriptor) = (sql::project(request.metadata()), request.get_ref());
    if let Some(command) = sql::command(&descriptor.cmd)? {
        return Ok(SchemaResult {
            schema: sql::info(app, command, project, sql::Driver::of(request.metadata()), descriptor.clone())
                .await?
                .schema,
        });
    }
    if let Some((columns, view)) = history::wanted(descriptor) {
        let IpcMessage(schema) = schema_message(history::schema(app, columns, view)?.as_ref())?;
        return Ok(SchemaResult { schema });
    }
    let (app, name) = (app.clone(), named(descriptor, "dataset")?.to_owned());
    let schema = blocking(move || rows::schema(&app, &datasets::find(&app, &name)?)).await?;
    let IpcMessage(schema) = schema_message(&schema)?;
    Ok(SchemaResult { schema })
}

/// Streams the rows of one part of a training set or of a view, or of the result of a statement.
///
/// # Errors
/// The ticket is invalid, or the file is missing or damaged.
pub(super) async fn rows(app: &App, request: Request<Ticket>) -> Result<Events<FlightData>> {
    let (headers, _, ticket) = request.into_parts();
    if let Some(command) = sql::command(&ticket.ticket)? {
        return sql::rows(app, command, &headers).await;
    }
    if let Some(part) = history::of_ticket(app, &ticket) {
        return Ok(encoded(part?.rows(app).await?));
    }
    Ok(encoded(rows::read(app, move |app| of_ticket(app, &ticket)).await?))
}

/// Encodes rows as the messages of Flight.
pub(super) fn encoded(RowStream { schema, batches }: RowStream) -> Events<FlightData> {
    let batches = batches.map_err(|status| FlightError::Tonic(Box::new(status)));
    let messages = batches.map_ok(|batch| stream::iter(messages_of(batch).map(Ok))).try_flatten();
    // The encoder would split by the size of buffers. If columns share one, it counts that for each, and sends tiny messages.
    let encoder = FlightDataEncoderBuilder::new().with_schema(schema).with_max_flight_data_size(usize::MAX);
    encoder.build(messages).map_err(Status::from).boxed()
}

/// Splits a batch into parts that fit into the messages of any client, if its rows are about equally long.
fn messages_of(batch: RecordBatch) -> impl Iterator<Item = RecordBatch> {
    let rows = batch.num_rows();
    let messages = batch_bytes(&batch).div_ceil(GRPC_TARGET_MAX_FLIGHT_SIZE_BYTES).max(1);
    let at_once = rows.div_ceil(messages).max(1);
    (0..rows).step_by(at_once).map(move |first| batch.slice(first, at_once.min(rows - first)))
}

fn describe(app: &App, state: &DatasetState) -> Result<FlightInfo> {
    let draft = &state.draft;
    let name = format!("{}/{}@v{}", draft.project, draft.name, state.version);
    let descriptor = FlightDescriptor::new_path(vec!["dataset".to_owned(), name]);
    let bytes: u64 = draft.files.iter().map(|file| file.bytes).sum();
    let mut info = FlightInfo::new()
        .try_with_schema(rows::schema(app, state)?.as_ref())
        .map_err(|cause| Error::Segment(cause.into()))?
        .with_descriptor(descriptor)
        .with_total_records(i64::try_from(draft.rows).unwrap_or(-1))
        .with_total_bytes(i64::try_from(bytes).unwrap_or(-1))
        .with_ordered(true);
    let endpoint = |file, files, first_row, rows| {
        let record = state.record.as_bytes().to_vec().into();
        let ticket = DatasetTicket { record, file, first_row, rows, files };
        FlightEndpoint::new().with_ticket(Ticket::new(ticket.encode_to_vec()))
    };
    let mut waiting = (0..).zip(&draft.files).peekable();
    while let Some((file, stored)) = waiting.next() {
        let (mut files, mut rows) = (1, stored.rows);
        while let Some((_, next)) = waiting.next_if(|(_, next)| rows + next.rows <= ENDPOINT_ROWS) {
            (files, rows) = (files + 1, rows + next.rows);
        }
        for first_row in (0..rows.max(1)).step_by(ENDPOINT_ROWS as usize) {
            info = info.with_endpoint(endpoint(file, files, first_row, ENDPOINT_ROWS));
        }
    }
    Ok(info)
}

/// The training set of a ticket, with only the files that the ticket refers to, and the rows of its file; none for whole files.
fn of_ticket(app: &App, ticket: &Ticket) -> Result<(DatasetState, Option<Range<usize>>)> {
    let foreign = || Error::Invalid("the ticket is not from this server; get one with GetFlightInfo".into());
    let DatasetTicket { record, file, first_row, rows, files } =
        DatasetTicket::decode(ticket.ticket.as_ref()).map_err(|_| foreign())?;
    let record = Hash::from_bytes(record.as_ref().try_into().map_err(|_| foreign())?);
    let mut state = datasets::of_record(app, record)?.ok_or_else(foreign)?;
    if files > 1 {
        let wanted = file as usize..file as usize + files as usize;
        state.draft.files = state.draft.files.get(wanted).ok_or_else(foreign)?.to_vec();
        return Ok((state, None));
    }
    let file = usize::try_from(file).ok().and_then(|file| state.draft.files.get(file)).copied();
    let file = file.ok_or_else(foreign)?;
    state.draft.files = vec![file];
    // Files have fewer rows than 64 bits can count.
    let row = |row: u64| row.min(file.rows) as usize;
    Ok((state, Some(row(first_row)..row(first_row.saturating_add(rows)))))
}
