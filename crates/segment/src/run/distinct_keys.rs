//! Distinct keys, numbered in order of first occurrence.

use lineate_types::Bucket;

use super::{
    EncodedKeys, HashedKey, KeyRef,
    key_lookup::{KEYS_AT_ONCE, KeyLookup},
};

/// Each key is stored once. There must be fewer than `u32::MAX`.
#[derive(Debug, Clone, Default)]
pub(crate) struct DistinctKeys {
    keys: EncodedKeys,
    numbers: KeyLookup,
}

impl DistinctKeys {
    /// Returns the numbers of some keys, and adds the new ones.
    pub(crate) fn numbers_of<'k>(&mut self, mut keys: impl Iterator<Item = KeyRef<'k>>) -> Vec<u32> {
        let mut numbers = Vec::with_capacity(keys.size_hint().0);
        loop {
            let some = keys.by_ref().take(KEYS_AT_ONCE).map(|key| (HashedKey::of(key.bytes), key.bucket));
            let (hashed, buckets): (Vec<_>, Vec<_>) = some.unzip();
            if hashed.is_empty() {
                return numbers;
            }
            let found = self.numbers.find_most(&hashed, |number| bytes_of(&self.keys, number));
            for ((found, key), bucket) in found.into_iter().zip(hashed).zip(buckets) {
                numbers.push(found.or_else(|| self.find(key)).unwrap_or_else(|| self.add(key, bucket)));
            }
        }
    }

    /// Returns the number of a key. Adds it if it is new; only then `bucket` is called.
    pub(crate) fn number_of(&mut self, bytes: &[u8], bucket: impl FnOnce() -> Bucket) -> u32 {
        let key = HashedKey::of(bytes);
        self.find(key).unwrap_or_else(|| self.add(key, bucket()))
    }

    /// Returns the number of a key, if it was added.
    fn find(&self, key: HashedKey<'_>) -> Option<u32> {
        self.numbers.find(key, |number| bytes_of(&self.keys, number))
    }

    /// Adds a new key, and returns its number.
    fn add(&mut self, key: HashedKey<'_>, bucket: Bucket) -> u32 {
        let number = self.keys.len() as u32;
        self.keys.push(KeyRef { bucket, bytes: key.bytes() });
        self.numbers.insert(key, number, |number| bytes_of(&self.keys, number));
        number
    }

    /// Returns the keys in the order of their numbers.
    pub(crate) fn keys(&self) -> &EncodedKeys {
        &self.keys
    }
}

fn bytes_of(keys: &EncodedKeys, number: u32) -> &[u8] {
    keys.get(number as usize).expect("invariant: only keys with a number are looked up").bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_numbered_alike_together_and_one_by_one() {
        let keys: Vec<String> = (0..3 * KEYS_AT_ONCE + 5).map(|row| (row * row % 701).to_string()).collect();
        let (mut together, mut alone) = (DistinctKeys::default(), DistinctKeys::default());
        let found =
            together.numbers_of(keys.iter().map(|key| KeyRef { bucket: Bucket(3), bytes: key.as_bytes() }));
        let expected: Vec<u32> =
            keys.iter().map(|key| alone.number_of(key.as_bytes(), || Bucket(3))).collect();
        assert_eq!((found, together.keys()), (expected, alone.keys()));
    }
}
