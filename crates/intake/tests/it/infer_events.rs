//! What `infer` makes of raw events and of embeddings.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, Int64Array, ListArray},
    datatypes::Float32Type,
};
use bytes::Bytes;
use lineate_intake::{
    ForeignFile,
    infer::{InferredIdentity, Known, Role, infer},
};
use lineate_types::FileOptions;

use super::{files::parquet, table};

const START_S: usize = 1_700_000_000;

/// The keys and the identity of 600 rows.
fn found(keys: &[&str], header: &str, row: impl Fn(usize) -> String) -> String {
    let text = (0..600).fold(format!("{header}\n"), |text, number| text + &row(number) + "\n");
    let known = Known { keys: keys.iter().map(|key| (*key).to_owned()).collect(), ..Known::default() };
    let files = [ForeignFile::from_bytes("rows", Bytes::from(text))];
    let (inferred, findings) = infer(&files, &known, &FileOptions::default(), &|_| {}).expect("a view");
    let chosen = inferred.columns.iter().filter(|column| matches!(column.role, Role::Key(_)));
    let identity = match findings.identity {
        Some(InferredIdentity::Features(names)) => {
            names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join("+")
        }
        Some(InferredIdentity::Row) => "row".to_owned(),
        None => "none".to_owned(),
    };
    format!("{}: {identity}", chosen.map(|column| column.source.as_str()).collect::<Vec<_>>().join("+"))
}

/// The user and the time of a visit. Each of 30 users has visits whose gaps grow.
fn visit(number: usize) -> String {
    let (user, nth) = (number % 30, number / 30);
    format!("{user},{}", START_S + user + 100 * nth.pow(3))
}

#[test]
fn events_of_one_second_get_an_identity() {
    let rating = |row: usize| format!("{},{}", visit(row / 2), row * 7 % 599);
    assert_eq!(found(&[], "user_id,timestamp,movie_id", rating), "user_id: movie_id");
    assert_eq!(found(&["user_id"], "user_id,timestamp,movie_id", rating), "user_id: movie_id");
    let line = |row: usize| format!("{},{},{}", visit(row / 3), row / 3, row % 97);
    assert_eq!(found(&[], "household_id,timestamp,basket_id,product_id", line), "household_id: product_id");
    let payment = |row: usize| format!("{row},{}", visit(row));
    assert_eq!(found(&[], "payment_id,card_id,timestamp", payment), "card_id: payment_id");
    let click = |row: usize| format!("{},{row}.5", visit(row.min(598)));
    assert_eq!(found(&[], "user_id,timestamp,seconds_read", click), "user_id: row");
}

#[test]
fn measurements_and_corrections_are_no_events() {
    let hour = |number: usize| format!("{},{}", number % 30, START_S + 3_600 * (number / 30));
    let repeated_once = |row: usize| format!("{},{row}.5", hour(row.min(598)));
    assert_eq!(found(&[], "station_id,timestamp,temp", repeated_once), "station_id: none");
    let stock = |row: usize| format!("{},{},7", visit(row / 2), row % 2);
    assert_eq!(found(&[], "store_id,timestamp,product_id,stock", stock), "store_id+product_id: none");
    let corrected = |row: usize| format!("{},2024-02-0{}T00:00:00Z,{row}.5", visit(row / 2), 1 + row % 2);
    assert_eq!(found(&[], "user_id,timestamp,created_at,score", corrected), "user_id: none");
    // A third of 450 customers have a second row, and none has moved.
    let changed = |row: usize| format!("{},{}", visit(row), row % 450);
    assert_eq!(found(&[], "country_code,timestamp,customer_id", changed), "customer_id: none");
}

/// The type of the last column.
fn last_type(bytes: impl Into<Bytes>) -> String {
    let files = [ForeignFile::from_bytes("rows", bytes.into())];
    let (inferred, _) = infer(&files, &Known::default(), &FileOptions::default(), &|_| {}).expect("a view");
    match inferred.columns.last().map(|column| &column.role) {
        Some(Role::Feature(data_type)) => data_type.to_string(),
        other => unreachable!("{other:?} is no feature"),
    }
}

#[test]
fn lists_of_floats_with_one_length_are_vectors() {
    let long = "[0.5, 1, 2, 3, 4, 5, 6, 7e-3]";
    for (name, [first, second], expected) in [
        ("taste", [long, long], "vector<float64,8>"),
        ("itemEmbedding", ["[0.5, 1]", "null"], "vector<float64,2>"),
        ("prices", ["[0.5, 1]", "[2.5, 3]"], "json"),
        ("emb", ["[0.5, 1]", long], "json"),
        ("emb", ["[0.5, 1]", "[0.5, null]"], "json"),
        ("emb", ["[1, 2]", "[3, 4]"], "json"),
    ] {
        let row = |id: u8, list: &str| {
            format!("{{\"item_id\": {id}, \"timestamp\": {START_S}, \"{name}\": {list}}}\n")
        };
        assert_eq!(last_type(row(1, first) + &row(2, second)), expected, "{name}: {first}, {second}");
    }
    assert_eq!(last_type(format!("item_id,timestamp,emb\n1,{START_S},\"{long}\"\n")), "vector<float64,8>");
    for (last, expected) in [(8, "vector<float32,8>"), (9, "list<float32>")] {
        let lists = [Some(vec![Some(0.5_f32); 8]), None, Some(vec![Some(1.0); last])];
        let columns: Vec<(&str, ArrayRef)> = vec![
            ("item_id", Arc::new(Int64Array::from(vec![1, 2, 3]))),
            ("timestamp", Arc::new(Int64Array::from(vec![START_S as i64; 3]))),
            ("taste", Arc::new(ListArray::from_iter_primitive::<Float32Type, _, _>(lists))),
        ];
        assert_eq!(last_type(parquet(&table(columns))), expected);
    }
}
