//! Connects to another node, over TLS if the nodes have certificates.

use hyper_util::rt::TokioIo;
use lineate_tls::Connector;
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::Service;

/// Connects to one other node.
#[derive(Clone)]
pub(in crate::cluster) struct Dial {
    pub(in crate::cluster) endpoint: Endpoint,
    /// With the name that the certificate of the node must have. None connects in plain text.
    pub(in crate::cluster) tls: Option<(Connector, String)>,
}

impl Dial {
    /// A channel that connects when it is used.
    pub(in crate::cluster) fn connect_lazily(&self) -> Channel {
        match &self.tls {
            None => self.endpoint.connect_lazy(),
            Some((tls, name)) => {
                self.endpoint.connect_with_connector_lazy(over_tls(tls.clone(), name.clone()))
            }
        }
    }

    /// # Errors
    /// The node cannot be reached, or does not present its own certificate.
    pub(in crate::cluster) async fn connect(&self) -> Result<Channel, Error> {
        match &self.tls {
            None => self.endpoint.connect().await,
            Some((tls, name)) => {
                self.endpoint.connect_with_connector(over_tls(tls.clone(), name.clone())).await
            }
        }
    }
}

fn over_tls(
    tls: Connector,
    name: String,
) -> impl Service<Uri, Response = TokioIo<Stream>, Error = lineate_tls::Error, Future: Send> + Send + 'static
{
    tower::service_fn(move |node: Uri| {
        let (tls, name) = (tls.clone(), name.clone());
        async move {
            let (host, port) = (node.host().unwrap_or_default(), node.port_u16().unwrap_or_default());
            tls.connect(host, port, &name).await.map(TokioIo::new)
        }
    })
}

type Stream = lineate_tls::ClientStream<tokio::net::TcpStream>;
