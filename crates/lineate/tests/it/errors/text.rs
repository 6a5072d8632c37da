//! Text of users stays text: on a terminal, in JSON, and in a spreadsheet.

use crate::program::{Place, Run};

/// Colours the terminal in two ways, turns the line around, and begins a line of its own.
const HOSTILE: &str = "a\u{1b}[35m\u{9b}35m\u{202e}\u{2028}\nerror: b";

fn check_is_text(what: &str, run: &Run) {
    for printed in [&run.stdout, &run.stderr] {
        assert!(!printed.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\u{2028}']), "{what}: {printed:?}");
        assert!(!printed.contains("\nerror: b"), "{what}: {printed:?}");
    }
    assert!(run.stdout.contains("35m") || run.stderr.contains("35m"), "{what}: {}{}", run.stdout, run.stderr);
}

#[test]
fn names_and_paths_cannot_steer_the_terminal() {
    let place = Place::new();
    place.json("apply weather.yaml");
    place.write(HOSTILE, &place.read("history.csv"));
    check_is_text("ingest", &place.embedded(&["ingest", "weather", HOSTILE]));
    place.json("dataset create d --spine labels.csv --service delay_model");
    let (metric, parameter) = (format!("{HOSTILE}=1"), format!("{HOSTILE}={HOSTILE}"));
    let register = ["model", "register", "m", "--dataset", "d", "--code", "c"];
    place.embedded(&[&register[..], &["--metric", &metric, "--param", &parameter]].concat()).text();
    place.embedded(&register).text();
    for line in ["diff model:m@v1 model:m@v2", "diff model:m@v1 model:m@v2 --format json", "trace model:m@v1"]
    {
        check_is_text(line, &place.embedded(&line.split(' ').collect::<Vec<_>>()));
    }
    for format in ["json", "prov-json", "openlineage", "cyclonedx"] {
        let run = place.embedded(&["trace", "model:m@v1", "--format", format]);
        check_is_text(format, &run);
        assert!(run.json().to_string().contains('\u{9b}'), "{format}: the value is the same");
    }
}

#[test]
fn errors_escape_what_they_quote() {
    let place = Place::new();
    place.prepare();
    let (missing, cast) = (format!("{HOSTILE}.csv"), format!("SELECT CAST('{HOSTILE}' AS INT)"));
    for arguments in [
        &["ingest", "weather", &missing][..],
        &["ingest", HOSTILE, "history.csv"],
        &["sql", &cast],
        &["trace", "view:weather", "--at", HOSTILE],
        &[HOSTILE],
    ] {
        let run = place.embedded(arguments);
        assert_ne!(run.code, Some(0), "{arguments:?}");
        check_is_text(arguments[0], &run);
    }
}

#[test]
fn formulas_in_csv_are_kept_with_a_warning_or_escaped() {
    let place = Place::new();
    place.json("apply weather.yaml");
    place.write("history.csv", &place.read("history.csv").replace("corrected a day later", "=1+1"));
    place.write("labels.csv", &place.read("labels.csv").replace("late", "=1+1"));
    place.json("ingest weather history.csv");
    let query = "SELECT temp, note FROM weather__history";
    for arguments in [
        &["sql", query, "--csv"][..],
        &["sql", query, "--output", "out.csv", "--force"],
        &["export", "weather", "--output", "out.csv", "--force"],
        &[
            "dataset",
            "create",
            "d",
            "--spine",
            "labels.csv",
            "--service",
            "delay_model",
            "--output",
            "out.csv",
            "--force",
        ],
        &["dataset", "pull", "d", "--output", "out.csv", "--force"],
    ] {
        for (option, cell) in [(&[][..], ",=1+1"), (&["--escape-formulas"], ",'=1+1")] {
            let run = place.embedded(&[arguments, option].concat());
            assert_eq!(
                run.stderr.contains("1 cell of this CSV as a formula"),
                option.is_empty(),
                "{}",
                run.stderr
            );
            let csv = if arguments.contains(&"--csv") { run.text() } else { place.read("out.csv") };
            assert!(csv.contains(cell), "{arguments:?}: {csv}");
        }
    }
    assert_eq!(
        place.embedded(&["sql", "SELECT -temp AS t, '-5' AS n FROM weather", "--output", "a.csv"]).stderr,
        ""
    );
    assert_eq!(place.embedded(&["sql", query, "--output", "a.parquet", "--escape-formulas"]).code, Some(2));
}
