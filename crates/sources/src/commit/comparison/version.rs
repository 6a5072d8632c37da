//! Reads a spooled table and one version of its view, and spools the rows that differ. All of it blocks.

use std::{collections::BTreeSet, fs::File, io::BufReader, sync::Arc};

use arrow::{
    array::{
        ArrayRef, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray, UInt64Array, new_null_array,
    },
    buffer::BooleanBuffer,
    compute::take_record_batch,
    datatypes::{SchemaRef, TimestampMicrosecondType},
    ipc::reader::StreamReader,
};
use lineate_node::{Error, Node, Result, sources::SourceFile};
use lineate_replica::{
    ErasedEntities,
    read::{ViewRows, WantedRows, WantedVersions},
    rules::Rules,
};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_types::{EntityKey, TimestampUs, ViewDefinition, limits};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{
    decisions::{DecisionRules, DifferenceFinder, OWN_TIME},
    digests::{DIGEST_WORDS, RejectedKeys, RowDigest, RowDigester, RowSide},
    history::{HistoryFinder, HistoryRules, LostRows, RowFate, UNDATED},
    own_rows::OwnRows,
    sorter::{RecordSorter, SortedRecords, open_upload},
};
use crate::commit::{
    erased_rows::entity_keys,
    spool::{END_OF_TIME, Spool},
};

/// Up to so many keys of a part of a table are looked up in the view. For more, it is scanned.
const LISTED_KEYS: usize = 300_000;

type DigestSorter<'a> = RecordSorter<'a, DIGEST_WORDS>;
/// The position, the least event time and the least created time of rows to write.
type SortedWrites = SortedRecords<3>;

/// The comparison for one view version.
pub(super) struct VersionComparison {
    pub(super) node: Node,
    pub(super) view: ViewDefinition,
    /// `None` if it has no rows.
    pub(super) table: Option<SourceFile>,
    pub(super) is_whole_table: bool,
    pub(super) holding: Option<HoldingRules>,
    pub(super) rejected: Arc<RejectedKeys>,
    pub(super) erased: ErasedEntities,
    pub(super) digester: RowDigester,
    pub(super) own_rows: OwnRows,
    pub(super) rules: DecisionRules,
    /// Whether only the latest stored row of each key matters.
    pub(super) needs_only_latest: bool,
    /// The retention removes rows with earlier event times.
    pub(super) kept_from: TimestampUs,
    pub(super) up_to: TimestampUs,
    pub(super) origin: String,
    pub(super) stop: CancellationToken,
}

/// The rules of the newest version with its rows. They decide for all versions which rows are held.
#[derive(Clone)]
pub(super) struct HoldingRules {
    pub(super) rules: Arc<Rules>,
    pub(super) schema: ViewSchema,
    pub(super) table: SourceFile,
}

/// Reads the batches of a spool.
pub(super) struct SpoolReader {
    batches: Option<StreamReader<BufReader<File>>>,
    schema: SchemaRef,
}

impl SpoolReader {
    pub(super) fn open(file: Option<&SourceFile>, schema: &ViewSchema) -> Result<Self> {
        let batches = match file {
            Some(file) => Some(StreamReader::try_new(BufReader::new(open_upload(&file.upload)?), None)?),
            None => None,
        };
        Ok(Self { batches, schema: schema.arrow().clone() })
    }

    /// The next canonical rows.
    pub(super) fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        let Some(rows) = self.batches.as_mut().and_then(Iterator::next).transpose()? else { return Ok(None) };
        Ok(Some(RecordBatch::try_new(self.schema.clone(), rows.columns().to_vec())?))
    }
}

impl VersionComparison {
    /// Returns the rows to write, their number, and the finder that has chosen them.
    pub(super) fn run(&self) -> Result<(Option<SourceFile>, u64, DifferenceFinder)> {
        // Sort the digests of both sides together.
        let schema = ViewSchema::of(&self.view);
        let mut digests = DigestSorter::new(&self.node);
        let (keys, times) = self.digest_table(&schema, &mut digests)?;
        self.digest_held(&schema, keys.clone(), times, &mut digests)?;
        let versions =
            if self.needs_only_latest { WantedVersions::LatestAt(END_OF_TIME) } else { WantedVersions::All };
        let stored = self.open(&self.view, versions, keys, times)?;
        self.read_stored(&stored, &schema, |rows, first| {
            self.add_digests(rows, &schema, (RowSide::View, first), None, &mut digests)
        })?;

        let (writes, deletions, finder) = self.decide(digests.finish()?)?;
        let copies = RecordSorter::<3>::new(&self.node).finish()?;
        let (file, written) = self.spool(&stored, &schema, [writes, copies, deletions])?;
        Ok((file, written, finder))
    }

    /// Like [`Self::run`], for a table that has the whole history of some event times. `origins` have filled the view.
    pub(super) fn run_on_history(
        &self,
        rules: &HistoryRules,
        origins: &[ViewDefinition],
    ) -> Result<(Option<SourceFile>, u64, Option<LostRows>)> {
        // Reading on after each of many ranges would take quadratic time.
        let max = if rules.first == i64::MIN { TimestampUs::MAX } else { TimestampUs(rules.last) };
        let mut times = TimeRange { min: TimestampUs(rules.first), max };
        // Earlier rows are seldom needed, so only a second and last round reads them.
        loop {
            let mut writes = RecordSorter::<3>::new(&self.node);
            let mut deletions = RecordSorter::<3>::new(&self.node);
            let mut finder = HistoryFinder::new(rules);
            let stored = self.decide_history(origins, times, &mut finder, |fate, row| match fate {
                RowFate::Written => writes.push([row.position, OWN_TIME, OWN_TIME]),
                RowFate::Deleted => deletions.push([row.position, OWN_TIME, OWN_TIME]),
                RowFate::Kept => Ok(()),
            })?;
            if !finder.needs_earlier_rows || times.min == TimestampUs::MIN {
                let copies = RecordSorter::<3>::new(&self.node);
                let planned = [writes.finish()?, copies.finish()?, deletions.finish()?];
                let (file, written) = self.spool(&stored, &ViewSchema::of(&self.view), planned)?;
                return Ok((file, written, finder.lost));
            }
            times.min = TimestampUs::MIN;
        }
    }

    /// Returns the rows that only a rewrite can remove, if there are any, and copies of the other rows of their commits.
    pub(super) fn plan_rewrite(
        &self,
        rules: &HistoryRules,
        origins: &[ViewDefinition],
    ) -> Result<Option<(LostRows, SourceFile)>> {
        let clock = self.node.replica().commands.clock_corrections();
        let times = TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX };
        let mut kept = RecordSorter::<3>::new(&self.node);
        let mut finder = HistoryFinder::new(rules);
        let stored = self.decide_history(origins, times, &mut finder, |fate, row| {
            if fate == RowFate::Written {
                return Ok(());
            }
            // A copy states when its original became known.
            let is_undated = rules.dates_by_commit && row.slot[1] == UNDATED;
            let created = if is_undated { clock.time_of(TimestampUs(row.rank[1])).0 } else { OWN_TIME };
            kept.push([row.rank[1], row.position, created])
        })?;
        let Some(lost) = finder.lost else { return Ok(None) };
        let mut kept = kept.finish()?;
        let mut copies = RecordSorter::<3>::new(&self.node);
        while let Some([commit, position, created]) = kept.pop_below(lost.last_commit + 1)? {
            if commit >= lost.first_commit {
                copies.push([position, OWN_TIME, created])?;
            }
        }
        let none = || RecordSorter::<3>::new(&self.node).finish();
        let (mut file, _) =
            self.spool(&stored, &ViewSchema::of(&self.view), [none()?, copies.finish()?, none()?])?;
        if file.is_none() {
            let spool = Spool::new(&self.node, &self.view)?;
            file = Handle::current().block_on(spool.finish_empty(self.origin.clone()))?;
        }
        Ok(file.map(|file| (lost, file)))
    }

    /// Passes on what becomes of the rows with some event times. Returns the stored ones.
    fn decide_history(
        &self,
        origins: &[ViewDefinition],
        times: TimeRange,
        finder: &mut HistoryFinder<'_>,
        mut take: impl FnMut(RowFate, RowDigest) -> Result<()>,
    ) -> Result<ViewRows> {
        let schema = ViewSchema::of(&self.view);
        let mut digests = DigestSorter::new(&self.node);
        self.digest_table(&schema, &mut digests)?;
        self.digest_held(&schema, None, times, &mut digests)?;
        for origin in origins {
            self.digest_origin(origin, times, &mut digests)?;
        }
        let stored = self.open_with_originals(&self.view, times)?;
        self.read_stored(&stored, &schema, |rows, first| {
            self.add_digests(rows, &schema, (RowSide::View, first), None, &mut digests)
        })?;
        let mut digests = digests.finish()?;
        while let Some(words) = digests.pop()? {
            self.check_running()?;
            finder.push(RowDigest::from_words(words));
            if digests.is_empty() {
                finder.end_key();
            }
            for (fate, row) in finder.decided.drain(..) {
                take(fate, row)?;
            }
        }
        Ok(stored)
    }

    fn digest_origin(
        &self,
        origin: &ViewDefinition,
        times: TimeRange,
        digests: &mut DigestSorter<'_>,
    ) -> Result<()> {
        let digester = RowDigester::of_history(self.node.meta().read().catalog(), origin);
        let stored = self.open_with_originals(origin, times)?;
        self.read_stored(&stored, &ViewSchema::of(origin), |rows, first| {
            for mut digest in digester.digests(rows, RowSide::Origin, first, &self.rejected)? {
                if self.view.created_time.is_none() {
                    digest.slot[1] = UNDATED;
                }
                digest.is_own = self.own_rows.has(self.node.replica(), origin.history, digest)?;
                digests.push(digest.to_words())?;
            }
            Ok(())
        })
    }

    /// Includes the rows that were rewritten.
    fn open_with_originals(&self, view: &ViewDefinition, times: TimeRange) -> Result<ViewRows> {
        let withdrawn = self.node.replica().meta().withdrawn_by_callers(view.history).until(self.up_to);
        Ok(self.open(view, WantedVersions::All, None, times)?.without(withdrawn).with_stored_commit_times())
    }

    /// Reads each side again if something is taken from it. Its rows come in the same order.
    fn spool(
        &self,
        stored: &ViewRows,
        schema: &ViewSchema,
        [mut writes, mut copies, mut deletions]: [SortedWrites; 3],
    ) -> Result<(Option<SourceFile>, u64)> {
        let mut spool = Spool::new(&self.node, &self.view)?;
        let runtime = Handle::current();
        let mut written = 0;
        let mut add = |rows: RecordBatch| {
            written += rows.num_rows() as u64;
            runtime.block_on(spool.add(&rows))
        };
        if !deletions.is_empty() || !copies.is_empty() {
            self.read_stored(stored, schema, |rows, first| {
                add(planned_rows(rows, schema, first, &mut copies)?)?;
                add(self.as_deletions(&planned_rows(rows, schema, first, &mut deletions)?, schema)?)
            })?;
        }
        let mut table = SpoolReader::open(self.table.as_ref(), schema)?;
        let mut first = 0;
        while !writes.is_empty()
            && let Some(rows) = table.next_batch()?
        {
            self.check_running()?;
            add(planned_rows(&rows, schema, first, &mut writes)?)?;
            first += rows.num_rows() as i64;
        }
        let file = runtime.block_on(spool.finish(self.origin.clone()))?;
        Ok((file, written))
    }

    /// Returns the keys whose stored rows are needed, or `None` for all, and the event times of these rows.
    fn digest_table(
        &self,
        schema: &ViewSchema,
        digests: &mut DigestSorter<'_>,
    ) -> Result<(Option<Vec<EntityKey>>, TimeRange)> {
        let mut table = SpoolReader::open(self.table.as_ref(), schema)?;
        let mut judged = match &self.holding {
            Some(holding) => {
                Some((&holding.rules, SpoolReader::open(Some(&holding.table), &holding.schema)?))
            }
            None => None,
        };
        let mut keys: Option<BTreeSet<EntityKey>> = (!self.is_whole_table).then(BTreeSet::new);
        let mut earliest = i64::MAX;
        let mut first = 0;
        while let Some(rows) = table.next_batch()? {
            self.check_running()?;
            let mut held = None;
            if let Some((rules, newest)) = &mut judged {
                let same_rows = newest.next_batch()?.filter(|same| same.num_rows() == rows.num_rows());
                let same_rows = same_rows
                    .ok_or_else(|| Error::Internal("two versions have spooled other rows".into()))?;
                held = Some(rules.judge(same_rows)?.is_stopped);
            }
            self.add_digests(&rows, schema, (RowSide::Table, first), held.as_ref(), digests)?;
            first += rows.num_rows() as i64;
            let event_times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
            earliest = event_times.values().iter().copied().fold(earliest, i64::min);
            if let Some(keys) = &mut keys {
                keys.extend(entity_keys(&rows, &self.view)?.into_iter().flatten());
            }
            keys = keys.filter(|keys| keys.len() <= LISTED_KEYS);
        }
        // The rows of a cursor replace nothing before their own event times, so most segments are not read.
        let from =
            if self.is_whole_table { self.kept_from } else { self.kept_from.max(TimestampUs(earliest)) };
        Ok((keys.map(|keys| keys.into_iter().collect()), TimeRange { min: from, max: TimestampUs::MAX }))
    }

    /// Adds all rows that were ever held, so that neither a waiting nor a discarded one is held again.
    fn digest_held(
        &self,
        schema: &ViewSchema,
        keys: Option<Vec<EntityKey>>,
        times: TimeRange,
        digests: &mut DigestSorter<'_>,
    ) -> Result<()> {
        let Some(held) = self.holding.as_ref().and_then(|holding| holding.rules.held_view()) else {
            return Ok(());
        };
        if !self.rules.holds_rows {
            return Ok(());
        }
        let held_schema = ViewSchema::of(held);
        let ranked = schema.stored(true);
        self.read_stored(&self.open(held, WantedVersions::All, keys, times)?, &held_schema, |rows, first| {
            // In the columns of the view. Without created times, they rank in the order of their writes.
            let mut columns = rows.columns()[..=schema.event_time()].to_vec();
            let nulls = |position: usize| new_null_array(ranked.field(position).data_type(), rows.num_rows());
            columns.extend(schema.created_time().map(nulls));
            columns.extend(schema.stated_time().map(nulls));
            for (feature, position) in self.view.features.iter().zip(schema.features()) {
                columns.push(match held.feature(feature.name.as_str()) {
                    Some((index, _)) => rows.column(held_schema.features().start + index).clone(),
                    None => nulls(position),
                });
            }
            columns.extend_from_slice(&rows.columns()[held_schema.deleted()..]);
            let rows = RecordBatch::try_new(ranked.clone(), columns)?;
            self.add_digests(&rows, schema, (RowSide::HeldView, first), None, digests)
        })
    }

    /// Leaves out erased and expired rows. The view cannot keep them, so they would differ each time.
    /// Erased events of the table are only marked, or else the versions that they have replaced would count again.
    fn add_digests(
        &self,
        rows: &RecordBatch,
        schema: &ViewSchema,
        (side, first): (RowSide, i64),
        held: Option<&BooleanBuffer>,
        digests: &mut DigestSorter<'_>,
    ) -> Result<()> {
        let may_replace = side == RowSide::Table && self.rules.has_events && !self.rules.writes_all;
        let staying = self.erased.staying(&canonical(rows, schema)?, schema)?;
        for (row, mut digest) in
            self.digester.digests(rows, side, first, &self.rejected)?.into_iter().enumerate()
        {
            let is_erased = staying.as_ref().is_some_and(|staying| !staying.value(row));
            let ends_held_row = side == RowSide::HeldView && digest.is_deleted;
            digest.is_erased = is_erased && may_replace && !digest.is_anonymous;
            if (is_erased && !digest.is_erased) || ends_held_row || digest.event_time < self.kept_from.0 {
                continue;
            }
            digest.is_stopped |= held.is_some_and(|held| held.value(row));
            digest.is_own =
                side == RowSide::View && self.own_rows.has(self.node.replica(), self.view.history, digest)?;
            digests.push(digest.to_words())?;
        }
        Ok(())
    }

    /// Returns the rows of the table to write, those of the view to delete, and the finder that has chosen them.
    fn decide(
        &self,
        mut digests: SortedRecords<DIGEST_WORDS>,
    ) -> Result<(SortedWrites, SortedWrites, DifferenceFinder)> {
        let mut finder = DifferenceFinder::new(self.rules);
        let mut writes = RecordSorter::<3>::new(&self.node);
        let mut deletions = RecordSorter::<3>::new(&self.node);
        while let Some(words) = digests.pop()? {
            self.check_running()?;
            finder.push(RowDigest::from_words(words));
            if digests.is_empty() {
                finder.end_group();
            }
            for write in finder.writes.drain(..) {
                let sorter = if write.side == RowSide::Table { &mut writes } else { &mut deletions };
                sorter.push([write.position, write.least_event_time, write.least_created_time])?;
            }
        }
        if self.rules.deletes && finder.vanished_anonymous > 0 {
            return Err(Error::Invalid(format!(
                "the source has changed or removed {} of the events of {}, but events without an id cannot be deleted; name features \
                 that are never null in `identity`, withdraw the loads with these events, or keep them with `changes: append`",
                finder.vanished_anonymous, self.view
            )));
        }
        Ok((writes.finish()?, deletions.finish()?, finder))
    }

    fn open(
        &self,
        view: &ViewDefinition,
        versions: WantedVersions,
        keys: Option<Vec<EntityKey>>,
        event_times: TimeRange,
    ) -> Result<ViewRows> {
        // Also rows beyond the `ttl`, since other versions and windows can see them.
        let view = Arc::new(ViewDefinition { ttl: None, ..view.clone() });
        let wanted = WantedRows { versions, keys, event_times };
        ViewRows::open(self.node.replica(), view, self.up_to, wanted, &Arc::default())
    }

    /// `take` gets rows that end with their commit times and ordinals, and the position of the first one.
    fn read_stored(
        &self,
        stored: &ViewRows,
        schema: &ViewSchema,
        mut take: impl FnMut(&RecordBatch, i64) -> Result<()>,
    ) -> Result<()> {
        let columns: Vec<usize> = (0..schema.stored(true).fields().len()).collect();
        let mut first = 0;
        stored.read(0..limits::BUCKETS, &columns, None, &mut |rows| {
            self.check_running()?;
            if rows.num_rows() > 0 {
                take(&rows, first)?;
            }
            first += rows.num_rows() as i64;
            Ok(())
        })
    }

    /// The deletion of an event keeps its features, which have its id and its second keys.
    fn as_deletions(&self, rows: &RecordBatch, schema: &ViewSchema) -> Result<RecordBatch> {
        let mut columns = rows.columns().to_vec();
        if self.view.identity.is_none() {
            for (column, field) in columns[schema.features()].iter_mut().zip(schema.feature_fields()) {
                *column = new_null_array(field.data_type(), rows.num_rows());
            }
        }
        columns[schema.deleted()] = Arc::new(BooleanArray::from(vec![true; rows.num_rows()]));
        Ok(RecordBatch::try_new(rows.schema(), columns)?)
    }

    fn check_running(&self) -> Result<()> {
        if self.stop.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
    }
}

/// The first columns of some rows, under their stored names.
fn canonical(rows: &RecordBatch, schema: &ViewSchema) -> Result<RecordBatch> {
    Ok(RecordBatch::try_new(schema.arrow().clone(), rows.columns()[..=schema.deleted()].to_vec())?)
}

/// Takes the planned ones of the rows from the position `first` on, and raises their times.
fn planned_rows(
    rows: &RecordBatch,
    schema: &ViewSchema,
    first: i64,
    writes: &mut SortedWrites,
) -> Result<RecordBatch> {
    let mut positions: Vec<u64> = Vec::new();
    let mut event_times = Vec::new();
    let mut created_times = Vec::new();
    while let Some([position, event_time, created_time]) = writes.pop_below(first + rows.num_rows() as i64)? {
        positions.push(position.abs_diff(first));
        event_times.push(event_time);
        created_times.push(created_time);
    }
    let taken = take_record_batch(&canonical(rows, schema)?, &UInt64Array::from(positions))?;
    let mut columns = taken.columns().to_vec();
    columns[schema.event_time()] = raised(taken.column(schema.event_time()), &event_times);
    if let Some(position) = schema.created_time() {
        columns[position] = raised(taken.column(position), &created_times);
    }
    Ok(RecordBatch::try_new(taken.schema(), columns)?)
}

fn raised(times: &ArrayRef, least: &[i64]) -> ArrayRef {
    let both = times.as_primitive::<TimestampMicrosecondType>().iter().zip(least);
    let times: TimestampMicrosecondArray =
        both.map(|(own, least)| own.max((*least != OWN_TIME).then_some(*least))).collect();
    Arc::new(times.with_timezone("UTC"))
}
