//! After a backup, a store keeps its log and its dropped files for the next one.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lineate_node::{CompactionBounds, DiskSpace, Node, Removable, peers::BackupStep};
use lineate_types::{DurationUs, Hash, limits};

use crate::{
    cluster::{Cluster, until},
    store::{
        blob_path, blobs, definitions, eventually, line, load, load_request, look, open_on, push, segments,
        tester, values, view,
    },
};

/// The smallest possible limit.
const LOG_BYTES: u64 = 512 * 1024;
const PLENTY: u64 = 1 << 40;

/// A disk with this much free space.
struct Left(AtomicU64);

impl DiskSpace for Left {
    fn available_bytes(&self, _: &Path) -> lineate_storage::Result<u64> {
        Ok(self.0.load(Ordering::SeqCst))
    }
}

async fn open(path: &Path) -> (Node, Arc<Left>) {
    let left = Arc::new(Left(AtomicU64::new(PLENTY)));
    let node = open_on(path, limits::CACHE_BYTES, LOG_BYTES, left.clone()).await.expect("the store opens");
    (node, left)
}

async fn make(path: &Path) -> (Node, Arc<Left>) {
    let (node, left) = open(path).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    (node, left)
}

/// Begins a backup, and returns its last step.
async fn begin(node: &Node) -> BackupStep {
    node.exports().announce_backup(BackupStep::Begun).await;
    let end = node.exports().copy_store().await.expect("begins").end();
    BackupStep::Finished { end, previous_end: None, as_of_us: None }
}

/// Backs up to the target whose last backup ends at an index, and returns the new end.
async fn back_up_after(node: &Node, previous_end: u64) -> u64 {
    let BackupStep::Finished { end, as_of_us, .. } = begin(node).await else { unreachable!() };
    let finished = BackupStep::Finished { end, previous_end: Some(previous_end), as_of_us };
    node.exports().announce_backup(finished).await;
    end
}

async fn back_up(node: &Node) {
    node.exports().announce_backup(begin(node).await).await;
}

/// Loads twice and merges. Returns the segments that were dropped, when they are gone from the blobs.
async fn merge(node: &Node, value: i64) -> Vec<Hash> {
    load(node, line("a", value)).await;
    load(node, line("a", value + 10)).await;
    let dropped = segments(node);
    let (history, bounds) = (view(node).history, CompactionBounds::down_to(1));
    while node.maintenance().compact(history, &bounds).await.expect("compacts") {}
    let left = segments(node);
    assert!(dropped.iter().all(|file| !left.contains(file)), "{left:?} of {dropped:?}");
    let is_gone = |file: &Hash| !blob_path(node.data_dir().path(), file).exists();
    eventually("the removal of what was merged", || dropped.iter().all(is_gone)).await;
    dropped
}

/// How many of some files a backup would get.
async fn copied(node: &Node, files: &[Hash]) -> usize {
    let (copy, files) = (node.exports().copy_store().await.expect("begins"), files.to_vec());
    let counting = move || files.iter().filter(|file| copy.open(file).expect("looks").is_some()).count();
    tokio::task::spawn_blocking(counting).await.expect("ends")
}

/// Writes twice as much as the log may usually have.
async fn fill_log(node: &Node, value: i64) {
    for batch in 0..8 {
        let key = |row: u32| format!("{batch}-{row}-{}", "k".repeat(700));
        push(
            node,
            &view(node),
            (0..100).map(|row| line(&key(row), value)).chain([line("a", value)]).collect(),
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_files_stay_until_a_backup_has_them_also_across_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let (node, _) = make(directory.path()).await;
    let never_backed_up = merge(&node, 1).await;
    assert!(!node.data_dir().kept_dir().exists());
    back_up(&node).await;
    assert_eq!(copied(&node, &never_backed_up).await, 0);
    let mark = fs::read_to_string(node.data_dir().kept_dir().join("MARK")).expect("is there");
    let (head, rest) = mark.split_at("lineate kept\nat_us ".len());
    assert_eq!(
        (head, rest.trim_start_matches(char::is_numeric)),
        ("lineate kept\nat_us ", "\nlimit_us 86400000000\nerasures 0\n")
    );

    // The segments of a plan are in no command.
    let (request, before) = (load_request(&node, line("c", 1)).await, blobs(&node));
    node.writes().plan_ingest(&tester(), request, Arc::new(|_| ())).await.expect("plans");
    eventually("the removal of what was planned", || blobs(&node) == before).await;
    assert_eq!(fs::read_dir(node.data_dir().kept_dir()).expect("lists").count(), 2, "MARK, TARGETS");

    let before_backup = merge(&node, 2).await;
    node.shutdown().await.expect("stops");
    drop(node);
    let (node, _) = open(directory.path()).await;
    assert_eq!(copied(&node, &before_backup).await, 3);
    let finished = begin(&node).await;
    let during_backup = merge(&node, 3).await;
    node.exports().announce_backup(finished).await;
    assert_eq!((copied(&node, &before_backup).await, copied(&node, &during_backup).await), (0, 3));
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("can be read");
    assert_eq!((check.unnamed_blobs, check.faults), (0, Vec::new()));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_a_short_disk_and_the_limit_end_it_but_no_removal() {
    let directory = tempfile::tempdir().expect("a directory");
    let (node, left) = make(directory.path()).await;
    let kept = node.data_dir().kept_dir();
    back_up(&node).await;
    let dropped = merge(&node, 1).await;
    let service = Removable::Node("service:s".parse().expect("a node"));
    node.definitions().remove(&tester(), &service, "", Arc::new(|_| ())).await.expect("removes");
    assert_eq!((copied(&node, &dropped).await, node.health().log().checkpoint), (2, None));
    // The log forgets what was removed with the next backup.
    back_up(&node).await;
    eventually("the truncation of the log", || node.health().log().checkpoint.is_some()).await;

    merge(&node, 2).await;
    let first_load = "load:l1".parse().expect("a node");
    node.erasures().erase(&tester(), &first_load, &["path".to_owned()], None).await.expect("erases");
    assert!(!kept.exists(), "nothing is left when the erasure is acknowledged");
    eventually("the end of the erasure", || node.erasures().forgotten_index() > 0).await;

    back_up(&node).await;
    assert_eq!(copied(&node, &merge(&node, 3).await).await, 3);
    left.0.store(limits::RESERVED_DISK_BYTES * 3 / 2, Ordering::SeqCst);
    load(&node, line("c", 3)).await;
    assert!(!kept.exists(), "the files go before a write is refused");
    left.0.store(PLENTY, Ordering::SeqCst);

    back_up(&node).await;
    assert!(kept.exists());
    node.exports().set_keep_for_backups(DurationUs(1));
    eventually("the end of the limit", || !kept.exists()).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_truncated_only_up_to_the_end_of_a_complete_backup() {
    let directory = tempfile::tempdir().expect("a directory");
    let (node, _) = make(directory.path()).await;
    back_up(&node).await;
    fill_log(&node, 1).await;
    // This one is never finished.
    begin(&node).await;
    let finished @ BackupStep::Finished { end, .. } = begin(&node).await else { unreachable!() };
    fill_log(&node, 2).await;
    assert_eq!(node.health().log().checkpoint, None);
    node.exports().announce_backup(finished).await;
    node.shutdown().await.expect("stops");
    let log = node.health().log();
    assert!(log.checkpoint.is_some() && log.cut <= end, "{log:?} after a backup up to {end}");
    drop(node);

    // The checkpoint and the rest of the log give the same state.
    fs::remove_dir_all(directory.path().join("kv")).expect("removes");
    let (node, _) = open(directory.path()).await;
    assert_eq!(values(&look(&node, &["a".to_owned()]).await), [Some(2)]);
    assert_eq!((node.health().status().open_rows, node.health().log().cut), (2 * 8 * 101, log.cut));
    node.exports().set_keep_for_backups(DurationUs(0));
    eventually("the usual truncation", || node.health().log().cut > end).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_can_copy_the_files_that_others_have_kept() {
    let cluster = Cluster::start(limits::CACHE_BYTES).await;
    let all = &cluster.nodes;
    until("the level on all nodes", || all.iter().all(|node| node.meta().read().level().0 >= 3)).await;
    back_up(&all[0]).await;
    for value in 0..3 {
        cluster.load(line("a", value)).await;
    }
    until("the loads on the first node", || segments(&all[0]).len() == 3).await;
    let (dropped, applied) = (segments(&all[0]), all[0].health().log().applied);
    until("a look at all files", || {
        all.iter().all(|node| node.health().file_status().copied_index >= applied)
    })
    .await;
    let merging = async |node: Node| {
        node.maintenance().compact(view(&node).history, &CompactionBounds::down_to(1)).await
    };
    assert!(cluster.lead(merging).await);
    let is_gone = |file: &Hash| all.iter().all(|node| !blob_path(node.data_dir().path(), file).exists());
    until("the removal of what was merged", || dropped.iter().all(is_gone)).await;
    for node in all {
        assert_eq!(copied(node, &dropped).await, 3);
    }
    back_up(&all[1]).await;
    assert_eq!(copied(&all[2], &dropped).await, 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_files_are_kept_until_every_target_has_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let (node, _) = make(directory.path()).await;
    let (near, far) = (back_up_after(&node, 0).await, back_up_after(&node, 0).await);
    let dropped = merge(&node, 1).await;
    back_up_after(&node, near).await;
    assert_eq!(copied(&node, &dropped).await, dropped.len());
    back_up_after(&node, far).await;
    assert_eq!(copied(&node, &dropped).await, 0);
    node.shutdown().await.expect("stops");
}
