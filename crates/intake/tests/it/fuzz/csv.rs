//! CSV, NDJSON and JSON arrays. An input is a file, and also the texts of a table that is written and read back.

use std::io::Write;

use arrow::array::{AsArray, RecordBatch};
use flate2::{Compression, write::GzEncoder};
use lineate_harness::fuzz::Target;
use lineate_intake::{
    SpineIntake,
    infer::{Known, Role, infer},
};
use lineate_types::{Feature, FileOptions, KeyColumn, KeyType, ViewDefinition};
use serde_json::json;

use super::{Input, dictionary, file, read, refusal, seeds};
use crate::weather;

const FILES: [&str; 8] = [
    "origin,at,note,temp,ok\nJFK,2013-06-01T12:00:00Z,\"a, \"\"b\"\"\nc\",1.5,true\nLGA,2013-06-01T13:00:00Z,,,\n",
    "Export of 2024\r\n\r\nOrigin;At;Note;Temp;Ok\r\nJFK;13/01/2024 10:00;NA;1.234,5;yes\r\n;;;;\r\nEWR;14/01/2024 9:00 PM;x;NA;no\r\n",
    "\u{feff}sep=|\norigin|at|note|temp|ok\nJFK|2024-01-13 10:00:00.123456789 UTC|5\"|\\N|t",
    "# made by R\rorigin\tat\tnote\ttemp\tok\rJFK\t17-May-2023\t\"a \\\"b\\\"\"\t1e3\t1\r",
    "origin, at, note, temp, ok\nJFK, 1370088000, \"é\" , \"1,234.5\", FALSE\n",
    "{\"origin\":\"JFK\",\"at\":\"2013-06-01T12:00:00Z\",\"note\":\"\\u00e9\\n\",\"temp\":NaN,\"ok\":true}\n{\"origin\":\"LGA\",\"at\":1370088000}\n",
    "[\n {\"origin\": \"JFK\", \"at\": \"2013-06-01 12:00\", \"note\": \"}, {\", \"temp\": -0.5, \"ok\": null},\n {\"at\": \"2013-06-02 12:00\", \"origin\": \"]\"}\n]",
    "[{\"origin\":\"JFK\",\"at\":\"2013-06-01T12:00:00Z\",\"note\":null,\"temp\":1,\"ok\":\"true\",\"more\":{\"a\":[1,{\"b\":\"\\\\\"}]}}]",
];
const WORDS: &str = ",~;~\t~|~ ~\"~\"\"~\\\"~\\~\n~\r\n~\r~\0~#~sep=;\n~\u{feff}~é~😀~NA~NULL~\\N~nan~null~true~1,5~1.234~\
    13/01/2024~03/04/2024~17-May-2023~ PM~ UTC~2013-06-01T12:00:00Z~origin~at~temp~__deleted~{~}~[~]~:~\\ud800~{\"a\":~,,,,\n";

#[test]
fn fuzz_csv() {
    let features = [("note", "string"), ("temp", "float64"), ("ok", "bool")];
    let view = ViewDefinition { created_time: None, naive_times_are_utc: true, ..weather(&features) };
    let mut seeds = seeds(&FILES, &[0]);
    seeds.extend((0..4).map(|form| [&[0, form], packed(FILES[0], form).as_slice()].concat()));
    let check = |input: &[u8]| check(&view, &Input::of(input));
    Target { name: "csv", seeds, dictionary: &dictionary(WORDS), short_run: 300, check: &check }.run();
}

fn check(view: &ViewDefinition, input: &Input<'_>) -> String {
    let result = read(view, &input.options, input.bytes);
    let text = str::from_utf8(input.bytes).ok().filter(|text| !text.contains('\0'));
    if let (Ok((rows, _)), Some(text)) = (&result, text) {
        check_rows(text, rows);
        let (other, _) =
            read(view, &input.options, &packed(text, input.choice)).expect("the same text is read");
        assert_eq!(&other, rows, "in another container");
    }
    let other_route = match input.choice / 4 % 3 {
        0 => read_labels(input.bytes),
        1 => check_inferred(input),
        _ => {
            check_round_trip(&String::from_utf8_lossy(input.bytes), input.choice);
            Ok(())
        }
    };
    let outcome = result.map_or_else(|why| why, |(_, notices)| notices);
    other_route.err().filter(|_| input.choice.is_multiple_of(2)).unwrap_or(outcome)
}

/// Rows are no larger than their text, and JSON has the rows that another parser finds.
fn check_rows(text: &str, rows: &RecordBatch) {
    let texts = |column: &str| rows.column_by_name(column).expect("in the view").as_string::<i32>();
    assert!(rows.num_rows() + texts("origin").values().len() + texts("note").values().len() <= text.len());
    let values: Result<Vec<serde_json::Value>, _> =
        serde_json::Deserializer::from_str(text).into_iter().collect();
    let objects = match values.unwrap_or_default().as_slice() {
        [serde_json::Value::Array(objects)] => objects.clone(),
        objects @ [serde_json::Value::Object(_), ..] => objects.to_vec(),
        _ => return,
    };
    assert_eq!(rows.num_rows(), objects.len());
    for (object, note) in objects.iter().zip(texts("note")) {
        if let Some((expected, note)) = object["note"].as_str().zip(note) {
            assert_eq!(note, expected);
        }
    }
}

/// A text in UTF-16, or cut in two and compressed piece by piece.
fn packed(text: &str, choice: u8) -> Vec<u8> {
    let units = || [0xfeff].into_iter().chain(text.strip_prefix('\u{feff}').unwrap_or(text).encode_utf16());
    let pieces = <[&[u8]; 2]>::from(text.as_bytes().split_at(usize::from(choice) % (text.len() + 1)));
    let gzip = |piece: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
        encoder.write_all(piece).and_then(|()| encoder.finish()).expect("in memory")
    };
    match choice % 4 {
        0 => units().flat_map(u16::to_le_bytes).collect(),
        1 => units().flat_map(u16::to_be_bytes).collect(),
        2 => pieces.map(gzip).concat(),
        _ => pieces.map(|piece| zstd::bulk::compress(piece, 1).expect("in memory")).concat(),
    }
}

/// The view that is inferred from a file reads it.
fn check_inferred(input: &Input<'_>) -> Result<(), String> {
    let (inferred, findings) =
        infer(&[file(input.bytes)], &Known::default(), &input.options, &|_| ()).map_err(refusal)?;
    let naive_times_are_utc = inferred.has_naive_times;
    let mut view =
        ViewDefinition { keys: Vec::new(), created_time: None, naive_times_are_utc, ..weather(&[]) };
    for column in inferred.columns {
        match column.role {
            // A definition would say more about these.
            _ if column.name.as_str() != column.source => return Ok(()),
            Role::LeftOut(_) => return Ok(()),
            Role::Key(data_type) => {
                let key_type = KeyType::of(&data_type).expect("the type of a key");
                view.keys.push(KeyColumn { name: column.name, key_type });
            }
            Role::EventTime => view.event_time = column.name,
            Role::CreatedTime => view.created_time = Some(column.name),
            Role::Feature(data_type) => view.features.push(Feature::new(column.name, data_type)),
        }
    }
    let (rows, _) = read(&view, &findings.options, input.bytes).expect("the inferred view reads its file");
    assert_eq!(rows.num_rows() as u64, inferred.rows);
    Ok(())
}

fn read_labels(bytes: &[u8]) -> Result<(), String> {
    let intake = SpineIntake::new("at", [("origin".to_owned(), KeyType::String)], true).expect("one key");
    let reader = intake.open(&file(bytes)).map_err(refusal)?;
    let schema = reader.schema().clone();
    for batch in reader {
        assert_eq!(batch.map_err(refusal)?.schema(), schema);
    }
    Ok(())
}

/// Any texts are read as they were written, in RFC 4180 and in JSON.
fn check_round_trip(text: &str, choice: u8) {
    const AT: &str = "2013-06-01T12:00:00Z";
    let text = text.replace('\0', "");
    let notes: Vec<&str> = text.split(':').collect();
    let objects = || notes.iter().map(|note| json!({"note": note, "origin": "JFK", "at": AT}));
    let csv = |separator: char, end: &str| {
        let row =
            |note: &&str| format!("\"{}\"{separator}JFK{separator}{AT}{end}", note.replace('"', "\"\""));
        format!("note{separator}origin{separator}at{end}") + &notes.iter().map(row).collect::<String>()
    };
    let written = match choice % 5 {
        0 => csv(',', "\n"),
        1 => csv(';', "\r\n"),
        2 => csv('\t', "\r"),
        3 => objects().map(|object| format!("{object}\n")).collect(),
        _ => format!("{:#}", objects().collect::<serde_json::Value>()),
    };
    let view = ViewDefinition { created_time: None, ..weather(&[("note", "string")]) };
    let result = read(&view, &FileOptions::default(), written.as_bytes());
    let (rows, _) = result.map_err(|why| format!("{why}\n{written}")).expect("a valid file is read");
    let found: Option<Vec<&str>> =
        rows.column_by_name("note").expect("there").as_string::<i32>().iter().collect();
    assert_eq!(found, Some(notes), "{written:?}");
}
