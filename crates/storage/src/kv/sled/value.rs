//! How keys and values are encoded in sled. `docs/formats/kv.md` specifies the bytes.
//!
//! A long value is in a file, which its head names. Earlier releases split it into chunks with keys of their own; these are still read.

use lineate_types::limits;

use crate::{
    Result,
    kv::{
        Pair,
        envelope::{ENVELOPE, WHOLE, corrupt, seal, unseal},
    },
};

/// The maximum size of a value in sled. Longer ones are in files.
pub(super) const SHORT_BYTES: usize = 48 * 1024;
/// The key of a head is this byte, followed by the key of the value.
pub(super) const HEAD_PREFIX: u8 = 1;
/// The key of a chunk is this byte, the length of the value's key, the value's key and the chunk number.
const CHUNK_PREFIX: u8 = 2;
/// Each file of a long value is listed under this byte and its number, so that the files are known without reading all heads.
pub(super) const FILE_PREFIX: u8 = 3;

/// The key of the tree's own state is this single byte.
pub(super) const STATE_KEY: u8 = 0;

const CHUNKED: u8 = 1;
const CHUNK: u8 = 2;
const LONG: u8 = 3;

/// A verified head.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Head<'a> {
    /// The value.
    Whole(&'a [u8]),
    /// The value is split into chunks.
    Chunked(Chunks),
    /// The value is in a file.
    Long(LongValue),
}

/// The description of a file in a head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LongValue {
    pub(super) file: u64,
    pub(super) bytes: u64,
    /// The CRC-32C of the file.
    pub(super) checksum: u32,
}

/// The description of the chunks in a head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Chunks {
    pub(super) bytes: u64,
    pub(super) count: u32,
    /// The CRC-32C of the whole value.
    pub(super) checksum: u32,
}

/// The stored key of a head.
pub(super) fn head_key(key: &[u8]) -> Vec<u8> {
    [&[HEAD_PREFIX], key].concat()
}

/// The stored key of a chunk.
pub(super) fn chunk_key(key: &[u8], chunk: u32) -> Vec<u8> {
    let length = u16::try_from(key.len()).expect("invariant: a stored key is at most `KV_KEY_BYTES` long");
    [&[CHUNK_PREFIX], &length.to_be_bytes()[..], key, &chunk.to_be_bytes()].concat()
}

/// The stored key under which a file is listed.
pub(super) fn file_key(file: u64) -> Vec<u8> {
    [&[FILE_PREFIX][..], &file.to_be_bytes()].concat()
}

/// The inverse of [`file_key`].
pub(super) fn file_of_key(stored_key: &[u8]) -> Option<u64> {
    stored_key.strip_prefix(&[FILE_PREFIX])?.try_into().ok().map(u64::from_be_bytes)
}

/// Encodes a value of at most [`SHORT_BYTES`] as a stored pair.
pub(super) fn encode_short(key: &[u8], value: &[u8]) -> Pair {
    sealed(head_key(key), WHOLE, value)
}

/// Encodes a value that is in a file as stored pairs: its head, and the one that lists the file.
pub(super) fn encode_long(key: &[u8], value: LongValue) -> [Pair; 2] {
    let fields: [&[u8]; 3] =
        [&value.file.to_le_bytes(), &value.bytes.to_le_bytes(), &value.checksum.to_le_bytes()];
    [sealed(head_key(key), LONG, &fields.concat()), sealed(file_key(value.file), WHOLE, &[])]
}

fn sealed(stored_key: Vec<u8>, flag: u8, payload: &[u8]) -> Pair {
    let stored = seal(&stored_key, flag, payload);
    (stored_key, stored)
}

/// Verifies and decodes a head.
pub(super) fn decode_head<'a>(tree: &str, stored_key: &[u8], stored: &'a [u8]) -> Result<Head<'a>> {
    let (flag, payload) = unseal(tree, stored_key, stored)?;
    match flag {
        WHOLE => Ok(Head::Whole(payload)),
        CHUNKED => {
            decode_chunks(payload).map(Head::Chunked).ok_or_else(|| corrupt(tree, "its head is invalid"))
        }
        LONG => decode_long(payload).map(Head::Long).ok_or_else(|| corrupt(tree, "its head is invalid")),
        _ => Err(corrupt(tree, "there is a chunk instead of a head")),
    }
}

/// Verifies and decodes a chunk.
pub(super) fn decode_chunk<'a>(tree: &str, stored_key: &[u8], stored: &'a [u8]) -> Result<&'a [u8]> {
    match unseal(tree, stored_key, stored)? {
        (CHUNK, payload) => Ok(payload),
        _ => Err(corrupt(tree, "there is a head instead of a chunk")),
    }
}

/// The state of a tree. It shows whether sled has lost changes or returned stale ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct TreeState {
    /// The number of applied batches.
    pub(super) batches: u64,
    /// The number of stored pairs, except this one.
    pub(super) pairs: u64,
    /// The wrapping sum of [`fingerprint`] over the stored pairs.
    pub(super) sum: u128,
}

impl TreeState {
    /// Adds a stored pair.
    pub(super) fn add(&mut self, stored_key: &[u8], stored: &[u8]) {
        self.pairs = self.pairs.wrapping_add(1);
        self.sum = self.sum.wrapping_add(fingerprint(stored_key, stored));
    }

    /// Removes a stored pair.
    pub(super) fn remove(&mut self, stored_key: &[u8], stored: &[u8]) {
        self.pairs = self.pairs.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(fingerprint(stored_key, stored));
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let fields: [&[u8]; 3] =
            [&self.batches.to_le_bytes(), &self.pairs.to_le_bytes(), &self.sum.to_le_bytes()];
        seal(&[STATE_KEY], WHOLE, &fields.concat())
    }

    pub(super) fn decode(tree: &str, stored: &[u8]) -> Result<Self> {
        let (_, payload) = unseal(tree, &[STATE_KEY], stored)?;
        let read = || {
            let (batches, rest) = payload.split_first_chunk()?;
            let (pairs, rest) = rest.split_first_chunk()?;
            let sum = u128::from_le_bytes(rest.try_into().ok()?);
            Some(Self { batches: u64::from_le_bytes(*batches), pairs: u64::from_le_bytes(*pairs), sum })
        };
        read().ok_or_else(|| corrupt(tree, "the state of its tree has the wrong length"))
    }
}

/// The first 128 bits of the BLAKE3 hash of a stored key and the envelope of its value. The checksum in the envelope
/// covers the value.
fn fingerprint(stored_key: &[u8], stored: &[u8]) -> u128 {
    let mut hasher = lineate_types::Hasher::new();
    hasher.update(stored.get(..ENVELOPE).unwrap_or(stored));
    hasher.update(stored_key);
    let hash = hasher.finalize();
    let half = hash.as_bytes().first_chunk().expect("invariant: a hash has 32 bytes");
    u128::from_le_bytes(*half)
}

fn decode_long(payload: &[u8]) -> Option<LongValue> {
    let (file, rest) = payload.split_first_chunk()?;
    let (bytes, checksum) = rest.split_first_chunk()?;
    let value = LongValue {
        file: u64::from_le_bytes(*file),
        bytes: u64::from_le_bytes(*bytes),
        checksum: u32::from_le_bytes(checksum.try_into().ok()?),
    };
    (value.bytes <= limits::KV_VALUE_BYTES as u64).then_some(value)
}

fn decode_chunks(payload: &[u8]) -> Option<Chunks> {
    let (bytes, rest) = payload.split_first_chunk()?;
    let (count, rest) = rest.split_first_chunk()?;
    let checksum = rest.try_into().ok()?;
    Some(Chunks {
        bytes: u64::from_le_bytes(*bytes),
        count: u32::from_le_bytes(*count),
        checksum: u32::from_le_bytes(checksum),
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn text((key, value): &Pair) -> String {
        format!("{} {}", hex::encode(key), hex::encode(value))
    }

    #[test]
    fn short_value_has_stable_bytes() {
        expect!["016b6579 01000325de6776616c7565"].assert_eq(&text(&encode_short(b"key", b"value")));
    }

    #[test]
    fn long_value_round_trips_with_stable_bytes() {
        let value = LongValue { file: 5, bytes: 98_305, checksum: crc32c::crc32c(&vec![7; 98_305]) };
        let [head, file] = encode_long(b"key", value);
        expect!["016b6579 010339b0ec5205000000000000000180010000000000cb023750"].assert_eq(&text(&head));
        expect!["030000000000000005 010098bc71ab"].assert_eq(&text(&file));
        assert_eq!(decode_head("t", &head.0, &head.1).expect("verifies"), Head::Long(value));
        assert_eq!((file_of_key(&file.0), file_of_key(&head.0)), (Some(5), None));
    }

    #[test]
    fn tree_state_round_trips_with_stable_bytes() {
        let mut state = TreeState { batches: 3, ..TreeState::default() };
        for (key, value) in [(&b"a"[..], &b"1"[..]), (b"b", b"2")] {
            let (stored_key, stored) = encode_short(key, value);
            state.add(&stored_key, &stored);
        }
        assert_eq!(TreeState::decode("t", &state.encode()).expect("verifies"), state);
        expect!["0100d8a63b050300000000000000020000000000000077fbb21426c9a2e68ad747021f8f3acf"]
            .assert_eq(&hex::encode(state.encode()));
        let (stored_key, stored) = encode_short(b"b", b"2");
        state.remove(&stored_key, &stored);
        assert_eq!(state.pairs, 1);
    }
}
