//! A store of payments with a clock that the test moves. It remembers what was written, and compares answers with the brute force.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Float32Array, Float64Array, Int64Array,
        RecordBatch, Scalar, StringArray, TimestampMicrosecondArray,
    },
    compute::{concat_batches, kernels::numeric::div},
    datatypes::{
        DataType as ArrowType, Decimal128Type, Float32Type, Float64Type, Int64Type, SchemaRef,
        TimestampMicrosecondType,
    },
};
use lineate_node::{
    CompactionBounds, HostClock, InputRows, Node, SystemDisk, WithdrawRequest,
    api::{LoadFile, LoadRequest, LookupRequest, Options, Status},
    expressions::{CompiledExpression, Expression},
};
use lineate_state::command::WithdrawnRows;
use lineate_training::{DatasetRows, verify};
use lineate_types::{
    DataType, DurationUs, EntityKey, HistoryId, KeyValue, MatchMode, PastTime, TimestampUs, limits,
};
use parquet::arrow::ArrowWriter;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::brute::{self, Cell, Feature, HOME_TTL, Identity, Moment, Row};
use crate::store::{apply_with_given_times, create_named, erase_rows, quiet, tester, upload};

/// When the store begins.
pub(super) const START: i64 = 1_800_000_000_000_000;

/// What a store is like.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) seed: u64,
    pub(super) identity: Identity,
    pub(super) has_created_time: bool,
    pub(super) cache_bytes: usize,
}

/// The keys that a caller sends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Keys {
    pub(super) card: Option<u64>,
    pub(super) merchant: Option<i64>,
}

pub(super) struct Bank {
    pub(super) setup: Setup,
    pub(super) payments: Vec<Row>,
    pub(super) homes: Vec<Row>,
    features: &'static [Feature],
    has_second_key: bool,
    clock: Arc<Clock>,
    /// `None` only during a restart, because the last handle must be dropped to unlock the directory.
    node: Option<Node>,
    directory: TempDir,
}

struct Clock(AtomicI64);

/// The expressions of the features. The tests of `lineate-query` have those of the real engine.
#[derive(Debug)]
enum Formula {
    IsPositive,
    /// Fails for all rows if one has a zero, and panics if one has -2.
    HundredBy,
}

impl Bank {
    /// Opens an empty store with aggregates by card.
    pub(super) async fn open(setup: Setup, features: &'static [Feature]) -> Self {
        let (clock, directory) = (Arc::new(Clock(START.into())), tempfile::tempdir().expect("a directory"));
        let (payments, homes) = (Vec::new(), Vec::new());
        let mut bank =
            Self { setup, payments, homes, features, has_second_key: false, clock, node: None, directory };
        bank.start().await;
        bank.apply().await;
        bank
    }

    pub(super) fn node(&self) -> &Node {
        self.node.as_ref().expect("open")
    }

    pub(super) fn now(&self) -> i64 {
        self.clock.system().0
    }

    pub(super) fn pass(&self, time: i64) {
        self.clock.0.fetch_add(time, Ordering::SeqCst);
    }

    pub(super) async fn stop(&mut self) {
        self.node.take().expect("open").shutdown().await.expect("stops");
        // After a restart, writes wait until the clock has passed the times that reads have reserved.
        self.pass(brute::MINUTE);
    }

    pub(super) async fn start(&mut self) {
        let options = Options {
            data_dir: self.directory.path().to_owned(),
            create: true,
            cache_bytes: self.setup.cache_bytes,
            log_bytes: limits::LOG_BYTES,
            clock: self.clock.clone(),
            disk: Arc::new(SystemDisk),
            expressions: Some(compile),
            objects: None,
            signing_key: None,
        };
        self.node = Some(Node::open(options).await.expect("the store opens"));
    }

    /// Adds the aggregates by merchant, and by the home merchant of a card.
    pub(super) async fn add_second_key(&mut self) {
        self.has_second_key = true;
        self.apply().await;
    }

    /// Waits until the tables of lookups have all rows that fit.
    pub(super) async fn fill(&self) {
        lineate_harness::eventually_async!(
            self.node().lookups().cache_stats().folding == 0,
            "the tables are filled"
        );
    }

    pub(super) async fn seal(&self) {
        self.node().reads().snapshot(None, &self.histories()).await.expect("seals");
    }

    pub(super) async fn compact(&self) {
        for history in self.histories() {
            self.node()
                .maintenance()
                .compact(history, &CompactionBounds::down_to(1))
                .await
                .expect("compacts");
        }
    }

    /// Writes payments, with a push or with a load.
    pub(super) async fn pay(&mut self, rows: Vec<Row>, is_load: bool) {
        let mut columns = Self::shared_columns(&rows, "merchant_id");
        let prices: Decimal128Array = rows.iter().map(|row| row.cents.map(i128::from)).collect();
        columns.extend::<[(&str, ArrayRef); 6]>([
            (
                "payment_id",
                Arc::new(StringArray::from_iter(rows.iter().map(|row| Some(format!("p{}", row.id?))))),
            ),
            ("amount", Arc::new(Float64Array::from_iter(rows.iter().map(|row| row.amount)))),
            ("items", Arc::new(Int64Array::from_iter(rows.iter().map(|row| row.items)))),
            ("share", Arc::new(Float32Array::from_iter(rows.iter().map(|row| row.share)))),
            ("price", Arc::new(prices.with_precision_and_scale(18, 2).expect("valid"))),
            ("channel", Arc::new(StringArray::from_iter(rows.iter().map(|row| row.channel)))),
        ]);
        if self.setup.has_created_time {
            columns.push(("known_at", times(rows.iter().map(|row| row.created))));
        }
        let commit = self.write("payments", columns, is_load).await;
        self.payments.extend(rows.into_iter().enumerate().map(|(ordinal, row)| Row {
            commit,
            ordinal,
            withdrawn: None,
            ..row
        }));
    }

    /// Sets the home merchant of a card.
    pub(super) async fn move_home(&mut self, row: Row) {
        let columns = Self::shared_columns(std::slice::from_ref(&row), "home_merchant");
        let commit = self.write("cards", columns, false).await;
        self.homes.push(Row { commit, created: None, ..row });
    }

    /// Withdraws the load with the first commit time if there is one, else the pushes from the first to the last.
    pub(super) async fn withdraw(&mut self, view: &str, first: i64, last: i64) {
        let catalog = self.node().catalog();
        let defined = catalog.views().find(|defined| defined.name.as_str() == view).expect("defined");
        let loads: BTreeMap<i64, _> =
            self.node().meta().read().loads().map(|(id, load)| (load.commit_time.0, id)).collect();
        let pushed = WithdrawnRows::Pushed {
            views: vec![defined.id],
            first: TimestampUs(first),
            last: TimestampUs(last),
        };
        let rows = loads.get(&first).map_or(pushed, |load| WithdrawnRows::Load(*load));
        let is_taken = |commit: i64| match loads.contains_key(&first) {
            true => commit == first,
            false => (first..=last).contains(&commit) && !loads.contains_key(&commit),
        };
        let request = WithdrawRequest { rows, reason: String::new() };
        let record = self.node().writes().withdraw(&tester(), &request).await.expect("withdraws");
        let at = self.node().meta().read().ledger().entry(&record).expect("recorded").commit_time.0;
        let written = if view == "cards" { &mut self.homes } else { &mut self.payments };
        for row in written.iter_mut().filter(|row| is_taken(row.commit)) {
            row.withdrawn.get_or_insert(at);
        }
    }

    pub(super) async fn erase_card(&mut self, card: u64) {
        self.erase("card", KeyValue::String(&format!("c{card}"))).await;
        self.payments.retain(|row| row.card != card);
        self.homes.retain(|row| row.card != card);
    }

    pub(super) async fn erase_merchant(&mut self, merchant: i64) {
        self.erase("merchant", KeyValue::Int64(merchant)).await;
        let keys = self.node().erasures().erased_keys().await.expect("leads");
        let began = keys.erasures().keys().map(|(_, key)| key.began.0).max().expect("has erased a key");
        let is_future = |row: &Row| row.created.is_some_and(|created| created > began);
        let identity = self.setup.identity;
        let is_same_event = |one: &Row, other: &Row| {
            let has_same_id = match identity {
                Identity::Id => one.id.is_some() && one.id == other.id,
                Identity::Time => true,
                Identity::Row => false,
            };
            has_same_id && (one.card, one.time) == (other.card, other.time)
        };
        let order = |row: &Row| (row.created.unwrap_or(row.commit), row.commit);
        // A version takes those that it has replaced with it, unless it does not count at any time.
        let before = self.payments.clone();
        for erased in before.iter().filter(|row| row.merchant == Some(merchant) && row.withdrawn.is_none()) {
            // The version that counts now is not replaced yet.
            let current = before
                .iter()
                .filter(|row| is_same_event(row, erased) && row.withdrawn.is_none() && !is_future(row))
                .max_by_key(|row| (order(row), row.ordinal));
            if is_future(erased) && current.is_some_and(|row| row.merchant != Some(merchant)) {
                continue;
            }
            let mut tied =
                before.iter().filter(|row| is_same_event(row, erased) && order(row) == order(erased));
            if tied.all(|row| row.ordinal <= erased.ordinal) {
                self.payments.retain(|row| !is_same_event(row, erased) || order(row) > order(erased));
            }
        }
        self.payments.retain(|row| row.merchant != Some(merchant));
    }

    /// A lookup of now, or of a past time in a mode.
    pub(super) fn request(&self, keys: &[Keys], past: Option<(i64, MatchMode)>) -> LookupRequest {
        let mut columns = vec![("card_id", cards(keys.iter().map(|keys| keys.card)))];
        if self.has_second_key {
            columns.push((
                "merchant_id",
                Arc::new(Int64Array::from_iter(keys.iter().map(|keys| keys.merchant))),
            ));
        }
        LookupRequest {
            project: None,
            service: self.service().parse().expect("a name"),
            entities: RecordBatch::try_from_iter(columns).expect("a table"),
            at: past.map(|(time, mode)| PastTime { time: TimestampUs(time), mode: Some(mode) }),
        }
    }

    /// Compares a lookup of now, or of a past time in a mode.
    pub(super) async fn check_lookup(&self, keys: &[Keys], past: Option<(i64, MatchMode)>) {
        let reply = self.node().lookups().lookup(&self.request(keys, past)).await.expect("answers");
        let (at, mode) = past.unwrap_or((reply.as_of.0, MatchMode::Served));
        let last_commit = self.payments.last().map_or(0, |row| row.commit);
        assert!(past.is_some() || at >= last_commit, "a lookup is older than an acknowledged write");
        for (row, keys) in keys.iter().enumerate() {
            let moment = Moment { at, mode, snapshot: i64::MAX };
            let what = if past.is_some() { "past lookup" } else { "lookup" };
            for (name, value) in self.check_row(what, &reply.features, row, *keys, moment) {
                let status = match value {
                    None => Status::Absent,
                    Some(Cell::Null) => Status::Null,
                    Some(_) => Status::Present,
                };
                let column = reply.features.schema_ref().index_of(&name).expect("a column");
                assert_eq!(
                    reply.statuses[column][row], status,
                    "{name} of {keys:?}, {moment:?}, {:?}",
                    self.setup
                );
            }
        }
    }

    /// Compares a training set, and verifies it.
    pub(super) async fn check_training_set(
        &self,
        labels: &[(i64, Keys)],
        mode: MatchMode,
        snapshot: Option<i64>,
    ) {
        let line = |(at, Keys { card, merchant }): &(i64, Keys)| {
            let (card, merchant) = (card.map(|card| format!("c{card}")), merchant.map(|id| id.to_string()));
            format!("{},{},{}\n", TimestampUs(*at), card.unwrap_or_default(), merchant.unwrap_or_default())
        };
        let spine =
            format!("event_timestamp,card_id,merchant_id\n{}", labels.iter().map(line).collect::<String>());
        let service = format!("{}@v1", self.service());
        let made = create_named(self.node(), "set", &service, &spine, Some(mode), snapshot.map(TimestampUs));
        let name = format!("set@v{}", made.await.expect("joins").versioned.version).parse().expect("a name");
        let dataset = self.node().records().dataset(&"bank".parse().expect("a name"), &name).expect("exists");
        let batches = DatasetRows::new(self.node(), &dataset).expect("is stored");
        let batches: Vec<RecordBatch> = batches.map(|batch| batch.expect("reads")).collect();
        let rows = concat_batches(&batches[0].schema(), &batches).expect("one schema");
        assert_eq!(rows.num_rows(), labels.len());
        for (row, (at, keys)) in labels.iter().enumerate() {
            let moment = Moment { at: *at, mode, snapshot: snapshot.unwrap_or(i64::MAX) };
            self.check_row("training set", &rows, row, *keys, moment);
        }
        assert!(verify(self.node(), None, &name, quiet()).await.expect("verifies").verified);
    }

    /// Compares the aggregates of a row, and returns them by column. They are `None` if there is no key.
    fn check_row(
        &self,
        what: &str,
        rows: &RecordBatch,
        row: usize,
        keys: Keys,
        moment: Moment,
    ) -> BTreeMap<String, Option<Cell>> {
        let mut expected = BTreeMap::new();
        let mut add = |view: &str, has_key: bool, is_own: &dyn Fn(&Row) -> bool| {
            // All versions of an event compete. One with another key acts as a deletion.
            let own = self.payments.iter().filter(|row| has_key && is_own(row));
            let events: std::collections::BTreeSet<_> = own.map(|row| (row.card, row.time)).collect();
            let versions = self.payments.iter().filter(|row| events.contains(&(row.card, row.time)));
            let versions: Vec<Row> =
                versions.map(|row| Row { deleted: row.deleted || !is_own(row), ..row.clone() }).collect();
            let own = versions.iter();
            let values = brute::aggregates(self.features, self.setup.identity, own, moment).into_iter();
            expected
                .extend(values.map(|(name, value)| (format!("{view}__{name}"), has_key.then_some(value))));
        };
        add("card_stats", keys.card.is_some(), &|row| Some(row.card) == keys.card);
        if self.has_second_key {
            let home = keys.card.and_then(|card| brute::home(&self.homes, card, moment));
            add("merchant_stats", keys.merchant.is_some(), &|row| row.merchant == keys.merchant);
            add("home", home.is_some(), &|row| row.merchant == home);
        }
        for (name, value) in &expected {
            let found = cell(rows.column_by_name(name).expect(name), row);
            let value = value.as_ref().unwrap_or(&Cell::Null);
            assert_eq!(&found, value, "{what}: {name} of {keys:?}, {moment:?}, {:?}", self.setup);
        }
        expected
    }

    fn service(&self) -> &'static str {
        if self.has_second_key { "by_all" } else { "by_card" }
    }

    fn histories(&self) -> Vec<HistoryId> {
        let catalog = self.node().catalog();
        catalog.views().chain(catalog.every_copy()).map(|view| view.history).collect()
    }

    async fn apply(&self) {
        let column = |(name, data_type): (&str, &str)| json!({"name": name, "type": data_type});
        let columns = [
            ("payment_id", "string"),
            ("merchant_id", "int64"),
            ("amount", "float64"),
            ("items", "int64"),
            ("share", "float32"),
            ("price", "decimal(18,2)"),
            ("channel", "string"),
        ];
        let identity = match self.setup.identity {
            Identity::Id => json!(["payment_id"]),
            Identity::Time => json!([]),
            Identity::Row => json!("row"),
        };
        let mut payments = json!({
            "name": "payments", "entity": "card", "event_time": "paid_at", "identity": identity,
            "features": columns.map(column)
        });
        if self.setup.has_created_time {
            payments["created_time"] = json!("known_at");
            // The brute force takes the created time of each row as it is.
            payments["past"] = json!("restate");
        }
        let aggregates: Vec<Value> = self.features.iter().map(aggregate).collect();
        let stats = |entity: &str| json!({"name": format!("{entity}_stats"), "entity": entity, "events": "payments", "aggregates": aggregates});
        let cards = json!({
            "name": "cards", "entity": "card", "event_time": "paid_at", "ttl": DurationUs(HOME_TTL).to_string(),
            "features": [column(("home_merchant", "int64"))]
        });
        let mut views = vec![payments, cards, stats("card")];
        let mut services = vec![json!({"name": "by_card", "features": ["card_stats.*"]})];
        if self.has_second_key {
            let home = json!({"view": "merchant_stats", "as": "home", "keys": {"merchant_id": "cards.home_merchant"}});
            views.push(stats("merchant"));
            services.push(
                json!({"name": "by_all", "features": [home, "card_stats.*", "cards.*", "merchant_stats.*"]}),
            );
        }
        let entities = json!([
            {"name": "card", "keys": [column(("card_id", "string"))]},
            {"name": "merchant", "keys": [column(("merchant_id", "int64"))]}
        ]);
        let file = json!({"project": "bank", "entities": entities, "views": views, "services": services});
        let file = serde_json::from_value(file).expect("valid definitions");
        apply_with_given_times(self.node(), file).await;
    }

    fn shared_columns(rows: &[Row], merchant: &'static str) -> Vec<(&'static str, ArrayRef)> {
        vec![
            ("card_id", cards(rows.iter().map(|row| Some(row.card)))),
            ("paid_at", times(rows.iter().map(|row| Some(row.time)))),
            (merchant, Arc::new(Int64Array::from_iter(rows.iter().map(|row| row.merchant)))),
            ("__deleted", Arc::new(BooleanArray::from_iter(rows.iter().map(|row| Some(row.deleted))))),
        ]
    }

    /// Returns the commit time.
    async fn write(&self, view: &str, columns: Vec<(&str, ArrayRef)>, is_load: bool) -> i64 {
        let (node, view) = (self.node(), view.parse().expect("a name"));
        let rows = RecordBatch::try_from_iter(columns).expect("a table");
        if !is_load {
            let view = node.catalog().view(&"bank".parse().expect("a name"), &view).expect("defined").clone();
            let pusher = node.writes().pusher(&tester(), &view);
            let push = pusher.prepare(InputRows::Arrow(rows), 0, None).await.expect("fits");
            return pusher.write(push).await.expect("is taken").await.expect("is written").commit_time.0;
        }
        let mut file = ArrowWriter::try_new(Vec::new(), rows.schema(), None).expect("a writer");
        file.write(&rows).expect("writes");
        let upload = upload(node, file.into_inner().expect("ends")).await;
        let request = LoadRequest {
            project: None,
            view,
            files: vec![LoadFile { path: "rows.parquet".into(), upload, hash: None }],
            again: false,
            run: None,
            reading: Default::default(),
        };
        node.writes().ingest(&tester(), request, quiet()).await.expect("loads").commit_time.0
    }

    async fn erase(&self, entity: &str, key: KeyValue<'_>) {
        let entity = ("bank".parse().expect("a name"), entity.parse().expect("a name"));
        let keys = [(entity, [EntityKey::encode(&[key]).expect("short")].into())].into();
        erase_rows(self.node(), &tester(), keys, "order".into(), quiet()).await.expect("erases");
    }
}

fn aggregate(feature: &Feature) -> Value {
    let over: Vec<&str> = feature.over.iter().map(|(name, _)| *name).collect();
    let mut aggregate = json!({"name": feature.name, feature.function: feature.value, "over": over, "unique": feature.is_unique});
    if let Some(minutes) = feature.offset {
        aggregate["offset"] = json!(["0s", format!("{minutes}m")]);
    }
    if let Some(by) = feature.by {
        aggregate["by"] = json!(by);
    }
    if let Some(minutes) = feature.half_life {
        aggregate["half_life"] = json!(format!("{minutes}m"));
    }
    match feature.function {
        "last_k" | "top_k" | "histogram" => aggregate["k"] = json!(feature.argument),
        "percentile" => aggregate["at"] = json!(feature.argument as f64 / 100.0),
        _ => {}
    }
    if feature.is_filtered {
        aggregate["where"] = json!("amount > 0");
    }
    if !feature.channels.is_empty() {
        aggregate["for_each"] = json!({"channel": feature.channels});
    }
    aggregate
}

fn cards(cards: impl Iterator<Item = Option<u64>>) -> ArrayRef {
    Arc::new(cards.map(|card| Some(format!("c{}", card?))).collect::<StringArray>())
}

fn times(times: impl Iterator<Item = Option<i64>>) -> ArrayRef {
    Arc::new(times.collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
}

fn cell(column: &dyn Array, row: usize) -> Cell {
    match column.data_type() {
        _ if column.is_null(row) => Cell::Null,
        ArrowType::Int64 => Cell::Integer(column.as_primitive::<Int64Type>().value(row).into()),
        ArrowType::Timestamp(..) => {
            Cell::Integer(column.as_primitive::<TimestampMicrosecondType>().value(row).into())
        }
        ArrowType::Decimal128(_, 2) => Cell::Integer(column.as_primitive::<Decimal128Type>().value(row)),
        ArrowType::Float64 => Cell::Float64(column.as_primitive::<Float64Type>().value(row).to_bits()),
        ArrowType::Float32 => Cell::Float32(column.as_primitive::<Float32Type>().value(row).to_bits()),
        ArrowType::Utf8 => Cell::Text(column.as_string::<i32>().value(row).into()),
        ArrowType::Map(..) => {
            let entries = column.as_map().value(row);
            let entry = |entry: usize| (cell(entries.column(0), entry), cell(entries.column(1), entry));
            Cell::Map((0..entries.len()).map(entry).collect())
        }
        _ => {
            let items = column.as_list::<i32>().value(row);
            Cell::List((0..items.len()).map(|item| cell(&items, item)).collect())
        }
    }
}

fn compile(text: &str, columns: &SchemaRef) -> lineate_node::Result<CompiledExpression> {
    let (formula, input, data_type) = match text {
        "amount > 0" => (Formula::IsPositive, "amount", DataType::Bool),
        "100 / items" => (Formula::HundredBy, "items", DataType::Int64),
        _ => unreachable!("no formula is `{text}`"),
    };
    Ok(CompiledExpression {
        data_type,
        inputs: vec![columns.index_of(input)?],
        expression: Arc::new(formula),
    })
}

impl Expression for Formula {
    fn evaluate(&self, rows: &RecordBatch) -> lineate_node::Result<ArrayRef> {
        let input = rows.column(0);
        Ok(match self {
            Self::IsPositive => {
                Arc::new(BooleanArray::from_unary(input.as_primitive::<Float64Type>(), |amount| amount > 0.0))
            }
            Self::HundredBy => {
                assert!(input.as_primitive::<Int64Type>().iter().all(|items| items != Some(-2)));
                div(&Scalar::new(Int64Array::from(vec![100])), input)?
            }
        })
    }
}

impl HostClock for Clock {
    fn system(&self) -> TimestampUs {
        TimestampUs(self.0.load(Ordering::SeqCst))
    }

    fn uptime(&self) -> DurationUs {
        DurationUs(self.system().0 - START)
    }

    fn boot_id(&self) -> Option<String> {
        Some("one".into())
    }
}
