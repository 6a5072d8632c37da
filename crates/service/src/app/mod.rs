//! What all operations share: the node, the limits on concurrent work, and the caller of their request.

mod admission;
pub(crate) mod catalog_cache;
mod checks;
mod login;
mod queries;
mod readiness;
mod refreshes;
mod refusals;
mod roles;
pub(crate) mod served_models;
mod slots;
mod tag_cache;
mod watch;

pub(crate) use slots::HeldSlots;

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use lineate_evidence::Signer;
use lineate_node::{MemoryLimit, Node, Slots, api::NodeStatus, sql::SqlPlugin};
use lineate_signin::Providers;
use lineate_sources::Sources;
use lineate_state::catalog::Catalog;
use lineate_tls::Acceptor;
use lineate_types::{AccessRole, Principal, TimestampUs, limits};
use lineate_watch::Watcher;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{
    Bounds, Result,
    access::{Admission, Caller, CatchUp, KnownCallers, Need, principal},
    blocking, certificates,
    health::{Health, StaleLookups, State},
    metrics::{CommitTimes, Metrics, MetricsSnapshot},
    network::ClusterNetwork,
    routes::{self, Route},
};
use catalog_cache::CatalogCache;
use queries::Sql;
use refreshes::Refreshes;
use served_models::ServedModels;
use tag_cache::TagCache;

pub use login::Login;
pub use queries::RunningQueries;
pub use watch::AccessWatch;

/// How long a node of a cluster may take to be up to date and still count as ready.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// The store as the caller of one request may use it. Cheap to clone.
#[derive(Clone)]
pub struct App {
    shared: Arc<Shared>,
    caller: Arc<Caller>,
    /// What the request needs in the project that it is about.
    need: Need,
    /// The route on which it was admitted.
    route: &'static Route,
    /// Those of the connection on which it arrived, if that keeps track.
    stale_lookups: Option<StaleLookups>,
}

/// An app that does not keep the node open.
pub struct WeakApp {
    shared: Weak<Shared>,
    caller: Arc<Caller>,
    need: Need,
    route: &'static Route,
}

struct Shared {
    node: Node,
    admission: Admission,
    known_callers: KnownCallers,
    tags: TagCache,
    /// Not set if the server has no identity provider.
    providers: OnceLock<Arc<Providers>>,
    catch_up: CatchUp,
    anyone: Arc<Caller>,
    metrics: Arc<Metrics>,
    heavy: Slots,
    /// For the heavy requests that fit into memory together.
    working: Slots,
    /// For the heavy requests that have released their slots, to wait for scheduled refreshes.
    waiting: Slots,
    reading: Slots,
    sql: Sql,
    refreshes: Refreshes,
    watcher: Watcher,
    /// A server sets it before it takes requests.
    sources: OnceLock<Sources>,
    catalog_cache: CatalogCache,
    served_models: ServedModels,
    started: TimestampUs,
    bounds: Bounds,
    stop: CancellationToken,
    signer: Arc<Signer>,
    /// None if the store is not a cluster.
    network: Option<Arc<dyn ClusterNetwork>>,
    commit_times: CommitTimes,
    /// Nodes whose state differed at the last comparison.
    differing_nodes: AtomicU64,
    /// Whether this node of a cluster was ready since the store was opened.
    was_ready: AtomicBool,
    /// Whether its last attempt to catch up for a readiness probe failed.
    was_behind: AtomicBool,
    /// The setting `protect_records`.
    protects_records: AtomicBool,
    /// Not set if clients connect in plain text.
    tls: OnceLock<Acceptor>,
}

impl Shared {
    /// What the metrics are computed from. Must run on a blocking thread.
    fn metrics_snapshot(&self) -> MetricsSnapshot {
        self.metrics.rows_written(self.node.sources().take_written_rows());
        let differing_nodes = self.differing_nodes.load(Ordering::Relaxed);
        MetricsSnapshot::of(
            &self.node,
            self.network.as_ref().map_or(0, |network| network.refused()),
            &self.commit_times,
            self.metrics.lookup_counts(),
            differing_nodes,
            self.watcher.failing() + self.node.read_recorder().recently_full().len() as u64,
            self.tls.get(),
        )
    }
}

impl WeakApp {
    /// The app, unless it was dropped.
    pub fn upgrade(&self) -> Option<App> {
        let shared = self.shared.upgrade()?;
        Some(App {
            shared,
            caller: self.caller.clone(),
            need: self.need,
            route: self.route,
            stale_lookups: None,
        })
    }
}

impl App {
    /// Serves a node. In a cluster, `network` reaches the other nodes. Before a request is [admitted](Self::admit), its caller may do
    /// nothing. Without `sql`, queries are refused.
    pub fn new(
        node: Node,
        admission: Admission,
        bounds: Bounds,
        signer: Arc<Signer>,
        network: Option<Arc<dyn ClusterNetwork>>,
        sql: Option<SqlPlugin>,
    ) -> Self {
        let started = node.time().now();
        let heavy = Slots::new(limits::HEAVY_REQUESTS);
        let metrics = Arc::new(Metrics::new());
        let reading = Slots::new(limits::DATASET_STREAMS);
        let stop = CancellationToken::new();
        let (known_callers, anonymous) = (KnownCallers::default(), principal::anonymous());
        let shared = Arc::new(Shared {
            node,
            admission,
            known_callers,
            tags: TagCache::default(),
            providers: OnceLock::new(),
            catch_up: CatchUp::default(),
            anyone: Arc::new(Caller::before_grants(anonymous.clone())),
            metrics,
            heavy,
            working: Slots::new(MemoryLimit::get().heavy_requests()),
            waiting: Slots::new(limits::HEAVY_REQUESTS),
            reading,
            sql: Sql::new(sql.map(|plugin| plugin.start)),
            refreshes: Refreshes::default(),
            watcher: Watcher::default(),
            sources: OnceLock::new(),
            catalog_cache: CatalogCache::default(),
            served_models: ServedModels::default(),
            started,
            bounds,
            stop,
            signer,
            network,
            commit_times: CommitTimes::default(),
            differing_nodes: AtomicU64::new(0),
            was_ready: AtomicBool::new(false),
            was_behind: AtomicBool::new(false),
            protects_records: AtomicBool::new(true),
            tls: OnceLock::new(),
        });
        let caller = Arc::new(Caller::without_roles(anonymous));
        let app = Self {
            shared,
            caller,
            need: Need::Role(AccessRole::Operate),
            route: &routes::UNKNOWN,
            stale_lookups: None,
        };
        let exported = app.downgrade();
        app.metrics().export(move || exported.upgrade().map(|app| app.shared.metrics_snapshot()));
        app
    }

    /// Applies the setting `protect_records`.
    pub fn set_protect_records(&self, protect: bool) {
        self.shared.protects_records.store(protect, Ordering::Relaxed);
        self.shared.watcher.trust_callers(!protect);
    }

    /// Sets the identity providers, before the server takes requests. Later calls change nothing.
    pub fn set_providers(&self, providers: Arc<Providers>) {
        self.shared.providers.get_or_init(|| providers);
    }

    /// The identity providers, if the server has any.
    pub fn providers(&self) -> Option<&Arc<Providers>> {
        self.shared.providers.get()
    }

    /// Whether gates refuse versions made from withdrawn rows and cover all of MLflow's routes, and only the store writes check results.
    pub(crate) fn protects_records(&self) -> bool {
        self.shared.protects_records.load(Ordering::Relaxed)
    }

    /// Sets the certificates of the server. Returns false if they were set before.
    pub(crate) fn set_tls(&self, tls: Acceptor) -> bool {
        self.shared.tls.set(tls).is_ok()
    }

    /// Sets what follows the sources of views. Returns false if it was set or used before.
    pub(crate) fn set_sources(&self, sources: Sources) -> bool {
        self.shared.sources.set(sources).is_ok()
    }

    /// The operations on sources. An embedded store has no connections.
    pub(crate) fn sources(&self) -> &Sources {
        self.shared.sources.get_or_init(Sources::default)
    }

    /// Whether the store is open in the process of its caller, without a server.
    pub(crate) fn is_embedded(&self) -> bool {
        matches!(self.admission(), Admission::Embedded(_))
    }

    /// A line for each certificate of the server that is due for renewal.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub(crate) async fn certificate_warnings(&self) -> Result<Vec<String>> {
        let tls = self.shared.tls.get().cloned();
        blocking(move || Ok(certificates::warnings(tls.as_ref()))).await
    }

    /// The same, without keeping the node open.
    pub fn downgrade(&self) -> WeakApp {
        let Self { shared, caller, need, route, .. } = self;
        WeakApp { shared: Arc::downgrade(shared), caller: caller.clone(), need: *need, route }
    }

    /// The same for a request that needs this role.
    pub(crate) fn with_role(&self, role: AccessRole) -> Self {
        self.needing(Need::Role(role))
    }

    fn needing(&self, need: Need) -> Self {
        Self { need, ..self.clone() }
    }

    /// The caller of the request.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Which callers the server admits before the first grant.
    pub(crate) fn admission(&self) -> &Admission {
        &self.shared.admission
    }

    /// The callers that the store knows.
    pub(crate) fn known_callers(&self) -> &KnownCallers {
        &self.shared.known_callers
    }

    /// The read barriers of refused requests.
    pub(crate) fn catch_up(&self) -> &CatchUp {
        &self.shared.catch_up
    }

    /// The anonymous caller, before the first grant.
    pub(crate) fn anyone(&self) -> &Arc<Caller> {
        &self.shared.anyone
    }

    /// The node.
    pub(crate) fn node(&self) -> &Node {
        &self.shared.node
    }

    /// The connections to the other nodes; none if the store is not a cluster.
    pub(crate) fn network(&self) -> Option<&dyn ClusterNetwork> {
        self.shared.network.as_deref()
    }

    /// When this node learned how far the log is committed.
    pub(crate) fn commit_times(&self) -> &CommitTimes {
        &self.shared.commit_times
    }

    /// Records how many nodes differed from the others in their state.
    pub(crate) fn set_differing_nodes(&self, count: u64) {
        self.shared.differing_nodes.store(count, Ordering::Relaxed);
    }

    /// The principal of the caller.
    pub fn principal(&self) -> &Principal {
        &self.caller.principal
    }

    /// The metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    /// The limits set by the operator.
    pub fn bounds(&self) -> &Bounds {
        &self.shared.bounds
    }

    /// Signs the head of the ledger.
    pub(crate) fn signer(&self) -> &Signer {
        &self.shared.signer
    }

    /// Cancelled when shutdown begins; new requests are then rejected.
    pub fn stop(&self) -> &CancellationToken {
        &self.shared.stop
    }

    /// Returns whether the server accepts reads and writes.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn health(&self) -> Result<Health> {
        let (app, stopping) = (self.clone(), self.stop().is_cancelled());
        blocking(move || {
            let (mut health, tls) = (Health::of(app.node(), stopping), app.shared.tls.get());
            health.reasons.extend(certificates::warnings(tls));
            health.reasons.extend(app.node().lookups().memory_warning());
            if health.reads() && certificates::has_expired(tls) {
                health.state = State::NotReady;
            }
            Ok(health)
        })
        .await
    }

    /// Like [`Self::health`], but a node of a cluster is not ready before it includes everything that was acknowledged. So
    /// the next node can be restarted when this one is ready.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn readiness(&self) -> Result<Health> {
        let health = self.health().await?;
        if self.network().is_none() || !health.reads() {
            return Ok(health);
        }
        let caught_up = timeout(CATCH_UP_TIMEOUT, self.node().cluster().include_acknowledged()).await;
        self.shared.was_behind.store(!matches!(caught_up, Ok(Ok(()))), Ordering::Relaxed);
        let why = match caught_up {
            Ok(Ok(())) => return Ok(Health { hot: health.hot && self.has_full_tables(), ..health }),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "this node has not caught up with the cluster yet".to_owned(),
        };
        Ok(Health { state: State::NotReady, reasons: vec![why], ..health })
    }

    /// Whether the hot tables were filled since this node has caught up with its cluster, when it may have learned of services. Those that
    /// are defined later do not count, because lookups of them are slow on every node for a moment.
    fn has_full_tables(&self) -> bool {
        let was_ready = &self.shared.was_ready;
        if !was_ready.load(Ordering::Relaxed) && !self.node().lookups().is_filling_tables() {
            was_ready.store(true, Ordering::Relaxed);
        }
        was_ready.load(Ordering::Relaxed)
    }

    /// The metrics in the text format of Prometheus.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn prometheus_text(&self) -> Result<String> {
        let app = self.clone();
        blocking(move || Ok(app.metrics().text(&app.shared.metrics_snapshot()))).await
    }

    /// Updates the metrics for the last time, before the store is closed.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn finish_metrics(&self) -> Result<()> {
        let app = self.clone();
        let finish = move || {
            app.metrics().finish(app.shared.metrics_snapshot());
            Ok(())
        };
        blocking(finish).await
    }

    /// The state of the node.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn status(&self) -> Result<NodeStatus> {
        let node = self.node().clone();
        blocking(move || Ok(node.health().status())).await
    }

    /// The queries in SQL.
    pub(crate) fn sql(&self) -> &Sql {
        &self.shared.sql
    }

    /// The refreshes of derived views.
    pub(crate) fn refreshes(&self) -> &Refreshes {
        &self.shared.refreshes
    }

    /// Runs checks, and records their results.
    pub(crate) fn watcher(&self) -> &Watcher {
        &self.shared.watcher
    }

    /// The copies of the catalog.
    pub(crate) fn catalog_cache(&self) -> &CatalogCache {
        &self.shared.catalog_cache
    }

    /// The services of the models that were looked up.
    pub(crate) fn served_models(&self) -> &ServedModels {
        &self.shared.served_models
    }

    /// The current catalog, with all projects. It is copied once for each version.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog_cache().catalog(self.node())
    }

    /// Converts a commit time to the time of day, which messages contain.
    pub fn time_us(&self, commit_time: TimestampUs) -> i64 {
        self.node().time().time_of(commit_time).0
    }

    /// When this server started.
    pub fn started(&self) -> TimestampUs {
        self.shared.started
    }

    /// The time of day.
    pub fn now(&self) -> TimestampUs {
        self.node().time().now()
    }

    /// The time that commits get now.
    pub fn commit_clock(&self) -> TimestampUs {
        self.node().time().clock().now
    }

    /// Converts a commit time to the time of day.
    pub fn time_of(&self, commit_time: TimestampUs) -> TimestampUs {
        self.node().time().time_of(commit_time)
    }

    /// The queries that are being answered here.
    pub fn running_queries(&self) -> &RunningQueries {
        &self.sql().running
    }

    /// Whether this node leads its cluster. A store without a cluster always does.
    pub fn leads(&self) -> bool {
        self.node().health().log().leads
    }

    /// Whether this node has no space for new data, and another one leads or is expected to soon.
    pub fn expects_successor(&self) -> bool {
        self.network().is_some_and(|network| network.expects_successor(self.node()))
    }

    /// Waits until this node has everything that was acknowledged before, and checks the access of the caller against it.
    ///
    /// # Errors
    /// The cluster has no leader, or the caller has lost its access.
    pub async fn include_acknowledged(&self) -> Result<()> {
        self.node().cluster().include_acknowledged().await?;
        self.check_access()
    }
}
