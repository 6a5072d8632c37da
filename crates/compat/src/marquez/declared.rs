//! The part of a graph that the ledger has no edges for: jobs whose inputs and outputs are those of an event without a run.
//!
//! Nothing here is for async tasks: it reads from disk.

use std::collections::{BTreeMap, BTreeSet};

use lineate_proto::v1::Direction;
use lineate_service::{App, Error, Result};
use lineate_types::Hash;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::{
    Catalog, JobId, dataset_name,
    descriptions::{id_of, jobs_of},
    fields::items,
    parts::job_id,
};
use crate::{
    datasets::{self, DatasetId, aliases::Aliases},
    openlineage::descriptions,
};

/// Steps from job to job, unless the client wants another number.
const DEPTH: u32 = 20;
/// The most jobs in this part.
const JOBS: usize = 10_000;
/// The most traces that go on from its datasets.
const TRACES: usize = 256;
const LISTS: [(&str, Direction); 2] = [("inputs", Direction::Up), ("outputs", Direction::Down)];

/// The declared jobs around some nodes.
#[derive(Default)]
pub(super) struct Declared {
    /// An event for each job, from which its edges are drawn.
    pub(super) events: Vec<Value>,
    /// The jobs, by their ids in the graph.
    pub(super) jobs: BTreeMap<String, Value>,
    /// The versions of their datasets from which the graph goes on.
    pub(super) traces: Vec<(String, Direction)>,
}

/// A node of a graph.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    Job(JobId),
    Dataset(DatasetId),
}

/// A declared job.
struct Job {
    shown: Value,
    event: Value,
    datasets: Vec<Dataset>,
}

/// An input or an output.
struct Dataset {
    /// A node for each of its names.
    nodes: Vec<Node>,
    newest: Option<Hash>,
    direction: Direction,
}

/// Finds declared jobs by their nodes, and reads each once.
#[derive(Default)]
struct Search {
    /// The events whose jobs were read.
    seen: BTreeSet<Hash>,
    read: BTreeSet<JobId>,
    /// The jobs that were read and not returned yet. An earlier event can have led to one that no longer has the dataset.
    waiting: BTreeMap<JobId, Job>,
    touching: BTreeMap<Node, Vec<JobId>>,
}

impl Search {
    /// The jobs that are a node or have it, except those that were returned before.
    fn take(&mut self, app: &App, node: &Node) -> Result<Vec<(JobId, Job)>> {
        let mut possible = Vec::new();
        match node {
            Node::Job(job) => possible.push(job.clone()),
            Node::Dataset(dataset) => {
                for name in Aliases::of(app, dataset.clone())?.names {
                    possible.extend(jobs_of(app, &descriptions::of_jobs_with(&name), &mut self.seen)?);
                }
            }
        }
        for id in possible {
            if self.read.insert(id.clone())
                && let Some(job) = declared(app, &id)?
            {
                let nodes = job.datasets.iter().flat_map(|dataset| dataset.nodes.iter().cloned());
                for node in nodes.chain([Node::Job(id.clone())]) {
                    self.touching.entry(node).or_default().push(id.clone());
                }
                self.waiting.insert(id, job);
            }
        }
        let reached = self.touching.remove(node).unwrap_or_default();
        Ok(reached.iter().filter_map(|id| self.waiting.remove_entry(id)).collect())
    }
}

impl Declared {
    /// Finds the jobs that are connected to the node `start`, or to those of some events.
    ///
    /// # Errors
    /// There are too many, this node does not lead, or a record is lost or damaged.
    pub(super) fn around(app: &App, start: &str, events: &[Value], depth: Option<u32>) -> Result<Self> {
        let mut found = Self::default();
        if Handle::current().block_on(app.records().imported(&descriptions::of_jobs()))?.is_empty() {
            return Ok(found);
        }
        let mut search = Search::default();
        let mut drawn: BTreeSet<Node> = events.iter().flat_map(nodes_in).collect();
        let mut next: BTreeSet<Node> = drawn.iter().cloned().chain(nodes_named(start)).collect();
        for _ in 0..depth.unwrap_or(DEPTH).max(1) {
            for node in std::mem::take(&mut next) {
                for ((project, name), Job { shown, event, datasets }) in search.take(app, &node)? {
                    found.jobs.insert(format!("job:{project}:{name}"), shown);
                    found.events.push(event);
                    for Dataset { nodes, newest, direction } in datasets {
                        if nodes.iter().all(|node| !drawn.contains(node)) {
                            found.traces.extend(newest.map(|version| (version.to_string(), direction)));
                            drawn.extend(nodes.iter().cloned());
                        }
                        next.extend(nodes);
                    }
                }
                if found.jobs.len() > JOBS || found.traces.len() > TRACES {
                    return Err(Error::Invalid(format!(
                        "this graph has more than {JOBS} jobs that were only described, or they have more than {TRACES} datasets \
                         with versions; ask for a smaller `depth`"
                    )));
                }
            }
            if next.is_empty() {
                break;
            }
        }
        Ok(found)
    }
}

/// Returns a job if it is declared. Its datasets are named as traces name them: like their newest versions.
fn declared(app: &App, job: &JobId) -> Result<Option<Job>> {
    if datasets::readable(app, &descriptions::of_job(&job.0, &job.1))?.is_empty() {
        return Ok(None);
    }
    let Catalog { mut jobs, declared, .. } = Catalog::of_job(app, job)?;
    let Some(shown) = declared.first().and_then(|id| jobs.remove(id)) else { return Ok(None) };
    let mut event = json!({"eventTime": shown["updatedAt"], "job": shown["id"]});
    let mut datasets = Vec::new();
    for (list, direction) in LISTS {
        let mut named = Vec::new();
        for dataset in items(&shown[list]).iter().map(id_of) {
            let aliases = Aliases::of(app, dataset.clone())?;
            let newest = datasets::newest(app, &aliases)?;
            let drawn = newest.and_then(|version| dataset_name(app, &version)).unwrap_or(dataset);
            named.push(json!({"namespace": drawn.0, "name": drawn.1}));
            let nodes = aliases.names.into_iter().chain([drawn]).map(Node::Dataset).collect();
            datasets.push(Dataset { nodes, newest, direction });
        }
        event[list] = Value::Array(named);
    }
    Ok(Some(Job { shown, event, datasets }))
}

/// The nodes of an event.
fn nodes_in(event: &Value) -> impl Iterator<Item = Node> {
    let datasets = LISTS.iter().flat_map(|(list, _)| items(&event[*list])).chain(event.get("dataset"));
    let job = event.get("job").map(id_of).and_then(|(namespace, name)| job_id(&namespace, &name));
    datasets.map(id_of).map(Node::Dataset).chain(job.map(Node::Job))
}

/// The nodes that an id of Marquez can mean.
fn nodes_named(id: &str) -> impl Iterator<Item = Node> {
    let (kind, rest) = id.split_once(':').unwrap_or((id, ""));
    datasets::divisions(rest).filter_map(move |(namespace, name)| match kind {
        "job" => job_id(namespace, name).map(Node::Job),
        "dataset" => Some(Node::Dataset((namespace.to_owned(), name.to_owned()))),
        _ => None,
    })
}
