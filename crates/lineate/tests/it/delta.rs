//! Delta tables of views. What other engines make of them is tested in `python/tests/test_delta.py`.

use std::{fs, path::PathBuf};

use lineate_harness::Deadline;
use serde_json::{Value, json};

use crate::program::{Place, run_in, serve};

const EXPORT: &str = "export weather --as delta --output table";

/// Version, rows and written rows.
fn figures(report: &Value) -> [u64; 3] {
    ["version", "rows", "written_rows"].map(|name| report[name].as_u64().expect("a number"))
}

fn parquet_files(place: &Place) -> usize {
    let entries = fs::read_dir(place.path().join("table")).expect("lists");
    let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    names.filter(|name| name.ends_with(".parquet")).count()
}

#[test]
fn only_what_changed_is_written() {
    let place = Place::new();
    place.prepare();
    assert_eq!(figures(&place.json(EXPORT)), [0, 4, 4]);
    assert_eq!(figures(&place.json(EXPORT)), [0, 4, 0]);
    let row = "{\"origin\":\"LGA\",\"event_timestamp\":\"2013-06-01T12:00:00Z\",\"created_timestamp\":null,\"temp\":1,\"note\":\"\"}\n";
    place.embedded_with(&["push", "weather"], row).text();
    assert_eq!(figures(&place.json(EXPORT)), [1, 5, 1]);

    // A renamed feature has other columns, so everything is written again.
    let renamed = place.read("weather.yaml").replace("{name: note,", "{name: remark, was: note,");
    place.write("renamed.yaml", &renamed);
    place.json("apply renamed.yaml --yes");
    assert_eq!(figures(&place.json(EXPORT)), [2, 5, 5]);
    assert_eq!(parquet_files(&place), 3);
    let vacuumed = place.json(&format!("{EXPORT} --vacuum 0s"));
    assert_eq!((figures(&vacuumed), &vacuumed["deleted_files"]), ([2, 5, 0], &json!(2)));
    assert_eq!(parquet_files(&place), 1);

    let text = place.embedded(&EXPORT.split(' ').collect::<Vec<_>>()).text();
    assert!(text.contains("5 rows of weather in table  up to date"), "{text}");
}

#[test]
fn a_table_in_place_is_of_one_version_and_can_be_stopped() {
    let place = Place::new();
    place.prepare();
    let linked = place.json("export weather --as delta --in-place");
    let directory = PathBuf::from(linked["directory"].as_str().expect("a path"));
    assert!(directory.is_absolute() && directory.join("_delta_log").is_dir(), "{linked}");
    assert_eq!((&linked["version"], &linked["rows"]), (&json!(0), &json!(4)));

    let renamed = place.read("weather.yaml").replace("{name: note,", "{name: remark, was: note,");
    place.write("renamed.yaml", &renamed);
    place.json("apply renamed.yaml --yes");
    let (kind, message) =
        place.embedded(&["export", "weather", "--as", "delta", "--in-place", "--format", "json"]).error();
    assert!(kind == "invalid" && message.contains("`remark`") && message.contains("--output"), "{message}");
    assert_eq!(place.json("export weather@v1 --as delta --in-place")["version"], 0);

    for _ in 0..2 {
        assert_eq!(place.json("export weather@v1 --as delta --in-place --stop")["stopped"], true);
        assert!(!directory.exists());
    }
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn stop_without_a_version_deletes_the_tables_of_all_versions() {
    let place = Place::new();
    place.prepare();
    let tables = || fs::read_dir(place.path().join("store/delta")).expect("lists").count();
    place.write("longer.yaml", &place.read("weather.yaml").replace("    ttl: 3h\n", "    ttl: 4h\n"));
    place.json("apply longer.yaml --yes");
    place.write("climate.yaml", &place.read("weather.yaml").replace("weather", "climate"));
    place.json("apply climate.yaml --yes");
    for view in ["weather@v1", "weather@v2", "climate"] {
        place.json(&format!("export {view} --as delta --in-place"));
    }
    place.json("export weather@v2 --stop");
    assert_eq!(tables(), 2);
    place.json("export weather --as delta --in-place");
    assert_eq!(place.json("export weather --stop")["stopped"], true);
    assert_eq!(tables(), 1);
    assert!(place.path().join("store/delta/flights.climate.v1").is_dir());
}

#[test]
fn a_copy_is_never_written_into_a_table_in_place() {
    let place = Place::new();
    place.prepare();
    place.json("export weather --as delta --in-place");
    for force in ["", " --force"] {
        let line =
            format!("export weather --as delta --output store/delta/flights.weather.v1 --format json{force}");
        let (kind, message) = place.embedded(&line.split(' ').collect::<Vec<_>>()).error();
        assert!(kind == "invalid" && message.contains("made with --in-place"), "{message}");
    }
}

#[test]
fn a_table_in_place_goes_with_its_view() {
    let place = Place::new();
    place.prepare();
    place.json("export weather --as delta --in-place");
    place.json("remove service:delay_model --yes");
    place.json("remove view:weather --yes");
    assert_eq!(fs::read_dir(place.path().join("store/delta")).expect("lists").count(), 0);
}

#[test]
fn rows_that_the_store_removed_go_from_the_table_as_well() {
    let place = Place::new();
    place.prepare();
    let later = "{\"origin\":\"JFK\",\"event_timestamp\":\"2200-01-01T00:00:00Z\",\"created_timestamp\":null,\"temp\":1,\"note\":\"\"}\n";
    place.embedded_with(&["push", "weather"], later).text();
    assert_eq!(figures(&place.json(EXPORT)), [0, 5, 5]);
    let kept = place.read("weather.yaml").replace("    ttl: 3h\n", "    ttl: 3h\n    retention: 400d\n");
    place.write("kept.yaml", &kept);

    let serving = serve(place.path());
    let run = |line: &str| {
        let arguments: Vec<&str> =
            line.split(' ').chain(["--addr", &serving.address, "--format", "json"]).collect();
        run_in(place.path(), &arguments, "").json()
    };
    run("apply kept.yaml --yes");
    let deadline = Deadline::start();
    let report = loop {
        let report = run(&format!("{EXPORT} --vacuum 0s"));
        if report["rows"] == 1 {
            break report;
        }
        deadline.pause("the rows are still there");
    };
    assert_eq!((figures(&report), &report["deleted_files"]), ([1, 1, 1], &json!(1)));
    assert_eq!(parquet_files(&place), 1);
}

#[test]
fn rows_that_another_program_removed_are_written_again() {
    let place = Place::new();
    place.prepare();
    assert_eq!(figures(&place.json(EXPORT)), [0, 4, 4]);
    let row = "{\"origin\":\"LGA\",\"event_timestamp\":\"2013-06-01T12:00:00Z\",\"created_timestamp\":null,\"temp\":1,\"note\":\"\"}\n";
    place.embedded_with(&["push", "weather"], row).text();
    assert_eq!(figures(&place.json(EXPORT)), [1, 5, 1]);
    // As a `DELETE` does whose condition is true for a whole file.
    let first = place.read("table/_delta_log/00000000000000000000.json");
    let mut actions = first.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let path = actions.find_map(|action| action["add"]["path"].as_str().map(str::to_owned)).expect("a file");
    let remove = json!({"remove": {"path": path, "deletionTimestamp": 0, "dataChange": true}});
    place.write("table/_delta_log/00000000000000000002.json", &format!("{remove}\n"));
    assert_eq!(figures(&place.json(EXPORT)), [3, 5, 5]);
    assert_eq!(figures(&place.json(EXPORT)), [3, 5, 0]);
}

#[test]
fn a_table_is_not_overwritten_by_mistake() {
    let place = Place::new();
    place.prepare();
    let refused = |line: &str| {
        let arguments: Vec<&str> = line.split(' ').chain(["--format", "json"]).collect();
        place.embedded(&arguments).error()
    };
    let (kind, message) = refused("export nothing --as delta --output table");
    assert!(kind == "not_found" && !place.path().join("table").exists(), "{message}");
    let (kind, message) = refused("export weather --as delta --output .");
    assert!(kind == "already_exists" && message.contains("not a Delta table"), "{message}");
    let (_, message) = refused("export weather --output table");
    assert!(message.contains(".parquet"), "{message}");

    place.json(EXPORT);
    let other =
        place.read("weather.yaml").replace("name: weather", "name: climate").replace("weather", "climate");
    place.write("climate.yaml", &other);
    place.json("apply climate.yaml --yes");
    let (kind, message) = refused("export climate --as delta --output table");
    assert!(kind == "already_exists" && message.contains("the rows of view `flights/weather`"), "{message}");
    assert_eq!(figures(&place.json("export climate --as delta --output table --force")), [1, 0, 0]);
}
