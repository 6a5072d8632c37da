//! The gate: its steps in order, and the table at its end.
//!
//! A new step is a row of [`STEPS`], and has a place in [`QUICK`], [`REST`] or [`LONG`]. Cheap steps come first, so that most failures are told within
//! seconds.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use crate::{
    Error, layers, lint, long, packages, process, programs, python, rust_tests, skips, tidy, tiers::Tier,
    tree::Tree, unify,
};

/// What a step may use.
#[derive(Debug)]
pub struct Context {
    /// The root of the checkout.
    pub root: PathBuf,
    /// Whether `cargo nextest` runs the step `test`. It hides what passing tests print, and so the
    /// skips they report.
    pub nextest: bool,
    /// What stands after `--`: passed on to the program a single step runs.
    pub arguments: Vec<String>,
}

/// How a step ended.
#[derive(Debug)]
pub enum Outcome {
    /// All is well, but these tests inside reported a skip.
    Passed {
        /// The lines that report it.
        skips: Vec<String>,
    },
    /// It cannot run here.
    Skipped {
        /// The reason, with the skip's id.
        reason: String,
    },
    /// Something is wrong.
    Failed {
        /// What, in a line.
        reason: String,
    },
}

/// A step of the gate.
pub struct Step {
    /// Its name, also a command of its own.
    pub name: &'static str,
    /// What it does, in a sentence.
    pub about: &'static str,
    run: fn(&Context) -> Result<Outcome, Error>,
}

/// Lanes that run beside each other. Each has the names of its steps, in order.
pub type Stage<'a> = &'a [&'a [&'a str]];

/// The README's test command. It installs nothing, and shares the build of the first command.
pub const QUICK: &[Stage<'static>] = &[&[&["fmt", "tidy", "layers", "test-quick"]]];

/// The other tests of CI. What waits for downloads or elections runs beside what keeps the cores busy.
pub const REST: &[Stage<'static>] = &[
    &[&["demo"], &["build-tools", "unify"]],
    &[&["build"], &["packages", "deny", "lint", "site"]],
    // The benchmarks keep only one core busy, so they must not be left alone in the end.
    &[&["bench", "python"], &["test-rest"]],
];

/// The tests that take too long for CI. They run the optimised program, and never beside a build.
pub const LONG: &[Stage<'static>] = &[
    &[&["build-tools"]],
    &[&["build", "optimised"], &["packages"]],
    // Most of these Rust tests break clusters, one at a time, and leave the cores idle.
    &[&["test-long"], &["python-long"]],
    &[&["bench-long"]],
];

/// What `.ci/run` checks while it compiles, and `cargo xtask ci` afterwards.
pub const LINTS: &[Stage<'static>] = &[&[&["clippy", "doc"]]];

/// The steps that change the machine. They only run if they are asked for.
pub const INSTALL: [&str; 2] = ["build-tools", "packages"];

/// The steps that share the first build of the README, which is not incremental.
const OF_FIRST_BUILD: [&str; 2] = ["test-quick", "demo"];

/// The arguments of cargo in the first command of the README.
const FIRST_COMMAND: &str = "run --locked --profile quick --no-default-features -p lineate -- demo";

/// The steps, in order.
pub const STEPS: &[Step] = &[
    Step { name: "fmt", about: "rustfmt finds nothing to change", run: fmt },
    Step { name: "tidy", about: "the rules of xtask/src/tidy hold", run: tidy_step },
    Step {
        name: "layers",
        about: "crates import only what the table in xtask/src/layers.rs allows",
        run: layers_step,
    },
    Step {
        name: "deny",
        about: "licences, bans and sources of dependencies; installs cargo-deny in target",
        run: deny,
    },
    Step {
        name: "advisories",
        about: "no dependency has a known flaw (needs the internet)",
        run: advisories,
    },
    Step { name: "unify", about: "all commands share their compiled dependencies", run: unify_step },
    Step { name: "build", about: "the programs and all Rust tests compile", run: build },
    Step {
        name: "optimised",
        about: "builds a whole optimised program, which is soon rebuilt after an edit",
        run: optimised,
    },
    Step { name: "clippy", about: "clippy has no warning, tests included", run: clippy },
    Step { name: "doc", about: "the documentation builds without a warning", run: doc },
    Step { name: "demo", about: "the first command of the README works", run: demo },
    Step {
        name: "build-tools",
        about: "installs the system packages that the whole build needs, where it may",
        run: build_tools,
    },
    Step {
        name: "packages",
        about: "installs the system packages that tests need, where it may",
        run: packages_step,
    },
    Step {
        name: "lint",
        about: "ruff, mypy and Biome find nothing in new Python and JavaScript",
        run: lint_step,
    },
    Step {
        name: "site",
        about: "the manual builds into target/site without a warning (needs python3)",
        run: site,
    },
    Step { name: "test", about: "the Rust tests, except the long ones", run: test },
    Step {
        name: "test-quick",
        about: "the Rust tests that need only the first build",
        run: |context| tests_of(context, &[Tier::Quick]),
    },
    Step {
        name: "test-rest",
        about: "the Rust tests of SQL, the command line and real clusters",
        run: |context| tests_of(context, &[Tier::Rest]),
    },
    Step {
        name: "python",
        about: "the Python tests, except the long ones, in .venv (needs python3)",
        run: |context| python_tests(context, Tier::Rest, &long::PYTHON_WITHOUT),
    },
    Step {
        name: "bench",
        about: "the main benchmarks work, tried once and tiny",
        run: |context| bench(context, Tier::Rest, &long::BENCH_WITHOUT),
    },
    Step {
        name: "test-long",
        about: "the Rust tests that xtask/src/long.rs names",
        run: |context| tests_of(context, &[Tier::Long]),
    },
    Step {
        name: "python-long",
        about: "the Python tests with the mark `long`",
        run: |context| python_tests(context, Tier::Long, &long::PYTHON),
    },
    Step {
        name: "bench-long",
        about: "almost every benchmark works, tried once and tiny",
        run: |context| bench(context, Tier::Long, &[]),
    },
];

/// The step of this name.
pub fn step(name: &str) -> Option<&'static Step> {
    STEPS.iter().find(|step| step.name == name)
}

/// Whether these steps use the first build of the README. If they were incremental, they would compile our crates a second time.
pub fn shares_first_build(steps: &[&Step]) -> bool {
    steps.iter().any(|step| OF_FIRST_BUILD.contains(&step.name))
}

/// Runs steps in order, stopping at the first failure unless told to go on; true if none failed.
pub fn run(context: &Context, steps: &[&Step], keep_going: bool) -> bool {
    let names: Vec<_> = steps.iter().map(|step| step.name).collect();
    run_stages(context, &[&[&names]], steps, keep_going)
}

/// The steps that stages name.
pub fn steps_of(stages: &[Stage<'_>]) -> Vec<&'static Step> {
    stages.concat().concat().into_iter().filter_map(step).collect()
}

/// Like [`run`], with each step at its place in the stages. After a failure, steps that are running still end.
pub fn run_stages(context: &Context, stages: &[Stage<'_>], steps: &[&Step], keep_going: bool) -> bool {
    let start = Instant::now();
    let listed = Tree::read(&context.root).map(|tree| skips::listed(&tree)).unwrap_or_default();
    let is_ci = process::is_ci();
    let has_failed = AtomicBool::new(false);
    let run_step = |step: &&Step| {
        println!("\n=== {}: {}", step.name, step.about);
        let started = Instant::now();
        let outcome = (step.run)(context).unwrap_or_else(|error| Outcome::Failed { reason: explain(&error) });
        let (outcome, took) = (judge(outcome, &listed, is_ci), started.elapsed());
        println!("--- {}: {} in {}", step.name, outcome.word(), seconds(took));
        has_failed.fetch_or(matches!(outcome, Outcome::Failed { .. }), Ordering::Relaxed);
        (step.name, outcome, took)
    };
    let run_lane = |lane: &[&str]| -> Vec<_> {
        let chosen = lane.iter().filter_map(|name| steps.iter().find(|step| step.name == *name));
        chosen.take_while(|_| keep_going || !has_failed.load(Ordering::Relaxed)).map(run_step).collect()
    };
    let mut ended = Vec::new();
    for lanes in stages {
        thread::scope(|scope| {
            let running: Vec<_> = lanes.iter().map(|lane| scope.spawn(|| run_lane(lane))).collect();
            // The steps of a lane that panics count as not run, which fails the gate.
            ended.extend(running.into_iter().flat_map(|lane| lane.join().unwrap_or_default()));
        });
    }
    if steps.iter().any(|step| step.name == "demo") {
        // It would be outdated in a later run.
        let _ = fs::remove_file(programs::first_build(&context.root));
    }
    summarize(steps, &ended, start.elapsed())
}

/// A skip with an unknown id, or without one, is a failure, and so is one that CI must not have.
fn judge(outcome: Outcome, listed: &BTreeMap<String, bool>, is_ci: bool) -> Outcome {
    let lines = match &outcome {
        Outcome::Passed { skips } => skips.as_slice(),
        Outcome::Skipped { reason } => std::slice::from_ref(reason),
        Outcome::Failed { .. } => &[],
    };
    let is_allowed = |id| listed.get(id).is_some_and(|may_ci| *may_ci || !is_ci);
    let refused = lines.iter().find(|line| !skips::ids(line).any(is_allowed));
    match refused {
        Some(line) => {
            let place = if is_ci { " in CI" } else { "" };
            Outcome::Failed { reason: format!("a skip that {} does not allow{place}: {line}", skips::LIST) }
        }
        None => outcome,
    }
}

fn summarize(steps: &[&Step], ended: &[(&str, Outcome, Duration)], took: Duration) -> bool {
    println!("\n{:<11} {:<8} {:>8}", "step", "result", "seconds");
    for (name, outcome, took) in ended {
        println!("{name:<11} {:<8} {:>8.1}", outcome.word(), took.as_secs_f64());
    }
    for step in steps.iter().filter(|step| ended.iter().all(|(name, ..)| *name != step.name)) {
        println!("{:<11} {:<8}", step.name, "not run");
    }
    for (name, outcome, _) in ended {
        match outcome {
            Outcome::Failed { reason } => println!("\n{name} failed: {reason}"),
            Outcome::Skipped { reason } => println!("\n{name}: {reason}"),
            Outcome::Passed { skips } => {
                for line in skips {
                    println!("\n{name}: {line}");
                }
            }
        }
    }
    let count = |word| ended.iter().filter(|(_, outcome, _)| outcome.word() == word).count();
    let (passed, skipped, failed) = (count("passed"), count("skipped"), count("failed"));
    let total = seconds(took);
    println!("\ngate: {passed} passed, {skipped} skipped, {failed} failed, of {} in {total}", steps.len());
    failed == 0 && ended.len() == steps.len()
}

impl Outcome {
    const fn word(&self) -> &'static str {
        match self {
            Self::Passed { .. } => "passed",
            Self::Skipped { .. } => "skipped",
            Self::Failed { .. } => "failed",
        }
    }
}

fn fmt(context: &Context) -> Result<Outcome, Error> {
    cargo(context, &["fmt", "--all", "--", "--check"])
}

fn tidy_step(context: &Context) -> Result<Outcome, Error> {
    let tree = Tree::read(&context.root)?;
    let report = tidy::check(&tree);
    for warning in &report.warnings {
        println!("long: {warning}");
    }
    for (rule, finding) in &report.breaches {
        println!("{rule}: {finding}");
    }
    println!("{} files, {} rules", tree.paths.len(), tidy::RULES.len());
    Ok(found(report.breaches.len()))
}

fn layers_step(context: &Context) -> Result<Outcome, Error> {
    let breaches = layers::check(&context.root)?;
    for breach in &breaches {
        println!("{breach}");
    }
    Ok(found(breaches.len()))
}

fn unify_step(context: &Context) -> Result<Outcome, Error> {
    let breaches = unify::check(&context.root)?;
    for breach in &breaches {
        println!("{breach}");
    }
    Ok(found(breaches.len()))
}

fn deny(context: &Context) -> Result<Outcome, Error> {
    cargo_deny(context, &["licenses", "bans", "sources"])
}

fn advisories(context: &Context) -> Result<Outcome, Error> {
    cargo_deny(context, &["advisories"])
}

fn cargo_deny(context: &Context, checks: &[&str]) -> Result<Outcome, Error> {
    let mut deny =
        process::in_directory(&context.root, packages::cargo_tool(&context.root, &packages::CARGO_DENY)?);
    show(context, deny.args(["--locked", "check"]).args(checks))
}

fn build(context: &Context) -> Result<Outcome, Error> {
    show(context, programs::cargo(&context.root, "build").args(programs::ALL_TARGETS))
}

fn optimised(context: &Context) -> Result<Outcome, Error> {
    programs::build_for_profiling(&context.root, programs::Parts::All).map(|()| found(0))
}

fn clippy(context: &Context) -> Result<Outcome, Error> {
    show(context, programs::cargo(&context.root, "clippy").args(["--all-targets", "--", "-D", "warnings"]))
}

fn doc(context: &Context) -> Result<Outcome, Error> {
    show(context, programs::cargo(&context.root, "doc").arg("--no-deps").env("RUSTDOCFLAGS", "-D warnings"))
}

/// Also keeps the program, for the test of the README's examples.
fn demo(context: &Context) -> Result<Outcome, Error> {
    let root = &context.root;
    // The demo keeps its store.
    let outcome = show(
        context,
        process::cargo(root).args(FIRST_COMMAND.split(' ')).env("TMPDIR", programs::target(root)),
    )?;
    let path = programs::first_build(root);
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    let copied = made.and_then(|()| fs::copy(programs::directory(root).join("lineate"), &path));
    copied.map(|_| outcome).map_err(|source| Error::File { path, source })
}

fn build_tools(context: &Context) -> Result<Outcome, Error> {
    for name in packages::install(&context.root, packages::FOR_THE_BUILD) {
        println!("missing: {name}; the build probably fails without it (docs/start/install.md)");
    }
    Ok(found(0))
}

fn packages_step(context: &Context) -> Result<Outcome, Error> {
    for name in packages::install(&context.root, packages::FOR_TESTS) {
        println!("missing: {name}; tests that need it are skipped");
    }
    if python::exists(&context.root) {
        python::prepare(&context.root)?;
    }
    Ok(found(0))
}

fn lint_step(context: &Context) -> Result<Outcome, Error> {
    let root = &context.root;
    let files = lint::Files::of(&Tree::read(root)?);
    if !files.stale.is_empty() {
        for path in &files.stale {
            println!("{}: there is no `{path}`; remove its line, or write its new path", lint::UNCHECKED);
        }
        return Ok(found(files.stale.len()));
    }
    let mut skips = Vec::new();
    if python::exists(root) {
        python::prepare(root)?;
        lint::ruff(root, &files.python)?;
        lint::mypy(root, &files.python_source)?;
        lint::mypy_package(root)?;
    } else {
        skips.push("skip[no-python3]: ruff and mypy need Python".to_owned());
    }
    match lint::has_npm(root) {
        true => lint::biome(root, &files.javascript)?,
        false => skips.push("skip[no-npm]: Biome is fetched with npm".to_owned()),
    }
    Ok(Outcome::Passed { skips })
}

fn test(context: &Context) -> Result<Outcome, Error> {
    if context.arguments.is_empty() && !context.nextest {
        return tests_of(context, &[Tier::Quick, Tier::Rest]);
    }
    let mut command = process::cargo(&context.root);
    match context.nextest {
        true => command.args([
            "nextest",
            "run",
            "--no-fail-fast",
            "--locked",
            "--cargo-profile",
            programs::PROFILE,
        ]),
        false => command.args(["test", "--locked", "--profile", programs::PROFILE]),
    };
    // Arguments may name packages, which cargo overlooks beside `--workspace`.
    match context.arguments.iter().any(|word| word.starts_with("-p") || word.starts_with("--package")) {
        true => command.args(["--package", programs::UNIFY]),
        false => command.args(programs::WORKSPACE),
    };
    if context.arguments.is_empty() {
        command.args(long::rust_without());
    }
    show(context, &mut command)
}

fn tests_of(context: &Context, tiers: &[Tier]) -> Result<Outcome, Error> {
    if !context.arguments.is_empty() {
        return Ok(Outcome::Failed { reason: "choose tests with `cargo xtask test -- NAME`".into() });
    }
    rust_tests::run(&context.root, tiers).map(|finished| Outcome::Passed { skips: finished.skips })
}

fn site(context: &Context) -> Result<Outcome, Error> {
    if !python::exists(&context.root) {
        let reason = "skip[no-python3]: no python3 of 3.14 or later with the venv module".to_owned();
        return Ok(Outcome::Skipped { reason });
    }
    process::show(process::in_directory(&context.root, "python3").arg("python/docs/build_site.py"))?;
    Ok(Outcome::Passed { skips: Vec::new() })
}

fn python_tests(context: &Context, tier: Tier, usual: &[&str]) -> Result<Outcome, Error> {
    if !python::exists(&context.root) {
        let reason = "skip[no-python3]: no python3 of 3.14 or later with the venv module".to_owned();
        return Ok(Outcome::Skipped { reason });
    }
    python::prepare(&context.root)?;
    let program = programs::for_tests(&context.root, tier)?;
    let finished = python::test_program(&context.root, &program, &arguments_or(context, usual))?;
    Ok(Outcome::Passed { skips: finished.skips })
}

fn bench(context: &Context, tier: Tier, usual: &[&str]) -> Result<Outcome, Error> {
    let programs = programs::build(&context.root)?;
    let mut smoke = process::in_directory(&context.root, programs.join("lineate-bench"));
    smoke
        .arg("smoke")
        .arg("--lineate")
        .arg(programs::for_tests(&context.root, tier)?)
        .args(arguments_or(context, usual));
    let finished = process::show(&mut smoke)?;
    Ok(Outcome::Passed { skips: finished.skips })
}

/// Arguments on the command line replace the usual ones, so they can select anything.
fn arguments_or(context: &Context, usual: &[&str]) -> Vec<String> {
    match context.arguments.is_empty() {
        true => usual.iter().map(|word| (*word).to_owned()).collect(),
        false => context.arguments.clone(),
    }
}

fn cargo(context: &Context, arguments: &[&str]) -> Result<Outcome, Error> {
    show(context, process::cargo(&context.root).args(arguments))
}

fn show(context: &Context, command: &mut Command) -> Result<Outcome, Error> {
    let finished = process::show(command.args(&context.arguments))?;
    Ok(Outcome::Passed { skips: finished.skips })
}

fn found(breaches: usize) -> Outcome {
    match breaches {
        0 => Outcome::Passed { skips: Vec::new() },
        1 => Outcome::Failed { reason: "1 breach, shown above".into() },
        count => Outcome::Failed { reason: format!("{count} breaches, shown above") },
    }
}

/// An error with what caused it.
pub fn explain(error: &Error) -> String {
    let cause = std::error::Error::source(error);
    cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

/// The root of a checkout and nothing asked for.
impl From<&Path> for Context {
    fn from(root: &Path) -> Self {
        Self { root: root.to_path_buf(), nextest: false, arguments: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_that_is_not_listed_fails() {
        let listed = BTreeMap::from([("known".to_owned(), true), ("must-run".to_owned(), false)]);
        let line = |id: &str| ["a: skip", "[", id, "]: why"].concat();
        let word = |outcome| judge(outcome, &listed, false).word();
        assert_eq!(word(Outcome::Skipped { reason: line("known") }), "skipped");
        assert_eq!(word(Outcome::Skipped { reason: line("unknown") }), "failed");
        assert_eq!(word(Outcome::Skipped { reason: "no id".into() }), "failed");
        let in_ci = |id| judge(Outcome::Skipped { reason: line(id) }, &listed, true).word();
        assert_eq!(
            (word(Outcome::Skipped { reason: line("must-run") }), in_ci("must-run")),
            ("skipped", "failed")
        );
        assert_eq!(in_ci("known"), "skipped");
        assert_eq!(word(Outcome::Passed { skips: vec![line("known"), line("unknown")] }), "failed");
    }

    #[test]
    fn the_demo_is_the_first_command_of_the_readme() {
        let first = include_str!("../../README.md").lines().find_map(|line| line.strip_prefix("$ cargo "));
        assert_eq!(first.and_then(|line| line.split('#').next()).map(str::trim_end), Some(FIRST_COMMAND));
    }

    #[test]
    fn ci_runs_each_step_once() {
        let mut planned = [QUICK, REST, LINTS].concat().concat().concat();
        planned.extend(["advisories", "optimised", "test", "test-long", "python-long", "bench-long"]);
        let mut names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        planned.sort_unstable();
        names.sort_unstable();
        assert_eq!(planned, names);
    }

    #[test]
    fn only_the_gates_share_the_first_build() {
        assert_eq!([QUICK, REST, LONG].map(|gate| shares_first_build(&steps_of(gate))), [true, true, false]);
        assert!(!shares_first_build(&steps_of(&[&[&["build", "test", "python"]]])));
    }

    #[test]
    fn long_names_only_steps_that_exist() {
        assert_eq!(steps_of(LONG).len(), LONG.concat().concat().len());
    }

    #[test]
    fn a_failure_in_any_lane_fails_the_gate() {
        let directory = tempfile::tempdir().expect("a directory");
        let good = Step { name: "good", about: "", run: |_| Ok(found(0)) };
        let bad = Step { name: "bad", about: "", run: |_| Ok(found(1)) };
        let run = |steps| run_stages(&directory.path().into(), &[&[&["good"], &["bad"]]], steps, true);
        let steps = [&good, &bad];
        assert!(run(&steps[..1]) && !run(&steps));
    }

    #[test]
    fn the_names_of_steps_are_unique() {
        let names: std::collections::BTreeSet<_> = STEPS.iter().map(|step| step.name).collect();
        assert_eq!(names.len(), STEPS.len());
    }
}
