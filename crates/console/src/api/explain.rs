//! `GET /v1/explain/ID`.

use axum::{
    Extension,
    extract::{Path, RawQuery, rejection::PathRejection},
    response::Response,
};
use lineate_proto::v1::ExplainRequest;
use lineate_service::{App, explain};
use serde::Deserialize;

use crate::failure::{Failure, Result};

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Options {
    project: String,
    model: String,
}

pub(super) async fn answer(
    Extension(app): Extension<App>,
    id: std::result::Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
) -> Result<Response> {
    let Options { project, model } = serde_urlencoded::from_str(query.as_deref().unwrap_or_default())
        .map_err(|cause| Failure::invalid(format!("the query is invalid: {cause}")))?;
    let request = ExplainRequest { prediction_id: super::named(id)?, project, model, fold: false };
    Ok(super::reply(explain::explain(&app, &request).await?.json.into_bytes()))
}
