//! The summary of a report as JSON, which the command and the console both write.

use lineate_proto::v1::{PersonReport, erase_rows_request::EntityKey, person_report::Part};
use lineate_types::{DurationUs, TimestampUs};
use serde_json::{Value, json};

/// The content of `report.json`.
pub fn report_document(summary: &PersonReport) -> Value {
    let PersonReport {
        entities,
        created_us,
        views,
        datasets,
        reads,
        models,
        queries,
        not_searched,
        incomplete,
    } = summary;
    let part = |part: &Part| json!({"name": part.name, "file": text_or_null(&part.path), "rows": part.rows, "withheld": part.withheld});
    let view = |view: &Part| {
        let mut shown = part(view);
        if let Value::Object(members) = &mut shown {
            members.insert(
                "retention".to_owned(),
                json!(view.retention_us.map(|kept| DurationUs(kept).to_string())),
            );
        }
        shown
    };
    let entity = |key: &EntityKey| json!({"entity": key.entity, "key": key.values});
    json!({
        "entities": entities.iter().map(entity).collect::<Vec<_>>(),
        "created": TimestampUs(*created_us).to_string(),
        "rows": views.iter().map(|view| view.rows).sum::<u64>(),
        "views": views.iter().map(view).collect::<Vec<_>>(),
        "datasets": datasets.iter().map(part).collect::<Vec<_>>(),
        "reads": reads,
        "models": models,
        "queries": queries,
        "not_searched": not_searched,
        "incomplete": text_or_null(incomplete),
    })
}

fn text_or_null(text: &str) -> Value {
    if text.is_empty() { Value::Null } else { text.into() }
}
