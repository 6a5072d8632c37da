//! A server that may have few files open at once.

use std::fmt::Write;

use lineate_harness::Deadline;
use serde_json::json;

use crate::program::{Place, run_in, serve_limited};

const DEFINITIONS: &str = "\
project: p
entities:
  - {name: thing, keys: [{name: id, type: string}]}
views:
  - {name: one, entity: thing, event_time: happened, features: [{name: value, type: int64}, {name: note, type: string}]}
  - {name: two, entity: thing, event_time: happened, features: [{name: value, type: int64}, {name: note, type: string}]}
services:
  - {name: both, features: [one.value, {view: two, as: other, features: [value]}]}
";

/// Loads of each view: as many segments in each range of buckets, which is too few to compact them.
const LOADS: u32 = 6;
const KEYS: u32 = 200;
/// Long enough that a load is more than one segment takes.
const NOTE_BYTES: usize = 50_000;
const DESCRIPTORS: u32 = 256;

fn rows(minute: u32) -> String {
    let mut text = "id,happened,value,note\n".to_owned();
    for key in 0..KEYS {
        writeln!(text, "key-{key},2024-01-01T00:{minute:02}:00Z,{minute},{}", "x".repeat(NOTE_BYTES))
            .expect("writes");
    }
    text
}

#[test]
fn a_server_has_more_row_files_than_descriptors() {
    const VIEWS: usize = 17;
    let place = Place::new();
    let mut views = Vec::new();
    let mut features = Vec::new();
    for number in 0..VIEWS {
        let name = format!("view{number}");
        features.push(format!("{name}.value"));
        let columns = json!([{"name": "value", "type": "int64"}]);
        views.push(json!({"name": name, "entity": "thing", "event_time": "happened", "features": columns}));
    }
    let entities = json!([{"name": "thing", "keys": [{"name": "id", "type": "int64"}]}]);
    let services = json!([{"name": "every", "features": features}]);
    let definitions = json!({"project": "p", "entities": entities, "views": views, "services": services});
    place.write("views.yaml", &definitions.to_string());
    place.write("settings.yaml", "data_dir: store\nlisten: 127.0.0.1:0\ncache_bytes: 16KiB\n");
    let mut text = "id,happened,value\n".to_owned();
    for key in 0..KEYS {
        writeln!(text, "{key},2024-01-01T00:00:00Z,{key}").expect("writes");
    }
    place.write("rows.csv", &text);

    let serving = serve_limited(place.path(), &["--config", "settings.yaml"], DESCRIPTORS);
    let run = |line: &str| {
        let arguments: Vec<&str> =
            line.split(' ').chain(["--addr", &serving.address, "--format", "json"]).collect();
        run_in(place.path(), &arguments, "").json()
    };
    run("apply views.yaml");
    for number in 0..VIEWS {
        run(&format!("ingest view{number} rows.csv"));
    }
    let deadline = Deadline::start();
    while std::fs::read_dir(place.path().join("store/tmp/rows")).map_or(0, Iterator::count) < 16 * VIEWS {
        deadline.pause("a row file for each view and range");
    }
    let found = run("get every --entity id=7");
    for number in 0..VIEWS {
        assert_eq!(found["entities"][0]["features"][format!("view{number}__value")]["value"], 7);
    }
    let log = serving.process.stop().expect("ends in order");
    assert!(!log.contains("row file"), "{log}");
}

#[test]
fn a_server_with_few_descriptors_opens_many_segments_and_goes_on_writing() {
    let place = Place::new();
    place.write("views.yaml", DEFINITIONS);
    place.write("settings.yaml", "data_dir: store\nlisten: 127.0.0.1:0\nlog_bytes: 512KiB\n");
    let serving = serve_limited(place.path(), &["--config", "settings.yaml"], DESCRIPTORS);
    let run = |line: &str| {
        let arguments: Vec<&str> =
            line.split(' ').chain(["--addr", &serving.address, "--format", "json"]).collect();
        run_in(place.path(), &arguments, "")
    };
    run("apply views.yaml").json();
    for load in 0..LOADS {
        place.write("rows.csv", &rows(load));
        run("ingest one rows.csv").json();
        run("ingest two rows.csv").json();
    }
    let status = run("cluster status").json();
    let segments = status["segments"].as_u64();
    assert_eq!(segments, Some(u64::from(2 * LOADS * 16)), "{status}");

    let mut spine = "id,happened\n".to_owned();
    for key in 0..KEYS {
        writeln!(spine, "key-{key},2024-01-01T00:30:00Z").expect("writes");
    }
    place.write("spine.csv", &spine);
    for round in 0..3 {
        let made =
            run(&format!("dataset create d{round} --spine spine.csv --time happened --service both")).json();
        assert_eq!(made["matches"][1]["filled"], KEYS, "{made}");
        let entities: String = (0..KEYS).map(|key| format!(" --entity id=key-{key}")).collect();
        run(&format!("get both{entities}")).json();
        // Far more than a file of the log takes.
        let row = |key: u32| {
            let (happened, note) = (format!("2024-01-01T00:{:02}:00Z", LOADS + round), "x".repeat(200));
            json!({"id": format!("key-{key}"), "happened": happened, "value": round, "note": note})
                .to_string()
                + "\n"
        };
        place.write("rows.ndjson", &(0..KEYS).map(row).collect::<String>());
        for _ in 0..4 {
            run("push one rows.ndjson").json();
        }
    }
    let log = serving.process.stop().expect("ends in order");
    assert!(!log.contains("ERROR"), "{log}");
}
