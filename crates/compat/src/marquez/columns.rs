//! Which columns were made from which, as links between versions of datasets say.
//!
//! Upstream lineage is that of the newest version of a dataset. Downstream datasets may have read an earlier version.

use std::collections::{BTreeMap, BTreeSet};

use axum::{Extension, Json, extract::Query};
use lineate_ledger::{
    Record,
    graph::Direction,
    record::{ColumnLink, Link},
};
use lineate_service::{App, Error, Result, blocking};
use lineate_types::{Hash, RunRef};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{MarquezReply, dataset_name, job_run, newest_runs, unknown, versions::uuid};
use crate::datasets;

/// Steps of a walk, unless the client wants another number.
const DEPTH: u32 = 20;
/// The most relations between columns in an answer.
const MOST: usize = 10_000;

/// A column in Marquez: the namespace, the dataset and its own name.
type Field = (String, String, String);

/// What a client asks for.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ColumnQuery {
    node_id: String,
    depth: Option<u32>,
    /// Clients write `true` in several ways.
    #[serde(default)]
    with_downstream: String,
}

/// A column of a version of a dataset.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Column {
    version: Hash,
    name: String,
}

/// A column, and one that it was made from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Derivation {
    column: Column,
    source: Column,
}

impl Derivation {
    /// The column from which a walk comes, and the one to which it goes.
    const fn ends(&self, direction: Direction) -> (&Column, &Column) {
        match direction {
            Direction::Up => (&self.column, &self.source),
            Direction::Down => (&self.source, &self.column),
        }
    }
}

/// The columns around `datasetField:NAMESPACE:DATASET:COLUMN`, or around all columns of a dataset or of what a job wrote. The id of
/// a dataset or a column can end with `#` and the UUID of a version.
pub(super) async fn lineage(
    Extension(app): Extension<App>,
    Query(wanted): Query<ColumnQuery>,
) -> MarquezReply {
    let ColumnQuery { node_id, depth, with_downstream } = wanted;
    let (id, version) = match node_id.rsplit_once('#') {
        Some((id, version)) if matches!(version.parse::<RunRef>(), Ok(RunRef::Uuid(_))) => {
            (id, Some(version))
        }
        _ => (node_id.as_str(), None),
    };
    let (kind, rest) = id.split_once(':').unwrap_or((id, ""));
    let (name, column) = match rest.rsplit_once(':') {
        Some((name, column)) if kind == "datasetField" => (name, Some(column.to_owned())),
        _ => (rest, None),
    };
    let (newest, all) = if kind == "job" {
        // Columns are not followed from a version of a job.
        let outputs = if version.is_some() { Vec::new() } else { outputs_of(&app, name).await? };
        (outputs.clone(), outputs)
    } else {
        let mut all = versions_of(&app, name).await?;
        all.retain(|one| version.is_none_or(|version| uuid(one).eq_ignore_ascii_case(version)));
        (all.last().copied().into_iter().collect(), all)
    };
    if newest.is_empty() {
        return Err(unknown("node", &node_id));
    }
    let work = move || {
        let (column, depth) = (column.as_deref(), depth.unwrap_or(DEPTH));
        let mut found = walk(&app, newest, column, Direction::Up, depth)?;
        if with_downstream.eq_ignore_ascii_case("true") {
            found.extend(walk(&app, all, column, Direction::Down, depth)?);
        }
        Ok(nodes(&named(&app, &found)))
    };
    Ok(Json(json!({"graph": blocking(work).await?})))
}

/// The versions of a dataset. The newest one is the last. `name` is `NAMESPACE:NAME`, and both can have colons.
async fn versions_of(app: &App, name: &str) -> Result<Vec<Hash>> {
    for (namespace, dataset) in datasets::divisions(name) {
        let versions = datasets::versions(app, namespace, dataset).await?;
        if !versions.is_empty() {
            return Ok(versions);
        }
    }
    Ok(Vec::new())
}

/// What the newest run of a job wrote. `name` is `PROJECT:JOB`.
async fn outputs_of(app: &App, name: &str) -> Result<Vec<Hash>> {
    let (app, name) = (app.clone(), name.to_owned());
    let read = move || {
        let named =
            newest_runs(&app).into_iter().find(|((project, job), _)| format!("{project}:{job}") == name);
        let run = named.map(|(_, run)| job_run(&app, run)).transpose()?.flatten();
        Ok(run.into_iter().flat_map(|run| run.outputs).collect())
    };
    blocking(read).await
}

/// Follows one column of some versions, or all of them.
///
/// # Errors
/// There are too many relations, or a record is damaged.
fn walk(
    app: &App,
    versions: Vec<Hash>,
    column: Option<&str>,
    direction: Direction,
    depth: u32,
) -> Result<BTreeSet<Derivation>> {
    let mut found: BTreeSet<Derivation> = BTreeSet::new();
    let mut known: BTreeSet<Column> = BTreeSet::new();
    let mut next: BTreeSet<Hash> = versions.into_iter().collect();
    for step in 0..depth {
        let mut reached: BTreeSet<Column> = BTreeSet::new();
        for version in next {
            for derivation in derivations(app, version)? {
                let (from, to) = derivation.ends(direction);
                let is_known = match step {
                    0 => column.is_none_or(|column| from.name == column),
                    _ => known.contains(from),
                };
                if from.version == version && is_known {
                    reached.insert(to.clone());
                    found.insert(derivation);
                }
            }
        }
        if found.len() > MOST {
            let much = format!("more than {MOST} columns are related to this; ask for a smaller `depth`");
            return Err(Error::Invalid(much));
        }
        reached.retain(|column| !known.contains(column));
        if reached.is_empty() {
            break;
        }
        next = reached.iter().map(|column| column.version).collect();
        known.extend(reached);
    }
    Ok(found)
}

/// What links say about the columns of a version.
fn derivations(app: &App, version: Hash) -> Result<Vec<Derivation>> {
    let mut found = Vec::new();
    for link in app.records().links(version) {
        let Some(Record::Link(Link { project, from, to, columns, .. })) = app.records().record(&link)? else {
            continue;
        };
        if app.may_use(&project) {
            found.extend(columns.into_iter().map(|ColumnLink { column, source }| Derivation {
                column: Column { version: from, name: column },
                source: Column { version: to, name: source },
            }));
        }
    }
    Ok(found)
}

/// The same relations by the names in Marquez, which does not distinguish the versions of a dataset.
fn named(app: &App, found: &BTreeSet<Derivation>) -> BTreeSet<(Field, Field)> {
    let versions: BTreeSet<Hash> =
        found.iter().flat_map(|one| [one.column.version, one.source.version]).collect();
    let names: BTreeMap<Hash, (String, String)> =
        versions.into_iter().filter_map(|version| Some((version, dataset_name(app, &version)?))).collect();
    let field = |column: &Column| {
        let (namespace, dataset) = names.get(&column.version)?.clone();
        Some((namespace, dataset, column.name.clone()))
    };
    found.iter().filter_map(|one| Some((field(&one.column)?, field(&one.source)?))).collect()
}

/// The graph of some columns and those that they were made from.
fn nodes(relations: &BTreeSet<(Field, Field)>) -> Vec<Value> {
    let mut sources: BTreeMap<&Field, Vec<&Field>> = BTreeMap::new();
    let mut users: BTreeMap<&Field, Vec<&Field>> = BTreeMap::new();
    for (column, source) in relations {
        sources.entry(column).or_default().push(source);
        sources.entry(source).or_default();
        users.entry(source).or_default().push(column);
    }
    let id = |(namespace, dataset, name): &Field| format!("datasetField:{namespace}:{dataset}:{name}");
    let shown = |(namespace, dataset, name): &Field| {
        json!({
            "namespace": namespace, "dataset": dataset, "field": name,
            "transformationDescription": null, "transformationType": null,
        })
    };
    let node = |(column, sources): (&&Field, &Vec<&Field>)| {
        // In Marquez, both kinds of edges begin at the node that has them.
        let edges = |others: &[&Field]| -> Vec<Value> {
            others.iter().map(|other| json!({"origin": id(column), "destination": id(other)})).collect()
        };
        let mut data = shown(column);
        data["fieldType"] = json!("");
        data["inputFields"] = sources.iter().map(|source| shown(source)).collect();
        json!({
            "id": id(column), "type": "DATASET_FIELD", "data": data,
            "inEdges": edges(sources),
            "outEdges": edges(users.get(column).map(Vec::as_slice).unwrap_or_default()),
        })
    };
    sources.iter().map(node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_column_is_a_node_with_its_sources() {
        let field = |dataset: &str, name: &str| ("db://a:1".to_owned(), dataset.to_owned(), name.to_owned());
        let (amount, tax, total) =
            (field("orders", "amount"), field("orders", "tax"), field("sums", "total"));
        let relations = BTreeSet::from([(total.clone(), amount), (total, tax)]);
        let graph = nodes(&relations);
        let ids: Vec<&str> = graph.iter().filter_map(|node| node["id"].as_str()).collect();
        let expected = [
            "datasetField:db://a:1:orders:amount",
            "datasetField:db://a:1:orders:tax",
            "datasetField:db://a:1:sums:total",
        ];
        assert_eq!(ids, expected);
        let (amount, total) = (&graph[0], &graph[2]);
        assert_eq!(amount["outEdges"], json!([{"origin": expected[0], "destination": expected[2]}]));
        assert_eq!(amount["inEdges"], json!([]));
        let sources = total["data"]["inputFields"].as_array().expect("a list");
        assert_eq!(sources.iter().map(|source| &source["field"]).collect::<Vec<_>>(), ["amount", "tax"]);
    }
}
