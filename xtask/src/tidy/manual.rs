//! The rules that keep the manual from growing unnoticed: its list of pages is closed, and so is each list of limits.

use std::collections::BTreeSet;

use super::{Finding, docs};
use crate::tree::{TextFile, Tree};

/// The page that lists all others.
const CONTENTS: &str = "docs/README.md";
/// The contributors' book, which has a list of its own.
const BOOK: &[&str] = &["docs/design/", "docs/formats/", "docs/testing.md"];
/// A reader skips a longer list, and with it the limits that matter.
const MOST_LIMITS: usize = 5;

pub(super) fn listed(tree: &Tree) -> Vec<Finding> {
    let targets = tree.text(CONTENTS).unwrap_or_default().lines().flat_map(docs::link_targets);
    let listed: BTreeSet<_> = targets.filter_map(|target| docs::resolve("docs", target)).collect();
    let message = format!("{CONTENTS} does not list this page; put its text into the page of its topic");
    pages(tree)
        .filter(|page| page.path != CONTENTS && !listed.contains(&page.path))
        .map(|page| Finding::new(&page.path, 0, &message))
        .collect()
}

pub(super) fn limits(tree: &Tree) -> Vec<Finding> {
    let message = format!("`Limits` has more than {MOST_LIMITS} bullets; a new one replaces another");
    pages(tree)
        .filter(|page| is_in_folder_of_topics(&page.path))
        .filter_map(|page| Some(Finding::new(&page.path, limit_lines(page).nth(MOST_LIMITS)?, &message)))
        .collect()
}

/// The pages for users.
fn pages(tree: &Tree) -> impl Iterator<Item = &TextFile> {
    tree.ending(".md")
        .filter(|page| page.path.starts_with("docs/"))
        .filter(|page| !BOOK.iter().any(|part| page.path.starts_with(part)))
}

fn is_in_folder_of_topics(path: &str) -> bool {
    path.rsplit_once('/').is_some_and(|(folder, _)| !["docs", "docs/reference"].contains(&folder))
}

/// The line numbers of the bullets under `Limits`. Nested bullets count, because each is a further case.
fn limit_lines(page: &TextFile) -> impl Iterator<Item = usize> {
    page.lines()
        .skip_while(|(_, line)| *line != "## Limits")
        .skip(1)
        .take_while(|(_, line)| !line.starts_with("## "))
        .filter(|(_, line)| ["- ", "* "].iter().any(|bullet| line.trim_start().starts_with(bullet)))
        .map(|(number, _)| number)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{super::shown, *};

    #[test]
    fn a_page_that_the_contents_do_not_list_is_a_breach() {
        // A link to one section does not list its page.
        let tree = Tree::of(&[
            (CONTENTS, "[a](a.md), [b](audit/b.md) and [a question](audit/c.md#why)\n"),
            ("docs/a.md", ""),
            ("docs/audit/b.md", ""),
            ("docs/audit/c.md", ""),
            ("docs/design/d.md", ""),
            ("examples/README.md", ""),
        ]);
        expect![[r"
            docs/audit/c.md: docs/README.md does not list this page; put its text into the page of its topic
        "]]
        .assert_eq(&shown(listed(&tree)));
    }

    #[test]
    fn a_sixth_limit_is_a_breach() {
        let bullets = "- a case\n  that goes on\n".repeat(MOST_LIMITS);
        let five = format!("- before\n## Limits\n{bullets}## Next\n- after\n");
        let six = format!("## Limits\n{bullets}  - a nested case\n");
        let tree = Tree::of(&[
            ("docs/audit/a.md", five.as_str()),
            ("docs/audit/b.md", six.as_str()),
            ("docs/design/c.md", six.as_str()),
        ]);
        expect![[r"
            docs/audit/b.md:12: `Limits` has more than 5 bullets; a new one replaces another
        "]]
        .assert_eq(&shown(limits(&tree)));
    }
}
