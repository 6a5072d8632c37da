//! The virtual environment of the Python tests: `.venv`, made from the files that are named below, and remade when one of
//! these files changes. Its packages are pinned; where they are downloaded from is the machine's affair.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use crate::{Error, process, programs, tiers::Tier};

/// The pinned packages.
const REQUIREMENTS: &str = "python/requirements.txt";
/// Packages that need other releases, complete lists, and the directories in which tests find them.
const APART: [(&str, &str); 3] = [
    ("python/requirements-duckdb.txt", ".venv/duckdb"),
    ("python/requirements-dbt.txt", ".venv/dbt"),
    // Feast stores functions, and takes for a library what is in a directory of this name.
    ("python/requirements-feast.txt", ".venv/feast/site-packages"),
];
/// The packages that heavy tests compare with, and their own environment.
const HEAVY: (&str, &str) = ("python/requirements-heavy.txt", ".venv/heavy");
/// Installs packages faster than pip.
const UV: &str = "uv==0.14.1";
/// Writes the flights of 2013 for tests and benchmarks.
const PREPARE_FLIGHTS: &str = "examples/flights/prepare.py";
/// The directory with the flights, unless `LINEATE_FLIGHTS` names another one.
pub const FLIGHTS: &str = ".venv/flights";
/// Names the Python that all pinned packages have builds for.
const PYTHON_VERSION: &str = ".python-version";
/// The environment.
const ENVIRONMENT: &str = ".venv";
/// Its Python.
const PYTHON: &str = ".venv/bin/python";
/// A copy of the files the environment was made from, written last.
const STAMP: &str = ".venv/requirements.txt";
/// Most processes that run tests at a time. Each takes some hundred megabytes.
const MOST_WORKERS: usize = 8;
/// The arguments with which a Python succeeds if the pinned packages run on it.
pub const IS_USABLE: &[&str] = &["-c", "import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 14))"];

/// Whether there is a Python that can make the environment.
pub fn exists(root: &Path) -> bool {
    process::works(root, "python3", IS_USABLE)
}

/// Makes the environment if it is missing or older than its requirements.
///
/// # Errors
/// When Python cannot make it, or a package cannot be installed.
pub fn prepare(root: &Path) -> Result<(), Error> {
    // Several tests may need it at the same time. The first one makes it.
    let path = root.join(REQUIREMENTS);
    let lock = File::open(&path).and_then(|file| file.lock().map(|()| file));
    let _lock = lock.map_err(|source| Error::File { path, source })?;
    let mut wanted = read(root, REQUIREMENTS)?;
    for (requirements, _) in APART {
        wanted += &read(root, requirements)?;
    }
    wanted += &read(root, PREPARE_FLIGHTS)?;
    wanted += &read(root, PYTHON_VERSION)?;
    if read(root, STAMP).is_ok_and(|made_from| made_from == wanted) {
        return Ok(());
    }
    process::show(process::in_directory(root, "python3").args(["-m", "venv", "--clear", ENVIRONMENT]))?;
    let settings =
        process::capture(root, &root.join(PYTHON).to_string_lossy(), &["-m", "pip", "config", "list"])?;
    if !names_a_source(&settings) {
        process::show(install(root, PYTHON).arg(UV))?;
    }
    process::show(install(root, PYTHON).args(["--requirement", REQUIREMENTS]))?;
    for (requirements, directory) in APART {
        let apart = ["--requirement", requirements, "--no-deps", "--target", directory];
        process::show(install(root, PYTHON).args(apart))?;
    }
    process::show(interpreter(root).args([PREPARE_FLIGHTS, FLIGHTS]))?;
    let path = root.join(STAMP);
    fs::write(&path, wanted).map_err(|source| Error::File { path, source })
}

/// Like [`prepare`], and also makes the environment with the packages that heavy tests compare with. Returns the Python of that.
///
/// # Errors
/// When Python cannot make it, or a package cannot be installed.
pub fn prepare_heavy(root: &Path) -> Result<PathBuf, Error> {
    prepare(root)?;
    let (requirements, directory) = HEAVY;
    let (wanted, stamp) = (read(root, requirements)?, format!("{directory}/requirements.txt"));
    let python = root.join(directory).join("bin/python");
    if read(root, &stamp).is_ok_and(|made_from| made_from == wanted) {
        return Ok(python);
    }
    process::show(process::in_directory(root, "python3").args([
        "-m",
        "venv",
        "--clear",
        "--without-pip",
        directory,
    ]))?;
    process::show(install(root, &python).args(["--requirement", requirements]))?;
    let path = root.join(stamp);
    fs::write(&path, wanted).map_err(|source| Error::File { path, source })?;
    Ok(python)
}

/// Runs the tests under `python/` on the program that `LINEATE_BIN` names, or else builds it. Files run beside each other. Prints every
/// skip with its reason, the slowest tests, and the times of each file.
///
/// # Errors
/// When the program does not build or a test fails.
pub fn test(root: &Path, arguments: &[String]) -> Result<process::Finished, Error> {
    test_program(root, &programs::for_tests(root, Tier::Rest)?, arguments)
}

/// Like [`test()`], on this program.
pub(crate) fn test_program(
    root: &Path,
    program: &Path,
    arguments: &[String],
) -> Result<process::Finished, Error> {
    let mut pytest = interpreter(root);
    pytest.env(programs::PROGRAM, program);
    let first_build = programs::first_build(root);
    if first_build.exists() {
        pytest.env("LINEATE_FIRST_BUILD", first_build);
    }
    // One more than there are cores, because tests also wait for servers and for their turn to start a cluster.
    let workers = thread::available_parallelism().map_or(1, |cores| (cores.get() + 1).min(MOST_WORKERS));
    let beside = ["--dist", "loadfile", "--no-loadscope-reorder", "--numprocesses", &workers.to_string()];
    pytest.args(["-m", "pytest", "-rs", "--durations=20"]);
    // Each worker imports all files that are selected, which takes longer than most tests. One file needs no workers.
    match count_selected_files(arguments) {
        0 => pytest.arg("python").args(beside),
        1 => &mut pytest,
        _ => pytest.args(beside),
    };
    process::show(pytest.args(arguments))
}

/// How many arguments of pytest select a file by its path from the root, or a test in that file.
fn count_selected_files(arguments: &[String]) -> usize {
    let names_a_file = |argument: &str| {
        let path = argument.split("::").next().unwrap_or(argument);
        path.trim_start_matches("./").starts_with("python/") && path.ends_with(".py")
    };
    let predecessors = std::iter::once("").chain(arguments.iter().map(String::as_str));
    let is_selected = |(before, argument): &(&str, &String)| {
        names_a_file(argument) && !matches!(*before, "--ignore" | "--ignore-glob" | "--deselect")
    };
    predecessors.zip(arguments).filter(is_selected).count()
}

/// Builds the program, generates the reference of the manual, and writes the real output into its examples.
///
/// # Errors
/// When the program does not build or an example fails.
pub fn update_docs(root: &Path) -> Result<(), Error> {
    prepare(root)?;
    let schemas = ["--lib", "--bins", "the_schema_of_"];
    process::show(programs::cargo(root, "test").env("UPDATE_EXPECT", "1").args(schemas))?;
    let program = programs::build_lineate(root)?;
    for script in ["python/docs/reference.py", "python/tests/manual.py"] {
        process::show(
            interpreter(root).env(programs::PROGRAM, &program).env("PYTHONPATH", "python").arg(script),
        )?;
    }
    Ok(())
}

/// The Python of the environment, run at the root.
pub(crate) fn interpreter(root: &Path) -> Command {
    let mut python = process::in_directory(root, root.join(PYTHON));
    // Otherwise each process of the tests would compile its imports again.
    python.env_remove("PYTHONDONTWRITEBYTECODE");
    python
}

/// A command that installs packages for `python`, with uv if the environment has it. Nothing is compiled: Python compiles what it
/// imports, which is a part of what is installed.
fn install(root: &Path, python: impl AsRef<Path>) -> Command {
    let (mut command, python) = (interpreter(root), root.join(python));
    if root.join(ENVIRONMENT).join("bin/uv").exists() {
        command.args(["-m", "uv", "--system-certs", "pip", "install", "--quiet", "--python"]).arg(python);
    } else {
        command.args(["-m", "pip", "--python"]).arg(python).args(["install", "--quiet", "--no-compile"]);
    }
    command
}

/// Whether the output of `pip config list` names an index or a proxy. uv would bypass them, because it does not read these settings.
fn names_a_source(settings: &str) -> bool {
    let mut names = settings.lines().filter_map(|line| line.split('=').next());
    names.any(|name| name.contains("index") || name.contains("proxy"))
}

fn read(root: &Path, path: &str) -> Result<String, Error> {
    let path = root.join(path);
    fs::read_to_string(&path).map_err(|source| Error::File { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_path_of_a_file_narrows_what_is_imported() {
        for (line, expected) in [
            ("python/tests/test_a.py -k b", 1),
            ("-x ./python/tests/test_a.py::test_b python/tests/test_c.py", 2),
            ("-k test_a.py", 0),
            ("--ignore=python/a.py --deselect python/tests/test_a.py::test_b", 0),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(count_selected_files(&arguments), expected, "{line}");
        }
    }

    #[test]
    fn pip_is_kept_if_it_has_an_index_or_a_proxy() {
        for settings in ["global.index-url='x'", "global.cert='x'\n:env:.no-index='1'", "install.proxy='x'"] {
            assert!(names_a_source(settings), "{settings}");
        }
        assert!(!names_a_source("global.cert='proxy.pem'\n"));
    }
}
