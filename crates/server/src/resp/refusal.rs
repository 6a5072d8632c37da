//! Errors, as clients of this protocol expect them.

use std::borrow::Cow;

use lineate_proto::status;
use lineate_service::{Error, methods};
use lineate_types::ErrorKind;

use super::reply::error;

/// Why a command has no answer.
#[derive(Debug)]
pub(super) struct Refusal {
    /// The error code, on which clients dispatch.
    code: &'static str,
    kind: ErrorKind,
    message: String,
}

impl Refusal {
    /// An error with a code of its own.
    pub(super) fn new(code: &'static str, kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { code, kind, message: message.into() }
    }

    /// The command is wrong.
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Error::Invalid(message.into()).into()
    }

    /// Its label in the metrics.
    pub(super) fn label(&self) -> Cow<'static, str> {
        methods::grpc_code(status::code(self.kind)).into()
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        error(out, self.code, &self.message);
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        // This also logs errors of the server, and limits the length of the message.
        let detail = status::to_detail(&tonic::Status::from(error));
        let kind = status::kind_of_detail(&detail);
        let code = match kind {
            ErrorKind::Unavailable | ErrorKind::NotLeader | ErrorKind::ResourceExhausted => "TRYAGAIN",
            ErrorKind::Unauthenticated => "NOAUTH",
            ErrorKind::PermissionDenied => "NOPERM",
            _ => "ERR",
        };
        Self { code, kind, message: detail.message }
    }
}
