//! Rendering: one page, the same text for the same figures.

use std::cmp::Reverse;

use super::{Part, Table, context};

const INTRODUCTION: &str = "\
# Benchmarks

{PROGRAMS}

![The ratios of Lineate to its peers, which the table below also lists]({CHART})

```console
$ cargo run --release -p lineate-bench -- report              # the workloads without a result for this program
$ cargo run --release -p lineate-bench -- report --only w1    # one workload
```

This writes the page from the last [result](results) of each workload; do not edit it. The [conditions](#conditions) name the machine
and the peers. [Sizing](../docs/operate/sizing.md) says what follows from the figures, and the
[method](../docs/design/benchmarks.md) describes the data.

- A figure is the median of the runs that its section names, with the least and the greatest in parentheses. A ratio is the
  quotient of two medians, with the least and the greatest that two runs can give, unless its section compares pairs of runs.
- Machines differ, so compare figures within one table. The load generator, the server and the peers share the processors. Processor
  time per operation is that of the server alone, user and system.
- A **floor** is the same work without Lineate. A **peer** is another program on the same data.

## Beside peers

A program is *ahead* if it is better in all runs. A ratio without a range compares just two figures, so a small lead says little there.
The chart shows the inverse of each ratio in which less is better. In the workload `wide`, † marks a figure that the client limits, and a ratio
with such a figure. Other workloads have no such marks, even if their client limits them.

| what | ratio | ahead |
|---|---:|---|
";

/// The page, Markdown. `chart` is the name of the file with its chart. `workloads` has the name of each, and its result if there is one.
pub fn render(chart: &str, workloads: &[(String, Option<&Part>)]) -> String {
    let measured: Vec<(&str, &Part)> =
        workloads.iter().filter_map(|(name, part)| Some((name.as_str(), (*part)?))).collect();
    let mut text = INTRODUCTION.replace("{PROGRAMS}", &programs(&measured)).replace("{CHART}", chart);
    text.extend(measured.iter().map(|(_, part)| ratios_to_peers(part)));
    text += &in_context(&measured);
    text += &not_measured(workloads);
    text += &conditions(&measured);
    for (workload, part) in measured.iter().filter(|(_, part)| !part.section.title.is_empty()) {
        text += &section(workload, part);
    }
    text
}

/// Says which programs were measured. Two builds of one commit are two programs.
pub(super) fn programs(measured: &[(&str, &Part)]) -> String {
    let name = |part: &Part| {
        let version = condition(part, "lineate").split(' ').nth(1).unwrap_or("unknown");
        match condition(part, "commit") {
            "unknown" => format!("**version {version}** (unknown commit)"),
            commit => format!("**version {version}** (commit `{commit}`)"),
        }
    };
    match measured.first() {
        None => "Nothing was measured.".to_owned(),
        Some(&(_, first)) if measured.iter().all(|(_, part)| part.program == first.program) => {
            format!("These figures are of {}.", name(first))
        }
        Some(_) => {
            let builds = values(measured, |part| format!("{}, build `{}`", name(part), part.program));
            format!("These figures are of **several programs**: {builds}.")
        }
    }
}

/// A row for each ratio to a peer, with a link to its section.
fn ratios_to_peers(Part { section, .. }: &Part) -> String {
    let mut text = String::new();
    for goal in section.goals.iter().filter(|goal| goal.peer().is_some()) {
        let (ratio, ahead) = (goal.measured_text(), goal.ahead().unwrap_or("neither"));
        text += &format!("| [{}](#{}) | {ratio} | {ahead} |\n", goal.what, anchor(&section.title));
    }
    text
}

/// What the ratios to peers leave out, with links to the sections.
fn in_context(measured: &[(&str, &Part)]) -> String {
    let mut text = String::new();
    for (_, Part { section, .. }) in measured {
        for line in context::lines(section) {
            text += &format!("- {line} [Figures](#{})\n", anchor(&section.title));
        }
    }
    if text.is_empty() { text } else { format!("\nFrom the medians of the tables below:\n\n{text}") }
}

/// What did not run, and why.
fn not_measured(workloads: &[(String, Option<&Part>)]) -> String {
    let missing = workloads.iter().filter(|(_, part)| part.is_none());
    let missing = missing.map(|(workload, _)| format!("the workload `{workload}`"));
    let skipped =
        workloads.iter().filter_map(|(_, part)| *part).flat_map(|part| part.section.skipped.clone());
    let lines: String = missing.chain(skipped).map(|what| format!("- {what}\n")).collect();
    if lines.is_empty() { lines } else { format!("\nNot measured:\n\n{lines}") }
}

/// A table of the machine, the commit, the compiler and the peers.
fn conditions(measured: &[(&str, &Part)]) -> String {
    let mut text = "\n## Conditions\n\n| | |\n|---|---|\n".to_owned();
    let mut seen: Vec<&str> = Vec::new();
    for (name, _) in measured.iter().flat_map(|(_, part)| &part.conditions) {
        if !seen.contains(&name.as_str()) {
            seen.push(name);
            text += &format!("| {name} | {} |\n", values(measured, |part| condition(part, name).to_owned()));
        }
    }
    if let Some(most) = measured.iter().filter_map(|(_, part)| part.steal).reduce(f64::max) {
        let percent = most * 100.0;
        text += &format!(
            "| taken by other machines | at most {percent:.1} % of the processor time of a workload |\n"
        );
    }
    text
}

/// The most common value of a condition, followed by each other value and the workloads that have it.
fn values(measured: &[(&str, &Part)], value_of: impl Fn(&Part) -> String) -> String {
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for &(workload, part) in measured {
        let value = value_of(part);
        match groups.iter_mut().find(|(other, _)| *other == value) {
            Some((_, workloads)) => workloads.push(workload),
            None => groups.push((value, vec![workload])),
        }
    }
    groups.sort_by_key(|(_, workloads)| Reverse(workloads.len()));
    let usual = groups.first().map(|(value, _)| value.clone());
    let others =
        groups.iter().skip(1).map(|(value, workloads)| format!("for {}: {value}", workloads.join(", ")));
    usual.into_iter().chain(others).collect::<Vec<_>>().join("; ")
}

fn condition<'a>(part: &'a Part, name: &str) -> &'a str {
    let found = part.conditions.iter().find(|(other, _)| other == name);
    found.map_or("unknown", |(_, value)| value)
}

/// The anchor that Markdown gives to a title: its letters and digits, with hyphens for spaces.
fn anchor(title: &str) -> String {
    let kept = title.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.flat_map(char::to_lowercase).map(|c| if c == ' ' { '-' } else { c }).collect()
}

fn section(workload: &str, part: &Part) -> String {
    let (section, runs) = (&part.section, condition(part, "runs"));
    let mut text = format!("\n## {}\n\n`--only {workload}`. Runs: {runs}, unless noted.\n", section.title);
    for paragraph in &section.paragraphs {
        text += &format!("\n{paragraph}\n");
    }
    for table in section.tables.iter().filter(|table| !table.rows.is_empty()) {
        text += &self::table(table);
    }
    let figures = section.goals.iter().filter(|goal| goal.peer().is_none());
    let figures = figures.map(|goal| format!("{}: {}", goal.what, goal.measured_text()));
    let lines: String = figures.chain(section.notes.clone()).map(|line| format!("- {line}\n")).collect();
    if lines.is_empty() { text } else { format!("{text}\n{lines}") }
}

/// A table, Markdown.
pub fn table(table: &Table) -> String {
    let mut text = format!("\n**{}**\n\n| {} |\n|", table.caption, table.columns.join(" | "));
    for index in 0..table.columns.len() {
        // Names stand left, figures right.
        text.push_str(if index == 0 { "---|" } else { "---:|" });
    }
    text.push('\n');
    for row in &table.rows {
        text += &format!("| {} |\n", row.join(" | "));
    }
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::{
        load::Spread,
        report::{Goal, Section},
    };

    #[test]
    fn a_page_has_ratios_and_names_the_workloads_with_other_conditions() {
        let mut table = Table::new("Rows per second", &["what", "rows/s"]);
        table.row(["ours".into(), "12 (10–13)".into()]);
        let loads = Section {
            title: "Loads: all".into(),
            paragraphs: vec!["What it is.".into()],
            goals: vec![
                Goal::at_least(2.0, "x", "loads, times DuckDB", Spread { min: 0.3, median: 0.5, max: 0.8 }),
                Goal::at_most(5.0, " ms", "first lookup", Spread::of([6.0])),
            ],
            tables: vec![table, Table::new("Empty", &["x"])],
            notes: vec!["A note.".into()],
            skipped: vec!["Redis: not installed".into()],
        };
        let part = |commit: &str, system: &str, steal, section| Part {
            program: commit.into(),
            conditions: vec![
                ("system".into(), system.into()),
                ("commit".into(), commit.into()),
                ("runs".into(), "3".into()),
            ],
            date: "2026-01-02".into(),
            minutes: 1.0,
            steal,
            section,
        };
        let loads = part("ab12", "Linux 6", Some(0.01), loads);
        let later = part("cd34", "Linux 7", None, Section { title: "W1".into(), ..Section::default() });
        let without_peer = part("ab12", "Linux 7", Some(0.05), Section::default());
        let workloads =
            [("loads", Some(&loads)), ("w1", Some(&later)), ("w2", Some(&without_peer)), ("w3", None)];
        let page = render("chart.svg", &workloads.map(|(name, part)| (name.to_owned(), part)));
        assert!(page.starts_with("# Benchmarks\n\nThese figures are of **several programs**"), "{page}");
        assert_eq!(programs(&[("w1", &later)]), "These figures are of **version unknown** (commit `cd34`).");
        let (_, from_ratios) = page.split_once("|---|---:|---|\n").expect("it has ratios");
        expect![[r#"
            | [loads, times DuckDB](#loads-all) | 0.500x (0.300–0.800) | DuckDB |

            Not measured:

            - the workload `w3`
            - Redis: not installed

            ## Conditions

            | | |
            |---|---|
            | system | Linux 7; for loads: Linux 6 |
            | commit | ab12; for w1: cd34 |
            | runs | 3 |
            | taken by other machines | at most 5.0 % of the processor time of a workload |

            ## Loads: all

            `--only loads`. Runs: 3, unless noted.

            What it is.

            **Rows per second**

            | what | rows/s |
            |---|---:|
            | ours | 12 (10–13) |

            - first lookup: 6.00 ms
            - A note.

            ## W1

            `--only w1`. Runs: 3, unless noted.
        "#]]
        .assert_eq(from_ratios);
    }
}
