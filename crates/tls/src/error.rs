//! Why there is no TLS connection.

use std::{io, path::PathBuf};

use lineate_types::{ErrorKind, HasKind};
use rustls::{CertificateError, Error as TlsError};

/// The result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A file cannot be used, or a connection cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file has the wrong content.
    #[error("{}: {why}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// A certificate cannot be made.
    #[error("cannot make a certificate: {0}")]
    Issue(String),
    /// The other end does not speak TLS.
    #[error("the other end does not use TLS")]
    PlainText,
    /// One end does not accept the other.
    #[error("{0}")]
    Refused(String),
    /// The connection cannot be made, or broke during the handshake.
    #[error("no TLS connection: {0}")]
    Broken(#[source] io::Error),
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::File { source, .. } => match source.kind() {
                io::ErrorKind::NotFound => ErrorKind::NotFound,
                io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
                _ => ErrorKind::Invalid,
            },
            Self::Content { .. } | Self::Issue(_) | Self::PlainText => ErrorKind::Invalid,
            Self::Refused(_) => ErrorKind::Unauthenticated,
            Self::Broken(_) => ErrorKind::Unavailable,
        }
    }
}

impl Error {
    /// The error of a handshake.
    pub(crate) fn of_handshake(cause: io::Error) -> Self {
        let tls = cause.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>());
        let Some(tls) = tls else { return Self::Broken(cause) };
        match tls {
            TlsError::InvalidMessage(_) => Self::PlainText,
            TlsError::InvalidCertificate(error) => Self::Refused(unverified(error)),
            TlsError::NoCertificatesPresented => {
                Self::Refused("the other end shows no certificate".to_owned())
            }
            TlsError::AlertReceived(alert) => {
                Self::Refused(format!("the other end refuses the connection ({alert:?})"))
            }
            other => Self::Refused(format!("the TLS handshake failed: {other}")),
        }
    }
}

/// Why a certificate cannot be verified.
fn unverified(error: &CertificateError) -> String {
    use CertificateError::{
        BadSignature, Expired, ExpiredContext, NotValidForNameContext, NotValidYet, NotValidYetContext,
        UnknownIssuer,
    };
    match error {
        // The signature is wrong if two authorities have the same name.
        UnknownIssuer | BadSignature => {
            "its certificate was signed by an authority that is not trusted here".to_owned()
        }
        Expired | ExpiredContext { .. } => "its certificate has expired".to_owned(),
        NotValidYet | NotValidYetContext { .. } => {
            "its certificate is not valid yet; are the clocks of both ends right?".to_owned()
        }
        NotValidForNameContext { expected, presented } => {
            let presented: Vec<&str> = presented.iter().map(|name| bare(name)).collect();
            format!("its certificate is not for {}, only for {}", expected.to_str(), presented.join(", "))
        }
        other => format!("its certificate cannot be verified: {other}"),
    }
}

/// A name that `rustls` writes as `DnsName("node-1")`.
fn bare(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, name)| name.trim_end_matches(')').trim_matches('"'))
}
