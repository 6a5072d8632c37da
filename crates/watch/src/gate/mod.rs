//! The gate of promotions. [`evaluate`] stores the outputs of a version on a test set, and [`try_gate`] holds them against the expectations.

mod evaluate;
mod groups;
mod own_definitions;
mod scored;
mod test_rows;

use std::collections::BTreeSet;

use lineate_ledger::{Commitment, Record, record::Kind};
use lineate_node::{
    Node,
    impact::{WithdrawnInput, upstream, withdrawals_behind},
};
use lineate_state::{
    StoredAction,
    catalog::watches::{ApprovalCheck, Expectation, Gate, Metric},
    level::Level,
    meta::{DatasetState, EvaluationState, ModelState},
};
use lineate_statistics::metrics::tolerance;
use lineate_types::{
    Action, HasKind, Hash, Name, Phrase, Problem, SPLIT_COLUMN, TimestampUs, VersionedName, phrase,
};
use serde::{Deserialize, Serialize};

pub use self::evaluate::{EvaluationOptions, EvaluationRequest, evaluate};
use self::{
    groups::check_uncut,
    own_definitions::OwnDefinitions,
    scored::{ALL_ROWS, Scored},
    test_rows::{TestRows, check_part, position_of},
};
use crate::{CheckResult, Finding, Result, State, models};

/// The most findings of a report. Those that have passed are left out first.
const FINDINGS: usize = 200;
/// The most bytes of reasons in a refusal, which must fit into a status of gRPC.
const REFUSAL_BYTES: usize = 1_800;
/// The most warnings in a summary.
const WARNINGS: usize = 5;
const APPROVAL: &str = "(approval)";
const DEFINITIONS: &str = "(definitions)";
const USES: &str = "(uses)";
const WITHDRAWN: &str = "(withdrawn rows)";

/// What a gate does with a version that learned from withdrawn rows, or was evaluated on other definitions than its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnWithdrawnRows {
    /// The version fails.
    Refuse,
    /// The report mentions them.
    Warn,
}

/// What a gate says about a version.
#[derive(Debug, Clone)]
pub struct Trial {
    /// The report.
    pub result: CheckResult,
    /// The record of the version that had the alias last.
    pub current: Option<Hash>,
    /// Every reason why it has not passed.
    reasons: Vec<Phrase>,
    /// The level of the store, which decides the form of the recorded report.
    level: Level,
}

/// What a trial has found so far. It goes on after an obstacle, so that one refusal has all reasons.
#[derive(Default)]
struct Judgement {
    findings: Vec<Finding>,
    /// Why a part of the gate cannot be tried.
    obstacles: Vec<Phrase>,
    /// What to say if the version passes.
    passed: String,
    /// What to say in any case.
    warnings: Vec<String>,
}

/// The evaluation of a version that a gate judges.
struct ScoredVersion {
    scores: Scored,
    /// The record of the set that it was evaluated on.
    set: Hash,
    /// Which features that set defines in another way than the version's training sets, with advice.
    redefined: Option<String>,
    /// See [`OwnDefinitions::ambiguity`].
    ambiguity: Option<String>,
}

/// A report as it is recorded with a promotion.
#[derive(Serialize, Deserialize)]
struct Recorded {
    check: String,
    summary: Finding,
    despite: Option<String>,
    findings: Vec<Finding>,
    /// The actions that the details name. Left out below level 20.
    #[serde(skip_serializing_if = "Option::is_none")]
    actions: Option<Vec<StoredAction>>,
}

/// Tries the gate of an alias for a version. `promoter` is the agent that is about to promote the version. Blocks.
///
/// # Errors
/// A record is damaged. Any other error makes the result unknown.
pub fn try_gate(
    node: &Node,
    model: &ModelState,
    alias: &Name,
    gate: &Gate,
    on_withdrawn: OnWithdrawnRows,
    promoter: Option<Hash>,
) -> Result<Trial> {
    let (project, name) = (&model.draft.project, &model.draft.name);
    let holders = node.meta().read().holders(project, name, alias).map_err(lineate_node::Error::from)?;
    let current = holders.first().copied();
    let mut judgement = Judgement::default();
    let approval =
        node.meta().read().check_approval(model, alias, promoter).map_err(lineate_node::Error::from)?;
    judgement.findings.extend(match approval {
        ApprovalCheck::NotNeeded => None,
        ApprovalCheck::Given(record) => {
            Some(Finding::new(APPROVAL, State::Passed, format!("record {record}")))
        }
        ApprovalCheck::Missing(why) => Some(Finding::new(APPROVAL, State::Failed, why)),
    });
    judge_lineage(node, model, on_withdrawn, &mut judgement);
    let rival = current.filter(|current| *current != model.record);
    if let Err(error) = judge_outputs(node, model, rival, gate, on_withdrawn, &mut judgement) {
        judgement.obstacles.insert(0, error.phrase());
    }
    let (mut summary, reasons) = (judgement.summary(), judgement.reasons());
    let mut findings = judgement.findings;
    if let Some(detail) = summary.detail.as_mut().filter(|_| holders.contains(&model.record)) {
        detail.push("; it has had the alias, so it may always get it again");
    }
    findings.sort_by_key(|finding| (!finding.column.starts_with('('), std::cmp::Reverse(finding.state)));
    if let Some(detail) = summary.detail.as_mut().filter(|_| findings.len() > FINDINGS) {
        detail.push(format!("; {FINDINGS} of {} findings are listed", findings.len()));
    }
    findings.truncate(FINDINGS);
    let result = CheckResult::new(project, format!("gate:{name}@{alias}"), node.time().now(), summary);
    let level = node.meta().read().level();
    Ok(Trial {
        result: CheckResult { findings, models: vec![models::title(model)], ..result },
        current,
        reasons,
        level,
    })
}

/// Judges whether the version learned from withdrawn rows. If it only may have, that is a warning.
fn judge_lineage(node: &Node, model: &ModelState, on_withdrawn: OnWithdrawnRows, judgement: &mut Judgement) {
    for input in withdrawals_behind(node.meta(), model.record) {
        let detail = format!("it was {}", made_from(&input));
        match (input.verdict.doubt(), on_withdrawn) {
            (None, OnWithdrawnRows::Refuse) => {
                let detail = format!("{detail}, so train it again on a new training set");
                judgement.findings.push(Finding::new(WITHDRAWN, State::Failed, detail));
            }
            _ => judgement.warnings.push(detail),
        }
    }
    if lacks_inputs(node, model.record) {
        judgement.warnings.push("it records no inputs, so withdrawn rows cannot be ruled out".to_owned());
    }
}

/// Whether rows were withdrawn, and the lineage of a version has no data by which to rule them out. Blocks.
pub fn lacks_inputs(node: &Node, model: Hash) -> bool {
    {
        let meta = node.meta().read();
        let has_sets = |state: &ModelState| state.record == model && !state.draft.datasets.is_empty();
        if !meta.has_withdrawn_rows() || meta.models().any(has_sets) {
            return false;
        }
    }
    let lineage = upstream(node.meta(), model);
    // Rows lead to their view.
    let kinds = [Kind::Source, Kind::View, Kind::Service, Kind::Dataset];
    kinds.into_iter().all(|kind| lineage.of_kind(kind).is_empty())
}

fn made_from(input: &WithdrawnInput) -> String {
    match input.verdict.doubt() {
        None => format!("made from withdrawn {}", input.title),
        Some(doubt) => format!("possibly made from withdrawn {} ({doubt})", input.title),
    }
}

/// Says which of these columns a test set lacks, and whether it lacks the part.
pub fn lacks_of(test: &DatasetState, columns: &[&str], part: Option<&str>) -> Vec<String> {
    let of_columns = columns.iter().filter_map(|name| position_of(test, name).err());
    let of_part = part.and_then(|part| check_part(test, part).err());
    let in_parts = lineate_training::refuse_parts(test).err().map(|error| error.to_string());
    in_parts.into_iter().chain(of_columns.chain(of_part).map(|error| error.to_string())).collect()
}

/// The command that evaluates a version as a gate needs it.
fn command_to_evaluate(title: &str, test: &VersionedName, gate: &Gate) -> Phrase {
    let action = |label: &str| match &gate.split {
        Some(part) => Action::evaluate_split(title, test, part, label),
        None => Action::evaluate(title, test, label),
    };
    match Name::new(&gate.label) {
        Ok(label) => action(label.as_str()).into(),
        // Another client would take the quotes of the shell for a part of the label.
        Err(_) => action(&format!("'{}'", gate.label.replace('\'', r"'\''"))).text().into(),
    }
}

/// Judges the outputs of the version on the test set. Returns the obstacle that ends this.
fn judge_outputs(
    node: &Node,
    model: &ModelState,
    rival: Option<Hash>,
    gate: &Gate,
    on_redefined: OnWithdrawnRows,
    judgement: &mut Judgement,
) -> Result<()> {
    let Judgement { findings, obstacles, passed, warnings } = judgement;
    let wanted = VersionedName { name: gate.test.clone(), version: Some(gate.test_version) };
    let test = node.records().dataset(&model.draft.project, &wanted)?;
    lineate_training::refuse_parts(&test)?;
    [&gate.label].into_iter().chain(&gate.group).try_for_each(|name| position_of(&test, name).map(drop))?;
    gate.split.iter().try_for_each(|part| check_part(&test, part))?;
    if let (Some(part), Some(group)) = (&gate.split, &gate.group) {
        check_uncut(&TestRows::new(node, &test, Some(part.as_str()))?, group)?;
    }
    let tested = test_rows::title(&test, gate.split.as_deref());
    let withdrawn = withdrawals_behind(node.meta(), test.record);
    warnings.extend(withdrawn.iter().map(|input| format!("the test set was {}", made_from(input))));
    let evaluations = node.meta().read().evaluations().to_vec();
    // A trainer can send the labels for the candidate, or noise for its rival.
    let candidate = model.record;
    let by = if gate.approvers.is_some() { " by an approver who is no author of the candidate" } else { "" };
    let scored = |model: &ModelState| -> Result<ScoredVersion> {
        let definitions = OwnDefinitions::of(node, model, &test, by);
        let mut accepted: Vec<&EvaluationState> = evaluations
            .iter()
            .filter(|one| one.draft.model == model.record)
            .filter(|one| {
                is_of_gate(one, &test, gate) || is_of_equivalent_set(node, one, &definitions, &test, gate)
            })
            .collect();
        let OwnDefinitions { redefined, ambiguity, .. } = definitions;
        // The last one counts. An evaluation on the version's own definitions goes after all those on others.
        if redefined.is_some() {
            accepted.sort_by_key(|one| one.draft.test != test.record);
        }
        let newest = newest_outputs(node, accepted.into_iter(), &candidate, gate)?;
        let (set, outputs) = newest.ok_or_else(|| {
            if let Some(advice) = &redefined {
                return crate::invalid(advice.clone());
            }
            let title = models::title(model);
            let evaluate = command_to_evaluate(&title, &wanted, gate);
            let why =
                phrase!("{title} was not evaluated on {tested}{by}; run {evaluate}"; evaluate = evaluate);
            crate::Error::from(Problem::invalid(why))
        })?;
        if set == test.record {
            let scores = Scored::read(node, &outputs, None, gate)?;
            return Ok(ScoredVersion { scores, set, redefined, ambiguity });
        }
        let of_gate = TestRows::new(node, &test, gate.split.as_deref())?;
        Ok(ScoredVersion {
            scores: Scored::read(node, &outputs, Some(&of_gate), gate)?,
            set,
            redefined: None,
            ambiguity,
        })
    };
    let is_needed = gate.expect.iter().any(|expectation| expectation.current.is_some());
    let scored_rival = |record: Hash| -> Result<ScoredVersion> {
        let rival = node.meta().read().models().find(|other| other.record == record).cloned();
        let why = phrase!(
            "the version that had the alias was removed, so there is no `current`; {despite} promotes this one";
            despite = Action::despite_reason()
        );
        scored(&rival.ok_or_else(|| Problem::invalid(why))?)
    };
    let current = rival.filter(|_| is_needed).map(scored_rival).transpose().unwrap_or_else(|error| {
        obstacles.push(error.phrase());
        None
    });
    warnings.extend(current.as_ref().and_then(|version| version.redefined.clone()));
    let current = current.map(|version| version.scores);
    let uses = uses(node, &evaluations, &test, gate);
    let is_left = gate.uses.is_none_or(|most| uses <= most);
    let of_uses = |detail: &str| {
        Finding::new(USES, State::of(is_left), detail).measured(
            "versions",
            uses.into(),
            gate.uses.map(f64::from),
        )
    };
    if !is_left {
        findings.push(of_uses("too many versions were evaluated on these labels; choose a new test set"));
    }
    let ScoredVersion { scores: own, set, redefined, ambiguity } = scored(model)?;
    warnings.extend(ambiguity);
    if let Some(detail) = redefined {
        match on_redefined {
            OnWithdrawnRows::Refuse => findings.push(Finding::new(DEFINITIONS, State::Failed, detail)),
            OnWithdrawnRows::Warn => warnings.push(detail),
        }
    }
    if set != test.record {
        let title = models::dataset(&node.meta().read(), &set).map(|other| test_rows::title(other, None));
        let title = title.unwrap_or_else(|| "a removed set".to_owned());
        warnings.push(format!("it was evaluated on {title}, with the labels of {wanted}"));
        let withdrawn = withdrawals_behind(node.meta(), set);
        warnings.extend(withdrawn.iter().map(|input| format!("{title} was {}", made_from(input))));
    }
    // The first version has none to be compared with.
    let applies = |expectation: &&Expectation| expectation.current.is_none() || current.is_some();
    let mut with_few_groups = 0;
    for slice in own.slices() {
        let has_few_groups = own.has_few_groups(slice);
        with_few_groups += usize::from(has_few_groups);
        let is_judged =
            |expectation: &&Expectation| !(has_few_groups && expectation.metrics().any(Metric::needs_groups));
        let expect = gate.expect.iter().filter(applies).filter(is_judged);
        findings.extend(expect.map(|expectation| finding(expectation, slice, &own, current.as_ref())));
    }
    let rows = own.rows();
    if is_left {
        // The rows of a group are not independent, so each group is one sample.
        let (what, samples) =
            own.groups().map_or(("accuracies", rows), |groups| ("metrics of groups", groups));
        let tolerance = tolerance(samples, gate.uses.unwrap_or(uses));
        findings.push(of_uses(&format!("a difference of {what} is certain to ±{tolerance:.3}")));
    }
    let groups = own.groups().map(|groups| format!(" in {groups} groups")).unwrap_or_default();
    *passed = match own.slices().count() - 1 {
        0 if gate.slices.is_empty() => format!("{rows} rows{groups} of {tested}"),
        0 => format!("{rows} rows{groups} of {tested}; no slice was judged, because none has 100 rows"),
        slices => format!("{rows} rows{groups} of {tested}, and {slices} slices"),
    };
    if with_few_groups > 0 {
        warnings.push(format!(
            "rankings were not judged in {with_few_groups} of the slices, for lack of 100 groups"
        ));
    }
    if is_needed && current.is_none() {
        *passed += "; no other version has the alias, so expectations with `current` do not apply";
    }
    let trained_on = models::training_sets(&node.meta().read(), model);
    if trained_on.contains(&test.record) || trained_on.contains(&set) {
        *passed += "; the version was trained on this set, so its metrics flatter it";
        // A version names the whole set, also if it learned only from another part.
        if let Some(part) = &gate.split {
            *passed += &format!(", unless its training left out the part `{part}`");
        }
    }
    Ok(())
}

/// The test set and the outputs of the last of some evaluations that counts for a candidate, and whose outputs were not removed.
fn newest_outputs<'e>(
    node: &Node,
    evaluations: impl DoubleEndedIterator<Item = &'e EvaluationState>,
    candidate: &Hash,
    gate: &Gate,
) -> Result<Option<(Hash, DatasetState)>> {
    let meta = node.meta().read();
    for one in evaluations.rev() {
        let counts = match &gate.approvers {
            Some(approvers) => meta
                .is_independent_evaluation(one, candidate, approvers)
                .map_err(lineate_node::Error::from)?,
            None => true,
        };
        if let Some(outputs) = models::dataset(&meta, &one.draft.outputs)
            .filter(|outputs| counts && outputs.rows_removed.is_none())
        {
            return Ok(Some((one.draft.test, outputs.clone())));
        }
    }
    Ok(None)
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

/// Whether an evaluation is of the rows and the labels that a gate tests.
fn is_of_gate(evaluation: &EvaluationState, test: &DatasetState, gate: &Gate) -> bool {
    let draft = &evaluation.draft;
    (draft.test, &draft.split, &draft.label) == (test.record, &gate.split, &gate.label)
}

/// Whether an evaluation is of a set that has the labels and the split of a gate's test set, and was made with the service of a model.
fn is_of_equivalent_set(
    node: &Node,
    evaluation: &EvaluationState,
    definitions: &OwnDefinitions,
    test: &DatasetState,
    gate: &Gate,
) -> bool {
    let draft = &evaluation.draft;
    if draft.split != gate.split || draft.label != gate.label {
        return false;
    }
    // The outputs were joined like their test set, which may have been removed since.
    let meta = node.meta().read();
    let is_joined_alike = models::dataset(&meta, &draft.outputs).is_some_and(|outputs| {
        outputs.draft.mode == test.draft.mode
            && outputs.draft.spine.time_column == test.draft.spine.time_column
            && definitions.has_service_of(outputs)
    });
    drop(meta);
    // Keys and times must be equal, too. Further columns are allowed, since another service can need them.
    let of_labels = test.draft.columns.iter().take(test.draft.spine.columns as usize);
    let mut names: Vec<&str> = of_labels.map(|column| column.name.as_str()).collect();
    // The group can be a feature, and smaller groups are easier to rank.
    names.extend(gate.group.as_deref());
    if gate.split.is_some() {
        names.push(SPLIT_COLUMN);
    }
    is_joined_alike
        && names.into_iter().all(|name| {
            let expected = labels_hash(node, &test.record, name);
            expected.is_some() && labels_hash(node, &draft.test, name) == expected
        })
}

/// The number of model versions that were evaluated on the rows of a gate, or on any with the same labels. Other parts do not count.
fn uses(node: &Node, evaluations: &[EvaluationState], test: &DatasetState, gate: &Gate) -> u32 {
    let whole = labels_hash(node, &test.record, &gate.label);
    // Only its evaluations have the labels of a part by themselves.
    let of_part = evaluations.iter().filter(|one| gate.split.is_some() && is_of_gate(one, test, gate));
    let part = of_part.rev().find_map(|one| labels_hash(node, &one.draft.outputs, &gate.label));
    let is_same = |one: &&EvaluationState| {
        let draft = &one.draft;
        let has = |labels: Option<Hash>| {
            labels.is_some()
                && [draft.test, draft.outputs]
                    .iter()
                    .any(|set| labels_hash(node, set, &draft.label) == labels)
        };
        let overlaps = draft.split.is_none() || gate.split.is_none() || draft.split == gate.split;
        (overlaps && (draft.test == test.record || has(whole))) || has(part)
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
        let actions = findings.iter().chain([&summary]).flat_map(Finding::stored_actions).collect();
        let actions = (self.level >= Level::V0_20).then_some(actions);
        let recorded = Recorded { check, summary, despite: despite.map(str::to_owned), findings, actions };
        serde_json::to_string(&recorded).expect("invariant: texts and numbers are JSON")
    }

    /// Why the version is refused, in one line. Reasons that do not fit are counted.
    pub fn refusal(&self) -> Phrase {
        let Some((first, others)) = self.reasons.split_first() else {
            return self.result.summary.detail.clone().unwrap_or_default();
        };
        let mut line = first.clone();
        for (listed, reason) in others.iter().enumerate() {
            if line.len() + reason.len() > REFUSAL_BYTES {
                line.push(format!("; and {} more", others.len() - listed));
                break;
            }
            line.push(phrase!("; {reason}"; reason = reason));
        }
        line
    }
}

impl Judgement {
    fn summary(&self) -> Finding {
        let (least, passed) = match self.obstacles.is_empty() {
            true => (State::Passed, self.passed.clone()),
            false => (State::Unknown, String::new()),
        };
        let Finding { state, detail, .. } = Finding::summary(&self.findings, passed);
        let more = self.warnings.len().saturating_sub(WARNINGS);
        let mut parts = Vec::from_iter(detail.filter(|_| !self.findings.is_empty()));
        parts.extend(self.obstacles.iter().cloned());
        parts.extend(self.warnings.iter().take(WARNINGS).map(Phrase::from));
        parts.extend((more > 0).then(|| phrase!("and {more} more")));
        Finding::new("", state.max(least), Phrase::join(parts, "; "))
    }

    /// One reason of each kind comes first, so that many slices do not hide another expectation.
    fn reasons(&self) -> Vec<Phrase> {
        let mut kinds = BTreeSet::new();
        let bad = self.findings.iter().filter(|finding| finding.state != State::Passed);
        let (first, further): (Vec<_>, Vec<_>) =
            bad.partition(|finding| kinds.insert(finding.statistic.clone()));
        let reason = |finding: &Finding| {
            let detail = finding.detail.clone().unwrap_or_default();
            match finding.column.as_str() {
                ALL_ROWS | APPROVAL | DEFINITIONS | USES | WITHDRAWN => detail,
                slice => phrase!("in {slice}, {detail}"; detail = detail),
            }
        };
        self.obstacles.iter().cloned().chain(first.into_iter().chain(further).map(reason)).collect()
    }
}

/// Reads a report that was recorded at a time, and why the version was promoted despite it. `None` if it was erased.
pub fn recorded_report(project: &Name, at: TimestampUs, text: &str) -> Option<(CheckResult, Option<String>)> {
    let Recorded { check, summary, despite, findings, actions } = serde_json::from_str(text).ok()?;
    let restore = |finding: Finding| finding.with_stored_actions(actions.as_deref());
    let (summary, findings) = (restore(summary), findings.into_iter().map(restore).collect());
    Some((CheckResult { findings, ..CheckResult::new(project, check, at, summary) }, despite))
}
