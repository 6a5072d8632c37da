//! Why a command failed, and with which exit code.

use std::{io, path::PathBuf};

use lineate_client::v1::ErrorDetail;
use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind};

use crate::command::{INTERRUPTED, Written};

/// A command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The command line is inconsistent, or names something that cannot be used.
    #[error("{0}")]
    Usage(String),
    /// A path does not stand for files with rows.
    #[error("{0}")]
    Input(String),
    /// A cluster, or a node of it, does not work as it should.
    #[error("{0}")]
    Cluster(String),
    /// The node rejected the request, or cannot be reached.
    #[error(transparent)]
    Client(#[from] lineate_client::Error),
    /// A push failed; rows that were written before stay.
    #[error("{source}; {written}")]
    Push {
        /// What was written.
        written: Box<Written>,
        /// Why it failed.
        #[source]
        source: lineate_client::Error,
    },
    /// A push was interrupted; rows that were written before stay.
    #[error("interrupted; {written}, and possibly some rows that were sent but not acknowledged")]
    Interrupted {
        /// What was written.
        written: Box<Written>,
    },
    /// Another command was interrupted.
    #[error("interrupted{at}; {outcome}")]
    Abandoned {
        /// How far it got: ` while reading, at 43 %`; empty if that is not known.
        at: String,
        /// What effects it had.
        outcome: &'static str,
    },
    /// The store in this process cannot be opened or served.
    #[error(transparent)]
    Server(#[from] lineate_server::Error),
    /// A certificate cannot be made.
    #[error(transparent)]
    Certificate(#[from] lineate_tls::Error),
    /// The directory of a store cannot be looked at.
    #[error(transparent)]
    Storage(#[from] lineate_storage::Error),
    /// A local file cannot be read or written.
    #[error("cannot {action} {}", path.display())]
    File {
        /// `read` or `write`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// A file is not replaced unless that is asked for.
    #[error("{} exists; name another file, or add --force to replace it", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A write-protected file is never replaced.
    #[error("{} is write-protected; name another file, or make it writable first (`chmod u+w`)", path.display())]
    WriteProtected {
        /// The file.
        path: PathBuf,
    },
    /// A key that signs checkpoints cannot be made.
    #[error(transparent)]
    Evidence(#[from] lineate_evidence::Error),
    /// The checker of a certificate would reject it, so it is not written.
    #[error("{dataset} cannot be certified: {why}")]
    Uncertifiable {
        /// The training set.
        dataset: String,
        /// Why not.
        why: String,
    },
    /// A backup cannot be made, read or restored.
    #[error(transparent)]
    Backup(#[from] lineate_backup::Error),
    /// A store cannot be upgraded.
    #[error(transparent)]
    Upgrade(#[from] lineate_upgrade::Error),
    /// A Delta table cannot be read or written.
    #[error(transparent)]
    Delta(#[from] lineate_delta::Error),
    /// Local data cannot be read.
    #[error(transparent)]
    Data(Box<lineate_intake::Error>),
    /// Rows cannot be written in the form asked for.
    #[error("cannot write {}: {why}", path.display())]
    Rows {
        /// The file.
        path: PathBuf,
        /// Why not.
        why: String,
    },
    /// A node returned a record that does not match its id, or that this release cannot read.
    #[error("record {id} cannot be shown: {why}")]
    Record {
        /// The requested id.
        id: String,
        /// Why not.
        why: String,
    },
    /// Standard output is closed or full.
    #[error("cannot write to standard output")]
    Output(#[from] io::Error),
}

impl From<lineate_intake::Error> for Error {
    fn from(cause: lineate_intake::Error) -> Self {
        Self::Data(Box::new(cause))
    }
}

impl Error {
    /// 2 for an invalid command line or configuration, 130 for an interrupt, 1 for everything else.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_)
            | Self::Client(lineate_client::Error::Address { .. } | lineate_client::Error::Token)
            | Self::Server(lineate_server::Error::Exposed(_)) => 2,
            Self::Interrupted { .. } | Self::Abandoned { .. } => INTERRUPTED,
            _ => 1,
        }
    }

    /// Whether the reader closed standard output, as `| head` does. This is not a failure.
    pub(crate) fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output(cause) if cause.kind() == io::ErrorKind::BrokenPipe)
    }

    /// The error in the form that nodes use.
    pub(crate) fn detail(&self) -> ErrorDetail {
        match self {
            Self::Client(error) => error.detail(),
            Self::Push { written, source } => {
                let mut detail = source.detail();
                if written.lines > 0 || written.rows > 0 || refuses_a_line(source) {
                    detail.message = format!("{}; {written}", detail.message);
                }
                detail.details.extend(written.figures());
                detail
            }
            Self::Interrupted { written } => {
                let mut detail = lineate_proto::status::detail(self);
                detail.details.extend(written.figures());
                detail
            }
            other => lineate_proto::status::detail(other),
        }
    }

    /// What to do about it, if the command line knows more than the node.
    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::Push { written, source } => written.hint(refuses_a_line(source)),
            Self::Interrupted { written } => written.hint(false),
            Self::Client(lineate_client::Error::Unreachable { .. }) => Some(
                "start a server with `lineate serve --data-dir DIR`, choose another one with --addr, or use \
                 --data-dir DIR without a server"
                    .to_owned(),
            ),
            Self::Client(lineate_client::Error::Tls { why, .. }) if why.to_lowercase().contains("expired") => Some(
                "renew the certificates with `lineate cluster certificates --renew`, and replace the files; servers need no restart"
                    .to_owned(),
            ),
            Self::Client(lineate_client::Error::Refused(detail))
                if detail.details.contains_key(lineate_proto::MISSING_NODES) =>
            {
                Some("`lineate cluster status` says what is wrong with each node, and what to do".to_owned())
            }
            Self::Client(lineate_client::Error::Tls { .. }) => Some(
                "--tls-ca FILE turns TLS on, and names the authority that signed the server's certificate; without it, \
                 lineate connects in plain text"
                    .to_owned(),
            ),
            Self::Client(lineate_client::Error::Foreign { .. }) => Some(
                "lineate serves clients at port 7401, unless `lineate serve --listen` names another address"
                    .to_owned(),
            ),
            Self::Client(lineate_client::Error::Lost { .. }) => Some(
                "the server has stopped, or a proxy cut the connection; before you repeat a change, see \
                 whether it took effect"
                    .to_owned(),
            ),
            Self::Client(lineate_client::Error::Silent { .. }) => Some(
                "the process that listens there is stopped or overloaded, or it is not a lineate server"
                    .to_owned(),
            ),
            other => {
                let reason = other.reason().filter(|reason| reason.code == ErrorCode::TimedOut);
                reason.map(|_| "`--timeout 10m` allows requests more time".to_owned())
            }
        }
    }
}

/// Whether a row was rejected. If so, neither its batch nor any later one was written.
fn refuses_a_line(error: &lineate_client::Error) -> bool {
    matches!(error, lineate_client::Error::Refused(_)) && error.kind() == ErrorKind::Invalid
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Usage(_) | Self::Input(_) | Self::Rows { .. } => ErrorKind::Invalid,
            Self::Exists { .. } => ErrorKind::AlreadyExists,
            Self::Uncertifiable { .. } => ErrorKind::NotFound,
            Self::WriteProtected { .. } => ErrorKind::PermissionDenied,
            Self::Record { .. } => ErrorKind::Corrupt,
            Self::Interrupted { .. } | Self::Abandoned { .. } | Self::Cluster(_) => ErrorKind::Unavailable,
            Self::Client(error) | Self::Push { source: error, .. } => error.kind(),
            Self::Server(error) => error.kind(),
            Self::Evidence(error) => error.kind(),
            Self::Backup(error) => error.kind(),
            Self::Upgrade(error) => error.kind(),
            Self::Delta(error) => error.kind(),
            Self::Certificate(error) => error.kind(),
            Self::Storage(error) => error.kind(),
            Self::Data(error) => error.kind(),
            Self::File { source, .. } | Self::Output(source) => match source.kind() {
                io::ErrorKind::InvalidData => ErrorKind::Invalid,
                io::ErrorKind::NotFound => ErrorKind::NotFound,
                io::ErrorKind::AlreadyExists => ErrorKind::AlreadyExists,
                io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
                io::ErrorKind::StorageFull => ErrorKind::ResourceExhausted,
                _ => ErrorKind::Internal,
            },
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        match self {
            Self::Client(error) | Self::Push { source: error, .. } => error.reason(),
            Self::Server(error) => error.reason(),
            Self::Storage(error) => error.reason(),
            Self::Data(error) => error.reason(),
            _ => None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::Client(error) | Self::Push { source: error, .. } => error.actions(),
            Self::Server(error) => error.actions(),
            Self::Storage(error) => error.actions(),
            Self::Data(error) => error.actions(),
            _ => Vec::new(),
        }
    }
}
