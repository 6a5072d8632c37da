//! The BLAKE3 hash of content whose pieces are hashed by several threads.

use std::ops::Range;

use blake3::hazmat::{HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};

use crate::{Hash, Hasher};

/// Hashes one piece. All but the last must have the same size, a power of two from 1,024 on, so that each is a subtree of BLAKE3.
#[derive(Debug)]
pub struct PieceHasher {
    hasher: Hasher,
    is_whole: bool,
}

impl PieceHasher {
    /// Begins a piece of content with `all_bytes`. Only empty content may have an empty piece.
    pub fn new(piece: &Range<u64>, all_bytes: u64) -> Self {
        let mut hasher = Hasher::new();
        hasher.set_input_offset(piece.start);
        Self { hasher, is_whole: *piece == (0..all_bytes) }
    }

    /// Adds its next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    /// Returns what [`Self::merge`] takes.
    pub fn finish(&self) -> [u8; 32] {
        if self.is_whole { *self.hasher.finalize().as_bytes() } else { self.hasher.finalize_non_root() }
    }

    /// The hash of the content, from the results of all pieces in their order.
    pub fn merge(pieces: &[[u8; 32]]) -> Hash {
        if pieces.is_empty() { Hash::of(&[]) } else { Hash::from_bytes(merged(pieces, true)) }
    }
}

/// The hash of some pieces if they are the root, and otherwise the chaining value of their subtree.
fn merged(pieces: &[[u8; 32]], is_root: bool) -> [u8; 32] {
    if let [only] = pieces {
        return *only;
    }
    let (left, right) = pieces.split_at(pieces.len().next_power_of_two() / 2);
    let (left, right) = (merged(left, false), merged(right, false));
    match is_root {
        true => *merge_subtrees_root(&left, &right, Mode::Hash).as_bytes(),
        false => merge_subtrees_non_root(&left, &right, Mode::Hash),
    }
}
