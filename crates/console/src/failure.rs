//! Why a request was not answered.

use axum::{body::Body, http::StatusCode};
use bytes::Bytes;
use lineate_proto::{status, v1::ErrorDetail};
use lineate_service::{Error, bodies, http::http_status_of};

/// An error as clients get it. Pages show it, and the API returns it as JSON.
#[derive(Debug)]
pub struct Failure(pub ErrorDetail);

pub(crate) type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Error::Invalid(message.into()).into()
    }

    pub(crate) fn not_found(message: String) -> Self {
        Error::from(lineate_node::Error::NotFound(message)).into()
    }

    pub(crate) fn internal(cause: impl ToString) -> Self {
        Error::from(lineate_node::Error::Internal(cause.to_string())).into()
    }

    pub(crate) fn status(&self) -> StatusCode {
        http_status_of(&self.0)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(status::to_detail(&error.into()))
    }
}

/// Runs work that reads from disk or takes long on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    lineate_service::blocking(move || Ok(work())).await?
}

/// Reads the body of a request.
pub(crate) async fn read_body(body: Body, most_bytes: usize) -> Result<Bytes> {
    Ok(bodies::read(body, most_bytes).await?)
}
