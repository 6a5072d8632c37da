//! Nodes of one cluster in one process. Each file is on two of them.

use std::{
    collections::BTreeMap,
    io::Write,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt, future,
    stream::{self, BoxStream},
};
use lineate_harness::{Deadline, eventually_async};
use lineate_node::{
    Error, Node, SystemClock, SystemDisk,
    api::{ObjectOptions, Options},
    peers::{
        BackupStep, BlobPart, FileUses, Inbox, LookupPart, MatchTask, MatchedRows, Members, Outbox,
        PeerFuture, PeerView, Peers, Promise, PromisedBlob, RemoteJoins,
    },
};
use lineate_state::level::{Level, Release};
use lineate_storage::{Founding, Member, blob::BlobFile};
use lineate_types::{ErrorKind, HasKind, Hash, PeerId, limits};
use tempfile::TempDir;
use tokio::{runtime::Handle, sync::mpsc};
use uuid::Uuid;

use crate::store::{definitions, load_request, tester};

/// How long anything may take on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A node's way to the others: it calls them.
#[derive(Clone)]
struct Wire {
    from: PeerId,
    reachable: Arc<Reachable>,
    runtime: Handle,
}

/// What the next node does wrong that matches labels for another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// It dies while it answers. Only the next one does.
    Dies,
    /// It leaves out a row.
    Lies,
}

/// The nodes that can be reached.
#[derive(Default)]
struct Reachable {
    inboxes: Mutex<BTreeMap<PeerId, Inbox>>,
    /// Those that answer parts of lookups and match labels.
    nodes: Mutex<BTreeMap<PeerId, Node>>,
    /// Whether nodes do not answer when they are asked what they know.
    hang: AtomicBool,
    /// How often one was asked while they did not.
    asked_in_vain: AtomicUsize,
    /// How often one was asked to match labels.
    asked_to_match: AtomicUsize,
    /// Whether nodes share the work of joins even if they have all files.
    spread_joins: AtomicBool,
    fault: Mutex<Option<Fault>>,
    /// The node that has an earlier release, and the greatest level that it supports.
    outdated: Mutex<Option<(u16, Level)>>,
}

impl Reachable {
    /// Lets no other node reach this one any more.
    fn cut_off(&self, node: PeerId) {
        self.inboxes.lock().expect("locks").remove(&node);
        self.nodes.lock().expect("locks").remove(&node);
    }

    /// Returns what arrives of a part of an answer. Only the first part has no labels.
    fn pass_on(&self, from: PeerId, mut rows: MatchedRows) -> Option<MatchedRows> {
        let mut fault = self.fault.lock().expect("locks");
        match *fault {
            Some(Fault::Dies) if !rows.labels.is_empty() => {
                *fault = None;
                self.cut_off(from);
            }
            Some(Fault::Lies) if rows.labels.is_empty() => rows.filled += 1,
            _ => {}
        }
        let is_there = self.nodes.lock().expect("locks").contains_key(&from);
        is_there.then_some(rows)
    }
}

fn gone(node: PeerId) -> Error {
    Error::Peer { node: node.node(), why: "it is gone".into() }
}

impl Wire {
    fn to(&self, node: PeerId) -> Result<Inbox, Error> {
        let inboxes = self.reachable.inboxes.lock().expect("locks");
        if self.reachable.hang.load(Ordering::Relaxed) {
            return Err(gone(node));
        }
        let inbox = inboxes.get(&node).filter(|_| inboxes.contains_key(&self.from)).cloned();
        inbox.ok_or_else(|| gone(node))
    }

    /// Returns what arrives of the output of a task.
    fn run(&self, on: PeerId, task: MatchTask) -> BoxStream<'static, MatchedRows> {
        self.reachable.asked_to_match.fetch_add(1, Ordering::Relaxed);
        let node = self.reachable.nodes.lock().expect("locks").get(&on).cloned();
        let Some(node) = node else { return stream::empty().boxed() };
        let (sender, mut parts) = mpsc::unbounded_channel();
        let send = move |rows| sender.send(rows).map_err(|_| Error::Cancelled);
        self.runtime.spawn(async move { lineate_training::match_labels(&node, task, send).await });
        let reachable = self.reachable.clone();
        let parts = stream::poll_fn(move |context| parts.poll_recv(context));
        parts.filter_map(move |rows| future::ready(reachable.pass_on(on, rows))).boxed()
    }

    fn read(&self, from: PeerId, blob: &Hash, offset: u64, length: u64) -> Result<BlobPart, Error> {
        let file = self.to(from)?.open(blob)?;
        let length = length.min(file.len() - offset) as usize;
        Ok(BlobPart { blob_bytes: file.len(), bytes: file.read_at(offset, length)? })
    }
}

impl Outbox for Wire {
    fn send(&mut self, peer: u64, frame: Bytes) {
        if let Ok(inbox) = self.to(PeerId(peer)) {
            inbox.deliver(self.from, frame);
        }
    }
}

impl Peers for Wire {
    fn outbox(&self) -> Box<dyn Outbox> {
        Box::new(self.clone())
    }

    fn attach(&self, inbox: Inbox) {
        self.reachable.inboxes.lock().expect("locks").insert(self.from, inbox);
    }

    fn send_blob(&self, to: PeerId, promised: PromisedBlob, file: Arc<dyn BlobFile>) -> PeerFuture<()> {
        let wire = self.clone();
        Box::pin(async move {
            let inbox = wire.to(to)?;
            if let Promise::Missing(mut writer) = inbox.promise(promised)? {
                writer.write_all(&file.read_at(0, file.len() as usize)?).expect("writes");
                inbox.keep(promised.blob, promised.term, writer)?;
            }
            Ok::<_, Error>(())
        })
    }

    fn void_promises(&self, leader: PeerId, term: u64, blobs: Vec<Hash>) -> PeerFuture<Vec<Hash>> {
        Box::pin(future::ready(self.to(leader).and_then(|inbox| inbox.void_promises(term, blobs))))
    }

    fn view_of(&self, peer: PeerId) -> PeerFuture<PeerView> {
        if self.reachable.hang.load(Ordering::Relaxed) {
            self.reachable.asked_in_vain.fetch_add(1, Ordering::Relaxed);
            return Box::pin(future::pending());
        }
        Box::pin(future::ready(self.to(peer).map(|inbox| inbox.view())))
    }

    fn fetch_blob(&self, from: PeerId, blob: Hash) -> BoxStream<'static, Result<Bytes, Error>> {
        let read = self.read(from, &blob, 0, u64::MAX).map(|part| part.bytes);
        stream::once(future::ready(read)).boxed()
    }

    fn read_blob(&self, from: PeerId, blob: Hash, offset: u64, length: u64) -> PeerFuture<BlobPart> {
        Box::pin(future::ready(self.read(from, &blob, offset, length)))
    }

    fn file_uses(&self, of: PeerId, blobs: Vec<Hash>) -> PeerFuture<FileUses> {
        Box::pin(future::ready(self.to(of).map(|inbox| inbox.file_uses(blobs))))
    }

    fn note_backup(&self, to: PeerId, step: BackupStep) -> PeerFuture<()> {
        let node = self.reachable.nodes.lock().expect("locks").get(&to).cloned();
        Box::pin(async move {
            node.ok_or_else(|| gone(to))?.exports().note_backup(step).await;
            Ok(())
        })
    }

    /// Sends them twice, as after a lost answer.
    fn record_reads(&self, leader: PeerId, rows: Bytes) -> PeerFuture<()> {
        let node = self.reachable.nodes.lock().expect("locks").get(&leader).cloned();
        Box::pin(async move {
            let node = node.ok_or_else(|| gone(leader))?;
            node.read_recorder().write_for_follower(&rows).await?;
            node.read_recorder().write_for_follower(&rows).await
        })
    }

    fn look_up(&self, on: PeerId, part: LookupPart) -> PeerFuture<Vec<Bytes>> {
        let node = self.reachable.nodes.lock().expect("locks").get(&on).cloned().ok_or_else(|| gone(on));
        Box::pin(async move { node?.lookups().look_up_part(part).await })
    }

    fn match_labels(&self, tasks: Vec<(PeerId, MatchTask)>) -> BoxStream<'static, (usize, MatchedRows)> {
        let outputs = tasks.into_iter().enumerate();
        let outputs = outputs.map(|(number, (on, task))| self.run(on, task).map(move |rows| (number, rows)));
        stream::select_all(outputs).boxed()
    }

    fn remote_joins(&self) -> RemoteJoins {
        match self.reachable.spread_joins.load(Ordering::Relaxed) {
            true => RemoteJoins::Always,
            false => RemoteJoins::IfFilesAreMissing,
        }
    }

    fn release(&self) -> Release {
        match *self.reachable.outdated.lock().expect("locks") {
            Some((node, supported)) if node == self.from.node() => Release { supported, ..Release::THIS },
            _ => Release::THIS,
        }
    }

    fn file_copies(&self) -> usize {
        2
    }

    /// So long that a busy machine does not replace the leader.
    fn election_timeout(&self) -> Option<Duration> {
        Some(Duration::from_secs(4))
    }
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    reachable: Arc<Reachable>,
    directory: TempDir,
    objects: Option<ObjectOptions>,
}

/// Opens the node of a peer, whose directory is in this one.
async fn open(
    directory: &Path,
    peer: PeerId,
    cache_bytes: usize,
    reachable: &Arc<Reachable>,
    objects: Option<ObjectOptions>,
) -> Node {
    let options = Options {
        data_dir: directory.join(peer.to_string()),
        create: true,
        cache_bytes,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(SystemClock),
        disk: Arc::new(SystemDisk),
        expressions: None,
        objects,
        signing_key: None,
    };
    let wire = Wire { from: peer, reachable: Arc::clone(reachable), runtime: Handle::current() };
    let node = Node::open_member(options, Arc::new(wire)).await.expect("opens");
    if cache_bytes > 0 {
        reachable.nodes.lock().expect("locks").insert(peer, node.clone());
    }
    node
}

impl Cluster {
    /// Four nodes with definitions. They answer parts of each other's lookups if they have room for rows in memory.
    pub(crate) async fn start(cache_bytes: usize) -> Self {
        Self::of(4, cache_bytes, None).await
    }

    /// As [`Self::start`], with so many nodes, and an object store.
    pub(crate) async fn of(nodes: u16, cache_bytes: usize, objects: Option<ObjectOptions>) -> Self {
        let cluster = Self::found(nodes, cache_bytes, objects, Reachable::default()).await;
        cluster.define().await;
        cluster
    }

    /// Three nodes without definitions, one of which has a release that supports no greater level than this.
    pub(crate) async fn with_outdated(node: u16, supported: Level) -> Self {
        let outdated = Mutex::new(Some((node, supported)));
        Self::found(3, 0, None, Reachable { outdated, ..Reachable::default() }).await
    }

    /// Starts that node again with this release.
    pub(crate) async fn upgrade(&mut self) {
        let (node, _) = self.reachable.outdated.lock().expect("locks").take().expect("a node is outdated");
        let peer = PeerId::new(node, 7);
        self.stop_node(peer).await;
        self.start_again(peer).await;
    }

    async fn found(
        nodes: u16,
        cache_bytes: usize,
        objects: Option<ObjectOptions>,
        reachable: Reachable,
    ) -> Self {
        let (directory, reachable) = (tempfile::tempdir().expect("a directory"), Arc::new(reachable));
        let voters: Vec<PeerId> = (1..=nodes).map(|node| PeerId::new(node, 7)).collect();
        let founding = Founding { store_id: Uuid::new_v4(), voters: voters.clone(), is_done: false };
        let mut nodes = Vec::new();
        for peer in voters {
            let data_dir = directory.path().join(peer.to_string());
            Member { peer, cluster: Some(founding.clone()) }.write(&data_dir).expect("writes");
            nodes.push(open(directory.path(), peer, cache_bytes, &reachable, objects.clone()).await);
        }
        Self { nodes, reachable, directory, objects }
    }

    /// Waits for the working level, as a server does before it admits a request, and applies the definitions.
    pub(crate) async fn define(&self) {
        let works = |node: &Node| node.cluster().working_level().is_reached();
        until("the working level", || self.nodes.iter().all(works)).await;
        self.lead(async |node| node.definitions().apply(&tester(), &definitions(), false).await).await;
    }

    pub(crate) async fn load(&self, lines: String) {
        let load = async |node: Node| {
            let request = load_request(&node, lines.clone()).await;
            node.writes().ingest(&tester(), request, Arc::new(|_| ())).await
        };
        self.lead(load).await;
    }

    /// Sends a request to the node that leads, until it succeeds.
    pub(crate) async fn lead<T>(&self, request: impl AsyncFn(Node) -> Result<T, Error>) -> T {
        let (deadline, mut why) = (Deadline::start(), "no node leads".to_owned());
        loop {
            for node in self.nodes.iter().filter(|node| node.health().log().leads) {
                match request(node.clone()).await {
                    Ok(done) => return done,
                    Err(error) => {
                        let is_temporary =
                            matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::NotLeader);
                        assert!(is_temporary, "{error}");
                        why = error.to_string();
                    }
                }
            }
            deadline.pause_async(&why).await;
        }
    }

    /// Makes the node with this number the leader.
    pub(crate) async fn let_lead(&self, number: u16) {
        let peer = PeerId::new(number, 7);
        let hand_over = async |node: Node| {
            if node.cluster().peer() == peer {
                return Ok(());
            }
            node.cluster().let_lead(peer, Duration::from_secs(4)).await;
            Err(Error::NotReady)
        };
        self.lead(hand_over).await;
    }

    /// Lets no node answer parts of lookups any more.
    pub(crate) fn silence(&self) {
        self.reachable.nodes.lock().expect("locks").clear();
    }

    /// Cuts a follower off and takes it out of the cluster. Returns the other nodes.
    pub(crate) async fn take_out_a_follower(&self) -> Vec<&Node> {
        let gone =
            self.nodes.iter().find(|node| !node.health().log().leads).expect("a follower").cluster().peer();
        self.cut_off(gone);
        self.change(|members, _| members.without(gone)).await;
        self.nodes.iter().filter(|node| node.cluster().peer() != gone).collect()
    }

    /// Stops a follower. Returns it with its directory.
    pub(crate) async fn stop_a_follower(&mut self) -> (PeerId, PathBuf) {
        let follower =
            self.nodes.iter().find(|node| !node.health().log().leads).expect("a follower").cluster().peer();
        self.stop_node(follower).await
    }

    /// Stops a node. Returns it with its directory.
    pub(crate) async fn stop_node(&mut self, peer: PeerId) -> (PeerId, PathBuf) {
        let place = self.nodes.iter().position(|node| node.cluster().peer() == peer).expect("it runs");
        let node = self.nodes.remove(place);
        self.cut_off(node.cluster().peer());
        node.shutdown().await.expect("stops");
        (node.cluster().peer(), node.data_dir().path().to_owned())
    }

    /// Starts a node again that was stopped. It has no room for rows in memory.
    pub(crate) async fn start_again(&mut self, peer: PeerId) {
        let objects = self.objects.clone();
        self.nodes.push(open(self.directory.path(), peer, 0, &self.reachable, objects).await);
    }

    /// Gives nodes that are started from now on no settings for the object store.
    pub(crate) fn forget_objects(&mut self) {
        self.objects = None;
    }

    /// Lets no other node reach this one any more.
    pub(crate) fn cut_off(&self, node: PeerId) {
        self.reachable.cut_off(node);
    }

    /// Lets nodes that match labels for others do something wrong from now on.
    pub(crate) fn set_fault(&self, fault: Fault) {
        *self.reachable.fault.lock().expect("locks") = Some(fault);
    }

    /// Lets nodes share the work of joins from now on, even if they have all files.
    pub(crate) fn spread_joins(&self) {
        self.reachable.spread_joins.store(true, Ordering::Relaxed);
    }

    /// How often nodes asked others to match labels.
    pub(crate) fn asked_to_match(&self) -> usize {
        self.reachable.asked_to_match.load(Ordering::Relaxed)
    }

    /// Whether a node is not cut off.
    pub(crate) fn reaches(&self, node: &Node) -> bool {
        self.reachable.inboxes.lock().expect("locks").contains_key(&node.cluster().peer())
    }

    /// Changes the members. The closure gets the leader as well, which cannot lose its vote at once.
    pub(crate) async fn change(&self, change: impl Fn(&Members, PeerId) -> Members) {
        let change = async |node: Node| {
            let members = node.cluster().members();
            let changed = change(&members, node.cluster().peer());
            // An earlier attempt may have succeeded although its answer was lost.
            if changed == members { Ok(()) } else { node.cluster().change_members(&members, &changed).await }
        };
        self.lead(change).await;
    }

    pub(crate) async fn stop(self) {
        self.silence();
        for node in &self.nodes {
            node.shutdown().await.expect("stops");
        }
        self.reachable.inboxes.lock().expect("locks").clear();
    }
}

pub(crate) async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually_async!(holds(), "{what} does not come about");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_says_so_and_stops_although_the_others_hang() {
    let cluster = Cluster::start(0).await;
    cluster.reachable.hang.store(true, Ordering::Relaxed);
    until("the loss of the majority", || {
        cluster.nodes.iter().all(|node| node.cluster().check_majority().is_err())
    })
    .await;
    for node in &cluster.nodes {
        let refused = node.cluster().include_acknowledged().await.expect_err("it has no leader");
        assert_eq!(refused.missing_nodes().map(<[PeerId]>::len), Some(3), "{refused}");
    }
    let Reachable { asked_in_vain, .. } = cluster.reachable.as_ref();
    until("a question to the others", || asked_in_vain.load(Ordering::Relaxed) > 0).await;
    tokio::time::timeout(PATIENCE, cluster.stop()).await.expect("no node waits for another one");
}
