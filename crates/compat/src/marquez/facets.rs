//! The facets of a run and of its job, read from the events that OpenLineage sent. Those of erased events are gone.

use axum::{
    Extension, Json,
    extract::{Path, Query},
};
use lineate_ledger::{Commitment, Record};
use lineate_service::{App, Error, Result, blocking};
use lineate_types::Hash;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{MarquezReply, unknown};

/// What a client asks for.
#[derive(Debug, Deserialize)]
pub(super) struct FacetQuery {
    /// `run` or `job`, in any case.
    #[serde(rename = "type")]
    part: String,
}

/// The newest facet of each name.
pub(super) async fn of_run(
    Extension(app): Extension<App>,
    Path(id): Path<String>,
    Query(wanted): Query<FacetQuery>,
) -> MarquezReply {
    let part = wanted.part.to_lowercase();
    if !matches!(part.as_str(), "run" | "job") {
        return Err(Error::Invalid(format!("`{part}` has no facets; `type` must be `run` or `job`")).into());
    }
    let run = app.checked_run(&id)?.ok_or_else(|| unknown("run", &id))?;
    let record = app.records().run(&run)?;
    let facets = blocking(move || newest(&app, record, &part)).await?;
    Ok(Json(json!({"runId": id, "facets": facets})))
}

/// The records of a run and of its events, newest first.
pub(super) fn records_of(app: &App, run: Hash) -> Vec<Hash> {
    app.records().of_run(run, None)
}

/// Returns what tools sent with some of [`records_of`], oldest first. Not for async tasks: it reads from disk.
///
/// # Errors
/// A record is lost or damaged.
pub(super) fn in_order_of_time(app: &App, records: &[Hash]) -> Result<Vec<Commitment>> {
    let mut events = Vec::new();
    for id in records.iter().rev() {
        let record = app.records().record(id)?;
        let foreign = record.as_ref().and_then(Record::foreign);
        events.extend(foreign.and_then(|foreign| Some((foreign.claimed_time, foreign.event?))));
    }
    // Events can arrive in any order.
    events.sort_by_key(|(time, _)| *time);
    Ok(events.into_iter().map(|(_, event)| event).collect())
}

/// Merges the facets of one part of all events of a run. Not for async tasks: it reads from disk.
fn newest(app: &App, run: Hash, part: &str) -> Result<Map<String, Value>> {
    let events = in_order_of_time(app, &records_of(app, run))?;
    let mut facets = Map::new();
    for text in events.into_iter().filter_map(|event| app.records().text(event)) {
        // Other tools send other texts.
        let Ok(event) = serde_json::from_str::<Value>(&text) else { continue };
        facets.extend(event[part]["facets"].as_object().cloned().unwrap_or_default());
    }
    Ok(facets)
}
