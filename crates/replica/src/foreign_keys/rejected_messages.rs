//! Finds the entity keys in rejected messages: those that the messages could have as rows of their view.
//!
//! A rejected message can be anything, so no column is known to hold a key. `pieces` splits its texts, `values` reads each piece as the
//! type of a key column, and `search` combines the values. A key that is not there can be reported, but a message that cannot be searched
//! is never passed over.

mod pieces;
mod search;
mod values;

use std::sync::Arc;

use lineate_segment::schema::arrow_field;
use lineate_state::catalog::{Catalog, sources::rejects_of};
use lineate_types::{HistoryId, ViewDefinition};

pub(crate) use self::search::MessageSearch;
use super::{ForeignKey, SecondKey, event_copies, prediction_logs};

/// The error of the row that stands for a rejected message once its full row is erased. It is not searched, so that row stays.
/// `read_stored_text` must know these words.
pub const ERASED_MESSAGE: &str = "its error and payload were erased";
/// Takes the place of [`ERASED_MESSAGE`] from level 14 on, since the history shows that row before any erasure.
pub const PLACEHOLDER_MESSAGE: &str = "a placeholder, which replaces the message once that is erased";
/// The features that can have a key. The error is the first one.
const SEARCHED: [&str; 4] = ["error", "payload", "payload_bytes", "message_key"];

/// Returns the foreign keys of a history. There are none unless it has rejected messages.
pub(super) fn foreign_keys(
    catalog: &Catalog,
    history: HistoryId,
    second_keys: &[SecondKey],
) -> Vec<ForeignKey> {
    let mut keys = Vec::new();
    for rejected in catalog.every_view().filter(|view| view.history == history) {
        let Some(name) = rejects_of(rejected) else { continue };
        for view in
            catalog.every_view().filter(|view| view.project == rejected.project && view.name.as_str() == name)
        {
            let of_rows = [
                vec![event_copies::key_of(view)],
                event_copies::foreign_keys(catalog, view, second_keys),
                prediction_logs::foreign_keys(catalog, view.history),
            ];
            for key in of_rows.into_iter().flatten().filter(|key| !key.columns.is_empty()) {
                let key = in_messages(key, rejected);
                if !keys.contains(&key) {
                    keys.push(key);
                }
            }
        }
    }
    keys
}

/// Returns the same key, to be searched for in a view of rejected messages.
fn in_messages(key: ForeignKey, rejected: &ViewDefinition) -> ForeignKey {
    let stored = SEARCHED.into_iter().filter_map(|name| rejected.stored_column(name));
    let fields = stored.map(|(column, data_type)| Arc::new(arrow_field(column.as_str(), &data_type, true)));
    let types = key.columns.iter().map(|(_, key_type)| *key_type);
    let search = Some(MessageSearch::new(fields.collect(), types.collect()));
    ForeignKey { columns: Vec::new(), condition: None, search, ..key }
}
