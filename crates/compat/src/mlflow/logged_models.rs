//! Logged models: what a run has saved as a model, before it is registered under a name. Any run can report metrics of them.

use std::collections::BTreeMap;

use lineate_node::api::ForeignMetadata;
use lineate_service::Error;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    MlflowError, MlflowReply, Request, experiments,
    filter::{Column, ColumnValue, Filter, Orders, Searched},
    list, listed,
    made_up_name::made_up_name,
    name, page, pairs,
    past::{self, Past},
    place::Place,
    runs,
    scope::{Key, Scope},
    text, unknown,
};

/// Logged models on one page of a search.
const PAGE: i64 = 50;
const SEARCHED: Searched = Searched {
    attributes: &[
        "name",
        "model_id",
        "model_type",
        "status",
        "source_run_id",
        "creation_timestamp",
        "creation_time",
        "last_updated_timestamp",
        "last_updated_time",
    ],
    tables: &["metrics", "params", "tags"],
};
/// How the request to delete a model is kept.
const DELETE: &str = "logged-models/delete";

/// A logged model.
pub(super) struct LoggedModel {
    id: String,
    /// Where its files are.
    pub(super) artifacts: String,
    /// The run that saved it.
    pub(super) run: Option<String>,
    is_deleted: bool,
    json: Value,
}

fn named(id: &str) -> Key {
    name("logged model", &[id])
}

/// The name of the reports that have metrics of a model.
pub(super) fn measured(id: &str) -> Key {
    name("metrics of logged model", &[id])
}

/// Returns a logged model, without its metrics.
///
/// # Errors
/// It does not exist.
pub(super) async fn find(app: &Scope, id: &str) -> Result<LoggedModel, MlflowError> {
    let model = find_even_if_deleted(app, id).await?;
    if model.is_deleted { Err(unknown("logged model", id)) } else { Ok(model) }
}

/// Like [`find`]. The files of a deleted model stay, for the versions that were registered from it.
///
/// # Errors
/// It never existed.
pub(super) async fn find_even_if_deleted(app: &Scope, id: &str) -> Result<LoggedModel, MlflowError> {
    let past = past::read_one(app, named(id)).await?;
    let created = past.first().ok_or_else(|| unknown("logged model", id))?;
    let experiment = experiments::find(app, text(&created.fields, "experiment_id").unwrap_or("0")).await?;
    Ok(model(id, created, &past, &experiment.artifacts))
}

/// The location of the files of the last model that a run had logged under a name at a time, and had not deleted.
pub(super) async fn of_run(
    app: &Scope,
    experiment: &str,
    run: &str,
    title: &str,
    at_ms: i64,
) -> Result<Option<String>, MlflowError> {
    let is_wanted =
        |fields: &Value| text(fields, "source_run_id") == Some(run) && text(fields, "name") == Some(title);
    let created = past::read_one(app, experiments::part("logged models", experiment)).await?;
    for model in created.iter().rev().filter(|created| created.time_ms <= at_ms && is_wanted(&created.fields))
    {
        let mut requests = past::read_one(app, named(&model.call)).await?;
        requests.retain(|request| request.time_ms < at_ms);
        if !is_deleted(&requests) {
            return Ok(Some(find_even_if_deleted(app, &model.call).await?.artifacts));
        }
    }
    Ok(None)
}

fn is_deleted(requests: &[Past]) -> bool {
    requests.iter().any(|past| past.call == DELETE)
}

/// A model, as its requests made it. `root` is where the artifacts of its experiment are.
fn model(id: &str, created: &Past, past: &[Past], root: &str) -> LoggedModel {
    let last = |field: &str| past.iter().rev().find_map(|past| text(&past.fields, field));
    let (mut tags, mut params) = (pairs(&created.fields, "tags"), pairs(&created.fields, "params"));
    for request in past {
        tags.extend(pairs(&request.fields, "tags"));
        params.extend(pairs(&request.fields, "params"));
        request.change_tag(&mut tags);
    }
    let (artifacts, run) = (format!("{root}/models/{id}/artifacts"), last("source_run_id"));
    let json = json!({
        "info": {
            "model_id": id,
            "experiment_id": last("experiment_id").unwrap_or("0"),
            "name": last("name").map_or_else(|| made_up_name(id), str::to_owned),
            "artifact_uri": artifacts,
            "creation_timestamp_ms": created.time_ms,
            "last_updated_timestamp_ms": past.last().map_or(created.time_ms, |past| past.time_ms),
            "status": last("status").unwrap_or("LOGGED_MODEL_PENDING"),
            "model_type": last("model_type"),
            "source_run_id": run,
            "tags": listed(&tags),
        },
        "data": {"params": listed(&params), "metrics": []},
    });
    LoggedModel {
        id: id.to_owned(),
        run: run.map(str::to_owned),
        artifacts,
        is_deleted: is_deleted(past),
        json,
    }
}

/// The last point of each metric of a model, for each dataset on which it was measured.
fn last_metrics(id: &str, reports: &[Past]) -> Vec<Value> {
    let mut last: BTreeMap<[&str; 3], (Place, Value)> = BTreeMap::new();
    for report in reports {
        let points = runs::metrics(&report.call, &report.fields).into_iter();
        for metric in points.filter(|metric| text(metric, "model_id") == Some(id)) {
            let texts = ["key", "dataset_name", "dataset_digest"].map(|field| text(metric, field));
            let (of, place) = (texts.map(Option::unwrap_or_default), Place::of(metric));
            if last.get(&of).is_some_and(|(before, _)| *before > place) {
                continue;
            }
            let mut point = runs::point(metric);
            for field in ["model_id", "dataset_name", "dataset_digest"] {
                point[field] = text(metric, field).into();
            }
            point["run_id"] = text(&report.fields, "run_id").into();
            last.insert(of, (place, point));
        }
    }
    last.into_values().map(|(_, point)| point).collect()
}

pub(super) async fn create(request: &Request) -> MlflowReply {
    let (app, fields) = (&request.app, &request.fields);
    let experiment = text(fields, "experiment_id").unwrap_or("0");
    experiments::find(app, experiment).await?.check_active()?;
    let run = text(fields, "source_run_id").map(|run| past::run(app, run)).transpose()?;
    let id = format!("m-{}", Uuid::new_v4().simple());
    // The id is not in the request, so it is kept as the name of the event.
    let foreign = ForeignMetadata { name: Some(id.clone()), ..request.foreign("creation_timestamp_ms") };
    past::note(request, run, vec![named(&id), experiments::part("logged models", experiment)], foreign)
        .await?;
    get(request, &id).await
}

pub(super) async fn get(request: &Request, id: &str) -> MlflowReply {
    let mut model = find(&request.app, id).await?.json;
    let reports = past::read_one(&request.app, measured(id)).await?;
    model["data"]["metrics"] = last_metrics(id, &reports).into();
    Ok(json!({"model": model}))
}

/// Records a new status, tags or parameters of a model. `call` is its id, and perhaps what of it changes.
pub(super) async fn change(request: &Request, call: &str) -> MlflowReply {
    let id = call.split('/').next().unwrap_or(call);
    let model = find(&request.app, id).await?;
    let run = model.run.map(|run| past::run(&request.app, &run)).transpose()?;
    past::note(request, run, vec![named(&model.id)], request.foreign("")).await?;
    get(request, id).await
}

/// Records that a model is deleted, or a tag of it. `call` is its id, and perhaps `tags/KEY`.
pub(super) async fn delete(request: &Request, call: &str) -> MlflowReply {
    let (id, rest) = call.split_once('/').unwrap_or((call, ""));
    let model = find(&request.app, id).await?;
    let run = model.run.map(|run| past::run(&request.app, &run)).transpose()?;
    // The request has only a URL.
    let (kept_as, event) = match rest.strip_prefix("tags/") {
        Some(key) => ("logged-models/delete-tag", json!({"key": key})),
        None => (DELETE, json!({})),
    };
    let event = Some(event.to_string().into_bytes());
    let foreign = ForeignMetadata { time: None, name: Some(kept_as.to_owned()), event };
    past::note(request, run, vec![named(&model.id)], foreign).await?;
    Ok(json!({}))
}

pub(super) async fn search(request: &Request) -> MlflowReply {
    let (app, fields) = (&request.app, &request.fields);
    let filter = Filter::of(fields, &SEARCHED)?.map_texts("status", short_status);
    let orders = Orders::of(fields, "creation_timestamp DESC", &SEARCHED)?;
    if list(fields, "order_by").any(|order| text(order, "dataset_name").is_some()) {
        let why = "an order cannot be about one dataset here; name the dataset in `datasets` instead";
        return Err(Error::Invalid(why.into()).into());
    }
    let mut found = Vec::new();
    for experiment in experiments::searched(request).await? {
        let all = past::read_one(app, experiments::part("logged models", &experiment.id)).await?;
        let names: Vec<Key> = all.iter().map(|created| named(&created.call)).collect();
        let reported_in: Vec<Key> = all.iter().map(|created| measured(&created.call)).collect();
        let (changes, reports) = (past::read(app, &names).await?, past::read(app, &reported_in).await?);
        for ((created, requests), reports) in all.iter().zip(&changes).zip(&reports) {
            if !is_deleted(requests) {
                let mut json = model(&created.call, created, requests, &experiment.artifacts).json;
                json["data"]["metrics"] = last_metrics(&created.call, reports).into();
                found.push(json);
            }
        }
    }
    let datasets: Vec<&Value> = list(fields, "datasets").collect();
    found.retain(|model| {
        (datasets.is_empty() || metrics_on(model, &datasets).next().is_some())
            && filter.matches(|column| values(model, column, &datasets))
    });
    // Of two that were made at the same time, the later one is first.
    found.reverse();
    orders.sort(&mut found, |model, column| value(model, column, &datasets));
    let (models, next) = page(request, found, PAGE);
    Ok(json!({"models": models, "next_page_token": next}))
}

/// A status as filters have it, such as `READY`. Requests and answers have the longer name `LOGGED_MODEL_READY`.
fn short_status(status: &str) -> &str {
    let prefixes = ["LOGGED_MODEL_UPLOAD_", "LOGGED_MODEL_STATUS_", "LOGGED_MODEL_"];
    prefixes.into_iter().find_map(|prefix| status.strip_prefix(prefix)).unwrap_or(status)
}

/// The metrics of a model that were measured on one of some datasets, or all if there are none.
fn metrics_on<'m>(model: &'m Value, datasets: &'m [&Value]) -> impl Iterator<Item = &'m Value> {
    let is_on = |metric: &Value, dataset: &Value| {
        ["dataset_name", "dataset_digest"]
            .into_iter()
            .all(|field| text(dataset, field).is_none_or(|wanted| text(metric, field) == Some(wanted)))
    };
    let metrics = model.get("data").into_iter().flat_map(|data| list(data, "metrics"));
    metrics.filter(move |metric| datasets.is_empty() || datasets.iter().any(|dataset| is_on(metric, dataset)))
}

/// The values of a column: those of a metric on all of its datasets.
fn values(model: &Value, column: &Column, datasets: &[&Value]) -> Vec<ColumnValue> {
    if column.table != "metrics" {
        let is_status = column.table == "attributes" && column.key == "status";
        let as_searched = |found| match found {
            ColumnValue::Text(status) if is_status => ColumnValue::Text(short_status(&status).to_owned()),
            other => other,
        };
        return value(model, column, datasets).map(as_searched).into_iter().collect();
    }
    let points = metrics_on(model, datasets).filter(|point| text(point, "key") == Some(column.key.as_str()));
    points.filter_map(runs::value_at).collect()
}

/// The value of a column: the last one of a metric.
fn value(model: &Value, column: &Column, datasets: &[&Value]) -> Option<ColumnValue> {
    let (info, key) = (model.get("info")?, column.key.as_str());
    match (column.table.as_str(), key) {
        ("attributes", "creation_timestamp" | "creation_time") => {
            ColumnValue::of(info.get("creation_timestamp_ms")?)
        }
        ("attributes", "last_updated_timestamp" | "last_updated_time") => {
            ColumnValue::of(info.get("last_updated_timestamp_ms")?)
        }
        ("attributes", _) => ColumnValue::of(info.get(key)?),
        ("metrics", _) => {
            let points = metrics_on(model, datasets).filter(|point| text(point, "key") == Some(key));
            runs::value_at(points.max_by_key(|point| Place::of(point))?)
        }
        ("tags", _) => pairs(info, "tags").remove(key).map(ColumnValue::Text),
        ("params", _) => pairs(model.get("data")?, "params").remove(key).map(ColumnValue::Text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(call: &str, fields: Value) -> Past {
        Past { call: call.to_owned(), fields, time_ms: 1, seq: 1, record: lineate_types::Hash::of(b"") }
    }

    #[test]
    fn a_model_has_the_last_point_of_each_metric_on_each_dataset() {
        let point = |model: &str, dataset: Option<&str>, value: f64, step: i64| {
            json!({
                "key": "auc", "value": value, "timestamp": 5, "step": step, "model_id": model,
                "dataset_name": dataset, "run_id": "r",
            })
        };
        let reports = [
            report("runs/log-metric", point("m-1", Some("test"), 0.7, 2)),
            report(
                "runs/log-batch",
                json!({"run_id": "r", "metrics": [
                    point("m-1", Some("test"), 0.9, 1), point("m-1", None, 0.5, 3), point("m-2", None, 1.0, 9),
                ]}),
            ),
        ];
        let metrics = last_metrics("m-1", &reports);
        let numbers: Vec<&Value> = metrics.iter().map(|metric| &metric["value"]).collect();
        assert_eq!(numbers, [&json!(0.5), &json!(0.7)]);
        assert_eq!((&metrics[1]["dataset_name"], &metrics[1]["run_id"]), (&json!("test"), &json!("r")));

        let model = json!({"info": {}, "data": {"metrics": metrics}});
        let column = Column { table: "metrics".into(), key: "auc".into() };
        let (test, other) = (json!({"dataset_name": "test"}), json!({"dataset_name": "other"}));
        let found = |datasets: &[&Value]| value(&model, &column, datasets);
        assert_eq!(found(&[]), Some(ColumnValue::Number(0.5)));
        assert_eq!(found(&[&other, &test]), Some(ColumnValue::Number(0.7)));
        assert_eq!(found(&[&other]), None);
        assert_eq!(values(&model, &column, &[]), [0.5, 0.7].map(ColumnValue::Number));
    }
}
