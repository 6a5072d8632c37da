//! Compares conversions between numeric types with exact arithmetic, including the limits of both types.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, ArrowPrimitiveType, AsArray, Decimal256Array, Float32Array, Float64Array,
        PrimitiveArray,
    },
    buffer::Buffer,
    datatypes::{
        ArrowTimestampType, DataType as ArrowType, Date32Type, Date64Type, Decimal32Type, Decimal64Type,
        Decimal128Type, DecimalType, Float16Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type,
        Int64Type, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType,
        TimestampSecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type, i256,
    },
};
use lineate_intake::Intake;
use proptest::{prelude::*, test_runner::TestCaseResult};

use super::{convert, foreign, weather};

const DAY_MS: i128 = 86_400_000;

/// The values before a conversion, some of them null.
type Numbers = Vec<Option<i128>>;

/// Generates numbers near powers of two and ten, whole days, whole microseconds, and others.
fn number() -> impl Strategy<Value = i128> {
    let edge = prop_oneof![
        (0..126_u32).prop_map(|bits| 1_i128 << bits),
        (0..38_u32).prop_map(|digits| 10_i128.pow(digits)),
        any::<i64>().prop_map(i128::from),
        (any::<i64>(), prop::sample::select(vec![1_000, 1_000_000, DAY_MS]))
            .prop_map(|(number, unit)| i128::from(number) / unit * unit),
        any::<i32>().prop_map(|day| i128::from(day) * DAY_MS),
    ];
    (edge, -2..=2_i128, any::<bool>()).prop_map(
        |(edge, beside, is_negative)| {
            if is_negative { -edge + beside } else { edge + beside }
        },
    )
}

fn numbers() -> impl Strategy<Value = Numbers> {
    prop::collection::vec(prop::option::weighted(0.8, number()), 1..4)
}

/// Creates a column of the numbers that fit its type. The others become null.
fn column<T: ArrowPrimitiveType>(numbers: &[Option<i128>]) -> (PrimitiveArray<T>, Numbers)
where
    T::Native: TryFrom<i128> + TryInto<i128>,
{
    let column: PrimitiveArray<T> =
        numbers.iter().map(|number| number.and_then(|number| T::Native::try_from(number).ok())).collect();
    let held = column.iter().map(|value| value.and_then(|value| value.try_into().ok())).collect();
    (column, held)
}

/// Checks that each value is converted to the result of `exact`. If `exact` has no result for a value, the conversion
/// must reject the first such value.
fn check(
    found: Result<ArrayRef, String>,
    numbers: &[Option<i128>],
    exact: impl Fn(i128) -> Option<i128>,
) -> TestCaseResult {
    let lost = numbers.iter().position(|number| number.is_some_and(|number| exact(number).is_none()));
    match (found, lost) {
        (Ok(found), None) => {
            let expected: Numbers = numbers.iter().map(|number| number.and_then(&exact)).collect();
            prop_assert_eq!(values(&found), expected);
        }
        (Err(why), Some(row)) => {
            prop_assert!(why.starts_with(&format!("row {}, column `temp`: ", row + 1)), "{why}");
        }
        (found, lost) => prop_assert!(false, "{found:?}, but the first number lost is that of row {lost:?}"),
    }
    Ok(())
}

fn values(column: &ArrayRef) -> Numbers {
    fn of<T: ArrowPrimitiveType<Native: Into<i128>>>(column: &ArrayRef) -> Numbers {
        column.as_primitive::<T>().iter().map(|value| value.map(Into::into)).collect()
    }
    match column.data_type() {
        ArrowType::Int32 => of::<Int32Type>(column),
        ArrowType::Int64 => of::<Int64Type>(column),
        ArrowType::Date32 => of::<Date32Type>(column),
        ArrowType::Timestamp(..) => of::<TimestampMicrosecondType>(column),
        _ => of::<Decimal128Type>(column),
    }
}

fn fits<T: TryFrom<i128>>(number: i128) -> Option<i128> {
    T::try_from(number).is_ok().then_some(number)
}

/// Converts a decimal to another precision and scale. Returns `None` if it does not fit or would lose digits other
/// than zeros.
fn rescaled(number: &str, (own, from): (u8, i8), (precision, to): (u8, i8)) -> Option<i128> {
    let (sign, digits) = number.strip_prefix('-').map_or(("", number), |digits| ("-", digits));
    if digits == "0" {
        return Some(0);
    }
    let shift = i32::from(to) - i32::from(from);
    let moved = match usize::try_from(shift) {
        Ok(zeros) => format!("{digits}{}", "0".repeat(zeros)),
        Err(_) => digits.strip_suffix(&"0".repeat(shift.unsigned_abs() as usize))?.to_owned(),
    };
    let fits = digits.len() <= usize::from(own) && moved.len() <= usize::from(precision);
    fits.then(|| format!("{sign}{moved}").parse().expect("38 digits"))
}

/// Generates a precision up to `most`, and a scale from `least_scale` up to the precision.
fn decimal(most: u8, least_scale: i8) -> impl Strategy<Value = (u8, i8)> {
    (1..=most).prop_flat_map(move |precision| (Just(precision), least_scale..=precision as i8))
}

fn check_integers<T: ArrowPrimitiveType>(numbers: &[Option<i128>]) -> TestCaseResult
where
    T::Native: TryFrom<i128> + TryInto<i128>,
{
    let (column, held) = column::<T>(numbers);
    let integers: ArrayRef = Arc::new(column);
    check(convert(integers.clone(), "int32"), &held, fits::<i32>)?;
    check(convert(integers, "int64"), &held, fits::<i64>)
}

/// Checks timestamps of a unit, with a zone or as UTC without one.
fn check_times<T: ArrowTimestampType>(
    numbers: &[Option<i128>],
    zone: Option<&str>,
    exact: impl Fn(i128) -> Option<i128>,
) -> TestCaseResult {
    let (column, held) = column::<T>(numbers);
    let times: ArrayRef = Arc::new(column.with_timezone_opt(zone));
    let mut view = weather(&[("temp", "timestamp")]);
    view.naive_times_are_utc = true;
    let found = Intake::new(&view).convert(&foreign(vec![("temp", times)]), 0);
    let found = found.map(|batch| batch.column_by_name("temp").expect("there").clone());
    check(found.map_err(|cause| cause.to_string()), &held, exact)
}

fn check_decimals<T: DecimalType>(
    numbers: &[Option<i128>],
    (precision, scale): (u8, i8),
    wanted: (u8, i8),
) -> TestCaseResult
where
    T::Native: TryFrom<i128> + TryInto<i128>,
{
    let (column, held) = column::<T>(numbers);
    let column = column.with_precision_and_scale(precision, scale).expect("a type");
    let found = convert(Arc::new(column), &format!("decimal({},{})", wanted.0, wanted.1));
    check(found, &held, |number| rescaled(&number.to_string(), (precision, scale), wanted))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn integers_of_every_width_keep_their_value(numbers in numbers()) {
        check_integers::<Int8Type>(&numbers)?;
        check_integers::<Int16Type>(&numbers)?;
        check_integers::<Int32Type>(&numbers)?;
        check_integers::<Int64Type>(&numbers)?;
        check_integers::<UInt8Type>(&numbers)?;
        check_integers::<UInt16Type>(&numbers)?;
        check_integers::<UInt32Type>(&numbers)?;
        check_integers::<UInt64Type>(&numbers)?;
    }

    #[test]
    fn times_of_every_unit_keep_their_instant(
        numbers in numbers(),
        zone in prop::sample::select(vec![None, Some("UTC"), Some("+02:00"), Some("America/New_York")]),
    ) {
        check_times::<TimestampSecondType>(&numbers, zone, |number| fits::<i64>(number * 1_000_000))?;
        check_times::<TimestampMillisecondType>(&numbers, zone, |number| fits::<i64>(number * 1_000))?;
        check_times::<TimestampMicrosecondType>(&numbers, zone, Some)?;
        check_times::<TimestampNanosecondType>(&numbers, zone, |number| Some(number.div_euclid(1_000)))?;
    }

    #[test]
    fn dates_keep_their_day(numbers in numbers()) {
        let (column, held) = column::<Date64Type>(&numbers);
        let exact = |number| fits::<i32>(number / DAY_MS).filter(|_| number % DAY_MS == 0);
        check(convert(Arc::new(column), "date"), &held, exact)?;
    }

    #[test]
    fn decimals_of_every_width_keep_their_value(
        numbers in numbers(),
        narrow in decimal(9, -9),
        middle in decimal(18, -18),
        wide in decimal(38, 0),
        wanted in decimal(20, 0),
        widest in decimal(38, 0),
    ) {
        check_decimals::<Decimal32Type>(&numbers, narrow, wanted)?;
        check_decimals::<Decimal64Type>(&numbers, middle, wanted)?;
        check_decimals::<Decimal128Type>(&numbers, wide, wanted)?;
        check_decimals::<Decimal128Type>(&numbers, wide, widest)?;
        check_decimals::<Decimal128Type>(&numbers, widest, widest)?;
    }

    #[test]
    fn decimals_of_76_digits_keep_their_value(
        number in number(),
        zeros in 0..37_u32,
        found in decimal(76, 0),
        wanted in decimal(38, 0),
    ) {
        let wide = i256::from_i128(10_i128.pow(zeros)).checked_mul(i256::from_i128(number)).expect("fits");
        let column = Decimal256Array::from(vec![wide]).with_precision_and_scale(found.0, found.1);
        let converted =
            convert(Arc::new(column.expect("a type")), &format!("decimal({},{})", wanted.0, wanted.1));
        check(converted, &[Some(0)], |_| rescaled(&wide.to_string(), found, wanted))?;
    }

    #[test]
    fn a_float64_only_loses_digits_as_a_float32_with_a_notice(
        any in any::<u64>(),
        single in any::<u32>(),
        beside in -1..=1_i64,
    ) {
        let near = f64::from(f32::from_bits(single)).to_bits().wrapping_add_signed(beside);
        for double in [any, near].map(f64::from_bits).into_iter().filter(|double| !double.is_nan()) {
            let rows = foreign(vec![("temp", Arc::new(Float64Array::from(vec![double])))]);
            let intake = Intake::new(&weather(&[("temp", "float32")]));
            let Ok(found) = intake.convert(&rows, 0) else {
                prop_assert!(double.abs() > f32::MAX.into() && double.is_finite(), "{double:e}");
                continue;
            };
            let found = found.column_by_name("temp").expect("there").as_primitive::<Float32Type>().value(0);
            let is_exact = f64::from(found).to_bits() == double.to_bits();
            prop_assert_eq!(is_exact, is_float32(double));
            let is_kept = is_exact || format!("{found:e}") == format!("{double:e}");
            prop_assert_eq!(intake.notices().of_file("").is_empty(), is_kept, "{:e}", double);
            prop_assert_eq!(intake.with_rounding(false).convert(&rows, 0).is_ok(), is_kept);
        }
    }

    #[test]
    fn a_float32_keeps_sign_exponent_and_fraction_as_a_float64(bits in any::<u32>()) {
        let column = Float32Array::from(vec![f32::from_bits(bits)]);
        let found = convert(Arc::new(column), "float64").expect("wider").as_primitive::<Float64Type>().value(0);
        prop_assert_eq!(parts(found.to_bits(), 11, 52), parts(bits.into(), 8, 23));
    }
}

#[test]
fn every_float16_keeps_sign_exponent_and_fraction() {
    let bits: Vec<u16> = (0..=u16::MAX).collect();
    let halves: ArrayRef = Arc::new(PrimitiveArray::<Float16Type>::new(Buffer::from_vec(bits).into(), None));
    let singles = convert(halves.clone(), "float32").expect("wider");
    let doubles = convert(halves, "float64").expect("wider");
    let singles = singles.as_primitive::<Float32Type>().values().iter();
    let doubles = doubles.as_primitive::<Float64Type>().values().iter();
    for (half, (single, double)) in (0_u64..).zip(singles.zip(doubles)) {
        assert_eq!(parts(single.to_bits().into(), 8, 23), parts(half, 5, 10), "{half:04x}");
        assert_eq!(parts(double.to_bits(), 11, 52), parts(half, 5, 10), "{half:04x}");
    }
}

/// Splits a float into its sign, an odd integer and a power of two. Infinities and NaNs have no exponent, and their
/// integer is the payload, aligned to 52 bits.
fn parts(bits: u64, exponent_bits: u32, fraction_bits: u32) -> (bool, u64, Option<i32>) {
    let is_negative = bits >> (exponent_bits + fraction_bits) == 1;
    let all_ones = (1 << exponent_bits) - 1;
    let exponent = (bits >> fraction_bits) & all_ones;
    let fraction = bits & ((1 << fraction_bits) - 1);
    if exponent == all_ones {
        return (is_negative, fraction << (52 - fraction_bits), None);
    }
    let significand = if exponent == 0 { fraction } else { fraction | 1 << fraction_bits };
    if significand == 0 {
        return (is_negative, 0, Some(0));
    }
    let zeros = significand.trailing_zeros();
    let bias = (all_ones >> 1) as i32;
    let power = exponent.max(1) as i32 - bias - fraction_bits as i32 + zeros as i32;
    (is_negative, significand >> zeros, Some(power))
}

/// Returns true if a float32 can represent a float64, which must not be NaN.
fn is_float32(double: f64) -> bool {
    let (_, odd, power) = parts(double.to_bits(), 11, 52);
    let Some(power) = power else { return true };
    let bits = (u64::BITS - odd.leading_zeros()) as i32;
    bits <= 24 && power >= -149 && power + bits <= 128
}

#[test]
fn the_default_nan_converts_to_float32() {
    let column = Float64Array::from(vec![f64::NAN, f64::from_bits(0x7ff8_0000_0000_0001)]);
    let column: ArrayRef = Arc::new(column);
    let found = convert(column.slice(0, 1), "float32").expect("a float32");
    assert_eq!(found.as_primitive::<Float32Type>().value(0).to_bits(), f32::NAN.to_bits());
    assert_eq!(convert(column, "float32"), Err("row 2, column `temp`: NaN does not fit float32".into()));
}

#[test]
fn invalid_decimals_behind_nulls_are_ignored() {
    let longest = i256::from_i128(i128::MAX).checked_mul(i256::from_i128(1_000)).expect("fits");
    let nulls = vec![false, true].into();
    let column = Decimal256Array::new(vec![longest, i256::from_i128(15)].into(), Some(nulls));
    let column = column.with_precision_and_scale(10, 1).expect("a type");
    let found = convert(Arc::new(column), "decimal(38,2)").expect("a null and a number");
    assert_eq!(values(&found), [None, Some(150)]);
}
