//! Many short runs, and runs with a deliberate mistake that must be found.

use std::{
    fs,
    io::{self, Write},
    path::Path,
    process::Command,
};

use lineate_sim::{Flaw, Runs, Settings, run, run_many};

const SHORT: Settings = Settings { seed: 0, seconds: 6, trace_lines: 60, flaw: None };

/// Fails if one of so many runs finds a mistake. Returns the kinds of events that happened.
#[expect(clippy::panic, reason = "it fails the test that calls it")]
fn expect_nothing_found(runs: u64) -> Vec<&'static str> {
    let counts = run_many(1..=runs, SHORT).unwrap_or_else(|found| {
        let (seed, lines, error) = (found.seed, &found.failure.lines, found.failure.error.chain());
        panic!(
            "{}\n\nseed {seed}: {error}\nagain: cargo run --profile quick -p lineate-sim -- --seed {seed} --seconds {}",
            lines.join("\n"),
            SHORT.seconds
        )
    });
    counts.into_keys().collect()
}

#[test]
fn a_few_short_runs_find_nothing() {
    expect_nothing_found(25);
}

#[test]
fn short_runs_find_nothing_and_reach_everything() {
    let reached = expect_nothing_found(100);
    let expected = [
        "leader",
        "read",
        "follower read",
        "no majority",
        "truncated",
        "installed",
        "lost disk",
        "voters",
        "moved vote",
        "level",
        "end",
        "done",
    ];
    let missing: Vec<_> = expected.iter().filter(|kind| !reached.contains(*kind)).collect();
    assert!(missing.is_empty(), "never happened: {missing:?}, only {reached:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let trace = |seed| {
        run(Settings { seed, ..SHORT }).map(|report| report.trace).map_err(|found| found.error.chain())
    };
    for seed in 1..5 {
        let first = trace(seed);
        assert!(first.is_ok(), "{first:?}");
        assert_eq!(first, trace(seed));
        assert_ne!(first, trace(seed + 5));
    }
}

#[test]
fn runs_that_are_stopped_begin_no_more() {
    let runs = Runs::new(1..=u64::MAX - 1, SHORT);
    runs.stop();
    runs.execute();
    assert_eq!(runs.done(), 0);
    assert!(runs.finish().is_ok_and(|counts| counts.is_empty()));
}

#[test]
fn a_single_run_is_reported_as_well() {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("report.txt");
    let mut program = Command::new(env!("CARGO_BIN_EXE_lineate-sim"));
    let run =
        program.args(["--seed", "3", "--seconds", "6", "--report"]).arg(&file).output().expect("starts");
    assert!(run.status.success());
    let report = fs::read_to_string(&file).expect("is written");
    assert!(report.ends_with("\nseed 3, with 6 s of faults: nothing found\n"), "{report}");
}

/// Fails if a mistake is not found in so many runs.
fn expect_found(flaw: Flaw, runs: u64) {
    let settings = Settings { seconds: 12, flaw: Some(flaw), ..SHORT };
    let found = run_many(1..=runs, settings).expect_err("the mistake was not found");
    // A closed standard error does not matter.
    let _ = writeln!(io::stderr(), "{flaw:?}, seed {}: {}", found.seed, found.failure.error.chain());
}

#[test]
fn a_lost_voter_that_returns_is_found() {
    expect_found(Flaw::LostVoterReturns, 200);
}

#[test]
fn repeated_requests_that_take_effect_are_found() {
    expect_found(Flaw::RepeatsTakeEffect, 20);
}

#[test]
fn answers_that_go_back_are_found() {
    expect_found(Flaw::AnswersGoBack, 50);
}

#[test]
fn a_skipped_sync_is_found() {
    expect_found(Flaw::SyncIsSkipped, 50);
}

#[test]
fn reads_without_a_quorum_are_found() {
    expect_found(Flaw::LeaseReads, 200);
}

#[test]
fn a_command_that_some_voters_cannot_read_is_found() {
    expect_found(Flaw::LevelIsRaisedEarly, 50);
}

#[test]
fn a_log_that_is_truncated_before_files_are_copied_is_found() {
    expect_found(Flaw::FilesAreNotCopied, 50);
}
