//! What vectors cost, and how they grow without slack.
//!
//! The allocator rounds a block up to one of four sizes for each doubling. A vector that grows to the next of these sizes wastes nothing
//! that was not lost already, and still grows geometrically.

/// The memory that the allocator uses for a block of `bytes`.
pub(super) fn block_bytes(bytes: usize) -> usize {
    match bytes {
        0..=8 => bytes.next_multiple_of(8),
        _ => bytes.next_multiple_of((1 << (bytes.ilog2() - 2)).max(16)),
    }
}

/// The memory of the block of a vector.
pub(super) fn vector_bytes<T>(vector: &Vec<T>) -> usize {
    block_bytes(vector.capacity() * size_of::<T>())
}

/// Makes room for `more` items in the smallest block that holds them.
pub(super) fn make_room<T>(vector: &mut Vec<T>, more: usize) {
    if vector.len() + more > vector.capacity() {
        vector.reserve_exact(capacity_for::<T>(vector.len() + more) - vector.len());
    }
}

/// Moves the items to the smallest block that holds them.
pub(super) fn trim<T>(vector: &mut Vec<T>) {
    let capacity = capacity_for::<T>(vector.len());
    if capacity < vector.capacity() {
        // `shrink_to` would let the allocator keep a block that is up to twice as large.
        let mut smaller = Vec::with_capacity(capacity);
        smaller.append(vector);
        *vector = smaller;
    }
}

fn capacity_for<T>(items: usize) -> usize {
    block_bytes(items * size_of::<T>()) / size_of::<T>()
}
