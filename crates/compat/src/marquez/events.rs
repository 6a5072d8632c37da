//! The events of runs, as OpenLineage sent them. Erased ones are gone.

use std::sync::Arc;

use axum::{Extension, Json, extract::Query};
use lineate_ledger::Commitment;
use lineate_service::{App, Error, Result, blocking};
use lineate_types::TimestampUs;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    ANSWER_BYTES, MarquezReply, PAGE, PageQuery,
    timeline::{PeriodEvents, Timeline},
};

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
    Extension(timeline): Extension<Arc<Timeline>>,
    Query(period): Query<Period>,
    Query(wanted): Query<PageQuery>,
) -> MarquezReply {
    let read = move || {
        let times = time(period.after.as_deref(), i64::MIN)?..time(period.before.as_deref(), i64::MAX)?;
        let (texts, mut answer) = timeline.within(&app, &times, |found| page(found, &period, &wanted))?;
        answer["events"] = Value::Array(read_events(&app, texts)?);
        Ok(answer)
    };
    Ok(Json(blocking(read).await?))
}

/// Parses an event. Returns `None` for the texts of other tools.
pub(super) fn of_openlineage(text: &str) -> Option<Value> {
    serde_json::from_str::<Value>(text).ok().filter(|event| event.get("eventTime").is_some())
}

/// Returns the texts of a page, and an answer with the number of all events.
///
/// # Errors
/// The page may include evicted events.
fn page(found: &PeriodEvents<'_>, period: &Period, wanted: &PageQuery) -> Result<(Vec<Commitment>, Value)> {
    let (total, limit) = (found.events.len(), wanted.limit.unwrap_or(PAGE));
    let is_ascending = period.sort_direction.eq_ignore_ascii_case("asc");
    if is_ascending || wanted.offset.saturating_add(limit) > total {
        found.check_complete()?;
    }
    let mut answer = json!({"totalCount": total});
    if found.evicted.is_some() {
        answer["totalCountIsLowerBound"] = json!(true);
    }
    let all = found.events.iter().map(|(_, event)| event.text);
    let texts: Vec<Commitment> = if is_ascending {
        all.skip(wanted.offset).take(limit).collect()
    } else {
        all.rev().skip(wanted.offset).take(limit).collect()
    };
    Ok((texts, answer))
}

/// Reads the events of a page, without those that were erased meanwhile.
fn read_events(app: &App, texts: Vec<Commitment>) -> Result<Vec<Value>> {
    let (mut events, mut bytes) = (Vec::new(), 0_usize);
    for text in texts {
        let Some(sealed) = app.records().erasable_text(text)? else { continue };
        bytes += sealed.text().len();
        if bytes > ANSWER_BYTES {
            let much = format!("these events have more than {ANSWER_BYTES} bytes; ask for a smaller `limit`");
            return Err(Error::Invalid(much));
        }
        events.extend(std::str::from_utf8(sealed.text()).ok().and_then(of_openlineage));
    }
    Ok(events)
}

fn time(text: Option<&str>, default_us: i64) -> Result<TimestampUs> {
    let Some(text) = text else { return Ok(TimestampUs(default_us)) };
    text.parse::<TimestampUs>().map_err(|cause| Error::Invalid(cause.to_string()))
}

#[cfg(test)]
mod tests {
    use lineate_types::Hash;

    use super::*;
    use crate::marquez::timeline::Event;

    #[test]
    fn a_page_says_if_not_all_events_were_counted() {
        let text = |number: u8| Commitment(Hash::from_bytes([number; 32]));
        let events = [0, 1, 2, 3].map(|number| Event { text: text(number), event_type: None });
        let ask = |evicted: Option<TimestampUs>, direction: &str, offset: usize| {
            let found = PeriodEvents {
                events: events.iter().map(|event| ((TimestampUs(1), 0), event)).collect(),
                evicted,
            };
            let period = Period { sort_direction: direction.to_owned(), ..Period::default() };
            page(&found, &period, &PageQuery { limit: Some(2), offset, ..PageQuery::default() }).ok()
        };
        assert_eq!(ask(None, "ASC", 1), Some((vec![text(1), text(2)], json!({"totalCount": 4}))));
        assert_eq!(ask(None, "desc", 3), Some((vec![text(0)], json!({"totalCount": 4}))));
        let evicted = Some(TimestampUs(0));
        let part = json!({"totalCount": 4, "totalCountIsLowerBound": true});
        assert_eq!(ask(evicted, "desc", 2), Some((vec![text(1), text(0)], part)));
        assert_eq!(ask(evicted, "desc", 3), None);
        assert_eq!(ask(evicted, "asc", 0), None);
    }
}
