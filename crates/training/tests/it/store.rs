//! A store in a temporary directory, with helpers for tests.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use lineate_ledger::Commitment;
use lineate_node::{
    DiskSpace, Node, SystemClock, SystemDisk,
    api::{EntityKeys, ErasureTerm, Intent, LoadFile, LoadReport, LoadRequest, OnProgress, Options},
};
use lineate_state::{
    catalog::{Revising, authored::Definitions},
    command::CreateDataset,
    level::Level,
};
use lineate_training::{DatasetReport, DatasetRequest, Result, RowsOfKeys, erase_entities, plan_erasure};
use lineate_types::{CountsFrom, Hash, MatchMode, Principal, TimestampUs, limits};
use serde_json::json;

pub(crate) fn tester() -> Principal {
    Principal("local:tester".into())
}

pub(crate) fn quiet() -> OnProgress {
    Arc::new(|_| ())
}

/// Returns what an ordinary erasure of some keys would erase.
pub(crate) async fn count_rows(node: &Node, keys: EntityKeys, progress: OnProgress) -> Result<RowsOfKeys> {
    Ok(plan_erasure(node, None, keys, ErasureTerm::Ordinary, progress).await?.rows)
}

/// Erases some keys in the ordinary way, and returns what was erased.
pub(crate) async fn erase_rows(
    node: &Node,
    principal: &Principal,
    keys: EntityKeys,
    order: String,
    progress: OnProgress,
) -> Result<RowsOfKeys> {
    Ok(erase_entities(node, None, principal, keys, ErasureTerm::Ordinary, order, progress).await?.rows)
}

/// Weather by airport, with a created time and a TTL. The service uses the view twice, with different keys.
pub(crate) fn definitions() -> Definitions {
    serde_json::from_value(json!({
        "project": "flights",
        "entities": [{"name": "airport", "keys": [{"name": "origin", "type": "string"}]}],
        "views": [{
            "name": "weather", "entity": "airport", "event_time": "event_timestamp",
            "created_time": "created_timestamp", "ttl": "3h", "owner": "ops@example.com",
            "features": [{"name": "temp", "type": "float64"}, {"name": "wind_dir", "type": "int64"}]
        }],
        "services": [{
            "name": "delay_model",
            "features": ["weather.temp", {"view": "weather", "as": "dest_weather", "keys": {"origin": "dest"}}]
        }]
    }))
    .expect("valid definitions")
}

/// Applies definitions in the last revision whose writes store all times as they are sent. So a test of readers can store any history.
/// Its training sets must name the version of their service.
pub(crate) async fn apply_with_given_times(node: &Node, file: Definitions) {
    let revising = Revising::at(Level::KEPT_PAST, false);
    let applied =
        node.definitions().apply_revising((&tester()).into(), file, Intent::Apply, revising, quiet()).await;
    applied.expect("applies");
}

/// Applies definitions in the latest revision, and gives all their views a `counts_from`.
pub(crate) async fn apply_counting_from(node: &Node, mut file: Definitions, counts_from: CountsFrom) {
    for view in &mut file.views {
        view.counts_from = Some(counts_from);
    }
    node.definitions().apply(&tester(), &file, false).await.expect("applies");
}

pub(crate) async fn open(path: &Path) -> Node {
    open_on(path, Arc::new(SystemDisk)).await
}

pub(crate) async fn open_on(path: &Path, disk: Arc<dyn DiskSpace>) -> Node {
    let options = Options {
        data_dir: path.to_owned(),
        create: true,
        cache_bytes: limits::CACHE_BYTES,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(SystemClock),
        disk,
        expressions: None,
        objects: None,
        signing_key: None,
    };
    Node::open(options).await.expect("the store opens")
}

pub(crate) async fn upload(node: &Node, content: impl Into<Bytes>) -> u64 {
    let mut sink = node.writes().upload().await.expect("uploads");
    sink.write(content.into()).await.expect("writes");
    sink.finish().await.expect("finishes").id
}

pub(crate) async fn ingest(node: &Node, view: &str, content: &str) -> lineate_node::Result<LoadReport> {
    let upload = upload(node, content.to_owned()).await;
    let request = LoadRequest {
        project: None,
        view: view.parse().expect("a name"),
        files: vec![LoadFile { path: "rows.ndjson".into(), upload, hash: None }],
        again: false,
        run: None,
        reading: Default::default(),
    };
    node.writes().ingest(&tester(), request, quiet()).await
}

pub(crate) async fn create(
    node: &Node,
    spine: &str,
    mode: Option<MatchMode>,
    snapshot: Option<TimestampUs>,
) -> Result<DatasetReport> {
    create_named(node, "delays", "delay_model", spine, mode, snapshot).await
}

pub(crate) async fn create_named(
    node: &Node,
    name: &str,
    service: &str,
    spine: &str,
    mode: Option<MatchMode>,
    snapshot: Option<TimestampUs>,
) -> Result<DatasetReport> {
    let request = DatasetRequest { mode, snapshot, ..request(node, name, service, spine).await };
    lineate_training::create(node, &tester(), request, Default::default(), quiet()).await
}

/// Returns a request for a training set in the default mode, with the current snapshot.
pub(crate) async fn request(node: &Node, name: &str, service: &str, spine: &str) -> DatasetRequest {
    DatasetRequest {
        project: None,
        name: name.parse().expect("a name"),
        service: service.parse().expect("a name"),
        spine: upload(node, spine.to_owned()).await,
        spine_path: "spine.csv".into(),
        time_column: "event_timestamp".into(),
        mode: None,
        snapshot: None,
        run: None,
        window_rows: limits::TRAINING_WINDOW_ROWS,
    }
}

/// Returns the logical hash of each column of a training set.
pub(crate) fn column_hashes(node: &Node, draft: &CreateDataset) -> Vec<Hash> {
    let hashes =
        node.texts().open_hashes(Commitment(draft.hashes)).expect("are kept").expect("are not erased");
    hashes[..draft.columns.len()].to_vec()
}
