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

    /// All keys with their hashes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).zip(&self.hashes).map(|((start, end), hash)| {
            let key = self.bytes.get(start..*end);
            (key.expect("invariant: each key ends where the next one starts"), *hash)
        })
    }
}
