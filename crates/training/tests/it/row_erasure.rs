//! Erasing the rows of an entity from training sets.

use std::{fs, sync::Arc};

use arrow::array::{Array, AsArray};
use lineate_node::{
    Node,
    api::{EntityKeys, ErasureTerm, OnProgress, Progress, RowsOfView},
};
use lineate_training::{
    DatasetRequest, DatasetRows, Error, RowsOfDataset, RowsOfKeys, finish_row_erasures, plan_erasure, verify,
};
use lineate_types::{EntityKey, KeyValue, Notice, Requester, VersionedName};
use serde_json::json;

use crate::{
    progress::recorder,
    store::{
        count_rows, create, create_named, definitions, erase_rows, ingest, open, quiet, request, tester,
    },
};

const WEATHER: &str = r#"
{"origin":"JFK","event_timestamp":"2013-06-01T10:00:00Z","created_timestamp":"2013-06-01T10:15:00Z","temp":20.5,"wind_dir":180}
{"origin":"LGA","event_timestamp":"2013-06-01T11:00:00Z","created_timestamp":"2013-06-01T11:15:00Z","temp":19.0,"wind_dir":90}
"#;

/// Three of these labels have LGA, as one key or the other.
const SPINE: &str = "\
event_timestamp,origin,dest,label
2013-06-01T11:20:00Z,JFK,LGA,1
2013-06-01T11:20:00Z,JFK,JFK,2
2013-06-01T11:20:00Z,LGA,JFK,3
2013-06-01T11:20:00Z,LGA,LGA,4
2013-06-01T11:20:00Z,,JFK,5
";

/// All of these labels have LGA.
const ALL_OF_LGA: &str = "event_timestamp,origin,dest,label\n2013-06-01T11:20:00Z,LGA,LGA,1\n";

fn lga() -> EntityKeys {
    let (project, entity) = ("flights".parse().expect("a name"), "airport".parse().expect("a name"));
    let key = EntityKey::encode(&[KeyValue::String("LGA")]).expect("short");
    [((project, entity), [key].into())].into()
}

/// The labels and the temperatures of a training set.
fn rows(node: &Node, name: &VersionedName) -> Vec<(i64, Option<f64>)> {
    let dataset = node.records().dataset(&"flights".parse().expect("a name"), name).expect("exists");
    let mut rows = Vec::new();
    for batch in DatasetRows::new(node, &dataset).expect("is stored") {
        let batch = batch.expect("is readable");
        let labels =
            batch.column_by_name("label").expect("a label").as_primitive::<arrow::datatypes::Int64Type>();
        let temperatures = batch.column_by_name("weather__temp").expect("a feature");
        let temperatures = temperatures.as_primitive::<arrow::datatypes::Float64Type>();
        let temperature = |row| temperatures.is_valid(row).then(|| temperatures.value(row));
        rows.extend((0..batch.num_rows()).map(|row| (labels.value(row), temperature(row))));
    }
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_without_rows_has_no_files_and_loses_its_hashes_to_the_next_erasure() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    ingest(&node, "weather", WEATHER).await.expect("loads");
    create(&node, SPINE, None, None).await.expect("joins");
    let before = node.meta().read().datasets().next().cloned().expect("exists");
    let wanted = lineate_node::Removable::RowsOf("dataset:delays".parse().expect("a node"));
    node.definitions().remove(&tester(), &wanted, "old", quiet()).await.expect("removes");
    assert!(before.files().all(|file| node.files().blobs().open(&file).is_err()));
    node.shutdown().await.expect("stops");
    drop(node);

    let node = open(directory.path()).await;
    let after = node.meta().read().datasets().next().cloned().expect("stays");
    assert!(matches!(DatasetRows::all_or_sample(&node, &after), Err(Error::WithoutRows(_))));
    erase_rows(&node, &tester(), lga(), "order".into(), quiet()).await.expect("erases");
    assert!(node.meta().read().hashes_of_rows(&after.record).expect("are read").is_empty());
    let check = node.maintenance().verify_store(quiet()).await.expect("checks");
    assert!(check.faults.is_empty(), "{check:?}");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_counts_segments_and_labels() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    ingest(&node, "weather", WEATHER).await.expect("loads");
    create(&node, SPINE, None, None).await.expect("joins");
    let (progress, steps) = recorder();
    count_rows(&node, lga(), progress.clone()).await.expect("counts");
    erase_rows(&node, &tester(), lga(), "order".into(), progress).await.expect("erases");
    let steps = steps.lock().expect("not poisoned").clone();
    let counted = steps.iter().filter(|step| step.total.is_some() && !step.unit.is_empty());
    let mut phases: Vec<&str> = counted.map(|step| step.phase).collect();
    phases.dedup();
    assert_eq!(
        phases,
        [
            "searching training sets",
            "searching segments",
            "rewriting segments",
            "hashing rows",
            "erasing from training sets"
        ]
    );
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_erasure_is_no_damage_and_leaves_a_hash_of_the_other_rows() {
    for (phase, are_rows_gone) in [("hashing rows", false), ("erasing from training sets", true)] {
        let directory = tempfile::tempdir().expect("a directory");
        let node = open(directory.path()).await;
        node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
        ingest(&node, "weather", WEATHER).await.expect("loads");
        let dataset = create(&node, SPINE, None, None).await.expect("joins").versioned.record;
        // The task of the erasure ends at once, as if the process had.
        let stop: OnProgress = Arc::new(move |step: Progress| assert_ne!(step.phase, phase, "interrupted"));
        erase_rows(&node, &tester(), lga(), "order".into(), stop).await.expect_err("is interrupted");
        node.shutdown().await.expect("stops");
        drop(node);

        let node = open(directory.path()).await;
        let report =
            verify(&node, None, &"delays".parse().expect("a name"), quiet()).await.expect("verifies");
        assert!(report.verified && report.skipped.is_some() == are_rows_gone, "{phase}: {report:?}");
        finish_row_erasures(&node).await.expect("completes without the key");
        let hashes = node.erasures().row_eraser().row_hashes();
        let checking = |stop| async move { hashes.check(dataset, &quiet(), &stop).await };
        let checked = node.tasks().work(checking).await.expect("hashes");
        assert_eq!((checked.records, checked.rows, checked.problems), (1, 1, vec![]), "{phase}");
        node.shutdown().await.expect("stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn training_sets_lose_the_rows_of_an_erased_entity_and_say_so() {
    let left = [(2, Some(20.5)), (5, None)];
    let [first, second, other]: [VersionedName; 3] =
        ["delays@v1", "delays@v2", "other@v1"].map(|name| name.parse().expect("a name"));
    for is_interrupted in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let node = open(directory.path()).await;
        node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
        ingest(&node, "weather", WEATHER).await.expect("loads");
        create(&node, SPINE, None, None).await.expect("joins");
        create_named(&node, "other", "delay_model", ALL_OF_LGA, None, None).await.expect("joins");

        let planned = count_rows(&node, lga(), quiet()).await.expect("counts");
        let expected = RowsOfKeys {
            views: vec![RowsOfView { view: "flights/weather@v1".into(), rows: 1 }],
            datasets: vec![
                RowsOfDataset { dataset: "flights/delays@v1".into(), rows: 3 },
                RowsOfDataset { dataset: "flights/other@v1".into(), rows: 1 },
            ],
            models: vec![],
            lost: vec![],
        };
        assert_eq!(planned, expected);
        if is_interrupted {
            let requester = Requester::from(&tester());
            node.erasures().row_eraser().begin(&requester, &lga(), "order").await.expect("begins");
            finish_row_erasures(&node).await.expect("completes");
        } else {
            let erased = erase_rows(&node, &tester(), lga(), "order".into(), quiet()).await.expect("erases");
            assert_eq!(erased, expected);
        }
        assert_eq!(count_rows(&node, lga(), quiet()).await.expect("counts"), RowsOfKeys::default());
        assert_eq!((rows(&node, &first), rows(&node, &other)), (left.to_vec(), vec![]));
        for name in [&first, &other] {
            let report = verify(&node, None, name, quiet()).await.expect("has new hashes");
            assert!(report.verified && report.skipped.is_none(), "{report:?}");
        }
        let check = node.maintenance().verify_store(quiet()).await.expect("checks");
        assert!(check.faults.is_empty(), "{check:?}");

        let created = create(&node, SPINE, None, None).await.expect("joins");
        let is_told = |notice: &Notice| notice.rows == 3 && notice.message.starts_with("rows were left out");
        assert!(created.notices.iter().any(is_told), "{:?}", created.notices);
        assert_eq!(rows(&node, &second), left);
        assert!(verify(&node, None, &second, quiet()).await.expect("verifies").verified);
        node.shutdown().await.expect("stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_for_a_lost_segment_and_does_everything_else() {
    const EARLIER: &str = r#"{"origin":"LGA","event_timestamp":"2013-06-01T08:00:00Z","created_timestamp":"2013-06-01T08:15:00Z","temp":1.0,"wind_dir":9}"#;
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    ingest(&node, "weather", EARLIER).await.expect("loads");
    let segment = {
        let rows = node.rows().read();
        let mut sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
        sealed.next().expect("a segment").segment.segment
    };
    ingest(&node, "weather", WEATHER).await.expect("loads");
    create(&node, SPINE, None, None).await.expect("joins");
    node.shutdown().await.expect("stops");
    drop(node);
    let hex = segment.to_hex();
    let (path, aside) =
        (directory.path().join("blobs").join(&hex[..2]).join(&hex), directory.path().join("aside"));
    fs::rename(&path, &aside).expect("loses the segment");

    let node = open(directory.path()).await;
    let planned = count_rows(&node, lga(), quiet()).await.expect("counts");
    let erased = erase_rows(&node, &tester(), lga(), "order".into(), quiet()).await.expect("erases");
    assert_eq!(erased, planned);
    assert_eq!((erased.views[0].rows, erased.datasets[0].rows), (1, 3));
    assert!(erased.lost.len() == 1 && erased.lost[0].contains(&segment.to_string()), "{erased:?}");
    let first = "delays@v1".parse().expect("a name");
    assert_eq!(rows(&node, &first), [(2, Some(20.5)), (5, None)]);
    assert!(node.meta().read().erased_at() > 0, "the log is truncated");
    finish_row_erasures(&node).await.expect("has nothing to do");
    let waiting = node.erasures().row_eraser().unfinished();
    assert_eq!(waiting.len(), 1);

    fs::rename(&aside, &path).expect("copies it from a backup");
    finish_row_erasures(&node).await.expect("completes");
    assert!(node.erasures().row_eraser().unfinished().is_empty());
    assert_eq!(count_rows(&node, lga(), quiet()).await.expect("counts"), RowsOfKeys::default());
    let check = node.maintenance().verify_store(quiet()).await.expect("checks");
    assert!(check.faults.is_empty(), "{check:?}");
    node.shutdown().await.expect("stops");
}

/// The labels of a training set about the predictions of [`with_predictions`].
const OUTCOMES: &str = "event_timestamp,prediction_id\n2014-01-01T00:00:00Z,a\n2014-01-01T00:00:00Z,b\n";

/// Adds a log in which prediction `a` is about LGA, an empty one, and a service that reads only its outputs.
async fn with_predictions(node: &Node) {
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    let texts =
        ["model", "service", "origin", "dest", "output"].map(|name| json!({"name": name, "type": "string"}));
    let view =
        |name: &str| json!({"name": name, "entity": "prediction", "event_time": "as_of", "features": texts});
    let views = ["log", "archive"].map(view);
    let log = json!({
        "project": "flights",
        "entities": [{"name": "prediction", "keys": [{"name": "prediction_id", "type": "string"}]}],
        "views": views,
        "services": [{"name": "outputs", "features": ["log.output"]}]
    });
    node.definitions()
        .apply(&tester(), &serde_json::from_value(log).expect("valid"), false)
        .await
        .expect("applies");
    let row = |id: &str, dest: &str| {
        json!({
            "prediction_id": id, "as_of": "2013-06-01T11:20:00Z", "model": "flights/m@v1", "service": "delay_model@v1",
            "origin": "JFK", "dest": dest, "output": "late"
        })
    };
    ingest(node, "log", &format!("{}\n{}\n", row("a", "LGA"), row("b", "EWR"))).await.expect("loads");
}

#[tokio::test(flavor = "multi_thread")]
async fn predictions_and_queries_are_erased_whichever_step_is_interrupted() {
    for phase in
        ["erasing joined predictions", "searching segments", "erasing from training sets", "erasing queries"]
    {
        let directory = tempfile::tempdir().expect("a directory");
        let node = open(directory.path()).await;
        with_predictions(&node).await;
        let queries =
            [("joined", "SELECT * FROM outcomes"), ("named", "SELECT * FROM t WHERE dest <> 'LGA'")];
        for ((name, query), labels) in queries.into_iter().zip([OUTCOMES, &OUTCOMES.replace(",a", ",c")]) {
            let request =
                DatasetRequest { spine_path: query.into(), ..request(&node, name, "outputs", labels).await };
            lineate_training::create(&node, &tester(), request, Default::default(), quiet())
                .await
                .expect("joins");
        }
        let planned = plan_erasure(&node, None, lga(), ErasureTerm::Ordinary, quiet()).await.expect("counts");
        assert_eq!((planned.rows.views.len(), planned.rows.datasets.len(), planned.queries.len()), (1, 1, 2));

        // The task of the erasure ends at once, as if the process had.
        let stop: OnProgress = Arc::new(move |step: Progress| assert_ne!(step.phase, phase, "interrupted"));
        erase_rows(&node, &tester(), lga(), "order".into(), stop).await.expect_err("is interrupted");
        node.shutdown().await.expect("stops");
        drop(node);

        let node = open(directory.path()).await;
        assert_eq!(node.erasures().row_eraser().unfinished().len(), 1, "{phase}");
        finish_row_erasures(&node).await.expect("completes without the key");
        assert_eq!(
            plan_erasure(&node, None, lga(), ErasureTerm::Ordinary, quiet()).await.expect("counts"),
            Default::default(),
            "{phase}"
        );
        let rows: Vec<u64> = node.meta().read().datasets().map(|dataset| dataset.draft.rows).collect();
        assert_eq!((rows, node.health().status().sealed_rows), (vec![1, 2], 1), "{phase}");
        node.shutdown().await.expect("stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_training_set_of_predictions_waits_for_an_erasure_that_has_begun() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    with_predictions(&node).await;
    node.erasures().row_eraser().begin(&Requester::from(&tester()), &lga(), "order").await.expect("begins");
    let created = create_named(&node, "joined", "outputs", OUTCOMES, None, None).await.expect("joins");
    assert_eq!(created.draft.matches[0].filled, 1, "only prediction `b`");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn filling_a_log_leaves_out_predictions_that_are_being_erased() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    with_predictions(&node).await;
    node.erasures().row_eraser().begin(&Requester::from(&tester()), &lga(), "order").await.expect("begins");
    let [to, from]: [VersionedName; 2] = ["archive", "log"].map(|name| name.parse().expect("a name"));
    node.writes().fill(&tester(), None, &to, Some(&from), quiet()).await.expect("fills");
    let found = count_rows(&node, lga(), quiet()).await.expect("counts");
    assert_eq!(found.views, [RowsOfView { view: "flights/log@v1".into(), rows: 1 }]);
    assert_eq!(node.health().status().sealed_rows, 3, "prediction `b` is copied");
    node.shutdown().await.expect("stops");
}
