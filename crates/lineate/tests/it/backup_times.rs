//! Every time between two backups can be restored, unless something was erased.

use lineate_harness::Server;
use serde_json::{Value, json};

use crate::program::{Place, Run, run_in, serve};

const DEFINITIONS: &str = "\
project: p
entities: [{name: e, keys: [{name: k, type: int64}]}]
views: [{name: v, entity: e, event_time: ts, features: [{name: x, type: int64}]}]
services: [{name: s, features: [v.x]}, {name: old, features: [v.x]}]
";

/// Runs a line of arguments, none of which has a blank.
fn run(place: &Place, line: &str) -> Run {
    run_in(place.path(), &line.split(' ').chain(["--format", "json"]).collect::<Vec<_>>(), "")
}

/// Loads one value after the other until segments were merged. Returns each with its commit time.
fn load_until_merged(place: &Place, server: &Server, first: i64) -> Vec<(i64, String)> {
    let mut loads = Vec::new();
    for x in first..first + 200 {
        place.write("x.csv", &format!("k,ts,x\n1,2024-01-01T00:00:00Z,{x}\n"));
        let loaded = run(place, &format!("ingest v x.csv --addr {}", server.address)).json();
        loads.push((x, loaded["commit_time"].as_str().expect("a time").to_owned()));
        if !server
            .get("/metrics")
            .expect("answers")
            .body
            .contains("lineate_rewritten_segment_bytes_total 0\n")
        {
            return loads;
        }
    }
    panic!("no segments are merged");
}

#[test]
fn any_time_between_two_backups_is_restored_until_something_is_erased() {
    let place = Place::new();
    place.write("d.yaml", DEFINITIONS);
    place.json("apply d.yaml");
    // The log names files that are gone before the first backup. They must not count against later times.
    let server = serve(place.path());
    load_until_merged(&place, &server, 0);
    server.process.stop().expect("stops");
    place.json("backup b");

    let server = serve(place.path());
    let loads = load_until_merged(&place, &server, 1_000);
    run(&place, &format!("remove service:old --yes --addr {}", server.address)).json();
    // The next start prunes the texts of a refused command.
    assert_eq!(run(&place, &format!("remove view:v --yes --addr {}", server.address)).code, Some(1));
    server.process.kill().expect("did not panic");
    let back_up = || {
        let made = run(&place, "backup b --data-dir store");
        made.json();
        made.stderr
    };
    assert!(!back_up().contains("a gap"));
    assert_eq!(run(&place, "backup list b").json()["gaps"], json!([]));
    for (x, time) in [&loads[0], &loads[loads.len() / 2]] {
        run(&place, &format!("restore b --data-dir r{x} --at {time} --no-later-erasures")).json();
        let found = run(&place, &format!("get old --entity k=1 --data-dir r{x}")).json();
        assert_eq!(found["entities"][0]["features"]["v__x"]["value"], *x);
    }

    let before_erasure: Value = place.json("ingest v x.csv --again")["commit_time"].take();
    place.json("erase load:l1 --what path --yes");
    let warning = back_up();
    let listed = run(&place, "backup list b").json();
    let (after, before) = (&listed["backups"][1]["until"], &listed["backups"][2]["from"]);
    assert_eq!(listed["gaps"], json!([{"after": after, "before": before}]));
    let times = [after, before].map(|time| time.as_str().expect("a time")).join(" and ");
    assert!(warning.contains(&times) && warning.contains("an erasure"), "{warning}");
    assert!(!back_up().contains("a gap"), "only the backup that leaves a gap warns");
    assert!(
        after.as_str() < before_erasure.as_str() && before_erasure.as_str() < before.as_str(),
        "{listed}"
    );
    assert!(
        run_in(place.path(), &["backup", "list", "b"], "").text().contains("gap: no backup has the times")
    );
}
