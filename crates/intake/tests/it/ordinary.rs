//! Data as people have it: columns too many, other names, types that are almost right. Each is taken and noticed, or
//! refused with its row.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, Float64Array, Int64Array, RecordBatch, StringArray},
    datatypes::{Float64Type, Int64Type, Schema, TimestampMicrosecondType},
};
use expect_test::expect;
use lineate_intake::{ForeignFile, Intake, Reading};
use lineate_types::{KeyColumn, KeyType, ViewDefinition};

use super::{NOON_US, name, table, times, weather};

/// `spend(user_id: int64)`, event time `ts`, times without a zone in UTC, one feature `amount: float64`.
fn spend() -> ViewDefinition {
    ViewDefinition {
        name: name("spend"),
        keys: vec![KeyColumn { name: name("user_id"), key_type: KeyType::Int64 }],
        event_time: name("ts"),
        created_time: None,
        naive_times_are_utc: true,
        ..weather(&[("amount", "float64")])
    }
}

/// The rows of a text file as `key time amount`, and the notices.
fn read(intake: &Intake, text: &str) -> Result<String, String> {
    let file = ForeignFile::from_bytes("rows.txt", text.to_owned().into());
    let mut batches = intake.open(&file).map_err(|cause| cause.to_string())?;
    let mut lines = Vec::new();
    for batch in &mut batches {
        lines.extend(rows(&batch.map_err(|cause| cause.to_string())?));
    }
    lines.extend(batches.notices().iter().map(|notice| {
        assert_eq!(notice.file, "rows.txt");
        format!("{} `{}`: {}", notice.code.as_str(), notice.column, notice.message)
    }));
    Ok(lines.join("\n"))
}

fn rows(batch: &RecordBatch) -> Vec<String> {
    let (keys, times) = (batch.column(0).as_primitive::<Int64Type>(), batch.column(1));
    let (times, amounts) =
        (times.as_primitive::<TimestampMicrosecondType>(), batch.column(2).as_primitive::<Float64Type>());
    (0..batch.num_rows())
        .map(|row| format!("{} {} {}", keys.value(row), times.value(row) - NOON_US, amounts.value(row)))
        .collect()
}

#[test]
fn a_data_frame_saved_as_csv_is_taken() {
    let intake = Intake::new(&spend());
    expect![[r#"
        1 -43200000000 1.5
        2 43200000000 2.5
        column_ignored ``: a column without a name, which is left out
        converted `ts`: dates at 00:00 UTC read as timestamp
        converted `user_id`: floats without a fraction read as int64"#]]
    .assert_eq(
        &read(&intake, ",user_id,ts,amount\n0,1.0,2013-06-01,1.5\n2,2.0,2013-06-02,2.5\n").expect("taken"),
    );
}

#[test]
fn names_that_differ_in_case_and_punctuation_are_taken_if_there_is_one() {
    let intake = Intake::new(&spend());
    expect![[r#"
        1 0 1.5
        column_renamed `Amount`: taken as `amount`
        column_renamed `User ID`: taken as `user_id`
        converted `ts`: seconds since 1970 read as timestamp, such as 2013-06-01"#]]
    .assert_eq(&read(&intake, "User ID;ts;Amount\n1;1370088000;1.5\n").expect("taken"));
    expect!["rows.txt: column `amount` (float64) of view `spend@v1` is missing; every row needs all columns; did you mean `Amount`? `--column amount=Amount` says so"]
        .assert_eq(&read(&intake, "user_id,ts,Amount,AMOUNT\n").expect_err("two candidates"));
    let strict = Intake::new(&spend()).with_reading(Reading { is_strict: true, ..Reading::default() });
    let error = read(&strict, "user_id,ts,Amount\n").expect_err("strict");
    assert!(error.contains("`amount` (float64) of view `spend@v1` is missing"), "{error}");
}

#[test]
fn the_caller_and_the_view_say_other_names() {
    let mut view = spend();
    view.sources = Some([(name("amount"), "Total".to_owned())].into());
    let rows = "user_id,ts,Total,amount,net\n1,2013-06-01T12:00:00,1,2,3\n";
    expect![[r#"
        1 0 1
        column_ignored `amount`: not in view `spend@v1`, and left out
        column_ignored `net`: not in view `spend@v1`, and left out"#]]
    .assert_eq(&read(&Intake::new(&view), rows).expect("taken"));
    let mapped = |column: &str, source: &str| {
        let columns = [(column.to_owned(), source.to_owned())].into();
        Intake::new(&view).with_reading(Reading { columns, is_strict: false })
    };
    let taken = read(&mapped("amount", "net"), rows).expect("taken");
    assert!(taken.starts_with("1 0 3\n"), "{taken}");
    expect!["rows.txt: column `nett` is not in the data; did you mean `net`?"]
        .assert_eq(&read(&mapped("amount", "nett"), rows).expect_err("no such column"));
    expect!["rows.txt: column `amuont` is not in view `spend@v1`; did you mean `amount`?"]
        .assert_eq(&read(&mapped("amuont", "net"), rows).expect_err("no such feature"));
}

#[test]
fn data_with_the_first_name_of_a_renamed_feature_is_refused_with_both_ways_to_map_it() {
    let mut view = spend();
    view.features[0].column = name("paid");
    let hint = "`paid` was its name before: add `from: paid` to the feature, or say `--column amount=paid`";
    for rows in
        ["user_id,ts,paid,note\n1,1370088000,1.5,x\n", "{\"user_id\":1,\"ts\":1370088000,\"paid\":1.5}\n"]
    {
        let refused = read(&Intake::new(&view), rows).expect_err("it has no `amount`");
        assert!(refused.contains(hint), "{refused}");
    }
    view.sources = Some([(name("amount"), "paid".to_owned())].into());
    let taken = read(&Intake::new(&view), "user_id,ts,paid\n1,1370088000,1.5\n").expect("taken");
    assert!(taken.starts_with("1 0 1.5"), "{taken}");
}

#[test]
fn other_columns_are_left_out_unless_the_reading_is_strict() {
    let rows = "{\"user_id\":1,\"ts\":1370088000.25,\"amount\":1,\"note\":\"x\"}\n\
                {\"user_id\":2,\"ts\":1370088001,\"amount\":2,\"tags\":[]}\n";
    expect![[r#"
        1 250000 1
        2 1000000 2
        column_ignored `note`: not in view `spend@v1`, and left out
        column_ignored `tags`: not in view `spend@v1`, and left out
        converted `ts`: seconds since 1970 read as timestamp, such as 2013-06-01"#]]
    .assert_eq(&read(&Intake::new(&spend()), rows).expect("taken"));
    let strict = Intake::new(&spend()).with_reading(Reading { is_strict: true, ..Reading::default() });
    expect!["rows.txt: column `note` is not in view `spend@v1` (line 1)"]
        .assert_eq(&read(&strict, rows).expect_err("strict"));
    // A deletion must not get lost.
    expect!["rows.txt: column `__delete` is not in view `spend@v1`; did you mean `__deleted`?"]
        .assert_eq(&read(&Intake::new(&spend()), "user_id,ts,amount,__delete\n").expect_err("a typo"));
}

#[test]
fn the_index_of_a_data_frame_is_left_out_even_if_the_reading_is_strict() {
    let frame = table(vec![
        ("user_id", Arc::new(Float64Array::from(vec![1.0])) as ArrayRef),
        ("ts", times(vec![Some(NOON_US)])),
        ("amount", Arc::new(Int64Array::from(vec![1]))),
        ("row", Arc::new(StringArray::from(vec!["a"]))),
    ]);
    let metadata = r#"{"index_columns": ["row", {"kind": "range"}], "columns": []}"#;
    let metadata = HashMap::from([("pandas".to_owned(), metadata.to_owned())]);
    let schema = Schema::new_with_metadata(frame.schema().fields().clone(), metadata);
    let frame = RecordBatch::try_new(Arc::new(schema), frame.columns().to_vec()).expect("a frame");
    let intake = Intake::new(&spend()).with_reading(Reading { is_strict: true, ..Reading::default() });
    assert_eq!(rows(&intake.convert(&frame, 0).expect("taken")), ["1 0 1"]);
    let notices = intake.notices().of_file("");
    let notices: Vec<String> =
        notices.iter().map(|notice| format!("{}: {}", notice.column, notice.message)).collect();
    assert_eq!(
        notices,
        [
            "amount: whole numbers read as float64",
            "row: the index of a data frame, which is left out",
            "user_id: floats without a fraction read as int64",
        ]
    );
}

#[test]
fn an_index_that_pandas_did_not_store_is_named_if_it_is_missing() {
    let frame = table(vec![
        ("ts", times(vec![Some(NOON_US)])),
        ("amount", Arc::new(Float64Array::from(vec![1.0])) as ArrayRef),
    ]);
    let metadata = r#"{"index_columns": [{"kind": "range", "name": "user_id", "start": 1}]}"#;
    let metadata = HashMap::from([("pandas".to_owned(), metadata.to_owned())]);
    let schema = Schema::new_with_metadata(frame.schema().fields().clone(), metadata);
    let error = Intake::new(&spend()).check_schema(&schema).expect_err("no key").to_string();
    assert!(error.contains("column `user_id` (int64)") && error.contains("`df.reset_index()`"), "{error}");
}

#[test]
fn what_would_change_a_value_is_refused_with_its_line() {
    let intake = Intake::new(&spend());
    let error = |row: &str| {
        let text = format!("user_id,ts,amount\n1,2013-06-01,1\n{row}\n");
        read(&intake, &text).expect_err("refused")
    };
    expect!["rows.txt: line 3, column `user_id`: expected int64, found `1.5`"]
        .assert_eq(&error("1.5,2013-06-01,1"));
    expect!["rows.txt: line 3, column `user_id`: `1.2345678901234567e18` may have been rounded: a float does not tell whole numbers beyond 2^53 apart; write it as int64"]
        .assert_eq(&error("1.2345678901234567e18,2013-06-01,1"));
    expect!["rows.txt: line 3, column `ts`: `20130601` is not a time between 1973 and 2100 in seconds, milliseconds, microseconds or nanoseconds since 1970; write it like 2013-06-01T12:00:00Z, or say `--time-format %Y%m%d`"]
        .assert_eq(&error("1,20130601,1"));
    for (row, option) in [("1,2013-06-01,\"1,500\"", "--decimal-mark"), ("1,01.12.2024,1", "--date-order")] {
        assert!(error(row).contains(option), "{}", error(row));
    }
}

#[test]
fn a_row_is_taken_or_refused_whatever_comes_before_it() {
    let rows = [
        r#"{"user_id":1,"ts":1370088000,"Amount":1}"#,
        r#"{"user_id":2,"ts":1370088001,"Amount":9,"amount":2}"#,
        r#"{"amount":3,"ts":1370088002,"user_id":3}"#,
        r#"{"user_id":4,"ts":1370088003,"Amount":4,"other":0}"#,
    ];
    let taken = |rows: &[&str]| -> Vec<String> {
        let taken = read(&Intake::new(&spend()), &rows.join("\n")).expect("taken");
        taken
            .lines()
            .filter(|line| line.starts_with(|first: char| first.is_ascii_digit()))
            .map(str::to_owned)
            .collect()
    };
    let alone: Vec<String> = rows.iter().flat_map(|row| taken(&[*row])).collect();
    assert_eq!(alone, ["1 0 1", "2 1000000 2", "3 2000000 3", "4 3000000 4"]);
    assert_eq!(taken(&rows), alone);
    let backwards: Vec<&str> = rows.iter().rev().copied().collect();
    let mut reversed = taken(&backwards);
    reversed.reverse();
    assert_eq!(reversed, alone);
}

#[test]
fn a_time_without_a_zone_is_refused_with_the_setting_that_takes_it() {
    let zoned = Intake::new(&ViewDefinition { naive_times_are_utc: false, ..spend() });
    for time in ["2013-06-01T12:00:00", "2013-06-01 12:00", "2013-06-01"] {
        let text = format!("user_id,ts,amount\n1,{time},1\n");
        let why = read(&zoned, &text).expect_err("no zone");
        assert!(why.contains("`naive_times: utc`"), "{why}");
        read(&Intake::new(&spend()), &text).expect("taken");
        let times: ArrayRef = Arc::new(StringArray::from(vec![time]));
        let frame = table(vec![
            ("user_id", Arc::new(Int64Array::from(vec![1])) as ArrayRef),
            ("ts", times),
            ("amount", Arc::new(Float64Array::from(vec![1.0]))),
        ]);
        let why = zoned.convert(&frame, 0).expect_err("no zone").to_string();
        assert!(why.contains("`naive_times: utc`"), "{why}");
        Intake::new(&spend()).convert(&frame, 0).expect("taken");
    }
    let why = read(&zoned, "user_id,ts,amount\n1,soon,1\n").expect_err("no time");
    assert!(!why.contains("naive_times"), "{why}");
}

#[test]
fn times_without_a_zone_are_refused_among_others_with_one() {
    let rows = |times: &[&str]| {
        let rows = times.iter().map(|time| format!("1,{time},1\n"));
        format!("user_id,ts,amount\n{}", rows.collect::<String>())
    };
    let (naive, zoned) = ("2013-06-01T12:00:00", "2013-06-01T04:00:00-08:00");
    // The view says that they are UTC, so that is no news.
    let taken = read(&Intake::new(&spend()), &rows(&[naive, naive])).expect("taken");
    assert!(!taken.contains("converted"), "{taken}");
    expect!["rows.txt: line 4, column `ts`: `2013-06-01T12:00:00` has no zone, and earlier times of the column have one; write all of them with their zone"]
        .assert_eq(&read(&Intake::new(&spend()), &rows(&[zoned, zoned, naive])).expect_err("local times"));
    expect!["rows.txt: line 3, column `ts`: `2013-06-01T04:00:00-08:00` has a zone, and earlier times of the column have none; write all of them with their zone"]
        .assert_eq(&read(&Intake::new(&spend()), &rows(&[naive, zoned])).expect_err("local times"));
    let mixed = table(vec![
        ("user_id", Arc::new(Int64Array::from(vec![1, 1])) as ArrayRef),
        ("ts", Arc::new(StringArray::from(vec![zoned, naive]))),
        ("amount", Arc::new(Float64Array::from(vec![1.0, 1.0]))),
    ]);
    let why = Intake::new(&spend()).convert(&mixed, 0).expect_err("local times").to_string();
    assert!(why.starts_with("row 2, column `ts`: "), "{why}");
}

#[test]
fn a_created_time_follows_from_the_event_time_if_a_row_has_none() {
    const DAY_US: i64 = 86_400_000_000;
    let view = ViewDefinition {
        created_time: Some(name("known_at")),
        sources: Some([(name("known_at"), "ts + 1d".to_owned())].into()),
        ..spend()
    };
    let created = |text: &str| {
        let file = ForeignFile::from_bytes("rows.txt", text.to_owned().into());
        let batches = Intake::new(&view).open(&file).expect("opens").collect::<Result<Vec<_>, _>>();
        let batch = batches.expect("taken").into_iter().next().expect("rows");
        let times = batch.column(2).as_primitive::<TimestampMicrosecondType>();
        times.iter().map(|time| time.map(|time| (time - NOON_US) / DAY_US)).collect::<Vec<_>>()
    };
    let (first, second) = ("2013-06-01T12:00:00Z", "2013-06-02T12:00:00Z");
    assert_eq!(created(&format!("user_id,ts,amount\n1,{first},1\n1,{second},1\n")), [Some(1), Some(2)]);
    assert_eq!(
        created(&format!("user_id,ts,known_at,amount\n1,{first},2013-06-08T12:00:00Z,1\n1,{second},,1\n")),
        [Some(7), Some(2)]
    );
    assert_eq!(created(&format!("{{\"user_id\":1,\"ts\":\"{first}\",\"amount\":1}}\n")), [Some(1)]);
    let frame = table(vec![
        ("user_id", Arc::new(Int64Array::from(vec![1])) as ArrayRef),
        ("ts", times(vec![Some(NOON_US)])),
        ("amount", Arc::new(Float64Array::from(vec![1.0]))),
    ]);
    let rows = Intake::new(&view).convert(&frame, 0).expect("taken");
    assert_eq!(rows.column(2).to_data(), times(vec![Some(NOON_US + DAY_US)]).to_data());
}
