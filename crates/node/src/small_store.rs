//! A small store with one view and one service, for unit tests.

use std::{path::PathBuf, sync::Arc};

use lineate_replica::system;
use lineate_types::{HistoryId, limits};

use crate::{InputRows, Node, SystemClock, SystemDisk, api::Options};

/// Opens the store, and creates it if necessary.
pub(crate) async fn open(data_dir: PathBuf) -> Node {
    let options = Options {
        data_dir,
        create: true,
        cache_bytes: limits::CACHE_BYTES,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(SystemClock),
        disk: Arc::new(SystemDisk),
        expressions: None,
        objects: None,
        signing_key: None,
    };
    let node = Node::open(options).await.expect("the store opens");
    let definitions = serde_json::from_value(serde_json::json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{
            "name": "counters", "entity": "thing", "event_time": "happened",
            "features": [{"name": "value", "type": "int64"}]
        }],
        "services": [{"name": "s", "features": ["counters.value"]}]
    }));
    node.definitions().apply(&system(), &definitions.expect("valid"), false).await.expect("applies");
    node
}

/// Writes one row.
pub(crate) async fn push(node: &Node) -> HistoryId {
    let (project, view) = ("p".parse().expect("a name"), "counters".parse().expect("a name"));
    let view = node.catalog().view(&project, &view).expect("defined").clone();
    let line = "{\"id\": \"a\", \"happened\": \"2024-01-01T00:00:00Z\", \"value\": 1}\n";
    let pusher = node.writes().pusher(&system(), &view);
    let rows = pusher.prepare(InputRows::Ndjson(line.into()), 0, None).await.expect("fits");
    pusher.write(rows).await.expect("is taken").await.expect("is written");
    view.history
}
