//! Metric labels for all known paths. Clients cannot create new labels, and counting a request does not allocate.

use std::borrow::Cow;

use axum::http::StatusCode;
use tonic::Code;

use crate::routes;

/// Looks features up.
pub const LOOKUP: &str = "/lineate.v1.Online/GetFeatures";
/// Writes rows in batches.
pub const PUSH: &str = "/lineate.v1.Store/Push";
/// The label of lookups with Redis clients. Those that are answered together count as one request.
pub const RESP: &str = "resp";

/// The names of all Flight actions, in order.
pub const FLIGHT_ACTIONS: &[&str] = &[
    "CancelFlightInfo",
    "CancelQuery",
    "ClosePreparedStatement",
    "CloseSession",
    "CreatePreparedStatement",
    "SetSessionOptions",
    "create_dataset",
];

/// The label for a path.
pub fn known(path: &str, grpc: bool) -> &'static str {
    routes::of(path, grpc).label()
}

/// The label for a gRPC code.
pub const fn grpc_code(code: Code) -> &'static str {
    match code {
        Code::Ok => "Ok",
        Code::Cancelled => "Cancelled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

/// The label for an HTTP status.
pub fn http_code(status: StatusCode) -> Cow<'static, str> {
    match status {
        StatusCode::OK => Cow::Borrowed("200"),
        StatusCode::NOT_FOUND => Cow::Borrowed("404"),
        other => Cow::Owned(other.as_str().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_has_its_word_and_nothing_else_has_one() {
        assert_eq!(routes::FLIGHT_ACTIONS.iter().map(|route| route.path).collect::<Vec<_>>(), FLIGHT_ACTIONS);
        assert_eq!(known("/feast/shop/push", false), "/feast/");
        assert_eq!(known("/lineate.v1.Online/GetFeatures", true), "/lineate.v1.Online/GetFeatures");
        assert_eq!(known("/health", false), "/health");
        assert_eq!(known("/ledger/tile/0/000", false), "/ledger/tile/");
        assert_eq!(known("/api/2.0/mlflow/runs/get", false), "/api/2.0/mlflow/");
        for (path, grpc) in [("/lineate.v1.Online/Made", true), ("/health", true), ("/x", false), ("", true)]
        {
            assert_eq!(known(path, grpc), "unknown", "{path}");
        }
    }

    #[test]
    fn codes_have_the_words_they_always_had() {
        for number in 0..=16 {
            let code = Code::from_i32(number);
            assert_eq!(grpc_code(code), format!("{code:?}"));
        }
        for status in [200, 404, 503] {
            let status = StatusCode::from_u16(status).expect("a status");
            assert_eq!(http_code(status), status.as_u16().to_string());
        }
    }
}
