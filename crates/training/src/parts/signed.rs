//! Values that a caller carries from one node to another, and cannot change.

use lineate_node::Node;
use lineate_state::codec;
use lineate_types::{Hash, Hasher};
use minicbor::{Decode, Encode};

use crate::{Error, Result};

/// Signs and opens one kind of value.
pub(super) struct Signer {
    key: Hash,
    what: &'static str,
}

impl Signer {
    /// Blocks.
    pub(super) fn of_tickets(node: &Node) -> Result<Self> {
        Ok(Self { key: node.records().derived_key("lineate 2027 ticket of parts v1")?, what: "the ticket" })
    }

    /// Blocks.
    pub(super) fn of_receipts(node: &Node) -> Result<Self> {
        Ok(Self { key: node.records().derived_key("lineate 2027 receipt of a part v1")?, what: "a receipt" })
    }

    /// Returns the keyed hash of the encoded value, followed by that.
    pub(super) fn sign(&self, value: &impl Encode<()>) -> Vec<u8> {
        let encoded = codec::encode(value);
        [self.tag(&encoded).as_bytes(), &encoded[..]].concat()
    }

    /// # Errors
    /// No node of this store has signed these bytes as this kind.
    pub(super) fn open<T: for<'b> Decode<'b, ()>>(&self, signed: &[u8]) -> Result<T> {
        let what = self.what;
        // Their hashes are compared, so that the time does not tell how much of the tag is right.
        let is_right =
            |(tag, encoded): &(&[u8; 32], &[u8])| Hash::of(*tag) == Hash::of(self.tag(encoded).as_bytes());
        let (_, encoded) = signed.split_first_chunk().filter(is_right).ok_or_else(|| {
            Error::Invalid(format!(
                "{what} is not from this store, or was changed; make the training set again"
            ))
        })?;
        codec::decode(what, encoded).map_err(|_| {
            Error::Invalid(format!(
                "{what} is from another release; make the training set when all nodes run one"
            ))
        })
    }

    fn tag(&self, encoded: &[u8]) -> Hash {
        let mut hasher = Hasher::new_keyed(self.key.as_bytes());
        hasher.update(encoded);
        Hash::finish(&hasher)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_signed_bytes_open_and_only_with_their_key() {
        let [signer, other] = [b"one", b"two"].map(|key| Signer { key: Hash::of(key), what: "it" });
        let signed = signer.sign(&(7_u64, 9_u64));
        assert_eq!(signer.open::<(u64, u64)>(&signed).expect("is signed"), (7, 9));
        assert!(other.open::<(u64, u64)>(&signed).is_err());
        for at in 0..signed.len() {
            let mut changed = signed.clone();
            changed[at] ^= 1;
            assert!(signer.open::<(u64, u64)>(&changed).is_err(), "byte {at}");
            assert!(signer.open::<(u64, u64)>(&signed[..at]).is_err(), "{at} bytes");
        }
    }
}
