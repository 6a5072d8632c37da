//! The Merkle tree of a long log in little memory. Only the nodes of the upper levels are kept. The others are computed from
//! the leaves when a proof needs them.

use super::{ConsistencyProof, Frontier, InclusionProof, NodeIndex, Nodes, TreeHash, proof};
use crate::{Error, Result};

/// The lowest level that is kept. A node below it has at most 8 leaves, so a proof computes few hashes.
const LOWEST: u8 = 4;

/// The upper levels of a Merkle tree. They take 4 bytes per leaf.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UpperNodes {
    frontier: Frontier,
    /// Hashes by level, from `LOWEST` on, then by index.
    levels: Vec<Vec<TreeHash>>,
}

/// The leaves of a Merkle tree.
pub trait Leaves {
    /// Returns the hash of a leaf, if there is one at this index.
    fn leaf(&self, index: u64) -> Option<TreeHash>;
}

/// The whole Merkle tree of a log.
#[derive(Debug)]
pub struct LogTree<'a, L> {
    upper: &'a UpperNodes,
    leaves: &'a L,
}

impl UpperNodes {
    /// Appends a leaf.
    pub fn append(&mut self, leaf: TreeHash) {
        for (NodeIndex { level, .. }, hash) in self.frontier.append(leaf) {
            if level >= LOWEST {
                self.push(level, [hash]);
            }
        }
    }

    /// Returns the kept nodes of a complete subtree, level by level, starting with the lowest. `root` must be complete,
    /// and not below the levels that are kept.
    pub fn subtree(&self, root: NodeIndex) -> Vec<TreeHash> {
        let of_level = |level: u8| {
            let (start, end) = (root.index << (root.level - level), (root.index + 1) << (root.level - level));
            self.level(level).get(start as usize..end as usize).expect("invariant: the subtree is complete")
        };
        (LOWEST..=root.level).flat_map(of_level).copied().collect()
    }

    /// Appends a complete subtree whose root has this level, as [`Self::subtree`] returned it. The number of leaves so far must
    /// be a multiple of those of the subtree. The hashes are not verified.
    ///
    /// # Errors
    /// [`Error::Malformed`] if there are too few or too many hashes.
    pub fn append_subtree(&mut self, level: u8, hashes: &[TreeHash]) -> Result<()> {
        let malformed =
            || Error::Malformed { what: "subtree", why: "it has the wrong number of hashes".into() };
        let mut left = hashes;
        for lower in LOWEST..=level {
            let (of_level, others) =
                left.split_at_checked(1_usize << (level - lower)).ok_or_else(malformed)?;
            self.push(lower, of_level.iter().copied());
            left = others;
        }
        if !left.is_empty() {
            return Err(malformed());
        }
        // A node whose sibling is there completes their parent.
        let mut complete = level;
        while let [.., left, right] = *self.level(complete)
            && self.level(complete).len().is_multiple_of(2)
        {
            complete += 1;
            self.push(complete, [TreeHash::node(left, right)]);
        }
        self.frontier = Frontier::load(self.frontier.size() + (1_u64 << level), &Kept(self))?;
        Ok(())
    }

    /// Returns the whole tree. `leaves` must have all leaves.
    pub const fn with<'a, L>(&'a self, leaves: &'a L) -> LogTree<'a, L> {
        LogTree { upper: self, leaves }
    }

    fn level(&self, level: u8) -> &[TreeHash] {
        self.levels.get(usize::from(level - LOWEST)).map_or(&[], Vec::as_slice)
    }

    fn push(&mut self, level: u8, hashes: impl IntoIterator<Item = TreeHash>) {
        let place = usize::from(level - LOWEST);
        if self.levels.len() <= place {
            self.levels.resize_with(place + 1, Vec::new);
        }
        if let Some(of_level) = self.levels.get_mut(place) {
            of_level.extend(hashes);
        }
    }
}

/// The kept nodes alone.
struct Kept<'a>(&'a UpperNodes);

impl Nodes for Kept<'_> {
    fn node(&self, NodeIndex { level, index }: NodeIndex) -> Option<TreeHash> {
        if level < LOWEST { None } else { self.0.level(level).get(usize::try_from(index).ok()?).copied() }
    }
}

impl<L: Leaves> LogTree<'_, L> {
    /// Returns the number of leaves.
    pub const fn size(&self) -> u64 {
        self.upper.frontier.size()
    }

    /// Returns the root of the tree.
    pub fn root(&self) -> TreeHash {
        self.upper.frontier.root()
    }

    /// Returns the root of the first `size` entries.
    ///
    /// # Errors
    /// [`Error::OutOfRange`] if the log has fewer entries.
    pub fn root_at(&self, size: u64) -> Result<TreeHash> {
        self.reached(size)?;
        proof::root(self, size)
    }

    /// Proves that entry `index` is among the first `size` entries.
    ///
    /// # Errors
    /// [`Error::OutOfRange`].
    pub fn prove_inclusion(&self, index: u64, size: u64) -> Result<InclusionProof> {
        self.reached(size)?;
        proof::prove_inclusion(self, index, size)
    }

    /// Proves that the log with `old_size` entries is a prefix of the log with `new_size` entries.
    ///
    /// # Errors
    /// [`Error::OutOfRange`].
    pub fn prove_consistency(&self, old_size: u64, new_size: u64) -> Result<ConsistencyProof> {
        self.reached(new_size)?;
        proof::prove_consistency(self, old_size, new_size)
    }

    fn reached(&self, size: u64) -> Result<()> {
        if size > self.size() {
            return Err(Error::OutOfRange { what: "size", index: size, size: self.size() });
        }
        Ok(())
    }
}

impl<L: Leaves> Nodes for LogTree<'_, L> {
    fn node(&self, index: NodeIndex) -> Option<TreeHash> {
        if index.level >= LOWEST {
            return Kept(self.upper).node(index);
        }
        match index.children() {
            Some((left, right)) => Some(TreeHash::node(self.node(left)?, self.node(right)?)),
            None => self.leaves.leaf(index.index),
        }
    }
}
