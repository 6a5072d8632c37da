//! Finds the stored versions of some rows with their values, so that a change can be told from a message that is delivered again.

use std::sync::Arc;

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::TimestampMicrosecondType,
};
use foldhash::{HashMap, HashSet};
use lineate_node::{Error, Result, sources::rejected};
use lineate_replica::read::{WantedRows, ranks_of};
use lineate_segment::{
    Rank,
    matcher::Spine,
    merge::{Scan, ScannedKeys},
    run::{KeyRef, RowSource},
    schema::ViewSchema,
    segment::TimeRange,
};
use lineate_types::{EntityKey, Hash, TimestampUs, ViewDefinition};
use serde_json::Value;

use super::{
    SourceWriter,
    erased_rows::{entity_keys, id_positions},
    reconcile::values_of_row,
};

/// The most versions that are kept of one row. Those in the middle are forgotten.
const MOST_VERSIONS: usize = 64;

/// Which event times the versions of one row can have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionTimes {
    Same,
    Any,
}

/// What all versions of a row have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct VersionGroup {
    key: EntityKey,
    /// `None` with [`VersionTimes::Any`].
    event_time: Option<TimestampUs>,
    ids: Vec<Value>,
}

/// A version that is stored, or about to be.
#[derive(Clone, Copy)]
pub(super) struct ValuedVersion {
    pub(super) rank: Rank,
    /// See [`hash_of_values`].
    pub(super) values: Hash,
    pub(super) is_deleted: bool,
}

impl SourceWriter<'_> {
    /// The stored versions of those groups that have any, in ascending order of rank. Reads no features of other keys and times.
    pub(super) async fn stored_values(
        &self,
        view: &ViewDefinition,
        groups: HashSet<VersionGroup>,
        times: VersionTimes,
    ) -> Result<HashMap<VersionGroup, Vec<ValuedVersion>>> {
        let mut found: HashMap<VersionGroup, Vec<ValuedVersion>> = HashMap::default();
        if groups.is_empty() {
            return Ok(found);
        }
        let event_times = TimeRange {
            min: groups.iter().filter_map(|group| group.event_time).min().unwrap_or(TimestampUs::MIN),
            max: groups.iter().filter_map(|group| group.event_time).max().unwrap_or(TimestampUs::MAX),
        };
        let keys: Vec<EntityKey> = groups.iter().map(|group| group.key.clone()).collect();
        let listed: Vec<Option<EntityKey>> = keys.iter().cloned().map(Some).collect();
        let wanted = WantedRows { keys: Some(keys), event_times, ..WantedRows::EVERYTHING };
        let up_to = rejected::read_point(self.node).await?;
        let withdrawn = self.node.meta().read().withdrawn(view.recorded_history()).until(up_to);
        let view = Arc::new(view.clone());
        let stored = self.node.reads().open_rows(view.clone(), up_to, wanted, Arc::default()).await?;
        let reading = tokio::task::spawn_blocking(move || {
            let schema = ViewSchema::of(&view);
            let mut places: HashMap<&[u8], HashSet<TimestampUs>> = HashMap::default();
            for group in &groups {
                places.entry(group.key.as_bytes()).or_default().extend(group.event_time);
            }
            let is_wanted = |key: KeyRef<'_>, rank: &Rank| {
                places.get(key.bytes).is_some_and(|own| own.is_empty() || own.contains(&rank.event_time))
                    && !withdrawn.has(rank.commit_time)
            };
            let note = |batch: &RecordBatch| -> Result<()> {
                // Stored rows begin with the canonical columns.
                let rows = RecordBatch::try_new(
                    schema.arrow().clone(),
                    batch.columns()[..=schema.deleted()].to_vec(),
                )?;
                let deleted = rows.column(schema.deleted()).as_boolean();
                let ranks = ranks_of(batch, &schema);
                for (row, group) in version_groups(&rows, &view, times)?.into_iter().enumerate() {
                    let Some(group) = group.filter(|group| groups.contains(group)) else { continue };
                    let values = hash_of_values(&rows, &schema, row);
                    let version = ValuedVersion { rank: ranks[row], values, is_deleted: deleted.value(row) };
                    add_version(found.entry(group).or_default(), version);
                }
                Ok(())
            };
            let spine = Spine::new(&listed, &vec![TimestampUs::MAX; listed.len()])?;
            let runs: Vec<&dyn RowSource> = stored.runs().iter().map(AsRef::as_ref).collect();
            let columns = schema.stored(true);
            let scan = Scan {
                runs: &runs,
                keys: ScannedKeys::Listed(&spine),
                schema: &columns,
                first_rows: usize::MAX,
            };
            scan.versions(is_wanted, note)?;
            Ok::<_, Error>(found)
        });
        reading.await?
    }
}

/// The rank of a row that is about to be written.
pub(super) fn uncommitted_rank(event_time: TimestampUs, created: TimestampUs, row: usize) -> Rank {
    Rank { event_time, created_time: Some(created), commit_time: TimestampUs::MAX, ordinal: row as i64 }
}

/// Inserts a version after all that do not outrank it.
pub(super) fn add_version(versions: &mut Vec<ValuedVersion>, version: ValuedVersion) {
    let position = versions.partition_point(|other| other.rank <= version.rank);
    versions.insert(position, version);
    if versions.len() > MOST_VERSIONS {
        versions.remove(MOST_VERSIONS / 2);
    }
}

/// The group of each canonical row. An event whose id is null has none, since nothing replaces it.
pub(super) fn version_groups(
    rows: &RecordBatch,
    view: &ViewDefinition,
    times: VersionTimes,
) -> Result<Vec<Option<VersionGroup>>> {
    let event_times =
        rows.column(ViewSchema::of(view).event_time()).as_primitive::<TimestampMicrosecondType>();
    let id_columns = id_positions(view);
    let group = |(row, key): (usize, Option<EntityKey>)| {
        let ids: Vec<Value> =
            id_columns.iter().flat_map(|at| values_of_row(rows, *at..*at + 1, row)).collect();
        if ids.contains(&Value::Null) {
            return None;
        }
        let event_time = (times == VersionTimes::Same).then(|| TimestampUs(event_times.value(row)));
        Some(VersionGroup { key: key?, event_time, ids })
    };
    Ok(entity_keys(rows, view)?.into_iter().enumerate().map(group).collect())
}

/// The hash of the features and the tombstone mark of a canonical row. It is never stored.
pub(super) fn hash_of_values(rows: &RecordBatch, schema: &ViewSchema, row: usize) -> Hash {
    let values = values_of_row(rows, schema.features().start..schema.deleted() + 1, row);
    Hash::of(Value::Array(values).to_string().as_bytes())
}
