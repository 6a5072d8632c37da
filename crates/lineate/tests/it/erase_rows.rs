//! Erasing the rows of a person: gone from every file, recorded, and not brought back by a load or a backup.

use serde_json::{Value, json};

use crate::{
    erase::{KILLS, Kill, is_kept, kill_during},
    program::{Place, run_in, serve},
};

/// In this order in the rows: the key, and a value that no other row has.
const PERSON: [&str; 2] = ["zq-heliotrope-17", "jxw-umbrella-4"];
const NOTHING: [&str; 0] = [];
const DEFINITIONS: &str = "\
project: p
entities: [{name: person, keys: [{name: id, type: string}]}]
views: [{name: v, entity: person, event_time: event_timestamp, features: [{name: note, type: string}]}]
services: [{name: s, features: [\"v.*\"]}]
";
const ERASE: &str = "erase --entity person=zq-heliotrope-17 --order request-4711";

fn row(id: &str, time: &str, note: &str) -> String {
    format!("{{\"id\":\"{id}\",\"event_timestamp\":\"{time}\",\"note\":\"{note}\"}}\n")
}

/// A store that has rows of a person in a segment, in the log, and in a training set with a model.
fn stored() -> Place {
    let (place, [id, note]) = (Place::new(), PERSON);
    place.write("v.yaml", DEFINITIONS);
    let other = row("other", "2024-01-01T00:00:00Z", "fine");
    place.write("rows.ndjson", &(row(id, "2024-01-01T00:00:00Z", note) + &other));
    place.write(
        "labels.csv",
        &format!("event_timestamp,id,late\n2024-01-02T00:00:00Z,{id},1\n2024-01-02T00:00:00Z,other,0\n"),
    );
    place.json("apply v.yaml");
    place.json("ingest v rows.ndjson");
    place.json("dataset create d --spine labels.csv --service s");
    place.json("model register m --dataset d");
    push(&place, &row(id, "2024-01-03T00:00:00Z", note));
    place
}

fn push(place: &Place, rows: &str) -> Value {
    place.embedded_with(&["push", "v", "--format", "json"], rows).json()
}

/// Makes a training set of the rows that meet a condition.
fn from_query(place: &Place, name: &str, condition: &str) {
    let query = format!("SELECT id, event_timestamp FROM v__history WHERE {condition}");
    place.embedded(&["dataset", "create", name, "--service", "s", "--spine-sql", &query]).text();
}

/// Which of the person's values are in files below a directory.
fn kept(place: &Place, directory: &str) -> Vec<&'static str> {
    let directory = place.path().join(directory);
    PERSON.into_iter().filter(|text| is_kept(&directory, text)).collect()
}

/// All rows of the view.
fn exported(place: &Place, store: &str) -> String {
    let export = ["--data-dir", store, "export", "v", "--output", "exported.ndjson", "--force"];
    run_in(place.path(), &export, "").text();
    place.read("exported.ndjson")
}

#[test]
fn an_erased_person_is_in_no_file_and_every_proof_holds() {
    let place = stored();
    assert_eq!(kept(&place, "store/blobs"), PERSON);
    let models = json!(["model:p/m@v1"]);
    let planned = place.json(&format!("{ERASE} --plan"));
    assert_eq!(
        (&planned["erased"], &planned["rows"], &planned["models"]),
        (&json!(false), &json!(2), &models)
    );
    assert_eq!(kept(&place, "store/blobs"), PERSON, "a plan erases nothing");

    let erased = place.json(&format!("{ERASE} --yes"));
    assert_eq!((&erased["erased"], &erased["left"]), (&json!(true), &json!([])));
    for field in ["rows", "views", "datasets", "models"] {
        assert_eq!(erased[field], planned[field], "{field}");
    }
    assert_eq!(erased["views"], json!([{"name": "p/v@v1", "rows": 2}]));
    assert_eq!(erased["datasets"], json!([{"name": "p/d@v1", "rows": 1}]));
    assert_eq!(kept(&place, "store"), NOTHING);

    let report = place.json("verify");
    assert_eq!(report["verified"], true);
    let erasures = report["erasures"].as_array().expect("a load, a sealed run and a training set");
    let told = erasures.iter().map(|erasure| (&erasure["rows"], &erasure["order"]));
    assert_eq!(told.collect::<Vec<_>>(), [(&json!(1), &json!("request-4711")); 3]);
    assert_eq!(place.json("dataset verify d")["verified"], true);
    let checked = place.json("verify model:m");
    assert!(checked["verified"] == true && checked["checks"].to_string().contains("since the last erasure"));
    let pulled = place.embedded(&["dataset", "pull", "d"]).text();
    assert!(pulled.lines().count() == 1 && pulled.contains("fine"), "{pulled}");
    assert!(exported(&place, "store").contains("fine"), "other rows stay");

    // The same rows stay away, and later ones of the same person are welcome.
    let loaded = place.json("ingest v rows.ndjson --again");
    assert_eq!((&loaded["rows"], &loaded["notices"][0]["kind"]), (&json!(1), &json!("removed")));
    assert_eq!(push(&place, &row(PERSON[0], "2024-01-03T00:00:00Z", PERSON[1]))["rows"], 0);
    assert_eq!(kept(&place, "store"), NOTHING);
    assert_eq!(push(&place, &row(PERSON[0], "2100-01-01T00:00:00Z", "back"))["rows"], 1);
    let again = place.json(&format!("{ERASE} --plan"));
    assert_eq!(again["rows"], 1, "{again}");
}

#[test]
fn an_erased_person_leaves_a_delta_table_and_its_history() {
    let place = stored();
    let export = "export v --as delta --output table";
    place.json(export);
    assert_eq!(kept(&place, "table"), PERSON);
    place.json(&format!("{ERASE} --yes"));
    assert_eq!(place.json(&format!("{export} --vacuum 0s"))["rows"], 1);
    assert_eq!(kept(&place, "table"), NOTHING);
}

#[test]
fn an_erased_person_leaves_a_table_in_place_before_the_erasure_ends() {
    let place = stored();
    let export = "export v --as delta --in-place";
    assert_eq!(place.json(export)["rows"], 3);
    assert_eq!(kept(&place, "store/delta"), PERSON);

    let serving = serve(place.path());
    let arguments: Vec<&str> =
        ERASE.split(' ').chain(["--yes", "--addr", &serving.address, "--format", "json"]).collect();
    run_in(place.path(), &arguments, "").json();
    assert_eq!(kept(&place, "store/delta"), NOTHING);
    assert!(is_kept(&place.path().join("store/delta"), "fine"), "other rows stay");
}

#[test]
fn an_erasure_without_a_server_also_reaches_a_table_in_place() {
    let place = stored();
    place.json("export v --as delta --in-place");
    place.json(&format!("{ERASE} --yes"));
    assert_eq!(kept(&place, "store"), NOTHING);
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn rows_are_erased_only_if_it_is_clear_whose_and_why() {
    let place = stored();
    let refused = |arguments: &[&str]| {
        let all = [&["erase"][..], arguments, &["--format", "json"]].concat();
        let run = place.embedded(&all);
        (run.code, run.error().1)
    };
    let person = "person=zq-heliotrope-17";
    let (code, message) = refused(&["--entity", person, "--yes"]);
    assert!(code == Some(2) && message.contains("--order"), "{message}");
    let (code, message) = refused(&["--entity", person, "--order", "x"]);
    assert!(code == Some(2) && message.contains("use --yes"), "{message}");
    let (code, message) = refused(&["--entity", "person=a:b", "--order", "x", "--yes"]);
    assert!(code == Some(1) && message.contains("has the keys id, but 2 were given"), "{message}");
    let (code, message) = refused(&["--entity", "nobody=a", "--order", "x", "--yes"]);
    assert!(code == Some(1) && message.contains("nobody"), "{message}");
    assert_eq!(kept(&place, "store/blobs"), PERSON);
}

#[test]
fn an_erasure_is_complete_however_the_server_ends() {
    let mut interrupted = 0;
    for round in 0..KILLS {
        if round >= 6 && interrupted > 0 {
            break;
        }
        let place = stored();
        from_query(&place, "q", &format!("id = '{}'", PERSON[0]));
        // From its first blob, which has the order, to those of the training sets.
        let blobs = round % 6 * 3 + 1;
        let Kill { new_blobs, is_told } =
            kill_during(&place, serve(place.path()), &format!("{ERASE} --yes"), blobs);
        interrupted += usize::from(new_blobs > 1 && !kept(&place, "store/blobs").is_empty());
        // It completes an erasure that has begun. If there was none, or all is done, this adds nothing.
        let erased = place.json(&format!("{ERASE} --yes"));
        assert_eq!(erased["left"], json!([]), "round {round}");
        assert!(!is_told || erased["rows"] == 0, "round {round}: {erased}");
        assert_eq!(kept(&place, "store"), NOTHING, "round {round}");
        assert_eq!(place.json("verify")["verified"], true, "round {round}");
    }
    assert!(interrupted > 0, "no kill landed between the begin of an erasure and its end");
}

#[test]
fn a_query_is_erased_if_it_has_the_key_or_its_training_set_loses_rows() {
    let (place, [id, _]) = (stored(), PERSON);
    let conditions = [
        ("literal", format!("id <> '{id}'")),
        ("loses", "id LIKE 'zq%'".to_owned()),
        ("removed", format!("id IN ('{id}', 'other')")),
        ("similar", "id IN ('other', 'zq-heliotrope-1')".to_owned()),
    ];
    conditions.iter().for_each(|(name, condition)| from_query(&place, name, condition));
    place.json("remove dataset:removed --yes");
    place.json("backup before");
    let queries = json!(["dataset:p/literal@v1", "dataset:p/loses@v1", "dataset:p/removed@v1"]);
    assert_eq!(place.json(&format!("{ERASE} --plan"))["queries"], queries);
    let preview = place.embedded(&["erase", "--entity", &format!("person={id}"), "--plan"]).text();
    assert!(preview.contains("query to erase") && preview.contains("dataset:p/loses@v1"), "{preview}");
    assert_eq!(place.json(&format!("{ERASE} --yes"))["queries"], queries);
    assert_eq!(place.json(&format!("{ERASE} --yes"))["queries"], json!([]), "nothing is erased twice");

    place.json("backup after");
    run_in(place.path(), &["restore", "before", "--data-dir", "restored", "--erasures-from", "store"], "")
        .text();
    for directory in ["store", "after", "restored"] {
        assert_eq!(kept(&place, directory), NOTHING, "{directory}");
        let is_left = |text| is_kept(&place.path().join(directory), text);
        assert_eq!(
            ["'zq%'", "'zq-heliotrope-1'", "labels.csv"].map(is_left),
            [false, true, true],
            "{directory}"
        );
    }
    let report = place.json("verify");
    let erasures = report["erasures"].as_array().expect("a list");
    assert!(report["verified"] == true && erasures.iter().all(|erasure| erasure["order"] == "request-4711"));
    assert_eq!(place.json("dataset verify literal")["verified"], true, "it lost only its query");
}

#[test]
fn an_old_file_of_predictions_does_not_bring_a_person_back() {
    let (place, [id, _]) = (stored(), PERSON);
    let log = "\
project: p
entities: [{name: prediction, keys: [{name: prediction_id, type: string}]}]
views:
  - name: m_predictions
    entity: prediction
    event_time: as_of
    features: [{name: model, type: string}, {name: service, type: string}, {name: id, type: string}]
";
    place.write("log.yaml", log);
    place.json("apply log.yaml");
    let row = |id: &str| format!("{},2024-01-05T00:00:00Z,p/m@v1,s@v1,{id}\n", id.len());
    place.write("log.csv", &format!("prediction_id,as_of,model,service,id\n{}{}", row(id), row("other")));
    place.json("ingest m_predictions log.csv");
    assert_eq!(place.json(&format!("{ERASE} --yes"))["rows"], 3);
    let loaded = place.json("ingest m_predictions log.csv --again");
    assert_eq!((&loaded["rows"], &loaded["notices"][0]["kind"]), (&json!(1), &json!("removed")));
    assert_eq!(kept(&place, "store"), NOTHING);
}

#[test]
fn a_backup_does_not_bring_a_person_back() {
    let place = stored();
    let run = |line: &str| {
        let arguments: Vec<&str> = line.split(' ').chain(["--format", "json"]).collect();
        run_in(place.path(), &arguments, "").json()
    };
    let first = run("--data-dir store backup backups")["backup"].as_str().expect("a name").to_owned();
    place.json(&format!("{ERASE} --yes"));
    let restore = |directory: &str, options: &str| {
        let restored = run(&format!("restore backups --data-dir {directory} {options}"));
        assert_eq!(restored["erased_keys_again"], 1, "{options}");
        assert_eq!(kept(&place, directory), NOTHING, "{options}");
        assert_eq!(run(&format!("--data-dir {directory} verify"))["verified"], true, "{options}");
        assert!(exported(&place, directory).contains("fine"), "{options}");
    };
    restore("a", "--erasures-from store");
    // Later backups in the same directory know of it, too.
    run("--data-dir store backup backups");
    restore("b", &format!("--backup {first} --no-later-erasures"));
    assert_eq!(kept(&place, "backups"), PERSON, "the first backup is as it was");
    run("backup prune backups --keep 1");
    assert_eq!(kept(&place, "backups"), NOTHING);
}
