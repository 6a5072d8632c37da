//! Skips: a test or step that cannot run here says `skip` followed by an id in square brackets, a colon and the
//! reason. The ids are listed in `docs/testing.md`; one that is not there fails the gate. Where `CI=true`, so does one whose
//! test must run there.
//!
//! A Rust test reports its skip with `writeln!(std::io::stderr(), ..)`, which the test harness does not swallow.

use std::collections::BTreeMap;

use crate::tree::Tree;

/// The page on which every skip is listed: under the title `Skips`, in a table whose first column is the id in backticks. The second
/// one says `must run` of a test that CI must not skip.
pub const LIST: &str = "docs/testing.md";

/// The title of the section with the table. Other sections have other tables.
const TITLE: &str = "## Skips";

/// See [`LIST`].
const MUST_RUN: &str = "must run";

const MARK: &str = "skip[";

/// The ids reported in a text.
pub fn ids(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices(MARK).filter_map(|(start, mark)| {
        let (id, _) = text.get(start + mark.len()..)?.split_once(']')?;
        let is_id =
            !id.is_empty() && id.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        is_id.then_some(id)
    })
}

/// The ids listed in `docs/testing.md`, and whether CI may skip them, too.
pub fn listed(tree: &Tree) -> BTreeMap<String, bool> {
    let page = tree.text(LIST).unwrap_or_default().lines();
    let lines = page.skip_while(|line| *line != TITLE).skip(1).take_while(|line| !line.starts_with("## "));
    let rows = lines.filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    rows.map(|(id, rest)| (id.to_owned(), !rest.starts_with(MUST_RUN))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_ids_count() {
        let text = ["a skip", "[one-1]: x, skip", "[Two], skip", "[], skip", "[three"].concat();
        assert_eq!(ids(&text).collect::<Vec<_>>(), ["one-1"]);
    }

    #[test]
    fn the_list_is_the_table_under_its_title() {
        let table =
            "| id | in CI |\n|---|---|\n| `no-disk` | may be skipped | `x` |\n| `b` | must run | y |\n";
        let page = format!("## Faults\n| `kill` | x |\n{TITLE}\n{table}## More\n| `pause` | y |\n");
        let tree = Tree::of(&[(LIST, &page)]);
        assert_eq!(listed(&tree), [("b".to_owned(), false), ("no-disk".to_owned(), true)].into());
    }
}
