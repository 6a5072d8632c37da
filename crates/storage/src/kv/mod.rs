//! An ordered key-value store with named trees. It contains state that can be rebuilt from the log and a checkpoint.
//!
//! Invariants of every implementation:
//! - A batch changes one tree atomically, both for readers and in a crash.
//! - After a crash, the store contains a prefix of the applied batches. The prefix includes every batch that was
//!   applied before the last [`OrderedKv::sync`].
//! - Every read verifies the value and its key. A mismatch is [`Error::Corrupt`].
//!
//! Deliberately absent: transactions across trees, read snapshots (scan before applying, or keep a copy in memory), and
//! ranges other than prefixes. There is no choice of engine either: a second kind of store would have to be supported
//! too, for a speed that hardly any request notices.

mod envelope;
mod guard;
mod memory;
mod quarantine;
mod rewritable;
mod sled;
mod synced_batches;

use lineate_types::limits;

use crate::{Error, Result};

pub use self::{
    memory::{KvFault, MemKv},
    quarantine::KvReport,
    rewritable::RewritableKv,
    sled::{SledKv, SledOptions},
};

/// The callback of a scan. If it returns an error, the scan stops and returns that error.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<()>;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// An atomic batch of puts and deletes in one tree. They take effect in order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KvBatch {
    ops: Vec<KvOp>,
}

/// An operation of a [`KvBatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KvOp {
    /// Sets the value of a key.
    Put {
        /// At most [`limits::KV_KEY_BYTES`].
        key: Vec<u8>,
        /// At most [`limits::KV_VALUE_BYTES`].
        value: Vec<u8>,
    },
    /// Deletes a key, if it exists.
    Delete {
        /// At most [`limits::KV_KEY_BYTES`].
        key: Vec<u8>,
    },
}

/// An ordered key-value store with named trees. The first batch for a tree creates it.
pub trait OrderedKv: Send + Sync {
    /// Applies a batch. It is visible when this returns, and durable after the next [`OrderedKv::sync`]. If a key is
    /// changed more than once, the last change wins.
    ///
    /// # Errors
    /// [`Error::Invalid`] and [`Error::TooLarge`] if the batch exceeds a limit. Then it has no effect. Any other error
    /// poisons the store.
    fn apply(&self, tree: &str, batch: KvBatch) -> Result<()>;

    /// Returns the value of a key, or `None` if the key or the tree does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the stored value is damaged.
    fn get(&self, tree: &str, key: &[u8]) -> Result<Option<Vec<u8>>>;

    /// Visits the keys that begin with `prefix`, in bytewise order. Concurrent batches may or may not be visible.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a stored value is damaged, and those of `visit`.
    fn scan(&self, tree: &str, prefix: &[u8], visit: Visit<'_>) -> Result<()>;

    /// Returns the pairs after a key, or from the first key on, in bytewise order. It stops once the pairs have
    /// `max_bytes`, but returns at least one pair if there is one. Use it to read a large tree in pages.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a stored value is damaged.
    fn pairs_after(&self, tree: &str, after: Option<&[u8]>, max_bytes: usize) -> Result<Vec<Pair>>;

    /// Makes all batches that were applied before this call durable.
    ///
    /// # Errors
    /// Any error poisons the store. Which batches survived is unknown until it is reopened.
    fn sync(&self) -> Result<()>;

    /// The names of the trees, in ascending order.
    ///
    /// # Errors
    /// [`Error::Poisoned`] after a failure.
    fn trees(&self) -> Result<Vec<String>>;

    /// Deletes a tree, if it exists. After a crash before the next sync, all or part of the tree may still exist.
    ///
    /// # Errors
    /// [`Error::Poisoned`] after a failure.
    fn drop_tree(&self, tree: &str) -> Result<()>;
}

impl KvBatch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the value of a key.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> &mut Self {
        self.ops.push(KvOp::Put { key: key.into(), value: value.into() });
        self
    }

    /// Deletes a key.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) -> &mut Self {
        self.ops.push(KvOp::Delete { key: key.into() });
        self
    }

    /// Appends the operations of another batch.
    pub fn append(&mut self, mut later: Self) {
        self.ops.append(&mut later.ops);
    }

    /// The operations, in order.
    pub fn ops(&self) -> &[KvOp] {
        &self.ops
    }

    /// Converts the batch into its operations.
    pub fn into_ops(self) -> Vec<KvOp> {
        self.ops
    }

    /// The number of operations.
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Whether the batch has no operations.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Checks the tree name, the keys and the values against the limits.
    fn check(&self, tree: &str) -> Result<()> {
        check_tree(tree)?;
        self.ops.iter().try_for_each(|op| match op {
            KvOp::Put { key, value } => {
                check_bytes("a key", key.len(), limits::KV_KEY_BYTES)?;
                check_bytes("a value", value.len(), limits::KV_VALUE_BYTES)
            }
            KvOp::Delete { key } => check_bytes("a key", key.len(), limits::KV_KEY_BYTES),
        })
    }
}

impl KvOp {
    /// The key that is changed.
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }
}

/// Checks the name of a tree: 1 to [`limits::KV_TREE_BYTES`] bytes that do not begin with two underscores.
fn check_tree(tree: &str) -> Result<()> {
    if tree.is_empty() || tree.len() > limits::KV_TREE_BYTES || tree.starts_with("__") {
        let bound = limits::KV_TREE_BYTES;
        return Err(Error::invalid(format!(
            "`{tree}` is not a valid tree name; use 1 to {bound} bytes that do not begin with `__`"
        )));
    }
    Ok(())
}

/// Adds a pair to a page. Returns whether there is room for another one.
fn add_pair(piece: &mut Vec<Pair>, room: &mut usize, key: &[u8], value: Vec<u8>) -> bool {
    *room = room.saturating_sub(key.len() + value.len());
    piece.push((key.to_vec(), value));
    *room > 0
}

fn check_bytes(what: &'static str, actual: usize, limit: usize) -> Result<()> {
    if actual > limit {
        return Err(Error::TooLarge { what, actual: actual as u64, limit: limit as u64 });
    }
    Ok(())
}
