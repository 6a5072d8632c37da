//! Where the store itself reads the rows of a view (`docs/sources.md`).
//!
//! A source changes no answer, so it has no versions. The catalog keeps it as a [`Watch`], since it is also a check.

use std::fmt;

use lineate_types::{DurationUs, Name, TimestampUs, ViewDefinition};
use minicbor::{Decode, Encode};
use serde_json::{Value, json};

use super::{Catalog, watches::Watch};

/// The end of the name of a view with rejected messages.
pub(super) const REJECTED: &str = "_rejected";
/// The feature of such a view that says why a message was rejected.
pub(super) const ERROR: &str = "error";
/// The name of that feature in the data. It tells the view from one that a user has made.
pub(super) const FROM_SOURCE: &str = "lineate:source";
/// The last feature of such a view, with what a retry must know. A view that was first defined below level 20 lacks it.
pub const REJECTION_CODE: &str = "code";
/// The name in `from` for the time that the source has for a row.
pub const TIMESTAMP: &str = "__timestamp";
/// The name in `from` for the key of a message.
pub const KEY: &str = "__key";
/// The name in `from` for the partition of a message.
pub const PARTITION: &str = "__partition";
/// The name in `from` for the offset of a message.
pub const OFFSET: &str = "__offset";
/// The names in `from` for what is not in the content of a message.
pub const ENVELOPE: [&str; 4] = [TIMESTAMP, KEY, PARTITION, OFFSET];
/// The name of the record of Avro or the message of Protobuf. Other data can have a field with this name.
pub const SCHEMA: &str = "__schema";

/// Whether the event time of a view is [`TIMESTAMP`], instead of a column of its data.
pub fn is_timed_by_source(view: &ViewDefinition) -> bool {
    view.source_of(&view.event_time) == Some(TIMESTAMP)
}

/// The name or path that a column has in the data: its `from`, or else its own name.
pub fn name_in_data<'v>(view: &'v ViewDefinition, column: &'v Name) -> &'v str {
    view.source_of(column).unwrap_or(column.as_str())
}

/// Whether a topic has what a `from` names beside the value of a message.
pub fn is_in_envelope(from: &str) -> bool {
    ENVELOPE.contains(&from) || from == SCHEMA || from.split('.').next() == Some(KEY)
}

/// The source of a view. Since level 10.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Source {
    /// The view.
    #[n(0)]
    pub view: Name,
    /// The connection in the settings of the server.
    #[n(1)]
    pub connection: Name,
    /// What is read there.
    #[n(2)]
    pub origin: Origin,
    /// When a row without a created time became known.
    #[n(3)]
    pub known: Known,
    /// Older messages, files or cursor values are skipped.
    #[n(4)]
    pub since: Option<TimestampUs>,
    /// How often files and tables are looked at.
    #[n(5)]
    pub every: DurationUs,
    /// How updates and deletions are followed, if not in the usual way of its origin. Since level 15, like the fields below.
    #[n(6)]
    pub changes: Option<Changes>,
    /// How often a table with a cursor is compared with its view as a whole.
    #[n(7)]
    pub compare: Option<DurationUs>,
    /// `where` in a file: messages are skipped unless they meet all of these.
    #[n(8)]
    pub filter: Option<Vec<FieldCondition>>,
    /// Messages that meet all of these are deletions.
    #[n(9)]
    pub deleted: Option<Vec<FieldCondition>>,
    /// How far a reading of a mirror may move the current values, in millionths. Since level 19.
    #[n(10)]
    pub max_drift: Option<u32>,
}

/// How a source follows updates and deletions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, serde::Serialize, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum Changes {
    #[n(0)]
    Upsert,
    #[n(1)]
    Debezium,
    #[n(2)]
    Mirror,
    #[n(3)]
    Append,
}

/// Compares a field of a message with constants.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FieldCondition {
    /// The name of the field, or a path to it.
    #[n(0)]
    pub path: String,
    /// The field equals one of these. Each is the JSON of a text, a number, a boolean or null.
    #[n(1)]
    pub values: Vec<String>,
    /// It equals none of them instead.
    #[n(2)]
    pub is_negated: bool,
}

/// What a source reads.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Origin {
    /// The files that match a pattern.
    #[n(0)]
    Files {
        /// The pattern, relative to the URL of the connection.
        #[n(0)]
        pattern: String,
    },
    /// A topic of Kafka.
    #[n(1)]
    Topic {
        /// Its name.
        #[n(0)]
        topic: String,
        /// How its messages are encoded.
        #[n(1)]
        format: MessageFormat,
    },
    /// A table or view of a database.
    #[n(2)]
    Table {
        /// `SCHEMA.TABLE`.
        #[n(0)]
        table: String,
        /// The column that says when a row was last changed. Without one, each period reads a whole snapshot.
        #[n(1)]
        cursor: Option<String>,
        /// How old a cursor value must be before it is read.
        #[n(2)]
        settle: DurationUs,
    },
    /// A Delta table.
    #[n(3)]
    Delta {
        /// Its directory, relative to the URL of the connection.
        #[n(0)]
        path: String,
    },
}

/// How the messages of a topic are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, serde::Serialize, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum MessageFormat {
    #[n(0)]
    Json,
    #[n(1)]
    Avro,
    #[n(2)]
    Protobuf,
}

/// When a row without a created time became known: at its commit, or at the time that the source has for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, serde::Serialize, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum Known {
    #[n(0)]
    Arrival,
    #[n(1)]
    Source,
}

impl Changes {
    /// Its name in a file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Upsert => "upsert",
            Self::Debezium => "debezium",
            Self::Mirror => "mirror",
            Self::Append => "append",
        }
    }
}

impl FieldCondition {
    /// What a file has after its path.
    pub(super) fn written(&self) -> Value {
        let constant = |text: &String| serde_json::from_str::<Value>(text).unwrap_or_default();
        let constants = match self.values.as_slice() {
            [only] => constant(only),
            several => several.iter().map(constant).collect(),
        };
        if self.is_negated { json!({"not": constants}) } else { constants }
    }
}

/// The setting `where` or `deleted` as a JSON object.
pub fn conditions_json(conditions: &[FieldCondition]) -> String {
    Value::Object(conditions.iter().map(|condition| (condition.path.clone(), condition.written())).collect())
        .to_string()
}

impl Source {
    /// Whether it has a setting that came with level 15.
    pub(crate) fn needs_level_15(&self) -> bool {
        self.changes.is_some()
            || self.compare.is_some()
            || self.filter.is_some()
            || self.deleted.is_some()
            || matches!(self.origin, Origin::Topic { format: MessageFormat::Protobuf, .. })
    }

    /// Whether it has `changes: upsert` or `changes: debezium`, which only topics can have.
    pub fn is_topic_of_changes(&self) -> bool {
        matches!(self.changes, Some(Changes::Upsert | Changes::Debezium))
    }

    /// Whether it has `changes: mirror` or `compare`.
    pub fn mirrors_or_compares(&self) -> bool {
        self.changes == Some(Changes::Mirror) || self.compare.is_some()
    }

    /// Whether it also stores the unchanged rows of each snapshot, as definitions from before level 15 do until they are upgraded.
    pub fn stores_whole_snapshots(&self) -> bool {
        self.reads_snapshots() && self.changes.is_none()
    }

    /// Whether it reads its whole table again and again.
    pub fn rereads_table(&self) -> bool {
        self.reads_snapshots() || self.mirrors_or_compares()
    }

    /// Whether it then deletes all rows of its view that the table lacks.
    pub fn deletes_vanished_rows(&self) -> bool {
        self.rereads_table() && self.changes != Some(Changes::Append)
    }

    /// Whether each period reads all rows, and deletes the keys that have vanished.
    pub fn reads_snapshots(&self) -> bool {
        matches!(self.origin, Origin::Table { cursor: None, .. })
    }

    /// Whether another source has the same `where` and `deleted`.
    pub(crate) fn has_conditions_of(&self, other: &Self) -> bool {
        self.filter == other.filter && self.deleted == other.deleted
    }

    /// Whether a position of this source means the same for another one. Files are remembered one by one, whatever their pattern.
    pub fn shares_position(&self, other: &Self) -> bool {
        let is_same = match (&self.origin, &other.origin) {
            (Origin::Files { .. }, Origin::Files { .. }) => true,
            (Origin::Topic { topic: one, .. }, Origin::Topic { topic: other, .. })
            | (Origin::Delta { path: one }, Origin::Delta { path: other }) => one == other,
            (Origin::Table { table, cursor, .. }, Origin::Table { table: other, cursor: its, .. }) => {
                (table, cursor) == (other, its)
            }
            _ => false,
        };
        is_same && self.connection == other.connection
    }

    /// Its settings, a line each.
    pub(super) fn lines(&self) -> Vec<String> {
        let every = || Some(format!("every: {}", self.every));
        let [first, second] = match &self.origin {
            Origin::Files { .. } | Origin::Delta { .. } | Origin::Table { cursor: None, .. } => {
                [every(), None]
            }
            Origin::Topic { format: MessageFormat::Json, .. } => [Some("format: json".to_owned()), None],
            Origin::Topic { format: MessageFormat::Avro, .. } => [Some("format: avro".to_owned()), None],
            Origin::Topic { format: MessageFormat::Protobuf, .. } => {
                [Some("format: protobuf".to_owned()), None]
            }
            Origin::Table { settle, .. } => [every(), Some(format!("settle: {settle}"))],
        };
        let known = (self.known == Known::Source).then(|| "known: source".to_owned());
        let since = self.since.map(|since| format!("since: {since}"));
        let changes = self.changes.map(|changes| format!("changes: {}", changes.as_str()));
        let compare = self.compare.map(|period| format!("compare: {period}"));
        let filter = self.filter.as_ref().map(|filter| format!("where: {}", conditions_json(filter)));
        let deleted = self.deleted.as_ref().map(|deleted| format!("deleted: {}", conditions_json(deleted)));
        let max_drift = self.max_drift.map(|share| format!("max_drift: {}", f64::from(share) / 1e6));
        [Some(self.to_string()), first, second, known, since, changes, compare, filter, deleted, max_drift]
            .into_iter()
            .flatten()
            .collect()
    }
}

/// `topic payments of events`.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let connection = &self.connection;
        match &self.origin {
            Origin::Files { pattern } => write!(f, "files {pattern} of {connection}"),
            Origin::Topic { topic, .. } => write!(f, "topic {topic} of {connection}"),
            Origin::Table { table, cursor: Some(cursor), .. } => {
                write!(f, "table {table} of {connection} by {cursor}")
            }
            Origin::Table { table, cursor: None, .. } => write!(f, "table {table} of {connection}"),
            Origin::Delta { path } => write!(f, "Delta table {path} of {connection}"),
        }
    }
}

/// The name of the view whose rejected messages a view has, if it is such a view.
pub fn rejects_of(view: &ViewDefinition) -> Option<&str> {
    let is_marked = || {
        let mut sources = view.sources.iter().flatten();
        sources.any(|(name, source)| (name.as_str(), source.as_str()) == (ERROR, FROM_SOURCE))
    };
    view.name.as_str().strip_suffix(REJECTED).filter(|_| is_marked())
}

/// The name of the watch for the source of a view.
pub(crate) fn watch_name(view: &Name) -> String {
    format!("source:{view}")
}

impl Catalog {
    /// All sources with their projects, by project and view.
    pub fn sources(&self) -> impl Iterator<Item = (&Name, &Source)> {
        self.watches().filter_map(|defined| match &defined.watch {
            Watch::Source(source) => Some((&defined.project, source)),
            _ => None,
        })
    }

    /// The source of a view, if it has one.
    pub fn source(&self, project: &Name, view: &Name) -> Option<&Source> {
        match &self.watch(project, &watch_name(view))?.watch {
            Watch::Source(source) => Some(source),
            _ => None,
        }
    }

    /// The versions of the view with the rejected messages of another one, oldest first. They share their rows.
    pub fn rejected_versions(&self, project: &Name, view: &Name) -> Vec<&ViewDefinition> {
        let Ok(name) = Name::new(format!("{view}{REJECTED}")) else { return Vec::new() };
        let mut versions = self.view_versions(project, &name);
        versions.retain(|rejected| rejects_of(rejected).is_some());
        versions
    }
}
