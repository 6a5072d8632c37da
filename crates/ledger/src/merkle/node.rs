//! The hashes and positions of the nodes of the tree.

use std::fmt;

use sha2::{Digest, Sha256};

/// A SHA-256 hash in the tree: of a leaf, an inner node or the root.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreeHash([u8; 32]);

impl TreeHash {
    /// Returns the root of an empty tree.
    pub fn empty() -> Self {
        Self(Sha256::digest([]).into())
    }

    /// Hashes a leaf: SHA-256 of `0x00 || entry`.
    pub fn leaf(entry: &[u8]) -> Self {
        Self(Sha256::new().chain_update([0]).chain_update(entry).finalize().into())
    }

    /// Hashes an inner node: SHA-256 of `0x01 || left || right`.
    pub fn node(left: Self, right: Self) -> Self {
        Self(Sha256::new().chain_update([1]).chain_update(left.0).chain_update(right.0).finalize().into())
    }

    /// Creates a hash from its 32 bytes.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the 32 bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// The root of an empty tree.
impl Default for TreeHash {
    fn default() -> Self {
        Self::empty()
    }
}

/// Formats the hash as 64 lowercase hex digits.
impl fmt::Display for TreeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for TreeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The position of a complete subtree, which has the leaves `index * 2^level .. (index + 1) * 2^level`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeIndex {
    /// 0 for leaves, and up to 63.
    pub level: u8,
    /// The index among the subtrees of this level.
    pub index: u64,
}

impl NodeIndex {
    /// Returns the two children; `None` for a leaf, or if the position is out of range.
    pub fn children(self) -> Option<(Self, Self)> {
        let level = self.level.checked_sub(1)?;
        let index = self.index.checked_mul(2)?;
        Some((Self { level, index }, Self { level, index: index + 1 }))
    }
}

impl fmt::Display for NodeIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.level, self.index)
    }
}

/// The storage of complete subtrees.
pub trait Nodes {
    /// Returns the hash of a complete subtree, if it is stored.
    fn node(&self, index: NodeIndex) -> Option<TreeHash>;
}

/// Returns the complete subtrees that together have the leaves `start .. end`, from left to right, largest first.
/// `start` must be a multiple of the smallest power of two that is at least `end - start`.
pub(super) fn peaks(start: u64, end: u64) -> impl DoubleEndedIterator<Item = NodeIndex> {
    let length = end - start;
    (0..64_u8).rev().filter(move |level| length >> level & 1 == 1).map(move |level| {
        // The bits above this one are the larger subtrees to the left.
        let before = if level == 63 { 0 } else { length >> (level + 1) << (level + 1) };
        NodeIndex { level, index: (start + before) >> level }
    })
}
