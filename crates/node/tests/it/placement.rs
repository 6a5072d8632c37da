//! Which nodes of a cluster have which files. Each is on two of four nodes.

use std::{collections::BTreeSet, fs, path::PathBuf, sync::Arc};

use lineate_harness::{Deadline, eventually_async};
use lineate_node::{CompactionBounds, Error, Node, peers::Members};
use lineate_storage::blob::{BlobStore, DirBlobs, Lease};
use lineate_types::{Hash, PeerId};

use crate::{
    cluster::{Cluster, until},
    store::{blob_path, line, look, push_as, tester, values, view},
};

/// The value that wins for each key.
const LAST: i64 = 3;

fn keys() -> Vec<String> {
    (0..6).map(|number| format!("key-{number}")).collect()
}

/// A cluster with rows. Some segments have all keys, and others one each. Every lookup reads files.
async fn start() -> Cluster {
    let cluster = Cluster::start(0).await;
    for value in 0..LAST {
        cluster.load(keys().iter().map(|key| line(key, value)).collect()).await;
    }
    for key in keys() {
        cluster.load(line(&key, LAST)).await;
    }
    cluster
}

/// The files of segments. If `is_wide` is set, only of those with keys of several ranges.
fn files(node: &Node, is_wide: bool) -> BTreeSet<Hash> {
    let rows = node.rows().read();
    let sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
    let segments = sealed.map(|sealed| &sealed.segment);
    let segments = segments.filter(|segment| !is_wide || segment.bucket_range().is_none());
    segments.flat_map(|segment| [segment.segment, segment.key_index]).collect()
}

/// Where a node has a file, if it does.
fn path(node: &Node, file: &Hash) -> PathBuf {
    blob_path(node.data_dir().path(), file)
}

/// On how many nodes a file is.
fn copies(nodes: &[&Node], file: &Hash) -> usize {
    nodes.iter().filter(|node| path(node, file).exists()).count()
}

/// Waits until all nodes have seen which files are named now. They remove files soon if they have seen them, and others after a minute.
async fn all_have_looked(nodes: &[&Node]) {
    let applied = nodes.iter().map(|node| node.health().log().applied).max();
    let have_looked = || nodes.iter().all(|node| Some(node.health().file_status().copied_index) >= applied);
    until("a look at all files", have_looked).await;
}

/// Merges some segments. Returns false if there is nothing to merge.
async fn compact(node: Node) -> Result<bool, Error> {
    node.maintenance().compact(view(&node).history, &CompactionBounds::down_to(1)).await
}

/// Waits until two nodes have each file, and checks that all of them find all rows and can read all files.
async fn check(nodes: &[&Node]) {
    let is_balanced = || files(nodes[0], false).iter().all(|file| copies(nodes, file) == 2);
    until("two copies of each file", is_balanced).await;
    for node in nodes {
        assert_eq!(values(&look(node, &keys()).await), vec![Some(LAST); keys().len()]);
        let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
        assert!(check.faults.is_empty(), "{:?}", check.faults);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_spread_over_the_nodes_and_copied_again_when_one_is_gone() {
    let cluster = start().await;
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    check(&all).await;

    check(&cluster.take_out_a_follower().await).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_leaders_seal_and_compact() {
    let cluster = Cluster::start(0).await;
    let term = || cluster.nodes.iter().map(|node| node.health().log().term).max().expect("there are nodes");
    let first_term = cluster.lead(async |node: Node| Ok(node.health().log().term)).await;
    for value in 0..=LAST {
        let push_and_seal = async |node: Node| {
            let (counters, lines) = (view(&node), keys().iter().map(|key| line(key, value)).collect());
            push_as(&node, &tester(), &counters, lines, None).await?;
            node.reads().snapshot(None, &[counters.history]).await.map(drop)
        };
        cluster.lead(push_and_seal).await;
    }
    while cluster.lead(compact).await {}
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    all_have_looked(&all).await;

    let statuses: Vec<_> = all.iter().map(|node| node.health().status()).collect();
    let sealers = statuses.iter().filter(|status| status.new_segment_bytes > 0).count() as u64;
    let compactors = statuses.iter().filter(|status| status.rewritten_segment_bytes > 0).count() as u64;
    // A busy machine can cause elections.
    let leaders = 1..=term() - first_term + 1;
    assert!(
        leaders.contains(&sealers) && leaders.contains(&compactors),
        "{sealers} and {compactors} of {leaders:?}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_a_vote_answer_like_the_others_and_no_write_needs_them() {
    let cluster = start().await;
    for count in 1..=2 {
        let take_a_vote = |members: &Members, leader: PeerId| {
            let follower = members.voters.iter().copied().find(|peer| *peer != leader).expect("a follower");
            if members.learners.len() < count { members.with(follower, false) } else { members.clone() }
        };
        cluster.change(take_a_vote).await;
    }
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    check(&all).await;

    let learners = cluster.lead(async |node: Node| Ok(node.cluster().members().learners)).await;
    assert_eq!(learners.len(), 2);
    learners.iter().for_each(|learner| cluster.cut_off(*learner));
    // A majority of four nodes could not be reached.
    cluster.load(line("key-0", LAST + 1)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_another_node_reads_stays_until_it_is_closed() {
    let cluster = start().await;
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    check(&all).await;
    let replaced = files(all[0], true);
    let read = *replaced.first().expect("a file");
    let reader = *all.iter().find(|node| copies(&[**node], &read) == 0).expect("two nodes lack it");
    let open = reader.files().blobs().open(&read).expect("opens");

    all_have_looked(&all).await;
    while cluster.lead(compact).await {}
    let others_are_gone = || replaced.iter().all(|file| *file == read || copies(&all, file) == 0);
    until("the removal of the other files", others_are_gone).await;
    assert_eq!(copies(&all, &read), 2, "it is open");
    drop(open);
    until("the removal of the file", || copies(&all, &read) == 0).await;
    check(&all).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_stays_on_its_nodes_while_a_command_is_about_to_name_it_again() {
    let cluster = start().await;
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    check(&all).await;
    let replaced = files(all[0], true);
    // The first one that would be removed.
    let needed = *replaced.first().expect("a file");
    let holder = all
        .iter()
        .find(|node| !node.health().log().leads && copies(&[**node], &needed) > 0)
        .expect("a follower");
    // As for a command, by whichever of the other nodes leads.
    let leases = all.iter().filter(|node| node.cluster().peer() != holder.cluster().peer()).map(|node| {
        let lease = node.files().lease_blobs();
        lease.hold(needed).expect("is noted");
        lease
    });
    let leases: Vec<Lease> = leases.collect();

    all_have_looked(&all).await;
    while cluster.lead(compact).await {}
    // A segment has two files. The other one is also in use for as long as a node reads the segment elsewhere.
    let others_are_gone = || replaced.iter().filter(|file| copies(&all, file) > 0).count() <= 2;
    until("the removal of the other files", others_are_gone).await;
    assert!(path(holder, &needed).exists(), "the leader has a command that names it");
    drop(leases);
    until("the removal of the file", || copies(&all, &needed) == 0).await;
    check(&all).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_keeps_its_files_on_all_nodes_and_no_others() {
    let cluster = start().await;
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    check(&all).await;
    let copy = all[0].exports().copy_store().await.expect("begins");
    let needed = files(all[0], true);
    assert!(needed.iter().all(|file| copy.is_needed(file)));

    all_have_looked(&all).await;
    while cluster.lead(compact).await {}
    // A segment has two files.
    until("the compaction on the first node", || files(all[0], true).len() == 2).await;
    cluster.load(keys().iter().map(|key| line(key, -1)).collect()).await;
    until("the load on the first node", || files(all[0], true).len() == 4).await;
    let later = files(all[0], true);
    all_have_looked(&all).await;
    while cluster.lead(compact).await {}
    until("the removal of later files", || later.iter().all(|file| copies(&all, file) == 0)).await;
    for file in &needed {
        assert_eq!(copies(&all, file), 2, "the backup needs it");
        assert!(copy.open(file).expect("opens").is_some());
    }
    drop(copy);
    until("the removal of all old files", || needed.iter().all(|file| copies(&all, file) == 0)).await;
    check(&all).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_whose_name_was_dropped_before_a_stop_is_removed_after_the_start() {
    let mut cluster = start().await;
    let (peer, data_dir) = cluster.stop_a_follower().await;
    let blobs = DirBlobs::open(&data_dir.join("blobs"), &data_dir.join("tmp")).expect("opens");
    // It was not removed yet, and neither the state nor the list of pending files has it.
    let dropped = blobs.put(b"an erased text").expect("writes").hash;
    cluster.start_again(peer).await;
    until("the removal of the file", || blobs.open(&dropped).is_err()).await;
    check(&cluster.nodes.iter().collect::<Vec<_>>()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_no_node_has_is_reported_as_lost_and_delays_nothing() {
    let mut cluster = start().await;
    check(&cluster.nodes.iter().collect::<Vec<_>>()).await;
    let (peer, data_dir) = cluster.stop_a_follower().await;
    let named = files(&cluster.nodes[0], false);
    let lost = named.iter().find(|file| blob_path(&data_dir, file).exists()).expect("it holds some");
    fs::remove_file(blob_path(&data_dir, lost)).expect("loses the file");
    for path in cluster.nodes.iter().map(|node| path(node, lost)).filter(|path| path.exists()) {
        fs::remove_file(path).expect("loses the file");
    }
    cluster.start_again(peer).await;
    let node = cluster.nodes.last().expect("it was started");
    until("a look at all files", || {
        let status = node.health().file_status();
        status.damaged == 1 && status.missing == 0 && status.copied_index >= node.health().log().applied
    })
    .await;
    let damage = node.health().file_status().damage;
    assert!(damage[0].contains(&lost.to_string()) && damage[0].contains("lost"), "{damage:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_file_is_copied_again_to_the_node_that_held_it() {
    let cluster = start().await;
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    check(&all).await;
    let lost = *files(all[0], false).first().expect("a file");
    let (holders, others): (Vec<&Node>, Vec<&Node>) =
        all.iter().copied().partition(|node| path(node, &lost).exists());
    let holder = holders[0];
    // From then on it knows that it holds the file.
    until("a look at all files", || {
        holder.health().file_status().copied_index >= holder.health().log().applied
    })
    .await;
    fs::remove_file(path(holder, &lost)).expect("loses the file");

    for node in others {
        let found = node.maintenance().scrub().await.expect("reads");
        assert_eq!((found.repaired, found.damaged), (0, 0), "{found:?}");
    }
    eventually_async!(
        holder.maintenance().scrub().await.expect("reads").repaired != 0,
        "the file is not copied again"
    );
    assert_eq!((copies(&holders, &lost), copies(&all, &lost)), (2, 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_that_a_verification_finds_is_replaced() {
    let cluster = start().await;
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    check(&all).await;
    let file = *files(all[0], false).first().expect("a file");
    let holder = all.iter().copied().find(|node| path(node, &file).exists()).expect("a holder");
    let place = path(holder, &file);
    let intact = fs::read(&place).expect("reads");
    let mut damaged = intact.clone();
    damaged[0] ^= 1;

    // The first scrub after the start may replace the file before the verification reads it.
    let deadline = Deadline::start();
    let found = loop {
        fs::write(&place, &damaged).expect("damages the file");
        let found = holder.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
        if !found.faults.is_empty() {
            break found;
        }
        deadline.pause_async("the damage is not found").await;
    };
    let node = holder.cluster().peer().node();
    assert!(found.node == Some(node) && found.repairing.contains(&file), "{found:?}");
    assert!(found.faults[0].problem.contains(&format!("node {node} is replacing")), "{:?}", found.faults);

    let is_intact = || fs::read(&place).is_ok_and(|bytes| bytes == intact);
    until("the repair", || holder.health().file_status().repaired > 0 && is_intact()).await;

    fs::remove_file(&place).expect("loses the file");
    let deadline = Deadline::start();
    // The node may not know yet that it holds the file.
    while !is_intact() {
        holder.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
        deadline.pause_async("the file is not copied again").await;
    }
    check(&all).await;
    cluster.stop().await;
}
