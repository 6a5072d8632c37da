//! Who sends a request to a node, and for whom it is meant: in the metadata of every request between nodes.

use axum::http::HeaderMap;
use lineate_types::PeerId;
use tonic::{
    Status,
    metadata::{AsciiMetadataValue, MetadataMap},
};
use uuid::Uuid;

const STORE: &str = "lineate-store";
const FROM: &str = "lineate-from";
const TO: &str = "lineate-to";
/// The answer to a request without an envelope. It usually comes from a client that was given an address from `nodes`.
pub(in crate::cluster) const NOT_FOR_CLIENTS: &str =
    "this port is for the other nodes of the cluster; clients use the address in the node's setting `listen`";

/// The sender and the recipient of a request between two nodes of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) struct Envelope {
    /// The store that both belong to.
    pub(in crate::cluster) store: Uuid,
    /// The sender.
    pub(in crate::cluster) from: PeerId,
    /// The recipient. If its disk was replaced it is another peer, and refuses.
    pub(in crate::cluster) to: PeerId,
}

impl Envelope {
    pub(in crate::cluster) fn write(&self, metadata: &mut MetadataMap) {
        let mut put = |name: &'static str, value: String| {
            if let Ok(value) = AsciiMetadataValue::try_from(value) {
                metadata.insert(name, value);
            }
        };
        put(STORE, self.store.to_string());
        put(FROM, self.from.to_string());
        put(TO, self.to.to_string());
    }

    /// The sender in the headers of a request, if they name one.
    pub(in crate::cluster) fn sender(headers: &HeaderMap) -> Option<PeerId> {
        headers.get(FROM)?.to_str().ok()?.parse().ok()
    }

    /// # Errors
    /// Something is missing, or cannot be read.
    pub(in crate::cluster) fn read(metadata: &MetadataMap) -> Result<Self, Status> {
        let text = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
        let read = || {
            let (store, from, to) =
                (text(STORE)?.parse().ok()?, text(FROM)?.parse().ok()?, text(TO)?.parse().ok()?);
            Some(Self { store, from, to })
        };
        read().ok_or_else(|| Status::unauthenticated(NOT_FOR_CLIENTS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_is_read_back_and_half_of_one_is_refused() {
        let envelope = Envelope { store: Uuid::from_u128(7), from: PeerId::new(1, 2), to: PeerId::new(3, 4) };
        let mut metadata = MetadataMap::new();
        envelope.write(&mut metadata);
        assert_eq!(Envelope::read(&metadata).ok(), Some(envelope));
        metadata.remove(FROM);
        let refusal = Envelope::read(&metadata).expect_err("the sender is missing");
        assert!(refusal.message().contains("`listen`"), "{refusal}");
    }
}
