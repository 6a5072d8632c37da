//! A store whose view `orders` follows a script.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use arrow::{
    array::{AsArray, Int64Array, RecordBatch},
    datatypes::Int64Type,
};
use lineate_harness::{DEADLINE, eventually_async};
use lineate_node::{
    Node, SystemClock, SystemDisk,
    api::{LookupRequest, Options, SourceStatus},
    system,
};
use lineate_sources::{Connection, Connections, Sources, System};
use lineate_training::{DatasetRequest, DatasetRows};
use lineate_types::{Name, TimestampUs, limits};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::script::{CONNECTORS, Script, ScriptStep};

/// The event time and the created time of [`order`].
const ORDERED_AT: &str = "2024-03-01T00:00:00Z";

/// A node, and the tasks of its sources.
pub(crate) struct ScriptedStore {
    script: Script,
    directory: TempDir,
    node: Node,
    sources: Sources,
    stop: CancellationToken,
    supervisor: JoinHandle<()>,
}

/// A row of `orders`. All versions of it state the same times.
pub(crate) fn order(id: i64, amount: impl Into<Value>) -> Value {
    json!({"id": id, "ordered_at": ORDERED_AT, "created_at": ORDERED_AT, "amount": amount.into()})
}

impl ScriptedStore {
    /// Creates the store. `settings` returns further settings of the view, with its `source`, for the name of the topic or table. The
    /// connections are called `bus` and `database`.
    pub(crate) async fn create(settings: impl FnOnce(&str) -> Value) -> Self {
        let script = Script::new();
        let mut view = json!({
            "name": "orders", "entity": "customer", "event_time": "ordered_at", "created_time": "created_at",
            "features": [{"name": "amount", "type": "int64"}]
        });
        for (setting, value) in settings(&script.name).as_object().expect("an object") {
            view[setting] = value.clone();
        }
        let definitions = serde_json::from_value(json!({
            "project": "shop",
            "entities": [{"name": "customer", "keys": [{"name": "id", "type": "int64"}]}],
            "views": [view],
            "services": [{"name": "amounts", "features": ["orders.amount"]}]
        }));

        let store = Self::start(script, tempfile::tempdir().expect("a directory")).await;
        store
            .node
            .definitions()
            .apply(&system(), &definitions.expect("valid"), false)
            .await
            .expect("applies");
        store
    }

    /// Stops the node and its sources, and opens its directory again.
    pub(crate) async fn restart(self) -> Self {
        let Self { script, directory, node, stop, supervisor, .. } = self;
        stop.cancel();
        supervisor.await.expect("the sources stop");
        node.shutdown().await.expect("the node stops");
        drop(node);
        Self::start(script, directory).await
    }

    async fn start(script: Script, directory: TempDir) -> Self {
        let node = open_node(directory.path()).await;
        let (sources, stop) = (Sources::new(connections(), Some(CONNECTORS)), CancellationToken::new());
        let supervisor = tokio::spawn(sources.clone().run(node.clone(), stop.clone()));
        Self { script, directory, node, sources, stop, supervisor }
    }

    pub(crate) fn now(&self) -> TimestampUs {
        self.node.time().now()
    }

    /// Adds steps to the script, and waits until the source has committed them. Returns a time for a label between these steps and
    /// the next ones.
    pub(crate) async fn play(&self, steps: impl IntoIterator<Item = ScriptStep>) -> TimestampUs {
        steps.into_iter().for_each(|step| self.script.append(step));
        let (project, view) = (name("shop"), name("orders"));
        match tokio::time::timeout(DEADLINE, self.sources.wait(&self.node, &project, &view)).await {
            Ok(waited) => waited.expect("the source runs"),
            Err(_) => unreachable!("the source does not catch up: {:?}", self.status().await),
        }

        // Messages are dated in whole milliseconds, so the next one must not share the millisecond of a label.
        let committed_by = self.now();
        eventually_async!(self.now().0 / 1_000 > committed_by.0 / 1_000, "the clock goes on");
        committed_by
    }

    pub(crate) async fn status(&self) -> SourceStatus {
        self.node.sources().known_to_leader(None, None).await.expect("answers").pop().expect("has a source")
    }

    /// The amounts that a lookup returns now.
    pub(crate) async fn served(&self, ids: &[i64]) -> Vec<Option<i64>> {
        let ids = Arc::new(Int64Array::from(ids.to_vec())) as _;
        let request = LookupRequest {
            project: None,
            service: "amounts".parse().expect("a name"),
            entities: RecordBatch::try_from_iter([("id", ids)]).expect("a table"),
            at: None,
        };
        let reply = self.node.lookups().lookup(&request).await.expect("answers");
        reply.features.column(0).as_primitive::<Int64Type>().iter().collect()
    }

    /// The amounts that a new training set in the default mode gives to labels of one key.
    pub(crate) async fn labelled(&self, id: i64, times: &[TimestampUs]) -> Vec<Option<i64>> {
        let labels: String = times.iter().map(|time| format!("{id},{time}\n")).collect();
        let mut upload = self.node.writes().upload().await.expect("uploads");
        upload.write(format!("id,labelled_at\n{labels}").into()).await.expect("writes");
        let request = DatasetRequest {
            project: None,
            name: name("labels"),
            service: "amounts".parse().expect("a name"),
            spine: upload.finish().await.expect("finishes").id,
            spine_path: "labels.csv".into(),
            time_column: "labelled_at".into(),
            mode: None,
            snapshot: None,
            run: None,
            window_rows: limits::TRAINING_WINDOW_ROWS,
        };
        lineate_training::create(&self.node, &system(), request, Default::default(), Arc::new(|_| ()))
            .await
            .expect("is made");

        let newest = self.node.records().dataset(&name("shop"), &"labels".parse().expect("a name"));
        let mut amounts = Vec::new();
        for rows in DatasetRows::new(&self.node, &newest.expect("exists")).expect("is stored") {
            let rows = rows.expect("reads");
            amounts.extend(rows.columns().last().expect("has the feature").as_primitive::<Int64Type>());
        }
        amounts
    }
}

async fn open_node(directory: &Path) -> Node {
    let options = Options {
        data_dir: directory.to_owned(),
        create: true,
        cache_bytes: limits::CACHE_BYTES,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(SystemClock),
        disk: Arc::new(SystemDisk),
        expressions: None,
        objects: None,
        signing_key: None,
    };
    Node::open(options).await.expect("the store opens")
}

/// The scripted reader ignores where they lead.
fn connections() -> Connections {
    let connection = |called: &str, system: System| Connection {
        name: name(called),
        projects: vec![name("shop")],
        system,
        allow: vec!["*".into()],
        options: BTreeMap::from([("uri".into(), "unused".into())]),
        secret_files: BTreeMap::new(),
    };
    let bus = connection("bus", System::Kafka { brokers: "unused".into(), registry: None });
    Connections::new(vec![bus, connection("database", System::Postgresql)]).expect("are valid")
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}
