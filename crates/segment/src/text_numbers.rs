//! Numbers distinct texts in the order in which they first occur.
//!
//! Texts that repeat are often short, such as codes of countries or airports. These are hashed and compared as one integer.
//!
//! The numbers do not depend on the hashes, which differ from process to process, so that texts cannot be chosen to collide.

use std::{borrow::Borrow, collections::HashMap, hash::Hash};

use foldhash::quality::RandomState;

/// The numbers of texts. Long ones are kept as `T`, which borrows or owns their bytes. There must be fewer than `u32::MAX`.
#[derive(Debug, Default)]
pub struct TextNumbers<T> {
    short: HashMap<u64, u32, RandomState>,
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
        if text.len() < size_of::<u64>() {
            // The leading one tells texts apart that differ only in leading zeros.
            let word = text.iter().fold(1_u64, |word, byte| (word << u8::BITS) | u64::from(*byte));
            return *self.short.entry(word).or_insert(next);
        }
        if let Some(known) = self.long.get::<[u8]>(text) {
            return *known;
        }
        self.long.insert(T::from(text), next);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_texts_have_the_same_number() {
        let of_length = |length: usize| [0_u8, 1, 255].map(|byte| vec![byte; length]);
        let texts: Vec<Vec<u8>> = (1..12).flat_map(of_length).chain([Vec::new()]).collect();
        let mut numbers = TextNumbers::<Box<[u8]>>::default();
        for _ in 0..2 {
            for (expected, text) in (0_u32..).zip(&texts) {
                assert_eq!(numbers.number_of(text), expected, "{text:?}");
            }
            assert_eq!(numbers.count() as usize, texts.len());
        }
    }
}
