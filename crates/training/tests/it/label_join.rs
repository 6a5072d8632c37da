//! Tests of the join of labels that are in memory, as queries use it.

use std::{path::Path, sync::Arc};

use arrow::{array::RecordBatch, compute::concat_batches};
use lineate_training::{DatasetRows, Error, LabelJoin};
use lineate_types::{Bucket, EntityKey, KeyValue, limits};

use crate::store::{create, definitions, ingest, open, tester};

/// More keys than are looked up one by one.
const AIRPORTS: usize = 2 * limits::LOAD_KEYS;
/// Enough for several threads to sort them.
const LABELS: usize = 10 * AIRPORTS;
/// The columns of the labels.
const OWN: [usize; 3] = [0, 1, 2];

fn weather(airport: usize, hour: usize) -> String {
    let time = format!("2013-06-01T{hour}:00:00Z");
    let times = format!(r#""event_timestamp":"{time}","created_timestamp":"{time}""#);
    format!(r#"{{"origin":"A{airport}",{times},"temp":{airport}.{hour},"wind_dir":{hour}}}"#) + "\n"
}

fn label(row: usize) -> String {
    format!("2013-06-01T{}:30:00Z,A{},A{}\n", 10 + row / AIRPORTS, row % AIRPORTS, row * 7 % AIRPORTS)
}

fn bucket(airport: usize) -> Bucket {
    let (name, mut bytes) = (format!("A{airport}"), Vec::new());
    EntityKey::encode_into([KeyValue::String(&name)], &mut bytes).expect("is short");
    Bucket::of_key(&bytes)
}

/// Returns a join, and the rows of a training set with the same snapshot.
async fn join_and_training_set(directory: &Path) -> (LabelJoin, RecordBatch) {
    let node = open(directory).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    let all: Vec<String> = (0..AIRPORTS).map(|airport| weather(airport, 10)).collect();
    ingest(&node, "weather", &all.concat()).await.expect("loads");
    // Segments that have only the first or the last bucket of a range.
    let is_first = |airport: &usize| bucket(*airport).0 == bucket(*airport).range().buckets().start;
    let is_last = |airport: &usize| bucket(*airport).0 + 1 == bucket(*airport).range().buckets().end;
    for airport in [(0..AIRPORTS).find(is_first), (0..AIRPORTS).find(is_last)] {
        ingest(&node, "weather", &weather(airport.expect("exists"), 12)).await.expect("loads");
    }
    let labels: Vec<String> = (0..LABELS).map(label).collect();
    let spine = format!("event_timestamp,origin,dest\n{}", labels.concat());
    let draft = create(&node, &spine, None, None).await.expect("joins").draft;
    let dataset =
        node.records().dataset(&draft.project, &"delays@v1".parse().expect("a name")).expect("exists");
    let rows = DatasetRows::new(&node, &dataset).expect("is stored");
    let schema = rows.schema().clone();
    let batches: Vec<RecordBatch> = rows.map(|batch| batch.expect("is readable")).collect();
    let plan =
        node.definitions().service_plan(None, &"delay_model".parse().expect("a name")).expect("exists");
    let join = LabelJoin::open(&node, plan, "event_timestamp", draft.snapshot, &Arc::default()).await;
    (join.expect("opens"), concat_batches(&schema, &batches).expect("have one schema"))
}

#[tokio::test(flavor = "multi_thread")]
async fn wanted_columns_equal_those_of_a_training_set() {
    let directory = tempfile::tempdir().expect("a directory");
    let (join, expected) = join_and_training_set(directory.path()).await;
    for rows in [1, 100, LABELS] {
        let expected = expected.slice(0, rows);
        let labels = expected.project(&OWN).expect("exist");
        for wanted in [vec![0, 1, 2, 3, 4, 5], vec![5, 1], vec![3], vec![2]] {
            let mut batches = Vec::new();
            let mut take = |batch: RecordBatch| -> Result<(), Error> {
                batches.push(batch);
                Ok(())
            };
            join.join(&labels, 0, &wanted, &mut take).expect("joins");
            let joined = concat_batches(batches[0].schema_ref(), &batches).expect("have one schema");
            let expected = expected.project(&wanted).expect("exist");
            assert!(joined.columns() == expected.columns(), "{rows} labels, columns {wanted:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_of_the_receiver_is_returned() {
    let directory = tempfile::tempdir().expect("a directory");
    let (join, rows) = join_and_training_set(directory.path()).await;
    let labels = rows.project(&OWN).expect("exist");
    let joined = join.join(&labels, 0, &[3, 4, 5], &mut |_| Err(Error::Invalid("enough".to_owned())));
    assert_eq!(joined.expect_err("fails").to_string(), "enough");
}
