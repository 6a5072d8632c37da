//! Finds the stored and held versions of some events with their values.

use std::{
    hash::BuildHasher,
    iter::once,
    sync::{Arc, LazyLock},
};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, new_null_array},
    compute::cast,
    datatypes::TimestampMicrosecondType,
};
use foldhash::{HashMap, HashSet, quality::RandomState};
use lineate_segment::{
    Rank,
    matcher::Spine,
    merge::{Scan, ScannedKeys},
    run::{EncodedKeys, KeyRef, RowSource},
    schema::ViewSchema,
    segment::TimeRange,
    versions::{id_fields, sort_keys},
};
use lineate_state::meta::Meta;
use lineate_types::{EntityKey, Feature, TimestampUs, ViewDefinition};

use super::event::forget_middle;
use crate::{
    Result,
    read::{
        HistoryRuns, ViewRows, WantedRows,
        pending::stored_versions::{event_ids, ranks_of, schema_of_ids, stated_time},
    },
    replica::Replica,
};

/// From so many versions of an event on, those in the middle are forgotten.
const MANY_VERSIONS: usize = 256;

/// It differs from process to process, so that clients cannot choose rows that collide.
pub(super) static HASHING: LazyLock<RandomState> = LazyLock::new(RandomState::default);

/// What all versions of an event or a state have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventName {
    pub(super) key: Vec<u8>,
    pub(super) id: Vec<u8>,
    /// `None` if its versions can have any.
    pub(super) event_time: Option<TimestampUs>,
}

/// Which event times the versions of one event can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionTimes {
    /// One.
    Same,
    /// Any.
    Any,
}

/// A version in a view or among its held rows.
#[derive(Debug, Clone, Copy)]
pub struct StoredVersion {
    /// Its rank.
    pub rank: Rank,
    /// See [`ViewDefinition::stated_time`].
    pub stated: Option<TimestampUs>,
    /// See [`value_hashes`].
    pub values: Option<u64>,
    /// Whether its write was withdrawn.
    pub is_withdrawn: bool,
    /// Whether a rule has held it.
    pub is_held: bool,
}

/// The versions of events, in no particular order.
pub(super) type FoundVersions = HashMap<EventName, Vec<StoredVersion>>;

/// The name of each of some rows, which have at least the ids. An event whose id is null has none, since nothing replaces it.
///
/// # Errors
/// The rows are not those of the view.
pub fn event_names(
    view: &ViewDefinition,
    schema: &ViewSchema,
    rows: &RecordBatch,
    times: VersionTimes,
) -> Result<Vec<Option<EventName>>> {
    let keys = EncodedKeys::of(rows, schema)?;
    let ids = event_ids(rows, &id_fields(view).unwrap_or_default())?;
    let event_times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
    let name = |(row, key): (usize, KeyRef<'_>)| {
        let event_time = (times == VersionTimes::Same).then(|| TimestampUs(event_times.value(row)));
        Some(EventName { key: key.bytes.to_vec(), id: ids.get(row)?.to_vec(), event_time })
    };
    Ok(keys.iter().enumerate().map(name).collect())
}

/// The hash of the features of each canonical row, or `None` for a deletion. It must not be stored.
///
/// # Errors
/// The values of a column cannot be compared.
pub fn value_hashes(schema: &ViewSchema, rows: &RecordBatch) -> Result<Vec<Option<u64>>> {
    // With the tombstone mark, there is at least one column.
    let values = sort_keys(&rows.columns()[schema.features().start..=schema.deleted()])?;
    let deleted = rows.column(schema.deleted()).as_boolean().values();
    let hash = |row: usize| (!deleted.value(row)).then(|| HASHING.hash_one(values.row(row).data()));
    Ok((0..rows.num_rows()).map(hash).collect())
}

/// The versions that a view and some definitions of its `held` rows have of some events, which all have the same [`VersionTimes`].
/// Held versions are found even if they were discarded since. Reads no other features. Blocks.
///
/// # Errors
/// A segment is missing or damaged.
pub fn stored_versions(
    replica: &Replica,
    view: &ViewDefinition,
    held: &[ViewDefinition],
    events: &HashSet<EventName>,
) -> Result<HashMap<EventName, Vec<StoredVersion>>> {
    let mut found = FoundVersions::default();
    let Some(any_event) = events.iter().next() else { return Ok(found) };
    let times = if any_event.event_time.is_some() { VersionTimes::Same } else { VersionTimes::Any };
    let schema = ViewSchema::of(view);
    for (searched, is_held) in once((view, false)).chain(held.iter().map(|held| (held, true))) {
        let mut places = places_of(events);
        let stored = open(replica, searched, &places)?;

        // Where an id can have any time, the ids alone say which rows are needed.
        if !is_held && times == VersionTimes::Any && id_fields(view).is_some_and(|ids| !ids.is_empty()) {
            places.clear();
            for_each_id(view, stored.runs(), events, |event, rank, _| {
                places.entry(&event.key).or_default().insert(rank.event_time);
            })?;
        }
        let searched_schema = ViewSchema::of(searched);
        scan(stored.runs(), &searched_schema, &places, |rows| {
            let ranks = ranks_of(rows, &searched_schema);
            let rows = if is_held { &as_rows_of(replica, view, searched, rows)? } else { rows };
            let names = event_names(view, &schema, rows, times)?;
            let found_rows = names.into_iter().zip(value_hashes(&schema, rows)?).zip(ranks);
            for (row, ((name, values), rank)) in found_rows.enumerate() {
                let Some(name) = name.filter(|name| events.contains(name)) else { continue };
                // Among held rows, a deletion only says that its row is no longer held.
                let is_withdrawn =
                    (is_held && values.is_none()) || stored.withdrawals().has(rank.commit_time);
                let version = StoredVersion {
                    rank,
                    stated: stated_time(rows, &schema, row),
                    values,
                    is_withdrawn,
                    is_held,
                };
                add_version(found.entry(name).or_default(), version);
            }
            Ok(())
        })?;
    }
    Ok(found)
}

/// A view, and then the newest definition for each history of its held rows.
pub(super) fn searched_views<'m>(
    meta: &'m Meta,
    view: &'m ViewDefinition,
) -> impl Iterator<Item = &'m ViewDefinition> {
    let mut held = meta.catalog().held_versions(view);
    held.reverse();
    held.dedup_by_key(|held| held.history);
    [view].into_iter().chain(held.into_iter().filter(|held| held.keys == view.keys))
}

/// Passes the stored rows with the keys and ids of some events to `take`, whatever their event times, and says which are deletions. Reads no other feature.
pub(super) fn for_each_id<'e>(
    view: &ViewDefinition,
    runs: &HistoryRuns,
    events: &'e HashSet<EventName>,
    mut take: impl FnMut(&'e EventName, Rank, bool),
) -> Result<()> {
    let schema = schema_of_ids(view);
    scan(runs, &schema, &places_of(events), |rows| {
        let names = event_names(view, &schema, rows, VersionTimes::Any)?;
        let deleted = rows.column(schema.deleted()).as_boolean().values();
        for ((name, rank), is_deleted) in names.into_iter().zip(ranks_of(rows, &schema)).zip(deleted) {
            if let Some(event) = name.and_then(|name| events.get(&name)) {
                take(event, rank, is_deleted);
            }
        }
        Ok(())
    })
}

/// Converts held rows to the canonical columns of their view. A value that does not fit becomes null.
pub(super) fn as_rows_of(
    replica: &Replica,
    view: &ViewDefinition,
    held: &ViewDefinition,
    rows: &RecordBatch,
) -> Result<RecordBatch> {
    // The view and its held rows can have different columns for a feature, and both can have renamed it since.
    let meta = replica.meta();
    let newest = meta.catalog().view_versions(&view.project, &view.name).pop().unwrap_or(view);
    let newest_held = meta.catalog().held_versions(view).pop().unwrap_or(held);
    let held_column = |feature: &Feature| {
        let (_, today) = newest_held.feature(same_feature(newest, feature)?.name.as_str())?;
        rows.column_by_name(same_feature(held, today)?.column.as_str())
    };
    let (schema, held_schema) = (ViewSchema::of(view), ViewSchema::of(held));
    let mut sources: Vec<Option<&ArrayRef>> =
        rows.columns()[..=held_schema.event_time()].iter().map(Some).collect();
    sources
        .extend(schema.created_time().map(|_| held_schema.created_time().map(|column| rows.column(column))));
    sources.extend(schema.stated_time().map(|_| held_schema.stated_time().map(|column| rows.column(column))));
    sources.extend(view.features.iter().map(held_column));
    sources.push(Some(rows.column(held_schema.deleted())));
    let columns = sources.into_iter().zip(schema.arrow().fields()).map(|(source, field)| {
        let converted = source.and_then(|values| cast(values, field.data_type()).ok());
        converted.unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows()))
    });
    Ok(RecordBatch::try_new(schema.arrow().clone(), columns.collect())?)
}

/// The same feature in another version of its view.
fn same_feature<'v>(version: &'v ViewDefinition, feature: &Feature) -> Option<&'v Feature> {
    let same_column = version.features.iter().find(|other| other.column == feature.column);
    same_column.or_else(|| version.features.iter().find(|other| other.name == feature.name))
}

/// The event times that are wanted of each key. If there are none, all are.
type Places<'e> = HashMap<&'e [u8], HashSet<TimestampUs>>;

fn places_of(events: &HashSet<EventName>) -> Places<'_> {
    let mut places = Places::default();
    for event in events {
        places.entry(&event.key).or_default().extend(event.event_time);
    }
    places
}

fn keys_of(places: &Places<'_>) -> Vec<EntityKey> {
    places.keys().filter_map(|key| EntityKey::from_bytes(key.to_vec()).ok()).collect()
}

/// Opens the runs that can have a row at some places.
fn open(replica: &Replica, view: &ViewDefinition, places: &Places<'_>) -> Result<ViewRows> {
    let times = || places.values().flatten().copied();
    let event_times = TimeRange {
        min: times().min().unwrap_or(TimestampUs::MIN),
        max: times().max().unwrap_or(TimestampUs::MAX),
    };
    let wanted = WantedRows { keys: Some(keys_of(places)), event_times, ..WantedRows::EVERYTHING };
    ViewRows::open(replica, Arc::new(view.clone()), TimestampUs::MAX, wanted, &Arc::default())
}

/// Passes the rows at some places to `take`, with the columns of `schema.stored(true)`.
fn scan(
    runs: &HistoryRuns,
    schema: &ViewSchema,
    places: &Places<'_>,
    take: impl FnMut(&RecordBatch) -> Result<()>,
) -> Result<()> {
    if runs.is_empty() || places.is_empty() {
        return Ok(());
    }
    let keys: Vec<Option<EntityKey>> = keys_of(places).into_iter().map(Some).collect();
    let spine = Spine::new(&keys, &vec![TimestampUs::MAX; keys.len()])?;
    let is_wanted = |key: KeyRef<'_>, rank: &Rank| {
        places.get(key.bytes).is_some_and(|times| times.is_empty() || times.contains(&rank.event_time))
    };
    scan_runs(runs, ScannedKeys::Listed(&spine), schema, is_wanted, take)
}

pub(super) fn scan_runs(
    runs: &HistoryRuns,
    keys: ScannedKeys<'_>,
    schema: &ViewSchema,
    is_wanted: impl Fn(KeyRef<'_>, &Rank) -> bool,
    take: impl FnMut(&RecordBatch) -> Result<()>,
) -> Result<()> {
    let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
    Scan { runs: &runs, keys, schema: &schema.stored(true), first_rows: usize::MAX }.versions(is_wanted, take)
}

fn add_version(versions: &mut Vec<StoredVersion>, version: StoredVersion) {
    versions.push(version);
    if versions.len() >= MANY_VERSIONS && versions.len().is_power_of_two() {
        let time_of =
            |rank: &Rank| (rank.created_time.unwrap_or(rank.commit_time), rank.commit_time, rank.ordinal);
        versions.sort_by_key(|it| (!it.is_withdrawn, !it.is_held, time_of(&it.rank)));
        forget_middle(versions, |it| (it.rank.event_time, it.values.is_some() && !it.is_withdrawn));
    }
}
