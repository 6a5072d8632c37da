//! Runs, with their parameters, metrics, tags and datasets.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lineate_ledger::{
    Record,
    record::{InputRole, MetricValue, RunState},
};
use lineate_node::api::{ForeignMetadata, Imported, RunEventRequest, RunRequest, SourceRequest};
use lineate_service::{Error, Result, blocking};
use lineate_types::{Hash, NodeKind, NodeRef, RunRef};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::{
    MlflowReply, Request,
    experiments::{self, Experiment},
    filter::{Column, ColumnValue, Filter, Orders, Searched},
    is_wanted, lifecycle_stage, list, listed, logged_models,
    made_up_name::made_up_name,
    name,
    newest_points::Standing,
    number, page, pairs,
    past::{self, Past},
    place::{self, Place},
    scope::{Key, Scope},
    text, unknown,
};
use crate::foreign_name::name_like;

/// Runs on one page of a search.
const PAGE: i64 = 50_000;
const SEARCHED: Searched = Searched {
    attributes: &["run_id", "run_name", "user_id", "status", "start_time", "end_time", "artifact_uri"],
    tables: &["metrics", "params", "tags", "datasets"],
};
/// The texts and the times of a run that its creation and its updates set.
const TEXTS: [&str; 3] = ["experiment_id", "user_id", "status"];
const TIMES: [&str; 2] = ["start_time", "end_time"];
/// The tag with the name of a run. Clients set either, and mean both.
const RUN_NAME: &str = "mlflow.runName";
/// The tag that lists the models that clients before MLflow 3 have logged.
const LOGGED_MODELS: &str = "mlflow.log-model.history";
/// The tag that says what a run used a dataset for.
const CONTEXT: &str = "mlflow.data.context";
/// The value of a field that is missing.
static NOTHING: Value = Value::Null;

type Points = BTreeMap<Place, Value>;

/// A run, as its requests made it.
#[derive(Default)]
pub(super) struct Run {
    id: String,
    /// Whether the request that created it is kept.
    is_known: bool,
    fields: BTreeMap<&'static str, Value>,
    params: BTreeMap<String, String>,
    tags: BTreeMap<String, String>,
    /// The points of each metric, by step, time and value. Clients send some of them again when they log a model.
    metrics: BTreeMap<String, Points>,
    datasets: Vec<Value>,
    models: Vec<Value>,
    made_models: Vec<Value>,
    is_deleted: bool,
}

pub(super) fn named(id: &str) -> Key {
    Key::global("run", &[id])
}

/// The entries of one kind in a request: the request itself, or those in a list.
fn entries<'v>(call: &str, fields: &'v Value, alone: &str, field: &str) -> Vec<&'v Value> {
    if call == alone { vec![fields] } else { list(fields, field).collect() }
}

/// The points of metrics in a request.
pub(super) fn metrics<'v>(call: &str, fields: &'v Value) -> Vec<&'v Value> {
    entries(call, fields, "runs/log-metric", "metrics")
}

/// A point of a metric, as MLflow lists it.
pub(super) fn point(metric: &Value) -> Value {
    json!({
        "key": text(metric, "key"), "value": metric.get("value"),
        "timestamp": number(metric, "timestamp"), "step": number(metric, "step"),
    })
}

/// The value of a point.
pub(super) fn value_at(point: &Value) -> Option<ColumnValue> {
    place::value_of(point).map(ColumnValue::Number)
}

fn params(call: &str, fields: &Value) -> BTreeMap<String, String> {
    match call {
        "runs/log-parameter" => pairs(&json!({"all": [fields]}), "all"),
        _ => pairs(fields, "params"),
    }
}

/// What the tag of a run says about the model of a request: its identity, and its flavors without their configurations.
///
/// # Errors
/// The request describes no model.
fn model_summary(fields: &Value) -> Result<Value> {
    let model = text(fields, "model_json").and_then(|model| serde_json::from_str(model).ok());
    let needed = ["run_id", "artifact_path", "utc_time_created", "flavors"];
    let is_complete = |model: &Map<String, Value>| needed.iter().all(|field| model.contains_key(*field));
    let mut model = model.filter(is_complete).ok_or_else(|| {
        Error::Invalid(format!("`model_json` must be an object in JSON with {}", needed.join(", ")))
    })?;
    model.retain(|field, _| needed.contains(&field.as_str()) || field == "model_uuid");
    let flavors =
        model.get_mut("flavors").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut);
    for flavor in flavors.filter_map(Value::as_object_mut) {
        flavor.remove("config");
    }
    Ok(model.into())
}

impl Run {
    fn new(id: String, past: &[Past]) -> Self {
        let mut run = Self { id, ..Self::default() };
        for request in past {
            let Past { call, fields, .. } = request;
            if call == "runs/create" {
                run.is_known = true;
                run.tags.insert(RUN_NAME.to_owned(), made_up_name(&run.id));
            }
            if matches!(call.as_str(), "runs/create" | "runs/update") {
                let text_of = |field| Some((field, Value::from(text(fields, field)?)));
                let time_of = |field| Some((field, Value::from(number(fields, field)?)));
                run.fields.extend(TEXTS.into_iter().filter_map(text_of));
                run.fields.extend(TIMES.into_iter().filter_map(time_of));
                run.tags.extend(text(fields, "run_name").map(|name| (RUN_NAME.to_owned(), name.to_owned())));
            }
            for metric in metrics(call, fields) {
                let key = text(metric, "key").unwrap_or_default().to_owned();
                run.metrics.entry(key).or_default().insert(Place::of(metric), point(metric));
            }
            run.params.extend(params(call, fields));
            run.tags.extend(pairs(fields, "tags"));
            request.change_tag(&mut run.tags);
            match call.as_str() {
                "runs/log-model" => {
                    let before = run.tags.get(LOGGED_MODELS).and_then(|all| serde_json::from_str(all).ok());
                    let mut models: Vec<Value> = before.unwrap_or_default();
                    models.extend(model_summary(fields).ok());
                    run.tags.insert(LOGGED_MODELS.to_owned(), Value::from(models).to_string());
                }
                "runs/log-inputs" => {
                    run.datasets.extend(list(fields, "datasets").cloned());
                    run.models.extend(list(fields, "models").cloned());
                }
                "runs/outputs" => run.made_models.extend(list(fields, "models").cloned()),
                "runs/delete" => run.is_deleted = true,
                "runs/restore" => run.is_deleted = false,
                _ => {}
            }
        }
        run
    }

    fn field(&self, field: &str) -> &Value {
        self.fields.get(field).unwrap_or(&NOTHING)
    }

    pub(super) fn experiment(&self) -> &str {
        self.field("experiment_id").as_str().unwrap_or("0")
    }

    /// The last point of each metric.
    fn last_metrics(&self) -> impl Iterator<Item = &Value> {
        self.metrics.values().filter_map(|points| points.values().next_back())
    }

    fn status(&self) -> &str {
        self.field("status").as_str().unwrap_or("RUNNING")
    }

    /// Where its files are. `artifacts` is where those of its experiment are.
    fn artifact_uri(&self, artifacts: &str) -> String {
        format!("{artifacts}/{}/artifacts", self.id)
    }

    fn info(&self, artifacts: &str) -> Value {
        json!({
            "run_id": self.id,
            "run_uuid": self.id,
            "run_name": self.tags.get(RUN_NAME),
            "experiment_id": self.experiment(),
            "user_id": self.field("user_id"),
            "status": self.status(),
            "start_time": self.field("start_time"),
            "end_time": self.field("end_time"),
            "artifact_uri": self.artifact_uri(artifacts),
            "lifecycle_stage": lifecycle_stage(self.is_deleted),
        })
    }

    fn json(&self, artifacts: &str) -> Value {
        json!({
            "info": self.info(artifacts),
            "data": {
                "metrics": self.last_metrics().collect::<Vec<_>>(),
                "params": listed(&self.params),
                "tags": listed(&self.tags),
            },
            "inputs": {"dataset_inputs": self.datasets, "model_inputs": self.models},
            "outputs": {"model_outputs": self.made_models},
        })
    }

    /// The values of a column. A run can have several datasets.
    fn values(&self, column: &Column) -> Vec<ColumnValue> {
        if column.table != "datasets" {
            return self.value(column).into_iter().collect();
        }
        let of_input = |input: &Value| match column.key.as_str() {
            "context" => pairs(input, "tags").remove(CONTEXT).map(ColumnValue::Text),
            key => ColumnValue::of(input.get("dataset")?.get(key)?),
        };
        self.datasets.iter().filter_map(of_input).collect()
    }

    fn value(&self, column: &Column) -> Option<ColumnValue> {
        let key = column.key.as_str();
        match column.table.as_str() {
            "metrics" => value_at(self.last_metrics().find(|point| text(point, "key") == Some(key))?),
            "params" => self.params.get(key).cloned().map(ColumnValue::Text),
            "tags" => self.tags.get(key).cloned().map(ColumnValue::Text),
            _ if key == "run_id" => Some(ColumnValue::Text(self.id.clone())),
            _ if key == "run_name" => self.tags.get(RUN_NAME).cloned().map(ColumnValue::Text),
            _ if key == "status" => Some(ColumnValue::Text(self.status().to_owned())),
            _ => ColumnValue::of(self.field(key)),
        }
    }
}

/// Reads a run, and where the artifacts of its experiment are.
///
/// # Errors
/// It does not exist, or the caller may not see it.
pub(super) async fn find(app: &Scope, id: &str) -> std::result::Result<(Run, String), super::MlflowError> {
    past::run(app, id)?;
    let mut run = Run::new(id.to_owned(), &past::read_one(app, named(id)).await?);
    if !run.is_known {
        return Err(unknown("run of MLflow", id));
    }
    let Experiment { artifacts, is_deleted, .. } = experiments::find(app, run.experiment()).await?;
    run.is_deleted |= is_deleted;
    Ok((run, artifacts))
}

pub(super) async fn create(request: &Request) -> MlflowReply {
    let (app, fields) = (&request.app, &request.fields);
    let experiment = experiments::find(app, text(fields, "experiment_id").unwrap_or("0")).await?;
    experiment.check_active()?;
    let tags = pairs(fields, "tags");
    let parent = tags.get("mlflow.parentRunId").and_then(|id| past::run(app, id).ok());
    let uuid = Uuid::new_v4();
    let id = uuid.simple().to_string();
    let run = RunRequest {
        project: app.project_to_write().await?,
        job: name_like(&experiment.name),
        uuid: Some(*uuid.as_bytes()),
        parent,
        state: RunState::Running,
        inputs: Vec::new(),
        code: tags.get("mlflow.source.git.commit").cloned(),
        environment: None,
        parameters: Vec::new(),
        foreign: request.foreign("start_time"),
    };
    let names = vec![named(&id), experiments::part("runs", &experiment.id)];
    past::import(app, None, names, Imported::Run(run)).await?;
    get_json(app, &id).await
}

pub(super) async fn get(request: &Request) -> MlflowReply {
    get_json(&request.app, run_id(request)?).await
}

async fn get_json(app: &Scope, id: &str) -> MlflowReply {
    let (run, artifacts) = find(app, id).await?;
    Ok(json!({"run": run.json(&artifacts)}))
}

fn run_id(request: &Request) -> Result<&str> {
    // Older clients have the second field.
    text(&request.fields, "run_id").map_or_else(|| request.text("run_uuid"), Ok)
}

/// Records what a request says about a run.
pub(super) async fn change(request: &Request) -> MlflowReply {
    let (app, call, fields) = (&request.app, request.call.as_str(), &request.fields);
    let id = run_id(request)?;
    let run = past::run(app, id)?;
    if call == "runs/delete-tag" {
        let key = request.text("key")?;
        find(app, id).await?.0.tags.get(key).ok_or_else(|| unknown("tag", key))?;
    }
    let (parameters, points) = (params(call, fields), metrics(call, fields));
    if call == "runs/log-parameter" && parameters.is_empty() {
        return Err(Error::Invalid("a parameter needs a `key` and a `value`".into()).into());
    }
    check_parameters(app, &run, &parameters).await?;
    check_points(&points)?;
    if call == "runs/log-model" {
        model_summary(fields)?;
    }
    let (metrics, standing) = request.shared.newest_points.among(app, id, &points).await?;
    if !matches!(call, "runs/delete" | "runs/restore") {
        check_active(app, id, standing).await?;
    }
    // Points, parameters and datasets are the same if they are sent again. Tags can have had another value in between.
    let has_values = !(points.is_empty() && parameters.is_empty());
    let is_repeatable = matches!(call, "runs/log-inputs" | "runs/outputs" | "runs/log-model")
        || (has_values && pairs(fields, "tags").is_empty());
    let once = is_repeatable.then(|| Key::global("report", &[id, &Hash::of(&request.bytes).to_hex()]));
    let status = text(fields, "status").filter(|_| call == "runs/update");
    let models: BTreeSet<&str> = points.iter().filter_map(|point| text(point, "model_id")).collect();
    let names = [named(id)].into_iter().chain(models.into_iter().map(logged_models::measured)).collect();
    let event = RunEventRequest {
        state: status.map(state).transpose()?,
        inputs: inputs(request).await?,
        parameters: parameters.into_iter().collect(),
        metrics,
        ..past::event(run, request.foreign("timestamp"))
    };
    past::import(app, once, names, Imported::RunEvent(event)).await?;
    if call != "runs/update" {
        return Ok(json!({}));
    }
    let (run, artifacts) = find(app, id).await?;
    Ok(json!({"run_info": run.info(&artifacts)}))
}

/// # Errors
/// The run or its experiment was deleted.
async fn check_active(app: &Scope, id: &str, standing: Standing) -> Result<()> {
    if standing.is_deleted {
        return Err(Error::Invalid(format!("the run `{id}` was deleted; restore it first")));
    }
    let Some(experiment) = standing.experiment else { return Ok(()) };
    experiments::check_active(app, &experiment).await
}

/// The state that a status of MLflow means.
fn state(status: &str) -> Result<RunState> {
    match status {
        "SCHEDULED" => Ok(RunState::Started),
        "RUNNING" => Ok(RunState::Running),
        "FINISHED" => Ok(RunState::Completed),
        "FAILED" => Ok(RunState::Failed),
        "KILLED" => Ok(RunState::Aborted),
        _ => Err(Error::Invalid(format!("`{status}` is not a status of a run"))),
    }
}

/// # Errors
/// A point has no name, or no number as its value.
fn check_points(points: &[&Value]) -> Result<()> {
    let is_number = |value: &Value| {
        value.is_number() || value.as_str().is_some_and(|sent| sent.parse::<MetricValue>().is_ok())
    };
    let is_right = |point: &&Value| text(point, "key").is_some() && point.get("value").is_some_and(is_number);
    match points.iter().all(is_right) {
        true => Ok(()),
        false => Err(Error::Invalid("a metric needs a `key`, and a number as its `value`".into())),
    }
}

/// # Errors
/// A parameter has another value already. In MLflow, parameters never change.
async fn check_parameters(app: &Scope, run: &RunRef, parameters: &BTreeMap<String, String>) -> Result<()> {
    if parameters.is_empty() {
        return Ok(());
    }
    let (app, run, mut parameters) = (app.clone(), app.records().run(run)?, parameters.clone());
    let check = move || {
        let records = app.records().of_run(run, None);
        // Long runs have many. Commands wait for one of them at most.
        for id in records {
            let known = match app.records().record(&id)? {
                Some(Record::Run(run)) => run.parameters,
                Some(Record::RunEvent(event)) => event.parameters,
                _ => continue,
            };
            for (key, before) in known {
                let Some(value) = parameters.remove(&key) else { continue };
                if let Some(before) = app.records().text(before).filter(|before| *before != value) {
                    let why = format!("the parameter `{key}` is `{before}` and cannot change");
                    return Err(Error::Invalid(why));
                }
            }
            if parameters.is_empty() {
                break;
            }
        }
        Ok(())
    };
    blocking(check).await
}

/// The datasets that a request adds to its run.
async fn inputs(request: &Request) -> Result<Vec<(NodeRef, InputRole)>> {
    if request.call != "runs/log-inputs" {
        return Ok(Vec::new());
    }
    let datasets: Vec<&Value> = list(&request.fields, "datasets").collect();
    let mut inputs = Vec::with_capacity(datasets.len());
    for input in datasets {
        let role = match pairs(input, "tags").get(CONTEXT).map(String::as_str) {
            Some("training" | "train") => InputRole::Training,
            Some("validation" | "eval") => InputRole::Validation,
            Some("test" | "testing") => InputRole::Test,
            _ => InputRole::Input,
        };
        let dataset = input.get("dataset").unwrap_or(&NOTHING);
        inputs.push((self::dataset(request, dataset).await?, role));
    }
    Ok(inputs)
}

/// Returns the record of a dataset: the training set of this store that its name means (`delays@v1`), or else data elsewhere.
async fn dataset(request: &Request, dataset: &Value) -> Result<NodeRef> {
    let app = &request.app;
    let (title, digest) =
        (text(dataset, "name").unwrap_or("dataset"), text(dataset, "digest").unwrap_or_default());
    let project = app.project_to_write().await?;
    let prefix = project.as_ref().filter(|_| !title.contains('/')).map(|project| format!("{project}/"));
    let node = format!("{}:{}{title}", NodeKind::Dataset, prefix.unwrap_or_default())
        .parse::<NodeRef>()
        .ok()
        .filter(|_| title.contains("@v"));
    let reading = app.for_reading()?;
    if let Some(node) =
        node.filter(|node| reading.check_node(node).is_ok() && app.records().resolve(node).is_ok())
    {
        return Ok(node);
    }
    let source = text(dataset, "source").and_then(|source| serde_json::from_str::<Value>(source).ok());
    let location = source.as_ref().and_then(|source| text(source, "uri").or_else(|| text(source, "path")));
    let location = location.unwrap_or(title).to_owned();
    let event = Some(dataset.to_string().into_bytes());
    let foreign = ForeignMetadata { time: None, name: Some(title.to_owned()), event };
    let once = name("dataset", &[title, digest, &location]);
    let source = SourceRequest { project, location, run: None, foreign };
    Ok(NodeRef::Id(past::import(app, Some(once), Vec::new(), Imported::Source(source)).await?))
}

pub(super) async fn history(request: &Request) -> MlflowReply {
    let (run, _) = find(&request.app, run_id(request)?).await?;
    let points = run.metrics.get(request.text("metric_key")?);
    let mut points: Vec<(&Place, &Value)> = points.into_iter().flatten().collect();
    points.sort_by_key(|(place, _)| place.in_history());
    let points = points.into_iter().map(|(_, point)| point.clone()).collect();
    let (metrics, next) = page(request, points, PAGE);
    Ok(json!({"metrics": metrics, "next_page_token": next}))
}

pub(super) async fn search(request: &Request) -> MlflowReply {
    let (app, fields) = (&request.app, &request.fields);
    let filter = Filter::of(fields, &SEARCHED)?;
    let orders = Orders::of(fields, "start_time DESC", &SEARCHED)?;
    let mut found: Vec<(Run, Value)> = Vec::new();
    for experiment in experiments::searched(request).await? {
        let created = app.named(&experiments::part("runs", &experiment.id)).await?;
        let ids = past::run_ids(app, created).await?;
        let names: Vec<Key> = ids.iter().map(|id| named(id)).collect();
        let runs = ids.into_iter().zip(past::read(app, &names).await?);
        let runs = runs.map(|(id, past)| Run::new(id, &past)).filter(|run| run.is_known);
        let runs = runs.map(|mut run| {
            run.is_deleted |= experiment.is_deleted;
            run.fields.insert("artifact_uri", run.artifact_uri(&experiment.artifacts).into());
            run
        });
        let runs = runs.filter(|run| is_wanted(fields, "run_view_type", run.is_deleted));
        let runs = runs.filter(|run| filter.matches(|column| run.values(column)));
        found.extend(runs.map(|run| {
            let json = run.json(&experiment.artifacts);
            (run, json)
        }));
    }
    found.sort_by_cached_key(|(run, _)| (Reverse(run.field("start_time").as_i64()), run.id.clone()));
    orders.sort(&mut found, |(run, _), column| run.value(column));
    let (runs, next) = page(request, found.into_iter().map(|(_, json)| json).collect(), PAGE);
    Ok(json!({"runs": runs, "next_page_token": next}))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn past(call: &str, fields: Value) -> Past {
        Past { call: call.to_owned(), fields, time_ms: 1, seq: 1, record: Hash::of(b"") }
    }

    #[test]
    fn a_run_is_what_its_requests_made_of_it() {
        let metric =
            |value: f64, step: i64| json!({"key": "loss", "value": value, "timestamp": 5, "step": step});
        let run = Run::new(
            "r".into(),
            &[
                past(
                    "runs/create",
                    json!({"experiment_id": "7", "start_time": 3, "tags": [{"key": "a", "value": "1"}]}),
                ),
                past("runs/log-parameter", json!({"run_id": "r", "key": "depth", "value": "4"})),
                past(
                    "runs/log-batch",
                    json!({"metrics": [metric(0.5, 2)], "params": [{"key": "p", "value": "q"}]}),
                ),
                past("runs/log-metric", metric(0.9, 1)),
                past("runs/log-metric", metric(0.9, 1)),
                past("runs/set-tag", json!({"key": "a", "value": "2"})),
                past("runs/set-tag", json!({"key": "b", "value": ""})),
                past("runs/delete-tag", json!({"key": "b"})),
                past(
                    "runs/log-inputs",
                    json!({"datasets": [
                        {"tags": [{"key": CONTEXT, "value": "training"}], "dataset": {"name": "sold@v1"}},
                        {"dataset": {"name": "other"}},
                    ]}),
                ),
                past("runs/delete", json!({})),
                past("runs/restore", json!({})),
                past("runs/update", json!({"status": "FINISHED", "end_time": 9})),
            ],
        );
        let shown = run.json("mlflow-artifacts:/7");
        assert_eq!(shown["info"]["artifact_uri"], "mlflow-artifacts:/7/r/artifacts");
        assert_eq!((&shown["info"]["status"], &shown["info"]["end_time"]), (&json!("FINISHED"), &json!(9)));
        assert_eq!(shown["info"]["lifecycle_stage"], "active");
        assert_eq!(shown["data"]["metrics"], json!([metric(0.5, 2)]), "the last step, not the last request");
        assert_eq!(run.metrics["loss"].len(), 2);
        let name = json!({"key": "mlflow.runName", "value": shown["info"]["run_name"]});
        assert_eq!(shown["data"]["tags"], json!([{"key": "a", "value": "2"}, name]));
        assert_eq!(shown["data"]["params"].as_array().map(Vec::len), Some(2));
        let column = |table: &str, key: &str| Column { table: table.into(), key: key.into() };
        assert_eq!(run.value(&column("metrics", "loss")), Some(ColumnValue::Number(0.5)));
        assert_eq!(run.value(&column("attributes", "status")), Some(ColumnValue::Text("FINISHED".into())));
        let text = |text: &str| ColumnValue::Text(text.to_owned());
        assert_eq!(run.values(&column("datasets", "name")), [text("sold@v1"), text("other")]);
        assert_eq!(run.values(&column("datasets", "context")), [text("training")]);
    }
}
