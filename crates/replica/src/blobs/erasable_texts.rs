//! Stores texts that may be personal. They are in separate blobs, so that they can be erased. Records contain only
//! their commitments.
//!
//! A text is durable before the command with its commitment is proposed, and the command references its blob. Texts of
//! concurrent commands share a blob and its sync. To erase a text, its blob is rewritten without it.
//!
//! Invariant: no blob is rewritten while a command in flight uses texts in it ([`ErasableTexts::block_new_texts`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZero,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use lineate_ledger::{Commitment, SealedText};
use lineate_state::command::{RewrittenBlob, TextBlob};
use lineate_storage::{
    Error as StorageError,
    blob::{BlobStore, Lease},
};
use lineate_types::{Hash, limits};
use lru::LruCache;
use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard, oneshot};

use super::Blobs;
use crate::{Error, Result};

/// Writes and reads erasable texts. Clones share them.
#[derive(Clone)]
pub struct ErasableTexts {
    inner: Arc<Inner>,
}

struct Inner {
    blobs: Blobs,
    /// Locked for reading from storing a text until its command is answered, and for writing while blobs are rewritten.
    in_flight: Arc<RwLock<()>>,
    waiting: Mutex<Vec<Waiting>>,
    /// Held by the task that writes the texts of all waiting ones.
    writing: tokio::sync::Mutex<()>,
    read: Mutex<LruCache<Hash, Arc<Texts>>>,
    /// How often some packs were searched lately.
    searches: Mutex<LruCache<Hash, usize>>,
}

/// The texts of a blob, by their commitments.
type Texts = BTreeMap<Hash, SealedText>;

/// The number of blobs whose texts are cached.
const BLOBS_IN_MEMORY: NonZero<usize> = NonZero::new(16).expect("invariant: 16 is not 0");

/// A blob with so many texts may be a pack, in which a search is cheaper than hashing all texts for the cache.
const SEARCHED_TEXTS: usize = 64;
/// So many searches cost about as much as caching the pack. An erasure asks for each path in it.
const SEARCHES_BEFORE_CACHING: usize = 32;

/// The texts of one command that wait for the next blob.
struct Waiting {
    texts: Arc<Vec<SealedText>>,
    /// Dropped if writing them failed.
    kept: oneshot::Sender<StoredTexts>,
}

/// The blob that contains some texts, and the lease that protects it until a command references it.
struct StoredTexts {
    blob: TextBlob,
    lease: Lease,
}

/// Erasable texts for a command.
pub(crate) struct NewTexts {
    /// Their commitments, in order.
    pub(crate) commitments: Vec<Hash>,
    kept: Option<StoredTexts>,
    _in_flight: OwnedRwLockReadGuard<()>,
}

/// The result of rewriting a blob of texts.
pub enum RewriteOutcome {
    /// It remains unchanged, because it is damaged.
    Unchanged,
    /// No text remained, so there is no new blob.
    Empty,
    /// The blob that replaces it.
    Replaced(TextBlob),
}

/// An erasable text that was looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpenedText {
    /// The text.
    Text(Vec<u8>),
    /// It was erased.
    Erased,
}

impl ErasableTexts {
    /// The erasable texts in the blobs of a node.
    pub(crate) fn new(blobs: Blobs) -> Self {
        let inner = Inner {
            blobs,
            in_flight: Arc::default(),
            waiting: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            read: Mutex::new(LruCache::new(BLOBS_IN_MEMORY)),
            searches: Mutex::new(LruCache::new(BLOBS_IN_MEMORY)),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Stores texts durably, each with its own salt. A caller that already holds erasable texts must not
    /// call this, as it could deadlock with [`Self::block_new_texts`].
    ///
    /// # Errors
    /// Returns an error if a text is too long, or if it cannot be written.
    pub(crate) async fn store(&self, texts: &[&[u8]]) -> Result<NewTexts> {
        let in_flight = self.inner.in_flight.clone().read_owned().await;
        let erasable = texts.iter().map(|text| Ok(SealedText::new(random_salt()?, *text)?));
        let erasable: Vec<SealedText> = erasable.collect::<Result<_>>()?;
        let commitments = erasable.iter().map(|text| text.commitment().0).collect();
        let kept = if erasable.is_empty() { None } else { Some(self.keep(erasable).await?) };
        Ok(NewTexts { commitments, kept, _in_flight: in_flight })
    }

    /// Stores one text in its own blob, which `lease` protects until a command references it. Unlike `store`,
    /// this may be called while [new texts are blocked](Self::block_new_texts).
    ///
    /// # Errors
    /// Returns the errors of `store`.
    pub fn store_alone(&self, lease: &Lease, text: &[u8]) -> Result<(Hash, TextBlob)> {
        let erasable = SealedText::new(random_salt()?, text)?;
        Ok((erasable.commitment().0, write(lease, std::iter::once(&erasable))?))
    }

    /// Like [`Self::store_alone`], for several texts of one command.
    ///
    /// # Errors
    /// Returns the errors of `store`.
    pub fn store_together(&self, lease: &Lease, texts: &[Vec<u8>]) -> Result<(Vec<Hash>, TextBlob)> {
        let erasable = texts.iter().map(|text| Ok(SealedText::new(random_salt()?, text.as_slice())?));
        let erasable: Vec<SealedText> = erasable.collect::<Result<_>>()?;
        Ok((erasable.iter().map(|text| text.commitment().0).collect(), write(lease, erasable.iter())?))
    }

    /// Stores texts durably, in one blob with those of concurrent callers.
    async fn keep(&self, texts: Vec<SealedText>) -> Result<StoredTexts> {
        let texts = Arc::new(texts);
        let (kept, written) = oneshot::channel();
        self.waiting().push(Waiting { texts: texts.clone(), kept });
        {
            let _turn = self.inner.writing.lock().await;
            // Empty if another task already wrote these texts.
            let together = std::mem::take(&mut *self.waiting());
            let blobs = self.inner.blobs.clone();
            tokio::task::spawn_blocking(move || write_together(&blobs, together)).await?;
        }
        if let Ok(kept) = written.await {
            return Ok(kept);
        }
        // Writing the shared blob failed. Each caller retries alone, to get its own error.
        let blobs = self.inner.blobs.clone();
        tokio::task::spawn_blocking(move || {
            let lease = blobs.lease();
            Ok(StoredTexts { blob: write(&lease, texts.iter())?, lease })
        })
        .await?
    }

    /// Returns a text from its blob, with its salt.
    ///
    /// # Errors
    /// Returns an error if the blob is missing, or if the text is damaged.
    pub(crate) fn open(&self, blob: &Hash, commitment: Commitment) -> Result<SealedText> {
        let known = self.read().get(blob).cloned();
        let texts = match known {
            Some(texts) => texts,
            None => {
                self.inner.blobs.prefer_intact(blob);
                let bytes = self.read_bytes(blob)?;
                if let Some(text) = search_pack(&bytes, commitment)
                    && self.count_search(blob) < SEARCHES_BEFORE_CACHING
                {
                    return Ok(text);
                }
                let texts = Arc::new(self.decode_blob(blob, &bytes)?.into_iter().map(named).collect());
                self.read().get_or_insert(*blob, || texts).clone()
            }
        };
        texts
            .get(&commitment.0)
            .cloned()
            .ok_or_else(|| Error::Corrupt(format!("sealed text {commitment} in blob {blob} is damaged")))
    }

    /// Returns the number of recent searches in a pack, with this one. It starts again once the pack is cached.
    fn count_search(&self, pack: &Hash) -> usize {
        let mut searches = self.inner.searches.lock().unwrap_or_else(PoisonError::into_inner);
        let count = searches.pop(pack).unwrap_or(0) + 1;
        if count < SEARCHES_BEFORE_CACHING {
            searches.put(*pack, count);
        }
        count
    }

    /// Reads a blob from the disk, ignoring the cache. Returns the commitments of its intact texts.
    ///
    /// # Errors
    /// Returns an error if the blob is missing or completely unreadable.
    pub fn read_again(&self, blob: &Hash) -> Result<BTreeSet<Hash>> {
        Ok(self.read_blob(blob)?.iter().map(|text| text.commitment().0).collect())
    }

    /// Waits until no command in flight has new texts, and blocks further ones until the guard is dropped.
    pub async fn block_new_texts(&self) -> RwLockWriteGuard<'_, ()> {
        self.inner.in_flight.write().await
    }

    /// Copies the texts in `keep` to a new blob. `is_erasure` says whether another text of the blob is to be erased. If
    /// so, damaged texts are dropped, since the erased text may be among them. If not, a blob with damaged texts
    /// remains unchanged. Call this only while [new texts are blocked](Self::block_new_texts).
    ///
    /// # Errors
    /// Returns an error if the new blob cannot be written. Also if the old one is missing and contains a text to erase,
    /// because it may reappear, or if it is damaged and a node that may have an intact copy cannot be reached.
    pub fn rewrite(
        &self,
        lease: &Lease,
        blob: &Hash,
        keep: &BTreeSet<Hash>,
        is_erasure: bool,
    ) -> Result<RewriteOutcome> {
        if self.inner.blobs.has_other_nodes() {
            match self.inner.blobs.repair_if_damaged(blob) {
                // Another node may have the texts that would be dropped.
                Err(error) if is_erasure && !self.inner.blobs.is_damaged_everywhere(blob) => {
                    return Err(error);
                }
                _ => {}
            }
        }
        let texts = match self.read_blob(blob) {
            Ok(texts) => texts,
            Err(Error::Corrupt(_)) if is_erasure => Vec::new(),
            Err(error) if is_erasure => return Err(error),
            Err(error) => {
                tracing::warn!(%blob, %error, "sealed texts cannot be read");
                return Ok(RewriteOutcome::Unchanged);
            }
        };
        let mut kept = texts;
        kept.retain(|text| keep.contains(&text.commitment().0));
        if kept.len() < keep.len() {
            let damaged = keep.len() - kept.len();
            tracing::warn!(%blob, damaged, "sealed texts are damaged");
            if !is_erasure {
                return Ok(RewriteOutcome::Unchanged);
            }
        }
        if kept.is_empty() {
            Ok(RewriteOutcome::Empty)
        } else {
            write(lease, kept.iter()).map(RewriteOutcome::Replaced)
        }
    }

    /// Copies the referenced texts of several blobs to one, in the order of their commitments. Returns the blobs that it replaces. One that
    /// lacks a text is left out, so that it can still be repaired. Call this only while [new texts are blocked](Self::block_new_texts).
    ///
    /// # Errors
    /// Returns an error if the new blob cannot be written.
    pub fn pack(&self, lease: &Lease, inputs: &[(Hash, Vec<Hash>)]) -> Result<Vec<RewrittenBlob>> {
        let mut packed = Texts::new();
        let mut replaced: Vec<(Hash, u32)> = Vec::new();
        for (blob, referenced) in inputs {
            let Ok(texts) = self.read_blob(blob) else { continue };
            let mut found: Texts = texts.into_iter().map(named).collect();
            if referenced.iter().all(|text| found.contains_key(text)) {
                packed.extend(referenced.iter().filter_map(|text| found.remove_entry(text)));
                replaced.push((*blob, referenced.len() as u32));
            }
        }
        if replaced.len() < 2 {
            return Ok(Vec::new());
        }
        let replacement = Some(write(lease, packed.values())?);
        Ok(replaced
            .into_iter()
            .map(|(blob, referenced)| RewrittenBlob { blob, referenced, replacement })
            .collect())
    }

    /// Removes rewritten blobs from the cache.
    pub fn forget(&self, blobs: &[Hash]) {
        self.read().retain(|known, _| !blobs.contains(known));
    }

    fn read_blob(&self, blob: &Hash) -> Result<Vec<SealedText>> {
        self.decode_blob(blob, &self.read_bytes(blob)?)
    }

    fn read_bytes(&self, blob: &Hash) -> Result<Bytes> {
        let file = self.inner.blobs.store().open(blob)?;
        let length =
            usize::try_from(file.len()).map_err(|_| Error::Corrupt(format!("blob {blob} is too large")))?;
        Ok(file.read_at(0, length)?)
    }

    fn decode_blob(&self, blob: &Hash, bytes: &[u8]) -> Result<Vec<SealedText>> {
        let texts = decode(bytes);
        if matches!(texts, Err(Error::Storage(StorageError::Version { .. }))) {
            // A damaged header can look like another version, but then the hash of the blob is wrong.
            let verified = self.inner.blobs.store().verify(blob);
            verified.map_err(|error| match error {
                StorageError::Corrupt { .. } => Error::Corrupt(error.to_string()),
                // The blob may be intact, so an erasure must not drop its texts.
                _ => error.into(),
            })?;
        }
        texts
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<Waiting>> {
        self.inner.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self) -> MutexGuard<'_, LruCache<Hash, Arc<Texts>>> {
        self.inner.read.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NewTexts {
    /// The blob that contains them.
    pub(crate) fn blob(&self) -> Option<TextBlob> {
        self.kept.as_ref().map(|kept| kept.blob)
    }

    /// The lease that protects the blob until a command references it.
    pub(crate) fn lease(&self) -> Option<&Lease> {
        self.kept.as_ref().map(|kept| &kept.lease)
    }
}

fn named(text: SealedText) -> (Hash, SealedText) {
    (text.commitment().0, text)
}

/// Writes the texts of all waiting commands, grouped into blobs of limited size.
fn write_together(blobs: &Blobs, waiting: Vec<Waiting>) {
    let mut waiting = waiting.into_iter().peekable();
    while waiting.peek().is_some() {
        let (mut bytes, mut group) = (0, Vec::new());
        while let Some(next) = waiting.next_if(|_| bytes < limits::TEXT_BLOB_BYTES) {
            bytes += next.texts.iter().map(|text| text.text().len()).sum::<usize>();
            group.push(next);
        }
        let lease = blobs.lease();
        let Ok(blob) = write(&lease, group.iter().flat_map(|waiting| waiting.texts.iter())) else { continue };
        for Waiting { kept, .. } in group {
            let own = blobs.lease();
            if own.hold(blob.blob).is_err() {
                continue;
            }
            // If the caller was cancelled, its texts become garbage, like those of a rejected command.
            drop(kept.send(StoredTexts { blob, lease: own }));
        }
    }
}

fn write<'a>(lease: &Lease, texts: impl Iterator<Item = &'a SealedText>) -> Result<TextBlob> {
    let (mut count, mut bytes) = (0, header());
    for text in texts {
        let text = text.encode();
        let length = u32::try_from(text.len()).expect("invariant: a sealed text has a bound far below");
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&text);
        count += 1;
    }
    Ok(TextBlob { blob: lease.put(&bytes)?.hash, texts: count })
}

/// The first bytes of a blob of texts (`docs/formats/sealed-texts.md`).
const MAGIC: [u8; 8] = *b"LINETEXT";
/// The only supported version.
const VERSION: u32 = 1;

fn header() -> Vec<u8> {
    [&MAGIC[..], &VERSION.to_le_bytes()].concat()
}

/// Returns the intact texts of a blob. A damaged text does not affect others, unless its length is damaged.
///
/// # Errors
/// The blob is truncated, or has another version. In the second case it is not damaged, so an erasure must not drop it.
fn decode(bytes: &[u8]) -> Result<Vec<SealedText>> {
    Ok(encoded_texts(bytes)?.into_iter().filter_map(|text| SealedText::decode(text).ok()).collect())
}

/// Finds a text in a pack by binary search. If this fails, the blob may still have it, because it is unordered or damaged.
fn search_pack(bytes: &[u8], wanted: Commitment) -> Option<SealedText> {
    let texts = encoded_texts(bytes).ok().filter(|texts| texts.len() >= SEARCHED_TEXTS)?;
    let place = texts
        .partition_point(|text| SealedText::decode(text).is_ok_and(|text| text.commitment().0 < wanted.0));
    SealedText::decode(texts.get(place)?).ok().filter(|text| text.commitment() == wanted)
}

/// Splits a blob into the bytes of its texts. Has the errors of [`decode`].
fn encoded_texts(bytes: &[u8]) -> Result<Vec<&[u8]>> {
    let truncated = || Error::Corrupt("a blob of sealed texts is truncated".into());
    let (magic, rest) = bytes.split_first_chunk::<8>().ok_or_else(truncated)?;
    let (version, mut rest) = rest.split_first_chunk::<4>().ok_or_else(truncated)?;
    let version = u32::from_le_bytes(*version);
    if *magic == MAGIC && version != VERSION {
        let what = "a blob of sealed texts".into();
        return Err(StorageError::Version { what, found: version, known: VERSION }.into());
    }
    let mut texts = Vec::new();
    while let Some((length, behind)) = rest.split_first_chunk() {
        let length = u32::from_le_bytes(*length) as usize;
        let Some((text, behind)) = behind.split_at_checked(length) else { break };
        texts.push(text);
        rest = behind;
    }
    Ok(texts)
}

/// Returns 32 random bytes.
///
/// # Errors
/// Returns an error if the operating system does not provide them.
pub fn random_salt() -> Result<[u8; 32]> {
    let mut salt = [0; 32];
    getrandom::fill(&mut salt).map_err(|cause| {
        Error::Internal(format!("the operating system provides no random bytes: {cause}"))
    })?;
    Ok(salt)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts() -> Vec<SealedText> {
        let texts = ["one", "two", "three"].into_iter().zip(1..);
        texts.map(|(text, salt)| SealedText::new([salt; 32], text).expect("it is short")).collect()
    }

    fn bytes() -> Vec<u8> {
        bytes_of(&texts())
    }

    fn bytes_of(texts: &[SealedText]) -> Vec<u8> {
        let mut bytes = header();
        for text in texts {
            let text = text.encode();
            bytes.extend_from_slice(&(text.len() as u32).to_le_bytes());
            bytes.extend_from_slice(&text);
        }
        bytes
    }

    #[test]
    fn a_search_finds_each_text_of_a_pack_and_no_other() {
        let text = |salt: u8| SealedText::new([salt; 32], "a path").expect("it is short");
        let mut texts: Vec<SealedText> = (0..100).map(text).collect();
        texts.sort_by_key(SealedText::commitment);
        let pack = bytes_of(&texts);
        for salt in 0..120 {
            assert_eq!(search_pack(&pack, text(salt).commitment()), (salt < 100).then(|| text(salt)));
        }
    }

    #[test]
    fn damage_never_affects_earlier_texts() {
        assert_eq!(decode(&bytes()).expect("whole"), texts());
        for at in 0..bytes().len() {
            let mut damaged = bytes();
            damaged[at] ^= 0x41;
            let Ok(found) = decode(&damaged) else { continue };
            let known: BTreeSet<Hash> = texts().iter().map(|text| text.commitment().0).collect();
            let whole = found.iter().filter(|text| known.contains(&text.commitment().0)).count();
            let texts = texts();
            let before = texts.iter().scan(12, |end, text| {
                *end += 4 + text.encode().len();
                Some(*end)
            });
            assert!(whole >= before.take_while(|end| *end <= at).count(), "damaged at {at}");
        }
    }

    #[test]
    fn a_blob_of_a_newer_release_is_not_corrupt() {
        let mut newer = bytes();
        newer[8] = 2;
        let error = decode(&newer).expect_err("this release cannot read it");
        assert!(matches!(error, Error::Storage(StorageError::Version { found: 2, known: 1, .. })), "{error}");
    }

    #[test]
    fn a_truncated_blob_keeps_its_complete_texts() {
        for length in 12..bytes().len() {
            assert!(texts().starts_with(&decode(&bytes()[..length]).expect("begins well")), "{length}");
        }
    }

    #[test]
    fn golden_bytes_of_sealed_texts() {
        let hex = hex::encode(bytes());
        expect_test::expect!["4c494e4554455854010000002b000000a30002015820010101010101010101010101010101010101010101010101010101010101010102436f6e652b000000a300020158200202020202020202020202020202020202020202020202020202020202020202024374776f2d000000a30002015820030303030303030303030303030303030303030303030303030303030303030302457468726565"].assert_eq(&hex);
    }
}
