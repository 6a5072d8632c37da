//! The JSON of an entity, a view or a service: its settings, with what the store has resolved, and its status.

use lineate_client::v1::{
    Annotations, Column, Entity, Service, View, definition::Definition as Kind, service::Feature,
    view::Aggregate,
};
use lineate_types::DurationUs;
use serde_json::{Map, Value, json};

use super::document::{Described, description};
use crate::output::number;

pub(super) fn document(described: &Described) -> Value {
    match &described.kind {
        Kind::Entity(entity) => entity_document(entity),
        Kind::View(view) => view_document(view, described),
        Kind::Service(service) => service_document(service, described),
    }
}

fn entity_document(entity: &Entity) -> Value {
    json!({
        "kind": "entity",
        "project": entity.project,
        "name": entity.name,
        "keys": column_documents(&entity.keys),
    })
}

fn view_document(view: &View, described: &Described) -> Value {
    let features = view.features.iter().enumerate().map(|(position, feature)| {
        json!({
            "aggregate": view.aggregates.get(position).map(aggregate_document),
            "name": feature.name,
            "type": feature.r#type,
            "column": feature.stored_column,
            "description": number::text_or_null(description(view.annotations.as_ref(), &feature.name)),
        })
    });
    let mut document = json!({
        "kind": "view",
        "project": view.project,
        "name": view.name,
        "version": view.version,
        "entity": view.entity,
        "keys": column_documents(&view.keys),
        "event_time": view.event_time,
        "created_time": view.created_time,
        "live_since": view.live_since_us.map(number::time),
        "removed_before": view.removed_before_us.map(number::time),
        "naive_times_are_utc": view.naive_times_are_utc,
        "default_mode": view.default_mode,
        "shares_history": view.shares_history,
        "features": features.collect::<Vec<_>>(),
        "events": number::text_or_null(&view.events),
        "refreshed_at": view.refreshed_at_us.map(number::time),
        "refresh_error": view.refresh_error,
        "names_in_data": view.sources,
        "accept": accepted_documents(described),
        "record": view.record,
        "revision": view.revision.max(1),
        "revision_warning": view.revision_warning,
    });
    // A setting that was resolved above keeps that form. Scripts read the settings below also if the view does not state them.
    add_missing(&mut document, &Value::Object(described.settings.clone()));
    let unstated = json!({
        "ttl": null, "retention": null, "identity": null, "sql": null, "refresh": null, "fresh": null, "rules": [], "files": null,
        "counts_from": null, "past": null, "unique_ids": false, "source": null,
    });
    add_missing(&mut document, &unstated);
    add_missing(&mut document["refresh"], &json!({"since": null}));
    annotated(document, view.annotations.as_ref())
}

fn aggregate_document(aggregate: &Aggregate) -> Value {
    json!({
        "function": aggregate.function.trim_end_matches("_by"),
        "value": aggregate.value,
        "over": if aggregate.over_all { "all".to_owned() } else { duration(aggregate.window_us) },
        "where": number::text_or_null(&aggregate.filter),
        "for": aggregate.bucket,
        "at": aggregate.at,
        "k": aggregate.k,
        "offset": (aggregate.offset_us != 0).then(|| duration(aggregate.offset_us)),
        "unique": aggregate.unique,
        "half_life": aggregate.half_life_us.map(duration),
        "step": aggregate.step_us.map(duration),
        "nulls": if aggregate.keeps_nulls { "keep" } else { "skip" },
        "by": number::text_or_null(&aggregate.by),
    })
}

fn service_document(service: &Service, described: &Described) -> Value {
    let said = service.annotations.as_ref();
    let feature_document = |feature: &Feature| {
        json!({
            "column": feature.column,
            "type": feature.r#type,
            "view": feature.view,
            "alias": feature.alias,
            "feature": feature.feature,
            "key_columns": feature.key_columns,
            "pool": number::text_or_null(&feature.pool),
            "expression": number::text_or_null(&feature.expression),
            "description": number::text_or_null(description(said, &feature.column)),
        })
    };
    let features: Vec<Value> = service.features.iter().map(feature_document).collect();
    let hidden: Vec<Value> = service.hidden.iter().map(feature_document).collect();
    let request = service.request.iter().map(|column| {
        let description = number::text_or_null(description(said, &column.name));
        json!({"name": column.name, "type": column.r#type, "description": description})
    });
    let document = json!({
        "kind": "service",
        "project": service.project,
        "name": service.name,
        "version": service.version,
        "keys": column_documents(&service.keys),
        "request": request.collect::<Vec<_>>(),
        "hidden": hidden,
        "accept": accepted_documents(described),
        "features": features,
        "record": service.record,
        "retired": service.retired,
        "revision": service.revision.max(1),
        "revision_warning": service.revision_warning,
    });
    annotated(document, service.annotations.as_ref())
}

fn accepted_documents(described: &Described) -> Value {
    let document = |one: &Value| json!({"kind": one["kind"], "feature": one["feature"], "why": one["why"]});
    described.items("accept").map(document).collect()
}

/// Gives an object those fields of another one that it lacks. Any other value stays as it is.
fn add_missing(document: &mut Value, other: &Value) {
    let (Value::Object(fields), Value::Object(other)) = (document, other) else { return };
    for (name, value) in other {
        fields.entry(name.as_str()).or_insert_with(|| value.clone());
    }
}

/// Unlike the settings, these annotations say if a text was erased.
fn annotated(mut document: Value, beside: Option<&Annotations>) -> Value {
    let Annotations { owner, description, tags, .. } = beside.cloned().unwrap_or_default();
    if let Value::Object(fields) = &mut document {
        let tags: Map<String, Value> = tags.into_iter().map(|(key, value)| (key, json!(value))).collect();
        fields.extend([
            ("owner".to_owned(), json!(owner)),
            ("description".to_owned(), json!(description)),
            ("tags".to_owned(), Value::Object(tags)),
        ]);
    }
    document
}

fn column_documents(columns: &[Column]) -> Vec<Value> {
    columns.iter().map(|column| json!({"name": column.name, "type": column.r#type})).collect()
}

fn duration(micros: i64) -> String {
    DurationUs(micros).to_string()
}
