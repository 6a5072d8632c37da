//! The errors of the client.

use std::{io, path::PathBuf, time::Duration};

use lineate_proto::{status, v1::ErrorDetail};
use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind, limits};
use tonic::TimeoutExpired;

/// A request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node returned an error.
    #[error("{}", .0.message)]
    Refused(Box<ErrorDetail>),
    /// No server answers at the address.
    #[error("no lineate server answers at {address}")]
    Unreachable {
        /// The address.
        address: String,
        /// The cause.
        #[source]
        source: tonic::transport::Error,
    },
    /// Something accepts connections there and does not answer.
    #[error("{address} accepts connections, but did not answer within {} seconds", waited.as_secs())]
    Silent {
        /// The address.
        address: String,
        /// How long the client waited.
        waited: Duration,
    },
    /// Another program listens there.
    #[error("{address} is not a lineate server: what listens there does not speak HTTP/2")]
    Foreign {
        /// The address.
        address: String,
    },
    /// The connection was lost. The request may or may not have taken effect.
    #[error("the connection to the server was lost: {why}")]
    Lost {
        /// Why.
        why: String,
    },
    /// There was no answer in time. If the request was a change, it may still take effect.
    #[error("there was no answer within {waited:.1?}; if the request was a change, it may still take effect")]
    TimedOut {
        /// How long the client waited.
        waited: Duration,
    },
    /// The other nodes of a cluster do not reach a node that the client waits for.
    #[error("node {node} is in the cluster, but not reached: {problem}")]
    NodeNotReached {
        /// The node.
        node: u16,
        /// Why not.
        problem: String,
    },
    /// The server and the client do not agree on TLS, or one does not accept the certificate of the other.
    #[error("no connection to {address}: {why}")]
    Tls {
        /// The address.
        address: String,
        /// Why not.
        why: String,
    },
    /// A file for TLS cannot be used.
    #[error(transparent)]
    TlsFile(#[from] lineate_tls::Error),
    /// A text is not a token.
    #[error("this is not a token: it is empty, or has spaces")]
    Token,
    /// The address is invalid.
    #[error(
        "`{address}` is not an address; write HOST:PORT, such as {} or [::1]:7401, or unix:PATH",
        crate::DEFAULT_ADDRESS
    )]
    Address {
        /// The given text.
        address: String,
    },
    /// A local file cannot be read.
    #[error("cannot read {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A path that is to be read as a whole is not a file.
    #[error("{} is {what}; expected a file", path.display())]
    NotAFile {
        /// The path.
        path: PathBuf,
        /// What it is.
        what: &'static str,
    },
    /// A file has to be uploaded again, but its content has changed.
    #[error("cannot upload `{name}` again: it has changed, or it can only be read once")]
    OtherFile {
        /// The file.
        name: String,
    },
    /// A load has more files than a server takes.
    #[error(
        "too many files: {files}, but the limit for one load is {}; load them in parts",
        limits::LOAD_FILES
    )]
    TooManyFiles {
        /// Their number.
        files: usize,
    },
    /// The rows to push cannot be read.
    #[error("cannot read the rows to push")]
    Rows(#[source] io::Error),
    /// The entities of a batch cannot be read.
    #[error("cannot read the entities")]
    Entities(#[source] io::Error),
    /// The operating system returned no random bytes.
    #[error("the operating system returned no random bytes: {0}")]
    Random(String),
    /// The node's response is invalid.
    #[error("invalid response from the server: {0}")]
    Answer(String),
}

impl Error {
    /// The details in the form that nodes use, so that local and remote errors look the same.
    pub fn detail(&self) -> ErrorDetail {
        match self {
            Self::Refused(detail) => (**detail).clone(),
            other => status::detail(other),
        }
    }

    /// An [`Error::Lost`].
    pub(crate) fn lost(why: impl ToString) -> Self {
        Self::Lost { why: why.to_string() }
    }

    pub(crate) fn answer(why: impl ToString) -> Self {
        Self::Answer(why.to_string())
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused(detail) => status::kind_of_detail(detail),
            Self::Unreachable { .. }
            | Self::Silent { .. }
            | Self::Lost { .. }
            | Self::TimedOut { .. }
            | Self::NodeNotReached { .. } => ErrorKind::Unavailable,
            Self::Address { .. }
            | Self::Foreign { .. }
            | Self::Token
            | Self::NotAFile { .. }
            | Self::Tls { .. } => ErrorKind::Invalid,
            Self::TlsFile(error) => error.kind(),
            Self::OtherFile { .. } => ErrorKind::Conflict,
            Self::TooManyFiles { .. } => ErrorKind::ResourceExhausted,
            Self::File { source, .. } | Self::Rows(source) | Self::Entities(source) => match source.kind() {
                io::ErrorKind::NotFound => ErrorKind::NotFound,
                io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
                _ => ErrorKind::Invalid,
            },
            Self::Random(_) | Self::Answer(_) => ErrorKind::Internal,
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        match self {
            Self::Refused(detail) => status::reason(detail),
            Self::TimedOut { .. } => Some(ErrorCode::TimedOut.into()),
            _ => None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::Refused(detail) => {
                lineate_proto::phrase(&detail.message, &detail.actions).actions().to_vec()
            }
            _ => Vec::new(),
        }
    }
}

impl From<tonic::Status> for Error {
    fn from(refusal: tonic::Status) -> Self {
        // A status with a source was created by this client: the transport failed, and the code varies.
        if let Some(cause) = std::error::Error::source(&refusal).map(root) {
            // The retries fill in how long the request waited.
            let is_late = cause.is::<TimeoutExpired>();
            return if is_late { Self::TimedOut { waited: Duration::ZERO } } else { Self::lost(cause) };
        }
        let mut detail = status::to_detail(&refusal);
        if refusal.code() == tonic::Code::Unimplemented && detail.message.is_empty() {
            detail.message =
                "the server does not know this request; check that it is a server of Lineate".to_owned();
        }
        Self::Refused(Box::new(detail))
    }
}

impl From<lineate_proto::Error> for Error {
    fn from(error: lineate_proto::Error) -> Self {
        Self::answer(error)
    }
}

/// The innermost cause, which best describes a transport error.
pub(crate) fn root<'a>(
    mut error: &'a (dyn std::error::Error + 'static),
) -> &'a (dyn std::error::Error + 'static) {
    while let Some(cause) = error.source() {
        error = cause;
    }
    error
}
