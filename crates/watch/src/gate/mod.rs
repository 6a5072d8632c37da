//! The gate of promotions. [`evaluate`] stores the outputs of a version on a test set, and [`try_gate`] holds them against the expectations.

mod evaluate;
mod scored;

use std::collections::BTreeSet;

use lineate_ledger::{Commitment, Record};
use lineate_node::Node;
use lineate_state::{
    catalog::watches::{Expectation, Gate},
    meta::{DatasetState, EvaluationState, ModelState},
};
use lineate_statistics::metrics::tolerance;
use lineate_types::{Hash, Name, TimestampUs, VersionedName};
use serde::{Deserialize, Serialize};

pub use self::evaluate::{EvaluationRequest, evaluate};
use self::scored::{ALL_ROWS, Scored, position_of};
use crate::{CheckResult, Finding, Result, State, models};

/// The most findings of a report. Those that have passed are left out first.
const FINDINGS: usize = 200;

/// What a gate says about a version.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Trial {
    /// The report.
    pub result: CheckResult,
    /// The record of the version that had the alias last.
    pub current: Option<Hash>,
}

/// A report as it is recorded with a promotion.
#[derive(Serialize, Deserialize)]
struct Recorded {
    check: String,
    summary: Finding,
    despite: Option<String>,
    findings: Vec<Finding>,
}

/// Tries the gate of an alias for a version. Blocks.
///
/// # Errors
/// A record is damaged. Any other error makes the result unknown.
pub fn try_gate(node: &Node, model: &ModelState, alias: &Name, gate: &Gate) -> Result<Trial> {
    let (project, name) = (&model.draft.project, &model.draft.name);
    let holders = node.meta().read().holders(project, name, alias).map_err(lineate_node::Error::from)?;
    let current = holders.first().copied();
    let (mut summary, mut findings) =
        match judge(node, model, current.filter(|current| *current != model.record), gate) {
            Ok((findings, passed)) => (Finding::summary(&findings, passed), findings),
            Err(error) => (Finding::new("", State::Unknown, error.to_string()), Vec::new()),
        };
    if let Some(detail) = summary.detail.as_mut().filter(|_| holders.contains(&model.record)) {
        *detail += "; it has had the alias, so it may always get it again";
    }
    findings.sort_by_key(|finding| (!finding.column.starts_with('('), std::cmp::Reverse(finding.state)));
    if let Some(detail) = summary.detail.as_mut().filter(|_| findings.len() > FINDINGS) {
        *detail += &format!("; {FINDINGS} of {} findings are listed", findings.len());
    }
    findings.truncate(FINDINGS);
    let result = CheckResult::new(project, format!("gate:{name}@{alias}"), node.time().now(), summary);
    Ok(Trial { result: CheckResult { findings, models: vec![models::title(model)], ..result }, current })
}

/// Returns the findings, and what to say if all have passed.
fn judge(
    node: &Node,
    model: &ModelState,
    rival: Option<Hash>,
    gate: &Gate,
) -> Result<(Vec<Finding>, String)> {
    let wanted = VersionedName { name: gate.test.clone(), version: Some(gate.test_version) };
    let test = node.records().dataset(&model.draft.project, &wanted)?;
    position_of(&test, &gate.label)?;
    let evaluations = node.meta().read().evaluations().to_vec();
    let scored = |model: &ModelState| {
        let is_it = |one: &&EvaluationState| {
            (one.draft.model, one.draft.test, &one.draft.label) == (model.record, test.record, &gate.label)
        };
        let outputs = evaluations
            .iter()
            .rev()
            .filter(is_it)
            .find_map(|one| models::dataset(&node.meta().read(), &one.draft.outputs).cloned());
        let outputs = outputs.ok_or_else(|| {
            let (title, label) = (models::title(model), &gate.label);
            let label = Name::new(label).map_or_else(|_| format!("'{}'", label.replace('\'', r"'\''")), |name| name.to_string());
            crate::invalid(format!(
                "{title} was not evaluated on {wanted}; run `lineate model evaluate {title} --test {wanted} --label {label} --outputs FILE`"
            ))
        })?;
        Scored::read(node, &outputs, &gate.label, &gate.slices)
    };
    let own = scored(model)?;
    let is_needed = gate.expect.iter().any(|expectation| expectation.current.is_some());
    let scored_rival = |record: Hash| {
        let rival = node.meta().read().models().find(|other| other.record == record).cloned();
        let why = "the version that had the alias was removed, so there is no `current`; `--despite REASON` promotes this one";
        scored(&rival.ok_or_else(|| crate::invalid(why.to_owned()))?)
    };
    let current = rival.filter(|_| is_needed).map(scored_rival).transpose()?;
    let mut findings = Vec::new();
    for slice in own.slices() {
        // The first version has none to be compared with.
        let expect =
            gate.expect.iter().filter(|expectation| expectation.current.is_none() || current.is_some());
        findings.extend(expect.map(|expectation| finding(expectation, slice, &own, current.as_ref())));
    }
    let uses = uses(node, &evaluations, &test, &gate.label);
    let (rows, is_left) = (own.rows(), gate.uses.is_none_or(|most| uses <= most));
    let detail = match is_left {
        true => format!(
            "a difference of accuracies is certain to ±{:.3}",
            tolerance(rows, gate.uses.unwrap_or(uses))
        ),
        false => "too many versions were evaluated on these labels; choose a new test set".to_owned(),
    };
    findings.push(Finding::new("(uses)", State::of(is_left), detail).measured(
        "versions",
        uses.into(),
        gate.uses.map(f64::from),
    ));
    let mut passed = match own.slices().count() - 1 {
        0 if gate.slices.is_empty() => format!("{rows} rows of {wanted}"),
        0 => format!("{rows} rows of {wanted}; no slice was judged, because none has 100 rows"),
        slices => format!("{rows} rows of {wanted}, and {slices} slices"),
    };
    if is_needed && current.is_none() {
        passed += "; no other version has the alias, so expectations with `current` do not apply";
    }
    if models::training_sets(&node.meta().read(), model).contains(&test.record) {
        passed += "; the version was trained on this set, so its metrics flatter it";
    }
    Ok((findings, passed))
}

fn finding(expectation: &Expectation, slice: &str, own: &Scored, current: Option<&Scored>) -> Finding {
    let base =
        expectation.current.zip(current).map_or(Ok(0.0), |(metric, current)| current.measure(metric, slice));
    let statistic = expectation.to_string();
    match (own.measure(expectation.metric, slice), base) {
        (Ok(value), Ok(base)) => {
            let limit = base + expectation.number;
            let is_met = expectation.is_met(value, limit);
            let detail = if is_met {
                String::new()
            } else {
                format!("{statistic} does not hold: {value:.4} against {limit:.4}")
            };
            Finding::new(slice, State::of(is_met), detail).measured(&statistic, value, Some(limit))
        }
        (Err(why), _) | (_, Err(why)) => {
            let is_of_slice = slice != ALL_ROWS && own.measure(expectation.metric, slice).is_err();
            let advice =
                if is_of_slice { "; expect another metric, or leave the column out of `slices`" } else { "" };
            let unknown =
                Finding::new(slice, State::Unknown, format!("{statistic} is unknown: {why}{advice}"));
            Finding { statistic: Some(statistic), ..unknown }
        }
    }
}

/// The number of model versions that were evaluated on a test set, or on any with the same labels.
fn uses(node: &Node, evaluations: &[EvaluationState], test: &DatasetState, label: &str) -> u32 {
    let own = labels_hash(node, &test.record, label);
    let is_same = |one: &&EvaluationState| {
        let sets = [one.draft.test, one.draft.outputs];
        one.draft.test == test.record
            || (own.is_some() && sets.iter().any(|set| labels_hash(node, set, &one.draft.label) == own))
    };
    evaluations.iter().filter(is_same).map(|one| one.draft.model).collect::<BTreeSet<_>>().len() as u32
}

/// The logical hash of a column of a training set, also of a removed one. `None` if it was erased.
fn labels_hash(node: &Node, record: &Hash, label: &str) -> Option<Hash> {
    let (position, hashes) = {
        let meta = node.meta().read();
        let Record::Dataset(recorded) = meta.ledger().record(record).ok()?? else { return None };
        let hashes =
            models::dataset(&meta, record).map_or(recorded.hashes, |set| Commitment(set.draft.hashes));
        (recorded.columns.iter().position(|column| column.name == label)?, hashes)
    };
    node.texts().open_hashes(hashes).ok()??.get(position).copied()
}

impl Trial {
    /// The text of the report for the record. `despite` is why the version is promoted although it has not passed.
    pub fn report(&self, despite: Option<&str>) -> String {
        let CheckResult { check, summary, findings, .. } = self.result.clone();
        let recorded = Recorded { check, summary, despite: despite.map(str::to_owned), findings };
        serde_json::to_string(&recorded).expect("invariant: texts and numbers are JSON")
    }

    /// Why the version is refused, in one line.
    pub fn refusal(&self) -> String {
        let CheckResult { summary, findings, .. } = &self.result;
        let bad = findings.iter().filter(|finding| finding.state != State::Passed);
        let reason = |finding: &Finding| {
            let place = if finding.column == ALL_ROWS || finding.column == "(uses)" {
                String::new()
            } else {
                format!("in {}, ", finding.column)
            };
            format!("{place}{}", finding.detail.as_deref().unwrap_or_default())
        };
        let reasons: Vec<String> = bad.take(3).map(reason).collect();
        if reasons.is_empty() { summary.detail.clone().unwrap_or_default() } else { reasons.join("; ") }
    }
}

/// Reads a report that was recorded at a time, and why the version was promoted despite it. `None` if it was erased.
pub fn recorded_report(project: &Name, at: TimestampUs, text: &str) -> Option<(CheckResult, Option<String>)> {
    let Recorded { check, summary, despite, findings } = serde_json::from_str(text).ok()?;
    Some((CheckResult { findings, ..CheckResult::new(project, check, at, summary) }, despite))
}
