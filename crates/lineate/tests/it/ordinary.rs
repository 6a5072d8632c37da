//! Ordinary data goes in as it is, and what was done to it is told: the same by an embedded store and by a server.

use serde_json::{Value, json};

use crate::program::{Place, run_in, serve};

/// A file with every kind of notice, but for an empty one.
const ROWS: &str = "\
;Origin;event_timestamp;created_timestamp;temp;note;wind
0;JFK;1370088000;;20;calm;3
1;LGA;1370091600;;21;;4
";

fn notices(document: &Value) -> Vec<(String, String)> {
    let text = |notice: &Value, field: &str| notice[field].as_str().unwrap_or_default().to_owned();
    let notices = document["notices"].as_array().cloned().unwrap_or_default();
    notices.iter().map(|notice| (text(notice, "kind"), text(notice, "column"))).collect()
}

#[test]
fn a_load_tells_what_was_left_out_renamed_and_converted() {
    let place = Place::new();
    place.json("apply weather.yaml");
    place.write("rows.csv", ROWS);
    place.write("empty.csv", "");
    let expected = [
        ("ignored", ""),
        ("renamed", "Origin"),
        ("converted", "event_timestamp"),
        ("ignored", "wind"),
        ("empty", "created_timestamp"),
        ("empty", ""),
    ];
    let expected: Vec<(String, String)> =
        expected.into_iter().map(|(kind, column)| (kind.to_owned(), column.to_owned())).collect();
    let embedded = place.json("ingest weather rows.csv empty.csv");
    assert_eq!(embedded["rows"], 2);
    assert_eq!(notices(&embedded), expected, "{embedded}");
    let text = place.embedded(&["ingest", "weather", "rows.csv", "--again"]).text();
    assert!(text.contains("! wind: not in view `weather@v1`, and left out"), "{text}");

    let server = serve(place.path());
    let remote = |arguments: &[&str], input: &str| {
        run_in(place.path(), &[&["--addr", &server.address, "--format", "json"], arguments].concat(), input)
    };
    let served = remote(&["ingest", "weather", "rows.csv", "empty.csv", "--again"], "").json();
    assert_eq!(served["notices"], embedded["notices"]);
    let strict =
        remote(&["ingest", "weather", "rows.csv", "--again", "--strict", "--column", "origin=Origin"], "");
    assert!(strict.error().1.contains("column `` is not in view `weather@v1`"), "{}", strict.stderr);

    let row = json!({"origin": "JFK", "event_timestamp": 1_370_095_200, "created_timestamp": null, "Temp": 22, "note": null, "wind": 1});
    let pushed = remote(&["push", "weather"], &format!("{row}\n{row}\n")).json();
    let of_push: Vec<&str> = pushed["notices"]
        .as_array()
        .expect("notices")
        .iter()
        .filter_map(|notice| notice["kind"].as_str())
        .collect();
    assert_eq!(of_push, ["renamed", "converted", "ignored"], "{pushed}");
}

#[test]
fn epoch_seconds_and_milliseconds_are_stored_as_their_times() {
    let place = Place::new();
    place.json("apply weather.yaml");
    let header = "origin,event_timestamp,created_timestamp,temp,note";
    place.write("rows.csv", &format!("{header}\nJFK,1370088000,1370088900250,1,\n"));
    let loaded = place.embedded(&["ingest", "weather", "rows.csv"]).text();
    assert!(loaded.contains("event_timestamp: seconds since 1970"), "{loaded}");
    assert!(loaded.contains("created_timestamp: milliseconds since 1970"), "{loaded}");
    let row = r#"{"origin":"LGA","event_timestamp":1370088000250,"created_timestamp":1370088900,"temp":2,"note":null}"#;
    place.embedded_with(&["push", "weather"], &format!("{row}\n")).text();

    place.json("export weather --output stored.csv");
    let stored = place.read("stored.csv");
    assert!(stored.contains("JFK,2013-06-01T12:00:00.000000Z,2013-06-01T12:15:00.250000Z,"), "{stored}");
    assert!(stored.contains("LGA,2013-06-01T12:00:00.250000Z,2013-06-01T12:15:00.000000Z,"), "{stored}");

    place.write("mixed.csv", &format!("{header}\nJFK,1370088000,,1,\nLGA,1370088000000,,1,\n"));
    let (_, why) = place.embedded(&["ingest", "weather", "mixed.csv", "--format", "json"]).error();
    assert!(why.contains("line 3") && why.contains("earlier times of the column in seconds"), "{why}");
}

#[test]
fn a_load_of_nothing_is_no_error() {
    let place = Place::new();
    place.json("apply weather.yaml");
    place.write("empty.csv", "origin,event_timestamp,created_timestamp,temp,note\n");
    let loaded = place.json("ingest weather empty.csv");
    assert_eq!(loaded["rows"], 0);
    assert_eq!(notices(&loaded), [("empty".to_owned(), String::new())]);
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn a_training_set_tells_how_its_labels_were_read() {
    let place = Place::new();
    place.prepare();
    // As `df.to_csv("labels.csv")` writes it, with the index of the data frame.
    place.write("labels.csv", ",Origin,dest,event_timestamp,Late\n7,JFK,LGA,1370088000,1\n");
    let made = place.json("dataset create delays --spine labels.csv --service delay_model");
    let expected = [("ignored", ""), ("renamed", "Origin"), ("converted", "event_timestamp")];
    assert_eq!(notices(&made), expected.map(|(kind, column)| (kind.to_owned(), column.to_owned())));
    let columns: Vec<&Value> = made["columns"].as_array().expect("columns").iter().collect();
    let names: Vec<&str> = columns.iter().take(4).filter_map(|column| column["name"].as_str()).collect();
    assert_eq!(names, ["origin", "dest", "event_timestamp", "Late"], "{made}");
    assert_eq!(place.json("dataset verify delays")["verified"], true);
}

#[test]
fn rows_that_replace_each_other_in_a_load_are_counted() {
    let place = Place::new();
    place.json("apply weather.yaml");
    let header = "origin,event_timestamp,created_timestamp,temp,note";
    let times = "2013-06-01T10:00:00Z,2013-06-01T10:15:00Z";
    place.write("one.csv", &format!("{header}\nJFK,{times},1,\nLGA,{times},2,\nJFK,{times},3,\n"));
    // Corrections have another created time.
    place.write("two.csv", &format!("{header}\nLGA,{times},4,\nLGA,2013-06-01T10:00:00Z,,5,\n"));
    let loaded = place.json("ingest weather one.csv two.csv");
    let expected = [("empty", "created_timestamp"), ("replaced", "")];
    assert_eq!(notices(&loaded), expected.map(|(kind, column)| (kind.to_owned(), column.to_owned())));
    assert_eq!((&loaded["rows"], &loaded["notices"][0]["rows"]), (&json!(5), &json!(1)));
    let message = &loaded["notices"][1]["message"];
    assert_eq!(message, "2 rows have the same key and times as a later row of this load, which wins");
}

#[test]
fn lookups_and_labels_can_name_a_key_as_the_data_does() {
    let place = Place::new();
    let definitions = "\
project: p
entities:
  - {name: shop, keys: [{name: shop_id, type: int64}]}
  - {name: item, keys: [{name: item_id, type: int64}]}
views:
  - {name: sales, entity: shop, event_time: ts, from: {shop_id: The ID}, features: [{name: x, type: int64}]}
  - {name: prices, entity: item, event_time: ts, from: {item_id: The ID}, features: [{name: y, type: int64}]}
services:
  - {name: one, features: [sales.x]}
  - {name: two, features: [sales.x, prices.y]}
  - {name: near, features: [sales.x, {view: sales, as: other, features: [x], keys: {shop_id: other_id}}]}
";
    place.write("p.yaml", definitions);
    place.write("sales.csv", "The ID,ts,x\n7,2024-01-01T00:00:00Z,5\n");
    place.json("apply p.yaml");
    place.json("ingest sales sales.csv");
    let get = |service: &str, entity: &str| {
        place.embedded(&["get", service, "--entity", entity, "--format", "json"])
    };
    for (service, entity) in [("one", "The ID=7"), ("one", "shop_id=7"), ("near", "The ID=7,other_id=8")] {
        let answer = get(service, entity).json();
        assert_eq!(answer["entities"][0]["features"]["sales__x"]["value"], 5, "{entity}");
    }
    for (service, entity) in [("one", "The ID=7,shop_id=8"), ("two", "The ID=7,item_id=8")] {
        let (_, why) = get(service, entity).error();
        assert!(why.contains("`The ID` is not a key of this service"), "{why}");
    }
    let made = place.json("dataset create d --spine sales.csv --service one --time ts --output d.csv");
    assert!(made["notices"].to_string().contains("taken as `shop_id`"), "{made}");
    let rows = place.read("d.csv");
    assert!(rows.starts_with("shop_id,ts,x,sales__x\n7,") && rows.ends_with(",5,5\n"), "{rows}");
}

#[test]
fn a_name_from_the_data_is_no_key_if_another_column_may_be_meant() {
    let place = Place::new();
    let definitions = "\
project: p
entities:
  - {name: shop, keys: [{name: shop_id, type: int64}]}
views:
  - {name: sales, entity: shop, event_time: ts, from: {shop_id: id}, features: [{name: x, type: int64}]}
  - {name: rents, entity: shop, event_time: ts, from: {shop_id: store}, features: [{name: y, type: int64}]}
services:
  - {name: both, features: [sales.x, rents.y]}
";
    place.write("p.yaml", definitions);
    place.write("sales.csv", "id,ts,x\n7,2024-01-01T00:00:00Z,5\n");
    place.json("apply p.yaml");
    place.json("ingest sales sales.csv");
    let (_, why) = place.embedded(&["get", "both", "--entity", "id=1,store=7", "--format", "json"]).error();
    assert!(why.contains("is not a key of this service"), "{why}");

    place.write("two.csv", "id,store,ts\n1,7,2024-01-02T00:00:00Z\n");
    let create = ["dataset", "create", "d", "--spine", "two.csv", "--service", "both", "--time", "ts"];
    let (_, why) = place.embedded(&[&create[..], &["--format", "json"]].concat()).error();
    assert!(why.contains("shop_id"), "{why}");

    place.write("similar.csv", "id,ShopID,ts\n1,7,2024-01-02T00:00:00Z\n");
    let made = place.json("dataset create d --spine similar.csv --service both --time ts --output d.csv");
    let rows = place.read("d.csv");
    assert!(rows.starts_with("id,shop_id,ts,") && rows.contains(",5,"), "{rows} {made}");
}
