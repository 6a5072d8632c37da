//! Each checker accepts a clean file and refuses one with a fault.

use std::{
    fs,
    io::{Write, stderr},
    path::Path,
};

use xtask::{Error, lint, python, tree};

type Check = fn(&Path, &[String]) -> Result<(), Error>;

fn accepts(check: Check, name: &str, text: &str) -> bool {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join(name);
    fs::write(&file, text).expect("writes");
    check(&tree::root(), &[file.display().to_string()]).is_ok()
}

#[test]
fn python_with_a_fault_is_refused() {
    if !python::exists(&tree::root()) {
        return writeln!(stderr(), "skip[no-python3]: ruff and mypy need Python").expect("writes");
    }
    python::prepare(&tree::root()).expect("makes the environment");
    let clean = "def twice(number: int) -> int:\n    return 2 * number\n";
    assert!(accepts(lint::ruff, "a.py", clean) && accepts(lint::mypy, "a.py", clean));
    assert!(!accepts(lint::ruff, "a.py", "import os\n"));
    assert!(!accepts(lint::mypy, "a.py", "def twice(number):\n    return 2 * number\n"));
}

#[test]
fn javascript_with_a_fault_is_refused() {
    if !lint::has_npm(&tree::root()) {
        return writeln!(stderr(), "skip[no-npm]: Biome is fetched with npm").expect("writes");
    }
    assert!(accepts(lint::biome, "a.js", "export const isOne = (value) => value === 1;\n"));
    assert!(!accepts(lint::biome, "a.js", "export const isOne = (value) => value == 1;\n"));
}
