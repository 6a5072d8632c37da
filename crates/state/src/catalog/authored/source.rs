//! The source of a view in a file, and the view for its rejected messages.

use lineate_types::{DurationUs, Name, TimestampUs};
use serde::{Deserialize, Serialize};

use super::{
    Entity, Feature, Limit, TypedName, View,
    field_conditions::{self, WrittenConditions},
};
use crate::{
    Error,
    catalog::sources::{
        self, Changes, ERROR, FROM_SOURCE, Known, MessageFormat, Origin, REJECTED, REJECTION_CODE,
    },
};

const SECOND: DurationUs = DurationUs(1_000_000);
/// The default of `every` and `settle`.
const MINUTE: DurationUs = DurationUs(60 * SECOND.0);
/// The most bytes of a pattern, path or name.
const NAME_BYTES: usize = 1_024;

/// Where a server reads the rows of a view. It names one of `files`, `topic`, `table` and `delta`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Source {
    /// One of `connections` in the settings of the server.
    #[cfg_attr(test, schemars(with = "super::schema::Name"))]
    pub connection: Name,
    /// A pattern below the URL of the connection, such as `sales/**/*.csv`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
    /// A topic of Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// How the messages of the topic are encoded. Default: `json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<MessageFormat>,
    /// A table or view of a database or of Iceberg, such as `public.accounts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The timestamp column that says when a row of the table was last changed. Without it, each period reads a whole snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// The directory of a Delta table below the URL of the connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delta: Option<String>,
    /// How often files and tables are looked at. Default: `1m`, and `1h` for warehouses and Iceberg.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// How old a cursor value must be before its row is read. Default: `1m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settle: Option<String>,
    /// Skips older messages, files or cursor values: a date, or a time with its zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// When a row without a created time became known: at its commit (`arrival`), or at the time of its message, file, cursor or table
    /// version (`source`). The view needs a `created_time`. Default: `arrival`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known: Option<Known>,
    /// How updates and deletions are followed. A topic can have `upsert` or `debezium`. With `mirror`, files or a table are compared with
    /// the view when they are rewritten. With `append`, rows that vanish from them stay in the view.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
    /// How often a table with a `cursor` is compared with the view as a whole, which finds deleted rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compare: Option<String>,
    /// Skips messages or rows unless these fields have these values, as in `{type: [order_paid, order_cancelled]}`.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub filter: Option<WrittenConditions>,
    /// Takes messages or rows for deletions if these fields have these values, as in `{deleted_at: {not: null}}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<WrittenConditions>,
    /// Stops a mirror before it deletes a greater share of the keys, or moves a feature of a promoted model by a greater `distance` or
    /// `missing`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_drift: Option<Limit>,
}

impl Source {
    /// Checks it as the source of a view, and fills in the defaults.
    ///
    /// # Errors
    /// A field is invalid, or does not fit the others.
    pub fn resolve(&self, view: &Name) -> Result<sources::Source, Error> {
        let conditions = |setting: &str, written: Option<&WrittenConditions>| {
            written.map(|written| field_conditions::resolve(setting, written)).transpose()
        };
        let resolve = || {
            let origin = self.origin()?;
            self.check_fields(&origin)?;
            Ok(sources::Source {
                view: view.clone(),
                connection: self.connection.clone(),
                origin,
                known: self.known.unwrap_or(Known::Arrival),
                since: self.since.as_deref().map(time).transpose()?,
                every: period("every", self.every.as_deref())?,
                changes: self.changes,
                compare: self.compare.as_deref().map(|text| period("compare", Some(text))).transpose()?,
                filter: conditions("where", self.filter.as_ref())?,
                deleted: conditions("deleted", self.deleted.as_ref())?,
                max_drift: self.max_drift.map(|limit| limit.0),
            })
        };
        resolve().map_err(|why: String| Error::Invalid(format!("source: {why}")))
    }

    fn origin(&self) -> Result<Origin, String> {
        let texts = [&self.files, &self.topic, &self.table, &self.cursor, &self.delta];
        let is_odd =
            |text: &&String| text.is_empty() || text.len() > NAME_BYTES || text.contains(char::is_control);
        if texts.into_iter().flatten().any(|text| is_odd(&text)) {
            return Err(format!("a name or path has 1 to {NAME_BYTES} bytes, and no control characters"));
        }
        match (&self.files, &self.topic, &self.table, &self.delta) {
            (Some(pattern), None, None, None) => Ok(Origin::Files { pattern: relative_path("files", pattern)? }),
            (None, Some(topic), None, None) => {
                if !topic.chars().all(|next| next.is_ascii_alphanumeric() || "._-".contains(next)) {
                    return Err(format!("`{topic}` is not the name of a topic, which has letters, digits, `.`, `_` and `-`"));
                }
                Ok(Origin::Topic { topic: topic.clone(), format: self.format.unwrap_or(MessageFormat::Json) })
            }
            (None, None, Some(table), None) => match table.split('.').collect::<Vec<_>>()[..] {
                [schema, name] if !schema.is_empty() && !name.is_empty() => {
                    let settle = period("settle", self.settle.as_deref())?;
                    Ok(Origin::Table { table: table.clone(), cursor: self.cursor.clone(), settle })
                }
                _ => Err("`table` is a schema and a table, such as `public.accounts`; for a query, make a view in the database".into()),
            },
            (None, None, None, Some(path)) => Ok(Origin::Delta { path: relative_path("delta", path)? }),
            _ => Err("name exactly one of `files`, `topic`, `table` and `delta`".into()),
        }
    }

    /// Refuses fields that would have no effect.
    fn check_fields(&self, origin: &Origin) -> Result<(), String> {
        let is_topic = matches!(origin, Origin::Topic { .. });
        let has_cursor = matches!(origin, Origin::Table { cursor: Some(_), .. });
        let has_times = is_topic || has_cursor || matches!(origin, Origin::Files { .. });
        let is_files = matches!(origin, Origin::Files { .. });
        let follows = |changes| self.changes == Some(changes);
        let fields = [
            ("changes: upsert", follows(Changes::Upsert) && !is_topic, "a `topic`"),
            ("changes: debezium", follows(Changes::Debezium) && !is_topic, "a `topic`"),
            ("changes: append", follows(Changes::Append) && is_topic, "files and tables"),
            ("changes: mirror", follows(Changes::Mirror) && is_topic, "files and tables"),
            (
                "changes: mirror",
                follows(Changes::Mirror) && has_cursor,
                "files, and tables without a `cursor`; beside a cursor, write `compare: 1d`",
            ),
            (
                "compare",
                self.compare.is_some() && !has_cursor,
                "a `table` with a `cursor`; see `changes: mirror`",
            ),
            (
                "where",
                self.filter.is_some() && is_files,
                "topics and tables; read all rows of the files, and filter them with the `where` of an aggregate; for a second time \
                 column, count them in a derived view with a condition such as `closed_at < now()`",
            ),
            ("deleted", self.deleted.is_some() && is_files, "topics and tables"),
            ("format", self.format.is_some() && !is_topic, "a `topic`; the format of files is detected"),
            ("every", self.every.is_some() && is_topic, "files and tables; a topic is read all the time"),
            ("cursor", self.cursor.is_some() && !has_cursor, "a `table`"),
            ("settle", self.settle.is_some() && !has_cursor, "a `table` with a `cursor`"),
            ("since", self.since.is_some() && !has_times, "`files`, a `topic`, or a `table` with a `cursor`"),
        ];
        let wrong = fields.into_iter().find(|(_, is_wrong, _)| *is_wrong);
        wrong.map_or(Ok(()), |(field, _, only)| Err(format!("`{field}` is only for {only}")))
    }
}

/// The definition that resolves to a source.
impl From<&sources::Source> for Source {
    fn from(source: &sources::Source) -> Self {
        let common = Self {
            connection: source.connection.clone(),
            files: None,
            topic: None,
            format: None,
            table: None,
            cursor: None,
            delta: None,
            every: Some(source.every.to_string()),
            settle: None,
            since: source.since.map(|since| since.to_string()),
            known: (source.known == Known::Source).then_some(Known::Source),
            changes: source.changes,
            compare: source.compare.map(|period| period.to_string()),
            filter: source.filter.as_deref().map(field_conditions::written),
            deleted: source.deleted.as_deref().map(field_conditions::written),
            max_drift: source.max_drift.map(Limit),
        };
        match source.origin.clone() {
            Origin::Files { pattern } => Self { files: Some(pattern), ..common },
            Origin::Topic { topic, format } => {
                Self { topic: Some(topic), format: Some(format), every: None, ..common }
            }
            Origin::Table { table, cursor, settle } => Self {
                table: Some(table),
                settle: cursor.as_ref().map(|_| settle.to_string()),
                cursor,
                ..common
            },
            Origin::Delta { path } => Self { delta: Some(path), ..common },
        }
    }
}

impl View {
    /// The view for the rejected messages of this one, and its entity. `lineate_node` writes its columns in this order.
    ///
    /// # Errors
    /// Its name would be too long.
    pub(in crate::catalog) fn of_rejected(&self, has_code: bool) -> Result<(Entity, Self), Error> {
        let name = |text: &str| Name::new(text).expect("invariant: lower-case letters and `_` are a name");
        let place = TypedName { name: name("place"), data_type: "string".to_owned(), description: None };
        let entity = Entity { name: name("rejected_message"), keys: vec![place], description: None };
        let error = Feature { from: Some(FROM_SOURCE.to_owned()), ..Feature::new(name(ERROR), "string") };
        let others = [
            ("payload", "string"),
            ("payload_bytes", "bytes"),
            ("message_key", "bytes"),
            ("message_time", "timestamp"),
            ("rejected_at", "timestamp"),
        ];
        let others = others.into_iter().chain(has_code.then_some((REJECTION_CODE, "string")));
        let others = others.map(|(feature, data_type)| Feature::new(name(feature), data_type));
        let view_name = Name::new(format!("{}{REJECTED}", self.name))
            .map_err(|cause| Error::Invalid(format!("the view for its rejected messages: {cause}")))?;
        let view = Self {
            entity: Some(entity.name.clone()),
            event_time: Some(name("sent_at")),
            ttl: self.retention.clone(),
            retention: self.retention.clone(),
            features: Some([error].into_iter().chain(others).collect()),
            owner: self.owner.clone(),
            description: Some(format!("The messages that the source of {} could not convert", self.name)),
            ..Self::named(view_name)
        };
        Ok((entity, view))
    }
}

/// Checks that a path cannot leave the URL of its connection.
fn relative_path(field: &str, text: &str) -> Result<String, String> {
    let path = text.strip_suffix('/').unwrap_or(text);
    let is_plain =
        |part: &str| !["", ".", ".."].contains(&part) && !part.contains('\\') && !part.ends_with(':');
    let has_drive = matches!(path.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
    match path.split('/').all(is_plain) && !has_drive {
        true => Ok(path.to_owned()),
        false => Err(format!(
            "`{field}` is a path below the URL of the connection, so it has no `..`, no leading `/` and no URL"
        )),
    }
}

fn period(field: &str, text: Option<&str>) -> Result<DurationUs, String> {
    match text.map_or(Ok(MINUTE), str::parse::<DurationUs>) {
        Ok(period) if period.0 >= SECOND.0 => Ok(period),
        Ok(_) => Err(format!("{field}: it must be at least 1s")),
        Err(cause) => Err(format!("{field}: {cause}")),
    }
}

fn time(text: &str) -> Result<TimestampUs, String> {
    let of_date = |cause| format!("{text}T00:00:00Z").parse().map_err(|_| format!("since: {cause}"));
    text.parse::<TimestampUs>().or_else(of_date)
}
