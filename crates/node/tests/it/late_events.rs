//! A late event of a large key with `over: all` has only the events around it read again.

use std::path::Path;

use lineate_node::Node;
use lineate_types::{TimestampUs, limits};
use serde_json::json;

use crate::{
    row_files::overwrite,
    store::{folded, load, look, open_with, push, segments, tester, values, view},
};

fn event(serial: i64, value: i64) -> String {
    let happened = TimestampUs(1_600_000_000_000_000 + serial).to_string();
    format!("{}\n", json!({"id": "a", "happened": happened, "serial": serial, "value": value}))
}

async fn open_with_totals(directory: &Path) -> Node {
    let node = open_with(directory, limits::CACHE_BYTES, limits::LOG_BYTES).await.expect("opens");
    let aggregates = json!([{"name": "total", "sum": "value", "over": ["all"]}]);
    let file = json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [
            {
                "name": "counters", "entity": "thing", "event_time": "happened", "identity": ["serial"],
                "features": [{"name": "serial", "type": "int64"}, {"name": "value", "type": "int64"}]
            },
            {"name": "totals", "entity": "thing", "events": "counters", "aggregates": aggregates}
        ],
        "services": [{"name": "s", "features": ["totals.*"]}]
    });
    node.definitions()
        .apply(&tester(), &serde_json::from_value(file).expect("valid"), false)
        .await
        .expect("applies");
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_with_corrections_in_many_parts_leaves_nothing_to_the_next_lookup() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open_with_totals(directory.path()).await;
    let ids = ["a".to_owned()];
    load(&node, (0..80_000).map(|serial| event(serial, 1)).collect()).await;
    folded(&node).await;
    assert_eq!(values(&look(&node, &ids).await), [Some(80_000)]);

    load(&node, (0..20).map(|number| event(4_000 * number, 2)).collect()).await;
    folded(&node).await;
    overwrite(&segments(&node), directory.path());
    assert_eq!(values(&look(&node, &ids).await), [Some(80_020)]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_event_reads_no_segment_of_other_times() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open_with_totals(directory.path()).await;
    load(&node, (0..100).map(|number| event(2 * number, 1)).collect()).await;
    let earliest = segments(&node);
    load(&node, (100..20_000).map(|number| event(2 * number, 1)).collect()).await;
    folded(&node).await;
    let ids = ["a".to_owned()];
    assert_eq!(values(&look(&node, &ids).await), [Some(20_000)]);

    overwrite(&earliest, directory.path());
    // A new event, its repetition, and a correction of the last event.
    for (serial, total) in [(20_001, 20_005), (20_001, 20_005), (39_998, 20_009)] {
        push(&node, &view(&node), event(serial, 5)).await;
        assert_eq!(values(&look(&node, &ids).await), [Some(total)]);
    }
    load(&node, event(30_001, 1)).await;
    folded(&node).await;
    assert_eq!(values(&look(&node, &ids).await), [Some(20_010)]);
    node.shutdown().await.expect("stops");
}
