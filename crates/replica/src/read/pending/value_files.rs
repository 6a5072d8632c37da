//! Sets features in the rows of a view, from files that have only keys, times, ids and these features.
//!
//! Each version that counts at some time gets the values, unless it is a tombstone. Nothing is copied if all have the values already, so
//! the same files can be filled in again.

use std::{collections::HashMap, ops::Range, sync::Arc};

use arrow::{
    array::{
        Array, AsArray, DynComparator, RecordBatch, TimestampMicrosecondArray, UInt64Array, make_comparator,
    },
    compute::{SortOptions, concat_batches, interleave, take_record_batch},
    datatypes::TimestampMicrosecondType,
};
use lineate_intake::values::text;
use lineate_segment::{
    Rank,
    merge::{Scan, ScannedKeys},
    run::{EncodedKeys, KeyRef, RowSource, batch_bytes},
    schema::ViewSchema,
    segment::SegmentInfo,
};
use lineate_types::{Action, BucketRange, Feature, Phrase, Problem, TimestampUs, ViewDefinition, phrase};

use super::{
    copy_order::{RowVersion, plan_copies},
    open, overlapping,
    stored_versions::{StoredVersions, VersionRules, created_time, event_ids, ranks_of, stated_time},
};
use crate::{
    Error, Result,
    read::{HistoryRuns, ViewRows},
    replica::Replica,
};

/// The approximate memory for the values that are matched at a time, and what each row takes of it besides its columns.
const STEP_BYTES: u64 = 128 * 1024 * 1024;
const ROW_BYTES: u64 = 256;
/// The most memory for the stored rows of one key and event time.
const TIED_BYTES: usize = 256 * 1024 * 1024;
/// How many rows without a match are named, and the most characters of one of their values.
const EXAMPLES: usize = 5;
const EXAMPLE_CHARS: usize = 64;

/// The rows of files with values, in segments that are never committed.
pub struct ValueFiles {
    /// The view, without the columns that the files lack.
    schema: ViewSchema,
    segments: Vec<SegmentInfo>,
    /// The features that are set.
    features: Vec<Feature>,
    /// Says by its commit time whether a stored row keeps its values.
    keeps_values: Box<dyn Fn(TimestampUs) -> bool + Send + Sync>,
}

/// How values were matched with the rows of a view.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MatchedValues {
    /// The rows of the view that get other values.
    pub changed: u64,
    /// Those that have the values already.
    pub unchanged: u64,
    /// The rows of the files without a row of the view.
    pub unmatched: u64,
    /// The keys and times of some of them.
    pub examples: Vec<String>,
}

/// A created time, and a row of the values.
type DatedValue = (Option<TimestampUs>, usize);

/// The values of some buckets.
struct Step<'a> {
    files: &'a ValueFiles,
    view: &'a ViewSchema,
    rules: &'a VersionRules,
    stored: &'a ViewRows,
    buckets: Range<u16>,
    values: RecordBatch,
    /// For each [`event_name`], the last row of the values with each created time, ascending.
    rows: HashMap<Vec<u8>, Vec<DatedValue>>,
    /// For each row of the values, whether it still lacks a row of the view.
    is_unmatched: Vec<bool>,
}

/// A feature that is set in a batch of stored rows.
struct FilledColumn<'a> {
    feature: &'a Feature,
    in_stored: usize,
    in_values: usize,
    stored_with_value: DynComparator,
    stored_with_stored: DynComparator,
}

/// A stored row that is written again.
struct RowCopy {
    row: usize,
    /// Its row of the values, if it has one.
    value: Option<usize>,
    created_time: Option<TimestampUs>,
}

impl ValueFiles {
    /// `view` has only the columns of the files, which were written to `segments`.
    pub fn new(view: &ViewDefinition, segments: Vec<SegmentInfo>) -> Self {
        Self {
            schema: ViewSchema::of(view),
            segments,
            features: view.features.clone(),
            keeps_values: Box::new(|_| false),
        }
    }

    /// Sets only some of the features that the files have.
    #[must_use]
    pub fn setting(self, features: Vec<Feature>) -> Self {
        Self { features, ..self }
    }

    /// Sets no values in the rows of some commits. Such a row is only copied if another copy would hide it.
    #[must_use]
    pub fn sparing(self, is_spared: impl Fn(TimestampUs) -> bool + Send + Sync + 'static) -> Self {
        Self { keeps_values: Box::new(is_spared), ..self }
    }

    /// Passes canonical copies of the `stored` rows that get other values to `take`, and now and then no rows. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged, the copies would change other values, or `take` fails.
    pub fn fill(
        &self,
        replica: &Replica,
        stored: &ViewRows,
        mut take: impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<MatchedValues> {
        let (view, mut matched) = (ViewSchema::of(stored.view()), MatchedValues::default());
        let rules = VersionRules::of(replica, stored);
        for range in BucketRange::all().map(|range| range.buckets()) {
            let segments = overlapping(&self.segments, &range);
            let runs = open(replica, &segments, TimestampUs(0))?;
            let row_bytes = runs.iter().map(|run| run.row_bytes(self.schema.arrow())).max().unwrap_or(0);
            let rows: u64 = segments.iter().map(|info| info.share_of(&range).len() as u64).sum();
            let steps = (rows * (row_bytes as u64 + ROW_BYTES)).div_ceil(STEP_BYTES).max(1);
            let width = u16::try_from(range.len() as u64 / steps).unwrap_or(1).max(1);
            for start in range.clone().step_by(width.into()) {
                let buckets = start..range.end.min(start + width);
                let mut step = Step::read(self, &view, &rules, stored, &runs, buckets)?;
                if !step.rows.is_empty() {
                    step.fill(&mut matched, &mut take)?;
                }
                step.count_unmatched(&mut matched);
            }
        }
        Ok(matched)
    }
}

impl<'a> Step<'a> {
    fn read(
        files: &'a ValueFiles,
        view: &'a ViewSchema,
        rules: &'a VersionRules,
        stored: &'a ViewRows,
        runs: &HistoryRuns,
        buckets: Range<u16>,
    ) -> Result<Self> {
        let schema = &files.schema;
        let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
        let keys = ScannedKeys::Buckets(buckets.clone());
        let mut batches = Vec::new();
        let keep = |batch: &RecordBatch| -> Result<()> {
            batches.push(batch.clone());
            Ok(())
        };
        Scan { runs: &runs, keys, schema: schema.arrow(), first_rows: usize::MAX }
            .versions(|_, _| true, keep)?;
        let values = concat_batches(schema.arrow(), &batches)?;
        let keys = EncodedKeys::of(&values, schema)?;
        let ids = event_ids(&values, &rules.ids)?;
        let event_times = values.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
        let mut rows: HashMap<Vec<u8>, Vec<DatedValue>> = HashMap::new();
        let mut is_unmatched = vec![true; values.num_rows()];
        for (row, key) in keys.iter().enumerate() {
            let Some(id) = ids.get(row) else { continue };
            let created = created_time(&values, schema, row);
            let of_event = rows.entry(event_name(key, TimestampUs(event_times.value(row)), id)).or_default();
            if let Some((_, replaced)) = of_event.pop_if(|(time, _)| *time == created) {
                is_unmatched[replaced] = false;
            }
            of_event.push((created, row));
        }
        Ok(Self { files, view, rules, stored, buckets, values, rows, is_unmatched })
    }

    fn fill(
        &mut self,
        matched: &mut MatchedValues,
        take: &mut impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let stored = self.stored;
        let columns = self.view.stored(true);
        // The rows of the last key and event time of a batch wait for the next one, which may have more of them.
        let mut waiting = RecordBatch::new_empty(columns.clone());
        stored.read_stored(self.buckets.clone(), &columns, None, |batch| {
            let rows = concat_batches(&columns, [&waiting, batch])?;
            let (copies, done) = self.copies(&rows, false, matched)?;
            if done == 0 && batch_bytes(&rows) > TIED_BYTES {
                return Err(Problem::invalid(phrase!(
                    "nothing was filled, because the rows with {} take more than {TIED_BYTES} bytes; {advice}",
                    self.describe(&rows, self.view, 0);
                    advice = replace_load()
                )).into());
            }
            waiting = rows.slice(done, rows.num_rows() - done);
            take(copies)
        })?;
        take(self.copies(&waiting, true, matched)?.0)
    }

    /// Returns the copies for some stored rows, and how many of these rows are done.
    fn copies(
        &mut self,
        stored: &RecordBatch,
        is_last: bool,
        matched: &mut MatchedValues,
    ) -> Result<(RecordBatch, usize)> {
        let encoded = EncodedKeys::of(stored, self.view)?;
        let ranks = ranks_of(stored, self.view);
        let places: Vec<(KeyRef<'_>, TimestampUs)> =
            encoded.iter().zip(ranks.iter().map(|rank| rank.event_time)).collect();
        let mut groups: Vec<_> =
            places.chunk_by(|left, right| left == right).map(|same| (same[0], same.len())).collect();
        if !is_last {
            groups.pop();
        }
        let mut rewritten: Vec<KeyRef<'_>> =
            groups.iter().filter(|(_, rows)| *rows > 1).map(|((key, _), _)| *key).collect();
        rewritten.dedup();
        let rules = self.rules;
        let all_versions = rules.read(&self.stored.runs_in(&self.buckets), stored, &ranks, &rewritten)?;
        let columns = self.filled_columns(stored)?;
        let deleted = stored.column(self.view.deleted()).as_boolean();
        let mut copies = Vec::new();
        let mut done = 0;
        for ((key, event_time), rows) in groups {
            let mut versions = all_versions.that_count(done..done + rows, deleted);
            // Find the values of each version.
            let mut values = vec![None; versions.len()];
            for (version, value) in versions.iter_mut().zip(&mut values) {
                if version.is_deleted || (self.files.keeps_values)(ranks[version.row].commit_time) {
                    continue;
                }
                let (stated, tied) = (stated_time(stored, self.view, version.row), &ranks[done..done + rows]);
                *value = self.value_for(key, event_time, version, stated, tied, &all_versions);
                let Some(value) = *value else { continue };
                self.is_unmatched[value] = false;
                version.gets_values =
                    columns.iter().any(|column| (column.stored_with_value)(version.row, value).is_ne());
                matched.unchanged += u64::from(!version.gets_values);
            }
            done += rows;
            let changed = versions.iter().filter(|version| version.gets_values).count();
            let Some(first) = versions.iter().find(|version| version.gets_values) else { continue };
            self.check_corrections(stored, &columns, &versions, &values)?;

            // Copy the changed versions, and the rows that they would hide.
            let planned = plan_copies(&versions).ok_or_else(|| {
                Problem::invalid(phrase!(
                    "nothing was filled, because a row with the key and time of {} lacks an id or a created time, so other features \
                     would change; leave out the events of that key and time, or {advice}",
                    self.describe(stored, self.view, first.row);
                    advice = replace_load()
                ))
            })?;
            matched.changed += changed as u64;
            for (position, created_time) in planned {
                if let Some(reader) = &rules.earlier_reader
                    && created_time > versions[position].ranks_at
                {
                    return Err(Problem::invalid(phrase!(
                        "nothing was filled, because the pushed correction of {} counts from its commit in revision 6, but from the delay \
                         for {reader}, and its copy cannot do both; run {upgrade} and retire the earlier versions of its \
                         services, or leave out the corrected rows",
                        self.describe(stored, self.view, versions[position].row);
                        upgrade = Action::apply_upgrade()
                    )).into());
                }
                copies.push(RowCopy { row: versions[position].row, value: values[position], created_time });
            }
        }
        Ok((self.with_values(stored, &columns, &copies)?, done))
    }

    /// The row of the values for a version, which can have a `stated` time. `tied` has the ranks of all stored rows with its key and event time.
    fn value_for(
        &self,
        key: KeyRef<'_>,
        event_time: TimestampUs,
        version: &RowVersion<'_>,
        stated: Option<TimestampUs>,
        tied: &[Rank],
        all_versions: &StoredVersions<'_>,
    ) -> Option<usize> {
        let of_event = self.rows.get(&event_name(key, event_time, version.id?))?;
        // Only an export knows from when a live row counts. Other files have the time that it has stated.
        let is_exported = of_event.iter().any(|(created, _)| *created == version.known_at);
        let wanted = if is_exported { version.known_at } else { stated.or(version.known_at) };

        // Every version of an event gets a value: the last one that was known by then, or else the first.
        let known = of_event.partition_point(|(created, _)| *created <= wanted);
        let (created, row) = *of_event.get(known.saturating_sub(1))?;
        if self.stored.view().identity.is_some()
            || self.files.schema.created_time().is_none()
            || created == wanted
        {
            return Some(row);
        }
        // Other rows need an equal created time. That of the original still matches if a copy states another one.
        let mut originals = tied.iter().filter(|rank| all_versions.known_at(rank) == version.known_at);
        originals.find_map(|rank| {
            let found = of_event.binary_search_by_key(&rank.created_time, |(created, _)| *created).ok()?;
            Some(of_event[found].1)
        })
    }

    /// Refuses one value for versions of an event that have different ones. It would move a correction into the past, or undo it.
    fn check_corrections(
        &self,
        stored: &RecordBatch,
        columns: &[FilledColumn<'_>],
        versions: &[RowVersion<'_>],
        values: &[Option<usize>],
    ) -> Result<()> {
        if versions.len() < 2 || self.stored.view().identity.is_none() {
            return Ok(());
        }
        for column in columns {
            let mut first_with_value: HashMap<usize, usize> = HashMap::new();
            for (version, value) in versions.iter().zip(values) {
                let Some(value) = *value else { continue };
                if stored.column(column.in_stored).is_null(version.row) {
                    continue;
                }
                let first = *first_with_value.entry(value).or_insert(version.row);
                if (column.stored_with_stored)(first, version.row).is_ne() {
                    return Err(Error::Invalid(format!(
                        "nothing was filled, because `{}` was corrected in the event {}, and one value would replace all its versions; \
                         leave out that column or event, or give each version a row with its created time",
                        column.feature.name,
                        self.describe(stored, self.view, first)
                    )));
                }
            }
        }
        Ok(())
    }

    fn filled_columns(&self, stored: &RecordBatch) -> Result<Vec<FilledColumn<'a>>> {
        let files = self.files;
        let mut columns = Vec::with_capacity(files.features.len());
        for feature in &files.features {
            let in_stored = self.view.arrow().index_of(feature.column.as_str())?;
            let in_values = files.schema.arrow().index_of(feature.column.as_str())?;
            let old = stored.column(in_stored).as_ref();
            let new = self.values.column(in_values).as_ref();
            columns.push(FilledColumn {
                feature,
                in_stored,
                in_values,
                stored_with_value: make_comparator(old, new, SortOptions::default())?,
                stored_with_stored: make_comparator(old, old, SortOptions::default())?,
            });
        }
        Ok(columns)
    }

    /// Makes the canonical rows of some copies.
    fn with_values(
        &self,
        stored: &RecordBatch,
        filled: &[FilledColumn<'_>],
        copies: &[RowCopy],
    ) -> Result<RecordBatch> {
        let schema = self.view.arrow().clone();
        if copies.is_empty() {
            return Ok(RecordBatch::new_empty(schema));
        }
        let rows = UInt64Array::from_iter_values(copies.iter().map(|copy| copy.row as u64));
        let (_, mut columns, _) = take_record_batch(stored, &rows)?.into_parts();
        columns.truncate(schema.fields().len());
        let origins: Vec<(usize, usize)> =
            copies.iter().map(|copy| copy.value.map_or((0, copy.row), |value| (1, value))).collect();
        for column in filled {
            let old = stored.column(column.in_stored).as_ref();
            let new = self.values.column(column.in_values).as_ref();
            columns[column.in_stored] = interleave(&[old, new], &origins)?;
        }
        if let Some(position) = self.view.created_time() {
            let times: TimestampMicrosecondArray =
                copies.iter().map(|copy| copy.created_time.map(|time| time.0)).collect();
            columns[position] = Arc::new(times.with_timezone("UTC"));
        }
        Ok(RecordBatch::try_new(schema, columns)?)
    }

    fn count_unmatched(&self, matched: &mut MatchedValues) {
        for (row, _) in self.is_unmatched.iter().enumerate().filter(|(_, is_unmatched)| **is_unmatched) {
            matched.unmatched += 1;
            if matched.examples.len() < EXAMPLES {
                matched.examples.push(self.describe(&self.values, &self.files.schema, row));
            }
        }
    }

    /// The keys, times and ids of a row.
    fn describe(&self, rows: &RecordBatch, schema: &ViewSchema, row: usize) -> String {
        let mut shown = Vec::new();
        for (position, (field, column)) in schema.arrow().fields().iter().zip(rows.columns()).enumerate() {
            if position < schema.features().start || self.rules.ids.iter().any(|id| id.name() == field.name())
            {
                let value: String = text(field, column, row).chars().take(EXAMPLE_CHARS).collect();
                shown.push(format!("{}={value}", field.name()));
            }
        }
        shown.join(" ")
    }
}

fn replace_load() -> Phrase {
    phrase!("replace their load by a file with all columns ({ingest})"; ingest = Action::ingest_replacing())
}

/// Bytes that are equal for the versions of one event.
fn event_name(key: KeyRef<'_>, event_time: TimestampUs, id: &[u8]) -> Vec<u8> {
    let parts: [&[u8]; 4] = [&key.bytes.len().to_le_bytes(), key.bytes, &event_time.0.to_le_bytes(), id];
    parts.concat()
}
