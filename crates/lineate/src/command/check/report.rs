//! The results of checks, for a terminal and as JSON.

use console::style;
use lineate_client::v1::{CheckFinding, CheckReport, CheckResult};
use serde_json::{Value, json};

use crate::output::{
    Page, Report, number, plain,
    table::{MAX_WIDTH, Side, Table},
};

/// The titles of the [`cells`] of a finding.
pub(super) const TITLES: [&str; 6] = ["state", "about", "statistic", "value", "limit", "detail"];
/// The most findings of a check in a terminal. The other formats have all.
const SHOWN: usize = 20;

/// Removes the causes, such as the errors of sources. They can quote rows, and the readers of a file may have no access to those.
pub(super) fn without_causes(mut report: CheckReport) -> CheckReport {
    for result in &mut report.results {
        for CheckFinding { detail, cause, .. } in result.summary.iter_mut().chain(&mut result.findings) {
            if !cause.is_empty() {
                let harmless = detail.strip_suffix(&format!(": {cause}")).unwrap_or_default();
                *detail = format!("{harmless}; `lineate check` says why");
                cause.clear();
            }
        }
    }
    report
}

pub(super) fn state(result: &CheckResult) -> &str {
    result.summary.as_ref().map_or("unknown", |summary| &summary.state)
}

pub(super) fn detail(result: &CheckResult) -> &str {
    result.summary.as_ref().map_or("", |summary| &summary.detail)
}

pub(super) fn has_passed(result: &CheckResult) -> bool {
    state(result) == "passed"
}

pub(super) fn count(report: &CheckReport, wanted: &str) -> usize {
    report.results.iter().filter(|result| state(result) == wanted).count()
}

/// Such as `2 passed, 1 failed`.
pub(super) fn tally(report: &CheckReport) -> String {
    let counts = ["passed", "failed", "unknown"].map(|state| (count(report, state), state));
    let counts =
        counts.iter().filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}"));
    if report.results.is_empty() { "no checks".to_owned() } else { counts.collect::<Vec<_>>().join(", ") }
}

/// The findings of a result, those that failed first, and those that passed last.
pub(super) fn worst_first(result: &CheckResult) -> Vec<&CheckFinding> {
    let mut findings: Vec<_> = result.findings.iter().collect();
    findings.sort_by_key(|finding| (finding.state != "failed", finding.state == "passed"));
    findings
}

pub(super) fn cells(finding: &CheckFinding) -> [String; 6] {
    let CheckFinding { state, column, statistic, value, limit, detail, .. } = finding.clone();
    [state, column, statistic, figure(value), figure(limit), detail]
}

fn figure(value: Option<f64>) -> String {
    match value {
        Some(value) if value.fract() == 0.0 => value.to_string(),
        Some(value) if value.abs() < 0.001 => format!("{value:.2e}"),
        Some(value) => format!("{value:.4}"),
        None => String::new(),
    }
}

/// Shows a result with those of its findings that have not passed, or with all.
pub(in crate::command) fn show_result(page: &mut Page, result: &CheckResult, with_all: bool) {
    let mark = match state(result) {
        "passed" => style("✓").green(),
        "failed" => style("✗").red(),
        _ => style("?").yellow(),
    };
    let (name, state) = (style(plain(&result.check)).bold(), plain(state(result)));
    let said = match plain(detail(result)) {
        detail if detail.is_empty() => state,
        detail if detail.starts_with(&format!("{state}: ")) => detail,
        detail => format!("{state}: {detail}"),
    };
    page.styled(&format!("{} {name}  {said}  {}", mark.bold(), style(plain(&result.project)).dim()));
    if has_passed(result) && !with_all {
        // The findings of `expect` are named by their condition, as in `(auc >= 0.7)`.
        let is_metric = |one: &&CheckFinding| {
            !one.statistic.is_empty() && one.column.starts_with(&format!("({} ", one.statistic))
        };
        for metric in result.findings.iter().filter(is_metric) {
            page.line(&format!("    {} {}", metric.statistic, figure(metric.value)));
        }
        return;
    }
    let sides = [Side::Left, Side::Left, Side::Left, Side::Right, Side::Right, Side::Left];
    let mut table = Table::new(TITLES.map(str::to_uppercase).into_iter().zip(sides));
    let mut findings = worst_first(result);
    findings.retain(|finding| with_all || finding.state != "passed");
    findings.iter().take(SHOWN).for_each(|finding| table.row(cells(finding)));
    page.table(&table);
    for finding in findings
        .iter()
        .take(SHOWN)
        .filter(|finding| finding.detail.len() > MAX_WIDTH && !detail(result).contains(&finding.detail))
    {
        page.note(&format!("{}: {}", finding.column, finding.detail));
    }
    if let Some(more) = findings.len().checked_sub(SHOWN).filter(|more| *more > 0) {
        page.note(&format!("and {more} more; `--format json` has all"));
    }
    let window = result.summary.as_ref().and_then(|summary| summary.window_us);
    let unless_passed = |text: String| if has_passed(result) { String::new() } else { text };
    page.facts([
        ("window from", window.map(number::time).unwrap_or_default()),
        ("since", unless_passed(result.since_us.map(number::time).unwrap_or_default())),
        ("promoted despite it", result.despite.clone()),
        (
            if result.check.starts_with("gate:") { "model" } else { "models at risk" },
            unless_passed(result.models.join(", ")),
        ),
    ]);
    if !has_passed(result) && !result.query.is_empty() {
        page.note("this query finds the rows:");
        result.query.lines().for_each(|line| page.line(&format!("    {line}")));
    }
}

fn finding_document(finding: &CheckFinding) -> Value {
    json!({
        "state": finding.state,
        "statistic": number::text_or_null(&finding.statistic),
        "value": finding.value,
        "limit": finding.limit,
        "window": finding.window_us.map(number::time),
        "detail": number::text_or_null(&finding.detail),
    })
}

pub(in crate::command) fn result_document(result: &CheckResult) -> Value {
    let findings = result.findings.iter().map(|finding| {
        let mut document = finding_document(finding);
        document["column"] = json!(finding.column);
        document
    });
    let mut document = json!({
        "project": result.project,
        "check": result.check,
        "findings": findings.collect::<Vec<_>>(),
        "models": result.models,
        "query": number::text_or_null(&result.query),
        "checked_at": result.checked_at_us.map(number::time),
        "since": result.since_us.map(number::time),
        "record": number::text_or_null(&result.record),
        "definition": result.definition,
        "despite": number::text_or_null(&result.despite),
    });
    if let (Value::Object(all), Some(Value::Object(summary))) =
        (&mut document, result.summary.as_ref().map(finding_document))
    {
        all.extend(summary);
    }
    document
}

impl Report for CheckReport {
    fn text(&self, page: &mut Page) {
        match self.results.as_slice() {
            [] => page.line("there are no checks; `lineate check --help` shows how to define some"),
            [only] => show_result(page, only, true),
            results => {
                results.iter().for_each(|result| show_result(page, result, false));
                page.gap();
                page.verdict(results.iter().all(has_passed), &tally(self), "");
            }
        }
    }

    fn json(&self) -> Value {
        json!({
            "passed": self.results.iter().all(has_passed),
            "checks": self.results.iter().map(result_document).collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_report_has_no_cause() {
        let finding = |detail: &str, cause: &str| CheckFinding {
            detail: detail.to_owned(),
            cause: cause.to_owned(),
            ..CheckFinding::default()
        };
        let report = |first: CheckFinding| {
            let findings = vec![first.clone(), finding("failed: amount", "")];
            CheckReport {
                results: vec![CheckResult { summary: Some(first), findings, ..CheckResult::default() }],
            }
        };
        assert_eq!(
            without_causes(report(finding("it is broken: bad path: card-4711", "bad path: card-4711"))),
            report(finding("it is broken; `lineate check` says why", ""))
        );
    }
}
