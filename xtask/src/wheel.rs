//! The wheel for `pip install`: the program, built with optimisations, the licences of its parts, and the Python package.

use std::path::Path;

use crate::{Error, process, python};

/// Lets the linker merge functions with the same code, such as the copies that crates make of a generic one. Only LLD can, which Rust uses by
/// default for this one target.
const MERGE_FUNCTIONS: [&str; 2] = ["--", "-Clink-arg=-Wl,--icf=all"];

/// Builds the wheel and writes it into a directory, which is relative to the root.
///
/// # Errors
/// The tools for Python cannot be installed, or the program does not build.
pub fn build(root: &Path, directory: &Path) -> Result<(), Error> {
    // Other machines have another OpenSSL, or none.
    let mut arguments = vec!["--release", "--features", "vendored-openssl", "--compression-level", "9"];
    if cfg!(all(target_arch = "x86_64", target_os = "linux", target_env = "gnu")) {
        arguments.extend(MERGE_FUNCTIONS);
    }
    pack(root, directory, &arguments)
}

/// Like [`build`], with the program of the README's first command, which has no optional parts and few optimisations.
///
/// # Errors
/// The tools for Python cannot be installed, or the program does not build.
pub fn build_quick(root: &Path, directory: &Path) -> Result<(), Error> {
    pack(root, directory, &["--profile", "quick", "--no-default-features"])
}

fn pack(root: &Path, directory: &Path, arguments: &[&str]) -> Result<(), Error> {
    python::prepare(root)?;
    let mut notices = python::interpreter(root);
    notices.current_dir(root.join("python")).args(["third_party.py", "LICENSE-THIRD-PARTY.txt"]);
    process::show(&mut notices)?;
    let mut maturin = python::interpreter(root);
    maturin.current_dir(root.join("python"));
    // The package builds itself through maturin, which would warn that pip does not call it directly.
    maturin.env("MATURIN_NO_MISSING_BUILD_BACKEND_WARNING", "1");
    maturin.args(["-m", "maturin", "build", "--out"]).arg(root.join(directory)).args(arguments);
    process::show(&mut maturin).map(|_| ())
}
