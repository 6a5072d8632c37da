//! Checks that all commands can share their compiled dependencies. `crates/unify` says why.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{Error, process, programs};

/// The packages that `cargo run` starts. It can select only one, so they depend on [`programs::UNIFY`] themselves.
const STARTED_ALONE: [&str; 4] = ["lineate", "lineate-bench", "lineate-jepsen", "lineate-sim"];

/// The features of each package, by the table of a manifest that sets them. Cargo resolves those of macros and build scripts separately.
type PackageFeatures = BTreeMap<(String, &'static str), BTreeSet<String>>;

/// A message for each package that would be compiled twice.
pub(crate) fn check(root: &Path) -> Result<Vec<String>, Error> {
    let tree = |selection: &[&str], edges: &str| {
        let tree =
            ["tree", "--locked", "--color=never", "--charset=ascii", "--format=;{p};{f};", "--edges", edges];
        process::output(process::cargo(root).args(tree).args(selection))
    };
    let whole_tree = tree(programs::WORKSPACE, "normal,build,dev")?;
    let whole = features(&whole_tree);

    // The members are the roots of the tree. Their tests can only add features that the workspace has, but they also add packages.
    let members = whole_tree.lines().filter_map(|line| line.strip_prefix(';')?.split(' ').next());
    let mut commands = vec![(vec!["-p", "lineate", "--no-default-features"], "normal,build")];
    commands.extend(STARTED_ALONE.map(|package| (vec!["-p", package], "normal,build")));
    commands.extend(members.map(|member| (vec!["-p", member, "-p", programs::UNIFY], "normal,build,dev")));

    // Many commands lack the same feature, so only the first one is named.
    let mut found = BTreeMap::new();
    for (selection, edges) in commands {
        for difference in differences(&features(&tree(&selection, edges)?), &whole) {
            found.entry(difference).or_insert_with(|| selection.join(" "));
        }
    }
    Ok(found.into_iter().map(|(difference, selection)| format!("with `{selection}`, {difference}")).collect())
}

fn differences(selected: &PackageFeatures, whole: &PackageFeatures) -> Vec<String> {
    let mut found = Vec::new();
    for (key @ (package, table), enabled) in selected {
        let lacks: Vec<_> = whole.get(key).into_iter().flat_map(|all| all.difference(enabled)).collect();
        // The program itself is meant to be built with and without SQL.
        if !lacks.is_empty() && !package.starts_with("lineate ") {
            found.push(format!(
                "{package} is compiled again; enable {lacks:?} in {table} of crates/unify/Cargo.toml"
            ));
        }
    }
    found
}

/// Reads the output of `cargo tree`.
fn features(tree: &str) -> PackageFeatures {
    const BUILD_TABLE: &str = "[build-dependencies]";
    let mut found = PackageFeatures::new();
    // The indentation of the macro or heading below which everything runs at build time.
    let mut build_time_below = None;
    for line in tree.lines() {
        let Some(indentation) = line.find([';', '[']) else { continue };
        if build_time_below.is_some_and(|start| indentation <= start) {
            build_time_below = None;
        }
        if line.ends_with(BUILD_TABLE) || line.contains("(proc-macro)") {
            build_time_below.get_or_insert(indentation);
        }
        if let [_, package, enabled, _] = line.split(';').collect::<Vec<_>>()[..] {
            let table = if build_time_below.is_some() { BUILD_TABLE } else { "[dependencies]" };
            found.insert(
                (package.to_owned(), table),
                enabled.split_terminator(',').map(str::to_owned).collect(),
            );
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = "\
;lineate v1;sql;
|-- ;derive v1 (proc-macro);;
|   `-- ;a v1;in_macro;
|-- ;a v1;in_program;
|   [build-dependencies]
|   `-- ;b v1;in_script;
`-- ;b v1;x,y; (*)";

    #[test]
    fn a_missing_feature_is_named_with_its_table() {
        let without = |text| differences(&features(&WHOLE.replace(text, "")), &features(WHOLE)).concat();
        assert_eq!(without("sql"), "");
        for (removed, package, table) in [
            ("in_macro", "a", "build-dependencies"),
            ("in_program", "a", "dependencies"),
            ("in_script", "b", "build-dependencies"),
            (",y", "b", "dependencies"),
        ] {
            let feature = removed.trim_start_matches(',');
            let advice = format!("enable [{feature:?}] in [{table}] of crates/unify/Cargo.toml");
            assert_eq!(without(removed), format!("{package} v1 is compiled again; {advice}"));
        }
    }
}
