//! A small store with two projects, and helpers for queries.

use std::{sync::Arc, time::Duration};

use arrow::{
    array::RecordBatch,
    util::display::{ArrayFormatter, FormatOptions},
};
use futures::TryStreamExt;
use lineate_node::{
    Error, InputRows, Node, SystemClock, SystemDisk,
    api::{DefinitionChanges, Freshness, LoadFile, LoadRequest, Options},
    sql::{MayRead, Query, QueryRows, SqlEngine, SqlTimeouts},
};
use lineate_training::DatasetRequest;
use lineate_types::{Name, Principal, TimestampUs, limits};
use tempfile::TempDir;

use crate::executors::resources;

/// A store, and an engine for queries about it.
pub(crate) struct Store {
    pub(crate) node: Node,
    pub(crate) engine: Arc<dyn SqlEngine>,
    _directory: TempDir,
}

fn tester() -> Principal {
    Principal("local:tester".into())
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

/// A caller that may read everything.
pub(crate) fn everything() -> MayRead {
    Arc::new(|_| Ok(()))
}

impl Store {
    pub(crate) async fn open() -> Self {
        let minute = Duration::from_secs(60);
        Self::with_timeouts(SqlTimeouts { query: minute, idle: minute }).await
    }

    pub(crate) async fn with_timeouts(timeouts: SqlTimeouts) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let options = Options {
            data_dir: directory.path().to_owned(),
            create: true,
            cache_bytes: limits::CACHE_BYTES,
            log_bytes: limits::LOG_BYTES,
            clock: Arc::new(SystemClock),
            disk: Arc::new(SystemDisk),
            expressions: Some(lineate_query::compile),
            objects: None,
            signing_key: None,
        };
        let node = Node::open(options).await.expect("the store opens");
        let engine = lineate_query::start(node.clone(), timeouts, resources()).expect("starts");
        let store = Self { node, engine, _directory: directory };
        for definitions in [include_str!("../sql/flights.json"), include_str!("../sql/hotels.json")] {
            store.apply(serde_json::from_str(definitions).expect("JSON")).await.expect("applies");
        }
        store
    }

    pub(crate) async fn apply(&self, definitions: serde_json::Value) -> Result<DefinitionChanges, Error> {
        let definitions = serde_json::from_value(definitions).expect("definitions");
        self.node.definitions().apply(&tester(), &definitions, false).await
    }

    /// With the rows in `tests/sql`: in a segment and in memory, one of them replaced, one deleted and one in the future.
    pub(crate) async fn with_rows() -> Self {
        let store = Self::open().await;
        store.load(include_str!("../sql/loaded.ndjson")).await;
        store.push_lines("flights", "weather", include_str!("../sql/pushed.ndjson").to_owned()).await;
        store
    }

    /// Pushes rows, given as JSON.
    pub(crate) async fn push(&self, project: &str, view: &str, rows: &[serde_json::Value]) {
        self.push_lines(project, view, rows.iter().map(|row| format!("{row}\n")).collect()).await;
    }

    async fn push_lines(&self, project: &str, view: &str, lines: String) {
        let view = view.parse().expect("a name");
        let view = self.node.catalog().view(&name(project), &view).expect("defined").clone();
        let pusher = self.node.writes().pusher(&tester(), &view);
        let rows = pusher.prepare(InputRows::Ndjson(lines.into()), 0, None).await.expect("fits");
        pusher.write(rows).await.expect("is taken").await.expect("is written");
    }

    /// Loads weather, one JSON object a line. It is stored in a segment.
    pub(crate) async fn load(&self, rows: &str) {
        let request = LoadRequest {
            project: Some(name("flights")),
            view: "weather".parse().expect("a name"),
            files: vec![LoadFile {
                path: "rows.ndjson".into(),
                upload: self.upload(rows.to_owned()).await,
                hash: None,
            }],
            again: false,
            run: None,
            reading: Default::default(),
        };
        self.node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads");
    }

    /// Creates the training set `late` from the labels in `tests/sql`.
    pub(crate) async fn train(&self) {
        let labels = include_str!("../sql/labels.csv").to_owned();
        self.create("flights", "late", "delays", labels).await;
    }

    /// Creates a training set. The column `happened` of the labels has their times.
    pub(crate) async fn create(&self, project: &str, dataset: &str, service: &str, labels: String) {
        let request = DatasetRequest {
            project: Some(name(project)),
            name: name(dataset),
            service: service.parse().expect("a name"),
            spine: self.upload(labels).await,
            spine_path: "labels".into(),
            time_column: "happened".into(),
            mode: None,
            snapshot: None,
            run: None,
            window_rows: limits::TRAINING_WINDOW_ROWS,
        };
        lineate_training::create(&self.node, &tester(), request, Default::default(), Arc::new(|_| ()))
            .await
            .expect("joins");
    }

    async fn upload(&self, content: String) -> u64 {
        let mut sink = self.node.writes().upload().await.expect("uploads");
        sink.write(content.into()).await.expect("writes");
        sink.finish().await.expect("finishes").id
    }

    /// A time that includes all rows so far, and none of the later ones.
    pub(crate) async fn now(&self) -> TimestampUs {
        self.node.lookups().lookup_time(None, Freshness::default()).await.expect("a time").read_point()
    }

    /// The result of a statement as CSV.
    pub(crate) async fn sql(&self, statement: &str) -> String {
        self.ask(query(statement)).await.unwrap_or_else(|error| panic!("{statement}: {error}"))
    }

    /// The error of a statement.
    pub(crate) async fn refusal(&self, statement: &str) -> String {
        match self.ask(query(statement)).await {
            Ok(rows) => panic!("{statement} returns {rows}"),
            Err(error) => error.to_string(),
        }
    }

    /// The result of a query as CSV.
    pub(crate) async fn ask(&self, query: Query) -> Result<String, Error> {
        let lines = self.lines(query, "").await?;
        Ok(lines.into_iter().map(|line| line.join(",") + "\n").collect())
    }

    /// The names of the columns, and the rows.
    pub(crate) async fn lines(&self, query: Query, null: &str) -> Result<Vec<Vec<String>>, Error> {
        let QueryRows { schema, mut batches } = self.engine.run(query).await?;
        let mut lines = vec![schema.fields().iter().map(|field| field.name().clone()).collect()];
        while let Some(batch) = batches.try_next().await? {
            lines.extend(lines_of(&batch, null));
        }
        Ok(lines)
    }
}

/// The rows of a batch as text, with `null` for values that are missing.
pub(crate) fn lines_of(batch: &RecordBatch, null: &str) -> Vec<Vec<String>> {
    let options = FormatOptions::default().with_null(null);
    let columns = batch.columns().iter();
    let columns = columns.map(|column| ArrayFormatter::try_new(column.as_ref(), &options));
    let columns = columns.collect::<Result<Vec<_>, _>>().expect("prints");
    let line = |row| columns.iter().map(|column| column.value(row).to_string()).collect();
    (0..batch.num_rows()).map(line).collect()
}

pub(crate) fn query(statement: &str) -> Query {
    Query::new(statement.to_owned(), everything())
}
