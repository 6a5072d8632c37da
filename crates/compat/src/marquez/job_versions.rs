//! The versions of a job. Completed runs have the same version if they read and wrote datasets with the same names.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use axum::{
    Extension, Json,
    extract::{Path, Query},
};
use lineate_ledger::record::RunState;
use lineate_service::{App, Result, blocking};
use lineate_types::Hash;
use serde_json::{Value, json};

use super::{
    HttpError, MarquezReply, PageQuery, dataset_name, job_run, page, runs_of, unknown, versions::uuid,
};

/// The versions of a job, newest first.
pub(super) async fn all(
    Extension(app): Extension<App>,
    Path((namespace, name)): Path<(String, String)>,
    Query(wanted): Query<PageQuery>,
) -> MarquezReply {
    Ok(page("versions", newest_first(app, namespace, name).await?, &wanted))
}

/// One version of a job, by its UUID.
pub(super) async fn one(
    Extension(app): Extension<App>,
    Path((namespace, name, id)): Path<(String, String, String)>,
) -> MarquezReply {
    let is_wanted =
        |shown: &Value| shown["version"].as_str().is_some_and(|one| one.eq_ignore_ascii_case(&id));
    let found = newest_first(app, namespace, name).await?.into_iter().find(is_wanted);
    found.map(Json).ok_or_else(|| unknown("version", &id))
}

async fn newest_first(
    app: App,
    namespace: String,
    name: String,
) -> std::result::Result<Vec<Value>, HttpError> {
    let job = name.clone();
    blocking(move || read(&app, &namespace, &job)).await?.ok_or_else(|| unknown("job", &name))
}

/// Returns `None` if there is no such job. Not for async tasks: it reads all runs of the job from disk.
fn read(app: &App, namespace: &str, name: &str) -> Result<Option<Vec<Value>>> {
    let runs = runs_of(app, namespace, name);
    if runs.is_empty() {
        return Ok(None);
    }
    let named = |ids: &BTreeSet<Hash>| -> Vec<Value> {
        let names: BTreeSet<_> = ids.iter().filter_map(|id| dataset_name(app, id)).collect();
        names.into_iter().map(|(namespace, name)| json!({"namespace": namespace, "name": name})).collect()
    };
    // Each with the place of its first run.
    let mut versions: BTreeMap<String, (usize, Value)> = BTreeMap::new();
    for (place, run) in runs.into_iter().enumerate() {
        let Some(run) = job_run(app, run)?.filter(|run| run.state == RunState::Completed) else { continue };
        let (inputs, outputs, latest) = (named(&run.inputs), named(&run.outputs), run.json(app));
        let version = uuid(&Hash::of(json!([namespace, name, inputs, outputs]).to_string().as_bytes()));
        let first = json!({
            "id": {"namespace": namespace, "name": name, "version": version},
            "namespace": namespace, "name": name, "version": version, "createdAt": latest["updatedAt"],
            "inputs": inputs, "outputs": outputs, "location": null,
        });
        let (_, shown) = versions.entry(version).or_insert((place, first));
        shown["latestRun"] = latest;
    }
    let mut in_order: Vec<(usize, Value)> = versions.into_values().collect();
    in_order.sort_by_key(|(place, _)| Reverse(*place));
    Ok(Some(in_order.into_iter().map(|(_, shown)| shown).collect()))
}
