//! Bad input gets a clear error, the right exit code, and loses nothing.

mod text;

use crate::program::{Place, run_in};

/// Runs a line on a prepared store and returns exit code, kind and message.
fn fail(place: &Place, line: &str, input: &str) -> (Option<i32>, String, String) {
    let arguments: Vec<&str> = line.split(' ').chain(["--format", "json"]).collect();
    let run = place.embedded_with(&arguments, input);
    let (kind, message) = run.error();
    assert_eq!(run.stdout, "", "{line}");
    (run.code, kind, message)
}

#[test]
fn what_does_not_exist_is_answered_with_what_is_near() {
    let place = Place::new();
    place.prepare();
    for (line, near) in [
        ("ingest wether history.csv", "weather"),
        ("push wether -", "weather"),
        ("get delay_modle --entity origin=JFK,dest=LGA", "delay_model"),
        ("dataset create d --spine labels.csv --service delay_modle", "delay_model"),
        ("trace view:wether", "weather"),
        ("get delay_model --entity orgin=JFK,dest=LGA", "origin"),
    ] {
        let (code, kind, message) = fail(&place, line, "");
        assert_eq!(code, Some(1), "{line}: {message}");
        assert!(["not_found", "invalid"].contains(&kind.as_str()), "{line}: {kind} {message}");
        assert!(message.contains(near), "{line}: {message}");
    }
}

#[test]
fn rows_that_do_not_fit_are_refused_by_place_and_column_and_nothing_is_loaded() {
    let place = Place::new();
    place.prepare();
    let header = "origin,event_timestamp,created_timestamp,temp,note\n";
    let good = "JFK,2013-06-05T10:00:00Z,2013-06-05T10:15:00Z,1.5,x\n";
    for (name, text, expected) in [
        ("type.csv", format!("{header}{good}JFK,2013-06-05T10:00:00Z,2013-06-05T10:15:00Z,warm,x\n"), "temp"),
        (
            "zone.csv",
            format!("{header}JFK,2013-06-05T10:00:00,2013-06-05T10:15:00Z,1.5,x\n"),
            "event_timestamp",
        ),
        ("key.csv", format!("{header},2013-06-05T10:00:00Z,2013-06-05T10:15:00Z,1.5,x\n"), "origin"),
        (
            "missing.csv",
            "origin,event_timestamp,created_timestamp,note\nJFK,2013-06-05T10:00:00Z,,x\n".to_owned(),
            "temp",
        ),
        ("cut.parquet", "PAR1 and no more".to_owned(), "parquet"),
    ] {
        place.write(name, &text);
        let (code, kind, message) = fail(&place, &format!("ingest weather {name}"), "");
        assert_eq!((code, kind.as_str()), (Some(1), "invalid"), "{name}: {message}");
        assert!(message.to_lowercase().contains(expected), "{name}: {message}");
    }
    let status = place.json("cluster status");
    assert_eq!(status["sealed_rows"].as_u64().unwrap_or(0) + status["open_rows"].as_u64().unwrap_or(0), 4);
}

#[test]
fn errors_have_a_code_and_a_column_for_programs() {
    let place = Place::new();
    place.prepare();
    place.write("untimed.csv", "origin,dest\nJFK,LGA\n");
    place.write("keyless.csv", "origin,event_timestamp\nJFK,2013-06-05T10:00:00Z\n");
    let untimed = "dataset create d --service delay_model --spine untimed.csv";
    let keyless = "dataset create d --service delay_model --spine keyless.csv";
    for (line, input, code, column) in [
        ("get delay_model --entity origin=JFK", "", "missing_key", "dest"),
        ("get delay_model --entity origin=JFK,dest=LGA,x=1", "", "unknown_column", "x"),
        ("push weather -", "{\"origin\":\"BOS\"}\n", "missing_column", "event_timestamp"),
        (untimed, "", "missing_column", "event_timestamp"),
        (keyless, "", "missing_key", "dest"),
    ] {
        let arguments: Vec<&str> = line.split(' ').chain(["--format", "json"]).collect();
        let run = place.embedded_with(&arguments, input);
        let last = run.stderr.lines().last().unwrap_or_default();
        let document: serde_json::Value = serde_json::from_str(last).expect("JSON");
        let detail = |name: &str| document["error"]["details"][name].as_str().unwrap_or_default().to_owned();
        assert_eq!(
            (detail("code").as_str(), detail("column").as_str()),
            (code, column),
            "{line}: {document}"
        );
    }
}

#[test]
fn a_pushed_line_that_does_not_fit_is_named_and_its_batch_not_written() {
    let place = Place::new();
    place.prepare();
    let good = r#"{"origin":"BOS","event_timestamp":"2013-06-01T09:00:00Z","created_timestamp":null,"temp":1.5,"note":null}"#;
    let text = format!("{good}\n{}\n", good.replace("1.5", "\"warm\""));
    let (code, kind, message) = fail(&place, "push weather", &text);
    assert_eq!((code, kind.as_str()), (Some(1), "invalid"), "{message}");
    assert!(message.contains("line 2") && message.contains("temp"), "{message}");
    assert!(message.ends_with("nothing is written"), "{message}");
    let (_, kind, message) = fail(&place, "push weather", "{\"origin\":\"BOS\"}\n");
    assert_eq!(kind, "invalid", "{message}");
    let answer = place.json("get delay_model --entity origin=BOS,dest=BOS --at 2013-06-01T10:00:00Z");
    assert_eq!(answer["entities"][0]["features"]["weather__temp"]["status"], "absent");
}

#[test]
fn a_push_that_breaks_off_says_what_is_written_and_how_to_go_on() {
    let place = Place::new();
    place.prepare();
    let row = |temp: &str| {
        format!(
            r#"{{"origin":"BOS","event_timestamp":"2013-06-01T09:00:00Z","created_timestamp":null,"temp":{temp},"note":null}}"#
        )
    };
    let text = format!("{}\n", row("1.5")).repeat(9_000) + &row("\"warm\"") + "\n";
    place.write("rows.ndjson", &text);
    let run = place.embedded(&["push", "weather", "rows.ndjson", "--format", "json"]);
    let (kind, message) = run.error();
    assert_eq!((run.code, kind.as_str()), (Some(1), "invalid"), "{message}");
    assert!(message.starts_with("line 9001, column `temp`"), "{message}");
    let document: serde_json::Value = serde_json::from_str(&run.stderr).expect("JSON");
    let detail = |name: &str| document["error"]["details"][name].as_str().unwrap_or_default().to_owned();
    let written: usize = detail("lines_written").parse().expect("a number");
    assert!(written > 0 && written < 9_001, "{written}");
    assert_eq!(detail("rows_written"), detail("lines_written"));
    assert!(message.ends_with(&format!("of the lines 1 to {written} are written")), "{message}");
    let next = format!("tail -n +{} rows.ndjson | lineate push weather -", written + 1);
    assert!(detail("hint").contains(&next), "{}", detail("hint"));
    let rest = text.lines().skip(written).map(|line| line.replace("\"warm\"", "2.5") + "\n");
    let rest =
        place.embedded_with(&["push", "weather", "--format", "json"], &rest.collect::<String>()).json();
    assert_eq!(rest["rows"], 9_001 - written);
    let status = place.json("cluster status");
    let rows = |name: &str| status[name].as_u64().unwrap_or(0);
    assert_eq!(rows("sealed_rows") + rows("open_rows"), 4 + 9_001);
}

#[test]
fn a_directory_without_a_store_is_named_and_left_as_it_is() {
    let place = Place::new();
    let before = std::fs::read_dir(place.path()).expect("lists").count();
    for line in [
        "get s --entity origin=JFK",
        "push weather -",
        "ingest weather history.csv",
        "show",
        "trace view:weather",
        "diff dataset:a dataset:b",
        "verify",
        "dataset list",
        "dataset create d --spine labels.csv --service s",
        "dataset show d",
        "dataset verify d",
        "dataset pull d --output d.csv",
        "model register m --dataset d",
        "model list",
        "model promote m production",
        "erase model:m --yes",
        "cluster status",
    ] {
        let refused = |there: &str| {
            let (code, kind, message) = fail(&place, line, "");
            assert_eq!((code, kind.as_str()), (Some(1), "not_found"), "{line}, {there}: {message}");
            assert!(message.starts_with("there is no store in store;"), "{line}, {there}: {message}");
        };
        refused("no directory");
        assert_eq!(std::fs::read_dir(place.path()).expect("lists").count(), before, "{line}");
        let store = place.path().join("store");
        std::fs::create_dir(&store).expect("makes");
        refused("an empty directory");
        assert_eq!(std::fs::read_dir(&store).expect("lists").count(), 0, "{line}");
        std::fs::remove_dir(&store).expect("removes");
    }
    place.json("apply weather.yaml");
    assert_eq!(place.json("cluster status")["log"]["leads"], true);
}

#[test]
fn an_empty_store_is_said_to_be_empty() {
    let place = Place::new();
    place.json("init");
    place.write("rows.csv", "origin\nJFK\n");
    for line in ["get delay_model --entity origin=JFK", "ingest weather rows.csv"] {
        let (_, kind, message) = fail(&place, line, "");
        assert_eq!(kind, "not_found", "{line}: {message}");
        assert!(message.starts_with("this store has no definitions yet"), "{line}: {message}");
    }
}

#[test]
fn a_store_whose_making_was_interrupted_is_none_until_it_is_made() {
    let place = Place::new();
    place.json("init");
    // As a crash leaves it right before the end.
    let format = place.path().join("store/FORMAT");
    let text = std::fs::read_to_string(&format).expect("reads");
    std::fs::write(&format, text.replace("log founded", "log new")).expect("writes");
    let (_, kind, message) = fail(&place, "verify", "");
    assert_eq!(kind, "not_found", "{message}");
    place.json("init");
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn the_demo_leaves_a_store_with_other_definitions_as_it_is() {
    let place = Place::new();
    place.prepare();
    let before = place.json("show");
    let run = place.embedded(&["demo"]);
    assert_eq!((run.code, run.stdout.as_str()), (Some(2), ""), "{}", run.stderr);
    assert!(run.stderr.contains("name an empty or a new directory"), "{}", run.stderr);
    assert_eq!(place.json("show"), before);
    assert!(!place.path().join("store-demo-files").exists());
}

#[test]
fn a_training_set_whose_file_cannot_be_written_is_not_made() {
    let place = Place::new();
    place.prepare();
    let line = "dataset create d --spine labels.csv --service delay_model --output none/d.csv";
    let (code, kind, message) = fail(&place, line, "");
    assert_eq!((code, kind.as_str()), (Some(1), "not_found"), "{message}");
    assert!(message.ends_with("none/d.csv: its directory does not exist"), "{message}");
    assert_eq!(place.json("dataset list")["datasets"], serde_json::json!([]));
}

#[test]
fn a_file_that_exists_is_replaced_only_with_force_and_what_is_read_never() {
    let place = Place::new();
    place.prepare();
    let create = "dataset create d --spine labels.csv --service delay_model";
    let labels = place.read("labels.csv");
    for line in [format!("{create} --output ./labels.csv"), format!("{create} --output labels.csv --force")] {
        let (code, kind, message) = fail(&place, &line, "");
        assert_eq!((code, kind.as_str()), (Some(2), "invalid"), "{message}");
        assert!(message.contains("labels.csv") && message.contains("another file"), "{message}");
    }
    place.write("kept.csv", "mine\n");
    let (code, kind, message) = fail(&place, &format!("{create} --output kept.csv"), "");
    assert_eq!((code, kind.as_str()), (Some(1), "already_exists"), "{message}");
    assert!(message.contains("kept.csv") && message.contains("--force"), "{message}");
    assert_eq!((place.read("labels.csv"), place.read("kept.csv")), (labels, "mine\n".to_owned()));
    assert_eq!(place.json("dataset list")["datasets"], serde_json::json!([]));

    place.json(&format!("{create} --output kept.csv --force"));
    let replaced = place.read("kept.csv");
    assert!(replaced.starts_with("flight,origin,dest,"), "{replaced}");
    let (_, kind, _) = fail(&place, "dataset pull d --output kept.csv", "");
    assert_eq!(kind, "already_exists");
    place.json("dataset pull d --output kept.csv --force");
    assert_eq!(place.read("kept.csv"), replaced);
}

#[test]
fn a_write_protected_file_is_not_replaced_even_with_force() {
    use std::{fs, os::unix::fs::PermissionsExt};

    let place = Place::new();
    place.prepare();
    place.write("kept.csv", "mine\n");
    fs::set_permissions(place.path().join("kept.csv"), fs::Permissions::from_mode(0o444)).expect("sets");
    let create = "dataset create d --spine labels.csv --service delay_model --output kept.csv";
    for line in [create.to_owned(), format!("{create} --force")] {
        let (code, kind, message) = fail(&place, &line, "");
        assert_eq!((code, kind.as_str()), (Some(1), "permission_denied"), "{message}");
        assert!(message.contains("kept.csv is write-protected") && message.contains("chmod"), "{message}");
    }
    assert_eq!(place.read("kept.csv"), "mine\n");
    assert_eq!(place.json("dataset list")["datasets"], serde_json::json!([]));
}

/// gRPC sends errors in headers. Clients report headers above their limit as a lost connection.
#[test]
fn an_error_about_a_long_text_arrives() {
    let place = Place::new();
    let deep = format!("{}int64{}", "list<".repeat(9_000), ">".repeat(9_000));
    let definitions = format!(
        "project: p\n\
         entities: [{{name: u, keys: [{{name: k, type: int64}}]}}]\n\
         views: [{{name: q, entity: u, event_time: ts, features: [{{name: x, type: '{deep}'}}]}}]\n"
    );
    place.write("long.yaml", &definitions);
    let (code, kind, message) = fail(&place, "apply long.yaml", "");
    assert_eq!((code, kind.as_str()), (Some(1), "invalid"), "{message}");
    assert!(message.contains("view `q`"), "{message}");
}

#[test]
fn labels_without_rows_are_refused_by_name() {
    let place = Place::new();
    place.prepare();
    place.write("nothing.csv", "");
    place.write("blank.csv", " \n");
    place.write("header.csv", "origin,event_timestamp,created_timestamp,temp,note\n");
    for name in ["nothing.csv", "blank.csv", "header.csv"] {
        let line = format!("dataset create d --spine {name} --service delay_model");
        let (code, _, message) = fail(&place, &line, "");
        assert_eq!(code, Some(1), "{line}: {message}");
        assert!(message.starts_with(&format!("{name}: ")), "{line}: {message}");
    }
}

#[test]
fn a_wrong_command_line_exits_with_2_and_touches_nothing() {
    let place = Place::new();
    for line in [
        "",
        "frobnicate",
        "get s --output all.csv",
        "get s --entity nonsense",
        "get s --entity a=1 --at yesterday",
        "get s --entity a=1 --data-dir store --addr 127.0.0.1:1",
        "apply missing --format yaml",
        "cluster status --format dot --data-dir store",
        "serve",
        "show --addr foo",
        "init --addr 127.0.0.1:1",
        "model register m --dataset d --metric auc=good",
        "dataset create d --spine s --service s --mode best",
        "dataset create d --spine s --service s --output d.xlsx --data-dir store2",
        "trace view:v --up --down",
    ] {
        let arguments: Vec<&str> = line.split(' ').filter(|word| !word.is_empty()).collect();
        let run = run_in(place.path(), &arguments, "");
        assert_eq!(run.code, Some(2), "{line}: {}", run.stderr);
        assert_eq!(run.stdout, "", "{line}");
    }
    assert!(!place.path().join("store").exists());
    let run = run_in(place.path(), &["frobnicate", "--format", "json"], "");
    let (kind, message) = run.error();
    assert_eq!((run.code, kind.as_str()), (Some(2), "invalid"));
    assert!(message.contains("frobnicate"), "{message}");
}

#[test]
fn nobody_listening_is_said_with_what_to_do() {
    let place = Place::new();
    let run = run_in(place.path(), &["dataset", "list", "--addr", "127.0.0.1:1"], "");
    assert_eq!(run.code, Some(1));
    assert!(run.stderr.contains("no lineate server answers at 127.0.0.1:1"), "{}", run.stderr);
    assert!(run.stderr.contains("hint:") && run.stderr.contains("lineate serve"), "{}", run.stderr);
    let run = run_in(place.path(), &["dataset", "list", "--addr", "127.0.0.1:1", "--format", "json"], "");
    let document: serde_json::Value = serde_json::from_str(&run.stderr).expect("JSON");
    let hint = document["error"]["details"]["hint"].as_str().unwrap_or_default();
    assert!(hint.contains("lineate serve"), "{}", run.stderr);
}

#[test]
fn a_definition_that_is_wrong_names_file_and_reason() {
    let place = Place::new();
    place.write(
        "wrong.yaml",
        "project: flights\nviews:\n  - {name: v, entity: nobody, event_time: t, features: []}\n",
    );
    let (code, kind, message) = fail(&place, "apply wrong.yaml", "");
    assert_eq!(code, Some(1));
    assert!(["invalid", "not_found"].contains(&kind.as_str()), "{kind}");
    assert!(message.contains("nobody") || message.contains("feature"), "{message}");
    place.write("typo.yaml", "project: flights\nentites: []\n");
    let (_, kind, message) = fail(&place, "apply typo.yaml", "");
    assert_eq!(kind, "invalid");
    assert!(message.contains("typo.yaml") && message.contains("entites"), "{message}");
}

#[test]
fn a_plan_and_files_that_cannot_be_read_make_no_store() {
    let place = Place::new();
    let plan = place.embedded(&["apply", "weather.yaml", "--plan"]);
    assert!(plan.stderr.contains("no store in store yet"), "{}", plan.stderr);
    assert!(plan.text().contains("+ view weather@v1"));
    let missing = place.embedded(&["apply", "missing.yaml"]);
    assert_eq!(missing.code, Some(1), "{}", missing.stderr);
    assert!(!place.path().join("store").exists());
}

#[test]
fn a_named_pipe_is_refused_instead_of_waiting_for_its_writer() {
    let place = Place::new();
    place.prepare();
    let made = std::process::Command::new("mkfifo").arg(place.path().join("pipe")).status().expect("runs");
    assert!(made.success());
    for line in [
        "ingest weather pipe",
        "dataset create d --spine pipe --service delay_model",
        "model register m --run r --artifact pipe",
        "trace --file pipe",
        "apply pipe",
        "infer pipe",
    ] {
        let (code, kind, message) = fail(&place, line, "");
        assert_eq!((code, kind.as_str()), (Some(1), "invalid"), "{line}: {message}");
        assert_eq!(message, "pipe is a named pipe; expected a file", "{line}");
    }
}
