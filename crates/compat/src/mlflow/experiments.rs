//! Experiments. A run is one of the job with the name that its experiment had when it began.

use std::collections::BTreeSet;

use lineate_node::api::{ForeignMetadata, Imported, SourceRequest};
use lineate_service::Error;
use lineate_types::Hash;
use serde_json::{Value, json};

use super::{
    MlflowError, MlflowReply, Request,
    filter::{Column, ColumnValue, Filter, Orders, Searched},
    is_wanted, lifecycle_stage, list, listed, name, page, pairs,
    past::{self, Past},
    scope::{Key, Scope},
    text, unknown,
};

/// The experiment of runs that name none. It always exists.
const DEFAULT: &str = "Default";
const DEFAULT_ID: &str = "0";
/// The field that is added to the request that creates an experiment, if its id does not follow from its name.
const ID: &str = "lineate_experiment_id";
/// Experiments that can be created with the same name, each after the one before was renamed.
const NAMESAKES: u32 = 1_000;
/// Experiments on one page of a search.
const PAGE: i64 = 50_000;
const SEARCHED: Searched = Searched {
    attributes: &["name", "experiment_id", "creation_time", "last_update_time"],
    tables: &["tags"],
};

/// An experiment.
pub(super) struct Experiment {
    pub(super) id: String,
    pub(super) name: String,
    /// Where its artifacts are.
    pub(super) artifacts: String,
    pub(super) is_deleted: bool,
    created_ms: i64,
    changed_ms: i64,
    tags: Vec<Value>,
}

impl Experiment {
    /// An experiment, as its requests made it. There are none for the one that always exists, until it gets a tag.
    fn new(id: &str, requests: &[Past]) -> Option<Self> {
        let (created, nothing) = (creation(requests), Value::Null);
        let fields = created.map_or(&nothing, |created| &created.fields);
        let mut name = text(fields, "name").or((id == DEFAULT_ID).then_some(DEFAULT))?;
        let (mut tags, mut is_deleted) = (pairs(fields, "tags"), false);
        for past in requests {
            match past.call.as_str() {
                "experiments/update" => name = text(&past.fields, "new_name").unwrap_or(name),
                "experiments/delete" => is_deleted = true,
                "experiments/restore" => is_deleted = false,
                _ => past.change_tag(&mut tags),
            }
        }
        let artifacts = text(fields, "artifact_location")
            .map_or_else(|| format!("mlflow-artifacts:/{id}"), str::to_owned);
        Some(Self {
            id: id.to_owned(),
            name: name.to_owned(),
            artifacts,
            is_deleted,
            created_ms: created.map_or(0, |created| created.time_ms),
            changed_ms: requests.last().map_or(0, |last| last.time_ms),
            tags: listed(&tags),
        })
    }

    /// # Errors
    /// It was deleted.
    pub(super) fn check_active(&self) -> lineate_service::Result<()> {
        match self.is_deleted {
            true => {
                Err(Error::Invalid(format!("the experiment `{}` was deleted; restore it first", self.name)))
            }
            false => Ok(()),
        }
    }

    fn json(&self) -> Value {
        json!({
            "experiment_id": self.id,
            "name": self.name,
            "artifact_location": self.artifacts,
            "lifecycle_stage": lifecycle_stage(self.is_deleted),
            "creation_time": self.created_ms,
            "last_update_time": self.changed_ms,
            "tags": self.tags,
        })
    }
}

/// The id of an experiment: a number, as everywhere in MLflow, that depends on its first name alone.
fn id_of(name: &str) -> String {
    if name == DEFAULT {
        return DEFAULT_ID.to_owned();
    }
    let hash = Hash::of(name.as_bytes());
    let number = hash.as_bytes().first_chunk().copied().map_or(0, u64::from_be_bytes);
    // MLflow has 18 digits, too.
    format!("{:018}", number % 1_000_000_000_000_000_000)
}

/// The id that a client means by a number.
pub(super) fn id_of_number(number: u64) -> String {
    if number == 0 { DEFAULT_ID.to_owned() } else { format!("{number:018}") }
}

fn named(id: &str) -> Key {
    name("experiment", &[id]).unmixed()
}

/// The name of some records that belong to an experiment.
pub(super) fn part(kind: &'static str, id: &str) -> Key {
    name(kind, &[id]).part_of(named(id))
}

/// The name of the requests that deleted or restored an experiment.
fn deletions(id: &str) -> Key {
    part("deletions of experiment", id)
}

/// Like [`Experiment::check_active`], but the tags of an experiment that is in use are not read.
///
/// # Errors
/// It was deleted.
pub(super) async fn check_active(app: &Scope, id: &str) -> lineate_service::Result<()> {
    let Some(last) = app.named(&deletions(id)).await?.pop() else { return Ok(()) };
    if past::of_records(app, vec![last]).await?.iter().any(|last| last.call == "experiments/restore") {
        return Ok(());
    }
    read(app, id).await?.as_ref().map_or(Ok(()), Experiment::check_active)
}

/// The request that created an experiment.
fn creation(requests: &[Past]) -> Option<&Past> {
    requests.iter().find(|past| past.call == "experiments/create")
}

/// Returns an experiment.
///
/// # Errors
/// It does not exist.
pub(super) async fn find(app: &Scope, id: &str) -> Result<Experiment, MlflowError> {
    read(app, id).await?.ok_or_else(|| unknown("experiment", id))
}

/// Returns an experiment, if it exists.
pub(super) async fn read(app: &Scope, id: &str) -> lineate_service::Result<Option<Experiment>> {
    Ok(Experiment::new(id, &past::read_one(app, named(id)).await?))
}

/// The name of the requests that gave a name to an experiment whose id does not follow from it.
fn called(title: &str) -> Key {
    name("experiment called", &[title])
}

/// The id of the experiment that a request created or renamed.
fn id_in(request: &Past) -> Option<String> {
    let fields = &request.fields;
    match request.call.as_str() {
        "experiments/create" => {
            text(fields, ID).map(str::to_owned).or_else(|| text(fields, "name").map(id_of))
        }
        _ => text(fields, "experiment_id").map(str::to_owned),
    }
}

/// Returns the experiment that has a name now, if there is one.
async fn read_called(app: &Scope, title: &str) -> lineate_service::Result<Option<Experiment>> {
    let others: BTreeSet<String> =
        past::read_one(app, called(title)).await?.iter().filter_map(id_in).collect();
    for id in [id_of(title)].into_iter().chain(others) {
        if let Some(found) = read(app, &id).await?.filter(|found| found.name == title) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The first id for a name that no experiment has.
async fn free_id(app: &Scope, title: &str) -> lineate_service::Result<String> {
    let later = (1..NAMESAKES).map(|number| id_of(&format!("{title}\0{number}")));
    for id in [id_of(title)].into_iter().chain(later) {
        if id != DEFAULT_ID && app.named(&named(&id)).await?.is_empty() {
            return Ok(id);
        }
    }
    Err(Error::Invalid(format!("{NAMESAKES} experiments were created as `{title}`; choose another name")))
}

fn taken(title: &str) -> MlflowError {
    MlflowError::AlreadyExists(format!("the experiment `{title}`"))
}

pub(super) async fn create(request: &Request) -> MlflowReply {
    let (app, title) = (&request.app, request.text("name")?);
    let _naming = request.shared.naming.lock().await;
    if read_called(app, title).await?.is_some() {
        return Err(taken(title));
    }
    let id = free_id(app, title).await?;
    let is_namesake = id != id_of(title);
    let event = Some(request.bytes_with([(ID, is_namesake.then(|| id.as_str().into()))]));
    let source = SourceRequest {
        project: app.project_to_write().await?,
        location: format!("mlflow:experiments/{title}"),
        run: None,
        foreign: ForeignMetadata { event, ..request.foreign("creation_time") },
    };
    let names = [name("experiments", &[])].into_iter().chain(is_namesake.then(|| called(title))).collect();
    past::import(app, Some(named(&id)), names, Imported::Source(source)).await?;
    Ok(json!({"experiment_id": id}))
}

/// Records a new name of an experiment. Its id and its files stay.
pub(super) async fn rename(request: &Request) -> MlflowReply {
    let (app, id, title) = (&request.app, request.text("experiment_id")?, request.text("new_name")?);
    let _naming = request.shared.naming.lock().await;
    find(app, id).await?.check_active()?;
    match read_called(app, title).await? {
        Some(other) if other.id != id => return Err(taken(title)),
        Some(_) => {}
        None => {
            past::note(request, None, vec![named(id), called(title)], request.foreign("")).await?;
        }
    }
    Ok(json!({}))
}

/// Records a tag of an experiment, or that it is deleted or restored, with its runs.
pub(super) async fn change(request: &Request) -> MlflowReply {
    let experiment = find(&request.app, request.text("experiment_id")?).await?;
    let is_tag = request.call.ends_with("-tag");
    let names = [named(&experiment.id)].into_iter().chain((!is_tag).then(|| deletions(&experiment.id)));
    past::note(request, None, names.collect(), request.foreign("")).await?;
    Ok(json!({}))
}

pub(super) async fn get(request: &Request, id: &str) -> MlflowReply {
    Ok(json!({"experiment": find(&request.app, id).await?.json()}))
}

pub(super) async fn get_by_name(request: &Request) -> MlflowReply {
    let title = request.text("experiment_name")?;
    let found = read_called(&request.app, title).await?.ok_or_else(|| unknown("experiment", title))?;
    Ok(json!({"experiment": found.json()}))
}

pub(super) async fn search(request: &Request) -> MlflowReply {
    let fields = &request.fields;
    let filter = Filter::of(fields, &SEARCHED)?;
    let orders = Orders::of(fields, "creation_time DESC", &SEARCHED)?;
    let created = past::read_one(&request.app, name("experiments", &[])).await?;
    let (ids, mut seen) = (created.iter().filter_map(id_in).chain([DEFAULT_ID.to_owned()]), BTreeSet::new());
    let ids: Vec<String> = ids.filter(|id| seen.insert(id.clone())).collect();
    let names: Vec<Key> = ids.iter().map(|id| named(id)).collect();
    let requests = past::read(&request.app, &names).await?;
    let all = ids.iter().zip(&requests).filter_map(|(id, requests)| Experiment::new(id, requests));
    let all = all.filter(|experiment| is_wanted(fields, "view_type", experiment.is_deleted));
    let mut found: Vec<Value> = all.map(|experiment| experiment.json()).collect();
    found.retain(|experiment| filter.matches(|column| value(experiment, column)));
    orders.sort(&mut found, value);
    let (experiments, next) = page(request, found, PAGE);
    Ok(json!({"experiments": experiments, "next_page_token": next}))
}

fn value(experiment: &Value, column: &Column) -> Option<ColumnValue> {
    match column.table.as_str() {
        "attributes" => ColumnValue::of(experiment.get(&column.key)?),
        "tags" => pairs(experiment, "tags").remove(&column.key).map(ColumnValue::Text),
        _ => None,
    }
}

/// Returns those of the experiments that a search names that exist.
pub(super) async fn searched(request: &Request) -> Result<Vec<Experiment>, MlflowError> {
    let ids: BTreeSet<&str> = list(&request.fields, "experiment_ids").filter_map(Value::as_str).collect();
    let mut found = Vec::with_capacity(ids.len());
    for id in ids {
        found.extend(read(&request.app, id).await?);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_an_experiment_is_a_number_that_follows_from_its_name() {
        assert_eq!(id_of("Default"), "0");
        let id = id_of("fraud");
        assert!(id.len() == 18 && id.bytes().all(|digit| digit.is_ascii_digit()), "{id}");
        assert_eq!(id, id_of("fraud"));
        assert_ne!(id, id_of("Fraud"));
        for name in (0..50).map(|name| name.to_string()).chain([DEFAULT.to_owned()]) {
            let id = id_of(&name);
            assert_eq!(id_of_number(id.parse().expect("a number")), id);
        }
    }
}
