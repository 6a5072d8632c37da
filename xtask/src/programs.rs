//! The programs of the workspace, built once for all steps and tests that run them.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
};

use crate::{Error, process};

/// Names `lineate` to the programs that run it.
pub const PROGRAM: &str = "LINEATE_BIN";

/// Builds all programs, with the tests, and returns their directory. For fewer packages cargo chooses fewer features of
/// what they depend on, and builds all of it again.
///
/// # Errors
/// Something does not build.
pub fn build(root: &Path) -> Result<PathBuf, Error> {
    run(root, &["test", "--workspace", "--no-run"]).map(|target| target.join("debug"))
}

/// Builds `lineate` alone with optimisations, for benchmarks, and returns its directory.
///
/// # Errors
/// It does not build.
pub fn build_optimised(root: &Path) -> Result<PathBuf, Error> {
    run(root, &["build", "--release", "--package", "lineate"]).map(|target| target.join("release"))
}

/// Runs `lineate-harness`, which keeps clusters in the background. `up` builds all programs first; the other commands use what
/// is there.
///
/// # Errors
/// Something does not build, or the program cannot be run.
pub fn run_cluster(root: &Path, arguments: &[String]) -> Result<ExitStatus, Error> {
    const TOOL: &str = "lineate-harness";
    let built = target(root).join("debug");
    let directory = match arguments.iter().any(|word| word == "up") || !built.join(TOOL).exists() {
        true => build(root)?,
        false => built,
    };
    let mut tool = Command::new(directory.join(TOOL));
    if env::var_os(PROGRAM).is_none() {
        tool.env(PROGRAM, directory.join("lineate"));
    }
    tool.args(arguments).status().map_err(|source| Error::Run { program: TOOL.to_owned(), source })
}

/// Runs cargo and returns the target directory.
fn run(root: &Path, arguments: &[&str]) -> Result<PathBuf, Error> {
    process::show(process::cargo(root).args(arguments).args(["--locked", "--quiet"]))?;
    Ok(target(root))
}

/// The target directory.
pub(crate) fn target(root: &Path) -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |path| root.join(path))
}
