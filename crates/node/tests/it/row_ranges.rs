//! Rows of a view by commit time and bucket, wherever they are stored.

use std::sync::Arc;

use arrow::{array::AsArray, datatypes::Int64Type};
use lineate_node::{CompactionBounds, Node, RowRange, api::Freshness, ranked_history_schema};
use lineate_types::{TimestampUs, ViewDefinition, limits};

use crate::store::{line, load, open, push, seal, view};

async fn now(node: &Node) -> TimestampUs {
    node.lookups().lookup_time(None, Freshness::default()).await.expect("now").read_point()
}

/// The values in a range, each with the ordinal of its row.
async fn values(node: &Node, view: &Arc<ViewDefinition>, range: &RowRange) -> Vec<(i64, i64)> {
    let schema = ranked_history_schema(view);
    let columns = ["value", "__ordinal"].map(|name| schema.index_of(name).expect("a column"));
    let rows = node.reads().open_row_range(view.clone(), range).await.expect("opens");
    let mut found = Vec::new();
    let read = rows.read(range.buckets.clone(), &columns, None, &mut |batch| {
        let [values, ordinals] = [0, 1].map(|at| batch.column(at).as_primitive::<Int64Type>().clone());
        found.extend(values.values().iter().copied().zip(ordinals.values().iter().copied()));
        Ok(())
    });
    read.expect("reads");
    found.sort_unstable();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_has_the_rows_of_its_commits_before_and_after_they_are_merged() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let view = Arc::new(view(&node));
    load(&node, line("a", 1) + &line("b", 2)).await;
    let loaded = now(&node).await;
    push(&node, &view, line("a", 3) + &line("c", 4) + &line("a", 5)).await;
    let pushed = now(&node).await;
    load(&node, line("d", 6)).await;
    let all = now(&node).await;

    let range = |after, up_to| RowRange { after, up_to, buckets: 0..limits::BUCKETS };
    let mut ranges = vec![
        range(TimestampUs::MIN, loaded),
        range(loaded, pushed),
        range(pushed, all),
        range(TimestampUs::MIN, all),
        range(all, TimestampUs::MAX),
    ];
    ranges.extend([0..512, 512..limits::BUCKETS].map(|buckets| RowRange { buckets, ..range(loaded, all) }));
    for merged in [false, true] {
        if merged {
            seal(&node).await;
            let before = node.health().status().segments;
            while node
                .maintenance()
                .compact(view.history, &CompactionBounds::down_to(1))
                .await
                .expect("merges")
            {}
            assert!(node.health().status().segments < before);
        }
        let counts = node.reads().count_rows(view.history, ranges.clone()).await.expect("counts");
        assert_eq!(counts[..5], [2, 3, 1, 6, 0], "merged: {merged}");
        assert_eq!(counts[5] + counts[6], 4);
        for (range, count) in ranges.iter().zip(counts) {
            assert_eq!(values(&node, &view, range).await.len() as u64, count, "{range:?}");
        }
        assert_eq!(values(&node, &view, &ranges[1]).await, [(3, 0), (4, 1), (5, 2)]);
    }
    node.shutdown().await.expect("stops");
}
