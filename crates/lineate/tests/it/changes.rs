//! Definitions that change while services are in use.

use lineate_harness::eventually;
use serde_json::{Value, json};

use crate::program::{Place, Run, run_in, serve};

const DEFINITIONS: &str = "\
project: p
entities: [{name: u, keys: [{name: k, type: string}]}]
views: [{name: v, entity: u, event_time: ts, ttl: 9999d, features: [{name: x, type: int64}]}]
services: [{name: s, features: [\"v.*\"]}]
";

fn row(x: i64) -> String {
    format!("{{\"k\":\"a\",\"ts\":\"2024-01-0{x}T00:00:00Z\",\"x\":{x}}}\n")
}

/// A store whose service answers 1.
fn live() -> Place {
    let place = Place::new();
    place.write("v.yaml", DEFINITIONS);
    place.json("apply v.yaml");
    place.embedded_with(&["push", "v"], &row(1)).text();
    place
}

/// Replaces a part of the definitions and applies them.
fn change(place: &Place, from: &str, to: &str, options: &[&str]) -> Run {
    assert!(DEFINITIONS.contains(from));
    place.write("changed.yaml", &DEFINITIONS.replace(from, to));
    place.embedded(&[&["apply", "changed.yaml"], options].concat())
}

fn value(place: &Place, service: &str) -> Value {
    place.json(&format!("get {service} --entity k=a"))["entities"][0]["features"]["v__x"]["value"].clone()
}

#[test]
fn a_plan_without_changes_names_its_project() {
    let place = live();
    assert_eq!(place.json("apply v.yaml --plan")["project"], "p");
    let applied = place.embedded(&["apply", "v.yaml"]).text();
    assert!(applied.starts_with("project p\n"), "{applied}");
}

#[test]
fn a_push_names_an_invalid_value_that_only_an_earlier_version_needs() {
    let place = live();
    change(&place, "name: x", "name: y", &["--yes"]).text();
    place.write("rows.csv", "k,ts,x,y\na,2024-01-02T00:00:00Z,many,2\n");
    let refusal = place.embedded(&["push", "v", "rows.csv"]).stderr;
    assert!(
        refusal.contains("many") && refusal.contains("v@v1") && !refusal.contains("is missing"),
        "{refusal}"
    );

    place.json("retire view:v@v1 --yes");
    place.json("push v rows.csv");
}

#[test]
fn no_live_service_answers_differently_unless_that_is_confirmed() {
    let place = live();
    for options in [&[][..], &["--format", "json"]] {
        let refused = change(&place, "9999d", "1h", options);
        assert_eq!(refused.code, Some(1), "{}", refused.stderr);
        assert!(
            refused.stderr.contains("s@v1 -> s@v2 (v: rows count for 1h instead of for 9999d)"),
            "{}",
            refused.stderr
        );
        assert!(refused.stderr.contains("--yes"), "{}", refused.stderr);
        assert_eq!(value(&place, "s"), 1);
    }
    let plan = change(&place, "9999d", "1h", &["--plan"]).text();
    assert!(plan.contains("these services answer differently once this is applied"), "{plan}");
    let applied = change(&place, "9999d", "1h", &["--yes"]).text();
    assert!(applied.contains("applied: 0 new, 2 changed, 1 unchanged"), "{applied}");
    assert_eq!((value(&place, "s"), value(&place, "s@v1")), (Value::Null, json!(1)));

    // The edit is undone: the rows are there again.
    place.json("apply v.yaml --yes");
    assert_eq!(value(&place, "s"), 1);
    place.embedded_with(&["push", "v"], &row(2)).text();
    assert_eq!((value(&place, "s"), value(&place, "s@v1")), (json!(2), json!(2)));
}

#[test]
fn a_new_version_has_the_rows_of_its_view_when_it_takes_over() {
    let place = live();
    let plan = change(&place, "int64", "float64", &["--plan"]).text();
    assert!(plan.contains("v@v2 gets the rows of v@v1 before it answers or takes writes"), "{plan}");
    assert!(
        plan.contains("v__x has type float64 instead of int64") && !plan.contains("is running"),
        "{plan}"
    );
    let applied = change(&place, "int64", "float64", &["--yes"]).text();
    assert!(!applied.contains("next:") && !applied.contains("in the meantime"), "{applied}");
    assert_eq!((value(&place, "s"), value(&place, "s@v1")), (json!(1.0), json!(1)));
    assert_eq!(place.json("fill v")["rows"], 0);
    assert_eq!(place.json("apply changed.yaml")["applied"], false);
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn a_version_that_starts_empty_leaves_callers_of_the_earlier_one_their_rows() {
    let place = live();
    let json = change(&place, "int64", "float64", &["--plan", "--empty", "--format", "json"]).json();
    let differs = json!({"from": "s@v1", "to": "s@v2", "differences": ["v is null until v@v2 has rows"]});
    assert_eq!(json["changed_answers"], json!([differs]));
    change(&place, "int64", "float64", &["--yes", "--empty", "--format", "json"]).json();
    place.embedded_with(&["push", "v"], &row(2)).text();
    place.write("three.ndjson", &row(3));
    assert_eq!(place.json("ingest v three.ndjson")["view"], "v@v2");
    assert_eq!((value(&place, "s"), value(&place, "s@v1")), (json!(3.0), json!(3)));
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn a_new_version_is_filled_with_one_command_and_traced_to_the_files() {
    let place = live();
    place.write("two.ndjson", &row(2));
    place.json("ingest v two.ndjson");
    change(&place, "{name: x, type: int64}", "{name: x, type: int64}, {name: y, type: string}", &[]).text();
    change(&place, "event_time: ts", "event_time: ts, created_time: told", &["--yes"]).text();
    assert_eq!(value(&place, "s"), Value::Null);
    let filled = place.json("fill v");
    let source = &filled["sources"][0];
    assert_eq!(
        (&filled["rows"], &source["from"], &filled["view"]),
        (&json!(2), &json!("v@v2"), &json!("v@v3"))
    );
    assert_eq!(value(&place, "s"), 2);
    let again = place.embedded(&["fill", "v"]).text();
    assert!(again.contains("v@v3 already has all rows of v@v2"), "{again}");
    let traced = place.json(&format!("trace {} --up", source["record"].as_str().expect("an id")));
    assert!(traced.to_string().contains("two.ndjson"), "{traced}");
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn a_file_is_loaded_again_for_features_that_the_view_got_since() {
    let place = Place::new();
    place.write("v.yaml", DEFINITIONS);
    place.json("apply v.yaml");
    place.write("both.csv", "k,ts,x,y\na,2024-01-01T00:00:00Z,1,7\n");
    place.write("one.csv", "k,ts,x\nb,2024-01-01T00:00:00Z,1\n");
    place.json("ingest v both.csv one.csv");
    change(&place, "{name: x, type: int64}", "{name: x, type: int64}, {name: y, type: int64}", &[]).text();
    let again = place.json("ingest v both.csv one.csv");
    assert_eq!((&again["already_loaded"], &again["rows"]), (&json!(false), &json!(1)), "{again}");
    let notices = again["notices"].to_string();
    assert!(notices.contains("loaded again, since v@v2 has features"), "{again}");
    assert!(notices.contains("load those again, too"), "{again}");
    let features = place.json("get s --entity k=a")["entities"][0]["features"].clone();
    assert_eq!(features["v__y"]["value"], 7);
    let repeated = place.json("ingest v both.csv");
    assert_eq!((&repeated["already_loaded"], &repeated["notices"]), (&json!(true), &json!([])));
    let without = place.json("ingest v one.csv");
    assert_eq!(without["already_loaded"], true);
    assert!(without["notices"].to_string().contains("are null in their rows"), "{without}");
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn a_correction_that_hides_a_file_is_told_when_the_file_comes_again() {
    let place = Place::new();
    place.write("v.yaml", DEFINITIONS);
    place.json("apply v.yaml");
    place.write("right.csv", "k,ts,x\na,2024-01-01T00:00:00Z,1\n");
    place.write("wrong.csv", "k,ts,x\na,2024-01-01T00:00:00Z,9\n");
    place.json("ingest v right.csv");
    assert_eq!(place.json("ingest v right.csv")["notices"], json!([]));
    place.json("ingest v wrong.csv");
    let text = place.embedded(&["ingest", "v", "right.csv"]).text();
    assert!(text.contains("the later rows win") && text.contains("--again"), "{text}");
    assert_eq!(value(&place, "s"), 9);
    place.json("ingest v right.csv --again");
    assert_eq!(value(&place, "s"), 1);
    assert_eq!(place.json("ingest v right.csv")["notices"], json!([]));
}

#[test]
fn a_rename_without_was_is_told_and_can_be_mended() {
    let place = live();
    let renamed = change(&place, "name: x", "name: z", &["--yes", "--empty"]).text();
    assert!(renamed.contains("if `z` is `x` under a new name, add `was: x` to it"), "{renamed}");
    let filled = place.embedded(&["fill", "v"]).text();
    assert!(filled.contains("has no such features: `z`"), "{filled}");
    let z = || place.json("get s --entity k=a")["entities"][0]["features"]["v__z"]["value"].clone();
    assert_eq!(z(), Value::Null);
    let mended = change(&place, "name: x", "name: z, was: x", &["--yes"]).text();
    assert!(mended.contains("v@v3 has the rows of v@v1 again"), "{mended}");
    assert_eq!(z(), 1);
    place.json("fill v");
    assert_eq!(z(), 1);
    let again = change(&place, "name: x", "name: z, was: x", &["--yes"]).text();
    assert!(again.contains("nothing to change"), "{again}");
}

#[test]
fn a_view_gets_another_name_and_keeps_its_rows() {
    let place = live();
    place.write("two.csv", "k,ts,x,y\na,2024-01-02T00:00:00Z,2,7\n");
    place.json("ingest v two.csv");
    let renamed = DEFINITIONS.replace("name: v,", "name: w,").replace("v.*", "w.*");
    place.write("w.yaml", &renamed);
    let plan = place.embedded(&["apply", "w.yaml", "--yes"]).text();
    assert!(plan.contains("`lineate fill w --from v` loads its rows"), "{plan}");
    let value = || place.json("get s --entity k=a")["entities"][0]["features"]["w__x"]["value"].clone();
    assert_eq!(value(), Value::Null);
    let filled = place.json("fill w --from v");
    assert_eq!((&filled["rows"], &filled["sources"][0]["from"]), (&json!(2), &json!("v@v1")));
    assert_eq!(value(), 2);
    assert_eq!(place.json("fill w --from v")["rows"], 0);
    assert_eq!(place.json("ingest w two.csv")["already_loaded"], true);
    let traced =
        place.json(&format!("trace {} --up", filled["sources"][0]["record"].as_str().expect("an id")));
    assert!(traced.to_string().contains("two.csv"), "{traced}");

    // The file has a feature that only the new view has.
    place.write("w.yaml", &renamed.replace("type: int64}", "type: int64}, {name: y, type: int64}"));
    place.json("apply w.yaml --yes");
    assert_eq!(place.json("ingest w two.csv")["rows"], 1);
    place.json("remove service:s --yes");
    place.json("remove view:v --yes");
    assert_eq!(place.json("ingest w two.csv")["already_loaded"], true);
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn second_thoughts_about_a_type_cost_no_rows() {
    let place = live();
    let plan = change(&place, "int64", "float64", &["--plan", "--empty"]).text();
    for line in [
        "v@v2 starts empty: `lineate fill v` loads the rows of earlier versions",
        "rows written to `v` must also fit v@v1 while s@v1 reads it; `lineate retire view:v@v1` ends that",
        "a `lineate push` that is running writes to v@v1 and not to v@v2 until it is started again",
    ] {
        assert!(plan.contains(line), "{plan}");
    }
    let applied = change(&place, "int64", "float64", &["--yes", "--empty"]).text();
    assert!(applied.ends_with("next: `lineate fill v`\n") && !plan.contains("next:"), "{applied}");
    place.embedded_with(&["push", "v"], &row(2)).text();
    place.embedded_with(&["push", "v@v2"], &row(3)).text();

    // The edit is undone: the rows are there again, but for those that were written to the other version alone.
    let undone = place.embedded(&["apply", "v.yaml", "--yes", "--empty"]).text();
    assert!(undone.contains("v@v3 has the rows of v@v1 again"), "{undone}");
    assert_eq!(value(&place, "s"), 2);
    let filled = place.json("fill v");
    assert_eq!((&filled["rows"], &filled["sources"][0]["from"]), (&json!(1), &json!("v@v2")));
    assert_eq!(filled["notices"][0]["kind"], "converted");
    assert_eq!(value(&place, "s"), 3);
    assert_eq!(place.json("fill v")["rows"], 0);
    assert_eq!(place.json("verify")["verified"], true);

    // The type is the first one again.
    let half = row(4).replace("\"x\":4", "\"x\":4.5");
    let refused = place.embedded_with(&["push", "v@v3"], &half);
    assert!(refused.code == Some(1) && refused.stderr.contains("expected int64"), "{}", refused.stderr);
}

#[test]
fn a_filled_version_has_renamed_features_and_rows_without_a_created_time() {
    let place = Place::new();
    let with_created = DEFINITIONS.replace("event_time: ts", "event_time: ts, created_time: told");
    place.write("v.yaml", &with_created);
    place.json("apply v.yaml");
    let told = |x: i64, told: &str| row(x).replace("\"x\"", &format!("\"told\":{told},\"x\""));
    place.embedded_with(&["push", "v"], &told(1, "\"2024-01-01T06:00:00Z\"")).text();
    place.embedded_with(&["push", "v"], &told(2, "null")).text();
    place.write("w.yaml", &with_created.replace("name: x, type: int64", "name: z, was: x, type: float64"));
    place.json("apply w.yaml --yes --empty");
    let filled = place.json("fill v");
    assert_eq!(filled["rows"], 2);
    assert!(!filled["notices"].to_string().contains("null in"), "{filled}");
    place.json("export v@v1 --output original.ndjson");
    let originals = place.read("original.ndjson");
    let undated = originals.lines().last().expect("has two rows");
    let undated: Value = serde_json::from_str(undated).expect("JSON");
    place.json("export v --output v.ndjson");
    let rows = place.read("v.ndjson");
    let rows: Vec<Value> = rows.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let values: Vec<(&Value, &Value)> = rows.iter().map(|row| (&row["z"], &row["known_at"])).collect();
    assert_eq!(
        values,
        [(&json!(1.0), &json!("2024-01-01T06:00:00.000000Z")), (&json!(2.0), &undated["__commit_time"])]
    );

    // A correction without a created time still wins.
    let corrected = told(2, "null").replace("\"x\":2", "\"z\":7");
    place.embedded_with(&["push", "v@v2"], &corrected).text();
    let answer = place.json("get s --entity k=a");
    assert_eq!(answer["entities"][0]["features"]["v__z"]["value"], 7.0);
}

#[test]
fn a_past_time_is_answered_as_the_service_did_then() {
    let place = live();
    let then = place.json("get s --entity k=a")["as_of"].as_str().expect("a time").to_owned();
    place.embedded_with(&["push", "v"], &row(1).replace("\"x\":1", "\"x\":9")).text();
    let at = |options: &str| {
        let answer = place.json(&format!("get s --entity k=a --at {options}"));
        let value = answer["entities"][0]["features"]["v__x"]["value"].clone();
        (answer["service"].clone(), answer["mode"].clone(), value)
    };
    assert_eq!(at(&then), (json!("s@v1"), json!("served"), json!(1)));
    assert_eq!(at(&format!("{then} --mode event")), (json!("s@v1"), json!("event"), json!(9)));
    // There was no service yet, and no correction.
    assert_eq!(at("2024-01-01T12:00:00Z"), (json!("s@v1"), json!("default"), json!(1)));
    let text = place.embedded(&["get", "s", "--entity", "k=a", "--at", &then]).text();
    assert!(text.contains("served: what the service answered then"), "{text}");

    change(&place, "9999d", "1h", &["--yes"]).text();
    assert_eq!(at(&then), (json!("s@v1"), json!("served"), json!(1)));
    assert_eq!(at(&format!("{then} --mode event")), (json!("s@v2"), json!("event"), Value::Null));
    place.json("remove service:s@v1 --yes");
    let gone = place.embedded(&["get", "s", "--entity", "k=a", "--at", &then]);
    assert!(gone.code == Some(1) && gone.stderr.contains("the newest version answers"), "{}", gone.stderr);
    let now = place.embedded(&["get", "s", "--entity", "k=a", "--mode", "event"]);
    assert_eq!(now.code, Some(2), "{}", now.stderr);
}

#[test]
fn a_renamed_feature_keeps_its_stored_column() {
    let place = live();
    change(&place, "name: x", "name: z, was: x", &["--yes"]).text();
    let feature = place.json("show view:v")["features"][0].clone();
    assert_eq!(
        feature,
        json!({"name": "z", "type": "int64", "column": "x", "description": null, "aggregate": null})
    );
}

#[test]
fn the_whole_history_is_exported_with_its_times() {
    let place = live();
    place.embedded_with(&["push", "v"], &row(2)).text();
    place.embedded_with(&["push", "v"], &row(2)).text();
    for name in ["all.ndjson", "all.csv", "all.parquet"] {
        let exported = place.json(&format!("export v --output {name}"));
        assert_eq!((&exported["rows"], &exported["file"]), (&json!(3), &json!(name)));
    }
    let rows = place.read("all.ndjson");
    let rows: Vec<Value> = rows.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let xs: Vec<&Value> = rows.iter().map(|row| &row["x"]).collect();
    assert_eq!(xs, [1, 2, 2]);
    assert_eq!(
        (&rows[0]["ts"], &rows[0]["__deleted"]),
        (&json!("2024-01-01T00:00:00.000000Z"), &json!(false))
    );
    assert!(rows[1]["__commit_time"].as_str() < rows[2]["__commit_time"].as_str(), "{rows:?}");
    assert!(place.read("all.csv").starts_with("k,ts,known_at,x,__deleted,__commit_time\n"));
    let exists = place.embedded(&["export", "v", "--output", "all.csv"]);
    assert!(exists.code == Some(1) && exists.stderr.contains("--force"), "{}", exists.stderr);
    let nothing = place.embedded(&["export", "w", "--output", "w.csv"]);
    assert!(nothing.code == Some(1) && !place.path().join("w.csv").exists(), "{}", nothing.stderr);
}

#[test]
fn what_is_in_use_is_not_removed_and_what_is_removed_is_not_damaged() {
    let place = live();
    place.write("labels.csv", "k,event_timestamp\na,2024-01-02T00:00:00Z\n");
    place.json("dataset create d --spine labels.csv --service s");
    place.json("model register m --dataset d");
    place.json("model promote m@v1 production");
    for (node, user) in [
        ("view:v", "service:s@v1"),
        ("service:s", "dataset:d@v1"),
        ("dataset:d@v1", "model:m@v1"),
        ("model:m", "the alias `production`"),
        ("project:p", "it is not empty; first remove, in this order: the alias `production`"),
        ("project:p", "removes it), model:m, dataset:d, service:s, view:v"),
        ("view:v", "it is used by service:s@v1; first remove, in this order: the alias `production`"),
        ("view:v", "removes it), model:m@v1, dataset:d@v1, service:s@v1"),
        ("dataset:d", "it is used by model:m@v1; first remove, in this order: the alias `production`"),
    ] {
        let refused = place.embedded(&["remove", node, "--yes"]);
        assert!(refused.code == Some(1) && refused.stderr.contains(user), "{node}: {}", refused.stderr);
    }
    let removed = place.json("model remove-alias m production --reason retired");
    assert_eq!(removed["removed"], json!(["model:p/m@production"]));
    let promotions = place.json("show model:m")["promotions"].clone();
    assert_eq!((&promotions[0]["to"], &promotions[1]["to"]), (&json!("model:p/m@v1"), &Value::Null));
    let gone = place.embedded(&["show", "model:m@production"]);
    assert!(gone.code == Some(1) && gone.stderr.contains("has no alias"), "{}", gone.stderr);
    place.json("model register m --dataset d");
    let removed = place.json("remove model:m@v2 --reason tidying --yes");
    assert_eq!(removed["removed"].as_array().map(Vec::len), Some(1));
    place.json("dataset create e --spine labels.csv --service s");
    place.json("remove dataset:e --yes");
    assert_eq!(place.json("dataset list")["datasets"].as_array().map(Vec::len), Some(1));
    place.json("remove model:m@v1 --yes");
    assert_eq!(place.json("model list")["models"], json!([]));
    let gone = place.embedded(&["dataset", "verify", "e"]);
    assert!(gone.code == Some(1) && gone.stderr.contains("was removed"), "{}", gone.stderr);
    for node in ["", " dataset:e@v1"] {
        let report = place.json(&format!("verify{node}"));
        assert_eq!(report["verified"], true, "{report}");
        assert!(report.to_string().contains("removed, records checked"), "{report}");
    }
    assert_eq!(place.json("dataset create e --spine labels.csv --service s")["version"], 2);
}

#[test]
fn an_entity_that_no_view_uses_is_removed_and_its_name_is_free() {
    let place = live();
    let wrong = DEFINITIONS.replace("entities: [", "entities: [{name: w, keys: [{name: k, type: int64}]}, ");
    place.write("wrong.yaml", &wrong);
    place.json("apply wrong.yaml");
    place.write("right.yaml", &wrong.replace("type: int64}]}, ", "type: string}]}, "));
    for (line, expected) in [
        ("apply right.yaml", "`lineate remove entity:w` frees its name"),
        ("remove entity:u --yes", "it is used by view:v@v1"),
        ("remove entity:x --yes", "entity `p/x` does not exist"),
        ("remove entity:w@v1 --yes", "entities have no versions; write entity:w"),
    ] {
        let refused = place.embedded(&line.split(' ').collect::<Vec<_>>());
        assert!(refused.code == Some(1) && refused.stderr.contains(expected), "{line}: {}", refused.stderr);
    }
    assert_eq!(place.json("remove entity:w --plan")["removed"], json!(["entity:p/w"]));
    let removed = place.json("remove entity:w --reason mistyped --yes");
    assert_eq!(removed["removed"], json!(["entity:p/w"]));
    let record = place.json(&format!("show {}", removed["record"].as_str().expect("an id")));
    assert!(record.to_string().contains("entity:p/w mistyped"), "{record}");
    assert_eq!(place.embedded(&["show", "entity:w"]).code, Some(1));
    place.json("apply right.yaml");
    assert_eq!(place.json("show entity:w")["keys"][0]["type"], "string");
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn rows_that_a_view_no_longer_keeps_are_removed_and_verify_says_so() {
    let place = Place::new();
    place.prepare();
    place.json("dataset create d --spine labels.csv --service delay_model");
    let later = "{\"origin\":\"JFK\",\"event_timestamp\":\"2200-01-01T00:00:00Z\",\"created_timestamp\":null,\"temp\":1,\"note\":\"\"}\n";
    place.embedded_with(&["push", "weather"], later).text();
    let kept = place.read("weather.yaml").replace("    ttl: 3h\n", "    ttl: 3h\n    retention: 400d\n");
    place.write("kept.yaml", &kept);

    let serving = serve(place.path());
    let run = |line: &str| {
        let arguments: Vec<&str> = line.split(' ').chain(["--addr", &serving.address]).collect();
        run_in(place.path(), &arguments, "")
    };
    let refused = run("apply kept.yaml");
    assert!(refused.stdout.contains("4 of 5 rows of weather are older than 400d"), "{}", refused.stdout);
    assert!(refused.stderr.contains("4 of 5 rows of weather would be removed"), "{}", refused.stderr);
    let applied = run("apply kept.yaml --yes --format json").json();
    assert_eq!(applied["old_rows"], json!([{"view": "weather", "kept_for": "400d", "rows": 4, "all": 5}]));
    eventually!(
        run("export weather --output rows.ndjson --force --format json").json()["rows"] == 1,
        "the rows are still there"
    );

    // Whatever lacks these rows says so.
    let past =
        run("get delay_model --entity origin=JFK,dest=LGA --at 2013-06-01T12:00:00Z --format json").json();
    let made = run("dataset create e --spine labels.csv --service delay_model --format json").json();
    for notice in [&past["notices"][0], &made["notices"][0]] {
        assert_eq!(notice["kind"], "removed", "{notice}");
    }
    assert!(run("show view:weather").text().contains("rows from before"));
    let recent = run("get delay_model --entity origin=JFK,dest=LGA --format json").json();
    assert_eq!(recent["notices"], json!([]));

    let (kind, message) = run("dataset verify d --format json").error();
    assert_eq!(kind, "not_found");
    assert!(message.contains("were removed by the retention of view weather@v1"), "{message}");
    assert_eq!(run("verify --format json").json()["verified"], true);
    let report = run("verify dataset:d --format json").json();
    assert_eq!(report["verified"], true, "{report}");
    assert!(report.to_string().contains("rows of their views were removed"), "{report}");
}

#[test]
fn a_large_history_is_exported_to_its_end() {
    let place = live();
    const ROWS: u64 = 150_000;
    let lines =
        (0..ROWS).map(|row| format!("k{},2024-02-01T00:00:{:02}Z,{row}\n", row % 30_000, row / 30_000));
    place.write("many.csv", &["k,ts,x\n".to_owned()].into_iter().chain(lines).collect::<String>());
    assert_eq!(place.json("ingest v many.csv")["rows"], ROWS);
    assert_eq!(place.json("export v --output many.parquet")["rows"], ROWS + 1);
}

#[test]
fn a_file_of_a_removed_view_is_not_found_and_the_hint_says_why() {
    let place = live();
    place.write("rows.csv", "k,ts,x\na,2024-01-02T00:00:00Z,2\n");
    place.json("ingest v rows.csv");
    place.json("remove service:s --yes");
    place.json("remove view:v --yes");
    let refused = place.embedded(&["trace", "--file", "rows.csv"]);
    assert!(refused.stderr.contains("its view or training set was removed"), "{}", refused.stderr);
}

#[test]
fn a_diff_says_what_changed_in_the_definition_of_a_view() {
    let place = live();
    change(&place, "9999d", "90d", &["--yes"]).text();
    change(&place, "9999d", "5d", &["--yes"]).text();
    for (left, right, expected) in [
        ("view:v@v2", "view:v@v3", "~ view:p/v@v2 → view:p/v@v3\n  ttl  90d → 5d\n"),
        ("view:v@v3", "view:v@v1", "~ view:p/v@v3 → view:p/v@v1\n  ttl  5d → 9999d\n"),
        ("service:s@v2", "service:s@v3", "~ view:p/v@v2 → view:p/v@v3\n  ttl  90d → 5d\n"),
    ] {
        let compared = place.embedded(&["diff", left, right]).text();
        assert!(compared.contains(expected) && !compared.contains("= view"), "{compared}");
    }
}

#[test]
fn a_plan_explains_a_ttl_of_minutes_or_of_zero() {
    let place = live();
    for (ttl, expected) in [("1m", "ttl 1m: `m` is minutes"), ("0s", "only at its exact event time")] {
        let plan = change(&place, "9999d", ttl, &["--plan"]).text();
        assert!(plan.contains(expected), "{plan}");
    }
}
