//! The programs of the workspace, built once for all steps and tests that run them.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
};

use crate::{Error, process, tiers::Tier};

/// Names `lineate` to the programs that run it.
pub const PROGRAM: &str = "LINEATE_BIN";

/// Selects all packages but the one that is only a build dependency, whose features would change those of the others.
pub(crate) const WORKSPACE: &[&str] = &["--workspace", "--exclude", "protobuf-build"];
/// Selecting this package beside another gives dependencies the features that they have in the whole workspace.
pub(crate) const UNIFY: &str = "lineate-unify";
/// Selects everything that has source.
pub(crate) const ALL_TARGETS: [&str; 3] = ["--bins", "--examples", "--tests"];
/// The profile of the README's first command. All steps use it, so that nothing is compiled twice.
pub(crate) const PROFILE: &str = "quick";

/// What an optimised program can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parts {
    /// Everything.
    All,
    /// Neither SQL nor the connectors, whose libraries take a third of a build.
    WithoutSql,
}

/// Builds all programs, and returns their directory.
///
/// # Errors
/// Something does not build.
pub fn build(root: &Path) -> Result<PathBuf, Error> {
    process::show(cargo(root, "build").arg("--bins")).map(|_| directory(root))
}

/// Builds only `lineate`, and returns its path.
pub(crate) fn build_lineate(root: &Path) -> Result<PathBuf, Error> {
    let arguments = ["build", "--locked", "--profile", PROFILE, "--package", "lineate"];
    process::show(process::cargo(root).args(arguments)).map(|_| directory(root).join("lineate"))
}

/// Builds `lineate` in the profile of the running program, and returns its directory.
///
/// # Errors
/// It does not build.
pub fn build_in_own_profile(root: &Path) -> Result<PathBuf, Error> {
    let own = env::current_exe().unwrap_or_default();
    // A program is in PROFILE, and a test program in PROFILE/build/PACKAGE/HASH/out.
    let mut directories = own.ancestors().skip(1);
    let directory = directories.next().filter(|own| !own.ends_with("out")).or_else(|| directories.nth(3));
    let is_in = |profile| directory.is_some_and(|directory| directory.ends_with(profile));
    if is_in("release") {
        build_optimised(root)
    } else if is_in("debug") {
        run(root, &["build", "--package", "lineate"]).map(|target| target.join("debug"))
    } else {
        build(root)
    }
}

/// A command of cargo for all packages, in [`PROFILE`].
pub(crate) fn cargo(root: &Path, command: &str) -> Command {
    let mut cargo = process::cargo(root);
    cargo.args([command, "--locked", "--profile", PROFILE]).args(WORKSPACE);
    cargo
}

/// Where [`build`] puts the programs.
pub(crate) fn directory(root: &Path) -> PathBuf {
    target(root).join(PROFILE)
}

/// Where the gate keeps the program without SQL while it runs, since the one with SQL takes its path.
pub(crate) fn first_build(root: &Path) -> PathBuf {
    directory(root).join("without-sql/lineate")
}

/// Builds `lineate` alone with optimisations, for benchmarks, and returns its directory.
///
/// # Errors
/// It does not build.
pub fn build_optimised(root: &Path) -> Result<PathBuf, Error> {
    run(root, &["build", "--release", "--package", "lineate"]).map(|target| target.join("release"))
}

/// Builds `lineate` with the optimisations and the compiled dependencies of `--release`, and returns its path. Our crates are compiled in
/// small units, of which an edit repeats only a few.
fn build_incremental_release(root: &Path, parts: Parts) -> Result<PathBuf, Error> {
    // Only the finished program goes here, so that it never takes the place of the release build, or of the other optimised one.
    let (name, features): (_, &[&str]) = match parts {
        Parts::All => ("optimised", &[]),
        Parts::WithoutSql => ("optimised-without-sql", &["--no-default-features"]),
    };
    let directory = target(root).join(name);
    let mut cargo = process::cargo(root);
    cargo.args(["build", "--locked", "--release", "--package", "lineate", "--target-dir"]).arg(&directory);
    cargo.args(features).args([
        "--config",
        "profile.release.incremental=true",
        "--config",
        "profile.release.codegen-units=256",
    ]);
    cargo
        .env("CARGO_BUILD_BUILD_DIR", target(root))
        .env("BUILD_KIND", "optimised")
        .env_remove("CARGO_INCREMENTAL");
    process::show(&mut cargo).map(|_| directory.join("release/lineate"))
}

/// Builds an optimised `lineate` that is soon rebuilt after an edit, and prints its path.
///
/// # Errors
/// It does not build.
pub fn build_for_profiling(root: &Path, parts: Parts) -> Result<(), Error> {
    build_incremental_release(root, parts).map(|program| println!("the program is {}", program.display()))
}

/// The program that [`PROGRAM`] names, unless that is the one of [`build`]. The README exports its path, and tests must not run it stale.
pub fn named(root: &Path) -> Option<PathBuf> {
    let named = root.join(env::var_os(PROGRAM)?);
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    (resolved(&named) != resolved(&directory(root).join("lineate"))).then_some(named)
}

/// The program that the tests of a tier run. Unless [`PROGRAM`] names one, it is built.
pub(crate) fn for_tests(root: &Path, tier: Tier) -> Result<PathBuf, Error> {
    match named(root) {
        Some(named) => {
            println!("{PROGRAM} names {}, which is tested as it is", named.display());
            Ok(named)
        }
        None if tier == Tier::Long => build_incremental_release(root, Parts::All),
        None => build_lineate(root),
    }
}

/// Checks the types of all targets of some crates, or of the whole workspace. `state` is short for `lineate-state`.
///
/// # Errors
/// Something does not compile.
pub fn check(root: &Path, crates: &[String]) -> Result<(), Error> {
    let mut cargo = process::cargo(root);
    cargo.args(["check", "--locked", "--profile", PROFILE, "--all-targets", "--keep-going"]);
    cargo.args(if crates.is_empty() { WORKSPACE } else { &["--package", UNIFY] });
    for name in crates {
        let prefix = if name.starts_with("lineate") || name == "xtask" { "" } else { "lineate-" };
        cargo.arg(format!("--package={prefix}{name}"));
    }
    process::show(&mut cargo).map(drop)
}

/// Runs `lineate-harness`, which keeps clusters in the background. `up` builds all programs first; the other commands use what
/// is there.
///
/// # Errors
/// Something does not build, or the program cannot be run.
pub fn run_cluster(root: &Path, arguments: &[String]) -> Result<ExitStatus, Error> {
    const TOOL: &str = "lineate-harness";
    let built = directory(root);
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
