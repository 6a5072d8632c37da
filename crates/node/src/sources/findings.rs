//! What the store finds out while it commits a source's rows, and keeps in its position (`docs/formats/state.md`). Since level 15.

use std::collections::BTreeSet;

use lineate_state::{catalog::sources::Origin, command::SourcePosition, meta::StoredSource};
use lineate_types::{Action, Phrase, TimestampUs, phrase};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// A doubt that lasts until an operator accepts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LastingDoubt {
    /// An erased key has a row after its erasure.
    ErasedEvent,
    /// A change has lost to an earlier row of its key that has a later event time.
    HiddenRow,
    /// A change has reached earlier labels. Only the positions of earlier releases have it.
    BackdatedRow,
    /// The reader of a topic sets this one.
    Truncation,
    /// Since level 16.
    SecondRow,
    /// The watcher of files sets this one. Since level 16.
    RevivedVersion,
    /// Since level 18.
    SkippedChanges,
}

/// How far one partition of a topic of Debezium has come in the log of one database. Times are in microseconds. Since level 18.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct LogMark {
    /// The partition of the topic.
    pub partition: i32,
    /// A hash of the names of the connector and the database.
    pub log: u32,
    /// The place in the log of the last change that has counted.
    pub place: Option<[u64; 2]>,
    /// The latest time of the changes that have led to that place.
    pub changed_until: i64,
    /// The latest time of all messages, also those of snapshots.
    pub dated_until: i64,
    /// Whether changes were skipped as sent again, and their repetition has not reached `place` yet.
    pub is_repeating: bool,
}

/// The fields of a position that hold them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PositionFindings {
    /// The doubts that the check of the source reports.
    pub doubts: BTreeSet<LastingDoubt>,
    /// When the first row expires that a comparison has stored under a later time than its own.
    pub restored_until: Option<i64>,
    /// The history that an operator has allowed to start without the rows of earlier versions.
    pub unfilled: Option<u32>,
    /// When a Delta table or a mirrored folder last removed a row.
    pub removed_at: Option<i64>,
    /// Only for a topic of Debezium.
    pub logs: Vec<LogMark>,
}

impl LastingDoubt {
    /// What the check of a source with this origin says about the doubt.
    pub fn finding(self, origin: &Origin) -> &'static str {
        let is_topic = matches!(origin, Origin::Topic { .. });
        match self {
            Self::BackdatedRow if is_topic => {
                "a message changed a row, and both its created time and its timestamp are old, so earlier labels see the change"
            }
            Self::HiddenRow if is_topic => {
                "a message has lost to an earlier row of its key that has a later event time"
            }
            Self::ErasedEvent => {
                "an erased key has a row after its erasure, which may be an old one whose time was changed"
            }
            Self::BackdatedRow => {
                "a file changed a row and repeated its created time, so earlier labels see the change"
            }
            Self::HiddenRow => {
                "rows were appended before the time of a deleted row, which keeps their key absent"
            }
            Self::RevivedVersion => {
                "a rewritten file has added an event from before the erasure of a second key, which may be a version that \
                 an erased one had replaced"
            }
            Self::SkippedChanges => {
                "changes were skipped because their places in the database's log look like a repetition, but the last change \
                 has not come again, so they may be new ones after a failover or a reset of the log"
            }
            Self::Truncation => "the view has kept its rows from before a truncation",
            Self::SecondRow => {
                "an entity got a second row, so deleting either deletes the entity, or else a deletion or truncation was missed"
            }
        }
    }

    fn remedy(self, origin: &Origin) -> &'static str {
        let is_topic = matches!(origin, Origin::Topic { .. });
        match self {
            Self::BackdatedRow if is_topic => {
                "unless that was meant, train on later labels, and raise the created time with each change; then"
            }
            Self::HiddenRow if is_topic => {
                "if the last message should count, take the event time from `__timestamp`; then"
            }
            Self::ErasedEvent => {
                "unless the person has come back, delete them from the table and erase them again; then"
            }
            Self::BackdatedRow => {
                "unless that was meant, withdraw its load, and add `changes: mirror` to the source; then"
            }
            Self::HiddenRow => "add `changes: mirror` to the source to serve them; to leave the key absent,",
            Self::SecondRow => {
                "follow the table itself with `changes: mirror`; or leave one row for each entity, take a new snapshot, and"
            }
            Self::RevivedVersion => {
                "if so, remove that event from the files, and delete it from the view; then"
            }
            Self::SkippedChanges => {
                "if this lasts, have Debezium take a new snapshot, and push the deletions of the rows that the table lacks; then"
            }
            Self::Truncation => {
                "once the source has caught up, push the deletions of the rows that the table lacks; then"
            }
        }
    }
}

impl PositionFindings {
    /// The findings in a stored position. There are none without a position.
    pub fn at(position: Option<&SourcePosition>) -> Self {
        position.and_then(|position| serde_json::from_str(&position.state).ok()).unwrap_or_default()
    }

    /// Removes the doubt that is shown first. Skipped changes are in doubt until their repetition is complete.
    pub fn pop_doubt(&mut self) -> Option<LastingDoubt> {
        if self.logs.iter().any(|mark| mark.is_repeating) {
            self.doubts.insert(LastingDoubt::SkippedChanges);
        }
        let first = self.doubts.pop_first()?;
        if first == LastingDoubt::SkippedChanges {
            self.logs.retain(|mark| !mark.is_repeating);
        }
        Some(first)
    }

    /// Replaces those of a position.
    pub fn store_in(&self, position: &mut SourcePosition) {
        let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(&position.state) else { return };
        fields.retain(|name, _| !matches!(name.as_str(), "doubts" | "restored_until" | "logs"));
        if !self.logs.is_empty() {
            fields.insert("logs".to_owned(), json!(self.logs));
        }
        if !self.doubts.is_empty() {
            fields.insert("doubts".to_owned(), json!(self.doubts));
        }
        if let Some(time) = self.restored_until {
            fields.insert("restored_until".to_owned(), Value::from(time));
        }
        if let Some(time) = self.removed_at {
            fields.insert("removed_at".to_owned(), Value::from(time));
        }
        if let Some(history) = self.unfilled {
            fields.insert("unfilled".to_owned(), Value::from(history));
        }
        position.state = Value::Object(fields).to_string();
    }
}

/// When a table with a cursor was last compared with its view, as its position says (`docs/formats/state.md`).
pub fn last_comparison(position: &SourcePosition) -> Option<TimestampUs> {
    let fields: serde_json::Value = serde_json::from_str(&position.state).ok()?;
    fields.get("compared")?.as_i64().map(TimestampUs)
}

/// The first lasting doubt of a source, with advice.
pub(super) fn doubt(stored: &StoredSource) -> Option<Phrase> {
    let first = PositionFindings::at(stored.position.as_ref()).pop_doubt()?;
    Some(phrase!(
        "{}; {} run {accept} while the source is running",
        first.finding(&stored.source.origin),
        first.remedy(&stored.source.origin);
        accept = Action::accept_gap(&stored.source.view)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_keep_their_format_and_the_rest_of_the_position() {
        let golden = r#"{"pass":0,"doubts":["erased_event","hidden_row","truncation","second_row","revived_version"],"restored_until":7}"#;
        let mut position = SourcePosition { state: golden.into(), shown: String::new() };
        let findings = PositionFindings::at(Some(&position));
        PositionFindings::default().store_in(&mut position);
        assert_eq!(position.state, r#"{"pass":0}"#);
        findings.store_in(&mut position);
        assert_eq!(position.state, golden);
    }

    #[test]
    fn marks_of_logs_keep_their_format() {
        let golden = r#"{"logs":[{"partition":1,"log":2,"place":[3,4],"changed_until":5,"dated_until":6,"is_repeating":true}],"doubts":["skipped_changes"]}"#;
        let mut position = SourcePosition { state: golden.into(), shown: String::new() };
        PositionFindings::at(Some(&position)).store_in(&mut position);
        assert_eq!(position.state, golden);
    }
}
