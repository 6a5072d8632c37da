//! `where` and `deleted` of a source: compares fields of messages with constants, before they are converted.

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::{DataType, Field, Schema},
};
use bytes::Bytes;
use lineate_intake::{paths, values};
use lineate_node::{
    Error, Result,
    api::{Content, Envelope, Messages},
};
use lineate_segment::schema::DELETED_COLUMN;
use lineate_state::catalog::sources::{FieldCondition, KEY, Source, is_in_envelope};
use serde_json::Value;

use super::{
    FilterCounts,
    envelopes::envelope_value,
    json_fields::{JsonFields, message_text, unquoted},
};

/// The conditions of a source.
pub(super) struct MessageConditions {
    filter: Vec<FieldCondition>,
    deleted: Vec<FieldCondition>,
    /// Whether it keeps what `where` leaves out, and nothing else.
    is_inverted: bool,
}

/// What the conditions say about a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    Kept,
    Deleted,
    /// Its value does not meet `where`.
    Outside,
    /// Its key does not meet `where`, so no other version of its row can.
    OtherKey,
}

/// The columns of a batch that conditions read, with their paths.
pub(super) struct ComparedColumns(Vec<(Field, ArrayRef)>);

impl MessageConditions {
    pub(super) fn of(source: &Source) -> Self {
        Self {
            filter: source.filter.clone().unwrap_or_default(),
            deleted: source.deleted.clone().unwrap_or_default(),
            is_inverted: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filter.is_empty() && self.deleted.is_empty()
    }

    /// The paths that lead into the content of a message.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        let all = self.filter.iter().chain(&self.deleted).map(|condition| condition.path.as_str());
        all.filter(|path| !is_in_envelope(path))
    }

    /// Whether a condition reads a field, or something inside it.
    pub(super) fn reads(&self, field: &str) -> bool {
        self.paths().any(|path| paths::roots(path).any(|root| root == field))
    }

    /// Compares one message. `json_at` returns the JSON at a path of its content.
    ///
    /// # Errors
    /// Its key is needed, and cannot be decoded.
    pub(super) fn select<'j>(
        &self,
        envelope: &Envelope,
        json_at: impl Fn(&str) -> Option<Cow<'j, str>>,
        counts: &mut FilterCounts,
    ) -> Result<Selection> {
        counts.has_compared = true;
        let mut holds = |condition: &FieldCondition, position: usize| -> Result<bool> {
            let found = match envelope_value(envelope, &condition.path).transpose()? {
                Some(Value::Null) => None,
                Some(value) => Some(Cow::Owned(value.to_string())),
                None => json_at(&condition.path),
            };
            if found.is_some() && !counts.found_paths.contains(&condition.path) {
                counts.found_paths.insert(condition.path.clone());
            }
            let json = found.as_deref().unwrap_or("null");
            let equal = condition.values.iter().position(|constant| equals(json, constant));
            counts.found_values.extend(equal.map(|at| (position, at)));
            Ok(equal.is_some() != condition.is_negated)
        };
        // No condition is left out, so that each path has a chance to be found.
        let mut is_deleted = !self.deleted.is_empty();
        for (position, condition) in self.deleted.iter().enumerate() {
            is_deleted &= holds(condition, self.filter.len() + position)?;
        }
        let mut selection = if is_deleted { Selection::Deleted } else { Selection::Kept };
        for (position, condition) in self.filter.iter().enumerate() {
            if !holds(condition, position)? && selection != Selection::OtherKey {
                selection = if is_of_key(condition) { Selection::OtherKey } else { Selection::Outside };
            }
        }
        if self.is_inverted {
            selection = if selection == Selection::Kept { Selection::Outside } else { Selection::Kept };
        }
        Ok(selection)
    }

    /// Finds the columns that it reads, and `__deleted`.
    ///
    /// # Errors
    /// A path leads into text that is not JSON.
    pub(super) fn columns_of(&self, rows: &RecordBatch) -> Result<ComparedColumns> {
        let mut columns = Vec::new();
        for path in self.paths().chain([DELETED_COLUMN]) {
            if let Some(column) = paths::in_batch(rows, path)? {
                // The field of a whole column can say that its bytes are uuids.
                let whole = rows.schema_ref().field_with_name(path).ok().cloned();
                let field = whole.filter(|field| field.data_type() == column.data_type());
                columns.push((
                    field.unwrap_or_else(|| Field::new(path, column.data_type().clone(), true)),
                    column,
                ));
            }
        }
        Ok(ComparedColumns(columns))
    }

    /// Checks that a table has the columns that it reads.
    ///
    /// # Errors
    /// It does not.
    pub(super) fn check_columns(&self, table: &Schema) -> Result<()> {
        match self.paths().find(|path| paths::roots(path).all(|root| table.index_of(root).is_err())) {
            Some(path) => Err(Error::Invalid(format!(
                "the table has no column `{path}`; correct it in `where` or `deleted` of the source"
            ))),
            None => Ok(()),
        }
    }

    /// The rows of a table that do not meet `where`.
    ///
    /// # Errors
    /// A row cannot be decoded.
    pub(super) fn unselected_rows(&self, messages: Messages) -> Result<Messages> {
        let inverse = Self { filter: self.filter.clone(), deleted: Vec::new(), is_inverted: true };
        inverse.select_rows(messages, &mut FilterCounts::default())
    }

    /// The rows of a table that meet `where`, with `__deleted` in those that meet `deleted`.
    ///
    /// # Errors
    /// A row cannot be decoded.
    pub(super) fn select_rows(&self, messages: Messages, counts: &mut FilterCounts) -> Result<Messages> {
        let rows = match &messages.content {
            Content::Arrow(rows) => rows,
            Content::Json(rows) => return self.select_json_rows(rows, &messages.envelopes, counts),
            Content::Unreadable(_) => return Ok(messages),
        };
        let columns = self.columns_of(rows).ok();
        let mut envelopes = Vec::new();
        let mut stays = Vec::with_capacity(rows.num_rows());
        let mut deletions = Vec::new();
        for (row, envelope) in messages.envelopes.iter().enumerate() {
            let (selection, is_marked) = match &columns {
                Some(columns) => (
                    self.select(envelope, |path| columns.json_at(path, row), counts)?,
                    columns.is_deletion(row),
                ),
                None => self.select_alone(&rows.slice(row, 1), envelope, counts)?,
            };
            let is_selected = matches!(selection, Selection::Kept | Selection::Deleted);
            stays.push(is_selected);
            if is_selected {
                envelopes.push(envelope.clone());
                deletions.push(selection == Selection::Deleted || is_marked);
            } else {
                counts.skipped += 1;
            }
        }
        let rows = filter_record_batch(rows, &BooleanArray::from(stays))?;
        Ok(Messages { envelopes, content: Content::Arrow(with_deletions(rows, deletions)?) })
    }

    /// Compares one row by the conditions whose paths can be followed, and says whether it has `__deleted`. If there are others and the
    /// row stays, its conversion rejects it.
    fn select_alone(
        &self,
        row: &RecordBatch,
        envelope: &Envelope,
        counts: &mut FilterCounts,
    ) -> Result<(Selection, bool)> {
        let is_readable = |condition: &FieldCondition| paths::in_batch(row, &condition.path).is_ok();
        let mut readable = Self { filter: self.filter.clone(), deleted: self.deleted.clone(), ..*self };
        readable.filter.retain(is_readable);
        if !self.deleted.iter().all(is_readable) {
            readable.deleted.clear();
        }
        // Values are counted by the positions of their conditions.
        let mut uncounted = FilterCounts::default();
        let counts = if readable.filter.len() == self.filter.len() { counts } else { &mut uncounted };
        let columns = readable.columns_of(row)?;
        let selection = readable.select(envelope, |path| columns.json_at(path, 0), counts)?;
        Ok((selection, columns.is_deletion(0)))
    }

    /// [`Self::select_rows`] for rows in JSON, as those of PostgreSQL are.
    fn select_json_rows(
        &self,
        rows: &[Bytes],
        all: &[Envelope],
        counts: &mut FilterCounts,
    ) -> Result<Messages> {
        let mut envelopes = Vec::new();
        let mut selected = Vec::new();
        for (row, envelope) in rows.iter().zip(all) {
            let mut fields = JsonFields::parse(message_text(row)?)?;
            let selection = self.select(envelope, |path| fields.compared_at(path), counts)?;
            match selection {
                Selection::Kept => selected.push(row.clone()),
                Selection::Deleted => {
                    fields.set(DELETED_COLUMN, "true");
                    selected.push(fields.to_bytes());
                }
                Selection::Outside | Selection::OtherKey => {
                    counts.skipped += 1;
                    continue;
                }
            }
            envelopes.push(envelope.clone());
        }
        Ok(Messages { envelopes, content: Content::Json(selected) })
    }
}

impl ComparedColumns {
    pub(super) fn json_at(&self, path: &str, row: usize) -> Option<Cow<'_, str>> {
        let (field, column) = self.0.iter().find(|(field, _)| field.name() == path)?;
        match paths::json_texts(column) {
            Some(texts) => {
                (column.is_valid(row) && texts.is_valid(row)).then(|| Cow::Borrowed(texts.value(row)))
            }
            None => Some(Cow::Owned(values::json(field, column, row).to_string())),
        }
    }

    pub(super) fn is_deletion(&self, row: usize) -> bool {
        self.json_at(DELETED_COLUMN, row).is_some_and(|json| is_true(&json))
    }
}

/// Whether some JSON is `true`, also as text.
pub(super) fn is_true(json: &str) -> bool {
    json.trim_matches('"').eq_ignore_ascii_case("true")
}

/// The same rows with these values of `__deleted`, if one is true.
pub(super) fn with_deletions(rows: RecordBatch, deletions: Vec<bool>) -> Result<RecordBatch> {
    if !deletions.contains(&true) {
        return Ok(rows);
    }
    let all = rows.schema_ref().fields().iter().cloned().zip(rows.columns().iter().cloned());
    let (mut fields, mut columns): (Vec<_>, Vec<ArrayRef>) =
        all.filter(|(field, _)| field.name() != DELETED_COLUMN).unzip();
    fields.push(Arc::new(Field::new(DELETED_COLUMN, DataType::Boolean, false)));
    columns.push(Arc::new(BooleanArray::from(deletions)));
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}

fn is_of_key(condition: &FieldCondition) -> bool {
    condition.path.split('.').next() == Some(KEY)
}

/// Compares two values of JSON. Quotes do not matter, since keys and decimals are text in one format, and numbers in another.
pub(super) fn equals(json: &str, constant: &str) -> bool {
    if json == "null" || constant == "null" {
        return json == constant;
    }
    let text = unquoted(json);
    if text == unquoted(constant) {
        return true;
    }
    // A float does not tell large integers apart.
    if let (Ok(one), Ok(other)) = (text.parse::<i128>(), constant.parse::<i128>()) {
        return one == other;
    }
    constant.parse::<f64>().is_ok_and(|number| text.parse::<f64>() == Ok(number))
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, StringArray};

    use super::*;

    #[test]
    fn values_are_compared_whatever_their_spelling() {
        for (json, constant, expected) in [
            (r#""caf\u00e9""#, r#""café""#, true),
            (r#""12.50""#, "12.5", true),
            (r#""true""#, "true", true),
            ("1.0", "1", true),
            (r#""007""#, r#""7""#, false),
            (r#""null""#, "null", false),
            ("9007199254740993", "9007199254740992", false),
        ] {
            assert_eq!(equals(json, constant), expected, "{json} {constant}");
        }
    }

    #[test]
    fn rows_of_a_table_are_skipped_or_marked() {
        let condition = |value: &str, is_negated| {
            vec![FieldCondition { path: "state".into(), values: vec![value.into()], is_negated }]
        };
        let conditions = MessageConditions {
            filter: condition("null", true),
            deleted: condition("\"closed\"", false),
            is_inverted: false,
        };
        let states: ArrayRef = Arc::new(StringArray::from(vec![Some("open"), None, Some("closed")]));
        let content = Content::Arrow(RecordBatch::try_from_iter([("state", states)]).unwrap());
        let messages = Messages { envelopes: vec![Envelope::default(); 3], content };
        let mut counts = FilterCounts::default();
        let selected = conditions.select_rows(messages, &mut counts).unwrap();
        let Content::Arrow(rows) = selected.content else { panic!("expected Arrow") };
        assert_eq!(rows.column(1).as_boolean(), &BooleanArray::from(vec![false, true]));
        assert_eq!((selected.envelopes.len(), counts.skipped), (2, 1));
        assert!(conditions.check_columns(&Schema::empty()).is_err());

        let rows = [r#"{"state":"open"}"#, r#"{"state":null}"#, r#"{"state":"closed"}"#];
        let content = Content::Json(rows.map(Bytes::from).to_vec());
        let messages = Messages { envelopes: vec![Envelope::default(); 3], content };
        let selected = conditions.select_rows(messages, &mut counts).unwrap();
        let Content::Json(kept) = selected.content else { panic!("expected JSON") };
        assert_eq!(kept, [rows[0], r#"{"state":"closed","__deleted":true}"#]);
    }
}
