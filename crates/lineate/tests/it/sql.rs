//! `lineate sql`, embedded and on a server.

use std::{fs, thread};

use lineate_harness::eventually;

use crate::program::{Place, run_in, serve, serve_with, spawn_in};

const HISTORY: &str = "SELECT origin, temp, note FROM weather__history ORDER BY 1, 2";
const AS_CSV: &str = "\
origin,temp,note
JFK,20.5,calm
JFK,21.5,calm
JFK,99.5,corrected a day later
LGA,,
";

#[test]
fn a_query_has_the_same_answer_with_and_without_a_server() {
    let place = Place::new();
    place.prepare();
    assert_eq!(place.embedded(&["sql", HISTORY, "--csv"]).text(), AS_CSV);
    // As it was before the correction was known, within the time to live.
    let then = "SELECT origin, temp FROM latest_at('weather', '2013-06-01T12:00:00Z') ORDER BY origin";
    let expected = "origin,temp\nJFK,21.5\nLGA,\n";
    assert_eq!(place.embedded(&["sql", then, "--csv"]).text(), expected);
    let server = serve(place.path());
    let ask = |arguments: &[&str], input: &str| {
        run_in(place.path(), &[&["--addr", &server.address, "sql"], arguments].concat(), input)
    };
    assert_eq!(ask(&[HISTORY, "--csv"], "").text(), AS_CSV);
    assert_eq!(ask(&["--csv"], HISTORY).text(), AS_CSV);
    assert_eq!(ask(&["SELECT 1 AS one", "--format", "json"], "").text(), "{\"one\":1}\n");
    let refused = ask(&["SELECT * FROM wether", "--format", "json"], "");
    assert_eq!(refused.code, Some(1));
    let (kind, message) = refused.error();
    assert!(kind == "not_found" && message.contains("did you mean `weather`?"), "{kind}: {message}");
}

/// The children of a process, according to Linux.
fn children_of(parent: u32) -> Vec<String> {
    let is_child = |process: &fs::DirEntry| {
        let status = fs::read_to_string(process.path().join("status")).unwrap_or_default();
        status.lines().any(|line| line == format!("PPid:\t{parent}"))
    };
    let processes = fs::read_dir("/proc").expect("Linux").flatten().filter(is_child);
    processes.map(|process| process.path().display().to_string()).collect()
}

#[test]
fn the_process_of_a_query_ends_with_its_server() {
    let place = Place::new();
    place.prepare();
    let server = serve(place.path());
    let endless = "SELECT sum(value % 7) FROM generate_series(1, 1000000000000000)";
    let _client = spawn_in(place.path(), &["--addr", &server.address, "sql", endless]);
    let wait_until = |what: &str, is_true: &dyn Fn() -> bool| eventually!(is_true(), "{what}");
    let parent = server.process.id();
    let is_expendable = |child: &String| {
        fs::read_to_string(format!("{child}/oom_score_adj")).is_ok_and(|score| score.trim() == "1000")
    };
    wait_until("an executor starts", &|| children_of(parent).iter().any(is_expendable));
    let children = children_of(parent);
    server.process.kill().expect("is killed");
    // One that has ended has no program, even if nothing has waited for it.
    let has_ended = |child: &String| fs::read_link(format!("{child}/exe")).is_err();
    wait_until("the executor ends", &|| children.iter().all(has_ended));
}

#[test]
fn rows_are_shown_as_a_table_and_written_to_files() {
    let place = Place::new();
    place.prepare();
    let shown = place.embedded(&["sql", HISTORY]).text();
    let lines: Vec<&str> = shown.lines().collect();
    assert_eq!(lines[..3], ["  origin   temp   note", "  JFK      20.5   calm", "  JFK      21.5   calm"]);
    assert!(lines.last().is_some_and(|last| last.starts_with("  4 rows · ")), "{shown}");
    let plan = place.embedded(&["sql", "EXPLAIN SELECT temp FROM weather WHERE origin = 'JFK'"]).text();
    assert!(plan.lines().any(|line| line.contains("ScanExec: flights/weather@v1, latest at")), "{plan}");

    place.write("history.sql", HISTORY);
    place.embedded(&["sql", "--file", "history.sql", "--output", "out.csv"]).text();
    assert_eq!(place.read("out.csv"), AS_CSV);
    place.embedded(&["sql", HISTORY, "--output", "out.parquet"]).text();
    let again = place.embedded(&["sql", HISTORY, "--output", "out.parquet"]);
    assert_eq!(again.code, Some(1), "a file is not replaced");
}

#[test]
fn tables_without_a_project_are_of_the_one_that_is_chosen() {
    let place = Place::new();
    place.prepare();
    let hotels = "project: hotels\nentities:\n  - {name: room, keys: [{name: number, type: int64}]}\nviews:\n  \
                  - {name: prices, entity: room, event_time: since, features: [{name: price, type: int64}]}\n";
    place.write("hotels.yaml", hotels);
    place.json("apply hotels.yaml");
    let counting = ["sql", "SELECT count(*) AS n FROM prices", "--csv"];
    assert_eq!(place.embedded(&counting).code, Some(1));
    assert_eq!(place.embedded(&[&counting[..], &["--project", "hotels"]].concat()).text(), "n\n0\n");
}

#[test]
fn the_labels_of_a_training_set_can_come_from_a_query() {
    let place = Place::new();
    place.prepare();
    let labels = "SELECT origin, origin AS dest, event_timestamp, note AS label FROM weather__history
                  WHERE origin = 'JFK' ORDER BY event_timestamp, note";
    let create = ["dataset", "create", "delays", "--service", "delay_model", "--spine-sql", labels];
    assert_eq!(place.embedded(&[&create[..], &["--format", "json"]].concat()).json()["rows"], 3);
    let joined = "SELECT label, weather__temp FROM delays__dataset";
    let shown = place.embedded(&["sql", joined, "--csv"]).text();
    assert!(shown.starts_with("label,weather__temp\ncalm,"), "{shown}");
    let neither = place.embedded(&["dataset", "create", "delays", "--service", "delay_model"]);
    assert_eq!(neither.code, Some(2), "{}", neither.stderr);
}

#[test]
fn a_huge_cross_join_times_out_and_the_server_goes_on_answering() {
    let place = Place::new();
    place.prepare();
    place.write("server.yaml", "data_dir: store\nlisten: 127.0.0.1:0\nbounds:\n  query_timeout: 5s\n");
    let server = serve_with(place.path(), &["--config", "server.yaml"]);
    let (directory, address) = (place.path(), server.address.as_str());
    let ask = |arguments: &[&str]| run_in(directory, &[&["--addr", address], arguments].concat(), "");
    let million = "generate_series(1, 1000000)";
    let joined = format!("SELECT sum(a.value + b.value) FROM {million} AS a CROSS JOIN {million} AS b");
    let refused = thread::scope(|scope| {
        let joining = scope.spawn(|| ask(&["sql", joined.as_str(), "--format", "json"]));
        while !joining.is_finished() {
            ask(&["get", "delay_model", "--entity", "origin=JFK,dest=LGA"]).text();
        }
        joining.join().expect("ends")
    });
    let (kind, message) = refused.error();
    assert!(kind == "resource_exhausted" && message.contains("`query_timeout`"), "{kind}: {message}");
    // On a busy machine, the short timeout can also end this query.
    let answered = (0..12).map(|_| ask(&["sql", HISTORY, "--csv"])).find(|run| run.code == Some(0));
    assert_eq!(answered.expect("a query is answered").text(), AS_CSV);
}

#[test]
fn a_query_without_rows_gets_the_hint_that_fits() {
    let place = Place::new();
    place.prepare();
    let ask = |statement: &str| place.embedded(&["sql", statement]).text();
    let expired = "`weather` only shows rows within its time to live of 3h; `weather__history` has all";
    for statement in ["SELECT * FROM weather", "SELECT count(*) AS n FROM weather;"] {
        assert!(ask(statement).contains(expired), "{statement}");
    }
    let past = ask("SELECT * FROM weather FOR SYSTEM_TIME AS OF '2013-06-01 12:00:00'");
    assert!(past.contains("`latest_at('weather', TIME)`") && !past.contains("time to live"), "{past}");
    assert!(!ask("SELECT * FROM weather__history WHERE origin = 'SFO'").contains("time to live"));

    place.write("weather.yaml", &place.read("weather.yaml").replace("    ttl: 3h\n", ""));
    place.json("apply weather.yaml --yes");
    assert!(!ask("SELECT * FROM weather WHERE origin = 'SFO'").contains("time to live"));
    assert!(ask("SELECT * FROM flights.weather@v1").contains("`flights.weather@v1__history`"));
}

#[test]
fn text_in_double_quotes_is_explained() {
    let place = Place::new();
    place.prepare();
    for (value, is_text) in [("\"JFK\"", true), ("\"Note\"", false), ("nite", false)] {
        let statement = format!("SELECT * FROM weather WHERE origin = {value}");
        let (_, message) = place.embedded(&["sql", &statement, "--format", "json"]).error();
        assert_eq!(message.contains("Text takes single quotes"), is_text, "{message}");
    }
}
