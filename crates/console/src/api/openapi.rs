//! `GET /openapi.json`. The routes under `/v1` are described in `openapi.json` beside this file. The methods of gRPC and their messages
//! are added from `proto/`, with its comments, so they cannot be out of date.

use std::{collections::BTreeMap, sync::LazyLock};

use axum::response::Response;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value, json};

use super::methods::{ERROR_DETAIL, POOL, is_unary};
use crate::failure::{Result, blocking};

const WRITTEN_ROUTES: &str = include_str!("openapi.json");

/// The comment of each element, by its file and its path there.
struct Comments(BTreeMap<(String, Vec<i32>), String>);

pub(super) async fn document() -> Result<Response> {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| describe().to_string());
    blocking(|| Ok(super::reply(DOCUMENT.clone().into_bytes()))).await
}

fn describe() -> Value {
    let mut document: Value = serde_json::from_str(WRITTEN_ROUTES).expect("invariant: a test reads it");
    let comments = Comments::of_pool();
    let methods: Vec<MethodDescriptor> =
        POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>()).filter(is_unary).collect();
    let path = |method: &MethodDescriptor| {
        (format!("/{}/{}", method.parent_service().full_name(), method.name()), operation(method, &comments))
    };
    let roots = methods
        .iter()
        .flat_map(|method| [method.input(), method.output()])
        .chain(POOL.get_message_by_name(ERROR_DETAIL));
    let additions = [
        ("/info", Map::from_iter([("version".to_owned(), env!("CARGO_PKG_VERSION").into())])),
        ("/paths", methods.iter().map(path).collect()),
        ("/components/schemas", schemas(roots.collect(), &comments)),
    ];
    for (pointer, members) in additions {
        document
            .pointer_mut(pointer)
            .and_then(Value::as_object_mut)
            .expect("invariant: a test reads it")
            .extend(members);
    }
    document
}

fn operation(method: &MethodDescriptor, comments: &Comments) -> Value {
    let service = method.parent_service();
    let content = |message: &MessageDescriptor| json!({"application/json": {"schema": reference(message)}});
    let error = json!({"$ref": "#/components/responses/Error"});
    json!({"post": {
        "operationId": format!("{}_{}", service.name(), method.name()),
        "tags": [service.name()],
        "description": comments.of(service.parent_file().name(), method.path()),
        "requestBody": {"content": content(&method.input())},
        "responses": {"200": {"description": "The reply.", "content": content(&method.output())}, "4XX": error, "5XX": error},
    }})
}

/// The schemas of some messages, and of all that they contain.
fn schemas(mut unvisited: Vec<MessageDescriptor>, comments: &Comments) -> Map<String, Value> {
    let mut schemas = Map::new();
    while let Some(message) = unvisited.pop() {
        unvisited.extend(
            message
                .fields()
                .filter_map(|field| field.kind().as_message().cloned())
                .filter(|inner| *inner != message && !schemas.contains_key(inner.full_name())),
        );
        if message.is_map_entry() {
            continue;
        }
        let file = message.parent_file();
        let property = |field: FieldDescriptor| {
            let mut schema = of_field(&field);
            schema.as_object_mut().into_iter().for_each(|members| {
                drop(members.insert("description".to_owned(), comments.of(file.name(), field.path()).into()))
            });
            (field.name().to_owned(), schema)
        };
        let properties: Map<String, Value> = message.fields().map(property).collect();
        let schema = json!({"type": "object", "description": comments.of(file.name(), message.path()), "properties": properties});
        schemas.insert(message.full_name().to_owned(), schema);
    }
    schemas.sort_keys();
    schemas
}

fn of_field(field: &FieldDescriptor) -> Value {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            json!({"type": "object", "additionalProperties": of_kind(entry.map_entry_value_field().kind())})
        }
        kind if field.is_list() => json!({"type": "array", "items": of_kind(kind)}),
        kind => of_kind(kind),
    }
}

fn of_kind(kind: Kind) -> Value {
    match kind {
        Kind::Message(message) => reference(&message),
        Kind::Enum(values) => {
            json!({"type": "string", "enum": values.values().map(|value| value.name().to_owned()).collect::<Vec<_>>()})
        }
        Kind::Bool => json!({"type": "boolean"}),
        Kind::String => json!({"type": "string"}),
        Kind::Bytes => {
            json!({"type": "string", "contentEncoding": "base64", "pattern": "^[A-Za-z0-9+/]*={0,2}$"})
        }
        Kind::Double | Kind::Float => json!({"type": "number"}),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({"type": "integer", "format": "int32"}),
        Kind::Uint32 | Kind::Fixed32 => json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
            json!({"type": "string", "format": "int64", "pattern": "^-?[0-9]{1,19}$"})
        }
        Kind::Uint64 | Kind::Fixed64 => {
            json!({"type": "string", "format": "uint64", "pattern": "^[0-9]{1,20}$"})
        }
    }
}

fn reference(message: &MessageDescriptor) -> Value {
    json!({"$ref": format!("#/components/schemas/{}", message.full_name())})
}

impl Comments {
    fn of_pool() -> Self {
        let mut comments = BTreeMap::new();
        for file in POOL.file_descriptor_protos() {
            for place in file
                .source_code_info
                .iter()
                .flat_map(|info| &info.location)
                .filter(|place| place.leading_comments.is_some())
            {
                let text = place.leading_comments().lines().map(str::trim).collect::<Vec<_>>().join("\n");
                comments.insert((file.name().to_owned(), place.path.clone()), text);
            }
        }
        Self(comments)
    }

    fn of(&self, file: &str, path: &[i32]) -> &str {
        self.0.get(&(file.to_owned(), path.to_vec())).map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_without_streams_are_described_with_their_comments() {
        let document = describe();
        let search = &document["paths"]["/lineate.v1.Catalog/Search"]["post"];
        assert!(
            search["description"].as_str().is_some_and(|text| text.starts_with("Finds views")),
            "{search}"
        );
        assert!(
            document["paths"]["/lineate.v1.Store/Push"].is_null() && document["paths"]["/v1/sql"].is_object()
        );
        let rows = &document["components"]["schemas"]["lineate.v1.Dataset"]["properties"]["rows"];
        assert_eq!(
            (&rows["type"], &rows["description"]),
            (&json!("string"), &json!("The number of rows, which is that of the spine."))
        );
    }
}
