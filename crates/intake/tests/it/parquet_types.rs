//! Parquet types that Arrow has no exact type for: INT96 and intervals.

use std::sync::Arc;

use arrow::array::RecordBatch;
use expect_test::expect;
use lineate_intake::{
    ForeignFile, Intake, SpineIntake,
    infer::{Known, infer},
    values,
};
use lineate_types::FileOptions;
use parquet::{
    data_type::{ByteArrayType, DataType, FixedLenByteArray, FixedLenByteArrayType, Int96, Int96Type},
    file::{
        metadata::KeyValue,
        properties::WriterProperties,
        writer::{SerializedFileWriter, SerializedRowGroupWriter},
    },
    schema::parser::parse_message_type,
};

use super::{
    as_saved::{intake, options, shown},
    weather,
};

/// Julian days.
const YEAR_1: u32 = 1_721_426;
const YEAR_2024: u32 = 2_460_311;
const END_OF_9999: u32 = 5_373_484;

const TIME: &str = "optional int96 temp;";
const TIMES_IN_STRUCTS: &str =
    "required group temp (LIST) { repeated group list { required group element { required int96 end; } } }";
const INTERVAL: &str = "optional fixed_len_byte_array(12) temp (INTERVAL);";

fn int96(day: u32, nanos: u64) -> Int96 {
    Int96::from(vec![nanos as u32, (nanos >> 32) as u32, day])
}

fn interval(months: u32, days: u32) -> FixedLenByteArray {
    [months, days, 0].map(u32::to_le_bytes).concat().into()
}

/// Rows of `weather` with a column `temp` of this type. Each has its own row group.
fn file<T: DataType>(temp: &str, values: &[T::T], writer_key: Option<&str>) -> ForeignFile {
    fn column<T: DataType>(group: &mut SerializedRowGroupWriter<'_, &mut Vec<u8>>, value: T::T) {
        let mut column = group.next_column().expect("memory").expect("a column");
        column.typed::<T>().write_batch(&[value], Some(&[1]), Some(&[0])).expect("memory");
        column.close().expect("memory");
    }
    let schema = format!(
        "message rows {{ optional binary origin (STRING); optional int96 at; optional int96 known; {temp} }}"
    );
    let schema = Arc::new(parse_message_type(&schema).expect("a schema"));
    let metadata = writer_key.map(|key| vec![KeyValue::new(key.to_owned(), "3.5.1".to_owned())]);
    let properties = Arc::new(WriterProperties::builder().set_key_value_metadata(metadata).build());
    let mut bytes = Vec::new();
    let mut writer = SerializedFileWriter::new(&mut bytes, schema, properties).expect("memory");
    for value in values {
        let mut group = writer.next_row_group().expect("memory");
        column::<ByteArrayType>(&mut group, "JFK".into());
        column::<Int96Type>(&mut group, int96(YEAR_2024, 0));
        column::<Int96Type>(&mut group, int96(YEAR_2024, 0));
        column::<T>(&mut group, value.clone());
        group.close().expect("memory");
    }
    writer.close().expect("memory");
    ForeignFile::from_bytes("file", bytes.into())
}

fn temps(batches: &[RecordBatch]) -> String {
    let of_batch = |batch: &RecordBatch| {
        let field = batch.schema_ref().field_with_name("temp").expect("a column");
        (0..batch.num_rows()).map(|row| values::text(field, &batch["temp"], row)).collect::<Vec<_>>()
    };
    batches.iter().flat_map(of_batch).collect::<Vec<_>>().join(" ")
}

/// The values of `temp` in labels, and the notices about it, or the error.
fn as_labels(file: &ForeignFile) -> String {
    let intake = SpineIntake::new("at", [], true).expect("columns");
    let read: Result<Vec<_>, _> = intake.open(file).and_then(Iterator::collect);
    let notices = intake.notices().of_file("").into_iter().filter(|notice| notice.column == "temp");
    let notices: String = notices.map(|notice| format!(" ({})", notice.message)).collect();
    read.map_or_else(|why| why.to_string(), |batches| temps(&batches) + &notices)
}

fn as_rows(file: &ForeignFile, features: &[(&str, &str)]) -> Result<Vec<RecordBatch>, String> {
    let mut view = weather(features);
    view.naive_times_are_utc = true;
    Intake::new(&view).open(file).and_then(Iterator::collect).map_err(|why| why.to_string())
}

#[test]
fn int96_times_of_any_year_stay() {
    let times = [int96(END_OF_9999, 1_000), int96(YEAR_1, 0)];
    for (writer_key, last, first) in [
        (None, "9999-12-31T00:00:00.000001", "0001-01-01T00:00:00"),
        (Some("org.apache.spark.version"), "9999-12-31T00:00:00.000001Z", "0001-01-01T00:00:00.000000Z"),
    ] {
        let flat = file::<Int96Type>(TIME, &times, writer_key);
        assert_eq!(as_labels(&flat), format!("{last} {first}"));
        let rows = as_rows(&flat, &[("temp", "timestamp")]).expect("taken");
        assert_eq!(temps(&rows), "9999-12-31T00:00:00.000001Z 0001-01-01T00:00:00.000000Z");
        let known = Known { keys: vec!["temp".into()], event_time: Some("at".into()), label: None };
        assert_eq!(
            infer(&[flat], &known, &FileOptions::default(), &|_| {})
                .map(|(inferred, _)| inferred)
                .expect("a view")
                .entities,
            2
        );

        let nested = file::<Int96Type>(TIMES_IN_STRUCTS, &times, writer_key);
        assert_eq!(as_labels(&nested), format!(r#"[{{"end":"{last}"}}] [{{"end":"{first}"}}]"#));
        let rows = as_rows(&nested, &[("temp", "list<struct<end:timestamp>>")]).expect("taken");
        assert_eq!(
            temps(&rows),
            r#"[{"end":"9999-12-31T00:00:00.000001Z"}] [{"end":"0001-01-01T00:00:00.000000Z"}]"#
        );
    }
}

#[test]
fn int96_times_of_spark_need_no_zone_and_are_not_shifted_by_one() {
    let of_spark = file::<Int96Type>(TIME, &[int96(YEAR_2024, 0)], Some("org.apache.spark.version"));
    for zone in [None, Some("Europe/Berlin")] {
        let stated = options(|of| of.time_zone = zone.map(str::to_owned));
        let intake = Intake::new(&weather(&[("temp", "timestamp")])).with_file_options(stated);
        let rows: Result<Vec<_>, _> = intake.open(&of_spark).and_then(Iterator::collect);
        assert_eq!(temps(&rows.expect("taken")), "2024-01-01T00:00:00.000000Z");
    }
}

#[test]
fn int96_dates_of_spark_get_their_time_of_day() {
    let of_spark = file::<ByteArrayType>(
        "optional binary clock (STRING);",
        &["09:30:00".into()],
        Some("org.apache.spark.version"),
    );
    let stated = options(|of| {
        of.date_and_time = Some("at,clock".into());
        of.time_zone = Some("Europe/Berlin".into());
    });
    assert_eq!(shown(intake(&[]).with_file_options(stated).open(&of_spark)), "JFK 2024-01-01T08:30:00Z");
}

#[test]
fn nanoseconds_of_int96_times_are_not_lost_silently() {
    let fine = file::<Int96Type>(TIME, &[int96(YEAR_2024, 0), int96(YEAR_2024, 1)], None);
    assert_eq!(as_labels(&fine), "2024-01-01T00:00:00 2024-01-01T00:00:00.000000001");
    let rows = as_rows(&fine, &[("temp", "timestamp")]).expect("rounded down");
    assert_eq!(rows[0].column(3), &crate::times(vec![Some(1_704_067_200_000_000); 2]));
    let fine_and_far = file::<Int96Type>(TIME, &[int96(END_OF_9999, 86_399_999_999_999)], None);
    expect!["9999-12-31T23:59:59.999999 (INT96 times rounded down to microseconds, because some are beyond the years 1677 to 2262)"]
        .assert_eq(&as_labels(&fine_and_far));
}

#[test]
fn intervals_in_labels_are_refused_if_they_have_months() {
    let of_days = file::<FixedLenByteArrayType>(INTERVAL, &[interval(0, 2)], None);
    assert_eq!(as_labels(&of_days), "2 days");
    let of_months = file::<FixedLenByteArrayType>(INTERVAL, &[interval(0, 2), interval(14, 2)], None);
    let why = as_labels(&of_months);
    assert!(why.contains("column `temp`: a training set cannot store intervals of months"), "{why}");
    as_rows(&of_months, &[]).expect("a load leaves the column out");
}
