//! The rule that tests wait for states, not for times. A guessed sleep or a limit on elapsed time fails on a busy machine.

use super::Finding;
use crate::tree::Tree;

const WORDS: [&str; 2] = ["sleep(", ".elapsed()"];

/// Files of tests that need the clock, and why.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("benches/tests/it/loops.rs", "a target stalls"),
    ("crates/client/tests/it/server.rs", "a server is slow"),
    (
        "crates/lineate/tests/it/cluster.rs",
        "only the time tells the short keep-alive of a cluster from the long one",
    ),
    ("crates/lineate/tests/it/cluster/disks.rs", "an age in the metrics is at most the time that has passed"),
    ("crates/lineate/tests/it/erase.rs", "it watches the disk without a pause, to kill a server in time"),
    ("crates/node/tests/it/cut_off.rs", "work is cancelled at a random moment"),
    ("crates/node/tests/it/store.rs", "the clock must pass a point in time; longer does no harm"),
    ("crates/query/tests/it/random.rs", "a long run lasts as long as it is told to"),
    ("crates/server/tests/it/drain.rs", "requests go on for at least some time"),
    ("crates/sources/tests/it/script.rs", "a reader pauses between its looks at a source"),
    ("crates/training/tests/it/cut_off.rs", "work is cancelled at a random moment"),
    ("jepsen/tests/it/kv_power.rs", "the power is cut at a random moment"),
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let is_exception = |path: &str| EXCEPTIONS.iter().any(|(known, _)| *known == path);
    let mut found = Vec::new();
    for file in tree.ending(".rs").filter(|file| file.path.contains("/tests/") && !is_exception(&file.path)) {
        for (number, _) in file.lines().filter(|(_, line)| WORDS.iter().any(|word| line.contains(word))) {
            let message =
                "wait for a state with `lineate_harness::eventually!`, or add an exception to this rule";
            found.push(Finding::new(&file.path, number, message));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleep_is_a_breach_in_tests_only() {
        let sleep = "thread::sleep(PAUSE);\n";
        let files = ["crates/a/tests/it/a.rs", "crates/a/src/a.rs", "jepsen/tests/it/kv_power.rs"];
        let found = check(&Tree::of(&files.map(|path| (path, sleep))));
        assert_eq!(found.iter().map(|finding| finding.path.as_str()).collect::<Vec<_>>(), [files[0]]);
    }
}
