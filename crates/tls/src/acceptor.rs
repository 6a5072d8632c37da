//! The server side of TLS connections.

use std::{path::PathBuf, sync::Arc};

use rustls::{ServerConfig, server::WebPkiClientVerifier};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{
    Error, Expiry, HANDSHAKE, Identity, Names, Result, VERSIONS, expiry::expiries, files, protocols,
    provider, reloaded::Reloaded,
};

/// The answer to a client that does not use TLS. Programs that speak HTTP show it.
const PLAIN_TEXT: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    this port takes TLS only: use https, or --tls-ca with the authority of the server\n";
/// Bytes of a request in plain text that are read. If some were left, the client might not get the answer.
const PLAIN_TEXT_BYTES: u64 = 64 * 1024;

/// Whether clients present a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientCertificates {
    /// They are not asked for one.
    None,
    /// They can present one that was signed by an authority in this file.
    Optional(PathBuf),
    /// They must present one that was signed by an authority in this file.
    Required(PathBuf),
}

/// Accepts TLS connections. Clones share the settings.
#[derive(Clone)]
pub struct Acceptor {
    settings: Arc<Reloaded<Settings>>,
}

struct Settings {
    acceptor: TlsAcceptor,
    /// Those in the certificate of the server.
    names: Arc<Names>,
    expiries: Vec<Expiry>,
}

/// A connection that was accepted.
pub struct Accepted {
    /// The connection.
    pub stream: TlsStream<TcpStream>,
    /// The names in the client's certificate, if it presented one.
    pub names: Option<Names>,
}

impl Acceptor {
    /// Reads the files.
    ///
    /// # Errors
    /// One of them cannot be read or used.
    pub fn new(identity: Identity, clients: ClientCertificates) -> Result<Self> {
        let mut files = identity.files().to_vec();
        let authority = match &clients {
            ClientCertificates::Optional(file) | ClientCertificates::Required(file) => Some(file.clone()),
            ClientCertificates::None => None,
        };
        files.extend(authority.clone());
        let make = move || {
            let acceptor = TlsAcceptor::from(Arc::new(config(&identity, &clients)?));
            let expiries = expiries(&identity, authority.as_deref())?;
            Ok(Settings { acceptor, names: Arc::new(identity.names()?), expiries })
        };
        Ok(Self { settings: Reloaded::new(files, make)? })
    }

    /// The names in the certificate that the server presents now.
    pub async fn names(&self) -> Arc<Names> {
        self.settings.current().await.names.clone()
    }

    /// When the certificate that the server presents now expires, and that of its authority. May read the files, so it blocks.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.settings.current_blocking().expiries.clone()
    }

    /// Does the handshake. Has no timeout of its own.
    ///
    /// # Errors
    /// The client does not use TLS, does not present a required certificate, or rejects the server's certificate.
    pub async fn accept(&self, mut stream: TcpStream) -> Result<Accepted> {
        let mut first = [0; 1];
        stream.peek(&mut first).await.map_err(Error::Broken)?;
        if first != [HANDSHAKE] {
            refuse_plain_text(&mut stream).await.map_err(Error::Broken)?;
            return Err(Error::PlainText);
        }
        let settings = self.settings.current().await;
        let stream = settings.acceptor.accept(stream).await.map_err(Error::of_handshake)?;
        let (_, session) = stream.get_ref();
        let names = session.peer_certificates().and_then(|chain| chain.first()).map(Names::of);
        Ok(Accepted { stream, names })
    }
}

async fn refuse_plain_text(stream: &mut TcpStream) -> std::io::Result<()> {
    stream.write_all(PLAIN_TEXT).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(PLAIN_TEXT_BYTES), &mut tokio::io::sink()).await.map(drop)
}

fn config(identity: &Identity, clients: &ClientCertificates) -> Result<ServerConfig> {
    let unusable = |cause: &dyn std::error::Error| Error::Refused(format!("TLS cannot be used: {cause}"));
    let verifier = |authority: &PathBuf| {
        let authorities = Arc::new(files::authorities(authority)?);
        Ok::<_, Error>(WebPkiClientVerifier::builder_with_provider(authorities, provider()))
    };
    let verifier = match clients {
        ClientCertificates::None => Ok(WebPkiClientVerifier::no_client_auth()),
        ClientCertificates::Optional(authority) => verifier(authority)?.allow_unauthenticated().build(),
        ClientCertificates::Required(authority) => verifier(authority)?.build(),
    };
    let verifier = verifier.map_err(|cause| unusable(&cause))?;
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(VERSIONS);
    let (certificates, key) = identity.read()?;
    let mut config = builder
        .map_err(|cause| unusable(&cause))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates, key)
        .map_err(|cause| identity.mismatch(&cause))?;
    config.alpn_protocols = protocols();
    // Connections are long-lived. Without session tickets, each one verifies the certificate of its client.
    config.send_tls13_tickets = 0;
    Ok(config)
}
