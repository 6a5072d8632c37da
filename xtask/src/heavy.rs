//! Runs the examples for other tools, compares statistics and alerts with their packages, and replays real data. These tests need large
//! packages and some minutes, so the gate leaves them out. `cargo xtask heavy` runs them.

use std::{env, path::Path};

use crate::{Error, process, programs, python};

/// Where they are. The `pytest.ini` there names their files, which pytest does not find otherwise.
const TESTS: &str = "python/tests/heavy";

/// Runs them on the program that `LINEATE_BIN` names, or else builds it. `arguments` go to pytest.
///
/// # Errors
/// One fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), Error> {
    let mut pytest = process::in_directory(root, python::prepare_heavy(root)?);
    if env::var_os(programs::PROGRAM).is_none() {
        pytest.env(programs::PROGRAM, programs::build(root)?.join("lineate"));
    }
    process::show(pytest.args(["-m", "pytest", TESTS]).args(arguments)).map(drop)
}
