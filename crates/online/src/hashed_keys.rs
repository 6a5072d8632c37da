//! Keys as the hot table is asked for them.

/// The canonical bytes of some keys, back to back, with their hashes. If a part of a key is null, it has no bytes.
#[derive(Debug, Default, Clone)]
pub(crate) struct HashedKeys {
    /// The parts of a key are appended here, before it is [ended](Self::end_key).
    pub(crate) bytes: Vec<u8>,
    ends: Vec<usize>,
    hashes: Vec<u64>,
}

impl HashedKeys {
    /// The approximate size of a key.
    const USUAL_BYTES: usize = 16;

    pub(crate) fn with_capacity(keys: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(keys * Self::USUAL_BYTES),
            ends: Vec::with_capacity(keys),
            hashes: Vec::with_capacity(keys),
        }
    }

    /// Completes the key to which the last bytes belong.
    pub(crate) fn end_key(&mut self, hash: impl FnOnce(&[u8]) -> u64) {
        let start = self.ends.last().copied().unwrap_or(0);
        self.ends.push(self.bytes.len());
        self.hashes.push(hash(self.bytes.get(start..).unwrap_or_default()));
    }

    /// The number of keys.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are several keys, and all are the same, as the user of a ranking request is. Usually two hashes decide that.
    pub(crate) fn is_repeated(&self) -> bool {
        let mut keys = self.iter();
        self.len() > 1
            && keys.next().is_some_and(|(first, hash)| keys.all(|key| key.1 == hash && key.0 == first))
    }

    /// Only the first key.
    pub(crate) fn first(&self) -> Self {
        let mut first = Self::with_capacity(1);
        if let Some((key, hash)) = self.iter().next() {
            first.bytes.extend_from_slice(key);
            first.end_key(|_| hash);
        }
        first
    }

    /// All keys with their hashes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).zip(&self.hashes).map(|((start, end), hash)| {
            let key = self.bytes.get(start..*end);
            (key.expect("invariant: each key ends where the next one starts"), *hash)
        })
    }
}
