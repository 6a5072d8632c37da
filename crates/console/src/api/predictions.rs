//! `POST /v1/predictions`.

use axum::{Extension, body::Body, http::HeaderMap, response::Response};
use base64::{Engine, prelude::BASE64_STANDARD};
use lineate_proto::v1::{LogPredictionsRequest, ValueList};
use lineate_service::{App, predictions};
use lineate_types::{DataType, TimestampUs};
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::lookup::text_of;
use crate::failure::{Failure, Result, blocking};

const EXAMPLE: &str = r#"{"receipt": "that of the lookup", "outputs": [0.9]}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PredictionsRequest {
    receipt: String,
    /// A number keeps its digits.
    outputs: Vec<Box<RawValue>>,
    rows: Option<Vec<u32>>,
    request_id: Option<String>,
    prediction_ids: Option<Vec<String>>,
    model: Option<String>,
    output_type: Option<String>,
    retention: Option<String>,
}

pub(super) async fn answer(
    Extension(app): Extension<App>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    let sent: PredictionsRequest = super::parsed(super::body(&headers, body).await?, EXAMPLE).await?;
    let logged = predictions::log_receipt(&app, blocking(move || message(sent)).await?).await?;
    let document = json!({
        "model": logged.model,
        "view": logged.view,
        "prediction_ids": logged.prediction_ids,
        "rows": logged.rows,
        "duplicate": logged.duplicate,
        "commit_time": TimestampUs(logged.commit_time_us).to_string(),
        "notices": super::notices(&logged.notices),
    });
    Ok(super::reply(document.to_string().into_bytes()))
}

fn message(sent: PredictionsRequest) -> Result<LogPredictionsRequest> {
    let receipt = BASE64_STANDARD.decode(&sent.receipt).map_err(|_| {
        Failure::invalid(r#"the receipt is not Base64; send `"receipt": true` with the lookup, and its receipt back as it is"#)
    })?;
    if sent.rows.as_ref().is_some_and(Vec::is_empty) {
        return Err(Failure::invalid("`rows` is empty; leave it out to log all entities"));
    }
    let output_type = sent.output_type.filter(|text| !text.is_empty());
    let output_type = output_type.unwrap_or_else(|| DataType::Float64.to_string());
    let is_document = matches!(output_type.parse(), Ok(DataType::Json));
    let mut outputs = ValueList::default();
    for (position, output) in (0..).zip(&sent.outputs) {
        let text = text_of("outputs", output, is_document)?;
        outputs.nulls.extend(text.is_none().then_some(position));
        outputs.texts.push(text.unwrap_or_default());
    }
    Ok(LogPredictionsRequest {
        receipt: receipt.into(),
        outputs: Some(outputs),
        rows: sent.rows.unwrap_or_default(),
        request_id: sent.request_id.unwrap_or_default(),
        prediction_ids: sent.prediction_ids.unwrap_or_default(),
        model: sent.model.unwrap_or_default(),
        output_type,
        retention: sent.retention.unwrap_or_default(),
    })
}
