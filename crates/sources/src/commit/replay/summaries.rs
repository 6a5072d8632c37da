//! Reduces rows to what a replay compares. The rows of all versions are summarised in the columns of the newest one.

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, new_null_array},
    compute::cast,
    datatypes::TimestampMicrosecondType,
};
use lineate_bulk::same_feature;
use lineate_node::Result;
use lineate_segment::{
    schema::ViewSchema,
    versions::{EventIds, id_fields, sort_keys},
};
use lineate_types::{EventIdentity, Hash, ViewDefinition};
use minicbor::{Decode, Encode};

/// The number of partitions by a digest.
const DIGEST_PARTITIONS: u64 = 512;
/// The consecutive numbers of rows in one partition.
pub(super) const NUMBERS_IN_PARTITION: u64 = 256 * 1024;

/// Half of a hash.
pub(super) type Digest = (u64, u64);

#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
pub(super) struct RowSummary {
    /// Of the keys and the event time.
    #[n(0)]
    pub(super) place: Digest,
    /// Of the id. Rows of one place and id are versions of each other. `None` for an event of its own.
    #[n(1)]
    pub(super) id: Option<Digest>,
    /// Of all columns but the created time.
    #[n(2)]
    pub(super) content: Digest,
    /// The created time. In a message, `None` leaves it to the arrival.
    #[n(3)]
    pub(super) created: Option<i64>,
    #[n(4)]
    pub(super) event_time: i64,
    /// A bit for each feature that has a value. Beyond 64 features, they share bits.
    #[n(5)]
    pub(super) value_bits: u64,
    /// The number of those features.
    #[n(6)]
    pub(super) value_count: u32,
    #[n(7)]
    pub(super) is_deletion: bool,
}

/// What one version of the view makes of a message.
#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
pub(super) struct MessageRow {
    /// It follows the order of the source, and is the same in all versions.
    #[n(0)]
    pub(super) number: u64,
    #[n(1)]
    pub(super) row: RowSummary,
    /// Stored rows that were committed from this time on can all stand for it, since its table was compared or read again.
    #[n(2)]
    pub(super) repeats_from: Option<i64>,
    /// In the newest version: its position among the spooled rows.
    #[n(3)]
    pub(super) position: u64,
    /// Whether it may become a row without having been one. An erasure or the retention may have removed it.
    #[n(4)]
    pub(super) may_be_added: bool,
    /// Whether it only keeps out the versions that it outranks, because a rule holds it or it has an erased key.
    #[n(5)]
    pub(super) only_outranks: bool,
}

#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
pub(super) struct StoredRow {
    /// Its position among all scanned rows.
    #[n(0)]
    pub(super) number: u64,
    /// Its created time says from when it counts, and is only `None` if the newest version has no such column.
    #[n(1)]
    pub(super) row: RowSummary,
    /// The time of day of its commit.
    #[n(2)]
    pub(super) committed: i64,
    #[n(3)]
    pub(super) ordinal: i64,
    #[n(4)]
    pub(super) standing: Standing,
}

/// Where a stored row is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(super) enum Standing {
    /// The newest version reads it.
    #[default]
    #[n(0)]
    Live,
    #[n(1)]
    Withdrawn,
    /// It is in an earlier history.
    #[n(2)]
    Earlier,
}

impl RowSummary {
    pub(super) fn partition(&self) -> u64 {
        self.place.0 % DIGEST_PARTITIONS
    }

    pub(super) fn identity(&self) -> (Digest, Option<Digest>) {
        (self.place, self.id)
    }

    pub(super) fn lacks_value_of(&self, old: &Self) -> bool {
        (old.value_bits & !self.value_bits) != 0 || old.value_count > self.value_count
    }
}

/// Summarises rows that begin with the canonical columns of `version`. A feature that this lacks counts as null, as in its stored rows.
pub(super) fn summarise(
    rows: &RecordBatch,
    version: &ViewDefinition,
    newest: &ViewDefinition,
) -> Result<Vec<RowSummary>> {
    let schema = ViewSchema::of(version);
    let target = ViewSchema::of(newest);
    let id_columns = id_fields(newest).unwrap_or_default();
    let mut columns: Vec<ArrayRef> = rows.columns()[..=schema.event_time()].to_vec();
    let places = sort_keys(&columns)?;
    let mut ids: Vec<ArrayRef> = Vec::new();
    for (feature, field) in newest.features.iter().zip(target.feature_fields()) {
        let own = same_feature(version, newest, feature);
        let position = own.and_then(|own| schema.arrow().index_of(own.column.as_str()).ok());
        let values = position.and_then(|position| cast(rows.column(position), field.data_type()).ok());
        let values = values.unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows()));
        if id_columns.iter().any(|id| id.name() == field.name()) {
            ids.push(values.clone());
        }
        columns.push(values);
    }
    let mut present = vec![(0_u64, 0_u32); rows.num_rows()];
    for (feature, values) in columns[schema.event_time() + 1..].iter().enumerate() {
        for (row, (bits, count)) in present.iter_mut().enumerate() {
            if values.is_valid(row) {
                *bits |= 1_u64 << (feature % 64);
                *count += 1;
            }
        }
    }
    let event_times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
    let deletions = rows.column(schema.deleted()).as_boolean();
    columns.push(rows.column(schema.deleted()).clone());
    let contents = sort_keys(&columns)?;
    let ids = EventIds::of(&ids)?;
    let has_versions = newest.identity != Some(EventIdentity::Row);
    let created =
        schema.created_time().map(|column| rows.column(column).as_primitive::<TimestampMicrosecondType>());
    let summary = |row: usize| RowSummary {
        place: digest(places.row(row).as_ref()),
        id: if has_versions { ids.get(row).map(digest) } else { None },
        content: digest(contents.row(row).as_ref()),
        created: created.filter(|times| times.is_valid(row)).map(|times| times.value(row)),
        event_time: event_times.value(row),
        value_bits: present[row].0,
        value_count: present[row].1,
        is_deletion: deletions.value(row),
    };
    Ok((0..rows.num_rows()).map(summary).collect())
}

fn digest(bytes: &[u8]) -> Digest {
    let half = Hash::of(bytes).as_bytes().first_chunk().map_or(0, |half| u128::from_le_bytes(*half));
    ((half >> 64) as u64, half as u64)
}
