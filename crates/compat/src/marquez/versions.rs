//! The versions of a dataset: of one in another system, of a training set, or of a model.

use std::collections::BTreeMap;

use axum::{
    Extension, Json,
    extract::{Path, Query},
};
use lineate_ledger::{graph::Node, record::Kind, render};
use lineate_service::{App, Result, blocking};
use lineate_types::{Hash, RunRef};
use serde_json::{Value, json};

use super::{MarquezReply, PAGE, PageQuery, dataset_json, fields::Describer, job_run, unknown};
use crate::datasets;

/// The versions of a dataset, newest first.
pub(super) async fn all(
    Extension(app): Extension<App>,
    Path((namespace, name)): Path<(String, String)>,
    Query(wanted): Query<PageQuery>,
) -> MarquezReply {
    let versions = newest_first(&app, &namespace, &name).await?;
    if versions.is_empty() {
        return Err(unknown("dataset", &name));
    }
    let read = move || {
        let (mut shown, mut describer) = (Vec::new(), Describer::new(&app));
        for version in versions.iter().skip(wanted.offset).take(wanted.limit.unwrap_or(PAGE)) {
            let mut one = version_json(&app, &namespace, &name, version)?;
            describer.describe(version.id, &mut one)?;
            shown.push(one);
        }
        Ok(json!({"totalCount": versions.len(), "versions": shown}))
    };
    Ok(Json(blocking(read).await?))
}

/// One version of a dataset, by its UUID.
pub(super) async fn one(
    Extension(app): Extension<App>,
    Path((namespace, name, id)): Path<(String, String, String)>,
) -> MarquezReply {
    let versions = newest_first(&app, &namespace, &name).await?;
    let found = versions.into_iter().find(|version| uuid(&version.id).eq_ignore_ascii_case(&id));
    let version = found.ok_or_else(|| unknown("version", &id))?;
    let read = move || {
        let mut shown = version_json(&app, &namespace, &name, &version)?;
        Describer::new(&app).describe(version.id, &mut shown)?;
        Ok(shown)
    };
    Ok(Json(blocking(read).await?))
}

/// Returns the versions that the caller may read.
async fn newest_first(app: &App, namespace: &str, name: &str) -> Result<Vec<Node>> {
    let mut ids = datasets::versions(app, namespace, name).await?;
    let (app, wanted) = (app.clone(), (namespace.to_owned(), name.to_owned()));
    let read = move || {
        let records = app.records();
        if wanted.0 == "lineate" {
            for kind in [Kind::Dataset, Kind::Model] {
                records.for_each(kind, |node| {
                    ids.extend((render::openlineage_name(&node, None) == wanted).then_some(node.id));
                });
            }
        }
        // A version that was first seen as an input is listed twice.
        let nodes = ids.into_iter().filter_map(|id| records.node(id)).filter(|node| app.may_see(node));
        let in_order: BTreeMap<u64, Node> = nodes.map(|node| (node.seq, node)).collect();
        Ok(in_order.into_values().rev().collect::<Vec<Node>>())
    };
    blocking(read).await
}

fn version_json(app: &App, namespace: &str, name: &str, version: &Node) -> Result<Value> {
    let run = app.records().writer(version.id);
    let run = run.filter(|run| app.may_see(run)).map(|run| job_run(app, run.id)).transpose()?.flatten();
    let mut shown = dataset_json(namespace, name, &version.commit_time.to_string());
    shown["version"] = json!(uuid(&version.id));
    shown["createdByRun"] = json!(run.map(|run| run.json(app)));
    Ok(shown)
}

/// Marquez names a version by a UUID.
pub(super) fn uuid(id: &Hash) -> String {
    RunRef::Uuid(render::uuid_like(id)).to_string()
}
