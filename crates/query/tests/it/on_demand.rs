//! On-demand features: lookups, training sets and queries compute the same values.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use lineate_node::api::LookupRequest;
use lineate_storage::SeededRng;
use lineate_types::PastTime;
use serde_json::{Value, json};

use crate::store::{Store, lines_of, name, query};

const REQUEST: [&str; 5] = ["customer", "sku", "amount", "items", "currency"];

fn definitions(expressions: &[(&str, &str)]) -> Value {
    let on_demand = expressions.iter().map(|(name, text)| json!({"name": name, "expression": text}));
    json!({
        "project": "shop",
        "entities": [
            {"name": "customer", "keys": [{"name": "customer", "type": "int64"}]},
            {"name": "product", "keys": [{"name": "sku", "type": "string"}]}
        ],
        "views": [
            {
                "name": "spending", "entity": "customer", "event_time": "at",
                "features": [{"name": "average", "type": "float64"}, {"name": "country", "type": "string"}]
            },
            {
                "name": "stock", "entity": "product", "event_time": "at",
                "features": [{"name": "price", "type": "float64"}, {"name": "remaining", "type": "int64"}]
            }
        ],
        "services": [{
            "name": "risk",
            "features": ["spending.*", "stock.remaining"],
            "request": [
                {"name": "amount", "type": "float64"},
                {"name": "items", "type": "int64"},
                {"name": "currency", "type": "string"},
                {"name": "customer", "type": "int64"}
            ],
            "on_demand": on_demand.collect::<Vec<_>>()
        }]
    })
}

const EXPRESSIONS: [(&str, &str); 6] = [
    ("ratio", "amount / spending__average"),
    // Fails for some rows.
    ("per_item", "CAST(amount AS BIGINT) / items"),
    ("is_foreign", "currency <> CASE spending__country WHEN 'DE' THEN 'EUR' ELSE 'USD' END"),
    ("label", "concat(upper(currency), '-', CAST(customer % 3 AS VARCHAR))"),
    ("is_enough", "coalesce(stock__remaining, 0) >= items"),
    ("rounded", "round(ln(amount + 1), 3)"),
];

/// A number, or sometimes none.
fn some(random: &mut SeededRng, below: u64) -> Option<u64> {
    (!random.chance(100)).then(|| random.below(below))
}

fn one_of<'t>(random: &mut SeededRng, texts: &[&'t str]) -> Option<&'t str> {
    some(random, texts.len() as u64).and_then(|position| texts.get(position as usize).copied())
}

async fn fill(store: &Store, random: &mut SeededRng) {
    let time = |random: &mut SeededRng| format!("2024-01-{:02}T00:00:00Z", 1 + random.below(28));
    let spending = (0..200).map(|_| {
        json!({
            "customer": random.below(12), "at": time(random), "average": some(random, 5),
            "country": one_of(random, &["DE", "FR"])
        })
    });
    store.push("shop", "spending", &spending.collect::<Vec<_>>()).await;
    let stock = (0..50).map(|_| {
        json!({
            "sku": format!("sku{}", random.below(8)), "at": time(random), "price": 1.5,
            "remaining": some(random, 10)
        })
    });
    store.push("shop", "stock", &stock.collect::<Vec<_>>()).await;
}

/// What is looked up, and later learned from. Some customers and products are unknown.
fn payments(random: &mut SeededRng) -> Vec<Value> {
    let payment = |_| {
        json!({
            "customer": random.below(14),
            "sku": format!("sku{}", random.below(10)),
            "amount": some(random, 100_000).map(|cents| cents as f64 / 100.0 + 0.5),
            "items": some(random, 4),
            "currency": one_of(random, &["EUR", "usd", "€ or $"])
        })
    };
    (0..400).map(payment).collect()
}

/// The payments as text, which lookups convert.
fn entities(payments: &[Value], columns: &[&str]) -> RecordBatch {
    let text = |value: &Value| match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    let columns = columns.iter().map(|name| {
        let values: StringArray = payments.iter().map(|payment| text(&payment[*name])).collect();
        (*name, Arc::new(values) as ArrayRef)
    });
    RecordBatch::try_from_iter(columns).expect("a table")
}

fn lookup(entities: RecordBatch, at: Option<PastTime>) -> LookupRequest {
    LookupRequest { project: Some(name("shop")), service: "risk".parse().expect("a name"), entities, at }
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_training_sets_and_queries_have_the_same_values() {
    let store = Store::open().await;
    store.apply(definitions(&EXPRESSIONS)).await.expect("applies");
    let mut random = SeededRng::new(48);
    fill(&store, &mut random).await;

    let mut payments = payments(&mut random);
    let entities = entities(&payments, &REQUEST);
    let reply = store.node.lookups().lookup(&lookup(entities.clone(), None)).await.expect("answers");
    let answers = lines_of(&reply.features, "NULL");
    assert!(answers.iter().any(|row| !row.contains(&"NULL".to_owned())), "{answers:?}");
    let again = store.node.lookups().lookup(&lookup(entities.clone(), Some(reply.as_of.into()))).await;
    assert_eq!(lines_of(&again.expect("answers").features, "NULL"), answers);
    // Small lookups are answered on the thread that asks.
    for first in (0..answers.len()).step_by(50) {
        let some =
            store.node.lookups().lookup(&lookup(entities.slice(first, 50), None)).await.expect("answers");
        assert_eq!(lines_of(&some.features, "NULL"), answers[first..first + 50]);
    }

    payments.iter_mut().for_each(|payment| payment["happened"] = json!(reply.as_of.to_string()));
    let labels = payments.iter().map(|payment| format!("{payment}\n")).collect();
    store.create("shop", "payments", "risk", labels).await;
    let schema = reply.features.schema();
    let columns: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    let (columns, request) = (columns.join(", "), REQUEST.join(", "));
    let labels = format!("SELECT happened, {request} FROM shop.payments__dataset");
    for table in
        ["shop.payments__dataset".to_owned(), format!("training_set(({labels}), 'shop.risk', 'happened')")]
    {
        let rows = store.lines(query(&format!("SELECT {columns} FROM {table}")), "NULL").await;
        assert_eq!(rows.expect("answers")[1..], answers, "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_without_their_data_is_refused() {
    let store = Store::open().await;
    store.apply(definitions(&EXPRESSIONS)).await.expect("applies");
    let payments = payments(&mut SeededRng::new(1));
    let refusal = store.node.lookups().lookup(&lookup(entities(&payments, &REQUEST[..3]), None)).await;
    let refusal = refusal.expect_err("it lacks columns").to_string();
    assert!(refusal.contains("items"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn expressions_are_checked_when_they_are_applied() {
    let store = Store::open().await;
    for (expression, why) in [
        ("spending__averag + 1", "spending__averag"),
        ("amount * random()", "does not always return the same"),
        ("make_array(amount)", "single values"),
        ("amount", "`items` is not used"),
    ] {
        let refusal = store.apply(definitions(&[("wrong", expression)])).await;
        let refusal = refusal.expect_err(expression).to_string();
        assert!(refusal.contains(why), "{expression}: {refusal}");
    }
    let applied = store.apply(definitions(&EXPRESSIONS)).await.expect("applies");
    let details = &applied.changes.last().expect("a service").details;
    assert!(details.contains(&"ratio float64 = amount / spending__average".to_owned()), "{details:?}");
}
