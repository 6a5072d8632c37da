//! The format of checkpoints (`docs/formats/checkpoint.md`): a header, the pairs of the state in order, and a trailer.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use lineate_consensus::LogPosition;
use lineate_storage::{
    blob::{BlobFile, BlobInfo, BlobStore},
    kv::Pair,
};
use lineate_types::{GroupId, Hash, Hasher, limits};

use crate::{Error, Result};

const MAGIC: [u8; 8] = *b"LINECKPT";
/// The only supported version.
const VERSION: u32 = 3;

const END: u8 = 0;
const PAIR: u8 = 1;

/// How much is read from the blob at a time.
const BLOCK_BYTES: usize = 1024 * 1024;

/// Appends a pair.
pub(super) fn put(piece: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    piece.push(PAIR);
    let key_length = u16::try_from(key.len()).expect("invariant: the store took the key, and bounds it");
    let value_length =
        u32::try_from(value.len()).expect("invariant: the store took the value, and bounds it");
    piece.extend_from_slice(&key_length.to_le_bytes());
    piece.extend_from_slice(key);
    piece.extend_from_slice(&value_length.to_le_bytes());
    piece.extend_from_slice(value);
}

/// The header of a checkpoint.
pub(super) fn header(group: GroupId) -> Vec<u8> {
    [&MAGIC[..], &VERSION.to_le_bytes(), &group.0.to_le_bytes()].concat()
}

/// The trailer of a checkpoint with this many pairs.
pub(super) fn end(position: LogPosition, pairs: u64) -> Vec<u8> {
    let LogPosition { index, term, chain } = position;
    let [index, term, pairs] = [index, term, pairs].map(u64::to_le_bytes);
    [&[END][..], &index, &term, chain.as_bytes(), &pairs].concat()
}

/// Reads a checkpoint item by item. The hash is checked at the end, so nothing may be trusted before [`Reader::next`]
/// returns [`Item::End`].
pub(super) struct Reader {
    input: Input,
    pairs: u64,
}

/// An item of a checkpoint.
#[derive(Debug)]
pub(super) enum Item {
    Pair(Pair),
    /// The end. The whole checkpoint was verified, and contains the state at this position.
    End(LogPosition),
}

impl Reader {
    /// Opens a checkpoint.
    ///
    /// # Errors
    /// Returns an error if the blob is missing, or if it is not a checkpoint of the store's group in the supported version.
    pub(super) fn open(blobs: &dyn BlobStore, blob: BlobInfo) -> Result<Self> {
        let file = blobs.open(&blob.hash)?;
        let mut reader = Self { input: Input::new(file, blob), pairs: 0 };
        let magic: [u8; 8] = reader.input.array()?;
        let version = reader.input.array().map(u32::from_le_bytes)?;
        let of_group = reader.input.array().map(u32::from_le_bytes)?;
        if magic != MAGIC {
            return Err(damaged("it is not a checkpoint"));
        }
        if version != VERSION {
            return Err(damaged(format!(
                "it has format version {version}; this release supports version {VERSION}"
            )));
        }
        if of_group != GroupId::STORE.0 {
            return Err(damaged(format!("it belongs to group {of_group}, not to {}", GroupId::STORE)));
        }
        Ok(reader)
    }

    /// Returns the next item. Must not be called after the end.
    ///
    /// # Errors
    /// Returns an error if the checkpoint is damaged.
    pub(super) fn next(&mut self) -> Result<Item> {
        let [kind] = self.input.array()?;
        if kind == END {
            return self.end();
        }
        self.pairs += 1;
        if kind != PAIR {
            return Err(damaged(format!("item {} has the unknown type {kind}", self.pairs)));
        }
        let length = usize::from(u16::from_le_bytes(self.input.array()?));
        let key = self.input.bytes("a key", length, limits::KV_KEY_BYTES)?;
        let length = u32::from_le_bytes(self.input.array()?) as usize;
        let value = self.input.bytes("a value", length, limits::KV_VALUE_BYTES)?;
        Ok(Item::Pair((key, value)))
    }

    fn end(&mut self) -> Result<Item> {
        let [index, term] = [self.input.u64()?, self.input.u64()?];
        let chain = Hash::from_bytes(self.input.array()?);
        let pairs = self.input.u64()?;
        if pairs != self.pairs {
            return Err(damaged(format!("it contains {} pairs, but should contain {pairs}", self.pairs)));
        }
        self.input.check_end()?;
        Ok(Item::End(LogPosition { index, term, chain }))
    }
}

/// Reads a blob sequentially and hashes it.
struct Input {
    file: Arc<dyn BlobFile>,
    blob: BlobInfo,
    read: u64,
    hasher: Hasher,
    block: Bytes,
}

impl Input {
    fn new(file: Arc<dyn BlobFile>, blob: BlobInfo) -> Self {
        Self { file, blob, read: 0, hasher: Hasher::new(), block: Bytes::new() }
    }

    /// Reads the next `length` bytes. It is an error if they are more than `limit`.
    fn bytes(&mut self, what: &str, length: usize, limit: usize) -> Result<Vec<u8>> {
        if length > limit {
            return Err(damaged(format!("{what} has {length} bytes; at most {limit} are allowed")));
        }
        let mut bytes = vec![0; length];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn fill(&mut self, mut bytes: &mut [u8]) -> Result<()> {
        while !bytes.is_empty() {
            if self.block.is_empty() {
                self.read_block()?;
            }
            let (now, later) = bytes.split_at_mut(bytes.len().min(self.block.len()));
            self.block.copy_to_slice(now);
            bytes = later;
        }
        Ok(())
    }

    fn read_block(&mut self) -> Result<()> {
        let left = self.file.len().saturating_sub(self.read);
        if left == 0 {
            return Err(damaged(format!("it is truncated after {} bytes", self.read)));
        }
        let length = usize::try_from(left).map_or(BLOCK_BYTES, |left| left.min(BLOCK_BYTES));
        self.block = self.file.read_at(self.read, length)?;
        self.read += length as u64;
        self.hasher.update(&self.block);
        Ok(())
    }

    fn check_end(&self) -> Result<()> {
        let found = Hash::finish(&self.hasher);
        if !self.block.is_empty() || self.read != self.file.len() || found != self.blob.hash {
            return Err(damaged(format!("its {} bytes hash to {found}", self.file.len())));
        }
        Ok(())
    }
}

fn damaged(found: impl Into<String>) -> Error {
    Error::Corrupt(found.into())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use lineate_storage::blob::MemBlobs;
    use proptest::prelude::*;

    use super::*;

    const GROUP: GroupId = GroupId(258);
    const POSITION: LogPosition = LogPosition { index: 513, term: 3, chain: Hash::from_bytes([9; 32]) };

    fn encoded(pairs: &[Pair]) -> Vec<u8> {
        let mut body = Vec::new();
        pairs.iter().for_each(|(key, value)| put(&mut body, key, value));
        [header(GROUP), body, end(POSITION, pairs.len() as u64)].concat()
    }

    /// Reads a checkpoint from `bytes`, but expects the given hash.
    fn read(bytes: &[u8], hash: Hash) -> Result<(Vec<Pair>, LogPosition)> {
        let blobs = MemBlobs::new();
        let stored = blobs.put(bytes)?;
        let mut input = Input::new(blobs.open(&stored.hash)?, BlobInfo { hash, bytes: stored.bytes });
        input.array::<16>()?;
        let mut reader = Reader { input, pairs: 0 };
        let mut pairs = Vec::new();
        loop {
            match reader.next()? {
                Item::Pair(pair) => pairs.push(pair),
                Item::End(position) => return Ok((pairs, position)),
            }
        }
    }

    #[test]
    fn golden_bytes_of_a_checkpoint() {
        let bytes = encoded(&[(b"key".to_vec(), b"value".to_vec()), (vec![], vec![])]);
        let hex = hex::encode(bytes);
        expect!["4c494e45434b505403000000020100000103006b65790500000076616c756501000000000000000102000000000000030000000000000009090909090909090909090909090909090909090909090909090909090909090200000000000000"].assert_eq(&hex);
    }

    #[test]
    fn checkpoints_of_other_groups_or_versions_are_rejected() {
        let good = encoded(&[]);
        let refusal = |change: &dyn Fn(&mut Vec<u8>), group: GroupId| {
            let mut bytes = good.clone();
            bytes[12..16].copy_from_slice(&group.0.to_le_bytes());
            change(&mut bytes);
            let blobs = MemBlobs::new();
            let blob = blobs.put(&bytes).expect("stored");
            Reader::open(&blobs, blob).err().map(|error| error.to_string())
        };
        assert_eq!(refusal(&|_| {}, GroupId::STORE), None);
        assert!(refusal(&|_| {}, GROUP).is_some_and(|error| error.contains("group 258, not to 0")));
        assert!(
            refusal(&|bytes| bytes[8] = 1, GroupId::STORE).is_some_and(|error| error.contains("version 1"))
        );
        assert!(refusal(&|bytes| bytes[0] = b'X', GroupId::STORE).is_some());
        let gone = Reader::open(&MemBlobs::new(), BlobInfo { hash: Hash::of(b""), bytes: 0 });
        assert!(gone.is_err());
    }

    #[test]
    fn flipped_bits_and_missing_bytes_are_detected() {
        let good = encoded(&[(b"k".to_vec(), vec![1; 40]), (b"l".to_vec(), vec![])]);
        let hash = Hash::of(&good);
        assert!(read(&good, hash).is_ok());
        for bit in 0..good.len() * 8 {
            let mut damaged = good.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged, hash).is_err(), "bit {bit}");
        }
        for length in 0..good.len() {
            assert!(read(&good[..length], hash).is_err(), "cut to {length} bytes");
        }
        assert!(read(&[&good[..], &[0]].concat(), hash).is_err(), "too long");
    }

    proptest! {
        #[test]
        fn checkpoints_round_trip(pairs in prop::collection::vec((any::<Vec<u8>>(), any::<Vec<u8>>()), 0..20)) {
            let bytes = encoded(&pairs);
            prop_assert_eq!(read(&bytes, Hash::of(&bytes)).ok(), Some((pairs, POSITION)));
        }
    }
}
