//! Numbers that could be read as something else than was meant: dates in digits, large whole numbers, and groups of thousands.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, Float64Array, Int64Array, RecordBatch, StringArray},
    datatypes::TimestampMicrosecondType,
};
use bytes::Bytes;
use expect_test::expect;
use lineate_intake::{ForeignFile, Intake, SpineIntake, convert_keys, values};
use lineate_types::KeyType;

use super::{
    files::{arrow_file, parquet},
    name, table, times, weather,
};

const NOON: &str = "2013-06-01T12:00:00Z";

/// The times that each route makes of the same numbers, as event times and as the times of labels.
fn by_route(numbers: &[i64]) -> Vec<(String, Result<Vec<i64>, String>)> {
    let lines = |line: fn(i64) -> String| numbers.iter().copied().map(line).collect::<String>();
    let batch = |at: ArrayRef| {
        let origins = Arc::new(StringArray::from(vec!["JFK"; numbers.len()]));
        table(vec![("origin", origins), ("at", at), ("known", times(vec![None; numbers.len()]))])
    };
    let integers = batch(Arc::new(Int64Array::from(numbers.to_vec())));
    let floats = batch(Arc::new(numbers.iter().map(|number| *number as f64).collect::<Float64Array>()));
    let ndjson = Bytes::from(lines(|at| format!("{{\"origin\":\"JFK\",\"at\":{at},\"known\":null}}\n")));
    let files: [(&str, Bytes); 5] = [
        ("CSV", format!("origin,at,known\n{}", lines(|at| format!("JFK,{at},\n"))).into()),
        ("CSV with floats", format!("origin,at,known\n{}", lines(|at| format!("JFK,{at}.0,\n"))).into()),
        ("NDJSON", ndjson.clone()),
        ("Parquet", parquet(&integers)),
        ("Arrow with floats", arrow_file(&floats)),
    ];
    let rows = || Intake::new(&weather(&[]));
    let labels = || SpineIntake::new("at", [("origin".to_owned(), KeyType::String)], false).expect("keys");
    let mut routes: Vec<(String, lineate_intake::Result<Vec<RecordBatch>>)> = Vec::new();
    for (format, bytes) in files {
        let file = ForeignFile::from_bytes("file", bytes);
        routes.push((format!("rows in {format}"), rows().open(&file).and_then(Iterator::collect)));
        routes.push((format!("labels in {format}"), labels().open(&file).and_then(Iterator::collect)));
    }
    let batches = [
        ("a pushed batch", rows().convert(&integers, 0)),
        ("pushed NDJSON", rows().rows_of_ndjson(ndjson, 0).map(|rows| rows.into_batch())),
        ("a batch of labels", labels().convert(&integers, 0)),
        ("keys", convert_keys(&integers, &[(name("at"), KeyType::Timestamp)], false)),
    ];
    routes.extend(batches.map(|(route, batch)| (route.to_owned(), batch.map(|batch| vec![batch]))));
    let micros =
        |batch: &RecordBatch| batch["at"].as_primitive::<TimestampMicrosecondType>().values().to_vec();
    let of_batches = |batches: Vec<RecordBatch>| batches.iter().flat_map(micros).collect();
    routes
        .into_iter()
        .map(|(route, read)| (route, read.map(of_batches).map_err(|why| why.to_string())))
        .collect()
}

#[test]
fn numbers_that_spell_dates_are_refused_on_every_route() {
    let mut with_typo: Vec<i64> = (0..20).map(|hour| 2_024_011_300 + hour).collect();
    with_typo.push(2_024_023_100);
    let cases: [&[i64]; 7] = [
        &[202_403_011_000, 202_409_011_000],
        &[202_403_011_000],
        &[2_024_011_310, 0, 2_024_011_324],
        &[1_951_010_101, 2_024_011_310],
        &with_typo,
        &[20_240_113],
        &[20_240_113_100_000],
    ];
    for numbers in cases {
        for (route, read) in by_route(numbers) {
            let why = read.expect_err(&route);
            assert!(why.contains("column `at`") && why.contains(&numbers[0].to_string()), "{route}: {why}");
        }
    }
    let (_, read) = by_route(&[202_401_131_000]).remove(0);
    expect![[r#"file: column `at`: its numbers look like YYYYMMDDHHMM, such as `202401131000`, which as milliseconds since 1970 would be 1976-05-31T14:32:11.000000Z; say `--time-format %Y%m%d%H%M`, or write them like 2024-01-31T12:00:00Z, in pandas `pd.to_datetime(df["at"].astype("Int64").astype("string"), format="%Y%m%d%H%M", utc=True)`; if they are milliseconds since 1970, give them a type of times, or write them in microseconds like `202401131000000us`"#]]
        .assert_eq(&read.expect_err("a date"));
}

#[test]
fn times_since_1970_are_taken_although_some_spell_dates() {
    // The first batches of this file have nothing else.
    let late_proof = [vec![2_024_011_310; 16_500], vec![2_024_011_399; 2_000]].concat();
    let cases: [(&[i64], i64); 5] = [
        (&[1_701_010_100], 1_000_000),
        (&[1_801_010_100], 1_000_000),
        (&[1_701_010_100_000], 1_000),
        (&[202_401_131_000, 631_152_000_000], 1_000),
        (&late_proof, 1_000_000),
    ];
    for (numbers, micros) in cases {
        let expected: Vec<i64> = numbers.iter().map(|number| number * micros).collect();
        for (route, read) in by_route(numbers) {
            assert!(read.as_ref() == Ok(&expected), "{route}, {}: {:?}", numbers[0], read.err());
        }
    }
}

#[test]
fn the_files_of_a_load_have_one_notice_with_a_resulting_date() {
    let intake = Intake::new(&weather(&[]));
    let notices = |seconds: i64| {
        let text = format!("origin,at,known\nJFK,{seconds},\n");
        let mut batches = intake.open(&ForeignFile::from_bytes("rows.csv", text.into())).expect("opens");
        let is_taken = batches.by_ref().all(|batch| batch.is_ok());
        (is_taken, batches.notices().into_iter().map(|notice| notice.message.to_string()).collect::<Vec<_>>())
    };
    assert_eq!(notices(2_024_011_310), (false, vec![]));
    let expected = (true, vec!["seconds since 1970 read as timestamp, such as 2013-06-01".to_owned()]);
    assert_eq!(notices(1_370_088_000), expected);
    assert_eq!(notices(1_470_088_000), expected);
}

/// The values of the feature `temp` in a text file, and then the notices.
fn read(data_type: &str, text: String) -> Result<String, String> {
    let file = ForeignFile::from_bytes("rows", text.into());
    let mut batches = Intake::new(&weather(&[("temp", data_type)])).open(&file).expect("opens");
    let mut parts = Vec::new();
    for batch in &mut batches {
        let batch = batch.map_err(|why| why.to_string())?;
        let field = batch.schema_ref().field_with_name("temp").expect("a feature");
        parts.extend((0..batch.num_rows()).map(|row| values::text(field, &batch["temp"], row)));
    }
    parts.extend(batches.notices().iter().map(|notice| format!("({})", notice.message)));
    Ok(parts.join(" "))
}

fn csv(separator: char, fields: &[&str]) -> String {
    let rows: String = fields.iter().map(|field| format!("JFK,{NOON},,\"{field}\"\n")).collect();
    format!("origin,at,known,temp\n{rows}").replace(',', &separator.to_string())
}

fn ndjson(value: &str) -> String {
    format!("{{\"origin\":\"JFK\",\"at\":\"{NOON}\",\"known\":null,\"temp\":{value}}}\n")
}

#[test]
fn whole_numbers_in_text_are_not_rounded_silently() {
    #[derive(Debug, PartialEq)]
    enum Outcome {
        Taken,
        Noticed,
        Refused,
    }
    for (float, number, expected) in [
        ("float32", "16777216", Outcome::Taken),
        ("float32", "16777218", Outcome::Taken),
        ("float32", "0.1", Outcome::Taken),
        ("float32", "3.4028235e38", Outcome::Taken),
        ("float32", "123456790.0", Outcome::Taken),
        ("float32", "16777217", Outcome::Refused),
        ("float32", "-16777217", Outcome::Refused),
        ("float32", "16777217.0", Outcome::Noticed),
        ("float32", "1.6777217e7", Outcome::Noticed),
        ("float32", "123456790", Outcome::Noticed),
        ("float64", "16777217", Outcome::Taken),
        ("float64", "9007199254740992", Outcome::Taken),
        ("float64", "18446744073709551616", Outcome::Taken),
        ("float64", "1e23", Outcome::Taken),
        ("float64", "9007199254740993", Outcome::Refused),
        ("float64", "123456789012345678901234567890123456789012345", Outcome::Refused),
        ("float64", "9007199254740993.0", Outcome::Noticed),
        ("float64", "12345678901234567000", Outcome::Noticed),
    ] {
        let list = format!("[{number}]");
        for (data_type, text) in [
            (float.to_owned(), csv(',', &[number])),
            (float.to_owned(), ndjson(number)),
            (format!("list<{float}>"), csv(',', &[&list])),
            (format!("vector<{float},1>"), ndjson(&list)),
            (format!("struct<a:map<string,{float}>>"), ndjson(&format!("{{\"a\":{{\"b\":{number}}}}}"))),
        ] {
            let outcome = match read(&data_type, text) {
                Ok(read) if read.contains("rounded") => Outcome::Noticed,
                Ok(_) => Outcome::Taken,
                Err(why) if why.contains("it would become") => Outcome::Refused,
                Err(why) => panic!("{why}"),
            };
            assert_eq!(outcome, expected, "{number} as {data_type}");
        }
    }
}

#[test]
fn whole_numbers_in_labels_are_not_rounded_for_on_demand_features() {
    let request = [("amount".to_owned(), "float32".parse().expect("a type"))];
    let intake =
        SpineIntake::new("at", [], false).and_then(|intake| intake.with_request(request)).expect("columns");
    let file = ForeignFile::from_bytes("labels", format!("at,amount\n{NOON},16777217\n").into());
    let read: lineate_intake::Result<Vec<_>> = intake.open(&file).and_then(Iterator::collect);
    expect!["labels: line 2, column `amount`: `16777217` does not fit float32: it would become 16777216"]
        .assert_eq(&read.expect_err("rounded").to_string());
}

#[test]
fn a_point_that_may_separate_thousands_is_not_read_silently() {
    let cases: [(&str, char, &[&str]); 10] = [
        ("int64", ';', &["1.000"]),
        ("int64", ',', &["3", "1.000"]),
        ("float64", ';', &["3", "1.200"]),
        ("decimal(9,3)", ';', &["-1.200", "3"]),
        ("float64", ';', &["1.234", "5.678"]),
        ("float64", '\t', &["3", "1.200"]),
        ("int64", ',', &["3.000", "1.000"]),
        ("int64", ';', &["1.000", "1200.000"]),
        ("float64", ';', &["3", "1.200", "0.125"]),
        ("float64", ',', &["3", "1.234"]),
    ];
    let outcome =
        |(data_type, separator, fields)| read(data_type, csv(separator, fields)).unwrap_or_else(|why| why);
    expect![[r#"
        rows: column `temp`: the point in numbers such as `1.000` may separate thousands; if it does, write 1000, and if it is a decimal mark, write 1.0000; or say `--decimal-mark comma` or `--decimal-mark point`
        rows: column `temp`: the point in numbers such as `1.000` may separate thousands; if it does, write 1000, and if it is a decimal mark, write 1.0000; or say `--decimal-mark comma` or `--decimal-mark point`
        rows: column `temp`: the point in numbers such as `1.200` may separate thousands; if it does, write 1200, and if it is a decimal mark, write 1.2000; or say `--decimal-mark comma` or `--decimal-mark point`
        rows: column `temp`: the point in numbers such as `-1.200` may separate thousands; if it does, write -1200, and if it is a decimal mark, write -1.2000; or say `--decimal-mark comma` or `--decimal-mark point`
        1.234 5.678 (the point in numbers such as `1.234` read as a decimal mark; if it separates thousands, write 1234, or say `--decimal-mark comma`)
        3.0 1.2 (the point in numbers such as `1.200` read as a decimal mark; if it separates thousands, write 1200, or say `--decimal-mark comma`)
        3 1 (floats without a fraction read as int64)
        1 1200 (floats without a fraction read as int64)
        3.0 1.2 0.125
        3.0 1.234"#]]
    .assert_eq(&cases.map(outcome).join("\n"));
}

#[test]
fn labels_with_groups_of_thousands_are_refused() {
    let file = ForeignFile::from_bytes("labels", format!("at;price\n{NOON};950\n{NOON};1.200\n").into());
    let intake = SpineIntake::new("at", [], false).expect("columns");
    let read: lineate_intake::Result<Vec<_>> = intake.open(&file).and_then(Iterator::collect);
    let why = read.expect_err("1200 or 1.2").to_string();
    assert!(why.contains("column `price`") && why.contains("thousands"), "{why}");
}
