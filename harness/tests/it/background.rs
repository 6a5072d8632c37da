//! A cluster in the background, broken as a script does it.

use std::{
    path::Path,
    process::{Command, Output},
};

use lineate_harness::{Deadline, Serial, program};
use tempfile::TempDir;

/// A directory whose cluster ends with the test.
struct Place(TempDir);

impl Place {
    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lineate-harness"));
        command.env("LINEATE_BIN", program().expect("builds"));
        command.args(arguments).arg("--dir").arg(self.0.path());
        command.output().expect("runs")
    }

    /// What a command prints.
    fn told(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {errors}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// How many nodes are doing this.
    fn count(&self, doing: &str) -> usize {
        self.told(&["status"]).lines().filter(|line| line.contains(&format!("  {doing}"))).count()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.run(&["down"]);
    }
}

#[test]
fn a_cluster_in_the_background_is_broken_and_mended() {
    let _serial = Serial::acquire();
    let place = Place(tempfile::tempdir().expect("a directory"));
    let up = place.told(&["up", "--nodes", "3", "--port", "0"]);
    assert!(up.contains("export LINEATE_ADDR=127.0.0.1:"), "{up}");
    assert_eq!((place.count("leads"), place.count("follows")), (1, 2));

    let killed = place.told(&["kill", "--leader"]);
    let number = killed.strip_prefix("killed node ").expect(&killed);
    assert_eq!(place.count("stopped"), 1);
    assert!(!place.run(&["kill", number]).status.success(), "it was killed twice");
    place.told(&["start", number]);

    let paused = place.told(&["pause"]);
    let number = paused.strip_prefix("paused node ").expect(&paused);
    assert_eq!(place.count("paused"), 1);
    place.told(&["resume", number]);

    // Without groups the leader is cut off, and another one leads after a while.
    let cut = place.told(&["partition"]);
    let leader = cut.strip_prefix("the network is cut: ").expect(&cut).to_owned();
    let deadline = Deadline::start();
    while place
        .told(&["status"])
        .lines()
        .any(|line| line.starts_with(&format!("node {leader} ")) && line.contains("  leads"))
    {
        deadline.pause("a node without a majority leads on");
    }
    assert!(!place.run(&["partition", "1|4"]).status.success(), "there is no node 4");
    assert_eq!(place.told(&["heal"]), "the network is whole");

    assert_eq!(place.told(&["down"]), "all nodes have ended");
    assert_eq!(place.count("stopped"), 3);
    assert!(Path::new(place.0.path()).join("node-1").exists(), "the data stay");
}
