//! Tests of plans with on-demand features. A simple check stands for the query engine.

use expect_test::{Expect, expect};
use lineate_state::{
    catalog::{Catalog, CheckedExpression, Revising, authored::Definitions},
    command::{Command, Define, Reply},
    level::{Level, RaiseLevel},
};
use lineate_types::{DataType, Revision};
use serde_json::{Value, json};

use crate::host::Host;

/// Definitions with a service that has these on-demand features.
fn with(request: Value, on_demand: Value) -> Definitions {
    let file = json!({
        "project": "shop",
        "entities": [{"name": "customer", "keys": [{"name": "id", "type": "int64"}]}],
        "views": [{
            "name": "spending", "entity": "customer", "event_time": "at",
            "features": [{"name": "average", "type": "float64"}]
        }],
        "services": [{"name": "risk", "features": ["spending.*"], "request": request, "on_demand": on_demand}]
    });
    serde_json::from_value(file).expect("reads")
}

/// Finds the columns in an expression by their names. All values are numbers.
fn check(expression: &str, columns: &[(String, DataType)]) -> Result<CheckedExpression, String> {
    let known = |word: &&str| columns.iter().any(|(name, _)| name == word);
    let inputs: Vec<String> = expression.split(' ').filter(known).map(str::to_owned).collect();
    match inputs.is_empty() {
        true => Err(format!("`{expression}` names no column")),
        false => Ok(CheckedExpression { data_type: DataType::Float64, inputs }),
    }
}

/// Plans definitions, each after those before it was applied.
fn plans(files: &[Definitions], expected: &Expect) {
    let (mut host, mut text) = (Host::default(), String::new());
    for file in files {
        match host.store.meta.catalog().plan_with(file, &check) {
            Err(error) => text += &format!("error: {error}\n"),
            Ok(plan) => {
                let service = plan.changes.last().expect("a service");
                text += &format!("{} {}\n", service.kind, service.name);
                crate::plans::details(service).iter().for_each(|detail| text += &format!("    {detail}\n"));
                let differences = plan.changed_answers.iter().flat_map(|changed| &changed.differences);
                differences.for_each(|difference| text += &format!("  ! {difference}\n"));
                if plan.is_empty() {
                    continue;
                }
                let (catalog_version, resolved) = (plan.catalog_version, plan.resolved);
                let define = Define { catalog_version, resolved, assertions: vec![] };
                assert_eq!(host.apply(Command::Define(define)), Reply::Done);
            }
        }
    }
    expected.assert_eq(&text);
}

#[test]
fn a_plan_shows_types_and_what_callers_notice() {
    let amount = || json!([{"name": "amount", "type": "float64"}]);
    let ratio = |expression: &str| json!({"name": "ratio", "expression": expression});
    let files = [
        with(json!([]), json!([])),
        with(amount(), json!([ratio("amount / spending__average")])),
        with(amount(), json!([ratio("amount / spending__average")])),
        with(amount(), json!([ratio("spending__average / amount")])),
        with(json!([]), json!([{"name": "half", "expression": "spending__average / 2"}])),
    ];
    plans(
        &files,
        &expect![[r#"
            new risk@v1
                1 feature of spending@v1
            changed risk@v2
                1 feature of spending@v1
                requests have amount float64
                ratio float64 = amount / spending__average
                + ratio
                warning: it has revision 1, which can compute ratio wrongly; `lineate apply --upgrade` makes a corrected version (docs/upgrading.md#revisions)
              ! requests must have amount float64
            unchanged risk@v2
                1 feature of spending@v1
                requests have amount float64
                ratio float64 = amount / spending__average
                warning: it has revision 1, which can compute ratio wrongly; `lineate apply --upgrade` makes a corrected version (docs/upgrading.md#revisions)
            changed risk@v3
                1 feature of spending@v1
                requests have amount float64
                ratio float64 = spending__average / amount
                ratio: amount / spending__average -> spending__average / amount
                warning: it has revision 1, which can compute ratio wrongly; `lineate apply --upgrade` makes a corrected version (docs/upgrading.md#revisions)
              ! ratio is computed in another way
            changed risk@v4
                1 feature of spending@v1
                half float64 = spending__average / 2
                + half
                - ratio
                warning: it has revision 1, which can compute half wrongly; `lineate apply --upgrade` makes a corrected version (docs/upgrading.md#revisions)
              ! ratio is gone
              ! requests have no amount any more
        "#]],
    );
}

#[test]
fn errors_say_what_to_do() {
    let on_demand = |name: &str, expression: &str| json!([{"name": name, "expression": expression}]);
    let request = |name: &str, data_type: &str| json!([{"name": name, "type": data_type}]);
    let files = [
        with(json!([]), on_demand("ratio", "1 / 2")),
        with(request("amount", "float64"), on_demand("ratio", "spending__average / 2")),
        with(request("amount", "float65"), on_demand("ratio", "amount / 2")),
        with(request("id", "string"), on_demand("ratio", "id / 2")),
        with(request("id", "int64"), on_demand("ratio", "id / 2")),
        with(json!([]), on_demand("id", "spending__average / 2")),
    ];
    plans(
        &files,
        &expect![[r#"
            error: service `risk`: on-demand feature `ratio`: `1 / 2` names no column
            error: service `risk`: request column `amount` is not used by any on-demand feature; remove it, so that callers need not send it
            error: service `risk`: request column `amount`: `float65` is not a type: `float65` is unknown; did you mean `float64`?
            error: service `risk`: request column `id` has type string, but it is also a key of type int64; use the same type, or another name
            new risk@v1
                1 feature of spending@v1
                requests have id int64
                ratio float64 = id / 2
                warning: it has revision 1, which can compute ratio wrongly; `lineate apply --upgrade` makes a corrected version (docs/upgrading.md#revisions)
            error: service `risk`: on-demand feature `id` cannot be a key, because it is computed after the views are read; send the key with the request, or take it from a stored feature; if it is not meant as the key, rename it
        "#]],
    );
}

#[test]
fn without_an_engine_they_are_refused() {
    let file = with(json!([]), json!([{"name": "half", "expression": "spending__average / 2"}]));
    let refusal = Catalog::default().plan(&file).expect_err("there is no engine").to_string();
    assert_eq!(
        refusal,
        "service `risk`: on-demand feature `half`: this program cannot compute on-demand features"
    );
}

#[test]
fn a_revision_is_only_stored_from_its_level_on() {
    let mut host = Host::default();
    let mut define = |level: Level, revision: Revision| {
        let raise = RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() };
        host.apply(Command::RaiseLevel(raise));
        let mut plan = host.store.meta.catalog().plan(&with(json!([]), json!([]))).expect("plans");
        plan.resolved.services[0].revision = revision;
        let define =
            Define { catalog_version: plan.catalog_version, resolved: plan.resolved, assertions: vec![] };
        host.apply(Command::Define(define)) == Reply::Done
    };
    assert!(!define(Level::REVISIONS, Revision::THIRD));
    assert!(!define(Level::REMAINING_ROWS, Revision::FOURTH));
    assert!(!define(Level::RANKING_FEATURES, Revision::FIFTH));
    assert!(define(Level::GOVERNANCE, Revision::FIFTH));
}

#[test]
fn released_levels_keep_their_revisions() {
    let revisions = (1..=18).map(|level| Revising::latest_at(Level(level)).number());
    assert_eq!(revisions.collect::<Vec<_>>(), [1, 1, 1, 1, 1, 1, 2, 3, 4, 4, 4, 5, 5, 6, 6, 6, 6, 7]);
    for revision in (1..).map_while(Revision::new) {
        let level = Revising::level_of(revision);
        assert_eq!(Revising::latest_at(level), revision);
        assert!(level <= Level::SUPPORTED);
    }
}
