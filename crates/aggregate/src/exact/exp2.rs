//! Powers of two with the same bits on every machine, and in any language with IEEE floats (`docs/design/windows.md#decay`).
//!
//! The functions of system libraries differ in their last bit, and checkers in Python cannot link ours.

use std::f64::consts::LN_2;

const DEGREE: usize = 17;

/// The Taylor series, from the highest power: `ln(2)^n / n!`, rounded at each step.
const COEFFICIENTS: [f64; DEGREE + 1] = {
    let (mut coefficients, mut power) = ([1.0; DEGREE + 1], 1);
    while power <= DEGREE {
        coefficients[DEGREE - power] = coefficients[DEGREE - power + 1] * LN_2 / power as f64;
        power += 1;
    }
    coefficients
};

/// Returns about `2^exponent`, for an exponent from -1 to 1. Each product and each sum is rounded.
#[inline]
pub(super) fn exp2(exponent: f64) -> f64 {
    COEFFICIENTS.iter().fold(0.0, |sum, coefficient| sum * exponent + coefficient)
}

/// Replaces each exponent by its [`exp2`]. Each step of a series waits for the one before, so several series advance together.
pub(super) fn exp2_of_each(exponents: &mut [f64]) {
    const TOGETHER: usize = 12;
    let (groups, rest) = exponents.as_chunks_mut::<TOGETHER>();
    for group in groups {
        let mut sums = [0.0; TOGETHER];
        for coefficient in COEFFICIENTS {
            sums.iter_mut().zip(&*group).for_each(|(sum, exponent)| *sum = *sum * exponent + coefficient);
        }
        *group = sums;
    }
    rest.iter_mut().for_each(|exponent| *exponent = exp2(*exponent));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powers_have_the_bits_of_the_design() {
        for (exponent, bits) in [
            (0.0, 0x3ff0_0000_0000_0000_u64),
            (1.0, 0x4000_0000_0000_0000),
            (-1.0, 0x3fe0_0000_0000_0000),
            (0.5, 0x3ff6_a09e_667f_3bcc),
            (-0.5, 0x3fe6_a09e_667f_3bcc),
            (1.0 / 3.0, 0x3ff4_28a2_f98d_728b),
            (-1.0 / 3.0, 0x3fe9_65fe_a53d_6e3d),
            (0.999, 0x3fff_fa52_de61_c11f),
            (-0.999, 0x3fe0_02d7_11c7_9a95),
            (1e-9, 0x3ff0_0000_002f_a1f9),
        ] {
            assert_eq!(exp2(exponent).to_bits(), bits, "{exponent}");
        }
    }

    #[test]
    fn powers_have_the_same_bits_in_groups() {
        let exponents: Vec<f64> = (-50..=50).map(|step| f64::from(step) / 50.0).collect();
        let mut powers = exponents.clone();
        exp2_of_each(&mut powers);
        assert!(
            exponents
                .iter()
                .zip(powers)
                .all(|(exponent, power)| exp2(*exponent).to_bits() == power.to_bits())
        );
    }

    #[test]
    fn powers_are_within_two_steps_of_those_of_the_system() {
        for exponent in (-1000..=1000).map(|step| f64::from(step) / 1000.0) {
            assert!(exp2(exponent).to_bits().abs_diff(exponent.exp2().to_bits()) <= 2, "{exponent}");
        }
    }
}
