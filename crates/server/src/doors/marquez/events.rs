//! The events of runs, as OpenLineage sent them. Erased ones are gone.
//!
//! There is no index by the times in events, so only the newest ones that arrived are considered.

use std::collections::VecDeque;

use axum::{Extension, Json, extract::Query};
use lineate_ledger::{Commitment, Record, record::Kind};
use lineate_types::{Hash, TimestampUs};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, PAGE, Wanted};
use crate::{Error, Result, app::App, grpc::blocking};

/// The number of events of runs that are considered.
const NEWEST: usize = 10_000;
/// The most bytes of events in an answer.
const ANSWER_BYTES: usize = 32 * 1024 * 1024;

/// Which events a client asks for.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Period {
    /// The first time, inclusive.
    after: Option<String>,
    /// The last time, exclusive.
    before: Option<String>,
    /// `asc` puts the oldest first, in any case.
    sort_direction: String,
}

/// The events of a period, in the order of their own times.
pub(super) async fn all(
    Extension(app): Extension<App>,
    Query(period): Query<Period>,
    Query(wanted): Query<Wanted>,
) -> Answer {
    let read = move || {
        let (mut events, mut total, mut bytes) = (Vec::new(), 0_usize, 0_usize);
        for text in within(&app, &period)?.into_iter().filter_map(|event| app.node().text(event)) {
            let Some(event) = of_openlineage(&text) else { continue };
            total += 1;
            if total > wanted.offset && events.len() < wanted.limit.unwrap_or(PAGE) {
                bytes += text.len();
                events.push(event);
            }
            if bytes > ANSWER_BYTES {
                let much =
                    format!("these events have more than {ANSWER_BYTES} bytes; ask for a smaller `limit`");
                return Err(Error::Invalid(much));
            }
        }
        Ok(json!({"totalCount": total, "events": events}))
    };
    Ok(Json(blocking(read).await?))
}

/// Returns the commitments to what tools sent about a period, in the wanted order. Not for async tasks: it reads from disk.
fn within(app: &App, period: &Period) -> Result<Vec<Commitment>> {
    let times = time(period.after.as_deref(), i64::MIN)?..time(period.before.as_deref(), i64::MAX)?;
    let mut events: Vec<(TimestampUs, Commitment)> = Vec::new();
    for id in newest(app) {
        let record = app.node().meta().read().ledger().record(&id)?;
        let foreign = record.as_ref().and_then(Record::foreign);
        let event = foreign.and_then(|foreign| foreign.claimed_time.zip(foreign.event));
        events.extend(event.filter(|(claimed, _)| times.contains(claimed)));
    }
    events.sort_by_key(|(claimed, _)| *claimed);
    if !period.sort_direction.eq_ignore_ascii_case("asc") {
        events.reverse();
    }
    Ok(events.into_iter().map(|(_, event)| event).collect())
}

/// The newest records of events that the caller may see, in log order.
fn newest(app: &App) -> VecDeque<Hash> {
    let meta = app.node().meta().read();
    let ledger = meta.ledger();
    let nodes = ledger.entries_of(Kind::RunEvent).filter_map(|entry| ledger.graph().node(entry.record));
    let mut ids = VecDeque::new();
    for node in nodes.filter(|node| app.may_see(node)) {
        if ids.len() == NEWEST {
            ids.pop_front();
        }
        ids.push_back(node.id);
    }
    ids
}

fn time(text: Option<&str>, default_us: i64) -> Result<TimestampUs> {
    let Some(text) = text else { return Ok(TimestampUs(default_us)) };
    text.parse::<TimestampUs>().map_err(|cause| Error::Invalid(cause.to_string()))
}

/// Parses an event. Returns `None` for the texts of other tools.
fn of_openlineage(text: &str) -> Option<Value> {
    serde_json::from_str::<Value>(text).ok().filter(|event| event.get("eventTime").is_some())
}
