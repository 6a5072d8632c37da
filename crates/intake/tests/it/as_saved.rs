//! Files as people save them: containers, options, loads of several files, and what is refused.

use arrow::{
    array::{
        Float64Array, Int64Array, Int64Builder, MapBuilder, StructArray, Time64NanosecondArray,
        TimestampNanosecondArray,
    },
    util::display::array_value_to_string,
};
use lineate_intake::{IntakeBatches, Reading, SpineIntake, infer};
use lineate_types::{DateOrder, DecimalMark, FileOptions, Phrase};
use parquet::{arrow::ArrowWriter, basic::Compression, file::properties::WriterProperties};

use super::{dialects::gzip, *};

pub(super) fn file(name: &str, content: impl AsRef<[u8]>) -> ForeignFile {
    ForeignFile::from_bytes(name, Bytes::copy_from_slice(content.as_ref()))
}

pub(super) fn parquet(name: &str, columns: Vec<(&str, ArrayRef)>) -> ForeignFile {
    let (rows, mut bytes) = (table(columns), Vec::new());
    let properties =
        WriterProperties::builder().set_compression(Compression::BROTLI(Default::default())).build();
    let mut writer = ArrowWriter::try_new(&mut bytes, rows.schema(), Some(properties)).expect("valid");
    writer.write(&rows).expect("valid");
    writer.close().expect("valid");
    file(name, bytes)
}

pub(super) fn intake(features: &[(&str, &str)]) -> Intake {
    Intake::new(&ViewDefinition { created_time: None, naive_times_are_utc: true, ..weather(features) })
}

pub(super) fn options(set: impl FnOnce(&mut FileOptions)) -> FileOptions {
    let mut options = FileOptions::default();
    set(&mut options);
    options
}

/// The rows without their tombstone marks, or the error.
pub(super) fn shown(batches: Result<IntakeBatches>) -> String {
    let rows = |batch: RecordBatch| {
        let columns = batch.columns().iter().zip(batch.schema_ref().fields());
        let columns = columns.filter(|(_, field)| field.name() != "__deleted");
        let value = |column: &ArrayRef, row| {
            if column.is_null(row) { "-".into() } else { array_value_to_string(column, row).expect("valid") }
        };
        let row = |row| columns.clone().map(|(column, _)| value(column, row)).collect::<Vec<_>>().join(" ");
        (0..batch.num_rows()).map(row).collect::<Vec<_>>()
    };
    match batches.and_then(Iterator::collect::<Result<Vec<_>>>) {
        Ok(batches) => {
            batches.into_iter().flat_map(rows).collect::<Vec<_>>().join("; ").replace("T00:00:00Z", "")
        }
        Err(error) => error.to_string(),
    }
}

/// The first file of a load.
fn first_of(intake: Intake, files: &[ForeignFile]) -> String {
    let all = files.to_vec();
    shown(intake.for_load(all.len(), move |at| Ok(all[at].clone())).open(&files[0]))
}

#[track_caller]
pub(super) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in: {text}");
}

#[test]
fn lines_inside_a_field_that_begins_like_a_comment_are_no_header() {
    let text = "note,origin,at\n\"# a table\nb,c,d,e\n1,2,3,4\n\",JFK,2024-01-01\n";
    let rows = shown(intake(&[("note", "string")]).open(&file("rows.csv", text)));
    assert_eq!(rows, "JFK 2024-01-01 # a table\nb,c,d,e\n1,2,3,4\n");
}

#[test]
fn exports_of_r_databases_and_spreadsheets_are_read_or_their_loss_is_named() {
    for (data_type, text, expected) in [
        ("bool", "\"origin\" \"at\" \"x\"\n\"1\" \"a b\" 2024-01-01 TRUE\n", "a b 2024-01-01 true"),
        ("bool", "origin;at;x\na;2024-01-01;FALSCH\n", "a 2024-01-01 false"),
        ("int64", "origin,at,x\n------,--,-\na,2024-01-01,1\n\n(1 rows affected)\n", "a 2024-01-01 1"),
        (
            "int64",
            " origin | at         | x \n--------+------------+---\n a      | 2024-01-01 | 1\n(1 row)\n",
            "a 2024-01-01 1",
        ),
        ("int64", r#"{"origin":"a","at":"\/Date(1704067200000)\/","x":1}"#, "a 2024-01-01 1"),
        ("duration", "origin,at,x\na,2024-01-01,-1.00:00:01.5\n", "a 2024-01-01 -PT86401.5S"),
        ("int64", "origin,at,x\na,2024-01-01,1E+12\n", "a 2024-01-01 1000000000000"),
        ("int64", "origin,at,x\na,2024-01-01,1.23457E+15\n", "lost digits in a spreadsheet"),
        ("int64", "origin\tat\tx\na\t2024-01-01\t1.234\n", "`--decimal-mark comma`"),
        ("float64", "origin,at,x\na,2024-01-01,#DIV/0!\n", "`--null-text`"),
        ("date", "origin,at,x\na,2024-01-01,0000-00-00\n", "`--null-text`"),
    ] {
        assert_has(&shown(intake(&[("x", data_type)]).open(&file("rows", text))), expected);
    }
}

#[test]
fn texts_that_may_mean_something_else_are_reported() {
    let (view, quoted) =
        (|| intake(&[("x", "string")]), "\"origin\",\"at\",\"x\"\n\"a\",\"2024-01-01\",\"\"\n");
    let notices = |text: &str| {
        let mut batches = view().open(&file("rows", text)).expect("opens");
        batches.by_ref().for_each(|batch| drop(batch.expect("is read")));
        format!("{:?}", batches.notices())
    };
    assert_has(&notices(quoted), "--null-text ''");
    assert!(!notices("origin,at,x\na,2024-01-01,\"\"\n").contains("--null-text"));
    assert_has(&notices("origin\tat\tx\na\t2024-01-01\tb\\nc\n"), "backslashes outside quotes");
    let stated = view().with_file_options(options(|options| options.nulls = vec![String::new()]));
    assert_eq!(shown(stated.open(&file("rows", quoted))), "a 2024-01-01 -");
}

#[test]
fn partitions_are_values_of_the_directories_that_the_file_is_in() {
    let view = || intake(&[("x", "int64")]);
    let used = |path| {
        view().partitions_used(&file(path, "origin,at\na,2024-01-01\n")).map_err(|why| why.to_string())
    };
    assert_eq!(used("x=01/p.csv"), Ok(vec![("x".to_owned(), Some("1".to_owned()))]));
    assert_eq!(used("x=1/x=2/./../p.csv"), used("x=1/p.csv"));
    assert_eq!(used("x=2/../p.csv"), Ok(Vec::new()));
    assert_has(&used("x=1/__deleted=true/p.csv").expect_err("refused"), "write it into the files");
}

#[test]
fn json_is_read_in_every_layout() {
    let row = |x: &str| format!(r#"{{"origin":"a}}NaN","at":"2024-01-01 00:00:00 UTC","x":{x},"n":"7"}}"#);
    let view = || intake(&[("x", "float64"), ("n", "int64")]);
    for text in [
        format!("{}\r{}", row("1"), row("NaN")),
        format!("\u{feff} [{},\n {}]\n", row("\"1\""), row("\"nan\"")),
        format!("{}{}", row("1").replacen('{', "{\n", 1), row("NaN")),
    ] {
        assert_eq!(
            shown(view().open(&file("f", gzip(text.as_bytes())))),
            "a}NaN 2024-01-01 1.0 7; a}NaN 2024-01-01 NaN 7"
        );
    }
    for (text, why) in [
        (format!("[{},{}]", row("1"), row("true")), "row 2, column `x`"),
        (format!("[{}", row("1")), "row 2: the json ends too early"),
        (format!("[{},]", row("1")), "row 2: expected one JSON object"),
        (r#"{"origin":{"0":"a"},"at":{"0":1}}"#.to_owned(), "orient"),
    ] {
        assert_has(&shown(view().open(&file("f", text))), why);
    }
}

#[test]
fn a_file_that_cannot_be_read_is_called_what_it_is() {
    let csv = "origin,at\na,2024-01-01\n";
    let (packed, wide) =
        (gzip(csv.as_bytes()), Vec::from_iter(csv.encode_utf16().flat_map(u16::to_le_bytes)));
    for (bytes, what) in [
        (&b"PK\x03\x04\x14\0\0\0[Content_Types].xml"[..], "workbook is truncated"),
        (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "save it as xlsx"),
        (b"BZh91AY&SY\x01\xff", "bzip2"),
        (&packed[..packed.len() - 5], "gzip data is truncated"),
        (&wide[..wide.len() - 1], "not valid UTF-16"),
        (&gzip(b"PAR1\x15\0"), "parquet inside gzip"),
        (b"a,2024-01-01\nb,2024-01-02\n", "add a line with the names"),
        (b"origin,at\n\xc3\xa9\xe9,2024-01-01\n", "save the file as UTF-8"),
    ] {
        assert_has(&shown(intake(&[]).open(&file("f", bytes))), what);
    }
    let like_parquet = "PARENT,origin,at\n1,a,2024-01-01\n";
    assert_eq!(shown(intake(&[]).open(&file("f", like_parquet))), "a 2024-01-01");
}

#[test]
fn a_small_file_that_unpacks_beyond_the_limit_is_refused() {
    let blank = zstd::encode_all([vec![b' '; 4 << 20], vec![b'\n']].concat().as_slice(), 1).expect("valid");
    let start = zstd::encode_all(&br#"{"origin":"a","at":"2024-01-01"}"#[..], 1).expect("valid");
    let bomb = file("f", [start, blank.repeat(10_000)].concat());
    assert_has(&shown(intake(&[]).open(&bomb)), "unpacks to more than 256 MiB");
}

#[test]
fn the_other_files_of_a_load_decide_only_if_they_agree() {
    let of = |date: &str| file("f", format!("origin,at\na,{date}\n"));
    let (open, day_first, month_first) = (of("03/04/2024"), of("13/04/2024"), of("04/13/2024"));
    assert_has(&first_of(intake(&[]), std::slice::from_ref(&open)), "--date-order");
    assert_eq!(first_of(intake(&[]), &[open.clone(), day_first.clone()]), "a 2024-04-03");
    assert_eq!(first_of(intake(&[]), &[open.clone(), month_first.clone()]), "a 2024-03-04");
    assert_has(&first_of(intake(&[]), &[open, day_first, month_first]), "--date-order");
    assert_has(&first_of(intake(&[]), &[of("13/04/2024\nb,04/13/2024")]), "earlier dates have dmy");
}

#[test]
fn a_point_that_was_assumed_never_stands_beside_a_decimal_comma() {
    let of = |number: &str| file("f", format!("origin\tat\tx\na\t2024-01-01\t{number}\n"));
    let files = [of("1.234"), of("12,5")];
    let all = files.clone();
    let intake = intake(&[("x", "float64")]).for_load(2, move |at| Ok(all[at].clone()));
    assert_eq!(shown(intake.open(&files[0])), "a 2024-01-01 1.234");
    assert_has(&shown(intake.open(&files[1])), "--decimal-mark");
}

#[test]
fn texts_do_not_decide_the_decimal_mark_of_numbers() {
    let rows = file("f", "origin;at;x;ids\na;2024-01-01;1.234;1,2\n");
    assert_eq!(shown(intake(&[("x", "float64"), ("ids", "string")]).open(&rows)), "a 2024-01-01 1.234 1,2");
    assert_eq!(shown(intake(&[("x", "float64"), ("ids", "float64")]).open(&rows)), "a 2024-01-01 1234.0 1.2");
}

#[test]
fn a_feature_can_be_absent_if_another_row_of_the_load_has_it() {
    let view = || intake(&[("x", "int64")]);
    let (without, with) = (r#"{"origin":"a","at":"2024-01-01"}"#, "origin,at,X\nb,2024-01-01,1\n");
    assert_has(&first_of(view(), &[file("f", without)]), "the field is missing");
    assert_eq!(first_of(view(), &[file("f", without), file("g", with)]), "a 2024-01-01 -");
    assert_eq!(first_of(view(), &[file("f", "origin,at\na,2024-01-01"), file("g", with)]), "a 2024-01-01 -");
    let pushed = |intake: Intake| {
        intake.rows_of_ndjson(Bytes::from(without), 0).map(|_| ()).map_err(|why| why.to_string())
    };
    assert_has(&pushed(view()).unwrap_err(), "--allow-absent");
    assert_eq!(pushed(view().allowing_absent_fields(true)), Ok(()));
}

#[test]
fn a_file_of_a_source_can_lack_a_feature_unless_it_has_none() {
    let mut view = weather(&[("amount", "int64"), ("coupon", "string")]);
    view.created_time = None;
    view.naive_times_are_utc = true;
    let states = Intake::new(&view).allowing_schema_changes();
    view.identity = Some(lineate_types::EventIdentity::Row);
    let events = Intake::new(&view).allowing_schema_changes();
    let read = |source: &Intake, text: &str| shown(source.open(&file("f", text)));

    let without_nulls = r#"{"origin":"a","at":"2024-01-01","amount":1}"#;
    let renamed = r#"{"origin":"b","at":"2024-01-01","amount":1,"voucher":"x"}"#;
    assert_eq!(read(&states, without_nulls), "a 2024-01-01 1 -");
    assert_eq!(read(&states, &format!("{without_nulls}\n{renamed}")), "a 2024-01-01 1 -; b 2024-01-01 1 -");
    assert_has(&super::exports::notices(&states, &file("f", renamed)), "absent from a whole file");

    let partial = "origin,at,amount\na,2024-01-01,1";
    assert_eq!(read(&states, partial), "a 2024-01-01 1 -");
    assert_eq!(read(&events, partial), "a 2024-01-01 1 -");
    assert_eq!(read(&events, "origin,at,amount,voucher\na,2024-01-01,1,x"), "a 2024-01-01 1 -");
    assert_has(&read(&events, "origin,at\na,2024-01-01"), "is missing");
}

#[test]
fn a_struct_of_a_source_can_gain_or_lack_fields_and_doing_both_is_noted() {
    for (data_type, field, expected) in [
        ("struct<amount:int64>", "tax", "{amount: 5}"),
        ("struct<amount:int64,rebate:int64,tax:int64>", "tax", "{amount: 5, rebate: , tax: 5}"),
        ("struct<amount:int64,rebate:int64>", "rebat", "{amount: 5, rebate: }"),
        ("struct<amount:int64,rebate:int64>", "discount", "{amount: 5, rebate: }"),
    ] {
        let source = intake(&[("price", data_type)]).allowing_schema_changes();
        let json = format!(r#"{{"origin":"a","at":"2024-01-01","price":{{"amount":5,"{field}":5}}}}"#);
        assert_eq!(super::exports::notices(&source, &file("f", &json)).contains("renamed"), field != "tax");
        assert_has(&shown(source.open(&file("f", json))), expected);

        let five: ArrayRef = Arc::new(Int64Array::from(vec![5]));
        let price: ArrayRef =
            Arc::new(StructArray::from(table(vec![("amount", five.clone()), (field, five)])));
        let origin: ArrayRef = Arc::new(StringArray::from(vec!["a"]));
        let columns = vec![("origin", origin), ("at", times(vec![Some(NOON_US)])), ("price", price)];
        assert_has(&shown(source.open(&parquet("f", columns))), expected);
    }
}

#[test]
fn options_settle_the_rest_and_are_recorded() {
    let stated = options(|options| {
        (options.separator, options.skip_rows) = (Some('~'), Some(1));
        (options.decimal_mark, options.time_zone) = (Some(DecimalMark::Comma), Some("Europe/Berlin".into()));
        (options.nulls, options.time_formats) =
            (vec!["?".into()], vec!["%d.%m.%y %H".into(), "%Y%m%d%H%M".into()]);
    });
    let view = || intake(&[("x", "float64"), ("t", "string")]).with_file_options(stated.clone());
    let rows = |rows: &str| file("f", gzip(format!("a~b\norigin~at~x~t\n{rows}").as_bytes()));
    let good = rows("a~03.04.24 02~1.234~?\nb~202401010100~?~\"?\"\n");
    let strict = view().with_reading(Reading { is_strict: true, ..Reading::default() });
    assert_eq!(shown(strict.open(&good)), "a 2024-04-03 1234.0 -; b 2024-01-01 - ?");
    assert_has(&shown(view().open(&rows("a~27.10.24 02~1~x"))), "happens twice");
    assert_has(&shown(view().open(&rows("a~01.01.24 02~1.5~x"))), "a comma is stated");
    let mut batches = view().open(&good).expect("valid");
    batches.by_ref().for_each(|batch| drop(batch.expect("valid")));
    let facts = batches.read_as();
    for (topic, value) in [
        ("compression", "gzip"),
        ("separator", "~"),
        ("time zone", "Europe/Berlin"),
        ("decimal mark of `x`", "comma"),
    ] {
        assert!(facts.contains(&(topic.into(), value.into())), "{topic}: {facts:?}");
    }
    let mut clean = intake(&[]).open(&file("f", "origin,at\na,2024-01-01T00:00:00Z")).expect("valid");
    assert!(clean.next().is_some_and(|batch| batch.is_ok()) && clean.read_as().is_empty());
    for wrong in [
        options(|of| of.time_zone = Some("CST".into())),
        options(|of| of.time_formats = vec!["%Y %Z".into()]),
    ] {
        assert!(lineate_intake::check_file_options(&wrong).is_err(), "{wrong:?}");
    }
}

#[test]
fn each_new_conversion_is_reported_and_refused_if_strict() {
    let view = || intake(&[("x", "int64"), ("b", "bool")]);
    for (text, notice) in [
        ("Sales\norigin,at,x,b\na,2024-01-01T00:00:00Z,1,true", "the header is in line 2"),
        ("origin, at, x, b\na, 2024-01-01T00:00:00Z, 1, true", "spaces"),
        ("origin,at,x,b\na,2024-01-01T00:00:00Z,1,true\n,,,", "without any value"),
        ("origin,at,x,b\na,2024-01-01T00:00:00Z,1,true\norigin,at,x,b", "repeat the header"),
        ("origin,at,x,b\na,2024-01-01T00:00:00Z,nan,true", "`NaN` read as null"),
        ("origin,at,x,b\na,2024-01-01T00:00:00Z,\"1,000\",true", "decimal point"),
        ("origin,at,x,b\na,2024-01-01T00:00:00Z,1,Y", "`y` and `n`"),
        ("origin,at,x,b\na,2024-01-01 00:00:00 UTC,1,true", "another spelling"),
        ("origin,at,x,b\na,13/01/2024,1,true", "day before the month"),
        ("origin,at,x,b\na,2024-01-01T00:00:00.0000001Z,1,true", "rounded down"),
        ("origin,at,x,b\na,1704067200.0000001,1,true", "rounded down"),
        (r#"{"origin":"a","at":"2024-01-01T00:00:00Z","x":"1","b":true}"#, "text read as numbers"),
    ] {
        let mut batches = view().open(&file("f", text)).expect(text);
        assert_eq!(batches.by_ref().map(|batch| batch.expect(text).num_rows()).sum::<usize>(), 1);
        assert_has(&format!("{:?}", batches.notices()), notice);
        let strict = view().with_reading(Reading { is_strict: true, ..Reading::default() });
        assert_has(&shown(strict.open(&file("f", text))), "--strict");
    }
}

#[test]
fn columns_with_types_are_rounded_down_and_can_be_without_values() {
    let rows = parquet(
        "origin=a%2Fb/part",
        vec![
            ("at", Arc::new(TimestampNanosecondArray::from(vec![-1]))),
            ("t", Arc::new(Float64Array::from(vec![None]))),
            ("day", Arc::new(Int64Array::from(vec![-86_400_000]))),
        ],
    );
    let view = intake(&[("t", "string"), ("day", "date")]);
    assert_eq!(shown(view.open(&rows)), "a/b 1969-12-31T23:59:59.999999Z - 1969-12-31");
    assert_eq!(view.partitions_used(&rows).expect("valid"), [("origin".to_owned(), Some("a/b".to_owned()))]);
}

#[test]
fn times_of_day_integer_keys_and_capitals_in_structs_are_inferred_and_read() {
    let number: ArrayRef = Arc::new(Int64Array::from(vec![7]));
    let fields = |names: &[&str]| -> ArrayRef {
        let columns = names.iter().map(|name| (*name, number.clone())).collect::<Vec<_>>();
        Arc::new(StructArray::try_from(columns).expect("valid"))
    };
    let mut map = MapBuilder::new(None, Int64Builder::new(), Int64Builder::new());
    map.keys().append_value(-3);
    map.values().append_value(4);
    map.append(true).expect("valid");
    let rows = parquet(
        "origin=a/f",
        vec![
            ("at", times(vec![Some(0)])),
            ("opens", Arc::new(Time64NanosecondArray::from(vec![3_601_000_001_999]))),
            ("counts", Arc::new(map.finish())),
            ("place", fields(&["ZipCode", "n"])),
            ("doubtful", fields(&["ID", "Id"])),
            ("user_id", number.clone()),
        ],
    );
    let known = infer::Known::default();
    let (inferred, _) =
        infer::infer(std::slice::from_ref(&rows), &known, &FileOptions::default(), &|_| {}).expect("valid");
    let type_of = |column: &infer::InferredColumn| match &column.role {
        infer::Role::Feature(data_type) => Some(data_type.to_string()),
        _ => None,
    };
    let types: Vec<String> = inferred.columns.iter().filter_map(type_of).take(3).collect();
    assert_eq!(types, ["duration", "map<string,int64>", "struct<zip_code:int64,n:int64>"]);
    assert_has(&format!("{:?}", inferred.columns[4].role), "not supported");

    let view = || intake(&[("opens", &types[0]), ("counts", &types[1]), ("place", &types[2])]);
    let expected = "a 1970-01-01 PT3601.000001S {-3: 4} {zip_code: 7, n: 7}";
    assert_eq!(shown(view().open(&rows)), expected);
    let json = r#"{"origin":"a","at":"1970-01-01","opens":"01:00:01.000001","counts":{"-3":4},"place":{"ZipCode":7,"n":7}}"#;
    assert_eq!(shown(view().open(&file("rows", json))), expected);
    let opens = |time: ArrayRef| parquet("origin=a/f", vec![("at", times(vec![Some(0)])), ("opens", time)]);
    let read = |time: ArrayRef| shown(intake(&[("opens", "duration")]).open(&opens(time)));
    assert_eq!(
        read(Arc::new(arrow::array::Time32MillisecondArray::from(vec![1_500]))),
        "a 1970-01-01 PT1.5S"
    );
    assert_has(
        &read(Arc::new(arrow::array::Time64MicrosecondArray::from(vec![i64::MAX]))),
        "PT9223372036854.775807S",
    );
    let twice = json.replace(r#""n":7"#, r#""n":7,"zip_code":8"#);
    assert_has(&shown(view().open(&file("rows", twice))), "occurs twice");
    let strict = view().with_reading(Reading { is_strict: true, ..Reading::default() });
    assert_has(
        &shown(strict.open(&file("rows", json))),
        "a strict reading does not allow this: fields found",
    );
    assert_has(&shown(intake(&[("doubtful", "struct<id:int64>")]).open(&rows)), "is not in struct<id:int64>");
}

#[test]
fn a_file_wins_over_its_path() {
    let rows = file("x=__HIVE_DEFAULT_PARTITION__/origin=b/other=1/f", "origin,at\na,2024-01-01");
    assert_eq!(shown(intake(&[("x", "int64")]).open(&rows)), "a 2024-01-01 -");
    let wrong = file("x=y/f", "origin,at\na,2024-01-01");
    assert_has(&shown(intake(&[("x", "int64")]).open(&wrong)), "its directory, column `x`");
}

#[test]
fn labels_in_several_files_are_one_table() {
    let spine = || SpineIntake::new("at", [("origin".to_owned(), KeyType::String)], true).expect("valid");
    let at = || ("at", times(vec![Some(0)]));
    let files = [
        file("run=1/origin=a/part=1/f", "at,y\n03/04/2024,NA\n"),
        file("run=1/origin=a/part=2/empty", ""),
        file("run=1/origin=b/part=2/f", "Y,at,more\n1,13/04/2024,x\n"),
        parquet("run=1/origin=c/part=3/f", vec![at(), ("y", Arc::new(Float64Array::from(vec![0.5])))]),
    ];
    assert_eq!(
        shown(spine().open_all(&files)),
        "2024-04-03 - a 1 -; 2024-04-13 1.0 b 2 x; 1970-01-01 0.5 c 3 -"
    );
    let mut batches = spine().open_all(&files).expect("valid");
    assert_eq!((batches.by_ref().count(), batches.rows_of_files()), (3, vec![1, 0, 1, 1]));
    let texts = parquet("origin=d/f", vec![at(), ("y", Arc::new(StringArray::from(vec!["no"])))]);
    assert_has(
        &shown(spine().open_all(&[files[3].clone(), texts])),
        "it is string here, and float64 in earlier files",
    );
}

#[test]
fn infer_says_what_it_found_and_what_stays_text() {
    let files = [
        file("city=A/f", "id;at;x;n;seen;ok\n1;03.04.2024;1,5;NA;01/02/2024;yes\n"),
        file("city=B/f", "ID;at;x;n;seen;ok\n2;13.04.2024;2;7;02/01/2024;no\n"),
    ];
    let (inferred, findings) =
        infer::infer(&files, &infer::Known::default(), &FileOptions::default(), &|_| {}).expect("valid");
    let roles: Vec<String> = inferred.columns.iter().map(|column| format!("{:?}", column.role)).collect();
    let features = ["Float64", "Int64", "String", "Bool", "String"].map(|name| format!("Feature({name})"));
    assert_eq!(
        (&roles[..2], &roles[2..]),
        (&["Key(Int64)".to_owned(), "EventTime".to_owned()][..], &features[..])
    );
    let found = options(|found| {
        (found.separator, found.decimal_mark, found.date_order) =
            (Some(';'), Some(DecimalMark::Comma), Some(DateOrder::DayFirst));
    });
    assert_eq!(findings.options, found);
    assert_has(&Phrase::join(&findings.warnings, "\n"), "column `seen` is text");
}
