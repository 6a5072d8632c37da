//! A server for one node.

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures::FutureExt;
use lineate_evidence::{Signer, SigningOptions};
use lineate_node::{
    Node,
    api::{Failure, ObjectOptions, Options},
    sql::SqlPlugin,
};
use lineate_proto::v1::Progress;
use lineate_service::{
    App, Bounds, Error, ListenAddress, Result, Webhook, access::Admission, messages::progress_message,
    network::ClusterNetwork, settings::node_options, upkeep,
};
use lineate_signin::Providers;
use lineate_sources::Sources;
use lineate_storage::WaitingLock;
use lineate_tls::Acceptor;
use lineate_types::DurationUs;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    cluster::{
        ClusterOptions, Forwarder, Network, NodesFile, PeerServer, ReadNodes, follow_nodes, wait_for_cluster,
    },
    listener::{Connections, Listener},
    middleware::{AllowedHost, HostCheck},
    resp::{self, Sessions},
    router::services,
    serving::ServingThreads,
    transport::tls::TlsOptions,
};

/// How long a failed store may take to send its remaining responses, which are mostly errors.
const FAILED_DRAIN: Duration = Duration::from_secs(2);
/// How long to wait for rows to be read into memory before requests are accepted. Larger stores are read while they serve.
const HOT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for transferring leadership during shutdown.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the last users of a store that is opened again.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(30);
const REOPEN_PAUSE: Duration = Duration::from_millis(50);

/// The options of a server.
#[derive(Debug, Clone)]
pub struct ServeOptions {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The address to listen on.
    pub listen: ListenAddress,
    /// The address for clients of Redis, if there is one.
    pub resp: Option<ListenAddress>,
    /// Allows an address that other machines can reach without TLS, and lets everyone in before access was granted.
    pub insecure: bool,
    /// The files for TLS; none if clients connect in plain text.
    pub tls: Option<TlsOptions>,
    /// The memory for answering lookups in bytes, if not the default.
    pub cache_bytes: Option<usize>,
    /// The size of the Raft log in bytes at which it is truncated, if not the default.
    pub log_bytes: Option<u64>,
    /// Limits on connections, and timeouts.
    pub bounds: Bounds,
    /// The place of this server in its cluster; none if the store is not a cluster.
    pub cluster: Option<ClusterOptions>,
    /// How it signs the checkpoints of the ledger.
    pub signing: SigningOptions,
    /// The engine for queries in SQL and on-demand features; without one they are refused.
    pub sql: Option<SqlPlugin>,
    /// The object store for old files, if there is one.
    pub objects: Option<ObjectOptions>,
}

/// A listening server.
pub struct Server {
    listeners: Listeners,
    insecure: bool,
    bounds: Bounds,
    signer: Arc<Signer>,
    sql: Option<SqlPlugin>,
    store: Store,
    allowed_hosts: Vec<AllowedHost>,
    keep_for_backups: Option<DurationUs>,
    training_set_retention: Option<DurationUs>,
    protect_records: bool,
    alerts: Vec<Webhook>,
    sources: Sources,
    providers: Option<Arc<Providers>>,
    nodes_file: Option<NodesFile>,
}

/// The sockets of a server.
struct Listeners {
    main: Listener,
    resp: Option<Listener>,
}

/// The store behind a server.
enum Store {
    /// It is open.
    Open(Node),
    /// It is opened when the node takes part in its cluster, since that needs the other nodes.
    Member { network: Network, peers: PeerServer, options: Options, waiting_lock: Option<WaitingLock> },
}

impl Server {
    /// Opens the store and binds the address. Connections are accepted from [`Server::run`] on. The store of a cluster's node is
    /// only opened there.
    ///
    /// # Errors
    /// The address is in use, or other machines can reach it; a file for TLS cannot be used; the store is in use, damaged, or from a
    /// newer release; or a key to sign with cannot be used.
    pub async fn bind(options: ServeOptions) -> Result<Self> {
        Self::bind_with_progress(options, |_| ()).await
    }

    /// Like [`Self::bind`], with the progress that [`Embedded::open`](crate::Embedded::open) reports.
    ///
    /// # Errors
    /// Those of [`Self::bind`].
    pub async fn bind_with_progress(options: ServeOptions, on_progress: fn(Progress)) -> Result<Self> {
        let ServeOptions {
            data_dir,
            listen,
            resp,
            insecure,
            tls,
            cache_bytes,
            log_bytes,
            bounds,
            cluster,
            signing,
            sql,
            objects,
        } = options;
        let signer = Arc::new(Signer::new(&signing)?);
        let for_clients = tls.as_ref().map(TlsOptions::for_clients).transpose()?;
        let main = bind(listen, insecure, for_clients.clone()).await?;
        let resp = match resp {
            Some(listen) => Some(bind(listen, insecure, for_clients).await?),
            None => None,
        };
        let address = main.address();
        let options =
            node_options(data_dir.clone(), true, cache_bytes, log_bytes, sql, objects, signer.wanted_key());
        let store = match cluster {
            None => {
                let node = Node::open_with_progress(options, move |step| on_progress(progress_message(step)))
                    .await?;
                // Lookups are slow until then, and the readiness probe says so.
                let _ = timeout(HOT_TIMEOUT, node.lookups().hot()).await;
                node.data_dir().set_address(&address.to_string()).map_err(lineate_node::Error::from)?;
                Store::Open(node)
            }
            Some(cluster) => {
                let between_nodes = tls.as_ref().map(|tls| tls.between_nodes(cluster.node)).transpose()?;
                // Wrong settings must not leave a directory behind.
                cluster.check()?;
                let waiting_lock = WaitingLock::take(&data_dir).map_err(lineate_node::Error::from)?;
                let network = Network::new(cluster, between_nodes, data_dir)?;
                let peers = PeerServer::start(network.clone(), insecure).await?;
                Store::Member { network, peers, options, waiting_lock }
            }
        };
        let listeners = Listeners { main, resp };
        Ok(Self {
            listeners,
            insecure,
            bounds,
            signer,
            sql,
            store,
            allowed_hosts: Vec::new(),
            keep_for_backups: None,
            training_set_retention: None,
            protect_records: true,
            alerts: Vec::new(),
            sources: Sources::default(),
            providers: None,
            nodes_file: None,
        })
    }

    /// Sets the names by which clients reach the server.
    ///
    /// Before the first grant, a server on loopback only answers requests for these names, an IP address, `localhost`, a name in its
    /// certificate, or a node of its cluster. On another address it does so only if there are allowed hosts.
    #[must_use]
    pub fn with_allowed_hosts(self, allowed_hosts: Vec<AllowedHost>) -> Self {
        Self { allowed_hosts, ..self }
    }

    /// Sets for how long the leader of its cluster may be silent before another one is elected. `None` is the default, one second.
    #[must_use]
    pub fn with_election_timeout(self, timeout: Option<Duration>) -> Self {
        if let Store::Member { network, .. } = &self.store {
            network.set_election_timeout(timeout);
        }
        self
    }

    /// Sets how long after a backup the log and dropped files are kept for the next one. `None` is the default, a day.
    #[must_use]
    pub fn with_keep_for_backups(self, keep_for_backups: Option<DurationUs>) -> Self {
        Self { keep_for_backups, ..self }
    }

    /// Sets how long training sets keep their rows (`docs/removing-data.md`). `None` is the default, for ever.
    #[must_use]
    pub fn with_training_set_retention(self, training_set_retention: Option<DurationUs>) -> Self {
        Self { training_set_retention, ..self }
    }

    /// Applies the setting `protect_records` (`docs/models/gates.md`), which is on by default.
    #[must_use]
    pub fn with_protect_records(self, protect_records: bool) -> Self {
        Self { protect_records, ..self }
    }

    /// Sets the addresses that get an alert when the result of a check changes.
    #[must_use]
    pub fn with_alerts(self, alerts: Vec<Webhook>) -> Self {
        Self { alerts, ..self }
    }

    /// Sets the connections and readers for the sources of views (`docs/sources.md`). By default there are none, and sources are refused.
    #[must_use]
    pub fn with_sources(self, sources: Sources) -> Self {
        Self { sources, ..self }
    }

    /// Sets the providers with which people and workloads sign in (`docs/operate/sign-in.md`).
    #[must_use]
    pub fn with_providers(self, providers: Option<Providers>) -> Self {
        Self { providers: providers.map(Arc::new), ..self }
    }

    /// Sets the file from which a node of a cluster reads the addresses of the nodes again while it runs.
    #[must_use]
    pub fn with_nodes_file(self, path: Option<PathBuf>, read: ReadNodes) -> Self {
        Self { nodes_file: path.map(|path| NodesFile { path, read }), ..self }
    }

    /// The address it listens on.
    pub fn local_address(&self) -> &ListenAddress {
        self.listeners.main.address()
    }

    /// The address for clients of Redis.
    pub fn resp_address(&self) -> Option<&ListenAddress> {
        self.listeners.resp.as_ref().map(Listener::address)
    }

    /// Serves until `stop` completes, then finishes requests in flight and closes the store. During shutdown health
    /// checks are answered, and all other new requests are rejected.
    ///
    /// # Errors
    /// The store or the node failed.
    pub async fn run(self, stop: impl Future<Output = ()>) -> Result<()> {
        let Self {
            listeners,
            insecure,
            bounds,
            signer,
            sql,
            store,
            allowed_hosts,
            keep_for_backups,
            training_set_retention,
            protect_records,
            alerts,
            sources,
            providers,
            nodes_file,
        } = self;
        let configure = |node: &Node| {
            if let Some(limit) = keep_for_backups {
                node.exports().set_keep_for_backups(limit);
            }
            if let Some(kept_for) = training_set_retention {
                node.maintenance().set_training_set_retention(kept_for);
            }
        };
        let address = listeners.main.address();
        let mut stop = std::pin::pin!(stop);
        let (network, peers, options, waiting_lock) = match store {
            Store::Open(node) => {
                configure(&node);
                let app = App::new(node.clone(), Admission::Network { insecure }, bounds, signer, None, sql);
                app.set_protect_records(protect_records);
                upkeep::send_alerts(&app, &alerts);
                upkeep::follow_sources(&app, sources);
                upkeep::follow_providers(&app, providers);
                upkeep::start(&app);
                let hosts = HostCheck::of(address, &allowed_hosts, None);
                return serve(app, node, None, &listeners, hosts, stop).await.map(drop);
            }
            Store::Member { network, peers, options, waiting_lock } => {
                (network, peers, options, waiting_lock)
            }
        };
        let hosts = HostCheck::of(address, &allowed_hosts, Some(&network.options().nodes));
        tokio::select! {
            () = wait_for_cluster(&network, &listeners.main, hosts.clone(), insecure) => {}
            () = follow_nodes(nodes_file.as_ref(), &network, None) => {}
            () = resp::reject(listeners.resp.as_ref()) => {}
            () = &mut stop => return Ok(()),
        }
        // `MEMBER` names the cluster by now, so a restore refuses the directory. The store takes the same lock.
        drop(waiting_lock);
        loop {
            let node = open_member(&options, &network).await?;
            configure(&node);
            node.data_dir().set_address(&address.to_string()).map_err(lineate_node::Error::from)?;
            let admission = Admission::Network { insecure };
            let others: Arc<dyn ClusterNetwork> = Arc::new(network.clone());
            let app = App::new(node.clone(), admission, bounds.clone(), signer.clone(), Some(others), sql);
            app.set_protect_records(protect_records);
            upkeep::send_alerts(&app, &alerts);
            upkeep::follow_sources(&app, sources.clone());
            upkeep::follow_providers(&app, providers.clone());
            upkeep::start(&app);
            let forwarder = Some(Forwarder::new(network.clone(), node.clone()));
            // The requests that other nodes pass on have limits of their own.
            let (router, _) = services(&app, forwarder.clone());
            peers.open(node.clone(), router, app.running_queries().clone(), providers.clone());
            let (followed, stop, file, network) = (node.clone(), &mut stop, nodes_file.as_ref(), &network);
            // It owns its handle of the store, which is therefore dropped before the store is closed.
            let stopped = async move {
                tokio::select! {
                    () = stop => {}
                    () = follow_nodes(file, network, Some(&followed)) => {}
                }
            };
            let served = serve(app, node, forwarder, &listeners, hosts.clone(), stopped).await;
            peers.close_node();
            match served {
                Ok(Ended::ToBeReopened) => {}
                Ok(Ended::Stopped) => break,
                Err(error) => return Err(error),
            }
        }
        peers.close().await;
        Ok(())
    }
}

/// Listens on an address. Without TLS, other machines must not reach it unless `insecure` is set.
async fn bind(address: ListenAddress, insecure: bool, tls: Option<Acceptor>) -> Result<Listener> {
    if let ListenAddress::Tcp(port) = &address
        && !port.ip().is_loopback()
        && !insecure
        && tls.is_none()
    {
        return Err(Error::Exposed(*port));
    }
    Listener::bind(&address, tls).await.map_err(|source| Error::Listen { address, source })
}

/// Why a server stopped serving.
enum Ended {
    /// It was asked to.
    Stopped,
    /// The store was replaced by a checkpoint of another node, and is to be opened again.
    ToBeReopened,
}

/// Opens the store of a cluster's node. After it was replaced, the last requests may still hold it for a moment.
async fn open_member(options: &Options, network: &Network) -> Result<Node> {
    let since = Instant::now();
    loop {
        match Node::open_member(options.clone(), Arc::new(network.clone())).await {
            Err(lineate_node::Error::Storage(lineate_storage::Error::Locked { .. }))
                if since.elapsed() < REOPEN_TIMEOUT =>
            {
                sleep(REOPEN_PAUSE).await;
            }
            opened => return Ok(opened?),
        }
    }
}

/// Accepts connections of all protocols until it is dropped.
async fn accept_all(listeners: &Listeners, connections: &Connections, sessions: &Sessions) {
    tokio::join!(connections.accept(&listeners.main), sessions.accept(listeners.resp.as_ref()));
}

/// Closes all connections after their requests in flight, or after `longest`.
async fn drain_all(connections: &Connections, sessions: &Sessions, longest: Duration) {
    tokio::join!(connections.drain(longest), sessions.drain(longest));
}

/// Serves a store until `stop` completes or the store fails, and closes it.
async fn serve(
    app: App,
    node: Node,
    forwarder: Option<Forwarder>,
    listeners: &Listeners,
    hosts: Option<HostCheck>,
    stop: impl Future<Output = ()>,
) -> Result<Ended> {
    let threads = ServingThreads::start();
    let threads =
        Arc::new(threads.map_err(|cause| Error::Invalid(format!("cannot start threads: {cause}")))?);
    if let Some(tls) = listeners.main.tls() {
        upkeep::watch_certificates(&app, tls.clone());
    }
    let hosts = hosts.map(|hosts| hosts.until_grant(node.clone()));
    let connections =
        Connections::new(&app, services(&app, forwarder), Some(threads.clone())).checking_hosts(hosts);
    let sessions = Sessions::new(&app, connections.permits(), threads);
    let accept = || accept_all(listeners, &connections, &sessions);
    tracing::info!("serving");
    let failure = tokio::select! {
        () = accept() => None,
        () = connections.close_while_cut_off(&app) => None,
        () = stop => None,
        failure = node.failed() => Some(failure),
    };
    let longest = match &failure {
        None => app.bounds().drain_timeout,
        Some(_) => app.bounds().drain_timeout.min(FAILED_DRAIN),
    };
    match &failure {
        None => tracing::info!(timeout = ?longest, "stopping after the requests in flight"),
        Some(Failure { reason, is_replaced: true, .. }) => tracing::info!(%reason, "opening the store again"),
        Some(Failure { reason, .. }) => tracing::error!(%reason, "the store failed, the server shuts down"),
    }
    if failure.is_none() {
        // Until then this node answers as before, and afterwards it passes requests on.
        tokio::select! {
            () = node.cluster().hand_over(HAND_OVER_TIMEOUT) => {}
            () = accept() => {}
        }
    }
    tokio::select! {
        () = drain_all(&connections, &sessions, longest) => {}
        () = accept() => {}
    }
    match failure {
        Some(Failure { is_replaced: true, .. }) => {
            // It reports the failure that is known.
            drop(node.shutdown().await);
            Ok(Ended::ToBeReopened)
        }
        Some(Failure { reason, .. }) => Err(Error::Stopped(reason)),
        None => {
            app.finish_metrics().await?;
            let closed = node.shutdown().await;
            // A checkpoint can arrive while the last requests finish. The next start opens it.
            if !node.failed().now_or_never().is_some_and(|failure| failure.is_replaced) {
                closed?;
            }
            tracing::info!("stopped");
            Ok(Ended::Stopped)
        }
    }
}
