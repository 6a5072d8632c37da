//! Rounds a binary number to the nearest float.

const FRACTION_BITS: i32 = 52;
/// The exponents of the highest bits of the least and the greatest normal float.
const LEAST_EXPONENT: i32 = -1022;
const GREATEST_EXPONENT: i32 = 1023;

/// Returns the float that is nearest to `size * 2^exponent`. Ties go to the even one, and what is too large becomes infinite.
///
/// If `size` has more than 54 bits, its lowest one can stand for any lower bits that are not all zero.
#[inline]
pub(super) fn nearest(size: u128, exponent: i32) -> f64 {
    if size == 0 {
        return 0.0;
    }
    let zeros = size.leading_zeros();
    let aligned = size << zeros;
    let high = (aligned >> 64) as u64 | u64::from(aligned as u64 != 0);
    let highest = exponent + 127 - zeros as i32;
    if highest > GREATEST_EXPONENT {
        return f64::INFINITY;
    }
    // A subnormal float has fewer bits.
    let dropped = 63 - FRACTION_BITS + (LEAST_EXPONENT - highest).max(0);
    if dropped > 64 {
        return 0.0;
    }
    let (kept, rest) = (high >> 1 >> (dropped - 1), high << (64 - dropped));
    let rounds_up = (rest | kept & 1) > 1 << 63;
    // The leading bit of `kept` adds one to the exponent, and so does a carry out of the fraction.
    let biased = (highest - LEAST_EXPONENT).max(0) as u64;
    f64::from_bits((biased << FRACTION_BITS) + kept + u64::from(rounds_up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ties_go_to_the_even_float_at_every_size() {
        let least = f64::from_bits(1);
        for (size, exponent, expected) in [
            ((1 << 53) + 1, 0, 9_007_199_254_740_992.0),
            ((1 << 53) + 3, 0, 9_007_199_254_740_996.0),
            ((1 << 120) + (1 << 67) + 1, -67, 9_007_199_254_740_994.0),
            (1, -1074, least),
            (1, -1075, 0.0),
            (3, -1076, least),
            (3, -1075, 2.0 * least),
            (1, -2000, 0.0),
            ((1 << 53) - 1, -1075, f64::MIN_POSITIVE),
            ((1 << 55) - 3, 969, f64::MAX),
            ((1 << 54) - 1, 970, f64::INFINITY),
            (1, 1024, f64::INFINITY),
        ] {
            assert_eq!(nearest(size, exponent).to_bits(), f64::to_bits(expected), "{size} * 2^{exponent}");
        }
    }
}
