//! The systems that have datasets. Each namespace of datasets is one, which they name as their `sourceName`.

use std::collections::BTreeMap;

use axum::{
    Extension, Json,
    extract::{Path, Query},
};
use lineate_service::{App, Result};
use serde_json::{Value, json};

use super::{Catalog, MarquezReply, PageQuery, last_changes, page, unknown};

pub(super) async fn all(Extension(app): Extension<App>, Query(wanted): Query<PageQuery>) -> MarquezReply {
    Ok(page("sources", by_name(&app).await?.into_values().collect(), &wanted))
}

pub(super) async fn one(Extension(app): Extension<App>, Path(name): Path<String>) -> MarquezReply {
    let found = by_name(&app).await?.remove(&name);
    found.map(Json).ok_or_else(|| unknown("source", &name))
}

async fn by_name(app: &App) -> Result<BTreeMap<String, Value>> {
    let shown = |(name, time): (String, String)| {
        // A namespace is a URL, or only its scheme.
        let scheme = name.split(':').next().unwrap_or_default();
        let source = json!({
            "name": name, "type": scheme.to_uppercase(), "connectionUrl": name,
            "createdAt": time, "updatedAt": time, "description": null,
        });
        (name, source)
    };
    let datasets = Catalog::read(app).await?.datasets;
    Ok(last_changes(datasets).into_iter().map(shown).collect())
}
