//! Releases and builds can be told apart.

use std::{path::Path, process::Command};

use lineate_server::Release;

use crate::program::{Place, run_in};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn the_minor_version_is_the_level() {
    let level = Release::THIS.supported.to_string();
    assert_eq!(env!("CARGO_PKG_VERSION_MINOR"), level, "raise the version in Cargo.toml with the level");
}

#[test]
fn the_changelog_and_the_python_package_have_this_version() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (file, expected) in [
        ("CHANGELOG.md", format!("## {VERSION}")),
        ("python/lineate/__init__.py", format!("__version__ = \"{VERSION}\"")),
    ] {
        let text = std::fs::read_to_string(root.join(file)).expect(file);
        assert!(text.lines().any(|line| line == expected), "{file} lacks `{expected}`");
    }
}

#[test]
fn the_program_and_its_status_name_version_commit_and_parts() {
    let place = Place::new();
    let (parts, label) = if cfg!(feature = "sql") { ("with SQL", "sql") } else { ("without SQL", "no-sql") };
    let printed = run_in(place.path(), &["--version"], "").text();
    let rest = printed.strip_prefix(&format!("lineate {VERSION} (")).expect(&printed);
    let with = if cfg!(feature = "connectors") { "with" } else { "without" };
    let commit = rest.strip_suffix(&format!("{parts}) {with} connectors\n")).expect(&printed);
    // HEAD may have moved since the build.
    assert_eq!(is_commit(commit.trim_end_matches(", ")), is_commit("HEAD"), "{printed}");

    let build = commit.replace(", ", ".") + label;
    place.json("init");
    let status = place.json("cluster status");
    assert_eq!(status["version"], VERSION);
    assert_eq!(status["build"], build);
    let text = place.embedded(&["cluster", "status"]).text();
    assert!(text.contains(&format!("lineate {VERSION}+{build}")), "{text}");
}

fn is_commit(name: &str) -> bool {
    let mut git = Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR")).args(["--git-dir=../../.git", "cat-file", "commit", name]);
    git.output().is_ok_and(|output| output.status.success())
}
