//! Runs the property tests with new seeds. Everywhere else they have the seed of `.cargo/config.toml`, so that the gate is repeatable.

use std::{
    hash::{BuildHasher, RandomState},
    path::Path,
};

use crate::{Error, process, programs, python, tree::Tree};

/// The variables from which the tests in Rust and in Python take their seed.
const RUST_SEED: &str = "PROPTEST_RNG_SEED";
const PYTHON_SEED: &str = "LINEATE_SEED";

/// Runs the tests in files that use proptest, and the Python tests that read a seed, once for each of `rounds` new seeds.
///
/// # Errors
/// A test fails. The command that repeats it is printed.
pub fn run(root: &Path, rounds: u32) -> Result<(), Error> {
    let tree = Tree::read(root)?;
    let seeded =
        tree.ending(".py").filter(|file| file.path.contains("/test_") && file.text.contains(PYTHON_SEED));
    let python_tests: Vec<&str> = seeded.map(|file| file.path.as_str()).collect();
    let program = programs::build(root)?.join("lineate");
    python::prepare(root)?;
    for round in 1..=rounds {
        let seed = (RandomState::new().hash_one(round) >> 32).to_string();
        println!("\n=== round {round} of {rounds}, seed {seed}");
        let mut cargo = programs::cargo(root, "test");
        cargo.arg("--").args(rust_filters(&tree)).env(RUST_SEED, &seed);
        process::show(&mut cargo).inspect_err(|_| println!("again: {RUST_SEED}={seed} cargo xtask test"))?;
        let mut pytest = python::interpreter(root);
        pytest
            .args(["-m", "pytest"])
            .args(&python_tests)
            .env(PYTHON_SEED, &seed)
            .env(programs::PROGRAM, &program);
        process::show(&mut pytest)
            .inspect_err(|_| println!("again: {PYTHON_SEED}={seed} cargo xtask python"))?;
    }
    Ok(())
}

/// The names of the tests in files that use proptest, as filters for the test runner.
fn rust_filters(tree: &Tree) -> Vec<String> {
    let mut names = Vec::new();
    for file in tree.ending(".rs").filter(|file| file.text.contains(concat!("proptest", "::"))) {
        let tests = file.text.split("#[test]").skip(1);
        names.extend(tests.filter_map(|test| Some(test.split_once("fn ")?.1.split_once('(')?.0.to_owned())));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_beside_proptest_are_selected() {
        let property =
            concat!("use proptest", "::prelude::*;\nfn helper() {}\n#[test]\nfn holds(n in 0..9) {}\n");
        let tree = Tree::of(&[("a.rs", property), ("b.rs", "#[test]\nfn example() {}\n")]);
        assert_eq!(rust_filters(&tree), ["holds"]);
    }
}
