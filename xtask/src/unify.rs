//! Checks that the tests and the build with SQL can reuse the dependencies of the first build. `crates/unify` says why.

use std::{collections::BTreeMap, path::Path};

use crate::{Error, process, programs};

/// A message for each package that would be compiled twice.
pub(crate) fn check(root: &Path) -> Result<Vec<String>, Error> {
    let tree = |packages: &[&str], edges: &str| {
        let tree = ["tree", "--locked", "--prefix", "none", "--format", "{p}|{f}|", "--edges", edges];
        process::output(process::cargo(root).args(tree).args(packages))
    };
    let first = tree(&["--package", "lineate", "--no-default-features"], "normal,no-proc-macro")?;
    Ok(differences(&first, &tree(programs::WORKSPACE, "normal,dev,no-proc-macro")?))
}

fn differences(first: &str, whole: &str) -> Vec<String> {
    let (whole, mut found) = (features(whole), Vec::new());
    for (package, has) in features(first).into_iter().filter(|(package, _)| !package.starts_with("lineate "))
    {
        let lacks: Vec<_> =
            whole.get(package).into_iter().flatten().filter(|name| !has.contains(name)).collect();
        if !lacks.is_empty() {
            found.push(format!("{package} is compiled twice; enable {lacks:?} in crates/unify/Cargo.toml"));
        }
    }
    found
}

fn features(tree: &str) -> BTreeMap<&str, Vec<&str>> {
    let lines = tree.lines().filter_map(|line| line.rsplit_once('|')?.0.rsplit_once('|'));
    lines.map(|(package, features)| (package, features.split(',').collect())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_only_the_whole_build_has_is_named() {
        let first = "lineate v1||\na v1|x|\nb v1|x|";
        let whole = "lineate v1|sql|\na v1|x| (*)\nb v1|x,y|\nc v1|z|";
        assert_eq!(
            differences(first, whole),
            ["b v1 is compiled twice; enable [\"y\"] in crates/unify/Cargo.toml"]
        );
    }
}
