//! The first record of a log, which identifies it.

use minicbor::{Decode, Encode, bytes::ByteArray};

use crate::{Commitment, canonical::words};

/// The hash algorithms of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Algorithms {
    /// BLAKE3 for ids and contents, SHA-256 for the Merkle tree (RFC 9162).
    Blake3Sha256,
}

impl Algorithms {
    /// All choices.
    pub const ALL: [Self; 1] = [Self::Blake3Sha256];

    /// Returns the name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Blake3Sha256 => "blake3 sha256",
        }
    }
}

words!(Algorithms, "choice of hash algorithms");

/// The identity of a log, which is always its entry 0. If the log continues a restored one, the records of the earlier log follow, and its
/// identity is the first of them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Genesis {
    /// The UUID of the store.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub identity: [u8; 16],
    /// The hash algorithms of the records and the tree.
    #[n(1)]
    pub algorithms: Algorithms,
    /// The commitment to an empty text whose salt is a secret of the store. The secret identifies principals without
    /// their names.
    #[n(2)]
    pub secret: Commitment,
    /// The log that this one was restored or upgraded from, if any.
    #[n(3)]
    pub previous: Option<PreviousLog>,
    /// The public Ed25519 key that signs checkpoints until a [`SigningKey`](super::SigningKey) names another one. `None` if the log had none
    /// when it began.
    ///
    /// If the next record named the first key, a checkpoint of this record alone would have none. The other fields of a `SigningKey` are
    /// not needed: no key comes before this one, no principal exists yet, and the first checkpoint signs this record.
    #[n(4)]
    pub signing_key: Option<ByteArray<32>>,
}

/// The last known state of an earlier log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PreviousLog {
    /// The UUID of the store.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub identity: [u8; 16],
    /// The number of entries.
    #[n(1)]
    pub size: u64,
    /// The root of the tree at this size.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub root: [u8; 32],
}
