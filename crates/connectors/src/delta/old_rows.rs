//! Finds out what became of the rows that a version updates or deletes, and writes what a view needs before the new rows.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt64Array},
    compute::take_record_batch,
    row::{RowConverter, SortField},
};
use delta_kernel::{Predicate, PredicateRef, SnapshotRef};
use lineate_sources::reader::{Failure, Identity};

use super::{
    created_times::{CreatedTimes, RowIdentity},
    log::Part,
    old_keys::OldKeys,
    projection::{Files, Projection, Take},
    sought_values::SoughtValues,
    table::outage,
    version::{Side, Version, as_deletions},
};

/// The most identities of old rows that are in memory at once, which take about 50 MB. With created times, half as many take about 110 MB.
/// A version with more is read several times.
const MOST_IDENTITIES: usize = 1_750_000;

/// The rows that a version updates or deletes.
pub(super) struct OldRows<'a> {
    pub(super) version: &'a Version<'a>,
    /// The number of that version.
    pub(super) number: u64,
    pub(super) latest: &'a SnapshotRef,
    pub(super) identity: Identity,
    /// The columns that are read.
    pub(super) names: &'a [String],
    /// Those with the keys, the event time and the id.
    pub(super) keys: &'a [String],
    pub(super) created_time: Option<&'a str>,
    /// What to fail with if the version lowers the created time of an identity, unless that is accepted.
    pub(super) stop_if_lowered: Option<Failure>,
}

/// What the table has of an old row's identity after the version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remains {
    Nothing,
    NewRow,
    /// A row that the version did not change.
    Duplicate,
}

/// One pass over a version, for as many of its old rows as fit in memory.
struct ComparisonPass<'a> {
    old: &'a OldRows<'a>,
    hashers: &'a [RandomState; 2],
    /// The columns with the identity and the created time.
    compared: &'a [String],
    remains: HashMap<RowIdentity, Remains>,
    old_times: CreatedTimes<'a>,
    remaining_times: CreatedTimes<'a>,
    with_duplicates: Vec<Part>,
}

impl OldRows<'_> {
    /// Reads the deletions, and the rows that count again. Returns false if a part of the table at this version is lost, so that rows may
    /// have been deleted that have a duplicate.
    pub(super) fn read(&self, old_keys: &mut OldKeys<'_>, take: &mut Take<'_>) -> Result<bool, Failure> {
        let is_compared =
            |name: &&String| self.keys.contains(name) || self.created_time == Some(name.as_str());
        let compared: Vec<String> = self.names.iter().filter(is_compared).cloned().collect();
        let mut count = 0_usize;
        self.version.read_side(Side::Old, self.keys, &mut |batch| {
            count += batch.num_rows();
            old_keys.add(&batch)?;
            take(batch.slice(0, 0))
        })?;
        let most = if self.created_time.is_some() { MOST_IDENTITIES / 2 } else { MOST_IDENTITIES };
        let passes = count.div_ceil(most) as u64;
        let hashers = [RandomState::new(), RandomState::new()];
        let mut is_complete = true;
        for remainder in 0..passes {
            let mut pass = ComparisonPass {
                old: self,
                hashers: &hashers,
                compared: &compared,
                remains: HashMap::new(),
                old_times: CreatedTimes::new(self.created_time),
                remaining_times: CreatedTimes::new(self.created_time),
                with_duplicates: Vec::new(),
            };
            pass.compare_sides(remainder, passes, take)?;
            // Updates alone need no look at the rest of the table.
            if pass.remains.values().any(|remains| *remains == Remains::Nothing) {
                is_complete &= pass.find_duplicates(take)?;
            }
            // The removed row would outrank the remaining one, and all later changes of that.
            if let Some(stop) = &self.stop_if_lowered
                && pass.old_times.has_later_than(&pass.remaining_times)
            {
                return Err(stop.clone());
            }
            pass.read_deletions(take)?;
            pass.read_duplicates(take)?;
            if self.identity == Identity::KeysAndTime {
                pass.read_restored(take)?;
            }
        }
        Ok(is_complete)
    }

    /// For the files that the table has after the version.
    fn projection(&self, names: &[String]) -> Result<Projection<'_>, Failure> {
        Projection::new(self.version.table, self.version.after, self.version.latest, names, Files::Data)
            .map_err(outage)
    }

    /// Leaves out the rows with a null id. Each is an event of its own, which would count twice if it were written again.
    fn retain_identified(&self, batch: &RecordBatch, rows: &mut Vec<(usize, RowIdentity)>) {
        for nulls in self.key_columns(batch).iter().filter_map(|column| column.logical_nulls()) {
            rows.retain(|(row, _)| nulls.is_valid(*row));
        }
    }

    fn key_columns(&self, batch: &RecordBatch) -> Vec<ArrayRef> {
        self.keys.iter().filter_map(|name| batch.column_by_name(name)).cloned().collect()
    }
}

impl ComparisonPass<'_> {
    /// Collects the old identities whose hash has one remainder, and marks those that a new row has.
    fn compare_sides(&mut self, remainder: u64, passes: u64, take: &mut Take<'_>) -> Result<(), Failure> {
        let version = self.old.version;
        let compared = self.compared;
        version.read_side(Side::Old, compared, &mut |batch| {
            let rows = self.rows_where(&batch, |identity| identity[0] % passes == remainder)?;
            self.mark(&rows, Remains::Nothing);
            self.old_times.note(&batch, &rows)?;
            take(batch.slice(0, 0))
        })?;
        version.read_side(Side::New, compared, &mut |batch| {
            let rows = self.rows_where(&batch, |identity| self.remains.contains_key(identity))?;
            self.mark(&rows, Remains::NewRow);
            self.remaining_times.note(&batch, &rows)?;
            take(batch.slice(0, 0))
        })
    }

    /// Searches the table for the identities that no new row has. Returns whether all of it could be read.
    fn find_duplicates(&mut self, take: &mut Take<'_>) -> Result<bool, Failure> {
        let old = self.old;
        let table = old.version.table;
        // A later version would not do, since its rows were not known yet.
        let snapshot = table.first_of(&[old.number], old.latest)?;
        if snapshot.version() != old.number {
            return Ok(false);
        }
        let whole_files = old.version.changes.added.iter().filter(|part| part.only.is_none());
        let searched: HashSet<&str> = whole_files.map(|part| part.path.as_str()).collect();
        let projection = old.projection(self.compared)?;
        let mut is_complete = true;
        let predicate = self.predicate_of_vanished(take)?;
        // Statistics that cannot be read must not stop the source.
        let parts = table.parts_where(&snapshot, predicate).or_else(|_| table.parts(&snapshot))?;
        for part in parts {
            if searched.contains(part.path.as_str()) {
                continue;
            }
            let mut has_duplicates = false;
            let outcome = projection.read(&part, &mut |batch| {
                let mut rows = self.rows_where(&batch, |identity| {
                    matches!(self.remains.get(identity), Some(Remains::Nothing | Remains::Duplicate))
                })?;
                old.retain_identified(&batch, &mut rows);
                has_duplicates |= !rows.is_empty();
                self.mark(&rows, Remains::Duplicate);
                self.remaining_times.note(&batch, &rows)?;
                take(batch.slice(0, 0))
            });
            if matches!(outcome, Err(Failure::Outage(_))) && !table.has(&part)? {
                is_complete = false;
                continue;
            }
            outcome?;
            if has_duplicates {
                self.with_duplicates.push(part);
            }
        }
        Ok(is_complete)
    }

    /// A condition that holds for the identities that no new row has.
    fn predicate_of_vanished(&self, take: &mut Take<'_>) -> Result<Option<PredicateRef>, Failure> {
        let version = self.old.version;
        let before = version.before.schema();
        let after = version.after.schema();
        let latest = version.latest.schema();
        // The statistics of a column with another name or type would be those of other values.
        let is_unchanged =
            |name: &str| before.field(name) == after.field(name) && after.field(name) == latest.field(name);
        let names = self.old.keys.iter().map(String::as_str);
        let mut columns: Vec<SoughtValues<'_>> =
            names.filter(|name| is_unchanged(name)).map(SoughtValues::new).collect();
        version.read_side(Side::Old, self.old.keys, &mut |batch| {
            let mut rows =
                self.rows_where(&batch, |identity| self.remains.get(identity) == Some(&Remains::Nothing))?;
            self.old.retain_identified(&batch, &mut rows);
            for column in &mut columns {
                column.note(&batch, &rows)?;
            }
            take(batch.slice(0, 0))
        })?;
        Ok(columns.iter().filter_map(SoughtValues::predicate).reduce(Predicate::and).map(Arc::new))
    }

    /// Whether the old rows of an identity would go on counting, unless they are deleted as of their own created time.
    fn needs_own_deletion(&self, identity: &RowIdentity) -> bool {
        match self.remains.get(identity) {
            Some(Remains::Nothing) => true,
            Some(Remains::NewRow) if self.old.identity == Identity::KeysAndTime => false,
            // This also hides what remains. Writing that with the later time would make it outlast its own deletion.
            _ => self.old_times.may_be_later_than(&self.remaining_times, identity),
        }
    }

    fn read_deletions(&self, take: &mut Take<'_>) -> Result<(), Failure> {
        self.old.version.read_side(Side::Old, self.old.names, &mut |batch| {
            let rows = self.rows_where(&batch, |identity| self.remains.contains_key(identity))?;
            let (deleted, replaced): (Vec<_>, Vec<_>) =
                rows.into_iter().partition(|(_, identity)| self.needs_own_deletion(identity));
            // These keep their created time. With a later one, they would also hide a row that is restored or inserted again.
            take(as_deletions(selected(&batch, &deleted)?)?)?;
            if self.old.identity != Identity::Event {
                return Ok(());
            }
            // A replaced event is deleted, too, or it would still count under its old second keys. The deletion has the created time of
            // the row that is written after it, so no label sees one without the other.
            take(as_deletions(self.remaining_times.set(selected(&batch, &replaced)?, &replaced)?)?)
        })
    }

    /// Reads the duplicates, since the view may have the values of the removed row.
    fn read_duplicates(&self, take: &mut Take<'_>) -> Result<(), Failure> {
        let projection = self.old.projection(self.old.names)?;
        for part in &self.with_duplicates {
            projection.read(part, &mut |batch| {
                let rows = self
                    .rows_where(&batch, |identity| self.remains.get(identity) == Some(&Remains::Duplicate))?;
                take(selected(&batch, &rows)?)
            })?;
        }
        Ok(())
    }

    /// Lets new rows win over old ones that have a later created time and are not deleted, as after a `RESTORE`.
    fn read_restored(&mut self, take: &mut Take<'_>) -> Result<(), Failure> {
        self.old_times.retain_later_than(&self.remaining_times);
        if self.old_times.is_empty() {
            return Ok(());
        }
        self.old.version.read_side(Side::New, self.old.names, &mut |batch| take(self.with_old_times(&batch)?))
    }

    /// The remaining rows that should count but would lose to an old row, with the created time of that row.
    fn with_old_times(&self, batch: &RecordBatch) -> Result<RecordBatch, Failure> {
        let mut losing = self.rows_where(batch, |identity| self.old_times.has(identity))?;
        self.old.retain_identified(batch, &mut losing);
        let rows = self.remaining_times.latest_among(batch, &losing)?;
        self.old_times.set(selected(batch, &rows)?, &rows)
    }

    fn mark(&mut self, rows: &[(usize, RowIdentity)], remains: Remains) {
        for (_, identity) in rows {
            self.remains.insert(*identity, remains);
        }
    }

    /// The positions and identities of some rows of a batch.
    fn rows_where(
        &self,
        batch: &RecordBatch,
        is_wanted: impl Fn(&RowIdentity) -> bool,
    ) -> Result<Vec<(usize, RowIdentity)>, Failure> {
        let columns = self.old.key_columns(batch);
        let identities: Vec<RowIdentity> = if columns.is_empty() {
            vec![[0, 0]; batch.num_rows()]
        } else {
            let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
            let rows = RowConverter::new(fields)
                .and_then(|converter| converter.convert_columns(&columns))
                .map_err(outage)?;
            let [first, second] = self.hashers;
            rows.iter().map(|row| [first.hash_one(row), second.hash_one(row)]).collect()
        };
        Ok(identities.into_iter().enumerate().filter(|(_, identity)| is_wanted(identity)).collect())
    }
}

fn selected(batch: &RecordBatch, rows: &[(usize, RowIdentity)]) -> Result<RecordBatch, Failure> {
    let positions = UInt64Array::from_iter_values(rows.iter().map(|(row, _)| *row as u64));
    take_record_batch(batch, &positions).map_err(outage)
}
