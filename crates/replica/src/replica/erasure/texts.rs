//! Reads erasable texts. The ledger knows which ones are erased, and the state knows the blobs of the others.

use lineate_ledger::{Commitment, SealedText, document::ContentHashes, render::sealed_text};
use lineate_state::meta::Meta;
use lineate_types::Hash;

use crate::{Error, Result, blobs::OpenedText, replica::Replica};

impl Replica {
    /// Returns the text behind a commitment, or that it was erased.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn open_text(&self, commitment: Commitment) -> Result<OpenedText> {
        let opened = self.open_erasable(commitment)?;
        Ok(opened.map_or(OpenedText::Erased, |erasable| OpenedText::Text(erasable.text().to_vec())))
    }

    /// Returns the text behind a commitment with its salt, for readers outside. `None` if it was erased, and always for the secret of
    /// the store, which is the salt of an empty text.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub fn erasable_text(&self, commitment: Commitment) -> Result<Option<SealedText>> {
        let is_secret = self.meta().ledger().genesis().is_some_and(|genesis| genesis.secret == commitment);
        if is_secret { Ok(None) } else { self.open_erasable(commitment) }
    }

    /// Returns the text behind a commitment with its salt, or `None` if it was erased.
    ///
    /// # Errors
    /// Returns an error if the text is lost or damaged.
    pub(crate) fn open_erasable(&self, commitment: Commitment) -> Result<Option<SealedText>> {
        let _pin = self.blobs.pin();
        let blob = {
            let meta = self.meta();
            if meta.ledger().erased().contains(&commitment) {
                return Ok(None);
            }
            blob_of(&meta, commitment)?
        };
        let blob = blob.ok_or_else(|| Error::Corrupt(format!("sealed text {commitment} is lost")))?;
        self.commands.texts().open(&blob, commitment).map(Some)
    }

    /// Returns the hashes of data behind a commitment, or `None` if they were erased.
    ///
    /// # Errors
    /// Returns an error if they are lost or damaged.
    pub fn open_hashes(&self, commitment: Commitment) -> Result<Option<Vec<Hash>>> {
        let Some(erasable) = self.open_erasable(commitment)? else { return Ok(None) };
        Ok(Some(ContentHashes::decode(erasable.text())?.hashes))
    }

    /// Returns the text behind a commitment, or `None` if it is erased, damaged or not UTF-8.
    pub fn text(&self, commitment: Commitment) -> Option<String> {
        match self.open_text(commitment) {
            Ok(OpenedText::Text(text)) => String::from_utf8(text).ok(),
            _ => None,
        }
    }

    /// Returns the text behind a commitment for display. An erased or damaged text is marked as such.
    pub fn shown_text(&self, commitment: Commitment) -> String {
        match self.open_text(commitment) {
            Ok(OpenedText::Text(text)) => match String::from_utf8(text) {
                Ok(words) => words,
                Err(other) => sealed_text(other.as_bytes()).to_string(),
            },
            Ok(OpenedText::Erased) => "(erased)".to_owned(),
            Err(_) => "(damaged)".to_owned(),
        }
    }
}

/// Returns the blob that contains a text.
///
/// # Errors
/// A spill file cannot be read. This is not reported as damage, because callers would conclude that the text is lost.
pub(crate) fn blob_of(meta: &Meta, commitment: Commitment) -> Result<Option<Hash>> {
    meta.texts().blob_of(&commitment.0).map_err(|error| Error::Internal(error.to_string()))
}
