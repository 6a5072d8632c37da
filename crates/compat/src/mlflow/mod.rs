//! The tracking and registry routes of MLflow, for clients with `MLFLOW_TRACKING_URI=http://HOST:PORT`.
//!
//! - An experiment is a job, and its runs are runs of that job, with their parameters, metrics and datasets.
//! - Versions of registered models are models, and aliases are aliases.
//! - Answers are computed from the requests that came before, which the records keep (`past`). So what was erased is gone here, too.
//! - A request is about one project (`scope`).
//! - What is deleted is hidden from clients of MLflow, and stays in the lineage. No erasure brings back files or versions (`marks`).
//! - A version keeps the files that its source named when it was registered. The request is kept with that location added.
//!
//! Deliberately absent: deleting aliases and renaming models, which lookups use, and the routes of MLflow's own pages.

mod artifacts;
mod experiments;
mod filter;
mod logged_models;
mod made_up_name;
mod marks;
mod newest_points;
mod parts;
mod past;
mod place;
mod registry;
mod runs;
mod scope;
mod stage;
mod version_files;

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Extension, Json, Router,
    body::Body,
    extract::{Path, Query},
    http::{HeaderMap, Method, StatusCode},
    response::{IntoResponse, Response},
    routing::{any, get},
};
use lineate_node::api::ForeignMetadata;
use lineate_service::{App, Error, Result};
use lineate_types::{ErrorKind, HasKind, TimestampUs, limits};
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;

use crate::body_of;
use newest_points::NewestPoints;
use scope::{Key, Scope};

pub(super) fn routes() -> Router<App> {
    let artifact = get(artifacts::read).put(artifacts::write).delete(artifacts::delete);
    Router::new()
        .route("/api/2.0/mlflow/{*call}", any(answer))
        .route("/api/2.0/mlflow-artifacts/artifacts", get(artifacts::list))
        .route("/api/2.0/mlflow-artifacts/artifacts/{*path}", artifact)
        .layer(Extension(Arc::<Shared>::default()))
}

/// The answer to a request.
type MlflowReply = std::result::Result<Value, MlflowError>;

/// What all requests share.
#[derive(Default)]
struct Shared {
    newest_points: NewestPoints,
    /// Held while an experiment gets a name, so that no other one gets the same.
    naming: Mutex<()>,
}

/// A request, and the app of its caller.
struct Request {
    app: Scope,
    shared: Arc<Shared>,
    /// What it asks for, such as `runs/log-metric`.
    call: String,
    /// Its body, or its query parameters.
    fields: Value,
    bytes: Vec<u8>,
}

async fn answer(
    Extension(app): Extension<App>,
    Extension(shared): Extension<Arc<Shared>>,
    method: Method,
    Path(call): Path<String>,
    Query(parameters): Query<Vec<(String, String)>>,
    headers: HeaderMap,
    body: Body,
) -> std::result::Result<Json<Value>, MlflowError> {
    let is_read =
        method == Method::GET || matches!(call.split_once('/'), Some((_, "search" | "get-latest-versions")));
    let app = Scope::new(app, &headers)?;
    let app = if is_read { app } else { app.writing()? };
    let body = body_of(&headers, body, limits::SEALED_TEXT_BYTES).await?;
    // Only these can do without a body. What is kept of others would be empty.
    let has_address_alone = body.is_empty() && (method == Method::GET || method == Method::DELETE);
    let bytes = match has_address_alone {
        true => fields_of(parameters).to_string().into_bytes(),
        false => body.to_vec(),
    };
    let fields = read_fields(&bytes)
        .map_err(|cause| Error::Invalid(format!("the body is not an object in JSON: {cause}")))?;
    let request = Request { app, shared, call, fields, bytes };
    dispatch(&method, &request).await.map(Json)
}

/// The query parameters of a URL, as the fields that a body would have.
fn fields_of(parameters: Vec<(String, String)>) -> Value {
    // The only ones that can be repeated.
    let mut fields = Map::new();
    for (name, value) in parameters {
        if !matches!(name.as_str(), "order_by" | "stages") {
            fields.insert(name, value.into());
        } else if let Value::Array(values) = fields.entry(name).or_insert_with(|| json!([])) {
            values.push(value.into());
        }
    }
    Value::Object(fields)
}

/// Reads the fields of a request. The ids of experiments are texts, and some clients write numbers.
fn read_fields(bytes: &[u8]) -> serde_json::Result<Value> {
    let mut fields: Map<String, Value> = serde_json::from_slice(bytes)?;
    let to_text = |id: &mut Value| {
        if let Some(number) = id.as_u64() {
            *id = Value::String(experiments::id_of_number(number));
        }
    };
    for field in ["experiment_id", "experiment_ids"] {
        match fields.get_mut(field) {
            Some(Value::Array(ids)) => ids.iter_mut().for_each(to_text),
            Some(id) => to_text(id),
            None => {}
        }
    }
    Ok(Value::Object(fields))
}

async fn dispatch(method: &Method, request: &Request) -> MlflowReply {
    if let Some(call) = request.call.strip_prefix("logged-models/") {
        return match (method.as_str(), call) {
            ("POST", "search") => logged_models::search(request).await,
            ("GET", id) => logged_models::get(request, id).await,
            ("POST" | "PATCH", call) => logged_models::change(request, call).await,
            ("DELETE", call) => logged_models::delete(request, call).await,
            _ => Err(MlflowError::NoRoute(request.call.clone())),
        };
    }
    if request.call.ends_with("-tag") {
        request.text("key")?;
    }
    match (method.as_str(), request.call.as_str()) {
        ("POST", "experiments/create") => experiments::create(request).await,
        ("GET", "experiments/get") => experiments::get(request, request.text("experiment_id")?).await,
        ("GET", "experiments/get-by-name") => experiments::get_by_name(request).await,
        ("GET" | "POST", "experiments/search") => experiments::search(request).await,
        (
            "POST",
            "experiments/set-experiment-tag"
            | "experiments/delete-experiment-tag"
            | "experiments/delete"
            | "experiments/restore",
        ) => experiments::change(request).await,
        ("POST", "experiments/update") => experiments::rename(request).await,
        ("POST", "runs/create") => runs::create(request).await,
        ("GET", "runs/get") => runs::get(request).await,
        ("POST", "runs/search") => runs::search(request).await,
        ("GET", "metrics/get-history") => runs::history(request).await,
        (
            "POST",
            "runs/update" | "runs/log-metric" | "runs/log-parameter" | "runs/log-batch" | "runs/set-tag"
            | "runs/delete-tag" | "runs/log-inputs" | "runs/outputs" | "runs/log-model" | "runs/delete"
            | "runs/restore",
        ) => runs::change(request).await,
        ("POST", "logged-models") => logged_models::create(request).await,
        ("POST", "registered-models/create") => registry::create(request).await,
        ("GET", "registered-models/get") => registry::get(request).await,
        ("GET", "registered-models/search") => registry::search(request).await,
        ("GET" | "POST", "registered-models/get-latest-versions") => registry::latest_versions(request).await,
        ("POST", "registered-models/set-tag")
        | ("PATCH", "registered-models/update")
        | ("DELETE", "registered-models/delete-tag" | "registered-models/delete") => {
            registry::change(request).await
        }
        ("POST", "registered-models/rename") => Err(registry::no_rename().into()),
        ("POST", "registered-models/alias") => registry::set_alias(request).await,
        ("GET", "registered-models/alias") => registry::get_alias(request).await,
        ("POST", "model-versions/create") => registry::create_version(request).await,
        ("POST", "model-versions/transition-stage") => registry::transition(request).await,
        ("GET", "model-versions/get") => registry::get_version(request).await,
        ("GET", "model-versions/search") => registry::search_versions(request).await,
        ("GET", "model-versions/get-download-uri") => registry::download_uri(request).await,
        ("POST", "model-versions/set-tag")
        | ("PATCH", "model-versions/update")
        | ("DELETE", "model-versions/delete-tag" | "model-versions/delete") => {
            registry::change_version(request).await
        }
        _ => Err(MlflowError::NoRoute(request.call.clone())),
    }
}

impl Request {
    /// A field that must be there.
    fn text(&self, field: &str) -> Result<&str> {
        text(&self.fields, field)
            .ok_or_else(|| Error::Invalid(format!("`{field}` is missing in the request")))
    }

    /// The metadata of a record that keeps this request. `time` is a field with milliseconds.
    fn foreign(&self, time: &str) -> ForeignMetadata {
        ForeignMetadata {
            time: number(&self.fields, time).map(|ms| TimestampUs(ms.saturating_mul(1_000))),
            name: Some(self.call.clone()),
            event: Some(self.bytes.clone()),
        }
    }

    /// Its bytes, with fields that only the server may set. Those without a value are left out.
    fn bytes_with<const N: usize>(&self, own: [(&str, Option<Value>); N]) -> Vec<u8> {
        let mut fields = self.fields.as_object().cloned().unwrap_or_default();
        for (field, value) in own {
            match value {
                Some(value) => fields.insert(field.to_owned(), value),
                None => fields.remove(field),
            };
        }
        let fields = Value::Object(fields);
        if fields == self.fields { self.bytes.clone() } else { fields.to_string().into_bytes() }
    }
}

/// A field with a text that is not empty.
fn text<'v>(fields: &'v Value, field: &str) -> Option<&'v str> {
    fields.get(field)?.as_str().filter(|text| !text.is_empty())
}

/// A field with a whole number, which can be written as a text.
fn number(fields: &Value, field: &str) -> Option<i64> {
    let value = fields.get(field)?;
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

/// The elements of a field with a list.
fn list<'v>(fields: &'v Value, field: &str) -> impl Iterator<Item = &'v Value> + use<'v> {
    fields.get(field).and_then(Value::as_array).into_iter().flatten()
}

/// The pairs of `key` and `value` in a field with a list of them.
fn pairs(fields: &Value, field: &str) -> BTreeMap<String, String> {
    let pair = |entry: &Value| Some((text(entry, "key")?.to_owned(), value_of(entry)?));
    list(fields, field).filter_map(pair).collect()
}

/// The value of a tag or parameter: a text, which can be empty. Some clients write numbers and bools as they are.
fn value_of(entry: &Value) -> Option<String> {
    match entry.get("value")? {
        Value::String(text) => Some(text.clone()),
        value @ (Value::Number(_) | Value::Bool(_)) => Some(value.to_string()),
        _ => None,
    }
}

/// Tags or parameters as MLflow lists them.
fn listed(pairs: &BTreeMap<String, String>) -> Vec<Value> {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": value})).collect()
}

/// Whether a search includes an item, depending on whether the item is deleted. By default, deleted items are excluded.
fn is_wanted(fields: &Value, view: &str, is_deleted: bool) -> bool {
    match text(fields, view) {
        Some("ALL") => true,
        Some("DELETED_ONLY") => is_deleted,
        _ => !is_deleted,
    }
}

/// The lifecycle stage, as MLflow names it.
const fn lifecycle_stage(is_deleted: bool) -> &'static str {
    if is_deleted { "deleted" } else { "active" }
}

fn name(kind: &'static str, texts: &[&str]) -> Key {
    Key::new(kind, texts)
}

/// The part of an answer that fits on a page, and the token for the next one.
fn page(request: &Request, all: Vec<Value>, most: i64) -> (Vec<Value>, Option<String>) {
    let count = number(&request.fields, "max_results").unwrap_or(most).clamp(1, most);
    let (count, from) =
        (usize::try_from(count).unwrap_or(1), number(&request.fields, "page_token").unwrap_or(0));
    let from = usize::try_from(from).unwrap_or(0);
    let next = from.saturating_add(count);
    let token = (next < all.len()).then(|| next.to_string());
    (all.into_iter().skip(from).take(count).collect(), token)
}

/// A request that is refused, as clients of MLflow expect it.
enum MlflowError {
    AlreadyExists(String),
    /// There is no such route here.
    NoRoute(String),
    Other(Error),
}

impl<E: Into<Error>> From<E> for MlflowError {
    fn from(error: E) -> Self {
        Self::Other(error.into())
    }
}

/// Nothing has this name.
fn unknown(what: &str, name: &str) -> MlflowError {
    lineate_node::Error::NotFound(format!("the {what} `{name}` does not exist")).into()
}

impl IntoResponse for MlflowError {
    fn into_response(self) -> Response {
        let (status, code, message) = match self {
            Self::AlreadyExists(what) => (400, "RESOURCE_ALREADY_EXISTS", format!("{what} already exists")),
            Self::NoRoute(call) => {
                (404, "ENDPOINT_NOT_FOUND", format!("Lineate does not answer `{call}` of MLflow"))
            }
            Self::Other(error) => {
                if matches!(error.kind(), ErrorKind::Internal | ErrorKind::Corrupt) {
                    tracing::error!(%error, "request of MLflow failed");
                }
                let (status, code) = code(error.kind());
                (status, code, error.to_string())
            }
        };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(json!({"error_code": code, "message": message}))).into_response()
    }
}

const fn code(kind: ErrorKind) -> (u16, &'static str) {
    match kind {
        ErrorKind::Invalid | ErrorKind::Conflict => (400, "INVALID_PARAMETER_VALUE"),
        ErrorKind::AlreadyExists => (400, "RESOURCE_ALREADY_EXISTS"),
        ErrorKind::NotFound => (404, "RESOURCE_DOES_NOT_EXIST"),
        ErrorKind::Unauthenticated => (401, "UNAUTHENTICATED"),
        ErrorKind::PermissionDenied => (403, "PERMISSION_DENIED"),
        ErrorKind::ResourceExhausted => (429, "REQUEST_LIMIT_EXCEEDED"),
        ErrorKind::NotLeader | ErrorKind::Unavailable => (503, "TEMPORARILY_UNAVAILABLE"),
        ErrorKind::Corrupt | ErrorKind::Internal => (500, "INTERNAL_ERROR"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_an_object_whose_experiments_have_texts_as_ids() {
        let read = |text: &str| read_fields(text.as_bytes()).ok();
        assert_eq!(
            read(r#"{"experiment_id": 0, "experiment_ids": [0, "8"], "step": 9}"#),
            Some(json!({"experiment_id": "0", "experiment_ids": ["0", "8"], "step": 9}))
        );
        for text in ["", "[]", "7", "null", "{"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn values_are_texts_also_if_they_were_sent_as_numbers() {
        let sent = json!({"tags": [
            {"key": "a", "value": 4}, {"key": "b", "value": true}, {"key": "c", "value": ""},
            {"key": "d"}, {"key": "", "value": "e"}, 5,
        ]});
        let expected = [("a", "4"), ("b", "true"), ("c", "")];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(pairs(&sent, "tags"), BTreeMap::from(expected));
    }
}
