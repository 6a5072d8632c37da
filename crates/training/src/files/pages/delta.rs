//! The delta encoding of integers (`Encodings.md` of the Parquet format, "DELTA_BINARY_PACKED = 5").
//!
//! After the first value come blocks of differences. A block has its least difference, and the excess of each over that, in miniblocks
//! with a width of their own. All arithmetic wraps at the width of the type.

use super::{hybrid::put_varint, number::Number};

const MINIBLOCKS: usize = 4;
const MINIBLOCK_VALUES: usize = 32;
const BLOCK_VALUES: usize = MINIBLOCKS * MINIBLOCK_VALUES;

/// Appends the values of a page. `T` must be a type of integers.
pub(super) fn put<T: Number>(page: &mut Vec<u8>, values: &[T]) {
    let unused = u64::BITS - u8::BITS * size_of::<T>() as u32;
    let signed = |bits: u64| (bits << unused).cast_signed() >> unused;
    for number in [BLOCK_VALUES, MINIBLOCKS, values.len()] {
        put_varint(page, number as u64);
    }
    put_signed(page, values.first().map_or(0, |first| signed(first.bits())));
    let later = values.get(1..).unwrap_or_default();
    for (after, before) in later.chunks(BLOCK_VALUES).zip(values.chunks(BLOCK_VALUES)) {
        let mut block = [0_i64; BLOCK_VALUES];
        for ((difference, after), before) in block.iter_mut().zip(after).zip(before) {
            *difference = signed(after.bits().wrapping_sub(before.bits()));
        }
        let (differences, padding) = block.split_at_mut(after.len());
        let least = differences.iter().copied().fold(i64::MAX, i64::min);
        padding.fill(least);
        let excesses = block.map(|difference| difference.wrapping_sub(least).cast_unsigned());
        let (miniblocks, _) = excesses.as_chunks::<MINIBLOCK_VALUES>();
        // Those that have only padding keep the width 0, and so have no bytes.
        let mut widths = [0; MINIBLOCKS];
        // parquet-rs cannot skip a miniblock without bytes if the sum of its differences overflows.
        let narrowest = u32::from(least.unsigned_abs() >= (1 << 58) >> unused);
        for (width, miniblock) in
            widths.iter_mut().zip(miniblocks).take(after.len().div_ceil(MINIBLOCK_VALUES))
        {
            *width = narrowest
                .max(u64::BITS - miniblock.iter().fold(0, |bits, excess| bits | excess).leading_zeros());
        }
        put_signed(page, least);
        page.extend(widths.map(|width| width as u8));
        miniblocks.iter().zip(widths).for_each(|(miniblock, width)| put_packed(page, miniblock, width));
    }
}

fn put_packed(page: &mut Vec<u8>, values: &[u64; MINIBLOCK_VALUES], width: u32) {
    let (mut pending, mut pending_bits) = (0_u64, 0);
    for value in values {
        pending |= value << pending_bits;
        pending_bits += width;
        if pending_bits >= u64::BITS {
            page.extend_from_slice(&pending.to_le_bytes());
            pending_bits -= u64::BITS;
            pending = value.unbounded_shr(width - pending_bits);
        }
    }
    page.extend(pending.to_le_bytes().into_iter().take((pending_bits / u8::BITS) as usize));
}

/// Appends a number in the zigzag encoding.
fn put_signed(page: &mut Vec<u8>, number: i64) {
    put_varint(page, ((number << 1) ^ (number >> 63)).cast_unsigned());
}
