//! Typed lines and wrapped columns (`docs/formats/typed-lines.md`).

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray, StructArray},
    datatypes::Field,
};
use expect_test::expect;
use lineate_intake::{Intake, TYPED_LINE, values};

use super::{foreign, weather};

const NAN: &str = r#"{"__lineate": "float:7ff8000000000000"}"#;
const GOLD: &str = r#"{"__lineate": "bytes:Z29sZA=="}"#;

/// What a value becomes in a typed line, which is also what it becomes in a wrapped column.
fn read(data_type: &str, json: &str) -> String {
    let [of_line, of_column] = read_both(data_type, json);
    assert_eq!(of_column, of_line);
    of_line
}

/// What a value becomes in a typed line, and in a wrapped column.
fn read_both(data_type: &str, json: &str) -> [String; 2] {
    let shown = |rows: lineate_intake::Result<RecordBatch>| match rows {
        Ok(rows) => {
            let (position, field) = rows.schema_ref().column_with_name("temp").expect("there");
            values::json(field, rows.column(position), 0).to_string()
        }
        Err(error) => error.to_string().split_once(": ").expect("a place").1.to_owned(),
    };
    let intake = Intake::new(&weather(&[("temp", data_type)]));
    let line = format!(
        r#"{TYPED_LINE}{{"origin": "JFK", "at": "2013-06-01T12:00:00Z", "known": null, "temp": {json}}}"#
    );
    let of_line = shown(intake.rows_of_ndjson(line.into(), 0).map(|rows| rows.into_batch()));
    let texts: ArrayRef = Arc::new(StringArray::from(vec![json]));
    let field = Arc::new(Field::new("__lineate_json", texts.data_type().clone(), true));
    let column: ArrayRef = Arc::new(StructArray::from(vec![(field, texts)]));
    [of_line, shown(intake.convert(&foreign(vec![("temp", column)]), 0))]
}

#[test]
fn values_keep_their_kind_in_typed_json() {
    let cases = [
        ("float32", NAN),
        ("string", NAN),
        ("string", r#""NaN""#),
        ("bytes", GOLD),
        ("string", GOLD),
        ("int64", r#"{"__lineate": "decimal:9007199254740993.0"}"#),
        ("json", r#""[1]""#),
        ("json", &format!(r#"[{NAN}, {{"__lineate": "decimal:1.10"}}]"#)),
        ("json", r#"[{"__lineate": "decimal:1", "a": "b"}]"#),
        ("float64", r#"{"__lineate": "float:0"}"#),
    ]
    .map(|(data_type, json)| read(data_type, json));
    expect![[r#"
        "NaN"
        null
        "NaN"
        "Z29sZA=="
        expected string, found bytes
        9007199254740993
        "[1]"
        "[null, \"1.10\"]"
        `decimal:1", "a": "b` is not a tag of bytes, a decimal or a float
        `float:0` is not a tag of bytes, a decimal or a float"#]]
    .assert_eq(&cases.join("\n"));
}

#[test]
fn text_for_bytes_is_base64_in_a_line_and_refused_in_a_column() {
    let refused = r#"expected bytes, found the text `"Z29sZA=="`; encode it"#;
    assert_eq!(read_both("bytes", r#""Z29sZA==""#), [r#""Z29sZA==""#, refused]);
    let [of_line, _] = read_both("bytes", r#""no gold""#);
    assert!(of_line.starts_with("expected bytes as base64"), "{of_line}");
}

#[test]
fn other_lines_have_no_tags() {
    let line = format!(r#"{{"origin": "JFK", "at": "2013-06-01T12:00:00Z", "known": null, "temp": {NAN}}}"#);
    assert!(Intake::new(&weather(&[("temp", "float64")])).rows_of_ndjson(line.into(), 0).is_err());
}

#[test]
fn a_float32_stays_the_same_for_readers_of_json_that_round_twice() {
    let single = f32::from_bits(0x15ae_43fd);
    let column: ArrayRef = Arc::new(arrow::array::Float32Array::from(vec![single]));
    let written = values::json(&Field::new("x", column.data_type().clone(), true), &column, 0);
    assert_eq!(written.as_f64().map(|double| double as f32), Some(single));
}
