//! The errors of operations, and of starting a server. `lineate-server` exports them as its own.

use std::{io, net::SocketAddr, time::Duration};

use lineate_node::Error as NodeError;
use lineate_proto::{
    MISSING_NODES, status,
    v1::{ErrorDetail, error_detail::Remedy},
};
use lineate_state::Refusal;
use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind, Phrase, Problem, limits};

use crate::ListenAddress;

/// A server cannot start, or a request cannot be answered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Other machines could reach the address, and there is no TLS.
    #[error(
        "{0} is reachable from other machines, and without TLS anyone between could read and write; listen on 127.0.0.1, \
         use TLS (--tls-cert and --tls-key), or say --insecure"
    )]
    Exposed(SocketAddr),
    /// The server cannot listen on the address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: ListenAddress,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The files for TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] lineate_tls::Error),
    /// The head of the ledger cannot be signed.
    #[error(transparent)]
    Evidence(#[from] lineate_evidence::Error),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A lookup has a column that its service does not need.
    #[error("`{column}` is not a key of this service, which needs {needed}{hint}")]
    NotAKey {
        /// The column.
        column: String,
        /// "did you mean" with the nearest column that the service needs, or empty.
        hint: String,
        /// All columns that it needs.
        needed: String,
        /// One of them that the lookup lacks.
        missing: Option<(ErrorCode, String)>,
    },
    /// There was no answer before the deadline of the request.
    #[error("the request was not answered within {waited:?}; if it was a change, it may still take effect")]
    TimedOut {
        /// The time that the request had.
        waited: Duration,
    },
    /// An answer was silent for too long.
    #[error("the server had nothing to send for a day, and ended its answer; repeat the request")]
    Silent,
    /// The caller sent no credentials, or unknown ones.
    #[error("{0}")]
    Unauthenticated(Phrase),
    /// The caller lacks a role.
    #[error("{0}")]
    Forbidden(Phrase),
    /// The path of a request is not in the table of routes.
    #[error("there is no such method; /openapi.json lists them")]
    NoRoute,
    /// The request was checked against callers that are outdated, or may be. A retry is checked anew.
    #[error("{0}")]
    OutdatedCallers(String),
    /// A limit was reached.
    #[error("{0}")]
    Busy(String),
    /// The answer to a lookup does not fit into a message.
    #[error(
        "the answer is too large for one message of {} bytes; use `GetFeaturesInPieces`, or split the lookup",
        limits::MESSAGE_BYTES
    )]
    AnswerTooLarge,
    /// The server is under sustained overload.
    #[error("the server has more lookups than it can answer; retry in a moment, or ask another node")]
    Overloaded,
    /// The server is shutting down and rejects new requests.
    #[error("the server is stopping; retry when it is back, or on another server")]
    Stopping,
    /// A message is invalid.
    #[error(transparent)]
    Message(#[from] lineate_proto::Error),
    /// The node rejected the request or failed.
    #[error(transparent)]
    Node(#[from] lineate_node::Error),
    /// A training set cannot be created, read or verified.
    #[error(transparent)]
    Training(#[from] lineate_training::Error),
    /// Rows cannot be decoded or encoded.
    #[error(transparent)]
    Segment(#[from] lineate_segment::Error),
    /// The ledger returned an error.
    #[error(transparent)]
    Ledger(#[from] lineate_ledger::Error),
    /// The catalog returned an error.
    #[error(transparent)]
    State(#[from] lineate_state::Error),
    /// The store failed and must not be used any more.
    #[error("the store stopped: {0}")]
    Stopped(String),
    /// A version of a model does not pass the gate of an alias.
    #[error("{0}")]
    Gate(Phrase),
    /// A source has not caught up in the time that the caller waits.
    #[error("{0}")]
    SourceBehind(Phrase),
}

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Exposed(_) | Self::Invalid(_) | Self::NotAKey { .. } => ErrorKind::Invalid,
            Self::Listen { source, .. } => match source.kind() {
                io::ErrorKind::AddrInUse | io::ErrorKind::AlreadyExists => ErrorKind::AlreadyExists,
                io::ErrorKind::InvalidInput => ErrorKind::Invalid,
                io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
                _ => ErrorKind::Unavailable,
            },
            Self::Tls(error) => error.kind(),
            Self::Evidence(error) => error.kind(),
            Self::Unauthenticated(_) => ErrorKind::Unauthenticated,
            Self::Forbidden(_) => ErrorKind::PermissionDenied,
            Self::NoRoute => ErrorKind::NotFound,
            Self::Gate(_) => ErrorKind::Conflict,
            Self::Busy(_) | Self::AnswerTooLarge => ErrorKind::ResourceExhausted,
            Self::Overloaded
            | Self::Stopping
            | Self::Silent
            | Self::TimedOut { .. }
            | Self::SourceBehind(_)
            | Self::OutdatedCallers(_) => ErrorKind::Unavailable,
            Self::Message(error) => error.kind(),
            Self::Node(error) => error.kind(),
            Self::Training(error) => error.kind(),
            Self::Segment(error) => error.kind(),
            Self::Ledger(error) => error.kind(),
            Self::State(error) => error.kind(),
            Self::Stopped(_) => ErrorKind::Corrupt,
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        match self {
            Self::NotAKey { missing: Some((code, column)), .. } => {
                Some(ErrorReason { code: *code, column: Some(column), expected: None })
            }
            Self::NotAKey { column, missing: None, .. } => {
                Some(ErrorReason { code: ErrorCode::UnknownColumn, column: Some(column), expected: None })
            }
            Self::TimedOut { .. } | Self::SourceBehind(_) => Some(ErrorCode::TimedOut.into()),
            Self::AnswerTooLarge => Some(ErrorCode::TooLarge.into()),
            Self::Gate(_) => Some(ErrorCode::Gate.into()),
            Self::Node(error) => error.reason(),
            Self::Training(error) => error.reason(),
            Self::Segment(error) => error.reason(),
            _ => None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::Gate(why) | Self::SourceBehind(why) | Self::Unauthenticated(why) | Self::Forbidden(why) => {
                why.actions().to_vec()
            }
            Self::Node(error) => error.actions(),
            Self::Training(error) => error.actions(),
            Self::Segment(error) => error.actions(),
            Self::Ledger(error) => error.actions(),
            Self::State(error) => error.actions(),
            _ => Vec::new(),
        }
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::Node(problem.into())
    }
}

/// How long a client should wait before it repeats a lookup that was refused. By then, some of the others are answered.
const OVERLOAD_PAUSE_US: u64 = 5_000;

/// The key in the details of an error that says that a limit was exceeded, and that waiting does not help.
pub(crate) const FINAL: &str = "final";

impl Error {
    /// The error as clients get it.
    pub(crate) fn detail(&self) -> ErrorDetail {
        let retry_after_us = matches!(self, Self::Overloaded).then_some(OVERLOAD_PAUSE_US);
        let mut detail = ErrorDetail { remedy: self.remedy().into(), retry_after_us, ..status::detail(self) };
        if let Some(missing) = self.of_node().and_then(NodeError::missing_nodes) {
            let nodes: Vec<String> = missing.iter().map(|peer| peer.node().to_string()).collect();
            detail.details.insert(MISSING_NODES.to_owned(), nodes.join(", "));
        }
        if self.exceeds_fixed_limit() {
            detail.details.insert(FINAL.to_owned(), "true".to_owned());
        }
        detail
    }

    /// Whether the request itself is too large. Other errors of this kind pass: the server is busy, or its disk is full.
    fn exceeds_fixed_limit(&self) -> bool {
        let is_about_request = match (self, self.of_node()) {
            (Self::Segment(error), _) | (_, Some(NodeError::Segment(error))) => {
                matches!(error, lineate_segment::Error::LimitExceeded { .. })
            }
            (Self::Ledger(error), _) | (_, Some(NodeError::Ledger(error))) => {
                matches!(error, lineate_ledger::Error::TooLarge { .. } | lineate_ledger::Error::GraphFull)
            }
            (Self::State(error), _) | (_, Some(NodeError::State(error))) => {
                matches!(error, lineate_state::Error::ResourceExhausted(_))
            }
            (_, of_node) => matches!(
                of_node,
                Some(
                    NodeError::Query { .. }
                        | NodeError::TooManyEntities { .. }
                        | NodeError::LookupTooLarge { .. }
                        | NodeError::MapsTooLarge(_)
                        | NodeError::Refused(Refusal::Other { .. })
                )
            ),
        };
        is_about_request && self.kind() == ErrorKind::ResourceExhausted
    }

    /// The error of the node, if it is one.
    fn of_node(&self) -> Option<&NodeError> {
        match self {
            Self::Node(error) | Self::Training(lineate_training::Error::Node(error)) => Some(error),
            _ => None,
        }
    }

    /// What the client must do before it retries the request.
    fn remedy(&self) -> Remedy {
        match self.of_node() {
            Some(NodeError::NoUpload { .. }) => Remedy::Upload,
            Some(NodeError::Refused(Refusal::SequenceGap { .. })) => Remedy::NewEpoch,
            Some(NodeError::Refused(
                Refusal::UnknownSession { .. } | Refusal::NotSessionOwner { .. } | Refusal::WrongEpoch { .. },
            )) => Remedy::NewSession,
            _ => Remedy::Unspecified,
        }
    }
}

impl From<Error> for tonic::Status {
    fn from(error: Error) -> Self {
        if error.kind() == ErrorKind::NotLeader {
            // Every node answers, so clients need not know which one leads. They repeat the request.
            let detail = status::detail(&error);
            return status::from_detail(ErrorDetail {
                kind: ErrorKind::Unavailable.as_str().to_owned(),
                ..detail
            });
        }
        match error.kind() {
            ErrorKind::Internal | ErrorKind::Corrupt => {
                tracing::error!(kind = %error.kind(), %error, "request failed");
            }
            kind => tracing::debug!(%kind, %error, "request rejected"),
        }
        status::from_detail(error.detail())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_that_lacks_the_memory_of_others_can_be_repeated() {
        let is_final = |error: NodeError| Error::Node(error).detail().details.contains_key(FINAL);
        assert!(!is_final(Problem::busy("the query needs more memory while other queries run").into()));
        let why = "the query was stopped after 60 s".to_owned();
        assert!(is_final(NodeError::Query { kind: ErrorKind::ResourceExhausted, why }));
    }
}
