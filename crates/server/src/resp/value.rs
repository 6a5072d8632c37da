//! Writes values of features as strings: text and bytes as they are, vectors as their little-endian elements, anything else in the
//! form that `lineate get` prints.

use std::{fmt::Display, io::Write};

use arrow::datatypes::{Decimal128Type, DecimalType, Field};
use lineate_intake::values;
use lineate_node::FeatureValue;
use lineate_types::KeyValue;

use super::reply::{string, written};

/// The digits that a decimal can have.
const DECIMAL_DIGITS: u8 = 38;

/// Writes the value of a feature. Inlined with the code that finds it, so that the value stays in registers.
#[inline(always)]
pub(super) fn write(out: &mut Vec<u8>, field: &Field, value: FeatureValue<'_>) {
    match value {
        FeatureValue::Bool(value) => string(out, if value { "true" } else { "false" }),
        FeatureValue::Int32(value) => string(out, itoa::Buffer::new().format(value)),
        FeatureValue::Int64(value) => string(out, itoa::Buffer::new().format(value)),
        FeatureValue::UInt64(value) => string(out, itoa::Buffer::new().format(value)),
        FeatureValue::Float32(value) => float(out, value),
        FeatureValue::Float64(value) => float(out, value),
        FeatureValue::Bytes(bytes) | FeatureValue::Vector(bytes) => string(out, bytes),
        FeatureValue::Timestamp(time) => display(out, time),
        FeatureValue::Date(days) => display(out, KeyValue::Date(days)),
        FeatureValue::Uuid(bytes) => display(out, KeyValue::Uuid(bytes)),
        FeatureValue::Decimal(digits, scale) => {
            string(out, Decimal128Type::format_decimal(digits, DECIMAL_DIGITS, scale));
        }
        FeatureValue::Nested(array) => string(out, values::text(field, &array, 0)),
    }
}

fn float<F: zmij::Float + Into<f64> + Copy>(out: &mut Vec<u8>, value: F) {
    let wide: f64 = value.into();
    match wide.is_finite() {
        true => string(out, zmij::Buffer::new().format_finite(value)),
        false => string(out, values::odd_float(wide)),
    }
}

/// Writes something as it is printed.
pub(super) fn display(out: &mut Vec<u8>, value: impl Display) {
    written(out, |out| print(out, value));
}

/// Appends something as it is printed.
pub(super) fn print(out: &mut Vec<u8>, value: impl Display) {
    // Writing to memory cannot fail.
    let _ = write!(out, "{value}");
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{ArrayRef, ListArray},
        datatypes::{DataType, Int64Type},
    };
    use lineate_types::TimestampUs;

    use super::*;

    fn text(value: FeatureValue<'_>) -> String {
        let mut out = Vec::new();
        write(&mut out, &Field::new("f", DataType::new_list(DataType::Int64, true), true), value);
        let text = String::from_utf8(out).expect("text");
        let (length, text) = text.split_once("\r\n").expect("a length");
        let text = text.strip_suffix("\r\n").expect("a line end");
        assert_eq!(length, format!("${}", text.len()));
        text.to_owned()
    }

    #[test]
    fn values_are_text() {
        let list = ListArray::from_iter_primitive::<Int64Type, _, _>([Some([Some(1), None])]);
        for (value, expected) in [
            (FeatureValue::Bool(true), "true"),
            (FeatureValue::Int32(i32::MIN), "-2147483648"),
            (FeatureValue::Int64(i64::MAX), "9223372036854775807"),
            (FeatureValue::Float32(0.1), "0.1"),
            (FeatureValue::Float64(0.1), "0.1"),
            (FeatureValue::Float64(-0.0), "-0.0"),
            (FeatureValue::Float64(f64::NAN), "NaN"),
            (FeatureValue::Float32(f32::NEG_INFINITY), "-Infinity"),
            (FeatureValue::Bytes(b"a\r\nb"), "a\r\nb"),
            (FeatureValue::Timestamp(TimestampUs(1)), "1970-01-01T00:00:00.000001Z"),
            (FeatureValue::Date(15_857), "2013-06-01"),
            (FeatureValue::Uuid(*b"0123456789abcdef"), "30313233-3435-3637-3839-616263646566"),
            (FeatureValue::Decimal(-12_345, 2), "-123.45"),
            (FeatureValue::Decimal(5, 0), "5"),
            (FeatureValue::Nested(Arc::new(list) as ArrayRef), "[1,null]"),
        ] {
            let debug = format!("{value:?}");
            assert_eq!(text(value), expected, "{debug}");
        }
    }
}
