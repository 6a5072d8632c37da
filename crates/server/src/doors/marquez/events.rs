//! The events of runs, as OpenLineage sent them. Erased ones are gone.
//!
//! There is no index by the times in events, so a request reads the records of all events, and the texts of those in its period.

use std::ops::Range;

use axum::{Extension, Json, extract::Query};
use lineate_ledger::{Commitment, Record, record::Kind};
use lineate_types::{Hash, TimestampUs};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ANSWER_BYTES, Answer, PAGE, Wanted};
use crate::{Error, Result, app::App, grpc::blocking};

/// The most events that are counted behind a page. Each of them is read from disk.
const COUNTED: usize = 100_000;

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
        let times = time(period.after.as_deref(), i64::MIN)?..time(period.before.as_deref(), i64::MAX)?;
        let mut sent = within(&app, &times)?;
        if !period.sort_direction.eq_ignore_ascii_case("asc") {
            sent.reverse();
        }
        page(sent.into_iter().filter_map(|(_, event)| app.node().text(event)), &wanted, COUNTED)
    };
    Ok(Json(blocking(read).await?))
}

/// Returns what tools sent about a period, with its times, oldest first. Not for async tasks: it reads from disk.
///
/// # Errors
/// A record is lost or damaged.
pub(super) fn within(app: &App, times: &Range<TimestampUs>) -> Result<Vec<(TimestampUs, Commitment)>> {
    let mut events: Vec<(TimestampUs, Commitment)> = Vec::new();
    for id in visible(app) {
        let record = app.node().meta().read().ledger().record(&id)?;
        let foreign = record.as_ref().and_then(Record::foreign);
        let event = foreign.and_then(|foreign| foreign.claimed_time.zip(foreign.event));
        events.extend(event.filter(|(claimed, _)| times.contains(claimed)));
    }
    events.sort_by_key(|(claimed, _)| *claimed);
    Ok(events)
}

/// Parses an event. Returns `None` for the texts of other tools.
pub(super) fn of_openlineage(text: &str) -> Option<Value> {
    serde_json::from_str::<Value>(text).ok().filter(|event| event.get("eventTime").is_some())
}

/// A page of the events among some texts. If more than `counted` follow it, the answer says that their number is not known.
fn page(texts: impl Iterator<Item = String>, wanted: &Wanted, counted: usize) -> Result<Value> {
    let end = wanted.offset.saturating_add(wanted.limit.unwrap_or(PAGE));
    let (mut events, mut total, mut bytes) = (Vec::new(), 0_usize, 0_usize);
    for text in texts {
        let Some(event) = of_openlineage(&text) else { continue };
        if total == end.saturating_add(counted) {
            return Ok(json!({"totalCount": total, "totalCountIsLowerBound": true, "events": events}));
        }
        if (wanted.offset..end).contains(&total) {
            bytes += text.len();
            events.push(event);
        }
        total += 1;
        if bytes > ANSWER_BYTES {
            let much = format!("these events have more than {ANSWER_BYTES} bytes; ask for a smaller `limit`");
            return Err(Error::Invalid(much));
        }
    }
    Ok(json!({"totalCount": total, "events": events}))
}

/// The records of events that the caller may see, in log order.
fn visible(app: &App) -> Vec<Hash> {
    let meta = app.node().meta().read();
    let ledger = meta.ledger();
    let nodes = ledger.entries_of(Kind::RunEvent).filter_map(|entry| ledger.graph().node(entry.record));
    nodes.filter(|node| app.may_see(node)).map(|node| node.id).collect()
}

fn time(text: Option<&str>, default_us: i64) -> Result<TimestampUs> {
    let Some(text) = text else { return Ok(TimestampUs(default_us)) };
    text.parse::<TimestampUs>().map_err(|cause| Error::Invalid(cause.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_says_if_not_all_events_were_counted() {
        let texts = || (0..5).flat_map(|number| [format!(r#"{{"eventTime": {number}}}"#), "{}".to_owned()]);
        let wanted = Wanted { limit: Some(1), offset: 1, ..Wanted::default() };
        let whole = json!({"totalCount": 5, "events": [{"eventTime": 1}]});
        assert_eq!(page(texts(), &wanted, 3).expect("a page"), whole);
        let part = json!({"totalCount": 4, "totalCountIsLowerBound": true, "events": [{"eventTime": 1}]});
        assert_eq!(page(texts(), &wanted, 2).expect("a page"), part);
    }
}
