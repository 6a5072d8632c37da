//! The server as a process: pages, the lock, the end.

mod hosts;
mod loads;

use std::{io::Write, net::TcpStream, os::unix::fs::PermissionsExt, process::Command};

use crate::program::{Place, run_in, serve, serve_with, spawn_in};

#[test]
fn pages_tell_health_figures_and_the_state() {
    let place = Place::new();
    place.prepare();
    let serving = serve(place.path());
    let get = |path| serving.get(path).expect("answers");
    let health = get("/health");
    assert_eq!(health.status, 200);
    assert!(health.body.contains("\"state\":\"ready\""), "{health:?}");
    assert!(health.body.contains("\"writes\":true"), "{health:?}");
    assert_eq!(get("/health/ready").status, 200);
    run_in(place.path(), &["dataset", "list", "--addr", &serving.address], "").text();
    let metrics = get("/metrics").body;
    assert!(metrics.contains("lineate_sealed_rows 4"), "{metrics}");
    assert!(metrics.contains("method=\"/lineate.v1.Datasets/List\",code=\"Ok\""), "{metrics}");
    assert!(metrics.contains("lineate_disk_available_bytes "), "{metrics}");
    assert!(metrics.contains("lineate_cache_hits_total 0"), "{metrics}");
    assert!(metrics.trim_end().ends_with("# EOF"), "{metrics}");
    let overview = get("/").body;
    assert!(overview.contains("<h1>Feature store</h1>"), "{overview}");
    assert!(overview.contains("href=\"node?name=view:"), "{overview}");
    let view = get("/node?name=view:weather");
    assert_eq!(view.status, 200);
    assert!(view.body.contains("<h2>Used by</h2>"), "{view:?}");
    assert_eq!(get("/node?name=view:wether").status, 404);
    assert_eq!(get("/nowhere").status, 404);
}

#[test]
fn only_a_program_that_is_not_optimised_says_so_when_it_serves_or_reports_times() {
    let is_optimised =
        crate::program::run_in(std::path::Path::new("."), &["--build-kind"], "").text() != "unoptimised\n";
    if crate::program::path() == env!("CARGO_BIN_EXE_lineate") {
        assert_eq!(is_optimised, env!("PROGRAM_OPT_LEVEL") != "0");
    }
    let place = Place::new();
    place.json("apply weather.yaml");
    let loaded = place.embedded(&["ingest", "weather", "history.csv"]).text();
    assert_eq!(loaded.contains("(unoptimised build)"), !is_optimised, "{loaded}");
    let mut serving = spawn_in(place.path(), &["serve", "--data-dir", "store", "--listen", "127.0.0.1:0"]);
    serving.wait_until(|output| output.contains("to define features").then_some(())).expect("starts");
    let printed = serving.stop().expect("ends in order");
    assert_eq!(printed.contains("this build is not optimised"), !is_optimised, "{printed}");
}

#[test]
fn the_overview_leads_to_what_a_model_was_made_from() {
    let place = Place::new();
    place.prepare();
    place.json("dataset create d --spine labels.csv --service delay_model");
    place.json("model register m --dataset d");
    let serving = serve(place.path());
    let overview = serving.get("/").expect("answers").body;
    for (node, source) in
        [("model:flights/m@v1", "dataset:flights/d@v1"), ("dataset:flights/d@v1", "view:flights/weather@v1")]
    {
        assert!(overview.contains(&format!("href=\"node?name={node}\"")), "{overview}");
        let page = serving.get(&format!("/node?name={node}")).expect("answers").body;
        let (_, lineage) = page.split_once("<h2>Lineage</h2>").expect("a heading");
        let (lineage, _) = lineage.split_once("</section>").expect("an end");
        assert!(lineage.contains(&format!("href=\"node?name={source}\"")), "{page}");
    }
}

#[test]
fn a_server_says_how_to_go_on() {
    let place = Place::new();
    let arguments = ["serve", "--data-dir", "store", "--listen", "127.0.0.1:0"];
    let mut serving = spawn_in(place.path(), &arguments);
    let is_complete = |output: &str| output.contains("to define features").then(|| output.to_owned());
    let printed = serving.wait_until(is_complete).expect("starts");
    assert!(printed.contains("in a browser") && printed.contains("http://127.0.0.1:"), "{printed}");
    serving.stop().expect("ends in order");
}

#[test]
fn a_second_process_on_the_directory_is_refused() {
    let place = Place::new();
    place.prepare();
    let serving = serve(place.path());
    let run = place.embedded(&["dataset", "list", "--format", "json"]);
    assert_eq!(run.code, Some(1));
    let (_, message) = run.error();
    assert!(message.contains("store"), "{message}");
    serving.process.stop().expect("ends in order");
    place.json("dataset list");
}

#[test]
fn the_address_comes_from_the_environment_unless_a_directory_is_named() {
    let place = Place::new();
    place.prepare();
    let serving = serve(place.path());
    let status = |arguments: &[&str]| {
        let output = Command::new(crate::program::path())
            .args(arguments)
            .current_dir(place.path())
            .env("LINEATE_ADDR", &serving.address)
            .output()
            .expect("runs");
        String::from_utf8(output.stdout).expect("text")
    };
    let here = place.path().display().to_string();
    assert_eq!(run_in(place.path(), &["init", "--data-dir", "other"], "").code, Some(0));
    let served = status(&["cluster", "status"]);
    let embedded = status(&["cluster", "status", "--data-dir", "other"]);
    assert!(served.contains("4 sealed"), "{here}: {served}");
    assert!(embedded.contains("0 sealed"), "{here}: {embedded}");
}

#[test]
fn an_address_open_to_others_needs_a_word() {
    let place = Place::new();
    let run = run_in(place.path(), &["serve", "--data-dir", "store", "--listen", "0.0.0.0:0"], "");
    assert_eq!(run.code, Some(2));
    assert!(run.stderr.contains("--insecure"), "{}", run.stderr);
    assert!(!place.path().join("store").exists());
}

#[test]
fn a_server_on_a_socket_answers_its_owner_and_replaces_the_file_of_a_killed_one() {
    let place = Place::new();
    place.prepare();
    let socket = place.path().join("run/socket");
    let serve = || serve_with(place.path(), &["--data-dir", "store", "--listen", "unix:run/socket"]);
    let killed = serve();
    assert!(killed.address.starts_with("unix:/") && killed.address.ends_with("/run/socket"));
    let mode = std::fs::metadata(&socket).expect("exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let shown = run_in(place.path(), &["show", "--addr", &killed.address], "").text();
    assert!(shown.contains("weather"), "{shown}");
    killed.process.kill().expect("is killed");

    let running = serve();
    let second = ["serve", "--data-dir", "other", "--listen", "unix:run/socket", "--format", "json"];
    assert_eq!(run_in(place.path(), &second, "").error().0, "already_exists");
    running.process.stop().expect("ends in order");
    assert!(!socket.exists());
}

#[test]
fn the_server_survives_its_callers() {
    let place = Place::new();
    place.prepare();
    let serving = serve(place.path());
    // Garbage, half a request, a connection that is dropped at once.
    for bytes in [
        &b"\x00\xff garbage \r\n\r\n"[..],
        b"GET / HT",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff",
        b"",
    ] {
        let mut stream = TcpStream::connect(&serving.address).expect("connects");
        stream.write_all(bytes).expect("sends");
    }
    assert_eq!(serving.get("/health").expect("answers").status, 200);
    let log = serving.process.stop().expect("ends in order");
    assert!(log.contains("stopped"), "{log}");
}

#[test]
fn a_file_of_settings_is_enough_and_a_wrong_one_says_what_would_be_right() {
    let place = Place::new();
    place.write("good.yaml", "data_dir: store\nlisten: 127.0.0.1:0\nbounds: {drain_timeout: 5s}\n");
    let serving = serve_with(place.path(), &["--config", "good.yaml"]);
    assert!(serving.get("/health/ready").expect("answers").body.contains("\"state\":\"ready\""));
    serving.process.stop().expect("ends in order");

    place.write("bad.yaml", "data_dir: store\nlistne: 127.0.0.1:0\n");
    let run = run_in(place.path(), &["serve", "--config", "bad.yaml", "--format", "json"], "");
    assert_eq!(run.code, Some(2));
    assert!(
        run.error().1.contains("bad.yaml: unknown setting `listne`; did you mean `listen`?"),
        "{}",
        run.stderr
    );
}
