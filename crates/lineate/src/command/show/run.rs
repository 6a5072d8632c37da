//! A run as one block of text: what its record and its events say together.

use std::collections::BTreeSet;

use lineate_client::v1::{Node, NodeDetail};
use serde_json::{Map, Value, json};

/// The fields of a record.
type Fields = Map<String, Value>;

/// Returns the fields of a node and its related records, with events merged into their run.
pub(super) fn with_events_merged(
    detail: &NodeDetail,
    mut own: Option<Fields>,
    mut related: Vec<(Node, Fields)>,
) -> (Option<Fields>, Vec<(Node, Fields)>) {
    let Some(run) = &detail.run else { return (own, related) };
    let events: Vec<(Node, Fields)> = related.extract_if(.., |(node, _)| node.kind == "run_event").collect();
    // A record names the last event before it, which has no name.
    let named = json!({"title": run.title, "id": run.id});
    let ids: BTreeSet<&str> = events.iter().map(|(node, _)| node.id.as_str()).collect();
    for maker in related.iter_mut().filter_map(|(_, fields)| fields.get_mut("run")) {
        if maker.get("id").and_then(Value::as_str).is_some_and(|id| ids.contains(id)) {
            *maker = named.clone();
        }
    }
    let is_run = detail.node.as_ref().is_some_and(|node| node.id == run.id);
    let of_run = if is_run {
        own.as_mut()
    } else {
        own.iter_mut().for_each(|own| drop(own.insert("run".to_owned(), named.clone())));
        related.iter_mut().find(|(node, _)| node.id == run.id).map(|(_, fields)| fields)
    };
    if let Some(fields) = of_run {
        events.into_iter().for_each(|(_, event)| merge(fields, event));
        fields.insert("state".to_owned(), json!(detail.run_state));
    }
    (own, related)
}

/// Adds what an event says to a run. Later values replace earlier ones.
fn merge(run: &mut Fields, event: Fields) {
    for (name, value) in event {
        if matches!(name.as_str(), "run" | "previous" | "principal" | "foreign") || value.is_null() {
            continue;
        }
        let is_table = matches!(name.as_str(), "parameters" | "metrics");
        match (run.entry(name).or_insert(Value::Null), value) {
            (Value::Object(known), Value::Object(new)) if is_table => known.extend(new),
            (Value::Array(known), Value::Array(mut new)) => {
                new.retain(|item| !known.contains(item));
                known.extend(new);
            }
            (known, value) => *known = value,
        }
    }
}
