//! `cargo xtask`: reads the command line and runs the steps it names. `cargo xtask --help` teaches.

#![expect(clippy::print_stdout, reason = "a task runner speaks on stdout")]

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use xtask::{
    explore, fuzz,
    gate::{self, Context, STEPS, Stage, Step},
    heavy, picture, process, programs, python, screenshot, tidy, tree, wheel,
};

/// What `quick` says at its end.
const LEFT_OUT: &str = "\
This left out:
  SQL, connectors, Python, benchmarks, and most tests of commands and clusters            cargo xtask rest --install
  clippy and rustdoc                                                                      cargo xtask clippy doc
  the slowest tests of clusters, SQL, the console and other tools                         cargo xtask long --install
  Spark and other large tools                                                             cargo xtask heavy -k 'not chronon'";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let request = Request::parse(&words);
    if !matches!(&request, Ok(Request::Run { steps, .. }) if gate::shares_first_build(steps)) {
        process::compile_incrementally();
    }
    match words.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        Some(("demo-picture", rest)) => return draw(picture::make, rest),
        Some(("console-picture", rest)) => return draw(screenshot::make, rest),
        Some(("check", crates)) if crates.iter().all(|name| !name.starts_with('-')) => {
            return exit_code(programs::check(&tree::root(), crates));
        }
        Some(("cluster", rest)) => return run_cluster(rest),
        Some(("docs", [])) => return exit_code(python::update_docs(&tree::root())),
        Some(("explore", rest)) => return run_explore(rest),
        Some(("fuzz", rest)) => return run_fuzz(rest),
        Some(("heavy", rest)) => return exit_code(heavy::run(&tree::root(), rest)),
        Some(("optimised", [option])) if option == "--without-sql" => {
            return exit_code(programs::build_for_profiling(&tree::root(), programs::Parts::WithoutSql));
        }
        Some(("wheel", rest)) => return pack(rest),
        _ => {}
    }
    match request {
        Ok(Request::Help) => {
            println!("{}", help());
            ExitCode::SUCCESS
        }
        Ok(Request::Run { context, stages, steps, keep_going }) => {
            let passed = match stages.is_empty() {
                true => gate::run(&context, &steps, keep_going),
                false => gate::run_stages(&context, &stages, &steps, keep_going),
            };
            if stages == gate::QUICK {
                println!("\n{LEFT_OUT}");
            }
            ExitCode::from(u8::from(!passed))
        }
        Err(why) => {
            eprintln!("{why}\n`cargo xtask --help` lists the commands");
            ExitCode::from(2)
        }
    }
}

/// Makes a picture for the docs.
fn draw(make: fn(&Path, Option<&str>) -> Result<PathBuf, String>, arguments: &[String]) -> ExitCode {
    match make(&tree::root(), arguments.first().map(String::as_str)) {
        Ok(path) => {
            println!("{}", path.display());
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Runs or breaks a cluster in the background. `lineate-harness` does the work.
fn run_cluster(arguments: &[String]) -> ExitCode {
    match programs::run_cluster(&tree::root(), arguments) {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the property tests with new seeds.
fn run_explore(arguments: &[String]) -> ExitCode {
    let rounds = match arguments {
        [] => Some(1),
        [rounds] => rounds.parse().ok(),
        _ => None,
    };
    let Some(rounds) = rounds else {
        eprintln!("write `cargo xtask explore [ROUNDS]`");
        return ExitCode::from(2);
    };
    exit_code(explore::run(&tree::root(), rounds))
}

/// Prints an error.
fn exit_code(result: Result<(), xtask::Error>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}", gate::explain(&error));
            ExitCode::FAILURE
        }
    }
}

/// Fuzzes parsers.
fn run_fuzz(arguments: &[String]) -> ExitCode {
    let root = tree::root();
    let done = match tree::Tree::read(&root).map(|tree| fuzz::Request::parse(&tree, arguments)) {
        Ok(Ok(request)) => request.run(&root),
        Ok(Err(usage)) => {
            eprintln!("{usage}");
            return ExitCode::from(2);
        }
        Err(error) => Err(error),
    };
    exit_code(done)
}

/// Builds the wheel.
fn pack(arguments: &[String]) -> ExitCode {
    let built = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--out", directory] => wheel::build(&tree::root(), Path::new(directory)),
        ["--quick", "--out", directory] | ["--out", directory, "--quick"] => {
            wheel::build_quick(&tree::root(), Path::new(directory))
        }
        _ => {
            eprintln!("write `cargo xtask wheel [--quick] --out DIR`");
            return ExitCode::from(2);
        }
    };
    exit_code(built)
}

/// What the command line asks for.
enum Request {
    Help,
    Run { context: Context, stages: Vec<Stage<'static>>, steps: Vec<&'static Step>, keep_going: bool },
}

impl Request {
    fn parse(words: &[String]) -> Result<Self, String> {
        let (own, passed_on) = match words.iter().position(|word| word == "--") {
            Some(at) => (words.get(..at).unwrap_or_default(), words.get(at + 1..).unwrap_or_default()),
            None => (words, &[][..]),
        };
        let mut context = Context { root: tree::root(), nextest: false, arguments: passed_on.to_vec() };
        let mut steps: Vec<&'static Step> = Vec::new();
        let mut keep_going = false;
        let mut install = false;
        let mut stages = Vec::new();
        for word in own {
            match word.as_str() {
                "help" | "-h" | "--help" => return Ok(Self::Help),
                "check" if own.iter().any(|word| word == "--help") => return Ok(Self::Help),
                "check" => {
                    return Err("write `cargo xtask check [CRATE...]`, without options or steps".into());
                }
                "ci" => stages.extend([gate::QUICK, gate::REST, gate::LINTS].concat()),
                "quick" => stages.extend(gate::QUICK),
                "rest" => stages.extend(gate::REST),
                "long" => {
                    stages.extend(gate::LONG);
                    keep_going = true;
                }
                "--without-sql" => {
                    return Err("write `cargo xtask optimised --without-sql`, and nothing else".into());
                }
                "--install" => install = true,
                "--keep-going" => keep_going = true,
                "--nextest" => context.nextest = true,
                name => {
                    let known =
                        gate::step(name).ok_or_else(|| format!("`{name}` is not a command or option"))?;
                    steps.push(known);
                }
            }
        }
        match (!stages.is_empty(), steps.is_empty()) {
            (true, false) => {
                return Err("`ci`, `quick`, `rest` and `long` choose their steps; name no other".into());
            }
            (true, true) => {
                steps = gate::steps_of(&stages);
                steps.retain(|step| install || !gate::INSTALL.contains(&step.name));
                if programs::named(&context.root).is_some() {
                    steps.retain(|step| step.name != "optimised");
                }
            }
            (false, true) => return Ok(Self::Help),
            (false, false) => {}
        }
        if !context.arguments.is_empty() && steps.len() != 1 {
            return Err("what stands after `--` goes to one step; name exactly one".into());
        }
        Ok(Self::Run { context, stages, steps, keep_going })
    }
}

fn help() -> String {
    let steps: String = STEPS.iter().map(|step| format!("  {:<11} {}\n", step.name, step.about)).collect();
    let rules: String =
        tidy::RULES.iter().map(|rule| format!("  {:<11} {}\n", rule.name, rule.asks)).collect();
    format!(
        "\
The tasks of this repository.

  cargo xtask check [CRATE...]                  whether these crates compile, such as `state`; without one, the whole workspace
  cargo xtask optimised                         a whole optimised program for profiles and comparisons, in target/optimised/release
  cargo xtask optimised --without-sql           the same without SQL and connectors, which is built sooner, in target/optimised-without-sql/release
  cargo xtask quick                             the tests that need only Rust and a C compiler; it installs nothing
  cargo xtask rest [--install]                  the other tests of CI: SQL, the command line, real clusters, Python
  cargo xtask ci [--install]                    the whole gate: both of these, then clippy and rustdoc
  cargo xtask STEP...  [-- ARGUMENTS]           some steps; ARGUMENTS go to the program of a single step
  cargo xtask long [--install]                  the tests too long for the gate, on the optimised program or LINEATE_BIN; it goes on after a failure
  cargo xtask heavy [-k WORD]                   run the examples for other tools; compare figures with theirs; replay real data
  cargo xtask cluster up --nodes 3 --dir DIR    a cluster in the background, to break; see `cluster --help`
  cargo xtask explore [ROUNDS]                  the property tests with new seeds; the gate has a fixed one
  cargo xtask fuzz [TARGET] [--minutes N]       fuzz each parser for N minutes of processor time
  cargo xtask docs                              generate the schemas, docs/reference and the output of examples
  cargo xtask demo-picture [LINEATE]            draw docs/demo.svg from what the demo prints
  cargo xtask console-picture [LINEATE]         take docs/console.png of the demo's model, with Chromium
  cargo xtask wheel [--quick] --out DIR         pack the program and the Python package for `pip install`

Steps; the gate starts no more after one has failed:
{steps}
Rules of `tidy`:
{rules}
Options:
  --keep-going  run the steps after a failed one too
  --install     install the system packages that the build and the tests need (as root on Debian)
  --quick       pack the first build, without SQL and optimisation
  --nextest     run the step `test` with cargo-nextest; skips of tests are then not listed

Examples:
  cargo xtask fmt tidy layers                   what to run before a commit
  cargo xtask test -- -p lineate-segment        the tests of one crate
  cargo xtask python -- -k oracle               some Python tests
  cargo xtask python -- python/tests/FILE.py    the tests of one file, which start sooner

Our crates are compiled incrementally, except in CI and in `quick`, `rest` and `ci`, which share the README's first
build. After `. .ci/env`, all commands share their compiled dependencies with .ci/run.

A step that cannot run here is skipped, named in the table at the end with its reason; docs/testing.md lists
every skip there is, and one that is not listed fails. Exit code: 0 passed, 1 failed, 2 wrong usage."
    )
}
