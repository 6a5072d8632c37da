//! What databases, banks and spreadsheets write into cells, and whether the advice about it works.

use std::collections::HashMap;

use arrow::array::{AsArray, Date32Array, Time64MicrosecondArray};
use lineate_intake::{Reading, SpineIntake, infer};
use lineate_types::{DecimalMark, FileOptions};

use super::{
    as_saved::{assert_has, file, intake, options, parquet, shown},
    *,
};

/// The notices about a file that is read, and its facts.
pub(super) fn notices(view: &Intake, file: &ForeignFile) -> String {
    let mut batches = view.open(file).expect("opens");
    batches.by_ref().for_each(|batch| drop(batch.expect("is read")));
    let messages: Vec<String> =
        batches.notices().into_iter().map(|notice| notice.message.to_string()).collect();
    format!("{} {:?}", messages.join("\n"), batches.read_as())
}

/// The first option that a message names with its value.
#[track_caller]
fn option_in(message: &str) -> FileOptions {
    let mut options_named = message.split('`').filter_map(|part| part.strip_prefix("--")?.split_once(' '));
    let (flag, value) = options_named.next().expect(message);
    let value = value.trim_matches('\'').to_owned();
    options(|of| match flag {
        "encoding" => of.encoding = Some(value),
        "sheet" => of.sheet = Some(value),
        "skip-footer" => of.skip_footer = value.parse().ok(),
        "time-format" => of.time_formats = vec![value],
        _ => assert_eq!(flag, "an option of files", "{message}"),
    })
}

/// The rows of a file that is refused, with the option that the error names.
#[track_caller]
pub(super) fn advised(view: impl Fn() -> Intake, file: &ForeignFile) -> String {
    shown(view().with_file_options(option_in(&shown(view().open(file)))).open(file))
}

pub(super) fn roles(inferred: &infer::Inferred) -> String {
    let role = |column: &infer::InferredColumn| match &column.role {
        infer::Role::LeftOut(_) => "-".to_owned(),
        role => format!("{role:?}"),
    };
    inferred.columns.iter().map(role).collect::<Vec<_>>().join(" ")
}

fn inferred(text: &str, stated: &FileOptions) -> std::result::Result<(String, FileOptions), String> {
    let found = infer::infer(&[file("f", text)], &infer::Known::default(), stated, &|_| {});
    found.map(|(view, found)| (roles(&view), found.options)).map_err(|error| error.to_string())
}

/// A file with a row for each cell of the column `x`.
fn column(cells: &[&str]) -> ForeignFile {
    let rows = cells.iter().map(|cell| format!("a,2024-01-01,\"{}\"\n", cell.replace('"', "\"\"")));
    file("f", format!("origin,at,x\n{}", rows.collect::<String>()))
}

fn values(data_type: &str, cells: &[&str]) -> String {
    shown(intake(&[("x", data_type)]).open(&column(cells))).replace("a 2024-01-01 ", "")
}

#[test]
fn cells_of_databases_and_spreadsheets_are_read_unless_strict() {
    for (data_type, cells, expected) in [
        ("float64", &["$1,234.50", "($7.75)", " $ -  ", "3"][..], "1234.5; -7.75; 0.0; 3.0"),
        ("float64", &["1.234 €", "7,50-"], "1234.0; -7.5"),
        ("decimal(9,2)", &["CHF 1'234.50"], "1234.50"),
        ("int64", &["$1,234"], "1234"),
        ("bool", &["SANT", "FAŁSZ", "ИСТИНА", "YANLIŞ", "Ja"], "true; false; true; false; true"),
        ("list<int64>", &["{1,2,NULL}", "{}", "[3, NULL]", "[4]", "[None]"], "[1, 2, ]; []; [3, ]; [4]; []"),
        (
            "list<list<bool>>",
            &["{{t,f},{f,t}}", "[[True], []]"],
            "[[true, false], [false, true]]; [[true], []]",
        ),
        ("list<timestamp>", &[r#"{"2024-01-02 10:00:00+01"}"#], "[2024-01-02T09:00:00Z]"),
        (
            "vector<float64,2>",
            &["[0.1 0.2]", "[ 1. -2.]", "[1.5e-03\n 2.0e+00]"],
            "[0.1, 0.2]; [1.0, -2.0]; [0.0015, 2.0]",
        ),
        ("list<bytes>", &[r#"{"\\x61"}"#], "[61]"),
        ("bytes", &[r"\x616263", r"\N", r"\x00", r"\\x01"], "616263; -; 00; 01"),
        ("bytes", &[r"\x00", r"a\xFF", "abcd"], "00; 61ff; 61626364"),
    ] {
        assert_eq!(values(data_type, cells), expected);
        let strict =
            intake(&[("x", data_type)]).with_reading(Reading { is_strict: true, ..Reading::default() });
        assert_has(&shown(strict.open(&column(cells))), "--strict");
    }
    let read = |data_type: &str, cells: &[&str]| {
        let mut batches = intake(&[("x", data_type)]).open(&column(cells)).expect("opens");
        batches.next().expect("rows").expect("valid").column(2).clone()
    };
    for (cell, texts) in [
        (
            r#"{"a, \"b\"",c d,NULL,"NULL",None,""}"#,
            &[Some("a, \"b\""), Some("c d"), None, Some("NULL"), Some("None"), Some("")][..],
        ),
        (r"[it's, 'a, \'b', NULL, None]", &[Some("it's"), Some("a, 'b"), None, Some("None")]),
        (r#"['a\n', "it's", None]"#, &[Some("a\n"), Some("it's"), None]),
    ] {
        let list = read("list<string>", &[cell]).as_list::<i32>().value(0);
        assert_eq!(Vec::from_iter(list.as_string::<i32>()), texts);
    }
    assert_eq!(&read("timestamp", &["infinity", "-infinity"]), &times(vec![Some(i64::MAX), Some(-i64::MAX)]));
    assert_eq!(read("date", &["infinity"]).as_primitive::<arrow::datatypes::Date32Type>().value(0), i32::MAX);
}

#[test]
fn cells_with_several_meanings_are_refused() {
    for (data_type, cells, why) in [
        ("float64", &["$1.50", "€2.50"][..], "another currency"),
        ("float64", &["1.234 €"], "`--decimal-mark comma`"),
        ("float64", &["5%"], "expected float64"),
        ("list<int64>", &["[100 200]"], "`x[0]`: expected int64"),
        ("list<float64>", &["[100 200]"], "`x[0]`: expected float64"),
        ("vector<float32,3>", &["[0.1 0.2]"], "expected 3 elements, found 2"),
        ("vector<float32,3>", &["[0.1 ... 0.2]"], "NumPy has written `...`"),
        ("list<string>", &["['a' 'b']"], "expected JSON"),
        ("list<string>", &[r#"["a",]"#], "expected JSON"),
        ("bytes", &["abcd", r"a\xFF"], "not spelled like the earlier bytes"),
    ] {
        assert_has(&values(data_type, cells), why);
    }
    let pushed =
        intake(&[("x", "float64")]).rows_of_ndjson(r#"{"origin":"a","at":"2024-01-01","x":"$1"}"#.into(), 0);
    assert!(pushed.is_err(), "other messages could have other currencies");
}

#[test]
fn words_for_null_among_texts_are_null_only_if_the_file_leaves_no_doubt() {
    for (text, expected) in [
        ("\"\",\"origin\",\"at\",\"x\"\n\"1\",\"a\",2024-01-01,NA\n\"2\",\"a\",2024-01-01,\"NA\"\n", "-; NA"),
        ("origin\tat\tx\na\t2024-01-01\t\\N\na\t2024-01-01\tNA\n", "-; NA"),
        ("\"origin\",\"at\",\"x\"\na,2024-01-01,NA\na,2024-01-01,\"b,c\"\n", "NA; b,c"),
        ("origin,at,x\n\"a\",2024-01-01,NA\na,2024-01-01,\\N\n", "NA; \\N"),
    ] {
        assert_eq!(
            shown(intake(&[("x", "string")]).open(&file("f", text))).replace("a 2024-01-01 ", ""),
            expected
        );
    }
}

#[test]
fn the_advice_about_a_date_reads_it() {
    for (data_type, cell, expected) in [
        ("date", "22.02.18", "2018-02-22"),
        ("date", "12/15/00", "2000-12-15"),
        ("date", "17-MAY-69", "1969-05-17"),
        ("timestamp", "1/13/24 1:08 PM", "2024-01-13T13:08:00Z"),
        ("timestamp", "13/01/24 13:08:09", "2024-01-13T13:08:09Z"),
        ("date", "45063", "2023-05-17"),
        ("timestamp", "45063.75", "2023-05-17T18:00:00Z"),
    ] {
        assert_eq!(
            advised(|| intake(&[("x", data_type)]), &column(&[cell])),
            format!("a 2024-01-01 {expected}")
        );
    }
    let (view, born) =
        (|stated| intake(&[("x", "date")]).with_file_options(stated), column(&["7/21/68", "7/21/05"]));
    let notice = notices(&view(options(|of| of.time_formats = vec!["%m/%d/%y".into()])), &born);
    assert_eq!(
        shown(view(option_in(&notice)).open(&born)),
        "a 2024-01-01 1968-07-21; a 2024-01-01 2005-07-21"
    );
    assert!(option_in(&notice).needs_level_10());
}

#[test]
fn a_footer_is_left_out_only_with_its_option() {
    let (view, table) = (|| intake(&[("x", "int64")]), "origin,at,x\na,2024-01-01,1\nTotal,2024-01-02,2\n");
    for footer in ["Total,,3", "Summe:,x,3\n,,\n\n", ",,3", "\nSource: the till\n* in euros"] {
        let rows = file("f", format!("{table}{footer}"));
        assert_eq!(advised(view, &rows), "a 2024-01-01 1; Total 2024-01-02 2", "{footer}");
        let labels = SpineIntake::new("at", [], true).expect("valid");
        assert_has(&shown(labels.open(&rows)), "--skip-footer");
    }
    for rest in ["b,,3", "Total,,3\nb,2024-01-01,1", "b,2024-01-0"] {
        assert!(
            !shown(view().open(&file("f", format!("{table}{rest}")))).contains("--skip-footer"),
            "{rest}"
        );
    }
    let stated = view().with_file_options(options(|of| of.skip_footer = Some(3)));
    assert_has(&notices(&stated, &file("f", table)), "the last 3 rows are left out");
}

#[test]
fn a_date_and_a_time_are_joined_on_every_route() {
    let stated = options(|of| {
        (of.date_and_time, of.time_zone) = (Some("at,Time".into()), Some("Europe/Berlin".into()))
    });
    let view = || {
        intake(&[])
            .with_file_options(stated.clone())
            .with_reading(Reading { is_strict: true, ..Reading::default() })
    };
    let columns = || -> Vec<(&str, ArrayRef)> {
        vec![
            ("origin", Arc::new(StringArray::from(vec!["a"]))),
            ("at", Arc::new(Date32Array::from(vec![19_735]))),
            ("time", Arc::new(Time64MicrosecondArray::from(vec![47_280_000_000]))),
        ]
    };
    let json = r#"{"Time":"13:08:00","origin":"a","at":"2024-01-13"}"#;
    for rows in [
        file("f", "origin,at,Time\na,2024-01-13 00:00:00,13:08:00"),
        file("f", "origin,at\na,2024-01-13T12:08:00Z"),
        file("f", json),
        parquet("f", columns()),
    ] {
        assert_eq!(shown(view().open(&rows)), "a 2024-01-13T12:08:00Z");
        let labels = SpineIntake::new("at", [], false).expect("valid").with_file_options(stated.clone());
        assert_has(&shown(labels.open(&rows)), "2024-01-13T12:08:00Z");
    }
    let expected = times(vec![Some(1_705_147_680_000_000)]);
    assert_eq!(view().convert(&table(columns()), 0).expect("valid").column(1), &expected);
    let pushed = view().ndjson(json.as_bytes(), 1).next().expect("rows").expect("valid");
    assert_eq!(pushed.column(1), &expected);
    for text in ["origin,at,Time\na,2024-01-13,", "origin,at,Tme\na,2024-01-13,13:08"] {
        let lenient = intake(&[]).with_file_options(stated.clone());
        assert_has(
            &shown(lenient.open(&file("f", text))),
            "line 2, column `at`: `2024-01-13` has no time of day",
        );
    }
}

#[test]
fn infer_finds_money_booleans_infinity_and_times_in_two_columns() {
    let (none, start) = (FileOptions::default(), "Key(Int64) EventTime");
    let text = "user_id,Date,Time,paid,mixed,note,ok\n1,2024-01-13,13:08,\"$1,234.50\",$1,(1),VERDADEIRO\n1,2024-01-14,9:00,($7),€1,(2),FALSO";
    let joined = options(|of| {
        (of.date_and_time, of.decimal_mark) = (Some("Date,Time".into()), Some(DecimalMark::Point))
    });
    let features = "Feature(Float64) Feature(String) Feature(String) Feature(Bool)";
    assert_eq!(inferred(text, &none), Ok((format!("{start} - {features}"), joined)));
    let json = r#"{"user_id":1,"at":"2024-01-01T00:00:00Z","ratio":Infinity}"#;
    assert_eq!(inferred(json, &none), Ok((format!("{start} Feature(Float64)"), none.clone())));
    for (text, rest) in [
        ("user_id,Datum,Uhrzeit\n1,22.02.18,13:08\n1,23.02.18,14:00", "-"),
        ("user_id,date,pay\n1,45063,45000\n1,45064,46000", "Feature(Int64)"),
        ("user_id,date,pay\n1,2024-01-01,1\n1,2024-01-02,2\nTotal,,3", "Feature(Int64)"),
    ] {
        let advice = option_in(&inferred(text, &none).expect_err(text));
        assert_eq!(inferred(text, &advice).expect(text).0, format!("{start} {rest}"));
    }
}

#[test]
fn the_numeric_of_postgresql_is_a_number() {
    let rows = |numbers: Vec<&str>| {
        let plain = foreign(vec![("x", Arc::new(StringArray::from(numbers)))]);
        let details = r#"{"type_name": "numeric", "vendor_name": "PostgreSQL"}"#;
        let metadata = [("ARROW:extension:name", "arrow.opaque"), ("ARROW:extension:metadata", details)];
        let metadata = HashMap::from(metadata.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let mut fields = plain.schema().fields().to_vec();
        fields[3] = Arc::new(fields[3].as_ref().clone().with_metadata(metadata));
        let schema = Arc::new(Schema::new(fields));
        let mut writer = arrow::ipc::writer::StreamWriter::try_new(Vec::new(), &schema).expect("memory");
        writer
            .write(&RecordBatch::try_new(schema, plain.columns().to_vec()).expect("valid"))
            .expect("memory");
        file("f", writer.into_inner().expect("memory"))
    };
    let known = infer::Known { keys: vec!["origin".into()], ..infer::Known::default() };
    for (numbers, data_type, role, expected) in [
        (
            vec!["10.25", "0.33333333333333333333", "nan"],
            "float64",
            "Float64",
            "10.25; 0.3333333333333333; NaN",
        ),
        (vec!["9007199254740993"], "int64", "Int64", "9007199254740993"),
    ] {
        let rows = rows(numbers);
        assert_eq!(
            shown(intake(&[("x", data_type)]).open(&rows)).replace("JFK 2013-06-01T12:00:00Z ", ""),
            expected
        );
        assert_has(
            &roles(&infer::infer(&[rows], &known, &FileOptions::default(), &|_| {}).expect("valid").0),
            &format!("Feature({role})"),
        );
    }
    assert_has(&shown(intake(&[("x", "int64")]).open(&rows(vec!["1.5"]))), "expected int64, found `1.5`");
}
