//! The gate: its steps in order, and the table at its end.
//!
//! A new step is a row of [`STEPS`]. Cheap steps come first, so that most failures are told within seconds. In the whole gate, the
//! steps that only compile run in the background.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc::channel,
    },
    thread,
    time::{Duration, Instant},
};

use crate::{
    Error, background, layers, lint, long, packages, process, programs, python, skips, tidy, tree::Tree,
};

/// What a step may use.
#[derive(Debug)]
pub struct Context {
    /// The root of the checkout.
    pub root: PathBuf,
    /// Whether `cargo nextest` runs the tests, doc tests beside it. It hides what passing tests print, and so the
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
    run: Work,
}

/// How a step runs.
#[derive(Clone, Copy)]
enum Work {
    /// In its turn.
    Here(fn(&Context) -> Result<Outcome, Error>),
    /// As one command, which can run in the background.
    Compile(fn(&Path) -> Command),
    /// The same. In the background it has a target directory of its own, because tests run cargo too, and would wait for its lock.
    Check(fn(&Path) -> Command),
}

/// The arguments of cargo in the first command of the README.
const FIRST_COMMAND: &str = "run --locked --profile quick --no-default-features -p lineate -- demo";

/// The steps, in order.
pub const STEPS: &[Step] = &[
    Step { name: "fmt", about: "rustfmt finds nothing to change", run: Work::Here(fmt) },
    Step { name: "tidy", about: "the rules of xtask/src/tidy hold", run: Work::Here(tidy_step) },
    Step {
        name: "layers",
        about: "crates import only what the table in xtask/src/layers.rs allows",
        run: Work::Here(layers_step),
    },
    Step {
        name: "deny",
        about: "licences, sources and advisories of dependencies (needs cargo-deny)",
        run: Work::Here(deny),
    },
    Step { name: "build", about: "the programs and all Rust tests compile", run: Work::Compile(build) },
    Step { name: "clippy", about: "clippy has no warning, tests included", run: Work::Check(clippy) },
    Step { name: "doc", about: "the documentation builds without a warning", run: Work::Check(doc) },
    Step { name: "demo", about: "the first command of the README works", run: Work::Compile(demo) },
    Step {
        name: "packages",
        about: "installs the system packages that tests need, where it may",
        run: Work::Here(packages_step),
    },
    Step {
        name: "lint",
        about: "ruff, mypy and Biome find nothing in new Python and JavaScript",
        run: Work::Here(lint_step),
    },
    Step {
        name: "site",
        about: "the manual builds into target/site without a warning (needs python3)",
        run: Work::Here(site),
    },
    Step { name: "test", about: "the Rust tests, except the long ones", run: Work::Here(test) },
    Step {
        name: "python",
        about: "the Python tests, except the long ones, in .venv (needs python3)",
        run: Work::Here(python_step),
    },
    Step { name: "bench", about: "every benchmark works, tried once and tiny", run: Work::Here(bench) },
];

/// The step of this name.
pub fn step(name: &str) -> Option<&'static Step> {
    STEPS.iter().find(|step| step.name == name)
}

/// Runs steps in order, stopping at the first failure unless told to go on; true if none failed.
pub fn run(context: &Context, steps: &[&Step], keep_going: bool) -> bool {
    let start = Instant::now();
    let listed = Tree::read(&context.root).map(|tree| skips::listed(&tree)).unwrap_or_default();
    let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    let mut ended = Vec::new();
    // Returns whether the gate goes on.
    let mut finish = |name: &'static str, result: Result<Outcome, Error>, took: Duration| {
        let outcome = result.unwrap_or_else(|error| Outcome::Failed { reason: explain(&error) });
        let outcome = judge(outcome, &listed, is_ci);
        println!("--- {name}: {} in {}", outcome.word(), seconds(took));
        let has_failed = matches!(outcome, Outcome::Failed { .. });
        ended.push((name, outcome, took));
        keep_going || !has_failed
    };
    let of_background = |step: background::Ended| {
        println!("\n=== {}, in the background\n{}", step.name, step.output.trim_end());
        (step.name, step.result.map(|()| found(0)), step.took)
    };
    let is_whole = steps.len() == STEPS.len();
    let (stop, (sender, receiver)) = (&AtomicBool::new(false), channel());
    thread::scope(|scope| {
        let mut sender = Some(sender);
        let mut goes_on = true;
        for step in steps {
            if is_whole && !matches!(step.run, Work::Here(_)) {
                if let Some(sender) = sender.take() {
                    let commands =
                        steps.iter().filter_map(|step| step.in_background(&context.root)).collect();
                    scope.spawn(move || background::run(commands, stop, &sender));
                }
                continue;
            }
            println!("\n=== {}: {}", step.name, step.about);
            let started = Instant::now();
            goes_on = finish(step.name, step.run_here(context), started.elapsed())
                && receiver
                    .try_iter()
                    .map(of_background)
                    .all(|(name, result, took)| finish(name, result, took));
            if !goes_on {
                break;
            }
        }
        drop(sender);
        if goes_on {
            receiver.iter().map(of_background).all(|(name, result, took)| finish(name, result, took));
        }
        stop.store(true, Ordering::Relaxed);
    });
    summarize(steps, &ended, start.elapsed())
}

impl Step {
    fn run_here(&self, context: &Context) -> Result<Outcome, Error> {
        match self.run {
            Work::Here(run) => run(context),
            Work::Compile(command) | Work::Check(command) => {
                let finished = process::show(command(&context.root).args(&context.arguments))?;
                Ok(Outcome::Passed { skips: finished.skips })
            }
        }
    }

    fn in_background(&self, root: &Path) -> Option<(&'static str, Command)> {
        match self.run {
            Work::Here(_) => None,
            Work::Compile(command) => Some((self.name, command(root))),
            Work::Check(command) => {
                let mut command = command(root);
                command.env("CARGO_TARGET_DIR", programs::target(root).join("checks"));
                Some((self.name, command))
            }
        }
    }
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
    println!("\n{:<8} {:<8} {:>8}", "step", "result", "seconds");
    for (name, outcome, took) in ended {
        println!("{name:<8} {:<8} {:>8.1}", outcome.word(), took.as_secs_f64());
    }
    for step in steps.iter().filter(|step| ended.iter().all(|(name, ..)| *name != step.name)) {
        println!("{:<8} {:<8}", step.name, "not run");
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

fn deny(context: &Context) -> Result<Outcome, Error> {
    if !process::works(&context.root, "cargo-deny", &["--version"]) {
        let reason = "skip[no-cargo-deny]: cargo-deny is not installed".to_owned();
        return Ok(Outcome::Skipped { reason });
    }
    cargo(context, &["deny", "--locked", "check"])
}

fn build(root: &Path) -> Command {
    cargo_with(root, "test --locked --workspace --no-run")
}

fn clippy(root: &Path) -> Command {
    cargo_with(root, "clippy --locked --workspace --all-targets -- -D warnings")
}

fn doc(root: &Path) -> Command {
    let mut command = cargo_with(root, "doc --locked --workspace --no-deps");
    command.env("RUSTDOCFLAGS", "-D warnings");
    command
}

/// Only this step compiles the program without its default features.
fn demo(root: &Path) -> Command {
    let mut command = cargo_with(root, FIRST_COMMAND);
    // The demo keeps its store.
    command.env("TMPDIR", programs::target(root));
    command
}

fn cargo_with(root: &Path, arguments: &str) -> Command {
    let mut command = process::cargo(root);
    command.args(arguments.split(' '));
    command
}

fn packages_step(context: &Context) -> Result<Outcome, Error> {
    packages::install(&context.root);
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
    // Arguments may name packages, which cargo overlooks beside `--workspace`.
    let all: &[&str] = if context.arguments.is_empty() { &["--workspace"] } else { &[] };
    let run = |words: &[&str]| {
        let mut command = process::cargo(&context.root);
        command.args(words).arg("--locked").args(all).args(&context.arguments);
        if context.arguments.is_empty() {
            command.args(long::rust_without());
        }
        process::show(&mut command)
    };
    if !context.nextest {
        return run(&["test"]).map(|finished| Outcome::Passed { skips: finished.skips });
    }
    let mut finished = run(&["nextest", "run", "--no-fail-fast"])?;
    finished.skips.extend(run(&["test", "--doc"])?.skips);
    Ok(Outcome::Passed { skips: finished.skips })
}

fn site(context: &Context) -> Result<Outcome, Error> {
    if !python::exists(&context.root) {
        let reason = "skip[no-python3]: no python3 of 3.11 or later with the venv module".to_owned();
        return Ok(Outcome::Skipped { reason });
    }
    process::show(process::in_directory(&context.root, "python3").arg("python/docs/build_site.py"))?;
    Ok(Outcome::Passed { skips: Vec::new() })
}

fn python_step(context: &Context) -> Result<Outcome, Error> {
    if !python::exists(&context.root) {
        let reason = "skip[no-python3]: no python3 of 3.11 or later with the venv module".to_owned();
        return Ok(Outcome::Skipped { reason });
    }
    python::prepare(&context.root)?;
    let without_long = long::python_without();
    let arguments = if context.arguments.is_empty() { &without_long[..] } else { &context.arguments };
    let finished = python::test(&context.root, arguments)?;
    Ok(Outcome::Passed { skips: finished.skips })
}

fn bench(context: &Context) -> Result<Outcome, Error> {
    let programs = programs::build(&context.root)?;
    let mut smoke = process::in_directory(&context.root, programs.join("lineate-bench"));
    smoke.arg("smoke").arg("--lineate").arg(programs.join("lineate")).args(&context.arguments);
    let finished = process::show(&mut smoke)?;
    Ok(Outcome::Passed { skips: finished.skips })
}

fn cargo(context: &Context, arguments: &[&str]) -> Result<Outcome, Error> {
    let finished = process::show(process::cargo(&context.root).args(arguments).args(&context.arguments))?;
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
    fn the_names_of_steps_are_unique() {
        let names: std::collections::BTreeSet<_> = STEPS.iter().map(|step| step.name).collect();
        assert_eq!(names.len(), STEPS.len());
    }
}
