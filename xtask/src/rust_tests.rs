//! Builds and runs the Rust tests of some [tiers](crate::tiers), each test in a process of its own.
//!
//! `cargo test` runs one test program after another, so cores idle while the last test of each one waits. nextest does not, but the README's
//! test command installs nothing.

use std::{
    cmp::Reverse,
    io::{self, Read, Seek},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{
    Error, process, programs, skips,
    tiers::{self, Tier},
};

/// A test that runs for longer is killed, and fails.
const TIME_LIMIT: Duration = Duration::from_secs(15 * 60);
/// How often to check whether a test has ended.
const POLL: Duration = Duration::from_millis(10);
/// How many tests a line of progress stands for.
const PROGRESS_STEP: usize = 100;
/// How many of the slowest tests are printed.
const SLOWEST: usize = 20;

/// A test in a compiled program.
struct Test {
    package: String,
    name: String,
    program: PathBuf,
    /// The directory of its package.
    directory: PathBuf,
}

/// How a test ended.
struct Ended {
    label: String,
    passed: bool,
    output: String,
    took: Duration,
}

/// Runs the tests of these tiers, also after a failure.
pub(crate) fn run(root: &Path, wanted: &[Tier]) -> Result<process::Finished, Error> {
    let only_quick = wanted == [Tier::Quick];
    let mut tests = list(root, only_quick)?;
    let names: Vec<_> = tests.iter().map(|test| (test.package.as_str(), test.name.as_str())).collect();
    if let Some((package, start)) = tiers::stale_row(&names).filter(|_| !only_quick) {
        let why = format!("no test starts with `{start}`; correct xtask/src/tiers.rs");
        return Err(Error::Output { program: format!("the tests of {package}"), why });
    }
    tests.retain(|test| wanted.contains(&tiers::of(&test.package, &test.name)));
    let lineate = match wanted {
        [Tier::Long] => programs::for_tests(root, Tier::Long)?,
        // These tests expect the build without SQL, which was compiled with them.
        [Tier::Quick] => programs::directory(root).join("lineate"),
        _ => programs::for_tests(root, Tier::Rest)?,
    };
    summarize(run_all(&tests, &lineate))
}

/// Compiles the test programs, and asks them for their tests.
fn list(root: &Path, only_quick: bool) -> Result<Vec<Test>, Error> {
    let mut cargo = programs::cargo(root, "build");
    if only_quick {
        cargo = programs::cargo(root, "test");
        cargo.args(["--no-run", "--no-default-features", "--lib", "--test", "*"]);
        cargo.args(tiers::REST_PACKAGES.iter().flat_map(|package| ["--exclude", package]));
    } else {
        cargo.args(programs::ALL_TARGETS);
    }
    let messages = process::output(cargo.args(["--message-format", "json-render-diagnostics"]))?;
    let mut tests = Vec::new();
    for (package, program, directory) in messages.lines().filter_map(test_program) {
        let listed = process::output(Command::new(&program).args(["--list", "--format", "terse"]))?;
        tests.extend(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(|name| Test {
            package: package.clone(),
            name: name.to_owned(),
            program: program.clone(),
            directory: directory.clone(),
        }));
    }
    // Backwards, because `lineate-training` has the slowest tests, and no core should be left alone with one of them in the end.
    tests.sort_by(|a, b| (&b.package, &b.name).cmp(&(&a.package, &a.name)));
    Ok(tests)
}

/// The package, the program and the directory, if a message of cargo is about a test program.
fn test_program(line: &str) -> Option<(String, PathBuf, PathBuf)> {
    let message =
        serde_json::from_str::<Value>(line).ok().filter(|message| message["profile"]["test"] == true)?;
    let directory = Path::new(message["manifest_path"].as_str()?).parent()?;
    // An id ends with `#NAME@VERSION`, or with `#VERSION` if the directory has the name.
    let package = match message["package_id"].as_str()?.rsplit_once('#')?.1.split_once('@') {
        Some((name, _)) => name,
        None => directory.file_name()?.to_str()?,
    };
    Some((package.to_owned(), message["executable"].as_str()?.into(), directory.to_owned()))
}

/// Runs a test on each core. One more thread starts with the tests that break servers, and then helps the others.
fn run_all(tests: &[Test], lineate: &Path) -> Vec<Ended> {
    let (serial, parallel): (Vec<_>, Vec<_>) =
        tests.iter().partition(|test| tiers::breaks_servers(&test.package, &test.name));
    let (taken, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = |own: &[&Test]| -> Vec<Ended> {
        let shared = std::iter::from_fn(|| parallel.get(taken.fetch_add(1, Ordering::Relaxed)));
        let ended = own.iter().chain(shared).map(|test| test.run(lineate, TIME_LIMIT));
        ended.inspect(|ended| ended.report(done.fetch_add(1, Ordering::Relaxed) + 1, tests.len())).collect()
    };
    println!("running {} Rust tests", tests.len());
    thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let others: Vec<_> = (0..cores).map(|_| scope.spawn(|| work(&[]))).collect();
        let mut ended = work(&serial);
        ended.extend(others.into_iter().flat_map(|other| other.join().expect("runs tests without a panic")));
        ended
    })
}

impl Test {
    fn run(&self, lineate: &Path, limit: Duration) -> Ended {
        let started = Instant::now();
        let mut command = process::in_directory(&self.directory, &self.program);
        command.args(["--exact", &self.name, "--nocapture"]).env(programs::PROGRAM, lineate);
        command.env("CARGO_MANIFEST_DIR", &self.directory);
        let (succeeded, output) =
            finish(&mut command, limit).unwrap_or_else(|cause| (false, cause.to_string()));
        // A program also succeeds if it has run nothing.
        let passed = succeeded && output.contains(" 1 passed;");
        Ended { label: format!("{} {}", self.package, self.name), passed, output, took: started.elapsed() }
    }
}

/// Whether a command succeeds in time, and its output. That goes to a file, because a server that outlives its test would keep a pipe open.
fn finish(command: &mut Command, limit: Duration) -> io::Result<(bool, String)> {
    let (mut log, started) = (tempfile::tempfile()?, Instant::now());
    let mut child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?).spawn()?;
    let mut output = Vec::new();
    while child.try_wait()?.is_none() {
        if started.elapsed() > limit {
            child.kill()?;
            output.extend(format!("killed after {limit:?}\n").bytes());
            break;
        }
        thread::sleep(POLL);
    }
    let status = child.wait()?;
    log.rewind()?;
    log.read_to_end(&mut output)?;
    Ok((status.success(), String::from_utf8_lossy(&output).into_owned()))
}

impl Ended {
    fn report(&self, done: usize, total: usize) {
        if !self.passed {
            println!("\nFAILED {}\n{}", self.label, self.output);
        }
        if done.is_multiple_of(PROGRESS_STEP) {
            println!("{done} of {total} Rust tests have run");
        }
    }
}

fn summarize(mut ended: Vec<Ended>) -> Result<process::Finished, Error> {
    ended.sort_by_key(|test| Reverse(test.took));
    println!("\nthe slowest Rust tests:");
    for test in ended.iter().take(SLOWEST) {
        println!("{:>7.1} s  {}", test.took.as_secs_f64(), test.label);
    }
    let failed: Vec<_> = ended.iter().filter(|test| !test.passed).map(|test| test.label.clone()).collect();
    println!("Rust tests: {} passed, {} failed", ended.len() - failed.len(), failed.len());
    if ended.is_empty() {
        return Err(Error::Output { program: "cargo".into(), why: "it built no tests".into() });
    }
    if !failed.is_empty() {
        return Err(Error::Tests { failed });
    }
    let lines = ended.iter().flat_map(|test| test.output.lines());
    let skips = lines.filter(|line| skips::ids(line).next().is_some()).map(str::to_owned).collect();
    Ok(process::Finished { skips })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(name: &str) -> Test {
        let program = std::env::current_exe().expect("has a path");
        Test { package: "xtask".into(), name: name.into(), program, directory: crate::tree::root() }
    }

    #[test]
    fn only_a_test_that_ran_has_passed() {
        let run = |tests: &[Test]| summarize(run_all(tests, Path::new("unused")));
        let good = "skips::tests::only_whole_ids_count";
        assert!(run(&[own(good)]).is_ok());
        assert!(run(&[]).is_err());
        let result = run(&[own(good), own("gone"), own(good)]);
        assert!(matches!(result, Err(Error::Tests { failed }) if failed == ["xtask gone"]));
    }

    #[test]
    fn a_command_that_fails_or_hangs_has_not_succeeded() {
        let run = |script, limit| finish(Command::new("sh").args(["-c", script]), limit).expect("starts");
        assert_eq!(run("echo one; echo two >&2; exit 3", TIME_LIMIT), (false, "one\ntwo\n".into()));
        assert_eq!(run("exec tail -f /dev/null", POLL), (false, "killed after 10ms\n".into()));
    }
}
