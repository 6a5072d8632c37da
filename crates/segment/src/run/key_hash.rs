//! The fast hash with which open runs find keys.
//!
//! It is not part of any format and never affects an answer; buckets use BLAKE3. It is not resistant to chosen
//! collisions, so its users must stay fast even if all hashes are equal.

use lineate_types::EntityKey;

/// The bytes of an entity key with their fast hash, so that lookups in several runs compute it once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashedKey<'a> {
    bytes: &'a [u8],
    hash: u64,
}

/// Odd numbers without a pattern, taken from the digits of pi.
const SEED: u64 = 0x243f_6a88_85a3_08d3;
const FACTOR: u64 = 0x1319_8a2e_0370_7345;

impl<'a> HashedKey<'a> {
    /// Hashes the canonical bytes of a key (`docs/formats/key.md`).
    #[inline]
    pub fn of(bytes: &'a [u8]) -> Self {
        let (words, rest) = bytes.as_chunks::<8>();
        // Reading some bytes twice is quicker than copying the rest.
        let last = match bytes.last_chunk() {
            Some(word) => u64::from_le_bytes(*word),
            None => rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
        };
        let start = SEED ^ bytes.len() as u64;
        let hash = words.iter().fold(start, |hash, word| mix(hash ^ u64::from_le_bytes(*word)));
        Self { bytes, hash: mix(mix(hash ^ last)) }
    }

    /// The bytes of the key.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Combines a key with its hash, which was computed earlier.
    pub(super) fn known(bytes: &'a [u8], hash: u64) -> Self {
        Self { bytes, hash }
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }
}

impl<'a> From<&'a EntityKey> for HashedKey<'a> {
    fn from(key: &'a EntityKey) -> Self {
        Self::of(key.as_bytes())
    }
}

/// Multiplies to 128 bits and folds the halves, so that every bit of the result depends on every input bit.
fn mix(word: u64) -> u64 {
    let product = u128::from(word) * u128::from(FACTOR);
    (product >> u64::BITS) as u64 ^ product as u64
}
