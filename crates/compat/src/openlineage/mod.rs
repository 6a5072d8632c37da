//! `POST /api/v1/lineage`, where jobs of Airflow, Spark, dbt and others report what they read and wrote.

pub(super) mod descriptions;
mod early_readers;
mod event;
mod outputs;
pub(super) mod progress;
mod record;
mod symlinks;

use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    body::Body,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
    routing::post,
};
use lineate_service::{App, Error, http::HttpError};
use lineate_types::{ErrorKind, HasKind, limits};
use serde_json::{json, value::RawValue};

use crate::body_of;
use progress::Runs;

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route("/api/v1/lineage", post(report))
        .route("/api/v1/lineage/batch", post(report_all))
        .layer(Extension(Arc::<Runs>::default()))
}

/// Records one event.
async fn report(
    Extension(app): Extension<App>,
    Extension(runs): Extension<Arc<Runs>>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, HttpError> {
    let app = app.for_writing()?;
    let event = body_of(&headers, body, limits::SEALED_TEXT_BYTES).await?;
    record::record(&app, &runs, &event).await?;
    Ok(StatusCode::CREATED)
}

/// Records a batch of events, each independently.
async fn report_all(
    Extension(app): Extension<App>,
    Extension(runs): Extension<Arc<Runs>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpError> {
    let body = body_of(&headers, body, limits::MESSAGE_BYTES).await?;
    let events: Vec<&RawValue> = serde_json::from_slice(&body)
        .map_err(|cause| Error::Invalid(format!("the body is not a list of events: {cause}")))?;
    if events.len() > limits::BATCH_ROWS {
        let (count, most) = (events.len(), limits::BATCH_ROWS);
        return Err(Error::Invalid(format!("there are {count} events; send at most {most} at a time")).into());
    }
    let (mut failed, mut retriable) = (Vec::new(), 0);
    for (index, event) in events.iter().enumerate() {
        if let Err(error) = record::record(&app, &runs, event.get().as_bytes()).await {
            let is_retriable = can_be_repeated(&error);
            retriable += usize::from(is_retriable);
            failed.push(json!({"index": index, "reason": error.to_string(), "retriable": is_retriable}));
        }
    }
    if failed.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let (received, lost) = (events.len(), failed.len());
    let answer = json!({
        // The specification has no other word for a batch of which all events failed.
        "status": "partial_success",
        "summary": {
            "received": received,
            "successful": received - lost,
            "failed": lost,
            "retriable": retriable,
            "non_retriable": lost - retriable,
        },
        "failed_events": failed,
    });
    Ok(Json(answer).into_response())
}

fn can_be_repeated(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::NotLeader | ErrorKind::ResourceExhausted)
}
