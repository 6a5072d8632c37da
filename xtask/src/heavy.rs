//! Runs Lineate with other tools, compares its values with their packages, and replays real data. These tests need large packages and
//! some minutes, so the gate leaves them out. `cargo xtask heavy` runs them.
//!
//! None of them is ever skipped: a test installs what it needs, or fails.

use std::{path::Path, process::Command};

use crate::{Error, process, programs, python, tiers::Tier};

/// Where they are. The `pytest.ini` there names their files, which pytest does not find otherwise.
const TESTS: &str = "python/tests/heavy";
/// The tests that start other tools, which they install themselves.
const WITH_TOOLS: &str = "python_files=with_*.py";
/// The tests that import the packages of [`python::prepare_heavy`]. They can be listed without them.
const COMPARISONS: &str = "python_files=compare_*.py replay_*.py";
/// The exit code of pytest if its arguments select no test.
const NO_TESTS: i32 = 5;

/// Runs them on the program that `LINEATE_BIN` names, or else builds it. `arguments` go to pytest.
///
/// # Errors
/// One fails, or none is selected.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), Error> {
    python::prepare(root)?;
    let program = programs::for_tests(root, Tier::Rest)?;
    let pytest = |mut python: Command, files: &str| {
        python.env(programs::PROGRAM, &program).args(["-m", "pytest", TESTS, "-o", files]).args(arguments);
        python
    };
    // The real run reports any other failure.
    let selects_none = |files: &str| {
        let listed = pytest(python::interpreter(root), files).arg("--collect-only").output();
        listed.is_ok_and(|listed| listed.status.code() == Some(NO_TESTS))
    };
    let run_with_tools = || process::show(&mut pytest(python::interpreter(root), WITH_TOOLS)).map(drop);
    if selects_none(COMPARISONS) {
        return run_with_tools();
    }
    let with_tools = if selects_none(WITH_TOOLS) { Ok(()) } else { run_with_tools() };
    let interpreter = process::in_directory(root, python::prepare_heavy(root)?);
    process::show(&mut pytest(interpreter, COMPARISONS)).and(with_tools)
}
