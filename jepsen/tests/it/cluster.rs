//! A cluster whose nodes are killed or cut off.

use lineate_harness::Serial;
use lineate_jepsen::scenario::cluster;

/// Another seed: `cargo run --profile quick -p lineate-jepsen -- cluster --crashes 8 --seed N`.
const SEED: u64 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_loses_nothing_when_its_nodes_lose_each_other() {
    let _serial = Serial::acquire();
    let options = cluster::Options { faults: 8, seed: SEED, longest_life_ms: 1_500 };
    let summary = match cluster::run(options).await {
        Ok(summary) => summary,
        Err(error) => panic!(
            "{}\nagain: cargo run --profile quick -p lineate-jepsen -- cluster --crashes 8 --seed {SEED} --longest-life-ms 1500",
            error.chain()
        ),
    };
    let counts = [summary.rows, summary.loads, summary.trainings, summary.lookups, summary.windows];
    assert!(counts.iter().all(|count| *count > 0), "too little happened: {summary:?}");
}
