//! The result of a check or a gate, as cells and tables.

use lineate_proto::v1::{CheckFinding, CheckResult};
use lineate_types::TimestampUs;

use crate::html::{Cell, Notice, Table, Tone, links, words};

/// From the worst to the best.
pub(super) const STATES: [&str; 3] = ["failed", "unknown", "passed"];
const LISTED_MODELS: usize = 5;
const LISTED_FINDINGS: usize = 50;

pub(in crate::pages) fn state(result: &CheckResult) -> &str {
    result.summary.as_ref().map_or("unknown", |summary| &summary.state)
}

pub(in crate::pages) fn detail(result: &CheckResult) -> &str {
    result.summary.as_ref().map_or("", |summary| &summary.detail)
}

pub(in crate::pages) fn has_passed(result: &CheckResult) -> bool {
    state(result) == "passed"
}

/// Sorts the worst state first.
pub(super) fn rank(state: &str) -> Option<usize> {
    STATES.iter().position(|known| *known == state)
}

pub(in crate::pages) fn badge(state: &str) -> Cell {
    let tone = match state {
        "passed" => Tone::Good,
        "failed" => Tone::Bad,
        _ => Tone::Warning,
    };
    Cell::badge(state, tone)
}

/// Its name as a link to its page, and its project.
pub(in crate::pages) fn name(result: &CheckResult) -> Cell {
    link(result).and(Cell::quiet(&format!("in {}", result.project)))
}

pub(in crate::pages) fn link(result: &CheckResult) -> Cell {
    Cell::link(&result.check, links::check(&result.project, &result.check))
}

pub(in crate::pages) fn age(time_us: Option<i64>, now: TimestampUs) -> Cell {
    time_us.map(|time| Cell::age(TimestampUs(time), now)).into()
}

/// A time, and how long ago it is.
pub(super) fn time(time_us: Option<i64>, now: TimestampUs) -> Cell {
    let both = |time| Cell::time(time).and(Cell::quiet(&format!("({})", words::age(time, now))));
    time_us.map(TimestampUs).map(both).into()
}

/// Links to the versions that depend on what it watches.
pub(super) fn models(result: &CheckResult) -> Cell {
    let link = |model: &String| Cell::link(model, links::node(&format!("model:{}/{model}", result.project)));
    let more = result.models.len().checked_sub(LISTED_MODELS).filter(|more| *more > 0);
    let more = more.map(|more| Cell::quiet(&format!("and {more} more")));
    Cell::joined(result.models.iter().take(LISTED_MODELS).map(link).chain(more), ", ")
}

/// Empty if it has passed.
pub(super) fn at_risk(result: &CheckResult) -> Cell {
    if has_passed(result) { Cell::default() } else { models(result) }
}

/// Whether it puts a version at risk, which is given by its title.
pub(in crate::pages) fn endangers(result: &CheckResult, title: &str) -> bool {
    let is_it = |model: &String| title == format!("model:{}/{model}", result.project);
    !has_passed(result) && result.models.iter().any(is_it)
}

/// Says that it has failed or is unknown. None if it has passed.
pub(in crate::pages) fn notice(result: &CheckResult) -> Option<Notice> {
    let text = |verb: &str| {
        let since = result.since_us.map(|since| format!(" since {}", words::time(TimestampUs(since))));
        let what = format!("{verb}{}.\n", since.unwrap_or_default());
        Cell::from("The check").and(link(result)).and(what).then(Cell::remark(detail(result)))
    };
    match state(result) {
        "passed" => None,
        "failed" => Some(Notice::bad(text("has been failing"))),
        _ if result.since_us.is_none() => Some(Notice::warning(text("is unknown"))),
        _ => Some(Notice::warning(text("has been unknown"))),
    }
}

/// Some parts of a result, the worst first. None if there are none.
pub(in crate::pages) fn findings<'a>(
    what: &str,
    findings: impl IntoIterator<Item = &'a CheckFinding>,
) -> Option<Table> {
    let mut findings: Vec<&CheckFinding> = findings.into_iter().collect();
    findings.sort_by_key(|finding| rank(&finding.state));
    let short = |number: f64| words::rounded((number * 1e4).round() / 1e4);
    let number = |number: Option<f64>| {
        Cell::from(number.map(|number| Cell::from(short(number)).hint(&number.to_string())))
    };
    let row = |finding: &&CheckFinding| {
        vec![
            badge(&finding.state),
            Cell::from(words::cut(&finding.column, 200)).remark_below(&finding.detail),
            Cell::code(&finding.statistic),
            number(finding.value),
            number(finding.limit),
        ]
    };
    let table = Table::new(&["State", what, "Measure", "Value", "Limit"]).numbers([3, 4]);
    (!findings.is_empty()).then(|| table.at_most(LISTED_FINDINGS).rows(findings.iter().map(row)))
}
