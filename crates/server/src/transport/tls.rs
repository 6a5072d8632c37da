//! The TLS settings of a server.

use std::path::PathBuf;

use lineate_service::{Error, Result, access::node_name};
use lineate_tls::{Acceptor, ClientCertificates, Connector, Identity};

/// The files for TLS, in PEM. They are read again when they change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsOptions {
    /// The certificate of the server.
    pub identity: Identity,
    /// The authority that signs the certificates of clients, if they can show one, and those of the nodes of a cluster.
    pub authority: Option<PathBuf>,
}

impl TlsOptions {
    /// For the port that clients use.
    ///
    /// # Errors
    /// A file cannot be read or used.
    pub(crate) fn for_clients(&self) -> Result<Acceptor> {
        let clients = self.authority.clone().map_or(ClientCertificates::None, ClientCertificates::Optional);
        Ok(Acceptor::new(self.identity.clone(), clients)?)
    }

    /// For the connections between the nodes of a cluster, of which this is one.
    ///
    /// # Errors
    /// There is no authority, the certificate is not that of this node, or a file cannot be used.
    pub(crate) fn between_nodes(&self, node: u16) -> Result<NodeTls> {
        let authority = self.authority.clone().ok_or_else(|| {
            Error::Invalid(
                "TLS in a cluster needs --tls-ca: the authority that signed the certificates of its nodes"
                    .into(),
            )
        })?;
        let (names, name) = (self.identity.names()?, node_name(node));
        if !names.include(&name) {
            return Err(Error::Invalid(format!(
                "the certificate {} is for {}, and that of this node has to be for {name}; `lineate cluster certificates` \
                 makes one",
                self.identity.certificate.display(),
                names.dns().join(", ")
            )));
        }
        Ok(NodeTls {
            acceptor: Acceptor::new(self.identity.clone(), ClientCertificates::Required(authority.clone()))?,
            connector: Connector::new(authority, Some(self.identity.clone()))?,
        })
    }
}

/// The ends of connections between nodes. Both present a certificate.
#[derive(Clone)]
pub(crate) struct NodeTls {
    pub(crate) acceptor: Acceptor,
    pub(crate) connector: Connector,
}
