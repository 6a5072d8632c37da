//! The model registry.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Record,
    document::{ArtifactFile, ArtifactManifest},
    record::{Assertion, InputRole},
};
use lineate_node::{
    OpenedText,
    api::{ModelRequest, Promoted, PromotionRequest, Versioned},
};
use lineate_proto::v1::{
    Evaluation, ListModelsRequest, Model, ModelFile, ModelListing, PromoteModelRequest, Promotion,
    RegisterModelRequest, ShowModelRequest,
};
use lineate_state::meta::{ModelState, RunFacts};
use lineate_types::{Hash, Name, Requester, TimestampUs};
use lineate_watch::{gate, parts::Parts};

use crate::{
    App, Error, Result, blocking,
    checks::gates,
    lineage::withdrawn::WithdrawalMarks,
    messages::parse::{self, upload_id},
};

/// What is known about a version of a model without reading texts.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The version, such as `model:flights/late@v3`.
    pub title: String,
    /// Its record.
    pub record: Hash,
    /// When it was registered.
    pub created: TimestampUs,
    /// The aliases that point at it.
    pub aliases: Vec<Name>,
    /// Its version.
    pub version: u32,
    project: Name,
    name: Name,
    /// The number of its approvals.
    pub approvals: usize,
    /// How many of them are by its authors.
    pub self_approvals: usize,
    /// Says that it was made from withdrawn rows.
    pub withdrawal: Option<String>,
}

/// The wanted versions among those that the caller may see, by project, name and version. `is_wanted` must not call the store.
///
/// # Errors
/// A record is damaged.
pub fn summaries(app: &App, is_wanted: impl Fn(&ModelState) -> bool) -> Result<Vec<Summary>> {
    let marks = WithdrawalMarks::at(app, u64::MAX);
    let meta = app.node().meta().read();
    let graph = meta.ledger().graph();
    let summary = |model: &ModelState| {
        let assertions = graph.assertions_about(&model.record).filter_map(|entry| graph.node(entry.record));
        let approvals: Vec<Hash> = assertions
            .filter(|node| node.detail.as_deref() == Some(Assertion::APPROVAL))
            .map(|node| node.id)
            .collect();
        let authors = if approvals.is_empty() { BTreeSet::new() } else { meta.authors(&model.record) };
        let is_by_author = |approval: &&Hash| !meta.authors(approval).is_disjoint(&authors);
        Summary {
            title: format!("model:{}/{}@v{}", model.draft.project, model.draft.name, model.version),
            record: model.record,
            created: meta.clock_corrections().time_of(model.created),
            aliases: model.aliases.iter().cloned().collect(),
            version: model.version,
            project: model.draft.project.clone(),
            name: model.draft.name.clone(),
            approvals: approvals.len(),
            self_approvals: approvals.iter().filter(is_by_author).count(),
            withdrawal: marks.of(&model.record),
        }
    };
    Ok(meta
        .models()
        .filter(|model| is_wanted(model) && app.may_use(&model.draft.project))
        .map(summary)
        .collect())
}

/// The metrics of a version, including those of its run. Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// It was removed, or a record is damaged.
pub fn metrics(app: &App, model: &Summary) -> Result<BTreeMap<String, String>> {
    let state = state(app, &model.project, &model.name, model.version)?;
    Ok(app.node().meta().read().metrics_of(&state)?)
}

/// The evaluations of a version: first those by others than its authors, and among equals the newest.
pub fn evaluations_by_independence(app: &App, model: &Summary) -> Vec<Evaluation> {
    let mut evaluations = gates::evaluations(app, &model.record);
    if evaluations.len() > 1 {
        let meta = app.node().meta().read();
        let authors = meta.authors(&model.record);
        evaluations.reverse();
        evaluations.sort_by_cached_key(|one| {
            one.record.parse::<Hash>().is_ok_and(|record| !meta.authors(&record).is_disjoint(&authors))
        });
    }
    evaluations
}

/// The models of a project, or of all that the caller may see.
///
/// # Errors
/// A model cannot be read.
pub fn list(app: &App, request: &ListModelsRequest) -> Result<ModelListing> {
    let ListModelsRequest { project, all_versions } = request;
    let mut listed: BTreeMap<(Name, Name, u32), ModelState> = BTreeMap::new();
    for state in app.node().meta().read().models() {
        let is_wanted = project.is_empty() || state.draft.project.as_str() == project;
        if is_wanted && app.may_use(&state.draft.project) {
            // Versions are in ascending order, so the newest one remains.
            let version = if *all_versions { state.version } else { 0 };
            listed.insert((state.draft.project.clone(), state.draft.name.clone(), version), state.clone());
        }
    }
    let models = listed.values().map(|state| message(app, state)).collect::<Result<Vec<_>>>()?;
    Ok(ModelListing { models })
}

/// Describes one version of a model.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub fn show(app: &App, request: &ShowModelRequest) -> Result<Model> {
    let state = app.served_model(&request.model)?;
    if app.only_serves(&state.draft.project) {
        // It gets what it needs to pull the files, and nothing about the training.
        let Model { project, name, version, record, files, commit_time_us, aliases, .. } =
            message(app, &state)?;
        return Ok(Model {
            project,
            name,
            version,
            record,
            files,
            commit_time_us,
            aliases,
            ..Model::default()
        });
    }
    let (evaluations, gates) = (gates::evaluations(app, &state.record), gates::reports(app, &state)?);
    Ok(Model { evaluations, gates, ..message(app, &state)? })
}

/// Registers the model that a message describes.
///
/// # Errors
/// Those of [`record_version`], or the message is invalid.
pub async fn register(app: &App, request: RegisterModelRequest) -> Result<Model> {
    let requester = parse::requester(app.principal(), request.position)?;
    let (mut project, name) = parse::unversioned("model", &request.name)?;
    let mut datasets = Vec::with_capacity(request.datasets.len());
    for text in &request.datasets {
        let dataset = parse::reference("dataset", text)?;
        if let Some(named) = dataset.project {
            match &project {
                Some(project) if *project != named => {
                    return Err(Error::Invalid(format!(
                        "the model belongs to project `{project}`, but its dataset `{text}` to another"
                    )));
                }
                _ => project = Some(named),
            }
        }
        datasets.push(dataset.name);
    }
    let artifact = request.files.into_iter().map(|file| Ok((file.path, upload_id(&file.upload_id)?)));
    let artifact = artifact.collect::<Result<_>>()?;
    let request = ModelRequest {
        project: app.project(project)?,
        name,
        datasets,
        artifact,
        code: Some(request.code).filter(|code| !code.is_empty()),
        parameters: request.parameters.into_iter().collect(),
        metrics: request.metrics.into_iter().collect(),
        run: app.checked_run(&request.run)?,
        foreign: parse::foreign_metadata(request.foreign),
    };
    let Versioned { project, name, version, .. } = record_version(app, requester, request).await?;
    let app = app.clone();
    blocking(move || message(&app, &state(&app, &project, &name, version)?)).await
}

/// Promotes the version that a message names.
///
/// # Errors
/// Those of [`record_promotion`], or the message is invalid.
pub async fn promote(app: &App, request: PromoteModelRequest) -> Result<Promotion> {
    let requester = parse::requester(app.principal(), request.position)?;
    let despite = Some(request.despite).filter(|reason| !reason.trim().is_empty());
    let reference = parse::reference("model", &request.model)?;
    let alias = Name::new(request.alias).map_err(|cause| Error::Invalid(format!("alias {cause}")))?;
    let request = PromotionRequest {
        project: reference.project,
        model: reference.name,
        alias: alias.clone(),
        foreign: parse::foreign_metadata(request.foreign),
    };
    let Promoted { model, version, record, previous } =
        promote_despite(app, requester, request, despite.as_deref()).await?;
    let app = app.clone();
    // The alias has moved, so the request must not fail any more.
    let lacks_inputs = blocking(move || Ok(lacks_inputs(&app, record))).await.unwrap_or(false);
    Ok(Promotion {
        lacks_inputs,
        alias: alias.to_string(),
        previous: previous.map(|version| format!("{model}@v{version}")).unwrap_or_default(),
        model: format!("{model}@v{version}"),
        model_record: record.to_string(),
    })
}

/// Whether rows were withdrawn, and a version records no inputs by which to rule them out. Blocks.
pub fn lacks_inputs(app: &App, model: Hash) -> bool {
    gate::lacks_inputs(app.node(), model)
}

/// How many rows of a training set a version was trained on: those of the parts that its run names, or all. `None` if one of the two
/// was removed. Blocks.
pub fn trained_rows(app: &App, model: Hash, dataset: Hash) -> Option<u64> {
    let (model, set) = {
        let meta = app.node().meta().read();
        let model = meta.models().find(|state| state.record == model)?.clone();
        (model, meta.datasets().find(|state| state.record == dataset)?.clone())
    };
    Some(Parts::trained_on(app.node(), &model, &set).rows(&set))
}

/// Records a new version of a model.
///
/// # Errors
/// A training set or a file does not exist, or the caller lacks the role in its project.
pub async fn record_version(app: &App, requester: Requester, model: ModelRequest) -> Result<Versioned> {
    let model = ModelRequest { project: app.for_writing()?.project(model.project)?, ..model };
    Ok(app.node().records().register_model(requester, model).await?)
}

/// Moves an alias to a version of a model.
///
/// # Errors
/// There is no such version, it does not pass the gate of the alias, or the caller lacks the role in its project.
pub async fn record_promotion(
    app: &App,
    requester: Requester,
    promotion: PromotionRequest,
) -> Result<Promoted> {
    promote_despite(app, requester, promotion, None).await
}

async fn promote_despite(
    app: &App,
    requester: Requester,
    promotion: PromotionRequest,
    despite: Option<&str>,
) -> Result<Promoted> {
    let promotion = PromotionRequest { project: app.for_writing()?.project(promotion.project)?, ..promotion };
    let tried = gates::pass(app, &promotion, despite).await?;
    Ok(app.node().records().promote_after(requester, promotion, tried).await?)
}

/// The versions of the models of a project whose names are wanted, in order.
///
/// # Errors
/// The caller lacks the role in the project.
pub fn versions(app: &App, project: &Name, is_wanted: impl Fn(&Name) -> bool) -> Result<Vec<ModelState>> {
    app.check_project(project)?;
    let meta = app.node().meta().read();
    let here = meta.models().filter(|state| state.draft.project == *project);
    Ok(here.filter(|state| is_wanted(&state.draft.name)).cloned().collect())
}

/// The record that moved an alias of a model last, if there is one.
///
/// # Errors
/// The record is lost or damaged.
pub fn last_promotion(app: &App, model: &ModelState, alias: &Name) -> Result<Option<Record>> {
    let meta = app.node().meta().read();
    let last = meta.last_promotion(&model.draft.project, &model.draft.name, alias);
    Ok(last.map(|last| meta.ledger().record(&last)).transpose()?.flatten())
}

fn state(app: &App, project: &Name, name: &Name, version: u32) -> Result<ModelState> {
    let meta = app.node().meta().read();
    let found = meta.model_versions(project, name).iter().find(|state| state.version == version).cloned();
    found.ok_or_else(|| Error::Stopped(format!("model {name}@v{version} is missing after it was recorded")))
}

/// Converts a model to a message. Reads erasable texts from disk, so it must run on a blocking thread.
fn message(app: &App, state: &ModelState) -> Result<Model> {
    let draft = &state.draft;
    let facts = run_of(app, state)?;
    // An erased or damaged text does not hide the rest of the model.
    let shown = |commitment: Commitment| app.node().texts().shown_text(commitment);
    let parameters = facts.iter().flat_map(|facts| &facts.parameters);
    let parameters = parameters.map(|(name, value)| (name.clone(), shown(*value)));
    let (datasets, run) = {
        let meta = app.node().meta().read();
        let graph = meta.ledger().graph();
        let title = |id: &Hash| graph.node(*id).map_or_else(|| id.to_string(), |node| node.title());
        let inputs = facts.iter().flat_map(|facts| &facts.inputs);
        let trained_on = inputs.filter(|input| input.role == InputRole::Training);
        let datasets = trained_on.map(|input| {
            let title = title(&input.record);
            title.strip_prefix("dataset:").map_or(title.clone(), ToOwned::to_owned)
        });
        let run = match meta.ledger().record(&state.record)? {
            Some(Record::Model(model)) => model.run.to_string(),
            _ => String::new(),
        };
        (datasets.collect(), run)
    };
    Ok(Model {
        project: draft.project.to_string(),
        name: draft.name.to_string(),
        version: state.version,
        record: state.record.to_string(),
        datasets,
        run,
        files: draft.artifact.as_ref().map(|artifact| files(app, artifact.manifest)).unwrap_or_default(),
        code: facts.as_ref().and_then(|facts| facts.code).map(shown).unwrap_or_default(),
        parameters: parameters.collect(),
        metrics: draft.metrics.iter().cloned().collect(),
        commit_time_us: app.time_us(state.created),
        aliases: state.aliases.iter().map(ToString::to_string).collect(),
        ..Model::default()
    })
}

/// What is known of the run that made a model, at that time.
fn run_of(app: &App, state: &ModelState) -> Result<Option<RunFacts>> {
    let meta = app.node().meta().read();
    match meta.ledger().record(&state.record)? {
        Some(Record::Model(model)) => Ok(meta.run_facts(model.run)?),
        _ => Ok(None),
    }
}

/// The files of a model; empty if their list was erased or is damaged.
fn files(app: &App, manifest: Hash) -> Vec<ModelFile> {
    let Ok(OpenedText::Text(manifest)) = app.node().texts().open_text(Commitment(manifest)) else {
        return Vec::new();
    };
    let manifest = ArtifactManifest::decode(&manifest);
    let file = |file: ArtifactFile| ModelFile {
        path: file.path,
        bytes: file.bytes,
        blake3: file.blake3.to_string(),
        sha256: hex::encode(file.sha256),
    };
    manifest.map(|manifest| manifest.files.into_iter().map(file).collect()).unwrap_or_default()
}
