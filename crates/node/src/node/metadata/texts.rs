//! Reads the erasable texts that records commit to.

use lineate_ledger::{Commitment, SealedText};
use lineate_replica::blobs::OpenedText;
use lineate_types::Hash;

use crate::{Result, node::Node};

/// Reads the erasable texts that records commit to. Returned by [`Node::texts`].
#[derive(Clone, Copy)]
pub struct TextsHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl TextsHandle<'_> {
    /// Returns the text behind a commitment, or that it was erased.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn open_text(self, commitment: Commitment) -> Result<OpenedText> {
        self.node.inner.replica.open_text(commitment)
    }

    /// Returns the salt of an erasable text, from which a reader can compute the commitment. `None` if the text was erased, and always
    /// for the secret of the store.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn salt(self, commitment: Commitment) -> Result<Option<[u8; 32]>> {
        Ok(self.sealed_text(commitment)?.map(|text| *text.salt()))
    }

    /// Returns an erasable text with its salt. `None` if it was erased, and always for the secret of the store.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn sealed_text(self, commitment: Commitment) -> Result<Option<SealedText>> {
        self.node.inner.replica.erasable_text(commitment)
    }

    /// Returns the hashes of data behind a commitment, or `None` if they were erased.
    ///
    /// # Errors
    /// Returns an error if they are lost or damaged.
    pub fn open_hashes(self, commitment: Commitment) -> Result<Option<Vec<Hash>>> {
        self.node.inner.replica.open_hashes(commitment)
    }

    /// Returns the text behind a commitment, or `None` if it is erased, damaged or not UTF-8.
    pub fn text(self, commitment: Commitment) -> Option<String> {
        self.node.inner.replica.text(commitment)
    }

    /// Returns the text behind a commitment for display. An erased or damaged text is marked as such.
    pub fn shown_text(self, commitment: Commitment) -> String {
        self.node.inner.replica.shown_text(commitment)
    }
}
