//! Checks and freshness: running them, their reports, and what they may read.

use super::{apply, column, results, run, states};
use crate::program::Place;

const GUIDE: &str = include_str!("../../../../../docs/checks.md");
const SHOP: &str = "\
project: shop
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views: [{name: sales, entity: customer, event_time: at, fresh: 2h, features: [{name: amount, type: int64}]}]
checks:
  - {name: enough, fails: SELECT 1 FROM sales HAVING count(*) < 2}
  - {name: small, fails: \"SELECT * FROM sales WHERE amount > 100 AND '<|&' <> ''\"}
";

fn prepared() -> Place {
    let place = Place::new();
    apply(&place, SHOP);
    place.write("rows.csv", "id,at,amount\n1,2024-01-01T10:00:00Z,5\n2,2024-01-01T15:00:00Z,500\n");
    place.json("ingest sales rows.csv");
    place
}

#[test]
fn a_failed_check_names_its_query_and_is_a_row_of_the_results() {
    let place = prepared();
    let ran = run(&place, "check --junit r.xml --markdown r.md");
    assert_eq!(states(&ran), "enough passed, small failed, view:sales failed");
    assert_eq!(
        column(&place, results(&ran)[1]["query"].as_str().expect("text").replace('*', "amount").as_str()),
        "500"
    );
    assert_eq!(
        column(&place, r#"SELECT state FROM check_results WHERE "column" = '' ORDER BY "check""#),
        "passed failed failed"
    );
    assert_eq!(states(&run(&place, "check --last")), states(&ran));

    let (junit, markdown) = (place.read("r.xml"), place.read("r.md"));
    assert!(
        junit.contains(r#"tests="3" failures="2" errors="0""#) && junit.contains("'&lt;|&amp;'"),
        "{junit}"
    );
    assert!(
        markdown.starts_with("# Checks: 1 passed, 2 failed\n") && markdown.contains("    SELECT * FROM"),
        "{markdown}"
    );

    assert_eq!(states(&run(&place, "check enough")), "enough passed");
    apply(&place, &SHOP.replace("< 2", "< 1"));
    assert!(states(&run(&place, "check --last")).starts_with("enough unknown, "), "it is another check now");
    place.json("remove check:small --yes");
    assert_eq!(states(&run(&place, "check view:sales")), "enough passed, view:sales failed");
    assert_eq!(run(&place, "check small").error().0, "not_found");
}

#[test]
fn rows_from_the_future_are_not_fresh() {
    let place = prepared();
    for (at, state) in [
        ("09:59", "failed"),
        ("10:00", "passed"),
        ("11:59", "passed"),
        ("12:01", "failed"),
        ("15:30", "passed"),
    ] {
        let ran = run(&place, &format!("check view:sales --at 2024-01-01T{at}:00Z"));
        assert_eq!(results(&ran)[2]["state"], state, "{at}");
    }
    assert_eq!(column(&place, "SELECT count(*) FROM check_results"), "0");
}

#[test]
fn a_check_that_cannot_be_computed_or_reads_another_project_is_unknown() {
    let place = prepared();
    let other = "project: lab
checks:
  - {name: divides, fails: SELECT 1 WHERE 1 / (SELECT count(*) FROM check_results WHERE false) > 0}
  - {name: missing, fails: SELECT 1 FROM nowhere}
  - {name: peeks, fails: SELECT 1 FROM shop.sales WHERE false}
";
    apply(&place, other);
    let ran = run(&place, "check --project lab --junit r.xml");
    assert_eq!(states(&ran), "divides unknown, missing unknown, peeks unknown");
    assert!(place.read("r.xml").contains(r#"failures="0" errors="3""#));
}

#[test]
fn rules_checks_and_monitors_apply_and_are_then_unchanged() {
    let definitions = "project: shop
entities: [{name: customer, keys: [{name: customer_id, type: int64}]}]
views:
  - name: sales
    entity: customer
    event_time: date
    features: [{name: amount, type: float64}, {name: items, type: int64}]
    fresh: 2h
    rules:
      - {name: positive, check: amount >= 0, else: reject}
      - {name: plausible, check: items BETWEEN 1 AND 500, else: hold}
      - {name: priced, check: amount IS NOT NULL}
checks:
  - name: enough_customers
    every: 1h
    fails: SELECT 1 FROM sales HAVING count(*) < 1000
monitors:
  - model: churn@production
    window: 1d
    max_age: 90d
    limits: {sales__items: 0.3}
    ignore: [sales__amount]
    labels: SELECT prediction_id, churned AS label FROM outcomes
    labels_after: 30d
    expect: [auc >= 0.70]
    gate:
      test: holdout@v1
      label: churned
      expect: [auc >= 0.72, brier <= current.brier + 0.005]
      slices: [region]
      uses: 20
";
    let place = Place::new();
    apply(&place, definitions);
    let before = place.json("ledger checkpoint");
    apply(&place, definitions);
    assert_eq!(place.json("ledger checkpoint"), before);
    assert_eq!(
        states(&run(&place, "check")),
        "enough_customers failed, model:churn@production unknown, view:sales failed"
    );
}

/// Deequ's README says that two of its constraints fail on its five items: a name is missing, and too few descriptions have a URL.
#[test]
fn the_guide_translates_the_constraints_of_deequ() {
    let rows =
        GUIDE.lines().map(|line| line.split(" | ").map(|cell| cell.trim_matches(['|', ' ', '`'])).collect());
    let rows: Vec<Vec<&str>> =
        rows.filter(|cells: &Vec<_>| matches!(cells.get(1), Some(&"rule" | &"check"))).collect();
    assert_eq!(rows.len(), 8);
    let of_kind = |kind: &str, field: &str| {
        let own = rows.iter().enumerate().filter(|(_, cells)| cells[1] == kind);
        own.map(|(number, cells)| format!("{{name: c{number}, {field}: \"{}\"}}", cells[2]))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let definitions = format!(
        "project: deequ
views:
  - name: items
    event_time: at
    identity: row
    features: [{{name: id, type: int64}}, {{name: product_name, type: string}}, {{name: description, type: string}},
      {{name: priority, type: string}}, {{name: num_views, type: int64}}]
    rules: [{}]
checks: [{}]
",
        of_kind("rule", "check"),
        of_kind("check", "fails")
    );
    let place = Place::new();
    apply(&place, &definitions);
    let broken = |items: &[&str]| {
        let items: String = items.iter().map(|item| format!("2024-01-01T00:00:00Z,{item}\n")).collect();
        place.write("items.csv", &format!("at,id,product_name,description,priority,num_views\n{items}"));
        let (notices, states) =
            (place.json("ingest items items.csv").to_string(), states(&run(&place, "check")));
        let is_broken = |number: &usize| {
            notices.contains(&format!("`c{number}`")) || states.contains(&format!("c{number} failed"))
        };
        assert!(!states.contains("unknown"), "{states}");
        (0..rows.len()).filter(is_broken).collect::<Vec<_>>()
    };
    let items = [
        "1,a,plain,high,0",
        "2,b,at http://b.example,,0",
        "3,,,low,5",
        "4,d,at https://d.example,low,10",
        "5,e,,high,12",
    ];
    assert_eq!(broken(&items), [3, 6]);
    let worse =
        [",f,,high,99", "1,g,,middle,99", "7,h,,low,-1", "8,i,,low,99", "9,j,,low,99", "10,k,,low,99"];
    assert_eq!(broken(&worse), [0, 1, 2, 4, 5, 6, 7]);
}
