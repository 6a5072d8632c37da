//! Names the hashes of a record for the JSON of `show`. The record itself has only a bare list of them.
//!
//! A hash is null if it was erased.

use serde_json::{Map, Value};

/// The fields of a record of this kind, with each hash beside what it is a hash of.
pub(super) fn with_named_hashes(kind: &str, fields: &Map<String, Value>) -> Value {
    let mut fields = Value::Object(fields.clone());
    // In the order of `docs/formats/record.md`.
    let hashes = fields.pointer("/hashes/text").and_then(Value::as_array).cloned().unwrap_or_default();
    let mut hashes = hashes.into_iter();
    let mut next_hash = || hashes.next().unwrap_or_default();
    match kind {
        "source" => fields["physical_hash"] = next_hash(),
        "load" | "seal" => fields["logical_hash"] = next_hash(),
        // The hashes of a set in parts do not follow this order.
        "dataset" if fields.get("parts").is_some() => {}
        "dataset" => {
            elements(&mut fields, "columns").for_each(|column| column["logical_hash"] = next_hash());
            fields["spine"]["physical_hash"] = next_hash();
            elements(&mut fields, "files").for_each(|file| file["physical_hash"] = next_hash());
        }
        "model" if fields["artifact"].is_object() => {
            let hash = match fields["artifact"]["files"]["text"].as_array().map(Vec::as_slice) {
                Some([file]) => file["blake3"].clone(),
                _ => Value::Null,
            };
            fields["artifact"]["physical_hash"] = hash;
        }
        _ => {}
    }
    fields
}

fn elements<'a>(fields: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    fields.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}
