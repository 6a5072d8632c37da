//! The hybrid of run-length encoding and bit-packing, in which Parquet stores definition levels and dictionary indexes
//! (`Encodings.md` of the Parquet format, "RLE = 3").
//!
//! It is a sequence of runs. A run has either one value and how often it repeats, or groups of eight packed values.

use arrow::array::BooleanBufferBuilder;

/// The number of values in a packed group. Only the last group of a page can be padded.
const GROUP: usize = 8;

/// Appends the definition levels of a column that is not nested, after their length. `values` is the number of set bits in `valid`.
pub(super) fn put_levels(page: &mut Vec<u8>, valid: &BooleanBufferBuilder, values: usize) {
    let mut levels = Vec::new();
    if values == 0 || values == valid.len() {
        put_repeated(&mut levels, u32::from(values > 0), valid.len(), 1);
    } else {
        // Packed levels of one bit are the bitmap of Arrow. Runs within them would save at most a bit for each row, and need a scan of the
        // bitmap.
        put_packed_header(&mut levels, valid.len().div_ceil(GROUP));
        levels.extend_from_slice(valid.as_slice());
    }
    page.extend_from_slice(&(levels.len() as u32).to_le_bytes());
    page.extend_from_slice(&levels);
}

/// Appends dictionary indexes, after their width in bits.
pub(super) fn put_indexes(page: &mut Vec<u8>, indexes: &[u32]) {
    let width = indexes.iter().fold(1_u32, |bits, index| bits | index).ilog2() + 1;
    page.push(width as u8);
    put_runs(page, indexes, width);
}

/// Appends the repetition or definition levels of a nested column, after their length. `greatest` is the greatest possible one, and not 0.
pub(super) fn put_nested_levels(page: &mut Vec<u8>, levels: &[u32], greatest: u32) {
    let mut runs = Vec::new();
    put_runs(&mut runs, levels, greatest.ilog2() + 1);
    page.extend_from_slice(&(runs.len() as u32).to_le_bytes());
    page.extend_from_slice(&runs);
}

fn put_runs(page: &mut Vec<u8>, values: &[u32], width: u32) {
    let mut rest = values;
    loop {
        let mixed: usize = rest.chunks(GROUP).take_while(|group| !repeats(group)).map(<[u32]>::len).sum();
        let (packed, later) = rest.split_at(mixed);
        if !packed.is_empty() {
            put_packed(page, packed, width);
        }
        let Some(&repeated) = later.first() else { return };
        let count = later.iter().take_while(|index| **index == repeated).count();
        put_repeated(page, repeated, count, width);
        rest = later.split_at(count).1;
    }
}

/// Whether a group is complete, and all its values are equal.
fn repeats(group: &[u32]) -> bool {
    group.first().is_some_and(|first| *group == [*first; GROUP])
}

fn put_repeated(page: &mut Vec<u8>, value: u32, count: usize, width: u32) {
    put_varint(page, (count as u64) << 1);
    page.extend(value.to_le_bytes().into_iter().take(width.div_ceil(u8::BITS) as usize));
}

fn put_packed(page: &mut Vec<u8>, values: &[u32], width: u32) {
    let groups = values.len().div_ceil(GROUP);
    put_packed_header(page, groups);
    let end = page.len() + groups * width as usize;
    page.reserve(end - page.len());
    let (mut pending, mut pending_bits) = (0_u64, 0_u32);
    for value in values {
        pending |= u64::from(*value) << pending_bits;
        pending_bits += width;
        if pending_bits >= u32::BITS {
            page.extend_from_slice(&(pending as u32).to_le_bytes());
            pending >>= u32::BITS;
            pending_bits -= u32::BITS;
        }
    }
    page.extend_from_slice(&(pending as u32).to_le_bytes());
    // Only zeros are added or removed.
    page.resize(end, 0);
}

fn put_packed_header(page: &mut Vec<u8>, groups: usize) {
    put_varint(page, ((groups as u64) << 1) | 1);
}

/// Appends a number as ULEB128.
pub(super) fn put_varint(page: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        page.push((number as u8) | 0x80);
        number >>= 7;
    }
    page.push(number as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(indexes: &[u32]) -> Vec<u8> {
        let mut page = Vec::new();
        put_indexes(&mut page, indexes);
        page
    }

    #[test]
    fn indexes_are_packed_as_in_the_example_of_the_format() {
        assert_eq!(encoded(&[0, 1, 2, 3, 4, 5, 6, 7]), [3, 3, 0b1000_1000, 0b1100_0110, 0b1111_1010]);
    }

    #[test]
    fn equal_indexes_become_one_run() {
        let indexes = [vec![1_u32; 300], vec![0, 1]].concat();
        assert_eq!(encoded(&indexes), [1, 0xd8, 0x04, 1, 3, 0b10]);
    }
}
