//! The checks of Python, JavaScript and TypeScript: ruff, mypy and Biome. They cover every file that [`UNCHECKED`] does not list.
//!
//! The Python package is the exception: mypy checks all of it. Tests are linted, but need no types.
//!
//! The compilers of Go, Java and TypeScript need generated clients. So the tests of those examples run them, with their checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{Error, process, python, tree::Tree};

/// The files that are older than these checks, one on each line.
pub const UNCHECKED: &str = "xtask/unchecked.txt";
const PACKAGE: &str = "python/lineate/";
/// The oldest and the newest Python that the package supports.
const PACKAGE_PYTHONS: [&str; 2] = ["3.12", "3.15"];
const BIOME: &str = "@biomejs/biome@2.6.13";

/// The files that each check gets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// For [`ruff`].
    pub python: Vec<String>,
    /// For [`mypy`]: neither tests nor the package.
    pub python_source: Vec<String>,
    /// For [`biome`].
    pub javascript: Vec<String>,
    /// Lines of [`UNCHECKED`] that name no file. A new file of such a name would escape the checks.
    pub stale: Vec<String>,
}

impl Files {
    /// Sorts the files of a checkout.
    pub fn of(tree: &Tree) -> Self {
        let lines = tree.text(UNCHECKED).unwrap_or_default().lines();
        let mut unchecked: BTreeSet<&str> = lines.filter(|line| !line.starts_with('#')).collect();
        let mut files = Self::default();
        for path in tree.paths.iter().filter(|path| !unchecked.remove(path.as_str())) {
            match path.rsplit_once('.').map(|(_, ending)| ending) {
                Some("py" | "pyi") => {
                    files.python.push(path.clone());
                    if !path.starts_with(PACKAGE) && !path.split('/').any(|part| part == "tests") {
                        files.python_source.push(path.clone());
                    }
                }
                Some("ipynb") => files.python.push(path.clone()),
                Some("js" | "mjs" | "cjs" | "ts") => files.javascript.push(path.clone()),
                _ => {}
            }
        }
        files.stale = unchecked.into_iter().map(str::to_owned).collect();
        files
    }
}

/// Lints Python files with the rules of `ruff.toml`.
///
/// # Errors
/// ruff finds something, or cannot run.
pub fn ruff(root: &Path, files: &[String]) -> Result<(), Error> {
    if !files.is_empty() {
        let check = ["-m", "ruff", "check", "--no-cache", "--config", "ruff.toml"];
        process::show(python::interpreter(root).args(check).args(files))?;
    }
    Ok(())
}

/// Checks the types of Python files strictly. Each folder is checked alone, because scripts in different folders can have the same name.
///
/// # Errors
/// mypy finds something, or cannot run.
pub fn mypy(root: &Path, files: &[String]) -> Result<(), Error> {
    let mut folders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in files {
        folders.entry(Path::new(file).parent()).or_default().push(file);
    }
    for folder in folders.values() {
        let check = ["-m", "mypy", "--config-file", "python/pyproject.toml", "--follow-imports", "silent"];
        process::show(python::interpreter(root).env("MYPYPATH", "python").args(check).args(folder))?;
    }
    Ok(())
}

/// Checks the types of the Python package.
///
/// # Errors
/// mypy finds something, or cannot run.
pub fn mypy_package(root: &Path) -> Result<(), Error> {
    for version in PACKAGE_PYTHONS {
        let check = ["-m", "mypy", "--python-version", version];
        process::show(python::interpreter(root).current_dir(root.join("python")).args(check))?;
    }
    Ok(())
}

/// Whether npm is there to fetch and run Biome.
pub fn has_npm(root: &Path) -> bool {
    process::works(root, "npm", &["--version"])
}

/// Lints JavaScript files with the rules that Biome recommends.
///
/// # Errors
/// Biome finds something, or cannot be fetched.
pub fn biome(root: &Path, files: &[String]) -> Result<(), Error> {
    if !files.is_empty() {
        let lint = ["exec", "--yes", "--package", BIOME, "--", "biome", "lint", "--error-on-warnings"];
        process::show(process::in_directory(root, "npm").args(lint).args(files))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_are_not_listed_are_checked() {
        let paths = [
            "old.py",
            "old.js",
            "new.py",
            "new.js",
            "new.ts",
            "python/lineate/new.py",
            "python/tests/test_new.py",
        ];
        let mut texts = paths.map(|path| (path, "")).to_vec();
        texts.push((UNCHECKED, "# A comment.\nold.py\nold.js\ngone.py\n"));
        let Files { mut python, python_source, mut javascript, stale } = Files::of(&Tree::of(&texts));
        python.sort();
        javascript.sort();
        assert_eq!(python, ["new.py", "python/lineate/new.py", "python/tests/test_new.py"]);
        assert_eq!(python_source, ["new.py"]);
        assert_eq!(javascript, ["new.js", "new.ts"]);
        assert_eq!(stale, ["gone.py"]);
    }
}
