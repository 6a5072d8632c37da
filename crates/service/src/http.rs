//! Errors as responses of HTTP and gRPC.

use axum::{
    http::{
        HeaderMap, HeaderValue, StatusCode,
        header::{CONTENT_TYPE, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use lineate_proto::{status, v1::ErrorDetail};
use lineate_types::{ErrorKind, HasKind};

use crate::{Error, error::FINAL};

/// The header with which a server tells gRPC clients when to try again, in milliseconds.
const PUSHBACK: &str = "grpc-retry-pushback-ms";

/// Whether a request is one of gRPC.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The HTTP status of a refusal.
pub fn http_status(kind: ErrorKind) -> StatusCode {
    StatusCode::from_u16(status::http_status(kind)).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Like [`http_status`], but a limit that the same request would exceed again is not 503, after which callers repeat it.
pub fn http_status_of(detail: &ErrorDetail) -> StatusCode {
    match detail.details.contains_key(FINAL) {
        true => StatusCode::UNPROCESSABLE_ENTITY,
        false => http_status(status::kind_of_detail(detail)),
    }
}

/// An error that is the response to a request over HTTP.
pub struct HttpError(pub Error);

impl From<Error> for HttpError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let Self(error) = self;
        if matches!(error.kind(), ErrorKind::Internal | ErrorKind::Corrupt) {
            tracing::error!(%error, "request over HTTP failed");
        }
        refuse(false, &error)
    }
}

/// The response to a request that is refused.
pub fn refuse(is_grpc: bool, error: &Error) -> Response {
    if !is_grpc {
        let mut response = (http_status_of(&error.detail()), format!("{error}\n")).into_response();
        if error.kind() == ErrorKind::Unauthenticated {
            // Browsers ask for a password then, which is the token.
            let ask = HeaderValue::from_static("Basic realm=\"lineate\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, ask);
        }
        return response;
    }
    if matches!(error, Error::NoRoute) {
        // By the empty message, clients recognize a method that the server does not know.
        return tonic::Status::unimplemented("").into_http();
    }
    let detail = error.detail();
    let retry_after_us = detail.retry_after_us;
    let mut response: Response = status::from_detail(detail).into_http();
    if let Some(pause_us) = retry_after_us {
        response.headers_mut().insert(PUSHBACK, (pause_us / 1_000).into());
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Over HTTP, the status is 503: clients of OpenLineage repeat a request after that, and drop the event after 429.
    #[test]
    fn a_refusal_for_now_says_when_to_try_again() {
        let response = refuse(true, &Error::Overloaded);
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        assert_eq!((header("grpc-status"), header(PUSHBACK)), (Some("14"), Some("5")));
        assert!(refuse(true, &Error::Stopping).headers().get(PUSHBACK).is_none());
        for refusal in [Error::Overloaded, Error::Busy("too many".to_owned())] {
            assert_eq!(refuse(false, &refusal).status(), StatusCode::SERVICE_UNAVAILABLE);
        }
    }

    #[test]
    fn browsers_ask_for_the_token_if_it_is_missing() {
        let response = refuse(false, &Error::Unauthenticated("no token".into()));
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
        assert!(response.headers().contains_key(WWW_AUTHENTICATE));
    }
}
