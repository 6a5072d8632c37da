//! A copy of events by a second key has the rows of its original, with the same ranks.

use std::{fs, path::Path, sync::Arc};

use arrow::{
    array::{Array, AsArray, RecordBatch},
    datatypes::{Int64Type, Schema, TimestampMicrosecondType},
    util::display::array_value_to_string,
};
use lineate_node::{
    Cancellation, CompactionBounds, Error, Node, Removable,
    api::{DefinitionChanges, EntityKeys, LoadReport, LoadRequest, OnProgress, RowsOfView},
};
use lineate_segment::{
    merge::{Scan, ScannedKeys},
    schema::{COMMIT_TIME_COLUMN, ORDINAL_COLUMN, ViewSchema},
};
use lineate_state::{catalog::authored::Definitions, level::Level};
use lineate_types::{
    BucketRange, EntityKey, ErrorKind, HasKind, HistoryId, KeyValue, NoticeCode, Requester, TimestampUs,
    ViewDefinition, limits,
};
use serde_json::{Value, json};

use crate::store::{
    blob_path, eventually, happened, load_request, open_with, push, push_as, segments, tester, view_named,
};

/// Events, without aggregates.
fn events(identity: Value) -> Value {
    json!({
        "project": "p",
        "entities": [
            {"name": "card", "keys": [{"name": "card_id", "type": "string"}]},
            {"name": "merchant", "keys": [{"name": "merchant_id", "type": "string"}]}
        ],
        "views": [{
            "name": "payments", "entity": "card", "event_time": "paid_at", "created_time": "known_at", "identity": identity,
            "features": [
                {"name": "payment_id", "type": "int64"},
                {"name": "merchant_id", "type": "string"},
                {"name": "amount", "type": "int64"}
            ]
        }]
    })
}

fn without_copy() -> Value {
    events(json!(["payment_id"]))
}

/// The events, their aggregates by merchant, and a service of these.
fn with_copy() -> Value {
    let mut file = without_copy();
    file["views"].as_array_mut().expect("a list").push(json!({
        "name": "stats", "entity": "merchant", "events": "payments",
        "aggregates": [{"name": "spent", "sum": "amount", "over": ["1d"]}]
    }));
    file["services"] = json!([{"name": "s", "features": ["stats.spent_1d"]}]);
    file
}

fn parsed(file: Value) -> Definitions {
    serde_json::from_value(file).expect("valid definitions")
}

async fn apply(node: &Node, file: Value) -> Result<DefinitionChanges, Error> {
    node.definitions().apply(&tester(), &parsed(file), false).await
}

async fn open(path: &Path) -> Node {
    open_with(path, limits::CACHE_BYTES, limits::LOG_BYTES).await.expect("the store opens")
}

/// A payment. Several have each time, and every seventh has no merchant.
fn payment(id: i64, amount: i64) -> Value {
    json!({
        "card_id": format!("card-{}", id % 5),
        "paid_at": happened(id % 4).to_string(),
        "known_at": null,
        "payment_id": id,
        "merchant_id": (id % 7 != 0).then(|| format!("shop-{}", id % 3)),
        "amount": amount
    })
}

fn payments(ids: impl Iterator<Item = i64>, amount: i64) -> String {
    ids.map(|id| format!("{}\n", payment(id, amount))).collect()
}

fn deletion(id: i64) -> String {
    let mut row = payment(id, 1);
    row["__deleted"] = json!(true);
    format!("{row}\n")
}

async fn write(node: &Node, lines: String) {
    push(node, &view_named(node, "payments"), lines).await;
}

async fn load(node: &Node, lines: String, again: bool) -> Result<LoadReport, Error> {
    let request =
        LoadRequest { view: "payments".parse().expect("a name"), again, ..load_request(node, lines).await };
    node.writes().ingest(&tester(), request, Arc::new(|_| ())).await
}

/// A load, pushes, corrections and a deletion. 40 of the 46 rows have a merchant if `first` is 1.
async fn write_all_kinds(node: &Node, first: i64) {
    let report = load(node, payments(first..first + 30, 1), false).await.expect("loads");
    assert!(report.notices.iter().all(|notice| !notice.message.contains("same key")), "{:?}", report.notices);
    write(node, payments(first + 30..first + 40, 1)).await;
    write(node, payments(first + 2..first + 7, 2) + &deletion(first)).await;
}

fn copy(node: &Node) -> ViewDefinition {
    let events = view_named(node, "payments").history;
    node.catalog().copies_of(events).first().map(|copy| (*copy).clone()).expect("there is a copy")
}

/// The rows of a history that have a merchant, with all times, in the order in which they were written.
async fn rows(node: &Node, history: HistoryId) -> Vec<String> {
    let stored = ViewSchema::of(&view_named(node, "payments")).stored(true);
    let fields = stored.fields().iter().map(|field| field.as_ref().clone().with_nullable(true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let snapshot = node.reads().snapshot(None, &[history]).await.expect("seals");
    let mut rows = Vec::new();
    for range in BucketRange::all() {
        let runs = snapshot.runs(history, range, TimestampUs::MAX).expect("opens");
        let runs: Vec<_> = runs.iter().map(AsRef::as_ref).collect();
        let keys = ScannedKeys::Buckets(range.buckets());
        let take = |batch: &RecordBatch| {
            rows.extend(with_merchant(batch));
            Ok::<_, Error>(())
        };
        Scan { runs: &runs, keys, schema: &schema, first_rows: usize::MAX }
            .versions(|_, _| true, take)
            .expect("reads");
    }
    rows.sort();
    assert!(rows.is_sorted_by(|(place, _), (next, _)| place < next), "two rows have the same ordinal");
    rows.into_iter().map(|((commit_time, _), text)| format!("{text} {commit_time}")).collect()
}

/// Rows as text, each with its commit time and ordinal. Ordinals only need to have the same order in a copy.
fn with_merchant(batch: &RecordBatch) -> Vec<((i64, i64), String)> {
    let column = |name: &str| batch.column_by_name(name).expect("is stored");
    let time = |name: &str, row: usize| {
        let times = column(name).as_primitive::<TimestampMicrosecondType>();
        times.is_valid(row).then(|| times.value(row))
    };
    let of_row = |row: usize| {
        let values = ["card_id", "merchant_id", "payment_id", "amount", "__deleted"]
            .map(|name| array_value_to_string(column(name), row).expect("is shown"));
        let ordinal = column(ORDINAL_COLUMN).as_primitive::<Int64Type>().value(row);
        let place = (time(COMMIT_TIME_COLUMN, row).expect("is committed"), ordinal);
        (place, format!("{} {:?} {:?}", values.join(" "), time("paid_at", row), time("known_at", row)))
    };
    (0..batch.num_rows()).filter(|row| column("merchant_id").is_valid(*row)).map(of_row).collect()
}

/// Checks that the copy has the rows of the original, and returns them.
async fn same_rows(node: &Node) -> Vec<String> {
    let copy = copy(node);
    let copied = rows(node, copy.history).await;
    assert_eq!(copied, rows(node, copy.recorded_history()).await);
    copied
}

async fn verify_and_stop(node: Node) {
    assert_eq!(node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks").faults, []);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn pushes_and_loads_reach_the_copy_until_it_is_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    assert!(node.meta().read().level() >= Level::COMPUTED_FEATURES);
    apply(&node, with_copy()).await.expect("applies");
    write_all_kinds(&node, 1).await;
    let written = same_rows(&node).await;
    assert_eq!((written.len(), node.health().status().sealed_rows), (40, 46));
    assert!(written[39].starts_with("card-1 shop-1 1 1 true"), "a deletion keeps its features: {written:?}");
    let copy = copy(&node);
    for history in [copy.history, copy.recorded_history()] {
        assert!(node.maintenance().compact(history, &CompactionBounds::down_to(1)).await.expect("compacts"));
    }
    assert_eq!(same_rows(&node).await, written);
    for computed in [view_named(&node, "stats"), copy.clone()] {
        let refused =
            push_as(&node, &tester(), &computed, payments(1..2, 1), None).await.expect_err("is computed");
        assert!(refused.to_string().contains("write to"), "{refused}");
    }

    for name in ["service:s", "view:stats"] {
        let wanted = Removable::Node(name.parse().expect("a node"));
        node.definitions().remove(&tester(), &wanted, "", Arc::new(|_| ())).await.expect("removes");
    }
    load(&node, payments(50..52, 1), false).await.expect("loads");
    assert_eq!(
        (rows(&node, copy.history).await.len(), rows(&node, copy.recorded_history()).await.len()),
        (0, 42)
    );
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writers_give_each_second_key_all_versions_of_an_event() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply(&node, with_copy()).await.expect("applies");
    let version = |shop: i64| payments(1..2, shop).replace("shop-1", &format!("shop-{shop}"));
    let pushes = futures::future::join_all((1..4).map(|shop| write(&node, version(shop))));
    let (_, loaded) = tokio::join!(pushes, load(&node, version(4), false));
    loaded.expect("loads");
    let copied = rows(&node, copy(&node).history).await;
    for shop in 1..5 {
        for amount in 1..5 {
            let expected = format!("card-1 shop-{shop} 1 {amount} {}", shop != amount);
            assert!(copied.iter().any(|row| row.starts_with(&expected)), "{expected}: {copied:?}");
        }
    }
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_the_past_and_the_future_move_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply(&node, with_copy()).await.expect("applies");
    let mut future = payment(4, 1);
    future["paid_at"] = json!("2099-01-01T00:00:00Z");
    let lines = format!("{}\n{future}\n", payment(1, 1));
    load(&node, lines.clone(), false).await.expect("loads");
    node.shutdown().await.expect("stops");
    drop(node);

    let node = open(directory.path()).await;
    write(&node, lines.replace("shop-1", "shop-2")).await;
    let copied = rows(&node, copy(&node).history).await;
    for expected in ["card-1 shop-1 1 1 true", "card-4 shop-1 4 1 true"] {
        assert!(copied.iter().any(|row| row.starts_with(expected)), "{expected}: {copied:?}");
    }
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_push_does_not_hold_up_other_writers() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply(&node, with_copy()).await.expect("applies");
    write(&node, payments(1..2, 1)).await;
    // A correction waits while it has the turn. A client that reads no answers leaves it there.
    let mut stalled = Box::pin(write(&node, payments(1..2, 2)));
    futures::FutureExt::now_or_never(stalled.as_mut());
    let other = tokio::time::timeout(std::time::Duration::from_secs(30), write(&node, payments(2..3, 1)));
    other.await.expect("gets the turn");
    drop(stalled);
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_copy_gets_the_earlier_events_before_its_service() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply(&node, without_copy()).await.expect("applies");
    write_all_kinds(&node, 1).await;
    let plan = node.definitions().apply(&tester(), &parsed(with_copy()), true).await.expect("plans");
    let (requester, confirmed) = (Requester::from(&tester()), Some(plan.catalog_version));
    let applying =
        node.definitions().apply_with_progress(requester, parsed(with_copy()), confirmed, Arc::new(|_| ()));
    let (applied, ()) = tokio::join!(applying, write_all_kinds(&node, 3));
    let applied = applied.expect("applies");
    assert!(applied.applied && applied.changes.len() == plan.changes.len());
    assert_eq!((node.catalog().services().count(), node.catalog().incomplete_copies().count()), (1, 0));
    assert_eq!(same_rows(&node).await.len(), 79);
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fill_that_failed_continues_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply(&node, without_copy()).await.expect("applies");
    let mut lost = payment(700, 1);
    lost["paid_at"] = json!(happened(-9).to_string());
    load(&node, format!("{lost}\n"), false).await.expect("loads");
    let (path, aside) = (blob_path(directory.path(), &segments(&node)[0]), directory.path().join("aside"));
    write_all_kinds(&node, 1).await;
    node.shutdown().await.expect("stops");
    drop(node);
    fs::rename(&path, &aside).expect("loses a segment");

    let node = open(directory.path()).await;
    let version = node.catalog().version();
    let failed = apply(&node, with_copy()).await.expect_err("a segment is lost").to_string();
    assert!(failed.contains("the views were applied, but not the services"), "{failed}");
    lost["merchant_id"] = json!("shop-1");
    let moved = push_as(&node, &tester(), &view_named(&node, "payments"), format!("{lost}\n"), None).await;
    assert!(moved.is_err(), "the earlier second key is in the lost segment");
    // It must outrank the event that is copied later.
    write(&node, payments(2..3, 9)).await;
    node.shutdown().await.expect("stops");
    drop(node);
    fs::rename(&aside, &path).expect("copies it from a backup");

    let node = open(directory.path()).await;
    let applied = node.definitions().apply_confirmed(&tester(), &parsed(with_copy()), version).await;
    assert!(applied.expect("does the rest").applied);
    let rows = same_rows(&node).await;
    assert!(rows.len() == 41 && rows[40].starts_with("card-2 shop-2 2 9"), "{rows:?}");
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn either_key_erases_events_from_the_original_and_the_copy() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply(&node, with_copy()).await.expect("applies");
    write_all_kinds(&node, 1).await;
    for (entity, key, count) in [("merchant", "shop-1", 14), ("card", "card-2", 7)] {
        let encoded = EntityKey::encode(&[KeyValue::String(key)]).expect("short");
        let keys: EntityKeys =
            [(("p".parse().expect("a name"), entity.parse().expect("a name")), [encoded].into())].into();
        let eraser = node.erasures().row_eraser().clone();
        let counted = eraser.count(&keys).await.expect("counts").views;
        assert_eq!(counted, [RowsOfView { view: "p/payments@v1".into(), rows: count }]);
        let mut expected = same_rows(&node).await;
        expected.retain(|row| !row.contains(key));

        let erasure = eraser.begin(&Requester::from(&tester()), &keys, "order").await.expect("begins");
        let erasing = |cancellation: Cancellation| async move {
            let progress: OnProgress = Arc::new(|_| ());
            eraser
                .finish(eraser.erase_from_segments(erasure, Some(&keys), &progress, &cancellation).await?)
                .await
        };
        node.tasks().work::<_, Error, _>(erasing).await.expect("erases");
        assert_eq!(same_rows(&node).await, expected);
    }
    let before = same_rows(&node).await;
    // The first has the merchant, the second has the card, and the third has neither.
    write(&node, payments([46, 47, 48].into_iter(), 1)).await;
    load(&node, payments([61, 62, 66].into_iter(), 1), false).await.expect("loads");
    assert_eq!(same_rows(&node).await.len(), before.len() + 2);
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_follows_the_retention_of_its_original() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    let mut file = with_copy();
    file["views"][0]["retention"] = json!("2d");
    apply(&node, file).await.expect("applies");
    let mut recent = payment(100, 1);
    recent["paid_at"] = json!(node.time().now().to_string());
    load(&node, payments(1..10, 1) + &recent.to_string(), false).await.expect("loads");
    let copy = copy(&node);
    for history in [copy.history, copy.recorded_history()] {
        node.maintenance().remove_old_rows(history).await.expect("removes");
    }
    assert_eq!(same_rows(&node).await.len(), 1);
    verify_and_stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_loaded_once_if_every_row_is_an_event() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    let mut file = events(json!("row"));
    apply(&node, file.clone()).await.expect("applies");
    let lines = || payments(1..4, 1).replace('}', ", \"fee\": 1}");
    let (first, second) = tokio::join!(load(&node, lines(), false), load(&node, lines(), false));
    assert_ne!(first.expect("loads").already_loaded, second.expect("loads").already_loaded);
    let refused = load(&node, lines(), true).await.expect_err("would count twice");
    assert!(refused.to_string().contains("leave out `--again`"), "{refused}");
    file["views"][0]["features"]
        .as_array_mut()
        .expect("a list")
        .push(json!({"name": "fee", "type": "int64"}));
    apply(&node, file).await.expect("applies");
    assert!(load(&node, lines(), false).await.expect("skips").already_loaded);
    assert_eq!(node.health().status().sealed_rows, 3);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_is_refused_if_deletions_lack_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply(&node, without_copy()).await.expect("applies");
    // It has no merchant.
    write(&node, deletion(7)).await;
    for is_sealed in [false, true] {
        if is_sealed {
            node.maintenance().bound_open_runs(0).await.expect("freezes");
            eventually("sealing", || node.health().status().open_rows == 0).await;
        }
        for identity in [json!("row"), json!(["payment_id", "merchant_id"])] {
            let refused = apply(&node, events(identity)).await.expect_err("the deletion would be void");
            assert!(
                refused.kind() == ErrorKind::Invalid && refused.to_string().contains("has deletions"),
                "{refused}"
            );
        }
    }
    apply(&node, events(json!(["payment_id", "amount"]))).await.expect("the deletion has these");
    apply(&node, events(Value::Null)).await.expect("applies");
    apply(&node, without_copy()).await.expect_err("deletions needed no features meanwhile");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_warns_if_the_events_of_the_window_do_not_fit() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open_with(directory.path(), 0, limits::LOG_BYTES).await.expect("the store opens");
    apply(&node, without_copy()).await.expect("applies");
    let mut recent = payment(100, 1);
    recent["paid_at"] = json!(node.time().now().to_string());
    write(&node, payments(1..10, 1) + &format!("{recent}\n{recent}\n")).await;
    let plan = node.definitions().apply(&tester(), &parsed(with_copy()), true).await.expect("plans");
    let change = plan.changes.iter().find(|change| change.name == "stats@v1").expect("is new");
    assert!(change.details.concat().contains("about 2 events"), "{change:?}");
    assert!(change.notices.iter().any(|notice| notice.code == NoticeCode::CacheTooSmall), "{change:?}");
    node.shutdown().await.expect("stops");
}
