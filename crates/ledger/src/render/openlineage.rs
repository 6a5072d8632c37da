//! Renders a walk as events of OpenLineage (2-0-2), in the form of a batch that its servers take.
//!
//! There, data comes only from jobs. So what was made without a run, such as a load or a training set, has one of its own here.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Hash, Name, RunRef};
use serde_json::{Value, json};

use super::{RenderContext, runs::Runs};
use crate::{
    graph::{Node, WalkPage},
    record::{Kind, Role, RunState},
};

const PRODUCER: &str = "https://lineate.dev";
const RUN_EVENT: &str = "https://openlineage.io/spec/2-0-2/OpenLineage.json#/$defs/RunEvent";
const DATASET_EVENT: &str = "https://openlineage.io/spec/2-0-2/OpenLineage.json#/$defs/DatasetEvent";
const VERSION_FACET: &str = "https://openlineage.io/spec/facets/1-0-1/DatasetVersionDatasetFacet.json#/$defs/DatasetVersionDatasetFacet";
const TRACE_FACET: &str = "https://lineate.dev/ns/openlineage.json#/$defs/TraceFacet";
/// The namespace of everything that has no name in another system.
const NAMESPACE: &str = "lineate";
/// How the texts of the sources of seals begin.
const STREAMED: [&str; 2] = ["topic ", "retried messages of "];

/// The details of a run or event that are not in the graph.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunDetails {
    /// The UUID of the run.
    pub uuid: [u8; 16],
    /// The job.
    pub job: Name,
    /// The state of the run.
    pub state: RunState,
}

/// Returns the details of a run, or of the run that an event belongs to. `None` for all other records.
pub type DetailsOf<'a> = &'a dyn Fn(Hash) -> Option<RunDetails>;

/// The inputs and outputs of a run.
#[derive(Default)]
struct Step {
    inputs: BTreeSet<Hash>,
    outputs: BTreeSet<Hash>,
}

/// Renders one page of a walk as a list of events, oldest first. The event for the first node has the facet `lineate_trace`, which says
/// whether the walk is complete.
pub fn openlineage(walk: &WalkPage, context: RenderContext<'_>, details: DetailsOf<'_>) -> Value {
    let runs = Runs::of(walk);
    let (mut steps, made_by) = steps(walk, &runs);
    let start = walk.nodes.first().map(|found| &found.node);
    let first = start.map(|start| made_by.get(&start.id).copied().unwrap_or_else(|| runs.run_of(start.id)));
    if let Some(run) = first.filter(|run| runs.kind(run).is_some_and(Kind::is_activity)) {
        steps.entry(run).or_default();
    }
    let mut steps: Vec<(&Node, Step)> =
        steps.into_iter().filter_map(|(id, step)| Some((*runs.nodes.get(&id)?, step))).collect();
    steps.sort_by_key(|(node, _)| node.seq);
    // Its origin is unknown.
    let alone = start.filter(|_| !steps.iter().any(|(node, _)| first == Some(node.id))).map(|start| {
        let mut dataset = dataset(start.id, Some(start), context);
        dataset["facets"]["lineate_trace"] = trace(walk, context);
        json!({
            "eventTime": start.commit_time.to_string(),
            "producer": PRODUCER,
            "schemaURL": DATASET_EVENT,
            "dataset": dataset,
        })
    });
    let events = steps.into_iter().map(|(node, step)| {
        let data = |ids: BTreeSet<Hash>| -> Vec<Value> {
            ids.into_iter().map(|id| dataset(id, runs.nodes.get(&id).copied(), context)).collect()
        };
        let facets = match first == Some(node.id) {
            true => json!({"lineate_trace": trace(walk, context)}),
            false => json!({}),
        };
        let (uuid, job, state) = match details(node.id) {
            Some(RunDetails { uuid, job, state }) => (uuid, job.to_string(), state),
            None => (uuid_like(&node.id), without_version(node), RunState::Completed),
        };
        json!({
            "eventType": event_type(state),
            "eventTime": node.commit_time.to_string(),
            "producer": PRODUCER,
            "schemaURL": RUN_EVENT,
            "run": {"runId": RunRef::Uuid(uuid).to_string(), "facets": facets},
            "job": {
                "namespace": node.project.as_ref().map_or(NAMESPACE, |project| project.as_str()),
                "name": job,
            },
            "inputs": data(step.inputs),
            "outputs": data(step.outputs),
        })
    });
    Value::Array(alone.into_iter().chain(events).collect())
}

/// Returns the inputs and outputs of the runs of a walk, and the run that created each node.
fn steps(walk: &WalkPage, runs: &Runs<'_>) -> (BTreeMap<Hash, Step>, BTreeMap<Hash, Hash>) {
    let mut steps: BTreeMap<Hash, Step> = BTreeMap::new();
    let mut made_by: BTreeMap<Hash, Hash> = BTreeMap::new();
    for edge in &walk.edges {
        let (later, earlier) = edge.later_and_earlier();
        match edge.role {
            Role::Used => {
                steps.entry(runs.run_of(later)).or_default().inputs.insert(earlier);
            }
            Role::WasGeneratedBy | Role::Generated => {
                let run = runs.run_of(earlier);
                steps.entry(run).or_default().outputs.insert(later);
                made_by.insert(later, run);
            }
            _ => {}
        }
    }
    for edge in &walk.edges {
        // A collection has the inputs that training sets share.
        let is_shared = || edge.role == Role::HadMember && runs.kind(&edge.from) == Some(Kind::Collection);
        if edge.role == Role::WasDerivedFrom || is_shared() {
            let step = steps.entry(made_by.get(&edge.from).copied().unwrap_or(edge.from)).or_default();
            step.inputs.insert(edge.to);
            step.outputs.insert(edge.from);
        }
    }
    (steps, made_by)
}

/// Whether the page is the whole walk, and the head of the ledger to check it against.
fn trace(walk: &WalkPage, context: RenderContext<'_>) -> Value {
    json!({
        "_producer": PRODUCER,
        "_schemaURL": TRACE_FACET,
        "complete": walk.is_complete(),
        "depth_limited": walk.depth_limited,
        "cursor": walk.cursor.as_ref().map(|cursor| hex::encode(cursor.encode())),
        "size": walk.size,
        "root": context.root.map(|root| root.to_string()),
    })
}

fn event_type(state: RunState) -> &'static str {
    match state {
        RunState::Started => "START",
        RunState::Running => "RUNNING",
        RunState::Completed => "COMPLETE",
        RunState::Failed => "FAIL",
        RunState::Aborted => "ABORT",
    }
}

/// The name that all versions of a node share: its title without the version, or the id if it has no name.
fn without_version(node: &Node) -> String {
    if node.name.is_none() {
        return format!("{} {}", node.word(), node.id);
    }
    let title = node.title();
    let name = title.split_once('@').map(|(name, _)| name.to_owned());
    name.unwrap_or(title)
}

/// A version of data.
fn dataset(id: Hash, node: Option<&Node>, context: RenderContext<'_>) -> Value {
    let (namespace, name) = match node {
        Some(node) => openlineage_name(node, (context.note)(id).as_deref()),
        None => (NAMESPACE.to_owned(), id.to_string()),
    };
    let version =
        json!({"_producer": PRODUCER, "_schemaURL": VERSION_FACET, "datasetVersion": id.to_string()});
    json!({"namespace": namespace, "name": name, "facets": {"version": version}})
}

/// Returns the namespace and the name of data in OpenLineage. Sources have those that they have elsewhere, if their location is known:
/// `s3://bucket/a/b` is `a/b` in `s3://bucket`, and the path of a file is in `file`.
pub fn openlineage_name(node: &Node, location: Option<&str>) -> (String, String) {
    let Some(location) = location.filter(|_| node.kind == Some(Kind::Source)) else {
        return (NAMESPACE.to_owned(), without_version(node));
    };
    // The source of a seal has no address, and its offsets are a version of its data.
    if node.rows.is_none() && STREAMED.iter().any(|start| location.starts_with(start)) {
        let origin = location.split_once(": offsets ").map_or(location, |(origin, _)| origin);
        return (NAMESPACE.to_owned(), origin.to_owned());
    }
    // Other tools name an object or a table without its version.
    let is_version = |text: &str| {
        ["ETag ", "version ", "Delta version "].iter().any(|start| text.starts_with(start))
            || text.contains(" bytes, ")
    };
    let versioned = location
        .strip_suffix(')')
        .and_then(|rest| rest.rsplit_once(" ("))
        .filter(|(_, version)| is_version(version));
    let location = versioned.map_or(location, |(name, _)| name);
    let authority = location.find("://").map(|at| at + "://".len());
    let is_file = node.rows.is_some() && authority.is_none();
    let from = authority.unwrap_or_default();
    let slash = location.get(from..).and_then(|rest| rest.find('/')).filter(|_| !is_file);
    match slash.and_then(|at| Some((location.get(..from + at)?, location.get(from + at + 1..)?))) {
        Some((namespace, name)) => (namespace.to_owned(), name.to_owned()),
        None => ("file".to_owned(), location.to_owned()),
    }
}

/// Derives a UUID (version 8 of RFC 9562) for a record that has none.
pub fn uuid_like(id: &Hash) -> [u8; 16] {
    let mut uuid = [0; 16];
    uuid.iter_mut().zip(id.as_bytes()).for_each(|(to, from)| *to = *from);
    uuid[6] = (uuid[6] & 0x0f) | 0x80;
    uuid[8] = (uuid[8] & 0x3f) | 0x80;
    uuid
}
