//! Buffers bytes so that they are hashed in large pieces, which is much faster with BLAKE3. It hashes many chunks at once
//! only where the bytes so far are a multiple of them, so all pieces but the last are multiples of the buffer.

use lineate_types::{Hash, Hasher};

/// The size of the buffer.
const STAGED: usize = 32 * 1024;

#[derive(Debug, Clone)]
pub(super) struct ByteStream {
    hasher: Hasher,
    staged: Vec<u8>,
}

impl ByteStream {
    pub(super) fn new() -> Self {
        Self { hasher: Hasher::new(), staged: Vec::new() }
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: &[u8]) {
        match self.staged.len() + bytes.len() < STAGED {
            true => self.staged.extend_from_slice(bytes),
            false => self.push_many(bytes),
        }
    }

    /// Adds bytes that fill the buffer. Whole pieces are hashed without copying them.
    fn push_many(&mut self, bytes: &[u8]) {
        let (filling, later) = bytes.split_at((STAGED - self.staged.len()) % STAGED);
        self.staged.extend_from_slice(filling);
        self.flush();
        let (whole, rest) = later.split_at(later.len() / STAGED * STAGED);
        self.hasher.update(whole);
        self.staged.extend_from_slice(rest);
    }

    fn flush(&mut self) {
        self.hasher.update(&self.staged);
        self.staged.clear();
    }

    pub(super) fn finish(mut self) -> Hash {
        self.flush();
        Hash::finish(&self.hasher)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_does_not_depend_on_the_pieces() {
        let bytes: Vec<u8> = (0..5 * STAGED + 3).map(|byte| (byte % 251) as u8).collect();
        for length in [1, 1_000, STAGED - 1, STAGED, STAGED + 1, 3 * STAGED + 7] {
            let mut stream = ByteStream::new();
            bytes.chunks(length).for_each(|piece| stream.push(piece));
            assert_eq!(stream.finish(), Hash::of(&bytes), "pieces of {length} bytes");
        }
    }
}
