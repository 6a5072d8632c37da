//! Twelve questions of an auditor, each answered by one command.

use std::fs;

use serde_json::{Value, json};

use crate::program::{Place, command, run_command, run_in};

/// A store with two versions of a model, of which the first one was approved, and with an erasure.
struct Audited {
    place: Place,
    /// When the first version was promoted, and the head of the ledger then.
    then: String,
    head: String,
}

fn text<'a>(value: &'a Value, what: &str) -> &'a str {
    value.as_str().unwrap_or_else(|| panic!("{what}: {value}"))
}

fn audited() -> Audited {
    let place = Place::new();
    place.prepare();
    let now = place.json("show load:l1")["commit_time"].clone();
    let now = text(&now, "a time");
    let header = "origin,event_timestamp,created_timestamp,temp,note";
    place.write(
        "recent.csv",
        &format!("{header}\nJFK,{now},{now},30.5,recent\nLGA,{now},{now},12.5,recent\n"),
    );
    place.json("ingest weather recent.csv");
    place.json("dataset create d --spine labels.csv --service delay_model");
    place.json(
        "run start train --input training=dataset:d --code zq-abc --environment image:3 --param seed=7",
    );
    place.json("model register m --run train --metric auc=0.7");
    place.json("approve model:m --note reviewed");
    place.json("model promote m@v1 production");
    let then = place.json("show model:m")["promotions"][0]["commit_time"].clone();
    let head = place.json("verify model:m")["head"].clone();

    let labels = place.read("labels.csv").replace("3,JFK,JFK,2013-06-01T15:00:00Z,\n", "");
    place.write(
        "more.csv",
        &format!("{labels}5,LGA,LGA,2013-06-03T00:00:00Z,true\n6,LGA,JFK,2013-06-03T00:00:00Z,\n"),
    );
    place.json("dataset create d --spine more.csv --service delay_model");
    place.json("model register m --dataset d --code zq-def --param seed=8");
    place.json("model promote m@v2 production");
    place.json("erase model:m@v2 --what code --order case-7 --yes");
    Audited { then: text(&then, "a time").to_owned(), head: text(&head, "a head").to_owned(), place }
}

fn titles(walk: &Value) -> Vec<&str> {
    let nodes = walk["nodes"].as_array().expect("nodes").iter();
    nodes.map(|node| node["title"].as_str().expect("a title")).collect()
}

/// The related records of a kind.
fn related<'a>(shown: &'a Value, kind: &str) -> Vec<&'a Value> {
    let related = shown["related"].as_array().expect("related").iter();
    related.filter(|record| record["kind"] == kind).collect()
}

#[test]
fn what_a_model_was_made_with_and_by_whom() {
    let Audited { place, then, .. } = audited();
    let shown = place.json("show model:m@v1");

    // 1. Which rows, columns and snapshot trained it?
    let sets = related(&shown, "dataset");
    assert_eq!((sets.len(), &sets[0]["title"]), (1, &json!("dataset:flights/d@v1")));
    let fields = &sets[0]["fields"];
    let columns = fields["columns"].as_array().expect("columns").iter().map(|column| &column["name"]);
    assert!(columns.clone().any(|name| name == "weather__temp"), "{fields}");
    assert_eq!(fields["rows"], 4);
    assert!(text(&fields["snapshot"], "a snapshot") < then.as_str());
    assert_eq!(fields["hashes"]["text"].as_array().map(Vec::len), Some(columns.count() + 2), "{fields}");

    // 2. Which code, parameters, environment and seed?
    let run = related(&shown, "run")[0]["fields"].clone();
    let told =
        [&run["code"], &run["environment"], &run["parameters"]["seed"]].map(|told| told["text"].clone());
    assert_eq!(told, ["zq-abc", "image:3", "7"]);

    // 3. Who trained and approved it, and when?
    let approval = related(&shown, "assertion")[0];
    assert_eq!(
        (&approval["fields"]["predicate"], &approval["fields"]["value"]["text"]),
        (&json!("approval"), &json!("reviewed"))
    );
    assert!(text(&approval["commit_time"], "a time") < then.as_str());
    let person = text(&approval["fields"]["principal"]["text"], "a name");
    assert_eq!(run["principal"]["text"], person);

    // 4. Which models ever used this file, or the work of this person?
    let of_file = place.json("trace --file labels.csv");
    let models = |walk: &Value| titles(walk).into_iter().filter(|title| title.starts_with("model:")).count();
    assert!(models(&of_file) == 1 && titles(&of_file).contains(&"model:flights/m@v1"), "{of_file}");
    assert_eq!(models(&place.json(&format!("trace agent:{person}"))), 2);
    let nobody = place.embedded(&["trace", "agent:nobody", "--format", "json"]).error();
    assert_eq!(nobody.0, "not_found", "{nobody:?}");

    // 5. What did the graph look like on a given day?
    let past = place.json(&format!("trace dataset:d --down --at {then}"));
    assert_eq!(titles(&past)[0], "dataset:flights/d@v1");
    assert!(!past.to_string().contains("m@v2"), "{past}");
}

#[test]
fn what_the_ledger_proves() {
    let Audited { place, head, .. } = audited();
    assert_eq!(run_in(place.path(), &["ledger", "new-key", "key.pem"], "").code, Some(0));
    let signing = |line: &str| {
        let line: Vec<&str> =
            ["--data-dir", "store", "--format", "json"].into_iter().chain(line.split(' ')).collect();
        run_command(command(place.path(), &line).env("LINEATE_SIGNING_KEY", "key.pem"), "").json()
    };

    // 6. Was this record there, and is it unchanged?
    let proof = signing("ledger prove model:m@v1");
    let proof = text(&proof["proof"], "a proof");
    assert!(proof.contains("\n\nlineate.dev/log/") && proof.contains("\n— lineate.dev/log/"), "{proof}");

    // 7. Was anything removed between two heads?
    let size = head.split_once(':').expect("a head").0;
    assert_eq!(signing(&format!("ledger prove --since {size}"))["old"], head.as_str());
    assert_eq!(place.json(&format!("verify model:m --head {head}"))["verified"], true);

    // 8. Can the training set be made again, with the same hashes?
    assert_eq!(place.json("dataset verify d@v1")["verified"], true);

    // 11. What was erased, when and on whose order, and is everything else intact?
    let report = place.json("verify");
    let erasure = &report["erasures"][0];
    assert_eq!(
        (&report["verified"], &erasure["order"], &erasure["texts"]),
        (&json!(true), &json!("case-7"), &json!(1))
    );
    assert!(erasure["title"] == "model:flights/m@v2" && erasure["principal"].is_string(), "{erasure}");
    let shown = place.json("show model:m@v2");
    assert_eq!(related(&shown, "erasure")[0]["fields"]["order"]["text"], "case-7", "{shown}");

    // 12. Is there one file that can be checked without trusting any of this?
    signing("evidence model:m@v1 --output m.zip");
    assert!(fs::read(place.path().join("m.zip")).expect("is there").starts_with(b"PK"));
}

#[test]
fn what_differs_and_what_was_served() {
    let Audited { place, then, .. } = audited();

    // 9. What differs between two versions, down to the labels?
    let compared = place.json("diff model:m@v1 model:m@v2");
    let changed = compared["changed"].as_array().expect("changed").iter();
    let differences: Vec<&Value> =
        changed.flat_map(|pair| pair["differences"].as_array().expect("differences")).collect();
    let differs = |what: &str, of: &str| {
        let found = differences
            .iter()
            .find(|found| found["what"] == what && found["of"].as_str().unwrap_or_default() == of);
        found.map(|found| (found["left"].clone(), found["right"].clone()))
    };
    assert_eq!(differs("parameter", "seed"), Some((json!("7"), json!("8"))));
    assert_eq!(differs("labels", "that the other lacks"), Some((json!("1"), json!("2"))));

    // 10. Which model and which values were behind a prediction?
    let entity = "--entity origin=JFK,dest=LGA";
    let served = place.json(&format!("get model:m@production {entity} --at {then}"));
    assert_eq!(
        (&served["model"], &served["service"]),
        (&json!("model:flights/m@v1"), &json!("delay_model@v1"))
    );
    assert_eq!(served["entities"][0]["features"]["weather__temp"]["value"], 30.5);
    assert_eq!(place.json(&format!("get model:m@production {entity}"))["model"], "model:flights/m@v2");
    let before = "2020-01-01T00:00:00Z";
    let early =
        ["get", "model:m@production", "--entity", "origin=JFK,dest=LGA", "--at", before, "--format", "json"];
    let (_, refused) = place.embedded(&early).error();
    assert!(refused.contains("was not a version at 2020-01-01"), "{refused}");
    assert!(refused.contains("it is one since") && refused.contains("`model:m` is the newest"), "{refused}");
}
