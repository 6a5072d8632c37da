//! What values look like on their way out.

use std::{fs::File, os::unix::fs::PermissionsExt, sync::Arc};

use arrow::{
    array::{
        ArrayRef, DictionaryArray, LargeListArray, RecordBatch, StringArray, StringViewArray,
        TimestampSecondArray, UInt32Array,
    },
    datatypes::{Int8Type, Int64Type},
    ipc::{reader::FileReader, writer::FileWriter},
};
use lineate_intake::values;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};

use crate::program::{Place, serve};

const DEFINITIONS: &str = "\
project: p
entities: [{name: u, keys: [{name: k, type: string}]}]
views:
  - name: v
    entity: u
    event_time: ts
    owner: \"\\e[31mroot\\e[0m\"
    features: [{name: text, type: string}, {name: valid_to, type: timestamp}, {name: day, type: date}]
services: [{name: s, features: [\"v.*\"]}]
";

fn defined() -> Place {
    let place = Place::new();
    place.write("v.yaml", DEFINITIONS);
    place.json("apply v.yaml");
    place
}

#[test]
fn the_last_day_of_the_year_9999_is_a_date_like_any_other() {
    let place = defined();
    place.write(
        "rows.csv",
        "k,ts,text,valid_to,day\na,2024-01-01T00:00:00Z,,9999-12-31T23:59:59Z,9999-12-31\n",
    );
    assert_eq!(place.json("ingest v rows.csv")["rows"], 1);
    let answer = place.json("get s --entity k=a");
    let features = &answer["entities"][0]["features"];
    assert_eq!(features["v__valid_to"]["value"], "9999-12-31T23:59:59.000000Z");
    assert_eq!(features["v__day"]["value"], "9999-12-31");
}

#[test]
fn no_value_is_taken_for_a_command_by_a_terminal() {
    let place = defined();
    let row = r#"{"k":"a","ts":"2024-01-01T00:00:00Z","text":"\u001b]0;title\u0007\u001b[2J\u009bgone","valid_to":null,"day":null}"#;
    place.embedded_with(&["push", "v"], row).text();
    let get = place.embedded(&["get", "s", "--entity", "k=a"]).text();
    assert!(get.contains(r"\u{1b}]0;title\u{7}\u{1b}[2J\u{9b}gone"), "{get}");
    let show = place.embedded(&["show", "view:v"]).text();
    assert!(show.contains(r"\u{1b}[31mroot"), "{show}");
    place.write("wrong.csv", "k,ts,text,valid_to,day,\u{1b}[2J\na,2024-01-01T00:00:00Z,,,,\n");
    let refused = place.embedded(&["ingest", "v", "wrong.csv", "--strict"]);
    assert_eq!(refused.code, Some(1));
    let json = place.embedded(&["get", "s", "--entity", "k=a", "--format", "json"]).text();
    assert!(json.contains(r"\u001b[2J\u009bgone"), "{json}");
    let left_out = place.embedded(&["ingest", "v", "wrong.csv"]).text();
    for text in [get, show, place.embedded(&["show"]).text(), refused.stderr, left_out, json] {
        let control = text.chars().find(|character| character.is_control() && *character != '\n');
        assert_eq!(control, None, "{text:?}");
    }
}

/// The first row of a file as JSON. A Parquet file is read without its Arrow schema, as most programs do.
fn first_row(place: &Place, name: &str) -> String {
    let file = File::open(place.path().join(name)).expect("written");
    let rows = if name.ends_with(".arrow") {
        FileReader::try_new(file, None).expect("an Arrow file").next()
    } else {
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let reader =
            ParquetRecordBatchReaderBuilder::try_new_with_options(file, options).expect("a Parquet file");
        reader.build().expect("reads").next()
    };
    let rows = rows.expect("has rows").expect("decodes");
    let columns = rows.schema_ref().fields().iter().zip(rows.columns());
    columns.map(|(field, column)| values::json(field, column, 0)).collect::<serde_json::Value>().to_string()
}

#[test]
fn labels_of_pandas_and_polars_come_back_from_arrow_and_parquet_files() {
    let place = defined();
    let seconds = TimestampSecondArray::from(vec![1_704_067_200]);
    let views = Arc::new(StringViewArray::from(vec!["gold"]));
    let columns: [(&str, ArrayRef); 6] = [
        ("k", Arc::new(StringArray::from(vec!["a"]))),
        ("ts", Arc::new(seconds.clone().with_timezone("UTC"))),
        ("category", Arc::new(DictionaryArray::<Int8Type>::from_iter(["late"]))),
        ("enum", Arc::new(DictionaryArray::new(UInt32Array::from(vec![0]), views))),
        (
            "list",
            Arc::new(LargeListArray::from_iter_primitive::<Int64Type, _, _>([Some([Some(1), Some(2)])])),
        ),
        ("seen", Arc::new(seconds)),
    ];
    let labels = RecordBatch::try_from_iter(columns).expect("one row");
    let file = File::create(place.path().join("labels.arrow")).expect("a file");
    let mut writer = FileWriter::try_new(file, labels.schema_ref()).expect("a writer");
    writer.write(&labels).and_then(|()| writer.finish()).expect("written");
    place.json("dataset create d --spine labels.arrow --service s --time ts --output created.arrow");
    place.json("dataset pull d --output pulled.parquet");
    let expected =
        r#"["a","2024-01-01T00:00:00.000000Z","late","gold",[1,2],"2024-01-01T00:00:00",null,null,null]"#;
    for name in ["created.arrow", "pulled.parquet"] {
        assert_eq!(first_row(&place, name), expected, "{name}");
    }
    place.json("dataset verify d");
}

#[test]
fn results_of_sql_come_back_from_arrow_and_parquet_files() {
    let place = defined();
    let query = "SELECT [1, 2], CAST('1970-01-02 00:00:00' AS TIMESTAMP(0))";
    for name in ["result.arrow", "result.parquet"] {
        place.embedded(&["sql", query, "--output", name]).text();
        assert_eq!(first_row(&place, name), r#"[[1,2],"1970-01-02T00:00:00"]"#, "{name}");
    }
}

#[test]
fn nobody_else_on_the_machine_can_read_a_store_that_was_made() {
    let place = defined();
    let mode = |name: &str| {
        let metadata = std::fs::metadata(place.path().join(name)).expect("there");
        metadata.permissions().mode() & 0o777
    };
    for name in ["store", "store/log", "store/kv", "store/blobs", "store/tmp"] {
        assert_eq!(mode(name), 0o700, "{name}");
    }
    assert_eq!(warnings(&place), "");
}

#[test]
fn a_store_that_everybody_can_read_is_served_with_a_warning() {
    let place = defined();
    for name in ["store", "store/blobs"] {
        let open = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(place.path().join(name), open).expect("opens");
    }
    let warnings = warnings(&place);
    assert!(warnings.contains("every user of this machine can read store"), "{warnings}");
}

/// What a server says of the store when it starts, beside its log.
fn warnings(place: &Place) -> String {
    drop(serve(place.path()));
    place.read("server.log").lines().filter(|line| line.starts_with("{\"warning\"")).collect()
}
