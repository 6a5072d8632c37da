//! The script that breaks a cluster from outside, in its short form.

use std::process::Command;

use lineate_harness::{ReservedPorts, Serial};

#[test]
fn a_cluster_loses_nothing_when_it_is_broken_from_outside() {
    let _serial = Serial::acquire();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cluster/faults.sh");
    // Each node takes ports from a range of ten.
    let ports = ReservedPorts::new(30).expect("free ports");
    let output = Command::new("bash")
        .args([script, "--short", "--port", &ports.first().to_string()])
        .env("LINEATE_BIN", crate::program::path())
        .output()
        .expect("bash runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}
