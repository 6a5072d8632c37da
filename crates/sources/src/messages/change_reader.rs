//! Says which rows a message stands for, if its topic has conditions or changes (`docs/changes.md`). These are none, one, or two if
//! an update moves a row.

use std::borrow::Cow;

use arrow::{
    array::{Array, AsArray, RecordBatch},
    compute::cast,
    datatypes::{DataType as ArrowType, Int64Type},
};
use bytes::Bytes;
use lineate_intake::{folded, paths, values};
use lineate_node::{Error, Result, api::Envelope};
use lineate_segment::schema::DELETED_COLUMN;
use lineate_state::catalog::sources::{Changes, KEY, is_in_envelope, name_in_data};
use lineate_types::{DataType, Name, TimestampUs, ViewDefinition, limits};
use serde_json::{Value, value::RawValue};

use super::{
    FilterCounts,
    change_origin::ChangeOrigin,
    conditions::{ComparedColumns, MessageConditions, Selection, equals, is_true},
    connect_values::{ConnectSchema, WantedValue, has_zone},
    debezium_message::DebeziumMessage,
    envelopes::{after_registry_header, key_json},
    json_fields::{JsonFields, message_text, quoted, unquoted},
    message_keys,
    placeholders::{self, FULL_IDENTITY_ADVICE},
    untyped_values::BareTimes,
};

/// What a row does to its view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    /// A message of an ordinary topic.
    Plain,
    Upsert,
    /// A row that a snapshot has read. It can be of any age.
    Read,
    Insert,
    Update,
    Delete,
    /// A deletion of a row that may never have met `where`. It is only stored if the view has the row.
    Leave,
}

/// What is known about a row beside its values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RowChange {
    pub(crate) kind: ChangeKind,
    pub(crate) made_at: TimestampUs,
    /// Whether the view can have its event at another time.
    pub(crate) may_have_moved: bool,
    /// Whether its keys cannot be trusted unless the view knows the row by them.
    pub(crate) must_be_known: bool,
    /// Whether it deletes a state whose entity can have a new row under another primary key, and so in another partition.
    pub(crate) may_be_replaced: bool,
    /// Whether its created time follows from the delay. Reconciling finds that out.
    pub(crate) has_delay: bool,
    /// The time up to which its source had read everything. Reconciling sets that, too.
    pub(crate) read_until: TimestampUs,
    /// Only for a change from Debezium.
    pub(crate) origin: Option<ChangeOrigin>,
    /// Whether it is from Debezium, and an earlier message of its partition can have a later time.
    pub(crate) may_be_backdated: bool,
    /// Whether it is a retried state from Debezium, and a later message of its key can have an earlier time.
    pub(crate) may_be_overtaken: bool,
}

/// One of the rows of a message.
pub(super) struct ChangedRow {
    /// `None` for the row of Arrow that the message is.
    pub(super) json: Option<Bytes>,
    pub(super) change: RowChange,
}

/// Reads the messages of one batch.
pub(super) struct ChangeReader<'a> {
    newest: &'a ViewDefinition,
    /// All versions that get rows.
    views: Vec<&'a ViewDefinition>,
    conditions: &'a MessageConditions,
    changes: Option<Changes>,
    now: TimestampUs,
    schema: ConnectSchema,
    /// By the name of a field. `None` if nothing reads it.
    wanted: foldhash::HashMap<String, Option<WantedValue>>,
    /// Whether the primary key of the table has the keys and ids of the view. `None` until the key of a message has shown that.
    is_in_primary_key: Option<bool>,
    /// Whether windows count the events by other keys, too.
    pub(super) has_second_keys: bool,
    pub(super) counts: FilterCounts,
}

impl ChangeKind {
    pub(crate) fn deletes(self) -> bool {
        matches!(self, Self::Delete | Self::Leave)
    }
}

impl RowChange {
    pub(crate) fn new(kind: ChangeKind, made_at: TimestampUs) -> Self {
        Self {
            kind,
            made_at,
            may_have_moved: false,
            must_be_known: false,
            may_be_replaced: false,
            has_delay: false,
            read_until: TimestampUs::MIN,
            origin: None,
            may_be_backdated: false,
            may_be_overtaken: false,
        }
    }
}

impl<'a> ChangeReader<'a> {
    /// For some versions of a view, the newest first. `None` without any.
    pub(super) fn new(
        views: Vec<&'a ViewDefinition>,
        conditions: &'a MessageConditions,
        changes: Option<Changes>,
        now: TimestampUs,
    ) -> Option<Self> {
        Some(Self {
            newest: views.first().copied()?,
            views,
            conditions,
            changes,
            now,
            schema: ConnectSchema::default(),
            wanted: foldhash::HashMap::default(),
            is_in_primary_key: None,
            has_second_keys: false,
            counts: FilterCounts::default(),
        })
    }

    /// The rows of a message of JSON. An error rejects the message, as in the other methods.
    pub(super) fn read_json(&mut self, message: &Bytes, envelope: &Envelope) -> Result<Vec<ChangedRow>> {
        let mut rows = self.rows_of_json(message, envelope)?;
        if self.changes.is_none() || self.schema.has_types() {
            return Ok(rows);
        }
        // This comes last, so that conditions compare the numbers that were sent.
        let are_local = self.changes == Some(Changes::Debezium);
        let mut times = BareTimes { has_zone: has_zone(self.newest), are_local, has_doubtful_zone: false };
        for ChangedRow { json, change } in &mut rows {
            *json =
                json.take().map(|row| times.correct(&self.views, row, !change.kind.deletes())).transpose()?;
        }
        self.counts.has_doubtful_zone |= times.has_doubtful_zone;
        Ok(rows)
    }

    fn rows_of_json(&mut self, message: &Bytes, envelope: &Envelope) -> Result<Vec<ChangedRow>> {
        let text = message_text(message)?;
        if self.changes == Some(Changes::Debezium)
            && let Some(parsed) = self.schema.expected_payload(text).and_then(DebeziumMessage::parse_ordinary)
            // A deletion without a row can be from MongoDB.
            && (parsed.before.is_some() || parsed.after.is_some())
        {
            self.counts.has_unexamined_nulls |= after_registry_header(message).is_some();
            return self.read_debezium(parsed, envelope);
        }
        let payload = match self.changes {
            Some(_) => self.schema.payload_of(text)?,
            None => Some(JsonFields::parse(text)?),
        };
        let Some(mut row) = payload else { return self.read_tombstone(envelope) };
        if self.changes == Some(Changes::Debezium) {
            self.counts.has_unexamined_nulls |= after_registry_header(message).is_some();
            check_not_mongodb(&row)?;
            return self.read_debezium(DebeziumMessage::of_fields(&row)?, envelope);
        }
        let is_marked = row.get(DELETED_COLUMN).is_some_and(is_true);
        let mut undecoded = None;
        // A condition or a path would take the placeholder for a value.
        if self.schema.is_wrapped() || (self.changes.is_some() && text.contains(placeholders::UNAVAILABLE)) {
            undecoded = self.decode(&mut row, !is_marked)?;
        }
        let selection = self.select(&row, envelope)?;
        if let Some(error) = undecoded.filter(|_| selection == Selection::Kept) {
            return Err(error);
        }
        let Some(mut change) = self.flat_change(selection, is_marked, envelope) else {
            return Ok(Vec::new());
        };
        if change.kind == ChangeKind::Upsert {
            check_message_key(self.newest, envelope, |key| {
                row.of_column(self.newest, key).map(str::to_owned)
            })?;
        }
        let json = if change.kind.deletes() {
            change.must_be_known = is_marked && self.changes.is_some() && self.has_blank_key(&row, envelope);
            self.deletion(row, envelope, change.made_at)?
        } else if self.schema.is_wrapped() {
            row.to_bytes()
        } else {
            message.clone()
        };
        Ok(vec![ChangedRow { json: Some(json), change }])
    }

    /// The rows of a decoded message, which is the row `at` of a batch.
    pub(super) fn read_arrow(
        &mut self,
        (rows, columns): (&RecordBatch, &ComparedColumns),
        at: usize,
        envelope: &Envelope,
    ) -> Result<Vec<ChangedRow>> {
        self.schema = ConnectSchema::default();
        if self.changes.is_some() && !columns.is_deletion(at) {
            self.note_avro_defaults(rows, at);
        }
        if self.changes == Some(Changes::Debezium) {
            let fields = JsonFields::of_row(rows, at);
            check_not_mongodb(&fields)?;
            return self.read_debezium(DebeziumMessage::of_fields(&fields)?, envelope);
        }
        let selection =
            self.conditions.select(envelope, |path| columns.json_at(path, at), &mut self.counts)?;
        let Some(mut change) = self.flat_change(selection, columns.is_deletion(at), envelope) else {
            return Ok(Vec::new());
        };
        if change.kind == ChangeKind::Upsert {
            check_message_key(self.newest, envelope, |key| {
                let (position, field) = rows.schema_ref().column_with_name(name_in_data(self.newest, key))?;
                Some(values::json(field, rows.column(position), at).to_string())
            })?;
        }
        let mut json = None;
        if change.kind.deletes() && self.changes.is_some() {
            let row = JsonFields::of_row(rows, at);
            if columns.is_deletion(at) {
                change.must_be_known = self.has_blank_key(&row, envelope);
            } else {
                for path in self.conditions.paths() {
                    placeholders::check_available(path, row.at_path(path).unwrap_or_default())?;
                }
            }
            if self.newest.identity.is_none() {
                json = Some(self.bare_deletion(&row, envelope, change.made_at)?);
            }
        }
        Ok(vec![ChangedRow { json, change }])
    }

    /// The rows of a message without a value, in a topic of changes.
    pub(super) fn read_tombstone(&mut self, envelope: &Envelope) -> Result<Vec<ChangedRow>> {
        // Debezium sends one after each deletion, for compaction.
        if self.changes == Some(Changes::Debezium) {
            return Ok(Vec::new());
        }
        let selection = self.conditions.select(envelope, |_| None, &mut FilterCounts::default())?;
        let selection = if selection == Selection::OtherKey { selection } else { Selection::Deleted };
        let Some(change) = self.flat_change(selection, true, envelope) else { return Ok(Vec::new()) };
        if self.has_second_keys {
            return Err(Error::Invalid(
                "a tombstone lacks the other keys by which windows count its event; send the whole row with `__deleted`".into(),
            ));
        }
        let json = self.bare_deletion(&JsonFields::default(), envelope, change.made_at)?;
        Ok(vec![ChangedRow { json: Some(json), change }])
    }

    /// What a message does that is one row. `is_marked` says whether it has `__deleted`. `None` if it is skipped.
    fn flat_change(
        &mut self,
        selection: Selection,
        is_marked: bool,
        envelope: &Envelope,
    ) -> Option<RowChange> {
        let is_upsert = self.changes.is_some();
        let kind = match selection {
            Selection::Kept if !is_upsert => ChangeKind::Plain,
            Selection::Kept if !is_marked => ChangeKind::Upsert,
            Selection::Kept | Selection::Deleted => ChangeKind::Delete,
            Selection::Outside if is_upsert => ChangeKind::Leave,
            Selection::Outside | Selection::OtherKey => {
                self.counts.skipped += 1;
                return None;
            }
        };
        let made_at = envelope.time.map_or(self.now, |time| time.min(self.now));
        Some(RowChange { may_have_moved: kind != ChangeKind::Plain, ..RowChange::new(kind, made_at) })
    }

    fn read_debezium(
        &mut self,
        message: DebeziumMessage<'_>,
        envelope: &Envelope,
    ) -> Result<Vec<ChangedRow>> {
        let DebeziumMessage { kind, made_at_ms, origin, mut before, after } = message;
        let made_at = match made_at_ms {
            // Some connectors have no time for the rows of a snapshot.
            0 => envelope.time.unwrap_or(self.now),
            milliseconds => TimestampUs(milliseconds.saturating_mul(1_000)),
        };
        let change = RowChange {
            origin: Some(origin),
            may_be_backdated: origin.has_connector,
            ..RowChange::new(kind, made_at)
        };
        if let Some(before) = &mut before {
            self.decode(before, false)?;
        }
        match after {
            Some(after) => self.debezium_write(before, after, envelope, change),
            None => self.debezium_deletion(before.unwrap_or_default(), envelope, change),
        }
    }

    fn debezium_write(
        &mut self,
        before: Option<JsonFields<'_>>,
        mut after: JsonFields<'_>,
        envelope: &Envelope,
        change: RowChange,
    ) -> Result<Vec<ChangedRow>> {
        let undecoded = self.decode(&mut after, true)?;
        let selection = self.select(&after, envelope)?;
        let is_kept = selection == Selection::Kept;
        if let Some(error) = undecoded.filter(|_| is_kept) {
            return Err(error);
        }
        let is_event = self.newest.identity.is_some();
        let may_have_moved = before.is_none() && change.kind != ChangeKind::Insert;
        // Without the old row, an update can have come from other keys, unless these are in the primary key.
        let must_be_known = may_have_moved
            && change.kind == ChangeKind::Update
            && !self.has_fixed_keys(envelope).unwrap_or(!is_event);
        let change = RowChange { may_have_moved, must_be_known, ..change };
        let mut rows = Vec::new();

        // The old row goes, unless the new one takes its place.
        if let Some(before) = before
            && self.select(&before, envelope)? == Selection::Kept
            && (!is_kept || self.is_moved(&before, &after))
        {
            let json = Some(self.deletion(before, envelope, change.made_at)?);
            rows.push(ChangedRow { json, change: RowChange { kind: ChangeKind::Delete, ..change } });
        }

        if is_kept {
            rows.push(ChangedRow { json: Some(after.to_bytes()), change });
        } else if may_have_moved && self.may_leave(selection, envelope, change.kind)? {
            let json = Some(self.deletion(after, envelope, change.made_at)?);
            rows.push(ChangedRow { json, change: RowChange { kind: ChangeKind::Leave, ..change } });
        }
        self.counts.skipped += u64::from(rows.is_empty());
        Ok(rows)
    }

    /// Whether a row that is not selected, and whose old values are unknown, replaces what the view has for its keys.
    fn may_leave(&self, selection: Selection, envelope: &Envelope, kind: ChangeKind) -> Result<bool> {
        if selection == Selection::OtherKey {
            return Ok(false);
        }
        if self.newest.identity.is_some() || is_keyed_by_entity(self.newest, envelope) {
            return Ok(true);
        }
        // The table can have another row for this entity, such as a second address.
        if kind == ChangeKind::Update {
            return Err(Error::Invalid(format!(
                "it updates a row that the source leaves out, and does not say whether that was in the view; {FULL_IDENTITY_ADVICE}"
            )));
        }
        Ok(false)
    }

    fn debezium_deletion(
        &mut self,
        before: JsonFields<'_>,
        envelope: &Envelope,
        mut change: RowChange,
    ) -> Result<Vec<ChangedRow>> {
        let view = self.newest;
        if view.identity.is_some() && placeholders::is_unknown_time(before.of_column(view, &view.event_time))
        {
            return Err(Error::Invalid(format!(
                "it is a deletion without the time of its event; {FULL_IDENTITY_ADVICE}, and push this deletion with the keys and time \
                 of its event"
            )));
        }
        change.must_be_known = self.has_blank_key(&before, envelope);
        // The values of the old row can be placeholders, which say nothing about `where`.
        let json_at = |path: &str| before.compared_at(path);
        let selection = self.conditions.select(envelope, json_at, &mut FilterCounts::default())?;
        if selection != Selection::Kept && !change.must_be_known {
            if !self.may_leave(selection, envelope, change.kind)? {
                self.counts.skipped += 1;
                return Ok(Vec::new());
            }
            change.kind = ChangeKind::Leave;
        }
        // A time in the primary key does not show that the old row is whole. Its other keys can be the defaults of their columns.
        change.must_be_known |= view.identity.is_some()
            && change.kind == ChangeKind::Delete
            && self.has_fixed_keys(envelope) == Some(false)
            && in_message_key(view, &view.event_time, envelope).is_some();
        Ok(vec![ChangedRow { json: Some(self.deletion(before, envelope, change.made_at)?), change }])
    }

    fn select(&mut self, row: &JsonFields<'_>, envelope: &Envelope) -> Result<Selection> {
        self.conditions.select(envelope, |path| row.compared_at(path), &mut self.counts)
    }

    /// Whether two versions of a row of the table are different rows of the view.
    fn is_moved(&self, before: &JsonFields<'_>, after: &JsonFields<'_>) -> bool {
        self.views.iter().any(|view| {
            let time = view.identity.is_some().then_some(&view.event_time);
            let mut columns = keys_and_ids(view).chain(time);
            columns.any(|column| before.of_column(view, column) != after.of_column(view, column))
        })
    }

    /// Whether a key or id has a value that Debezium sends for columns outside the primary key.
    fn has_blank_key(&mut self, row: &JsonFields<'_>, envelope: &Envelope) -> bool {
        let is_blank = keys_and_ids(self.newest).any(|column| {
            !is_in_envelope(name_in_data(self.newest, column))
                && row.of_column(self.newest, column).is_some_and(placeholders::is_blank)
        });
        is_blank && self.has_fixed_keys(envelope) != Some(true)
    }

    /// Whether all keys and ids are in the key of a message, so that no update changes them. `None` if that key is no record.
    fn has_fixed_keys(&mut self, envelope: &Envelope) -> Option<bool> {
        if self.is_in_primary_key.is_none() {
            self.is_in_primary_key = has_keys_in_message_key(self.newest, envelope);
        }
        self.is_in_primary_key
    }

    /// The deletion of a row. In a topic of changes, a state ends when that is made.
    fn deletion(&self, mut row: JsonFields<'_>, envelope: &Envelope, at: TimestampUs) -> Result<Bytes> {
        if self.changes.is_some() && self.newest.identity.is_none() {
            return self.bare_deletion(&row, envelope, at);
        }
        row.set(DELETED_COLUMN, "true");
        Ok(row.to_bytes())
    }

    /// A deletion with only keys, ids and a time. What the row lacks comes from the key of the message.
    fn bare_deletion(&self, row: &JsonFields<'_>, envelope: &Envelope, at: TimestampUs) -> Result<Bytes> {
        let mut deletion = JsonFields::default();
        for view in &self.views {
            for column in keys_and_ids(view).filter(|column| !is_in_envelope(name_in_data(view, column))) {
                let in_row = row.of_column(view, column).filter(|json| *json != "null").map(str::to_owned);
                let Some(json) = in_row.or_else(|| in_message_key(view, column, envelope)) else {
                    let advice = match self.changes {
                        Some(Changes::Debezium) => FULL_IDENTITY_ADVICE,
                        _ => {
                            "name its field of the key with `from`, as in `__key.id`, or send the whole row with `__deleted`"
                        }
                    };
                    return Err(Error::Invalid(format!("it is a deletion without `{column}`; {advice}")));
                };
                deletion.set(name_in_data(view, column), &json);
            }
            let time = name_in_data(view, &view.event_time);
            if !is_in_envelope(time) {
                // Unlike a time with a zone, this goes with the spellings of all other rows.
                deletion.set(time, &format!("\"{}us\"", at.0));
            }
        }
        deletion.set(DELETED_COLUMN, "true");
        Ok(deletion.to_bytes())
    }

    /// Decodes the fields that are read. A value that cannot be is null. In a new row, that fails if a condition reads it. Otherwise
    /// its error is returned, since it only matters if the row is kept.
    fn decode(&mut self, row: &mut JsonFields<'_>, is_new: bool) -> Result<Option<Error>> {
        if is_new {
            for (name, default) in &self.schema.defaults {
                let Some(json) = row.get(name) else { continue };
                self.counts.keeps_nulls =
                    self.keeps_nulls_after(name, json == "null", || equals(json, default));
            }
        }
        let mut undecoded = None;
        if self.wanted.len() > limits::NOTICES + row.0.len() {
            self.wanted.clear();
        }
        for (name, json) in &mut row.0 {
            let name: &str = name;
            self.remember_wanted(name);
            let Some(Some(wanted)) = self.wanted.get(name) else { continue };
            match placeholders::check_available(name, json)
                .and_then(|()| self.schema.decode(name, json, wanted))
            {
                Ok(Some(decoded)) => *json = Cow::Owned(decoded),
                Ok(None) => {}
                Err(error) if is_new && self.conditions.reads(name) => return Err(error),
                Err(error) => {
                    undecoded = undecoded.or(is_new.then_some(error));
                    *json = Cow::Borrowed("null");
                }
            }
            // A column of JSON comes as text.
            let is_document = json.starts_with("\"{") || json.starts_with("\"[");
            if wanted.data_type == Some(DataType::Json)
                || (is_document && wanted.data_type != Some(DataType::String))
            {
                let document = unquoted(json).into_owned();
                if serde_json::from_str::<&RawValue>(&document).is_ok() {
                    *json = Cow::Owned(document);
                }
            }
        }
        Ok(undecoded)
    }

    /// Looks for nulls and defaults in the new row of a decoded message. The reader of Avro marks the optional fields with defaults.
    fn note_avro_defaults(&mut self, rows: &RecordBatch, at: usize) {
        let (fields, columns) = match rows.column_by_name("after").and_then(|after| after.as_struct_opt()) {
            Some(after) if after.is_null(at) => return,
            Some(after) => (after.fields(), after.columns()),
            None => (rows.schema_ref().fields(), rows.columns()),
        };
        for (field, column) in fields.iter().zip(columns) {
            let Some(default) = field.metadata().get("connect.default") else { continue };
            self.remember_wanted(field.name());
            let may_be_default = || {
                if default == "0" && field.data_type().is_temporal() {
                    let number = cast(&column.slice(at, 1), &ArrowType::Int64).ok();
                    return number.is_none_or(|number| number.as_primitive::<Int64Type>().value(0) == 0);
                }
                default == "null" || equals(&values::json(field, column, at).to_string(), default)
            };
            self.counts.keeps_nulls =
                self.keeps_nulls_after(field.name(), column.is_null(at), may_be_default);
        }
    }

    /// What is known about nulls after a value of an optional field that has a default.
    fn keeps_nulls_after(
        &self,
        field: &str,
        is_null: bool,
        may_be_default: impl FnOnce() -> bool,
    ) -> Option<bool> {
        if is_null {
            return Some(true);
        }
        let is_read =
            || self.wanted.get(field).map_or_else(|| self.wanted_of(field).is_some(), Option::is_some);
        self.counts.keeps_nulls.or_else(|| (is_read() && may_be_default()).then_some(false))
    }

    fn remember_wanted(&mut self, name: &str) {
        if !self.wanted.contains_key(name) {
            let wanted = self.wanted_of(name);
            self.wanted.insert(name.to_owned(), wanted);
        }
    }

    fn wanted_of(&self, field: &str) -> Option<WantedValue> {
        let plain_name = folded(field);
        let mut is_read = self.conditions.reads(field);
        for view in &self.views {
            let features = view.features.iter().map(|feature| &feature.name);
            for column in
                keys_and_ids(view).chain([&view.event_time]).chain(&view.created_time).chain(features)
            {
                let from = name_in_data(view, column);
                if !is_in_envelope(from) && folded(from) == plain_name {
                    let data_type = view.stored_column(column.as_str()).map(|(_, data_type)| data_type);
                    return Some(WantedValue::of(self.newest, data_type));
                }
                is_read |= paths::roots(from).any(|root| root == field);
            }
        }
        is_read.then_some(WantedValue::of(self.newest, None))
    }
}

/// Whether the primary key in the key of a message is that of the entity, so that its table has one row for each. Without a key of
/// several fields to compare, that is assumed.
pub(crate) fn is_keyed_by_entity(view: &ViewDefinition, envelope: &Envelope) -> bool {
    let Ok(Some(Value::Object(fields))) = key_json(envelope) else { return true };
    let name_of = |column: &Name| folded(name_in_data(view, column).trim_start_matches("__key."));
    let takes_whole_key = view.keys.iter().any(|key| name_in_data(view, &key.name) == KEY);
    takes_whole_key
        || fields.keys().all(|field| view.keys.iter().any(|key| name_of(&key.name) == folded(field)))
}

/// Whether the key of a message has all keys and ids of a view. `None` if it is no record.
pub(crate) fn has_keys_in_message_key(view: &ViewDefinition, envelope: &Envelope) -> Option<bool> {
    let Ok(Some(Value::Object(fields))) = key_json(envelope) else { return None };
    Some(keys_and_ids(view).all(|column| {
        let from = name_in_data(view, column);
        is_in_envelope(from) || fields.keys().any(|field| folded(field) == folded(from))
    }))
}

/// Refuses a change from Debezium's connector for MongoDB. Its documents are text in MongoDB's own JSON, and an update can lack them.
fn check_not_mongodb(message: &JsonFields<'_>) -> Result<()> {
    // Protobuf has empty text for a document that is absent.
    let is_text = |field: &str| message.get(field).is_some_and(|json| json.starts_with('"'));
    if is_text("after") || is_text("before") || message.at_path("source.connector") == Some("\"mongodb\"") {
        return Err(Error::Invalid(
            "it looks like a change from MongoDB, which `changes: debezium` does not support; have the connector send whole \
             documents as rows, with its transform `ExtractNewDocumentState`, and say `changes: upsert`"
                .into(),
        ));
    }
    Ok(())
}

fn keys_and_ids(view: &ViewDefinition) -> impl Iterator<Item = &Name> {
    view.keys.iter().map(|key| &key.name).chain(view.id_features().into_iter().flatten())
}

/// Refuses an upsert whose tombstone would delete another entity, because the whole key of its message would be taken for that of
/// the entity. `json_of` returns what its row has for a column.
fn check_message_key(
    view: &ViewDefinition,
    envelope: &Envelope,
    json_of: impl FnOnce(&Name) -> Option<String>,
) -> Result<()> {
    let [key] = view.keys.as_slice() else { return Ok(()) };
    let decoded = envelope.decoded_key.as_ref().and_then(|decoded| decoded.as_ref().ok());
    let Some(sent) = decoded.or(envelope.key.as_ref()) else { return Ok(()) };
    if sent.starts_with(b"{") || is_in_envelope(name_in_data(view, &key.name)) {
        return Ok(());
    }
    let Some(json) = json_of(&key.name) else { return Ok(()) };
    let own = unquoted(&json);
    if *sent == own.as_bytes()
        || in_message_key(view, &key.name, envelope).is_none_or(|other| unquoted(&other) == own)
    {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "its `{0}` is not the key of the message, so a tombstone would delete another row; say `from: {{{0}: __key}}` in the view, \
         or leave out `changes: upsert`",
        key.name
    )))
}

/// The JSON for a column in the key of a message: its field of that name, or all of it if the view needs only one value.
fn in_message_key(view: &ViewDefinition, column: &Name, envelope: &Envelope) -> Option<String> {
    let wanted = WantedValue::of(view, view.stored_column(column.as_str()).map(|(_, data_type)| data_type));
    let sent = envelope.key.as_deref()?;
    let is_wrapped = sent.trim_ascii_start().starts_with(b"{");
    let text = match message_keys::decoded_json(envelope, &wanted).ok().flatten().as_deref() {
        Some(record) if record.starts_with('{') => {
            return JsonFields::parse(record).ok()?.of_column(view, column).map(str::to_owned);
        }
        Some("null") if is_wrapped => return None,
        Some(json) if json.starts_with('"') || is_wrapped || envelope.decoded_key.is_some() => {
            unquoted(json).into_owned()
        }
        None if envelope.key_schema_id.is_some() || envelope.decoded_key.is_some() => return None,
        // A key that does not fit its schema is no plain text.
        None if key_json(envelope).is_ok() => return None,
        _ => std::str::from_utf8(sent).ok()?.to_owned(),
    };
    if keys_and_ids(view).count() > 1 || text.starts_with('\0') || text.starts_with("Struct{") {
        return None;
    }
    match wanted.data_type? {
        DataType::Int32 | DataType::Int64 => text.parse::<i64>().ok().map(|number| number.to_string()),
        _ => Some(quoted(&text)),
    }
}
