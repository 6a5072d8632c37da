//! Numbers. What is accepted has the value that the standard library finds, and what we write is read back.

use arrow::{
    array::{Array, ArrayRef, AsArray},
    datatypes::{DataType, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type},
};
use lineate_harness::fuzz::Target;
use lineate_types::{DecimalMark, FileOptions};

use super::{Input, dictionary, read_field, read_request, seeds};

const TYPES: [&str; 5] = ["int64", "float64", "decimal(38,9)", "int32", "float32"];
const TEXTS: [&str; 9] = [
    "12",
    "-1.5e3",
    "1,234.50",
    "1.234.567,8",
    "9007199254740993",
    "−1\u{202f}234",
    "12,34,567",
    "-inf",
    " NA",
];
const WORDS: &str = ",~.~-~+~−~e~E-~ ~'~\u{a0}~000~,000~.000~0~9~nan~Infinity~NULL~1e308~5e-324~2147483648~9223372036854775807~16777217~_~%";

#[test]
fn fuzz_numbers() {
    let seeds = seeds(&TEXTS, &[0, 1, 2]);
    Target { name: "numbers", seeds, dictionary: &dictionary(WORDS), short_run: 700, check: &check }.run();
}

fn check(input: &[u8]) -> String {
    let input = Input::of(input);
    check_round_trip(input.number() >> (input.choice % 64), input.choice);
    let (text, data_type) =
        (String::from_utf8_lossy(input.bytes), TYPES[usize::from(input.choice) % TYPES.len()]);
    let options = FileOptions { decimal_mark: input.options.decimal_mark, ..FileOptions::default() };
    let result = read_field(&text, data_type, &options);
    if let Ok(plain) = read_request(&text, data_type) {
        assert!(has_value(&plain, &text), "a lookup reads {text:?} as {plain:?}");
        assert!(result.is_ok() || options.decimal_mark != Some(DecimalMark::Point), "{result:?}");
    }
    let (column, notices) = match result {
        Ok(read) => read,
        Err(why) => {
            assert!(text.parse::<i16>().is_err(), "{why}");
            return why;
        }
    };
    // `amounts_keep_their_sign_and_their_marks` is about these.
    if notices.contains("amounts") {
        return notices;
    }
    if column.is_null(0) {
        assert!(!text.contains(|next: char| next.is_ascii_digit()), "{text:?} is null");
        return notices;
    }
    let plain = |fraction: char| -> String {
        let kept = text
            .trim()
            .chars()
            .filter(|next| *next == fraction || next.is_ascii_alphanumeric() || "+-−".contains(*next));
        kept.collect::<String>().replace(fraction, ".").replace('−', "-")
    };
    let is_right = match options.decimal_mark {
        Some(DecimalMark::Point) => has_value(&column, &plain('.')),
        Some(DecimalMark::Comma) => has_value(&column, &plain(',')),
        None => has_value(&column, &plain('.')) || has_value(&column, &plain(',')),
    };
    assert!(is_right, "{text:?} is read as {column:?}");
    assert!(has_value(&column, &text) || !notices.is_empty(), "{text:?} is converted silently");
    notices
}

/// Whether the first value of a column is the number that the standard library reads from a text.
fn has_value(column: &ArrayRef, text: &str) -> bool {
    let same = |found: f64, expected: f64| {
        found.to_bits() == expected.to_bits() || found.is_nan() && expected.is_nan()
    };
    let Ok(float) = text.parse::<f64>() else { return false };
    let is_whole =
        |found: i64| text.parse().map_or(found as f64 == float, |whole: i128| whole == found.into());
    match column.data_type() {
        DataType::Int32 => is_whole(column.as_primitive::<Int32Type>().value(0).into()),
        DataType::Int64 => is_whole(column.as_primitive::<Int64Type>().value(0)),
        DataType::Float64 => same(column.as_primitive::<Float64Type>().value(0), float),
        DataType::Float32 => text.parse().is_ok_and(|single: f32| {
            same(column.as_primitive::<Float32Type>().value(0).into(), single.into())
        }),
        _ => format!("{}e-9", column.as_primitive::<Decimal128Type>().value(0)).parse() == Ok(float),
    }
}

/// A number of hundredths is exact with every mark for thousands, without options.
fn check_round_trip(hundredths: i64, choice: u8) {
    let (between, mark) =
        [(",", "."), (".", ","), ("\u{a0}", ","), ("'", "."), ("", ",")][usize::from(choice % 5)];
    let (whole, fraction) = ((hundredths.unsigned_abs() / 100).to_string(), hundredths.unsigned_abs() % 100);
    let groups: Vec<&str> = whole.as_bytes().rchunks(3).rev().flat_map(str::from_utf8).collect();
    let text =
        format!("{}{}{mark}{fraction:02}", if hundredths < 0 { "-" } else { "" }, groups.join(between));
    let (column, _) = read_field(&text, "decimal(38,2)", &FileOptions::default()).expect(&text);
    assert_eq!(column.as_primitive::<Decimal128Type>().value(0), hundredths.into(), "{text}");
}
