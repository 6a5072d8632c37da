//! Writes values of Arrow columns as JSON and as text.
//!
//! Bytes are base64; decimals, NaN and infinities are text; times are RFC 3339 in microseconds and UTC; `json` values
//! are returned unchanged. The text of an error is never a value.

use arrow::{
    array::{Array, ArrayRef, AsArray, FixedSizeBinaryArray, MapArray, StructArray},
    compute::cast,
    datatypes::{
        DataType, Date32Type, Date64Type, Decimal128Type, Decimal256Type, Field, Float32Type, Float64Type,
        Int8Type, Int16Type, Int32Type, Int64Type, TimeUnit, TimestampMicrosecondType,
        TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType, UInt8Type, UInt16Type,
        UInt32Type, UInt64Type,
    },
    util::display::{ArrayFormatter, FormatOptions},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use lineate_types::{KeyValue, TimestampUs};
use serde_json::{Map, Number, Value};

/// What Arrow writes for a duration that is out of range, instead of returning an error.
const INVALID_DURATION: &str = "<invalid>";

/// What a formula begins with. Some spreadsheets also take the full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// The value of a row of a column as JSON; a row outside the column is null.
pub fn json(field: &Field, array: &ArrayRef, row: usize) -> Value {
    if row >= array.len() || array.is_null(row) {
        return Value::Null;
    }
    match field.data_type() {
        DataType::Null => Value::Null,
        DataType::Boolean => array.as_boolean().value(row).into(),
        DataType::Int8 => array.as_primitive::<Int8Type>().value(row).into(),
        DataType::Int16 => array.as_primitive::<Int16Type>().value(row).into(),
        DataType::Int32 => array.as_primitive::<Int32Type>().value(row).into(),
        DataType::Int64 => array.as_primitive::<Int64Type>().value(row).into(),
        DataType::UInt8 => array.as_primitive::<UInt8Type>().value(row).into(),
        DataType::UInt16 => array.as_primitive::<UInt16Type>().value(row).into(),
        DataType::UInt32 => array.as_primitive::<UInt32Type>().value(row).into(),
        DataType::UInt64 => array.as_primitive::<UInt64Type>().value(row).into(),
        DataType::Float32 => float32(array.as_primitive::<Float32Type>().value(row)),
        DataType::Float64 => float64(array.as_primitive::<Float64Type>().value(row)),
        DataType::Utf8 => array.as_string::<i32>().value(row).into(),
        DataType::LargeUtf8 => array.as_string::<i64>().value(row).into(),
        DataType::Utf8View => array.as_string_view().value(row).into(),
        DataType::Binary => BASE64_STANDARD.encode(array.as_binary::<i32>().value(row)).into(),
        DataType::LargeBinary => BASE64_STANDARD.encode(array.as_binary::<i64>().value(row)).into(),
        DataType::BinaryView => BASE64_STANDARD.encode(array.as_binary_view().value(row)).into(),
        DataType::FixedSizeBinary(_) => fixed(field, array.as_fixed_size_binary(), row),
        DataType::Date32 => KeyValue::Date(array.as_primitive::<Date32Type>().value(row)).to_string().into(),
        DataType::Date64 => {
            let days = array.as_primitive::<Date64Type>().value(row).div_euclid(86_400_000);
            // Days outside of the calendar are formatted as numbers, like those below.
            i32::try_from(days)
                .map_or_else(|_| format!("{days}d"), |days| KeyValue::Date(days).to_string())
                .into()
        }
        DataType::Timestamp(unit, Some(_)) => timestamp(*unit, array, row),
        DataType::Decimal128(..) => array.as_primitive::<Decimal128Type>().value_as_string(row).into(),
        DataType::Decimal256(..) => array.as_primitive::<Decimal256Type>().value_as_string(row).into(),
        DataType::List(element) => list(element, &array.as_list::<i32>().value(row)),
        DataType::LargeList(element) => list(element, &array.as_list::<i64>().value(row)),
        DataType::FixedSizeList(element, _) => list(element, &array.as_fixed_size_list().value(row)),
        DataType::Struct(_) => structure(array.as_struct(), row),
        DataType::Map(..) => map(array.as_map(), row),
        DataType::Dictionary(_, value) => {
            // `normalized_keys` copies the keys of all rows, so it only gets this one.
            let entry = array.slice(row, 1);
            let dictionary = entry.as_any_dictionary();
            let position = dictionary.normalized_keys().first().copied().unwrap_or(usize::MAX);
            json(&Field::new(field.name(), (**value).clone(), true), dictionary.values(), position)
        }
        _ => display(array, row),
    }
}

/// The value of a row of a column as text; null is `null`.
pub fn text(field: &Field, array: &ArrayRef, row: usize) -> String {
    match json(field, array, row) {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Whether a spreadsheet can take text for a formula. It may skip spaces first. A number with a sign and a lone sign are harmless.
pub fn is_formula(text: &str) -> bool {
    let text = text.trim();
    let is_number = || text.parse::<f64>().is_ok_and(f64::is_finite);
    text.strip_prefix(FORMULA_STARTS).is_some_and(|rest| !rest.is_empty()) && !is_number()
}

fn float64(value: f64) -> Value {
    Number::from_f64(value).map_or_else(|| odd_float(value).into(), Value::Number)
}

/// The shortest digits that read back as the same 32-bit number. Most readers of JSON round them to 64 bits first. For the few numbers
/// that this would change, there are all digits of the 64 bits.
fn float32(value: f32) -> Value {
    let short = value.to_string().parse::<f64>().ok();
    float64(short.filter(|short| (*short as f32).to_bits() == value.to_bits()).unwrap_or(value.into()))
}

/// Returns the name of NaN or an infinity.
pub fn odd_float(value: f64) -> &'static str {
    if value.is_nan() {
        "NaN"
    } else if value > 0.0 {
        "Infinity"
    } else {
        "-Infinity"
    }
}

fn timestamp(unit: TimeUnit, array: &ArrayRef, row: usize) -> Value {
    let micros = match unit {
        TimeUnit::Second => array.as_primitive::<TimestampSecondType>().value(row).checked_mul(1_000_000),
        TimeUnit::Millisecond => {
            array.as_primitive::<TimestampMillisecondType>().value(row).checked_mul(1_000)
        }
        TimeUnit::Microsecond => Some(array.as_primitive::<TimestampMicrosecondType>().value(row)),
        TimeUnit::Nanosecond => {
            let nanos = array.as_primitive::<TimestampNanosecondType>().value(row);
            (nanos % 1_000 == 0).then_some(nanos / 1_000)
        }
    };
    // Times that microseconds cannot represent are formatted by Arrow.
    micros.map_or_else(|| display(array, row), |micros| TimestampUs(micros).to_string().into())
}

fn fixed(field: &Field, array: &FixedSizeBinaryArray, row: usize) -> Value {
    let bytes = array.value(row);
    match (field.extension_type_name(), <[u8; 16]>::try_from(bytes)) {
        (Some("arrow.uuid"), Ok(uuid)) => KeyValue::Uuid(uuid).to_string().into(),
        _ => BASE64_STANDARD.encode(bytes).into(),
    }
}

fn list(element: &Field, values: &ArrayRef) -> Value {
    (0..values.len()).map(|position| json(element, values, position)).collect()
}

fn structure(array: &StructArray, row: usize) -> Value {
    let members = array.fields().iter().zip(array.columns());
    Value::Object(members.map(|(field, column)| (field.name().clone(), json(field, column, row))).collect())
}

fn map(array: &MapArray, row: usize) -> Value {
    let entries = array.value(row);
    let (Some(key_field), Some(value_field)) = (entries.fields().first(), entries.fields().get(1)) else {
        return Value::Null;
    };
    let mut members = Map::new();
    for position in 0..entries.len() {
        let key = text(key_field, entries.column(0), position);
        members.insert(key, json(value_field, entries.column(1), position));
    }
    Value::Object(members)
}

/// Arrow's text of a value. If Arrow cannot format the value or a part of it, the value is written by its parts.
fn display(array: &ArrayRef, row: usize) -> Value {
    // By default, Arrow writes the error of a nested value into the text.
    let options = FormatOptions::new().with_display_error(false);
    let text =
        ArrayFormatter::try_new(array, &options).and_then(|formatter| formatter.value(row).try_to_string());
    match text {
        Ok(text) if !text.contains(INVALID_DURATION) => text.into(),
        _ => by_parts(array, row),
    }
}

/// A value that Arrow cannot format: a time that is out of range, or a value that contains one.
fn by_parts(array: &ArrayRef, row: usize) -> Value {
    match array.data_type() {
        DataType::Timestamp(unit, _)
        | DataType::Time32(unit)
        | DataType::Time64(unit)
        | DataType::Duration(unit) => with_unit(*unit, array, row).into(),
        DataType::ListView(element) => list(element, &array.as_list_view::<i32>().value(row)),
        DataType::LargeListView(element) => list(element, &array.as_list_view::<i64>().value(row)),
        DataType::Union(fields, _) => {
            let union = array.as_union();
            let variant = fields.iter().find(|(id, _)| *id == union.type_id(row));
            variant.map_or(Value::Null, |(_, field)| json(field, &union.value(row), 0))
        }
        DataType::RunEndEncoded(_, field) => {
            let position = (array.as_run_opt::<Int16Type>().map(|runs| runs.get_physical_index(row)))
                .or_else(|| array.as_run_opt::<Int32Type>().map(|runs| runs.get_physical_index(row)))
                .unwrap_or_else(|| array.as_run::<Int64Type>().get_physical_index(row));
            json(field, array.as_any_ree().values(), position)
        }
        // Arrow formats every value of the other types.
        _ => Value::Null,
    }
}

/// A time or a duration that is out of range, such as `infinity` of DuckDB, as a number with its unit.
fn with_unit(unit: TimeUnit, array: &ArrayRef, row: usize) -> String {
    let numbers = cast(&array.slice(row, 1), &DataType::Int64)
        .expect("invariant: Arrow stores these types as integers");
    let unit = match unit {
        TimeUnit::Second => "s",
        TimeUnit::Millisecond => "ms",
        TimeUnit::Microsecond => "us",
        TimeUnit::Nanosecond => "ns",
    };
    format!("{}{unit}", numbers.as_primitive::<Int64Type>().value(0))
}

#[cfg(test)]
mod tests {
    use std::{collections::HashMap, sync::Arc};

    use arrow::{
        array::{
            BinaryArray, BooleanArray, Decimal128Array, DictionaryArray, DurationSecondArray, Float32Array,
            Float64Array, Int32Array, Int64Array, ListArray, ListViewArray, RunArray, StringArray,
            Time32SecondArray, TimestampMicrosecondArray, TimestampNanosecondArray, UnionArray,
        },
        datatypes::UnionFields,
    };
    use expect_test::expect;

    use super::*;

    fn column(array: impl Array + 'static) -> String {
        column_of(Field::new("c", array.data_type().clone(), true), Arc::new(array))
    }

    fn column_of(field: Field, array: ArrayRef) -> String {
        let values: Value = (0..array.len()).map(|row| json(&field, &array, row)).collect();
        values.to_string()
    }

    #[test]
    fn every_value_has_one_json_form() {
        let uuid = Field::new("u", DataType::FixedSizeBinary(16), true)
            .with_metadata(HashMap::from([("ARROW:extension:name".into(), "arrow.uuid".into())]));
        let uuids: FixedSizeBinaryArray =
            FixedSizeBinaryArray::try_from_iter([*b"0123456789abcdef"].iter()).expect("16 bytes");
        let decimals = Decimal128Array::from(vec![Some(12_345), Some(-5), None])
            .with_precision_and_scale(10, 2)
            .expect("fits");
        let lists = ListArray::from_iter_primitive::<Int64Type, _, _>([Some(vec![Some(1), None]), None]);
        let structs = StructArray::from(vec![(
            Arc::new(Field::new("a", DataType::Int64, true)),
            Arc::new(Int64Array::from(vec![1, 2])) as ArrayRef,
        )]);
        let dictionary: DictionaryArray<Int32Type> = [Some("x"), None, Some("x")].into_iter().collect();
        let lines = [
            column(BooleanArray::from(vec![Some(true), None])),
            column(Int64Array::from(vec![i64::MIN, i64::MAX])),
            column(Float64Array::from(vec![0.1, -0.0, f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e300])),
            column(Float32Array::from(vec![0.1, f32::NAN, 16_777_216.0])),
            column(StringArray::from(vec![Some("a\"b"), None])),
            column(BinaryArray::from(vec![b"\x00\xff".as_slice()])),
            column(TimestampMicrosecondArray::from(vec![1, i64::MAX]).with_timezone("UTC")),
            column(TimestampMicrosecondArray::from(vec![1, i64::MAX])),
            column(arrow::array::Date32Array::from(vec![15_857])),
            column(arrow::array::Date64Array::from(vec![15_857 * 86_400_000, i64::MAX])),
            column_of(uuid, Arc::new(uuids)),
            column(decimals),
            column(lists),
            column(structs),
            column(dictionary),
        ];
        expect![[r#"
            [true,null]
            [-9223372036854775808,9223372036854775807]
            [0.1,-0.0,"NaN","Infinity","-Infinity",1e+300]
            [0.1,"NaN",16777216.0]
            ["a\"b",null]
            ["AP8="]
            ["1970-01-01T00:00:00.000001Z","9223372036854775807us"]
            ["1970-01-01T00:00:00.000001","9223372036854775807us"]
            ["2013-06-01"]
            ["2013-06-01","106751991167d"]
            ["30313233-3435-3637-3839-616263646566"]
            ["123.45","-0.05",null]
            [[1,null],null]
            [{"a":1},{"a":2}]
            ["x",null,"x"]"#]]
        .assert_eq(&lines.join("\n"));
    }

    #[test]
    fn a_value_that_arrow_cannot_format_is_never_the_text_of_an_error() {
        let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![1, i64::MAX]));
        let time = Arc::new(Field::new("t", times.data_type().clone(), true));
        let views =
            ListViewArray::new(time.clone(), vec![0, 0].into(), vec![1, 2].into(), times.clone(), None);
        let runs = RunArray::<Int32Type>::try_new(&Int32Array::from(vec![1, 3]), &times).expect("two runs");
        let variants: UnionFields = [(3, time)].into_iter().collect();
        let union = UnionArray::try_new(variants, vec![3, 3].into(), None, vec![times]).expect("one variant");
        let lines = [
            column(Time32SecondArray::from(vec![1, 86_400])),
            column(DurationSecondArray::from(vec![1, i64::MAX])),
            column(TimestampNanosecondArray::from(vec![1]).with_timezone("no zone")),
            column(views),
            column(runs),
            column(union),
        ];
        expect![[r#"
            ["00:00:01","86400s"]
            ["PT1S","9223372036854775807s"]
            ["1ns"]
            ["[1970-01-01T00:00:00.000001]",["1970-01-01T00:00:00.000001","9223372036854775807us"]]
            ["1970-01-01T00:00:00.000001","9223372036854775807us","9223372036854775807us"]
            ["{t=1970-01-01T00:00:00.000001}","9223372036854775807us"]"#]]
        .assert_eq(&lines.join("\n"));
    }
}
