//! Random changes of bytes.

use std::ops::Range;

/// The longest input, unless its seed is longer.
const INPUT_BYTES: usize = 32 * 1024;
/// Numbers at which parsers of binary formats tend to go wrong.
const EDGES: [u64; 12] =
    [0, 1, 0x7f, 0x80, 0xff, 0x7fff, 0xffff, 0x7fff_ffff, 0xffff_ffff, 1 << 62, u64::MAX >> 1, u64::MAX];

/// Makes inputs from others. Its random numbers are those of SplitMix64.
pub(super) struct Mutator<'a> {
    state: u64,
    dictionary: &'a [&'a [u8]],
}

impl<'a> Mutator<'a> {
    pub(super) fn new(seed: u64, dictionary: &'a [&'a [u8]]) -> Self {
        Self { state: seed, dictionary }
    }

    /// A number below `end`, or zero.
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end.max(1) as u64) as usize
    }

    /// Returns `parent` with a few changes, some of which take bytes from `other`.
    pub(super) fn mutate(&mut self, parent: &[u8], other: &[u8]) -> Vec<u8> {
        let mut input = parent.to_vec();
        let most_changes = 1 << self.below(4);
        // In a format with offsets, moving bytes only ever leads to the first error.
        let keeps_length = self.below(3) == 0;
        for _ in 0..=self.below(most_changes) {
            let at = self.below(input.len() + 1);
            let piece = self.piece(input.get(at).copied().unwrap_or_default(), &input, other);
            let replaced = match self.below(4) {
                _ if keeps_length => piece.len(),
                0 => piece.len(),
                1 => 0,
                2 => input[at..].iter().take_while(|byte| byte.is_ascii_alphanumeric()).count(),
                _ => self.range(input.len()).len(),
            };
            input.splice(at..input.len().min(at + replaced), piece);
        }
        input.truncate(if keeps_length { parent.len() } else { INPUT_BYTES.max(parent.len()) });
        input
    }

    /// Bytes for a place that has the byte `old`.
    fn piece(&mut self, old: u8, input: &[u8], other: &[u8]) -> Vec<u8> {
        match self.below(12) {
            0 => Vec::new(),
            1 => vec![old ^ (1 << self.below(8))],
            2 => vec![old.wrapping_add(self.below(9) as u8).wrapping_sub(4)],
            3 => vec![self.below(256) as u8],
            4 => vec![b'0' + self.below(10) as u8],
            5 => EDGES[self.below(EDGES.len())].to_le_bytes()[..1 << self.below(4)].to_vec(),
            6 => other[self.range(other.len())].to_vec(),
            7 => {
                let most_copies = 1 << self.below(7);
                input[self.range(input.len())].repeat(1 + self.below(most_copies))
            }
            _ => match self.dictionary.get(self.below(self.dictionary.len())) {
                Some(word) => word.to_vec(),
                None => vec![old ^ (1 << self.below(8))],
            },
        }
    }

    /// A range within `length` bytes, mostly a short one.
    fn range(&mut self, length: usize) -> Range<usize> {
        let (start, longest) = (self.below(length), 2 << self.below(8));
        start..length.min(start + 1 + self.below(longest))
    }
}
