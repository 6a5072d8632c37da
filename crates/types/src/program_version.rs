//! The version by which this process names itself to operators and to other nodes.
//!
//! The program adds its commit and its optional parts when it starts. If a library knew them, each commit would recompile all crates above
//! it. The version is only shown: levels decide what a node can do.

use std::sync::OnceLock;

const NUMBER: &str = env!("CARGO_PKG_VERSION");

static WITH_BUILD: OnceLock<String> = OnceLock::new();

/// Adds build metadata of Semantic Versioning, such as `86c990c0.sql`. Only the first call counts.
pub fn set_build(build: &str) {
    WITH_BUILD.get_or_init(|| format!("{NUMBER}+{build}"));
}

/// The version, such as `0.7.0+86c990c0.sql`. In other programs than `lineate`, it is only the number.
pub fn get() -> &'static str {
    WITH_BUILD.get().map_or(NUMBER, String::as_str)
}
