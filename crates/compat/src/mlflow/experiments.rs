//! Experiments. Their runs are those of the job with the same name.

use std::collections::BTreeSet;

use lineate_node::api::{ForeignName, Imported, SourceRequest};
use lineate_service::App;
use lineate_types::Hash;
use serde_json::{Value, json};

use super::{
    MlflowError, MlflowReply, Request,
    filter::{Column, ColumnValue, Filter, Orders, Searched},
    is_wanted, lifecycle_stage, list, listed, name, page, pairs,
    past::{self, Past},
    text, unknown,
};

/// The experiment of runs that name none. It always exists.
const DEFAULT: &str = "Default";
const DEFAULT_ID: &str = "0";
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
    fn new(name: &str, requests: &[Past]) -> Self {
        let (id, nothing) = (id_of(name), Value::Null);
        let created = creation(requests);
        let fields = created.map_or(&nothing, |created| &created.fields);
        let (mut tags, mut is_deleted) = (pairs(fields, "tags"), false);
        for past in requests {
            match past.call.as_str() {
                "experiments/delete" => is_deleted = true,
                "experiments/restore" => is_deleted = false,
                _ => past.change_tag(&mut tags),
            }
        }
        let artifacts = text(fields, "artifact_location")
            .map_or_else(|| format!("mlflow-artifacts:/{id}"), str::to_owned);
        Self {
            id,
            name: name.to_owned(),
            artifacts,
            is_deleted,
            created_ms: created.map_or(0, |created| created.time_ms),
            changed_ms: requests.last().map_or(0, |last| last.time_ms),
            tags: listed(&tags),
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

/// The id of an experiment: a number, as everywhere in MLflow, that depends on its name alone.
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

fn named(id: &str) -> ForeignName {
    name("experiment", &[id])
}

/// The request that created an experiment.
fn creation(requests: &[Past]) -> Option<&Past> {
    requests.iter().find(|past| past.call == "experiments/create")
}

/// Returns an experiment.
///
/// # Errors
/// It does not exist.
pub(super) async fn find(app: &App, id: &str) -> Result<Experiment, MlflowError> {
    find_called(app, id, id).await
}

/// The same, for an error that names it as the client does.
async fn find_called(app: &App, id: &str, called: &str) -> Result<Experiment, MlflowError> {
    let requests = past::read_one(app, named(id)).await?;
    match creation(&requests).and_then(|created| text(&created.fields, "name")) {
        Some(name) => Ok(Experiment::new(name, &requests)),
        None if id == DEFAULT_ID => Ok(Experiment::new(DEFAULT, &requests)),
        None => Err(unknown("experiment", called)),
    }
}

pub(super) async fn create(request: &Request) -> MlflowReply {
    let title = request.text("name")?;
    let id = id_of(title);
    if find(&request.app, &id).await.is_ok() {
        return Err(MlflowError::AlreadyExists(format!("the experiment `{title}`")));
    }
    let source = SourceRequest {
        project: request.app.project(None)?,
        location: format!("mlflow:experiments/{title}"),
        run: None,
        foreign: request.foreign("creation_time"),
    };
    past::import(&request.app, Some(named(&id)), vec![name("experiments", &[])], Imported::Source(source))
        .await?;
    Ok(json!({"experiment_id": id}))
}

/// Records a tag of an experiment, or that it is deleted or restored, with its runs.
pub(super) async fn change(request: &Request) -> MlflowReply {
    let experiment = find(&request.app, request.text("experiment_id")?).await?;
    past::note(request, None, vec![named(&experiment.id)], request.foreign("")).await?;
    Ok(json!({}))
}

pub(super) async fn get(request: &Request, id: &str) -> MlflowReply {
    Ok(json!({"experiment": find(&request.app, id).await?.json()}))
}

pub(super) async fn get_by_name(request: &Request) -> MlflowReply {
    let title = request.text("experiment_name")?;
    let found = find_called(&request.app, &id_of(title), title).await?;
    Ok(json!({"experiment": found.json()}))
}

pub(super) async fn search(request: &Request) -> MlflowReply {
    let fields = &request.fields;
    let filter = Filter::of(fields, &SEARCHED)?;
    let orders = Orders::of(fields, "creation_time DESC", &SEARCHED)?;
    let created = past::read_one(&request.app, name("experiments", &[])).await?;
    let titles = created.iter().filter_map(|past| text(&past.fields, "name")).chain([DEFAULT]);
    let titles: Vec<&str> = titles.collect();
    let names: Vec<ForeignName> = titles.iter().map(|title| named(&id_of(title))).collect();
    let requests = past::read(&request.app, &names).await?;
    let all = titles.iter().zip(&requests).map(|(title, requests)| Experiment::new(title, requests));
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

/// Returns the experiments that a search names.
///
/// # Errors
/// One does not exist.
pub(super) async fn searched(request: &Request) -> Result<Vec<Experiment>, MlflowError> {
    let ids: BTreeSet<&str> = list(&request.fields, "experiment_ids").filter_map(Value::as_str).collect();
    let mut found = Vec::with_capacity(ids.len());
    for id in ids {
        found.push(find(&request.app, id).await?);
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
