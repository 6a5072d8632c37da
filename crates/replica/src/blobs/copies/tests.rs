//! Promises, missing blobs and new ones, with other nodes that say what the test wants.

use std::{
    cell::Cell,
    path::Path,
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    future,
    stream::{self, BoxStream},
};
use lineate_segment::segment::{SegmentCommit, SegmentInfo, TimeRange};
use lineate_storage::blob::{GarbageCollector, MemBlobs, PendingBlobs};
use lineate_types::{Bucket, BucketRange, ErrorKind, HasKind, HistoryId, TimestampUs, limits};
use tempfile::TempDir;
use tokio::{
    runtime::Builder,
    sync::{Notify, oneshot},
};
use tokio_util::sync::CancellationToken;

use super::{spread::SENDING, *};
use crate::{
    api::Answered,
    blobs::{
        AllBlobs, Blobs, DiskReserve, DiskSpace, SystemDisk,
        placement::{Place, PlacedFiles},
    },
    peers::{
        BlobPart, FileUses, Inbox, LookupPart, MatchTask, MatchedRows, Outbox, PeerFuture, PeerView, Promise,
        PromisedBlob, RemoteJoins,
    },
};

/// Other nodes.
#[derive(Clone, Default)]
struct Others {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// What each of them has. Nodes that are not here cannot be reached.
    blobs: Mutex<BTreeMap<PeerId, MemBlobs>>,
    /// Nodes that never store what they are sent, and how many blobs are on their way to them.
    stuck: Mutex<BTreeMap<PeerId, usize>>,
    /// After how many bytes of a whole blob a connection breaks, if it does.
    breaks_after: Mutex<Option<usize>>,
    /// Parts of blobs that were read.
    reads: AtomicUsize,
    /// Blobs that commands of the leader are about to name.
    needed: Mutex<BTreeSet<Hash>>,
    /// The nodes whose state names every blob. The others name none.
    naming: Mutex<BTreeSet<PeerId>>,
}

/// No test waits so long.
const FOREVER: Duration = Duration::from_secs(3_600);

struct Nowhere;

impl Outbox for Nowhere {
    fn send(&mut self, _: u64, _: Bytes) {}
}

impl Others {
    fn blobs(&self, node: PeerId) -> Result<MemBlobs> {
        let blobs = self.shared.blobs.lock().expect("locks").get(&node).cloned();
        blobs.ok_or_else(|| Error::Peer { node: node.node(), why: "it does not answer".into() })
    }

    fn open(&self, node: PeerId, blob: &Hash) -> Result<Arc<dyn BlobFile>> {
        Ok(self.blobs(node)?.open(blob)?)
    }

    /// The nodes that have a blob.
    fn holders(&self, blob: &Hash) -> BTreeSet<PeerId> {
        let blobs = self.shared.blobs.lock().expect("locks");
        blobs.iter().filter(|(_, blobs)| blobs.open(blob).is_ok()).map(|(node, _)| *node).collect()
    }
}

impl Peers for Others {
    fn outbox(&self) -> Box<dyn Outbox> {
        Box::new(Nowhere)
    }

    fn attach(&self, _: Inbox) {}

    fn send_blob(&self, to: PeerId, _: PromisedBlob, file: Arc<dyn BlobFile>) -> PeerFuture<()> {
        if let Some(sent) = self.shared.stuck.lock().expect("locks").get_mut(&to) {
            *sent += 1;
            return Box::pin(future::pending());
        }
        let stored = self.blobs(to).and_then(|blobs| {
            blobs.put(&file.read_at(0, file.len() as usize)?)?;
            Ok(())
        });
        Box::pin(future::ready(stored))
    }

    fn void_promises(&self, _: PeerId, _: u64, mut blobs: Vec<Hash>) -> PeerFuture<Vec<Hash>> {
        let needed = self.shared.needed.lock().expect("locks");
        blobs.retain(|blob| !needed.contains(blob));
        Box::pin(future::ready(Ok(blobs)))
    }

    fn view_of(&self, peer: PeerId) -> PeerFuture<PeerView> {
        Box::pin(future::ready(Err(Error::Peer { node: peer.node(), why: "it does not answer".into() })))
    }

    fn fetch_blob(&self, from: PeerId, blob: Hash) -> BoxStream<'static, Result<Bytes>> {
        let bytes = self.open(from, &blob).and_then(|file| Ok(file.read_at(0, file.len() as usize)?));
        let breaks_after = *self.shared.breaks_after.lock().expect("locks");
        match (bytes, breaks_after) {
            (Ok(bytes), Some(most)) => {
                let broken = Error::Peer { node: from.node(), why: "the connection broke".into() };
                stream::iter([Ok(bytes.slice(..most)), Err(broken)]).boxed()
            }
            (bytes, _) => stream::once(future::ready(bytes)).boxed(),
        }
    }

    fn read_blob(&self, from: PeerId, blob: Hash, offset: u64, length: u64) -> PeerFuture<BlobPart> {
        let part = self.open(from, &blob).and_then(|file| {
            self.shared.reads.fetch_add(1, Ordering::Relaxed);
            let length = length.min(file.len() - offset) as usize;
            Ok(BlobPart { blob_bytes: file.len(), bytes: file.read_at(offset, length)? })
        });
        Box::pin(future::ready(part))
    }

    fn file_uses(&self, of: PeerId, blobs: Vec<Hash>) -> PeerFuture<FileUses> {
        let uses = self.blobs(of).map(|there| {
            let names = self.shared.naming.lock().expect("locks").contains(&of);
            let used = blobs.iter().copied().filter(|_| names).collect();
            let held = blobs.into_iter().filter(|blob| there.open(blob).is_ok()).collect();
            FileUses { held, used, ..FileUses::default() }
        });
        Box::pin(future::ready(uses))
    }

    fn look_up(&self, on: PeerId, _: LookupPart) -> PeerFuture<Vec<Bytes>> {
        Box::pin(future::ready(Err(Error::Peer { node: on.node(), why: "it does not answer".into() })))
    }

    fn match_labels(&self, _: Vec<(PeerId, MatchTask)>) -> BoxStream<'static, (usize, MatchedRows)> {
        stream::empty().boxed()
    }

    fn remote_joins(&self) -> RemoteJoins {
        RemoteJoins::IfFilesAreMissing
    }

    fn file_copies(&self) -> usize {
        3
    }
}

fn peer(node: u16) -> PeerId {
    PeerId::new(node, 7)
}

/// The copies of node 1.
struct Node {
    copies: Arc<Copies>,
    collector: GarbageCollector,
    blobs: MemBlobs,
    others: Others,
    _directory: TempDir,
}

impl Node {
    /// In a cluster of so many nodes, of which only some can be reached.
    fn among(nodes: u16, reachable: &[u16]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let (blobs, others) = (MemBlobs::new(), Others::default());
        let there = reachable.iter().map(|node| (peer(*node), MemBlobs::new())).collect();
        *others.shared.blobs.lock().expect("locks") = there;
        let voters: Vec<PeerId> = (1..=nodes).map(peer).collect();
        let (peers, local, stop) =
            (Arc::new(others.clone()), Arc::new(blobs.clone()), CancellationToken::new());
        let copies = Copies::new(peers, peer(1), &voters, local, stop);
        let pending = PendingBlobs::open(directory.path()).expect("opens");
        let collector = GarbageCollector::new(Arc::new(blobs.clone()), pending, || {});
        Self { copies: Arc::new(copies), collector, blobs, others, _directory: directory }
    }

    /// All blobs of the node, which is on this disk.
    fn blobs_on(&self, directory: &Path, disk: Arc<dyn DiskSpace>) -> Blobs {
        let reserve = DiskReserve::new(directory.to_owned(), disk);
        let (local, read, stop) =
            (Arc::new(self.blobs.clone()), directory.join("objects"), CancellationToken::new());
        Blobs::new(
            AllBlobs::new(local, Some(&self.copies), None, read, reserve.clone(), stop),
            Some(self.copies.clone()),
            PendingBlobs::open(directory).expect("opens"),
            reserve,
            1,
            Arc::new(Notify::new()),
        )
    }

    fn write(&self, bytes: &[u8]) -> Hash {
        self.blobs.put(bytes).expect("is stored").hash
    }

    fn promise(&self, blob: Hash, term: u64) {
        let promise = self.copies.promise(self.collector.lease(), blob, term).expect("promises");
        assert!(matches!(promise, Promise::Made));
    }

    /// Asks the leader of a term, node 2, about promises.
    async fn ask_leader(&self, term: u64) -> Review {
        self.copies.review(peer(2), term).await.expect("answers")
    }
}

#[tokio::test]
async fn a_promise_for_a_rejected_command_ends_unless_it_was_made_again() {
    let node = Node::among(2, &[2]);
    let [rejected, repeated] = [&b"one"[..], b"two"].map(|bytes| node.write(bytes));
    node.promise(rejected, 5);
    node.promise(repeated, 5);
    assert!(!node.ask_leader(5).await.has_void(), "their commands may still be on the way");
    node.copies.doubt(|_| true);
    assert!(!node.ask_leader(4).await.has_void(), "another leader knows nothing of them");
    let review = node.ask_leader(5).await;
    assert!(review.has_void());
    node.promise(repeated, 5);
    node.copies.finish_review(&review);
    assert!(node.copies.has_doubts(), "the leader is asked again");
    node.collector.collect(BTreeSet::new, |_| ()).expect("collects");
    assert!(node.blobs.open(&rejected).is_err());
    assert!(node.blobs.open(&repeated).is_ok());
}

#[tokio::test]
async fn a_promised_file_that_the_leader_removes_is_removed_here() {
    let node = Node::among(2, &[2]);
    let [dropped, needed, other] = [&b"one"[..], b"two", b"three"].map(|bytes| node.write(bytes));
    [dropped, needed, other].iter().for_each(|blob| node.promise(*blob, 5));
    node.others.shared.needed.lock().expect("locks").insert(needed);
    assert!(!node.copies.has_doubts());

    let asked = BTreeSet::from([dropped, needed]);
    assert_eq!(node.copies.read_among(asked, &node.collector), BTreeSet::new());
    assert!(node.copies.has_doubts());
    let review = node.ask_leader(5).await;
    node.copies.finish_review(&review);
    assert!(!node.copies.has_doubts());
    node.collector.collect(BTreeSet::new, |_| ()).expect("collects");
    let is_here = [dropped, needed, other].map(|blob| node.blobs.open(&blob).is_ok());
    assert_eq!(is_here, [false, true, true]);
}

#[test]
fn a_leader_ends_its_own_promises_of_files_that_nothing_names() {
    let node = Node::among(2, &[]);
    let [unnamed, named, in_flight] = [&b"one"[..], b"two", b"three"].map(|bytes| node.write(bytes));
    [unnamed, named, in_flight].iter().for_each(|blob| node.promise(*blob, 5));
    let command = node.collector.lease();
    command.hold(in_flight).expect("is noted");
    assert!(node.copies.begin_review(5).is_empty(), "their outcome may not be known yet");
    node.copies.doubt(|_| true);
    let names = BTreeSet::from([named]);
    let review = node.copies.begin_review(5).by_names(&names);
    node.copies.finish_review(&review);
    assert!(!node.copies.has_doubts());
    node.collector.collect(move || names, |_| ()).expect("collects");
    let is_here = [unnamed, named, in_flight].map(|blob| node.blobs.open(&blob).is_ok());
    assert_eq!(is_here, [false, true, true]);
}

/// If a new leader took the secret of the store for lost during a short outage, all principals would become new agents.
#[test]
fn a_blob_counts_as_lost_only_if_all_other_nodes_lack_it() {
    for (reachable, expected) in [(&[2, 3][..], ErrorKind::NotFound), (&[2], ErrorKind::Unavailable)] {
        let node = Node::among(3, reachable);
        let opened = SharedBlobs(node.copies.clone()).open(&Hash::of(b"missing"));
        assert_eq!(opened.err().map(|error| error.kind()), Some(expected));
    }
}

#[test]
fn a_file_is_read_elsewhere_until_it_is_here() {
    const BYTES: usize = 600_000;
    let node = Node::among(4, &[2, 3, 4]);
    let content: Vec<u8> = (0..BYTES).map(|number| (number % 251) as u8).collect();
    let [three, four] = [3, 4].map(|number| node.others.blobs(peer(number)).expect("is there"));
    let blob = three.put(&content).expect("stores").hash;
    four.put(&content).expect("stores");
    let shared = SharedBlobs(node.copies.clone());
    let file = shared.open(&blob).expect("opens");
    assert_eq!(file.len(), BYTES as u64);
    let check = |offset: usize, length: usize| {
        let read = file.read_at(offset as u64, length).expect("reads");
        assert!(read == content[offset..offset + length], "{length} bytes at {offset}");
    };
    for (offset, length) in [(0, 10), (262_140, 8), (100, BYTES - 100), (BYTES, 0), (BYTES - 1, 1)] {
        check(offset, length);
    }
    assert!(file.read_at(BYTES as u64 - 1, 2).is_err());
    let reads = node.others.shared.reads.load(Ordering::Relaxed);
    check(0, BYTES);
    assert_eq!(node.others.shared.reads.load(Ordering::Relaxed), reads, "it is in memory");

    // Any node that has it will do, and in the end this one.
    node.copies.forget(&blob);
    three.delete(&blob).expect("removes");
    check(5, 300_000);
    node.copies.forget(&blob);
    node.copies.fetch(&blob).expect("copies");
    four.delete(&blob).expect("removes");
    check(7, 400_000);
    let names = BTreeSet::from([blob]);
    assert_eq!(node.copies.read_among(names.clone(), &node.collector), names, "it is still open");
    drop(file);
    assert_eq!(node.copies.read_among(names, &node.collector), BTreeSet::new());
}

#[test]
fn a_file_that_the_others_have_replaced_is_not_called_lost() {
    for (naming, expected) in [(&[2][..], ErrorKind::Unavailable), (&[2, 3], ErrorKind::NotFound)] {
        let node = Node::among(5, &[2, 3, 4, 5]);
        node.others.shared.naming.lock().expect("locks").extend(naming.iter().copied().map(peer));
        let there = node.others.blobs(peer(4)).expect("answers");
        let blob = there.put(b"rows").expect("is stored").hash;
        let file = SharedBlobs(node.copies.clone()).open(&blob).expect("opens");
        node.copies.forget(&blob);
        there.delete(&blob).expect("removes");
        assert_eq!(file.read_at(0, 4).expect_err("is gone").kind(), expected);

        let directory = tempfile::tempdir().expect("a directory");
        let blobs = node.blobs_on(directory.path(), Arc::new(SystemDisk));
        let opened = blobs.open_segment(&segment(BucketRange(0)));
        assert_eq!(opened.err().map(|error| error.kind()), Some(expected));
    }
}

#[test]
fn a_copy_is_continued_where_its_connection_broke() {
    let content: Vec<u8> = (0..3_000_000).map(|number| (number % 251) as u8).collect();
    // From another node, or from the same one if there is no other.
    for reachable in [&[2, 3][..], &[2]] {
        let node = Node::among(3, reachable);
        let blobs = reachable.iter().map(|number| node.others.blobs(peer(*number)).expect("is there"));
        let stored: BTreeSet<Hash> = blobs.map(|there| there.put(&content).expect("stores").hash).collect();
        let blob = stored.first().expect("all have it");
        *node.others.shared.breaks_after.lock().expect("locks") = Some(1_000_000);
        node.copies.fetch(blob).expect("copies");
        assert!(node.blobs.read(blob).expect("reads") == content);
        // Two parts of at most 1 MiB, and the end.
        assert_eq!(node.others.shared.reads.load(Ordering::Relaxed), 3);
    }
}

/// A segment with one row in a range of buckets.
fn segment(range: BucketRange) -> SegmentInfo {
    let bucket = Bucket(range.buckets().start);
    let times = TimeRange { min: TimestampUs(0), max: TimestampUs(0) };
    SegmentInfo {
        segment: Hash::of(b"segment"),
        segment_bytes: 1_000,
        key_index: Hash::of(b"index"),
        key_index_bytes: 10,
        history: HistoryId(1),
        rows: 1,
        keys: 1,
        tombstones: 0,
        first_bucket: bucket,
        last_bucket: bucket,
        event_times: times,
        created_times: None,
        commit: SegmentCommit::Column(times),
    }
}

/// A task without labels.
fn task(range: BucketRange) -> MatchTask {
    MatchTask {
        contract_version: 1,
        project: "p".parse().expect("a name"),
        service: "s".parse().expect("a name"),
        view: "v".parse().expect("a name"),
        range,
        mode: None,
        snapshot: TimestampUs(0),
        applied_index: 0,
        clock_corrections: 0,
        keys: Vec::new(),
        times: Vec::new(),
        is_verification: false,
    }
}

#[test]
fn only_the_tasks_that_failed_are_run_again() {
    let node = Node::among(5, &[2, 3, 4, 5]);
    let placement = node.copies.placement();
    let is_elsewhere = |range: &BucketRange| !placement.is_holder(peer(1), Place::Range(*range));
    let ranges: Vec<BucketRange> = BucketRange::all().filter(is_elsewhere).collect();
    let (failing, has_failed, runs) = (ranges[0], Cell::new(false), Cell::new(0));
    let take = |range: BucketRange, _| {
        runs.set(runs.get() + 1);
        if range == failing && !has_failed.replace(true) { Err(Error::Cancelled) } else { Ok(()) }
    };
    let segments = ranges.iter().map(|range| (*range, vec![segment(*range)])).collect();
    let taken = node.copies.match_elsewhere(segments, |range| Some(task(range)), take);
    assert_eq!(taken.into_keys().collect::<Vec<_>>(), ranges);
    assert_eq!(runs.get(), ranges.len() + 1);
}

#[test]
fn files_are_still_read_on_a_node_that_did_not_match_labels() {
    let node = Node::among(5, &[2, 3, 4, 5]);
    let placement = node.copies.placement();
    let is_elsewhere = |range: &BucketRange| !placement.is_holder(peer(1), Place::Range(*range));
    let range = BucketRange::all().find(is_elsewhere).expect("others hold some ranges");
    let asked = Cell::new(0);
    let task = |range| {
        asked.set(asked.get() + 1);
        Some(task(range))
    };
    // Three nodes hold the segment, of which two are asked at a time. All of them refuse.
    for expected in [2, 3, 3] {
        let take = |_, output: Vec<MatchedRows>| output.into_iter().next().ok_or(Error::Cancelled);
        let segments = RangeSegments::from([(range, vec![segment(range)])]);
        assert!(node.copies.match_elsewhere(segments, task, take).is_empty());
        assert_eq!(asked.get(), expected);
    }
    assert_eq!(node.copies.remote.failed.lately(), BTreeSet::new());
}

#[tokio::test]
async fn other_nodes_take_a_new_file_if_its_holders_fail() {
    // Node 1 has what it writes, and only node 2 can be reached.
    let node = Node::among(5, &[2]);
    for number in 0..20_u8 {
        let blob = node.write(&[number]);
        let needed = BTreeMap::from([(blob, Place::Hash(blob))]);
        node.copies.spread(1, &needed, Space::Free).await.expect("two of three copies are a majority");
        assert_eq!(node.others.holders(&blob), BTreeSet::from([peer(2)]));
    }
}

#[tokio::test]
async fn a_file_for_every_node_needs_a_majority_of_all() {
    for (reachable, has_majority) in [(&[2, 3][..], true), (&[2], false)] {
        let node = Node::among(5, reachable);
        let blob = node.write(b"a text");
        let spread = node.copies.spread(1, &BTreeMap::from([(blob, Place::Everywhere)]), Space::Free).await;
        match spread {
            Ok(()) => assert!(has_majority),
            Err(Error::NoCopies { have: 2, of: 5, .. }) => assert!(!has_majority),
            Err(other) => panic!("{other}"),
        }
    }
}

#[test]
fn a_surplus_file_is_only_removed_if_all_its_holders_have_it() {
    let node = Node::among(5, &[2, 3, 4, 5]);
    let placement = node.copies.placement();
    let mut written = (0..100_u8).map(|number| node.write(&[number]));
    let is_surplus = |blob: &Hash| !placement.is_holder(peer(1), Place::Hash(*blob));
    let blob = written.find(is_surplus).expect("two of five are for other nodes");
    let place = Place::Hash(blob);
    let holders = placement.holders(place);
    for holder in &holders {
        assert_eq!(node.copies.held_elsewhere(&placement, &[(blob, place)]), []);
        let other = node.others.blobs(*holder).expect("is there");
        other.put(&node.blobs.read(&blob).expect("reads")).expect("stores");
    }
    assert_eq!(node.copies.held_elsewhere(&placement, &[(blob, place)]), [blob]);
}

#[tokio::test]
async fn a_slow_node_is_sent_a_bounded_number_of_blobs() {
    let (node, slow) = (Node::among(3, &[2]), peer(3));
    let stuck = &node.others.shared.stuck;
    stuck.lock().expect("locks").insert(slow, 0);
    let sent = || stuck.lock().expect("locks")[&slow];
    for number in 0..2 * SENDING as u8 {
        let blob = node.write(&[number]);
        let needed = BTreeMap::from([(blob, Place::Hash(blob))]);
        node.copies.spread(1, &needed, Space::Free).await.expect("the other node has it");
    }
    while sent() < SENDING {
        tokio::task::yield_now().await;
    }
    assert_eq!(sent(), SENDING);
}

#[tokio::test]
async fn a_file_is_not_sent_to_a_node_twice_at_a_time() {
    let (node, slow) = (Node::among(3, &[2]), peer(3));
    let stuck = &node.others.shared.stuck;
    stuck.lock().expect("locks").insert(slow, 0);
    let sent = || stuck.lock().expect("locks")[&slow];
    let [large, other] = [&b"large"[..], b"other"].map(|bytes| {
        let blob = node.write(bytes);
        BTreeMap::from([(blob, Place::Hash(blob))])
    });
    node.copies.spread_ahead(1, &large, None).await.expect("the other node has it");
    while sent() == 0 {
        tokio::task::yield_now().await;
    }
    for files in [&large, &other] {
        node.copies.spread(1, files, Space::Free).await.expect("the other node has it");
    }
    while sent() < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(sent(), 2);
}

#[tokio::test]
async fn a_command_that_replaces_files_waits_for_all_nodes_but_not_for_ever() {
    let (node, slow) = (Node::among(3, &[2]), peer(3));
    let stuck = &node.others.shared.stuck;
    stuck.lock().expect("locks").insert(slow, 0);
    let blob = node.write(b"merged");
    let files = BTreeMap::from([(blob, Place::Hash(blob))]);
    let others_have_it = async {
        while stuck.lock().expect("locks")[&slow] == 0 || node.others.holders(&blob).is_empty() {
            tokio::task::yield_now().await;
        }
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        _ = node.copies.spread_ahead(1, &files, Some(FOREVER)) => panic!("a node lacks the file"),
        () = others_have_it => {}
    }
    node.copies.spread_ahead(1, &files, Some(Duration::from_millis(1))).await.expect("a majority has it");
}

#[tokio::test]
async fn a_node_that_stops_does_not_wait_for_slow_ones() {
    let (node, slow) = (Node::among(3, &[2]), peer(3));
    node.others.shared.stuck.lock().expect("locks").insert(slow, 0);
    let blob = node.write(b"merged");
    let files = BTreeMap::from([(blob, Place::Hash(blob))]);
    let stop = async {
        while node.others.holders(&blob).is_empty() {
            tokio::task::yield_now().await;
        }
        node.copies.stop.cancel();
    };
    let (spread, ()) = tokio::join!(node.copies.spread_ahead(1, &files, Some(FOREVER)), stop);
    assert!(matches!(spread, Err(Error::Cancelled)), "{spread:?}");
}

#[tokio::test]
async fn a_file_stays_while_it_is_on_its_way_to_a_slow_node() {
    let (node, slow) = (Node::among(3, &[2]), peer(3));
    let stuck = &node.others.shared.stuck;
    stuck.lock().expect("locks").insert(slow, 0);
    let blob = node.write(b"large");
    assert_eq!(node.copies.used_elsewhere(&[blob], true), BTreeSet::new());
    let files = BTreeMap::from([(blob, Place::Hash(blob))]);
    node.copies.spread(1, &files, Space::Free).await.expect("the other node has it");
    while stuck.lock().expect("locks")[&slow] == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(node.copies.used_elsewhere(&[blob], true), BTreeSet::from([blob]));
}

#[test]
fn a_checkpoint_is_copied_from_a_node_that_is_not_known_to_vote() {
    // The disks of all nodes were replaced since this one was away.
    let (node, successor) = (Node::among(2, &[]), PeerId::new(2, 8));
    let there = MemBlobs::new();
    let checkpoint = there.put(b"checkpoint").expect("stores").hash;
    node.others.shared.blobs.lock().expect("locks").insert(successor, there);
    node.copies.fetch(&checkpoint).expect_err("no voter can be reached");
    node.copies.fetch_offered(successor, &checkpoint).expect("copies");
    assert!(node.blobs.open(&checkpoint).is_ok());
}

#[tokio::test]
async fn a_copied_checkpoint_stays_until_the_log_has_passed_it() {
    let node = Node::among(2, &[2]);
    let other = node.others.blobs(peer(2)).expect("is there");
    let checkpoint = other.put(b"checkpoint").expect("stores").hash;
    let directory = tempfile::tempdir().expect("a directory");
    let blobs = node.blobs_on(directory.path(), Arc::new(SystemDisk));
    blobs.obtain(peer(2), &checkpoint, 5).expect("copies");
    // The leader does not know that it is needed here.
    blobs.doubt_promises();
    assert!(!blobs.has_doubts());
    for (applied, is_kept) in [(4, true), (5, false)] {
        blobs.release_checkpoint(applied);
        blobs.remove_garbage(|_| BTreeSet::new(), || 0).await.expect("collects");
        assert_eq!(node.blobs.open(&checkpoint).is_ok(), is_kept);
    }
}

#[tokio::test]
async fn files_of_a_command_with_an_unknown_outcome_stay_only_until_it_is_known() {
    let node = Node::among(2, &[2]);
    let directory = tempfile::tempdir().expect("a directory");
    let blobs = node.blobs_on(directory.path(), Arc::new(SystemDisk));
    let old = node.write(b"old");
    let retired = blobs.retire(vec![old]).await.expect("is noted");
    let lease = blobs.lease();
    let new = lease.put(b"new").expect("stores").hash;
    lease.mark_in_flight();
    let unknown = lineate_consensus::Error::OutcomeUnknown { why: "no quorum confirmed it" };
    let outcome: Result<Answered> = Err(unknown.into());
    blobs.end_leases(vec![lease], Some(5), &outcome).await;
    retired.release(&outcome);
    blobs.remove_garbage(move |_| BTreeSet::from([old]), || 0).await.expect("collects");
    assert!([old, new].iter().all(|blob| node.blobs.open(blob).is_ok()));

    // The next leader has dropped both names.
    blobs.end_resolved_promises(&PlacedFiles::new(), 6);
    blobs.retire(vec![old]).await.expect("is noted").release(&Ok(()));
    blobs.remove_garbage(|_| BTreeSet::new(), || 0).await.expect("collects");
    assert!([old, new].iter().all(|blob| node.blobs.open(blob).is_err()));
}

/// A disk with a million free bytes beside the reserve.
struct SmallDisk;

impl DiskSpace for SmallDisk {
    fn available_bytes(&self, _: &Path) -> StorageResult<u64> {
        Ok(limits::RESERVED_DISK_BYTES + 1_000_000)
    }
}

#[test]
fn a_node_takes_new_files_of_others_only_if_they_leave_the_reserve_free() {
    let node = Node::among(3, &[2, 3]);
    let directory = tempfile::tempdir().expect("a directory");
    let blobs = node.blobs_on(directory.path(), Arc::new(SmallDisk));
    let content = vec![7; 1_000_001];
    let promise = |new_bytes| blobs.promise(PromisedBlob { blob: Hash::of(&content), term: 1, new_bytes });
    let refused = promise(Some(1_000_001)).err().expect("it does not fit");
    assert_eq!(refused.kind(), ErrorKind::ResourceExhausted, "{refused}");
    // The disk may have less room when the file arrives.
    let Ok(Promise::Missing(mut writer)) = promise(Some(1_000_000)) else { panic!("it would fit") };
    let refused = writer.write_all(&content).expect_err("it is larger than promised");
    assert_eq!(refused.kind(), std::io::ErrorKind::StorageFull, "{refused}");
    // A file that completes earlier work may use the rest.
    let Ok(Promise::Missing(mut writer)) = promise(None) else { panic!("it is needed") };
    writer.write_all(&content).expect("writes");
    blobs.keep_promised(Hash::of(&content), 1, writer).expect("stores");
}

#[test]
fn a_task_can_wait_for_more_answers_than_its_budget_allows() {
    let runtime = Builder::new_multi_thread().worker_threads(1).build().expect("a runtime");
    let (ended, waiting) = mpsc::channel();
    runtime.spawn(async move {
        for _ in 0..1_000 {
            let (sender, answer) = oneshot::channel();
            sender.send(()).expect("is received");
            block_on(answer).expect("was sent");
        }
        ended.send(()).expect("the test waits");
    });
    let outcome = waiting.recv_timeout(Duration::from_secs(60));
    // Does not wait for a thread that hangs.
    runtime.shutdown_background();
    outcome.expect("the task ends");
}
