//! The rule that no reference to the docs is broken: links in Markdown, and the pages that source files name.

use std::collections::BTreeSet;

use super::Finding;
use crate::tree::{TextFile, Tree};

/// The tests in these files name pages that do not exist.
const EXEMPT: &[&str] = &["xtask/src/tidy/docs.rs", "xtask/src/tidy/manual.rs"];

pub(super) fn links(tree: &Tree) -> Vec<Finding> {
    let mut found = Vec::new();
    for file in tree.texts.iter().filter(|file| !EXEMPT.contains(&file.path.as_str())) {
        // A link is relative to its page, and a path in a source file to the root.
        let is_page = file.path.ends_with(".md");
        let from = if is_page { file.path.as_str() } else { "" };
        for (number, line) in file.lines() {
            let targets = if is_page { link_targets(line) } else { named_pages(line) };
            let problems = targets.into_iter().filter_map(|target| problem(tree, from, target));
            found.extend(problems.map(|message| Finding::new(&file.path, number, message)));
        }
    }
    found
}

/// What is wrong with a target, which is relative to the file `from`.
fn problem(tree: &Tree, from: &str, target: &str) -> Option<String> {
    let (relative, anchor) = target.split_once('#').unwrap_or((target, ""));
    let directory = from.rsplit_once('/').map_or("", |(directory, _)| directory);
    let path = if relative.is_empty() { Some(from.to_owned()) } else { resolve(directory, relative) };
    let Some(path) = path.filter(|path| exists(tree, path)) else {
        return Some(format!("the link `{target}` leads nowhere"));
    };
    // Only pages have headings. In other files, an anchor is a line number.
    let page = tree.ending(".md").find(|file| file.path == path)?;
    let is_missing = !anchor.is_empty() && !anchors(page).contains(anchor);
    is_missing.then(|| format!("the link `{target}` leads to no heading of {path}"))
}

/// The relative targets of inline links: what stands between `](` and `)`.
pub(super) fn link_targets(line: &str) -> Vec<&str> {
    let targets = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://") && !target.starts_with("mailto:")).collect()
}

/// The pages below `docs` that a line of a source file names, with their anchors.
fn named_pages(line: &str) -> Vec<&str> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"_-./#".contains(c));
    words
        .map(|word| word.trim_start_matches(['.', '/', '#']).trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && (word.ends_with(".md") || word.contains(".md#")))
        .collect()
}

/// The anchors of the headings of a page, as GitHub makes them. A repeated one gets a number.
fn anchors(page: &TextFile) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut in_code = false;
    for line in page.text.lines() {
        in_code ^= line.trim_start().starts_with("```");
        if in_code || !line.starts_with('#') {
            continue;
        }
        let Some(title) = line.trim_start_matches('#').strip_prefix(' ') else { continue };
        let slug = slug(title);
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// A title in lower case, with hyphens for blanks, and without punctuation and the targets of links.
fn slug(title: &str) -> String {
    let mut parts = title.trim().split("](");
    let first = parts.next();
    let shown =
        first.into_iter().chain(parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest)));
    shown
        .flat_map(str::chars)
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c))
        .map(|c| if c == ' ' { '-' } else { c })
        .flat_map(char::to_lowercase)
        .collect()
}

/// The path a relative target means; none if it leaves the checkout.
pub(super) fn resolve(directory: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = directory.split('/').filter(|part| !part.is_empty()).collect();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

fn exists(tree: &Tree, path: &str) -> bool {
    let inside = format!("{path}/");
    path.is_empty() || tree.paths.iter().any(|known| known == path || known.starts_with(&inside))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(files: &[(&str, &str)], expected: &Expect) {
        expected.assert_eq(&super::super::shown(links(&Tree::of(files))));
    }

    #[test]
    fn a_link_that_leads_nowhere_is_a_breach() {
        let page =
            "[a](b.md) [up](../README.md) [dir](../docs) [web](https://a.b#c)\n[bad](c.md) [out](../../x)\n";
        check(
            &[("docs/a.md", page), ("docs/b.md", ""), ("README.md", "")],
            &expect![[r"
                docs/a.md:2: the link `c.md` leads nowhere
                docs/a.md:2: the link `../../x` leads nowhere
            "]],
        );
    }

    #[test]
    fn an_anchor_without_a_heading_is_a_breach() {
        let headings = "# Feast's `get --at`\n## Limits\n### Limits\n## See [run_event](a.md), too\n\
                        ```sh\n# comment\n```\n#hashtag\n## What happens when …\n";
        let page = "# Here\n[a](#here) [b](b.md#feasts-get---at) [c](b.md#limits-1) [d](b.md#see-run_event-too)\n\
                    [e](b.md#what-happens-when-) [line](../a.rs#L1)\n\
                    [f](#limits) [g](b.md#limits-2) [h](b.md#comment) [i](b.md#hashtag)\n";
        check(
            &[("docs/a.md", page), ("docs/b.md", headings), ("a.rs", "")],
            &expect![[r"
                docs/a.md:4: the link `#limits` leads to no heading of docs/a.md
                docs/a.md:4: the link `b.md#limits-2` leads to no heading of docs/b.md
                docs/a.md:4: the link `b.md#comment` leads to no heading of docs/b.md
                docs/a.md:4: the link `b.md#hashtag` leads to no heading of docs/b.md
            "]],
        );
    }

    #[test]
    fn a_missing_page_in_a_source_file_is_a_breach() {
        let source = "//! See `docs/a.md#here`, docs/a.md and https://a.b/docs/other.md. Not rows[0](x).\n\
                      //! See docs/gone.md. Or (`../docs/a.md#there`).\n";
        check(
            &[
                ("crates/a/src/lib.rs", source),
                ("b.py", "open(f'{ROOT}/docs/b.md')\n"),
                ("docs/a.md", "# Here\n"),
            ],
            &expect![[r"
                crates/a/src/lib.rs:2: the link `docs/gone.md` leads nowhere
                crates/a/src/lib.rs:2: the link `docs/a.md#there` leads to no heading of docs/a.md
                b.py:1: the link `docs/b.md` leads nowhere
            "]],
        );
    }
}
