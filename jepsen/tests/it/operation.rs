//! A cluster whose nodes are paused, restarted, replaced and removed, with a full disk and a wrong clock.

use lineate_harness::Serial;
use lineate_jepsen::scenario::cluster;

/// One round for each operation.
const ROUNDS: u32 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_loses_nothing_when_it_is_operated() {
    let _serial = Serial::acquire();
    let options = cluster::Options { faults: ROUNDS, seed: 5, longest_life_ms: 800 };
    let summary = match cluster::operate(options).await {
        Ok(summary) => summary,
        Err(error) => panic!(
            "{}\nagain: cargo run --profile quick -p lineate-jepsen -- operation --crashes {ROUNDS} --seed 5 --longest-life-ms 800",
            error.chain()
        ),
    };
    assert!(summary.rows > 0 && summary.lookups > 0, "too little happened: {summary:?}");
}
