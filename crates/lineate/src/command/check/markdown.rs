//! The results of checks as Markdown, for the summary of a job or a pull request.

use lineate_client::v1::{CheckReport, CheckResult};

use super::report::{TITLES, cells, detail, has_passed, state, tally, worst_first};
use crate::output::plain;

pub(super) fn document(report: &CheckReport) -> String {
    let rows = report.results.iter().map(|result| {
        let mark = match state(result) {
            "passed" => "✅",
            "failed" => "❌",
            _ => "❓",
        };
        vec![
            format!("{mark} {}", state(result)),
            result.project.clone(),
            result.check.clone(),
            detail(result).to_owned(),
        ]
    });
    let mut text = format!("# Checks: {}\n", tally(report));
    text += &table(&["state", "project", "check", "detail"], rows.collect());
    for result in report.results.iter().filter(|result| !has_passed(result) || !result.findings.is_empty()) {
        text += &section(result);
    }
    text
}

fn section(result: &CheckResult) -> String {
    let mut text = format!("\n## {}\n", escaped(&result.check));
    text += &table(&TITLES, worst_first(result).into_iter().map(|finding| cells(finding).into()).collect());
    if !has_passed(result) && !result.models.is_empty() {
        text += &format!("\nModels at risk: {}\n", escaped(&result.models.join(", ")));
    }
    if !has_passed(result) && !result.query.is_empty() {
        // Nothing in an indented block can end it.
        let lines: Vec<_> = result.query.lines().map(|line| format!("    {}\n", plain(line))).collect();
        text += &format!("\nThis query finds the rows:\n\n{}", lines.concat());
    }
    text
}

fn table(titles: &[&str], rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let line = |cells: Vec<String>| {
        format!("| {} |\n", cells.iter().map(|cell| escaped(cell)).collect::<Vec<_>>().join(" | "))
    };
    let body: String = rows.into_iter().map(line).collect();
    format!("\n| {} |\n|{}\n{body}", titles.join(" | "), "---|".repeat(titles.len()))
}

/// Text that no renderer reads as markup. GitHub finds mentions and addresses even behind a backslash, so such words become code.
fn escaped(text: &str) -> String {
    let ends_word = |character: char| !character.is_alphanumeric() && !"@#.:/_-+".contains(character);
    let mut escaped = String::new();
    for piece in plain(text).split_inclusive(ends_word) {
        let word = piece.trim_end_matches(ends_word).trim_end_matches(['.', ':']);
        let (code, rest) = piece.split_at(if may_become_link(word) { word.len() } else { 0 });
        if !code.is_empty() {
            escaped += &format!("`{code}`");
        }
        for character in rest.chars() {
            if "\\`*_[]<>|&~$!".contains(character) {
                escaped.push('\\');
            }
            escaped.push(character);
        }
    }
    escaped
}

/// Whether a word can be a mention, the number of an issue, or an address.
fn may_become_link(word: &str) -> bool {
    ["@", "#", "//", "www"].iter().any(|mark| word.contains(mark))
        || word.split('.').skip(1).any(|label| label.starts_with(char::is_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_mentions_become_code() {
        for (text, markdown) in [
            ("see www.example.com.", "see `www.example.com`."),
            ("town=@ann|#12", r"town=`@ann`\|`#12`"),
            ("[a](http://b)", r"\[a\](`http://b`)"),
            ("`a@b.org`", r"\``a@b.org`\`"),
            ("a_b: 0.25, 1.00e-4", r"a\_b: 0.25, 1.00e-4"),
        ] {
            assert_eq!(escaped(text), markdown);
        }
    }
}
