//! Converts spines: time and keys become canonical, and other columns stay unchanged.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, DictionaryArray, Int32Array, Int64Array, RecordBatch, StringArray,
        TimestampMillisecondArray, UInt8Array,
    },
    compute::concat_batches,
    datatypes::{DataType as ArrowType, Field, Int8Type, Int64Type},
};
use bytes::Bytes;
use expect_test::expect;
use lineate_intake::{ForeignFile, SpineIntake};
use lineate_segment::schema::timestamp_type;
use lineate_types::KeyType;

use super::{NOON_US, table, times};

fn intake() -> SpineIntake {
    let keys = [("origin".to_owned(), KeyType::String), ("flight".to_owned(), KeyType::Int64)];
    SpineIntake::new("at", keys, false).expect("keys")
}

fn read(text: &str) -> Result<RecordBatch, String> {
    let file = ForeignFile::from_bytes("labels", Bytes::from(text.to_owned()));
    let batches = intake().open(&file).map_err(|cause| cause.to_string())?;
    let schema = batches.schema().clone();
    let batches: Result<Vec<_>, _> = batches.collect();
    let batches = batches.map_err(|cause| cause.to_string())?;
    Ok(concat_batches(&schema, &batches).expect("one schema"))
}

fn types(batch: &RecordBatch) -> String {
    let schema = batch.schema();
    let fields =
        schema.fields().iter().map(|field: &Arc<Field>| format!("{}: {}", field.name(), field.data_type()));
    fields.collect::<Vec<_>>().join(", ")
}

#[test]
fn other_columns_than_time_and_keys_stay_unchanged() {
    let dictionary: DictionaryArray<Int8Type> = vec![Some("x"), None].into_iter().collect();
    let label: ArrayRef = Arc::new(UInt8Array::from(vec![Some(1), None]));
    let foreign = table(vec![
        ("label", label.clone()),
        ("at", Arc::new(TimestampMillisecondArray::from(vec![NOON_US / 1_000; 2]).with_timezone("+02:00"))),
        ("note", Arc::new(dictionary.clone())),
        ("flight", Arc::new(Int32Array::from(vec![Some(7), None]))),
        ("origin", Arc::new(StringArray::from(vec![None, Some("JFK")]))),
    ]);
    let spine = intake().convert(&foreign, 0).expect("a spine");
    assert_eq!(spine.schema(), intake().schema(foreign.schema_ref()).expect("a spine"));
    assert_eq!(spine.column(0).to_data(), label.to_data());
    assert_eq!(spine.column(1).to_data(), times(vec![Some(NOON_US); 2]).to_data());
    assert_eq!(spine.column(2).to_data(), dictionary.to_data());
    assert_eq!(spine.column(3).to_data(), Int64Array::from(vec![Some(7), None]).to_data());
    assert!(spine.column(4).is_null(0), "a key may be null");
}

#[test]
fn times_and_keys_are_found_under_similar_names_and_an_index_is_left_out() {
    let intake = intake();
    let foreign = table(vec![
        ("__index_level_0__", Arc::new(Int64Array::from(vec![17])) as ArrayRef),
        ("Flight", Arc::new(Int64Array::from(vec![1]))),
        ("ORIGIN", Arc::new(StringArray::from(vec!["JFK"]))),
        ("At", times(vec![Some(NOON_US)])),
        ("Late", Arc::new(Int64Array::from(vec![1]))),
    ]);
    let spine = intake.convert(&foreign, 0).expect("a spine");
    expect![[r#"flight: Int64, origin: Utf8, at: Timestamp(µs, "UTC"), Late: Int64"#]]
        .assert_eq(&types(&spine));
    let notices = intake.notices().of_file("");
    let notices: Vec<String> =
        notices.iter().map(|notice| format!("{}: {}", notice.column, notice.message)).collect();
    assert_eq!(
        notices,
        [
            "At: taken as `at`, which is its name in the training set",
            "Flight: taken as `flight`, which is its name in the training set",
            "ORIGIN: taken as `origin`, which is its name in the training set",
            "__index_level_0__: the index of a data frame, which is left out",
        ]
    );
    for text in [
        ",Origin,flight,AT,Late\n0,JFK,1,1us,1\n",
        ",,Origin,flight,AT,Late\n0,0,JFK,1,1us,1\n",
        "Unnamed: 0.1,Unnamed: 0,Origin,flight,AT,Late\n0,0,JFK,1,1us,1\n",
        "{\"Origin\":\"JFK\",\"flight\":1,\"AT\":\"1us\",\"Late\":1}",
    ] {
        expect![[r#"origin: Utf8, flight: Int64, at: Timestamp(µs, "UTC"), Late: Int64"#]]
            .assert_eq(&types(&read(text).expect("a spine")));
    }
    let error = read("Origin,ORIGIN,flight,at\nJFK,LGA,1,1us\n").expect_err("two candidates");
    assert!(error.contains("column `origin` (string) of the spine is missing"), "{error}");
}

#[test]
fn invalid_spines_are_rejected() {
    let keys = || -> Vec<(&str, ArrayRef)> {
        vec![
            ("origin", Arc::new(StringArray::from(vec!["JFK"]))),
            ("flight", Arc::new(Int64Array::from(vec![1]))),
        ]
    };
    let with = |more: Vec<(&'static str, ArrayRef)>| table(keys().into_iter().chain(more).collect());
    let error = |foreign: RecordBatch| intake().convert(&foreign, 9).expect_err("rejected").to_string();
    expect![[r#"column `at` (timestamp) of the spine is missing; it is the time of each label, and no column is of a time type; convert one, or add one, in pandas `df["at"] = pd.Timestamp("2024-01-01", tz="UTC")`"#]]
        .assert_eq(&error(with(vec![])));
    expect!["row 10, column `at`: the time must not be null"]
        .assert_eq(&error(with(vec![("at", times(vec![None]))])));
    let naive: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![1]));
    assert!(error(with(vec![("at", naive)])).contains("timestamps without one"));
    let at = times(vec![Some(1)]);
    expect!["column `at` occurs twice"].assert_eq(&error(with(vec![("at", at.clone()), ("at", at.clone())])));
    let intake = intake().with_outputs(["weather__temp".to_owned()]);
    let clash = with(vec![("at", at.clone()), ("weather__temp", at)]);
    expect![
        "column `weather__temp` of the spine has the same name as a column that the join adds; rename it"
    ]
    .assert_eq(&intake.convert(&clash, 0).expect_err("clash").to_string());
    let twice = [("id".to_owned(), KeyType::String), ("id".to_owned(), KeyType::Int64)];
    assert!(SpineIntake::new("at", twice, false).is_err());
    assert!(SpineIntake::new("id", [("id".to_owned(), KeyType::Int64)], false).is_err());
}

#[test]
fn a_missing_time_suggests_the_only_column_with_times() {
    let suggestion =
        "is missing; it is the time of each label, and only `departure` has times; select it with `--time`";
    let typed = table(vec![("departure", times(vec![Some(NOON_US)]))]);
    for error in [
        intake().convert(&typed, 0).expect_err("no time").to_string(),
        read("origin,flight,departure\nJFK,1,2013-06-01T12:00:00Z\n").expect_err("no time"),
        read("origin,flight,departure\nJFK,1,2013-06-01\n").expect_err("no time"),
        read(r#"{"origin":"JFK","flight":1,"departure":"2013-06-01T12:00:00Z"}"#).expect_err("no time"),
    ] {
        assert!(error.ends_with(suggestion), "{error}");
    }
    let error = read("origin,flight,departure,landing\nJFK,1,2013-06-01,2013-06-02\n").expect_err("no time");
    assert!(error.ends_with("select another column with `--time`"), "{error}");
}

#[test]
fn types_of_csv_spines_are_inferred_from_all_rows() {
    let mut text = String::from("origin,flight,at,late,zip,delay,when,note\n");
    for row in 0..20_000 {
        text += &format!("JFK,{row},{row}us,true,02134,{row},2013-06-01T12:00:00Z,{row}\n");
    }
    text += "LGA,,2013-06-01T12:00:00Z,,10001,0.5,,x\n";
    let spine = read(&text).expect("a spine");
    expect![[r#"origin: Utf8, flight: Int64, at: Timestamp(µs, "UTC"), late: Boolean, zip: Utf8, delay: Float64, when: Timestamp(µs, "UTC"), note: Utf8"#]]
        .assert_eq(&types(&spine));
    assert_eq!(spine.num_rows(), 20_001);
    assert_eq!(spine.column(1).as_primitive::<Int64Type>().value(19_999), 19_999);
    assert!(spine.column(1).is_null(20_000) && spine.column(3).is_null(20_000));
    expect!["labels: line 3, column `at`: the time must not be null"]
        .assert_eq(&read("origin,flight,at\nJFK,1,0us\nJFK,1,\n").expect_err("null"));
    expect!["labels: line 2, column `flight`: expected int64, found `x`; if it stands for a missing value, name it with `--null-text`"]
        .assert_eq(&read("origin,flight,at\nJFK,x,0us\n").expect_err("key"));
    expect!["labels: column `flight` (int64) of the spine is missing; did you mean `fligth`?"]
        .assert_eq(&read("origin,fligth,at\nJFK,1,0us\n").expect_err("name"));
}

/// As texts, both `True` and `False` would count as true in Python.
#[test]
fn labels_of_a_data_frame_are_bools_also_in_csv() {
    let text = "origin,flight,at,late,code,due\nJFK,1,1us,True,007,2013-06-01\nJFK,2,1us,False,008,\n";
    let file = ForeignFile::from_bytes("labels", Bytes::from(text));
    let intake = intake();
    let batches: Vec<RecordBatch> =
        intake.open(&file).expect("opens").collect::<Result<_, _>>().expect("a spine");
    let [spine] = batches.as_slice() else { panic!("one batch") };
    expect![[
        r#"origin: Utf8, flight: Int64, at: Timestamp(µs, "UTC"), late: Boolean, code: Utf8, due: Date32"#
    ]]
    .assert_eq(&types(spine));
    assert!(spine.column(3).as_boolean().value(0) && !spine.column(3).as_boolean().value(1));
    let notices = intake.notices().of_file("");
    let notices: Vec<String> =
        notices.iter().map(|notice| format!("{}: {}", notice.column, notice.message)).collect();
    assert_eq!(notices, ["late: text read as bool"]);
}

#[test]
fn types_of_ndjson_spines_are_inferred_from_all_rows() {
    let spine = read(
        r#"{"origin":"JFK","flight":1,"at":"0us","y":1,"tags":["a"],"mixed":1}
{"origin":null,"flight":2,"at":"1us","y":2.5,"tags":null,"mixed":"one"}"#,
    )
    .expect("a spine");
    assert_eq!(
        types(&spine),
        format!(
            "origin: Utf8, flight: Int64, at: {}, y: Float64, tags: Utf8, mixed: {}",
            timestamp_type(),
            ArrowType::Utf8
        )
    );
    assert_eq!(spine.column(5).as_string::<i32>().value(1), "\"one\"");
    let absent = "{\"origin\":\"a\",\"flight\":1,\"at\":\"0us\",\"y\":1}\n{\"origin\":\"a\",\"flight\":1,\"at\":\"0us\"}";
    assert_eq!(read(absent).expect("null").column(3).null_count(), 1);
}

#[test]
fn labels_without_a_zone_are_read_as_utc_with_a_notice() {
    let notices = |read: &dyn Fn(&SpineIntake)| {
        let intake = SpineIntake::new("at", Vec::new(), true).expect("has no keys");
        read(&intake);
        intake.notices().of_file("").into_iter().map(|notice| notice.message.to_string()).collect::<Vec<_>>()
    };
    let of_column = |column: ArrayRef| {
        let labels = table(vec![("at", column)]);
        notices(&|intake| drop(intake.convert(&labels, 0).expect("converts")))
    };
    let of_text = |text: &'static str| {
        let file = ForeignFile::from_bytes("labels", Bytes::from(text));
        notices(&|intake| assert!(intake.open(&file).expect("opens").all(|batch| batch.is_ok())))
    };
    let notice = "times without a zone read as UTC";
    assert_eq!(of_column(Arc::new(TimestampMillisecondArray::from(vec![0]))), [notice]);
    assert_eq!(
        of_column(Arc::new(StringArray::from(vec!["2013-06-01T12:00:00"]))),
        ["text read as timestamp", notice]
    );
    assert_eq!(of_text("at,late\n2013-06-01T12:00:00,1\n"), [notice]);
    assert_eq!(of_text(r#"{"at":"2013-06-01T12:00:00"}"#), [notice]);
    assert!(of_text("at,late\n2013-06-01T12:00:00Z,1\n").is_empty());
    assert!(of_column(times(vec![Some(NOON_US)])).is_empty());
}
