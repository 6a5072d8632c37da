//! `POST /v1/lookup/SERVICE`.

use std::collections::{BTreeMap, BTreeSet};

use axum::{
    Extension,
    body::Body,
    extract::{Path, rejection::PathRejection},
    http::HeaderMap,
    response::Response,
};
use lineate_proto::v1::GetFeaturesRequest;
use lineate_service::{App, bodies::JsonDocument, lookup};
use lineate_types::{DataType, DurationUs, TimestampUs, limits};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value, json, value::RawValue};

use crate::{
    answer::Answer,
    failure::{Failure, Result, blocking},
};

const EXAMPLE: &str = r#"{"entities": [{"customer_id": 7}]}"#;
/// The most values in an answer. Each takes about a hundred bytes of JSON.
const MOST_VALUES: usize = 262_144;
/// An answer with more values or bytes is written on a blocking thread.
const INLINE_VALUES: usize = 256;
const INLINE_BYTES: usize = 256 * 1024;

/// The keys of an entity, and what on-demand features need. A number keeps its digits.
type Entity = BTreeMap<String, Box<RawValue>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LookupRequest {
    entities: Vec<Entity>,
    at: Option<String>,
    mode: Option<String>,
    max_staleness: Option<String>,
}

#[derive(Serialize)]
struct LookupReply<'a> {
    service: &'a str,
    as_of: String,
    at: Option<String>,
    mode: Option<&'a str>,
    entities: EntityReplies<'a>,
    notices: Value,
}

/// Entities that are converted one by one while they are written, since a tree of JSON takes many times the memory of vectors.
struct EntityReplies<'a>(&'a Answer, &'a [Entity]);

impl Serialize for EntityReplies<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let Self(answer, entities) = *self;
        serializer.collect_seq(entities.iter().enumerate().map(|(position, keys)| {
            let features = answer.of_entity(position).map(|found| {
                let (status, time) = (found.status_word(), found.event_time.map(|time| time.to_string()));
                (found.name.to_owned(), json!({"value": found.value, "status": status, "event_time": time}))
            });
            EntityReply { keys, features: features.collect() }
        }))
    }
}

#[derive(Serialize)]
struct EntityReply<'a> {
    keys: &'a Entity,
    features: Map<String, Value>,
}

pub(super) async fn answer(
    Extension(app): Extension<App>,
    service: std::result::Result<Path<String>, PathRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    let service = super::named(service)?;
    let sent: LookupRequest = super::parsed(super::body(&headers, body).await?, EXAMPLE).await?;
    let count = sent.entities.len();
    if !(1..=limits::LOOKUP_ENTITIES).contains(&count) {
        return Err(Failure::invalid(format!(
            "there are {count} entities; send 1 to {}",
            limits::LOOKUP_ENTITIES
        )));
    }
    let time = |text: &str| {
        text.parse::<TimestampUs>().or_else(|cause| format!("{text}T00:00:00Z").parse().map_err(|_| cause))
    };
    let at = sent.at.as_deref().map(time).transpose();
    let at = at.map_err(|cause| Failure::invalid(format!("`at`: {cause}")))?;
    let staleness = sent.max_staleness.as_deref().map(str::parse::<DurationUs>).transpose();
    let staleness = staleness.map_err(|cause| Failure::invalid(format!("`max_staleness`: {cause}")))?;
    let request = GetFeaturesRequest {
        service,
        at_us: at.map(|at| at.0),
        mode: sent.mode.unwrap_or_default(),
        max_staleness_us: staleness.map_or(0, |staleness| staleness.0.unsigned_abs()),
        ..GetFeaturesRequest::default()
    };
    let plan = lookup::plan_of_request(&app, &request).await?;
    let values = count * plan.service().output.fields().len();
    if values > MOST_VALUES {
        return Err(Failure::invalid(format!(
            "the answer has {values} values, and may have {MOST_VALUES}; send fewer entities"
        )));
    }
    let documents = plan.request_columns().iter().filter(|(_, data_type)| *data_type == DataType::Json);
    let documents = documents.map(|(name, _)| name.to_string()).collect();
    let answer = Answer::get(&app, request, columns(&sent.entities, &documents)?, count).await?;
    let is_small = values <= INLINE_VALUES && answer.reply.features.len() <= INLINE_BYTES;
    let empty = JsonDocument::begin();
    let write = move || written(empty, &answer, &sent.entities, at);
    let document = if is_small { write()? } else { blocking(write).await? };
    Ok(document.send(&app))
}

/// The values of the entities as text, column by column. All entities must have the same columns. `documents` have the type `json`,
/// so their strings keep their quotes.
fn columns(entities: &[Entity], documents: &BTreeSet<String>) -> Result<Vec<(String, Vec<Option<String>>)>> {
    let Some(first) = entities.first() else { return Ok(Vec::new()) };
    Answer::check_columns(first.len())?;
    if let Some(position) = entities.iter().position(|entity| !entity.keys().eq(first.keys())) {
        let names = first.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        return Err(Failure::invalid(format!(
            "entity {} has other fields than the first one, which has: {names}",
            position + 1
        )));
    }
    let text = |name: &String, entity: &Entity| match entity.get(name).map_or("null", |value| value.get()) {
        "null" => Ok(None),
        string if string.starts_with('"') && !documents.contains(name) => serde_json::from_str(string)
            .map_err(|cause| Failure::invalid(format!("`{name}` is not text: {cause}"))),
        other => Ok(Some(other.to_owned())),
    };
    let column = |name: &String| {
        Ok((name.clone(), entities.iter().map(|entity| text(name, entity)).collect::<Result<_>>()?))
    };
    first.keys().map(column).collect()
}

fn written(
    mut document: JsonDocument,
    answer: &Answer,
    entities: &[Entity],
    at: Option<TimestampUs>,
) -> Result<JsonDocument> {
    let reply = LookupReply {
        service: &answer.reply.service,
        as_of: TimestampUs(answer.reply.as_of_us).to_string(),
        at: at.map(|at| at.to_string()),
        mode: at.map(|_| answer.reply.mode.as_str()),
        entities: EntityReplies(answer, entities),
        notices: super::notices(&answer.reply.notices),
    };
    document.push(&reply)?;
    document.push_raw(b"\n")?;
    Ok(document)
}
