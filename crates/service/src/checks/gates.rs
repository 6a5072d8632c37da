//! Evaluations on test sets, and the gates that promotions pass.

use lineate_ledger::{Commitment, record::Assertion};
use lineate_node::api::{PromotionRequest, TriedGate};
use lineate_proto::v1::{
    CheckReport, CheckResult, EvaluateModelEvent, EvaluateModelRequest, Evaluation,
    evaluate_model_event::Event,
};
use lineate_state::{
    catalog::watches::{ApprovalCheck, Gate, Watch},
    meta::{EvaluationState, ModelState},
};
use lineate_types::{AccessRole, Action, ErrorKind, Hash, Name, Phrase, Problem, phrase};
use lineate_watch::{
    State,
    gate::{self, EvaluationOptions, EvaluationRequest, OnWithdrawnRows, Trial},
};

use super::message;
use crate::{
    App, Error, Result, blocking, datasets,
    lineage::approvals::approving_groups,
    messages::parse::upload_id,
    streams::{Events, work},
    trace,
};

/// The most approvers that a refusal names.
const NAMED_APPROVERS: usize = 3;

/// Stores the outputs of a version on a test set, and records their metrics. Streams progress, then the evaluation.
///
/// # Errors
/// The version or the test set does not exist, or the caller has neither the role `write` nor `audit` in their project.
pub fn evaluate(app: &App, request: EvaluateModelRequest) -> Result<Events<EvaluateModelEvent>> {
    trace::about("model", &request.model);
    let upload = app.node().writes().uploads().take(upload_id(&request.outputs_upload_id)?)?;
    let reader = app.with_role(AccessRole::Read);
    let model = reader.model(&request.model)?;
    let project = &model.draft.project;
    app.require_write_or_audit(project)?;
    let test = if request.test.contains('/') { request.test } else { format!("{project}/{}", request.test) };
    let test = datasets::find(&reader, &test)?;
    if test.draft.project != *project {
        return Err(Error::Invalid(format!("the test set must be in the project of the model, `{project}`")));
    }
    let mut options = EvaluationOptions {
        split: Some(request.split).filter(|part| !part.is_empty()),
        group: Some(request.group).filter(|column| !column.is_empty()),
        k: request.k,
        ..EvaluationOptions::default()
    };
    let request =
        EvaluationRequest { model, test, label: request.label, outputs: (upload, request.outputs_name) };
    let worker = app.clone();
    work::run(
        app,
        |progress| async move {
            worker.record_scan_of_dataset(crate::reads::Action::Query, &request.test).await?;
            let (caller, draft) = (worker.clone(), &request.model.draft);
            let (project, name) = (draft.project.clone(), draft.name.clone());
            options.approving_groups = blocking(move || approving_groups(&caller, &project, &name)).await?;
            Ok(evaluation(
                &worker,
                &gate::evaluate(worker.node(), worker.principal(), request, options, progress).await?,
            ))
        },
        |progress| EvaluateModelEvent { event: Some(Event::Progress(progress)) },
        |report| EvaluateModelEvent { event: Some(Event::Report(report)) },
    )
}

/// Tries all gates of a model for one version.
pub(super) async fn try_all(app: &App, model: &str) -> Result<CheckReport> {
    let (model, mut results) = (app.model(model)?, Vec::new());
    let catalog = app.catalog();
    for defined in
        catalog.watches().filter(|defined| defined.project == model.draft.project).collect::<Vec<_>>()
    {
        let Watch::Monitor(monitor) = &defined.watch else { continue };
        if let Some(gate) = monitor.gate.as_ref().filter(|_| monitor.model == model.draft.name) {
            app.record_scan(crate::reads::Action::Query, &defined.project, &super::title(defined)).await?;
            let trial = try_one(app, model.clone(), monitor.alias.clone(), gate.clone(), None).await?;
            results.push(super::with_definition(app, message(trial.result), defined).await?);
        }
    }
    if results.is_empty() {
        let name = &model.draft.name;
        let why = phrase!(
            "model `{name}` has no gate; add `gate` to its monitor, or run that with {check}";
            check = Action::check(format!("model:{name}"))
        );
        return Err(Problem::new(ErrorKind::NotFound, why).into());
    }
    Ok(CheckReport { results })
}

async fn try_one(
    app: &App,
    model: ModelState,
    alias: Name,
    gate: Gate,
    promoter: Option<Hash>,
) -> Result<Trial> {
    let node = app.node().clone();
    let on_withdrawn = if app.protects_records() { OnWithdrawnRows::Refuse } else { OnWithdrawnRows::Warn };
    blocking(move || Ok(gate::try_gate(&node, &model, &alias, &gate, on_withdrawn, promoter)?)).await
}

/// Whether an alias has a gate that also covers its other spellings, and the deletion of its version, in the protocols of other tools.
pub fn is_protected(app: &App, project: &Name, model: &Name, alias: &Name) -> bool {
    let catalog = app.catalog();
    let gate = catalog.monitor(project, model, alias).and_then(|monitor| monitor.gate.as_ref());
    gate.is_some_and(|gate| app.protects_records() || gate.approvers.is_some())
}

/// Whether a gate of a model has approvers.
pub fn has_approvers(app: &App, project: &Name, model: &Name) -> bool {
    !app.catalog().aliases_with_approvers(project, model).is_empty()
}

/// Whether clients that ask for an alias of the model `named` rely on approvers, and the model `actual` does not have the same gate.
pub fn evades_approvers(app: &App, project: &Name, named: &Name, actual: &Name, alias: &Name) -> bool {
    let catalog = app.catalog();
    let [expected, own] = [named, actual]
        .map(|model| catalog.monitor(project, model, alias).and_then(|monitor| monitor.gate.as_ref()));
    expected.is_some_and(|gate| gate.approvers.is_some()) && expected != own
}

/// Checks that the caller may take away the version that clients of a gated alias get.
///
/// # Errors
/// It lacks the role `operate` in the project.
pub fn check_removal(app: &App, project: &Name, model: &Name, alias: &Name) -> Result<()> {
    let why =
        format!("{model}@{alias} has a gate, so promote another version first; to take its version away");
    app.check_operator(project, &why)
}

/// Tries the gate that a promotion must pass, if there is one. An operator can overrule it with a reason, unless an approval is missing.
pub(crate) async fn pass(
    app: &App,
    promotion: &PromotionRequest,
    despite: Option<&str>,
) -> Result<Option<TriedGate>> {
    let PromotionRequest { project, model, alias, .. } = promotion;
    let (gate, state, has_approvers) = {
        let meta = app.node().meta().read();
        let (project, version) = (meta.catalog().project(project.as_ref())?, model.version.unwrap_or(0));
        let state = meta.model_versions(&project, &model.name).iter().find(|state| state.version == version);
        let has_approvers = !meta.catalog().approvers(&project, &model.name, alias).is_empty();
        (meta.gate_before(&project, &model.name, version, alias)?.cloned(), state.cloned(), has_approvers)
    };
    let Some((gate, state)) = gate.zip(state) else { return Ok(None) };
    let project = state.draft.project.clone();
    if despite.is_some() {
        app.for_operating()?.check_project(&project)?;
    }
    let (mut promoter, mut advice) = (None, Phrase::default());
    if has_approvers {
        let (caller, version, wanted) = (app.clone(), state.clone(), alias.clone());
        let (agent, missing) = blocking(move || missing_approval(&caller, &version, &wanted)).await?;
        promoter = agent;
        if let Some(MissingApproval { why, remedy }) = missing {
            // Otherwise the trial finds it, too, together with all other reasons.
            if despite.is_some() {
                let refusal = phrase!(
                    "{model} does not pass the gate of `{alias}`: {why}, and {option} does not overrule that; {remedy}";
                    option = Action::option_despite(),
                    remedy = remedy
                );
                return Err(Error::Gate(refusal));
            }
            advice = phrase!("; {remedy}"; remedy = remedy);
        }
    }
    let _permit = app.heavy_permit_for(Some(project.clone()))?;
    let trial = try_one(app, state, alias.clone(), gate.clone(), promoter).await?;
    let has_passed = trial.result.summary.state == State::Passed;
    if !has_passed && despite.is_none() {
        return Err(Error::Gate(phrase!(
            "{model} does not pass the gate of `{alias}`: {why}{advice}; {check} shows the report";
            why = trial.refusal(),
            advice = advice,
            check = Action::check(format!("model:{project}/{model}"))
        )));
    }
    Ok(Some(TriedGate {
        gate,
        current: trial.current,
        report: trial.report(despite.filter(|_| !has_passed)),
    }))
}

/// Why a promotion lacks its approval, and who can give one.
struct MissingApproval {
    why: String,
    remedy: Phrase,
}

/// Returns the agent of the caller, and the approval that its promotion lacks. The state machine checks the same. Blocks.
fn missing_approval(
    app: &App,
    model: &ModelState,
    alias: &Name,
) -> Result<(Option<Hash>, Option<MissingApproval>)> {
    let promoter = app.node().access().agent(app.principal())?;
    let check = app.node().meta().read().check_approval(model, alias, promoter)?;
    let ApprovalCheck::Missing(why) = check else { return Ok((promoter, None)) };
    let (catalog, project, name) = (app.catalog(), &model.draft.project, &model.draft.name);
    let approvers = catalog.approvers(project, name, alias);
    let shown = |agent: &Hash| format!("`{}`", app.node().texts().shown_text(Commitment(*agent)));
    let mut names: Vec<String> = approvers.iter().take(NAMED_APPROVERS).map(shown).collect();
    names.extend((approvers.len() > NAMED_APPROVERS).then(|| "another approver".to_owned()));
    let approve = Action::approve(format!("model:{project}/{name}@v{}", model.version), alias);
    let remedy = phrase!("ask {} to run {approve}", names.join(" or "); approve = approve);
    Ok((promoter, Some(MissingApproval { why, remedy })))
}

/// The evaluations of a version, oldest first.
pub(crate) fn evaluations(app: &App, model: &Hash) -> Vec<Evaluation> {
    let own: Vec<_> = app
        .node()
        .meta()
        .read()
        .evaluations()
        .iter()
        .filter(|one| one.draft.model == *model)
        .cloned()
        .collect();
    own.iter().map(|one| evaluation(app, one)).collect()
}

/// The reports with which a version was promoted, oldest first. Reads from disk, so it must run on a blocking thread.
pub(crate) fn reports(app: &App, model: &ModelState) -> Result<Vec<CheckResult>> {
    let assertions = app.node().meta().read().ledger().assertions_about(&model.record)?;
    let reports =
        assertions.into_iter().filter(|(_, assertion)| assertion.predicate.as_str() == Assertion::GATE);
    let reports = reports.filter_map(|(entry, assertion)| {
        let text = app.node().texts().text(assertion.value?)?;
        let (result, despite) =
            gate::recorded_report(&model.draft.project, app.time_of(entry.commit_time), &text)?;
        Some(CheckResult {
            record: entry.record.to_string(),
            despite: despite.unwrap_or_default(),
            ..message(result)
        })
    });
    Ok(reports.collect())
}

fn evaluation(app: &App, state: &EvaluationState) -> Evaluation {
    let draft = &state.draft;
    let [model, test, outputs] = [draft.model, draft.test, draft.outputs].map(|record| {
        let title = app
            .node()
            .meta()
            .read()
            .ledger()
            .graph()
            .node(record)
            .map(|node| node.title())
            .unwrap_or_default();
        title.split_once(':').map_or(title.clone(), |(_, name)| name.to_owned())
    });
    Evaluation {
        model,
        test,
        outputs,
        label: draft.label.clone(),
        split: draft.split.clone().unwrap_or_default(),
        group: draft.group.clone().unwrap_or_default(),
        metrics: draft
            .metrics
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.parse().ok()?)))
            .collect(),
        record: state.record.to_string(),
        commit_time_us: app.time_us(state.created),
    }
}
