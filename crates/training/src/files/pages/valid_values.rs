//! Copies the values of a column that are not null.

use arrow::buffer::NullBuffer;

/// The rows of one word of a bitmap.
const WORD_ROWS: usize = u64::BITS as usize;

/// Appends the values that are not null. `nulls` must be as long as `values`.
///
/// Each value is written, and the next one overwrites it if it is null. So there is no branch that scattered nulls make unpredictable.
pub(super) fn append_valid<T: Copy + Default>(values: &[T], nulls: &NullBuffer, to: &mut Vec<T>) {
    to.reserve(values.len() - nulls.null_count());
    let mut kept = [T::default(); WORD_ROWS];
    for (values, mut bits) in values.chunks(WORD_ROWS).zip(nulls.inner().bit_chunks().iter_padded()) {
        if bits == u64::MAX {
            to.extend_from_slice(values);
            continue;
        }
        let mut count = 0;
        for value in values {
            if let Some(place) = kept.get_mut(count % WORD_ROWS) {
                *place = *value;
            }
            count += (bits & 1) as usize;
            bits >>= 1;
        }
        to.extend_from_slice(kept.split_at(count).0);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn exactly_the_valid_values_are_appended(
            valid in prop_oneof![prop::collection::vec(any::<bool>(), 9..200), (9..200_usize).prop_map(|rows| vec![true; rows])],
            skipped in 0..9_usize,
        ) {
            let nulls = NullBuffer::from(valid.as_slice()).slice(skipped, valid.len() - skipped);
            let (rows, mut found): (Vec<usize>, _) = ((skipped..valid.len()).collect(), vec![999]);
            append_valid(&rows, &nulls, &mut found);
            let expected: Vec<usize> = [999].into_iter().chain(rows.into_iter().filter(|row| valid[*row])).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
