//! Exact arithmetic for the brute force, the way it is taught at school.

/// Bits in a digit.
const DIGIT: usize = 32;
/// All floats are whole multiples of two to this power.
const UNIT: i32 = -1074;

/// A whole number. Its digits, the least first, can have any size and sign until they are carried.
#[derive(Debug, Clone, Default)]
struct Whole(Vec<i128>);

/// A finite number: a whole number, times two to a power.
pub(super) type Finite = (i128, i32);

pub(super) fn finite(value: f64) -> Finite {
    let (exponent, fraction) = (value.abs().to_bits() >> 52, i128::from(value.to_bits() % (1 << 52)));
    let (size, power) = match i32::try_from(exponent).expect("11 bits") {
        0 => (fraction, UNIT),
        exponent => (fraction + (1 << 52), UNIT + exponent - 1),
    };
    (if value < 0.0 { -size } else { size }, power)
}

/// The float that is nearest to the sum.
pub(super) fn sum(numbers: &[Finite]) -> f64 {
    // A decayed number can be less than any float.
    let unit = numbers.iter().map(|(_, power)| *power).fold(UNIT, i32::min);
    let mut sum = Whole::default();
    numbers.iter().for_each(|(whole, power)| sum.add(*whole, power.abs_diff(unit) as usize));
    sum.nearest(unit)
}

/// The power of two of `docs/design/windows.md`.
pub(super) fn exp2(exponent: f64) -> f64 {
    let mut series = vec![1.0_f64];
    for power in 1..18_u32 {
        let last = series[series.len() - 1];
        series.push(last * std::f64::consts::LN_2 / f64::from(power));
    }
    series.into_iter().rev().fold(0.0, |sum, factor| sum * exponent + factor)
}

/// The float that is nearest to `n·Σx² − (Σx)²`.
pub(super) fn spread(numbers: &[Finite]) -> f64 {
    let (mut sum, mut spread) = (Whole::default(), Whole::default());
    for (whole, power) in numbers {
        let shift = power.abs_diff(UNIT) as usize;
        sum.add(*whole, shift);
        spread.add(whole * whole, 2 * shift);
    }
    spread.0.iter_mut().for_each(|digit| *digit *= numbers.len() as i128);
    let digits = sum.carried().1.into_iter().enumerate();
    let digits: Vec<(usize, i128)> = digits.filter(|(_, digit)| *digit != 0).collect();
    for (place, digit) in &digits {
        digits
            .iter()
            .for_each(|(other_place, other)| spread.add(-digit * other, (place + other_place) * DIGIT));
    }
    spread.nearest(2 * UNIT)
}

/// The nearest float with eight significant bits.
pub(super) fn eight_bits(value: f64) -> f64 {
    if !value.is_finite() {
        return value;
    }
    let (whole, power) = finite(value.abs());
    let dropped = (i128::BITS - whole.leading_zeros()).saturating_sub(8);
    let kept = (whole as f64 / (1_u64 << dropped) as f64).round_ties_even();
    scaled(kept, power + dropped.cast_signed()).copysign(value)
}

/// Multiplies by a power of two. No step rounds, if a float has the result.
fn scaled(value: f64, power: i32) -> f64 {
    (0..power.abs()).fold(value, |value, _| if power < 0 { value / 2.0 } else { value * 2.0 })
}

impl Whole {
    fn add(&mut self, whole: i128, shift: usize) {
        let first = shift / DIGIT;
        self.0.resize(self.0.len().max(first + 6), 0);
        for part in 0..4 {
            let digit = (whole.abs() >> (part * DIGIT)) % (1 << DIGIT);
            self.0[first + part] += whole.signum() * (digit << (shift % DIGIT));
        }
    }

    /// The sign, and the digits of the size.
    fn carried(&self) -> (f64, Vec<i128>) {
        let (mut digits, mut carry) = (Vec::new(), 0);
        for digit in self.0.iter().chain(&[0; 4]) {
            digits.push((digit + carry).rem_euclid(1 << DIGIT));
            carry = (digit + carry).div_euclid(1 << DIGIT);
        }
        match carry < 0 {
            true => (-1.0, Self(self.0.iter().map(|digit| -digit).collect()).carried().1),
            false => (1.0, digits),
        }
    }

    /// The nearest float to this number times two to a power. Ties go to the even one.
    fn nearest(self, power: i32) -> f64 {
        let (sign, digits) = self.carried();
        let Some(top) = digits.iter().rposition(|digit| *digit != 0) else { return 0.0 };
        let bits = top * DIGIT + digits[top].ilog2() as usize + 1;
        let bit =
            |place: usize| digits.get(place / DIGIT).is_some_and(|digit| digit >> (place % DIGIT) & 1 == 1);
        let dropped = bits.saturating_sub(53).max(UNIT.abs_diff(power) as usize);
        let mut kept = (dropped..bits).rev().fold(0_u64, |kept, place| 2 * kept + u64::from(bit(place)));
        if dropped > 0 && bit(dropped - 1) && (kept % 2 == 1 || (0..dropped - 1).rev().any(bit)) {
            kept += 1;
        }
        sign * scaled(kept as f64, power + i32::try_from(dropped).expect("small"))
    }
}

#[test]
fn the_brute_force_knows_sums_that_floats_get_wrong() {
    let of = |values: &[f64]| values.iter().map(|value| finite(*value)).collect::<Vec<_>>();
    let sums: [(&[f64], f64); 5] = [
        (&[0.1; 10], 1.0),
        (&[1e300, -3.5, -1e300], -3.5),
        (&[9_007_199_254_740_992.0, 1.0], 9_007_199_254_740_992.0),
        (&[9_007_199_254_740_992.0, 1.0, 5e-324], 9_007_199_254_740_994.0),
        (&[f64::MAX, f64::MAX], f64::INFINITY),
    ];
    for (values, expected) in sums {
        assert_eq!(sum(&of(values)).to_bits(), expected.to_bits(), "{values:?}");
    }
    assert_eq!(spread(&of(&[1e15 + 1.0, 1e15 + 2.0, 1e15 + 3.0])).to_bits(), 6.0_f64.to_bits());
    assert_eq!(
        [257.0, 259.0, -0.0].map(|value| eight_bits(value).to_bits()),
        [256.0, 260.0, -0.0].map(f64::to_bits)
    );
}
