//! Rules about the imports inside crates. `layers` has those between crates.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::tree::{TextFile, Tree};

/// The crates whose top-level modules import one way.
const WITHOUT_CYCLES: [&str; 6] = ["compat", "node", "online", "replica", "server", "service"];
/// The crates that leave the state to `service`.
const PROTOCOLS: [&str; 3] = ["compat", "console", "server"];
/// The methods of a node that return the locks of its state.
const LOCKS: [&str; 2] = [".meta()", ".rows().read()"];

/// For each top-level module, those that it imports, and a file that does.
type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a str>>;

pub(super) fn cycles(tree: &Tree) -> Vec<Finding> {
    let mut found = Vec::new();
    for name in WITHOUT_CYCLES {
        let imports = imports(tree, name);
        for (module, imported) in &imports {
            for (other, path) in imported.iter().filter(|(other, _)| reaches(&imports, other, module)) {
                let message =
                    format!("`{module}` imports `{other}`, which leads back to it; move what both need");
                found.push(Finding::new(path, 0, message));
            }
        }
    }
    found
}

pub(super) fn locks(tree: &Tree) -> Vec<Finding> {
    let mut found = Vec::new();
    for (_, file) in PROTOCOLS.iter().flat_map(|name| sources(tree, name)) {
        let code: String = without_tests(file).split_whitespace().collect();
        if LOCKS.iter().any(|lock| code.contains(lock)) {
            found.push(Finding::new(&file.path, 0, "it locks the state; add an operation to `service`"));
        }
    }
    found
}

/// The source files of a crate, with their paths below `src` and without their ending.
fn sources<'a>(tree: &'a Tree, name: &str) -> impl Iterator<Item = (&'a str, &'a TextFile)> + use<'a> {
    let directory = format!("crates/{name}/src/");
    let inside =
        move |file: &'a TextFile| Some((file.path.strip_prefix(&directory)?.strip_suffix(".rs")?, file));
    tree.texts.iter().filter_map(inside)
}

fn imports<'a>(tree: &'a Tree, name: &str) -> Imports<'a> {
    let top = |path: &'a str| path.split('/').next().unwrap_or(path);
    let mut homes: BTreeMap<&str, &str> =
        sources(tree, name).map(|(path, _)| (top(path), top(path))).collect();
    // What the root exports is imported from the module that has it.
    for (_, root) in sources(tree, name).filter(|(path, _)| *path == "lib") {
        let statements = root.text.split(';').filter_map(|statement| statement.rsplit_once("use "));
        for (_, statement) in statements {
            let mut names = words(statement).skip_while(|word| *word == "crate");
            if let Some(home) = names.next().and_then(|first| homes.get(first).copied()) {
                names.for_each(|name| _ = homes.entry(name).or_insert(home));
            }
        }
    }
    let mut imports = Imports::new();
    // Tests may reach further.
    for (path, file) in sources(tree, name).filter(|(path, _)| *path != "lib" && !path.ends_with("/tests")) {
        let depth = path.trim_end_matches("/mod").split('/').count();
        let code = without_tests(file);
        let paths = ["crate::".to_owned(), "super::".repeat(depth)]
            .map(|root| code.split(&root).skip(1).flat_map(first_names).collect::<Vec<_>>());
        for other in paths.into_iter().flatten().filter_map(|name| homes.get(name)) {
            if *other != top(path) {
                imports.entry(top(path)).or_default().entry(other).or_insert(&file.path);
            }
        }
    }
    imports
}

/// The first name of a path, or of each path in a group: `a` and `d` in `{a::{b, c}, d}`.
fn first_names(rest: &str) -> Vec<&str> {
    if !rest.starts_with('{') {
        return words(rest).take(1).collect();
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, letter) in rest.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 1 => break,
            '}' => depth -= 1,
            _ => {}
        }
        let next = rest.get(at + 1..).unwrap_or_default().trim_start();
        if depth == 1 && matches!(letter, '{' | ',') && !next.starts_with('}') {
            names.extend(words(next).next());
        }
    }
    names
}

/// The names in a text.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
        .filter(|word| !word.is_empty())
}

/// The code of a file up to its module of tests, without comments.
fn without_tests(file: &TextFile) -> String {
    let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

fn reaches(imports: &Imports<'_>, from: &str, to: &str) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        if seen.insert(module) {
            next.extend(imports.get(module).into_iter().flat_map(BTreeMap::keys));
        }
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(found: Vec<Finding>) -> Vec<String> {
        found.into_iter().map(|finding| finding.path).collect()
    }

    #[test]
    fn a_cycle_is_a_breach_however_it_is_written() {
        let check = |back: &str| {
            let files = [
                ("crates/node/src/lib.rs", "mod meta;\nmod write;\npub use write::{Push, Pusher};\n"),
                ("crates/node/src/write/a.rs", "use crate::{\n    error::{Error, meta},\n    read,\n};\n"),
                ("crates/node/src/read.rs", "fn f() { crate::meta::g() }\n"),
                ("crates/node/src/meta/mod.rs", back),
            ];
            paths(cycles(&Tree::of(&files))).len()
        };
        for back in [
            "use crate::write::Push;\n",
            "use crate::{\n    error::{Error, Result},\n    write::{Push, Pusher},\n};\n",
            "use crate::Pusher;\n",
            "use super::write;\n",
            "fn f(push: &crate::write::Push) {}\n",
        ] {
            assert_eq!(check(back), 3, "{back}");
        }
        for none in [
            "use crate::{error::{Error, write}};\n",
            "/// See [`crate::Pusher`].\nfn f() { write::g() }\n",
            "#[cfg(test)]\nmod tests {\n    use crate::Pusher;\n}\n",
        ] {
            assert_eq!(check(none), 0, "{none}");
        }
    }

    #[test]
    fn a_protocol_may_not_lock_the_state() {
        let locking = "fn f() {\n    node\n        .meta()\n        .read();\n}\n";
        let files = [("crates/compat/src/a.rs", locking), ("crates/service/src/b.rs", locking)];
        assert_eq!(paths(locks(&Tree::of(&files))), ["crates/compat/src/a.rs"]);
    }
}
