//! The JSON API (`docs/integrate/protocols.md`).
//!
//! Lookups, predictions, pushes and queries have routes of their own, because their messages carry Arrow. For every other method without a stream, the
//! server translates JSON to protobuf and back ([`Method`]). Every error is an `ErrorDetail`.

mod explain;
mod lookup;
mod methods;
mod openapi;
mod predictions;
mod push;
mod sql;

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Path, rejection::PathRejection},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bytes::Bytes;
use lineate_proto::v1::{ErrorDetail, Notice};
use lineate_service::{App, json_size};
use lineate_types::{ErrorKind, limits};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::failure::{Result, blocking, read_body};

pub use crate::failure::Failure;
pub use methods::Method;

const JSON: &str = "application/json";

/// The routes that any node answers. Each request must have the [`App`] of its caller as an extension.
pub fn routes() -> Router<App> {
    Router::new()
        .route("/v1/sql", post(sql::answer))
        .route("/v1/explain/{*id}", get(explain::answer))
        .route("/openapi.json", get(openapi::document))
}

/// The routes that a node may have to pass on to the leader.
pub fn forwarded_routes() -> Router<App> {
    Router::new()
        .route("/v1/lookup/{*service}", post(lookup::answer))
        .route("/v1/predictions", post(predictions::answer))
        .route("/v1/push/{*view}", post(push::answer))
}

/// Whether a path belongs to the API.
pub fn has_path(path: &str) -> bool {
    path.starts_with("/v1/") || path.starts_with("/lineate.v1.")
}

/// Turns a refusal in plain text, as the layers around the API write it, into JSON. Its status and its other headers stay.
pub async fn with_error_as_json(response: Response) -> Response {
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == JSON);
    if response.status().is_success() || is_json {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let text = to_bytes(body, limits::HEADER_BYTES as usize).await.unwrap_or_default();
    let (kind, usual) = match head.status {
        StatusCode::UNAUTHORIZED => (ErrorKind::Unauthenticated, ""),
        StatusCode::FORBIDDEN => (ErrorKind::PermissionDenied, ""),
        StatusCode::NOT_FOUND => (ErrorKind::NotFound, ""),
        StatusCode::METHOD_NOT_ALLOWED => (ErrorKind::Invalid, "send this request with POST"),
        StatusCode::REQUEST_TIMEOUT => {
            (ErrorKind::Unavailable, "there was no answer in time; a change may still take effect")
        }
        StatusCode::SERVICE_UNAVAILABLE => (ErrorKind::Unavailable, ""),
        status if status.is_client_error() => (ErrorKind::Invalid, ""),
        _ => (ErrorKind::Internal, ""),
    };
    let message = if text.is_empty() { usual.into() } else { String::from_utf8_lossy(&text) };
    let detail = ErrorDetail {
        kind: kind.as_str().to_owned(),
        message: message.trim_end().to_owned(),
        ..ErrorDetail::default()
    };
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    Response::from_parts(head, Failure(detail).into_response().into_body())
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = (self.status(), reply(methods::error_json(&self.0))).into_response();
        if let Some(pause_us) = self.0.retry_after_us {
            response.headers_mut().insert(header::RETRY_AFTER, pause_us.div_ceil(1_000_000).into());
        }
        response
    }
}

/// A response with a JSON document, which gets the end of its line.
fn reply(mut document: Vec<u8>) -> Response {
    document.push(b'\n');
    ([(header::CONTENT_TYPE, JSON), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")], document).into_response()
}

/// The body of a request, whatever its media type says: `curl -d` calls everything a form.
async fn body(headers: &HeaderMap, body: Body) -> Result<Bytes> {
    if headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(Failure::invalid("the body is compressed; send it as it is"));
    }
    let bytes = read_body(body, limits::PUSH_BYTES).await?;
    // Some editors of Windows begin a file with the mark of UTF-8.
    Ok(if bytes.starts_with(b"\xef\xbb\xbf") { bytes.slice(3..) } else { bytes })
}

/// Parses a body. `example` shows a right one.
async fn parsed<T: DeserializeOwned + Send + 'static>(bytes: Bytes, example: &'static str) -> Result<T> {
    /// Smaller ones take less time than a change of threads.
    const INLINE_BYTES: usize = 16 * 1024;
    let is_small = bytes.len() <= INLINE_BYTES;
    let parse = move || {
        let wrong = |why: String| {
            Failure::invalid(format!("the body is invalid: {why}; send JSON such as {example}"))
        };
        if bytes.trim_ascii_start().starts_with(b"[") {
            return Err(wrong("it is a list".to_owned()));
        }
        json_size::check_rows(&bytes)?;
        serde_json::from_slice(&bytes).map_err(|cause| wrong(cause.to_string()))
    };
    if is_small { parse() } else { blocking(parse).await }
}

/// The name at the end of a path.
fn named(path: std::result::Result<Path<String>, PathRejection>) -> Result<String> {
    path.map(|Path(name)| name).map_err(|cause| Failure::invalid(format!("the path is invalid: {cause}")))
}

fn notices(notices: &[Notice]) -> Value {
    let kind = |notice: &Notice| notice.kind().as_str_name().trim_start_matches("KIND_").to_lowercase();
    notices
        .iter()
        .map(|one| json!({"code": one.code, "kind": kind(one), "column": one.column, "message": one.message, "rows": one.rows}))
        .collect()
}
