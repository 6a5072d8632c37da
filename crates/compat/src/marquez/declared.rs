//! The part of a graph that the ledger has no edges for: jobs whose inputs and outputs are those of an event without a run.
//!
//! Nothing here is for async tasks: it reads from disk.

use std::collections::{BTreeMap, BTreeSet};

use lineate_proto::v1::Direction;
use lineate_service::{App, Error, Result};
use lineate_types::Hash;
use serde_json::{Value, json};

use super::{Catalog, dataset_name, descriptions::id_of, fields::items};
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

/// A declared job.
struct Job {
    shown: Value,
    event: Value,
    datasets: Vec<Dataset>,
}

/// An input or an output.
struct Dataset {
    /// The ids in the graph of all its names.
    ids: Vec<String>,
    newest: Option<Hash>,
    direction: Direction,
}

impl Declared {
    /// Finds the jobs that are connected to the node `start`, or to those of some events.
    ///
    /// # Errors
    /// There are too many, this node does not lead, or a record is lost or damaged.
    pub(super) fn around(app: &App, start: &str, events: &[Value], depth: Option<u32>) -> Result<Self> {
        let mut found = Self::default();
        if datasets::readable(app, &descriptions::of_jobs())?.is_empty() {
            return Ok(found);
        }
        let jobs = jobs(app)?;
        let mut touching: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
        for (id, job) in &jobs {
            for node in job.datasets.iter().flat_map(|dataset| &dataset.ids).chain([id]) {
                touching.entry(node).or_default().push(id);
            }
        }
        let mut drawn: BTreeSet<String> = events.iter().flat_map(ids_in).collect();
        let mut next: Vec<String> = drawn.iter().cloned().chain([start.to_owned()]).collect();
        for _ in 0..depth.unwrap_or(DEPTH).max(1) {
            let reached: BTreeSet<&String> =
                next.drain(..).filter_map(|node| touching.remove(&node)).flatten().collect();
            for (id, job) in reached.into_iter().filter_map(|id| jobs.get_key_value(id)) {
                if found.jobs.insert(id.clone(), job.shown.clone()).is_some() {
                    continue;
                }
                found.events.push(job.event.clone());
                for Dataset { ids, newest, direction } in &job.datasets {
                    if ids.iter().all(|id| !drawn.contains(id)) {
                        found.traces.extend(newest.map(|version| (version.to_string(), *direction)));
                        drawn.extend(ids.iter().cloned());
                    }
                    next.extend(ids.iter().cloned());
                }
            }
            if found.jobs.len() > JOBS || found.traces.len() > TRACES {
                return Err(Error::Invalid(format!(
                    "this graph has more than {JOBS} jobs that were only described, or they have more than {TRACES} datasets \
                     with versions; ask for a smaller `depth`"
                )));
            }
            if next.is_empty() {
                break;
            }
        }
        Ok(found)
    }
}

/// All declared jobs, by their ids in the graph. Their datasets are named as traces name them: like their newest versions.
fn jobs(app: &App) -> Result<BTreeMap<String, Job>> {
    let Catalog { jobs, declared, .. } = Catalog::of(app)?;
    let mut found = BTreeMap::new();
    for (id, shown) in jobs.into_iter().filter(|(id, _)| declared.contains(id)) {
        let mut event = json!({"eventTime": shown["updatedAt"], "job": shown["id"]});
        let mut datasets = Vec::new();
        for (list, direction) in LISTS {
            let mut named = Vec::new();
            for dataset in items(&shown[list]).iter().map(id_of) {
                let names = Aliases::of(app, dataset.clone())?.names;
                let newest = datasets::newest(app, &names)?;
                let drawn = newest.and_then(|version| dataset_name(app, &version)).unwrap_or(dataset);
                named.push(json!({"namespace": drawn.0, "name": drawn.1}));
                let ids = names.iter().chain([&drawn]).map(|name| node_id("dataset", name)).collect();
                datasets.push(Dataset { ids, newest, direction });
            }
            event[list] = Value::Array(named);
        }
        found.insert(node_id("job", &id), Job { shown, event, datasets });
    }
    Ok(found)
}

/// The nodes of an event.
fn ids_in(event: &Value) -> impl Iterator<Item = String> {
    let datasets = LISTS.iter().flat_map(|(list, _)| items(&event[*list])).chain(event.get("dataset"));
    let job = event.get("job").map(|job| node_id("job", &id_of(job)));
    datasets.map(|dataset| node_id("dataset", &id_of(dataset))).chain(job)
}

fn node_id(kind: &str, (namespace, name): &DatasetId) -> String {
    format!("{kind}:{namespace}:{name}")
}
