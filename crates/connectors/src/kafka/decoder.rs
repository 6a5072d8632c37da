//! Decodes the keys and values of a topic, each by the schema that it names.
//!
//! Only a registry that cannot be asked is a failure. Anything else that is wrong belongs to one message, which keeps its bytes.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use bytes::Bytes;
use lineate_sources::reader::{Envelope, Failure, MessageFormat, Request};

use super::{
    avro::AvroSchema,
    framing::{SchemaId, unframe},
    protobuf::ProtobufSchema,
    registry::{Missing, Registry, SchemaFiles},
    runs::{Message, Payload},
};

/// The most schemas that are kept.
const MOST_SCHEMAS: usize = 128;

pub(super) struct Decoder {
    format: MessageFormat,
    needs_keys: bool,
    /// Whether the types of Kafka Connect become dates, times and decimals. Views without `changes` can have them as numbers.
    has_connect_types: bool,
    /// Whether the view states the zone of times that have none.
    has_zone: bool,
    /// `None` if the connection has none, or nothing needs it.
    registry: Option<Registry>,
    /// An error says why the messages with that id are rejected.
    schemas: BTreeMap<SchemaId, Result<Schema, String>>,
}

enum Schema {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json,
}

impl Decoder {
    /// `url` and `options` are those of the registry. Connects to nothing.
    pub(super) fn new(
        request: &Request,
        format: MessageFormat,
        url: Option<&str>,
        options: BTreeMap<String, String>,
    ) -> Result<Self, Failure> {
        let has_changes = request.source.changes.is_some();
        let mut conditions = request.source.filter.iter().chain(&request.source.deleted).flatten();
        let compares_key = conditions.any(|condition| condition.path.split('.').next() == Some("__key"));
        // Other keys can look as if they named a schema, such as binary numbers. So the registry is not asked about unused ones.
        let needs_keys = request.columns.reads_key || has_changes || compares_key;
        let url = url.filter(|_| needs_keys || format != MessageFormat::Json);
        let registry = url.map(|url| Registry::new(url, options, request.runtime.clone()));
        let registry = registry.transpose().map_err(Failure::outage)?;
        let has_zone = request.columns.file_options.time_zone.is_some();
        Ok(Self {
            format,
            needs_keys,
            has_connect_types: has_changes,
            has_zone,
            registry,
            schemas: BTreeMap::new(),
        })
    }

    fn decodes_keys(&self) -> bool {
        self.needs_keys && self.registry.is_some()
    }

    pub(super) fn decodes_values(&self) -> bool {
        self.format != MessageFormat::Json
    }

    /// Returns what [`Envelope::decoded_key`] is for a key.
    pub(super) fn key(&mut self, key: &[u8]) -> Result<Option<Result<Bytes, String>>, Failure> {
        let Some((id, body)) = unframe(key).filter(|_| self.decodes_keys()) else { return Ok(None) };
        // This is a small number from Java's `LongSerializer`. Registries count from one.
        if id == SchemaId::Number(0) && key.len() == size_of::<i64>() {
            return Ok(None);
        }
        let has_zone = self.has_zone;
        let json = match self.schema(id)? {
            Ok(Schema::Avro(schema)) => schema.json(body, has_zone),
            Ok(Schema::Protobuf(schema)) => schema.json(body).map(|(_, json)| json),
            Ok(Schema::Json) => serde_json::from_slice::<serde_json::Value>(body)
                .map(|_| Bytes::copy_from_slice(body))
                .map_err(|cause| cause.to_string()),
            Err(why) => return Ok(Some(Err(id.unusable(why)))),
        };
        Ok(Some(json.map_err(|why| format!("it does not fit schema {id}: {why}"))))
    }

    /// Decodes a value. Avro is only checked here, because its records are decoded in batches.
    pub(super) fn message(
        &mut self,
        mut envelope: Envelope,
        value: Option<Bytes>,
    ) -> Result<Message, Failure> {
        let payload = match value {
            None => Payload::Tombstone,
            Some(json) if !self.decodes_values() => Payload::Json(json),
            Some(framed) => match self.value(&framed)? {
                Ok(NamedPayload { name, payload }) => {
                    envelope.schema = name;
                    payload
                }
                Err(why) => Payload::Unreadable(why, framed),
            },
        };
        Ok(Message { envelope, payload })
    }

    /// Lets the registry be asked again for the schemas that could not be used. An unknown id may be registered by now.
    pub(super) fn forget_unusable(&mut self) {
        self.schemas.retain(|_, schema| schema.is_ok());
    }

    fn value(&mut self, framed: &Bytes) -> Result<Result<NamedPayload, String>, Failure> {
        let is_avro = self.format == MessageFormat::Avro;
        let Some((id, body)) = unframe(framed) else {
            let format = if is_avro { "Avro" } else { "Protobuf" };
            return Ok(Err(format!(
                "the message is not {format} from a schema registry: it does not begin with a zero and the id of a schema"
            )));
        };
        Ok(match self.schema(id)? {
            Ok(Schema::Avro(schema)) if is_avro => schema.check(framed, body).map(|record| match record {
                Some(record) => NamedPayload { name: record.name(), payload: Payload::Avro(record) },
                None => NamedPayload { name: None, payload: Payload::Tombstone },
            }),
            Ok(Schema::Protobuf(schema)) if !is_avro => match schema.json(body) {
                Ok((name, json)) => Ok(NamedPayload { name: Some(name), payload: Payload::Json(json) }),
                Err(why) => Err(id.misfit(&why)),
            },
            Ok(Schema::Avro(_)) => Err(id.unusable("it has the type AVRO; say `format: avro`")),
            Ok(Schema::Protobuf(_)) => Err(id.unusable("it has the type PROTOBUF; say `format: protobuf`")),
            Ok(Schema::Json) => Err(id.unusable("it has the type JSON; say `format: json`")),
            Err(why) => Err(id.unusable(why)),
        })
    }

    fn schema(&mut self, id: SchemaId) -> Result<&Result<Schema, String>, Failure> {
        if self.schemas.len() >= MOST_SCHEMAS && !self.schemas.contains_key(&id) {
            // Binary keys can name ever new ids, which must not displace the schemas of the values.
            self.forget_unusable();
            if self.schemas.len() >= MOST_SCHEMAS {
                self.schemas.pop_first();
            }
        }
        let unknown = match self.schemas.entry(id) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(unknown) => unknown,
        };
        let Some(registry) = &self.registry else {
            return Err(Failure::Outage("the connection has no `registry`".into()));
        };
        let schema = match registry.schema(id) {
            Ok(files) => compile(id, files, self.has_connect_types),
            Err(Missing::Unusable(why)) => Err(why),
            Err(Missing::Outage(why)) => return Err(Failure::outage(format!("the schema registry {why}"))),
        };
        Ok(unknown.insert(schema))
    }
}

/// A value, with the name of its record or message.
struct NamedPayload {
    name: Option<Arc<str>>,
    payload: Payload,
}

fn compile(id: SchemaId, files: SchemaFiles, has_connect_types: bool) -> Result<Schema, String> {
    let SchemaFiles { schema_type, text, references } = files;
    match schema_type.as_deref() {
        // Some registries leave out the type also for Protobuf. A schema of Avro is JSON.
        None if !text.trim_start().starts_with(['{', '[', '"']) => {
            ProtobufSchema::new(&text, &references).map(Schema::Protobuf)
        }
        None | Some("AVRO") => {
            let texts: Vec<String> = references.into_iter().map(|(_, text)| text).chain([text]).collect();
            AvroSchema::new(id, &texts, has_connect_types).map(Schema::Avro)
        }
        Some("PROTOBUF") => ProtobufSchema::new(&text, &references).map(Schema::Protobuf),
        Some("JSON") => Ok(Schema::Json),
        Some(other) => Err(format!("it has the unknown type {other:.50}")),
    }
}
