//! Where a request comes from.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue},
};
use lineate_node::AccessGrant;
use lineate_service::access::{Sender, is_node_name};
use lineate_tls::Names;
use lineate_types::PeerId;

use super::Stream;

/// What a node reports about the original sender when it forwards a request.
const CALLER: &str = "lineate-caller";
const LOCAL: &str = "lineate-local";
const ADDRESS: &str = "lineate-client-address";

/// What is known of the connection of a request. Part of the request's extensions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    /// Whether the other end is on this machine.
    pub(crate) is_local: bool,
    /// The names in its certificate, if it presented one.
    pub(crate) names: Option<Arc<Names>>,
    /// Its address, if the connection uses TCP.
    pub(crate) address: Option<IpAddr>,
}

impl Origin {
    /// The other end of a connection that has not presented a certificate yet.
    pub(crate) fn of(stream: &Stream, peer: Option<SocketAddr>) -> Self {
        let is_local = match stream {
            Stream::Unix(_) => true,
            Stream::Tcp(stream) => peer.is_some_and(|peer| {
                let peer = peer.ip().to_canonical();
                // If it was made to another address than loopback, that is also its source.
                let is_own = || stream.local_addr().is_ok_and(|here| here.ip().to_canonical() == peer);
                peer.is_loopback() || is_own()
            }),
        };
        Self { is_local, names: None, address: peer.map(|peer| peer.ip().to_canonical()) }
    }

    /// The client at this end.
    pub(crate) fn sender(&self) -> Sender {
        Sender { is_local: self.is_local, name: self.names.as_deref().and_then(name).map(str::to_owned) }
    }
}

/// Marks a request that another node passed on. It is not passed on again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Forwarded {
    /// The node that the client asked.
    pub(crate) from: PeerId,
}

/// The sender of a request.
pub(crate) fn sender_of(request: &Request) -> Sender {
    let (headers, extensions) = (request.headers(), request.extensions());
    if extensions.get::<Forwarded>().is_some() {
        let name = headers.get(CALLER).and_then(|name| name.to_str().ok()).map(str::to_owned);
        return Sender { is_local: headers.contains_key(LOCAL), name };
    }
    extensions.get::<Origin>().map(Origin::sender).unwrap_or_default()
}

/// The address of the client of a request, also if another node passed it on. It is only for the log.
pub(crate) fn address_of(request: &Request) -> Option<IpAddr> {
    match request.extensions().get::<Forwarded>() {
        Some(_) => request.headers().get(ADDRESS)?.to_str().ok()?.parse().ok(),
        None => request.extensions().get::<Origin>()?.address,
    }
}

/// Writes the address of a client into the headers for the next node, replacing anything that the client claimed.
pub(crate) fn write_address(address: Option<IpAddr>, headers: &mut HeaderMap) {
    headers.remove(ADDRESS);
    if let Some(address) = address.and_then(|address| HeaderValue::try_from(address.to_string()).ok()) {
        headers.insert(ADDRESS, address);
    }
}

/// Writes a sender into the headers for the next node, replacing anything that the client claimed.
pub(crate) fn write_sender(sender: Sender, headers: &mut HeaderMap) {
    headers.remove(CALLER);
    headers.remove(LOCAL);
    if sender.is_local {
        headers.insert(LOCAL, HeaderValue::from_static("1"));
    }
    if let Some(name) = sender.name.and_then(|name| HeaderValue::try_from(name).ok()) {
        headers.insert(CALLER, name);
    }
}

/// The name by which the owner of a certificate is known. A node name takes precedence over its other names.
fn name(names: &Names) -> Option<&str> {
    let node = names.dns().iter().map(String::as_str).find(|name| is_node_name(name));
    node.or(names.owner()).filter(|name| AccessGrant::is_name(name))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn only_another_node_can_speak_for_a_sender() {
        let mut request = Request::new(Body::empty());
        request.extensions_mut().insert(Origin { is_local: true, ..Origin::default() });
        request.headers_mut().insert(CALLER, HeaderValue::from_static("ann"));
        let sender = sender_of(&request);
        assert_eq!(sender, Sender { is_local: true, name: None });

        write_sender(sender, request.headers_mut());
        assert!(!request.headers().contains_key(CALLER));
        let ann = Sender { is_local: false, name: Some("ann".into()) };
        write_sender(ann.clone(), request.headers_mut());
        request.extensions_mut().insert(Forwarded { from: PeerId::new(1, 2) });
        assert_eq!(sender_of(&request), ann);
    }
}
