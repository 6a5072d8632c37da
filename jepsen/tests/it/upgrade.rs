//! A cluster whose nodes are upgraded to the next release. `lineate-jepsen` is its program.

use std::path::Path;

use lineate_harness::Serial;
use lineate_jepsen::scenario::cluster;

const NEXT: &str = env!("CARGO_BIN_EXE_lineate-jepsen");
const OPTIONS: cluster::Options = cluster::Options { faults: 0, seed: 1, longest_life_ms: 800 };

#[tokio::test(flavor = "multi_thread")]
async fn nodes_are_upgraded_in_turn_while_clients_work() {
    let _serial = Serial::acquire();
    let summary = match cluster::upgrade(OPTIONS, Path::new(NEXT)).await {
        Ok(summary) => summary,
        Err(error) => {
            panic!("{}\nagain: cargo run --profile quick -p lineate-jepsen -- upgrade", error.chain())
        }
    };
    assert!(
        summary.rows > 0 && summary.lookups > 0 && summary.windows > 0,
        "too little happened: {summary:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_some_nodes_cannot_read_is_found() {
    let _serial = Serial::acquire();
    let found = cluster::upgrade_too_early(OPTIONS, Path::new(NEXT)).await.expect_err("it is too early");
    assert!(found.chain().contains("ended by itself"), "{}", found.chain());
}
