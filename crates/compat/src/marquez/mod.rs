//! What clients of Marquez read: jobs, datasets, and the graph between them, each as its newest run left it.
//!
//! A job is in the namespace of its project. Datasets of other systems keep their names, and everything else is in `lineate`.

mod columns;
mod declared;
mod descriptions;
mod events;
mod facets;
mod fields;
mod job_versions;
mod parts;
mod search;
mod sources;
mod stats;
mod timeline;
mod versions;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    Extension, Json, Router,
    extract::{Path, Query},
    routing::get,
};
use lineate_ledger::{
    Record,
    record::{Kind, RunState},
    render,
};
use lineate_proto::v1::{self, Drawing, TraceReply, TraceRequest};
use lineate_service::{App, Error, Result, blocking, http::HttpError, lineage};
use lineate_types::{Hash, Name, RunRef, TimestampUs, limits};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    datasets::{self, aliases::Aliases},
    openlineage::{descriptions as events_without_run, progress::Progress},
};
use declared::Declared;
use fields::Describer;
use timeline::Timeline;

/// Entries of a list, unless the client wants another number.
const PAGE: usize = 100;
/// Edges of this graph per edge in Marquez, which has no nodes for run events.
const EDGES: u32 = 3;
/// The most bytes of events or facets in an answer.
const ANSWER_BYTES: usize = 32 * 1024 * 1024;

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route("/api/v1/column-lineage", get(columns::lineage))
        .route("/api/v1/events/lineage", get(events::all))
        .route("/api/v1/jobs", get(all_jobs))
        .route("/api/v1/jobs/runs/{id}", get(run))
        .route("/api/v1/jobs/runs/{id}/facets", get(facets::of_run))
        .route("/api/v1/lineage", get(graph))
        .route("/api/v1/namespaces", get(namespaces))
        .route("/api/v1/namespaces/{namespace}", get(namespace))
        .route("/api/v1/namespaces/{namespace}/datasets", get(datasets))
        .route("/api/v1/namespaces/{namespace}/datasets/{name}", get(dataset))
        .route("/api/v1/namespaces/{namespace}/datasets/{name}/versions", get(versions::all))
        .route("/api/v1/namespaces/{namespace}/datasets/{name}/versions/{id}", get(versions::one))
        .route("/api/v1/namespaces/{namespace}/jobs", get(jobs))
        .route("/api/v1/namespaces/{namespace}/jobs/{name}", get(job))
        .route("/api/v1/namespaces/{namespace}/jobs/{name}/runs", get(runs))
        .route("/api/v1/namespaces/{namespace}/jobs/{name}/versions", get(job_versions::all))
        .route("/api/v1/namespaces/{namespace}/jobs/{name}/versions/{id}", get(job_versions::one))
        .route("/api/v1/search", get(search::find))
        .route("/api/v1/sources", get(sources::all))
        .route("/api/v1/sources/{name}", get(sources::one))
        .route("/api/v1/stats/{chart}", get(stats::chart))
        .route("/api/v1/tags", get(tags))
        .layer(Extension(Arc::<Timeline>::default()))
}

type MarquezReply = std::result::Result<Json<Value>, HttpError>;

/// The project and the name of a job.
type JobId = (Name, Name);

/// What a list or a graph is asked for.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PageQuery {
    limit: Option<usize>,
    offset: usize,
    node_id: String,
    depth: Option<u32>,
}

/// The jobs and datasets that a caller may see, by namespace and name.
#[derive(Default)]
struct Catalog {
    jobs: BTreeMap<(String, String), Value>,
    datasets: BTreeMap<(String, String), Value>,
    /// The newest version of each dataset, with its place in the ledger.
    versions: BTreeMap<(String, String), (u64, Hash)>,
    /// The jobs whose inputs and outputs are those of an event without a run.
    declared: BTreeSet<(String, String)>,
}

/// A run of a job, and the data that it read and wrote.
struct JobRun {
    uuid: [u8; 16],
    state: RunState,
    began: TimestampUs,
    changed: TimestampUs,
    /// When it began, if another system said so. Some report a run long after it ran.
    earliest: Option<TimestampUs>,
    /// When it got its state, if another system said so.
    since: Option<TimestampUs>,
    inputs: BTreeSet<Hash>,
    outputs: BTreeSet<Hash>,
}

impl Catalog {
    async fn read(app: &App) -> Result<Self> {
        let app = app.clone();
        blocking(move || Self::of(&app)).await
    }

    fn of(app: &App) -> Result<Self> {
        let mut catalog = Self::of_runs(app, newest_runs(app))?;
        let jobs = descriptions::jobs_of(app, &events_without_run::of_jobs(), &mut BTreeSet::new())?;
        catalog.add_described(app, &[events_without_run::of_datasets()], &jobs)?;
        Ok(catalog)
    }

    /// Some jobs and their datasets, as these runs left them.
    fn of_runs(app: &App, runs: BTreeMap<JobId, Hash>) -> Result<Self> {
        let mut catalog = Self::default();
        for ((project, job), run) in runs {
            let Some(run) = job_run(app, run)? else { continue };
            let time = app.time_of(run.changed).to_string();
            let mut name = |ids: &BTreeSet<Hash>| -> Vec<Value> {
                let names: BTreeSet<_> = ids.iter().filter_map(|id| catalog.add_version(app, *id)).collect();
                let named = |(namespace, name): (String, String)| {
                    let shown = dataset_json(&namespace, &name, &time);
                    let id = json!({"namespace": namespace, "name": name});
                    catalog.datasets.insert((namespace, name), shown);
                    id
                };
                names.into_iter().map(named).collect()
            };
            let (inputs, outputs) = (name(&run.inputs), name(&run.outputs));
            let run = run.json(app);
            let (namespace, name) = (project.to_string(), job.to_string());
            let shown = job_json(&namespace, &name, &run, &inputs, &outputs);
            catalog.jobs.insert((namespace, name), shown);
        }
        Ok(catalog)
    }

    /// Notes a version of a dataset. Returns the namespace and the name.
    fn add_version(&mut self, app: &App, id: Hash) -> Option<(String, String)> {
        let name = dataset_name(app, &id)?;
        let version = (app.records().entry(&id)?.seq, id);
        let newest = self.versions.entry(name.clone()).or_insert(version);
        *newest = version.max(*newest);
        Some(name)
    }

    /// Returns a dataset with its fields and facets. `id` can be any of its names. Not for async tasks: it reads from disk.
    fn described(
        &self,
        app: &App,
        id: &(String, String),
        describer: &mut Describer<'_>,
    ) -> Result<Option<Value>> {
        let names = match self.datasets.contains_key(id) {
            true => vec![id.clone()],
            false => Aliases::of(app, id.clone())?.names,
        };
        let Some(listed) = names.iter().find_map(|name| self.datasets.get(name)) else { return Ok(None) };
        let mut described = dataset_json(&id.0, &id.1, listed["updatedAt"].as_str().unwrap_or_default());
        let version = self.versions.get(id).map(|(_, version)| *version);
        describer.describe_dataset(id.clone(), version, &mut described)?;
        Ok(Some(described))
    }
}

impl JobRun {
    fn json(&self, app: &App) -> Value {
        let [began, changed] = [self.began, self.changed].map(|time| app.time_of(time).to_string());
        let mut shown = run_json(&RunRef::Uuid(self.uuid).to_string(), state(self.state), &began, &changed);
        let started = self.earliest.unwrap_or_else(|| app.time_of(self.began));
        let ended = self.since.unwrap_or_else(|| app.time_of(self.changed)).max(started);
        shown["startedAt"] = json!(started.to_string());
        if !matches!(self.state, RunState::Started | RunState::Running) {
            shown["endedAt"] = json!(ended.to_string());
            shown["durationMs"] = json!(ended.0.saturating_sub(started.0) / 1_000);
        }
        shown
    }
}

fn newest_runs(app: &App) -> BTreeMap<(Name, Name), Hash> {
    let mut newest = BTreeMap::new();
    // Runs are in log order, so the newest one remains.
    app.records()
        .for_each(Kind::Run, |run| newest.extend(run.project.zip(run.name).map(|job| (job, run.id))));
    newest
}

/// The runs of a job that the caller may see, in log order.
fn runs_of(app: &App, namespace: &str, name: &str) -> Vec<Hash> {
    let mut runs = Vec::new();
    app.records().for_each(Kind::Run, |run| {
        let job = run.project.as_ref().zip(run.name.as_ref());
        if job.is_some_and(|(project, job)| project.as_str() == namespace && job.as_str() == name) {
            runs.push(run.id);
        }
    });
    runs
}

fn job_run(app: &App, run: Hash) -> Result<Option<JobRun>> {
    let Progress { state, read: inputs, not_read: outputs, last, earliest, since, .. } =
        Progress::read(app, run)?;
    let ledger = app.records();
    let times = ledger.entry(&run).zip(last.and_then(|last| ledger.entry(&last)));
    let (Some(Record::Run(record)), Some((first, last))) = (ledger.record(&run)?, times) else {
        return Ok(None);
    };
    let (began, changed) = (first.commit_time, last.commit_time);
    Ok(Some(JobRun { uuid: record.run, state, began, changed, earliest, since, inputs, outputs }))
}

/// The namespace and the name of data, as in events of OpenLineage.
fn dataset_name(app: &App, id: &Hash) -> Option<(String, String)> {
    let location = lineage::note(app, *id);
    let node = app.records().node(*id)?;
    Some(render::openlineage_name(&node, location.as_deref()))
}

const fn state(state: RunState) -> &'static str {
    match state {
        RunState::Started => "NEW",
        RunState::Running => "RUNNING",
        RunState::Completed => "COMPLETED",
        RunState::Failed => "FAILED",
        RunState::Aborted => "ABORTED",
    }
}

fn run_json(id: &str, state: &str, began: &str, changed: &str) -> Value {
    json!({
        "id": id, "state": state, "createdAt": began, "startedAt": began, "updatedAt": changed,
        "endedAt": (!matches!(state, "NEW" | "RUNNING")).then_some(changed),
        "args": {}, "facets": {},
    })
}

fn job_json(namespace: &str, name: &str, run: &Value, inputs: &[Value], outputs: &[Value]) -> Value {
    json!({
        "id": {"namespace": namespace, "name": name}, "type": "BATCH",
        "namespace": namespace, "name": name, "simpleName": name,
        "createdAt": run["createdAt"], "updatedAt": run["updatedAt"],
        "inputs": inputs, "outputs": outputs, "latestRun": run, "latestRuns": [run],
        "location": null, "description": null, "tags": [], "facets": {},
    })
}

fn dataset_json(namespace: &str, name: &str, changed: &str) -> Value {
    json!({
        "id": {"namespace": namespace, "name": name}, "type": "DB_TABLE",
        "namespace": namespace, "name": name, "physicalName": name, "sourceName": namespace,
        "createdAt": changed, "updatedAt": changed, "lastModifiedAt": changed,
        "fields": [], "tags": [], "facets": {}, "description": null, "deleted": false,
    })
}

/// A page of a list.
fn page(field: &str, all: Vec<Value>, wanted: &PageQuery) -> Json<Value> {
    let total = all.len();
    let some = all.into_iter().skip(wanted.offset).take(wanted.limit.unwrap_or(PAGE));
    Json(json!({"totalCount": total, field: some.collect::<Vec<_>>()}))
}

fn within(all: BTreeMap<(String, String), Value>, namespace: &str) -> Vec<Value> {
    all.into_iter().filter(|((of, _), _)| of == namespace).map(|(_, shown)| shown).collect()
}

fn unknown(what: &str, name: &str) -> HttpError {
    Error::from(lineate_node::Error::NotFound(format!("the {what} `{name}` does not exist"))).into()
}

/// Keeps the jobs whose newest run has one of the states in a query, if it names any. Its parameters can be repeated.
fn in_states(mut jobs: Vec<Value>, query: &[(String, String)]) -> Vec<Value> {
    let named = query.iter().filter(|(name, _)| matches!(name.as_str(), "lastRunStates" | "runState"));
    let states: Vec<String> = named.map(|(_, wanted)| wanted.to_uppercase()).collect();
    if !states.is_empty() {
        jobs.retain(|job| {
            states.iter().any(|wanted| job["latestRun"]["state"].as_str() == Some(wanted.as_str()))
        });
    }
    jobs
}

async fn all_jobs(
    Extension(app): Extension<App>,
    Query(wanted): Query<PageQuery>,
    Query(query): Query<Vec<(String, String)>>,
) -> MarquezReply {
    let all = Catalog::read(&app).await?.jobs.into_values().collect();
    Ok(page("jobs", in_states(all, &query), &wanted))
}

async fn jobs(
    Extension(app): Extension<App>,
    Path(namespace): Path<String>,
    Query(wanted): Query<PageQuery>,
    Query(query): Query<Vec<(String, String)>>,
) -> MarquezReply {
    let all = within(Catalog::read(&app).await?.jobs, &namespace);
    Ok(page("jobs", in_states(all, &query), &wanted))
}

async fn job(Extension(app): Extension<App>, Path(id): Path<(String, String)>) -> MarquezReply {
    let name = id.1.clone();
    let read = move || match parts::job_id(&id.0, &id.1) {
        Some(job) => Ok(Catalog::of_job(&app, &job)?.jobs.remove(&id)),
        None => Ok(None),
    };
    blocking(read).await?.map(Json).ok_or_else(|| unknown("job", &name))
}

/// The runs of a job, newest first.
async fn runs(
    Extension(app): Extension<App>,
    Path((namespace, name)): Path<(String, String)>,
    Query(wanted): Query<PageQuery>,
) -> MarquezReply {
    let read = move || {
        let mut runs = runs_of(&app, &namespace, &name);
        runs.reverse();
        let total = runs.len();
        let some = runs.into_iter().skip(wanted.offset).take(wanted.limit.unwrap_or(PAGE));
        let mut shown = Vec::new();
        for run in some {
            shown.extend(job_run(&app, run)?.map(|run| run.json(&app)));
        }
        Ok(json!({"totalCount": total, "runs": shown}))
    };
    Ok(Json(blocking(read).await?))
}

async fn run(Extension(app): Extension<App>, Path(id): Path<String>) -> MarquezReply {
    let run = app.checked_run(&id)?.ok_or_else(|| unknown("run", &id))?;
    let record = app.records().run(&run)?;
    let read = move || Ok(job_run(&app, record)?.map(|run| run.json(&app)));
    blocking(read).await?.map(Json).ok_or_else(|| unknown("run", &id))
}

async fn datasets(
    Extension(app): Extension<App>,
    Path(namespace): Path<String>,
    Query(wanted): Query<PageQuery>,
) -> MarquezReply {
    let read = move || {
        let (catalog, mut describer) = (Catalog::of(&app)?, Describer::new(&app));
        let all: Vec<&(String, String)> =
            catalog.datasets.keys().filter(|(of, _)| *of == namespace).collect();
        let mut shown = Vec::new();
        for id in all.iter().skip(wanted.offset).take(wanted.limit.unwrap_or(PAGE)) {
            shown.extend(catalog.described(&app, id, &mut describer)?);
        }
        Ok(json!({"totalCount": all.len(), "datasets": shown}))
    };
    Ok(Json(blocking(read).await?))
}

async fn dataset(Extension(app): Extension<App>, Path(id): Path<(String, String)>) -> MarquezReply {
    let name = id.1.clone();
    let read = move || {
        let mut describer = Describer::new(&app);
        match Catalog::of_dataset(&app, &id)?.described(&app, &id, &mut describer)? {
            Some(found) => Ok(Some(found)),
            // Only runs lead to what did not come from OpenLineage.
            None => Catalog::of_runs(&app, newest_runs(&app))?.described(&app, &id, &mut describer),
        }
    };
    blocking(read).await?.map(Json).ok_or_else(|| unknown("dataset", &name))
}

/// No job or dataset has tags of Marquez, since they cannot be added.
async fn tags() -> Json<Value> {
    Json(json!({"tags": []}))
}

/// The namespaces of some jobs or datasets, with the time of the last change.
fn last_changes(all: impl IntoIterator<Item = ((String, String), Value)>) -> BTreeMap<String, String> {
    let mut changed: BTreeMap<String, String> = BTreeMap::new();
    for ((namespace, _), shown) in all {
        let time = shown["updatedAt"].as_str().unwrap_or_default().to_owned();
        let newest = changed.entry(namespace).or_default();
        *newest = time.max(std::mem::take(newest));
    }
    changed
}

async fn all_namespaces(app: &App) -> Result<BTreeMap<String, Value>> {
    let Catalog { jobs, datasets, .. } = Catalog::read(app).await?;
    let shown = |(name, time): (String, String)| {
        let namespace = json!({
            "name": name, "createdAt": time, "updatedAt": time, "ownerName": "lineate", "description": null,
            "isHidden": false,
        });
        (name, namespace)
    };
    Ok(last_changes(jobs.into_iter().chain(datasets)).into_iter().map(shown).collect())
}

async fn namespaces(Extension(app): Extension<App>, Query(wanted): Query<PageQuery>) -> MarquezReply {
    Ok(page("namespaces", all_namespaces(&app).await?.into_values().collect(), &wanted))
}

async fn namespace(Extension(app): Extension<App>, Path(name): Path<String>) -> MarquezReply {
    let found = all_namespaces(&app).await?.remove(&name);
    found.map(Json).ok_or_else(|| unknown("namespace", &name))
}

/// The jobs and datasets around one of them.
async fn graph(Extension(app): Extension<App>, Query(wanted): Query<PageQuery>) -> MarquezReply {
    let ends = ends(&app, &wanted.node_id).await;
    let starts = ends
        .iter()
        .flat_map(|(up, down)| [(up.clone(), v1::Direction::Up), (down.clone(), v1::Direction::Down)]);
    let starts = starts.collect();
    let trace = move || {
        let mut events = traced(&app, starts, wanted.depth)?;
        let Declared { events: declared, mut jobs, traces } =
            Declared::around(&app, &wanted.node_id, &events, wanted.depth)?;
        events.extend(traced(&app, traces, wanted.depth)?.into_iter().chain(declared));
        // The newest run of a job is shown.
        events.sort_by(|one, other| one["eventTime"].as_str().cmp(&other["eventTime"].as_str()));
        let mut graph = nodes(&events);
        describe(&app, &events, &mut graph)?;
        for node in &mut graph {
            if let Some(job) = node["id"].as_str().and_then(|id| jobs.remove(id)) {
                node["data"] = job;
            }
        }
        Ok(graph)
    };
    let graph = blocking(trace).await?;
    // What was only described has no node in the ledger.
    if graph.is_empty() {
        ends?;
    }
    Ok(Json(json!({"graph": graph})))
}

/// The events of some traces, each of which begins at a node.
fn traced(app: &App, starts: Vec<(String, v1::Direction)>, depth: Option<u32>) -> Result<Vec<Value>> {
    let mut events = Vec::new();
    for (node, direction) in starts {
        let request = TraceRequest {
            node,
            direction: direction.into(),
            depth: depth.map(|depth| depth.saturating_mul(EDGES)),
            drawing: Drawing::Openlineage.into(),
            ..TraceRequest::default()
        };
        events.extend(drawn_events(&lineage::trace(app, &request)?)?);
        if events.len() > 2 * limits::TRACE_NODES {
            return Err(too_large());
        }
    }
    Ok(events)
}

fn too_large() -> Error {
    let most = limits::TRACE_NODES;
    Error::Invalid(format!("this graph has more than {most} records; ask for a smaller `depth`"))
}

/// Adds fields and facets to the datasets of a graph: those of the last version that its events name.
fn describe(app: &App, events: &[Value], graph: &mut [Value]) -> Result<()> {
    let name = |dataset: &Value| ["namespace", "name"].map(|key| dataset[key].to_string());
    let mut versions: BTreeMap<[String; 2], Hash> = BTreeMap::new();
    for event in events {
        let lists = ["inputs", "outputs"].into_iter().filter_map(|list| event[list].as_array());
        for dataset in lists.flatten().chain(event.get("dataset")) {
            let version = dataset["facets"]["version"]["datasetVersion"].as_str();
            versions.extend(version.and_then(|id| id.parse::<Hash>().ok()).map(|id| (name(dataset), id)));
        }
    }
    let mut describer = Describer::new(app);
    for node in graph.iter_mut().filter(|node| node["type"] == "DATASET") {
        let version = versions.get(&name(&node["data"])).copied();
        describer.describe_dataset(descriptions::id_of(&node["data"]), version, &mut node["data"])?;
    }
    Ok(())
}

/// The events that a trace was drawn as.
///
/// # Errors
/// The trace is not complete. Clients have no way to ask for the rest.
fn drawn_events(trace: &TraceReply) -> Result<Vec<Value>> {
    if !trace.complete {
        return Err(too_large());
    }
    serde_json::from_str(&trace.drawing)
        .map_err(|cause| Error::Stopped(format!("a trace is not a list of events: {cause}")))
}

/// Finds what an id of Marquez stands for: `job:NAMESPACE:NAME` or `dataset:NAMESPACE:NAME`. Namespaces can have colons. Returns the nodes
/// from which traces up and down begin.
async fn ends(app: &App, id: &str) -> std::result::Result<(String, String), HttpError> {
    let (kind, rest) = id.split_once(':').unwrap_or((id, ""));
    for (namespace, name) in datasets::divisions(rest) {
        match kind {
            // A record that was made without a run uses its own title as the job.
            "job" if name.contains(':') => return Ok((name.to_owned(), name.to_owned())),
            "job" => return Ok(run_ends(app, &format!("{namespace}/{name}"))?),
            "dataset" if namespace == "lineate" => return Ok((name.to_owned(), name.to_owned())),
            _ => {}
        }
        if let Some(newest) = datasets::versions(app, namespace, name).await?.last() {
            return Ok((newest.to_string(), newest.to_string()));
        }
    }
    Err(unknown("node", id))
}

/// The last event of the newest run of a job, which leads to all that the run read, and the run, which leads to all that it made.
fn run_ends(app: &App, job: &str) -> Result<(String, String)> {
    // Checked before it is looked up. The error would tell which jobs there are.
    let run = app.checked_run(job)?.ok_or_else(|| Error::Invalid("the job has no name".into()))?;
    let run = app.records().run(&run)?;
    let last = app.records().last_of_run(run);
    Ok((last.to_string(), run.to_string()))
}

/// A job or a dataset of a graph.
struct Drawn {
    namespace: String,
    name: String,
    time: String,
    /// The id of the newest run and its state, if it is a job.
    run: Option<(String, &'static str)>,
}

/// The state after an event. An event without a type is about something that was made without a run.
fn state_after(event: &Value) -> &'static str {
    match event["eventType"].as_str() {
        Some("START") => state(RunState::Started),
        Some("RUNNING") => state(RunState::Running),
        Some("FAIL") => state(RunState::Failed),
        Some("ABORT") => state(RunState::Aborted),
        _ => state(RunState::Completed),
    }
}

/// The graph that events describe, oldest first.
fn nodes(events: &[Value]) -> Vec<Value> {
    let mut found: BTreeMap<String, Drawn> = BTreeMap::new();
    let mut edges: BTreeSet<(String, String)> = BTreeSet::new();
    for event in events {
        let mut add = |named: &Value, run: Option<(String, &'static str)>| {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let (namespace, name) = (text(&named["namespace"]), text(&named["name"]));
            let id = format!("{}:{namespace}:{name}", if run.is_some() { "job" } else { "dataset" });
            let time = text(&event["eventTime"]);
            found.insert(id.clone(), Drawn { namespace, name, time, run });
            id
        };
        if let Some(dataset) = event.get("dataset") {
            add(dataset, None);
            continue;
        }
        let run = event["run"]["runId"].as_str().unwrap_or_default().to_owned();
        let job = add(&event["job"], Some((run, state_after(event))));
        for input in event["inputs"].as_array().into_iter().flatten() {
            edges.insert((add(input, None), job.clone()));
        }
        for output in event["outputs"].as_array().into_iter().flatten() {
            edges.insert((job.clone(), add(output, None)));
        }
    }
    let mut into: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut out_of: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (from, to) in &edges {
        into.entry(to).or_default().push(from);
        out_of.entry(from).or_default().push(to);
    }
    let node = |(id, drawn): (&String, &Drawn)| {
        let before = into.get(id.as_str()).cloned().unwrap_or_default();
        let after = out_of.get(id.as_str()).cloned().unwrap_or_default();
        let names = |ids: &[&str]| -> Vec<Value> {
            let known = ids.iter().filter_map(|id| found.get(*id));
            known.map(|other| json!({"namespace": other.namespace, "name": other.name})).collect()
        };
        let Drawn { namespace, name, time, run } = drawn;
        let data = match run {
            Some((run, state)) => {
                let run = run_json(run, state, time, time);
                job_json(namespace, name, &run, &names(&before), &names(&after))
            }
            None => dataset_json(namespace, name, time),
        };
        let inner: Vec<Value> =
            before.iter().map(|from| json!({"origin": from, "destination": id})).collect();
        let outer: Vec<Value> = after.iter().map(|to| json!({"origin": id, "destination": to})).collect();
        let kind = if run.is_some() { "JOB" } else { "DATASET" };
        json!({"id": id, "type": kind, "data": data, "inEdges": inner, "outEdges": outer})
    };
    found.iter().map(node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_graph_is_not_shown_as_the_whole() {
        let whole = TraceReply { drawing: "[{}]".into(), complete: true, ..TraceReply::default() };
        assert_eq!(drawn_events(&whole).expect("events").len(), 1);
        assert!(drawn_events(&TraceReply { complete: false, ..whole }).is_err());
    }

    #[test]
    fn a_graph_has_each_job_and_dataset_once() {
        let data = |name: &str| json!({"namespace": "db://a:1", "name": name});
        let event = |kind: &str, job: &str, input: &str, output: &str| {
            json!({
                "eventTime": "2026-01-01T00:00:00Z", "eventType": kind, "run": {"runId": "r"},
                "job": {"namespace": "p", "name": job}, "inputs": [data(input)], "outputs": [data(output)],
            })
        };
        let graph = nodes(&[
            event("FAIL", "load", "raw", "clean"),
            event("COMPLETE", "load", "raw", "clean"),
            event("RUNNING", "sum", "clean", "total"),
        ]);
        let ids: Vec<&str> = graph.iter().filter_map(|node| node["id"].as_str()).collect();
        let expected = [
            "dataset:db://a:1:clean",
            "dataset:db://a:1:raw",
            "dataset:db://a:1:total",
            "job:p:load",
            "job:p:sum",
        ];
        assert_eq!(ids, expected);
        let clean = &graph[0];
        assert_eq!(clean["inEdges"], json!([{"origin": "job:p:load", "destination": expected[0]}]));
        assert_eq!(clean["outEdges"], json!([{"origin": expected[0], "destination": "job:p:sum"}]));
        let states = [&graph[3], &graph[4]].map(|job| &job["data"]["latestRun"]["state"]);
        assert_eq!(states, ["COMPLETED", "RUNNING"]);
    }
}
