//! Converts the messages of a topic with conditions or changes. A message is stored with all its rows, or rejected as it was sent.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch, TimestampMicrosecondArray, UInt64Array},
    compute::take_record_batch,
    datatypes::TimestampMicrosecondType,
};
use bytes::Bytes;
use lineate_node::{
    Error, Result,
    api::{Content, Envelope, Messages},
};
use lineate_replica::ErasedEntities;
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::sources::Changes;
use lineate_types::{HasKind, TimestampUs};

use super::{Converted, Converter, rejection};
use crate::messages::{
    Rejected,
    change_reader::{ChangeKind, ChangeReader, ChangedRow, RowChange},
    conditions::{ComparedColumns, with_deletions},
};

/// What a tombstone is kept as when it is rejected. A retry needs a payload, and reads this one as a tombstone.
const TOMBSTONE: &[u8] = b"null";

/// From the start of a second to its last microsecond.
const REST_OF_SECOND_US: i64 = 999_999;

/// The messages of a batch as they were sent, in runs, each with the position of its first message.
#[derive(Default)]
pub(crate) struct SentMessages(Vec<(usize, Messages)>);

/// Rows that are converted together.
#[derive(Default)]
struct RowGroup {
    envelopes: Vec<Envelope>,
    /// For each, the position of its message, and what it does.
    origins: Vec<(usize, RowChange)>,
}

impl SentMessages {
    fn of(all: &[Messages]) -> Self {
        let mut runs = Vec::with_capacity(all.len());
        let mut first = 0;
        for messages in all {
            runs.push((first, messages.clone()));
            first += messages.envelopes.len();
        }
        Self(runs)
    }

    pub(crate) fn envelope(&self, position: usize) -> Option<&Envelope> {
        self.find(position).and_then(|(messages, at)| messages.envelopes.get(at))
    }

    /// Rejects the message at a position.
    ///
    /// # Errors
    /// Its row cannot be encoded.
    pub(crate) fn reject(&self, position: usize, why: String, now: TimestampUs) -> Result<Rejected> {
        let (messages, at) =
            self.find(position).ok_or_else(|| Error::Internal("a row has no message".into()))?;
        rejection(messages, at, &Error::Invalid(why), now)
    }

    fn find(&self, position: usize) -> Option<(&Messages, usize)> {
        let run = self.0.partition_point(|(first, _)| *first <= position).checked_sub(1)?;
        self.0.get(run).map(|(first, messages)| (messages, position - first))
    }
}

impl Converter {
    pub(super) fn convert_changes(
        &self,
        all: &[Messages],
        erased: &ErasedEntities,
        now: TimestampUs,
    ) -> Result<Converted> {
        let views = self.targets.iter().map(|target| &target.view).collect();
        let Some(mut reader) = ChangeReader::new(views, &self.conditions, self.changes, now) else {
            return self.convert_rows(all, erased, now);
        };
        reader.has_second_keys = self.has_second_keys;
        let sent = SentMessages::of(all);
        let mut errors: BTreeMap<usize, String> = BTreeMap::new();

        // Find the rows of each message. All rows of JSON are converted together, however often tombstones come between them.
        let mut groups: Vec<Messages> = Vec::new();
        let mut origins: Vec<(usize, RowChange)> = Vec::new();
        let mut of_json = RowGroup::default();
        let mut lines: Vec<Bytes> = Vec::new();
        for (first, messages) in &sent.0 {
            let columns = match &messages.content {
                Content::Arrow(rows) => self.conditions.columns_of(rows).ok(),
                Content::Json(_) | Content::Unreadable(_) => None,
            };
            let mut of_arrow = RowGroup::default();
            for (at, envelope) in messages.envelopes.iter().enumerate() {
                let rows = self.read(&mut reader, (&messages.content, columns.as_ref()), at, envelope);
                let rows = rows.unwrap_or_else(|error| {
                    errors.insert(first + at, error.phrase().in_view().to_string());
                    Vec::new()
                });
                for ChangedRow { json, change } in rows {
                    let group = if json.is_some() { &mut of_json } else { &mut of_arrow };
                    let time = if self.changes.is_some() { Some(change.made_at) } else { envelope.time };
                    group.envelopes.push(Envelope { time, ..envelope.clone() });
                    group.origins.push((first + at, change));
                    lines.extend(json);
                }
            }
            if let Content::Arrow(rows) = &messages.content
                && let Some(rows) = self.selected_rows(rows, *first, &of_arrow.origins)?
            {
                groups.push(Messages { envelopes: of_arrow.envelopes, content: Content::Arrow(rows) });
                origins.extend(of_arrow.origins);
            }
        }
        groups.push(Messages { envelopes: of_json.envelopes, content: Content::Json(lines) });
        origins.extend(of_json.origins);

        // Convert them, and trace each row and each error back to its message.
        let mut converted = self.convert_rows(&groups, erased, now)?;
        for (row, rejected) in converted.rejected.drain(..) {
            errors.extend(origins.get(row).map(|(position, _)| (*position, rejected.error)));
        }
        let (positions, changes): (Vec<usize>, Vec<RowChange>) =
            converted.positions.iter().filter_map(|row| origins.get(*row).copied()).unzip();
        let mut order: Vec<usize> =
            (0..positions.len()).filter(|row| !errors.contains_key(&positions[*row])).collect();
        order.sort_by_key(|row| positions[*row]);
        converted.positions = positions;
        converted.changes = changes;
        converted.take_rows(&order)?;
        if self.changes == Some(Changes::Debezium) {
            for (target, rows) in self.targets.iter().zip(&mut converted.rows) {
                *rows = known_from_commits(rows, target.intake.schema(), &converted.changes, now)?;
            }
        }
        for (position, why) in errors {
            let mut rejected = sent.reject(position, why, now)?;
            if self.changes.is_some() && rejected.payload.is_none() {
                rejected.payload = Some(Bytes::from_static(TOMBSTONE));
            }
            converted.rejected.push((position, rejected));
        }
        Ok(Converted { sent, filtered: reader.counts, ..converted })
    }

    /// The rows of the message `at` of some content. `columns` are those of all its rows, if they could be read together.
    fn read(
        &self,
        reader: &mut ChangeReader<'_>,
        (content, columns): (&Content, Option<&ComparedColumns>),
        at: usize,
        envelope: &Envelope,
    ) -> Result<Vec<ChangedRow>> {
        let missing = || Error::Internal("a message has no content".into());
        match (content, columns) {
            (Content::Json(all), _) => reader.read_json(all.get(at).ok_or_else(missing)?, envelope),
            (Content::Arrow(rows), Some(columns)) => reader.read_arrow((rows, columns), at, envelope),
            (Content::Arrow(rows), None) => {
                let row = rows.slice(at, 1);
                reader.read_arrow((&row, &self.conditions.columns_of(&row)?), 0, envelope)
            }
            (Content::Unreadable(all), _) => match all.get(at).ok_or_else(missing)? {
                (_, None) if self.changes.is_some() => reader.read_tombstone(envelope),
                (why, _) => Err(Error::Invalid(why.clone())),
            },
        }
    }

    /// Some rows of a run whose first message has the position `first`, with their deletions marked. `None` if there are none.
    fn selected_rows(
        &self,
        rows: &RecordBatch,
        first: usize,
        origins: &[(usize, RowChange)],
    ) -> Result<Option<RecordBatch>> {
        if origins.is_empty() {
            return Ok(None);
        }
        let wanted =
            UInt64Array::from_iter_values(origins.iter().map(|(position, _)| (position - first) as u64));
        let rows = take_record_batch(rows, &wanted)?;
        if !origins.iter().any(|(_, change)| change.kind.deletes()) {
            return Ok(Some(rows));
        }
        let columns = self.conditions.columns_of(&rows)?;
        let deletions = origins.iter().enumerate().map(|(row, (_, change))| {
            change.kind.deletes() || (change.kind == ChangeKind::Plain && columns.is_deletion(row))
        });
        with_deletions(rows, deletions.collect()).map(Some)
    }
}

/// Raises created times to those of the database's commits, before which a change was unknown. Rows of snapshots keep theirs.
///
/// A whole second stands for its end. The change is known by now in any case, so lookups never wait for that end.
fn known_from_commits(
    rows: &RecordBatch,
    schema: &ViewSchema,
    changes: &[RowChange],
    now: TimestampUs,
) -> Result<RecordBatch> {
    let Some(position) = schema.created_time() else { return Ok(rows.clone()) };
    let stated = rows.column(position).as_primitive::<TimestampMicrosecondType>().iter();
    let times = stated.zip(changes).map(|(stated, change)| {
        let is_rounded = change.origin.is_some_and(|origin| origin.has_whole_seconds);
        let made_until = change.made_at.0.saturating_add(if is_rounded { REST_OF_SECOND_US } else { 0 });
        if change.kind == ChangeKind::Read { stated } else { stated.max(Some(made_until.min(now.0))) }
    });
    let mut columns = rows.columns().to_vec();
    columns[position] = Arc::new(times.collect::<TimestampMicrosecondArray>().with_timezone("UTC"));
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}
