//! A part of the matrix, as it is run from the command line.

use std::{fs, process::Command};

use lineate_harness::{Serial, program};

/// Another seed: `cargo run --profile quick -p lineate-jepsen -- matrix --short --fault kill --fault isolated-leader --fault one-way --seed N`.
const ARGUMENTS: [&str; 10] = [
    "matrix",
    "--short",
    "--seed",
    // With this seed, the nodes have a tiny cache.
    "2",
    "--fault",
    "kill",
    "--fault",
    "isolated-leader",
    "--fault",
    "one-way",
];

#[test]
fn clients_get_right_answers_while_a_cluster_is_broken() {
    let _serial = Serial::acquire();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let report = directory.path().join("report.md");
    let mut matrix = Command::new(env!("CARGO_BIN_EXE_lineate-jepsen"));
    matrix.args(ARGUMENTS).arg("--report").arg(&report).env("LINEATE_BIN", program().expect("builds"));
    let output = matrix.output().expect("runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    let report = fs::read_to_string(report).expect("a report");
    assert!(report.contains("| 3 nodes, kill, isolated-leader, one-way, seed 2 | 3 |"), "{report}");
}
