//! The index of the blobs that contain erasable texts.
//!
//! A text is *referenced* if an applied command commits to it. Invariants:
//! - every referenced text that was not erased is in exactly one blob of the index;
//! - a blob can contain unreferenced texts, because concurrent commands can share it, and some of them may be rejected.
//!   The index has the number of texts of each blob, so that such blobs are found without reading them;
//! - no result and no stored pair depends on whether commitments are in memory or in a [spill file](spill).
//!
//! A store can have millions of texts. So only 8 bytes of each stay in memory, which say in which blobs it may be.

mod spill;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::index::{PackedSet, Prefixed, prefix};
use lineate_storage::{
    blob::BlobStore,
    kv::{KvBatch, OrderedKv},
};
use lineate_types::Hash;
use minicbor::{Decode, Encode};

use super::{Meta, layout};
use crate::{
    Refusal, Result, codec,
    command::{RewrittenBlob, TextBlob},
    scan::scan_kind,
};
use spill::Spilled;
pub use spill::{SpillFile, SpillWriter};

/// The index of the blobs that contain erasable texts.
#[derive(Debug, Default)]
pub struct Texts {
    blobs: BTreeMap<Hash, Blob>,
    /// The commitments of the blobs that are not spilled.
    in_memory: BTreeMap<Hash, Vec<Hash>>,
    /// The number of these commitments.
    count_in_memory: usize,
    /// For each referenced text, how its commitment and the name of its blob begin. Can also have texts that have left their blob.
    prefixes: PackedSet<Prefixed>,
}

/// What is always in memory about a blob.
#[derive(Debug)]
struct Blob {
    /// The number of texts in it.
    texts: u32,
    /// The number of those that are referenced.
    referenced: usize,
    /// `None` if their commitments are in memory.
    spilled: Option<Spilled>,
}

/// The content of a blob, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct BlobContents {
    /// The number of texts in it.
    #[n(0)]
    texts: u32,
    /// The commitments to its referenced texts, ascending.
    #[n(1)]
    referenced: Vec<Hash>,
}

impl Texts {
    /// Returns the blob that contains the text of a commitment. Can read a file.
    ///
    /// # Errors
    /// Those of [`Self::referenced_in`].
    pub fn blob_of(&self, commitment: &Hash) -> Result<Option<Hash>> {
        let candidates = self.prefixes.range(Prefixed::between(commitment, commitment));
        for blob in candidates.flat_map(|candidate| self.blobs_with(candidate.number())) {
            if self.referenced_in(blob)?.is_some_and(|texts| texts.binary_search(commitment).is_ok()) {
                return Ok(Some(*blob));
            }
        }
        Ok(None)
    }

    /// Returns all blobs, each with the number of its referenced texts.
    pub fn blobs(&self) -> impl Iterator<Item = (&Hash, usize)> {
        self.blobs.iter().map(|(name, blob)| (name, blob.referenced))
    }

    /// The number of blobs.
    pub fn blob_count(&self) -> usize {
        self.blobs.len()
    }

    /// Whether a blob is in the index.
    pub fn has_blob(&self, blob: &Hash) -> bool {
        self.blobs.contains_key(blob)
    }

    /// Returns the commitments to the referenced texts of a blob, ascending. `None` if it is not in the index. Can read a file.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) if the file cannot be read.
    pub fn referenced_in(&self, blob: &Hash) -> Result<Option<Vec<Hash>>> {
        match self.blobs.get(blob) {
            Some(Blob { referenced, spilled: Some(spilled), .. }) => spilled.read(*referenced).map(Some),
            _ => Ok(self.in_memory.get(blob).cloned()),
        }
    }

    /// Returns the blobs that contain unreferenced texts.
    pub fn with_unreferenced(&self) -> impl Iterator<Item = &Hash> {
        self.blobs.iter().filter(|(_, blob)| blob.texts as usize > blob.referenced).map(|(name, _)| name)
    }

    /// Checks that the rewritten blobs have not changed since they were read, and that they include all blobs with
    /// texts to erase.
    pub(super) fn check(&self, rewritten: &[RewrittenBlob], gone: &BTreeSet<Hash>) -> Result<()> {
        let is_as_read = |read: &RewrittenBlob| {
            self.blobs.get(&read.blob).is_some_and(|blob| blob.referenced == read.referenced as usize)
        };
        let is_rewritten = |blob: Hash| rewritten.iter().any(|rewritten| rewritten.blob == blob);
        for text in gone {
            if !self.blob_of(text)?.is_none_or(is_rewritten) {
                return Err(Refusal::TextsChanged.into());
            }
        }
        if rewritten.iter().all(is_as_read) { Ok(()) } else { Err(Refusal::TextsChanged.into()) }
    }

    /// Replaces blobs with rewritten ones that lack the texts in `gone`. The caller has called [`Self::check`].
    pub(super) fn rewrite(
        &mut self,
        rewritten: &[RewrittenBlob],
        gone: &BTreeSet<Hash>,
        batch: &mut KvBatch,
    ) -> Result<()> {
        // The inputs of a pack share their replacement, whose pair is stored once.
        for inputs in rewritten.chunk_by(|one, next| one.replacement == next.replacement) {
            let mut target = None;
            let mut left = Vec::new();
            for RewrittenBlob { blob, replacement, .. } in inputs {
                let Some(contents) = self.take(blob)? else { continue };
                batch.delete(layout::texts(blob));
                self.forget(blob, &contents.referenced, &[]);
                left.extend(contents.referenced.into_iter().filter(|text| !gone.contains(text)));
                target = *replacement;
            }
            if let Some(target) = target {
                self.reference(target, left, batch)?;
            }
        }
        Ok(())
    }

    /// Adds references to texts of a blob.
    fn reference(
        &mut self,
        TextBlob { blob, texts }: TextBlob,
        referenced: impl IntoIterator<Item = Hash>,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let mut contents = self.take(&blob)?.unwrap_or(BlobContents { texts, referenced: Vec::new() });
        for text in referenced {
            if let Err(place) = contents.referenced.binary_search(&text) {
                contents.referenced.insert(place, text);
            }
            self.prefixes.insert(Prefixed::new(&text, prefix(&blob)));
        }
        batch.put(layout::texts(&blob), codec::encode(&contents));
        self.insert(blob, contents);
        Ok(())
    }

    /// Removes references to texts of a blob.
    pub(super) fn unreference(&mut self, blob: Hash, texts: &[Hash], batch: &mut KvBatch) -> Result<()> {
        let Some(mut contents) = self.take(&blob)? else { return Ok(()) };
        contents.referenced.retain(|text| !texts.contains(text));
        self.forget(&blob, texts, &contents.referenced);
        if contents.referenced.is_empty() {
            batch.delete(layout::texts(&blob));
        } else {
            batch.put(layout::texts(&blob), codec::encode(&contents));
            self.insert(blob, contents);
        }
        Ok(())
    }

    /// Removes a blob and returns its content. Its prefixes remain.
    fn take(&mut self, blob: &Hash) -> Result<Option<BlobContents>> {
        let Some(referenced) = self.referenced_in(blob)? else { return Ok(None) };
        self.remove_from_memory(blob);
        Ok(self.blobs.remove(blob).map(|Blob { texts, .. }| BlobContents { texts, referenced }))
    }

    /// Adds a blob that is not there, without its prefixes.
    fn insert(&mut self, blob: Hash, BlobContents { texts, referenced }: BlobContents) {
        self.blobs.insert(blob, Blob { texts, referenced: referenced.len(), spilled: None });
        self.count_in_memory += referenced.len();
        self.in_memory.insert(blob, referenced);
    }

    fn remove_from_memory(&mut self, blob: &Hash) {
        self.count_in_memory -= self.in_memory.remove(blob).map_or(0, |commitments| commitments.len());
    }

    /// Removes the prefixes of texts that have left a blob, unless another text may need them. The blob must have been
    /// [taken](Self::take), and `left` are the texts that it keeps.
    fn forget(&mut self, blob: &Hash, texts: &[Hash], left: &[Hash]) {
        // Another blob begins alike. That is too rare to read its commitments for.
        if self.blobs_with(prefix(blob)).next().is_some() {
            return;
        }
        for text in texts.iter().filter(|text| left.binary_search_by_key(&prefix(text), prefix).is_err()) {
            self.prefixes.remove_inserted(&Prefixed::new(text, prefix(blob)));
        }
    }

    /// Returns the blobs whose names have a [`prefix`], ascending.
    fn blobs_with(&self, wanted: u32) -> impl Iterator<Item = &Hash> {
        let mut least = [0; 32];
        least[..4].copy_from_slice(&wanted.to_be_bytes());
        let blobs = self.blobs.range(Hash::from_bytes(least)..).map(|(name, _)| name);
        blobs.take_while(move |name| prefix(name) == wanted)
    }

    /// Reads commitments from a file from now on, except those of blobs that have changed since it was begun.
    fn use_file(&mut self, file: SpillFile) {
        for (name, commitments, spilled) in file.blobs {
            if self.in_memory.get(&name) == Some(&commitments)
                && let Some(blob) = self.blobs.get_mut(&name)
            {
                blob.spilled = Some(spilled);
                self.remove_from_memory(&name);
            }
        }
    }

    /// Restores the index from the stored blobs. If a spill file cannot be written to `store`, the remaining commitments stay in memory.
    pub(super) fn restore(kv: &dyn OrderedKv, tree: &str, store: &dyn BlobStore) -> Result<Self> {
        let (mut texts, mut prefixes, mut can_spill) = (Self::default(), Vec::<Prefixed>::new(), true);
        scan_kind(kv, tree, layout::TEXTS, |key, value| {
            let blob = layout::read_hash(key)?;
            let mut contents: BlobContents = codec::decode("sealed texts", value)?;
            contents.referenced.shrink_to_fit();
            prefixes.extend(contents.referenced.iter().map(|text| Prefixed::new(text, prefix(&blob))));
            texts.insert(blob, contents);
            if can_spill && let Some(writer) = SpillWriter::begin(&texts) {
                match writer.finish(store) {
                    Ok(file) => texts.use_file(file),
                    Err(_) => can_spill = false,
                }
            }
            Ok(())
        })?;
        texts.prefixes = prefixes.into();
        Ok(texts)
    }
}

impl Meta {
    /// Reads commitments to erasable texts from a spill file from now on, and removes them from memory.
    pub fn use_spill_file(&mut self, file: SpillFile) {
        self.texts.use_file(file);
    }

    /// Adds references to the texts of a command.
    pub(crate) fn reference_texts(
        &mut self,
        blob: TextBlob,
        texts: &[Hash],
        batch: &mut KvBatch,
    ) -> Result<()> {
        self.texts.reference(blob, texts.iter().copied(), batch)
    }

    /// Removes these references again, because the command was rejected.
    pub(crate) fn unreference_texts(
        &mut self,
        blob: TextBlob,
        texts: &[Hash],
        batch: &mut KvBatch,
    ) -> Result<()> {
        self.texts.unreference(blob.blob, texts, batch)
    }

    /// Replaces blobs with rewritten ones that lack their unreferenced texts.
    pub(crate) fn prune_texts(&mut self, rewritten: &[RewrittenBlob], batch: &mut KvBatch) -> Result<()> {
        self.texts.check(rewritten, &BTreeSet::new())?;
        self.texts.rewrite(rewritten, &BTreeSet::new(), batch)
    }
}
