//! Registered models. Their versions are those of models here, also if they were registered in another way.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lineate_ledger::{Record, record};
use lineate_node::api::{ForeignMetadata, Imported, ModelRequest, PromotionRequest, SourceRequest};
use lineate_proto::v1::RemoveRequest;
use lineate_service::{
    Error, Result, blocking, catalog, checks::gates, erasure::nodes, models, writes::uploads::Hold,
};
use lineate_state::meta::ModelState;
use lineate_types::{Hash, Name, NodeKind, NodeRef, RunRef, VersionedName, phrase};
use serde_json::{Value, json};

use super::{
    MlflowError, MlflowReply, Request, artifacts,
    filter::{Column, ColumnValue, Filter, Orders, Searched},
    list, listed, logged_models, marks, name, number, page, pairs,
    past::{self, Past},
    scope::{Key, Scope},
    stage::{Stage, Transition},
    text, unknown,
};
use crate::foreign_name::{distinct_name, name_like};

/// Models or versions on one page of a search.
const PAGE: i64 = 10_000;
const SEARCHED: Searched = Searched {
    attributes: &[
        "name",
        "version_number",
        "run_id",
        "source_path",
        "creation_timestamp",
        "last_updated_timestamp",
        "timestamp",
    ],
    tables: &["tags"],
};
/// The tag that tells prompts from models in MLflow. There are no prompts here.
const IS_PROMPT: &str = "mlflow.prompt.is_prompt";
/// The field that is added to the request that registers a version: where its source had its files.
const LOCATION: &str = "lineate_storage_location";
/// The field that is added to a request that registers or changes versions: their project. Others can have the same names and numbers.
const PROJECT: &str = "lineate_project";
/// The tag with the name that a version has here, if its number is another one.
const NAME_HERE: &str = "lineate.model";
/// The mark of a model that was deleted with all its versions.
const DELETED: &str = "deleted";
/// The second name of the mark of a stage, if the other versions in that stage are archived.
const ARCHIVING: &str = "archiving";

/// Where the files of a version are from.
pub(super) struct Origin {
    /// Their location, or else the source that the request named.
    pub(super) source: String,
    pub(super) registered_ms: i64,
    /// Where the version itself has them, if it was registered with any.
    pub(super) own: Option<String>,
}

/// A version of a registered model, as its requests made it.
struct Version {
    /// The name of the registered model in MLflow.
    model: String,
    /// The name of the model here.
    name: Name,
    /// Its number here.
    number: u32,
    /// Its number in MLflow.
    shown: u32,
    record: Hash,
    /// The position of its record in the ledger.
    seq: u64,
    stage: Stage,
    aliases: Vec<Alias>,
    run_id: Option<String>,
    created_ms: i64,
    changed_ms: i64,
    /// The request that registered it; null if that was not one of MLflow.
    fields: Value,
    description: Option<String>,
    tags: BTreeMap<String, String>,
    is_deleted: bool,
    has_files: bool,
}

/// An alias of a version.
struct Alias {
    name: Name,
    /// Its name in MLflow; none if it was moved here the last time.
    title: Option<String>,
    /// Whether it has a gate. Then every spelling of its name means it.
    is_gated: bool,
    /// The position of its last promotion in the ledger.
    seq: Option<u64>,
}

/// What requests say about a registered model itself.
#[derive(Default)]
struct Registered {
    created_ms: Option<i64>,
    description: Option<String>,
    tags: BTreeMap<String, String>,
}

fn named(title: &str) -> Key {
    name("registered model", &[title]).unmixed()
}

fn version_name(model: &str, number: u32) -> Key {
    name("model version", &[model, &number.to_string()])
}

/// The name of some marks of a model here.
fn marked(project: &Name, model: &Name, what: &str) -> Key {
    Key::global("marks of model", &[project.as_str(), model.as_str(), what])
}

/// Reads the versions of a registered model, or of all, oldest first. Those that were deleted are missing.
async fn versions(app: &Scope, title: Option<&str>) -> Result<Vec<Version>> {
    let mut versions = changed(app, title).await?;
    versions.retain(|version| !version.is_deleted && title.is_none_or(|title| version.model == title));
    Ok(versions)
}

/// Like [`recorded`], with later requests applied.
async fn changed(app: &Scope, title: Option<&str>) -> Result<Vec<Version>> {
    let Some(project) = app.existing_project()? else { return Ok(Vec::new()) };
    let mut versions = recorded(app, title).await?;
    let names: Vec<Key> =
        versions.iter().map(|version| version_name(&version.model, version.number)).collect();
    let later = past::read(app, &names).await?;
    for (version, requests) in versions.iter_mut().zip(&later) {
        // Earlier releases named no project, and applied their requests to the versions of all.
        let since = text(&version.fields, PROJECT).map_or(0, |_| version.seq);
        let is_here = |past: &&Past| {
            text(&past.fields, PROJECT).map_or(past.seq > since, |named| named == project.as_str())
        };
        requests.iter().filter(is_here).for_each(|past| version.change(past));
        let is_deletion = |past: &&Past| past.call.ends_with("/delete");
        let asked = requests.iter().filter(is_here).filter(is_deletion).map(|past| past.seq).max();
        let deleted = asked.max(marks::hidden_at(app, version.record).await?);
        // A rollback can give a gated alias to a deleted version, and its clients must get that. An alias that it had before does not count.
        let is_back = version.aliases.iter().any(|alias| alias.is_gated && alias.seq > deleted);
        version.is_deleted = deleted.is_some() && !is_back;
    }
    for of_model in versions.chunk_by_mut(|one, next| one.name == next.name) {
        let Some(model) = of_model.first().map(|first| first.name.clone()) else { continue };
        count_anew(app, &project, &model, of_model).await?;
        set_stages(app, &project, &model, of_model).await?;
    }
    Ok(versions)
}

/// Deletes the versions of a model here that were recorded before its last deletion, and numbers the others from 1.
async fn count_anew(app: &Scope, project: &Name, model: &Name, versions: &mut [Version]) -> Result<()> {
    let Some(deletion) = marks::read(app, &marked(project, model, DELETED)).await?.pop() else {
        return Ok(());
    };
    // The mark is about the last one that the request saw. The ledger also has those that were removed, or recorded meanwhile.
    let is_earlier = |number: &u32| {
        let name = VersionedName { name: model.clone(), version: Some(*number) };
        let wanted = NodeRef::Named { kind: NodeKind::Model, project: Some(project.clone()), name };
        app.records().resolve(&wanted).is_ok_and(|node| node.seq < deletion.seq)
    };
    let seen = app.records().node(deletion.about).and_then(|node| node.version).unwrap_or_default();
    let earlier = (seen..u32::MAX).take_while(is_earlier).last().unwrap_or(seen);
    for version in versions {
        if version.number <= earlier {
            version.is_deleted = true;
        } else {
            version.shown = version.number - earlier;
            version.tags.insert(NAME_HERE.to_owned(), format!("{}@v{}", version.name, version.number));
        }
    }
    Ok(())
}

/// Moves the versions of a model here through their stages.
async fn set_stages(app: &Scope, project: &Name, model: &Name, versions: &mut [Version]) -> Result<()> {
    let mut moves = BTreeMap::new();
    for stage in Stage::ALL {
        let marks = marks::read(app, &marked(project, model, stage.as_str())).await?;
        moves.extend(marks.into_iter().map(|mark| (mark.seq, (mark, stage))));
    }
    let archiving = marks::read(app, &marked(project, model, ARCHIVING)).await?;
    let archiving: BTreeSet<u64> = archiving.iter().map(|mark| mark.seq).collect();
    for (mark, stage) in moves.into_values() {
        for version in &mut *versions {
            version.stage = match version.record == mark.about {
                true => stage,
                false if version.stage == stage && archiving.contains(&mark.seq) => Stage::Archived,
                false => continue,
            };
            version.changed_ms = version.changed_ms.max(mark.time_ms);
        }
    }
    Ok(())
}

/// Reads the versions of all models, or of those whose names here a registered model can have. Later requests are not applied yet.
async fn recorded(app: &Scope, title: Option<&str>) -> Result<Vec<Version>> {
    let Some(project) = app.existing_project()? else { return Ok(Vec::new()) };
    let app = app.clone();
    let names = title.map(|title| [name_like(title), distinct_name(title)]);
    let read = move || {
        let is_named = |name: &Name| names.as_ref().is_none_or(|names| names.contains(name));
        let states = models::versions(&app, &project, is_named)?;
        states.iter().filter_map(|state| version(&app, state).transpose()).collect()
    };
    blocking(read).await
}

/// The name of a registered model here: that of its versions, or else the closest one that no other model has.
async fn name_here(app: &Scope, title: &str) -> Result<Name> {
    let (known, close) = (recorded(app, Some(title)).await?, name_like(title));
    if let Some(own) = known.iter().rev().find(|version| version.model == title) {
        return Ok(own.name.clone());
    }
    let is_taken = known.iter().any(|version| version.name == close);
    Ok(if is_taken { distinct_name(title) } else { close })
}

fn version(app: &Scope, state: &ModelState) -> Result<Option<Version>> {
    let record = app.records().record(&state.record)?;
    let Some(Record::Model(record::Model { run, foreign, .. })) = record else { return Ok(None) };
    let read = |text| app.records().text(text);
    let title = foreign.as_ref().and_then(|foreign| foreign.name).and_then(read);
    let event = foreign.as_ref().and_then(|foreign| foreign.event).and_then(read);
    let fields: Value = event.and_then(|event| serde_json::from_str(&event).ok()).unwrap_or_default();
    let created_ms = app.time_us(state.created) / 1_000;
    let model = title.unwrap_or_else(|| state.draft.name.to_string());
    let mut aliases = Vec::new();
    for name in &state.aliases {
        aliases.extend(Alias::read(app, state, name)?);
    }
    // Any writer can register a version under the title of another model, and promote it here.
    let (project, named) = (&state.draft.project, name_like(&model));
    aliases.retain(|alias| {
        let evades = |name: &Name| gates::evades_approvers(app, project, &named, &state.draft.name, name);
        !evades(&alias.name) && !evades(&name_like(alias.shown()))
    });
    Ok(Some(Version {
        model,
        name: state.draft.name.clone(),
        number: state.version,
        shown: state.version,
        record: state.record,
        seq: app.records().entry(&state.record).map_or(0, |entry| entry.seq),
        stage: Stage::None,
        aliases,
        run_id: past::run_id(app, &run)?,
        created_ms,
        changed_ms: created_ms,
        description: text(&fields, "description").map(str::to_owned),
        tags: pairs(&fields, "tags"),
        fields,
        is_deleted: false,
        has_files: state.draft.artifact.is_some(),
    }))
}

impl Alias {
    /// Returns `None` if clients would take it for another alias, which has a gate.
    fn read(app: &Scope, state: &ModelState, name: &Name) -> Result<Option<Self>> {
        let promotion = models::last_promotion(app, state, name)?;
        let foreign = promotion.as_ref().and_then(Record::foreign);
        let title = foreign.and_then(|foreign| foreign.name).and_then(|title| app.records().text(title));
        let has_gate =
            |alias: &Name| gates::is_protected(app, &state.draft.project, &state.draft.name, alias);
        let entry = promotion.as_ref().and_then(|promotion| app.records().entry(&promotion.id()));
        let seq = entry.map(|entry| entry.seq);
        let alias = Self { name: name.clone(), title, is_gated: has_gate(name), seq };
        Ok((alias.is_gated || !has_gate(&name_like(alias.shown()))).then_some(alias))
    }

    /// Whether a client means this one.
    fn is_called(&self, text: &str) -> bool {
        let takes_any_spelling = self.is_gated || self.title.is_none();
        self.title.as_deref() == Some(text) || (takes_any_spelling && self.name == name_like(text))
    }

    /// The alias here that a client means, among those of all versions: a known one, or else the closest name that none of them has.
    fn name_here(versions: &[Version], text: &str) -> Name {
        let aliases = || versions.iter().flat_map(|version| &version.aliases);
        if let Some(known) = aliases().find(|alias| alias.is_called(text)) {
            return known.name.clone();
        }
        let close = name_like(text);
        if aliases().any(|alias| alias.name == close) { distinct_name(text) } else { close }
    }

    fn shown(&self) -> &str {
        self.title.as_deref().unwrap_or(self.name.as_str())
    }
}

impl Version {
    /// Applies a later request, unless it is a deletion.
    fn change(&mut self, request: &Past) {
        self.changed_ms = request.time_ms;
        match request.call.as_str() {
            "model-versions/update" => {
                self.description = text(&request.fields, "description").map(str::to_owned);
            }
            "model-versions/delete" | "registered-models/delete" => {}
            _ => request.change_tag(&mut self.tags),
        }
    }

    fn json(&self) -> Value {
        json!({
            "name": self.model,
            "version": self.shown.to_string(),
            "creation_timestamp": self.created_ms,
            "last_updated_timestamp": self.changed_ms,
            "current_stage": self.stage.as_str(),
            "status": "READY",
            "description": self.description,
            "source": self.source().map_or_else(|| self.uri(), str::to_owned),
            "run_id": self.run_id,
            "model_id": text(&self.fields, "model_id"),
            "aliases": self.aliases.iter().map(Alias::shown).collect::<Vec<_>>(),
            "tags": listed(&self.tags),
        })
    }

    /// Where its files were when it was registered; none if that was not done with MLflow.
    fn source(&self) -> Option<&str> {
        text(&self.fields, "source")
    }

    /// # Errors
    /// It was not registered with MLflow, and has no files.
    fn origin(&self) -> Result<Origin> {
        let own = self.has_files.then(|| artifacts::uri_of_own_files(&self.name, self.number));
        let source = text(&self.fields, LOCATION).or_else(|| self.source()).or(own.as_deref());
        let source = source.map(str::to_owned).ok_or_else(|| {
            let why = "was not registered with MLflow, and has no files; register a new version with them";
            Error::Invalid(format!("`{}/{}` {why}", self.model, self.shown))
        })?;
        Ok(Origin { source, registered_ms: self.created_ms, own })
    }

    fn uri(&self) -> String {
        format!("models:/{}/{}", self.model, self.shown)
    }
}

impl Registered {
    fn new(requests: &[Past]) -> Self {
        let mut model = Self::default();
        for request in requests {
            match request.call.as_str() {
                "registered-models/create" => {
                    model.created_ms = Some(request.time_ms);
                    model.description = text(&request.fields, "description").map(str::to_owned);
                    model.tags = pairs(&request.fields, "tags");
                }
                "registered-models/update" => {
                    model.description = text(&request.fields, "description").map(str::to_owned);
                }
                "registered-models/delete" => model = Self::default(),
                _ => request.change_tag(&mut model.tags),
            }
        }
        model
    }
}

/// Returns a version that a request names.
async fn find_version(request: &Request) -> Result<Version, MlflowError> {
    let (title, wanted) = (request.text("name")?, number(&request.fields, "version"));
    version_of(&request.app, title, wanted.unwrap_or_default()).await
}

async fn version_of(app: &Scope, title: &str, wanted: i64) -> Result<Version, MlflowError> {
    let is_wanted = |version: &Version| i64::from(version.shown) == wanted;
    let found = versions(app, Some(title)).await?.into_iter().find(is_wanted);
    found.ok_or_else(|| unknown("model version", &format!("{title}/{wanted}")))
}

/// Returns where the files of a version are from.
///
/// # Errors
/// It does not exist, or has neither a source nor files.
pub(super) async fn origin_of(app: &Scope, title: &str, number: i64) -> Result<Origin, MlflowError> {
    Ok(version_of(app, title, number).await?.origin()?)
}

/// Like [`origin_of`], for a version that another one was copied from. Only copies without a location need it, and their sources have the
/// same number here.
///
/// # Errors
/// The store does not have it, or it has neither a source nor files.
pub(super) async fn origin_even_if_deleted(
    app: &Scope,
    title: &str,
    number: i64,
) -> Result<Origin, MlflowError> {
    let is_wanted = |version: &Version| version.model == title && i64::from(version.number) == number;
    let found = recorded(app, Some(title)).await?.into_iter().find(is_wanted);
    Ok(found.ok_or_else(|| unknown("model version", &format!("{title}/{number}")))?.origin()?)
}

fn one(version: &Version) -> Value {
    json!({"model_version": version.json()})
}

/// The newest of these versions in each stage.
fn latest<'v>(versions: impl Iterator<Item = &'v Version>) -> Vec<Value> {
    let newest: BTreeMap<Stage, &Version> = versions.map(|version| (version.stage, version)).collect();
    newest.into_values().map(Version::json).collect()
}

/// The registered models with these titles that exist.
async fn models(app: &Scope, titles: BTreeSet<String>, versions: &[Version]) -> Result<Vec<Value>> {
    let names: Vec<Key> = titles.iter().map(|title| named(title)).collect();
    let requests = past::read(app, &names).await?;
    let mut models = Vec::new();
    for (title, requests) in titles.iter().zip(&requests) {
        let Registered { created_ms, description, tags } = Registered::new(requests);
        let of_model: Vec<&Version> = versions.iter().filter(|version| version.model == *title).collect();
        let Some(since) = created_ms.or(of_model.first().map(|first| first.created_ms)) else { continue };
        let aliases = of_model.iter().flat_map(|version| {
            version
                .aliases
                .iter()
                .map(move |alias| json!({"alias": alias.shown(), "version": version.shown.to_string()}))
        });
        models.push(json!({
            "name": title,
            "creation_timestamp": since,
            "last_updated_timestamp": of_model.last().map_or(since, |last| last.created_ms),
            "description": description,
            "latest_versions": latest(of_model.iter().copied()),
            "aliases": aliases.collect::<Vec<_>>(),
            "tags": listed(&tags),
        }));
    }
    Ok(models)
}

async fn find(app: &Scope, title: &str) -> MlflowReply {
    let found = models(app, [title.to_owned()].into(), &versions(app, Some(title)).await?).await?.pop();
    found.ok_or_else(|| unknown("registered model", title))
}

pub(super) async fn create(request: &Request) -> MlflowReply {
    let (app, title) = (&request.app, request.text("name")?);
    if find(app, title).await.is_ok() {
        return Err(MlflowError::AlreadyExists(format!("the registered model `{title}`")));
    }
    let source = SourceRequest {
        project: app.project_to_write().await?,
        location: format!("mlflow:registered-models/{title}"),
        run: None,
        foreign: request.foreign(""),
    };
    let (all, this) = (name("registered models", &[]), named(title));
    // A model that was deleted is created again. A former default project can have the name, too.
    let (once, names) = match app.named(&this).await?.is_empty() {
        true => (Some(this), vec![all]),
        false => (None, vec![this, all]),
    };
    past::import(app, once, names, Imported::Source(source)).await?;
    get(request).await
}

/// Records a tag or a description of a registered model, or that it is deleted with all its versions.
pub(super) async fn change(request: &Request) -> MlflowReply {
    let (app, title) = (&request.app, request.text("name")?);
    find(app, title).await?;
    if request.call == "registered-models/delete" {
        delete(request, title).await?;
        return Ok(json!({}));
    }
    past::note(request, None, vec![named(title)], request.foreign("")).await?;
    get(request).await
}

async fn delete(request: &Request, title: &str) -> Result<()> {
    let app = &request.app;
    let (own, others): (Vec<_>, Vec<_>) =
        changed(app, Some(title)).await?.into_iter().partition(|version| version.model == title);
    let shown = || own.iter().filter(|version| !version.is_deleted);
    remove_gated_aliases(app, &own, None).await?;
    let names = [named(title)].into_iter().chain(shown().map(|version| version_name(title, version.number)));
    let note = note_of_versions(request, None, names.collect()).await?;
    let Some((project, last)) = app.existing_project()?.zip(own.last()) else { return Ok(()) };
    // The model here can also have versions that MLflow lists under another name. Then the numbers go on.
    let is_shared = others.iter().any(|other| other.name == last.name && !other.is_deleted);
    let single = shown().filter(|version| is_shared || version.name != last.name);
    marks::hide(app, note, &single.map(|version| version.record).collect::<Vec<_>>()).await?;
    if is_shared {
        return Ok(());
    }
    marks::set(app, note, last.record, vec![marked(&project, &last.name, DELETED)]).await
}

/// Removes the gated aliases of one version or of all, before they are deleted.
///
/// # Errors
/// Clients of a gated alias or stage would lose their version, and the caller is no operator.
async fn remove_gated_aliases(app: &Scope, versions: &[Version], only: Option<Hash>) -> Result<()> {
    let Some(project) = app.existing_project()? else { return Ok(()) };
    for version in versions {
        if version.is_deleted || only.is_some_and(|only| only != version.record) {
            continue;
        }
        check_leaving_stage(app, &project, version, versions)?;
        for Alias { name, is_gated, .. } in &version.aliases {
            if *is_gated {
                gates::check_removal(app, &project, &version.name, name)?;
                let node = format!("model:{project}/{}@{name}", version.name);
                let reason = "its version was deleted with MLflow".to_owned();
                nodes::remove(app, RemoveRequest { node, reason, ..RemoveRequest::default() }).await?;
            }
        }
    }
    Ok(())
}

/// Checks that a version may leave its stage. Clients of a stage get its newest version. If the stage has a gate, that one must stay, unless
/// another version in the stage has the alias.
fn check_leaving_stage(app: &Scope, project: &Name, leaving: &Version, versions: &[Version]) -> Result<()> {
    let gated = leaving.stage.alias().filter(|alias| gates::is_protected(app, project, &leaving.name, alias));
    let Some(alias) = gated else { return Ok(()) };
    let has_alias = |version: &Version| version.aliases.iter().any(|own| own.name == alias);
    let mut staying = versions.iter().filter(|other| !other.is_deleted && other.stage == leaving.stage);
    match !has_alias(leaving) && staying.any(|other| other.number > leaving.number || has_alias(other)) {
        true => Ok(()),
        false => gates::check_removal(app, project, &leaving.name, &alias),
    }
}

/// Checks that a registered model does not have the name of another model here, whose gate its clients would rely on.
fn check_own_gate(app: &Scope, version: &Version, alias: &Name) -> Result<()> {
    let Some(project) = app.existing_project()? else { return Ok(()) };
    let close = name_like(&version.model);
    if gates::evades_approvers(app, &project, &close, &version.name, alias) {
        return Err(Error::Gate(phrase!(
            "{close}@{alias} has approvers, but this version belongs to the model `{0}` here; define the same gate for {0}@{alias}",
            version.name
        )));
    }
    let Ok(named) = Name::new(version.model.as_str()) else { return Ok(()) };
    let has_gate = |model: &Name| gates::is_protected(app, &project, model, alias);
    match has_gate(&named) && !has_gate(&version.name) {
        true => Err(Error::Gate(phrase!(
            "{named}@{alias} has a gate, but this version belongs to the model `{0}` here; define a gate for {0}@{alias}, too",
            version.name
        ))),
        false => Ok(()),
    }
}

/// Records a request that changes versions.
async fn note_of_versions(request: &Request, run: Option<RunRef>, names: Vec<Key>) -> Result<Hash> {
    let project = request.app.existing_project()?.map(|project| project.as_str().into());
    let event = Some(request.bytes_with([(PROJECT, project)]));
    past::note(request, run, names, ForeignMetadata { event, ..request.foreign("") }).await
}

/// The newest version of a registered model in each stage that is wanted.
pub(super) async fn latest_versions(request: &Request) -> MlflowReply {
    let (app, title) = (&request.app, request.text("name")?);
    find(app, title).await?;
    let stages = list(&request.fields, "stages").filter_map(Value::as_str).map(Stage::of);
    let stages: Vec<Stage> = stages.collect::<Result<_>>()?;
    let versions = versions(app, Some(title)).await?;
    let wanted = versions.iter().filter(|version| stages.is_empty() || stages.contains(&version.stage));
    Ok(json!({"model_versions": latest(wanted)}))
}

pub(super) async fn get(request: &Request) -> MlflowReply {
    Ok(json!({"registered_model": find(&request.app, request.text("name")?).await?}))
}

pub(super) async fn search(request: &Request) -> MlflowReply {
    let (app, fields) = (&request.app, &request.fields);
    let (filter, orders) = (Filter::of(fields, &SEARCHED)?, Orders::of(fields, "name", &SEARCHED)?);
    let versions = versions(app, None).await?;
    let created = past::read_one(app, name("registered models", &[])).await?;
    let titles = created.iter().filter_map(|past| text(&past.fields, "name").map(str::to_owned));
    let titles = titles.chain(versions.iter().map(|version| version.model.clone())).collect();
    let mut found = models(app, titles, &versions).await?;
    found.retain(|model| filter.matches(|column| value(model, column)));
    // Sorted by name so far.
    orders.sort(&mut found, value);
    let (models, next) = page(request, found, PAGE);
    Ok(json!({"registered_models": models, "next_page_token": next}))
}

/// The value of a column of a registered model or a version.
fn value(of: &Value, column: &Column) -> Option<ColumnValue> {
    let key = column.key.as_str();
    match (column.table.as_str(), key) {
        ("tags", IS_PROMPT) => Some(ColumnValue::Text("false".to_owned())),
        ("tags", _) => pairs(of, "tags").remove(key).map(ColumnValue::Text),
        ("attributes", "timestamp") => ColumnValue::of(of.get("last_updated_timestamp")?),
        ("attributes", "source_path") => ColumnValue::of(of.get("source")?),
        ("attributes", "version_number") => text(of, "version")?.parse().ok().map(ColumnValue::Number),
        ("attributes", _) => ColumnValue::of(of.get(key)?),
        _ => None,
    }
}

pub(super) async fn create_version(request: &Request) -> MlflowReply {
    let (app, title, source) = (&request.app, request.text("name")?, request.text("source")?);
    find(app, title).await?;
    let run = match (text(&request.fields, "run_id"), text(&request.fields, "model_id")) {
        (Some(run), _) => Some(run.to_owned()),
        (None, Some(model)) => logged_models::find_even_if_deleted(app, model).await?.run,
        (None, None) => None,
    };
    let run: Option<RunRef> = run.map(|run| past::run(app, &run)).transpose()?;
    let location = artifacts::uri_of_source(app, source).await?;
    // The first file waits while the others are copied, and a client of MLflow would not repeat the request if it were lost.
    let hold = Hold::new(app);
    let artifact = artifacts::upload(app, &hold, &location).await?;
    // A run can log the model after it has registered it.
    let is_open = artifact.is_empty() && source.starts_with(artifacts::RUNS);
    let location = (!is_open && location != source).then(|| location.into());
    let project = app.project_to_write().await?;
    let named = project.as_ref().map(|project| project.as_str().into());
    let event = Some(request.bytes_with([(LOCATION, location), (PROJECT, named)]));
    let foreign = ForeignMetadata { name: Some(title.to_owned()), event, ..request.foreign("") };
    let model = ModelRequest {
        project,
        name: name_here(app, title).await?,
        datasets: Vec::new(),
        artifact,
        code: None,
        parameters: Vec::new(),
        metrics: Vec::new(),
        run,
        foreign,
    };
    let made = models::record_version(app, app.principal().into(), model).await?;
    let versions = versions(app, Some(title)).await?;
    let version = versions.into_iter().find(|version| version.number == made.version);
    Ok(one(&version.ok_or_else(|| unknown("model version", title))?))
}

pub(super) async fn get_version(request: &Request) -> MlflowReply {
    Ok(one(&find_version(request).await?))
}

pub(super) async fn search_versions(request: &Request) -> MlflowReply {
    let fields = &request.fields;
    let filter = Filter::of(fields, &SEARCHED)?;
    let orders = Orders::of(fields, "last_updated_timestamp DESC", &SEARCHED)?;
    let mut versions = versions(&request.app, None).await?;
    versions
        .sort_by(|one, other| (&one.model, Reverse(one.number)).cmp(&(&other.model, Reverse(other.number))));
    let mut found: Vec<Value> = versions.iter().map(Version::json).collect();
    found.retain(|version| filter.matches(|column| value(version, column)));
    orders.sort(&mut found, value);
    let (versions, next) = page(request, found, PAGE);
    Ok(json!({"model_versions": versions, "next_page_token": next}))
}

pub(super) async fn download_uri(request: &Request) -> MlflowReply {
    let (app, version) = (&request.app, find_version(request).await?);
    let origin = version.origin()?;
    // Its source can gain files after an approval.
    let is_reviewed =
        app.existing_project()?.is_some_and(|project| gates::has_approvers(app, &project, &version.name));
    let uri = match origin.own.clone().filter(|_| is_reviewed) {
        Some(own) => own,
        None => artifacts::uri_of_version(app, origin).await?,
    };
    Ok(json!({"artifact_uri": uri}))
}

/// Records a tag or a description of a version, or that it is deleted.
pub(super) async fn change_version(request: &Request) -> MlflowReply {
    let Version { model, number, run_id, record, .. } = find_version(request).await?;
    let names = vec![version_name(&model, number)];
    if request.call == "model-versions/delete" {
        remove_gated_aliases(&request.app, &versions(&request.app, Some(&model)).await?, Some(record))
            .await?;
        marks::hide(&request.app, note_of_versions(request, None, names).await?, &[record]).await?;
        return Ok(json!({}));
    }
    let run = run_id.map(|run| past::run(&request.app, &run)).transpose()?;
    note_of_versions(request, run, names).await?;
    get_version(request).await
}

pub(super) async fn set_alias(request: &Request) -> MlflowReply {
    let (app, title, alias) = (&request.app, request.text("name")?, request.text("alias")?);
    let version = find_version(request).await?;
    check_own_gate(app, &version, &name_like(alias))?;
    let versions = versions(app, Some(title)).await?;
    // A gated alias keeps the spelling under which clients know it.
    let gated = versions
        .iter()
        .flat_map(|version| &version.aliases)
        .find(|known| known.is_gated && known.is_called(alias));
    let foreign =
        ForeignMetadata { name: Some(gated.map_or(alias, Alias::shown).to_owned()), ..request.foreign("") };
    let promotion = PromotionRequest {
        project: app.project_to_write().await?,
        model: VersionedName { name: version.name, version: Some(version.number) },
        alias: Alias::name_here(&versions, alias),
        foreign,
    };
    models::record_promotion(app, app.principal().into(), promotion).await?;
    Ok(json!({}))
}

/// Moves a version to a stage. If the alias with the name of the stage has a gate, the version is promoted to that alias first.
pub(super) async fn transition(request: &Request) -> MlflowReply {
    let (app, transition) = (&request.app, Transition::of(&request.fields)?);
    let version = find_version(request).await?;
    let (project, definitions) = catalog::snapshot(app, app.existing_project()?)?;
    let has_gate = |alias: &Name| {
        definitions.monitor(&project, &version.name, alias).is_some_and(|monitor| monitor.gate.is_some())
    };
    // Going on from Staging to Production is what stages are for.
    if version.stage != transition.stage && transition.stage != Stage::Production {
        check_leaving_stage(app, &project, &version, &versions(app, Some(&version.model)).await?)?;
    }
    if let Some(alias) = transition.stage.alias() {
        check_own_gate(app, &version, &alias)?;
    }
    if let Some(alias) = transition.stage.alias().filter(has_gate) {
        let promotion = PromotionRequest {
            project: Some(project.clone()),
            model: VersionedName { name: version.name.clone(), version: Some(version.number) },
            alias,
            foreign: ForeignMetadata::default(),
        };
        models::record_promotion(app, app.principal().into(), promotion).await?;
    }
    let note = past::note(request, None, Vec::new(), request.foreign("")).await?;
    let names = [transition.stage.as_str()].into_iter().chain(transition.archives.then_some(ARCHIVING));
    let names = names.map(|what| marked(&project, &version.name, what)).collect();
    marks::set(app, note, version.record, names).await?;
    get_version(request).await
}

/// Why a registered model keeps its name.
pub(super) fn no_rename() -> Error {
    let why = "a registered model cannot be renamed, because its lineage, aliases and gates have its name; copy its versions to \
               the new name with `copy_model_version`";
    Error::Invalid(why.into())
}

pub(super) async fn get_alias(request: &Request) -> MlflowReply {
    let (title, alias) = (request.text("name")?, request.text("alias")?);
    let versions = versions(&request.app, Some(title)).await?;
    let found = versions.iter().find(|version| version.aliases.iter().any(|one| one.is_called(alias)));
    Ok(one(found.ok_or_else(|| unknown("alias", alias))?))
}
