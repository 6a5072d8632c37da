//! Reduces each row of a table or view to a few numbers, whose order brings together the rows that must be compared.

use std::collections::HashSet;

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    datatypes::{Int64Type, TimestampMicrosecondType},
};
use lineate_node::Result;
use lineate_segment::{
    schema::ViewSchema,
    versions::{RowOrder, id_fields, sort_keys},
};
use lineate_state::catalog::{
    Catalog,
    sources::{TIMESTAMP, is_timed_by_source},
};
use lineate_types::{EventIdentity, Hash, TimestampUs, ViewDefinition};

/// The numbers of a [`RowDigest`].
pub(super) const DIGEST_WORDS: usize = 13;
/// The slot of a row whose event time only says when it was read.
pub(super) const PRESENT: i64 = i64::MAX;
/// With more rejected rows, a comparison deletes nothing.
const MOST_REJECTED_KEYS: usize = 250_000;

/// The first half of a hash.
pub(super) type Fingerprint = [i64; 2];

/// Where a row is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum RowSide {
    #[default]
    View,
    HeldView,
    Table,
    /// A version from which the view was filled.
    Origin,
}

/// What a comparison needs of a row. Digests are sorted by their fields in this order. Times are in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RowDigest {
    /// The key in a view without an identity, the id of an event, or else all that tells the row from others.
    pub(super) group: Fingerprint,
    /// The event time or [`PRESENT`], and the key. The rows of one group and slot are versions of each other.
    pub(super) slot: [i64; 2],
    pub(super) side: RowSide,
    /// The greatest version of a side counts. For a stored row, it ends with the commit time and the ordinal.
    pub(super) rank: [i64; 3],
    /// The number of the row on its side.
    pub(super) position: i64,
    /// A hash of the features. It is zero for all deletions.
    pub(super) values: i64,
    pub(super) event_time: i64,
    /// The created time. Without one, it is the commit time of a stored row, and the least time for a row of the table.
    pub(super) known: i64,
    pub(super) is_deleted: bool,
    /// It is an event without an id, so nothing can replace or delete it.
    pub(super) is_anonymous: bool,
    /// In the table: a rule holds it. In the view: a rejected row may be its next version.
    pub(super) is_stopped: bool,
    /// It is an event in the table that has an erased key. It is never written, but still outranks the earlier versions.
    pub(super) is_erased: bool,
    /// It was loaded from an earlier file of an uploaded table. Only such rows are removed if that table lacks them.
    pub(super) is_own: bool,
}

/// The stored rows that rejected rows of a table may stand for. These have not vanished.
#[derive(Default)]
pub(in crate::commit) struct RejectedKeys {
    keys: HashSet<Fingerprint>,
    /// The same keys with their event times, as far as these could be read.
    events: HashSet<(Fingerprint, Option<i64>)>,
    /// Set if they can be any rows.
    pub(in crate::commit) covers_all: bool,
}

/// Digests the canonical rows of one view version.
pub(super) struct RowDigester {
    schema: ViewSchema,
    identity: Option<EventIdentity>,
    ids: Vec<usize>,
    /// The features, without those that say when a row was read.
    values: Vec<usize>,
    /// Those of them that all versions of the history have. An added feature must not make an anonymous event a new one.
    lasting_values: Vec<usize>,
    ranks_undated_lowest: bool,
    is_timed_by_source: bool,
    /// With a cursor, `__timestamp` is its value. Only rows without one have the time of the comparison.
    has_cursor: bool,
    /// Whether a slot has the created time in place of the key.
    is_of_history: bool,
    at: i64,
}

impl RowDigest {
    pub(super) fn to_words(self) -> [i64; DIGEST_WORDS] {
        let Self { group, slot, side, rank, position, values, event_time, known, .. } = self;
        let flags = i64::from(self.is_deleted)
            + 2 * i64::from(self.is_anonymous)
            + 4 * i64::from(self.is_stopped)
            + 8 * i64::from(self.is_erased)
            + 16 * i64::from(self.is_own);
        let side = side as i64;
        [
            group[0], group[1], slot[0], slot[1], side, rank[0], rank[1], rank[2], position, values,
            event_time, known, flags,
        ]
    }

    pub(super) fn from_words(words: [i64; DIGEST_WORDS]) -> Self {
        let [.., position, values, event_time, known, flags] = words;
        Self {
            group: [words[0], words[1]],
            slot: [words[2], words[3]],
            side: match words[4] {
                0 => RowSide::View,
                1 => RowSide::HeldView,
                2 => RowSide::Table,
                _ => RowSide::Origin,
            },
            rank: [words[5], words[6], words[7]],
            position,
            values,
            event_time,
            known,
            is_deleted: flags & 1 != 0,
            is_anonymous: flags & 2 != 0,
            is_stopped: flags & 4 != 0,
            is_erased: flags & 8 != 0,
            is_own: flags & 16 != 0,
        }
    }
}

impl RejectedKeys {
    /// Adds rows that begin with so many keys and an event time. That time is unknown if it is the one of their envelope.
    pub(in crate::commit) fn add(
        &mut self,
        rows: &RecordBatch,
        keys: usize,
        of_envelope: Option<TimestampUs>,
    ) -> Result<()> {
        self.covers_all |= self.events.len() >= MOST_REJECTED_KEYS;
        if self.covers_all {
            return Ok(());
        }
        let times = rows.column(keys).as_primitive::<TimestampMicrosecondType>();
        for (key, time) in fingerprints(rows, 0..keys)?.into_iter().zip(times.values()) {
            self.keys.insert(key);
            self.events.insert((key, (of_envelope != Some(TimestampUs(*time))).then_some(*time)));
        }
        Ok(())
    }

    fn covers(&self, key: Fingerprint, time: i64, is_event: bool) -> bool {
        let has_time = || self.events.contains(&(key, None)) || self.events.contains(&(key, Some(time)));
        self.covers_all || (self.keys.contains(&key) && (!is_event || has_time()))
    }
}

impl RowDigester {
    pub(super) fn new(catalog: &Catalog, view: &ViewDefinition, has_cursor: bool, at: TimestampUs) -> Self {
        let schema = ViewSchema::of(view);
        let id_columns = id_fields(view).unwrap_or_default();
        let ids = id_columns.iter().filter_map(|id| schema.arrow().index_of(id.name()).ok()).collect();
        let mut values = Vec::new();
        let mut lasting_values = Vec::new();
        for (feature, position) in view.features.iter().zip(schema.features()) {
            if view.source_of(&feature.name) == Some(TIMESTAMP) {
                continue;
            }
            values.push(position);
            let mut versions = catalog.views_in(view.history);
            if versions.all(|version| version.features.iter().any(|other| other.column == feature.column)) {
                lasting_values.push(position);
            }
        }
        Self {
            schema,
            identity: view.identity.clone(),
            ids,
            values,
            lasting_values,
            ranks_undated_lowest: view.identity.is_none() && RowOrder::of(view) == RowOrder::Stored,
            is_timed_by_source: is_timed_by_source(view),
            has_cursor,
            is_of_history: false,
            at: at.0,
        }
    }

    /// Groups rows by key, and gives each created time its own slot. Rows without one are in the first slot.
    pub(super) fn of_history(catalog: &Catalog, view: &ViewDefinition) -> Self {
        let plain = Self::new(catalog, view, false, TimestampUs::MAX);
        Self { identity: None, ids: Vec::new(), is_timed_by_source: false, is_of_history: true, ..plain }
    }

    /// Returns a digest for each row, from the position `first` on. Stored rows must end with their commit times and ordinals.
    pub(super) fn digests(
        &self,
        rows: &RecordBatch,
        side: RowSide,
        first: i64,
        rejected: &RejectedKeys,
    ) -> Result<Vec<RowDigest>> {
        let schema = &self.schema;
        let times = |column: usize| rows.column(column).as_primitive::<TimestampMicrosecondType>();
        let event_times = times(schema.event_time());
        let created_times = schema.created_time().map(times);
        let deleted = rows.column(schema.deleted()).as_boolean();
        let keys = fingerprints(rows, schema.key_columns())?;
        let ids = fingerprints(rows, self.ids.iter().copied())?;
        let values = fingerprints(rows, self.values.iter().copied())?;
        let is_anonymous_at = |row: usize| {
            self.identity == Some(EventIdentity::Row)
                || self.ids.iter().any(|id| rows.column(*id).is_null(row))
        };
        let contents = if (0..rows.num_rows()).any(is_anonymous_at) {
            fingerprints(rows, self.lasting_values.iter().copied())?
        } else {
            Vec::new()
        };

        let mut digests = Vec::with_capacity(rows.num_rows());
        for (row, key) in keys.into_iter().enumerate() {
            let event_time = event_times.value(row);
            let created = created_times.filter(|all| all.is_valid(row)).map(|all| all.value(row));
            let is_anonymous = is_anonymous_at(row);
            let is_stamped = self.is_timed_by_source && (!self.has_cursor || event_time == self.at);
            let is_present =
                is_stamped && (is_anonymous || (self.identity.is_none() && side != RowSide::View));
            let group = if is_anonymous {
                contents[row]
            } else if self.ids.is_empty() {
                key
            } else {
                ids[row]
            };
            let (rank, known) = if side == RowSide::Table {
                // Created times that the conversion has filled in are not before the comparison, so they all tie.
                (
                    [event_time, created.map_or(self.at, |time| time.min(self.at)), 0],
                    created.unwrap_or(i64::MIN),
                )
            } else {
                let commit = times(schema.deleted() + 1).value(row);
                let ordinal = rows.column(schema.deleted() + 2).as_primitive::<Int64Type>().value(row);
                let undated = if self.ranks_undated_lowest { i64::MIN } else { commit };
                ([created.unwrap_or(undated), commit, ordinal], created.unwrap_or(commit))
            };
            let within_time = if self.is_of_history { created.unwrap_or(i64::MIN) } else { key[0] };
            digests.push(RowDigest {
                group,
                slot: [if is_present { PRESENT } else { event_time }, within_time],
                side,
                rank,
                position: first + row as i64,
                values: if deleted.value(row) { 0 } else { values[row][0] | 1 },
                event_time,
                known,
                is_deleted: deleted.value(row),
                is_anonymous,
                is_stopped: side == RowSide::View
                    && rejected.covers(key, event_time, self.identity.is_some()),
                is_erased: false,
                is_own: false,
            });
        }
        Ok(digests)
    }
}

/// For each row, the fingerprint of its values in some columns. They must not be stored.
pub(super) fn fingerprints(
    rows: &RecordBatch,
    columns: impl Iterator<Item = usize>,
) -> Result<Vec<Fingerprint>> {
    let columns: Vec<ArrayRef> = columns.map(|column| rows.column(column).clone()).collect();
    if columns.is_empty() {
        return Ok(vec![[0, 0]; rows.num_rows()]);
    }
    let encoded = sort_keys(&columns)?;
    let fingerprint = |row: usize| {
        let hash = Hash::of(encoded.row(row).data());
        let (words, _) = hash.as_bytes().as_chunks::<8>();
        [i64::from_le_bytes(words[0]), i64::from_le_bytes(words[1])]
    };
    Ok((0..rows.num_rows()).map(fingerprint).collect())
}
