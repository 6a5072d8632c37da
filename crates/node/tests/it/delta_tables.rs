//! Delta tables in the data directory. What other engines make of them is tested in `python/tests/test_delta.py`.

use std::fs;

use lineate_delta::Table;
use lineate_types::limits;

use crate::{
    cluster::Cluster,
    store::{compact, line, load, open, push, view},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_table_follows_the_segments_also_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    push(&node, &view(&node), line("a", 2)).await;
    node.shutdown().await.expect("stops");
    drop(node);
    assert!(!dir.path().join("delta").exists(), "no table was requested");

    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let (linked, _) = node.exports().link_delta_table(view(&node)).await.expect("links");
    assert_eq!((&linked.directory, linked.rows), (&dir.path().join("delta/p.counters.v1"), 2));
    let first = Table::open(&linked.directory).expect("opens").paths();
    assert_eq!(first.len(), 2);
    node.shutdown().await.expect("stops");
    drop(node);

    let node = open(dir.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 3)).await;
    compact(&node).await;
    let segments = node.rows().read().history(view(&node).history).expect("has rows").sealed.len();
    node.shutdown().await.expect("stops");
    let later = Table::open(&linked.directory).expect("opens").paths();
    assert!(later.len() == segments && later != first, "{later:?}");
    for path in first {
        let link = linked.directory.join(path.replace("%25", "%"));
        assert!(fs::read(link).expect("stays for readers").starts_with(b"PAR1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_refuses_a_table_in_place() {
    let cluster = Cluster::of(3, 0, None).await;
    let node = cluster.lead(async |node| Ok(node)).await;
    let refused = node.exports().link_delta_table(view(&node)).await.expect_err("a node may lack files");
    assert!(refused.to_string().contains("is a cluster"), "{refused}");
    drop(node);
    cluster.stop().await;
}
