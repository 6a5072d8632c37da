//! The two ways to send predictions: with the receipt of their lookup, or with its values in Arrow.

use std::{collections::BTreeSet, iter::repeat_n, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, StringArray, UInt32Array},
    compute::take,
    datatypes::DataType as ArrowType,
};
use bytes::Bytes;
use lineate_ledger::graph::At;
use lineate_node::{LogLayout, RequestMemory};
use lineate_proto::v1::{LogPredictionRowsRequest, LogPredictionsReply, LogPredictionsRequest};
use lineate_segment::{
    ipc::{IpcLimits, decode_ipc_stream},
    run::batch_bytes,
};
use lineate_types::{AccessRole, DataType, Fingerprint, Hash, NodeRef, SessionPosition, TimestampUs, limits};
use prost::Message;

use super::rows::{
    AT, Destination, Predictions, batch, check_request_id, converted, one_for_each, plain, repeated,
    timestamps,
};
use crate::{
    App, Error, Result, blocking,
    messages::{parse, value_lists},
    receipt::{self, Receipt},
};

/// Limits on each of the two batches of a request.
const LIMITS: IpcLimits = IpcLimits {
    rows: limits::INTAKE_BATCH_ROWS,
    bytes: limits::MESSAGE_BYTES,
    batches: 1,
    ..IpcLimits::PUSH
};

/// Predictions with a receipt that is unpacked.
struct Unpacked {
    destination: Destination,
    predictions: Predictions,
    output: DataType,
    ids: Vec<String>,
    /// The hash of the request.
    secret: Hash,
}

/// Logs the predictions for the entities of a lookup. The same caller can send the same request again, and it takes effect once.
///
/// # Errors
/// The receipt is damaged, the outputs do not fit its entities, or the caller may not log for the model and its service.
pub async fn log_receipt(app: &App, request: LogPredictionsRequest) -> Result<LogPredictionsReply> {
    let memory = RequestMemory::current();
    Receipt::reserve(&request.receipt, &memory).await?;
    let (reader, reserved) = (app.clone(), memory.clone());
    let unpacking = blocking(move || {
        let _memory = reserved;
        unpack(&reader, request)
    });
    let Unpacked { destination, predictions, output, ids, secret } = unpacking.await?;
    // The request is its own idempotency key. Its receipt is random, so the stored hashes say nothing about the values.
    let found_by = Fingerprint::of(secret.as_bytes(), b"session");
    let (session, epoch) = app.node().writes().predictions_session(app.principal(), found_by).await?;
    let position = SessionPosition { session, epoch, sequence: 1, fingerprint: Fingerprint::default() };
    let reply = memory.scope(destination.write(app, predictions, output, Some(position))).await?;
    Ok(LogPredictionsReply { prediction_ids: ids, ..reply })
}

/// Logs predictions with their values. Without any, it defines the log.
///
/// # Errors
/// There is no such model or service, a column is missing or wrong, or the caller may not log for the model and its service.
pub async fn log_rows(app: &App, request: LogPredictionRowsRequest) -> Result<LogPredictionsReply> {
    let LogPredictionRowsRequest { model, service, predictions, values, output_type, retention, position } =
        request;
    check_project_of(app, &parse_model(&model)?)?;
    let output = parse_type(&output_type)?;
    if predictions.is_empty() && values.is_empty() {
        let reader = app.clone();
        let destination = blocking(move || Destination::of(&reader, &model, &retention)).await?;
        return destination.define(app, output).await;
    }
    let position = position.as_ref().map(parse::position).transpose()?;
    // The batches may be compressed.
    let memory = RequestMemory::current();
    memory.reserve(2 * LIMITS.bytes).await?;
    let (reader, reserved) = (app.clone(), memory.clone());
    let read = move || {
        let (own, values) = (decode(&predictions)?, decode(&values)?);
        let predictions = Predictions::new(&reader, &service, &own, &values)?;
        reserved.shrink_to(2 * (batch_bytes(&own) + batch_bytes(&values)));
        let model = model_at(&reader, &model, predictions.read_times_us())?;
        Ok((Destination::of(&reader, &model, &retention)?, predictions))
    };
    let (destination, predictions) = blocking(read).await?;
    memory.scope(destination.write(app, predictions, output.unwrap_or(DataType::Float64), position)).await
}

fn unpack(app: &App, request: LogPredictionsRequest) -> Result<Unpacked> {
    let secret = Hash::of(&request.encode_to_vec());
    let LogPredictionsRequest {
        receipt,
        outputs,
        rows,
        request_id,
        prediction_ids,
        model,
        output_type,
        retention,
    } = request;
    let receipt = Receipt::unpack(&receipt)?;
    let model = [&model, &receipt.model].into_iter().find(|model| !model.is_empty()).ok_or_else(|| {
        Error::Invalid("the lookup named no model; send `model` with the version that predicted".into())
    })?;
    let destination = Destination::of(app, &model_of_lookup(app, model, &receipt)?, &retention)?;
    let values = chosen_values(&receipt, rows)?;
    let count = values.num_rows();
    let outputs = value_lists::to_array("outputs", outputs.unwrap_or_default())?;
    if outputs.len() != count {
        return Err(one_for_each("outputs", outputs.len(), count));
    }
    let output = parse_type(&output_type)?.unwrap_or_else(|| usual_type(&outputs));
    let outputs = batch(vec![plain(LogLayout::OUTPUT, outputs)], count)?;
    let ids = match prediction_ids.len() {
        0 => (0..count).map(|row| new_id(&receipt, &secret, row)).collect(),
        given if given == count => prediction_ids,
        given => return Err(one_for_each("ids", given, count)),
    };
    let mut own = vec![
        plain(LogLayout::KEY, Arc::new(StringArray::from_iter_values(&ids))),
        converted(&outputs, LogLayout::OUTPUT, output.clone())?,
        timestamps(LogLayout::TIME, repeat_n(Some(receipt.as_of_us), count)),
        timestamps(AT, repeat_n(receipt.at_us, count)),
    ];
    if !request_id.is_empty() {
        check_request_id(&request_id)?;
        own.push(repeated(LogLayout::REQUEST_ID, &request_id, count));
    }
    let predictions = Predictions::new(app, &receipt.service, &batch(own, count)?, &values)?;
    Ok(Unpacked { destination, predictions, output, ids, secret })
}

/// The version that a name means for the predictions of a lookup. A lookup by model has settled that for the bare name, and for the alias
/// that it has used, also if it was for a past time.
fn model_of_lookup(app: &App, model: &str, receipt: &Receipt) -> Result<String> {
    let (project, name, alias) = match parse_model(model)? {
        NodeRef::Alias { project, model, alias } => (project, model, Some(alias)),
        NodeRef::Named { project, name, .. } if name.version.is_none() => (project, name.name, None),
        _ => return Ok(model.to_owned()),
    };
    let project = project.or_else(|| app.node().meta().read().catalog().default_project().cloned());
    if project.is_some_and(|project| receipt.model.starts_with(&format!("{project}/{name}@"))) {
        let is_named_alike = alias.is_none_or(|alias| alias.as_str() == receipt.alias);
        if is_named_alike
            || model_at(app, model, receipt.at_us)?.trim_start_matches("model:") == receipt.model
        {
            return Ok(receipt.model.clone());
        }
    }
    model_at(app, model, [receipt.as_of_us])
}

/// Checks that the caller may log for some models in the project of this one. [`Destination::of`] checks the model itself.
fn check_project_of(app: &App, model: &NodeRef) -> Result<()> {
    let writer = app.with_role(AccessRole::Write);
    if writer.project_served_for(model).is_some() { Ok(()) } else { writer.check_node(model) }
}

fn parse_model(model: &str) -> Result<NodeRef> {
    parse::node(&format!("model:{}", model.strip_prefix("model:").unwrap_or(model)))
}

/// The version that an alias or a bare name meant when the lookups read the store, so that a promotion before the predictions are logged
/// does not give them to another version. A name that meant nothing yet is returned as it is.
///
/// # Errors
/// It meant several versions, or the caller may not log for the model.
fn model_at(app: &App, model: &str, read_times_us: impl IntoIterator<Item = i64>) -> Result<String> {
    let wanted = parse_model(model)?;
    if matches!(&wanted, NodeRef::Named { name, .. } if name.version.is_some()) {
        return Ok(model.to_owned());
    }
    check_project_of(app, &wanted)?;
    let sizes: BTreeSet<u64> = {
        let meta = app.node().meta().read();
        let size_at = |time| meta.ledger().graph().size_at(At::Time(TimestampUs(time)));
        read_times_us.into_iter().map(size_at).collect()
    };
    // One at a time, so that commands do not wait for the lock.
    let version_at = |size: u64| {
        let meta = app.node().meta().read();
        let found = meta.ledger().graph().resolve(&wanted, meta.catalog().default_project(), At::Size(size));
        found.ok().map(|version| version.title())
    };
    let mut versions: BTreeSet<String> = sizes.into_iter().filter_map(version_at).collect();
    match (versions.pop_first(), versions.pop_first()) {
        (Some(one), Some(other)) => {
            // The error would name the versions of a model that the caller may not know.
            Destination::of(app, &one, "")?;
            Err(Error::Invalid(format!(
                "`{model}` meant {one} at one lookup and {other} at another; name the version that predicted"
            )))
        }
        (only, _) => Ok(only.unwrap_or_else(|| model.to_owned())),
    }
}

/// The keys and features of some entities of a lookup, or of all.
fn chosen_values(receipt: &Receipt, rows: Vec<u32>) -> Result<RecordBatch> {
    let parts = [decode(&receipt.entities)?, decode(&receipt.features)?];
    let [entities, features] = parts.each_ref().map(RecordBatch::num_rows);
    if entities != features {
        return Err(receipt::damaged());
    }
    let mut seen = BTreeSet::new();
    if let Some(row) = rows.iter().find(|row| **row as usize >= entities || !seen.insert(**row)) {
        return Err(Error::Invalid(format!(
            "`rows` has {row}, but the lookup has {entities} entities; name each at most once, counted from 0"
        )));
    }
    let (count, rows) = (if rows.is_empty() { entities } else { rows.len() }, UInt32Array::from(rows));
    let mut columns = Vec::new();
    for (field, all) in parts.iter().flat_map(|part| part.schema_ref().fields().iter().zip(part.columns())) {
        let chosen = if rows.is_empty() { Ok(all.clone()) } else { take(all, &rows, None) };
        columns.push((field.as_ref().clone(), chosen.map_err(lineate_segment::Error::from)?));
    }
    batch(columns, count)
}

/// A UUID, which is the same for each attempt of a request. If it begins with the time, a governed log need not search old segments for it.
fn new_id(receipt: &Receipt, secret: &Hash, row: usize) -> String {
    let Fingerprint(random) = Fingerprint::of(secret.as_bytes(), &(row as u64).to_le_bytes());
    if receipt.has_ordered_ids
        && let Some(random) = random.first_chunk::<10>()
    {
        let milliseconds = receipt.as_of_us.unsigned_abs() / 1_000;
        return uuid::Builder::from_unix_timestamp_millis(milliseconds, random).into_uuid().to_string();
    }
    uuid::Builder::from_random_bytes(random).into_uuid().to_string()
}

fn usual_type(outputs: &ArrayRef) -> DataType {
    match outputs.data_type() {
        ArrowType::Int64 => DataType::Int64,
        ArrowType::Boolean => DataType::Bool,
        ArrowType::Utf8 => DataType::String,
        ArrowType::Binary => DataType::Bytes,
        _ => DataType::Float64,
    }
}

fn parse_type(text: &str) -> Result<Option<DataType>> {
    let parsed = Some(text).filter(|text| !text.is_empty()).map(str::parse::<DataType>);
    parsed.transpose().map_err(|cause| Error::Invalid(format!("the type of the output: {cause}")))
}

fn decode(stream: &Bytes) -> Result<RecordBatch> {
    let (schema, mut batches) = decode_ipc_stream(stream, LIMITS)?;
    Ok(batches.pop().unwrap_or_else(|| RecordBatch::new_empty(schema)))
}
