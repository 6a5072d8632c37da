//! The rule that no code decides by the words of our own messages. A change of wording would break it without an error from the compiler.
//!
//! The rule knows such code by the usual names of its variables, so it is a reminder and no proof.

use super::Finding;
use crate::tree::Tree;

/// How variables and fields with a message are named.
const MESSAGES: [&str; 9] =
    ["error", "message", "why", "detail", "notice", "warning", "doubt", "refusal", "consequence"];
/// The methods of a text that look at its words.
const SEARCHES: [&str; 6] =
    [".contains(", ".starts_with(", ".ends_with(", ".strip_prefix(", ".strip_suffix(", ".split_once("];
/// The same in Python.
const PYTHON_SEARCHES: [&str; 4] =
    [" in str(error)", " in error.message", " in refusal.message", " in notice.message"];

const OF_LIBRARY: &str = "it reads the errors of a library, which have no other form";
const OF_TOPIC: &str = "its messages are those of a topic";

/// The files that may search messages, and why.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("crates/connectors/src/kafka/truncation.rs", OF_TOPIC),
    ("crates/lineate/src/command/check/report.rs", "it only avoids showing a field twice, or a cause at all"),
    ("crates/lineate/src/remote/failure.rs", OF_LIBRARY),
    ("crates/proto/src/status.rs", "it only avoids quoting a cause twice"),
    ("crates/query/src/error.rs", OF_LIBRARY),
    ("crates/query/src/executor/quotients.rs", OF_LIBRARY),
    ("crates/replica/src/blobs/objects/bucket.rs", OF_LIBRARY),
    ("crates/service/src/catalog/yaml.rs", OF_LIBRARY),
    ("crates/sources/src/bucket.rs", OF_LIBRARY),
    ("crates/sources/src/messages/envelopes.rs", OF_TOPIC),
    ("crates/state/src/catalog/aggregates.rs", OF_LIBRARY),
    ("crates/state/src/catalog/on_demand.rs", OF_LIBRARY),
    ("crates/storage/src/kv/sled/open.rs", OF_LIBRARY),
    ("crates/training/src/leaks/warning.rs", "it only looks for a full stop"),
    ("python/lineate/_reader/iceberg.py", OF_LIBRARY),
    ("python/lineate/_tls.py", OF_LIBRARY),
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut found = Vec::new();
    for file in &tree.texts {
        let is_rust = file.source_of().is_some() && !file.path.contains("/tests");
        let is_python = file.path.starts_with("python/lineate/");
        if !(is_rust || is_python) || EXCEPTIONS.iter().any(|(known, _)| *known == file.path) {
            continue;
        }

        // Tests may pin the wording.
        let mut previous = "";
        for (number, line) in file.lines() {
            if previous.starts_with("#[cfg(") && previous.contains("test") && line == "mod tests {" {
                break;
            }
            previous = line;
            if searches_message(line) && !line.trim_start().starts_with("assert") {
                let message = "decide by a variant, a code or a field, and not by the words of a message";
                found.push(Finding::new(&file.path, number, message));
            }
        }
    }
    found
}

fn searches_message(line: &str) -> bool {
    let is_message = |before: &str| {
        let receiver = before.trim_end_matches(".to_string()").trim_end_matches("()");
        let name = receiver.rsplit(|letter: char| !letter.is_alphanumeric() && letter != '_').next();
        name.is_some_and(|name| MESSAGES.contains(&name))
    };
    let mut receivers = SEARCHES.into_iter().filter_map(|search| line.split_once(search));
    receivers.any(|(before, _)| is_message(before))
        || PYTHON_SEARCHES.iter().any(|search| line.contains(search))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_product_code_must_not_search_messages() {
        let search = "if error.to_string().contains(\"too large\") {\n";
        let in_test = format!("#[cfg(test)]\nmod tests {{\n{search}");
        let found = check(&Tree::of(&[
            ("crates/a/src/a.rs", search),
            ("crates/a/src/b.rs", in_test.as_str()),
            ("crates/a/src/c.rs", "if name.contains(\"__\") {\n"),
            ("crates/a/tests/it/a.rs", search),
            ("python/lineate/a.py", "if \"retry later\" in error.message:\n"),
        ]));
        let paths: Vec<&str> = found.iter().map(|finding| finding.path.as_str()).collect();
        assert_eq!(paths, ["crates/a/src/a.rs", "python/lineate/a.py"]);
    }
}
