//! TLS between clients and servers, and between the nodes of a cluster.
//!
//! - [`Acceptor`] and [`Connector`] are the two ends of a connection. Their certificates, keys and authorities are PEM files, which are
//!   read again when they change.
//! - [`Names`] are those in the verified certificate of the other end. The TLS of tonic does not provide them.
//! - [`Authority`] signs certificates, for clusters that have no authority of their own.
//! - [`system_authorities`] are those that the clients of other systems trust, such as object stores and identity providers.
//!
//! Invariants:
//! - only TLS 1.3 is spoken, with the algorithms of `aws-lc-rs`;
//! - both ends verify a certificate against the authority in the settings, never against those of the operating system;
//! - if a changed file cannot be used, the previous settings stay in use.
//!
//! Deliberately absent: what the owner of a name may do (see `lineate-service`).

mod acceptor;
mod authority;
mod connector;
mod error;
mod expiry;
mod fields;
mod files;
mod names;
mod reloaded;
mod system;

use std::sync::Arc;

use rustls::{
    SupportedProtocolVersion,
    crypto::{CryptoProvider, aws_lc_rs},
    version::TLS13,
};

pub use acceptor::{Accepted, Acceptor, ClientCertificates};
pub use authority::{Authority, Issued};
pub use connector::{Connector, speaks_tls};
pub use error::{Error, Result};
pub use expiry::Expiry;
pub use files::Identity;
pub use names::Names;
pub use system::system_authorities;
pub use tokio_rustls::{client::TlsStream as ClientStream, server::TlsStream as ServerStream};

/// The protocols above TLS, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The only version. Another package of the program enables earlier ones for its own connections.
static VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];

/// The first byte of a TLS connection.
const HANDSHAKE: u8 = 22;
/// The first byte of an answer that refuses a TLS connection.
const ALERT: u8 = 21;

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn protocols() -> Vec<Vec<u8>> {
    PROTOCOLS.map(<[u8]>::to_vec).into()
}
