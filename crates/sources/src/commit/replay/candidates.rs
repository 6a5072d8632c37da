//! Leaves out the messages that cannot have become rows. Most that `where` skips are of other types, and rejecting each is slow.

use lineate_intake::paths;
use lineate_node::api::{Content, Messages};
use lineate_state::catalog::sources::{is_in_envelope, name_in_data};
use lineate_types::ViewDefinition;

/// The messages that name a field for each key and for the event time, with their positions among all.
pub(super) fn with_required_fields(all: &[Messages], view: &ViewDefinition) -> (Vec<Messages>, Vec<usize>) {
    // For each of these columns, the fields that it can come from, as `comparable` spells them.
    let mut required: Vec<Vec<String>> = Vec::new();
    for name in view.keys.iter().map(|key| &key.name).chain([&view.event_time]) {
        let path = name_in_data(view, name);
        if !is_in_envelope(path) && path.is_ascii() {
            required.push(paths::roots(path).chain([name.as_str()]).map(quoted).collect());
        }
    }
    let names_all =
        |text: &str| required.iter().all(|fields| fields.iter().any(|field| text.contains(field.as_str())));

    let mut candidates = Vec::new();
    let mut positions = Vec::new();
    let mut first = 0;
    for messages in all {
        match &messages.content {
            Content::Json(payloads) => {
                let mut envelopes = Vec::new();
                let mut chosen = Vec::new();
                for (at, (payload, envelope)) in payloads.iter().zip(&messages.envelopes).enumerate() {
                    if names_all(&comparable(payload)) {
                        envelopes.push(envelope.clone());
                        chosen.push(payload.clone());
                        positions.push(first + at);
                    }
                }
                candidates.push(Messages { envelopes, content: Content::Json(chosen) });
            }
            Content::Arrow(rows) => {
                let fields: String =
                    rows.schema_ref().fields().iter().map(|field| quoted(field.name())).collect();
                if names_all(&fields) {
                    candidates.push(messages.clone());
                    positions.extend(first..first + messages.envelopes.len());
                }
            }
            Content::Unreadable(_) => {}
        }
        first += messages.envelopes.len();
    }
    (candidates, positions)
}

fn quoted(field: &str) -> String {
    format!("\"{}\"", comparable(field.as_bytes()))
}

/// Keeps only quotes, digits and letters, in lower case, since `customerId` is read as `customer_id`.
fn comparable(text: &[u8]) -> String {
    let kept = text.iter().filter(|byte| byte.is_ascii_alphanumeric() || **byte == b'"');
    kept.map(|byte| char::from(byte.to_ascii_lowercase())).collect()
}
