//! This node's end of the network between the nodes of a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock, atomic::AtomicBool},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use lineate_node::{
    Error as NodeError, Result as NodeResult,
    api::SourceStatus,
    peers::{
        BackupStep, BlobPart, FileUses, Inbox, LookupPart, MatchTask, MatchedRows, Outbox, PeerFuture,
        PeerView, Peers, PromisedBlob, RemoteJoins,
    },
};
use lineate_proto::peer::{
    CancelQueryRequest, FetchRequest, FindUsesReply, FindUsesRequest, FindVoidRequest, HistoryKeys,
    KeepRequest, LookUpRequest, NoteBackupRequest, PromiseRequest, ReadReply, ReadRequest,
    RecordReadsRequest, ReportReply, ReportRequest, peers_client::PeersClient,
};
use lineate_service::{Error, Result, access::node_name};
use lineate_state::level::Release;
use lineate_storage::{Founding, Member, blob::BlobFile};
use lineate_types::{Hash, Name, PeerId, Principal, limits};
use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, transport::Channel};
use uuid::Uuid;

use super::{
    ClusterOptions,
    connection::{
        identity::Envelope,
        link::{Link, reason},
        runtime::PeerRuntime,
    },
    joins::coordinator,
    sources,
};
use crate::transport::tls::NodeTls;

/// How long another node may take for a short answer, or for the next piece of a blob.
pub(super) const SILENCE: Duration = Duration::from_secs(10);
/// How long another node may take to report its progress, or how it uses files.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long another node may take to read a part of a blob, before the next one is asked. Lookups may wait for it.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long another node may take for a part of a lookup, before the next one is asked.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// Blobs up to this size are sent with the request for a promise.
const SMALL_BLOB_BYTES: u64 = 64 * 1024;
/// How long another node may take to store a blob when it has all bytes.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// Pieces of a blob, or of the rows that answer labels, that are read ahead.
pub(super) const PIECES_AHEAD: usize = 2;

/// The connections to the other nodes. Clones share them.
#[derive(Clone)]
pub(crate) struct Network {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    /// As they were at the start. [`Network::nodes`] has the current addresses.
    pub(super) options: ClusterOptions,
    /// None if the nodes connect in plain text.
    pub(super) tls: Option<NodeTls>,
    pub(super) data_dir: PathBuf,
    /// The identity of this node. Changes once, when it becomes a member of a cluster.
    pub(super) member: Arc<watch::Sender<Member>>,
    nodes: RwLock<BTreeMap<u16, String>>,
    /// The links to the other nodes, by their numbers. Each has a thread, so that a large message to one node does not delay heartbeats
    /// to the others.
    links: RwLock<BTreeMap<u16, (Arc<Link>, PeerRuntime)>>,
    /// Set when the node is open.
    pub(super) inbox: RwLock<Option<Inbox>>,
    pub(super) runtime: PeerRuntime,
    /// Connections, requests and frames that the port for other nodes refused.
    pub(super) refused: Counter,
    /// Whether this node leads with a full disk, and found no voter to take over.
    pub(super) has_no_successor: AtomicBool,
    /// Set before the store is opened, if it is not the default.
    election_timeout: RwLock<Option<Duration>>,
}

impl Network {
    /// Reads the peer identity of the data directory, or creates one.
    ///
    /// # Errors
    /// The directory belongs to another node or to a store that is not a cluster, an address is wrong, or the disk fails.
    pub(crate) fn new(options: ClusterOptions, tls: Option<NodeTls>, data_dir: PathBuf) -> Result<Self> {
        options.check()?;
        let member = identify(&options, &data_dir)?;
        let runtime = PeerRuntime::start().map_err(no_threads)?;
        let member = Arc::new(watch::Sender::new(member));
        let shared = Shared {
            options,
            tls,
            data_dir,
            member,
            nodes: RwLock::default(),
            links: RwLock::default(),
            inbox: RwLock::default(),
            runtime,
            refused: Counter::default(),
            has_no_successor: AtomicBool::new(false),
            election_timeout: RwLock::default(),
        };
        let network = Self { shared: Arc::new(shared) };
        network.set_nodes(network.options().nodes.clone())?;
        Ok(network)
    }

    /// Where each node listens for the others.
    pub(super) fn nodes(&self) -> BTreeMap<u16, String> {
        self.shared.nodes.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the addresses. The link to a node that is left out stays, since that node may have yet to learn of its removal.
    ///
    /// # Errors
    /// An address is wrong, or a thread cannot be started. Nothing has changed then.
    pub(super) fn set_nodes(&self, nodes: BTreeMap<u16, String>) -> Result<()> {
        let shared = &self.shared;
        let _within = shared.runtime.handle().enter();
        let mut links = Vec::new();
        for (node, address) in &nodes {
            if *node == self.node() || shared.link(*node).is_some_and(|link| link.address == *address) {
                continue;
            }
            let wrong =
                |_| Error::Invalid(format!("`{address}` of node {node} is not an address; write HOST:PORT"));
            let of_node = shared.tls.as_ref().map(|tls| (tls.connector.clone(), node_name(*node)));
            let (link, queue) = Link::new(address, of_node).map_err(wrong)?;
            let member = shared.member.clone();
            let thread = PeerRuntime::start_for_link().map_err(no_threads)?;
            thread.handle().spawn(queue.run(move |to| envelope(&member.borrow(), to)));
            links.push((*node, (Arc::new(link), thread)));
        }
        shared.links.write().unwrap_or_else(PoisonError::into_inner).extend(links);
        *shared.nodes.write().unwrap_or_else(PoisonError::into_inner) = nodes;
        Ok(())
    }

    /// Sets the election timeout for the next time that the store is opened.
    pub(crate) fn set_election_timeout(&self, timeout: Option<Duration>) {
        *self.shared.election_timeout.write().unwrap_or_else(PoisonError::into_inner) = timeout;
    }

    /// This node's number.
    pub(crate) fn node(&self) -> u16 {
        self.shared.options.node
    }

    /// The place of this node in its cluster.
    pub(crate) fn options(&self) -> &ClusterOptions {
        &self.shared.options
    }

    /// How many connections, requests and frames the port for other nodes refused. The log counts the messages that it refuses.
    pub(crate) fn refused(&self) -> u64 {
        self.shared.refused.get()
    }

    /// Waits until this node is a member of a cluster.
    pub(crate) async fn founded(&self) {
        // The sender lives as long as `self`.
        drop(self.shared.member.subscribe().wait_for(|member| member.cluster.is_some()).await);
    }

    /// How the cluster began; none if it did not yet.
    pub(crate) fn founding(&self) -> Option<Founding> {
        self.shared.member.borrow().cluster.clone()
    }

    /// Hands a message of another node to the log. It is dropped while the store is not open. Each message finds the store
    /// that is open now, since a store can be opened again while the other node goes on sending.
    pub(super) fn deliver(&self, from: PeerId, message: Bytes) {
        let inbox = self.shared.inbox.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(inbox) = inbox.as_ref() {
            inbox.deliver(from, message);
        }
    }

    /// A connection to a peer for other services than that of the nodes, and the envelope for their requests.
    pub(super) fn channel_to(&self, peer: PeerId) -> std::result::Result<(Channel, Envelope), Status> {
        let (_, envelope) = self.shared.reach(peer)?;
        let link = self.shared.link(peer.node());
        let link =
            link.ok_or_else(|| Status::not_found(format!("the address of node {} is unknown", peer.node())))?;
        Ok((link.channel(), envelope))
    }

    /// Every node with its address, and the progress of the other ones.
    pub(crate) async fn report(
        &self,
    ) -> Vec<(u16, String, Option<std::result::Result<ReportReply, String>>)> {
        let ask = |(node, address): (&u16, &String)| {
            let (network, node, address) = (self.clone(), *node, address.clone());
            async move {
                if node == network.node() {
                    return (node, address, None);
                }
                let report = match timeout(REPORT_TIMEOUT, network.report_of(node)).await {
                    Ok(report) => report.map_err(|status| reason(&status)),
                    Err(_) => Err("does not answer".to_owned()),
                };
                (node, address, Some(report))
            }
        };
        let nodes = self.nodes();
        futures::future::join_all(nodes.iter().map(ask)).await
    }

    /// Cancels a query of a caller on the other nodes. Returns false if none of those that can be reached answers it.
    pub(crate) async fn cancel_query(&self, id: Uuid, caller: &Principal) -> bool {
        let others = self.shared.members().into_iter().filter(|peer| peer.node() != self.node());
        let cancel = |peer| within(REPORT_TIMEOUT, cancel_query(self, peer, id, caller));
        let cancelled = futures::future::join_all(others.map(cancel)).await;
        cancelled.into_iter().any(|is_cancelled| is_cancelled.unwrap_or(false))
    }

    /// Those of some peers whose node answers with an empty disk, or with another one.
    pub(crate) async fn with_other_disks(&self, peers: Vec<PeerId>) -> Vec<PeerId> {
        let store = self.founding().map(|founding| founding.store_id);
        let ask = async |peer: PeerId| {
            let found = timeout(REPORT_TIMEOUT, self.identify(peer.node())).await.ok()?.ok()?;
            let is_of_other_cluster = found.cluster.is_some_and(|cluster| Some(cluster.store_id) != store);
            // The disk of a node that was recovered is the same one, but it never comes back.
            (found.peer != peer || is_of_other_cluster).then_some(peer)
        };
        futures::future::join_all(peers.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    async fn report_of(&self, node: u16) -> std::result::Result<ReportReply, Status> {
        let peer = self.shared.members().into_iter().find(|peer| peer.node() == node).ok_or_else(|| {
            Status::not_found(format!("is not in the cluster; `lineate cluster replace {node}` lets it in"))
        })?;
        let (mut client, envelope) = self.shared.reach(peer)?;
        Ok(client.report(addressed(&envelope, ReportRequest {})).await?.into_inner())
    }
}

fn no_threads(cause: std::io::Error) -> Error {
    Error::Invalid(format!("cannot start threads: {cause}"))
}

impl Shared {
    fn link(&self, node: u16) -> Option<Arc<Link>> {
        self.links.read().unwrap_or_else(PoisonError::into_inner).get(&node).map(|(link, _)| link.clone())
    }

    /// A client of another node's services, not knowing which peer it is.
    pub(super) fn client(&self, node: u16) -> std::result::Result<PeersClient<Channel>, Status> {
        let client = self.link(node).map(|link| link.client());
        client.ok_or_else(|| Status::unavailable(format!("the cluster has no node {node}")))
    }

    /// A client of another peer, and the envelope for it.
    pub(super) fn reach(
        &self,
        peer: PeerId,
    ) -> std::result::Result<(PeersClient<Channel>, Envelope), Status> {
        let envelope = envelope(&self.member.borrow(), peer);
        let envelope = envelope.ok_or_else(|| Status::unavailable("this node belongs to no cluster yet"))?;
        Ok((self.client(peer.node())?, envelope))
    }

    /// What this node says of itself; `None` until its store is open.
    pub(super) fn view(&self) -> Option<PeerView> {
        self.inbox.read().unwrap_or_else(PoisonError::into_inner).as_ref().map(Inbox::view)
    }

    /// The nodes of the cluster, as far as this one knows.
    pub(super) fn members(&self) -> Vec<PeerId> {
        let inbox = self.inbox.read().unwrap_or_else(PoisonError::into_inner);
        match inbox.as_ref() {
            Some(inbox) => inbox.members(),
            None => {
                self.member.borrow().cluster.as_ref().map_or(Vec::new(), |cluster| cluster.voters.clone())
            }
        }
    }
}

/// The identity stored in the data directory, or a new one for a cluster that is not founded yet.
fn identify(options: &ClusterOptions, data_dir: &std::path::Path) -> Result<Member> {
    let node = options.node;
    if let Some(member) = Member::read(data_dir).map_err(NodeError::from)? {
        if member.peer.node() != node {
            let (path, other) = (data_dir.display(), member.peer.node());
            return Err(Error::Invalid(format!(
                "{path} belongs to node {other}, and this is node {node}; start it with its own data directory, or with an \
                 empty one and then run `lineate cluster replace {node}`"
            )));
        }
        return Ok(member);
    }
    if lineate_storage::DataDir::exists(data_dir) {
        let path = data_dir.display();
        return Err(Error::Invalid(format!(
            "{path} holds a store that is not a cluster; to keep its data, make a backup and run `lineate cluster grow \
             --data-dir {path} --node {node}`, or else name an empty or a new directory"
        )));
    }
    let disk = Uuid::new_v4().as_u64_pair().0;
    let member = Member { peer: PeerId::new(node, disk), cluster: None };
    member.write(data_dir).map_err(NodeError::from)?;
    Ok(member)
}

/// The envelope for another peer; none as long as there is no cluster.
fn envelope(member: &Member, to: PeerId) -> Option<Envelope> {
    let Founding { store_id, .. } = member.cluster.as_ref()?;
    Some(Envelope { store: *store_id, from: member.peer, to })
}

pub(super) fn addressed<T>(envelope: &Envelope, message: T) -> Request<T> {
    let mut request = Request::new(message);
    envelope.write(request.metadata_mut());
    request
}

/// Sends messages of the Raft log.
struct Frames(Network);

impl Outbox for Frames {
    fn send(&mut self, peer: u64, frame: Bytes) {
        let peer = PeerId(peer);
        if let Some(link) = self.0.shared.link(peer.node()) {
            link.send(peer, frame);
        }
    }
}

impl Peers for Network {
    fn outbox(&self) -> Box<dyn Outbox> {
        Box::new(Frames(self.clone()))
    }

    fn attach(&self, inbox: Inbox) {
        *self.shared.inbox.write().unwrap_or_else(PoisonError::into_inner) = Some(inbox);
    }

    fn send_blob(&self, to: PeerId, promised: PromisedBlob, file: Arc<dyn BlobFile>) -> PeerFuture<()> {
        let network = self.clone();
        let sending = self.shared.runtime.handle().spawn(async move {
            let sent = send_blob(&network, to, promised, file).await;
            sent.map_err(|status| unreachable(to, &status))
        });
        Box::pin(async move { sending.await? })
    }

    fn void_promises(&self, leader: PeerId, term: u64, blobs: Vec<Hash>) -> PeerFuture<Vec<Hash>> {
        let network = self.clone();
        let asking = self.shared.runtime.handle().spawn(async move {
            let void = find_void(&network, leader, term, &blobs).await;
            void.map_err(|status| unreachable(leader, &status))
        });
        Box::pin(async move { asking.await? })
    }

    fn view_of(&self, peer: PeerId) -> PeerFuture<PeerView> {
        let network = self.clone();
        let asking = self.shared.runtime.handle().spawn(async move {
            network.ask_for_view(peer).await.map_err(|error| match error {
                Error::Node(error) => error,
                error => NodeError::Peer { node: peer.node(), why: error.to_string() },
            })
        });
        Box::pin(async move { asking.await? })
    }

    fn fetch_blob(&self, from: PeerId, blob: Hash) -> BoxStream<'static, NodeResult<Bytes>> {
        let (pieces, fetched) = mpsc::channel(PIECES_AHEAD);
        let network = self.clone();
        self.shared.runtime.handle().spawn(async move {
            if let Err(status) = fetch_blob(&network, from, blob, &pieces).await {
                // The receiver is gone if the caller has given up.
                drop(pieces.send(Err(no_blob(from, &status))).await);
            }
        });
        ReceiverStream::new(fetched).boxed()
    }

    fn read_blob(&self, from: PeerId, blob: Hash, offset: u64, length: u64) -> PeerFuture<BlobPart> {
        let network = self.clone();
        let reading = self.shared.runtime.handle().spawn(async move {
            let part = within(READ_TIMEOUT, read_blob(&network, from, blob, offset, length)).await;
            part.map_err(|status| no_blob(from, &status))
        });
        Box::pin(async move { reading.await? })
    }

    fn file_uses(&self, of: PeerId, blobs: Vec<Hash>) -> PeerFuture<FileUses> {
        let network = self.clone();
        let asking = self.shared.runtime.handle().spawn(async move {
            let uses = within(REPORT_TIMEOUT, find_uses(&network, of, &blobs)).await;
            uses.map_err(|status| unreachable(of, &status))
        });
        Box::pin(async move { asking.await? })
    }

    fn note_backup(&self, to: PeerId, step: BackupStep) -> PeerFuture<()> {
        let network = self.clone();
        let telling = self.shared.runtime.handle().spawn(async move {
            let noted = within(REPORT_TIMEOUT, note_backup(&network, to, step)).await;
            noted.map_err(|status| unreachable(to, &status))
        });
        Box::pin(async move { telling.await? })
    }

    fn source_statuses(&self, leader: PeerId, project: Option<Name>) -> PeerFuture<Vec<SourceStatus>> {
        let network = self.clone();
        let asking = self.shared.runtime.handle().spawn(async move {
            let listed = answered(sources::list(&network, leader, project)).await;
            listed.map_err(|status| unreachable(leader, &status))
        });
        Box::pin(async move { asking.await? })
    }

    fn record_reads(&self, leader: PeerId, rows: Bytes) -> PeerFuture<()> {
        let network = self.clone();
        let sending = self.shared.runtime.handle().spawn(async move {
            let recorded = answered(record_reads(&network, leader, rows)).await;
            recorded.map_err(|status| unreachable(leader, &status))
        });
        Box::pin(async move { sending.await? })
    }

    fn look_up(&self, on: PeerId, part: LookupPart) -> PeerFuture<Vec<Bytes>> {
        let network = self.clone();
        let asking = self.shared.runtime.handle().spawn(async move {
            let rows = within(LOOKUP_TIMEOUT, look_up(&network, on, part)).await;
            rows.map_err(|status| unreachable(on, &status))
        });
        Box::pin(async move { asking.await? })
    }

    fn match_labels(&self, tasks: Vec<(PeerId, MatchTask)>) -> BoxStream<'static, (usize, MatchedRows)> {
        coordinator::send(self, tasks)
    }

    fn remote_joins(&self) -> RemoteJoins {
        self.shared.options.remote_joins
    }

    fn file_copies(&self) -> usize {
        self.shared.options.copies
    }

    fn election_timeout(&self) -> Option<Duration> {
        *self.shared.election_timeout.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn release(&self) -> Release {
        self.shared.options.release
    }
}

fn unreachable(peer: PeerId, status: &Status) -> NodeError {
    NodeError::Peer { node: peer.node(), why: reason(status) }
}

/// Why a peer did not return a blob.
fn no_blob(from: PeerId, status: &Status) -> NodeError {
    match status.code() {
        Code::NotFound => NodeError::NotFound(reason(status)),
        _ => unreachable(from, status),
    }
}

/// Fails if another node is silent for too long.
async fn answered<T>(
    answer: impl Future<Output = std::result::Result<T, Status>>,
) -> std::result::Result<T, Status> {
    within(SILENCE, answer).await
}

async fn within<T>(
    patience: Duration,
    answer: impl Future<Output = std::result::Result<T, Status>>,
) -> std::result::Result<T, Status> {
    timeout(patience, answer).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("it does not answer")))
}

async fn send_blob(
    network: &Network,
    to: PeerId,
    PromisedBlob { blob, term, new_bytes }: PromisedBlob,
    file: Arc<dyn BlobFile>,
) -> std::result::Result<(), Status> {
    let (mut client, envelope) = network.shared.reach(to)?;
    let whole = match file.len() <= SMALL_BLOB_BYTES {
        true => Some(read(&file, 0).await?),
        false => None,
    };
    let promise = PromiseRequest { blob: Bytes::copy_from_slice(blob.as_bytes()), term, whole, new_bytes };
    let asked = client.promise(addressed(&envelope, promise.clone()));
    if !answered(asked).await?.into_inner().is_missing {
        return Ok(());
    }
    let (pieces, sending) = mpsc::channel(PIECES_AHEAD);
    let mut reading = tokio::spawn(async move {
        let (mut next, mut offset) = (KeepRequest { promise: Some(promise), bytes: Bytes::new() }, 0);
        // Sending fails if the other node has stopped reading; it then says why.
        while let Ok(Ok(())) = timeout(SILENCE, pieces.send(next)).await
            && offset < file.len()
        {
            // If this is interrupted, the other node refuses the blob.
            let Ok(bytes) = read(&file, offset).await else { return };
            offset += bytes.len() as u64;
            next = KeepRequest { promise: None, bytes };
        }
    });
    let keeping = client.keep(addressed(&envelope, ReceiverStream::new(sending)));
    let is_sent = async {
        drop((&mut reading).await);
        sleep(STORE_TIMEOUT).await;
    };
    let kept = tokio::select! {
        kept = keeping => kept.map(drop),
        () = is_sent => Err(Status::deadline_exceeded("it does not store what it was sent")),
    };
    reading.abort();
    kept
}

async fn find_void(
    network: &Network,
    leader: PeerId,
    term: u64,
    blobs: &[Hash],
) -> std::result::Result<Vec<Hash>, Status> {
    let (mut client, envelope) = network.shared.reach(leader)?;
    let asked = client.find_void(addressed(&envelope, FindVoidRequest { term, blobs: names(blobs) }));
    answered(asked).await?.into_inner().blobs.iter().map(super::service::hash).collect()
}

async fn find_uses(network: &Network, of: PeerId, blobs: &[Hash]) -> std::result::Result<FileUses, Status> {
    let (mut client, envelope) = network.shared.reach(of)?;
    let asked = client.find_uses(addressed(&envelope, FindUsesRequest { blobs: names(blobs) }));
    let FindUsesReply { held, used, copied } = asked.await?.into_inner();
    Ok(FileUses { held: hashes(&held)?, used: hashes(&used)?, copied: hashes(&copied)? })
}

async fn note_backup(network: &Network, to: PeerId, step: BackupStep) -> std::result::Result<(), Status> {
    let (mut client, envelope) = network.shared.reach(to)?;
    let request = match step {
        BackupStep::Begun => NoteBackupRequest::default(),
        BackupStep::Finished { end, previous_end, as_of_us } => {
            NoteBackupRequest { end_index: Some(end), previous_end_index: previous_end, as_of_us }
        }
    };
    client.note_backup(addressed(&envelope, request)).await.map(drop)
}

async fn record_reads(network: &Network, leader: PeerId, rows: Bytes) -> std::result::Result<(), Status> {
    let (mut client, envelope) = network.shared.reach(leader)?;
    client.record_reads(addressed(&envelope, RecordReadsRequest { rows })).await.map(drop)
}

async fn cancel_query(
    network: &Network,
    on: PeerId,
    id: Uuid,
    caller: &Principal,
) -> std::result::Result<bool, Status> {
    let (mut client, envelope) = network.shared.reach(on)?;
    let request =
        CancelQueryRequest { query: Bytes::copy_from_slice(id.as_bytes()), caller: caller.0.clone() };
    Ok(client.cancel_query(addressed(&envelope, request)).await?.into_inner().is_cancelled)
}

async fn look_up(network: &Network, on: PeerId, part: LookupPart) -> std::result::Result<Vec<Bytes>, Status> {
    let (mut client, envelope) = network.shared.reach(on)?;
    let LookupPart { format, read_point, applied_index, clock_corrections, keys } = part;
    let histories = keys.into_iter().map(|(history, keys)| HistoryKeys { history: history.0, keys });
    let request = LookUpRequest {
        format,
        read_point_us: read_point.0,
        applied_index,
        clock_corrections,
        histories: histories.collect(),
    };
    Ok(client.look_up(addressed(&envelope, request)).await?.into_inner().rows)
}

fn hashes(blobs: &[Bytes]) -> std::result::Result<BTreeSet<Hash>, Status> {
    blobs.iter().map(super::service::hash).collect()
}

/// Blobs as messages name them.
pub(super) fn names<'a>(blobs: impl IntoIterator<Item = &'a Hash>) -> Vec<Bytes> {
    blobs.into_iter().map(|blob| Bytes::copy_from_slice(blob.as_bytes())).collect()
}

async fn read_blob(
    network: &Network,
    from: PeerId,
    blob: Hash,
    offset: u64,
    length: u64,
) -> std::result::Result<BlobPart, Status> {
    let (mut client, envelope) = network.shared.reach(from)?;
    let request = ReadRequest { blob: Bytes::copy_from_slice(blob.as_bytes()), offset, length };
    let ReadReply { blob_bytes, bytes } = client.read(addressed(&envelope, request)).await?.into_inner();
    Ok(BlobPart { blob_bytes, bytes })
}

async fn fetch_blob(
    network: &Network,
    from: PeerId,
    blob: Hash,
    pieces: &mpsc::Sender<NodeResult<Bytes>>,
) -> std::result::Result<(), Status> {
    let (mut client, envelope) = network.shared.reach(from)?;
    let request = FetchRequest { blob: Bytes::copy_from_slice(blob.as_bytes()) };
    let mut fetched = answered(client.fetch(addressed(&envelope, request))).await?.into_inner();
    while let Some(piece) = answered(fetched.message()).await? {
        if pieces.send(Ok(piece.bytes)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// The next piece of a blob.
pub(super) async fn read(file: &Arc<dyn BlobFile>, offset: u64) -> std::result::Result<Bytes, Status> {
    let left = usize::try_from(file.len() - offset).unwrap_or(usize::MAX);
    let file = file.clone();
    let reading = tokio::task::spawn_blocking(move || file.read_at(offset, left.min(limits::CHUNK_BYTES)));
    let read = reading.await.map_err(|ended| Status::internal(ended.to_string()))?;
    read.map_err(|error| Status::data_loss(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, sync::mpsc::channel};

    use super::*;

    #[tokio::test]
    async fn a_link_sends_while_the_shared_threads_are_busy() {
        let other = TcpListener::bind("127.0.0.1:0").expect("binds");
        let address = other.local_addr().expect("is bound").to_string();
        let options = ClusterOptions {
            node: 1,
            nodes: BTreeMap::from([(1, "127.0.0.1:1".to_owned()), (2, address)]),
            listen: None,
            copies: limits::FILE_COPIES_MIN,
            remote_joins: RemoteJoins::Never,
            release: Release::THIS,
        };
        let directory = tempfile::tempdir().expect("a directory");
        let network = Network::new(options, None, directory.path().join("node")).expect("starts");
        let founding = Founding { store_id: Uuid::nil(), voters: Vec::new(), is_done: true };
        network.shared.member.send_modify(|member| member.cluster = Some(founding));

        // Each of these tasks blocks a thread until the test ends.
        let shared = network.shared.runtime.handle();
        let mut releases = Vec::new();
        for _ in 0..shared.metrics().num_workers() {
            let ((begin, begun), (release, released)) = (channel::<()>(), channel::<()>());
            shared.spawn(async move {
                begin.send(()).expect("the test waits");
                released.recv().expect_err("nothing is sent");
            });
            begun.recv().expect("begins");
            releases.push(release);
        }

        network.outbox().send(PeerId::new(2, 1).0, Bytes::from_static(b"a heartbeat"));
        other.set_nonblocking(true).expect("is a socket");
        let other = tokio::net::TcpListener::from_std(other).expect("is registered");
        timeout(SILENCE, other.accept()).await.expect("the link connects").expect("accepts");
    }
}
