//! Tells the program how it is compiled, and from which commit.
//!
//! Only this crate knows the commit, so a new one recompiles no other. Cargo runs the script again in every build if it watches a missing
//! file, so it only watches files that exist.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

/// The root of the repository, seen from this crate, in which Cargo runs the script.
const ROOT: &str = "../..";
const COMMIT_DIGITS: usize = 8;

fn main() {
    let level = env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo::rustc-env=PROGRAM_OPT_LEVEL={level}");
    println!("cargo::rustc-env=PROGRAM_BUILD_KIND={}", build_kind(&level));
    println!("cargo::rerun-if-changed=build.rs");
    // Unoptimised, the program has a million addresses that the loader would adjust at each start, and tests start it thousands of times.
    if level == "0" && env::var("TARGET").is_ok_and(|target| target == "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }

    let (parts, label) = match env::var_os("CARGO_FEATURE_SQL") {
        Some(_) => ("with SQL", "sql"),
        None => ("without SQL", "no-sql"),
    };
    let (description, metadata) = match commit() {
        Some(commit) => (format!("{commit}, {parts}"), format!("{commit}.{label}")),
        None => (parts.to_owned(), label.to_owned()),
    };
    println!("cargo::rustc-env=PROGRAM_BUILD_DESCRIPTION={description}");
    println!("cargo::rustc-env=PROGRAM_BUILD_METADATA={metadata}");
    let with = if env::var_os("CARGO_FEATURE_CONNECTORS").is_some() { "with" } else { "without" };
    println!("cargo::rustc-env=PROGRAM_CONNECTORS={with} connectors");
}

/// Tells a plain release build from those whose speed differs. Cargo does not show a script what `--config` sets for other packages.
fn build_kind(opt_level: &str) -> &'static str {
    if opt_level == "0" {
        return "unoptimised";
    }
    // `PROFILE` also says "release" for a profile that inherits from it. This path ends in PROFILE/build/PACKAGE/HASH/out.
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let is_release = output.ancestors().nth(4).is_some_and(|profile| profile.ends_with("release"));
    if !is_release || opt_level != "3" || is_profile_overridden() {
        return "custom";
    }
    // `cargo xtask optimised` sets it.
    println!("cargo::rerun-if-env-changed=BUILD_KIND");
    if env::var("BUILD_KIND").is_ok_and(|kind| kind == "optimised") { "optimised" } else { "release" }
}

/// Whether the environment changes how the release profile generates code.
fn is_profile_overridden() -> bool {
    for setting in ["CODEGEN_UNITS", "LTO", "INCREMENTAL", "PANIC", "DEBUG_ASSERTIONS", "OVERFLOW_CHECKS"] {
        println!("cargo::rerun-if-env-changed=CARGO_PROFILE_RELEASE_{setting}");
    }
    env::vars_os().any(|(name, value)| match name.to_string_lossy().as_ref() {
        "CARGO_INCREMENTAL" => value == "1",
        "CARGO_BUILD_INCREMENTAL" => value == "true",
        "CARGO_ENCODED_RUSTFLAGS" => {
            ["opt-level", "codegen-units"].iter().any(|flag| value.to_string_lossy().contains(flag))
        }
        other => other.starts_with("CARGO_PROFILE_RELEASE_"),
    })
}

/// Returns the commit that is checked out, and watches the files that change with it.
fn commit() -> Option<String> {
    // The build of an image has no checkout.
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    if let Some(named) = env::var("BUILD_COMMIT").ok().filter(|named| is_commit(named)) {
        return named.get(..COMMIT_DIGITS).map(str::to_owned);
    }
    let commit = git(&["rev-parse", "--verify", "HEAD"])?;
    // A packed branch has no file until its next commit, which also changes its log and its directory.
    let branch = git(&["symbolic-ref", "HEAD"]).and_then(|branch| {
        git_file(&branch).or_else(|| git_file(&format!("logs/{branch}"))).or_else(|| git_file("refs/heads"))
    });
    for file in [git_file("HEAD"), git_file("reftable"), branch].into_iter().flatten() {
        println!("cargo::rerun-if-changed={}", file.display());
    }
    commit.get(..COMMIT_DIGITS).map(str::to_owned)
}

fn is_commit(text: &str) -> bool {
    text.len() >= COMMIT_DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// The path of a file of Git, if it exists. A worktree shares some of them with its repository.
fn git_file(name: &str) -> Option<PathBuf> {
    let path = Path::new(ROOT).join(git(&["rev-parse", "--git-path", name])?);
    path.exists().then_some(path)
}

fn git(arguments: &[&str]) -> Option<String> {
    // Without `--git-dir`, a copy of the sources inside another repository would get the commit of that one.
    let output = Command::new("git").current_dir(ROOT).arg("--git-dir=.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
