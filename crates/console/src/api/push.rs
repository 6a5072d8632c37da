//! `POST /v1/push/VIEW`.

use axum::{
    Extension,
    body::Body,
    extract::{Path, RawQuery, rejection::PathRejection},
    http::HeaderMap,
    response::Response,
};
use bytes::Bytes;
use lineate_node::{RequestMemory, api::Reading};
use lineate_service::{App, writes::push};
use lineate_types::{FileOptions, TimestampUs};
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use crate::failure::{Failure, Result, blocking};

const KEY_HEADER: &str = "idempotency-key";
const KEY_BYTES: usize = 255;

/// The query of the address.
#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct PushOptions {
    strict: bool,
    allow_absent: bool,
    past: String,
    counts_from: String,
}

pub(super) async fn answer(
    Extension(app): Extension<App>,
    view: std::result::Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    let view = super::named(view)?;
    let options: PushOptions = serde_urlencoded::from_str(&query.unwrap_or_default())
        .map_err(|cause| Failure::invalid(format!("the options in the address are invalid: {cause}")))?;
    let key = headers.get(KEY_HEADER).map(|key| key.as_bytes());
    if key.is_some_and(|key| !(1..=KEY_BYTES).contains(&key.len()))
        || headers.get_all(KEY_HEADER).iter().count() > 1
    {
        return Err(Failure::invalid(format!(
            "send one `Idempotency-Key` of 1 to {KEY_BYTES} bytes, such as a new UUID"
        )));
    }
    let body = super::body(&headers, body).await?;
    let lines = blocking(move || lines(body)).await?;
    RequestMemory::current().shrink_to(2 * lines.len());
    let reading = Reading { is_strict: options.strict, ..Reading::default() };
    let pusher =
        push::open(&app, &view, &reading)?.with_options(&FileOptions::default(), options.allow_absent);
    let pusher = push::with_dating(&app, pusher, &options.past, &options.counts_from)?;
    let ack = push::write_lines(&app, &view, &pusher, lines, key).await?;
    let document = json!({
        "rows": ack.rows,
        "duplicate": ack.duplicate,
        "commit_time": TimestampUs(ack.commit_time_us).to_string(),
        "notices": super::notices(&ack.notices),
    });
    Ok(super::reply(document.to_string().into_bytes()))
}

/// The rows of a body, one a line. It can also be one object on several lines, or a list of objects.
fn lines(body: Bytes) -> Result<Bytes> {
    let text = body.trim_ascii();
    let is_list = text.starts_with(b"[");
    // A single line is a row as it is, also with NaN.
    let masked = if is_list || text.contains(&b'\n') { with_numbers_for_nan(text) } else { text.to_vec() };
    let rows: Vec<&RawValue> = match text {
        [] => Vec::new(),
        _ if is_list => serde_json::from_slice(&masked).map_err(|cause| {
            Failure::invalid(format!("the body begins like a list of rows, and is none: {cause}"))
        })?,
        _ => match serde_json::from_slice(&masked) {
            Ok(row) => vec![row],
            Err(_) => return Ok(body),
        },
    };
    if rows.is_empty() {
        return Err(Failure::invalid("there are no rows; send JSON objects, one a line or as a list"));
    }
    let mut lines = Vec::with_capacity(text.len() + 1);
    for row in rows.into_iter().map(RawValue::get) {
        let sent = text.iter().skip(row.as_ptr().addr() - masked.as_ptr().addr()).take(row.len());
        // Within a string of JSON, the end of a line is escaped.
        lines.extend(sent.map(|byte| if matches!(byte, b'\n' | b'\r') { b' ' } else { *byte }));
        lines.push(b'\n');
    }
    Ok(lines.into())
}

/// Python writes `NaN` and `Infinity`, which rows can have although JSON lacks them. In this copy, they are numbers of the same length, so
/// that a parser finds where the rows begin and end.
fn with_numbers_for_nan(text: &[u8]) -> Vec<u8> {
    let mut masked = text.to_vec();
    for (at, _) in text.iter().enumerate().filter(|(_, byte)| matches!(byte, b'N' | b'I')) {
        for word in [&b"NaN"[..], b"Infinity"] {
            if let Some(found) = masked.get_mut(at..at + word.len()).filter(|found| **found == *word) {
                found.fill(b'1');
            }
        }
    }
    masked
}
