//! Finds jobs and datasets by a part of their names.

use axum::{Extension, extract::Query};
use lineate_service::App;
use serde::Deserialize;
use serde_json::json;

use super::{Catalog, MarquezReply, PageQuery, page};

/// What a client searches for.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Search {
    q: String,
    /// `job` or `dataset`, in any case. Empty for both.
    filter: String,
    namespace: Option<String>,
    /// `update_at` puts the newest first. Otherwise the order is that of the names.
    sort: String,
}

pub(super) async fn find(
    Extension(app): Extension<App>,
    Query(search): Query<Search>,
    Query(wanted): Query<PageQuery>,
) -> MarquezReply {
    let Catalog { jobs, datasets, .. } = Catalog::read(&app).await?;
    let part = search.q.to_lowercase();
    let mut results = Vec::new();
    for (kind, all) in [("job", jobs), ("dataset", datasets)] {
        if !search.filter.is_empty() && !search.filter.eq_ignore_ascii_case(kind) {
            continue;
        }
        for ((namespace, name), shown) in all {
            let is_within = search.namespace.as_ref().is_none_or(|only| *only == namespace);
            if is_within && name.to_lowercase().contains(&part) {
                results.push(json!({
                    "namespace": namespace, "name": name, "type": kind.to_uppercase(),
                    "nodeId": format!("{kind}:{namespace}:{name}"), "updatedAt": shown["updatedAt"],
                }));
            }
        }
    }
    if search.sort.eq_ignore_ascii_case("update_at") {
        results.sort_by(|one, other| other["updatedAt"].as_str().cmp(&one["updatedAt"].as_str()));
    } else {
        results.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
    }
    Ok(page("results", results, &wanted))
}
