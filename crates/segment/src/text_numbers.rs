//! Numbers distinct texts in the order in which they first occur.
//!
//! Texts that repeat are often short, such as codes, categories and ids. These are hashed and compared as one integer.
//!
//! The numbers do not depend on the hashes, which differ from process to process, so that texts cannot be chosen to collide.

use std::{borrow::Borrow, collections::HashMap, hash::Hash};

use foldhash::quality::RandomState;

/// The numbers of texts. Long ones are kept as `T`, which borrows or owns their bytes. There must be fewer than `u32::MAX`.
#[derive(Debug, Default)]
pub struct TextNumbers<T> {
    short: HashMap<u128, u32, RandomState>,
    long: HashMap<T, u32, RandomState>,
}

impl<T: Borrow<[u8]> + Hash + Eq> TextNumbers<T> {
    /// Returns the number of distinct texts, which is also the number of the next new one.
    pub fn count(&self) -> u32 {
        (self.short.len() + self.long.len()) as u32
    }

    /// Returns the number of a text, and adds it if it is new.
    #[inline]
    pub fn number_of<'t>(&mut self, text: &'t [u8]) -> u32
    where
        T: From<&'t [u8]>,
    {
        let next = self.count();
        if let Some(word) = word_of(text) {
            return *self.short.entry(word).or_insert(next);
        }
        if let Some(known) = self.long.get::<[u8]>(text) {
            return *known;
        }
        self.long.insert(T::from(text), next);
        next
    }
}

/// A number that no other text has, if the text has fewer than 16 bytes.
#[inline]
fn word_of(text: &[u8]) -> Option<u128> {
    let (low, high) = match (text.first_chunk::<8>(), text.last_chunk::<8>()) {
        _ if text.len() >= size_of::<u128>() => return None,
        // The two overlap, so the length can take the place of a byte.
        (Some(first), Some(last)) => (u64::from_le_bytes(*first), u64::from_le_bytes(*last) >> u8::BITS),
        _ => (text.iter().fold(0_u64, |word, byte| (word << u8::BITS) | u64::from(*byte)), 0),
    };
    Some(u128::from(high << u8::BITS | text.len() as u64) << u64::BITS | u128::from(low))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_texts_have_the_same_number() {
        // Each has zeros, and at most one other byte.
        let of_length = |length: usize| {
            (0..=length).map(move |place| (0..length).map(|at| if at == place { 255 } else { 0 }).collect())
        };
        let texts: Vec<Vec<u8>> = (0..20).flat_map(of_length).collect();
        let mut numbers = TextNumbers::<Box<[u8]>>::default();
        for _ in 0..2 {
            for (expected, text) in (0_u32..).zip(&texts) {
                assert_eq!(numbers.number_of(text), expected, "{text:?}");
            }
            assert_eq!(numbers.count() as usize, texts.len());
        }
    }
}
