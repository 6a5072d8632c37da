//! Long runs of the fuzz targets. A target is a test named `fuzz_TARGET`, which `lineate_harness::fuzz` runs.

use std::path::{self, Path};

use crate::{Error, process, programs, tree::Tree};

/// The variable with the minutes of processor time. Without it, a run is short.
pub const MINUTES: &str = "LINEATE_FUZZ_MINUTES";
/// The variable with the seed of a long run. Without it, the seed is new.
pub const SEED: &str = "LINEATE_FUZZ_SEED";
/// The variable with the directory for inputs that fail.
pub const DIRECTORY: &str = "LINEATE_FUZZ_DIR";
/// The variable with the file of the only input to try.
pub const INPUT: &str = "LINEATE_FUZZ_INPUT";

const USAGE: &str = "write `cargo xtask fuzz [TARGET] [--minutes N] [--seed N]`, or `… TARGET --input FILE`";

/// What the command line asks for.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    targets: Vec<String>,
    variables: Vec<(&'static str, String)>,
}

impl Request {
    /// Reads the arguments after `fuzz`.
    ///
    /// # Errors
    /// How to write them.
    pub fn parse(tree: &Tree, arguments: &[String]) -> Result<Self, String> {
        let known = targets(tree);
        let (targets, options) = match arguments.split_first() {
            Some((target, options)) if known.contains(target) => (vec![target.clone()], options),
            _ => (known.clone(), arguments),
        };
        let wrong = || format!("{USAGE}; the targets are {}", known.join(", "));
        let mut variables = vec![(MINUTES, "1".to_owned())];
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(wrong()) };
            variables.push(match name.as_str() {
                "--minutes" if value.parse().is_ok_and(|minutes: f64| minutes > 0.0) => {
                    (MINUTES, value.clone())
                }
                "--seed" if value.parse::<u64>().is_ok() => (SEED, value.clone()),
                // Tests run in the directory of their crate.
                "--input" if targets.len() == 1 => {
                    (INPUT, path::absolute(value).map_err(|_| wrong())?.display().to_string())
                }
                _ => return Err(wrong()),
            });
        }
        Ok(Self { targets, variables })
    }

    /// Runs the targets one after the other, each in a process of its own, also after a failure.
    ///
    /// # Errors
    /// The first target that failed.
    pub fn run(&self, root: &Path) -> Result<(), Error> {
        programs::build(root)?;
        let mut result = Ok(());
        for target in &self.targets {
            let mut cargo = programs::cargo(root, "test");
            cargo.args(["--quiet", "--tests", "--", "--nocapture"]);
            cargo.arg(format!("::fuzz_{target}")).envs(self.variables.iter().cloned());
            cargo.env(DIRECTORY, programs::target(root).join("fuzz"));
            // Each test program would say that it has no such test. Targets report on standard error.
            let status = cargo.stdout(std::process::Stdio::null()).status();
            let program = process::command_line(&cargo);
            let status = status.map_err(|source| Error::Run { program: program.clone(), source })?;
            if !status.success() {
                result = result.and(Err(Error::Failed { program, status: status.to_string() }));
            }
        }
        result
    }
}

/// The names of all targets.
fn targets(tree: &Tree) -> Vec<String> {
    let files = tree.ending(".rs").filter(|file| file.path.starts_with("crates/"));
    let tests = files.flat_map(|file| file.text.split("#[test]\nfn fuzz_").skip(1));
    tests.filter_map(|test| Some(test.split_once('(')?.0.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_the_tests_that_are_named_so() {
        let tree = Tree::of(&[("crates/a/a.rs", "#[test]\nfn fuzz_one() {}\n#[test]\nfn fuzz_two() {}\n")]);
        let parse = |line: &str| {
            Request::parse(&tree, &line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
        };
        assert_eq!(parse("").expect("all").targets, ["one", "two"]);
        let request = parse("two --minutes 0.5").expect("one target");
        assert_eq!(request.targets, ["two"]);
        assert_eq!(request.variables.last(), Some(&(MINUTES, "0.5".to_owned())));
        for wrong in ["six", "one --minutes", "--minutes soon", "--input file"] {
            assert!(parse(wrong).expect_err(wrong).ends_with("the targets are one, two"));
        }
    }
}
