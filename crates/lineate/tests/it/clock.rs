//! The program with a system clock that is wrong: `faketime` puts itself between the program and the clock.

use std::{
    io::Write,
    path::Path,
    process::{Command, Output},
};

use lineate_harness::{Server, eventually};
use lineate_types::TimestampUs;
use serde_json::Value;

use crate::program::{Place, command, run_in};

const DEFINITIONS: &str = "\
project: p
entities: [{name: u, keys: [{name: k, type: string}]}]
views: [{name: v, entity: u, event_time: ts, ttl: 1d, features: [{name: x, type: int64}]}]
services: [{name: s, features: [\"v.*\"]}]
";
const DAY_US: i64 = 86_400_000_000;

/// The library that fakes the time, if `faketime` is installed.
fn library() -> Option<String> {
    let output = Command::new("faketime").args(["-f", "+0", "printenv", "LD_PRELOAD"]).output();
    let library = output.ok().filter(|output| output.status.success());
    if library.is_none() {
        let _ = writeln!(std::io::stderr(), "skip[no-faketime]: faketime is not installed");
    }
    library.map(|Output { stdout, .. }| String::from_utf8(stdout).expect("text").trim().to_owned())
}

fn now() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    i64::try_from(now.expect("after 1970").as_micros()).expect("a time")
}

/// A row that happened now.
fn row(x: i64) -> String {
    format!("{{\"k\":\"a\",\"ts\":\"{}\",\"x\":{x}}}\n", TimestampUs(now()))
}

/// Writes a row into the store here, and checks when it was committed.
fn push(place: &Path, target: [&str; 2], x: i64) {
    let run = run_in(place, &["push", "v", "--format", "json", target[0], target[1]], &row(x)).json();
    let committed: TimestampUs = run["last_commit_time"].as_str().expect("a time").parse().expect("a time");
    assert!((committed.0 - now()).abs() < DAY_US, "committed at {committed}");
}

/// The value that a lookup of now finds.
fn value(place: &Path, target: [&str; 2]) -> Value {
    let get = ["get", "s", "--entity", "k=a", "--format", "json", target[0], target[1]];
    run_in(place, &get, "").json()["entities"][0]["features"]["v__x"]["value"].take()
}

/// A store with one row, and a file with the next one.
fn used(target: [&str; 2]) -> Place {
    let place = Place::new();
    place.write("v.yaml", DEFINITIONS);
    place.json("apply v.yaml");
    push(place.path(), target, 1);
    place.write("rows.ndjson", &row(2));
    place
}

#[test]
fn a_process_whose_clock_is_a_year_ahead_writes_nothing_and_spoils_nothing() {
    let Some(library) = library() else { return };
    let target = ["--data-dir", "store"];
    let place = used(target);
    // With the monotonic clock a year ahead, too, and without.
    for only_the_system_clock in ["0", "1"] {
        let mut ahead = command(place.path(), &["push", "v", "rows.ndjson", target[0], target[1]]);
        ahead.envs([("LD_PRELOAD", library.as_str()), ("FAKETIME", "+365d")]);
        ahead.env("FAKETIME_DONT_FAKE_MONOTONIC", only_the_system_clock);
        let Output { status, stderr, .. } = ahead.output().expect("runs");
        let stderr = String::from_utf8(stderr).expect("text");
        assert_eq!(status.code(), Some(1), "{stderr}");
        assert!(stderr.contains("the system clock cannot be trusted: it jumped from"), "{stderr}");
        assert!(stderr.contains("`lineate accept-clock TIME`"), "{stderr}");
    }
    push(place.path(), target, 3);
    assert_eq!(value(place.path(), target), 3);
}

#[test]
fn a_store_that_was_used_a_year_ahead_is_set_right_by_one_command() {
    let Some(library) = library() else { return };
    let target = ["--data-dir", "store"];
    let place = used(target);
    // A row for a time that comes before the wrong clock, and a label of that time: served then, it was not there yet.
    let between = |minutes: i64| TimestampUs(now() + 180 * DAY_US + minutes * 60_000_000);
    let early = format!("{{\"k\":\"b\",\"ts\":\"{}\",\"x\":4}}\n", between(0));
    place.write("rows.ndjson", &(row(2) + &early));
    place.write("labels.csv", &format!("ts,k\n{},a\n{},b\n", TimestampUs(now()), between(60)));
    // Without this file the next process takes the host for one that was restarted.
    let restart = || std::fs::remove_file(place.path().join("store/CLOCK")).expect("is there");
    restart();
    for line in
        ["push v rows.ndjson", "dataset create before --spine labels.csv --time ts --service s --mode served"]
    {
        let arguments: Vec<&str> = target.into_iter().chain(line.split(' ')).collect();
        let mut ahead = command(place.path(), &arguments);
        ahead.envs([("LD_PRELOAD", library.as_str()), ("FAKETIME", "+365d")]);
        let output = ahead.output().expect("runs");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
    restart();
    for line in ["push v rows.ndjson", "get s --entity k=a"] {
        let refused = place.embedded(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(refused.code, Some(1), "{line}");
        assert!(refused.stderr.contains("`lineate accept-clock TIME`"), "{line}: {}", refused.stderr);
    }
    let accept = |time: i64| place.embedded(&["accept-clock", &TimestampUs(time).to_string()]);
    assert!(accept(now() + DAY_US).stderr.contains("set it first"));
    let accepted = accept(now()).text();
    assert!(accepted.contains("are corrected from now on"), "{accepted}");
    assert_eq!(value(place.path(), target), 2);
    push(place.path(), target, 3);
    assert_eq!(value(place.path(), target), 3);
    // What was made before, and what is made now, can be made again.
    place.json("dataset create after --spine labels.csv --time ts --service s --mode served");
    for line in ["dataset verify before", "dataset verify after", "verify"] {
        assert_eq!(place.json(line)["verified"], true, "{line}");
    }
    let checks = place.json("dataset verify before")["checks"].to_string();
    assert!(checks.contains("later clock corrections, not applied"), "{checks}");
}

#[test]
fn a_server_whose_clock_jumps_writes_nothing_until_it_is_right_again() {
    let Some(library) = library() else { return };
    let place = Place::new();
    place.write("v.yaml", DEFINITIONS);
    place.json("apply v.yaml");
    let ahead = place.write("ahead", "+0\n");
    let mut serve = command(
        place.path(),
        &["serve", "--format", "json", "--data-dir", "store", "--listen", "127.0.0.1:0"],
    );
    serve.envs([("LD_PRELOAD", library.as_str()), ("FAKETIME_NO_CACHE", "1")]);
    serve.env("FAKETIME_TIMESTAMP_FILE", &ahead).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    let serving = Server::start(&mut serve, &place.path().join("server.log")).expect("starts");
    let target = ["--addr", serving.address.as_str()];
    let becomes = |state: &str| {
        eventually!(
            serving.get("/health").expect("answers").body.contains(&format!("\"state\":\"{state}\"")),
            "the server does not become {state}"
        );
    };
    push(place.path(), target, 1);
    place.write("ahead", "+365d\n");
    becomes("read_only");
    let refused = run_in(place.path(), &["push", "v", "--format", "json", target[0], target[1]], &row(2));
    let (kind, message) = refused.error();
    assert_eq!((refused.code, kind.as_str()), (Some(1), "unavailable"), "{message}");
    assert!(message.contains("`lineate accept-clock TIME`"), "{message}");
    assert_eq!(value(place.path(), target), 1, "lookups go on");
    let status = run_in(place.path(), &["cluster", "status", target[0], target[1]], "").text();
    assert!(status.contains("it jumped from"), "{status}");
    assert!(serving.get("/metrics").expect("answers").body.contains("lineate_clock_fault 1"));
    place.write("ahead", "+0\n");
    becomes("ready");
    push(place.path(), target, 3);
    let log = serving.process.stop().expect("ends in order");
    assert!(log.contains("writes are rejected until the system clock can be trusted"), "{log}");
}
