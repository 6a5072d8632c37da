//! `lineate recall`: what late rows would change.

use serde_json::json;

use crate::program::Place;

#[test]
fn a_late_correction_names_the_training_set_column_and_model() {
    let place = Place::new();
    place.prepare();
    place.json("dataset create d --spine labels.csv --service delay_model");
    place.json("model register m --dataset d");
    place.write(
        "late.csv",
        "origin,event_timestamp,created_timestamp,temp,note\nJFK,2013-06-01T11:10:00Z,2013-06-01T11:20:00Z,40.5,late\n",
    );
    place.json("ingest weather late.csv");
    let changed = json!([{
        "dataset": "dataset:flights/d@v1",
        "rows": 4,
        // The second label is earlier, and for the third one the row is too old.
        "changed": 1,
        "columns": [{"name": "weather__temp", "changed": 1}],
        "models": ["model:flights/m@v1"],
    }]);
    for node in ["load:l2", "view:weather"] {
        let recalled = place.json(&format!("recall {node}"));
        assert_eq!((&recalled["view"], &recalled["rows"]), (&json!("flights/weather"), &json!(1)));
        assert_eq!((&recalled["compared"], &recalled["datasets"]), (&json!(1), &changed), "{node}");
    }
    let earlier = place.json("recall load:l1");
    assert_eq!((&earlier["compared"], &earlier["datasets"]), (&json!(0), &json!([])));
    let refused = place.embedded(&["recall", "dataset:d", "--format", "json"]).error();
    assert_eq!(refused.0, "invalid", "{refused:?}");
}

#[test]
fn ingest_names_the_load_and_recall_says_if_there_is_nothing_to_compare() {
    let place = Place::new();
    place.json("apply weather.yaml");
    let loaded = place.embedded(&["ingest", "weather", "history.csv"]).text();
    assert!(loaded.contains("load:l1\n"), "{loaded}");
    let recalled = place.embedded(&["recall", "load:l1"]).text();
    assert!(recalled.contains("no training set that reads flights/weather is older"), "{recalled}");
}

#[test]
fn a_load_that_repeats_a_correction_still_names_the_training_set() {
    let place = Place::new();
    place.prepare();
    place.json("dataset create d --spine labels.csv --service delay_model");
    for (load, minute) in [("load:l2", 10), ("load:l3", 11)] {
        let row = format!("JFK,2013-06-01T11:{minute}:00Z,2013-06-01T11:20:00Z,40.5,late");
        place.write("late.csv", &format!("origin,event_timestamp,created_timestamp,temp,note\n{row}\n"));
        place.json("ingest weather late.csv");
        let changed = &place.json(&format!("recall {load}"))["datasets"][0];
        assert_eq!(
            (&changed["dataset"], &changed["changed"]),
            (&json!("dataset:flights/d@v1"), &json!(1)),
            "{load}"
        );
    }
}
