//! `POST /v1/lookup/SERVICE`.

use std::collections::{BTreeMap, BTreeSet};

use arrow::{
    array::{Array, ArrayRef},
    datatypes::Field,
};
use axum::{
    Extension,
    body::Body,
    extract::{Path, rejection::PathRejection},
    http::HeaderMap,
    response::Response,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use lineate_intake::values;
use lineate_proto::v1::{FeatureStatus, GetFeaturesRequest};
use lineate_service::{
    App,
    bodies::JsonDocument,
    lookup::{SentEntities, TableLookup},
};
use lineate_types::{DataType, DurationUs, TimestampUs, limits};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value, json, value::RawValue};

use crate::{
    answer::{Answer, Texts, arrays},
    failure::{Failure, Result, blocking},
};

const EXAMPLE: &str = r#"{"entities": [{"customer_id": 7}]}"#;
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
    /// What all entities have in common.
    shared: Option<Entity>,
    format: Option<Format>,
    receipt: Option<bool>,
}

/// How the values of an answer are arranged.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Format {
    Rows,
    Columns,
}

#[derive(Serialize)]
struct LookupReply<'a> {
    service: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    model: Option<&'a str>,
    as_of: String,
    at: Option<String>,
    mode: Option<&'a str>,
    entities: EntityReplies<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    columns: Option<Vec<ColumnReply<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    receipt: Option<String>,
    notices: Value,
}

/// One feature of all entities. A position takes no more bytes than the null that it explains, so this is at most twice the values.
#[derive(Serialize)]
struct ColumnReply<'a> {
    name: &'a str,
    values: ColumnValues<'a>,
    absent: Vec<usize>,
    expired: Vec<usize>,
}

struct ColumnValues<'a>(&'a Field, &'a ArrayRef);

impl Serialize for ColumnValues<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let Self(field, column) = *self;
        serializer.collect_seq((0..column.len()).map(|entity| values::json(field, column, entity)))
    }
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
        mode: sent.mode.clone().unwrap_or_default(),
        max_staleness_us: staleness.map_or(0, |staleness| staleness.0.unsigned_abs()),
        ..GetFeaturesRequest::default()
    };
    let lookup = TableLookup::begin(&app, &request).await?;
    let documents =
        lookup.plan().request_columns().iter().filter(|(_, data_type)| *data_type == DataType::Json);
    let documents = documents.map(|(name, _)| name.to_string()).collect();
    let entities = SentEntities {
        count,
        columns: arrays(columns(&sent.entities, &documents)?),
        shared: arrays(columns(sent.shared.as_slice(), &documents)?),
    };
    let answer = Answer::of(lookup.run(&app, entities, sent.receipt == Some(true)).await?);
    let is_small =
        answer.reply.statuses.len() <= INLINE_VALUES && answer.reply.features.len() <= INLINE_BYTES;
    let empty = JsonDocument::begin();
    let write = move || written(empty, &answer, &sent, at);
    let document = if is_small { write()? } else { blocking(write).await? };
    Ok(document.send(&app))
}

/// The values of the entities as text, column by column. All entities must have the same columns. `documents` have the type `json`,
/// so their strings keep their quotes.
fn columns(entities: &[Entity], documents: &BTreeSet<String>) -> Result<Texts> {
    let Some(first) = entities.first() else { return Ok(Vec::new()) };
    Answer::check_columns(first.len())?;
    if let Some(position) = entities.iter().position(|entity| !entity.keys().eq(first.keys())) {
        let names = first.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        return Err(Failure::invalid(format!(
            "entity {} has other fields than the first one, which has: {names}",
            position + 1
        )));
    }
    let text = |name: &String, entity: &Entity| match entity.get(name) {
        Some(value) => text_of(name, value, documents.contains(name)),
        None => Ok(None),
    };
    let column = |name: &String| {
        Ok((name.clone(), entities.iter().map(|entity| text(name, entity)).collect::<Result<_>>()?))
    };
    first.keys().map(column).collect()
}

/// A value as the text that the store parses. A string of a document keeps its quotes.
pub(super) fn text_of(name: &str, value: &RawValue, is_document: bool) -> Result<Option<String>> {
    match value.get() {
        "null" => Ok(None),
        string if string.starts_with('"') && !is_document => serde_json::from_str(string)
            .map_err(|cause| Failure::invalid(format!("`{name}` is not text: {cause}"))),
        other => Ok(Some(other.to_owned())),
    }
}

fn column_replies(answer: &Answer) -> Vec<ColumnReply<'_>> {
    let features = answer.features.schema_ref().fields().iter().zip(answer.features.columns());
    let statuses = answer.reply.statuses.chunks(answer.features.num_rows().max(1));
    let replies = features.zip(statuses).map(|((field, column), statuses)| {
        let having = |status: FeatureStatus| {
            statuses
                .iter()
                .enumerate()
                .filter(|(_, one)| **one == status as u8)
                .map(|(entity, _)| entity)
                .collect()
        };
        let (absent, expired) = (having(FeatureStatus::Absent), having(FeatureStatus::Expired));
        ColumnReply { name: field.name(), values: ColumnValues(field, column), absent, expired }
    });
    replies.collect()
}

fn written(
    mut document: JsonDocument,
    answer: &Answer,
    sent: &LookupRequest,
    at: Option<TimestampUs>,
) -> Result<JsonDocument> {
    let has_columns = sent.format == Some(Format::Columns);
    let reply = LookupReply {
        service: &answer.reply.service,
        model: answer.model.as_deref(),
        as_of: TimestampUs(answer.reply.as_of_us).to_string(),
        at: at.map(|at| at.to_string()),
        mode: at.map(|_| answer.reply.mode.as_str()),
        entities: EntityReplies(answer, if has_columns { &[] } else { &sent.entities }),
        columns: has_columns.then(|| column_replies(answer)),
        receipt: answer.receipt.as_ref().map(|receipt| BASE64_STANDARD.encode(receipt)),
        notices: super::notices(&answer.reply.notices),
    };
    document.push(&reply)?;
    document.push_raw(b"\n")?;
    Ok(document)
}
