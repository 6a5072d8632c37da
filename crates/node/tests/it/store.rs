//! A store in a temporary directory with one view of counters, and helpers for the tests.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arrow::{
    array::{Array, AsArray, RecordBatch, StringArray},
    datatypes::Int64Type,
};
use lineate_harness::eventually_async;
use lineate_node::{
    Cancellation, CompactionBounds, DiskSpace, Error, InputRows, Node, SystemClock, SystemDisk,
    WithdrawRequest, Written,
    api::{EntityKeys, LoadFile, LoadRequest, LookupReply, LookupRequest, OnProgress, Options},
};
use lineate_state::{catalog::authored::Definitions, command::WithdrawnRows};
use lineate_types::{
    EntityKey, Hash, KeyValue, Name, PastTime, Principal, Requester, SessionPosition, TimestampUs,
    ViewDefinition, limits,
};

pub(crate) fn tester() -> Principal {
    Principal("local:tester".into())
}

pub(crate) fn definitions() -> Definitions {
    definitions_with(&[])
}

/// Like [`definitions`], with more features, given by name and type.
pub(crate) fn definitions_with(more: &[(&str, &str)]) -> Definitions {
    let features = [("value", "int64"), ("label", "string")].iter().chain(more);
    let features: Vec<_> =
        features.map(|(name, data_type)| serde_json::json!({"name": name, "type": data_type})).collect();
    serde_json::from_value(serde_json::json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{
            "name": "counters", "entity": "thing", "event_time": "happened",
            "features": features
        }],
        "services": [{"name": "s", "features": ["counters.value"]}]
    }))
    .expect("valid definitions")
}

pub(crate) async fn open_with(path: &Path, cache_bytes: usize, log_bytes: u64) -> Result<Node, Error> {
    open_on(path, cache_bytes, log_bytes, Arc::new(SystemDisk)).await
}

pub(crate) async fn open_on(
    path: &Path,
    cache_bytes: usize,
    log_bytes: u64,
    disk: Arc<dyn DiskSpace>,
) -> Result<Node, Error> {
    let options = Options {
        data_dir: path.to_owned(),
        create: true,
        cache_bytes,
        log_bytes,
        clock: Arc::new(SystemClock),
        disk,
        expressions: None,
        objects: None,
        signing_key: None,
    };
    Node::open(options).await
}

pub(crate) async fn open(path: &Path, cache_bytes: usize) -> Node {
    let node = open_with(path, cache_bytes, limits::LOG_BYTES).await.expect("the store opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    node
}

pub(crate) fn view(node: &Node) -> ViewDefinition {
    view_named(node, "counters")
}

pub(crate) fn view_named(node: &Node, name: &str) -> ViewDefinition {
    let project = Name::new("p").expect("a name");
    node.catalog().view(&project, &name.parse().expect("a name")).expect("defined").clone()
}

/// The event time of a value.
pub(crate) fn happened(value: i64) -> TimestampUs {
    TimestampUs(1_700_000_000_000_000 + value)
}

/// A row for an id. Greater values have later event times, so the greatest one wins.
pub(crate) fn line(id: &str, value: i64) -> String {
    let happened = happened(value);
    format!("{{\"id\": \"{id}\", \"happened\": \"{happened}\", \"value\": {value}, \"label\": \"{id}\"}}\n")
}

pub(crate) async fn push(node: &Node, view: &ViewDefinition, lines: String) {
    push_as(node, &tester(), view, lines, None).await.expect("is written");
}

/// Pushes rows, optionally as a request of a session.
pub(crate) async fn push_as(
    node: &Node,
    principal: &Principal,
    view: &ViewDefinition,
    lines: String,
    position: Option<SessionPosition>,
) -> Result<Written, Error> {
    let pusher = node.writes().pusher(principal, view);
    let rows = pusher.prepare(InputRows::Ndjson(lines.into()), 0, position).await?;
    pusher.write(rows).await?.await
}

pub(crate) async fn load(node: &Node, lines: String) {
    let request = load_request(node, lines).await;
    node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads");
}

/// A load request for some lines, which are already uploaded.
pub(crate) async fn load_request(node: &Node, lines: String) -> LoadRequest {
    let mut sink = node.writes().upload().await.expect("uploads");
    sink.write(lines.into()).await.expect("writes");
    let upload = sink.finish().await.expect("finishes");
    LoadRequest {
        project: None,
        view: "counters".parse().expect("a name"),
        files: vec![LoadFile { path: "rows.ndjson".into(), upload: upload.id, hash: Some(upload.hash) }],
        again: false,
        run: None,
        reading: Default::default(),
    }
}

/// Withdraws the load or the push with a commit time.
pub(crate) async fn withdraw(node: &Node, commit: TimestampUs) {
    let load = node.meta().read().loads().find(|(_, load)| load.commit_time == commit).map(|(id, _)| id);
    let pushed = WithdrawnRows::Pushed { views: vec![view(node).id], first: commit, last: commit };
    let request = WithdrawRequest { rows: load.map_or(pushed, WithdrawnRows::Load), reason: String::new() };
    node.writes().withdraw(&tester(), &request).await.expect("withdraws");
}

/// Erases the rows of an id.
pub(crate) async fn erase(node: &Node, id: &str) {
    let entity = ("p".parse().expect("a name"), "thing".parse().expect("a name"));
    let keys: EntityKeys =
        [(entity, [EntityKey::encode(&[KeyValue::String(id)]).expect("short")].into())].into();
    let eraser = node.erasures().row_eraser().clone();
    let erasing = |cancellation: Cancellation| async move {
        let (_turn, progress): (_, OnProgress) = (eraser.turn().await, Arc::new(|_| ()));
        let erasure = eraser.begin(&Requester::from(&tester()), &keys, "order").await?;
        eraser.finish(eraser.erase_from_segments(erasure, Some(&keys), &progress, &cancellation).await?).await
    };
    node.tasks().work::<_, Error, _>(erasing).await.expect("erases");
}

pub(crate) async fn seal(node: &Node) {
    node.reads().snapshot(None, &[view(node).history]).await.expect("seals");
}

pub(crate) async fn compact(node: &Node) {
    node.maintenance().compact(view(node).history, &CompactionBounds::down_to(1)).await.expect("compacts");
}

/// Waits until all sealed rows are in the cache, as far as there is room.
pub(crate) async fn folded(node: &Node) {
    eventually_async!(node.lookups().cache_stats().folding == 0, "{:?}", node.lookups().cache_stats());
    // What was merged counts from then on, and the time of a lookup can be a little earlier.
    tokio::time::sleep(Duration::from_millis(20)).await;
}

pub(crate) async fn look(node: &Node, ids: &[String]) -> LookupReply {
    look_at(node, ids, None).await
}

pub(crate) async fn look_at(node: &Node, ids: &[String], at: Option<TimestampUs>) -> LookupReply {
    node.lookups().lookup(&lookup_request(ids, at)).await.expect("answers")
}

pub(crate) fn lookup_request(ids: &[String], at: Option<TimestampUs>) -> LookupRequest {
    let ids = Arc::new(StringArray::from(ids.to_vec())) as _;
    LookupRequest {
        project: None,
        service: "s".parse().expect("a name"),
        entities: RecordBatch::try_from_iter([("id", ids)]).expect("a table"),
        at: at.map(PastTime::from),
    }
}

pub(crate) fn values(reply: &LookupReply) -> Vec<Option<i64>> {
    let column = reply.features.column(0);
    assert_eq!(column.len(), reply.features.num_rows());
    column.as_primitive::<Int64Type>().iter().collect()
}

/// Waits until background work makes the condition true.
pub(crate) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    eventually_async!(holds(), "{what} does not come about");
}

/// Where a store has a blob.
pub(crate) fn blob_path(data_dir: &Path, blob: &Hash) -> PathBuf {
    let hex = blob.to_hex();
    data_dir.join("blobs").join(&hex[..2]).join(&hex)
}

/// The Parquet files of all segments, in the order in which these were written.
pub(crate) fn segments(node: &Node) -> Vec<Hash> {
    let rows = node.rows().read();
    let sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
    sealed.map(|sealed| sealed.segment.segment).collect()
}

/// The number of blobs, without referenced blobs of sealed texts.
pub(crate) fn blobs(node: &Node) -> u64 {
    let texts: Vec<_> = node.meta().read().texts().blobs().map(|(blob, _)| *blob).collect();
    let mut count = 0;
    let counted = node.files().blobs().list(&mut |blob, _| {
        count += u64::from(!texts.contains(&blob));
        Ok(())
    });
    counted.expect("lists");
    count
}
