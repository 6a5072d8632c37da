//! Explains logged predictions, and finds those that depend on some rows (`docs/design/explanations.md`).
//!
//! Both directions repeat the lookups of a log with [`RepeatedLookups`], which finds the rows that each has used. `origins` follows these
//! rows up the lineage. `reach` follows the rows of a recall down, and `recall` compares the two.

mod archive;
mod document;
mod logged;
mod origins;
mod reach;
mod recall;
mod withdrawn_files;

use std::{collections::BTreeSet, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use lineate_intake::values;
use lineate_ledger::{
    graph::{At, Direction, Node},
    record::Kind,
};
use lineate_node::{
    Error as NodeError, LogLayout,
    api::{EntityKeys, Freshness},
    impact::{self, Verdict},
};
use lineate_proto::v1::{ExplainReply, ExplainRequest, RecordedApproval};
use lineate_segment::matcher::Outcome;
use lineate_state::meta::Meta;
use lineate_training::{InputRead, LoggedLookups, LookupMode, RepeatedLookups, RowLoss};
use lineate_types::{EntityKey, ErrorKind, HasKind, KeyValue, Name, NodeRef, TimestampUs, ViewDefinition};
use serde_json::Value;

use crate::{App, Error, Result, blocking, lineage, lookup, messages::parse, predictions, reads::Action};
pub use archive::archive;
pub(crate) use archive::archive_of_row;
pub use document::{ExplainedFeature, Explanation, Origins};
use logged::{LoggedService, cell, text};
use origins::OriginSearch;
pub use recall::{changed_predictions, recall_predictions};

/// The entries of each list of origins in all features together, roughly. With it, an explanation fits into a message.
const LISTED_ORIGINS: usize = 10_000;

/// Explains a prediction, as JSON.
///
/// # Errors
/// Those of [`of_request`].
pub async fn explain(app: &App, request: &ExplainRequest) -> Result<ExplainReply> {
    Ok(ExplainReply { json: of_request(app, request).await?.to_json().to_string() })
}

/// Explains the prediction that a message names.
///
/// # Errors
/// Those of [`prediction`], or only other models or versions have logged it.
pub async fn of_request(app: &App, request: &ExplainRequest) -> Result<Explanation> {
    let name = request.model.strip_prefix("model:").unwrap_or(&request.model);
    let mut wanted = without_project(name).to_owned();
    let project = project_of(app, request)?;
    let id = request.prediction_id.as_str();
    let node = parse::node(&format!("model:{project}/{wanted}")).ok();
    if let Some(NodeRef::Alias { model, alias, .. }) = &node
        && let Some(found) = Box::pin(of_alias(app, &project, id, model, alias)).await?
    {
        return Ok(found);
    }
    // If no version had the alias when it scored, the alias means today's version.
    if wanted.contains('@')
        && let Some(node) = node
    {
        app.check_project(&project)?;
        let asking = app.clone();
        let title =
            blocking(move || Ok(asking.records().resolve(&node).ok().map(|model| model.title()))).await?;
        if let Some(title) = title {
            wanted = without_project(&title).to_owned();
        }
    }
    let found = prediction(app, &project, id, &wanted).await?;
    if !wanted.is_empty() && !is_version_of(&found.model, &wanted) {
        let why = match found.rows.left_out {
            0 => format!("`{wanted}` has not logged this prediction, but {} has", found.model),
            unread => format!(
                "`{wanted}` has none of the first rows with this id, and {unread} more were not searched; query the history of the log"
            ),
        };
        return Err(NodeError::NotFound(why).into());
    }
    Ok(found)
}

/// Explains the prediction of the version of a model that had an alias at the time of its lookup, if there is one.
async fn of_alias(
    app: &App,
    project: &Name,
    id: &str,
    model: &Name,
    alias: &Name,
) -> Result<Option<Explanation>> {
    let alias = alias.to_string();
    let first = prediction(app, project, id, model.as_str()).await?;
    if is_version_of(&first.model, model.as_str()) && first.aliases.contains(&alias) {
        return Ok(Some(first));
    }
    for other in &first.other_models {
        if is_version_of(other, model.as_str()) {
            let found = prediction(app, project, id, without_project(other)).await?;
            if found.aliases.contains(&alias) {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}

/// Explains a prediction in the logs of a project. If several rows have the id, it is the first one of `near`, which is a model with or
/// without a version, or a service. Otherwise it is the one that was logged first.
///
/// # Errors
/// No log has it, the caller lacks the role in the project of the log or of its service, or a segment is damaged.
pub async fn prediction(app: &App, project: &Name, id: &str, near: &str) -> Result<Explanation> {
    prediction_at(app, project, id, near, None).await
}

/// Like [`prediction`]. If one of the rows with the id is `wanted`, it explains that row and no other.
///
/// # Errors
/// Those of [`prediction`].
pub async fn prediction_at(
    app: &App,
    project: &Name,
    id: &str,
    near: &str,
    wanted: Option<&predictions::RowPosition>,
) -> Result<Explanation> {
    app.check_project(project)?;
    if id.is_empty() {
        return Err(Error::Invalid("the id of the prediction is missing".into()));
    }
    // First, so that a follower knows all logs.
    lookup::time(app, None, Freshness::default()).await?;
    let mut candidates = Vec::new();
    for log in predictions::logs(app, project) {
        let found = predictions::rows_in(app, &log, id, near, wanted).await?;
        candidates
            .extend(found.map(|(first, rows)| (logged::model(&log, &first.values, 0), first, rows, log)));
    }
    candidates.sort_by_cached_key(|(model, first, ..)| {
        let service = text(&first.values, LogLayout::SERVICE, 0);
        let is_of_service = !near.contains('@') && is_version_of(&service, near);
        (!is_version_of(model, near) && !is_of_service, first.committed)
    });
    let mut other_models: Vec<String> = Vec::new();
    for (_, _, logged, _) in &candidates {
        for row in &logged.rows {
            if !row.is_deletion && !other_models.contains(&row.model) {
                other_models.push(row.model.clone());
            }
        }
    }
    let Some((model, first, rows, log)) = candidates.into_iter().next() else {
        return Err(NodeError::NotFound(format!(
            "no log of project `{project}` has this prediction; check the id and the project, and whether it was logged, erased or is past the retention"
        ))
        .into());
    };
    other_models.retain(|other| *other != model);
    let (permit, row) = (app.stream_permit_for(Some(project.clone()))?, first.values);
    let title = text(&row, LogLayout::SERVICE, 0);
    let service = LoggedService::of(app, &app.catalog(), &log, &title)?.map_err(NodeError::NotFound)?;
    app.check_project(&service.plan.service.project)?;
    app.check_repeatable(&service.plan.service)?;
    let up_to = lookup::time(app, None, Freshness::default()).await?.read_point();
    let repeated = RepeatedLookups::open(app.node(), service.plan.clone(), up_to).await?;
    let (app, id) = (app.clone(), id.to_owned());
    blocking(move || {
        let _permit = permit;
        let lookup = service.lookups(&app, &row)?;
        let as_of = lookup.times().first().copied().unwrap_or_default();
        let (mode, features, keys) = features(&app, &service, &repeated, &lookup)?;
        let object = format!("view:{}/{log}", log.project);
        app.note_read_of(Action::Lookup, &object, &keys);
        if keys.keys().all(|(of, _)| *of != service.plan.service.project) {
            app.note_foreign_lookup(&service.plan.service.project, &object);
        }
        let (aliases, approvals) = standing(&app, &model, as_of)?;
        let model_warning = model_warning(&app, &model);
        let sent = |names: &[(String, Name)]| {
            names.iter().map(|(name, logged)| (name.clone(), cell(&row, logged.as_str(), 0))).collect()
        };
        Ok(Explanation {
            prediction_id: id,
            project: log.project.clone(),
            as_of,
            model,
            service: format!("{}/{}", service.plan.service.project, service.plan.service),
            aliases,
            output: service.output(&row),
            keys: sent(&service.keys),
            request: sent(&service.request),
            approvals,
            logged_at: first.committed,
            mode: mode.as_str(),
            other_models,
            model_warning,
            features,
            rows,
        })
    })
    .await
}

/// The project that a request names, or the default one.
fn project_of(app: &App, request: &ExplainRequest) -> Result<Name> {
    let named = Some(request.project.as_str()).filter(|name| !name.is_empty()).map(Name::new).transpose();
    let named = app.project(named.map_err(|cause| Error::Invalid(format!("project: {cause}")))?)?;
    Ok(app.catalog().project(named.as_ref())?)
}

/// Whether `[project/]name@vN` is what `name` or `name@vN` asks for.
fn is_version_of(title: &str, wanted: &str) -> bool {
    let version = without_project(title);
    !wanted.is_empty() && (version == wanted || version.split('@').next() == Some(wanted))
}

fn without_project(title: &str) -> &str {
    title.rsplit('/').next().unwrap_or_default()
}

/// Explains the features of one lookup. Also returns its mode, and the keys that it has read. Blocks.
fn features(
    app: &App,
    service: &LoggedService,
    repeated: &RepeatedLookups,
    lookup: &LoggedLookups,
) -> Result<(LookupMode, Vec<ExplainedFeature>, EntityKeys)> {
    let (plan, fields) = (&service.plan, service.plan.output.fields());
    let (mode, differing, failure) = match repeated.compare(lookup).map(|mut all| all.pop()) {
        Ok(Some(comparison)) => (comparison.mode, comparison.differing, None),
        Ok(None) => (LookupMode::Served, Vec::new(), None),
        Err(error) if error.kind() == ErrorKind::Invalid => {
            (LookupMode::Served, Vec::new(), Some(format!("the lookup cannot be repeated: {error}")))
        }
        Err(error) => return Err(error.into()),
    };
    let again = if differing.is_empty() { Vec::new() } else { repeated.values(lookup, mode)? };
    let view_of = |input: usize| Some(plan.views.get(repeated.inputs().get(input)?.view)?.view.clone());
    let views: Vec<Arc<ViewDefinition>> = (0..repeated.inputs().len()).filter_map(view_of).collect();
    let mut search = OriginSearch::new(app, &views);
    let reads =
        repeated.rows_behind(lookup, mode, &mut |input, time, place| search.add(input, time, place))?;
    let of_inputs = search.finish()?;
    let (mut features, mut keys) = (Vec::new(), EntityKeys::new());
    for (view, read) in views.iter().zip(&reads) {
        keys.entry((view.project.clone(), view.entity.clone()))
            .or_default()
            .extend(read.keys.iter().cloned());
    }
    let has_withdrawals = app.node().meta().read().has_withdrawn_rows();
    for (column, field) in fields.iter().enumerate() {
        let inputs = repeated.inputs_of(column);
        let origins = inputs.iter().filter_map(|input| of_inputs.get(*input));
        let mut origins = origins.fold(Origins::default(), Origins::and);
        origins.shorten((LISTED_ORIGINS / fields.len()).clamp(10, 1_000));
        let losses = inputs.iter().filter_map(|input| Some((reads.get(*input)?.loss?, views.get(*input)?)));
        let loss = losses.clone().map(|(loss, _)| loss).max();
        let mut unknown: BTreeSet<String> = losses.map(|(loss, view)| lost_rows(loss, view)).collect();
        unknown.extend(failure.iter().chain(&origins.doubts).cloned());
        let logged = lookup.values(column).map(|logged| values::json(field, logged, 0));
        unknown.extend(logged.is_none().then(|| "the log lacks this feature".to_owned()));
        let differs = differing.contains(&column);
        let matches = match loss {
            _ if failure.is_some() || logged.is_none() => None,
            None => Some(!differs),
            // The rows that are left have the logged value, and nothing says that this key has lost any.
            Some(RowLoss::OtherErasure) if !differs => Some(true),
            Some(_) => None,
        };
        // A value that the rows do not reproduce can have come from others.
        let has_all_rows = loss.is_none() && !differs && !origins.may_be_withdrawn;
        let withdrawn = match origins.withdrawn_in.is_empty() {
            false => Some(true),
            true => (has_all_rows || !has_withdrawals).then_some(false),
        };
        let own = inputs.first().filter(|_| column < plan.stored_features());
        let (read, view) = (own.and_then(|input| reads.get(*input)), own.and_then(|input| views.get(*input)));
        let stored = plan.service.returned_features().nth(column);
        let computed = plan.service.computed_with(field.name());
        let computed = if stored.is_some() { &[][..] } else { computed.as_slice() };
        let (value, is_single) =
            (logged.unwrap_or_default(), stored.is_some_and(|one| one.pooling.is_none()));
        let has_row = is_single && view.is_some_and(|view| view.aggregates().is_none());
        let is_stored = |name: &&String| computed.iter().all(|step| step.name.as_str() != name.as_str());
        let used: BTreeSet<&String> =
            computed.iter().flat_map(|step| &step.inputs).filter(is_stored).collect();
        features.push(ExplainedFeature {
            name: field.name().clone(),
            status: read.filter(|_| has_row && loss.is_none()).map(|read| status(read, &value)),
            value,
            matches,
            repeated: again
                .get(column)
                .filter(|_| matches == Some(false))
                .map(|all| values::json(field, all, 0)),
            withdrawn,
            event_time: read.and_then(|read| read.winner).map(|winner| winner.event_time),
            view: view.map(|view| format!("view:{}/{view}", view.project)),
            feature: stored.map(|stored| stored.feature.clone()),
            key: read.and_then(|read| read.keys.first()).filter(|_| is_single).map(key_texts),
            expression: computed.first().map(|feature| feature.expression.clone()),
            inputs: used.into_iter().cloned().collect(),
            origins,
            unknown: unknown.into_iter().collect(),
        });
    }
    Ok((mode, features, keys))
}

/// Says why it cannot be known which rows of a view a lookup has used.
fn lost_rows(loss: RowLoss, view: &ViewDefinition) -> String {
    match loss {
        RowLoss::OtherErasure => {
            format!("an erasure has since removed rows of {view}, perhaps some that were used")
        }
        RowLoss::Retention => format!("a retention has since removed rows of {view} that could count"),
        RowLoss::Erasure => format!("the rows of its key in {view} were erased since"),
        RowLoss::Removal => format!("{view} was removed"),
    }
}

fn status(read: &InputRead, value: &Value) -> &'static str {
    match read.winner.map(|winner| winner.outcome) {
        None => "absent",
        Some(Outcome::Deleted) => "deleted",
        Some(Outcome::Expired) => "expired",
        Some(Outcome::Live) if value.is_null() => "null",
        Some(Outcome::Live) => "present",
    }
}

/// The parts of a key as a lookup takes them.
fn key_texts(key: &EntityKey) -> Vec<String> {
    let mut texts = Vec::new();
    // The key was encoded by this request.
    let _ = key.visit(|value| {
        texts.push(match value {
            KeyValue::Bytes(bytes) => BASE64_STANDARD.encode(bytes),
            other => other.to_string(),
        });
    });
    texts
}

/// The record of a version of a model, if the caller may see it. A row of a log can name one that does not exist. Blocks.
fn model_node(app: &App, model: &str) -> Option<Node> {
    let wanted = parse::node(&format!("model:{model}")).ok()?;
    app.records().resolve(&wanted).ok().filter(|node| app.may_see(node))
}

/// Says that a version of a model learned from rows that are withdrawn by now. The rows are not named, because they can be in a project that
/// the caller cannot read. Blocks.
fn model_warning(app: &App, model: &str) -> Option<String> {
    let withdrawals = impact::withdrawals_behind(app.node().meta(), model_node(app, model)?.id);
    match withdrawals.iter().map(|input| input.verdict).max()? {
        Verdict::Affected => Some(format!("model:{model} learned from rows that are withdrawn")),
        Verdict::Possibly(doubt) => {
            Some(format!("model:{model} may have learned from rows that are withdrawn: {doubt}"))
        }
        Verdict::NotAffected => None,
    }
}

/// The aliases and the approvals that a version of a model had at a time. Blocks.
fn standing(app: &App, model: &str, at: TimestampUs) -> Result<(Vec<String>, Vec<RecordedApproval>)> {
    let Some(node) = model_node(app, model) else { return Ok((Vec::new(), Vec::new())) };
    let (aliases, commit_time) = {
        let meta = app.node().meta().read();
        (aliases_at(&meta, &node, at), meta.clock_corrections().commit_time_at(at))
    };
    Ok((aliases, lineage::approvals::as_of(app, &node.id, Some(commit_time))?))
}

fn aliases_at(meta: &Meta, model: &Node, at: TimestampUs) -> Vec<String> {
    let (graph, Some(name)) = (meta.ledger().graph(), &model.name) else { return Vec::new() };
    let users =
        graph.edges(model.id, Direction::Down, At::Time(at)).filter_map(|edge| graph.node(edge.target));
    let given: BTreeSet<Name> = users
        .filter(|user| user.kind == Some(Kind::Promotion))
        .filter_map(|promotion| promotion.name)
        .collect();
    let has_it = |alias: &&Name| {
        let wanted =
            NodeRef::Alias { project: model.project.clone(), model: name.clone(), alias: (*alias).clone() };
        graph.resolve(&wanted, None, At::Time(at)).is_ok_and(|found| found.id == model.id)
    };
    given.iter().filter(has_it).map(Name::to_string).collect()
}
