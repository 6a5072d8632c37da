//! Finds the earlier loads whose events a file of a source may repeat, and the values that it would hide.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    datatypes::TimestampMicrosecondType,
};
use lineate_intake::{FileFormat, Reading};
use lineate_ledger::Record;
use lineate_replica::{
    Replica,
    read::{ViewRows, WantedRows},
};
use lineate_segment::{
    schema::{EntityKeys, ViewSchema},
    segment::TimeRange,
};
use lineate_state::{
    LoadId,
    meta::{LoadState, Meta},
};
use lineate_types::{EntityKey, EventIdentity, Hash, KeyType, Name, TimestampUs, ViewDefinition, limits};

use super::{SourceFile, sources_of};
use crate::{Result, api::Freshness};

/// About so many rows of a file are looked up at a time.
const COMPARED_ROWS: usize = 262_144;

type KeyAndTime = (EntityKey, TimestampUs);

impl SourceFile {
    /// The loads of a view that have a row with the key and the event time of one of its rows, with the names of their files.
    ///
    /// # Errors
    /// It does not fit, the cluster has no leader, or a segment is damaged.
    pub(crate) async fn overlapping_loads(
        &self,
        replica: &Replica,
        view: &ViewDefinition,
    ) -> Result<BTreeMap<LoadId, Vec<String>>> {
        let up_to = replica.commands.read_within(Freshness::default()).await?;
        let sources = sources_of(replica, view, std::slice::from_ref(self)).await?;
        let intake = sources.intake(view, Reading::default()).known_at(self.known).allowing_schema_changes();
        let replica = replica.clone();
        let view = view.clone();
        let comparing = tokio::task::spawn_blocking(move || -> Result<BTreeMap<LoadId, Vec<String>>> {
            if !has_standing_load(&replica.meta(), &view) {
                return Ok(BTreeMap::new());
            }
            let mut events: BTreeSet<KeyAndTime> = BTreeSet::new();
            let mut commits: BTreeSet<TimestampUs> = BTreeSet::new();
            for file in sources.files.iter() {
                for rows in intake.open(&file.open()?)? {
                    events.extend(keys_and_times(&view, &rows?)?);
                    if events.len() >= COMPARED_ROWS {
                        commits.extend(commit_times(&replica, &view, &events, up_to)?);
                        events.clear();
                    }
                }
            }
            commits.extend(commit_times(&replica, &view, &events, up_to)?);
            let loads = standing_loads_at(&replica.meta(), &view, &commits);
            loads.into_iter().map(|(load, record)| Ok((load, file_names(&replica, &record)?))).collect()
        });
        comparing.await?
    }

    /// A feature whose column it lacks, although one of its rows would take the place of a stored row with a value there.
    ///
    /// # Errors
    /// Those of `overlapping_loads`.
    pub async fn hidden_feature(&self, replica: &Replica, view: &ViewDefinition) -> Result<Option<Name>> {
        if view.identity == Some(EventIdentity::Row) {
            return Ok(None);
        }
        let sources = sources_of(replica, view, std::slice::from_ref(self)).await?;
        let intake = sources.intake(view, Reading::default()).known_at(self.known).allowing_schema_changes();
        let up_to = replica.commands.read_within(Freshness::default()).await?;
        let replica = replica.clone();
        let view = view.clone();
        let Self { name, upload, .. } = self.clone();
        let comparing = tokio::task::spawn_blocking(move || -> Result<Option<Name>> {
            let file = upload.open(&name)?;
            // Writers of JSON leave out nulls. In other formats, the values of a missing column are unknown.
            if matches!(file.format()?, FileFormat::Ndjson) {
                return Ok(None);
            }
            let present = intake.columns_in(&file)?;
            let mut absent: Vec<(usize, &Name)> =
                view.features.iter().map(|feature| &feature.name).enumerate().collect();
            absent.retain(|(_, name)| !present.contains(name.as_str()));
            if absent.is_empty() {
                return Ok(None);
            }
            for rows in intake.open(&file)? {
                if let Some(name) = hidden_by(&replica, &view, &rows?, &absent, up_to)? {
                    return Ok(Some(name));
                }
            }
            Ok(None)
        });
        comparing.await?
    }
}

/// One of the `absent` features, by position and name, of which some canonical rows would hide a stored value. Blocks.
fn hidden_by(
    replica: &Replica,
    view: &ViewDefinition,
    rows: &RecordBatch,
    absent: &[(usize, &Name)],
    up_to: TimestampUs,
) -> Result<Option<Name>> {
    let schema = ViewSchema::of(view);
    let first_feature = schema.features().start;
    // A feature without a column of its own can have values from the path of the file, or from a nested field.
    let mut absent = absent.to_vec();
    absent.retain(|(position, _)| rows.column(first_feature + position).null_count() == rows.num_rows());
    // Deletions need no values.
    let deleted = rows.column(schema.deleted()).as_boolean();
    let all = keys_and_times(view, rows)?.into_iter().enumerate();
    let written: BTreeSet<KeyAndTime> =
        all.filter(|(row, _)| !deleted.value(*row)).map(|(_, one)| one).collect();
    if absent.is_empty() || written.is_empty() {
        return Ok(None);
    }
    let mut keys: Vec<EntityKey> = written.iter().map(|(key, _)| key.clone()).collect();
    keys.dedup();
    let wanted = WantedRows { keys: Some(keys), ..WantedRows::EVERYTHING };
    let stored = ViewRows::open(replica, Arc::new(view.clone()), up_to, wanted, &Arc::default())?;
    let of_features = absent.iter().map(|(position, _)| first_feature + position);
    let columns: Vec<usize> = (0..=view.keys.len()).chain(of_features).collect();
    let mut hidden: Option<Name> = None;
    stored.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
        for (row, old) in keys_and_times(view, &batch)?.into_iter().enumerate() {
            // An event is only replaced at its own time, but a state also by any later one.
            let next = written.range(old.clone()..).next();
            if next.is_some_and(|new| new.0 == old.0 && (new.1 == old.1 || view.identity.is_none())) {
                let mut features = absent.iter().zip(batch.columns().iter().skip(view.keys.len() + 1));
                if let Some(((_, name), _)) = features.find(|(_, values)| values.is_valid(row)) {
                    hidden = Some(Name::clone(name));
                }
            }
        }
        Ok(())
    })?;
    Ok(hidden)
}

fn is_standing(meta: &Meta, load: &LoadState) -> bool {
    load.rows > 0 && meta.withdrawn_at(load).is_none()
}

fn has_standing_load(meta: &Meta, view: &ViewDefinition) -> bool {
    meta.loads_of(view.history).any(|(_, load)| is_standing(meta, load))
}

/// The loads of a view that were committed at some times of day, have rows and are not withdrawn, with their records.
fn standing_loads_at(
    meta: &Meta,
    view: &ViewDefinition,
    times: &BTreeSet<TimestampUs>,
) -> Vec<(LoadId, Hash)> {
    let corrections = meta.clock_corrections();
    let mut found = Vec::new();
    for time in times {
        // After a correction of the clock, several commits can have the same time of day.
        let until = meta.loads_between(view.history, TimestampUs::MIN, corrections.commit_time_at(*time));
        let loads = until.rev().take_while(|(_, load)| corrections.time_of(load.commit_time) == *time);
        found.extend(loads.filter(|(_, load)| is_standing(meta, load)).map(|(id, load)| (id, load.record)));
    }
    found
}

/// Those of each row of a batch that begins with the keys and the event time.
fn keys_and_times(view: &ViewDefinition, rows: &RecordBatch) -> Result<Vec<KeyAndTime>> {
    let columns: Vec<(&ArrayRef, KeyType)> =
        rows.columns().iter().zip(view.keys.iter().map(|key| key.key_type)).collect();
    let keys = EntityKeys::of_rows(&columns, rows.num_rows())?.all()?;
    let times = rows.column(view.keys.len()).as_primitive::<TimestampMicrosecondType>();
    Ok(keys.into_iter().flatten().zip(times.values().iter().copied().map(TimestampUs)).collect())
}

/// The times of day at which rows with these keys and event times were committed. Blocks.
fn commit_times(
    replica: &Replica,
    view: &ViewDefinition,
    events: &BTreeSet<KeyAndTime>,
    up_to: TimestampUs,
) -> Result<BTreeSet<TimestampUs>> {
    let mut found = BTreeSet::new();
    let times = || events.iter().map(|(_, time)| *time);
    let Some((min, max)) = times().min().zip(times().max()) else { return Ok(found) };
    let mut keys: Vec<EntityKey> = events.iter().map(|(key, _)| key.clone()).collect();
    keys.dedup();
    let wanted =
        WantedRows { keys: Some(keys), event_times: TimeRange { min, max }, ..WantedRows::EVERYTHING };
    let stored = ViewRows::open(replica, Arc::new(view.clone()), up_to, wanted, &Arc::default())?;
    // Of the rows that a replay has rewritten, only the originals lead to files.
    let withdrawn = replica.meta().withdrawn_by_callers(view.history).until(up_to);
    let stored = stored.without(withdrawn);
    // The commit time follows the tombstone mark.
    let columns: Vec<usize> = (0..=view.keys.len()).chain([ViewSchema::of(view).deleted() + 1]).collect();
    stored.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
        let commits = batch.column(view.keys.len() + 1).as_primitive::<TimestampMicrosecondType>();
        for (event, committed) in keys_and_times(view, &batch)?.iter().zip(commits.values().iter()) {
            if events.contains(event) {
                found.insert(TimestampUs(*committed));
            }
        }
        Ok(())
    })?;
    Ok(found)
}

/// What the record of a load calls its files, unless that was erased.
fn file_names(replica: &Replica, record: &Hash) -> Result<Vec<String>> {
    let record = replica.meta().ledger().record(record)?;
    let Some(Record::Load(load)) = record else { return Ok(Vec::new()) };
    let mut names = Vec::new();
    for source in &load.sources {
        // The lock is released before the text is read.
        let record = replica.meta().ledger().record(source)?;
        if let Some(Record::Source(source)) = record {
            names.extend(replica.text(source.path));
        }
    }
    Ok(names)
}
