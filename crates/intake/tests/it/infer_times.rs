//! Which column `infer` takes for the event time, and what data it refuses.

use std::sync::Arc;

use arrow::array::{Date32Array, Float64Array, Int64Array};
use bytes::Bytes;
use lineate_intake::{
    ForeignFile,
    infer::{Known, Role, infer},
};
use lineate_types::{FileOptions, limits};

use super::{files::parquet, table};

/// The event time of a file, or the error.
fn event_time(bytes: impl Into<Bytes>) -> Result<String, String> {
    let files = [ForeignFile::from_bytes("rows", bytes.into())];
    let inferred = infer(&files, &Known::default(), &FileOptions::default(), &|_| {})
        .map(|(inferred, _)| inferred)
        .map_err(|why| why.to_string())?;
    let mut columns = inferred.columns.into_iter();
    Ok(columns.find(|column| column.role == Role::EventTime).expect("an event time").source)
}

#[test]
fn the_event_time_is_used_or_reported_but_never_passed_over() {
    for (header, row, expected) in [
        ("event_timestamp,signup_date", "20240113T100000Z,2023-05-17", Ok("event_timestamp")),
        ("event_timestamp,signup_date", "1705140000,2023-05-17", Ok("event_timestamp")),
        ("timestamp,signup_time", "1705140000,2023-05-17T10:00:00Z", Ok("timestamp")),
        ("event_time,shipped_at", "1705140000,2024-01-14T10:00:00Z", Ok("event_time")),
        ("time,sold_at", "1705140000,2024-01-13T10:00:00Z", Ok("sold_at")),
        ("timestamp,sold_at", "202401131000,2024-01-13T10:00:00Z", Ok("sold_at")),
        ("birth_date,order_date", "19800517,2024-01-13", Ok("order_date")),
        ("play_time_ms,date", "1705140000,2024-01-13", Ok("date")),
        ("watch_time,day", "1705140000,2024-01-13", Ok("day")),
        ("play_time_ms,signup_date", "1705140000,2023-05-17", Err("may be durations")),
        ("watch_time,created_date", "1705140000,2023-05-17", Err("may be durations")),
        ("cpu_timestamp,date", "1705140000,2024-01-13", Ok("cpu_timestamp")),
        ("timestamp_ms,date", "1705140000000,2024-01-13", Ok("timestamp_ms")),
        ("order_time,order_date", "1705140000,2024-01-13", Ok("order_time")),
        ("time_since_last_event_ms,date", "1500000000,2024-01-13", Err("may be durations")),
        ("time_to_event,date", "1500000000,2024-01-13", Err("may be durations")),
        ("time_at_work_ms,date", "1500000000,2024-01-13", Err("may be durations")),
        ("play_time_to_date,date", "1500000000,2024-01-13", Err("may be durations")),
        ("event_play_time_ms,date", "1500000000,2024-01-13", Err("may be durations")),
        ("time_since_epoch,date", "1705140000,2024-01-13", Ok("time_since_epoch")),
        ("launch_date,order_dt", "2023-05-17,2024-01-13", Ok("order_dt")),
        ("signup_date,ds", "2023-05-17,2024-01-13", Ok("ds")),
        ("signup_date,last_login_time", "2023-05-17,2024-01-13T10:00:00Z", Ok("last_login_time")),
        ("dt,created_at", "2024-01-13,2024-01-13T10:00:00Z", Ok("created_at")),
        ("birth_dt,created_at", "1984-05-17,2024-01-13T10:00:00Z", Ok("created_at")),
        ("signup_date,trial_end_date", "2024-01-13,2024-01-27", Ok("signup_date")),
        ("dt,sold_ts", "2024-01-13,2024-01-13T10:00:00Z", Ok("sold_ts")),
        ("dt,sold_at", "2024-01-13,2024-01-13T10:00:00Z", Ok("sold_at")),
        ("time_zone,date", "CET,2024-01-13", Ok("date")),
        ("event_timestamp,signup_date", "202401131000,2023-05-17", Err("`202401131000`")),
        ("event_timestamp,signup_date", "20240113100000,2023-05-17", Err("`20240113100000`")),
        ("order_time,signup_date", "2024011310,2023-05-17", Err("`2024011310`")),
        ("date,amount", "20240113,1.5", Err("YYYYMMDD, such as `20240113`")),
        ("order_time,signup_date", "20240113 1000,2023-05-17", Ok("order_time")),
        ("order_time,signup_date", "1/13/24 10:00,2023-05-17", Err("--time-format")),
        ("order_time,signup_date", "1/2/2024,2023-05-17", Err("--date-order")),
        ("event_timestamp,signup_date", "Winter 2024,2023-05-17", Err("the text of `event_timestamp`")),
        ("event_timestamp,signup_date", "45304.41,2023-05-17", Err("`--time-format excel`")),
        ("event_timestamp,signup_date", "4.41,2023-05-17", Err("`event_timestamp` seems to say")),
    ] {
        let found = event_time(format!("user_id,{header}\n1,{row}\n2,{row}\n"));
        match expected {
            Ok(column) => assert_eq!(found.as_deref(), Ok(column), "{header}: {row}"),
            Err(part) => {
                assert!(found.as_ref().is_err_and(|why| why.contains(part)), "{header}: {row}: {found:?}")
            }
        }
    }
}

#[test]
fn typed_numbers_that_spell_dates_are_reported() {
    let integers = Arc::new(Int64Array::from(vec![202_401_131_000])) as _;
    let floats = Arc::new(Float64Array::from(vec![202_401_131_000.0])) as _;
    for numbers in [integers, floats] {
        let rows = table(vec![
            ("user_id", Arc::new(Int64Array::from(vec![1]))),
            ("order_time", numbers),
            ("signup_date", Arc::new(Date32Array::from(vec![19_000]))),
        ]);
        let why = event_time(parquet(&rows)).expect_err("no times");
        assert!(why.contains("`order_time` look like YYYYMMDDHHMM"), "{why}");
    }
}

#[test]
fn groups_of_thousands_do_not_become_floats() {
    let why = event_time("user_id;date;items\n1;2024-01-13;3\n2;2024-01-13;1.000\n").expect_err("1000 or 1");
    assert!(why.contains("column `items`") && why.contains("thousands"), "{why}");
}

#[test]
fn data_with_more_features_than_a_view_is_refused() {
    let csv = |features: usize| {
        let names: String = (0..features).map(|feature| format!(",f{feature}")).collect();
        format!("user_id,date{names}\n1,2024-01-13{}\n", ",0.5".repeat(features))
    };
    assert_eq!(event_time(csv(limits::FEATURES_PER_VIEW)).as_deref(), Ok("date"));
    let fields: String = (0..20_000).map(|feature| format!(",\"f{feature}\":1")).collect();
    // These have a damaged row, which is not reached.
    let (wide_csv, wide_ndjson) = (csv(20_000) + "1\n", format!("{{\"user_id\":1{fields}}}\n{{\n"));
    for text in [csv(limits::FEATURES_PER_VIEW + 1), wide_csv, wide_ndjson] {
        let why = event_time(text).expect_err("too wide");
        assert!(why.contains("at most 4096 features"), "{why}");
    }
}
