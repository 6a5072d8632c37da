//! An interrupted command ends in order, and leaves a store that knows nothing of it.

use std::{
    fs::OpenOptions,
    io::{PipeWriter, Write},
    net::TcpListener,
    process::Command,
    time::Duration,
};

use lineate_harness::{Process, Signal, eventually};

use crate::program::{Place, command, run_in, serve, serve_with, spawn_in};

/// Interrupts a command and returns its exit code.
fn interrupt(command: &mut Process) -> Option<i32> {
    command.signal(Signal::INT).expect("runs");
    command.wait(Duration::from_secs(60)).expect("ends").and_then(|status| status.code())
}

fn rows(place: &Place) -> u64 {
    let status = place.json("cluster status");
    ["sealed_rows", "open_rows"].map(|field| status[field].as_u64().unwrap_or(0)).into_iter().sum()
}

/// Begins a load whose file does not end. It is being read when this returns.
fn ingest_slowly(place: &Place, target: &[&str]) -> (Process, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    let arguments = [target, &["ingest", "weather", "/dev/stdin"]].concat();
    let log = place.path().join("command.log");
    let mut command = command(place.path(), &arguments);
    let child = Process::spawn_reading(&mut command, reader.into(), &log).expect("starts");
    drop(command);
    writer.write_all(b"origin,event_timestamp,created_timestamp,temp,note\n").expect("writes");
    // More than a pipe holds.
    writer.write_all(&b"BOS,2013-06-01T09:00:00Z,,1.5,\n".repeat(1 << 13)).expect("writes");
    (child, writer)
}

#[test]
fn an_interrupted_load_exits_with_130_and_leaves_nothing() {
    let place = Place::new();
    place.prepare();
    let before = rows(&place);
    let (mut child, writer) = ingest_slowly(&place, &["--data-dir", "store"]);
    assert_eq!(interrupt(&mut child), Some(130));
    drop(writer);
    assert_eq!(std::fs::read_dir(place.path().join("store/tmp")).expect("lists").count(), 0);
    assert_eq!(rows(&place), before);
    place.write("more.csv", &std::fs::read_to_string(place.path().join("history.csv")).expect("reads"));
    assert_eq!(place.json("ingest weather more.csv --again")["rows"], 4);
}

#[test]
fn a_command_that_waits_for_a_server_can_be_interrupted() {
    let place = Place::new();
    let silent = TcpListener::bind("127.0.0.1:0").expect("binds");
    let address = silent.local_addr().expect("bound").to_string();
    let mut child = spawn_in(place.path(), &["show", "--addr", &address]);
    let _connection = silent.accept().expect("connects");
    assert_eq!(interrupt(&mut child), Some(130));
    let said = child.output().expect("reads");
    assert!(said.contains("interrupted while opening the store; nothing was changed"), "{said}");
}

#[test]
fn commands_without_a_server_say_what_an_interrupt_left() {
    for (line, file, expected) in [
        ("init --data-dir d", "FORMAT", "interrupted while creating the store; the store may be incomplete"),
        ("demo --data-dir d", "FORMAT", "interrupted before the first step, with the store in d; "),
        ("cluster recover --data-dir d --yes", "MEMBER", "while reading the store; nothing was changed"),
        ("backup list d", "STORE", "interrupted; nothing was changed"),
        ("backup verify d", "STORE", "interrupted; the check is not complete"),
        ("backup prune d --keep 1", "STORE", "while removing backups; old backups may have been removed"),
    ] {
        let place = Place::new();
        std::fs::create_dir(place.path().join("d")).expect("creates");
        // The command reads this file first, and waits for its end.
        let pipe = place.path().join("d").join(file);
        assert!(Command::new("mkfifo").arg(&pipe).status().expect("runs").success());
        let mut child = spawn_in(place.path(), &line.split(' ').collect::<Vec<_>>());
        let _writer = OpenOptions::new().write(true).open(&pipe).expect("opens");
        assert_eq!(interrupt(&mut child), Some(130), "{line}");
        let said = child.output().expect("reads");
        assert!(said.contains(expected), "{line}: {said}");
    }
}

#[test]
fn apply_can_be_interrupted_while_it_reads_standard_input() {
    let place = Place::new();
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    let mut command = command(place.path(), &["--data-dir", "store", "apply", "-"]);
    let log = place.path().join("command.log");
    let mut child = Process::spawn_reading(&mut command, reader.into(), &log).expect("starts");
    drop(command);
    // More than a pipe holds.
    writer.write_all(&b"#\n".repeat(1 << 16)).expect("writes");
    assert_eq!(interrupt(&mut child), Some(130));
    let said = child.output().expect("reads");
    assert!(said.contains("interrupted; nothing was applied"), "{said}");
    assert!(!place.path().join("store").exists());
}

#[test]
fn an_interrupted_push_keeps_what_was_acknowledged() {
    let place = Place::new();
    place.prepare();
    let before = rows(&place);
    let pipe = place.path().join("rows");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("runs").success());
    let arguments = ["--data-dir", "store", "--format", "json", "push", "weather", "rows"];
    let mut child = spawn_in(place.path(), &arguments);
    let mut writer = OpenOptions::new().write(true).open(&pipe).expect("opens");
    let row = r#"{"origin":"BOS","event_timestamp":"2013-06-01T09:00:00Z","created_timestamp":null,"temp":1.5,"note":null}"#;
    writeln!(writer, "{row}").expect("writes");
    assert_eq!(interrupt(&mut child), Some(130));
    let error: serde_json::Value = serde_json::from_str(&child.output().expect("reads")).expect("JSON");
    assert!(
        error["error"]["message"].as_str().is_some_and(|text| text.starts_with("interrupted; ")),
        "{error}"
    );
    let said: u64 = error["error"]["details"]["rows_written"]
        .as_str()
        .and_then(|rows| rows.parse().ok())
        .expect("a number");
    // Whole or not at all; what was said to be written is.
    let there = rows(&place) - before;
    assert!(said <= there && there <= 1, "{said} of {there}");
}

#[test]
fn a_server_frees_what_an_interrupted_client_sent() {
    let place = Place::new();
    place.prepare();
    let before = rows(&place);
    let server = serve(place.path());
    let (mut child, writer) = ingest_slowly(&place, &["--addr", &server.address]);
    assert_eq!(interrupt(&mut child), Some(130));
    drop(writer);
    eventually!(
        std::fs::read_dir(place.path().join("store/tmp")).expect("lists").count() == 0,
        "the upload is still there"
    );
    server.process.stop().expect("ends in order");
    assert_eq!(rows(&place), before);
}

#[test]
fn an_interrupted_query_leaves_the_server_as_it_was() {
    let place = Place::new();
    place.prepare();
    // No timeout ends the query.
    place.write("patient.yaml", "bounds: {send_timeout: 1h, query_timeout: 1h, idle_timeout: 1h}\n");
    let server = serve_with(
        place.path(),
        &["--data-dir", "store", "--listen", "127.0.0.1:0", "--config", "patient.yaml"],
    );
    let endless = "SELECT value FROM generate_series(1, 1000000000000000)";
    let mut child = spawn_in(place.path(), &["--addr", &server.address, "sql", endless, "--csv"]);
    child.wait_until(|text| text.lines().nth(10).map(|_| ())).expect("prints rows");
    let listing = "SELECT count(*) AS n FROM system.work WHERE name LIKE 'SELECT value FROM%'";
    let listed = ["--addr", &server.address, "sql", listing, "--csv"];
    assert_eq!(run_in(place.path(), &listed, "").text(), "n\n1\n");
    assert_eq!(interrupt(&mut child), Some(130));
    eventually!(run_in(place.path(), &listed, "").text() == "n\n0\n", "the query still runs");
    let counting = ["--addr", &server.address, "sql", "SELECT count(*) AS n FROM weather__history", "--csv"];
    assert_eq!(run_in(place.path(), &counting, "").text(), "n\n4\n");
    server.process.stop().expect("ends in order");
}
