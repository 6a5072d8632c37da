//! Writes the decimals of Kafka Connect as text.

use arrow::datatypes::i256;

/// The largest scale, positive or negative.
const MOST_SCALE: usize = 1_000;

/// The digits of a big-endian integer in two's complement, divided by ten to the power of `scale`. `None` if they are too many.
pub fn decimal_text(unscaled: &[u8], scale: i32) -> Option<String> {
    let places = usize::try_from(scale.unsigned_abs()).ok().filter(|places| *places <= MOST_SCALE)?;
    let is_negative = unscaled.first().is_some_and(|first| *first >= 0x80);
    let mut extended = [if is_negative { 0xff_u8 } else { 0 }; 32];
    let start = extended.len().checked_sub(unscaled.len())?;
    extended[start..].copy_from_slice(unscaled);
    let number = i256::from_be_bytes(extended).to_string();
    if scale <= 0 {
        let zeros = if number == "0" { 0 } else { places };
        return Some(format!("{number}{}", "0".repeat(zeros)));
    }
    let digits = format!("{:0>width$}", number.trim_start_matches('-'), width = places + 1);
    let (whole, fraction) = digits.split_at(digits.len() - places);
    let sign = if is_negative { "-" } else { "" };
    Some(format!("{sign}{whole}.{fraction}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_places_the_point() {
        assert_eq!(decimal_text(b"\x04\xd2", 2).as_deref(), Some("12.34"));
        assert_eq!(decimal_text(b"\xfb", 3).as_deref(), Some("-0.005"));
        assert_eq!(decimal_text(b"\x07", -2).as_deref(), Some("700"));
        assert_eq!(decimal_text(b"", -2).as_deref(), Some("0"));
        assert_eq!(decimal_text(&[1; 33], 0), None);
    }
}
