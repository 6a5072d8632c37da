//! A copy of events through backups, erasures and removals. An embedded store stops with its command, which interrupts the copying.

use serde_json::{Value, json};

use crate::{
    erase::is_kept,
    program::{Place, run_in},
};

const EVENTS: &str = "\
project: bank
entities:
  - {name: card, keys: [{name: card_id, type: string}]}
  - {name: merchant, keys: [{name: merchant_id, type: string}]}
views:
  - {name: payments, entity: card, event_time: at, identity: row, features: [{name: merchant_id, type: string}]}
";
const AGGREGATES: &str = "\
project: bank
views:
  - {name: by_card, entity: card, events: payments, aggregates: [{name: n, count: '*', over: [36500d]}]}
  - {name: by_merchant, entity: merchant, events: payments, aggregates: [{name: n, count: '*', over: [36500d]}]}
";
const SERVICE: &str = "{project: bank, services: [{name: s, features: ['by_card.*', 'by_merchant.*']}]}";
const CARDS: [&str; 3] = ["zq-heliotrope-17", "kept-card", "other-card"];
const MERCHANTS: [&str; 4] = ["jxw-umbrella-4", "kept-merchant", "third", "fourth"];

fn run(place: &Place, store: &str, line: &str) -> Value {
    let arguments: Vec<&str> = line.split(' ').chain(["--data-dir", store, "--format", "json"]).collect();
    run_in(place.path(), &arguments, "").json()
}

/// The events of the first card and merchant, and of the second ones.
fn counts(place: &Place, store: &str) -> [[Value; 2]; 2] {
    let entity =
        |number: usize| format!("--entity card_id={},merchant_id={}", CARDS[number], MERCHANTS[number]);
    let found = run(place, store, &format!("get s {} {}", entity(0), entity(1)));
    let count = |number: usize, name: &str| found["entities"][number]["features"][name]["value"].clone();
    [0, 1].map(|number| ["by_card__n_36500d", "by_merchant__n_36500d"].map(|name| count(number, name)))
}

#[test]
fn a_copy_that_is_being_filled_is_backed_up_and_gets_no_erased_events() {
    let place = Place::new();
    // Each card paid each merchant 1,000 times.
    let rows =
        (0..12_000).map(|row| format!("{},2024-01-01T00:00:00Z,{}\n", CARDS[row % 3], MERCHANTS[row % 4]));
    place.write("payments.csv", &format!("card_id,at,merchant_id\n{}", rows.collect::<String>()));
    for (name, text) in [("events.yaml", EVENTS), ("aggregates.yaml", AGGREGATES), ("service.yaml", SERVICE)]
    {
        place.write(name, text);
    }
    for line in
        ["apply events.yaml", "ingest payments payments.csv", "apply aggregates.yaml", "backup backups"]
    {
        place.json(line);
    }
    let erase =
        |entity: &str, key: &str| place.json(&format!("erase --entity {entity}={key} --order case --yes"));
    assert_eq!(erase("merchant", MERCHANTS[0])["rows"], 3_000);
    place.json("apply service.yaml");
    assert_eq!(counts(&place, "store"), [[3_000, 0], [3_000, 3_000]]);
    assert_eq!(erase("card", CARDS[0])["rows"], 3_000);

    run(&place, "restored", "restore backups --erasures-from store");
    run(&place, "restored", "apply service.yaml");
    for store in ["store", "restored"] {
        assert_eq!(counts(&place, store), [[0, 0], [3_000, 2_000]], "{store}");
        assert_eq!(run(&place, store, "verify")["verified"], true, "{store}");
        let kept = [CARDS[0], MERCHANTS[0], CARDS[1]].map(|key| is_kept(&place.path().join(store), key));
        assert_eq!(kept, [false, false, true], "{store}");
    }

    // The copy goes with its last reader, and a new one is filled again.
    for line in
        ["remove service:s --yes", "remove view:by_merchant --yes", "apply aggregates.yaml service.yaml"]
    {
        place.json(line);
    }
    assert_eq!(counts(&place, "store"), [[0, 0], [3_000, 2_000]]);
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn a_restore_to_before_a_second_key_erases_what_was_erased_by_it() {
    let place = Place::new();
    let rows = (0..12).map(|row| format!("{},2024-01-01T00:00:00Z,{}\n", CARDS[row % 3], MERCHANTS[row % 4]));
    place.write("payments.csv", &format!("card_id,at,merchant_id\n{}", rows.collect::<String>()));
    place.write("labels.csv", &format!("card_id,event_timestamp\n{},2024-02-01T00:00:00Z\n", CARDS[0]));
    let last = "{project: bank, services: [{name: last, features: [payments.merchant_id]}]}";
    for (name, text) in [
        ("events.yaml", EVENTS),
        ("last.yaml", last),
        ("aggregates.yaml", AGGREGATES),
        ("service.yaml", SERVICE),
    ] {
        place.write(name, text);
    }
    // The label is joined to this event, so the training set has the merchant, too.
    place.write(
        "last.csv",
        &format!("card_id,at,merchant_id\n{},2024-01-02T00:00:00Z,{}\n", CARDS[0], MERCHANTS[0]),
    );
    for line in [
        "apply events.yaml last.yaml",
        "ingest payments payments.csv last.csv",
        "dataset create seen --service last --spine labels.csv",
        "backup early",
        "apply aggregates.yaml",
    ] {
        place.json(line);
    }
    let erased = place.json(&format!("erase --entity merchant={} --order case --yes", MERCHANTS[0]));
    assert_eq!(erased["rows"], 4);
    // The definition is gone again when the next backup is made.
    place.json("remove view:by_merchant --yes");
    place.json("backup late");

    for (store, source) in [("by-store", "store"), ("by-backups", "late")] {
        let restored = run(&place, store, &format!("restore early --erasures-from {source}"));
        assert_eq!(restored["erased_keys_again"], 1, "{store}");
        assert_eq!(restored["undefined_keys"], json!(["merchant in bank/payments"]), "{store}");
        let kept = [MERCHANTS[0], MERCHANTS[1]].map(|key| is_kept(&place.path().join(store), key));
        assert_eq!(kept, [false, true], "{store}");
        assert_eq!(run(&place, store, "verify")["verified"], true, "{store}");
        run(&place, store, "apply aggregates.yaml service.yaml");
        assert_eq!(counts(&place, store), [[3, 0], [3, 3]], "{store}");
    }
    let again = run(&place, "again", "restore early --erasures-from by-store");
    assert_eq!(again["erased_keys_again"], 1);
    assert!(!is_kept(&place.path().join("again"), MERCHANTS[0]));
}

#[test]
fn a_second_key_also_erases_from_versions_with_another_history() {
    let place = Place::new();
    let rows = MERCHANTS.map(|merchant| format!("{},2024-01-01T00:00:00Z,{merchant},1\n", CARDS[1]));
    place.write("payments.csv", &format!("card_id,at,merchant_id,fee\n{}", rows.concat()));
    place.write("first.yaml", &EVENTS.replace("features: [", "features: [{name: fee, type: int64}, "));
    place.write("second.yaml", &EVENTS.replace("features: [", "features: [{name: fee, type: string}, "));
    place.write("aggregates.yaml", AGGREGATES);
    for line in [
        "apply first.yaml",
        "ingest payments payments.csv",
        "backup early",
        "apply second.yaml --yes",
        "ingest payments payments.csv",
        "apply aggregates.yaml",
    ] {
        place.json(line);
    }
    let erased = place.json(&format!("erase --entity merchant={} --order case --yes", MERCHANTS[0]));
    assert_eq!(erased["rows"], 2);
    run(&place, "restored", "restore early --erasures-from store");
    for store in ["store", "restored"] {
        let kept = [MERCHANTS[0], MERCHANTS[1]].map(|key| is_kept(&place.path().join(store), key));
        assert_eq!(kept, [false, true], "{store}");
        assert_eq!(run(&place, store, "verify")["verified"], true, "{store}");
    }
}
