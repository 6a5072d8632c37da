//! Finds the rank of stored rows, and the time from which each counts, for all definitions that read their history.

use std::ops::Range;

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array},
    compute::cast,
    datatypes::{Field, Int64Type, TimestampMicrosecondType},
};
use lineate_segment::{
    Rank,
    matcher::Visibility,
    run::{KeyRef, RowSource},
    schema::ViewSchema,
    versions::{EventIds, RowOrder, id_fields},
};
use lineate_types::{MatchMode, Revision, TimestampUs, ViewDefinition};

use super::copy_order::{RowVersion, remove_replaced};
use crate::{
    Result,
    read::{HistoryRuns, ViewRows, late_change_rule::readers_in_use, late_changes},
    replica::Replica,
};

/// How the definitions that share a history tell the versions of its rows apart.
pub(super) struct VersionRules {
    /// The ids by which values are matched.
    pub(super) ids: Vec<Field>,
    /// The ids of all definitions. If one is null, a copy would be a further event.
    all_ids: Vec<Field>,
    /// [`RowOrder::Stored`] if any definition has it. Then copies of undated rows stay undated, so that later corrections still win.
    order: RowOrder,
    /// Whether some definitions rank undated rows lowest, and others by their commit.
    orders_differ: bool,
    /// A definition in use for which pushed corrections count from the delay.
    pub(super) earlier_reader: Option<String>,
    visibility: Visibility,
}

/// The versions in a batch of stored rows.
pub(super) struct StoredVersions<'a> {
    rules: &'a VersionRules,
    ranks: &'a [Rank],
    ids: EventIds,
    all_ids: EventIds,
    visibility: Visibility,
}

impl VersionRules {
    pub(super) fn of(replica: &Replica, stored: &ViewRows) -> Self {
        let view = stored.view();
        let corrections = replica.commands.clock_corrections();
        let meta = replica.meta();
        let versions: Vec<&ViewDefinition> =
            meta.catalog().views().filter(|version| version.history == view.history).collect();
        let readers = readers_in_use(&meta, view.history);
        let revision =
            readers.iter().map(|(revision, _)| *revision).fold(view.revision, Revision::combined_with);
        let earlier_reader = readers
            .iter()
            .find(|(revision, _)| !revision.dates_late_changes())
            .map(|(_, reader)| reader.to_string());
        let has_order = |order: RowOrder| versions.iter().any(|version| RowOrder::of(version) == order);
        let order = if has_order(RowOrder::Stored) { RowOrder::Stored } else { RowOrder::Events };
        Self {
            ids: id_fields(view).unwrap_or_default(),
            all_ids: versions.iter().copied().filter_map(id_fields).flatten().collect(),
            order,
            earlier_reader,
            orders_differ: order == RowOrder::Stored
                && (view.identity.is_some() || has_order(RowOrder::Events)),
            visibility: Visibility {
                mode: MatchMode::Known,
                default_mode: view.default_mode(),
                snapshot: TimestampUs::MAX,
                ttl: None,
                corrections,
                withdrawals: stored.withdrawals().clone(),
                late_changes: late_changes(&meta, view, revision),
            },
        }
    }

    /// Takes rows of some runs. `rewritten` has the keys with several rows of one event time, ascending.
    pub(super) fn read<'a>(
        &'a self,
        runs: &HistoryRuns,
        rows: &RecordBatch,
        ranks: &'a [Rank],
        rewritten: &[KeyRef<'_>],
    ) -> Result<StoredVersions<'a>> {
        let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
        Ok(StoredVersions {
            rules: self,
            ranks,
            ids: event_ids(rows, &self.ids)?,
            all_ids: event_ids(rows, &self.all_ids)?,
            visibility: self.visibility.with_late_changes(&runs, rewritten)?,
        })
    }
}

impl StoredVersions<'_> {
    /// The created time with which a loaded copy counts from the same time as a row.
    pub(super) fn known_at(&self, rank: &Rank) -> Option<TimestampUs> {
        let visible_at = self.visibility.visible_at(rank);
        if rank.created_time.is_some_and(|created| visible_at > created.max(rank.event_time)) {
            return Some(visible_at);
        }
        self.rules.order.key(*rank, &self.visibility.corrections).created_time
    }

    /// Takes all rows of one key and event time, and returns those that count at some time, in ascending order of rank.
    pub(super) fn that_count(&self, rows: Range<usize>, deleted: &BooleanArray) -> Vec<RowVersion<'_>> {
        let clock = &self.visibility.corrections;
        // Rows are in stored order, so the last one has the greatest created time.
        let last = rows.end - 1;
        let mut versions = Vec::with_capacity(rows.len());
        for row in rows {
            let rank = self.ranks[row];
            let id = self.ids.get(row);
            // An undated copy would overtake a later dated row where it ranks by its commit. If that row replaces it, it needs no copy.
            let would_overtake = self.rules.orders_differ
                && rank.created_time.is_none()
                && self.ranks[last].created_time > Some(clock.time_of(rank.commit_time));
            if would_overtake && id.is_some() && id == self.ids.get(last) {
                continue;
            }
            versions.push(RowVersion {
                row,
                id,
                ranks_at: self.rules.order.key(rank, clock).created_time,
                known_at: self.known_at(&rank),
                is_deleted: deleted.value(row),
                can_be_copied: !would_overtake && self.all_ids.get(row).is_some(),
                gets_values: false,
            });
        }
        versions.sort_by_key(|version| Rank { created_time: version.ranks_at, ..self.ranks[version.row] });
        remove_replaced(&mut versions);
        versions
    }
}

/// The columns of a view without the features that are no part of its identity.
pub(super) fn schema_of_ids(view: &ViewDefinition) -> ViewSchema {
    let id_columns = id_fields(view).unwrap_or_default();
    let mut narrow = view.clone();
    narrow.features.retain(|feature| id_columns.iter().any(|id| id.name() == feature.column.as_str()));
    ViewSchema::of(&narrow)
}

/// The ranks of rows with the columns of `schema.stored(true)`.
pub fn ranks_of(rows: &RecordBatch, schema: &ViewSchema) -> Vec<Rank> {
    let event_times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
    let commit_times = rows.column(schema.deleted() + 1).as_primitive::<TimestampMicrosecondType>();
    let ordinals = rows.column(schema.deleted() + 2).as_primitive::<Int64Type>();
    let rank = |row: usize| Rank {
        event_time: TimestampUs(event_times.value(row)),
        created_time: created_time(rows, schema, row),
        commit_time: TimestampUs(commit_times.value(row)),
        ordinal: ordinals.value(row),
    };
    (0..rows.num_rows()).map(rank).collect()
}

pub(super) fn created_time(rows: &RecordBatch, schema: &ViewSchema, row: usize) -> Option<TimestampUs> {
    let times = rows.column(schema.created_time()?).as_primitive::<TimestampMicrosecondType>();
    times.is_valid(row).then(|| TimestampUs(times.value(row)))
}

pub(super) fn stated_time(rows: &RecordBatch, schema: &ViewSchema, row: usize) -> Option<TimestampUs> {
    let times = rows.column(schema.stated_time()?).as_primitive::<TimestampMicrosecondType>();
    times.is_valid(row).then(|| TimestampUs(times.value(row)))
}

/// Converts the ids to the types of `ids`, as the release of held rows does. A row has no id if that fails.
pub(super) fn event_ids(rows: &RecordBatch, ids: &[Field]) -> Result<EventIds> {
    let mut columns: Vec<ArrayRef> = Vec::with_capacity(ids.len());
    for id in ids {
        let stored = rows.column(rows.schema_ref().index_of(id.name())?);
        columns.push(
            cast(stored, id.data_type()).unwrap_or_else(|_| new_null_array(id.data_type(), stored.len())),
        );
    }
    Ok(EventIds::of(&columns)?)
}
